"""Everything that Lucid can write into a session's unencrypted records: a catalogue of fixed wording with numbers.

Those records are in every proof, cannot be withheld from an excerpt, and outlive a deletion. So no window title, device
name, path or error message of a program may enter them. Such detail belongs in the audit trail, which is encrypted.

Verifiers parse some of these sentences, and stored ones are compared with the catalogue: add entries, but reword none.
"""

import errno
import os
import re
import signal
import time
from collections.abc import Callable, Iterable
from functools import cache
from typing import Final, NamedTuple, NewType, Self

from consensus.errors import LucidError
from consensus.time_units import DAY_MS

GAP_REASON_MAX: Final = 200
STREAM_NAMES: Final = ("video", "audit", "sound")
"""The streams by their numbers. Stored sentences contain these words, whatever the code calls a stream."""
_LONGEST: Final = 1000
_FIELD: Final = re.compile(r"\{(\w+)\}")


class _Field(NamedTuple):
    """A place for a number in a template: what may be there, and how a number is written."""

    pattern: str
    render: Callable[[int], str] = str


_SIGNALS: Final = {number.value: number.name for number in signal.Signals}
_ERRORS: Final = {number: os.strerror(number) for number in errno.errorcode}
_FIELDS: Final = {
    "number": _Field("-?[0-9]+"),
    "grouped": _Field("[0-9,]+", "{:,}".format),
    "seconds": _Field("[0-9.e+-]+", lambda ms: f"{ms / 1000:g}"),
    "tenths": _Field(r"[0-9]+\.[0-9]", lambda ms: f"{ms / 1000:.1f}"),
    "days": _Field("[0-9.e+-]+", lambda ms: f"{ms / DAY_MS:g}"),
    "time": _Field("[0-9: -]+ UTC", lambda ms: time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(ms / 1000))),
    "key": _Field("[0-9a-f]{64}", "{:064x}".format),
    "stream": _Field("|".join(STREAM_NAMES), STREAM_NAMES.__getitem__),
    "signal": _Field("|".join([*_SIGNALS.values(), "[0-9]+"]), lambda number: _SIGNALS.get(number, str(number))),
    "errno": _Field("|".join(map(re.escape, _ERRORS.values())), _ERRORS.__getitem__),
    "encoder": _Field("libx264|h264_(?:v4l2m2m|vaapi|nvenc|qsv)"),
    "version": _Field(r"[0-9.]+(?:(?:a|b|rc|\.post|\.dev)[0-9]+)*"),
}
_catalogue = list[str]()


class Wording(str):
    """An entry of the catalogue with its numbers, or several joined by semicolons. Other text raises ValueError.

    A record's field accepts no subclass of `str`, so convert it with `str`.
    """

    __slots__ = ()

    def __new__(cls, text: str) -> Self:
        """Check the text."""
        if not is_wording(text):
            raise ValueError(f"{text!r} is not fixed wording: add it to pipeline/proofs/wording.py")
        return super().__new__(cls, text)


Published = NewType("Published", str)
"""A sentence with text that the owner typed where Lucid says that it becomes public."""


class WordedError(LucidError):
    """An error whose message may be private, with the `wording` that stands for it in the records."""

    wording: Wording | None = None

    def __init__(self, message: str = "", *, wording: Wording | None = None) -> None:
        super().__init__(message)
        self.wording = wording or self.wording


@cache
def _pattern() -> re.Pattern[str]:
    def translate(template: str) -> str:
        parts = _FIELD.split(template)
        return "".join(f"(?:{_FIELDS[part].pattern})" if at % 2 else re.escape(part) for at, part in enumerate(parts))

    entry = "|".join(map(translate, _catalogue))
    return re.compile(f"(?:(?:{entry})(?:; (?=.)|\\Z))+")


def is_wording(text: str) -> bool:
    """Return whether a text consists only of the catalogue's entries."""
    return len(text) <= _LONGEST and ((text in _catalogue and "{" not in text) or bool(_pattern().fullmatch(text)))


def public_part(text: str, fallback: Wording) -> Wording:
    """Return the longest start of a message that is fixed wording, up to a colon or a semicolon, or else `fallback`."""
    ends = [*(match.start() for match in re.finditer("[:;] ", text[:_LONGEST])), len(text)]
    return next((Wording(text[:end]) for end in reversed(ends) if is_wording(text[:end])), fallback)


def wording_of(error: Exception, fallback: Wording) -> Wording:
    """Return what the records may say about an error."""
    if isinstance(error, WordedError) and error.wording:
        return error.wording
    number = getattr(error, "errno", None)
    if number in _ERRORS:
        fallback = NO_SPACE if number in {errno.ENOSPC, errno.EDQUOT} else _SYSTEM_ERROR(number)
    return public_part(str(error), fallback)


def join_reasons(reasons: Iterable[Wording]) -> Wording:
    """Join the distinct reasons of a gap, as many as its record can hold."""
    first, *others = dict.fromkeys(reasons)
    for reason in others:
        if len(joined := f"{first}; {reason}") <= GAP_REASON_MAX:
            first = Wording(joined)
    return first


def _fixed(text: str) -> Wording:
    _catalogue.append(text)
    return Wording(text)


class _Template:
    """An entry of the catalogue that is called with its numbers. Durations and times are in milliseconds."""

    def __init__(self, template: str) -> None:
        _catalogue.append(template)
        self._template = template

    def __call__(self, *numbers: int) -> Wording:
        left = iter(numbers)
        return Wording(_FIELD.sub(lambda field: _FIELDS[field[1]].render(next(left)), self._template))


# The opening

BYTES: Final = _fixed("bytes")
H264: Final = _fixed("H.264 in fragmented MP4")
RECORDER: Final = _fixed("lucid-node")

# Gaps

PAUSED: Final = _fixed("paused by its owner")
PAUSED_AT_TERMINAL: Final = _fixed("paused at the terminal")
AWAITING_GUEST: Final = _fixed("waiting for the first guest")
SUSPENDED: Final = _fixed("the machine was suspended")
HELD_UP: Final = _fixed("the recorder itself was held up")
TOO_BUSY: Final = _fixed("the machine was too busy to look at the screen")
NOT_TAKEN: Final = _fixed("the recorder did not take its pictures")
BLACK: Final = _fixed("the screen is all black: switched off, locked, or hidden from X programs")
NO_SCREEN: Final = _fixed("the screen could not be captured")
DISPLAY_GONE: Final = _fixed("the display has gone")
X_SILENT: Final = _fixed("the X server did not answer")
ENCODER_FAILED: Final = _fixed("the video encoder failed")
WINDOW_HIDDEN: Final = _fixed("the recorded window is hidden or minimised")
WINDOW_CLOSED: Final = _fixed("the recorded window was closed")
MONITOR_OFF: Final = _fixed("the recorded monitor is disconnected or switched off")
STARTING: Final = _fixed("the process that sees the screen was still starting")
NOT_ENDED: Final = _fixed("the process that sees the screen closed its output and did not end")
INVALID_MESSAGE: Final = _fixed("the process that sees the screen sent an invalid message")
KILLED: Final = _Template("the process that sees the screen was killed by {signal}")
EXITED: Final = _Template("the process that sees the screen ended with status {number}")
NO_ANSWER: Final = _Template("neither the X server nor the encoder answered for {seconds} s")
NO_SOUND: Final = _fixed("the sound could not be captured")
SOUND_FELL_SILENT: Final = _fixed("the sound server fell silent")
GAP_RECORD_LOST: Final = _fixed("the recorder noted a gap; its record was lost")
NOT_PUBLISHED: Final = _fixed("the recorder's description is not published")

# The desktop portal

LOCKED: Final = _fixed("the screen is locked")
SHARING_STOPPED: Final = _fixed("screen sharing was stopped on the desktop")
SHARING_ASKED: Final = _fixed("the owner is being asked to allow screen sharing again")
SHARING_EXTENDED: Final = _fixed("screen sharing was interrupted to add keyboard, mouse or clipboard access")
SHARING_RELEASED: Final = _fixed("screen sharing was suspended for a pause")
SHARING_INTERRUPTED: Final = _fixed("screen sharing was interrupted")
MONITOR_CHANGED: Final = _fixed("a monitor has changed")
PORTAL_CRASHED: Final = _fixed("the desktop portal exited unexpectedly")

# Endings

CLOSED: Final = _fixed("closed by the recorder")
CLOSED_AT_RECOVERY: Final = _fixed("the recorder stopped without closing the session; closed at recovery")
FAILED: Final = _fixed("the recording failed")
NO_SPACE: Final = _fixed("the disk or the quota is full")
NO_PICTURE_LEFT: Final = _fixed("there is no picture any more")
OTHER_APPLICATION: Final = _fixed("another application came to the front, which the session's policy does not allow")
OTHER_POLICY: Final = _fixed("the policy at work is not the one that the session was opened under")
TOO_MANY_CHUNKS: Final = _Template("nearly {number} chunks, the limit of a session: start a new one")
TOO_MANY_GAPS: Final = _Template("{number} gaps in the {stream}, the limit of a session: start a new one")
FILE_UNFINISHED: Final = _Template("stopped after {grouped} bytes, before the end of the file")
_SYSTEM_ERROR: Final = _Template("the operating system reported an error: {errno}")
EXPIRED: Final = _Template("older than {days} days")

# Notes

CLOCK_FORWARD: Final = _Template(
    "the wall clock was set forward by {tenths} s; the session's times go on from its opening"
)
CLOCK_BACK: Final = _Template("the wall clock was set back by {tenths} s; the session's times go on from its opening")
CLOCK_BEHIND: Final = _fixed("the wall clock was behind at the opening, so the session took place later than it says")
CLOCK_AGAIN: Final = _fixed("the wall clock was set again; only the audit trail lists this change and later ones")
LINK_CAVEAT: Final = "the owner served the page that made this key, so its signatures prove nothing against the guest"
LINK_GUEST: Final = _Template("guest {key} came by link: " + LINK_CAVEAT)
ONE_APPLICATION: Final = _fixed("this desktop offered only one application")
RUNNING_SINCE: Final = _Template("this virtual desktop has run since {time}, and is recorded only during visits")
RESCUE: Final = _fixed("this is a rescue visit")
DEVICE_NOTE_START: Final = "unattended visit of the device “"
"""The start of the only `Published` note."""

# Recovery

DAMAGED: Final = _fixed("a journal or a chunk is damaged")
GUESTS_UNREADABLE: Final = _fixed("who took part cannot be read any more")
MORE: Final = _Template("and {number} more")
CHUNK_LOST: Final = _Template("{stream}/{number} was lost: it is neither sealed nor in a journal")
FILE_MISSING: Final = _Template("{stream}/{number} is in the records, its file is not there")
FILE_DIFFERS: Final = _Template("the file of {stream}/{number} holds other bytes than a head vouches for")
JOURNAL_DIFFERS: Final = _Template("the journal of {stream}/{number} holds other bytes than a head vouches for")
JOURNAL_TORN: Final = _Template(
    "the journal of {stream}/{number} ended in {number} unreadable bytes that no head covers, as after a power cut"
)
RECORDS_MISSING: Final = _Template("the records lack {number} chunks of the {stream}")
UNTIMED: Final = _Template(
    "{number} chunks from {stream}/{number} on were taken in from their files: their records, with times and gaps, "
    "were lost"
)

# Messages of other modules and processes that `public_part` lets through.
_catalogue += [
    "H.264 by {encoder} in fragmented MP4, {number} fps",
    "AAC of the desktop",
    "AAC of the mic",
    "lucid-node {version}",
    "the disk is full",
    "the input became shorter while it was being recorded",
    "this is a rescue visit, because the disk is full",
    "this is a rescue visit, because store.quota_gb is used up",
    "the screen changed its size while it was being copied",
    "a monitor has changed its size",
    "pictures are no longer received",
    "screen sharing was restarted",
    "screen sharing could not be started again",
    "the desktop allowed screen sharing but sends no picture",
    "the desktop stopped sending pictures, as it does when a monitor is changed or a window is closed",
    "the desktop session has ended",
    "the desktop's dialog was cancelled",
    "PipeWire does not answer",
    "PipeWire refused the stream",
    "the sound server cannot be reached",
    "the sound server delivered nothing for {seconds} s",
    "the sound device is not available",
    "FFmpeg ended and says nothing",
    "FFmpeg wrote something else than AAC",
    "the header of the journal of {stream}/{number} was changed",
    "the journal of {stream}/{number}: a record of unknown kind",
    "the journal of {stream}/{number}: record {number} was changed; {number} bytes are lost",
    "the journal of {stream}/{number}: record {number} is repeated",
    "the journal of {stream}/{number}: record {number} is missing",
    "the journal of {stream}/{number}: record {number} does not authenticate",
    "{stream}/{number} cannot be played",
    "{stream}/{number} cannot be played: its bytes are not those that were sealed",
    "{stream}/{number} cannot be played: it was sealed under another session's key",
    "{stream}/{number} cannot be played: it does not open under the session's key",
    "{stream}/{number} cannot be played: its header says otherwise than the listing",
]
