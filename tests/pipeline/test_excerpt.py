"""An excerpt proves exactly what it discloses, states true times, and never passes for a whole recording."""

import random
import re
import subprocess
import tracemalloc
from dataclasses import replace
from pathlib import Path

import pytest
from blake3 import blake3

from consensus.encoding import MalformedError
from consensus.records import pack
from node.wallet.handover import open_with_passphrase
from pipeline.excerpts.container import is_excerpt, read_excerpt, write_excerpt
from pipeline.excerpts.content import CLOSED_LATER, NO_CUT_POINTS, NO_WITHHELD_PARTS, open_excerpt, preview_content
from pipeline.excerpts.disclosure import RANGES_MAX, ByteRange, disclose
from pipeline.proofs.archive import HANDOVER, VERSION_NAME, layout
from pipeline.proofs.bundle import ONLY_EXCERPT, verify_bundle
from pipeline.proofs.manifest import Closer, Tail
from pipeline.proofs.packaging import unpack_bundle
from pipeline.sealing.cut_points import Edge
from pipeline.stream import Stream
from pipeline.video import boxes, samples
from pipeline.video.playback import frame_size
from tests.pipeline.excerpts import (
    HEADERS,
    altered,
    disclosures,
    files_of,
    opened,
    outcome,
    record_fragments,
    resealed,
    sample,
    session,
)
from tests.pipeline.packagings import zipped
from tests.pipeline.sessions import archived, keys, retold
from tests.released.archives import check_out_program, unpack_program
from tests.vectors.stored import vector

VIDEO, AUDIT, SOUND = Stream
SPANS = (10_000, 30_000), (40_000, 50_000)


def positions(data: bytes) -> list[int]:
    return [int(digits) for digits in re.findall(rb"(?:picture|sound|line) (\d{5})", data)]


def test_golden_excerpts() -> None:
    golden = vector("excerpt_v1")
    for case in golden["excerpts"]:
        file = bytes.fromhex(case["file"])
        handover = read_excerpt(memoryview(file)).records.handover
        assert open_with_passphrase(handover, golden["passphrase"].encode()).hex() == golden["secret"]
        assert outcome(file) == case["spans"]
        for chunk, disclosure in disclosures(file).items():
            ranges = [[part.start, part.stop] for part in disclosure.ranges]
            assert {"ranges": ranges, "siblings": disclosure.siblings.hex()} == case["disclosures"][chunk.name]


def test_excerpt_equals_its_preview_and_plays_with_the_headers_in_force() -> None:
    recorded, made = session(), session().made
    excerpt = opened(sample().file)
    preview = preview_content(
        made.opening, made.manifest, made.chunks, sample().ranges, keys(made.terms), recorded.plaintext
    )
    assert (excerpt.length_ms, excerpt.not_proven) == (60_000, (NO_WITHHELD_PARTS,))
    for stream in Stream:
        assert excerpt.spans(stream) == preview.spans(stream) == SPANS
        assert list(excerpt.parts(stream)) == list(preview.parts(stream))
    table = samples.read(excerpt.parts(VIDEO), {})
    assert [frame_size(segment.entry)[0] for segment in table.epochs] == [64, 128]
    for number, offset in enumerate(table.offsets):
        assert excerpt.piece(VIDEO, offset, 13) == b"picture %05d" % table.time_of(number)


def test_no_withheld_content_or_decryption_key_leaves() -> None:
    leaving = sample().file + b"".join(map(pack, disclosures(sample().file).values()))
    assert set(positions(leaving)) == {at for span in SPANS for at in range(*span, 1000)}
    assert not positions(sample().file)
    session_keys = keys(session().made.terms)
    assert session_keys.secret not in leaving
    for chunk in session().made.chunks:
        key = session_keys.chunk(chunk.stream, chunk.index)
        assert key.key not in leaving
        assert (key.commitment in leaving) == (chunk in disclosures(sample().file))


def test_each_export_has_a_fresh_secret_and_reads_only_its_chunks() -> None:
    recorded = session()
    secrets, names = [], []

    def plaintext(chunk):
        names.append(chunk.name)
        return recorded.plaintext(chunk)

    def recipients(secret):
        secrets.append(secret)
        return read_excerpt(memoryview(sample().file)).records.handover.recipients

    ranges = {VIDEO: [recorded.between(VIDEO, 30_000, 40_000)]}
    arguments = archived(recorded.made.records()), ranges, keys(recorded.made.terms), plaintext, recipients
    first, second = (read_excerpt(memoryview(b"".join(write_excerpt(*arguments)))) for _ in range(2))
    assert names == ["video/1"] * 2
    assert open_excerpt(first, secrets[0]).spans(VIDEO) == ((30_000, 40_000),)
    with pytest.raises(MalformedError, match="does not open"):
        open_excerpt(second, secrets[0])


@pytest.mark.parametrize("is_padded", [True, False])
def test_altered_excerpts_are_refused_or_state_their_own_times(is_padded: bool) -> None:
    original, rng = sample(is_padded=is_padded), random.Random(1)
    accepted = 0
    for _ in range(50):
        kind, file = altered(original, rng)
        if outcome(file) is None:
            continue
        assert kind == "recut"
        accepted += 1
        excerpt = opened(file)
        for stream in Stream:
            shown = positions(b"".join(excerpt.parts(stream)))
            for at in positions(original.recorded.whole(stream)):
                if at in shown:
                    assert any(first <= at <= last for first, last in excerpt.spans(stream))
                else:
                    assert not any(first <= at < last for first, last in excerpt.spans(stream))
    assert accepted


def test_edges_count_only_as_far_as_they_are_proved() -> None:
    recorded = session()
    start, stop = recorded.between(VIDEO, 10_000, 20_000)
    assert opened(recorded.export({VIDEO: [(start, recorded.frame_offset(15_000))]})).spans(VIDEO) == (
        (10_000, 14_000),
    )
    header = 0, len(HEADERS[0])
    first_line, last_line = recorded.between(AUDIT, 10_000, 20_000)
    for ranges, reason in (
        ({VIDEO: [header, (recorded.frame_offset(10_000), stop)]}, "does not start at a cut point"),
        ({VIDEO: [header, (recorded.frame_offset(11_000), stop)]}, "keyframe"),
        ({VIDEO: [(recorded.frame_offset(10_000), stop)]}, "no segment header"),
        ({VIDEO: [(start, stop - 1)]}, "whole fragments"),
        ({VIDEO: [(start, recorded.frame_offset(15_000) + 100)]}, "whole fragments"),
        ({VIDEO: [header]}, "no picture"),
        ({VIDEO: [(start, stop)], AUDIT: [(first_line + 1, last_line)]}, "audit trail"),
        ({VIDEO: [(start, stop)], AUDIT: [(first_line, last_line - 1)]}, "audit trail"),
    ):
        with pytest.raises(MalformedError, match=reason):
            opened(recorded.export(ranges))


def test_cut_points_inside_a_frame_are_refused() -> None:
    start, stop = session().between(VIDEO, 10_000, 20_000)
    picture = session().whole(VIDEO)[len(HEADERS[0]) + 108 : stop]
    nested = record_fragments("nested", {VIDEO: [(0, HEADERS[0] + boxes.frame(1, 0, picture, key=True))]}, 1000)
    assert nested.whole(VIDEO)[start:stop] == session().whole(VIDEO)[start:stop]
    with pytest.raises(MalformedError, match="does not start at a cut point"):
        opened(nested.export({VIDEO: [(0, len(HEADERS[0])), (start, stop)]}))


def test_part_of_a_start_box_supplies_no_header() -> None:
    header = boxes.segment_header([b"\x67\x42\0\x1e\1", b"\x68\xce"], 64, 48)
    first, second = (boxes.frame(1, at, b"", key=True) for at in (0, 500))
    recorded = record_fragments("half", {VIDEO: [(0, header + first), (500, second)]}, 1000)
    start, frame = recorded.marks(VIDEO, Edge.START)[0].offset, recorded.frame_offset(500)
    half = (40 + len(header)) // 2  # the truncated copy and the range add up to the size of a header
    with pytest.raises(MalformedError, match="whole fragments"):
        opened(recorded.export({VIDEO: [(start, start + half), (frame, frame + len(second))]}))


def test_runs_that_go_back_in_time_are_refused() -> None:
    frames = [HEADERS[0] + boxes.frame(1, at, b"", key=True) for at in (0, 900, 0, 500)]
    recorded = record_fragments("backwards", {VIDEO: list(enumerate(frames))}, 1000, is_padded=False)
    size = len(frames[0])
    with pytest.raises(MalformedError, match="order of their times"):
        opened(recorded.export({VIDEO: [(size, 2 * size), (3 * size, 4 * size)]}))


def test_box_with_a_long_size_is_refused() -> None:
    data = HEADERS[0] + boxes.frame(1, 0, b"", key=True) + b"\0\0\0\1free" + (16).to_bytes(8)
    recorded = record_fragments("long size", {VIDEO: [(0, data)]}, 1000, is_padded=False)
    with pytest.raises(MalformedError, match="whole fragments"):
        opened(recorded.export({VIDEO: [(0, len(data))]}))


def test_weaker_proofs_are_named() -> None:
    assert NO_CUT_POINTS in opened(sample(is_padded=False).file).not_proven
    recorded = session()
    ranges = {VIDEO: [(recorded.marks(VIDEO, Edge.START)[-1].offset, len(recorded.whole(VIDEO)))]}
    assert opened(recorded.export(ranges)).spans(VIDEO) == ((50_000, 60_000),)
    made = retold(recorded.made, closer=Closer.IDENTITY, complete=False, ended=recorded.made.manifest.ended + 99_000)
    excerpt = opened(replace(recorded, made=made).export(ranges))
    assert excerpt.spans(VIDEO) == ((50_000, 59_000),)
    assert CLOSED_LATER in excerpt.not_proven


@pytest.mark.parametrize("shorter", [0, 1])
def test_exporter_cannot_choose_among_tails_that_disagree(shorter: int) -> None:
    made = session().made
    chunk, true = next(iter(disclosures(sample().file).items()))
    plain = session().plaintext(chunk).replace(b"picture", b"forgery")[: chunk.plain - shorter]
    tail = Tail(VIDEO, 0, len(plain), blake3(plain, key=true.key).digest())
    recorded = replace(
        session(), made=retold(made, heads=[*made.heads, replace(made.heads[-1], leaves=(), tails=(tail,))])
    )
    edges = recorded.between(VIDEO, 10_000, 20_000)
    honest = replace(sample(), recorded=recorded, file=recorded.export({VIDEO: [edges]}))
    assert outcome(honest.file)
    with pytest.raises(MalformedError, match="does not match a head"):
        opened(resealed(honest, {chunk: disclose(true.key, plain, tail, [ByteRange(*edges)])}))


def test_writer_refuses_unsigned_bytes_and_too_many_ranges() -> None:
    made = session().made
    unsigned = replace(
        session(), made=retold(made, heads=[replace(head, tails=head.tails[::2]) for head in made.heads])
    )
    with pytest.raises(MalformedError, match="no signed head"):
        unsigned.export(sample().ranges)
    with pytest.raises(MalformedError, match=f"{RANGES_MAX} at most"):
        session().export({VIDEO: [(2 * number, 2 * number + 1) for number in range(RANGES_MAX + 1)]})


def test_memory_does_not_grow_with_the_excerpt() -> None:
    picture = random.Random(0).randbytes(200_000)
    frames = [(at, HEADERS[0] + boxes.frame(1, at, picture, key=True)) for at in range(60)]
    recorded = record_fragments("long", {VIDEO: frames}, 1, is_padded=False)
    ranges = {VIDEO: [(0, len(recorded.whole(VIDEO)))]}
    file = recorded.export(ranges)
    bundle = archived(recorded.made.records())
    tracemalloc.start()
    try:
        written = sum(
            map(len, write_excerpt(bundle, ranges, keys(recorded.made.terms), recorded.plaintext, lambda _: ()))
        )
        played = sum(map(len, opened(file).parts(VIDEO)))
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < min(written, played) / 4


def test_repacked_excerpt_is_restored() -> None:
    packed = zipped(sorted(files_of(sample().file).items()))
    assert unpack_bundle(memoryview(packed)).data == sample().file


def test_excerpt_and_bundle_never_pass_for_each_other() -> None:
    assert [fault.reason for fault in verify_bundle(memoryview(sample().file)).faults] == [ONLY_EXCERPT]
    disguised = files_of(sample().file) | {VERSION_NAME: layout([])}
    del disguised[HANDOVER]
    assert not verify_bundle(memoryview(archived(disguised))).valid
    whole = archived(session().made.parts())
    assert is_excerpt(memoryview(sample().file))
    assert not is_excerpt(memoryview(whole))
    assert outcome(whole) is None


@pytest.mark.parametrize(
    "release",
    [
        pytest.param("7bd35fb", marks=pytest.mark.component),
        *(pytest.param(release, marks=pytest.mark.long) for release in ("b870cf2", "c0da4dcd", "38064ca7")),
    ],
)
def test_released_verifiers_refuse_an_excerpt(release: str, tmp_path: Path) -> None:
    folder = tmp_path / "program"
    program = unpack_program(folder) if release == "7bd35fb" else check_out_program(release, folder)
    recorded = record_fragments("silent", {VIDEO: [(0, HEADERS[0] + boxes.frame(1, 0, b"picture", key=True))]}, 1000)
    excerpt = recorded.export({VIDEO: [(0, len(recorded.whole(VIDEO)))]})
    assert outcome(excerpt)
    for file, status in ((archived(recorded.made.records()), 0), (excerpt, 1)):
        (tmp_path / "file.tar").write_bytes(file)
        command = [*program, "--home", "home", "verify", "file.tar"]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
        assert done.returncode == status, done.stdout + done.stderr
        assert "Traceback" not in done.stderr
