"""Cut a track so that its samples hold nothing from outside a time span.

A video frame depends on the frames since the last keyframe, so copying from that keyframe on would hand over what was
cut away, even if an edit list hid it. The frames from the cut to the next keyframe are re-encoded instead, and the rest
is copied. An audio frame that reaches across a cut is replaced by silence.
"""

import copy
import subprocess
from bisect import bisect_right
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import Final

from pipeline.programs import exit_reason, python_command
from pipeline.video.fmp4 import MalformedVideoError
from pipeline.video.samples import MS, NOWHERE, Samples, read, rescale

H264: Final = {b"avc1", b"avc3"}
"""The types of H.264 sample entries."""
REORDER_MS: Final = 5_000
"""How far past the cut a video with reordered frames is decoded, to find every frame that is shown before the cut."""


def cut_video(
    samples: Samples, span: tuple[int, int], gaps: Sequence[tuple[int, int]], mux: Callable[[Samples], Iterable[bytes]]
) -> bytes:
    """Reduce a video track to a span, in ms of its own clock. `mux` builds an MP4 from a sample table.

    Returns the re-encoded frames. The table then refers to a stream in which these bytes precede the recording. Raises
    MalformedVideoError.
    """
    since, until = span
    key = samples.key_before(since)
    shown = samples.shown_at(since)
    blank = starts_in_gap(samples, since, gaps)
    can_copy = not samples.shifts and all(epoch.entry[4:8] in H264 and not epoch.edit for epoch in samples.epochs)
    if samples.time_of(key) >= until or (can_copy and key == shown and not blank):
        samples.keep(key, until)
        samples.start_at(since)
        return b""
    later = bisect_right(samples.keys, shown)
    resume = samples.keys[later] if can_copy and later < len(samples.keys) else len(samples.sizes)
    end = min(until, samples.time_of(resume))
    source = copy.copy(samples)
    source.keep(key, end if can_copy else end + REORDER_MS)
    begins = source.time_of(0)
    start = max(since, begins)
    data = _reencode(b"".join(mux(source)), start - begins, end - begins, blank=blank)
    head = read([data], {})
    if not head.sizes:
        raise MalformedVideoError("the frames at the start of the clip cannot be decoded")
    samples.keep(resume, until)
    samples.prepend(head, len(data), (start, end))
    return data


def starts_in_gap(samples: Samples, since: int, gaps: Sequence[tuple[int, int]]) -> bool:
    """Return whether a player shows a frame from before a gap at this time. A clip must not contain that frame."""
    taken = samples.time_of(samples.shown_at(since))
    return taken < since and any(first < since and taken < last for first, last in gaps)


def cut_sound(samples: Samples, span: tuple[int, int]) -> None:
    """Reduce an audio track to a span, in ms of its own clock."""
    # An edit list skips the encoder's start-up samples. A clip has none, because a player would skip real sound.
    skipped = rescale(samples.epochs[0].edit, samples.epochs[0].scale, MS)
    since = span[0] + skipped
    until = span[1] + skipped
    samples.keep(samples.shown_at(since), until)
    starts_inside = samples.begins * MS >= since * samples.scale
    samples.start_at(since)
    # Transform windows overlap: a frame also encodes the sound of the frame after it.
    first = int(not starts_inside)
    after = max(0, len(samples.sizes) - 2)
    if samples.silence:
        for number in {*range(first), *range(after, len(samples.sizes))} if samples.sizes else ():
            samples.sizes[number] = len(samples.silence)
            samples.offsets[number] = NOWHERE
    else:
        samples.keep(min(first, len(samples.sizes)), samples.time_of(after) - 1)
    samples.epochs = [replace(epoch, edit=0) for epoch in samples.epochs]
    samples.move(-skipped)


def _reencode(mp4: bytes, start: int, end: int, *, blank: bool) -> bytes:
    command = python_command("pipeline.video.reencode", start, end, *["--blank"] * blank)
    done = subprocess.run(command, input=mp4, capture_output=True, check=False)
    if done.returncode:
        reason = exit_reason(done.returncode, done.stderr, "the decoder")
        raise MalformedVideoError(f"the frames at the start of the clip cannot be decoded ({reason})")
    return done.stdout
