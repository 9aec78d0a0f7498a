"""The voters of running participants give a member a share of space without a vote, and revoke it."""

from unittest.mock import Mock

import pytest

from consensus.members.endorsement import Ballot
from consensus.members.roster import DECISIONS_MAX, Roster, first_roster
from node.daemon.storage_policy import storage_policy
from node.daemon.voter_api import RESERVED_DECISIONS, _ballots, _check_reserve, _open_requests
from node.daemon.voter_status import endorsers
from node.exits import CheckFailedError
from node.home.settings import Config
from node.network_spec.storage_exclusion import has_share, is_excluded, is_marker, next_share_marker
from tests.consensus.clubs import Club
from tests.consensus.clusters import LASTING
from tests.consensus.worlds import named

FRIEND = 3


def new_club(rules: int = 3) -> Club:
    club = Club(3, LASTING, rules_2_era=0, rules_3_era=0 if rules == 3 else None, guests=1)
    club.epochs(2)
    return club


def request(club: Club, *voters: int, vote: bool = False, share: bool = False) -> None:
    nodes = club.builder.nodes
    for voter in voters:
        participant, voter_id = club.up[voter].participant, nodes[voter]
        for ballot in _ballots(participant.next()[0], voter_id, nodes[FRIEND], vote=vote, share=share):
            if voter_id not in endorsers(participant.next()[0]).get((ballot.node, ballot.admit), ()):
                club.do(club.up[voter], participant.endorse(ballot.node, admit=ballot.admit))
        club.settle()


def has_own_space(club: Club) -> bool:
    context = Mock()
    context.presence.adverts.return_value = []
    context.calendar.epoch.return_value = club.checkpoint().epoch
    policy = storage_policy(context, club.up[0].participant.next()[0], Config())
    return not policy.shares_allowance(club.builder.nodes[FRIEND])


@pytest.mark.parametrize("rules", [2, 3])
def test_a_quorum_grants_and_revokes_a_share_without_a_vote(rules: int) -> None:
    club = new_club(rules)
    first, friend = club.builder.nodes[0], club.builder.nodes[FRIEND]

    def open_requests():
        state = club.up[0].participant.next()[0]
        return _open_requests(state.checkpoint, endorsers(state), friend)

    request(club, 0, share=True)
    club.epochs(1)
    assert (has_own_space(club), open_requests()) == (False, ([], [first], []))
    request(club, 1, share=True)
    club.epochs(2)
    roster = club.checkpoint().roster
    assert (has_own_space(club), club.voters(), is_excluded(roster, friend)) == (True, {0, 1, 2}, False)
    assert roster.is_dismissed(friend), "its work must not make it a voter"
    assert is_marker(next_share_marker(roster, friend))
    request(club, 0)
    club.epochs(1)
    assert (has_own_space(club), open_requests()) == (True, ([], [], [first]))
    request(club, 2)
    club.epochs(1)
    assert not has_own_space(club)


def test_a_vote_replaces_the_share_so_that_any_dismissal_ends_both() -> None:
    club = new_club()
    request(club, 0, 1, share=True)
    club.epochs(1)
    request(club, 0, 1, vote=True)
    club.epochs(1)
    assert (has_own_space(club), has_share(club.checkpoint().roster, club.builder.nodes[FRIEND])) == (True, False)
    for voter in (0, 1):
        club.endorse(voter, FRIEND, admit=False)
    club.epochs(1)
    assert not has_own_space(club)


def test_a_share_is_revoked_in_the_epoch_of_its_grant() -> None:
    club = new_club()
    request(club, 0, 1, share=True)
    club.run(club.up[0].participant.slot_at(club.now) + 2)
    state = club.up[0].participant.next()[0]
    marker = next_share_marker(state.checkpoint.roster, club.builder.nodes[FRIEND])
    assert len(endorsers(state)[marker, False]) == 2
    request(club, 0, 1)
    club.epochs(2)
    assert not has_own_space(club)


def test_admissions_stop_short_of_a_full_roster_until_rules_4() -> None:
    def roster(decisions: int, rules: int) -> Roster:
        return Roster(2, 2, first_roster(map(named, range(decisions)), 0, 2).decisions, rules=rules)

    most = DECISIONS_MAX - RESERVED_DECISIONS
    known, new = ([Ballot(named(number), admit=True, voter=named(0))] for number in (1, DECISIONS_MAX))
    for allowed in ((roster(most - 1, 3), new), (roster(most + 1, 3), known), (roster(most, 4), new)):
        _check_reserve(*allowed)
    with pytest.raises(CheckFailedError, match="kept for dismissals"):
        _check_reserve(roster(most, 3), new)
