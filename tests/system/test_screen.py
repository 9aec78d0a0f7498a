"""Compare recorded video with the contents of real X servers."""

import os
import re
import shutil
import signal
import struct
from contextlib import closing
from itertools import pairwise
from pathlib import Path

import pytest

from consensus.ids import Millis
from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from pipeline.sources.capture import CaptureView, probe, screen_size
from pipeline.sources.testcard import read_clock
from pipeline.sources.x11.display import NoDisplayError, open_display
from pipeline.stream import Fragment
from pipeline.video.fmp4 import segment_offsets
from tests.reservations import free_display
from tests.system.cards import card
from tests.system.screens import (
    CORNER,
    MODE,
    SCREEN,
    CapturedStream,
    capture_during,
    decoded,
    near,
    paint_async,
    pixel,
    resizable,
    xrandr,
)
from tests.system.waiting import within
from tests.system.windows import window_manager

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("screen_tools")]


def times(fragments: list[Fragment], film: CapturedStream) -> list[Millis]:
    """Return each frame's timestamp, read from its `tfdt` box."""
    times = [struct.unpack_from(">Q", one.data, one.data.index(b"tfdt") + 8)[0] for one in fragments]
    return [Millis(film.since + ms) for ms in times]


def check_timestamps(drawn: list[int], stamped: list[int], film: CapturedStream) -> None:
    """Assert that each frame is stamped after its clock was drawn and before now, and that there is no constant offset.

    A busy machine can delay any one frame, so only the smallest lag has an upper bound.
    """
    lags = [stamp - clock for clock, stamp in zip(drawn, stamped, strict=True)]
    assert -30 <= min(lags) <= 2_000, lags
    assert stamped[-1] <= film.now()


async def test_frame_timestamps_match_on_screen_clock() -> None:
    async with virtual_display(*SCREEN) as display, card(display):
        film = await capture_during(display, lambda film: film.pictures(25))
    (reel,) = film.epochs()
    width, height, pictures = decoded(reel, "gray")
    assert (width, height) == SCREEN
    shown = [read_clock(picture, width, height) for picture in pictures]
    at = times(reel, film)
    assert at == [fragment.first for fragment in reel]
    assert all(earlier < later for earlier, later in pairwise(at))
    assert None not in shown
    check_timestamps(shown, at, film)
    assert shown == sorted(shown)


async def test_idle_screen_produces_only_tiny_frames() -> None:
    async with virtual_display(*SCREEN) as display:
        film = await capture_during(display, lambda film: film.pictures(5))
    assert [len(fragment.data) < 400 for fragment in film.fragments[1:]] == [True] * (len(film.fragments) - 1)


async def test_keyframe_is_sent_on_request() -> None:
    async def act(film: CapturedStream) -> None:
        await film.pictures(2)
        film.steering.keyframe()
        await film.pictures(3)

    async with virtual_display(*SCREEN) as display:
        film = await capture_during(display, act)
    keys = [fragment.data[fragment.data.index(b"trun") + 24] == 2 for fragment in film.fragments]
    assert keys[0]
    assert keys[1:].count(True) == 1
    assert len(film.epochs()) == 1


async def test_killed_capture_leaves_gap_and_starts_new_segment() -> None:
    async def act(film: CapturedStream) -> None:
        await film.pictures(5)
        os.kill(film.pids[0], signal.SIGKILL)
        await film.until(lambda: bool(film.gaps))
        await film.pictures(5)

    async with virtual_display(*SCREEN) as display, card(display):
        film = await capture_during(display, act)
    (gap,) = film.gaps
    before, after = film.epochs()
    assert gap.reason == "the process that sees the screen was killed by SIGKILL"
    assert (gap.first, gap.last) == (before[-1].last, after[0].first)
    for reel in (before, after):
        width, height, pictures = decoded(reel, "gray")
        for picture, at in zip(pictures[1:], times(reel, film)[1:], strict=True):
            shown = read_clock(picture, width, height)
            assert shown is None or -30 <= at - shown <= 2_000


async def test_resized_screen_is_recorded_in_full_at_each_size() -> None:
    sizes = {"800x600": (200, 30, 30), "1280x720": (30, 160, 30), "1001x701": (30, 30, 200)}

    async def act(film: CapturedStream) -> None:
        await xrandr(display, "--newmode", "1001x701", "60", *MODE)
        await xrandr(display, "--addmode", "VNC-0", "1001x701")
        for number, (mode, colour) in enumerate(sizes.items(), 2):
            await xrandr(display, "--output", "VNC-0", "--mode", mode)
            await film.until(lambda number=number: len(film.epochs()) == number)  # type: ignore[misc]
            await paint_async(display, colour)
            await film.pictures(3)

    async with resizable("640x480") as display:
        film = await capture_during(display, act)
    assert film.gaps == []
    assert list(segment_offsets(fragment.data for fragment in film.fragments)) != []
    first, *reels = film.epochs()
    assert decoded(first)[:2] == (640, 480)
    for reel, (mode, colour) in zip(reels, sizes.items(), strict=True):
        wide, high = map(int, mode.split("x"))
        width, height, pictures = decoded(reel)
        assert (width, height) == (wide + wide % 2, high + high % 2)  # H.264 requires even dimensions
        assert near(pixel(pictures[-1], width, 5, 5), colour)
        assert near(pixel(pictures[-1], width, wide - CORNER // 2, high - CORNER // 2), (255, 255, 255))


async def test_x_server_restart_with_new_size_leaves_one_gap() -> None:
    async def act(film: CapturedStream) -> None:
        await film.pictures(2)
        await first.__aexit__(None, None, None)
        await film.until(lambda: bool(film.missing))
        async with resizable("800x600", display):
            await film.until(lambda: len(film.epochs()) == 2)
            await film.pictures(2)
            last.append(film.now())
            # Later gaps are caused by the test's teardown.
            film.gaps_then = len(film.gaps)  # type: ignore[attr-defined]

    last: list[Millis] = []
    first = resizable("640x480", f":{free_display()}")
    display = await first.__aenter__()
    film = await capture_during(display, act)
    gap, *_ = film.gaps
    before, after, *_ = film.epochs()
    assert film.gaps_then == 1  # type: ignore[attr-defined]
    assert (gap.reason, gap.detail) == ("the display has gone", f"the X server of {display} has gone")
    assert (gap.first, gap.last) == (before[-1].last, after[0].first)
    assert (decoded(before)[:2], decoded(after)[:2]) == ((640, 480), (800, 600))


@pytest.mark.parametrize(
    ("screen", "why"),
    [
        ("1280x720x30", "has colours of 30 bits, .* start its X server with 24"),
        ("640x480x8", "has colours of 8 bits, .* start its X server with 24"),
        ("1x1x24", "shows 1×1 pixels, which is no picture: connect a screen"),
    ],
)
async def test_unusable_screen_is_rejected_with_fix(screen: str, why: str) -> None:
    async with virtual_display(1, 1, options=["-screen", "0", screen]) as display:
        with pytest.raises(NoDisplayError, match=why):
            await screen_size(display)


async def test_colours_follow_bt709() -> None:
    """The expected values come from the ITU-R BT.709 formula, in limited range."""
    colours = [(255, 0, 0), (0, 255, 0), (0, 0, 255), (255, 255, 255), (12, 120, 200), (128, 128, 128)]

    async def act(film: CapturedStream) -> None:
        for colour in colours:
            await paint_async(display, colour)
            await film.pictures(2)
        film.steering.keyframe()
        await film.pictures(1)

    async with virtual_display(*SCREEN) as display:
        film = await capture_during(display, act)
    width, height, pictures = decoded(film.fragments, "yuv420p")
    offsets = width * height // 4, width * height + width * height // 8, width * height * 5 // 4 + 99
    actual = [tuple(picture[offset] for offset in offsets) for picture in pictures]
    for red, green, blue in colours:
        luma = 0.2126 * red + 0.7152 * green + 0.0722 * blue
        wanted = (
            16 + 219 * luma / 255,
            128 + 224 * (blue - luma) / 1.8556 / 255,
            128 + 224 * (red - luma) / 1.5748 / 255,
        )
        assert any(all(abs(a - b) <= 2.5 for a, b in zip(one, wanted, strict=True)) for one in actual), (
            f"{wanted} {actual}"
        )


async def test_window_is_recorded_without_overlapping_windows_until_closed() -> None:
    async def listed(count: int) -> str:
        message = ""
        with within(lambda: f"not {count} windows: {message}"):
            while message.count("“") != count + 1:
                with pytest.raises(NoDisplayError) as refused:
                    await screen_size(display, CaptureView(window="nothing"))
                message = str(refused.value)
        return message

    async def act(film: CapturedStream) -> None:
        await film.pictures(3)
        wanted.signal(signal.SIGTERM)
        await film.until(lambda: bool(film.missing))

    async with virtual_display(*SCREEN) as display, window_manager(display):
        window = ["xterm", "-display", display, "-geometry"]
        async with child([*window, "40x10+50+50", "-T", "Accounts 2026", "-bg", "#204080", "-e", "cat"]) as wanted:
            await listed(1)
            async with child([*window, "40x10+80+80", "-T", "Secret", "-bg", "#c02020", "-e", "cat"]):
                assert re.search(
                    r"no window is called “nothing” on :\d+; available: 0x.* “Accounts 2026”, 0x.* “Secret”",
                    await listed(2),
                )
                film = await capture_during(display, act, window="accounts")
    assert film.missing[0] == "the window “accounts” was closed"
    width, height, pictures = decoded(film.epochs()[0])
    assert width < SCREEN[0]
    assert near(pixel(pictures[2], width, width - 30, height - 10), (0x20, 0x40, 0x80))


async def test_servers_with_different_extension_opcodes_work_together() -> None:
    # Without an early extension, the later ones get different numbers.
    async with resizable("640x360") as one, resizable("640x360", options=("-extension", "MIT-SHM")) as other:
        for names in ((one, other), (other, one)):
            with closing(open_display(names[0])) as first, closing(open_display(names[1])) as second:
                numbers = [
                    [fragments.query_extension(name).major_opcode for name in ("XFIXES", "RANDR")]
                    for fragments in (first, second)
                ]
                assert numbers[0] != numbers[1]
                assert first.xfixes_query_version().major_version >= 4
                assert second.xfixes_query_version().major_version >= 4


async def test_monitor_is_chosen_by_name_or_number_and_error_lists_choices() -> None:
    async with resizable("1280x720") as display:
        await xrandr(display, "--setmonitor", "left", "500/100x720/100+0+0", "none")
        await xrandr(display, "--setmonitor", "right", "780/100x720/100+500+0", "none")
        assert await screen_size(display, CaptureView(monitor="right")) == (780, 720)
        assert await screen_size(display, CaptureView(monitor="1")) == (500, 720)
        with pytest.raises(
            NoDisplayError, match=r"has no monitor “TV”; available: 1 left \(500×720\), 2 right \(780×720\)"
        ):
            await screen_size(display, CaptureView(monitor="TV"))
        film = await capture_during(display, lambda film: film.pictures(2), monitor="right")
    assert decoded(film.fragments)[:2] == (780, 720)


async def test_ffmpeg_only_encoder_runs_through_ffmpeg_process(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """No test machine has VA-API, so its command runs with libx264 substituted and is otherwise unchanged."""
    ffmpeg = tmp_path / "ffmpeg"
    ffmpeg.write_text(
        '#!/bin/bash\nset -- "${@/h264_vaapi/libx264}"; set -- "${@/,hwupload/}"\n'
        'set -- "${@/-vaapi_device/-filter_threads}"; set -- "${@/*renderD128/1}"\n'
        f'exec {shutil.which("ffmpeg")} "${{@:1:$#-1}}" -tune zerolatency "${{@: -1}}"\n'
    )
    ffmpeg.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")
    encoder = await probe(["h264_vaapi"])
    async with virtual_display(*SCREEN) as display, card(display):
        film = await capture_during(display, lambda film: film.pictures(20), encoder=encoder)
    (reel,) = film.epochs()
    width, height, pictures = decoded(reel, "gray")
    shown = [read_clock(picture, width, height) for picture in pictures]
    assert None not in shown
    check_timestamps(shown, times(reel, film), film)
