"""The daemon's chain status and its output in `status` and `explain`, using replicas that ran for several epochs."""

import argparse
import json
from collections.abc import Mapping
from dataclasses import replace
from io import StringIO
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import MagicMock

import pytest

from consensus.blocks.state import weights_checkpoint
from consensus.calendar import Timeline
from consensus.ids import Millis, NodeId, SessionId
from consensus.machine.participant import ConsensusParticipant
from consensus.members.tally import Credit, EpochCredits, Tally, Work
from consensus.params import DEVNET
from consensus.replicas.storage import Storage, StoredChunk, StoredSession
from node.commands.getting_started.status import _chain_details, _chain_problems
from node.commands.library.sessions import _format_storage
from node.commands.money import explain
from node.control.server import Request
from node.daemon.chain_status import chain_status, credit_breakdown, session_storage
from node.daemon.status_api import StatusApi
from node.exits import DONE, NO, UnavailableError, UsageError
from node.home.data_directory import Home
from node.text.console import Console
from tests.consensus.clusters import Cluster
from tests.consensus.worlds import named

EPOCHS = 8
CALENDAR = Timeline(Millis(0), 120_000, 30, 168)
UNKNOWN_NODE = NodeId(b"s" * 32)


@pytest.fixture(scope="module")
def cluster() -> Cluster:
    made = Cluster(3, DEVNET, work=Work(100, 40, 900))  # its usual work per epoch is known after two epochs
    made.run(EPOCHS * DEVNET.hour_slots)
    return made


@pytest.fixture
def participant(cluster: Cluster) -> ConsensusParticipant:
    return cluster.up[1].participant


def test_status_reflects_the_head_and_explains_leader_election(
    cluster: Cluster, participant: ConsensusParticipant
) -> None:
    status = json.loads(json.dumps(chain_status(participant, CALENDAR, cluster.now)))
    head = participant.head()
    assert (status["head"], status["head_slot"], status["height"]) == (head.id.hex(), head.slot, head.height)
    assert status["final_hour"] == head.final.hour >= EPOCHS - 3
    assert status["justified_hour"] >= status["final_hour"]
    assert (status["registered"], status["voters"], status["doubled"]) == (3, 3, False)
    assert status["leader"] in {node.hex() for node in cluster.builder.nodes}
    assert "selected by sortition with the seed of slot" in status["why"]
    assert "among 3" in status["why"]
    weighed = weights_checkpoint(participant.next()[0]).epoch
    assert status["why"].endswith(f"of the weight as of 1970-01-01 {weighed:02}:00:00 UTC")
    first, finality, second, third, fourth = _chain_details(status)
    assert [*_chain_problems(status)] == []
    assert f"head {head.id.hex()[:8]} of slot {head.slot}" in first
    assert f"final up to epoch {head.final.hour}," in finality
    assert second.endswith("3 registered, 3 voting")
    assert status["leader"][:8] in third
    assert fourth == "clock      not compared: no other member has answered"
    assert status["hours_behind"] == 0
    assert "catching up on 1,500 epochs" in next(_chain_problems({**status, "hours_behind": 1_500}))
    assert "neither proposes nor votes" in next(_chain_problems({**status, "on_time": False}))
    assert status["silent_until_hour"] is None
    earlier = {name: fact for name, fact in status.items() if name != "silent_until_hour"}
    assert [*_chain_problems(earlier)] == [], "a daemon of an earlier release answers until it is begun anew"
    assert "not signing before epoch 9" in next(_chain_problems({**status, "silent_until_hour": 9}))
    assert "not reached a peer with the chain" in next(_chain_problems({**status, "silent_until_hour": 0}))


def test_fallback_proposer_leads_a_network_without_weight(monkeypatch: pytest.MonkeyPatch) -> None:
    fresh = Cluster(3)
    participant = fresh.up[0].participant
    assert chain_status(participant, CALENDAR, fresh.now)["leader"] != participant.spec.server.hex()
    monkeypatch.setattr(participant, "leaders", lambda _state, _slot: ())  # founders always start with weight
    status = chain_status(participant, CALENDAR, fresh.now)
    assert status["head_slot"] == status["final_hour"] == 0
    assert status["leader"] == participant.spec.server.hex()
    assert status["why"] == "no registered node has weight: a fallback proposer publishes"


def test_credit_breakdown_is_consistent(cluster: Cluster, participant: ConsensusParticipant) -> None:
    breakdown = json.loads(json.dumps(credit_breakdown(participant, cluster.builder.nodes[2])))
    assert breakdown["registered"]
    assert breakdown["voter"]
    assert breakdown["expelled_hour"] is None
    assert breakdown["work_mb"] == sum(row["work"] for row in breakdown["hours"]) > 0
    assert {row["uptime"] for row in breakdown["hours"]} == {900}
    assert all(row["storage"] == 100 for row in breakdown["not_settled"])
    assert 0 < breakdown["weight"] < breakdown["weight_of_all"]
    assert breakdown["live_ppm"] == 1_000_000 if len(breakdown["misses"]) < 2 else breakdown["live_ppm"] < 1_000_000


def test_node_offline_for_days_shows_its_last_24_credited_epochs(
    cluster: Cluster, participant: ConsensusParticipant, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, (state, slot) = cluster.builder.nodes[2], participant.next()
    earned = [EpochCredits.of(epoch, [(node, Credit(7, 0))]) for epoch in range(30)]
    tally = Tally((*earned, *map(EpochCredits, range(30, 90))), {})
    known = replace(state, recent=(replace(state.checkpoint, tally=tally),))
    monkeypatch.setattr(participant, "next", lambda: (known, slot))
    assert [row["hour"] for row in credit_breakdown(participant, node)["hours"]] == [*range(6, 30)]


def test_unknown_node_has_an_empty_breakdown(participant: ConsensusParticipant) -> None:
    breakdown = credit_breakdown(participant, UNKNOWN_NODE)
    assert not breakdown["registered"]
    assert not breakdown["voter"]
    assert breakdown["hours"] == breakdown["not_settled"] == breakdown["misses"] == []
    assert breakdown["work_mb"] == breakdown["weight"] == 0


def run_explain(breakdown: Mapping[str, Any], monkeypatch: pytest.MonkeyPatch) -> tuple[int, str]:
    """Run `explain` and return its exit code and output."""
    monkeypatch.setattr(explain, "ask", lambda *_: breakdown)
    monkeypatch.setattr(Home, "check", lambda _: None)
    out = StringIO()
    return explain.explain(argparse.Namespace(node=None), Home(Path("nowhere")), Console(out=out)), out.getvalue()


def test_explain_shows_the_sources_of_weight(
    cluster: Cluster, participant: ConsensusParticipant, monkeypatch: pytest.MonkeyPatch
) -> None:
    breakdown = credit_breakdown(participant, cluster.builder.nodes[2])
    code, said = run_explain(breakdown, monkeypatch)
    assert code == DONE
    assert breakdown["node"] in said
    assert "registered  since epoch 0" in said
    assert f"work        {breakdown['work_mb']} MB" in said
    assert f"epoch {breakdown['hours'][-1]['hour']}" in said
    assert "MB of 125 witnessed, uptime 900 ‰" in said
    assert "usual       125 MB per epoch: at most 1.5 times this amount counts" in said
    assert "pool" not in said
    assert "expelled" not in said
    code, said = run_explain({**breakdown, "expelled_hour": 4, "entity": "ab" * 32, "misses": [1, 2]}, monkeypatch)
    assert f"pool        {'ab' * 32}" in said
    assert "expelled    at epoch 4" in said
    assert "missed (epoch 1, epoch 2)" in said


def test_explain_of_unknown_node_exits_with_1(
    participant: ConsensusParticipant, monkeypatch: pytest.MonkeyPatch
) -> None:
    code, said = run_explain(credit_breakdown(participant, UNKNOWN_NODE), monkeypatch)
    assert code == NO
    assert said.startswith("This node earns no credit yet, because it is not registered.\nKeep Lucid running")
    assert "not in this era" in said
    assert "so it has no credit" in said
    assert "0.00 % in leader election" in said


async def test_explain_call_takes_64_hex_digits_or_defaults_to_own_node(
    cluster: Cluster, participant: ConsensusParticipant
) -> None:
    async def told(_breakdown: Mapping[str, Any]) -> None:
        """Ignore progress events; the call sends none."""

    me = cluster.builder.nodes[1]
    daemon = MagicMock(me=me, capacity=0)
    daemon.peer.agreement.participant = participant
    calls = StatusApi(daemon)
    own = await calls._explain(Request({}, None, told))
    assert (own["node"], own["conditions"]["offers_space"], "own" in own["conditions"]) == (me.hex(), False, True)
    other = await calls._explain(Request({"node": UNKNOWN_NODE.hex()}, None, told))
    assert (other["node"], other["conditions"]["offers_space"]) == (UNKNOWN_NODE.hex(), None)
    assert "own" not in other["conditions"]
    for wrong in ("ab", "", "zz" * 32, "ab" * 33):
        with pytest.raises(UsageError, match="64 hex digits"):
            await calls._explain(Request({"node": wrong}, None, told))
    daemon.peer.agreement = None
    with pytest.raises(UnavailableError, match="no chain"):
        await calls._explain(Request({}, None, told))


def test_session_storage_shows_replication_progress_and_payment_slot() -> None:
    chunks = tuple(
        StoredChunk(
            named(number), 5, named(0), 9, named(1), tuple((NodeId(named(who)), named(who)) for who in range(held))
        )
        for number, held in enumerate((3, 2, 4))
    )
    session = SessionId(named(7))
    told = {"chunks": 3, "held": 2, "copies": 2, "shown": 0, "paid_slot": None}
    for closed, passed in ((0, 0), (12, 1)):
        head = SimpleNamespace(storage=Storage({session: StoredSession(closed, 12, named(9), chunks, passed)}))
        participant = SimpleNamespace(head=lambda head=head: head, params=DEVNET)
        storage = session_storage(participant, session)  # type: ignore[arg-type]
        assert storage == {**told, "shown": passed, "paid_slot": 72 if closed else None}
        assert session_storage(participant, SessionId(named(8))) is None  # type: ignore[arg-type]
        assert storage is not None
        challenge = "storage challenge passed" if closed else "no storage challenge passed yet"
        assert _format_storage(storage) == (
            f"3 chunks with receipts from at least 2 storage nodes, {challenge}, a reward requires three storage nodes"
        )
        assert ("reward calculated in slot 72" in _format_storage({**storage, "held": 3})) == bool(closed)


@pytest.mark.parametrize("work", [None, Work(100, 40, 900)])
@pytest.mark.parametrize("joins", [8, 11])
def test_newcomer_can_first_lead_when_it_was_told(work: Work | None, joins: int) -> None:
    cluster = Cluster(2, replace(DEVNET, era_hours=4), work=work, rules_2_era=0, guests=1)
    participant, newcomer = cluster.up[0].participant, cluster.builder.nodes[2]
    cluster.stop(2)
    cluster.run(joins * DEVNET.hour_slots, 1)
    cluster.start(2)
    told = credit_breakdown(participant, newcomer)["first_lead_hour"]
    for epoch in (told - 1, told):
        cluster.run(epoch * DEVNET.hour_slots, 1)
        assert bool(weights_checkpoint(participant.next()[0]).weights.get(newcomer)) == (epoch == told)
