"""The messages of the screen capture loop, with a simulated screen and clock and a real encoder."""

import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import pairwise

import av
import pytest

from pipeline.sources import screen
from pipeline.sources.display import NoDisplayError
from pipeline.sources.encoders import ENCODERS
from pipeline.sources.messages import Flag, MessageKind, ScreenMessage
from pipeline.sources.redaction import RedactionRules
from pipeline.sources.screen import ScreenCapture
from pipeline.sources.viewport import Area, CaptureTarget, NoXServerError
from pipeline.video.boxes import STILL_MS

BOOTED, INTERVAL = 1_000_000, 50

Script = dict[int, Callable[["World"], None]]


@dataclass
class World:
    """A simulated single-colour screen. `script` maps a time in ms from the start to an action."""

    script: Script
    until: int
    now: int = BOOTED
    asleep: int = 0
    area: Area = field(default_factory=lambda: Area(0, 0, 64, 48))
    shade: int = 10
    black: bool = False
    honest: bool = True
    """Whether the X server reports changes."""
    grabbing_ms: int = 0
    away: str = ""
    fps: int = 1000 // INTERVAL
    key: bool = False
    stopped: bool = False
    told: list[ScreenMessage] = field(default_factory=list)
    grabbed: int = 0
    opened: int = 0
    _known: int = -1

    @property
    def tells(self) -> bool:
        """Whether the X server has reported a change since the last query."""
        return self.honest and self._known != self.shade

    def clock(self, which: int = time.CLOCK_BOOTTIME) -> int:
        return self.now - (self.asleep if which == time.CLOCK_MONOTONIC else 0)

    def wait(self, seconds: float, news: int | None = None) -> None:
        end = self.now + max(1, round(1000 * seconds))
        for at in sorted(self.script):
            if BOOTED + at <= end:
                self.now = max(self.now, BOOTED + at)
                self.script.pop(at)(self)
                if self.key or (news is not None and self.tells):
                    end = self.now
        self.now = max(self.now, end)
        self.stopped = self.now >= BOOTED + self.until


class Screen:
    def __init__(self, world: World) -> None:
        if world.away:
            raise NoXServerError(world.away)
        self.world = world
        world.opened += 1

    def close(self) -> None:
        pass

    def area(self) -> Area:
        if self.world.away:
            raise NoXServerError("the server has gone")
        return self.world.area

    def changed(self) -> bool:
        told, self.world._known = self.world.tells, self.world.shade
        return told

    def change_fd(self) -> int | None:
        return None if self.world.tells else 7

    def grabber(self, _area: Area) -> "Screen":
        return self

    def grab(self) -> av.VideoFrame:
        self.world.grabbed += 1
        self.world.now += self.world.grabbing_ms
        self.world.grabbing_ms = 0
        frame = av.VideoFrame(self.world.area.width, self.world.area.height, "bgr0")
        frame.planes[0].update(bytes([self.world.shade]) * frame.planes[0].buffer_size)
        return frame

    def is_dark(self, _area: Area) -> bool:
        return self.world.black


@pytest.fixture
def played(monkeypatch: pytest.MonkeyPatch) -> Callable[..., World]:
    def play(until: int, script: Script | None = None, **begin: object) -> World:
        world = World(script or {}, until, **begin)  # type: ignore[arg-type]
        monkeypatch.setattr(screen, "clock", world.clock)
        monkeypatch.setattr(screen, "open_screen", lambda *_: Screen(world))
        ScreenCapture(":7", CaptureTarget(), ENCODERS[0], world, world.told.append).run()  # type: ignore[arg-type]
        return world

    return play


def pictures(world: World) -> list[tuple[int, Flag]]:
    return [(one.at - BOOTED, one.flags) for one in world.told if one.kind is MessageKind.PICTURE]


def losses(world: World) -> list[str]:
    return [one.body.decode() for one in world.told if one.kind is MessageKind.LOST]


def kinds(world: World) -> str:
    """Return the initial of each message's kind, with repeats collapsed."""
    letters = deque[str]()
    for one in world.told:
        if not letters or letters[-1] != one.kind.name[0]:
            letters.append(one.kind.name[0])
    return "".join(letters)


def test_static_screen_is_captured_twice_a_second(played: Callable[..., World]) -> None:
    world = played(10_000)
    times = [at for at, _ in pictures(world)]
    assert all(0 < later - earlier <= STILL_MS for earlier, later in pairwise(times))
    assert len(times) <= 10_000 // (STILL_MS - INTERVAL) + 2
    assert world.grabbed == len(times)
    assert [flags & Flag.CHANGED for _, flags in pictures(world)] == [Flag.CHANGED] + [Flag(0)] * (len(times) - 1)
    assert pictures(world)[-1][1] & Flag.LAST
    assert kinds(world) == "EP"


def test_change_is_captured_promptly_and_bursts_are_rate_limited(played: Callable[..., World]) -> None:
    changes = [1_010, 1_020, 3_333]
    script: Script = {at: lambda world: setattr(world, "shade", world.shade + 20) for at in changes}
    shown = [at for at, flags in pictures(played(5_000, script))[1:] if flags & Flag.CHANGED]
    assert shown == [change + screen.DRAWN_MS for change in changes]

    many: Script = {at: lambda world: setattr(world, "shade", (world.shade + 1) % 99) for at in range(10, 9_000, 10)}
    shown = [at for at, flags in pictures(played(9_000, many)) if flags & Flag.CHANGED]
    assert all(later - earlier >= INTERVAL for earlier, later in pairwise(shown[1 + screen.AHEAD :]))
    assert 0 <= len(shown) - 9_000 // INTERVAL <= 1 + screen.AHEAD


def test_server_that_misses_change_events_is_polled_continuously(
    played: Callable[..., World],
) -> None:
    changes = range(2_010, 4_000, 100)
    script: Script = {at: lambda world: setattr(world, "shade", world.shade + 2) for at in changes}
    world = played(5_000, script, honest=False)
    shown = [at for at, flags in pictures(world)[1:] if flags & Flag.CHANGED]
    assert shown[0] - changes[0] <= STILL_MS
    assert len(shown) >= len(changes) - STILL_MS // 100


def test_keyframes_are_sent_on_request_and_periodically(played: Callable[..., World]) -> None:
    script: Script = {7_000: lambda world: setattr(world, "key", True)}
    keys = [at for at, flags in pictures(played(60_000, script)) if flags & Flag.KEY]
    assert keys[0] == 0
    assert 0 <= keys[1] - 7_000 <= INTERVAL
    assert all(later - earlier <= screen.KEY_MS + STILL_MS for earlier, later in pairwise([*keys, 60_000]))
    assert len(keys) == 4

    busy: Script = {at: lambda world: setattr(world, "shade", 21 - world.shade) for at in range(10, 15_000, INTERVAL)}
    flags = [flags for _, flags in pictures(played(15_000, busy))]
    places = [place for place, flag in enumerate(flags) if flag & Flag.KEY]
    assert [later - earlier for earlier, later in pairwise(places)] == [screen.KEY_PICTURES] * (len(places) - 1)
    assert len(places) == 3


def test_resize_starts_new_segment_without_gap(played: Callable[..., World]) -> None:
    world = played(4_000, {2_000: lambda world: setattr(world, "area", Area(0, 0, 101, 33))})
    assert kinds(world) == "EPEP"
    first = next(one for one in world.told if one.kind is MessageKind.PICTURE and one.at >= BOOTED + 2_000)
    assert Flag.KEY in first.flags
    assert first.at - BOOTED <= 2_000 + INTERVAL


def test_cause_of_gap_is_reported_before_new_segment(played: Callable[..., World]) -> None:
    def slow(world: World) -> None:
        world.grabbing_ms = 3_000

    def sleep(world: World) -> None:
        world.now += 60_000
        world.asleep += 60_000

    world = played(5_000, {2_000: slow})
    assert losses(world) == ["the X server of :7 did not answer"]
    assert kinds(world) == "EPLEP"
    # A frame is never older than its timestamp.
    assert [at for at, _ in pictures(world) if 2_000 + INTERVAL < at < 5_000] == []
    world = played(70_000, {2_000: sleep})
    assert losses(world) == ["the machine was suspended"]
    assert kinds(world) == "EPLEP"


def test_recording_resumes_after_server_loss_which_is_reported(played: Callable[..., World]) -> None:
    script: Script = {
        1_000: lambda world: setattr(world, "away", "connection refused"),
        9_000: lambda world: setattr(world, "away", ""),
    }
    world = played(12_000, script)
    assert set(losses(world)) == {"the server has gone"}
    assert kinds(world) == "EPLEP"
    lost = [one.at for one in world.told if one.kind is MessageKind.LOST]
    assert all(later - earlier <= 2_500 for earlier, later in pairwise(lost)), "silence would mean something else"


def test_persistently_black_screen_is_a_gap_until_it_changes(played: Callable[..., World]) -> None:
    def light(world: World) -> None:
        world.black, world.shade = False, 99

    world = played(60_000, {5_000: lambda world: setattr(world, "black", True), 50_000: light})
    assert set(losses(world)) == {"the screen is all black: switched off, locked, or hidden from X programs"}
    assert kinds(world) == "EPLEP"
    dark = [at for at, _ in pictures(world) if 36_000 <= at < 50_000]
    assert dark == []
    assert any(50_000 <= at <= 50_000 + 2 * STILL_MS for at, _ in pictures(world))


def test_missing_display_is_reported_and_yields_no_frames(played: Callable[..., World]) -> None:
    world = played(3_000, away="connection refused")
    assert set(losses(world)) == {"connection refused"}
    assert pictures(world) == []
    assert issubclass(NoXServerError, NoDisplayError)


def test_wayland_is_refused_if_redaction_is_required() -> None:
    with pytest.raises(NoDisplayError, match="nothing can be covered on wayland-0"):
        screen.open_screen("wayland-0", CaptureTarget(), RedactionRules(windows=("x",)))
