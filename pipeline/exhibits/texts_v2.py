"""The readable files of an exhibit of version 2 or 3: the trail and the page of facts."""

import re
from collections.abc import Iterator, Mapping, Sequence
from importlib.resources import files
from itertools import chain
from string import Template
from typing import Final

from pipeline.exhibits import texts
from pipeline.exhibits.names import FIRST_RELEASES, PARTS_MAX, part_names
from pipeline.exhibits.texts import ExhibitContent, StampedRecord, escaped, format_position, format_utc
from pipeline.exhibits.trail_sentences import Event, TrailSentences, fold_input, read_events
from pipeline.exhibits.video import ExhibitVideo
from pipeline.proofs.extent import JoinedGap, joined_gaps, waited_ms
from pipeline.proofs.link_guests import link_participants
from pipeline.proofs.manifest import Manifest
from pipeline.stream import Stream

_PAGE: Final = files("pipeline.exhibits") / "facts_v2.html"
_TORN_JOURNAL: Final = re.compile(r"the journal of [a-z]+/[0-9]+ ended in [0-9]+ unreadable bytes")
_QUOTED: Final = re.compile(r'"((?:[^"\\]|\\.)*+)"')
_RIGHT_TO_LEFT: Final = re.compile(
    "[\u0590-\u08ff\ufb1d-\ufdff\ufe70-\ufefe\U00010800-\U00010fff\U0001e800-\U0001efff]"
)
"""Ranges, because the format must not depend on Python's version of Unicode."""
_LOST: Final = (
    "A part of this recording was lost before it was sealed, by a power cut or a change, which the proof cannot tell "
    "apart. This exhibit has the part that was sealed."
)
_RELEASE: Final = (
    "\n<b>It must be from Lucid {} or later.</b> Older tools cannot check this exhibit, and the independent checker "
    "of 0.6.0 may wrongly call it not valid."
)
_INPUT_NOTE: Final = (
    'Keys and clicks are counted, and their content is not recorded. "Sent by" names the guest whose input Lucid',
    "passed to the desktop. Only the recorder states this: guests do not sign their input.",
    '"Not sent through Lucid" does not prove that the owner typed. It can be anyone at the computer, another shared',
    'session or a program, even one that a guest started. "Origin not recorded" can be any of these, or a guest.',
)


def describe_loss(manifest: Manifest) -> str | None:
    """Return the sentences with which both texts start if the manifest records lost bytes."""
    losses = [each.what for each in manifest.incidents if each.damaging or _TORN_JOURNAL.match(each.what)]
    if not losses:
        return None
    more = f" (and {len(losses) - 1} more in proof.tar)" if len(losses) > 1 else ""
    return f"{_LOST} The recorder noted: {texts.shortened(losses[0], 200)}{more}."


def _encode_line(line: str, version: int) -> bytes:
    """From version 3 on, right-to-left text is isolated within its quotes, and its line is marked as left-to-right.

    The mark is for viewers that take a line's direction from its first letter, even if that is isolated.
    """
    line = texts.visible(line)
    if version > 2 and _RIGHT_TO_LEFT.search(line):
        line = "\u200e" + _QUOTED.sub(_isolated, line)
    return f"{line}\n".encode()


def _isolated(quoted: re.Match[str]) -> str:
    return f'"\u2068{quoted[1]}\u2069"' if _RIGHT_TO_LEFT.search(quoted[1]) else quoted[0]


def readable_trail(content: ExhibitContent, video: ExhibitVideo, version: int = 2) -> Iterator[bytes]:
    """Yield `trail.txt`."""
    manifest = content.manifest
    zero = content.opening.started + video.zero_ms

    def events() -> Iterator[Event]:
        return read_events(texts.trail_lines(content), content.opening.started)

    def row(at: int, sentence: str) -> tuple[int, str]:
        return at, f"{format_utc(at)}  {format_position(at - zero)}  {sentence}"

    sentences = TrailSentences((guest.key.hex() for guest in manifest.participants), events())
    omissions = _omissions(content)
    loss = describe_loss(manifest)
    head = [
        *([f"LOST DATA: {loss}", ""] if loss else []),
        f"Trail of session {content.opening.session.hex()}",
        _extent(content),
        "Times are in UTC, by the recorder's own clock. Each is followed by its position in video.mp4.",
        "trail.jsonl has the events as they were recorded, and the guests' receipts for the frames that they got.",
        "",
        "GUESTS (they choose their own names, which are not verified)",
        *(_guest_lines(manifest, sentences) or ["none"]),
        "",
        "WHO TYPED",
        *_INPUT_NOTE,
        "",
        "GAPS" if content.disclosed is None else "GAPS AND WITHHELD TIMES",
        *([row(gap.first, _describe_gap(gap))[1] for gap in omissions] or ["none"]),
        "",
        "EVENTS",
    ]
    yield b"".join(_encode_line(line, version) for line in head)
    # The manifest has each stream's gaps. The trail's own note of one adds only a private detail.
    listed = (each for each in fold_input(events()) if each["k"] != "gap" or "stream" not in each or "detail" in each)
    rows = chain(
        (row(gap.first, _describe_gap(gap)) for gap in omissions),
        (row(event["t"], sentences.describe(event)) for event in listed),
    )
    for line in texts.in_order(rows):
        yield _encode_line(line, version)


def _guest_lines(manifest: Manifest, sentences: TrailSentences) -> list[str]:
    consents = {guest.key.hex(): "signed consent to the recording" for guest in manifest.participants}
    for key in link_participants(manifest):
        consents[key.hex()] += ", but by link: the owner served the page that made this key"
    return [
        f"{sentences.guest(key)}, key {key}: {consents.get(key, 'no consent in the signed records')}"
        for key in sentences.numbers
    ]


def _extent(content: ExhibitContent) -> str:
    """Return the length and the number of gaps of the whole recording, and its wait for the first guest."""
    manifest = content.manifest
    length = format_position(content.length_ms)
    count = len(joined_gaps(manifest.gaps))
    extent = f"The recording is {length} long, and has {count or 'no'} {'gap' if count == 1 else 'gaps'}."
    if waited := waited_ms(manifest.gaps):
        extent += f" Before it, the session waited {format_position(waited)} for the first guest and captured nothing."
    return extent


def _omissions(content: ExhibitContent) -> list[JoinedGap]:
    """Return the gaps of the whole recording and the times that an excerpt withholds, in order."""
    withheld = [JoinedGap((stream,), first, last, cause) for first, last, stream, cause in texts.withheld(content)]
    return sorted([*joined_gaps(content.manifest.gaps), *withheld], key=lambda gap: gap.first)


def _describe_gap(gap: JoinedGap) -> str:
    lasted = gap.last - gap.first
    length = format_position(lasted) if lasted >= 1000 else f"{lasted} ms"
    *others, last = (name for stream, name in texts.STREAM_NAMES.items() if stream in gap.streams)
    streams = f"{', '.join(others)} or {last}" if others else last
    return f"No {streams} for {length}: {gap.reason}"


def facts_page(
    content: ExhibitContent,
    video: ExhibitVideo,
    digests: Mapping[str, str],
    stamps: Sequence[StampedRecord],
    version: int,
) -> bytes:
    """Return `facts.html`. `digests` has the SHA-256 of the files that it names. Raises MalformedError."""
    zero = content.opening.started + video.zero_ms
    loss = describe_loss(content.manifest)
    is_damaged = any(incident.damaging for incident in content.manifest.incidents)
    values = texts.page_values(content, video, digests, stamps) | {
        "loss": f"<p><b>LOST DATA: {escaped(loss)}</b>\n" if loss else "",
        "extent": escaped(_extent(content)),
        "picture": "{} by {} pixels, {} sound.".format(*video.first_size, "with" if video.has_sound else "without"),
        "parts": _parts_row(video),
        "interruptions": _omission_list(content, zero),
        "outcome": "It reports the loss, and must also print" if is_damaged else "It must succeed and print",
        "release": _RELEASE.format(FIRST_RELEASES[version]) if version > 2 else "",
        "main": "<main>\n" if version > 2 else "",
        "end_main": "</main>\n" if version > 2 else "",
        "version": str(version),
    }
    if content.disclosed is None and loss:
        values["what"] = "a screen recording"
    return Template(_PAGE.read_text("utf-8")).substitute(values).encode()


def _parts_row(video: ExhibitVideo) -> str:
    names = part_names(video.resizes + 1)
    if not names:
        return ""
    listed = "; ".join(
        "{} from {} ({} by {})".format(name.partition("/")[2], format_position(stretch.start_ms), *stretch.size)
        for name, stretch in zip(names, video.stretches, strict=False)
    )
    rest = ""
    if len(video.stretches) > PARTS_MAX:
        start = format_position(video.stretches[PARTS_MAX].start_ms)
        rest = f" Only the first {PARTS_MAX} of {video.resizes + 1} have a file: from {start} on, use video.mp4."
    return (
        "<tr><th>Parts<td>The picture changes its size, and <b>some players stretch video.mp4 or stop there</b>. "
        f"The folder parts has the same frames in one file for each stretch: {listed}.{rest}\n"
    )


def _omission_list(content: ExhibitContent, zero: int) -> str:
    of_picture = [gap for gap in _omissions(content) if Stream.VIDEO in gap.streams]
    rows = []
    for gap in of_picture[: texts.ROWS_ON_PAGE]:
        where = "Before the video" if gap.last <= zero else f"From {format_position(max(0, gap.first - zero))}"
        rows.append(f"<b>{where}</b>: {escaped(texts.shortened(_describe_gap(gap), 130))}")
    rows.append(f"The top of trail.txt lists all gaps of picture, sound and trail.{texts.describe_coverage(content)}")
    return "\n".join(f"<li>{row}" for row in rows)
