"""What a power cut can leave in place of the last record of an appended file."""

import random


def torn_ends(record: bytes, stale: bytes) -> list[bytes]:
    """`stale` is the content of a deleted file of the same kind, whose blocks are reused."""
    half = len(record) // 2
    zeros = [bytes(len(record)), record[:half] + bytes(half), bytes(half) + record[half:]]
    blocks = [random.Random(1).randbytes(4096), b"some\n\n[1]\ntext\n", b"[" * 4096 + b"\n", stale[7:]]
    return [record[:half], *zeros, *blocks]
