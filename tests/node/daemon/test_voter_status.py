"""What the node reports about finality, from running participants, and what the voter commands accept."""

from dataclasses import replace
from io import StringIO
from itertools import combinations
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
import trio

from consensus.blocks.finality import is_quorum, quorum_size
from consensus.members.endorsement import Ballot
from consensus.members.tally import Work
from consensus.params import DEVNET
from node.cli import parser
from node.commands.operation import voters
from node.daemon.chain_status import chain_status
from node.daemon.voter_api import VoterApi
from node.daemon.voter_status import endorsers, last_traces, role_of
from node.exits import CheckFailedError, UsageError
from node.health import voter_changes
from node.health.doctor import status_findings
from node.health.finality import describe_finality, describe_wait, explain_stall, finality_findings, tolerance
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.network_spec.calls import MEMBERS, RESUME_VOTING, FinalityStatus
from node.text.console import Console
from tests.consensus.clubs import Club
from tests.consensus.clusters import LASTING
from tests.node.daemon.finality import CALENDAR, finality


def codes(finality: FinalityStatus, nodes: int = 3) -> list[str]:
    status: Any = {"chain": {"finality": finality}, "directory": nodes}
    return [finding.code for finding in finality_findings(status)]


def test_missing_voters_are_named_and_warned_of_once_the_quorum_is_lost() -> None:
    club = Club(3, LASTING, rules_2_era=0)
    ids = [node.hex() for node in club.builder.nodes]
    club.epochs(3)
    assert (finality(club, 2)["missing"], codes(finality(club, 2))) == ([], [])
    club.stop(0)
    club.epochs(4)
    assert (finality(club, 2)["missing"], codes(finality(club, 2))) == ([ids[0]], [])
    traces = last_traces(club.up[2].participant.next()[0])
    assert traces[club.builder.nodes[0]] <= 3 < 6 <= traces[club.builder.nodes[2]]
    club.stop(1)
    club.epochs(4)
    status = finality(club, 2)
    assert codes(status) == ["finality.waiting"]
    assert "once 2 of its 3 voters vote" in explain_stall(status)
    assert [node[:12] in explain_stall(status) for node in ids] == [True, True, False]
    _, waiting = describe_finality(status)
    assert waiting == f"finality waits: {explain_stall(status)}"
    _, isolated = describe_finality(status, is_isolated=True)
    assert (ids[0][:12] in isolated, "without peers" in isolated, "operators" in isolated) == (True, True, False)
    assert "fresh invitation" in explain_stall(status, is_isolated=True)
    assert "waits for a connection" in describe_wait(status | {"missing": [ids[2]]}, is_isolated=True)


@pytest.mark.parametrize("count", [3, 4, 7])
def test_rules_1_report_the_smallest_quorum_and_the_founders_part(count: int) -> None:
    club = Club(count, LASTING)
    status, at = finality(club, 1), club.checkpoint()
    nodes = [*at.key_of]
    quorums = (
        size
        for size in range(count + 1)
        for voted in combinations(nodes, size)
        if is_quorum(at.voters, club.spec.server, voted, nodes)
    )
    assert status["quorum"] == next(quorums)
    assert codes(status) == (["finality.founder"] if count < 7 else [])


def test_stall_under_rules_1_names_the_founder() -> None:
    club = Club(3, LASTING)
    status = finality(club, 1)
    status["missing"] = [club.spec.server.hex()]
    assert "nothing becomes final without the founder" in explain_stall(status)
    assert codes(status) == ["finality.waiting", "finality.founder"]


@pytest.mark.parametrize("connected", [False, True])
def test_single_voter_is_not_told_to_admit_a_connected_friend_again(connected) -> None:
    status = finality(Club(1, LASTING, rules_2_era=0), 0)
    friend = {"node": "b", "role": "absent", "admitted": True, "connected": connected}
    stranger = {"node": "c", "role": "member", "admitted": None, "connected": True}
    notes = " ".join(voters._notes({"node": "a", "finality": status, "members": [friend, stranger]}))
    assert ("should admit" in notes) is not connected


def test_single_voter_is_advised_to_admit_until_it_has() -> None:
    club = Club(1, LASTING, rules_2_era=0, guests=2)
    club.epochs(1)
    assert (codes(finality(club, 0)), codes(finality(club, 0), nodes=2)) == (["finality.single"], [])
    assert "only one voter: it should admit two always-on machines" in [*describe_finality(finality(club, 0))][-1]
    club.endorse(0, 1, 2)
    club.epochs(1)
    state, _ = club.up[0].participant.next()
    assert [role_of(state.checkpoint, node) for node in club.builder.nodes] == ["voter", "admitted", "admitted"]
    assert (endorsers(state), finality(club, 0)["joining"], codes(finality(club, 0))) == ({}, 2, [])


def test_voters_are_alerted_before_idle_members_become_voters() -> None:
    club = Club(1, replace(DEVNET, voter_hours=24), Work(0, 0, 1_000), rules_2_era=0, rules_3_era=0, guests=2)
    club.epochs(12)
    status = finality(club, 0)
    ids = [member["node"][:12] for member in status["coming"]]
    assert sorted(ids) == sorted(node.hex()[:12] for node in club.builder.nodes[1:])
    assert (codes(status, nodes=2), codes(finality(club, 1), nodes=2)) == (["finality.coming"], [])
    assert f"the voter runs `lucid-node network admit --no-vote {' '.join(ids)}`" in [*describe_finality(status)][-1]
    assert status["coming"][0]["earliest"] == CALENDAR.starts(27)
    club.epochs(27 - club.checkpoint().epoch)
    assert len(club.checkpoint().nominees) == len(finality(club, 0)["coming"]) == 2


@pytest.mark.parametrize(("rules_4_era", "guests", "dismissed"), [(0, 2, ()), (None, 1, ()), (None, 2, (1,))])
def test_no_alert_for_a_member_that_cannot_become_a_voter(rules_4_era, guests, dismissed) -> None:
    club = Club(1, DEVNET, Work(0, 0, 1_000), rules_2_era=0, rules_3_era=0, rules_4_era=rules_4_era, guests=guests)
    club.endorse(0, *dismissed, admit=False)
    for _ in range(18):
        club.epochs(1)
        assert (finality(club, 0)["coming"], club.voters()) == ([], {0})


def test_admitted_node_is_told_that_it_does_not_vote_yet() -> None:
    club = Club(1, LASTING, rules_2_era=0, guests=2)
    club.epochs(1)
    club.endorse(0, 1)
    club.epochs(1)
    founder, *guests = club.builder.nodes
    for number, reason in ((1, "is admitted, but is not a voter yet"), (2, "only voters admit and dismiss")):
        context: Any = SimpleNamespace(me=guests[number - 1])
        with pytest.raises(CheckFailedError, match=reason):
            VoterApi(context, club.up[number].participant)._broadcast(Ballot(founder, False, context.me), 2)


def test_slot_without_a_leader_goes_to_a_rotating_fallback(monkeypatch: pytest.MonkeyPatch) -> None:
    club = Club(3, LASTING, rules_2_era=0)
    leaders = set()
    for slot in range(1, 4):
        club.run(slot)
        with monkeypatch.context() as patched:
            patched.setattr(club.up[0].participant, "leaders", lambda _state, _slot: ())
            leaders.add(chain_status(club.up[0].participant, CALENDAR, club.now)["leader"])
    assert len(leaders) > 1


def test_tolerance_matches_the_protocols_table() -> None:
    assert [*map(tolerance, range(1, 8))] == [(0, 0), (0, 1), (1, 0), (1, 1), (1, 2), (2, 1), (2, 2)]


class FakeDaemon:
    """The responses of a voter's daemon. Node n has the ID `n` repeated, and one more node resembles node 9."""

    def __init__(self, home: Home) -> None:
        self.home = home
        self.voters = 1
        self.unconfirmed = 0
        self.changes = dict[int, dict[str, Any]]()
        self.requests = list[Any]()

    def ask(self, _home: Path, call: Any, args: Any = None) -> Any:
        if call is not MEMBERS:
            self.requests.append(args or call)
            return args and {"node": args["node"], "state": "included", "needed": 1}
        ids = [*(str(number) * 64 for number in range(10)), "9" * 12 + "0" * 52]
        rows = [
            {"node": node, "role": "voter" if at < self.voters else "member", "admitted": at < self.voters or None}
            | {"admit": [], "dismiss": [], "connected": True, "last_seen": None, "has_address": True}
            | self.changes.get(at, {})
            for at, node in enumerate(ids)
        ]
        status = {"rules": 2, "is_voter": True, "unconfirmed": self.unconfirmed, "indispensable": None, "missing": []}
        status |= {"voters": self.voters, "quorum": quorum_size(self.voters), "joining": 0}
        return {"node": ids[0], "finality": status, "members": rows}

    def run(self, *words: str, as_json: bool = True) -> str:
        args = parser().parse_args(["network", *words])
        printed = StringIO()
        args.handler(args, self.home, Console(as_json=as_json, out=printed, err=printed))
        return printed.getvalue()


@pytest.fixture
def daemon(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeDaemon:
    made = FakeDaemon(Home(tmp_path))
    monkeypatch.setattr(Home, "check", lambda _home: None)
    monkeypatch.setattr(voters, "ask", made.ask)
    monkeypatch.setattr(voter_changes, "ask", made.ask)
    return made


@pytest.mark.parametrize(
    ("typed", "problem"),
    [("1234567", "not a node ID"), ("1111111x", "not a node ID"), ("1" * 63 + "2", "typos"), ("9" * 12, "2 nodes")],
)
def test_one_bad_id_endorses_nobody(daemon: FakeDaemon, typed: str, problem: str) -> None:
    with pytest.raises(UsageError, match=problem):
        daemon.run("admit", "2" * 8, typed, "--yes")
    assert not daemon.requests


@pytest.mark.parametrize(
    ("count", "words", "asks"),
    [
        (1, ("admit", "8" * 8), True),
        (1, ("admit", "8" * 8, "8" * 9), True),
        (1, ("admit", "8" * 8, "7" * 8), False),
        (2, ("admit", "8" * 8), False),
        (3, ("dismiss", "1" * 8), True),
        (4, ("dismiss", "1" * 8), True),
        (4, ("dismiss", "8" * 8), False),
    ],
)
def test_weakening_the_network_needs_confirmation(daemon: FakeDaemon, count: int, words: Any, asks: bool) -> None:
    daemon.voters = count
    if asks:
        with pytest.raises(UsageError, match="--yes"):
            daemon.run(*words)
        assert not daemon.requests
    daemon.run(*words, *(["--yes"] if asks else []))
    assert daemon.requests


def test_admitting_an_offline_node_warns_and_asks_if_it_was_dismissed(daemon: FakeDaemon) -> None:
    daemon.voters = 3
    daemon.changes = {7: {"connected": False, "admitted": False}, 8: {"connected": False}}
    with pytest.raises(UsageError, match="--yes"):
        daemon.run("admit", "7" * 8)
    assert not daemon.requests
    assert "was dismissed and is not connected" in daemon.run("admit", "7" * 8, "--yes")
    assert "888888888888 is not connected" in daemon.run("admit", "8" * 8)
    assert "warning" not in daemon.run("admit", "6" * 8)


def test_changes_of_the_voters_state_the_tolerated_absences(daemon: FakeDaemon) -> None:
    daemon.voters = 5
    assert "1 absence among 5 voters before this change, and 2 absences among 6 voters after" in daemon.run(
        "admit", "8" * 8, as_json=False
    )
    daemon.voters = 3
    for words in (("dismiss",), ("admit", "--no-vote")):
        with pytest.raises(UsageError, match="--yes"):
            daemon.run(*words, "1" * 8)
        assert "and 0 absences among 2 voters" in daemon.run(*words, "1" * 8, "--yes", as_json=False)
    assert '"tolerance": null' in daemon.run("admit", "--no-vote", "8" * 8)
    assert daemon.requests[-1] == {"node": "8" * 64, "admit": True, "no_vote": True}


@pytest.mark.parametrize(("uptime", "warns"), [(None, False), (0, True), (799, True), (800, False)])
def test_member_that_is_often_offline_gets_a_warning_but_no_question(daemon: FakeDaemon, uptime, warns) -> None:
    daemon.voters = 3
    daemon.changes = {8: {"uptime": uptime}}
    assert ("admit --no-vote 888888888888`" in daemon.run("admit", "8" * 8)) is warns
    assert "warning" not in daemon.run("admit", "--no-vote", "8" * 8)


def test_members_explains_what_a_dismissed_node_still_does(daemon: FakeDaemon) -> None:
    assert "dismissed" not in daemon.run("members", as_json=False)
    daemon.changes = {7: {"connected": False, "admitted": False}}
    listed = daemon.run("members", as_json=False)
    assert "777777777777  unknown" in listed
    assert "counts as a storage node until" in listed


def test_last_voter_cannot_be_dismissed(daemon: FakeDaemon) -> None:
    with pytest.raises(CheckFailedError, match="last voter"):
        daemon.run("dismiss", "0" * 8, "--yes")


def test_voting_resumes_only_after_a_restore_and_a_confirmation(daemon: FakeDaemon) -> None:
    daemon.run("resume-voting", "--yes")
    daemon.unconfirmed = 1
    with pytest.raises(UsageError, match="--yes"):
        daemon.run("resume-voting")
    assert not daemon.requests
    daemon.run("resume-voting", "--yes")
    assert daemon.requests == [RESUME_VOTING]


def test_names_choose_members_unless_they_collide_or_look_like_an_id(daemon: FakeDaemon) -> None:
    for digit, name in (("5", "Ann"), ("6", "ann"), ("7", "Bob"), ("4", "8" * 8)):
        PeerNames(daemon.home.names).set(digit * 64, name)
    daemon.changes = {7: {"name": "Bob"}}
    with pytest.raises(UsageError, match="2 nodes are named"):
        daemon.run("admit", "Ann", "Bob")
    printed = daemon.run("admit", "bob", "8" * 8, as_json=False)
    assert [request["node"] for request in daemon.requests] == ["7" * 64, "8" * 64]
    assert "Keep Bob (777777777777), 888888888888 and this node online until" in printed


def test_dismissal_warns_of_the_voters_that_remain(daemon: FakeDaemon) -> None:
    daemon.voters = 2
    daemon.changes = {2: {"role": "admitted", "admitted": True}}
    assert "1 voter would remain" in daemon.run("dismiss", "1" * 8, "--yes")


@pytest.mark.parametrize(("cause", "words"), [("disk", "disk is full"), ("clock", "ahead"), ("behind", "is behind")])
def test_own_problem_replaces_the_blame(
    cause: str, words: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    club = Club(3, LASTING, rules_2_era=0)
    club.stop(0, 1)
    club.epochs(4)
    home, participant = Home(tmp_path), club.up[2].participant
    PeerNames(home.names).set(club.builder.nodes[0].hex(), "Alice")
    healthy = explain_stall(chain_status(participant, CALENDAR, club.now, None, home)["finality"])
    assert "Alice (" in healthy
    assert ("catching up" in healthy, "network move" in healthy, "lucid-node status" in healthy) == (True, False, False)
    assert "network move" in explain_stall(finality(club, 2), is_lasting=True)
    clocks: Any = None
    if cause == "disk":
        monkeypatch.setattr("node.daemon.chain_status.free_bytes", lambda _path: 0)
    elif cause == "clock":
        participant.set_clock_status(is_on_time=False)
        clocks = SimpleNamespace(offset=-7_200_000, samples=2, verdict=SimpleNamespace(value="outvoted"), dissenters={})
    else:
        monkeypatch.setattr(type(participant), "is_behind", True)
    chain = chain_status(participant, CALENDAR, club.now, clocks, home)
    view = chain["finality"]
    view["unconfirmed"] = 1
    status: Any = {"chain": chain, "directory": 3}
    (finding,) = status_findings(status)
    for text in (finding.message, explain_stall(view), describe_wait(view), *describe_finality(view)):
        assert (words in text, "Alice" in text, "resume-voting" in text) == (True, False, False)


@pytest.mark.parametrize(
    ("reason", "missing", "names_the_risk"),
    [
        ("no_chain", 1, False),
        ("clock", 1, False),
        ("confirmations", 0, False),
        ("confirmations", 1, True),
        ("own_quorum", 0, True),
    ],
)
def test_resume_voting_is_named_only_if_waiting_may_not_help(reason: str, missing: int, names_the_risk: bool) -> None:
    status = finality(Club(2, LASTING, rules_2_era=0), 0)
    status["unconfirmed"], status["missing"] = 1, ["a" * 64] * missing
    status["restore"] = {"reason": reason, "nodes": ["a" * 64]}
    assert "was restored" in explain_stall(status)
    assert ("resume-voting" in explain_stall(status)) == names_the_risk


def test_voter_that_lost_its_source_is_named_as_stuck_until_its_operator_resumes(daemon, monkeypatch):
    club = Club(2, LASTING, rules_2_era=0)
    club.lose_justified_checkpoint()
    club.epochs(4)
    status = finality(club, 0)
    (finding,) = finality_findings({"chain": {"finality": status}, "directory": 2})
    for text in (finding.message, explain_stall(status), [*describe_finality(status)][-1]):
        assert all(words in text for words in ("stuck", "lost blocks", "resume-voting"))
    assert "resume-voting" not in describe_wait(status, is_isolated=True)
    assert "keep it running" in [*describe_finality(status | {"missing": []})][-1]

    api = Mock(_participant=club.up[0].participant, _finality=lambda: status)
    api._context.host.submit = lambda order: club.do(club.up[0], order.actions)

    def ask(_home, call):
        return {"finality": status} if call is MEMBERS else trio.run(VoterApi._resume_voting, api, None)

    monkeypatch.setattr(voters, "ask", ask)
    with pytest.raises(UsageError, match="--yes"):
        daemon.run("resume-voting")
    assert finality(club, 0)["restore"]["reason"] == "lost_source"
    assert "waits like a restored voter" in daemon.run("resume-voting", "--yes", as_json=False)
    club.stop(0)
    club.start(0)
    assert finality(club, 0)["restore"]["reason"] == "confirmations"
    assert club.is_finalising(0, 1)
    assert codes(finality(club, 0)) == []


def test_pending_upgrade_is_shown_and_ends_the_warning_of_a_later_vote() -> None:
    params = replace(DEVNET, voter_hours=24)
    club = Club(1, params, Work(0, 0, 1_000), rules_2_era=0, rules_3_era=0, rules_4_era=7, guests=2)
    club.epochs(12)
    status = finality(club, 0)
    assert (status["coming"], status["next_rules"]) == ([], 4)
    assert [*describe_finality(status)][-1].startswith("rules 4 apply from ")
    club.epochs(20)
    assert (club.voters(), "next_rules" in finality(club, 0)) == ({0}, False)
