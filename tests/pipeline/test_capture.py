"""Supervision of the screen capture process, using small fake programs. tests/system covers the real one."""

import itertools
import os
import shlex
import sys
from collections.abc import Callable
from functools import partial
from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from consensus.ids import Millis
from pipeline.child import GRACE_S
from pipeline.proofs.wording import NO_ANSWER, NO_SCREEN, WINDOW_CLOSED
from pipeline.sources.capture import (
    LAST_MS,
    START_MS,
    CaptureControl,
    CaptureLostError,
    CaptureView,
    Limits,
    NoEncoderError,
    _read,
    capture,
    probe,
    screen_size,
)
from pipeline.sources.encoding.encoders import ENCODERS
from pipeline.sources.x11.display import NoDisplayError
from pipeline.stream import Fragment, Gap, Piece
from pipeline.video.boxes import frame

pytestmark = pytest.mark.component

LIMIT_S = 20
PYTHON = sys.executable

PROLOGUE = """
import os, signal, sys, time
from pipeline.sources.messages import Flag, MessageKind, ScreenMessage
place = {place!r}
run = len(os.listdir(place))
open(os.path.join(place, str(run)), "w").close()
wishes = int(sys.argv[sys.argv.index("--wishes") + 1]) if "--wishes" in sys.argv else -1
began = time.clock_gettime_ns(time.CLOCK_BOOTTIME) // 1_000_000
def out(*parts):
    os.write(1, b"".join(part if isinstance(part, bytes) else part.pack() for part in parts))
head = ScreenMessage(MessageKind.EPOCH, began, b"head%d" % run)
def picture(n, flags=Flag.CHANGED):
    return ScreenMessage(MessageKind.PICTURE, began + n, b"picture%d" % n, flags)
def lost(reason):
    return ScreenMessage(MessageKind.LOST, began, reason.encode())
def until_stopped():
    while os.read(wishes, 1): pass
"""

Fake = Callable[[str], None]

GONE = 1 << 30
"""The ID of no process."""


@pytest.fixture
def fake(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Fake:
    """A function that installs a short script in place of the capture process."""
    runs, program, body = tmp_path / "runs", tmp_path / "python", tmp_path / "fake.py"
    runs.mkdir()
    monkeypatch.setattr(sys, "executable", str(program))

    def install(script: str) -> None:
        body.write_text(f"{PROLOGUE.format(place=str(runs))}\n{script}\n")
        program.write_text(f'#!/bin/sh\nexec {shlex.join([PYTHON, str(body)])} "$@"\n')
        program.chmod(0o755)

    return install


async def record(enough: int, limits: Limits | None = None, **options: object) -> list[Piece]:
    """Capture until `enough` fragments have arrived, and return all pieces. The clock advances on each reading."""
    send, receive = trio.open_memory_channel[Piece](0)
    stop, ticks, pieces = trio.Event(), itertools.count(1), list[Piece]()

    async def run() -> None:
        async with send:
            await capture(
                send,
                display=":none",
                encoder=ENCODERS[0],
                stop=stop,
                limits=limits,
                **{"now": lambda: Millis(100 * next(ticks)), **options},  # type: ignore[arg-type]
            )

    with trio.fail_after(LIMIT_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run)
            async for piece in receive:
                pieces.append(piece)
                if sum(isinstance(piece, Fragment) for piece in pieces) == enough:
                    stop.set()
    return pieces


def summarise(pieces: list[Piece]) -> list[bytes | str]:
    """Summarise the pieces: the segment header and frame data of each fragment, and the reason of each gap."""
    return [
        piece.data[: piece.data.find(b"\0\0\0\x64moof")] + piece.data.rpartition(b"mdat")[2]
        if isinstance(piece, Fragment)
        else piece.reason
        for piece in pieces
    ]


KILLED = "the process that sees the screen was killed by SIGKILL"


async def test_crash_produces_gap_before_next_segment(fake: Fake) -> None:
    fake("""
out(head, picture(1)); out(picture(2), picture(3).pack()[:11])
if run == 0:
    os.kill(os.getpid(), signal.SIGKILL)
until_stopped()
""")
    pieces = await record(4)
    assert summarise(pieces)[:5] == [b"head0picture1", b"picture2", KILLED, b"head1picture1", b"picture2"]
    gap = pieces[2]
    assert isinstance(gap, Gap)
    assert (gap.first, gap.last) == (pieces[1].last, pieces[3].first)
    assert gap.first < gap.last


async def test_times_are_relative_to_opening_and_monotonic(fake: Fake) -> None:
    fake("""
out(head, picture(0), picture(-60_000), picture(-50_000, Flag.KEY))
if run == 0:
    sys.exit(3)
until_stopped(); out(picture(0, Flag.LAST))
""")
    pieces = await record(6, since=Millis(50))
    fragments = [piece for piece in pieces if isinstance(piece, Fragment)]
    assert all(earlier.last < later.first for earlier, later in pairwise(fragments))
    numbers = [1, 2, 3, 1, 2, 3, 4]
    for number, fragment, n in zip(numbers, fragments, [0, -60_000, -50_000, 0, -60_000, -50_000, 0], strict=True):
        key, lasts = n == -50_000, LAST_MS if number == 4 else 500
        expected = frame(number, fragment.first - 50, b"picture%d" % n, key=key, lasts=lasts)
        assert fragment.data.endswith(expected)


async def test_late_first_frame_leaves_a_gap(fake: Fake) -> None:
    fake("""
out(head, picture(0), picture(0))
until_stopped()
""")
    clock = iter([0, 0, *range(2 * START_MS, 9_999)])
    pieces = await record(2, now=lambda: Millis(next(clock)))
    late = pieces[1]
    assert isinstance(late, Fragment)
    assert late.first > START_MS
    assert pieces[0] == Gap(Millis(0), late.first, "the process that sees the screen was still starting")
    assert [type(piece) for piece in pieces[1:]] == [Fragment, Fragment]


async def test_frames_flushed_after_stop_are_delivered(fake: Fake) -> None:
    fake("out(head, picture(1)); until_stopped(); out(picture(2)); out(picture(3))")
    assert summarise(await record(1)) == [b"head0picture1", b"picture2", b"picture3"]


async def test_process_ignoring_stop_is_killed_and_gap_is_reported(fake: Fake) -> None:
    fake("out(head, picture(1), picture(2).pack()[:9]); signal.pause()")
    assert summarise(await record(1)) == [b"head0picture1", NO_ANSWER(round(1000 * GRACE_S))]


async def test_silent_process_is_restarted(fake: Fake) -> None:
    fake("""
out(head, picture(1))
if run == 0:
    signal.pause()
until_stopped()
""")
    pieces = await record(2, Limits(silent_s=3, failing_s=0.1))  # as after a suspend: a long time, but one failure
    silent = "neither the X server nor the encoder answered for 3 s"
    assert summarise(pieces) == [b"head0picture1", silent, b"head1picture1"]


async def test_open_gap_keeps_its_reason_if_the_process_is_slow_to_stop(fake: Fake) -> None:
    fake("out(head, picture(1), lost('its server has gone')); signal.pause()")
    assert summarise(await record(1)) == [b"head0picture1", NO_SCREEN]


async def test_display_that_hangs_for_longer_than_a_process_may_fail_is_one_gap(fake: Fake) -> None:
    fake("""
if run != 1:
    out(head, picture(1))
if run < 2:
    signal.pause()
until_stopped()
""")
    pieces = await record(2, Limits(silent_s=3, failing_s=0.1, starting_s=0))
    assert [type(piece) for piece in pieces] == [Fragment, Gap, Fragment]


@pytest.mark.parametrize(("start_s", "is_replaced"), [(12, False), (16, True)])
async def test_process_that_starts_slowly_is_not_replaced_by_another_slow_one(autojump_clock, start_s, is_replaced):
    async def start(_most):
        await trio.sleep(start_s)
        return b""

    output, outlet = SimpleNamespace(receive_some=start), SimpleNamespace(sent=1, away=True)
    assert bool(await _read(GONE, output, None, outlet, Limits(), 0)) == is_replaced


async def test_halted_recorder_does_not_blame_the_display(autojump_clock) -> None:
    async def halt(_most):
        autojump_clock.jump(30)
        await trio.sleep_forever()

    output, outlet = SimpleNamespace(receive_some=halt), SimpleNamespace(sent=1, away=False)
    assert await _read(GONE, output, None, outlet, Limits(), 0) == "the recorder itself was held up"


async def test_malformed_output_restarts_process(fake: Fake) -> None:
    fake("""
out(head, picture(1))
if run == 0:
    out(bytes(16)); signal.pause()
until_stopped()
""")
    nonsense = "the process that sees the screen sent an invalid message"
    assert summarise(await record(2)) == [b"head0picture1", nonsense, b"head1picture1"]


async def test_consecutive_failures_form_one_gap_with_last_error(fake: Fake) -> None:
    fake("""
if run in (1, 2):
    sys.exit("trouble number %d" % run)
out(head, picture(1))
if run == 0:
    sys.exit(0)
until_stopped()
""")
    assert summarise(await record(2)) == [
        b"head0picture1",
        "the process that sees the screen ended with status 1",
        b"head3picture1",
    ]


async def test_persistent_failure_reports_gap_and_ends_capture(fake: Fake) -> None:
    fake("sys.exit('no codec')")
    send, receive = trio.open_memory_channel[Piece](10)
    now, stop = (lambda: Millis(0)), trio.Event()
    start = partial(capture, send, display=":7", encoder=ENCODERS[0], now=now, stop=stop, limits=Limits(failing_s=0.3))
    with trio.fail_after(LIMIT_S), pytest.raises(CaptureLostError, match=r"picture of :7 .* status 1: no codec"):
        await start()
    gap = receive.receive_nowait()
    assert isinstance(gap, Gap)
    assert receive.statistics().current_buffer_used == 0


async def test_temporary_display_loss_leaves_one_gap(fake: Fake) -> None:
    """The display is given more time than a failing capture process."""
    fake("""
out(head, picture(1))
for n in range(10):
    out(lost("its server has gone")); time.sleep(0.05)
out(head, picture(2)); until_stopped()
""")
    missing, seen = list[str](), list[bool]()
    view = CaptureView(missing=missing.append, seen=lambda _at, changed: seen.append(changed))
    pieces = await record(2, Limits(failing_s=0.1), view=view)
    assert summarise(pieces) == [b"head0picture1", NO_SCREEN, b"head0picture2"]
    assert missing == ["its server has gone"] * 10
    assert seen == [True, True]


async def test_permanent_display_loss_ends_capture(fake: Fake) -> None:
    fake("""
out(head, picture(1))
while True:
    out(lost("its server has gone")); time.sleep(0.02)
""")
    with pytest.RaisesGroup(pytest.RaisesExc(CaptureLostError, match="its server has gone")):
        await record(2, Limits(away_s=0.2))


async def test_display_missing_at_start_fails_immediately(fake: Fake) -> None:
    fake("out(lost('it belongs to a Wayland session')); until_stopped()")
    with pytest.RaisesGroup(pytest.RaisesExc(NoDisplayError, match="Wayland"), flatten_subgroups=True):
        await record(1)


async def test_display_lost_before_first_encoded_frame_is_awaited(fake: Fake) -> None:
    fake("""
out(ScreenMessage(MessageKind.LOST, 0, b"it did not answer", Flag.SEEN)); time.sleep(0.1)
out(head, picture(1))
until_stopped()
""")
    assert summarise(await record(1)) == [NO_SCREEN, b"head0picture1"]


async def test_stderr_flood_does_not_block_frames(fake: Fake) -> None:
    fake("os.write(2, b'complaint' * 100_000); out(head, picture(1)); until_stopped()")
    assert summarise(await record(1)) == [b"head0picture1"]


async def test_controls_reach_process_and_frame_rate_survives_restart(fake: Fake) -> None:
    fake("""
out(head, picture(1))
if run == 0:
    out(picture(2 + os.read(wishes, 1)[0] + 256 * os.read(wishes, 1)[0]))
    sys.exit(0)
out(picture(2 + os.read(wishes, 1)[0])); until_stopped()
""")
    steering, pictures = CaptureControl(), itertools.count(1)

    def seen(_at: Millis, _changed: bool) -> None:
        if next(pictures) == 1:
            steering.pace(7)
            steering.keyframe()

    ended = "the process that sees the screen ended with status 0"
    pieces = await record(4, view=CaptureView(seen=seen), steering=steering)
    assert summarise(pieces) == [b"head0picture1", b"picture9", ended, b"head1picture1", b"picture9"]
    steering.keyframe()  # not an error without a running process


async def test_cancellation_leaves_no_process_behind(fake: Fake) -> None:
    fake("out(head, picture(1)); signal.pause()")
    send, receive = trio.open_memory_channel[Piece](0)
    pids: list[int] = []
    start = partial(capture, send, display=":7", encoder=ENCODERS[0], now=lambda: Millis(0), stop=trio.Event())
    with trio.fail_after(LIMIT_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partial(start, on_start=pids.append))
            await receive.receive()
            nursery.cancel_scope.cancel()
    with pytest.raises(ProcessLookupError):
        os.kill(pids[0], 0)


async def test_probe_picks_first_working_encoder_unless_one_is_forced(fake: Fake) -> None:
    fake("""
if "h264_vaapi" not in sys.argv:
    sys.exit("noise\\nno such device\\n")
""")
    assert (await probe()).name == "h264_vaapi"
    with pytest.raises(NoEncoderError, match="h264_nvenc: no such device"):
        await probe(["h264_nvenc"])
    with pytest.raises(NoEncoderError, match="unknown encoder 'divx': choose one of libx264"):
        await probe(["divx"])


async def test_unsupported_screen_fails_with_the_process_error(fake: Fake) -> None:
    fake("sys.exit(':7 has colours of 30 bits') if '--monitor=' in sys.argv else print('[640, 480]')")
    assert await screen_size(":7") == (640, 480)
    with pytest.raises(NoDisplayError, match=r"^:7 has colours of 30 bits$"):
        await screen_size(":7", CaptureView())


async def test_a_missing_setpriv_names_its_package(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(NoEncoderError, match="setpriv is not installed: apt-get install util-linux"):
        await probe()


async def test_only_fixed_wording_of_the_screen_process_becomes_a_reason(fake: Fake) -> None:
    fake("""
def loses(*parts, **detail):
    return ScreenMessage(MessageKind.LOST, began, *parts, **detail)
out(head, picture(1), lost("the window “Salaries” was closed"))  # as version 0.5.0 does
out(head, picture(2), loses(b"the recorded window was closed", detail=b"Salaries"))
out(head, picture(3), loses(b"Salaries", Flag.PUBLIC))
out(head, picture(4)); until_stopped()
""")
    gaps = [(piece.reason, piece.detail) for piece in await record(4) if isinstance(piece, Gap)]
    assert gaps == [(NO_SCREEN, "the window “Salaries” was closed"), (WINDOW_CLOSED, "Salaries"), (NO_SCREEN, "")]
