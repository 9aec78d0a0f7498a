"""Video capture: supervises the screen process (pipeline.sources.screen), which isolates crashes from the recorder.

Each frame is one fragment, stamped with the time at which it was on the screen. After a gap or a change of size, the
next frame starts a new segment and is a keyframe. A gap lasts from the last recorded frame to the first new one. Even a
static screen produces a frame every half second, so everything but the last second is always in the journal.
"""

import json
import os
import signal
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

import trio

from consensus.backoff import RetryDelays
from consensus.errors import LucidError
from consensus.ids import Millis
from pipeline.channels import send_promptly
from pipeline.child import GRACE_S, Child, child
from pipeline.clock import uptime_ms
from pipeline.patience import move_on_when_stalled
from pipeline.programs import python_command
from pipeline.proofs import wording
from pipeline.proofs.wording import WordedError, Wording, join_reasons, public_part
from pipeline.sources.encoding.encoders import ENCODERS, Encoder
from pipeline.sources.encoding.encoders import encoder as named
from pipeline.sources.messages import (
    HOLD_KEYFRAMES,
    KEYFRAME,
    NEEDS_PORTAL,
    NO_SERVER,
    UNLIMITED_LINK,
    Flag,
    MessageKind,
    ScreenMessage,
    ScreenMessageParser,
    link_code,
)
from pipeline.sources.portal.feed import feed
from pipeline.sources.portal.link import FIRST_PICTURE_S
from pipeline.sources.x11.display import NoDisplayError
from pipeline.stream import Fragment, Gap, Piece
from pipeline.system_packages import missing_program
from pipeline.video.boxes import STILL_MS, frame
from pipeline.video.fmp4 import MalformedVideoError

if TYPE_CHECKING:
    from pipeline.sources.portal.session import PortalSession

PROBE_S: Final = 15.0
READ_BYTES: Final = 1 << 18
TAIL_BYTES: Final = 4096
BACKOFF_S: Final = (0.05, 2.0)
START_MS: Final = 2_000
"""Start-up time of the screen process that is not reported as a gap."""
LAST_MS: Final = 1
"""The duration given to the last frame, with which the recording ends."""


class NoEncoderError(LucidError):
    """No video encoder works on this machine. The message lists what was tried and what to install."""


class CaptureUnavailableError(NoDisplayError):
    """The display exists, but its content cannot be captured."""


class PortalRequiredError(CaptureUnavailableError):
    """The display can be captured only through the desktop portal."""


class CaptureLostError(WordedError):
    """No frame was captured for too long. The session ends with an incident, and the recording so far is kept."""


@dataclass(frozen=True, slots=True)
class Limits:
    """The timeouts of a capture."""

    silent_s: float = 5.0
    """A screen process that sends nothing for this long is replaced."""
    failing_s: float = 20.0
    """The capture ends if screen processes keep exiting without a frame for this long."""
    away_s: float = 86_400.0
    """The capture ends if the display is unavailable for this long. A user who logs out may return the next morning."""
    starting_s: float = 10.0
    """The extra silence allowed before a process's first frame. On a busy machine, a replacement is just as slow."""


class CaptureControl:
    """Sends requests to the current screen process of a running capture."""

    def __init__(self) -> None:
        self._fd: int | None = None
        self._fps: int | None = None
        self._link = UNLIMITED_LINK

    def keyframe(self) -> None:
        """Request an immediate keyframe."""
        self._request(KEYFRAME)

    def hold_keyframes(self) -> None:
        """Leave the choice of the moment for keyframes to the caller, for the next HOLD_KEYFRAMES_MS."""
        self._request(HOLD_KEYFRAMES)

    def pace(self, fps: int) -> None:
        """Limit the frame rate to `fps`, from 1 to 60. The limit also applies to later screen processes."""
        self._fps = fps
        self._request(fps)

    def fit_link(self, rate: float) -> None:
        """Keep large changes and tiles from blocking a link of `rate` bytes per second, which may be infinite."""
        if (code := link_code(rate)) != self._link:
            self._link = code
            self._request(code)

    def connect(self, fd: int | None) -> None:
        """Set the pipe to which requests are written. Called by `capture`."""
        self._fd = fd
        if self._fps is not None:
            self._request(self._fps)
        if self._link != UNLIMITED_LINK:
            self._request(self._link)

    def _request(self, wish: int) -> None:
        if self._fd is not None:
            with suppress(BrokenPipeError, BlockingIOError):  # the process has exited, or its pipe is full
                os.write(self._fd, bytes((wish,)))


@dataclass(frozen=True, slots=True)
class CaptureView:
    """The part of a display to record, and the callbacks that report on the capture."""

    monitor: str = ""
    """A monitor's name, its number starting at 1, or "primary". Empty for the whole screen."""
    window: str = ""
    """A window's ID, its title, or part of its title."""
    hidden: str = ""
    """The redaction rules, as encoded by `RedactionRules.text`."""
    seen: Callable[[Millis, bool], None] = lambda _at, _changed: None
    """Called for each frame with its time and whether it differs from the previous one."""
    missing: Callable[[str], None] = lambda _reason: None
    """Called repeatedly with the reason while no frames can be captured."""
    identity: str = ""
    """The window or monitor that `resolve` found."""
    throttled: Callable[[int, str], None] = lambda _fps, _reason: None
    """Called with the frame rate and the reason when the machine's state lowers it, and without a reason afterwards."""
    is_live: bool = False
    """Whether guests watch the frames as they are recorded."""
    portal: "PortalSession | None" = None
    """The portal session whose streams are recorded instead of a monitor or window of the display."""


async def probe(names: Sequence[str] | None = None) -> Encoder:
    """Return the first encoder that works, from `names` if given or else from ENCODERS.

    Raises NoEncoderError with the error of each encoder tried.
    """
    reasons: list[str] = []
    known = [encoder.name for encoder in ENCODERS]
    for name in known if names is None else names:
        if (encoder := named(name)) is None:
            raise NoEncoderError(f"unknown encoder {name!r}: choose one of {', '.join(known)}")
        status, _, stderr = await _run_check("the encoder", "--encoder", name)
        if not status:
            return encoder
        reasons.append(f"{name}: {stderr}")
    raise NoEncoderError(
        f"FFmpeg cannot encode on this machine ({'; '.join(reasons)}): choose one of {', '.join(known)}"
    )


async def screen_size(display: str, view: CaptureView | None = None) -> tuple[int, int]:
    """Grab one frame and return its width and height.

    Raises NoDisplayError, or CaptureUnavailableError if the display exists but cannot be captured.
    """
    width, height, _ = await _probe_display(display, view)
    return width, height


async def resolve(display: str, view: CaptureView) -> CaptureView:
    """Check that the selected part of a display can be recorded, and pin it to its current window or monitor.

    Raises the same errors as `screen_size`.
    """
    *_, identity = await _probe_display(display, view)
    return replace(view, identity=identity)


async def _probe_display(display: str, view: CaptureView | None) -> tuple[int, int, str]:
    try:
        async with feed(view.portal if view else None) as fds:
            words = ("--display", display, *_view_arguments(view))
            status, output, stderr = await _run_check(f"the display {display}", *words, portal_fds=fds)
    except NoEncoderError as error:
        raise NoDisplayError(str(error)) from error
    if status:
        raise {NO_SERVER: NoDisplayError, NEEDS_PORTAL: PortalRequiredError}.get(status, CaptureUnavailableError)(
            stderr
        )
    width, height, *identity = json.loads(output)
    return width, height, identity[0] if identity else ""


def _command(*words: str) -> list[str]:
    """Return the command for the screen process. -P keeps it from importing from the working directory."""
    if problem := missing_program(("setpriv", "util-linux")):
        raise NoEncoderError(problem)
    # NumPy would start a thread for each core, for linear algebra that is never used.
    return ["env", "OPENBLAS_NUM_THREADS=1", *python_command("pipeline.sources.screen", *words)]


def _view_arguments(view: CaptureView | None) -> list[str]:
    names = ("monitor", "window", "identity", "hidden")
    return [] if view is None else [f"--{name}={getattr(view, name)}" for name in names]


def _portal_arguments(fds: Sequence[int]) -> list[str]:
    return [f"--portal={fd}" for fd in fds]


async def _run_check(subject: str, *words: str, portal_fds: Sequence[int] = ()) -> tuple[int, bytes, str]:
    """Run the screen process for a single check. Return its exit status, its stdout and the last line of its stderr."""
    result = None
    command = _command(*words, *_portal_arguments(portal_fds))
    with move_on_when_stalled(PROBE_S):
        result = await trio.run_process(
            command, capture_stdout=True, capture_stderr=True, check=False, pass_fds=portal_fds
        )
    if result is None:
        return 1, b"", f"{subject} delivered no picture within {PROBE_S:.0f} s: check that it is not frozen"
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
    view: CaptureView | None = None,
    steering: CaptureControl | None = None,
    patient: bool = False,
    limits: Limits | None = None,
    on_start: Callable[[int], None] = lambda _: None,
) -> None:
    """Send the frames of a display until `stop` is set, surviving X server restarts, resizes and process crashes.

    `now` is the session clock, which never goes backwards. `since` is the session's start, to which frame times are
    relative (default: the start of this call). `on_start` is called with the PID of each screen process. A caller that
    captures more than once must pass a `view` from `resolve`.

    After `stop`, the receiver must keep receiving until this function returns, in order to get the last frame. The
    channel is left open.

    Raises NoDisplayError if there is no frame at the start, unless `patient` is set. Raises CaptureLostError, after
    sending the open gap, if one of the `limits` is exceeded.
    """
    bounds = limits or Limits()
    shown = view or CaptureView()
    steered = steering or CaptureControl()
    if (shown.window or shown.monitor) and not shown.identity:
        shown = await resolve(display, shown)
    outlet = _FrameSender(send, now, now() if since is None else since, shown, patient=patient)
    command = _command("--display", display, "--encoder", encoder.name, "--fps", str(fps), *_view_arguments(shown))
    command += ["--baseline"] if encoder.is_baseline else []
    command += ["--live"] if shown.is_live else []
    delays = RetryDelays(*BACKOFF_S)
    failing = trio.current_time()
    while True:
        sent = outlet.sent
        async with feed(shown.portal) as fds:
            message = await _run(command, fds, outlet, stop, steered, bounds, on_start)
        is_explained = stop.is_set() and outlet.reason is not None  # how the process then ended did not cause that gap
        if message != outlet.detail and not is_explained:
            outlet.start_gap(message, away=outlet.away)
        outlet.set_rate(fps, "")
        if stop.is_set():
            break
        if outlet.sent > sent:
            # Count from now, not from the last frame: the whole machine may have been frozen since then.
            failing = trio.current_time()
        since_when, most = (outlet.seen, bounds.away_s) if outlet.away else (failing, bounds.failing_s)
        if trio.current_time() - since_when >= most:
            reason = join_reasons([wording.NO_PICTURE_LEFT, outlet.reason or wording.NO_SCREEN])
            await outlet.close()
            raise CaptureLostError(f"there is no picture of {display} any more: {message}", wording=reason)
        with trio.move_on_after(delays.next(restart=outlet.sent > sent)):
            await stop.wait()
            break
    await outlet.close()


class _FrameSender:
    """Sends frames as timestamped fragments, and sends a gap before the first frame after an interruption."""

    def __init__(
        self,
        send: "trio.MemorySendChannel[Piece]",
        now: Callable[[], Millis],
        since: Millis,
        view: CaptureView,
        *,
        patient: bool,
    ) -> None:
        self._send = send
        self._now = now
        self._since = since
        self._view = view
        self._last = now()  # time of the last recorded frame
        self._beginning = b""
        self._number = 0
        self._is_throttled = False
        self.reason: Wording | None = None  # why there has been no frame since then
        self.detail = ""
        self.away = False
        """Whether the display is unavailable, as opposed to a failure of the screen process."""
        self.patient = patient
        self.sent = 0
        self.seen = trio.current_time()
        """The number of frames sent, and the time of the last one."""

    def start_gap(self, message: str, *, away: bool = False) -> None:
        """Note that frames are missing, unless `message` is empty. The gap reports the last of several reasons."""
        if message:
            self.reason, self.detail = public_part(message, wording.NO_SCREEN), message
            self.away = away
            self._view.missing(message)

    def set_rate(self, fps: int, reason: str) -> None:
        """Report a limit on the frame rate, or its end if `reason` is empty."""
        if reason or self._is_throttled:
            self._view.throttled(fps, reason)
        self._is_throttled = bool(reason)

    async def handle(self, message: ScreenMessage) -> None:
        """Handle a message from the child process that captures the screen."""
        match message.kind:
            case MessageKind.EPOCH:
                self._beginning = message.body
                self._number = 0
            case MessageKind.LOST if Flag.PUBLIC in message.flags:
                self.reason = public_part(message.body.decode(errors="replace"), wording.NO_SCREEN)
            case MessageKind.LOST:
                self.patient |= Flag.SEEN in message.flags  # a frame still in the encoder counts as a successful start
                self.start_gap(message.body.decode(errors="replace"), away=True)
            case MessageKind.RATE:
                self.set_rate(int.from_bytes(message.body[:1], "big"), message.body[1:].decode(errors="replace"))
            case MessageKind.PICTURE:
                ago = uptime_ms() - message.at
                at = Millis(max(self._last + 1, self._now() - ago))
                await self._gap(at)
                self._number += 1
                lasts = LAST_MS if Flag.LAST in message.flags else STILL_MS
                piece = frame(self._number, at - self._since, message.body, key=Flag.KEY in message.flags, lasts=lasts)
                await send_promptly(self._send, Fragment(self._beginning + piece, at, at))
                self._beginning = b""
                self._last = at
                self.sent, self.seen, self.away = self.sent + 1, trio.current_time(), False
                self._view.seen(at, Flag.CHANGED in message.flags)

    async def close(self) -> None:
        """Send the gap that is still open, if any."""
        await self._gap(self._now())

    async def _gap(self, last: Millis) -> None:
        if not self.sent and last - self._last >= START_MS:
            self.reason = self.reason or wording.STARTING
        if self.reason:
            await self._send.send(Gap(self._last, last, self.reason, self.detail))
            self.reason, self.detail = None, ""


async def _run(
    command: list[str],
    portal_fds: Sequence[int],
    outlet: _FrameSender,
    stop: trio.Event,
    steering: CaptureControl,
    bounds: Limits,
    on_start: Callable[[int], None],
) -> str:
    """Run one capture process and return why it exited, or an empty string if it stopped cleanly after `stop`."""
    inbox = ScreenMessageParser()
    tail = bytearray()
    silenced, killed, sent = trio.Event(), trio.Event(), outlet.sent
    (reading, writing), (complaints, complaining), (wishes, wishing) = os.pipe(), os.pipe(), os.pipe()
    os.set_blocking(wishing, False)
    stdout = trio.lowlevel.FdStream(reading)
    stderr = trio.lowlevel.FdStream(complaints)
    program = [*command, *_portal_arguments(portal_fds), "--wishes", str(wishes)]
    async with (
        trio.lowlevel.FdStream(wishing) as asking,
        stdout,
        stderr,
        child(program, stdout=writing, stderr=complaining, pass_fds=(wishes, *portal_fds)) as screen,
    ):
        for fd in (writing, complaining, wishes):
            os.close(fd)
        on_start(screen.pid)
        steering.connect(wishing)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_keep_tail, stderr, tail, silenced)
            nursery.start_soon(_end, stop, steering, asking, screen, killed)
            reason = await _read(screen.pid, stdout, inbox, outlet, bounds, FIRST_PICTURE_S if portal_fds else 0)
            if not reason:
                reason = wording.NOT_ENDED
                with move_on_when_stalled(GRACE_S, screen.pid):
                    status = await screen.wait()
                    await silenced.wait()
                    reason = "" if stop.is_set() and not status else _describe_exit(status, tail)
                    if reason and killed.is_set():  # the signal was ours, and is not why frames are missing
                        reason = wording.STARTING if outlet.sent == sent else wording.NO_ANSWER(round(GRACE_S * 1000))
            nursery.cancel_scope.cancel()
        steering.connect(None)
    return reason


async def _read(
    pid: int,
    stdout: trio.abc.ReceiveStream,
    inbox: ScreenMessageParser,
    outlet: _FrameSender,
    bounds: Limits,
    opening_s: float,
) -> str:
    """Forward messages until the output ends. Return the reason if reading is abandoned earlier.

    `opening_s` is the extra time for which the process may be silent while it opens the screen.
    """
    sent = outlet.sent
    while True:
        data = None
        is_starting = outlet.sent == sent
        extra_s = opening_s if outlet.away else 0
        silent_s = bounds.silent_s + (max(opening_s, bounds.starting_s) if is_starting else extra_s)
        with move_on_when_stalled(silent_s, pid) if is_starting else trio.move_on_after(silent_s) as wait:
            data = await stdout.receive_some(READ_BYTES)
        if data is None:
            outlet.away |= outlet.sent > 0  # a server that hangs may return, like one that is gone
            if trio.current_time() - wait.deadline > bounds.silent_s:
                return wording.HELD_UP
            return wording.NO_ANSWER(round(bounds.silent_s * 1000))
        if not data:
            return ""
        try:
            for message in inbox.feed(bytes(data)):
                await outlet.handle(message)
        except MalformedVideoError as problem:
            return str(problem)
        if outlet.away and not outlet.sent and not outlet.patient:
            raise NoDisplayError(outlet.detail, wording=outlet.reason)
        if outlet.away and trio.current_time() - outlet.seen >= bounds.away_s:
            return outlet.detail


async def _keep_tail(stream: trio.abc.ReceiveStream, tail: bytearray, over: trio.Event) -> None:
    """Drain the process's stderr so that it never blocks, and keep the last bytes."""
    async for data in stream:
        tail += data
        del tail[:-TAIL_BYTES]
    over.set()


async def _end(
    stop: trio.Event, steering: CaptureControl, asking: trio.abc.AsyncResource, screen: Child, killed: trio.Event
) -> None:
    """After `stop`, let the process send a last frame. Kill it if it takes too long, which also closes its output."""
    await stop.wait()
    steering.connect(None)
    await asking.aclose()
    with move_on_when_stalled(GRACE_S, screen.pid):
        await trio.sleep_forever()
    killed.set()
    screen.signal(signal.SIGKILL)


def _describe_exit(status: int, tail: bytes | bytearray) -> str:
    if status < 0:
        return wording.KILLED(-status)
    return f"{wording.EXITED(status)}: {_last_line(tail)}"


def _last_line(text: bytes | bytearray) -> str:
    lines = (line.strip() for line in reversed(text.decode(errors="replace").splitlines()))
    return next((line for line in lines if line), "it says nothing")
