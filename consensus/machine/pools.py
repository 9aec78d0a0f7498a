"""The records that await inclusion: votes, reports, registrations, endorsements, evidence and potential uncles.

Every pool is bounded and keyed, so duplicates cost nothing. Records that a branch has included or can no longer include
are skipped when a body is built, and dropped when they expire.
"""

from collections.abc import Iterator
from itertools import chain, islice
from typing import Final, NamedTuple, TypeVar

from consensus.blocks.block import (
    ENDORSEMENTS_MAX,
    EVIDENCE_MAX,
    REGISTRATIONS_MAX,
    REPORTS_MAX,
    UNCLES_MAX,
    VOTES_MAX,
    BlockBody,
    DoubleProposal,
    SignedHeader,
    headers_conflict,
)
from consensus.blocks.checkpoint import Checkpoint, IncludedReport
from consensus.blocks.finality import DoubleVote, Point, SignedVote, votes_conflict
from consensus.blocks.inclusion import (
    Rules,
    check_double_proposal,
    check_double_vote,
    check_endorsement,
    check_pool,
    check_registration,
    check_report,
    check_uncle,
    check_vote,
)
from consensus.blocks.state import State
from consensus.ids import NodeId
from consensus.members.admission import FRESH_EPOCHS, Registration, SignedPool, SignedRegistration
from consensus.members.endorsement import Ballot, SignedEndorsement
from consensus.members.report import SignedReport
from consensus.members.roster import BALLOTS_MAX
from consensus.params import OMISSION_SLOTS, UNCLE_SLOTS

VOTES_KEPT: Final = 4
"""The number of epochs for which votes are retained in order to detect conflicting votes."""

Key = TypeVar("Key")
Waiting = TypeVar("Waiting")


class RecordPools:
    """The records that a node has received and that a block may still need."""

    def __init__(self) -> None:
        self.votes: dict[tuple[int, NodeId], SignedVote] = {}
        self.reports: dict[tuple[int, NodeId], SignedReport] = {}
        self.heard_at: dict[tuple[int, NodeId], int] = {}
        """The slot in which each report was received."""
        self.registrations: dict[tuple[int, NodeId], SignedRegistration] = {}
        self.pools: dict[tuple[int, bytes], SignedPool] = {}
        self.endorsements: dict[Ballot, SignedEndorsement] = {}
        self.double_votes: dict[NodeId, DoubleVote] = {}
        self.double_proposals: dict[bytes, DoubleProposal] = {}
        self.headers: dict[tuple[int, int, bytes], SignedHeader] = {}
        self.transactions_wait = False
        """Whether the execution layer has pending transactions, as reported by the host."""
        self._tidied: Checkpoint | None = None

    def add_vote(self, signed: SignedVote) -> bool:
        """Add a vote with a verified signature and return whether it is new. A conflicting vote produces evidence."""
        vote = signed.vote
        for epoch in range(max(0, vote.target_hour - VOTES_KEPT), vote.target_hour + VOTES_KEPT):
            other = self.votes.get((epoch, vote.voter))
            if other is not None and votes_conflict(other.vote, vote):
                self.double_votes.setdefault(vote.voter, DoubleVote(other, signed))
        return _insert_new(self.votes, (vote.target_hour, vote.voter), signed)

    def add_header(self, signed: SignedHeader) -> None:
        """Retain a valid header while a later block can cite it as proof that its proposer published (an uncle).

        A conflicting header produces evidence of equivocation.
        """
        header = signed.header
        other = self.headers.setdefault((header.slot, header.rank, header.entity), signed)
        if headers_conflict(other.header, header):
            self.double_proposals.setdefault(header.entity, DoubleProposal(other, signed))

    def add_report(self, signed: SignedReport, slot: int) -> bool:
        """Add a validated report received in `slot`, and return whether it is new."""
        key = signed.report.hour, signed.report.node
        self.heard_at.setdefault(key, slot)
        return _insert_new(self.reports, key, signed)

    def omits_report(self, rules: Rules, head: State) -> bool:
        """Return whether the head omits a report that it could have included and that had long been pending."""
        long_held = (report for key, report in self.reports.items() if self.heard_at[key] < head.slot - OMISSION_SLOTS)
        return any(isinstance(check_report(rules, head, head.slot, report), IncludedReport) for report in long_held)

    def add_registration(self, signed: SignedRegistration) -> bool:
        """Add a validated registration and return whether it is new."""
        one = signed.registration
        return _insert_new(self.registrations, (one.era, one.node), signed)

    def add_pool(self, signed: SignedPool, name: bytes) -> bool:
        """Add the validated registration of a pool (nodes that act as one proposer) and return whether it is new."""
        return _insert_new(self.pools, (signed.pool.era, name), signed)

    def add_endorsement(self, signed: SignedEndorsement) -> bool:
        """Add a validated endorsement and return whether it is new. Only a voter's latest ones are retained."""
        one = signed.endorsement
        known = self.endorsements.get(one.ballot)
        if known is not None and known.endorsement.hour >= one.hour:
            return False
        self.endorsements[one.ballot] = signed
        for ballot in [ballot for ballot in self.endorsements if ballot.voter == one.voter][:-BALLOTS_MAX]:
            del self.endorsements[ballot]
        return True

    def body(self, rules: Rules, state: State, slot: int, payload: bytes) -> BlockBody:
        """Build a block body for a slot from the records that are valid on the given branch, oldest first."""
        able = self._includable(rules, state, slot)
        double_votes = tuple(islice(able.double_votes, EVIDENCE_MAX))
        accused = {vote.first.vote.voter for vote in double_votes}
        proposers = (proposal for proposal in able.double_proposals if proposal.first.header.entity not in accused)
        uncles = (header for header in self.headers.values() if check_uncle(rules, state, header) is None)
        return BlockBody(
            votes=tuple(islice(able.votes, VOTES_MAX)),
            reports=tuple(islice(able.reports, REPORTS_MAX)),
            double_votes=double_votes,
            double_proposals=tuple(islice(proposers, EVIDENCE_MAX)),
            uncles=tuple(islice(uncles, UNCLES_MAX)),
            registrations=tuple(islice(able.registrations, REGISTRATIONS_MAX)),
            pools=tuple(islice(able.pools, REGISTRATIONS_MAX)),
            payload=payload,
            endorsements=tuple(islice(able.endorsements, ENDORSEMENTS_MAX)),
        )

    def is_pending(self, rules: Rules, state: State, slot: int) -> bool:
        """Return whether a block for this slot would have content. Stop at the first valid record."""
        return self.transactions_wait or any(True for _ in chain.from_iterable(self._includable(rules, state, slot)))

    def _includable(self, rules: Rules, state: State, slot: int) -> "_Includable":
        """Return lazy iterators over the includable records of each kind."""
        return _Includable(
            (vote for vote in self.votes.values() if check_vote(rules, state, vote) is None),
            (
                report
                for report in self.reports.values()
                if isinstance(check_report(rules, state, slot, report), IncludedReport)
            ),
            (vote for vote in self.double_votes.values() if not isinstance(check_double_vote(rules, state, vote), str)),
            (
                proposal
                for proposal in self.double_proposals.values()
                if not isinstance(check_double_proposal(rules, state, proposal), str)
            ),
            (
                registration
                for registration in self.registrations.values()
                if check_registration(rules, state, registration) is None
            ),
            (pool for pool in self.pools.values() if check_pool(rules, state, pool) is None),
            (one for one in self.endorsements.values() if check_endorsement(rules, state, one) is None),
        )

    def forget(self, state: State, slot: int) -> None:
        """Drop the records that have expired or are in a final block. `state` is the state of the best branch.

        A registration is dropped when its checkpoint is too old or on another branch, so that its node can register
        again.
        """
        self.headers = {key: header for key, header in self.headers.items() if key[0] >= slot - UNCLE_SLOTS}
        if state.checkpoint is not self._tidied:  # the other pools change only with the checkpoint
            self._forget_at_checkpoint(state)

    def _forget_at_checkpoint(self, state: State) -> None:
        self._tidied = state.checkpoint
        epoch = state.checkpoint.epoch
        era = state.checkpoint.registry.era
        oldest = state.recent[0].epoch
        self.votes = {key: vote for key, vote in self.votes.items() if key[0] > epoch - VOTES_KEPT}
        self.reports = {key: report for key, report in self.reports.items() if key[0] >= oldest}
        self.heard_at = {key: at for key, at in self.heard_at.items() if key in self.reports}
        self.registrations = {
            key: registration
            for key, registration in self.registrations.items()
            if key[0] > era and _is_fresh(state, registration.registration)
        }
        self.pools = {key: pool for key, pool in self.pools.items() if key[0] > era}
        self.endorsements = {
            ballot: one for ballot, one in self.endorsements.items() if one.endorsement.hour >= epoch - FRESH_EPOCHS
        }
        gone = state.checkpoint.expelled
        self.double_votes = {node: evidence for node, evidence in self.double_votes.items() if node not in gone}
        self.double_proposals = {node: evidence for node, evidence in self.double_proposals.items() if node not in gone}


def _insert_new(kept: dict[Key, Waiting], key: Key, one: Waiting) -> bool:
    """Store an item unless its key is taken, and return whether it was stored."""
    is_new = key not in kept
    kept.setdefault(key, one)
    return is_new


def _is_fresh(state: State, one: Registration) -> bool:
    return state.checkpoint.has(Point(one.checkpoint_hour, one.checkpoint))


class _Includable(NamedTuple):
    """Iterators over pending records that a block could include, for each kind that makes a block worth publishing."""

    votes: Iterator[SignedVote]
    reports: Iterator[SignedReport]
    double_votes: Iterator[DoubleVote]
    double_proposals: Iterator[DoubleProposal]
    registrations: Iterator[SignedRegistration]
    pools: Iterator[SignedPool]
    endorsements: Iterator[SignedEndorsement]
