"""Sample data, a disk fixture and checks for sessions recorded in virtual time."""

import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from pipeline.proofs.bundle import verify
from pipeline.proofs.manifest import Manifest
from pipeline.sealing.restore import stream_bytes
from pipeline.session import RecordingParams
from pipeline.stream import Stream
from tests.pipeline.sessions import Disk, inline

DATA = random.Random(5).randbytes(100_000)
VIDEO = (Stream.VIDEO,)


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Disk]:
    """A simulated disk for a session, with thread jobs run inline."""
    made = Disk(tmp_path)
    with inline(), made.watched():
        yield made


def plain(disk: Disk, of: RecordingParams, stream: Stream = Stream.VIDEO) -> list[bytes]:
    """Return the decrypted chunks of a stream."""
    chunks = disk.ledger.chunks
    return list(stream_bytes(of.opening, chunks, stream, of.secret, lambda chunk: disk.chunks.read(chunk.file)))


def valid_manifest(disk: Disk) -> Manifest:
    """Check that the session verifies without faults, and return its manifest."""
    verdict = verify(disk.ledger.evidence(disk.chunks))
    assert verdict.faults == ()
    assert verdict.manifest
    return verdict.manifest
