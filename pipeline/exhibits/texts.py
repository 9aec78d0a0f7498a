"""The readable files of an exhibit of version 1, the trail and the page of facts, and the parts that version 2 shares.

They depend on the proof alone: not on a language, a time zone, a trusted root or the wording of `verify`.
"""

import heapq
import html
import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from importlib.resources import files
from string import Template
from typing import Final, NamedTuple

from pipeline.exhibits.video import ExhibitVideo, StreamReader
from pipeline.proofs.fingerprint import fingerprint
from pipeline.proofs.manifest import Closer, Manifest, Opening
from pipeline.sealing.cut_points import unpadded_trail
from pipeline.stream import Stream

_PAGE: Final = files("pipeline.exhibits") / "facts.html"
ROWS_ON_PAGE: Final = 5
_YEAR_10000_MS: Final = 253_402_300_800_000
_KEY_DIGITS: Final = 16
_SORTED_CHARACTERS: Final = 1 << 22
"""How much of the trail is held back for events that were written late, such as a gap when it ends."""
_INVISIBLE: Final = re.compile(r"[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
"""Characters that could end a line, reorder it or control a terminal."""
STREAM_NAMES: Final = {Stream.VIDEO: "picture", Stream.SOUND: "sound", Stream.AUDIT: "trail"}
_RECEIPTS: Final = {"seen", "received"}
_EVENTS: Final = {
    "key": "Keys pressed",
    "button": "Mouse buttons pressed",
    "focus": "Active window changed",
    "clipboard": "Clipboard changed",
    "program": "Program started",
    "file": "File opened",
    "dropped": "Events not recorded",
    "start": "Trail started",
    "end": "Trail ended",
    "application": "Application started",
    "application_end": "Application ended",
    "application_kept": "Application kept between visits",
    "pause": "Recording paused",
    "resume": "Recording resumed",
    "gap": "Not recorded",
    "clock": "Clock was set",
    "rate": "Frame rate changed",
    "breach": "Policy violated",
    "arrive": "Invitation used",
    "reused": "Used invitation refused",
    "wait": "Guest waits",
    "admit": "Guest admitted",
    "unanswered": "Question not answered in time",
    "agreement": "Guest may join later sessions",
    "again": "Guest joined under an earlier agreement",
    "input_lost": "Guest's input stopped",
    "guest": "Guest connected",
    "left": "Guest disconnected",
    "ended": "Guest refused or removed",
    "point": "Guest pointed",
    "ask": "Right requested",
    "allow": "Right granted",
    "deny": "Right revoked",
    "name": "Guest gave a name (not verified)",
    "chat": "Chat message",
    "paste": "Pasted by a guest",
    "copy": "Copied to guests",
    "upload": "File sent by a guest",
    "download": "File fetched by a guest",
    "refused": "Transfer refused or unfinished",
}
_FIELDS: Final = {
    "n": "count",
    "m": "of these, with Ctrl, Alt or Super",
    "w": "within ms",
    "node": "who",
    "nodes": "to",
    "digest": "BLAKE3",
    "class": "program",
    "pid": "process",
    "size": "bytes",
    "at": "from byte",
    "passed": "bytes transferred",
    "fps": "frames per second",
    "watches": "view only",
    "write": "for writing",
}
_PRESSES: Final = {
    "char": "character",
    "edit": "editing",
    "nav": "navigation",
    "enter": "Enter",
    "mod": "modifier",
    "fn": "function",
    "other": "other",
    "1": "left",
    "2": "middle",
    "3": "right",
    "4": "wheel up",
    "5": "wheel down",
    "6": "wheel left",
    "7": "wheel right",
}


@dataclass(frozen=True, slots=True)
class ExhibitContent:
    """The verified records and the plaintext from which an exhibit is made."""

    opening: Opening
    manifest: Manifest
    origin: int
    """The time of the recording's position 0:00."""
    length_ms: int
    """The length of the whole recording."""
    read: StreamReader
    disclosed: Mapping[Stream, Sequence[tuple[int, int]]] | None = None
    """For an excerpt, the spans of each stream in ms from `origin`."""


class StampedRecord(NamedTuple):
    """A timestamp of the exhibit. Its two files are `stem`.tsr and `stem`.cbor."""

    stem: str
    response: bytes
    record: bytes


def readable_trail(content: ExhibitContent, video: ExhibitVideo) -> Iterator[bytes]:
    """Yield `trail.txt`."""
    zero = content.opening.started + video.zero_ms
    interruptions = [
        f"{format_utc(first)} to {format_utc(last)}  "
        f"{format_position(first - zero)} to {format_position(last - zero)}  "
        f"{STREAM_NAMES[stream]}: {cause}"
        for first, last, stream, cause in _interruptions(content)
    ]
    head = [
        f"Trail of session {content.opening.session.hex()}",
        "Times are in UTC, by the recorder's own clock. Each is followed by its position in video.mp4.",
        f"Guests are named by the first {_KEY_DIGITS} digits of their keys. trail.jsonl has the events as they were",
        "recorded, with whole keys and with the guests' receipts for the frames that they got.",
        "",
        "INTERRUPTIONS",
        *(interruptions or ["none"]),
        "",
        "EVENTS",
    ]
    yield "".join(f"{visible(line)}\n" for line in head).encode()
    for event in in_order(filter(None, (_event(line, zero) for line in trail_lines(content)))):
        yield f"{visible(event)}\n".encode()


def trail_lines(content: ExhibitContent) -> Iterator[bytes]:
    """Yield the lines of the audit trail that are not empty."""
    return (line for part in unpadded_trail(content.read(Stream.AUDIT)) for line in part.split(b"\n") if line)


def in_order(events: Iterable[tuple[int | None, str]]) -> Iterator[str]:
    """Sort texts by their times, in bounded memory. One without a time has that of the text before it."""
    held, characters, latest = list[tuple[int, int, str]](), 0, 0
    for number, (at, text) in enumerate(events):
        latest = latest if at is None else at
        heapq.heappush(held, (latest, number, text))
        characters += len(text)
        while characters > _SORTED_CHARACTERS:
            _, _, earliest = heapq.heappop(held)
            characters -= len(earliest)
            yield earliest
    yield from (text for _, _, text in sorted(held))


def _event(line: bytes, zero: int) -> tuple[int | None, str] | None:
    try:
        match json.loads(line.decode()):
            case {"k": str(kind)} if kind in _RECEIPTS:
                return None
            case {"k": str(kind), "t": int(at), **rest}:
                fields = {str(name): value for name, value in rest.items() if value != {}}
                names = sorted(fields, key=lambda name: name != "n")  # the count precedes its part `m`
                details = "".join(f"  {_FIELDS.get(name, name)}: {_value(name, fields[name])}" for name in names)
                return at, f"{format_utc(at)}  {format_position(at - zero)}  {_EVENTS.get(kind, kind)}{details}"
            case _:
                pass
    except (ValueError, RecursionError):
        pass  # the line is shown as it is
    return None, f"Unreadable line: {line.decode('latin-1')}"


def _value(name: str, value: object) -> str:
    """Return a field's value in words. Text keeps its quotation marks, so that it cannot pass for another field."""
    match value:
        case None:
            return "none"
        case bool():
            return "yes" if value else "no"
        case int() if name in {"until", "was", "shows"}:
            return format_utc(value)
        case "video" | "sound" | "audit" if name == "stream":
            return STREAM_NAMES[Stream[str(value).upper()]]
        case str() if name == "node":
            return json.dumps(value[:_KEY_DIGITS], ensure_ascii=False)
        case list() if name == "nodes":
            return ", ".join(_value("node", key) for key in value) or "nobody"
        case dict() if name in {"n", "m"}:
            return ", ".join(f"{count} {_PRESSES.get(what, f'button {what}')}" for what, count in value.items())
        case _:
            return json.dumps(value, ensure_ascii=False)


def facts_page(
    content: ExhibitContent, video: ExhibitVideo, digests: Mapping[str, str], stamps: Sequence[StampedRecord]
) -> bytes:
    """Return `facts.html`. `digests` has the SHA-256 of the files that it names. Raises MalformedError."""
    interruptions = _interruption_list(content, content.opening.started + video.zero_ms, video.length_ms)
    values = page_values(content, video, digests, stamps)
    return Template(_PAGE.read_text("utf-8")).substitute(values, interruptions=interruptions).encode()


def page_values(
    content: ExhibitContent, video: ExhibitVideo, digests: Mapping[str, str], stamps: Sequence[StampedRecord]
) -> dict[str, str]:
    """Return the HTML for the placeholders of the page of facts, except for the interruptions."""
    opening, manifest = content.opening, content.manifest
    zero = opening.started + video.zero_ms
    is_excerpt = content.disclosed is not None
    ending = "" if manifest.complete else f" It ended early: {shortened(manifest.reason, 200)}"
    if manifest.closer is not Closer.EPHEMERAL:
        ending += " (Its length and its gaps were signed after the recorder had stopped.)"
    resizes = f" Changes of size: {video.resizes}; some players stretch or stop at these." if video.resizes else ""
    texts = {
        "what": "an excerpt of a screen recording" if is_excerpt else "a screen recording in its full length",
        "session": opening.session.hex(),
        "started": format_utc(opening.started),
        "ended": format_utc(manifest.ended),
        "ending": ending,
        "guests": str(len({guest.key for guest in manifest.participants})),
        "fingerprint": fingerprint(opening.identity),
        "signer": opening.identity.hex(),
        "zero": format_utc(zero),
        "last": format_utc(zero + video.length_ms),
        "position": format_position(zero - content.origin),
        "length": format_position(video.length_ms),
        "picture": "{} by {} pixels, {} sound.".format(*video.first_size, "with" if video.has_sound else "without")
        + resizes,
        "withheld": " Nothing is proved about the withheld times." if is_excerpt else "",
        "option": " --excerpt" if is_excerpt else "",
    }
    return {name: escaped(text) for name, text in texts.items()} | {
        "digests": "\n".join(f"<tr><th>{name}<td><code>{digest}</code>" for name, digest in digests.items()),
        "timestamps": _timestamp_step(stamps),
    }


def _interruption_list(content: ExhibitContent, zero: int, length_ms: int) -> str:
    every = _interruptions(content)
    rows = []
    for first, last, _, cause in [each for each in every if each[2] is Stream.VIDEO][:ROWS_ON_PAGE]:
        where = f"{format_position(max(0, first - zero))} to {format_position(min(length_ms, last - zero))}"
        if last <= zero or first >= zero + length_ms - 1000:
            where = f"{'Before' if last <= zero else 'After'} the video, for {format_position(last - first)}"
        rows.append(f"<b>{where}</b>: {escaped(shortened(cause, 100))}")
    rows.append(f"Interruptions of picture, sound and trail, all listed at the top of trail.txt: {len(every)}.")
    rows[-1] += describe_coverage(content)
    return "\n".join(f"<li>{row}" for row in rows)


def describe_coverage(content: ExhibitContent) -> str:
    """Return a further sentence on how much of each stream an excerpt has, or nothing for a whole recording."""
    if (disclosed := content.disclosed) is None:
        return ""
    totals = (
        f"{format_position(sum(last - first for first, last in disclosed[stream]))} of {name}"
        for stream, name in STREAM_NAMES.items()
        if stream in content.opening.streams
    )
    return f" This excerpt covers {', '.join(totals)}."


def _timestamp_step(stamps: Sequence[StampedRecord]) -> str:
    if not stamps:
        return "This exhibit has no timestamps from an independent authority."
    from pipeline.proofs.rfc3161 import read_token  # loads the cryptography

    stamp = next((each for each in stamps if each.stem.endswith("manifest")), stamps[-1])
    issued_s = read_token(stamp.response, stamp.record).issued_s
    subject = "the whole recording" if stamp.stem.endswith("manifest") else "only the start or a part of the recording"
    return (
        f"Check the timestamps ({len(stamps)}) with the root certificate of an authority that you trust. This one "
        f"states that {subject} existed by {format_utc(1000 * issued_s)} UTC:<br><code>openssl ts -verify "
        f"-in {stamp.stem}.tsr -data {stamp.stem}.cbor -attime {issued_s} -CAfile ROOT.pem</code>"
    )


def _interruptions(content: ExhibitContent) -> list[tuple[int, int, Stream, str]]:
    """Return the start, end, stream and cause of each withheld time, and of each gap that is not wholly withheld."""
    origin, disclosed = content.origin, content.disclosed
    gaps = [
        (gap.first, gap.last, gap.stream, f"not recorded: {gap.reason}")
        for gap in content.manifest.gaps
        if disclosed is None
        or any(gap.first < origin + last and origin + first < gap.last for first, last in disclosed[gap.stream])
    ]
    return sorted([*withheld(content), *gaps])


def withheld(content: ExhibitContent) -> Iterator[tuple[int, int, Stream, str]]:
    """Yield the start, end, stream and cause of each time that an excerpt leaves out."""
    if content.disclosed is None:
        return
    origin, manifest = content.origin, content.manifest
    for stream in content.opening.streams:
        spans = [(origin + first, origin + last) for first, last in content.disclosed[stream]]
        shown_until = origin
        for first, last in [*spans, (manifest.ended, manifest.ended)]:
            if shown_until < first:
                may_be_lost = first == manifest.ended and manifest.closer is not Closer.EPHEMERAL
                cause = "withheld, or not provable after a crash" if may_be_lost else "WITHHELD"
                yield shown_until, first, stream, f"not in this excerpt: {cause}"
            shown_until = max(shown_until, last)


def format_utc(ms: int) -> str:
    """Format a time to the second."""
    if not 0 <= ms < _YEAR_10000_MS:
        return f"{ms} ms after 1970"
    return f"{datetime(1970, 1, 1, tzinfo=UTC) + timedelta(milliseconds=ms):%Y-%m-%d %H:%M:%S}"


def format_position(ms: int) -> str:
    """Format a position or a length, such as 0:07:35."""
    minutes, seconds = divmod(abs(ms) // 1000, 60)
    return f"{'-' if ms <= -1000 else ''}{minutes // 60}:{minutes % 60:02}:{seconds:02}"


def shortened(text: str, length: int) -> str:
    """Cut a text to a length, and mark the cut."""
    return text if len(text) <= length else f"{text[:length]}…"


def visible(text: str) -> str:
    """Replace invisible characters with their escapes."""
    return _INVISIBLE.sub(lambda match: f"\\u{ord(match[0]):04x}", text)


def escaped(text: str) -> str:
    """Return a text as HTML."""
    return html.escape(visible(text))
