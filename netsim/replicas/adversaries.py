"""Dishonest storage, modelled as disks that misbehave under an unmodified replication state machine.

    Forgetful   discards the data once the receipt is signed, and answers challenges with invented bytes
    Fickle      passes challenges for two days and then returns corrupt bytes; always serves corrupt downloads
    Withholder  passes every challenge, but serves corrupt downloads

Challenges detect the first two. Only a download audit detects the third, because it does have the data.

Source: docs/internals/protocol.md §4. The two days are an assumption.
"""

from collections import Counter
from typing import Final

from blake3 import blake3

from consensus.ids import Digest, Millis
from consensus.time_units import HOUR_MS
from netsim.replicas.holder import Disk, corrupt

TURN_MS: Final = 48 * HOUR_MS
"""How long a fickle disk answers challenges correctly."""
LIARS_MAX: Final = 50
"""The maximum percentage of dishonest storage nodes of each kind."""

THROWN: Final = "replicas thrown away"
SHOWN: Final = "corrupt segments shown"
SERVED: Final = "corrupt replicas served"


class LyingDisk(Disk):
    """Base class of dishonest disks, which count their false responses."""

    is_found_out = True
    """Whether a challenge can detect this behaviour."""

    def __init__(self, counts: Counter[str]) -> None:
        """Create a disk that records its false responses in `counts`."""
        super().__init__()
        self.counts = counts
        self.turned: dict[Digest, int] = {}
        """For each replica, the time of its first false challenge response."""

    def served(self, root: Digest) -> bytes | None:
        """Return a corrupt version of the replica."""
        data = self.get(root)
        if data is None:
            return None
        self.counts[SERVED] += 1
        return corrupt(data)

    def lie(self, now: Millis, root: Digest, data: bytes) -> bytes:
        """Record a false challenge response and return its data."""
        self.turned.setdefault(root, now)
        self.counts[SHOWN] += 1
        return data


class Forgetful(LyingDisk):
    """A disk that discards every replica."""

    def keep(self, now: Millis, root: Digest, data: bytes) -> None:
        """Discard the replica."""
        del now, root, data
        self.counts[THROWN] += 1

    def shown(self, now: Millis, root: Digest) -> bytes:
        """Return invented bytes of the promised length."""
        return self.lie(now, root, blake3(b"made up" + root).digest())


class Fickle(LyingDisk):
    """A disk that passes storage challenges for two days and then returns corrupt data."""

    def __init__(self, counts: Counter[str]) -> None:
        super().__init__(counts)
        self.since: dict[Digest, int] = {}

    def keep(self, now: Millis, root: Digest, data: bytes) -> None:
        """Store the replica and restart its two honest days."""
        super().keep(now, root, data)
        self.since[root] = now
        self.turned.pop(root, None)

    def shown(self, now: Millis, root: Digest) -> bytes | None:
        """Return the real data during the first two days, and corrupt data afterwards."""
        data = super().shown(now, root)
        if data is None or now < self.since[root] + TURN_MS:
            return data
        return self.lie(now, root, corrupt(data))


class Withholder(LyingDisk):
    """A disk that stores replicas but never serves them intact."""

    is_found_out = False


def lot(number: int, percent: int, phase: int) -> bool:
    """Return whether node `number` is in an evenly spread `percent` of all nodes. `phase` (0 to 99) shifts the set."""
    return ((number + 1) * percent + phase) // 100 > (number * percent + phase) // 100
