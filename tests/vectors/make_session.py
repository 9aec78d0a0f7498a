"""Generate the golden session of a format version: run `python -m tests.vectors.make_session` in the repository.

A released version must keep verifying, so an existing session is never rewritten. The session is recorded by this
program with the fixed keys below on a virtual clock. The tests independently check its BLAKE3 hashes, tar structure and
CBOR.
"""

import json
import random
import sys
import tempfile
from pathlib import Path

import trio
from blake3 import blake3
from trio.testing import MockClock

from pipeline.proofs.bundle import verify_bundle
from pipeline.sealing.chunk import Bounds
from pipeline.session import RecordingParams
from pipeline.stream import Piece, Stream
from tests.pipeline.sessions import Disk, archived, gap, inline, recording, script, steady, terms

FOLDER = Path(__file__).parent / "session_v2"
NAME = "golden session 1"


def content() -> dict[Stream, bytes]:
    """Return the recorded content: random video bytes and compressible audit lines."""
    rng = random.Random(1)
    lines = [b'{"at":%d,"kind":"key","class":"letter"}\n' % (1_700_000_000_000 + 250 * n) for n in range(300)]
    return {Stream.VIDEO: rng.randbytes(18_000), Stream.AUDIT: b"".join(lines)}


def scripts() -> dict[Stream, list[Piece | float]]:
    """Return the arrival schedule of the content, which determines the gap, the heads and the chunk boundaries."""
    video, audit = content()[Stream.VIDEO], content()[Stream.AUDIT]
    first, rest = steady(video[:9000], 600, 1.5), steady(video[9000:], 600, 1.5)
    return {Stream.VIDEO: [*first, gap("the encoder died"), 3, *rest], Stream.AUDIT: [*steady(audit, 400, 1), 20]}


def golden_terms() -> RecordingParams:
    return terms(NAME, bounds=Bounds(4096, 8192, 40_000))


async def made(folder: Path) -> Disk:
    """Record the session into `folder`."""
    disk = Disk(folder)
    with inline():
        await recording(golden_terms(), disk.storage, {stream: script(*pieces) for stream, pieces in scripts().items()})
    return disk


def main() -> int:
    """Write bundle.tar and session.json, unless they already exist."""
    if FOLDER.exists() and any(FOLDER.iterdir()):
        print(f"{FOLDER.name} is there: a released format is never made anew")
        return 1
    with tempfile.TemporaryDirectory() as folder:
        disk = trio.run(made, Path(folder), clock=MockClock(autojump_threshold=0))
    of = golden_terms()
    session = disk.ledger.made(of, disk.chunks)
    bundle = archived(session.parts())
    assert verify_bundle(memoryview(bundle)).valid
    vector = {
        "origin": "tests/vectors/make_session.py",
        "secret": of.secret.hex(),
        "session": of.opening.session.hex(),
        "signer": of.identity.public.hex(),
        "root": session.manifest.root.hex(),
        "bundle": blake3(bundle).hexdigest(),
        "heads": session.manifest.heads,
        "chunks": [chunk.name for chunk in session.chunks],
        "files": {chunk.name: chunk.file.hex() for chunk in session.chunks},
        "plain": {stream.name.lower(): blake3(data).hexdigest() for stream, data in content().items()},
    }
    FOLDER.mkdir(exist_ok=True)
    (FOLDER / "bundle.tar").write_bytes(bundle)
    (FOLDER / "session.json").write_text(json.dumps(vector, indent=1) + "\n")
    print(f"{len(bundle)} bytes, root {vector['root']}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
