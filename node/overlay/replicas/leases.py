"""Leases: how long each owner whose replicas this node holds has been absent.

    present ── its directory entry expires ──→ counting ── the term ──→ run out ── other holders agree ──→ lapsed

An owner renews its lease with its peer directory entry, which reaches every node and needs only the identity key, and
with any replication frame. Epochs are counted one by one, so neither a step of the clock nor a halt of the chain adds
to a lease's age. Holders exchange their records: a new holder inherits the count, and one that was offline learns of
the renewals that it missed.

An owner learns that its lease has run out from its own last renewal, or from a holder if it has lost its records.

    table      key               value
    replicas   "lease", owner    LeaseRecord, on a holder
    replicas   "renewed"         [epoch] in which a holder last answered this node as an owner
    replicas   "returned"        [epoch] in which this node last returned after its lease had run out

A missing or damaged row means that the lease has not started to run.

Source: docs/internals/protocol.md §4.
"""

from typing import Final, NamedTuple

from consensus.encoding import encode
from consensus.ids import Digest, NodeId
from consensus.replicas.terms import StorageTerms
from node.overlay.machine import Action, Channel, Send
from node.overlay.replica_protocol.limits import ReplicateLimits
from node.overlay.replica_protocol.replica_frames import (
    LeaseNotice,
    ReplicaFrame,
    SampleRequest,
    SegmentsAsked,
    SegmentsShown,
    encode_lease_notice,
)
from node.overlay.replicas.custody import TABLE, Custody
from node.overlay.replicas.custody_index import HOLDINGS, HeldReplica, read_fields, read_held
from node.overlay.replicas.custody_table import CustodyTable
from node.overlay.replicas.register import PlacementRegistry
from node.overlay.rows import RowCursor, RowKey, walk

SAMPLE_SIZE: Final = 1024
"""Held replicas that are examined in one epoch."""
CONSULTED: Final = 4
"""The chunks of an owner whose other holders are asked about its lease."""
LEASE: Final = "lease"
OWN_RENEWAL: Final[RowKey] = ("renewed",)
LATE_RETURN: Final[RowKey] = ("returned",)


class LeaseRecord(NamedTuple):
    """A holder's knowledge of the lease that covers all replicas of one owner."""

    renewed: int | None = 0
    """The epoch of the last known renewal: 0 if none is known, and None while the owner is present."""
    age: int = 0
    """The epochs since then that a holder has seen pass, with an agreed clock and a chain that became final."""
    is_reclaimed: bool = False
    """Whether a holder has removed a replica since then, because it needed the space."""

    def has_run_out(self, terms: StorageTerms) -> bool:
        """Return whether the whole term has been counted."""
        return terms.lease_epochs is not None and self.age >= terms.lease_epochs

    def bounded(self, terms: StorageTerms, epoch: int) -> "LeaseRecord":
        """Return the record with no renewal after `epoch`, and with no greater age than the calendar allows."""
        renewed = epoch if self.renewed is None else min(self.renewed, epoch)
        record = LeaseRecord(renewed, max(0, min(self.age, epoch - max(renewed, terms.lease_start))))
        return record._replace(is_reclaimed=self.is_reclaimed and record.has_run_out(terms))

    def merged(self, other: "LeaseRecord") -> "LeaseRecord":
        """Combine the records of two holders. The later renewal wins, and for the same renewal the longer count."""
        if self.renewed is None or other.renewed is None:
            return PRESENT
        if self.renewed != other.renewed:
            return self if self.renewed > other.renewed else other
        return LeaseRecord(self.renewed, max(self.age, other.age), self.is_reclaimed or other.is_reclaimed)


PRESENT: Final = LeaseRecord(renewed=None)
"""It has no date, so that a running owner causes no writes, and a wrong clock cannot backdate a renewal."""


def read_lease(row: bytes | None) -> LeaseRecord:
    """Decode a holder's record of a lease."""
    match read_fields(row):
        case [int() | None as renewed, int(age), bool(is_reclaimed)]:
            return LeaseRecord(renewed, age, is_reclaimed)
        case _:
            return LeaseRecord()


def read_own_renewal(row: bytes | None) -> int | None:
    """Decode the epoch of this node's last confirmed renewal or late return, or return None if there is none."""
    match read_fields(row):
        case [int(epoch)]:
            return epoch
        case _:
            return None


def sample_held(custodies: CustodyTable, seed: Digest) -> list[HeldReplica]:
    """Return the replicas that this node holds, or if there are many, those whose roots follow the seed."""
    cursor = RowCursor(custodies.rows, HOLDINGS, ("held",))
    cursor.after = ("held", seed)
    wanted = min(SAMPLE_SIZE, custodies.totals.held)
    sample: list[HeldReplica | None] = []
    while len(sample) < wanted and (rows := cursor.take(wanted - len(sample))):
        sample += [read_held(key, row) for key, row in rows]
    return [held for held in sample if held is not None]


class Leases:
    """The leases of the owners that store replicas on this node, and the confirmation of its own."""

    def __init__(self, limits: ReplicateLimits, custodies: CustodyTable, register: PlacementRegistry) -> None:
        self._limits = limits
        self._custodies = custodies
        self._register = register
        self._records: dict[NodeId, LeaseRecord] = {}
        self._epoch: int | None = None
        self._asked: dict[NodeId, int] = {}
        """The epoch in which the other holders were last asked about each owner."""
        self._awaited: dict[NodeId, set[NodeId]] = {}
        """For each lease that has run out, the holders that have yet to answer in this epoch."""
        self._agreed: set[NodeId] = set()
        """The owners for which all have answered. It is not stored, as a stopped node may miss a renewal."""
        self._untold: dict[NodeId, LeaseRecord] = {}
        """The leases that had run out when their owners returned, until an owner's first challenge reaches us."""

    def start(self) -> None:
        """Load the stored records."""
        for key, row in walk(self._custodies.rows, TABLE, (LEASE,)):
            if isinstance(key[1], bytes):
                self._records[NodeId(key[1])] = read_lease(row)

    def has_run_out(self, owner: NodeId) -> bool:
        """Return whether an owner has been absent for the whole term, as far as this node knows."""
        return self._record(owner).has_run_out(self._register.terms)

    def is_lapsed(self, owner: NodeId) -> bool:
        """Return whether an owner's replicas may be removed to make space."""
        return owner in self._agreed and self._register.policy.keeps_time and self.has_run_out(owner)

    def lapsed_owners(self) -> set[NodeId]:
        """Return the owners whose replicas may be removed to make space."""
        return {owner for owner in self._agreed if self.is_lapsed(owner)}

    def is_reclaimed(self, owner: NodeId) -> bool:
        """Return whether holders are removing an owner's replicas, so that repairs would only undo their work."""
        return self._record(owner).is_reclaimed

    def mark_reclaimed(self, custody: Custody) -> list[Action]:
        """Record that a lapsed replica is being removed, and notify the other holders of its chunk."""
        owner, chunk = custody.deposit.owner, custody.deposit.chunk
        saved = self._save(owner, self._record(owner)._replace(is_reclaimed=True))
        return [*saved, *(self._notice(node, owner, chunk, is_request=False) for node in custody.holders)]

    # Renewal

    def renew_listed(self) -> list[Action]:
        """Renew the leases of the owners in the peer directory."""
        listed = self._register.policy.listed
        return [action for owner in self._custodies.owner_bytes if owner in listed for action in self._renew(owner)]

    def on_frame(self, peer: NodeId, frame: ReplicaFrame) -> list[Action]:
        """Renew the lease of a valid frame's sender. A holder that answers our challenge has likewise renewed ours."""
        if self._register.terms.lease_epochs is None:
            return []
        actions = self._renew(peer)
        if isinstance(frame, SegmentsShown) and any(self._is_our_holder(peer, chunk) for chunk, _ in frame.items):
            actions += self._save_own_epoch(OWN_RENEWAL, self._epoch)
        if isinstance(frame, SegmentsAsked | SampleRequest) and peer in self._untold:
            actions += self._report_lapse(peer, [item[0] for item in frame.items])
        return actions

    def _is_our_holder(self, peer: NodeId, chunk: Digest) -> bool:
        custody = self._custodies.watched.get(chunk)
        return custody is not None and custody.owned and peer in custody.holders

    def _renew(self, owner: NodeId) -> list[Action]:
        is_known = owner in self._records or owner in self._custodies.owner_bytes
        if not is_known or self._register.terms.lease_epochs is None:
            return []
        if self.has_run_out(owner):
            self._untold[owner] = self._record(owner)
        return self._save(owner, PRESENT)

    # A late return

    def _report_lapse(self, owner: NodeId, challenged: list[Digest]) -> list[Action]:
        """Send an owner the record that it has renewed. The notice names a chunk that it knows us to hold."""
        chunk = next((chunk for chunk in challenged if chunk in self._custodies), None)
        if chunk is None:
            return []
        renewed, age, is_reclaimed = self._untold.pop(owner)
        notice = LeaseNotice(owner, chunk, self._epoch or 0, renewed or 0, age, is_reclaimed, is_request=False)
        return [Send(owner, Channel.REPLICAS, encode_lease_notice(notice))]

    def _on_return(self, epoch: int) -> list[Action]:
        """Check our own lease after a stop or a suspension."""
        renewed, returned = self._own_epoch(OWN_RENEWAL), self._own_epoch(LATE_RETURN)
        actions = self._save_own_epoch(LATE_RETURN, None) if (returned or 0) > epoch else []  # the clock was ahead
        if renewed is None or (end := self._register.terms.lease_end(renewed)) is None or epoch < end:
            return actions
        return actions + self._on_own_lapse(renewed, epoch)

    def _on_own_lapse(self, absent_since: int, epoch: int) -> list[Action]:
        """Record a late return once, and challenge the holders now to find out what they have removed."""
        if (returned := self._own_epoch(LATE_RETURN)) is not None and returned > absent_since:
            return []
        for custody in self._custodies.watched.values():
            if custody.owned:
                custody.recall_holders()
        return self._save_own_epoch(LATE_RETURN, epoch)

    # Counting

    def on_epoch(self, epoch: int, seed: Digest) -> list[Action]:
        """Count an epoch against each absent owner, and compare records with other holders."""
        terms, policy = self._register.terms, self._register.policy
        is_counted = policy.keeps_time and self._epoch == epoch - 1
        actions = [] if self._epoch == epoch - 1 else self._on_return(epoch)
        self._epoch = epoch
        self._agreed |= {owner for owner, holders in self._awaited.items() if not holders}
        self._awaited.clear()
        if not is_counted:
            self._agreed.clear()
        actions += self._drop_unused() + self.renew_listed()
        if terms.lease_epochs is None or not policy.keeps_time:
            return actions
        absent = [owner for owner in self._custodies.owner_bytes if owner not in policy.listed]
        for owner in absent:
            record = self._records.get(owner)
            record = LeaseRecord() if record is None else record._replace(age=record.age + is_counted)
            actions += self._save(owner, record.bounded(terms, epoch))
        return actions + self._consult({owner for owner in absent if self._is_due(owner, epoch)}, epoch, seed)

    def _drop_unused(self) -> list[Action]:
        has_lease = self._register.terms.lease_epochs is not None
        actions = [] if has_lease and self._custodies.totals.owned else self._save_own_epoch(OWN_RENEWAL, None)
        for owner in [owner for owner in self._records if not has_lease or owner not in self._custodies.owner_bytes]:
            del self._records[owner]
            self._asked.pop(owner, None)
            self._untold.pop(owner, None)
            self._agreed.discard(owner)
            actions += self._custodies.rows.put(TABLE, (LEASE, owner), None)
        return actions

    # Comparing records

    def _is_due(self, owner: NodeId, epoch: int) -> bool:
        if owner not in self._asked or (self.has_run_out(owner) and owner not in self._agreed):
            return True
        return abs(epoch - self._asked[owner]) >= self._limits.era_hours

    def _consult(self, owners: set[NodeId], epoch: int, seed: Digest) -> list[Action]:
        """Ask the holders of a few chunks of each owner. The live holders of the best stored one must answer."""
        chunks: dict[NodeId, list[Digest]] = {}
        for held in sample_held(self._custodies, seed) if owners else ():
            if held.owner in owners:
                chunks.setdefault(held.owner, []).append(held.chunk)
        actions: list[Action] = []
        for owner, sampled in chunks.items():
            groups = {chunk: self._custodies.holder_replicas(chunk) for chunk in sampled[:CONSULTED]}
            self._asked[owner] = epoch
            if self.has_run_out(owner):
                live_groups = [{node for node, _, is_live in group if is_live} for group in groups.values()]
                self._awaited[owner] = max(live_groups, key=len)
            shared = {node: chunk for chunk, group in groups.items() for node, _, _ in group}
            actions += [self._notice(node, owner, chunk, is_request=True) for node, chunk in shared.items()]
        return actions

    def on_notice(self, peer: NodeId, notice: LeaseNotice) -> list[Action]:
        """Merge another holder's record of a lease into ours, and answer with the result if it asks."""
        terms, policy, owner = self._register.terms, self._register.policy, notice.owner
        if self._epoch is not None and self._is_our_holder(peer, notice.chunk):
            has_run_out = LeaseRecord(notice.renewed, notice.age).has_run_out(terms)
            return self._on_own_lapse(self._epoch - notice.age, self._epoch) if has_run_out else []
        if self._epoch is None or terms.lease_epochs is None or not policy.keeps_time:
            return []
        actions: list[Action] = []
        if owner in self._custodies.owner_bytes and self._is_trusted(peer, notice):
            ahead = max(0, notice.epoch - self._epoch)  # we have yet to count these epochs ourselves
            theirs = LeaseRecord(notice.renewed, notice.age - ahead, notice.is_reclaimed).bounded(terms, self._epoch)
            ours = PRESENT if owner in policy.listed else self._records.get(owner, LeaseRecord())
            actions += self._save(owner, ours.merged(theirs))
            self._awaited.get(owner, set()).discard(peer)
        return [*actions, self._notice(peer, owner, notice.chunk, is_request=False)] if notice.is_request else actions

    def _is_trusted(self, peer: NodeId, notice: LeaseNotice) -> bool:
        """Return whether the sender shares a chunk of this owner with us. No other node has a say in its lease."""
        custody = self._custodies.peek(notice.chunk)
        return custody is not None and custody.deposit.owner == notice.owner and peer in custody.holders

    def _notice(self, node: NodeId, owner: NodeId, chunk: Digest, *, is_request: bool) -> Send:
        renewed, age, is_reclaimed = self._record(owner)
        notice = LeaseNotice(owner, chunk, self._epoch or 0, renewed or 0, age, is_reclaimed, is_request)
        return Send(node, Channel.REPLICAS, encode_lease_notice(notice))

    # Rows

    def _record(self, owner: NodeId) -> LeaseRecord:
        """Return an owner's record under the terms that apply now."""
        return self._records.get(owner, LeaseRecord()).bounded(self._register.terms, self._epoch or 0)

    def _save(self, owner: NodeId, record: LeaseRecord) -> list[Action]:
        if not record.has_run_out(self._register.terms):
            self._agreed.discard(owner)
            self._awaited.pop(owner, None)
        if self._records.get(owner) == record:
            return []
        self._records[owner] = record
        return [*self._custodies.rows.put(TABLE, (LEASE, owner), encode([*record]))]

    def _own_epoch(self, key: RowKey) -> int | None:
        return read_own_renewal(self._custodies.rows.get(TABLE, key))

    def _save_own_epoch(self, key: RowKey, epoch: int | None) -> list[Action]:
        if self._own_epoch(key) == epoch:
            return []
        return [*self._custodies.rows.put(TABLE, key, None if epoch is None else encode([epoch]))]
