"""With fewer than four nodes, a session is replicated once every other storage node has it."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from consensus.encoding import encode
from consensus.ids import Millis
from node.alerts.rules import RULES
from node.commands.getting_started.status import _sessions
from node.health.doctor import status_findings
from node.health.monitor import OWED_MS, check_replicas_owed
from node.sessions.protection import LEVELS
from node.sessions.records import load_one
from node.sessions.replicas.placement import CopiesWanted, read_copies_wanted, stored_replication
from node.wallet.vault import Secrets
from tests.node.sessions.networks import Network, record, restore_chunks, until
from tests.node.sessions.small_networks import wait_until_replicated
from tests.pipeline.sessions import small

pytestmark = pytest.mark.component


@pytest.mark.parametrize("others", [1, 2])
async def test_session_is_restorable_from_every_other_member(tmp_path: Path, others: int) -> None:
    network, owner, made = Network(tmp_path), Secrets.generate(), small()
    async with network.node(network.server), network.node(Secrets.generate(), replicas_gb=others - 1):
        async with network.node(owner) as first:
            await record(first, made)
            await wait_until_replicated(first, others)
            before = await load_one(first.opened.store, made.opening.session)
            stored = stored_replication(first.opened.store.peek, before.summary(), first.opened.chunks.has)
            assert (stored["state"], stored["copies_wanted"]) == ("replicated", others)
        async with network.node(owner) as again:  # with a new disk
            await until(lambda: again.opened.store.peek("manifests", (made.opening.session,)) is not None)
            assert await load_one(again.opened.store, made.opening.session) == before
            assert await restore_chunks(again, made.opening.session) == len(made.chunks)


async def test_copies_follow_members_that_join_sleep_and_withdraw(tmp_path: Path) -> None:
    network, made = Network(tmp_path), small()
    async with network.node(network.server) as owner:
        await record(owner, made)
        assert (await owner.storage.review.totals())["sessions_replicated"] == 0
        async with network.node(Secrets.generate()) as second:
            await wait_until_replicated(owner, 1)
            async with network.node(Secrets.generate()) as third:
                await wait_until_replicated(owner, 2)
            await until(lambda: third.me not in owner.peer.connected)
            assert (await owner.storage.review.totals())["copies_wanted"] == 2
            second.presence.advertise(replace(dict(second.presence.adverts())[second.me], capacity=0))
            await wait_until_replicated(owner, 1)
            await until(lambda: read_copies_wanted(owner.opened.store.peek) == CopiesWanted(1, is_counted=True))


@pytest.mark.parametrize("row", [None, b"", encode([0, True]), encode([8, True])])
def test_missing_or_damaged_row_means_three_copies(row: bytes | None) -> None:
    assert read_copies_wanted(lambda _table, _key: row).copies == 3


@pytest.mark.parametrize(
    ("others", "backs_up", "age_ms", "text"),
    [
        (2, True, OWED_MS + 1, "each needs 2 copies"),
        (2, False, OWED_MS, None),
        (0, False, OWED_MS + 1, "no other member offers disk space"),
        (0, True, OWED_MS + 1, None),
    ],
)
def test_alert_names_its_cause_and_can_be_resolved(others: int, backs_up: bool, age_ms: int, text: str | None) -> None:
    status: Any = {
        "owed_since": 1,
        "chunks_owed": 4,
        "copies_wanted": 2,
        "holders_current": others,
        "holders_outdated": 0,
    }
    findings = [*check_replicas_owed(status, Millis(1 + age_ms), backs_up_chunks=backs_up)]
    assert [text in str(finding) for finding in findings] == ([] if text is None else [True])


CLUB: Any = {
    "running": True,
    "node": "ab" * 32,
    "network": "club",
    "network_copies": 5,
    "holders_current": 4,
    "holders_outdated": 0,
    "protection": dict.fromkeys(LEVELS, 0),
    "sessions": 1,
    "sessions_replicated": 1,
    "sessions_missing": 0,
    "replicas_owed": 0,
    "newest": [],
}


@pytest.mark.parametrize(
    ("wanted", "most", "replicated", "is_shown"),
    [(2, 3, 0, True), (3, 3, 1, False), (3, 5, 0, False), (4, 5, 1, True), (5, 5, 1, False)],
)
def test_status_says_when_a_club_keeps_fewer_copies_than_its_network(wanted, most, replicated, is_shown) -> None:
    status = CLUB | {"copies_wanted": wanted, "network_copies": most, "sessions_replicated": replicated}
    lines = [line for line in _sessions(status, None) if line.startswith("copies")]
    assert [f"{wanted} of each session" in line and f"up to {most} " in line for line in lines] == [True] * is_shown


@pytest.mark.parametrize("wanted", [4, 5])
def test_status_names_a_full_member_only_if_it_costs_a_copy(wanted: int) -> None:
    lines = _sessions(CLUB | {"copies_wanted": wanted, "refusals": {"cd" * 32: "full"}}, None)
    assert any(line.startswith("refused    by cdcd") for line in lines) == (wanted == 4)


@pytest.mark.parametrize(
    ("reason", "remedy"),
    [
        ("full", "ask for a larger offer"),
        ("limited", "store allow abab"),
        ("excluded", "network exclude --undo abab"),
        ("not_contributing", "network admit --no-vote abab"),
        ("leaving", "is leaving the network"),
    ],
)
def test_alert_names_the_refusing_member_and_the_remedy(reason: str, remedy: str) -> None:
    status = CLUB | {"owed_since": 1, "chunks_owed": 4, "refusals": {"cd" * 32: reason}}
    (finding,) = check_replicas_owed(status, Millis(2 + OWED_MS), backs_up_chunks=False)
    assert "they were refused by cdcd" in finding.message
    assert remedy in finding.message
    (warning,) = status_findings(status | {"replicas_owed": 4})
    assert warning.code == "replicas.refused"
    assert "copies of your recordings are refused by cdcd" in warning.message
    assert remedy in warning.message
    assert not list(status_findings(status | {"replicas_owed": 0}))


@pytest.mark.parametrize(
    ("node", "start"), [("ab", "this node refuses"), ("cd", "other members (cdcd")], ids=["here", "elsewhere"]
)
def test_stalled_repair_reaches_doctor_and_the_alerts(node, start):
    (finding,) = status_findings(CLUB | {"stalled_repairs": [{"owner": "ef" * 32, "node": node * 32}]})
    assert finding.code == "replicas.unrepaired"
    assert finding.message.startswith(start)
    assert f"`lucid-node store limit {'ef' * 32} SIZE`" in finding.message
    assert [rule.alert for rule in RULES if finding.code in rule.codes] == ["RepairsStalled"]
