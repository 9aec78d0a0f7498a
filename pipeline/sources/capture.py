"""The picture of a session: a process of its own sees the screen (pipeline.sources.screen), so that only that one may crash.

The rules: every picture is a fragment, told with the time at which it was on the screen; after a gap, and wherever the size
changes, the next one comes with an epoch's beginning and needs none before it; a gap reaches from the last picture that was
kept to the first new one. A picture comes every half second even from a still screen, so that all but the last second is
always in the journal.
"""

import json
import os
import shutil
import signal
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final

import trio

from consensus.errors import LucidError
from consensus.ids import Millis
from pipeline.child import GRACE_S, Child, child
from pipeline.sources.display import NoDisplayError
from pipeline.sources.encoders import ENCODERS, Encoder
from pipeline.sources.encoders import encoder as named
from pipeline.sources.messages import KEYFRAME, NO_SERVER, Flag, Inbox, MessageKind, ScreenMessage
from pipeline.stream import Fragment, Gap, Piece
from pipeline.video.boxes import STILL_MS, frame
from pipeline.video.fmp4 import MalformedVideoError

PROBE_S: Final = 15.0
READ_BYTES: Final = 1 << 18
TAIL_BYTES: Final = 4096
BACKOFF_S: Final = (0.05, 2.0)
START_MS: Final = 2_000
"""So long nobody misses a first picture: a process starts."""
LAST_MS: Final = 1
"""How long the last picture is said to last: the recording ends with it."""


class NoEncoderError(LucidError):
    """No way to encode video here; the message says what was tried and what to install."""


class CaptureUnavailableError(NoDisplayError):
    """The display is there, and what it shows cannot be recorded."""


class CaptureLostError(LucidError):
    """There was no picture for too long; what was recorded before it is kept and the session ends as an incident."""


@dataclass(frozen=True, slots=True)
class Limits:
    """How patient the capture is."""

    silent_s: float = 5.0
    """A process that tells nothing for so long is replaced."""
    failing_s: float = 20.0
    """Processes that keep dying without a picture end the capture."""
    away_s: float = 86_400.0
    """So does a display that cannot be seen for so long: a user who logs out may be back the next morning."""


class Steering:
    """What others ask of a capture while it runs; it holds for whichever process sees the screen at the time."""

    def __init__(self) -> None:
        self._fd: int | None = None
        self._fps: int | None = None

    def keyframe(self) -> None:
        """The next picture needs none before it, and comes at once."""
        self._ask(KEYFRAME)

    def pace(self, fps: int) -> None:
        """So many pictures a second at the most, 1 to 60."""
        self._fps = fps
        self._ask(fps)

    def connect(self, fd: int | None) -> None:
        """For the capture: where wishes go from now on."""
        self._fd = fd
        if self._fps is not None:
            self._ask(self._fps)

    def _ask(self, wish: int) -> None:
        if self._fd is not None:
            with suppress(BrokenPipeError, BlockingIOError):  # it has died, or has not read a pipe full of wishes yet
                os.write(self._fd, bytes((wish,)))


@dataclass(frozen=True, slots=True)
class Viewing:
    """What is recorded of a display, and who is told what becomes of it."""

    monitor: str = ""
    """Its name, its number from 1, or "primary"; empty for the whole screen."""
    window: str = ""
    """Its id, its title, or a part of it."""
    hidden: str = ""
    """What nobody sees, as pipeline.sources.redaction.Hidden says it."""
    seen: Callable[[Millis, bool], None] = lambda _at, _changed: None
    """Each picture: its time, and whether it differs from the one before."""
    missing: Callable[[str], None] = lambda _reason: None
    """Why there is no picture at the moment; told again and again while it lasts."""
    identity: str = ""
    """The window or monitor that `resolve` found."""


async def probe(names: Sequence[str] | None = None) -> Encoder:
    """The first encoder that really encodes: of those named (one, when the user forces it), else of ENCODERS.

    Raises NoEncoder, with what was said of each that was tried.
    """
    reasons: list[str] = []
    known = [encoder.name for encoder in ENCODERS]
    for name in known if names is None else names:
        if (encoder := named(name)) is None:
            raise NoEncoderError(f"there is no encoder {name!r}: choose one of {', '.join(known)}")
        status, _, said = await _ask("--encoder", name)
        if not status:
            return encoder
        reasons.append(f"{name}: {said}")
    raise NoEncoderError(f"FFmpeg cannot encode here ({'; '.join(reasons)}): choose one of {', '.join(known)}")


async def screen_size(display: str, view: Viewing | None = None) -> tuple[int, int]:
    """Width and height of a picture that was really grabbed. Raises NoDisplay, NoPicture where only that is not to be had."""
    width, height, _ = await _look(display, view)
    return width, height


async def resolve(display: str, view: Viewing) -> Viewing:
    """Check that a view can be recorded, and bind it to the window or monitor that it names now. Raises as screen_size does."""
    *_, identity = await _look(display, view)
    return replace(view, identity=identity)


async def _look(display: str, view: Viewing | None) -> tuple[int, int, str]:
    try:
        status, told, said = await _ask("--display", display, *_of(view))
    except NoEncoderError as error:
        raise NoDisplayError(str(error)) from error
    if status:
        raise (NoDisplayError if status == NO_SERVER else CaptureUnavailableError)(said)
    width, height, *identity = json.loads(told)
    return width, height, identity[0] if identity else ""


def _command(*words: str) -> list[str]:
    """Our own Python, which imports nothing from the folder that we are in."""
    if shutil.which("setpriv") is None:
        raise NoEncoderError("setpriv is not installed: apt-get install util-linux")
    return [sys.executable, "-P", "-m", "pipeline.sources.screen", *words]


def _of(view: Viewing | None) -> list[str]:
    names = ("monitor", "window", "identity", "hidden")
    return [] if view is None else [f"--{name}={getattr(view, name)}" for name in names]


async def _ask(*words: str) -> tuple[int, bytes, str]:
    """Status, answer and last words of a process that looks once."""
    result = None
    with trio.move_on_after(PROBE_S):
        result = await trio.run_process(_command(*words), capture_stdout=True, capture_stderr=True, check=False)
    if result is None:
        return 1, b"", f"no answer within {PROBE_S:.0f} s"
    return result.returncode, result.stdout, _last_line(result.stderr)


async def capture(
    send: "trio.MemorySendChannel[Piece]",
    *,
    display: str,
    encoder: Encoder,
    now: Callable[[], Millis],
    stop: trio.Event,
    fps: int = 15,
    since: Millis | None = None,
    view: Viewing | None = None,
    steering: Steering | None = None,
    patient: bool = False,
    limits: Limits | None = None,
    on_start: Callable[[int], None] = lambda _: None,
) -> None:
    """Sends what a display shows until `stop` is set, through all that happens to its X server, its size and our processes.

    `now` is the session's clock, which never goes back; `since` is the session's opening, from which a recording counts its
    times (the beginning of this call, unless given). After `stop` the receiver must go on receiving until this returns, and
    then has the last picture. The channel stays open. A caller that captures more than once passes a `view` from `resolve`.
    `on_start` hears each process's pid. Raises NoDisplay when there is no
    picture to begin with, unless it is `patient`, and CaptureLost after one of the Limits; the gap up to then has been sent.
    """
    bounds, shown, steered = limits or Limits(), view or Viewing(), steering or Steering()
    if (shown.window or shown.monitor) and not shown.identity:
        shown = await resolve(display, shown)
    outlet = _Outlet(send, now, now() if since is None else since, shown, patient=patient)
    command = _command("--display", display, "--encoder", encoder.name, "--fps", str(fps), *_of(shown))
    backoff, failing = BACKOFF_S[0], trio.current_time()
    while True:
        sent = outlet.sent
        reason = await _run(command, outlet, stop, steered, bounds, on_start)
        outlet.lost(reason, away=outlet.away)
        if stop.is_set():
            break
        if outlet.sent > sent:
            # From now on, not from the last picture: we may have stood still with the whole machine since.
            backoff, failing = BACKOFF_S[0], trio.current_time()
        since_when, most = (outlet.seen, bounds.away_s) if outlet.away else (failing, bounds.failing_s)
        if trio.current_time() - since_when >= most:
            await outlet.close()
            raise CaptureLostError(f"there is no picture of {display} any more: {reason}")
        with trio.move_on_after(backoff):
            await stop.wait()
            break
        backoff = min(2 * backoff, BACKOFF_S[1])
    await outlet.close()


class _Outlet:
    """Sends pictures as fragments with their times, and before the first one after a loss the gap that it left."""

    def __init__(
        self,
        send: "trio.MemorySendChannel[Piece]",
        now: Callable[[], Millis],
        since: Millis,
        view: Viewing,
        *,
        patient: bool,
    ) -> None:
        self._send, self._now, self._since, self._view = send, now, since, view
        self._last = now()  # the time of the last picture that was kept
        self._beginning, self._number = b"", 0
        self.reason = ""  # why there has been no picture since then
        self.away = False
        """Whether it is the display that is missing, and not a process of ours."""
        self.patient = patient
        self.sent, self.seen = 0, trio.current_time()
        """How many pictures there were, and when there last was one."""

    def lost(self, reason: str, *, away: bool = False) -> None:
        """There is no picture, unless there is no reason; of several reasons in a row the last one is told."""
        if reason:
            self.reason, self.away = reason, away
            self._view.missing(reason)

    async def take(self, message: ScreenMessage) -> None:
        """Send what has been told."""
        match message.kind:
            case MessageKind.EPOCH:
                self._beginning, self._number = message.body, 0
            case MessageKind.LOST:
                self.patient |= Flag.SEEN in message.flags  # a picture that is still being encoded is one to begin with
                self.lost(message.body.decode(errors="replace"), away=True)
            case MessageKind.PICTURE:
                ago = time.clock_gettime_ns(time.CLOCK_BOOTTIME) // 1_000_000 - message.at
                at = Millis(max(self._last + 1, self._now() - ago))
                await self._gap(at)
                self._number += 1
                lasts = LAST_MS if Flag.LAST in message.flags else STILL_MS
                piece = frame(self._number, at - self._since, message.body, key=Flag.KEY in message.flags, lasts=lasts)
                await self._send.send(Fragment(self._beginning + piece, at, at))
                self._beginning, self._last = b"", at
                self.sent, self.seen, self.away = self.sent + 1, trio.current_time(), False
                self._view.seen(at, Flag.CHANGED in message.flags)

    async def close(self) -> None:
        """Tell a gap that nothing has ended."""
        await self._gap(self._now())

    async def _gap(self, last: Millis) -> None:
        if not self.sent and last - self._last >= START_MS:
            self.reason = self.reason or "the process that sees the screen was still starting"
        if self.reason:
            await self._send.send(Gap(self._last, last, self.reason))
            self.reason = ""


async def _run(
    command: list[str],
    outlet: _Outlet,
    stop: trio.Event,
    steering: Steering,
    bounds: Limits,
    on_start: Callable[[int], None],
) -> str:
    """One process from its start to its end, and why it ended; empty when it ended because of `stop`, with nothing lost."""
    inbox, tail, silenced = Inbox(), bytearray(), trio.Event()
    (reading, writing), (complaints, complaining), (wishes, wishing) = os.pipe(), os.pipe(), os.pipe()
    os.set_blocking(wishing, False)
    stdout, stderr = trio.lowlevel.FdStream(reading), trio.lowlevel.FdStream(complaints)
    program = [*command, "--wishes", str(wishes)]
    async with (
        trio.lowlevel.FdStream(wishing) as asking,
        stdout,
        stderr,
        child(program, stdout=writing, stderr=complaining, pass_fds=(wishes,)) as screen,
    ):
        for fd in (writing, complaining, wishes):
            os.close(fd)
        on_start(screen.pid)
        steering.connect(wishing)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_keep_tail, stderr, tail, silenced)
            nursery.start_soon(_end, stop, steering, asking, screen)
            reason = await _read(stdout, inbox, outlet, bounds)
            if not reason:
                reason = "the process that sees the screen closed its output and did not end"
                with trio.move_on_after(GRACE_S):
                    status = await screen.wait()
                    await silenced.wait()
                    reason = "" if stop.is_set() and not status else _ending(status, tail)
            nursery.cancel_scope.cancel()
        steering.connect(None)
    return reason


async def _read(stdout: trio.abc.ReceiveStream, inbox: Inbox, outlet: _Outlet, bounds: Limits) -> str:
    """Hands on what is told until it ends; why we stop listening before."""
    while True:
        data = None
        with trio.move_on_after(bounds.silent_s):
            data = await stdout.receive_some(READ_BYTES)
        if data is None:
            return f"neither the X server nor the encoder answered for {bounds.silent_s:g} s"
        if not data:
            return ""
        try:
            for message in inbox.feed(bytes(data)):
                await outlet.take(message)
        except MalformedVideoError as problem:
            return str(problem)
        if outlet.away and not outlet.sent and not outlet.patient:
            raise NoDisplayError(outlet.reason)
        if outlet.away and trio.current_time() - outlet.seen >= bounds.away_s:
            return outlet.reason


async def _keep_tail(stream: trio.abc.ReceiveStream, tail: bytearray, over: trio.Event) -> None:
    """Reads what the process complains about, so that it never blocks on it, and keeps the end of it."""
    async for data in stream:
        tail += data
        del tail[:-TAIL_BYTES]
    over.set()


async def _end(stop: trio.Event, steering: Steering, asking: trio.abc.AsyncResource, screen: Child) -> None:
    """On stop, lets the process tell a last picture; a still busy one is killed, which ends its output as well."""
    await stop.wait()
    steering.connect(None)
    await asking.aclose()
    await trio.sleep(GRACE_S)
    screen.signal(signal.SIGKILL)


def _ending(status: int, tail: bytes | bytearray) -> str:
    if status < 0:
        return f"the process that sees the screen was killed by {signal.Signals(-status).name}"
    return f"the process that sees the screen ended with status {status}: {_last_line(tail)}"


def _last_line(text: bytes | bytearray) -> str:
    lines = (line.strip() for line in reversed(text.decode(errors="replace").splitlines()))
    return next((line for line in lines if line), "it says nothing")
