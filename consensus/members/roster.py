"""The roster of a network under rules 2: which nodes the voters have admitted, and when each was last seen.

    endorsements ──→ ballots ── a quorum of the voters ──→ decisions        votes, blocks, reports ──→ presence

Admission lasts until a quorum dismisses the node. An admitted node that stays away stops being a voter, so that the
others keep their quorum, and becomes one again when it returns (see `consensus.blocks.voter_changes`).

Source: docs/internals/protocol.md §7.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final, NamedTuple

from consensus.encoding import Value
from consensus.ids import NodeId
from consensus.members.endorsement import Ballot
from consensus.params import RULES_2, RULES_3, RULES_4

DECISIONS_MAX: Final = 1_024
"""The most nodes that the voters can ever admit or dismiss. Under rules 4 they can still dismiss more."""
BALLOTS_MAX: Final = 16
"""A voter with this many undecided endorsements on the chain cannot add another."""
BALLOT_EPOCHS: Final = 720
"""The number of epochs for which an endorsement waits for those of the other voters."""
AWAKE_EPOCHS: Final = 4
"""A node counts as online for this many epochs after its last vote, block, report or registration."""


class Decision(NamedTuple):
    """Whether a quorum admitted or dismissed a node, and the epoch from which that holds."""

    admitted: bool
    epoch: int


class LastSeen(NamedTuple):
    """The traces that a node has left on a branch. An epoch of 0 means that there is none."""

    signed_by: int = 0
    """The epoch after that of its last vote or block."""
    seen_by: int = 0
    """The epoch after that of its last vote, block, report or registration."""
    missed: int = 0
    """The epochs since then in which others finalised a checkpoint. A network-wide halt counts against nobody."""


@dataclass(frozen=True, slots=True)
class Roster:
    """The immutable membership state of a checkpoint."""

    voters_rules: int
    """The version of the quorum rule by which the current voters are counted."""
    successors_rules: int
    """The same for their successors. A network that adopts rules 2 changes its quorum rule with a handover."""
    decisions: Mapping[NodeId, Decision]
    ballots: Mapping[Ballot, int] = field(default_factory=dict)
    """The endorsements that have no quorum yet, each with its epoch."""
    presence: Mapping[NodeId, LastSeen] = field(default_factory=dict)
    """For the voters, their successors and the admitted nodes."""
    rules: int = RULES_2
    """The version of the rules for blocks. Rules 3 and 4 keep the quorum rule of version 2."""
    is_trial: bool = False
    """Whether the successors are only nominated. No vote commits to them yet, so they can be dropped at any time."""
    sponsor: NodeId | None = None
    """The former only voter, which every quorum must include until the first three voters have finalised together."""

    @property
    def admitted(self) -> list[NodeId]:
        """The admitted nodes, in the order of their admission."""
        dated = sorted((decision.epoch, node) for node, decision in self.decisions.items() if decision.admitted)
        return [node for _, node in dated]

    def is_dismissed(self, node: NodeId) -> bool:
        """Return whether the voters have barred a node from voting."""
        return node in self.decisions and not self.decisions[node].admitted

    def is_resignation(self, ballot: Ballot) -> bool:
        """Return whether a ballot is a node's request for its own dismissal, which rules 3 grant without a quorum."""
        return self.rules >= RULES_3 and ballot.node == ballot.voter and not ballot.admit

    def has_space(self, node: NodeId, *, admit: bool) -> bool:
        """Return whether a decision on a node can be recorded. Under rules 4, a dismissal always can."""
        return node in self.decisions or len(self.decisions) < DECISIONS_MAX or (self.rules >= RULES_4 and not admit)

    def presence_of(self, node: NodeId) -> LastSeen:
        """Return the traces of a node, which are empty unless it is a voter or admitted."""
        return self.presence.get(node, LastSeen())

    def is_awake(self, node: NodeId, epoch: int) -> bool:
        """Return whether a node was online shortly before an epoch."""
        return self.presence_of(node).seen_by > max(0, epoch - AWAKE_EPOCHS)


def first_roster(voters: Iterable[NodeId], epoch: int, rules: int) -> Roster:
    """Return the roster with which rules 2 start. It admits the voters of that time, whose quorum rule is `rules`."""
    return Roster(rules, rules, dict.fromkeys(sorted(voters), Decision(admitted=True, epoch=epoch)))


def count_ballots(
    roster: Roster, cast: Mapping[Ballot, int], voters: Collection[NodeId], quorum: int, epoch: int
) -> Roster:
    """Add an epoch's endorsements, and decide the resignations and requests that `quorum` of the voters have made."""
    ballots = {
        ballot: at
        for ballot, at in {**roster.ballots, **cast}.items()
        if (ballot.voter in voters or roster.is_resignation(ballot)) and at > epoch - BALLOT_EPOCHS
    }
    decisions = dict(roster.decisions)
    decided = set[NodeId]()
    resignations = {ballot[:2] for ballot in ballots if roster.is_resignation(ballot)}
    # If both requests have a quorum, the dismissal comes last and prevails.
    for (node, admit), count in sorted(Counter(ballot[:2] for ballot in ballots).items(), reverse=True):
        is_granted = count >= quorum or (node, admit) in resignations
        if is_granted and replace(roster, decisions=decisions).has_space(node, admit=admit):
            decisions[node] = Decision(admit, epoch)
            decided.add(node)
    undecided = {ballot: at for ballot, at in ballots.items() if ballot.node not in decided}
    return replace(roster, decisions=decisions, ballots=undecided)


def record_presence(
    roster: Roster,
    voters: Collection[NodeId],
    signed: Iterable[tuple[int, bytes]],
    seen: Iterable[tuple[int, bytes]],
    *,
    has_finalised: bool,
) -> Roster:
    """Update the traces of the voters and the admitted nodes at the end of an epoch.

    `signed` lists the epoch and author of each vote and block, and `seen` those of the other records. Only votes and
    blocks excuse a voter. `has_finalised` states whether a checkpoint became final during the epoch.
    """
    signed_by = {node: epoch + 1 for epoch, node in sorted(signed)}
    seen_by = {node: epoch + 1 for epoch, node in sorted(seen)}
    presence = {}
    for node in sorted({*voters, *roster.admitted}):
        before = roster.presence_of(node)
        last_signed = max(before.signed_by, signed_by.get(node, 0))
        last_seen = max(before.seen_by, last_signed, seen_by.get(node, 0))
        is_back = last_signed > before.signed_by if node in voters else last_seen > before.seen_by
        presence[node] = LastSeen(last_signed, last_seen, 0 if is_back else before.missed + has_finalised)
    return replace(roster, presence=presence)


def roster_value(roster: Roster) -> Value:
    """Convert a roster to a value for the canonical encoding."""
    added: list[Value] = [] if roster.rules == RULES_2 else [roster.rules, roster.is_trial, roster.sponsor]
    return [
        [roster.voters_rules, roster.successors_rules, *added],
        [[node, *decision] for node, decision in sorted(roster.decisions.items())],
        [[*ballot, epoch] for ballot, epoch in sorted(roster.ballots.items())],
        [[node, *presence] for node, presence in sorted(roster.presence.items())],
    ]


def read_roster(value: Any) -> Roster:
    """Rebuild a roster from its value.

    A malformed value can raise any exception. For untrusted input, the caller must also check the state digest.
    """
    (voters_rules, successors_rules, *added), decisions, ballots, presence = value
    return Roster(
        voters_rules,
        successors_rules,
        {node: Decision(*decision) for node, *decision in decisions},
        {Ballot(*ballot): epoch for *ballot, epoch in ballots},
        {node: LastSeen(*traces) for node, *traces in presence},
        *added,
    )
