"""Chunk boundaries depend only on the data and the seed and respect their bounds. Compression is lossless."""

import random
import struct
from collections.abc import Sequence
from itertools import accumulate

import pytest
import zstandard
from blake3 import blake3
from hypothesis import given
from hypothesis import strategies as st

from consensus.encoding import MalformedError
from pipeline.sealing.chunk import Bounds, Cutter, compress, decompress
from pipeline.sealing.sealed_file import PLAIN_BYTES_MAX
from pipeline.stream import Stream

SEED, OTHER = b"\x01" * 32, b"\x02" * 32
SMALL = Bounds(20, 60)
NOISE = random.Random(5).randbytes(1_000_000)
LINES = b'{"at":1700000000000,"kind":"key","class":"char"}\n' * 20_000


@pytest.mark.parametrize(
    ("low", "high", "age_ms"),
    [(0, 1, 1), (-1, 1, 1), (5, 5, 1), (6, 5, 1), (1, 2, 0), (1, 2, -1), (1, PLAIN_BYTES_MAX + 1, 1)],
)
def test_invalid_bounds_are_rejected(low: int, high: int, age_ms: int) -> None:
    with pytest.raises(ValueError, match="chunk bounds must satisfy"):
        Bounds(low, high, age_ms)


def test_default_bounds_match_the_design() -> None:
    assert Bounds() == Bounds(8_000_000, 16_000_000, 300_000)
    assert Bounds(1, PLAIN_BYTES_MAX, 1).high == PLAIN_BYTES_MAX


@given(st.sampled_from(Stream), st.integers(0, (1 << 64) - 1))
def test_target_is_derived_from_seed_stream_and_index(stream: Stream, index: int) -> None:
    hashed = blake3(bytes([stream]) + index.to_bytes(8, "big"), key=SEED).digest()
    drawn = int.from_bytes(hashed[:8], "big")
    assert Bounds().target(SEED, stream, index) == 8_000_000 + drawn % 4_000_001
    assert SMALL.target(SEED, stream, index) == 20 + drawn % 21


def test_targets_cover_exactly_the_lower_half_of_the_bounds() -> None:
    targets = [SMALL.target(SEED, Stream.VIDEO, index) for index in range(1000)]
    assert set(targets) == set(range(20, 41))
    assert targets != [SMALL.target(OTHER, Stream.VIDEO, index) for index in range(1000)]
    assert targets != [SMALL.target(SEED, Stream.AUDIT, index) for index in range(1000)]
    assert Bounds(1, 2).target(SEED, Stream.VIDEO, 0) == 1


def frame(plain: bytes, *, sized: bool = True) -> bytes:
    return zstandard.ZstdCompressor(level=3, write_content_size=sized).compress(plain)


def cut(fragments: Sequence[bytes], bounds: Bounds, seed: bytes) -> tuple[list[bytes], bytes]:
    """Drive the cutter as a writer of whole fragments does. Return the finished chunks and the open remainder."""
    cutter, chunks, opened = Cutter(bounds, seed, Stream.VIDEO), [], b""
    for fragment in fragments:
        rest = fragment
        while rest:
            taken, full = cutter.take(len(rest))
            assert taken or full  # otherwise the caller would loop forever
            opened, rest = opened + rest[:taken], rest[taken:]
            assert cutter.size == len(opened)
            if full:
                chunks.append(opened)
                opened = b""
                cutter.cut()
                assert (cutter.index, cutter.size) == (len(chunks), 0)
    return chunks, opened


def cut_exactly(fragments: Sequence[bytes], bounds: Bounds, seed: bytes) -> tuple[list[bytes], bytes]:
    """Like `cut`, but as an exact writer of unstructured bytes, which cuts only when the next byte arrives."""
    cutter, chunks, opened = Cutter(bounds, seed, Stream.VIDEO), [], b""
    for fragment in fragments:
        rest = fragment
        while rest:
            if cutter.size == cutter.target:
                chunks.append(opened)
                opened = b""
                cutter.cut()
            taken, full = cutter.take(min(len(rest), cutter.target - cutter.size))
            assert taken > 0
            opened, rest = opened + rest[:taken], rest[taken:]
            assert full == (len(opened) == cutter.target)
    return chunks, opened


sizes = st.lists(st.integers(0, 25) | st.integers(0, 200), max_size=40)
bounds = st.tuples(st.integers(1, 40), st.integers(1, 60)).map(lambda pair: Bounds(pair[0], pair[0] + pair[1]))


def fragments_of(sizes: Sequence[int]) -> list[bytes]:
    ends = list(accumulate(sizes))
    return [NOISE[end - size : end] for size, end in zip(sizes, ends, strict=True)]


@given(sizes, bounds, st.binary(min_size=32, max_size=32))
def test_chunks_partition_the_stream_within_bounds(sizes: list[int], limits: Bounds, seed: bytes) -> None:
    fragments = fragments_of(sizes)
    chunks, opened = cut(fragments, limits, seed)
    assert b"".join([*chunks, opened]) == b"".join(fragments)
    assert all(limits.low <= len(chunk) <= limits.high for chunk in chunks)
    assert len(opened) < limits.target(seed, Stream.VIDEO, len(chunks))
    assert (chunks, opened) == cut(fragments, limits, seed)


@given(sizes, bounds, st.binary(min_size=32, max_size=32))
def test_chunk_ends_at_first_fitting_fragment_past_target(sizes: list[int], limits: Bounds, seed: bytes) -> None:
    fragments = fragments_of(sizes)
    chunks, _ = cut(fragments, limits, seed)
    ends, at = set(), 0
    for fragment in fragments:
        at += len(fragment)
        ends.add(at)
    start = 0
    for index, chunk in enumerate(chunks):
        end, target = start + len(chunk), start + limits.target(seed, Stream.VIDEO, index)
        past = [at for at in ends if at >= target and at <= start + limits.high]
        before = [at for at in ends if start + limits.low <= at < target]
        if past:
            assert end == min(past)
        # The next fragment is too long: cut before it if the chunk is large enough, otherwise at the upper bound.
        else:
            assert end == (max(before) if before else start + limits.high)
        start = end


@given(sizes, sizes, bounds, st.binary(min_size=32, max_size=32))
def test_exact_cuts_are_independent_of_fragmentation(
    sizes: list[int], others: list[int], limits: Bounds, seed: bytes
) -> None:
    stream = NOISE[: sum(sizes)]
    split, at = [], 0
    for size in others:
        split.append(stream[at : at + size])
        at += size
    split.append(stream[at:])
    chunks, opened = cut_exactly(fragments_of(sizes), limits, seed)
    assert (chunks, opened) == cut_exactly(split, limits, seed)
    assert b"".join([*chunks, opened]) == stream
    assert [len(chunk) for chunk in chunks] == [
        limits.target(seed, Stream.VIDEO, index) for index in range(len(chunks))
    ]


def test_different_seed_gives_different_cuts() -> None:
    fragments = [bytes([byte]) for byte in NOISE[:1000]]
    assert cut(fragments, SMALL, SEED) != cut(fragments, SMALL, OTHER)


@given(st.binary(max_size=2000) | st.binary(max_size=50).map(lambda data: data * 50), st.booleans())
def test_compression_round_trips_and_is_used_only_if_shorter(plain: bytes, always: bool) -> None:
    packed = compress(memoryview(plain), always=always)
    assert packed == compress(memoryview(plain), always=always)
    if packed is not None:
        assert len(packed) < len(plain)
        assert decompress(packed, len(plain)) == plain
        assert zstandard.ZstdDecompressor().decompress(packed) == plain


@pytest.mark.parametrize("always", [False, True])
def test_data_that_compresses_to_same_length_stays_raw(always: bool) -> None:
    plain = next(plain for end in range(20) if len(frame(plain := NOISE[:20] + bytes(end))) == len(plain))
    assert compress(memoryview(plain), always=always) is None  # readers reject a compressed payload that is not shorter


@pytest.mark.parametrize("always", [False, True])
def test_text_is_compressed_and_noise_is_not(always: bool) -> None:
    packed = compress(memoryview(LINES), always=always)
    assert packed is not None
    assert len(packed) < len(LINES) // 20
    assert decompress(packed, len(LINES)) == LINES
    assert compress(memoryview(NOISE), always=always) is None
    assert compress(memoryview(b""), always=always) is None


def test_large_video_is_compressed_only_if_samples_compress() -> None:
    probe = 65536
    room = len(NOISE) // 2
    # The zeros compress well, but are outside the sampled ranges.
    unseen = NOISE[:probe] + bytes(200_000) + NOISE[probe : 3 * probe] + bytes(200_000) + NOISE[3 * probe : 4 * probe]
    assert compress(memoryview(unseen), always=False) is None
    packed = compress(memoryview(unseen), always=True)
    assert packed is not None
    assert len(packed) < len(unseen) * 0.5
    for at in (0, room, len(NOISE) - probe):
        seen = NOISE[:at] + bytes(probe) + NOISE[at + probe :]
        assert compress(memoryview(seen), always=False) is not None
    slight = NOISE[: probe - 4000] + bytes(4000) + NOISE[probe:]  # 2 % of the probes
    assert compress(memoryview(slight), always=False) is None
    enough = NOISE[: probe - 8000] + bytes(8000) + NOISE[probe:]  # 4 %
    assert compress(memoryview(enough), always=False) is not None
    small = NOISE[: 4 * probe - 4000] + bytes(4000)  # too small to sample: any gain is enough
    assert compress(memoryview(small), always=False) is not None
    probed = NOISE[: 4 * probe - 3999] + bytes(4000)
    assert compress(memoryview(probed), always=False) is None
    assert compress(memoryview(probed), always=True) is not None


@pytest.mark.parametrize(
    ("packed", "size"),
    [
        (frame(bytes(10_000_000)), 1000),
        (frame(bytes(10_000_000)), 9_999_999),
        (frame(bytes(1000)), 1001),
        (frame(bytes(1000), sized=False), 1000),
        (frame(bytes(500)) + frame(bytes(500)), 1000),
        (frame(bytes(500)) + frame(bytes(500)), 500),
        (frame(bytes(1000)) + b"\x00", 1000),
        (frame(bytes(1000))[:-1], 1000),
        (frame(b""), 0),
        (frame(b"") + b"hidden", 0),
        (frame(b"")[:-1], 0),
        (struct.pack("<II", 0x184D2A50, 5) + b"hello", 5),
        (struct.pack("<II", 0x184D2A50, 0) + frame(bytes(1000)), 1000),
        (b"", 0),
        (b"", 5),
        (b"\x28\xb5\x2f\xfd", 5),
        (b"not Zstandard at all", 20),
    ],
)
def test_anything_but_one_zstd_frame_of_given_size_is_malformed(packed: bytes, size: int) -> None:
    with pytest.raises(MalformedError):
        decompress(packed, size)


def test_zstd_frame_with_wrong_declared_size_is_malformed() -> None:
    packed = bytearray(frame(bytes(100_000)))
    assert packed[4] == 0xA0  # single segment; the next four bytes are its length
    for size in (99_999, 100_001, 70_000, 200_000):
        packed[5:9] = size.to_bytes(4, "little")
        assert zstandard.get_frame_parameters(bytes(packed)).content_size == size
        with pytest.raises(MalformedError):
            decompress(bytes(packed), size)


def test_damaged_zstd_frame_has_expected_size_or_is_malformed() -> None:
    rng = random.Random(3)
    sound = frame(LINES[:3000])
    opened = 0
    for _ in range(2000):
        packed = bytearray(sound)
        packed[rng.randrange(len(packed))] ^= 1 << rng.randrange(8)
        try:
            opened += len(decompress(bytes(packed), 3000)) == 3000
        except MalformedError:
            continue
    assert 0 < opened < 2000  # frames have no checksum: the enclosing AEAD authenticates them
