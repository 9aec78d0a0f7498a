"""The recorder of one session, used by commands, the web UI and the host of a shared desktop.

    recorder = Recorder()                                      starts the session's clock
    subject = await recorder.screen(":0", DesktopOptions())    or `recorder.file("-")`
    manifest = await recorder.record(terms, places, subject)   runs until `recorder.stop` is set

`pause`, `resume` and `figures` are available during the recording. The audit trail also records the session's own
events:

    start, end       the start and end of the session
    pause, resume    pauses, and the wait for the first guest
    gap              a gap in a stream, from `t` to `until`, with its `reason` and any private `detail`
    clock            the wall clock was set from `was` to `shows`
    rate             the frame rate is limited to `fps` for a `reason`, which is empty when the full rate returns

The trail uses the session's clock, which changes to the wall clock do not affect.
"""

import os
import stat
import sys
import uuid
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from importlib.metadata import version
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio
from blake3 import blake3

from consensus.ids import Millis, Network, NodeId, session_id
from consensus.signing import KeyPair
from node.exits import UnavailableError, UsageError
from node.home.data_directory import sound_server
from node.wallet.vault import Secrets
from pipeline.clock import ClockSet, SessionClock
from pipeline.pauses import PauseController
from pipeline.proofs import wording
from pipeline.proofs.manifest import Chunk, GapNote, Manifest, Note, Opening, Participant, new_note, public_reason
from pipeline.proofs.policy import Policy, policy_digest
from pipeline.proofs.wording import Wording, public_part, wording_of
from pipeline.sealing.chunk import Bounds
from pipeline.session import RecordingParams, SessionStorage, Source, SourceLostError, cause, record
from pipeline.sources import sound
from pipeline.sources.activity.audit import audit, audit_wayland
from pipeline.sources.activity.audit_buffer import WINDOW_MS, AuditBuffer, has_event, line
from pipeline.sources.activity.audit_programs import EventSink
from pipeline.sources.activity.input_origins import GuestSources
from pipeline.sources.capture import (
    CaptureControl,
    CaptureLostError,
    CaptureView,
    PortalRequiredError,
    capture,
    probe,
    resolve,
)
from pipeline.sources.encoding.encoders import BASELINE
from pipeline.sources.x11.covered_windows import RedactionRules
from pipeline.sources.x11.display import NoDisplayError
from pipeline.stores import FULL
from pipeline.stream import Fragment, Piece, Stream

if TYPE_CHECKING:
    from pipeline.sources.portal.session import PortalSession

READ_BYTES: Final = 1 << 18
NOTES_MAX: Final = 256
"""The number of wall clock changes that a manifest lists; the audit trail has all of them."""
HOLD_S: Final = 10.0


@dataclass(frozen=True, slots=True)
class DesktopOptions:
    """The options for recording a desktop."""

    fps: int = 15
    encoder: str = "auto"
    audit: bool = True
    titles: bool = False
    sound: str = "off"
    """"off", "desktop" for the desktop's audio output, or "mic"."""
    live: bool = False
    """Whether a viewer receives the video and audio during the recording."""
    monitor: str = ""
    window: str = ""
    """A monitor or window to record instead of the whole screen, named as in pipeline.sources.capture."""
    policy: Policy | None = None
    """The maximum permissions of guests, and the parts of the screen to redact."""
    baseline: bool = False
    """Whether to encode H.264 Constrained Baseline, which every browser can decode. This overrides `encoder`."""
    picks_window: bool = False
    """Whether to record a window that the owner picks in the desktop portal's dialog."""
    open_portal: Callable[[], Awaitable["PortalSession"]] | None = None
    """Asks for the owner's consent if the desktop needs it. The session must stay open until the recording ends."""
    watch_resources: Callable[[EventSink], Awaitable[None]] | None = None
    """Reports the programs that start and the files that they open, until cancelled."""


@dataclass(frozen=True, slots=True)
class RecordingInput:
    """The input of a recording: a source for each stream, and its description for the opening."""

    codec: Wording
    sources: dict[Stream, Source | int]
    exact: bool = False
    """Whether the video stream is bytes without structure."""
    total: int | None = None
    can_pause: bool = False
    policy: Policy | None = None
    """The maximum permissions of guests."""
    has_cut_points: bool = False
    """Whether the streams are padded for excerpts. A file is stored byte for byte."""


@dataclass(slots=True)
class RecordingStats:
    """The running statistics of a recording."""

    started: Millis
    taken: int = 0
    """Bytes of all streams, sealed or in the journals."""
    sealed: int = 0
    """The part of `taken` that is in sealed chunks."""
    written: int = 0
    """Bytes of the sealed chunks themselves."""
    chunks: int = 0
    gaps: int = 0
    """The number of interruptions. One that leaves a gap in several streams counts once."""
    pictures: int = 0
    changed: Millis | None = None
    """The time of the last frame that differed from its predecessor."""
    missing: str = ""
    """The reason why no video is being captured at the moment."""
    failure: str = ""
    """The whole message of the failure that ended the session, of which the manifest has only the fixed wording."""
    first_picture: Millis | None = None


@dataclass(frozen=True, slots=True, eq=False)
class _Subscription:
    on_frame: Callable[[Fragment], None]
    on_sound: Callable[[Fragment], None]
    on_audit: Callable[[bytes], None]
    on_state: Callable[[], None]


class Recorder:
    """The recorder of one session, from its opening to its manifest."""

    def __init__(self, clock: SessionClock | None = None, *, stop: trio.Event | None = None) -> None:
        self.clock = clock or SessionClock()
        self.now = self.clock.now
        self.stop = trio.Event() if stop is None else stop
        self.figures = RecordingStats(self.now())
        self.seen = trio.Event()
        """An event that is set when the first frame is captured."""
        self.steering = CaptureControl()
        self.monitor = self.window = ""
        """The name of the monitor, and the identity of the X window, that is recorded; empty unless one was chosen."""
        self.portal: PortalSession | None = None
        """The portal session through which the desktop is recorded, if it needs one."""
        self._subscriptions = list[_Subscription]()
        self._segment_start: Fragment | None = None
        self._focus_entry = b""
        """The latest lines of the audit trail that include a change of the focus."""
        self._missing_changed = trio.Event()
        self._breaches = list[SourceLostError]()
        self.failure = ""
        """The public reason of the failure that ended the session, if any."""
        self.is_out_of_space = False
        """Whether that failure is a full disk or quota."""
        self.participants = list[Participant]()
        """The participants for the manifest; more may be added until the session ends."""
        self._breaks = PauseController(self.clock, self.stop, self._clock_set)
        self.notes: list[Note] = []
        """Informational incidents for the manifest, which do not mark the session as damaged."""
        self._audit_lines, self._waiting_lines = trio.open_memory_channel[bytes](float("inf"))
        """Lines for the audit trail. A guest can come in before it starts, while a slow disk stores the opening."""
        self._interruptions = deque[tuple[GapNote, set[Stream]]](maxlen=len(Stream))
        self._trail_released: trio.Event | None = None
        self._stream_ends = dict[Stream, trio.Event]()
        self._guest_input = AuditBuffer(self.now, WINDOW_MS)
        self.guest_sources = GuestSources()

    @contextmanager
    def subscribe(
        self,
        *,
        on_frame: Callable[[Fragment], None] = lambda _frame: None,
        on_sound: Callable[[Fragment], None] = lambda _sound: None,
        on_audit: Callable[[bytes], None] = lambda _entry: None,
        on_state: Callable[[], None] = lambda: None,
    ) -> Iterator[None]:
        """Pass on frames, sound and the audit trail's entries about the display, until the context exits.

        `on_frame` first receives the start of the current segment, whose header the other frames need. `on_audit` first
        receives the latest change of the focus, which a policy on applications needs. `on_state` is called at once, and
        then whenever `paused` or `figures.missing` may have changed.
        """
        if self._segment_start is not None:
            on_frame(self._segment_start)
        if self._focus_entry:
            on_audit(self._focus_entry)
        on_state()
        subscription = _Subscription(on_frame, on_sound, on_audit, on_state)
        self._subscriptions.append(subscription)
        try:
            yield
        finally:
            self._subscriptions.remove(subscription)

    def _publish_state(self) -> None:
        for subscription in self._subscriptions:
            subscription.on_state()

    # Control during the recording

    @property
    def paused(self) -> str:
        """The reason for the current pause; empty if not paused."""
        return self._breaks.paused

    @property
    def breached(self) -> SourceLostError | None:
        """The policy violation that ended the session, if any."""
        return next(iter(self._breaches), None)

    @property
    def is_quiet(self) -> bool:
        """Whether the recording is paused and capture has stopped."""
        return self._breaks.is_quiet

    def pause(self, reason: Wording = wording.PAUSED) -> None:
        """Stop capturing until `resume`. Each stream records the pause as a gap."""
        self._breaks.pause(reason)
        self._publish_state()

    @property
    def awaits_guest(self) -> bool:
        """Whether nothing has been captured yet, because the recording starts with its first guest."""
        return self._breaks.postponed is not None

    def await_guest(self) -> None:
        """Capture nothing until `begin`. Call it before `screen`."""
        self._breaks.postponed = wording.AWAITING_GUEST
        self._set_missing(wording.AWAITING_GUEST)

    def begin(self) -> None:
        """End the wait for a guest, if there is one."""
        if self.awaits_guest:
            self._breaks.begin()
            self._missing("the recording is starting")

    async def wait_settled(self) -> None:
        """Wait until a pause has taken effect or is over, or the session ends."""
        await self._breaks.wait_settled()
        if self.portal is not None:  # Ctrl-Z stops this process next
            self.portal.set_paused(is_paused=self.is_quiet or self.awaits_guest)
            await self.portal.wait_released()

    async def wait_pause_changed(self) -> None:
        """Wait until `paused` or `is_quiet` may have changed."""
        await self._breaks.wait_changed()

    async def wait_missing_changed(self) -> None:
        """Wait until `figures.missing` has changed."""
        await self._missing_changed.wait()

    def resume(self) -> None:
        """Resume capturing after a pause."""
        if self.paused and self.seen.is_set():
            self._set_missing("the recording is starting again")
        self._breaks.resume()
        self._publish_state()

    async def record(
        self,
        of: RecordingParams,
        storage: SessionStorage,
        subject: RecordingInput,
        begun: Callable[[], None] = lambda: None,
    ) -> Manifest:
        """Record until `stop` is set or the input ends. Raises the errors of pipeline.session.record.

        `begun` is called after the opening is stored and before capture starts.
        """
        self.figures.started = of.opening.started
        self._stream_ends = {stream: trio.Event() for stream in subject.sources}
        if Stream.AUDIT not in subject.sources:
            self._audit_lines.close()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._breaks.watch)
            if self.portal is not None:
                nursery.start_soon(self._follow_portal, self.portal)
                nursery.start_soon(self._pause_portal, self.portal)
            manifest = await record(
                of,
                storage,
                subject.sources,
                stop=self.stop,
                now=self.now,
                noted=self._gap,
                stored=self._sealed,
                exact=subject.exact,
                cut_points=subject.has_cut_points,
                notes=self.notes,
                participants=self.participants,
                begun=begun,
                on_failure=self.fail,
                on_stream_end=lambda stream: self._stream_ends[stream].set(),
                breaches=self._breaches,
            )
            nursery.cancel_scope.cancel()
        return manifest

    def log_event(self, kind: str, **fields: object) -> None:
        """Append an event with the current time to the audit trail."""
        self._append_audit_line(line(kind, self.now(), **fields))

    def _append_audit_line(self, data: bytes) -> None:
        with suppress(trio.ClosedResourceError):  # the trail has ended, or there is none; the manifest has the event
            self._audit_lines.send_nowait(data)

    @contextmanager
    def hold_trail(self) -> Iterator[None]:
        """Keep the audit trail open after `stop` until the context exits, but for at most HOLD_S."""
        self._trail_released = released = trio.Event()
        try:
            yield
        finally:
            released.set()

    async def _wait_for_last_event(self) -> None:
        """Wait until nothing more can be added to the audit trail, which is therefore the last stream to end."""
        await self.stop.wait()
        if self._trail_released is not None:
            with trio.move_on_after(HOLD_S):
                await self._trail_released.wait()
        # A stream reports a gap only when that is over, so one that is still open arrives after `stop`.
        for stream, ended in self._stream_ends.items():
            if stream is not Stream.AUDIT:
                await ended.wait()

    def count_input(self, kind: str, what: str, *, held: bool = False, origin: str = "") -> None:
        """Count a guest's press of a key class or button, for an audit trail that cannot observe it. Thread-safe."""
        if self.guest_sources.client is None:
            self._guest_input.count(kind, what, held=held, origin=origin)

    async def _follow_portal(self, portal: "PortalSession") -> None:
        """Report each interruption at once, and end the session when the desktop ends the sharing for good."""
        while not portal.ended.is_set():
            changed = portal.changed
            if portal.interruption:
                self._missing(portal.interruption)
            await changed.wait()
        self._missing(portal.interruption)
        if not self.stop.is_set():
            self.notes.append(new_note(self.now(), public_part(portal.interruption, wording.SHARING_INTERRUPTED)))
            self.stop.set()

    async def _pause_portal(self, portal: "PortalSession") -> None:
        """Tell the portal session when a pause has taken effect, and when it is over."""
        while True:
            portal.set_paused(is_paused=self.is_quiet or self.awaits_guest)
            await self.wait_pause_changed()

    def fail(self, error: Exception) -> None:
        """End the session because of a failure, so that guests are not told that the owner has ended it."""
        self.figures.failure = self.figures.failure or str(error)
        if not self.stop.is_set():
            self.failure = public_reason(error)
            self.is_out_of_space = getattr(error, "errno", None) in FULL
            self.stop.set()

    def breach(self, reason: Wording, detail: str = "") -> None:
        """End the session because of a policy violation, which the manifest records as an incident."""
        if not self.stop.is_set():
            self._breaches.append(SourceLostError(reason, detail))
            self.figures.failure = self.figures.failure or str(self.breached)
            self.log_event("breach", reason=str(self.breached))
            self.stop.set()

    def _gap(self, gap: GapNote, detail: str) -> None:
        self._count_gap(gap)
        fields = {"stream": gap.stream.name.lower(), "until": gap.last, "reason": gap.reason}
        if detail not in {"", gap.reason}:
            fields["detail"] = detail
        self._append_audit_line(line("gap", gap.first, **fields))

    def _count_gap(self, gap: GapNote) -> None:
        """Count a gap, unless another stream has one at the same time for the same first reason."""
        for other, streams in self._interruptions:
            overlaps = gap.first <= other.last and other.first <= gap.last
            if overlaps and gap.stream not in streams and gap.reason.split("; ")[0] == other.reason.split("; ")[0]:
                streams.add(gap.stream)
                return
        self._interruptions.append((gap, {gap.stream}))
        self.figures.gaps += 1

    def _sealed(self, chunk: Chunk) -> None:
        figures = self.figures
        figures.sealed, figures.written = figures.sealed + chunk.plain, figures.written + chunk.size
        figures.chunks += 1
        figures.taken = max(figures.taken, figures.sealed)  # reads from a file are not counted

    def _clock_set(self, change: ClockSet) -> None:
        self._append_audit_line(line("clock", change.at, was=change.was, shows=change.shows))
        if len(self.notes) < NOTES_MAX:
            template = wording.CLOCK_FORWARD if change.shows > change.was else wording.CLOCK_BACK
            self.notes.append(new_note(change.at, template(abs(change.shows - change.was))))
        elif len(self.notes) == NOTES_MAX:
            self.notes.append(new_note(change.at, wording.CLOCK_AGAIN))

    # Sources

    async def screen(self, display: str, options: DesktopOptions) -> RecordingInput:
        """Return a desktop as a recording input. Raises NoDisplayError, NoEncoderError, UnavailableError."""
        view = CaptureView(options.monitor, options.window, _hidden(options.policy), self._on_capture, self._missing)
        view = await self._resolve(display, replace(view, throttled=self._throttled, is_live=options.live), options)
        self.monitor = view.identity if view.monitor else ""
        self.window = view.identity if view.window else ""
        names = None if options.encoder == "auto" else [options.encoder]
        encoder = BASELINE if options.baseline else await probe(names)
        codec = f"H.264 by {encoder.name} in fragmented MP4, {options.fps} fps"

        # The portal has already sent a picture, so a lock before the first frame is a gap like any later one.
        is_patient = self.portal is not None or self.awaits_guest

        async def video(send: trio.MemorySendChannel[Piece], ending: trio.Event) -> None:
            nonlocal is_patient
            seeing = partial(
                capture, send, display=display, encoder=encoder, now=self.now, stop=ending, steering=self.steering
            )
            try:
                await seeing(fps=options.fps, since=self.figures.started, view=view, patient=is_patient)
            except (CaptureLostError, NoDisplayError) as error:
                raise SourceLostError(wording_of(error, wording.NO_SCREEN), str(error)) from error
            is_empty = self.stop.is_set() and not self.seen.is_set()
            if self.portal is not None and self.portal.interruption and (self.portal.has_failed or is_empty):
                reason = public_part(self.portal.interruption, wording.SHARING_INTERRUPTED)
                raise SourceLostError(reason, self.portal.interruption)
            is_patient = True

        sources: dict[Stream, Source | int] = {Stream.VIDEO: self._breaks.source(video, self._on_frame)}
        if options.audit:
            sources[Stream.AUDIT] = partial(self._trail, display, options, view)
        elif options.live:
            sources[Stream.AUDIT] = partial(self._guests_trail, display)
        if options.sound != "off":
            sources[Stream.SOUND] = await self._sound(options.sound, live=options.live)
            codec += f"; AAC of the {options.sound}"
        return RecordingInput(
            public_part(codec, wording.H264), sources, can_pause=True, policy=options.policy, has_cut_points=True
        )

    async def _resolve(self, display: str, view: CaptureView, options: DesktopOptions) -> CaptureView:
        """Check that a display can be captured, through the portal if there is no other way."""
        if options.picks_window and view.hidden:
            raise UsageError("nothing can be covered in a single window: remove [screen] from the policy")
        if options.open_portal is None:
            return await resolve(display, view)
        if not options.picks_window:
            with suppress(PortalRequiredError):
                return await resolve(display, view)
        self.portal = await options.open_portal()
        return await resolve(display, replace(view, monitor="", portal=self.portal))

    async def _sound(self, wanted: str, *, live: bool) -> Source:
        try:
            server = sound.server(*sound_server())
            device = await sound.check(server, wanted)
        except sound.NoSoundError as error:
            raise UnavailableError(str(error)) from error

        async def listening(send: trio.MemorySendChannel[Piece], ending: trio.Event) -> None:
            since = self.figures.started
            count = sound.FRAMES_LIVE if live else sound.FRAMES
            await sound.listen(send, address=server, source=device, now=self.now, since=since, stop=ending, count=count)

        def heard(fragment: Fragment) -> None:
            self._count_bytes(fragment)
            for subscription in self._subscriptions:
                subscription.on_sound(fragment)

        return self._breaks.source(listening, heard)

    def _on_capture(self, at: Millis, changed: bool) -> None:
        figures = self.figures
        figures.pictures = figures.pictures + 1
        figures.first_picture = figures.first_picture or at
        self._set_missing("" if self.portal is None else self.portal.interruption)  # the frame may precede it
        if changed:
            figures.changed = at
        self.seen.set()
        self._publish_state()

    def _throttled(self, fps: int, reason: str) -> None:
        self.log_event("rate", fps=fps, reason=reason)

    def _missing(self, reason: str) -> None:
        self._set_missing(reason)
        self._publish_state()

    def _set_missing(self, reason: str) -> None:
        if reason != self.figures.missing:
            self.figures.missing = str(reason)
            self._missing_changed.set()
            self._missing_changed = trio.Event()

    def _on_frame(self, fragment: Fragment) -> None:
        self._count_bytes(fragment)
        if fragment.data[4:8] == b"ftyp":
            self._segment_start = fragment
        for subscription in self._subscriptions:
            subscription.on_frame(fragment)

    def _on_trail_entry(self, fragment: Fragment) -> None:
        self._count_bytes(fragment)
        if has_event(fragment.data, "focus"):
            self._focus_entry = fragment.data
        for subscription in self._subscriptions:
            subscription.on_audit(fragment.data)

    def _count_bytes(self, fragment: Fragment) -> None:
        self.figures.taken += len(fragment.data)

    async def _log_resources(self, watch: Callable[[EventSink], Awaitable[None]]) -> None:
        """Add programs and files to the audit trail until the recording ends, except during a pause."""

        def log(kind: str, **fields: object) -> None:
            if not (self.paused or self.awaits_guest) or kind == "gap":
                self.log_event(kind, **fields)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(_cancel_when, self.stop, nursery.cancel_scope)
            await watch(log)

    async def _trail(
        self, display: str, options: DesktopOptions, view: CaptureView, send: trio.MemorySendChannel[Piece]
    ) -> None:
        titles = options.titles
        emit = partial(self._write_line, send)
        resumed = is_first = self.awaits_guest

        async def watch(out: trio.MemorySendChannel[Piece], ending: trio.Event) -> None:
            async def say(kind: str, **fields: object) -> None:
                await out.send(Fragment(line(kind, self.now(), **fields), self.now(), self.now()))

            nonlocal resumed, is_first
            watching = partial(audit, out, display=display, now=self.now, stop=ending, titles=titles, patient=resumed)
            watching = partial(watching, log=self._guest_input, sources=self.guest_sources)
            async with trio.open_nursery() as nursery:
                if self.portal is not None or ":" not in display:
                    is_window = self.portal is not None and self.portal.is_window
                    await nursery.start(partial(audit_wayland, is_window=is_window), out, self._guest_input, ending)
                else:
                    await nursery.start(
                        partial(watching, hidden=view.hidden, only=view.identity if view.window else "")
                    )
                if resumed:
                    await say("resume", **({"first": True} if is_first else {}))
                    is_first = False
            if not self.stop.is_set():
                resumed = True
                await say("pause", reason=self.paused)

        await emit(line("start", self.now(), display=display))
        if resumed:
            await emit(line("pause", self.now(), reason=wording.AWAITING_GUEST))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._write_waiting_lines, send)
            if options.watch_resources is not None:
                nursery.start_soon(self._log_resources, options.watch_resources)
            try:
                await self._breaks.source(watch, self._on_trail_entry)(send)
            except* NoDisplayError as errors:
                await emit(line("end", self.now(), reason=public_reason(cause(errors))))
            await self._wait_for_last_event()
            self._audit_lines.close()
        await emit(line("end", self.now()))

    async def _guests_trail(self, display: str, send: trio.MemorySendChannel[Piece]) -> None:
        """Record the guests' actions and signatures, but nothing about the display's keys, buttons and windows."""
        emit = partial(self._write_line, send)
        await emit(line("start", self.now(), display=display))
        await emit(line("gap", self.now(), source="display", reason="the setting record.audit is off"))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._write_waiting_lines, send)
            await self._wait_for_last_event()
            self._audit_lines.close()
        await emit(line("end", self.now()))

    async def _write_waiting_lines(self, send: trio.MemorySendChannel[Piece]) -> None:
        async for data in self._waiting_lines:
            await self._write_line(send, data)

    async def _write_line(self, send: trio.MemorySendChannel[Piece], data: bytes) -> None:
        fragment = Fragment(data, self.now(), self.now())
        self._count_bytes(fragment)
        await send.send(fragment)

    async def file(self, name: str) -> RecordingInput:
        """Return a file, or standard input for "-", as a recording input."""
        try:
            fd = sys.stdin.fileno() if name == "-" else os.open(name, os.O_RDONLY | os.O_CLOEXEC)
            status = os.fstat(fd)
        except OSError as error:
            raise UnavailableError(f"{name} cannot be read: {error.strerror}") from error
        if stat.S_ISDIR(status.st_mode):
            raise UsageError(
                f"{name} is a directory: record a single file, or pack the directory into an archive first"
            )
        if stat.S_ISREG(status.st_mode):
            if not status.st_size:
                raise UnavailableError(f"{name} is empty: there is nothing to record")
            return RecordingInput(wording.BYTES, {Stream.VIDEO: fd}, exact=True, total=status.st_size)
        first = await trio.to_thread.run_sync(os.read, fd, READ_BYTES, abandon_on_cancel=True)
        if not first:
            raise UnavailableError(f"{name} is empty: there is nothing to record")
        return RecordingInput(wording.BYTES, {Stream.VIDEO: partial(self._pipe, fd, first)}, exact=True)

    async def _pipe(self, fd: int, data: bytes, send: trio.MemorySendChannel[Piece]) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_cancel_when, self.stop, nursery.cancel_scope)
            while data:
                fragment = Fragment(data, self.now(), self.now())
                self._count_bytes(fragment)
                await send.send(fragment)
                data = await trio.to_thread.run_sync(os.read, fd, READ_BYTES, abandon_on_cancel=True)
            nursery.cancel_scope.cancel()


def _hidden(policy: Policy | None) -> str:
    """Return the windows and zones that a policy redacts, encoded for the capture process."""
    if policy is None:
        return ""
    zones = tuple((zone.x, zone.y, zone.width, zone.height) for zone in policy.zones)
    return RedactionRules(policy.covered, policy.applications, zones).text()


def new_session_terms(
    secrets: Secrets, subject: RecordingInput, network: Network, started: Millis, bounds: Bounds
) -> RecordingParams:
    """Return the opening and keys of a new session: a one-time key certified by the identity, and a derived secret."""
    ephemeral = KeyPair.from_seed(os.urandom(32))
    identity = secrets.identity
    owner = secrets.address
    one_use = uuid.uuid4().bytes
    session = session_id(owner, one_use, ephemeral.public)
    generation = len(secrets.masters) - 1
    opening = Opening(
        session=session,
        network=network,
        owner=owner,
        uuid=one_use,
        ephemeral=ephemeral.public,
        identity=NodeId(identity.public),
        started=started,
        policy=policy_digest(subject.policy, network) if subject.policy else bytes(32),
        streams=tuple(sorted(subject.sources)),
        codec=str(subject.codec),
        recorder=str(public_part(f"lucid-node {version('lucid-node')}", wording.RECORDER)),
        device=_device(identity.public),
        chunk_low=bounds.low,
        chunk_high=bounds.high,
        chunk_age_ms=bounds.age_ms,
        key_generation=generation,
    )
    return RecordingParams(opening, identity, ephemeral, secrets.session_secret(generation, session))


def _device(identity: bytes) -> bytes:
    """Return a fingerprint that distinguishes this machine without naming it: a keyed hash of its ID."""
    try:
        machine = Path("/etc/machine-id").read_bytes()
    except OSError:
        machine = os.uname().nodename.encode()
    return blake3(b"lucid/device/v1" + machine, key=identity).digest()


async def _cancel_when(event: trio.Event, scope: trio.CancelScope) -> None:
    await event.wait()
    scope.cancel()
