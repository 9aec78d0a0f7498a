"""Running participants hand over their votes, or learn why they cannot, and record exclusions from storage."""

import pytest

from consensus.ids import NodeId
from consensus.reasons import Reason
from node.commands.getting_started.status import _replica_lines
from node.daemon.voter_departure import resignations_to_second, vote_handover
from node.health.voter_changes import describe_handover
from node.network_spec.storage_exclusion import is_excluded, next_marker
from tests.consensus.clubs import Club
from tests.consensus.clusters import LASTING
from tests.node.daemon.finality import finality

both_rules = pytest.mark.parametrize("rules", [2, 3])


def club_of(voters: int, rules: int, guests: int = 0) -> Club:
    club = Club(
        voters, LASTING, rules_2_era=0 if rules > 1 else None, rules_3_era=0 if rules > 2 else None, guests=guests
    )
    club.epochs(3)
    return club


def verdict(club: Club, number: int) -> str:
    vote = vote_handover(club.up[number].participant.next()[0], finality(club, number), club.builder.nodes[number])
    assert describe_handover(vote)
    return vote["state"]


def dismiss(club: Club, voter: int, node: NodeId) -> None:
    actions = club.up[voter].participant.endorse(node, admit=False)
    if not isinstance(actions, Reason):
        club.do(club.up[voter], actions)
        club.settle()


def leave(club: Club, *leavers: int, epochs: int = 10, seconded: bool = True) -> None:
    """Act as the daemons do, and switch each leaving node off as soon as it is told that it may go."""
    for _ in range(epochs):
        for number in [*club.up]:
            me = club.builder.nodes[number]
            nodes = resignations_to_second(club.up[number].participant.next()[0], finality(club, number), me)
            for node in nodes if seconded else ():
                dismiss(club, number, node)
            if number in leavers and verdict(club, number) == "resigning":
                dismiss(club, number, me)
            if number in leavers and verdict(club, number) == "free":
                club.stop(number)
        club.epochs(1)


@both_rules
@pytest.mark.parametrize("voters", [3, 4])
def test_voter_leaves_and_finality_continues(voters: int, rules: int) -> None:
    club = club_of(voters, rules)
    leave(club, 0)
    assert club.voters() == {*club.up} == {*range(1, voters)}
    assert club.is_finalising(*club.up)


@both_rules
def test_everyone_leaving_at_once_does_not_end_finality(rules: int) -> None:
    club = club_of(3, rules)
    leave(club, 0, 1, 2, epochs=14)
    assert club.voters() == {*club.up} != {0, 1, 2}
    assert club.is_finalising(*club.up)


@both_rules
def test_only_voter_leaves_once_it_has_admitted_successors(rules: int) -> None:
    club = club_of(1, rules, guests=2)
    assert [verdict(club, 0), verdict(club, 1)] == ["only_voter", "free"]
    club.endorse(0, 1, 2)
    leave(club, 0, epochs=18)
    assert club.voters() == {*club.up} == {1, 2}
    assert club.is_finalising(1, 2)


@both_rules
def test_admitted_friend_leaves_before_its_first_vote(rules: int) -> None:
    club = club_of(1, rules, guests=2)
    club.endorse(0, 1, 2)
    club.epochs(1)
    leave(club, 1, epochs=18)
    assert club.voters() == {*club.up} == {0, 2}
    assert club.is_finalising(0, 2)


@both_rules
def test_one_of_two_leaves_only_with_the_others_consent(rules: int) -> None:
    club = club_of(2, rules)
    leave(club, 0, epochs=3)
    assert verdict(club, 0) == "one_of_two"
    club.endorse(1, 0, admit=False)
    leave(club, 0)
    assert club.voters() == {*club.up} == {1}
    assert club.is_finalising(1)


@both_rules
def test_absent_voters_prevent_a_handover(rules: int) -> None:
    club = club_of(3, rules)
    for absent, reason in ((2, "others_absent"), (1, "no_quorum")):
        club.stop(absent)
        club.epochs(4)
        assert verdict(club, 0) == reason


def test_resignation_that_nobody_seconds_is_reported() -> None:
    club = club_of(3, 2)
    leave(club, 0, epochs=5, seconded=False)
    assert verdict(club, 0) == "unanswered"


def test_founder_cannot_leave_under_rules_1() -> None:
    club = club_of(4, 1)
    assert [verdict(club, 0), verdict(club, 1)] == ["rules_1", "free"]


@both_rules
def test_a_quorum_excludes_from_storage_and_can_undo_it(rules: int) -> None:
    club = club_of(3, rules)
    node = club.builder.nodes[2]
    for voter, expected in ((0, False), (1, True), (2, True), (0, False)):
        dismiss(club, voter, next_marker(club.checkpoint().roster, node))
        club.epochs(1)
        assert is_excluded(club.checkpoint().roster, node) == expected
    assert club.voters() == {0, 1, 2}


def test_status_names_an_exclusion_and_its_remedy() -> None:
    status = {"running": True, "node": "ab" * 32, "disk_free": 10**12}
    status |= dict.fromkeys(("replicas_held", "replica_bytes", "replica_bytes_most"), 0)
    (storing,) = _replica_lines(status)  # a daemon of an earlier release does not report it
    first, excluded = _replica_lines(status | {"excluded": True})
    assert (first, excluded.endswith("`lucid-node network exclude --undo abababababab`")) == (storing, True)
