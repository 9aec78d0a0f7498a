"""Seeded sessions with real tails and cut points, their excerpts, and alterations beneath the encryption."""

import random
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache
from unittest.mock import patch

from blake3 import blake3

from consensus.encoding import MalformedError
from consensus.records import pack
from node.wallet.handover import to_passphrase
from pipeline.excerpts.container import StreamRanges, chunk_offsets, read_excerpt, write_excerpt
from pipeline.excerpts.content import Excerpt, open_excerpt
from pipeline.excerpts.disclosure import ByteRange, Disclosure
from pipeline.proofs.archive import CHUNKS, HANDOVER, VERSION_NAME, chunk_name, entries, layout
from pipeline.proofs.manifest import Chunk, Tail
from pipeline.sealing.cut_points import CutMark, Edge, Padder, find_marks
from pipeline.sealing.seal import seal_into
from pipeline.sealing.sealed_file import OVERHEAD
from pipeline.sources import sound
from pipeline.stream import Fragment, Stream
from pipeline.video import boxes
from tests.pipeline.sessions import STARTED, Made, archived, keys, retold, seal, terms

PHRASE = b"correct horse battery staple"
SECRET = bytes(range(32))
"""The secret of every excerpt made here."""
LENGTH_MS = 60_000
HEADERS = [boxes.segment_header([b"\x67\x42\0\x1e", b"\x68\xce"], width, 48) for width in (64, 128)]
"""The video's segment headers before and from 0:30."""


@dataclass(frozen=True)
class Recorded:
    made: Made
    plains: Mapping[Stream, Sequence[bytes]]

    def plaintext(self, chunk: Chunk) -> bytes:
        return self.plains[chunk.stream][chunk.index]

    def whole(self, stream: Stream) -> bytes:
        return b"".join(self.plains[stream])

    def marks(self, stream: Stream, edge: Edge) -> list[CutMark]:
        """Return marks with their offsets in the stream and their positions."""
        return [
            CutMark(edge, offset + mark.offset, mark.at - STARTED)
            for chunk, offset in chunk_offsets(self.made.chunks).items()
            if chunk.stream is stream
            for mark in find_marks(
                stream, keys(self.made.terms).chunk(stream, chunk.index).commitment, self.plaintext(chunk)
            )
            if mark.edge is edge
        ]

    def between(self, stream: Stream, first: int, last: int) -> tuple[int, int]:
        """Return the range between the outermost cut points within two positions."""
        return (
            min(mark.offset for mark in self.marks(stream, Edge.START) if mark.at >= first),
            max(mark.offset for mark in self.marks(stream, Edge.END) if mark.at <= last),
        )

    def frame_offset(self, position: int) -> int:
        return self.whole(Stream.VIDEO).index(b"tfdt\1\0\0\0" + position.to_bytes(8)) - 52

    def export(self, ranges: StreamRanges) -> bytes:
        recipient = to_passphrase(self.made.opening.session, SECRET, PHRASE, (1, 8192), bytes)
        bundle = archived(self.made.records())
        return b"".join(
            write_excerpt(
                bundle, ranges, keys(self.made.terms), self.plaintext, lambda _: [recipient], lambda _: SECRET
            )
        )


def record_fragments(
    name: str, fragments: Mapping[Stream, Sequence[tuple[int, bytes]]], chunk_ms: int, *, is_padded: bool = True
) -> Recorded:
    """Seal fragments, given with their positions. Each chunk gets a tail for its first half and a closing tail."""
    params = terms(name, streams=tuple(sorted(fragments)))
    session_keys = keys(params)
    plains, tails = {}, []
    for stream, timed in fragments.items():
        padder = Padder(stream)
        chunks = [bytearray() for _ in range(timed[-1][0] // chunk_ms + 1)]
        commitments = [session_keys.chunk(stream, index).commitment for index in range(len(chunks))]
        with patch("os.urandom", random.Random(f"{name} {stream}").randbytes):
            for at, data in timed:
                index = at // chunk_ms
                fragment = Fragment(data, STARTED + at, STARTED + at)
                chunks[index] += (
                    padder.pad(fragment, len(chunks[index]), commitments[index], 1 << 26) if is_padded else data
                )
        plains[stream] = list(map(bytes, chunks))
        for index, plain in enumerate(chunks):
            sizes = len(plain) // 2, len(plain)
            tails += [
                Tail(stream, index, size, blake3(plain[:size], key=commitments[index]).digest()) for size in sizes
            ]
    made = seal(params, plains)
    heads = [replace(made.heads[0], leaves=(), tails=tuple(tails[at : at + 8])) for at in range(0, len(tails), 8)]
    heads += [replace(head, tails=()) for head in made.heads]
    return Recorded(retold(made, heads=heads, ended=STARTED + fragments[Stream.VIDEO][-1][0] + 1000), plains)


@cache
def session(seed: int = 0, *, is_padded: bool = True) -> Recorded:
    """Return a minute in three chunks per stream, with a keyframe every ten seconds. Its frames cannot be decoded."""
    rng = random.Random(seed)
    video, audio, trail = [], [], []
    for number, at in enumerate(range(0, LENGTH_MS, 1000), 1):
        header = b"" if at % 30_000 else HEADERS[at // 30_000]
        picture = b"picture %05d" % at + rng.randbytes(4) * rng.choice([2, 20, 600])
        video.append((at, header + boxes.frame(number, at, picture, key=not at % 10_000)))
        trail.append((at, b'{"k":"chat","node":"owner","t":%d,"text":"line %05d"}\n' % (STARTED + at, at)))
        if not at % 5000:
            header = b"" if at else sound.segment_header()
            audio.append((at, header + sound.fragment(number, 48 * at, [b"sound %05d" % at] * 3)))
    fragments = {Stream.VIDEO: video, Stream.AUDIT: trail, Stream.SOUND: audio}
    return record_fragments(f"excerpt {seed}", fragments, 25_000, is_padded=is_padded)


@dataclass(frozen=True)
class Sample:
    recorded: Recorded
    ranges: StreamRanges
    file: bytes


@cache
def sample(seed: int = 0, *, is_padded: bool = True) -> Sample:
    """Return an excerpt of 0:10 to 0:30 and 0:40 to 0:50. Without padding, it has only video, a frame less of each."""
    recorded = session(seed, is_padded=is_padded)
    spans = (10_000, 30_000), (40_000, 50_000)
    if is_padded:
        ranges = {stream: [recorded.between(stream, *span) for span in spans] for stream in Stream}
    else:
        ranges = {Stream.VIDEO: [(0, len(HEADERS[0])), *(tuple(map(recorded.frame_offset, span)) for span in spans)]}
    return Sample(recorded, ranges, recorded.export(ranges))


def opened(file: bytes) -> Excerpt:
    return open_excerpt(read_excerpt(memoryview(file)), SECRET)


def outcome(file: bytes) -> dict[str, list[list[int]]] | None:
    """Return the spans of each stream, or None if the excerpt is refused."""
    try:
        excerpt = opened(file)
    except MalformedError:
        return None
    return {stream.name.lower(): [list(span) for span in excerpt.spans(stream)] for stream in Stream}


def files_of(file: bytes) -> dict[str, bytes]:
    return {entry.name: bytes(entry.data) for entry in entries(memoryview(file))}


@cache
def disclosures(file: bytes) -> Mapping[Chunk, Disclosure]:
    sealed = read_excerpt(memoryview(file))
    return {chunk: sealed.decrypt(chunk, SECRET) for chunk in sealed.files}


def resealed(original: Sample, changes: Mapping[Chunk, Disclosure | bytes | None]) -> bytes:
    """Return the excerpt with disclosures replaced, added or removed, and correctly encrypted."""
    made = original.recorded.made
    kept = {
        chunk: content for chunk, content in {**disclosures(original.file), **changes}.items() if content is not None
    }
    files = {name: data for name, data in files_of(original.file).items() if not name.startswith(CHUNKS)}
    fresh = replace(keys(made.terms), secret=SECRET)
    for chunk in filter(kept.__contains__, made.chunks):
        plain = kept[chunk] if isinstance(kept[chunk], bytes) else pack(kept[chunk])
        out = memoryview(bytearray(len(plain) + OVERHEAD))
        size = seal_into(out, fresh, chunk.stream, chunk.index, memoryview(plain), last=False, gaps=len(kept))
        files[chunk_name(chunk)] = bytes(out[:size])
    return archived(files)


def _flipped(data: bytes, rng: random.Random) -> bytes:
    changed = bytearray(data or b"\0")
    changed[rng.randrange(len(changed))] ^= 1 << rng.randrange(8)
    return bytes(changed)


def _forged(original: Sample, rng: random.Random) -> tuple[str, bytes]:
    chunk, old = rng.choice(list(disclosures(original.file).items()))
    other = rng.choice([other for other in original.recorded.made.chunks if other != chunk])
    time_at = max(0, old.blocks.find(b"tfdt")) + 14
    changes = {
        "byte": {"blocks": _flipped(old.blocks, rng)},
        "time": {"blocks": old.blocks[:time_at] + _flipped(old.blocks[time_at:][:2], rng) + old.blocks[time_at + 2 :]},
        "reordered blocks": {"blocks": old.blocks[1024:] + old.blocks[:1024] if old.blocks[1024:] else b""},
        "short blocks": {"blocks": old.blocks[: -rng.choice([1, 1024])]},
        "long blocks": {"blocks": old.blocks + bytes(rng.choice([1, 1024]))},
        "sibling": {"siblings": _flipped(old.siblings, rng)},
        "extra sibling": {"siblings": old.siblings + bytes(32)},
        "key": {"key": _flipped(old.key, rng)},
        "moved ranges": {"ranges": tuple(ByteRange(part.start + 1024, part.stop + 1024) for part in old.ranges)},
        "repeated ranges": {"ranges": old.ranges * 2},
        "huge range": {"ranges": (ByteRange(0, (1 << rng.choice([31, 32, 53, 64])) - 1),)},
        "no ranges": {"ranges": (), "blocks": b""},
    }
    variants = {kind: {chunk: replace(old, **fields)} for kind, fields in changes.items()}
    variants["other chunk"] = {chunk: None, other: old}
    variants["truncated record"] = {chunk: pack(old)[: rng.randrange(len(pack(old)))]}
    kind = rng.choice(list(variants))
    return kind, resealed(original, variants[kind])


def _repacked(original: Sample, rng: random.Random) -> tuple[str, bytes]:
    files = files_of(original.file)
    name = rng.choice([name for name in files if name != HANDOVER])
    pairs = list(files.items())
    at = rng.randrange(len(pairs) - 1)
    variants = {
        "changed file": files | {name: _flipped(files[name], rng)},
        "missing file": [pair for pair in pairs if pair[0] != name],
        "repeated file": pairs[: at + 1] + pairs[at:],
        "swapped files": [*pairs[:at], pairs[at + 1], pairs[at], *pairs[at + 2 :]],
        "layout of a bundle": files | {VERSION_NAME: layout([HANDOVER])},
    }
    kind = rng.choice(list(variants))
    return kind, archived(variants[kind])


def _recut(original: Sample, rng: random.Random) -> tuple[str, bytes]:
    if rng.random() < 0.3:
        return "recut", resealed(original, {rng.choice(list(disclosures(original.file))): None})
    stream = rng.choice(list(original.ranges))
    ranges = [list(edges) for edges in original.ranges[stream]]
    edges, side = rng.choice(ranges), rng.randrange(2)
    fragment = original.recorded.whole(stream).find(b"moof", rng.randrange(*edges)) - 4
    edges[side] = max(0, rng.choice([fragment, edges[side] + rng.choice([-1024, -1, 1, 8, 1024])]))
    return "recut", original.recorded.export({**original.ranges, stream: ranges})


def altered(original: Sample, rng: random.Random) -> tuple[str, bytes]:
    """Return the kind of a random alteration, and the altered file.

    Only the kind "recut" may be accepted: it has true proofs of other ranges, and must then state their own times.
    """
    return rng.choice([_forged, _forged, _forged, _repacked, _recut])(original, rng)
