"""One session while it is recorded, for whoever starts it: a command, a page, a desktop's host.

    recorder = Recorder()                                       the session's clock starts
    source = await recorder.screen(":0", DesktopOptions())              or `recorder.file("-")`
    manifest = await recorder.record(terms(…), places, source)  until `recorder.stop`; `pause`, `resume` and `figures` meanwhile

The audit trail tells what happened to the session itself, too: `start` and `end`; `pause` and `resume`; the `gap` of each
stream with its `reason`, from `t` `until`; `clock` when somebody sets the wall clock, which was about to say `was` and now
`shows` another time. Its own times are the session's, which no wall clock moves.
"""

import os
import stat
import sys
import uuid
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from importlib.metadata import version
from pathlib import Path
from typing import Final

import trio
from blake3 import blake3

from consensus.ids import Millis, Network, NodeId, session_id
from consensus.signing import KeyPair
from node.config import sound_server
from node.exits import UnavailableError, UsageError
from node.wallet.vault import Secrets
from pipeline.clock import ClockSet, SessionClock
from pipeline.pauses import Breaks, Capturing
from pipeline.proofs.manifest import Chunk, GapNote, Incident, Manifest, Opening, Participant
from pipeline.proofs.policy import Policy, policy_digest
from pipeline.sealing.chunk import Bounds
from pipeline.session import Places, Source, SourceLostError, Terms, cause, record
from pipeline.sources import sound
from pipeline.sources.audit import audit, line
from pipeline.sources.capture import CaptureLostError, Steering, Viewing, capture, probe, resolve
from pipeline.sources.display import NoDisplayError
from pipeline.sources.redaction import Hidden
from pipeline.stream import Fragment, Piece, Stream

READ_BYTES: Final = 1 << 18
NOTES_MAX: Final = 256
"""Of settings of the wall clock in a manifest; the trail has them all."""


@dataclass(frozen=True, slots=True)
class DesktopOptions:
    """How a desktop is recorded."""

    fps: int = 15
    encoder: str = "auto"
    audit: bool = True
    titles: bool = False
    sound: str = "off"
    """Or "desktop", what it plays, or "mic"."""
    live: bool = False
    """Somebody sees and hears it as it is recorded."""
    monitor: str = ""
    window: str = ""
    """Instead of the whole screen, as pipeline.sources.capture.Viewing names them."""
    policy: Policy | None = None
    """What guests can be allowed at most, and what nobody sees."""


@dataclass(frozen=True, slots=True)
class Subject:
    """What is recorded: a source for each stream, and what the opening says of it."""

    codec: str
    sources: dict[Stream, Source | int]
    exact: bool = False
    """Whether the video stream is bytes without structure."""
    total: int | None = None
    can_pause: bool = False
    policy: Policy | None = None
    """What guests can be allowed at most."""


@dataclass(slots=True)
class Figures:
    """What a recording has so far."""

    started: Millis
    taken: int = 0
    """Bytes of all streams, sealed or in the journals."""
    sealed: int = 0
    """Of these, what sealed chunks hold."""
    written: int = 0
    """Bytes of the sealed chunks themselves."""
    chunks: int = 0
    gaps: int = 0
    pictures: int = 0
    changed: Millis | None = None
    """When the picture was another one last."""
    missing: str = ""
    """Why there is no picture at the moment."""


class Recorder:
    """One session, from its opening to its manifest."""

    def __init__(self, clock: SessionClock | None = None) -> None:
        self.clock = clock or SessionClock()
        self.now = self.clock.now
        self.stop = trio.Event()
        self.figures = Figures(self.now())
        self.seen = trio.Event()
        """Set with the first picture."""
        self.steering = Steering()
        self.monitor = ""
        """The name of the monitor that is recorded; empty unless one was chosen."""
        self.show: Callable[[Fragment], None] = lambda _frame: None
        """Hears of each frame that is recorded."""
        self.notice: Callable[[bytes], None] = lambda _trail: None
        """Hears what the audit trail tells of the display."""
        self.on_state: Callable[[], None] = lambda: None
        """Called at once when `paused` or `figures.missing` may have changed."""
        self.breached = ""
        """What ended the session because its policy forbids it."""
        self.hear: Callable[[Fragment], None] = lambda _sound: None
        """Hears of each piece of sound."""
        self.participants = list[Participant]()
        """Who took part, for the manifest; may grow until the end."""
        self._breaks = Breaks(self.clock, self.stop, self._clock_set)
        self.notes: list[Incident] = []
        """What the manifest shall say besides, which damages nothing."""
        self._told: Callable[[bytes], None] = lambda _line: None
        """Takes a line for the trail."""

    # ------------------------------------------------------------------ while it runs

    @property
    def paused(self) -> str:
        """Why it is paused; empty when it is not."""
        return self._breaks.paused

    @property
    def is_quiet(self) -> bool:
        """Whether it is paused and nothing is captured any more."""
        return self._breaks.is_quiet

    def pause(self, reason: str = "paused by its owner") -> None:
        """Capture nothing until `resume`; a gap in each stream says so."""
        self._breaks.pause(reason)
        self.on_state()

    async def settled(self) -> None:
        """Wait until a pause has taken hold, is over again, or the session ends."""
        await self._breaks.settled()

    def resume(self) -> None:
        """Go on."""
        if self.paused and self.seen.is_set():
            self.figures.missing = "the recording is starting again"
        self._breaks.resume()
        self.on_state()

    async def record(
        self, of: Terms, places: Places, subject: Subject, begun: Callable[[], None] = lambda: None
    ) -> Manifest:
        """Record until `stop` or until there is no more; raises as pipeline.session.record does.

        `begun` is called when the session is in the records and nothing is captured yet.
        """
        self.figures.started = of.opening.started
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._breaks.watch)
            manifest = await record(
                of,
                places,
                subject.sources,
                stop=self.stop,
                now=self.now,
                noted=self._gap,
                stored=self._sealed,
                exact=subject.exact,
                notes=self.notes,
                participants=self.participants,
                begun=begun,
            )
            nursery.cancel_scope.cancel()
        return manifest

    def tell(self, kind: str, **fields: object) -> None:
        """Have the trail say that something happened now."""
        self._told(line(kind, self.now(), **fields))

    def breach(self, what: str) -> None:
        """End the session for something that its policy forbids; the manifest has it as an incident."""
        if not self.stop.is_set():
            self.breached = what
            self.tell("breach", reason=what)
            self.stop.set()

    def _gap(self, gap: GapNote) -> None:
        self.figures.gaps += 1
        fields = {"stream": gap.stream.name.lower(), "until": gap.last, "reason": gap.reason}
        self._told(line("gap", gap.first, **fields))

    def _sealed(self, chunk: Chunk) -> None:
        figures = self.figures
        figures.sealed, figures.written = figures.sealed + chunk.plain, figures.written + chunk.size
        figures.chunks += 1
        figures.taken = max(figures.taken, figures.sealed)  # of a file nobody counts what is read

    def _clock_set(self, found: ClockSet) -> None:
        self._told(line("clock", found.at, was=found.was, shows=found.shows))
        if len(self.notes) < NOTES_MAX:
            seconds = (found.shows - found.was) / 1000
            told = f"the wall clock was set {'forward' if seconds > 0 else 'back'} by {abs(seconds):.1f} s"
            self.notes.append(Incident(found.at, False, f"{told}; the session's times go on from its opening"))
        elif len(self.notes) == NOTES_MAX:
            told = "the wall clock was set again; only the audit trail lists this change and later ones"
            self.notes.append(Incident(found.at, False, told))

    # ------------------------------------------------------------------ what it records

    async def screen(self, display: str, options: DesktopOptions) -> Subject:
        """A desktop. Raises NoDisplay, NoEncoder, Unavailable."""
        view = Viewing(options.monitor, options.window, _hidden(options.policy), self._seen, self._missing)
        view = await resolve(display, view)
        self.monitor = view.identity if view.monitor else ""
        encoder = await probe(None if options.encoder == "auto" else [options.encoder])
        codec = f"H.264 by {encoder.name} in fragmented MP4, {options.fps} fps"

        resumed = False

        async def video(send: trio.MemorySendChannel[Piece], ending: trio.Event) -> None:
            nonlocal resumed
            seeing = partial(
                capture, send, display=display, encoder=encoder, now=self.now, stop=ending, steering=self.steering
            )
            try:
                await seeing(fps=options.fps, since=self.figures.started, view=view, patient=resumed)
            except (CaptureLostError, NoDisplayError) as error:
                raise SourceLostError(str(error)) from error
            resumed = True

        sources: dict[Stream, Source | int] = {Stream.VIDEO: self._breaks.source(video, self._shown)}
        if options.audit:
            sources[Stream.AUDIT] = partial(self._trail, display, options.titles, view)
        elif options.live:
            sources[Stream.AUDIT] = partial(self._guests_trail, display)
        if options.sound != "off":
            sources[Stream.SOUND] = await self._sound(options.sound, live=options.live)
            codec += f"; AAC of the {options.sound}"
        return Subject(codec, sources, can_pause=True, policy=options.policy)

    async def _sound(self, wanted: str, *, live: bool) -> Source:
        try:
            place = sound.server(*sound_server())
            device = await sound.check(place, wanted)
        except sound.NoSoundError as error:
            raise UnavailableError(str(error)) from error

        async def listening(send: trio.MemorySendChannel[Piece], ending: trio.Event) -> None:
            since = self.figures.started
            count = sound.FRAMES_LIVE if live else sound.FRAMES
            await sound.listen(send, place=place, source=device, now=self.now, since=since, stop=ending, count=count)

        def heard(fragment: Fragment) -> None:
            self._taken(fragment)
            self.hear(fragment)

        return self._breaks.source(listening, heard)

    def _seen(self, at: Millis, changed: bool) -> None:
        figures = self.figures
        figures.pictures, figures.missing = figures.pictures + 1, ""
        if changed:
            figures.changed = at
        self.seen.set()
        self.on_state()

    def _missing(self, reason: str) -> None:
        self.figures.missing = reason
        self.on_state()

    def _counted(self, capturing: Capturing) -> Source:
        return self._breaks.source(capturing, self._taken)

    def _shown(self, fragment: Fragment) -> None:
        self._taken(fragment)
        self.show(fragment)

    def _noticed(self, fragment: Fragment) -> None:
        self._taken(fragment)
        self.notice(fragment.data)

    def _taken(self, fragment: Fragment) -> None:
        self.figures.taken += len(fragment.data)

    async def _trail(self, display: str, titles: bool, view: Viewing, send: trio.MemorySendChannel[Piece]) -> None:
        lines, waiting = trio.open_memory_channel[bytes](float("inf"))

        async def tell(data: bytes) -> None:
            fragment = Fragment(data, self.now(), self.now())
            self._taken(fragment)
            await send.send(fragment)

        async def pass_on() -> None:
            async for data in waiting:
                await tell(data)

        resumed = False

        async def watch(out: trio.MemorySendChannel[Piece], ending: trio.Event) -> None:
            async def say(kind: str, **fields: object) -> None:
                await out.send(Fragment(line(kind, self.now(), **fields), self.now(), self.now()))

            nonlocal resumed
            watching = partial(audit, out, display=display, now=self.now, stop=ending, titles=titles, patient=resumed)
            async with trio.open_nursery() as nursery:
                await nursery.start(partial(watching, hidden=view.hidden, only=view.identity if view.window else ""))
                if resumed:
                    await say("resume")
            if not self.stop.is_set():
                resumed = True
                await say("pause", reason=self.paused)

        await tell(line("start", self.now(), display=display))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(pass_on)
            self._told = partial(_send, lines)
            try:
                await self._breaks.source(watch, self._noticed)(send)
            except* NoDisplayError as errors:
                await tell(line("end", self.now(), reason=str(cause(errors))))
            await self.stop.wait()
            lines.close()
        await tell(line("end", self.now()))
        if self.breached:
            raise SourceLostError(self.breached)

    async def _guests_trail(self, display: str, send: trio.MemorySendChannel[Piece]) -> None:
        """Keep what guests did and signed, but nothing about the display's keys, buttons and windows."""
        lines, waiting = trio.open_memory_channel[bytes](float("inf"))
        self._told = partial(_send, lines)

        async def close() -> None:
            await self.stop.wait()
            self.tell("end")
            lines.close()

        self.tell("start", display=display)
        self.tell("gap", source="display", reason="the setting record.audit is off")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(close)
            async for data in waiting:
                fragment = Fragment(data, self.now(), self.now())
                self._taken(fragment)
                await send.send(fragment)
        if self.breached:
            raise SourceLostError(self.breached)

    async def file(self, name: str) -> Subject:
        """The bytes of a file, or of standard input for "-"."""
        try:
            fd = sys.stdin.fileno() if name == "-" else os.open(name, os.O_RDONLY | os.O_CLOEXEC)
            status = os.fstat(fd)
        except OSError as error:
            raise UnavailableError(f"{name} cannot be read: {error.strerror}") from error
        if stat.S_ISDIR(status.st_mode):
            raise UsageError(f"{name} is a folder: record one file, or pack the folder first")
        if stat.S_ISREG(status.st_mode):
            if not status.st_size:
                raise UnavailableError(f"{name} is empty: there is nothing to record")
            return Subject("bytes", {Stream.VIDEO: fd}, exact=True, total=status.st_size)
        first = await trio.to_thread.run_sync(os.read, fd, READ_BYTES, abandon_on_cancel=True)
        if not first:
            raise UnavailableError(f"{name} is empty: there is nothing to record")
        return Subject("bytes", {Stream.VIDEO: partial(self._pipe, fd, first)}, exact=True)

    async def _pipe(self, fd: int, data: bytes, send: trio.MemorySendChannel[Piece]) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_cancel_when, self.stop, nursery.cancel_scope)
            while data:
                fragment = Fragment(data, self.now(), self.now())
                self._taken(fragment)
                await send.send(fragment)
                data = await trio.to_thread.run_sync(os.read, fd, READ_BYTES, abandon_on_cancel=True)
            nursery.cancel_scope.cancel()


def _hidden(policy: Policy | None) -> str:
    """What a policy covers, for whoever takes the pictures."""
    if policy is None:
        return ""
    zones = tuple((one.x, one.y, one.width, one.height) for one in policy.zones)
    return Hidden(policy.covered, policy.applications, zones).text()


def terms(secrets: Secrets, subject: Subject, network: Network, started: Millis, bounds: Bounds) -> Terms:
    """What a new session is recorded under: its own one-use key, certified by the identity, and a secret of the vault's."""
    ephemeral = KeyPair.from_seed(os.urandom(32))
    identity, owner, one_use = secrets.identity, secrets.address, uuid.uuid4().bytes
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
        codec=subject.codec,
        recorder=f"lucid-node {version('lucid-node')}",
        device=_device(identity.public),
        chunk_low=bounds.low,
        chunk_high=bounds.high,
        chunk_age_ms=bounds.age_ms,
        key_generation=generation,
    )
    return Terms(opening, identity, ephemeral, secrets.session_secret(generation, session))


def _device(identity: bytes) -> bytes:
    """A fingerprint that tells this machine from others without naming it: BLAKE3 of its id, keyed by the identity."""
    try:
        machine = Path("/etc/machine-id").read_bytes()
    except OSError:
        machine = os.uname().nodename.encode()
    return blake3(b"lucid/device/v1" + machine, key=identity).digest()


def _send(lines: trio.MemorySendChannel[bytes], data: bytes) -> None:
    with suppress(trio.ClosedResourceError):  # the trail has ended; the manifest has it all the same
        lines.send_nowait(data)


async def _cancel_when(event: trio.Event, scope: trio.CancelScope) -> None:
    await event.wait()
    scope.cancel()
