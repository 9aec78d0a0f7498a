"""A dishonest storage node: `python -m tests.system.liar run --home DIR` is `lucid-node run` with corrupted reads.

It signs receipts for every replica offered, answers challenges with wrong segments under the right proofs, serves wrong
bytes, and logs each lie to stderr. Otherwise it is unchanged, so its peers treat it like any other node.
"""

import sys
from collections.abc import Sequence

from consensus.ids import Digest
from consensus.replicas.deposits import Segment
from node.cli import main
from node.store.chunks.replicas import ReplicaFiles

_segments, _read = ReplicaFiles.segments, ReplicaFiles.read
_INVERTED = bytes(reversed(range(256)))


def invert(data: bytes) -> bytes:
    """Invert every bit."""
    return data.translate(_INVERTED)


def segments(self: ReplicaFiles, name: Digest, indexes: Sequence[int]) -> tuple[Segment, ...] | None:
    """Return the right proofs with inverted data."""
    print(f"showed {len(indexes)} false segments", file=sys.stderr, flush=True)
    shown = _segments(self, name, indexes)
    return None if shown is None else tuple(one._replace(data=invert(one.data)) for one in shown)


def read(self: ReplicaFiles, name: Digest, offset: int, most: int) -> bytes:
    """Return the replica's bytes, inverted."""
    print("served false bytes", file=sys.stderr, flush=True)
    return invert(_read(self, name, offset, most))


if __name__ == "__main__":
    ReplicaFiles.segments, ReplicaFiles.read = segments, read  # type: ignore[method-assign]
    sys.exit(main(sys.argv[1:]))
