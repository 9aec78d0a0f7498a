"""What an excerpt discloses, as found in its decrypted blocks."""

import random
from dataclasses import replace
from functools import cache

import pytest

from node.exits import ErrorId, UnavailableError, UsageError
from node.proofs.excerpt_clock import format_times_of_day
from node.proofs.excerpt_cuts import StreamCuts
from node.proofs.excerpt_plan import ExcerptLimit, plan_excerpt
from node.proofs.excerpt_reading import coverage_of, excerpt_chapters
from node.proofs.excerpt_selection import ExcerptSelection, parse_span, split_spans
from node.sessions.export.coverage import intersect
from node.text.value_parsers import InvalidValueError
from pipeline.excerpts.container import read_excerpt, write_excerpt
from pipeline.excerpts.content import open_excerpt
from pipeline.proofs.handover_record import Recipient
from pipeline.proofs.manifest import Closer
from pipeline.sources.activity.audit_buffer import line
from pipeline.stream import Stream
from tests.node.proofs.long_recordings import FIRST_FRAME_MS, ORIGIN, marker, markers, opened, record_desktop
from tests.pipeline import excerpts
from tests.pipeline.sessions import archived, keys, retold
from tests.seeds import each_seed

pytestmark = pytest.mark.component
SECONDS = 150
SOUND_FRAME_MS = 22


@cache
def random_recording(seed, cut_points=True):
    rng = random.Random(seed)
    pause = rng.randrange(10, SECONDS - 30)
    made = record_desktop(
        seed,
        SECONDS,
        key_s=rng.choice((7, 13, 30)),
        chunk_s=rng.randrange(35, 80),
        resize_s=rng.randrange(10, SECONDS),
        pause_s=(pause, pause + rng.randrange(20)),
        cut_points=cut_points,
    )
    return made if cut_points else without_closing_tails(made, made.chunks)


def without_closing_tails(made, chunks, **manifest):
    closing = {(chunk.stream, chunk.index, chunk.plain) for chunk in chunks}
    heads = [
        replace(head, tails=tuple(tail for tail in head.tails if (tail.stream, tail.index, tail.size) not in closing))
        for head in made.heads
    ]
    return retold(made, heads=heads, ended=made.manifest.ended, **manifest)


def planned(made, include=(), withhold=()):
    return plan_excerpt(opened(made), made.manifest, ExcerptSelection(include, withhold))


def decrypted(made, plan):
    """Export and verify an excerpt. Return every block that its auditor can read, including what no player shows."""
    secret = bytes(range(32))
    recipients = [Recipient(bytes(32), 0, 0, b"", bytes(80))]
    records = archived(made.records())
    file = b"".join(
        write_excerpt(
            records, plan.ranges, keys(made.terms), opened(made).decrypt_chunk, lambda _: recipients, lambda _: secret
        )
    )
    sealed = read_excerpt(memoryview(file))
    assert open_excerpt(sealed, secret).runs == plan.content.runs
    disclosures = [sealed.decrypt(chunk, secret) for chunk in sealed.files]
    readable = file + b"".join(each.key + each.blocks + each.siblings for each in disclosures)
    for key in (made.terms.secret, *(keys(made.terms).chunk(chunk.stream, chunk.index).key for chunk in made.chunks)):
        assert key not in readable
    return readable


def is_within(at, spans):
    return any(start <= at < end for start, end in spans)


def leaks(made, plan, include, withhold):
    """Return the streams of which the export has a secret from outside the chosen times."""
    readable = decrypted(made, plan)
    leaking = set()
    for stream in Stream:
        whole = b"".join(opened(made).plain(stream))
        disclosed = markers(stream, readable)
        inner = [(start + 1, end - 1) for start, end in plan.disclosed[stream]]  # sound times are rounded twice
        assert {at for at in markers(stream, whole) if is_within(at, inner)} <= disclosed
        for start, stop in plan.ranges.get(stream, ()):
            if ExcerptLimit.EDGES in plan.limits and b"moof" not in whole[start:stop]:
                disclosed -= markers(stream, whole[max(0, start - 1023) : stop + 1023])
        reach = (-SOUND_FRAME_MS, 0, 2 * SOUND_FRAME_MS) if stream is Stream.SOUND else (0,)
        times = {max(0, at + offset) for at in disclosed for offset in reach}
        if any(is_within(at, withhold) or (include and not is_within(at, include)) for at in times):
            leaking.add(stream)
    return leaking


def random_spans(rng, count, longest_s):
    step = rng.choice((1, 500, 10_000))  # the coarser ones hit frames and cut points exactly
    starts = [rng.randrange(0, 1000 * SECONDS, step) for _ in range(count)]
    return tuple((start, start + rng.randrange(max(step, 1000), 1000 * longest_s, step)) for start in starts)


@pytest.mark.parametrize("cut_points", [True, False])
@pytest.mark.parametrize("seed", [0, *each_seed(1, 2, pytest.mark.long)])
def test_no_withheld_secret_is_in_the_decrypted_export(seed, cut_points):
    made, rng = random_recording(seed, cut_points), random.Random(seed)
    exported = 0
    for _ in range(16):
        include, withhold = random_spans(rng, rng.randrange(3), 120), random_spans(rng, rng.randrange(4), 25)
        try:
            plan = planned(made, include, withhold)
        except UsageError:
            continue
        except UnavailableError:
            assert not cut_points
            continue
        assert leaks(made, plan, include, withhold) == set(), (include, withhold)
        assert bool(plan.limits) != cut_points
        exported += 1
    assert exported >= 3


def test_frame_larger_than_a_chunk_is_disclosed_whole_or_keeps_its_commitment_keys():
    large = (4_000, 19_500, 29_500, 40_000)
    made = record_desktop(seconds=60, key_s=10, chunk_bytes=(19_000, 20_000), large_frames=large)
    plan = planned(made, withhold=((15_000, 30_000),))
    assert (plan.withheld, plan.limits) == (((10_000, 30_000),), ())
    assert leaks(made, plan, (), plan.withheld) == set()
    readable = decrypted(made, plan)
    for chunk in made.chunks:
        positions = markers(Stream.VIDEO, opened(made).decrypt_chunk(chunk))
        for at in positions.intersection(large):
            assert positions == {at}
            commitment = keys(made.terms).chunk(chunk.stream, chunk.index).commitment
            assert (commitment in readable) != is_within(at, plan.withheld), at


def test_secrets_are_found_if_cuts_round_outwards(monkeypatch):
    inwards = StreamCuts.ranges
    monkeypatch.setattr(StreamCuts, "ranges", lambda cuts, since, until: inwards(cuts, since, until + 15_000))
    made, include = random_recording(0), ((0, 31_000),)
    assert leaks(made, planned(made, include), include, ()) == set(Stream)


def test_every_byte_of_a_new_recording_can_be_proved():
    made = random_recording(0)
    plan = planned(made)
    assert (plan.size, plan.withheld) == (sum(chunk.plain for chunk in made.chunks), ())


def test_only_the_chunks_of_the_span_are_decrypted():
    made, read = record_desktop(seconds=100, key_s=10, chunk_s=20), set()
    recording = replace(opened(made), read=lambda chunk: read.add(chunk) or made.read(chunk))
    plan = plan_excerpt(recording, made.manifest, ExcerptSelection(((48_000, 72_000),)))
    assert any(not chunk.plain for chunk in made.chunks if chunk.stream is not Stream.AUDIT)  # it must not move 0:00
    assert plan.headline.startswith("Excerpt: 0:50 to 1:10 of 1:40")
    assert {chunk.index for chunk in read if chunk.stream is Stream.SOUND} <= {2, 3}
    # The suggestion of a wider span needs the cut point at 1:20, with which the next chunk begins.
    assert {chunk.index for chunk in read if chunk.stream is Stream.VIDEO} == {2, 3, 4}
    assert all(chunk.last >= ORIGIN + 38_000 for chunk in read)  # the trail's cut point before the span


def test_events_that_refer_to_withheld_times_are_left_out():
    def receipt(at, first, digest):
        return at, line("seen", ORIGIN + at, first=FIRST_FRAME_MS + first, last=FIRST_FRAME_MS + at, digest=digest)

    late = 65_000, line("key", ORIGIN + 29_500, w=500, n={"withheld keys": 1})
    events = [receipt(45_000, 29_500, "withheld frames"), receipt(55_000, 30_000, "disclosed frames"), late]
    made = record_desktop(seconds=80, events=events)
    readable = decrypted(made, planned(made, withhold=((0, 30_000),)))
    assert b"disclosed frames" in readable
    assert b"withheld" not in readable


@cache
def shared_desktop():
    """Return a recording with a receipt every five seconds, and a chat line every seven."""
    receipts = [
        (at, line("seen", ORIGIN + at, first=FIRST_FRAME_MS + at - 5000, last=FIRST_FRAME_MS + at - 500))
        for at in range(6_200, 1000 * SECONDS, 5000)
    ]
    chat = [(at, line("chat", ORIGIN + at, text=marker(Stream.AUDIT, at).decode())) for at in range(3, 149_000, 7000)]
    return record_desktop(seconds=SECONDS, events=receipts + chat)


def test_dropped_events_are_counted_and_the_suggested_span_keeps_them():
    made, rng = shared_desktop(), random.Random(0)
    recorded = markers(Stream.AUDIT, b"".join(opened(made).plain(Stream.AUDIT)))

    def kept(plan, span):
        return {at for at in markers(Stream.AUDIT, b"".join(plan.content.parts(Stream.AUDIT))) if is_within(at, [span])}

    outcomes = set()
    for _ in range(14):
        start = rng.randrange(100_000)
        include, withhold = ((start, start + 45_000),), random_spans(rng, rng.randrange(2), 12)
        try:
            plan = planned(made, include, withhold)
        except UsageError:
            continue
        reported = {dropped.span: dropped for dropped in plan.dropped_events}
        for span in plan.requested:
            lost = {at for at in recorded if is_within(at, [span])} - kept(plan, span)
            assert len(lost) == (reported[span].count if span in reported else 0)
        for span, dropped in reported.items():
            outcomes.add("all" if dropped.regained == dropped.count else "some" if dropped.regained else "none")
            assert withhold or dropped.regained == dropped.count
            if dropped.suggestion:
                assert not intersect([parse_span(dropped.suggestion)], withhold)
                wider = planned(made, (*include, parse_span(dropped.suggestion)), withhold)
                assert len(kept(wider, span) - kept(plan, span)) >= dropped.regained
                assert intersect(wider.requested, dropped.added) == dropped.added != ()
    assert {"all", "some"} <= outcomes


@pytest.mark.parametrize("zone", [None, "UTC"])
def test_lost_picture_is_named_with_the_narrowest_span_that_keeps_it(zone):
    def spelled(*span):
        return parse_span(format_times_of_day([span], ORIGIN, zone)) if zone else span

    made, chosen = shared_desktop(), spelled(35_000, 75_000)
    (loss,) = planned(made, (chosen,)).dropped_picture
    assert (loss.count, loss.suggestion.endswith("UTC")) == (loss.regained, bool(zone))
    wider = planned(made, (chosen, parse_span(loss.suggestion)))
    assert (wider.disclosed[Stream.VIDEO], wider.dropped_picture) == (((30_000, 80_000),), ())
    assert intersect(wider.requested, [(29_001, 80_999)]) == wider.requested
    (partly,) = planned(made, (chosen,), (spelled(31_000, 33_000),)).dropped_picture
    assert 0 < partly.regained < partly.count
    assert partly.added[0][0] == partly.span[1]
    assert planned(made, (spelled(28_000, 123_000),)).dropped_picture == ()


def test_suggestions_name_or_avoid_withheld_time():
    (dropped,) = planned(shared_desktop(), withhold=((0, 35_000),)).dropped_events
    assert (dropped.suggestion, dropped.added) == (None, ())
    with pytest.raises(UsageError, match=r"span is 0:30-0:40, but it would disclose 0:31-0:33\.5, which you withhold"):
        planned(shared_desktop(), ((35_000, 38_000),), ((31_000, 33_500),))


@pytest.mark.parametrize(("stream", "name"), [(Stream.AUDIT, "audit trail"), (Stream.SOUND, "sound")])
def test_headline_names_a_stream_that_was_removed_or_shortened(stream, name):
    recorded = excerpts.session()
    whole = {each: [(0, len(recorded.whole(each)))] for each in Stream}
    for ranges, shortfall, withheld in (
        (whole[stream], "", ()),
        ([], f" (no {name})", ((0, 60_000),)),
        ([(0, recorded.between(stream, 0, 40_000)[1])], f" (20 s less {name})", ((40_000, 60_000),)),
    ):
        coverage = coverage_of(excerpts.opened(recorded.export(whole | {stream: ranges})))
        assert coverage.headline == f"Excerpt: 0:00 to 1:00 of 1:00{shortfall}"
        assert (coverage.withheld, coverage.withheld_by_stream) == ((), dict.fromkeys(Stream, ()) | {stream: withheld})


@pytest.mark.parametrize("cut_points", [True, False])
def test_span_that_rounds_to_nothing_names_a_usable_one(cut_points):
    made = random_recording(0, cut_points)
    for start in range(1_100, 1000 * SECONDS, 18_500):
        with pytest.raises(UsageError) as refusal:
            planned(made, ((start, start + 1000),))
        assert refusal.value.error_id is ErrorId.EXCERPT_TOO_SHORT
        assert planned(made, (parse_span("{start}-{end}".format_map(refusal.value.error_values)),)).size


def test_suggested_span_starts_in_the_chosen_second_if_it_can():
    with pytest.raises(UsageError, match="span is 0:30-0:40"):
        planned(record_desktop(seconds=55), ((29_600, 39_600),))


def test_unsigned_end_of_a_crashed_recording_is_left_out():
    made = record_desktop(seconds=55)
    crashed = without_closing_tails(made, made.chunks, closer=Closer.IDENTITY, complete=False, reason="it crashed")
    plan = planned(crashed)
    assert (plan.withheld, plan.limits) == (((20_000, 55_000),), (ExcerptLimit.UNPROVED,))
    assert (plan.unprovable, plan.withheld_by_stream[Stream.VIDEO]) == (((20_000, 55_000),), ())
    assert "NOT PROVABLE: 0:20 to 0:55" in dict(excerpt_chapters(plan.content, Stream.VIDEO)).values()
    shorter = planned(crashed, ((0, 15_000),))
    assert (shorter.unprovable, shorter.withheld_by_stream[Stream.VIDEO]) == (((29_300, 55_000),), ((10_000, 29_300),))
    assert plan.records.notes == ("it crashed",)
    assert leaks(crashed, plan, (), plan.withheld) == set()
    assert planned(crashed, ((0, 15_000),)).limits == ()
    with pytest.raises(UnavailableError, match="no signed hash"):
        planned(retold(made, heads=[replace(head, tails=()) for head in made.heads], ended=made.manifest.ended))


@pytest.mark.parametrize(
    "text", ["0:00-1:30", "0-90s", " start to 1m30s ", "0:00:00 – 1:30.0", "0s..1.5 min", "0:00 bis 1:30"]
)
def test_spellings_of_a_span(text):
    assert parse_span(text) == (0, 90_000)


def test_subtitle_commas_are_decimal_and_other_commas_separate():
    text = "00:01:12,500-00:01:33,250, 00:02:00,000 --> 00:02:05,100,3:00-3:10,200s-300s;0:10-0:20,0-0:05"
    assert [*map(parse_span, split_spans(text))] == [
        *((72_500, 93_250), (120_000, 125_100), (180_000, 190_000)),
        *((200_000, 300_000), (10_000, 20_000), (0, 5_000)),
    ]
    assert parse_span("1:12 bis Ende") == parse_span("1:12-end")


@pytest.mark.parametrize("text", ["", "1:30", "10-12", "6.40-7.10", "2:00-1:00", "1:00-1:00.5", "1:00-", "1:70-2:00"])
def test_mistyped_span_is_refused(text):
    with pytest.raises(InvalidValueError):
        parse_span(text)


@pytest.mark.parametrize("spans", [(1, 2), ((2, 1),), ((-1, 5000),), ((1.5, 3000),), ((78, 105),), "1:00-2:00", None])
def test_malformed_selection_is_refused(spans):
    with pytest.raises(UsageError, match="withhold"):
        ExcerptSelection(withhold=spans)
