"""The plain phrases about a network that `status` and the Network page share."""

from types import SimpleNamespace

import pytest

from node.commands.getting_started.status import MEMBERS_LISTED, _member_lines
from node.exits import UnavailableError
from node.health import network_summary
from node.health import status as status_module
from node.health.network_summary import describe_storage, describe_voters, summarise_network
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.sessions.storage.replica_disk import DISK_FAILURE
from tests.node.health.credits import LAPTOP, breakdown

HOUR_MS, EPOCH = 3_600_000, 100
ME, ANN, BOB = (digit * 64 for digit in "cba")
STATUS = {
    "node": ME,
    "peers": [ANN],
    "chain": None,
    "hour": EPOCH,
    "network_damage": None,
    "failed_work": {},
    "replica_bytes": 4_000_000,
    "replica_bytes_most": 10**9,
    "disk_free": 76 * 10**9,
}
WORK = {"registered": True, "hours": [], "not_settled": []}


def member(node, **changes):
    return {"node": node, "role": "member", "admitted": None, "connected": True, "last_seen": None} | changes


@pytest.fixture
def summarise(tmp_path, monkeypatch):
    home = Home(tmp_path)
    PeerNames(home.names).set(ANN, "Ann")
    monkeypatch.setattr(network_summary, "wall_ms", lambda: EPOCH * HOUR_MS)
    monkeypatch.setattr(network_summary, "joined_network", lambda _home: "terms")
    monkeypatch.setattr(network_summary, "calendar_of", lambda _: SimpleNamespace(starts=lambda epoch: epoch * HOUR_MS))

    def summarise(rows=(), work=WORK, **changes):
        def ask(_home, call):
            if work is None:
                raise UnavailableError("this network has no chain")
            return work if call.name == "explain" else {"members": [member(ME), *rows]}

        monkeypatch.setattr(network_summary, "ask", ask)
        return summarise_network(home, STATUS | changes)

    return summarise


def test_complete_club_looks_complete_although_members_have_left(summarise) -> None:
    gone = [member("d" * 64, admitted=False, connected=False), member("e" * 64, role="expelled", connected=False)]
    summary = summarise([member(BOB), member(ANN, role="voter"), *gone])
    assert [*_member_lines(summary, {}, is_isolated=False)] == [
        "3 including this node, all connected",
        "Ann (bbbbbbbbbbbb)  voter, connected",
        "aaaaaaaaaaaa        connected",
    ]
    assert summarise(work=None).attendance == "2 including this node, all connected"


def test_absent_member_without_a_vote_is_listed_first_in_a_long_list(summarise) -> None:
    absent = member("f" * 64, admitted=False, no_vote=True, connected=False, last_seen=(EPOCH - 5) * HOUR_MS)
    summary = summarise([*(member(f"{number:064x}") for number in range(MEMBERS_LISTED)), absent])
    attendance, first, *others, last = _member_lines(summary, {}, is_isolated=False)
    assert attendance == "10 including this node; 1 is not connected"
    assert first == "ffffffffffff  admitted without a vote, not connected, last seen about 5 hours ago"
    assert (len(others), last.partition(":")[0]) == (MEMBERS_LISTED - 1, "and 1 more")


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, "5 of 5 voting; 1 of them may go offline"),
        ({"missing": [ANN]}, "4 of 5 voting; none of them may go offline"),
        ({"missing": [ANN, BOB]}, "3 of 5 voting; nothing becomes final until more return"),
        ({"indispensable": BOB}, "5 of 5 voting; aaaaaaaaaaaa must stay online"),
        (
            {"missing": [ANN, BOB], "own_problem": {"cause": "clock"}},
            "unknown while this node has a problem of its own",
        ),
    ],
)
def test_voters_tolerance_counts_present_absences(changes, expected) -> None:
    assert describe_voters({"voters": 5, "quorum": 4, "missing": [], "indispensable": None} | changes) == expected


@pytest.mark.parametrize(
    ("work", "changes", "expected"),
    [
        ({"not_settled": [{"hour": EPOCH - 4, "storage": 4}]}, {}, "passed"),
        ({"hours": [{"hour": EPOCH - 4, "witnessed": 4}]}, {}, "passed"),
        ({"hours": [{"hour": EPOCH - 5, "witnessed": 4}]}, {}, "waiting"),
        ({"not_settled": [{"hour": EPOCH - 2, "storage": 0}]}, {}, "waiting"),
        ({"registered": False}, {}, "waiting"),
        ({}, {"replica_bytes": 999_999}, ""),
        ({}, {"failed_work": {DISK_FAILURE: "gone"}}, "at risk until the replica disk works again"),
    ],
)
def test_checks_pass_only_if_witnesses_confirmed_storage_lately(summarise, work, changes, expected) -> None:
    assert summarise(work=WORK | work, **changes).checks.partition(":")[0] == expected


def test_checks_neither_call_a_former_member_a_newcomer_nor_hide_missing_credit(summarise) -> None:
    assert "has lapsed" in summarise(work=breakdown(registered=False)).checks
    assert "newcomer" in summarise(work=breakdown(registered=False, was_registered=False)).checks
    assert summarise(work=breakdown(**LAPTOP)).checks.startswith("too rare to earn credit")


def test_missing_replica_disk_shows_no_free_space() -> None:
    assert describe_storage(STATUS) == "4.0 MB of 1.0 GB for others; 76.0 GB free on the replica disk"
    missing = describe_storage(STATUS | {"failed_work": {DISK_FAILURE: "gone"}})
    assert missing == "4.0 MB for others; paused, because the replica disk is missing or failing"


def test_settings_that_wait_for_a_restart_are_named(tmp_path, monkeypatch) -> None:
    assert status_module.pending_settings_notice(Home(tmp_path)) == "", "no daemon runs"
    monkeypatch.setattr(status_module, "ask", lambda *_: {"pending": ["store.replicas_gb", "web.listen"]})
    assert "changed store.replicas_gb, web.listen: restart" in status_module.pending_settings_notice(Home(tmp_path))


@pytest.mark.parametrize(("minutes", "expected"), [(13, "the last hour"), (61, "the last two hours")])
def test_rounded_time_is_not_presented_as_exact(summarise, minutes, expected) -> None:
    (ann,) = summarise([member(ANN, connected=False, last_seen=EPOCH * HOUR_MS - minutes * 60_000)]).members
    assert ann.state == f"not connected, last seen within {expected}"


def test_node_reads_that_it_has_no_vote(summarise) -> None:
    summary = summarise([member(ME, admitted=False, no_vote=True), member(ANN)])
    assert summary.attendance == "2 including this node, all connected; this node is admitted without a vote"


def test_member_that_keeps_no_copies_is_marked(summarise) -> None:
    rows = [member(ANN, leaving=True, offers_space=False), member(BOB, offers_space=False)]
    leaver, guest = summarise(rows).members
    assert ("leaving the network" in leaver.state, guest.state) == (True, "connected, offers no space")
