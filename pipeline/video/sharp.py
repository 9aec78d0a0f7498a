"""Replaces a video track by one with its tiles drawn in (see pipeline.video.tiles).

    recorded frames ─→ pipeline.video.sharp_encoder, a child process ─→ encrypted temporary file ─→ sample table

An MP4's index precedes its frames and states their sizes, so all frames are encoded before the first is written.
"""

import copy
import subprocess
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, NamedTuple

from pipeline.child_messages import take_message
from pipeline.programs import exit_reason, python_command
from pipeline.video.clips import REORDER_MS, starts_in_gap
from pipeline.video.fmp4 import MalformedVideoError
from pipeline.video.samples import Samples, read
from pipeline.video.spool import Spool
from pipeline.video.tiles import UUID

_LEAD_MS: Final = 30_000
"""How long before a clip decoding starts. The tiles take some frames to arrive again after a keyframe."""
_PART_BYTES: Final = 1 << 20


class Disagreement(NamedTuple):
    """A period of the new video in which tiles differ from the recorded frames, and the first such place in pixels."""

    from_ms: int
    to_ms: int
    x: int
    y: int


@dataclass(frozen=True, slots=True)
class TileReport:
    """The result of comparing the tiles with the frames under them."""

    frames_with_tiles: int = 0
    coarse_frames: int = 0
    """The frames with tiles whose video is so coarse that different text may pass the comparison."""
    disagreements: tuple[Disagreement, ...] = ()
    unlisted: int = 0
    """The number of further disagreements."""


def contains_tiles(frames: bytes) -> bool:
    """Return whether some encoded frames include a tile image. Every keyframe has an update, which may be empty."""
    return UUID in frames and b"WEBPVP8L" in frames


class SharpExport:
    """One conversion of a video track. `progress` receives the recorded bytes that were converted, and their total."""

    def __init__(self, spool: Spool, progress: Callable[[int, int], None] = lambda _done, _total: None) -> None:
        self._spool = spool
        self._progress = progress
        self.report = TileReport()
        """The report of `convert`. Its times count from the start of the span."""

    def parts(self) -> Iterator[bytes]:
        """Yield the new frames, to which the table from `convert` refers."""
        return self._spool.parts()

    def convert(
        self,
        samples: Samples,
        span: tuple[int, int],
        gaps: Sequence[tuple[int, int]],
        mux: Callable[[Samples], Iterable[bytes]],
    ) -> Samples:
        """Re-encode a span of a track, in ms of its own clock, and return the new table. `mux` builds an MP4.

        Raises MalformedVideoError, SpoolError.
        """
        since, until = span[0], min(span[1], samples.time_of(len(samples.sizes)))
        if max(since, samples.time_of(0)) >= until:
            return Samples()
        source = copy.copy(samples)
        end = until + REORDER_MS if samples.shifts else until
        source.keep(samples.key_before(since - _LEAD_MS), end)
        source.lengthen(end)  # FFmpeg drops reordered frames that are shown after the track's end
        arguments = [str(source.time_of(0)), str(since), str(until), *["--blank"] * starts_in_gap(samples, since, gaps)]
        self.report = self._encode(arguments, mux(source), sum(source.sizes))
        converted = read(self.parts(), {})
        if not converted.sizes:
            raise MalformedVideoError("none of its frames can be decoded")
        converted.keep(0, until)
        converted.lengthen(until)
        return converted

    def _encode(self, arguments: Sequence[str], mp4: Iterable[bytes], total: int) -> TileReport:
        """Pass an MP4 through the child process into the spool, and return the child's report."""
        command = python_command("pipeline.video.sharp_encoder", *arguments)
        pipe = subprocess.PIPE
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe) as child, ThreadPoolExecutor(1) as pool:
            assert child.stdin is not None
            assert child.stderr is not None
            storing = pool.submit(self._store, child)
            try:
                with suppress(BrokenPipeError), child.stdin as frames:  # the exit status explains a broken pipe
                    done = 0
                    for part in mp4:
                        done += frames.write(part)
                        self._progress(min(done, total), total)
                storing.result()
            except BaseException:
                child.kill()
                raise
            messages = child.stderr.read()
        last_line = bytearray().join(messages.splitlines(keepends=True)[-1:])  # libraries may have written before it
        if child.returncode or not (report := take_message(last_line, [TileReport])):
            raise MalformedVideoError(exit_reason(child.returncode, messages, "the decoder"))
        return report

    def _store(self, child: "subprocess.Popen[bytes]") -> None:
        assert child.stdout is not None
        with child.stdout as frames:  # after a failure, the closed pipe ends the child
            while part := frames.read(_PART_BYTES):
                self._spool.append(part)
