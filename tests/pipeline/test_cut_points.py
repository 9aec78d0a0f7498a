"""What a recording contains for the sake of excerpts: cut points, salt, keyframes and closing tails."""

import json
import os
import random
from itertools import pairwise
from types import SimpleNamespace

import pytest
import trio

from consensus.records import unpack
from node.sharing.view_receipts import frames
from pipeline.excerpts.tree import hidden_subtrees
from pipeline.proofs.manifest import Head
from pipeline.sealing import cut_points
from pipeline.sealing.chunk import Bounds
from pipeline.sealing.cut_points import BLOCK_BYTES, Edge, Padder, find_marks, header_at, unpadded_trail
from pipeline.sealing.restore import holds
from pipeline.sources import sound
from pipeline.sources.activity.audit_buffer import line
from pipeline.stream import Fragment, Stream
from pipeline.video import boxes, fmp4
from pipeline.video.playback import RecordedStream, movie
from tests.pipeline.recorded_sessions import DATA, VIDEO, plain, valid_manifest
from tests.pipeline.screencast import Screencast, pictures
from tests.pipeline.sessions import STARTED, keys, recording, script, steady, terms

KEY = bytes(range(32))
SALT = b"not random at al"
SALT_IN_TRAIL = bytes(b" \t"[byte >> bit & 1] for byte in SALT for bit in range(7, -1, -1))


def random_fragments(stream, seed, count=80):
    chance, at = random.Random(seed), STARTED
    for number in range(count):
        at += chance.choice([40, 500, 500, 3_000, 25_000])
        content = b"x" * chance.randrange(1, chance.choice([30, 30, 1_100, 5_000, 40_000]))
        is_new = not number or chance.random() < 0.05
        header = (boxes.box(b"ftyp") + boxes.box(b"moov", bytes([number]) * chance.randrange(600, 900))) * is_new
        data = {
            Stream.VIDEO: header + boxes.frame(number, at - STARTED, content, key=is_new or chance.random() < 0.1),
            Stream.SOUND: header + sound.fragment(number, at - STARTED, [content] * chance.randint(1, 5)),
            Stream.AUDIT: line("focus", at, title=content.decode()),
        }[stream]
        yield Fragment(data, at, at)


def padded(stream, fragments):
    """Return one chunk, and its size after each fragment."""
    padder, chunk, sizes = Padder(stream), bytearray(), []
    for fragment in fragments:
        chunk += padder.pad(fragment, len(chunk), KEY, 1 << 30)
        sizes.append(len(chunk))
    return bytes(chunk), sizes


def guessable_hashes(stream, seed, monkeypatch):
    """Return the byte ranges without salt whose hash follows from an excerpt and a tail."""
    monkeypatch.setattr(cut_points, "os", SimpleNamespace(urandom=lambda _size: SALT))
    chunk, sizes = padded(stream, random_fragments(stream, seed))
    hashed = {((size - 1) // BLOCK_BYTES * BLOCK_BYTES, size) for size in sizes}
    marks = list(find_marks(stream, KEY, chunk))
    assert len(marks) > 10
    for edge, offset, _ in marks:
        block = offset // BLOCK_BYTES
        disclosed = range(block) if edge is Edge.END else range(block, -(-len(chunk) // BLOCK_BYTES))
        for blocks in hidden_subtrees(len(chunk), disclosed):
            hashed.add((blocks.start * BLOCK_BYTES, blocks.stop * BLOCK_BYTES))
    return [span for span in hashed if chunk.find(SALT_IN_TRAIL if stream is Stream.AUDIT else SALT, *span) < 0]


@pytest.mark.parametrize("stream", Stream)
def test_every_hash_of_withheld_bytes_covers_salt(stream, monkeypatch):
    for seed in range(40):
        assert guessable_hashes(stream, seed, monkeypatch) == [], seed


@pytest.mark.parametrize(("check", "result"), [("_is_hidden_before", True), ("_exposes_subtree", False)])
def test_salt_beside_each_fragment_alone_leaves_guessable_hashes(check, result, monkeypatch):
    monkeypatch.setattr(Padder, check, lambda *_: result)
    assert any(guessable_hashes(Stream.VIDEO, seed, monkeypatch) for seed in range(5))


@pytest.mark.parametrize("stream", [Stream.VIDEO, Stream.SOUND])
def test_media_gains_only_free_boxes_and_each_start_has_its_header(stream):
    fragments = list(random_fragments(stream, 1))
    chunk, _ = padded(stream, fragments)
    kept = fmp4.boxes([chunk], {b"ftyp", b"moov", b"moof", b"mdat"})
    assert b"".join(data for *_, data in kept) == b"".join(fragment.data for fragment in fragments)
    starts = {at: header_at(chunk, offset) for edge, offset, at in find_marks(stream, KEY, chunk) if edge is Edge.START}
    in_force, possible = b"", {}
    for fragment in fragments:
        header, _, is_key = boxes.split_fragment(fragment.data)
        in_force = header or in_force
        if (is_key or stream is Stream.SOUND) and fragment is not fragments[0]:
            possible[fragment.first] = in_force
    assert starts
    assert starts == possible if stream is Stream.VIDEO else starts.items() <= possible.items()


def test_trail_keeps_its_lines_and_encloses_quiet_times():
    base = STARTED - STARTED % 10_000
    fragments = [Fragment(line("chat", at, text=" \t"), base + at, base + at) for at in (1, 9_999, 10_000, 75_000)]
    trail = b"".join(fragment.data for fragment in fragments)
    chunk, _ = padded(Stream.AUDIT, fragments)
    assert [*map(json.loads, chunk.splitlines())] == [*map(json.loads, trail.splitlines())]
    assert b"".join(unpadded_trail(chunk[at : at + 7] for at in range(0, len(chunk), 7))) == trail
    marks = [(at - base, chunk.count(b"\n", 0, offset)) for _, offset, at in find_marks(Stream.AUDIT, KEY, chunk)]
    assert marks[::2] == marks[1::2] == [(10_000, 2), (20_000, 3), (70_000, 3)]


@pytest.mark.parametrize("stream", Stream)
def test_mark_is_valid_only_at_its_offset_in_its_chunk(stream):
    chunk, _ = padded(stream, random_fragments(stream, 2))
    assert list(find_marks(stream, KEY, chunk))
    assert not list(find_marks(stream, bytes(32), chunk))
    assert not list(find_marks(stream, KEY, chunk[BLOCK_BYTES:]))


def test_padded_video_gives_the_same_movie_pictures_and_receipts(tmp_path):
    cast = Screencast(64, 48)
    for step in range(30):
        cast.screen[step] = 255
        cast.step(key=not step % 7)
    chunk, _ = padded(Stream.VIDEO, [Fragment(data, at, at) for at, data in cast.fragments])

    def results(data):
        (tmp_path / "raw.mp4").write_bytes(data)
        movies = [b"".join(movie([RecordedStream(lambda: [data])], span=span).parts) for span in (None, (900, 2500))]
        return movies, list(frames([data])), pictures(tmp_path / "raw.mp4", 64, 48).tobytes()

    assert results(chunk) == results(cast.mp4())


@pytest.mark.parametrize(("side", "is_live", "seconds"), [(96, False, 30), (96, True, 30), (16, False, 90)])
def test_screen_in_use_has_a_keyframe_every_30_seconds_but_a_cursor_adds_none(side, is_live, seconds):
    cast = Screencast(96, 96, fps=2, is_live=is_live)
    for step in range(200):
        cast.screen[:side, :side] = (step + 5) // 6 % 2 * 255
        cast.step()
    times = [at for at, data in cast.fragments if boxes.split_fragment(data)[2]]
    assert {later - earlier for earlier, later in pairwise(times)} == {1000 * seconds}


def assert_closing_tails(disk, of):
    valid_manifest(disk)
    tails = [tail for head in disk.ledger.heads for tail in unpack(Head, head.body).tails]
    chunks = plain(disk, of)
    assert len(chunks) > 8
    assert all(holds(tail, chunks[tail.index], keys(of)) for tail in tails)
    assert {(index, len(data)) for index, data in enumerate(chunks) if data} <= {(t.index, t.size) for t in tails}


@pytest.mark.parametrize("pause_s", [0, 0.4, 5])
async def test_every_chunk_has_a_closing_tail(autojump_clock, disk, pause_s):
    of = terms(streams=VIDEO)
    await recording(of, disk.storage, {Stream.VIDEO: script(*steady(DATA, 1000, pause_s))})
    assert_closing_tails(disk, of)


@pytest.mark.parametrize("is_compressible", [False, True])
async def test_closing_tails_match_a_file_that_changes_while_it_is_read(
    autojump_clock, disk, tmp_path, monkeypatch, is_compressible
):
    chance = random.Random(3)

    def changing(_fd, buffers, _offset):
        size = len(buffers[0])
        buffers[0][:] = chance.randbytes(1) * size if is_compressible else chance.randbytes(size)
        return size

    of = terms(streams=VIDEO, bounds=Bounds(300_000, 400_000))
    monkeypatch.setattr(os, "preadv", changing)
    with (tmp_path / "input").open("wb") as file:
        file.truncate(4_000_000)
        await recording(of, disk.storage, {Stream.VIDEO: file.fileno()}, exact=True)
    assert_closing_tails(disk, of)


@pytest.mark.parametrize("high", [20_000, 65_536])
async def test_padding_stays_within_chunks_even_if_frames_do_not(autojump_clock, disk, high):
    of = terms(streams=VIDEO, bounds=Bounds(high - 2, high))
    fragments = list(random_fragments(Stream.VIDEO, 4, 200))

    async def source(send):
        for fragment in fragments:
            await send.send(fragment)
            await trio.sleep(0.5)

    await recording(of, disk.storage, {Stream.VIDEO: source}, cut_points=True)
    assert_closing_tails(disk, of)
    chunks = plain(disk, of)
    assert list(frames(chunks)) == list(frames(fragment.data for fragment in fragments))
    commitments = [keys(of).chunk(Stream.VIDEO, index).commitment for index in range(len(chunks))]
    marks = [mark for pair in zip(commitments, chunks, strict=True) for mark in find_marks(Stream.VIDEO, *pair)]
    assert len(marks) == b"".join(chunks).count(b"lucid-c") > 20
