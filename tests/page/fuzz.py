"""Seeded fuzzing of the bundle, archive, excerpt, visit file and token parsers under caps on memory and CPU time.

`python -m tests.page.fuzz ROUNDS SEED` fails if a parser raises anything but its own error, or exceeds a cap.
The seed fixes the damage. The token's keys are new in each run, so a failing input is printed.
"""

import gzip
import io
import random
import re
import resource
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from consensus.encoding import MalformedError, decode, encode
from consensus.records import pack
from node.chain.evidence import read_evidence
from pipeline.excerpts.container import read_excerpt
from pipeline.excerpts.runs import fragment_span
from pipeline.proofs.archive import ANCHORS, DELETION, HANDOVER, TIMESTAMPS, VERSION_NAME, entries, layout
from pipeline.proofs.bundle import verify_bundle
from pipeline.proofs.packaging import unpack_bundle
from pipeline.proofs.rfc3161 import read_token, trusted_root
from pipeline.proofs.timestamps import SignedRecords, verify_timestamps
from pipeline.proofs.visit import verify_visit
from pipeline.stream import Stream
from tests.pipeline import excerpts
from tests.pipeline.authorities import CA, TIME_STAMPING, certify, stamp
from tests.pipeline.packagings import tarred, zipped, zipped_wide
from tests.pipeline.sessions import archived, small
from tests.pipeline.visits import joined, visit
from tests.vectors.stored import FOLDER

HEADROOM_BYTES = 100_000_000
CPU_SECONDS = 60
"""The cap on CPU time, to which each round adds a second."""
PARTS = small().records()


def mutated(data: bytes, rng: random.Random) -> bytes:
    """Damage data in a few places, half of them in the headers of ZIP files and MP4 boxes."""
    marks = [match.start() for match in re.finditer(rb"PK[\1-\7]|....(moof|mdat|free)", data, re.DOTALL)] or [0]
    changed = bytearray(data)
    for _ in range(rng.choice([1, 1, 1, 2, 4])):
        at = rng.choice([rng.randrange(len(data)), rng.choice(marks) + rng.randrange(64)]) % len(changed)
        width = rng.choice([1, 2, 4, 8])
        match rng.randrange(8):
            case 0:
                del changed[at + 1 : at + rng.choice([2, 9, len(data)])]
            case 1:
                changed[at:at] = rng.randbytes(width)
            case 2 | 3:
                changed[at : at + width] = rng.choice([b"\0", b"\xff"]) * width
            case _:
                changed[at] ^= 1 << rng.randrange(8)
    return bytes(changed)


def floods(count: int) -> Iterator[bytes]:
    """Yield bundles with `count` empty arrays in place of each file, of each signed body and of each list in them."""
    flood = b"\x9a" + count.to_bytes(4) + b"\x80" * count

    def variants(data: bytes) -> Iterator[bytes]:
        yield flood
        record: Any = decode(data)
        for key, value in record.items() if isinstance(record, dict) else ():
            if key == "body":
                yield from (encode(record | {key: body}) for body in variants(value))
            elif isinstance(value, list):
                yield encode(record | {key: "flood"}).replace(encode("flood"), flood)

    for name in PARTS:
        for data in variants(PARTS[name]) if name.endswith(".cbor") else [b"ab\n" * count]:
            yield archived(PARTS | {name: data})
    for name in (DELETION, HANDOVER, TIMESTAMPS, ANCHORS):
        yield archived(PARTS | {VERSION_NAME: layout([name]), name: flood})


def parse_bundle(file: bytes) -> None:
    verdict = verify_bundle(unpack_bundle(memoryview(file)).data)
    with suppress(MalformedError):
        read_evidence(verdict.anchors or b"")
    with suppress(MalformedError):
        verify_timestamps(verdict.timestamps or b"", SignedRecords(b"", (), b""))


def parse_disclosure(plain: bytes) -> None:
    """Parse an excerpt whose first chunk file decrypts to `plain`."""
    sample = excerpts.sample()
    excerpts.outcome(excerpts.resealed(sample, {next(iter(excerpts.disclosures(sample.file))): plain}))


def parse_run(data: bytes) -> None:
    """Parse bytes that a modified recorder could have signed."""
    for stream in (Stream.VIDEO, Stream.SOUND):
        with suppress(MalformedError):
            fragment_span(stream, [data[:1000], data[1000:]], is_marked=True, has_header=False)


def main(rounds: int, seed: int) -> None:
    root = certify("Root", None, CA, is_rsa=True)

    def parse_token(response: bytes) -> None:
        with suppress(MalformedError):
            trusted_root(read_token(response, b"record"), [root.certificate])

    anchored = (FOLDER / "anchored_v1" / "bundle.tar").read_bytes()
    files = [(entry.name, bytes(entry.data)) for entry in entries(memoryview(anchored))]
    containers = [
        archived(PARTS),
        anchored,
        gzip.compress(anchored, mtime=0),
        tarred(files),
        zipped(files),
        zipped_wide(files),
    ]
    excerpt = excerpts.sample()
    disclosure = pack(next(iter(excerpts.disclosures(excerpt.file).values())))
    targets: list[tuple[Callable[[bytes], object], list[bytes]]] = [
        (parse_bundle, containers[:2]),
        (parse_bundle, containers[2:]),
        (lambda file: verify_visit(io.BytesIO(file)).to_json(), [joined(visit())]),
        (lambda file: read_excerpt(memoryview(file)), [excerpt.file]),
        (parse_disclosure, [disclosure]),
        (parse_run, [excerpt.recorded.plains[stream][0] for stream in (Stream.VIDEO, Stream.SOUND)]),
        (parse_token, [stamp(certify("TSA", certify("CA", root, CA), TIME_STAMPING), b"record")]),
    ]
    cap = int(Path("/proc/self/statm").read_text().split()[0]) * resource.getpagesize() + HEADROOM_BYTES
    resource.setrlimit(resource.RLIMIT_AS, (cap, cap))
    seconds = int(time.process_time()) + CPU_SECONDS + rounds
    resource.setrlimit(resource.RLIMIT_CPU, (seconds, seconds))
    flood = b"\x9a" + (3_000_000).to_bytes(4) + b"\x80" * 3_000_000
    parse_disclosure(flood)
    parse_disclosure(disclosure.replace(encode("ranges"), encode("ranges") + flood))
    for bundle in floods(3_000_000):
        parse_bundle(bundle)
    rng = random.Random(seed)
    for _ in range(rounds):
        for parse, samples in targets:
            data = mutated(rng.choice(samples), rng)
            try:
                parse(data)
            except BaseException:
                print(data.hex())
                raise


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
