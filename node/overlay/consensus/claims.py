"""A node's storage claim for each epoch, and its witnesses' statements. Both are immutable and survive a restart.

    claims: epoch ──→ Claim          statements: epoch, index ──→ Stated        both in wire format (`witness_frames`)

Without the claim that its witnesses attested, a node would earn nothing for the epoch in which it restarts. Without
their statements, it would earn nothing for the previous one.
"""

from collections.abc import Mapping
from typing import Final

from consensus.encoding import MalformedError
from consensus.ids import Digest, Network
from node.overlay.consensus.witness_frames import ENTRIES_MAX, Claim, Stated, claim_root, read_witness, write_witness
from node.overlay.machine import Persist
from node.overlay.replicas.inventory import Inventory, ReplicaEvidence

CLAIMS: Final = "claims"
STATEMENTS: Final = "statements"
Rows = Mapping[tuple[str, tuple[int | str | bytes, ...]], bytes]


class Claims:
    """The replicas that one node claims to store in each epoch, and its witnesses' statements about them."""

    def __init__(self, network: Network, inventory: Inventory, rows: Rows) -> None:
        self._network = network
        self._inventory = inventory
        self._claims: dict[int, Claim] = {}
        self._roots: dict[int, Digest] = {}
        self._stated: dict[int, dict[int, bytes]] = {}
        for (table, key), row in rows.items():
            if table in {CLAIMS, STATEMENTS}:
                self._recall(key, row)

    def _recall(self, key: tuple[int | str | bytes, ...], row: bytes) -> None:
        """Load a stored row, ignoring it if it is damaged."""
        try:
            match key, read_witness(row):
                case (int(epoch),), Claim() as claim:
                    self._claims[epoch] = claim
                case (int(epoch), int(index)), Stated(statements, where, statement) if (statements, where) == (
                    epoch,
                    index,
                ):
                    self._stated.setdefault(epoch, {})[index] = statement
        except MalformedError:
            pass

    def fix(self, epoch: int) -> list[Persist]:
        """Record the replicas held now as an epoch's storage claim, unless it has one. Return the writes needed."""
        if epoch in self._claims:
            return []
        held = self._inventory.held_replicas(ENTRIES_MAX)
        self._claims[epoch] = Claim(b"".join(replica.root for replica in held), tuple(replica.size for replica in held))
        return [Persist(CLAIMS, (epoch,), write_witness(self._claims[epoch]))]

    def of(self, epoch: int) -> Claim | None:
        """Return the list of replicas that this node claims for an epoch, or None if it has not been recorded."""
        return self._claims.get(epoch)

    def root(self, epoch: int) -> Digest:
        """Return the digest of an epoch's storage claim, for the work report. Raises KeyError if there is no claim."""
        if epoch not in self._roots:
            self._roots[epoch] = claim_root(self._claims[epoch], self._network)
        return self._roots[epoch]

    def find_replicas(self, epoch: int, names: tuple[Digest, ...]) -> list[ReplicaEvidence]:
        """Return the requested replicas of a claim, omitting any that are no longer stored."""
        claim = self._claims.get(epoch)
        claimed = set() if claim is None else {*claim.entries}
        evidence = [self._inventory.get_evidence(name) for name in names if name in claimed]
        return [replica for replica in evidence if replica is not None]

    def take(self, epoch: int, index: int, statement: bytes) -> list[Persist]:
        """Store a witness's statement. Only its first statement counts."""
        if index in (statements := self._stated.setdefault(epoch, {})):
            return []
        statements[index] = statement
        return [Persist(STATEMENTS, (epoch, index), write_witness(Stated(epoch, index, statement)))]

    def get_statements(self, epoch: int) -> Mapping[int, bytes]:
        """Return the witnesses' signed statements about this node's work in an epoch, by witness index."""
        return self._stated.get(epoch, {})

    def delete_statements(self, epoch: int) -> list[Persist]:
        """Delete an epoch's witness statements, which have been reported or never will be."""
        return [Persist(STATEMENTS, (epoch, index), None) for index in self._stated.pop(epoch, {})]

    def forget(self, epoch: int) -> list[Persist]:
        """Delete the claims and statements that are obsolete once epoch `epoch` has started."""
        gone = [at for at in self._claims if at < epoch]
        for at in gone:
            del self._claims[at]
            self._roots.pop(at, None)
        old = [row for at in [*self._stated] if at < epoch - 1 for row in self.delete_statements(at)]
        return [*(Persist(CLAIMS, (at,), None) for at in gone), *old]
