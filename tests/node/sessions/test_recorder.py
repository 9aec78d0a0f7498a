"""A session being recorded: its incident notes and metrics."""

import json
import time
from functools import partial
from pathlib import Path

import trio
import trio.testing

from node.sessions.recording.recorder import NOTES_MAX, Recorder, RecordingInput
from pipeline.clock import ClockSet, SessionClock
from pipeline.proofs.bundle import verify
from pipeline.proofs.wording import BYTES, LOCKED, PAUSED
from pipeline.stream import Fragment, Piece, Stream
from tests.pipeline.sessions import STARTED, Disk, gap, inline, script, terms


async def test_wall_clock_change_is_noted_and_does_not_shift_session_time(
    autojump_clock: trio.testing.MockClock, tmp_path: Path
) -> None:
    ahead = [0.0]

    def read(clock: int) -> int:
        return round((trio.current_time() + (STARTED / 1000 + ahead[0] if clock == time.CLOCK_REALTIME else 0)) * 1e9)

    recorder, disk = Recorder(SessionClock(read)), Disk(tmp_path)
    begun = list[int]()

    async def source(send: trio.MemorySendChannel[Piece]) -> None:
        await trio.sleep(0.5)  # between two clock checks
        for number in range(40):
            at = recorder.now()
            await send.send(Fragment(b"%3d" % number, at, at))
            await trio.sleep(1)
            if number in {10, 20}:
                ahead[0] += 3_600 if number == 10 else -5

    with inline():
        record = partial(
            recorder.record,
            terms(streams=(Stream.VIDEO,)),
            disk.storage,
            RecordingInput("bytes", {Stream.VIDEO: source}),
        )
        manifest = await record(lambda: begun.append(len(disk.steps)))
    assert begun == [1], "it is said to be recorded when its opening is kept"
    assert manifest.complete
    assert manifest.gaps == ()
    assert [(one.at - recorder.figures.started, one.damaging) for one in manifest.incidents] == [
        (12_000, False),
        (22_000, False),
    ]
    assert [one.what for one in manifest.incidents] == [
        "the wall clock was set forward by 3600.0 s; the session's times go on from its opening",
        "the wall clock was set back by 5.0 s; the session's times go on from its opening",
    ]
    assert 40_000 <= manifest.ended - STARTED < 41_000
    assert verify(disk.ledger.evidence(disk.chunks)).valid
    figures = recorder.figures
    assert (figures.sealed, figures.chunks) == (120, 1)


def test_manifest_notes_when_clock_change_list_is_truncated() -> None:
    recorder = Recorder()
    for _ in range(NOTES_MAX + 9):
        recorder._clock_set(ClockSet(STARTED, STARTED, STARTED + 5_000))
    assert len(recorder.notes) == NOTES_MAX + 1
    assert "only the audit trail lists" in recorder.notes[-1].what


async def test_programs_are_not_logged_during_a_pause():
    recorder, lines = Recorder(), []
    recorder._append_audit_line = lines.append

    async def watch(log):
        log("program", name="before")
        recorder.pause()
        log("program", name="during")
        log("gap", source="programs")
        recorder.stop.set()
        await trio.sleep_forever()

    await recorder._log_resources(watch)
    assert [json.loads(line).get("name") for line in lines] == ["before", None]


async def test_pause_of_all_streams_counts_as_one_gap(autojump_clock: trio.testing.MockClock, tmp_path: Path) -> None:
    recorder = Recorder()
    sources = {
        Stream.VIDEO: script(gap(f"{PAUSED}; {LOCKED}"), 5, gap(LOCKED), 5),
        Stream.AUDIT: script(gap(PAUSED), 10),
    }
    with inline():
        manifest = await recorder.record(terms(), Disk(tmp_path).storage, RecordingInput(BYTES, sources))
    assert (len(manifest.gaps), recorder.figures.gaps) == (3, 2)
