"""Signed session records, a manual clock and fake replication for tests of anchoring."""

from consensus.ids import Digest, Millis
from node.sessions.replicas.placement import Placement
from pipeline.proofs.manifest import Signed, sign
from tests.pipeline.sessions import Made, small

SLOT_MS = 1_000
MADE = small()
NETWORK, OWNER = MADE.opening.network, MADE.opening.owner
ROOTS = tuple(Digest(bytes([number]) * 32) for number in (1, 2, 3))


class FakeReplication:
    """A fake replication service that has placements for the given files."""

    def __init__(self) -> None:
        self.files: set[Digest] = set()
        self.uncommitted: set[Digest] = set()
        self.place_uncommitted = self.uncommitted.add

    def copies_wanted(self) -> int:
        return 5

    def awaits_commitment(self, file: Digest) -> bool:
        return file not in self.uncommitted

    def placement(self, file: Digest) -> Placement | None:
        if file not in self.files:
            return None
        return Placement(MADE.opening.session, 0, file, 100, 5, Digest(bytes(32)), ROOTS)


class ManualClock:
    """A manually set clock."""

    def __init__(self) -> None:
        self.ms = 0

    def now(self) -> Millis:
        return Millis(self.ms)


def signed_records(made: Made = MADE) -> tuple[Signed, list[Signed]]:
    key = made.terms.ephemeral
    return sign(made.opening, made.terms.identity, NETWORK), [sign(head, key, NETWORK) for head in made.heads]
