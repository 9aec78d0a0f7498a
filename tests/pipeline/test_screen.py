"""The messages of the screen capture loop, with a simulated screen and clock and a real encoder."""

import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import pairwise

import numpy as np
import pytest

from pipeline.sources import screen
from pipeline.sources.encoding.encoders import ENCODERS
from pipeline.sources.encoding.segment import KEY_PICTURES
from pipeline.sources.messages import Flag, MessageKind, ScreenMessage
from pipeline.sources.screen import ScreenCapture
from pipeline.sources.source import Picture
from pipeline.sources.x11.display import NoDisplayError
from pipeline.sources.x11.redaction import RedactionRules
from pipeline.sources.x11.viewport import Area, CaptureTarget, NoXServerError
from pipeline.video.boxes import STILL_MS

BOOTED, INTERVAL = 1_000_000, 50

Script = dict[int, Callable[["Simulation"], None]]


@dataclass
class Simulation:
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
    sending_ms: int = 0
    resized_in_grab: Area | None = None
    away: str = ""
    held_until: int = 0
    fps: int = 1000 // INTERVAL
    rate: float = float("inf")
    key: bool = False
    stopped: bool = False
    messages: list[ScreenMessage] = field(default_factory=list)
    grabbed: int = 0
    opened: int = 0
    _known: object = None

    @property
    def reports_change(self) -> bool:
        """Whether the X server has reported a change since the last query."""
        return self.honest and self._known != (self.shade, self.area)

    def clock(self, which: int = time.CLOCK_BOOTTIME) -> int:
        return self.now - (self.asleep if which == time.CLOCK_MONOTONIC else 0)

    def send(self, message: ScreenMessage) -> None:
        self.messages.append(message)
        self.now, self.sending_ms = self.now + self.sending_ms, 0

    def wait(self, seconds: float, news: int | None = None) -> bool:
        end = self.now + max(1, round(1000 * seconds))
        for at in sorted(self.script):
            if BOOTED + at <= end:
                self.now = max(self.now, BOOTED + at)
                self.script.pop(at)(self)
                if self.key or (news is not None and self.reports_change):
                    end = self.now
        self.now = max(self.now, end)
        self.stopped = self.now >= BOOTED + self.until
        return news is not None and self.reports_change


class Screen:
    def __init__(self, simulation: Simulation) -> None:
        if simulation.away:
            raise NoXServerError(simulation.away)
        self.simulation = simulation
        simulation.opened += 1

    def close(self) -> None:
        pass

    def area(self) -> Area:
        if self.simulation.away:
            raise NoXServerError("the server has gone")
        return self.simulation.area

    def changed(self) -> bool:
        reported = self.simulation.reports_change
        self.simulation._known = self.simulation.shade, self.simulation.area
        return reported

    def change_fd(self) -> int | None:
        return None if self.simulation.reports_change else 7

    def needs_polling(self) -> bool:
        return False

    def grab(self, _area: Area, *, whole: bool) -> Picture:
        area = self.simulation.area = self.simulation.resized_in_grab or self.simulation.area
        self.simulation.grabbed += whole
        self.simulation.now += self.simulation.grabbing_ms
        self.simulation.grabbing_ms = 0
        pixels = np.full((area.height, area.width, 4), self.simulation.shade, np.uint8)
        return Picture(pixels, None if whole or self.simulation.honest else ())

    def is_dark(self, _area: Area) -> bool:
        return self.simulation.black


@pytest.fixture
def played(monkeypatch: pytest.MonkeyPatch) -> Callable[..., Simulation]:
    def play(until: int, script: Script | None = None, **begin: object) -> Simulation:
        simulation = Simulation(script or {}, until, **begin)  # type: ignore[arg-type]
        monkeypatch.setattr(screen, "clock", simulation.clock)
        monkeypatch.setattr(screen, "open_screen", lambda *_: Screen(simulation))
        ScreenCapture(":7", CaptureTarget(), ENCODERS[0], simulation, simulation.send).run()  # type: ignore[arg-type]
        return simulation

    return play


def pictures(simulation: Simulation) -> list[tuple[int, Flag]]:
    return [(one.at - BOOTED, one.flags) for one in simulation.messages if one.kind is MessageKind.PICTURE]


def losses(simulation: Simulation) -> list[str]:
    return [one.body.decode() for one in simulation.messages if one.kind is MessageKind.LOST]


def kinds(simulation: Simulation) -> str:
    """Return the initial of each message's kind, with repeats collapsed."""
    letters = deque[str]()
    for one in simulation.messages:
        if not letters or letters[-1] != one.kind.name[0]:
            letters.append(one.kind.name[0])
    return "".join(letters)


def test_static_screen_is_captured_twice_a_second(played: Callable[..., Simulation]) -> None:
    simulation = played(10_000)
    times = [at for at, _ in pictures(simulation)]
    assert all(0 < later - earlier <= STILL_MS for earlier, later in pairwise(times))
    assert len(times) <= 10_000 // (STILL_MS - INTERVAL) + 2
    assert simulation.grabbed == len(times)
    assert [flags & Flag.CHANGED for _, flags in pictures(simulation)] == [Flag.CHANGED] + [Flag(0)] * (len(times) - 1)
    assert pictures(simulation)[-1][1] & Flag.LAST
    assert kinds(simulation) == "EP"


def test_change_is_captured_promptly_and_bursts_are_rate_limited(played: Callable[..., Simulation]) -> None:
    changes = [1_010, 1_020, 3_333]
    script: Script = {at: lambda simulation: setattr(simulation, "shade", simulation.shade + 20) for at in changes}
    shown = [at for at, flags in pictures(played(5_000, script))[1:] if flags & Flag.CHANGED]
    assert shown == [change + screen.DRAWN_MS for change in changes]

    many: Script = {
        at: lambda simulation: setattr(simulation, "shade", (simulation.shade + 1) % 99) for at in range(10, 9_000, 10)
    }
    shown = [at for at, flags in pictures(played(9_000, many)) if flags & Flag.CHANGED]
    assert all(later - earlier >= INTERVAL for earlier, later in pairwise(shown[1 + screen.AHEAD :]))
    assert 0 <= len(shown) - 9_000 // INTERVAL <= 1 + screen.AHEAD


def test_server_that_misses_change_events_is_polled_continuously(
    played: Callable[..., Simulation],
) -> None:
    changes = range(2_010, 4_000, 100)
    script: Script = {at: lambda simulation: setattr(simulation, "shade", simulation.shade + 2) for at in changes}
    simulation = played(5_000, script, honest=False)
    shown = [at for at, flags in pictures(simulation)[1:] if flags & Flag.CHANGED]
    assert shown[0] - changes[0] <= STILL_MS
    assert len(shown) >= len(changes) - STILL_MS // 100


def test_keyframes_are_sent_on_request_and_periodically(played: Callable[..., Simulation]) -> None:
    script: Script = {7_000: lambda simulation: setattr(simulation, "key", True)}
    keys = [at for at, flags in pictures(played(200_000, script)) if flags & Flag.KEY]
    assert keys[0] == 0
    assert 0 <= keys[1] - 7_000 <= INTERVAL
    assert all(later - earlier <= KEY_PICTURES * STILL_MS for earlier, later in pairwise([*keys, 200_000]))
    assert len(keys) == 4

    busy: Script = {
        at: lambda simulation: setattr(simulation, "shade", 21 - simulation.shade) for at in range(10, 20_000, INTERVAL)
    }
    flags = [flags for _, flags in pictures(played(20_000, busy))]
    indexes = [index for index, flag in enumerate(flags) if flag & Flag.KEY]
    assert [later - earlier for earlier, later in pairwise(indexes)] == [KEY_PICTURES] * (len(indexes) - 1)
    assert len(indexes) == 3


def test_resize_starts_new_segment_without_gap(played: Callable[..., Simulation]) -> None:
    simulation = played(4_000, {2_000: lambda simulation: setattr(simulation, "area", Area(0, 0, 101, 33))})
    assert kinds(simulation) == "EPEP"
    first = next(one for one in simulation.messages if one.kind is MessageKind.PICTURE and one.at >= BOOTED + 2_000)
    assert Flag.KEY in first.flags
    assert first.at - BOOTED <= 2_000 + INTERVAL


@pytest.mark.parametrize("area", [Area(0, 0, 33, 17), Area(0, 0, 101, 99)])
def test_resize_during_a_grab_starts_new_segment_without_gap(played, area):
    def resize(simulation):
        simulation.resized_in_grab, simulation.shade = area, 99

    assert kinds(played(4_000, {2_000: resize})) == "EPEP"


def test_cause_of_gap_is_reported_before_new_segment(played: Callable[..., Simulation]) -> None:
    def slow(simulation: Simulation) -> None:
        simulation.grabbing_ms = 3_000

    def sleep(simulation: Simulation) -> None:
        simulation.now += 60_000
        simulation.asleep += 60_000

    simulation = played(5_000, {2_000: slow})
    assert losses(simulation) == ["the X server did not answer"]
    assert kinds(simulation) == "EPLEP"
    # A frame is never older than its timestamp.
    assert [at for at, _ in pictures(simulation) if 2_000 + INTERVAL < at < 5_000] == []
    simulation = played(70_000, {2_000: sleep})
    assert losses(simulation) == ["the machine was suspended"]
    assert kinds(simulation) == "EPLEP"


def test_blocked_recorder_and_busy_machine_are_named_as_the_cause(played: Callable[..., Simulation]) -> None:
    simulation = played(8_000, {2_000: lambda simulation: setattr(simulation, "sending_ms", 3_000)})
    assert losses(simulation) == ["the recorder did not take its pictures"]
    simulation = played(8_000, {2_000: lambda simulation: setattr(simulation, "now", simulation.now + 3_000)})
    assert losses(simulation) == ["the machine was too busy to look at the screen"]


def test_recording_resumes_after_server_loss_which_is_reported(played: Callable[..., Simulation]) -> None:
    script: Script = {
        1_000: lambda simulation: setattr(simulation, "away", "connection refused"),
        9_000: lambda simulation: setattr(simulation, "away", ""),
    }
    simulation = played(12_000, script)
    assert set(losses(simulation)) == {"the display has gone"}
    assert kinds(simulation) == "EPLEP"
    lost = [one.at for one in simulation.messages if one.kind is MessageKind.LOST]
    assert all(later - earlier <= 2_500 for earlier, later in pairwise(lost)), "silence would mean something else"


def test_persistently_black_screen_is_a_gap_until_it_changes(played: Callable[..., Simulation]) -> None:
    def light(simulation: Simulation) -> None:
        simulation.black, simulation.shade = False, 99

    simulation = played(60_000, {5_000: lambda simulation: setattr(simulation, "black", True), 50_000: light})
    assert set(losses(simulation)) == {"the screen is all black: switched off, locked, or hidden from X programs"}
    assert kinds(simulation) == "EPLEP"
    dark = [at for at, _ in pictures(simulation) if 36_000 <= at < 50_000]
    assert dark == []
    assert any(50_000 <= at <= 50_000 + 2 * STILL_MS for at, _ in pictures(simulation))


def test_missing_display_is_reported_and_yields_no_frames(played: Callable[..., Simulation]) -> None:
    simulation = played(3_000, away="connection refused")
    assert {(message.body, message.detail) for message in simulation.messages} == {
        (b"the display has gone", b"connection refused")
    }
    assert pictures(simulation) == []
    assert issubclass(NoXServerError, NoDisplayError)


def test_overload_lowers_the_frame_rate_and_is_reported(played):
    def slow_change(simulation):
        simulation.shade, simulation.grabbing_ms = (simulation.shade + 1) % 99, 150

    simulation = played(60_000, dict.fromkeys(range(10, 20_000, 10), slow_change))
    rates = [(one.body[0], one.body[1:].decode()) for one in simulation.messages if one.kind is MessageKind.RATE]
    assert rates[0] == (3, "the machine is overloaded")
    assert rates[-1] == (simulation.fps, "")
    assert len([at for at, _ in pictures(simulation) if 10_000 <= at < 20_000]) <= 31
    assert losses(simulation) == []


@pytest.mark.parametrize(("name", "advice"), [("wayland-77", "Wayland session has ended"), ("77", "as in :77")])
def test_advice_for_an_absent_display_fits_its_kind(name: str, advice: str) -> None:
    with pytest.raises(NoDisplayError, match=advice):
        screen.open_screen(name, CaptureTarget(), RedactionRules())


def test_wayland_is_refused_if_redaction_is_required() -> None:
    with pytest.raises(NoDisplayError, match=r"covers windows, but wayland-0 is a Wayland .* remove \[screen\] and"):
        screen.open_screen("wayland-0", CaptureTarget(), RedactionRules(windows=("x",)))
