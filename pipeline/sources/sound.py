"""Sound capture: the desktop's output or the microphone, as AAC in fragmented MP4.

    sound server ─→ pipeline.sources.pulse ─→ FFmpeg ─→ frames of 1024 samples ─→ SoundClock ─→ half-second fragments

FFmpeg runs as a separate process, which may crash and reads only from a pipe. It counts samples by the sound card's
clock, which drifts from the session clock. SoundClock tracks the arrival times of frames to keep sound and video in
sync for hours. Decode times are samples since the start of the session, across all segments.

AAC is used because every player that supports H.264 in MP4 supports it, unlike Opus. Source: ISO/IEC 14496-3 §1.A.2
(ADTS), 14496-12 §8, 14496-1 §7.2.6 (esds).
"""

import os
import struct
import tempfile
from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from os import close, pipe
from typing import Final

import trio

from consensus.backoff import RetryDelays
from consensus.errors import LucidError
from consensus.ids import Millis
from pipeline.child import child
from pipeline.patience import move_on_when_stalled
from pipeline.programs import python_command
from pipeline.proofs.wording import NO_SOUND, SOUND_FELL_SILENT, public_part
from pipeline.sources.pulse import DEFAULT_INPUT, DEFAULT_OUTPUT, RATE
from pipeline.stream import Fragment, Gap, Piece
from pipeline.system_packages import missing_program
from pipeline.video.boxes import BRAND, MATRIX, box

SOURCES: Final = {"desktop": DEFAULT_OUTPUT, "mic": DEFAULT_INPUT}
"""The sound sources, and the sound server's names for them."""
SAMPLES: Final = 1024
FRAMES: Final = 23
"""Frames per fragment (491 ms)."""
FRAMES_LIVE: Final = 5
"""Frames per fragment if the sound is also played live (107 ms)."""
BITS: Final = 96_000
LATE: Final = 3 * SAMPLES
"""Minimum delay between a frame's first sample and its arrival here. The encoder buffers two further frames."""
LEAP: Final = RATE // 4
"""Maximum deviation of a fragment from its expected time. A larger one means that samples were lost."""
SLEW: Final = RATE // 1000
"""Maximum correction of a fragment's time."""
WAITED_S: Final = 0.005
"""A frame that was awaited for this long is fresh and does not come from a backlog."""
STEADY_FRAMES: Final = 12
STEADY_JITTER: Final = 2 * SAMPLES
"""Frames arrive in real time once their delay is the same, within this many samples, after STEADY_FRAMES more."""
UNSTEADY_FRAMES_MAX: Final = 6 * FRAMES
"""How many frames wait for a steady delay after it has stopped falling (3 s)."""
HELD_FRAMES_MAX: Final = 60 * FRAMES
"""How many frames wait while the delay keeps falling (29 s), which is more than a sound server buffers."""
SILENT_S: Final = 5.0
RETRY_S: Final = (0.25, 10.0)
START_S: Final = 10.0

_SILENT: Final = f"the sound server delivered nothing for {SILENT_S:g} s"
_HEADER: Final = 7


class NoSoundError(LucidError):
    """Sound cannot be recorded. The message gives the cause and a fix."""


def server(named: str | None, runtime: str | None) -> str:
    """Find the sound server's socket: from PULSE_SERVER, else the user's, else the system's. Raises NoSoundError."""
    addresses = [one.rpartition("}")[2].removeprefix("unix:") for one in (named or "").split()]
    if named and not any(address.startswith("/") for address in addresses):
        raise NoSoundError(f"PULSE_SERVER={named} is not on this machine: record on the machine that plays the sound")
    user = os.path.join(runtime or f"/run/user/{os.getuid()}", "pulse/native")
    for path in [address for address in addresses if address.startswith("/")] or [user, "/run/pulse/native"]:
        if os.path.exists(path):
            return path
    raise NoSoundError(
        f"no sound server is running for this user ({addresses[0] if named else user} is missing): "
        "log in on the desktop, or start its sound server, such as pipewire-pulse"
    )


def command(address: str, source: str) -> list[str]:
    """Return the command that writes a source's sound to stdout as AAC, flushing after each frame."""
    # fmt: off
    return [
        *_listener(address, source),
        "ffmpeg", "-hide_banner", "-nostats", "-nostdin", "-loglevel", "error", "-fflags", "nobuffer",
        "-probesize", "32", "-analyzeduration", "0", "-f", "s16le", "-ar", str(RATE), "-ac", "2", "-i", "pipe:0",
        "-c:a", "aac", "-b:a", str(BITS), "-f", "adts", "-flush_packets", "1", "pipe:1",
    ]
    # fmt: on


def _listener(address: str, source: str) -> list[str]:
    return python_command("pipeline.sources.pulse", address, SOURCES.get(source, source))


def frames(pending: bytearray) -> Iterator[bytes]:
    """Remove complete AAC frames from `pending` and yield them without headers. Raises ValueError for other data."""
    while len(pending) >= _HEADER:
        size = (pending[3] & 3) << 11 | pending[4] << 3 | pending[5] >> 5
        if pending[0] != 0xFF or pending[1] & 0xF7 != 0xF1 or size < _HEADER:
            raise ValueError("FFmpeg wrote something else than AAC")
        if size > len(pending):
            return
        frame = bytes(pending[_HEADER:size])
        del pending[:size]
        yield frame


class SoundClock:
    """Places AAC frames on the session clock, in samples since the session's start, based on their arrival times.

    Late frames mean either that sound was lost or that the encoder is working through a backlog, as it does after a
    slow start. A placed fragment cannot be moved back, so frames wait until their delay shows which it is.
    """

    def __init__(self, end: int, count: int = FRAMES) -> None:
        """Start at sample `end`, with `count` frames per fragment."""
        self._slew = SLEW * count // FRAMES
        self.end = end
        """The end of the last fragment."""
        self._base: int | None = None
        self._arrived = self._placed = 0
        self._soonest: int | None = None
        self._lately: deque[int] = deque(maxlen=40 * FRAMES // count)
        """For each recent fragment, the delay of its least delayed frame."""
        self._fell_to = self._fell_at = 0
        """The delay and the number of arrived frames when the delay last fell."""
        self._is_steady = False

    @property
    def can_place(self) -> bool:
        """Whether the time of the frames that have arrived is known, or they have waited for long enough."""
        return (
            not self._is_in_doubt()
            or self._is_steady
            or self._arrived - self._fell_at >= UNSTEADY_FRAMES_MAX
            or self._arrived - self._placed >= HELD_FRAMES_MAX
        )

    def _is_in_doubt(self) -> bool:
        return self._base is None or (self._soonest is not None and self._soonest - LATE - self._base > LEAP)

    def arrive(self, count: int, at: int, *, at_once: bool) -> None:
        """Record the arrival of `count` frames. `at_once` means that they were awaited and are not from a backlog."""
        self._arrived += count
        if not at_once and not self._is_in_doubt():
            return
        late = at - (self._arrived - 1) * SAMPLES
        if self._soonest is None or late < self._fell_to - STEADY_JITTER:
            self._fell_to, self._fell_at = late, self._arrived
        self._soonest = late if self._soonest is None else min(self._soonest, late)
        self._is_steady = late - self._soonest <= STEADY_JITTER and self._arrived - self._fell_at >= STEADY_FRAMES

    def place(self, count: int) -> tuple[int, int]:
        """Return the first sample of the next `count`-frame fragment, and how many samples are missing before it.

        `_base` is the session time of the encoder's first sample. Frames can arrive late but never early, so the least
        delay of the last 20 seconds is the best evidence of it. The base follows that by at most a millisecond for each
        half second, which is far more than a sound card drifts and too little to hear. Only a difference beyond LEAP
        moves it at once, and that leaves a gap.

        A fragment never starts more than one such step before the end of the previous one.
        """
        if self._soonest is not None:
            if self._base is None or abs(self._soonest - LATE - self._base) > LEAP:
                self._lately.clear()
                self._base = self._soonest - LATE
            self._lately.append(self._soonest)
            self._base += max(-self._slew, min(self._slew, min(self._lately) - LATE - self._base))
            self._soonest = None
        assert self._base is not None
        # If the card's clock drifts, fragments can be shorter than their sample count implies, and overlap slightly.
        start = max(self.end - (self._slew if self._placed else 0), self._base + self._placed * SAMPLES)
        missing = max(0, start - self.end)
        self._placed = self._placed + count
        self.end = start + count * SAMPLES
        return start, missing


def segment_header() -> bytes:
    """Return the `ftyp` and `moov` boxes of a segment: stereo, 48 kHz, AAC-LC."""
    setup = b"\x11\x90"  # object type 2, frequency index 3, two channels
    decoder = b"\x04" + bytes((13 + 2 + len(setup),)) + struct.pack(">BB3sII", 0x40, 0x15, bytes(3), BITS, BITS)
    inner = decoder + b"\x05" + bytes((len(setup),)) + setup + b"\x06\x01\x02"
    esds = box(b"esds", 0, b"\x03" + bytes((3 + len(inner),)) + b"\0\1\0" + inner)
    entry = box(b"mp4a", bytes(6), b"\0\1", bytes(8), struct.pack(">HHI", 2, 16, 0), RATE << 16, esds)
    empty = box(b"stts", 0, 0), box(b"stsc", 0, 0), box(b"stsz", 0, 0, 0), box(b"stco", 0, 0)
    table = box(b"stbl", box(b"stsd", 0, 1, entry), *empty)
    media = box(b"minf", box(b"smhd", 0, 0), box(b"dinf", box(b"dref", 0, 1, box(b"url ", 1))), table)
    media = box(b"mdia", box(b"mdhd", 0, 0, 0, RATE, 0, 0x55C40000), box(b"hdlr", 0, 0, b"soun", 0, 0, 0, b"\0"), media)
    shape = box(b"tkhd", 7, 0, 0, 1, 0, 0, 0, 0, 0, 0x1000000, MATRIX, 0, 0)
    head = box(b"mvhd", 0, 0, 0, RATE, 0, 0x10000, 0x1000000, 0, 0, MATRIX, bytes(24), 2)
    extends = box(b"mvex", box(b"trex", 0, 1, 1, SAMPLES, 0, 0))
    return box(b"ftyp", b"iso5", 512, b"iso5iso6mp41", BRAND) + box(b"moov", head, box(b"trak", shape, media), extends)


def fragment(number: int, start: int, frames: Sequence[bytes]) -> bytes:
    """Encode consecutive frames as one fragment. `number` counts fragments from 1 within a segment."""
    sizes = b"".join(len(frame).to_bytes(4, "big") for frame in frames)
    time = box(b"tfdt", 1 << 24, struct.pack(">Q", start))
    head = len(
        box(b"moof", box(b"mfhd", 0, 0), box(b"traf", box(b"tfhd", 0x20000, 1), time, box(b"trun", 0x201, 0, 0, sizes)))
    )
    track = box(b"traf", box(b"tfhd", 0x20000, 1), time, box(b"trun", 0x201, len(frames), head + 8, sizes))
    return box(b"moof", box(b"mfhd", 0, number), track) + box(b"mdat", *frames)


class _SoundSender:
    """Sends sound fragments, each preceded by any pending gap."""

    def __init__(
        self, send: "trio.MemorySendChannel[Piece]", now: Callable[[], Millis], since: Millis, count: int
    ) -> None:
        self._send = send
        self._now = now
        self._since = since
        self.count = count
        self._last = now()  # end of the recorded sound
        self.end = 0
        self.lost = ""

    def at(self) -> int:
        """Return the current time in samples since the start of the session."""
        return (self._now() - self._since) * RATE // 1000

    async def take(self, timeline: SoundClock, number: int, ready: Sequence[bytes]) -> None:
        """Send AAC frames as the MP4 fragment with sequence number `number`."""
        start, missing = timeline.place(len(ready))
        first = self._moment(start)
        if not self.lost and number > 1 and missing > LEAP:
            self.lost = SOUND_FELL_SILENT
        await self._gap(first)
        data = fragment(number, start, ready)
        self.end, self._last = timeline.end, self._moment(timeline.end)
        await self._send.send(Fragment(segment_header() + data if number == 1 else data, first, self._last))

    async def close(self) -> None:
        """Send the gap that is still open, if any."""
        await self._gap(self._now())

    async def _gap(self, until: Millis) -> None:
        if self.lost:
            await self._send.send(Gap(min(self._last, until), until, public_part(self.lost, NO_SOUND), self.lost))
            self.lost = ""

    def _moment(self, samples: int) -> Millis:
        return Millis(self._since + samples * 1000 // RATE)


async def listen(
    send: "trio.MemorySendChannel[Piece]",
    *,
    address: str,
    source: str,
    now: Callable[[], Millis],
    since: Millis,
    stop: trio.Event,
    count: int = FRAMES,
) -> None:
    """Capture sound from a device and send it as MP4 fragments until `stop` is set.

    `address` is the sound server's socket, and `since` is the start of the session. `source` is the device returned by
    `check`, or a key of SOURCES. `count` is the number of frames per fragment. If the server exits, stalls or is not
    yet running, a gap is recorded and the connection is retried.
    """
    out = _SoundSender(send, now, since, count)
    delays = RetryDelays(*RETRY_S)
    while True:
        begun = trio.current_time()
        out.lost = await _run(command(address, source), partial(_forward_frames, out=out, stop=stop), stop) or out.lost
        if stop.is_set():
            break
        with trio.move_on_after(delays.next(restart=trio.current_time() - begun > RETRY_S[1])):
            await stop.wait()
    await out.close()


async def has_output(address: str) -> bool:
    """Return whether a sound server has a default output to which streams can connect."""
    done = await trio.run_process(_listener(address, "desktop"), capture_stdout=True, capture_stderr=True, check=False)
    return bool(done.stdout)


async def check(address: str, source: str) -> str:
    """Check that a source delivers sound, and return the device to record. Raises NoSoundError.

    The desktop's sound follows the default output. A microphone is fixed, because another could hear a different room.
    """
    if problem := missing_program(("ffmpeg", "ffmpeg libpulse0")):
        raise NoSoundError(f"sound cannot be recorded, because {problem}")
    stop = trio.Event()
    reason = ""

    async def hear(sound: trio.abc.ReceiveStream) -> str:
        data = await _receive(sound, stop)
        if data:
            stop.set()
        return _SILENT if data is None else ""

    with move_on_when_stalled(START_S):
        done = await trio.run_process(_listener(address, source), capture_stdout=True, capture_stderr=True, check=False)
        device = done.stdout.decode()
        reason = done.stderr.decode(errors="replace").strip()
        if device:
            reason = await _run(command(address, device), hear, stop)
    if not stop.is_set():
        raise NoSoundError(
            f"the sound server delivers no sound ({reason or 'it does not respond'}): check `pactl info`"
        )
    return DEFAULT_OUTPUT if source == "desktop" else device


async def _run(
    program: Sequence[str], read: Callable[[trio.abc.ReceiveStream], Awaitable[str]], stop: trio.Event
) -> str:
    """Run FFmpeg once and `read` its output. Return why it exited, or an empty string if `stop` was set."""
    reading, writing = pipe()
    with tempfile.TemporaryFile() as complaints:
        async with trio.lowlevel.FdStream(reading) as sound, child(program, stdout=writing, stderr=complaints.fileno()):
            close(writing)
            reason = await read(sound)
        complaints.seek(0)
        lines = complaints.read(4096).decode(errors="replace").split("\n")
    if stop.is_set():
        return ""
    return reason or next((line.strip() for line in reversed(lines) if line.strip()), "FFmpeg ended and says nothing")


async def _forward_frames(sound: trio.abc.ReceiveStream, out: _SoundSender, stop: trio.Event) -> str:
    """Send frames until the output ends. Return the reason for a failure, or an empty string to use FFmpeg's error."""
    timeline = SoundClock(out.end, out.count)
    pending = bytearray()
    ready = list[bytes]()
    number = 0
    reason = ""
    while True:
        before = trio.current_time()
        data = await _receive(sound, stop)
        if not data:
            reason = _SILENT if data is None else ""
            break
        pending += data
        try:
            new = list(frames(pending))
        except ValueError as error:
            reason = str(error)
            break
        timeline.arrive(len(new), out.at(), at_once=trio.current_time() - before > WAITED_S and len(new) <= 2)
        ready += new
        while len(ready) >= out.count and timeline.can_place:
            number += 1
            await out.take(timeline, number, ready[: out.count])
            del ready[: out.count]
    for first in range(0, len(ready), out.count):
        number += 1
        await out.take(timeline, number, ready[first : first + out.count])
    return reason


async def _receive(sound: trio.abc.ReceiveStream, stop: trio.Event) -> bytes | None:
    """Return the next bytes; empty at the end or after `stop`, None after SILENT_S without any."""
    data = None
    with trio.move_on_after(SILENT_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_cancel_at, stop, nursery.cancel_scope)
            data = bytes(await sound.receive_some(1 << 16))
            nursery.cancel_scope.cancel()
    return b"" if stop.is_set() else data


async def _cancel_at(event: trio.Event, scope: trio.CancelScope) -> None:
    await event.wait()
    scope.cancel()
