"""Read-only queries about replication for the host: the holders of each chunk, and the replicas stored here."""

from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from itertools import islice, zip_longest
from typing import NamedTuple

from consensus.encoding import MalformedError
from consensus.ids import Digest, Network, NodeId
from consensus.replicas.deposits import Deposit
from consensus.replicas.placement import REPLICAS
from consensus.replicas.terms import StorageTerms
from node.overlay.replica_protocol.host_messages import Discard, Place, SignedCustody
from node.overlay.replica_protocol.index_pages import page_prefix
from node.overlay.replica_protocol.replica_frames import OfferAnswer, SignedReceipt
from node.overlay.replicas.allowances import SharedAllowance
from node.overlay.replicas.custody import TABLE, Custody, encode_deposit_file, live_holders
from node.overlay.replicas.custody_index import HOLDINGS, HeldReplica, Totals, is_owned, read_held
from node.overlay.replicas.custody_table import CustodyTable
from node.overlay.replicas.eviction import Evictor
from node.overlay.replicas.excess import HandoverConditions
from node.overlay.replicas.offers import OfferHandler
from node.overlay.replicas.placement_jobs import PlacementJobs
from node.overlay.replicas.receipt_rules import has_lasting_copies
from node.overlay.replicas.register import PlacementRegistry
from node.overlay.rows import RowKey, walk


class Moves(NamedTuple):
    """Counts of replica transfers in progress."""

    sought: int
    """Replicas for which a holder is being sought."""
    waiting: int
    """Replicas queued until other placements finish."""
    arriving: int
    """Replicas being fetched from other nodes."""
    leaving: int
    """Replicas that other nodes are fetching from us."""


class ReplicaEvidence(NamedTuple):
    """A replica that this node holds, with its signed receipt and deposit."""

    root: Digest
    size: int
    chunk: Digest
    receipt: bytes
    signature: bytes
    deposit: bytes
    deposit_signature: bytes


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class Inventory:
    """A read-only view of one node's chunk records, replica transfers and known storage nodes."""

    _me: NodeId
    _network: Network
    _custodies: CustodyTable
    _placing: PlacementJobs
    _taking: OfferHandler
    _register: PlacementRegistry
    _receipt_of: Callable[[Custody], SignedReceipt | None]
    _evictor: Evictor
    _connected: Collection[NodeId]

    def deposit(self, chunk: Digest) -> Deposit | None:
        """Return the owner's storage request (deposit) for a chunk, or None if this node neither owns nor holds it."""
        custody = self._custodies.peek(chunk, with_others=False)
        return None if custody is None else custody.deposit

    def holders(self, chunk: Digest) -> tuple[NodeId, ...]:
        """Return a chunk's live holders, including this node."""
        custody = self._custodies.peek(chunk)
        return () if custody is None else custody.ring

    def replica(self, chunk: Digest) -> int | None:
        """Return the index of the replica that this node holds of a chunk, or None."""
        custody = self._custodies.peek(chunk)
        return None if custody is None or custody.mine < 0 else custody.mine

    def replica_of(self, chunk: Digest, holder: NodeId) -> int | None:
        """Return the index of the replica that another node is known to hold of a chunk, or None."""
        custody = self._custodies.peek(chunk)
        holding = None if custody is None else custody.holders.get(holder)
        return None if holding is None else holding.j

    def copies(self, chunk: Digest) -> int | None:
        """Count the live holders of a chunk, more cheaply than `holders`; None if the chunk is unknown."""
        row = self._custodies.rows.get(TABLE, ("at", chunk))
        try:
            return None if row is None else live_holders(row)
        except MalformedError:
            return None

    def recorded_holders(self, chunk: Digest) -> list[tuple[NodeId, int]]:
        """Return the other nodes that have signed for a chunk, each with its replica; the live ones first."""
        holders = sorted(self._custodies.holder_replicas(chunk), key=lambda holder: not holder[2])
        return [(node, j) for node, j, _ in holders]

    def rejected_holders(self, chunk: Digest) -> list[NodeId]:
        """Return the nodes that no longer count for our chunk, for example because their disk was away in an audit."""
        return self._custodies.barred(chunk)

    def live_replicas(self, chunk: Digest) -> dict[NodeId, int]:
        """Return the other live holders of a chunk, each with its replica."""
        return {node: j for node, j, live in self._custodies.holder_replicas(chunk) if live}

    def candidates(self, order: Place) -> list[tuple[NodeId, int]]:
        """Return the possible holders and replicas of our chunk: recorded ones, then all nodes by likelihood."""
        deposit = order.deposit(self._network, self._me)
        named = [self._register.all_in_order(deposit, j) for j in range(REPLICAS)]
        turns = [(node, j) for rank in zip_longest(*named) for j, node in enumerate(rank) if node is not None]
        return list(dict.fromkeys([*self.recorded_holders(order.chunk), *turns]))

    def owned_after(self, after: Digest | None, limit: int) -> tuple[list[Digest], Digest | None]:
        """Return our own chunks among the next `limit` chunk records, and where to continue; None at the end."""
        rows = self._custodies.rows.page(TABLE, ("at",), None if after is None else ("at", after), limit)
        chunks = [(Digest(bytes(key[1])), row) for key, row in rows]  # type: ignore[arg-type]
        return [chunk for chunk, row in chunks if is_owned(row)], chunks[-1][0] if chunks else None

    def pages(self, owner: NodeId) -> list[Deposit]:
        """Return the storage requests (deposits) for the parts of an owner's session index that we own or hold."""
        prefix = page_prefix(owner)
        deposits = list[Deposit]()
        after = ("at", prefix)
        while (rows := self._custodies.rows.page(TABLE, ("at",), after, 1)) and bytes(rows[0][0][1]).startswith(prefix):  # type: ignore[arg-type]
            after = ("at", bytes(rows[0][0][1]))  # type: ignore[arg-type]
            if (deposit := self.deposit(Digest(after[1]))) is not None and deposit.owner == owner:
                deposits.append(deposit)
        return deposits

    @property
    def totals(self) -> Totals:
        """The counts of all chunks that this node owns or stores."""
        return self._custodies.totals

    def held(self) -> tuple[int, int]:
        """Return the number and total size of the replicas held for others."""
        return self.totals.held, self.totals.held_bytes

    def owner_bytes(self) -> dict[NodeId, int]:
        """Return the bytes held for each owner."""
        return dict(self._custodies.owner_bytes)

    def shared_allowance(self) -> tuple[int, int]:
        """Return the used and total bytes for new replicas of owners that are neither admitted nor contributing."""
        used = self._taking.allowances.used(SharedAllowance.NEW, self._custodies.owner_bytes)
        return used, SharedAllowance.NEW.part_of(self._taking.most)

    def refusals(self) -> dict[NodeId, OfferAnswer]:
        """Return the storage nodes that deny space to our own chunks, each with its reason."""
        return self._placing.refusals.of_own_chunks()

    def stalled_repairs(self) -> list[tuple[NodeId, NodeId]]:
        """Return each owner whose repairs have stopped for lack of allowance, with the node that refuses them."""
        custodies, taking = self._custodies, self._taking
        refused = taking.allowances.refused_repairs(custodies.now, taking.most, custodies.owner_bytes)
        return [*((owner, self._me) for owner in refused), *self._placing.refusals.of_repairs()]

    def is_leaving(self, node: NodeId) -> bool:
        """Return whether a node has announced that it is leaving the network."""
        return node in self._register.policy.leaving

    def storage_nodes(self) -> set[NodeId]:
        """Return the nodes that offer storage, whether or not they are online."""
        return set(self._register.entities)

    def count_scarce(self) -> tuple[int, int]:
        """Return how many replicas held here are the only copy, and how many others are under-replicated."""
        return self.totals.last_copies, self.totals.scarce_copies

    def count_unplaceable(self) -> int:
        """Count the replicas held here that have too few other storage nodes and no placement in progress.

        If that is true of every watched replica, it is assumed to be true of the rest.
        """
        held = [custody for custody in self._custodies.watched.values() if custody.mine >= 0]
        is_leaving = self._me in self._register.policy.leaving
        short = [custody for custody in held if not (is_leaving and has_lasting_copies(self._register, custody))]
        count = sum(
            len(custody.ring) <= self._register.handover_copies(custody.deposit.owner, self._me)
            and not self.is_placing(custody.deposit.chunk)
            for custody in short
        )
        return self.totals.held if held and count == len(held) else count

    def handover_conditions(self) -> HandoverConditions:
        """Return why the replicas that this node wants to hand over are still here."""
        return HandoverConditions(self._evictor.progress()[1], self._silent_holders(), bool(self._connected))

    def _silent_holders(self) -> list[NodeId]:
        """Return the other holders that miss their challenges, and whose proofs a handover of our replicas needs."""
        silent = set[NodeId]()
        for custody in self._custodies.watched.values():
            answering = sum(holding.live and not holding.misses for holding in custody.holders.values())
            is_short = answering < self._register.handover_copies(custody.deposit.owner, self._me)
            if custody.mine >= 0 and is_short and not has_lasting_copies(self._register, custody):
                silent |= {node for node, holding in custody.holders.items() if holding.live and holding.misses}
        return sorted(silent)

    def has_successors(self) -> bool:
        """Return whether any node that stays may store some of the replicas held here."""
        return any(map(self._register.lasting_copies, self._custodies.owner_bytes))

    def count_storage_nodes(self) -> int:
        """Count the other nodes that offer storage and may store our replicas, whether or not they are online."""
        return sum(node != self._me and self._register.permits(self._me, node) for node in self._register.entities)

    @property
    def terms(self) -> StorageTerms:
        """The network's current storage terms."""
        return self._register.terms

    def copies_possible(self) -> int:
        """Return the copies that our chunks can have: the network's number, or as many as its members allow.

        Full members lower it only as far as R, below which the owner must be warned.
        """
        with_space = self._register.lasting_copies(self._me, self._placing.full_members.recent(self._placing.slot))
        return min(max(REPLICAS, with_space), self.count_storage_nodes())

    def audits_downloads(self, deposit: Deposit) -> bool:
        """Return whether this node checks that a chunk can be downloaded from its other holders."""
        return deposit.owner == self._me or self._register.has_holder_audits

    def is_placing(self, chunk: Digest) -> bool:
        """Return whether a holder is being sought for a chunk."""
        return self._placing.under_way(chunk)

    def moves(self) -> Moves:
        """Return the numbers of placements and transfers in progress."""
        sought, waiting = self._placing.loads()
        leaving = sum(len(self._custodies[chunk].copying) for chunk in self._placing.chunks())
        return Moves(sought, waiting, len(self._taking.roots()), leaving)

    def held_replicas(self, most: int) -> list[HeldReplica]:
        """Return the first replicas that this node holds for others, in the order of their roots."""
        rows = walk(self._custodies.rows, HOLDINGS, ("held",))
        return list(islice(filter(None, (read_held(key, row) for key, row in rows)), most))

    def held_under(self, first_byte: int) -> list[HeldReplica]:
        """Return the replicas held for others whose roots start with this byte."""
        replicas = list[HeldReplica]()
        after: RowKey = ("held", bytes([first_byte]))
        while rows := self._custodies.rows.page(HOLDINGS, ("held",), after, 16):
            for replica in filter(None, (read_held(key, row) for key, row in rows)):
                if replica.root[0] != first_byte:
                    return replicas
                replicas.append(replica)
            after = rows[-1][0]
        return replicas

    def deposit_file(self, chunk: Digest) -> tuple[Digest, bytes] | None:
        """Return the root of our replica of a chunk and the content of the file beside it, or None if not held."""
        custody = self._custodies.peek(chunk)
        if custody is None or custody.mine < 0:
            return None
        return custody.deposit.roots[custody.mine], encode_deposit_file(custody)

    def removals(self) -> Iterator[Discard]:
        """Iterate over the released replicas whose files have yet to be deleted."""
        return iter(self._custodies.removals)

    def is_erased(self, chunk: Digest, owner: NodeId) -> bool:
        """Return whether an owner has asked this node to delete a chunk."""
        return self._custodies.removals.is_erased(chunk, owner)

    def get_evidence(self, root: Digest) -> ReplicaEvidence | None:
        """Return the signed receipt and deposit of the replica with this Merkle root, or None if not held here."""
        held = read_held(("held", root), self._custodies.rows.get(HOLDINGS, ("held", root)))
        listed = None if held is None else self._signed(held.chunk)
        if held is None or listed is None:
            return None
        return ReplicaEvidence(root, held.size, held.chunk, *listed.receipt, listed.deposit, listed.signature)

    def held_for(self, owner: NodeId, after: bytes, limit: int) -> tuple[list[SignedCustody], bytes]:
        """Return an owner's replicas in the next `limit` by root, and the root to continue after; empty at the end."""
        if owner not in self._custodies.owner_bytes:
            return [], b""
        rows = self._custodies.rows.page(HOLDINGS, ("held",), ("held", after), limit)
        held = [read_held(key, row) for key, row in rows if row.endswith(owner)]
        listed = [self._signed(custody.chunk) for custody in held if custody is not None and custody.owner == owner]
        return [signed for signed in listed if signed is not None], bytes(rows[-1][0][1]) if rows else b""  # type: ignore[arg-type]

    def _signed(self, chunk: Digest) -> SignedCustody | None:
        custody = self._custodies.peek(chunk, with_others=False)
        receipt = None if custody is None else self._receipt_of(custody)
        return None if custody is None or receipt is None else SignedCustody(custody.packed, custody.signature, receipt)

    def roots(self) -> list[Digest]:
        """Return the roots of the replicas that are being fetched."""
        return self._taking.roots()
