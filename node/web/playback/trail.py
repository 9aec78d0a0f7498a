"""A recording's audit trail as the player shows it: read once, searched as a whole, and shown one page at a time."""

import json
import zlib
from array import array
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from threading import Lock
from typing import Any, Final, Literal, NamedTuple

from node.text.ordinary_text import fold_text
from node.web.pages.i18n import Localizer
from node.web.playback.sentences import INPUT, UNREADABLE, Event, Sentences, printable
from node.web.playback.timeline import GuestPresence, Mark, VideoPeriod
from pipeline.proofs.extent import WAIT_REASONS
from pipeline.sealing.cut_points import unpadded_trail
from pipeline.sealing.restore import DamagedChunkError

PAGE_EVENTS: Final = 100
QUIET_MS: Final = 10_000
"""A pause in the input that ends a burst."""
FOLD_MS: Final = 300_000
"""The length after which a burst continues in another row."""
BLOCK_LINES: Final = 256
WHEEL: Final = frozenset("4567")
"""The mouse buttons that are wheel steps."""

Topic = Literal["guests", "rights", "transfers", "applications", "input", "gaps", "receipts", "noise", "other"]
_KINDS: Final[dict[Topic, tuple[str, ...]]] = {
    "guests": (
        *("arrive", "reused", "wait", "unanswered", "admit", "ended"),
        *("guest", "left", "name", "chat", "point", "agreement", "again"),
    ),
    "rights": ("ask", "allow", "deny"),
    "transfers": ("upload", "download", "refused", "paste", "copy"),
    "applications": ("focus", "clipboard", "program", "file", "application", "application_end", "application_kept"),
    "input": (INPUT, "input_lost"),
    "gaps": ("gap", "pause", "resume", "dropped", "breach", "clock", "rate", UNREADABLE),
    "receipts": ("seen", "received"),
}
_TOPIC_OF: Final = {kind: topic for topic, kinds in _KINDS.items() for kind in kinds}
_ORIGIN: Final = ("node", "sent_through_lucid")
_UNATTENDED: Final = frozenset({"seen", "received", "file", "rate"})
"""Kinds of events that also occur while nobody does anything."""


@dataclass(frozen=True, slots=True)
class TrailFilter:
    """The rows that a reader wants to see."""

    search: str = ""
    topic: Topic | Literal[""] = ""
    details: bool = False
    """Whether to list receipts, and to show and search each event's recorded fields."""
    guests: frozenset[str] = frozenset()
    """The IDs of the nodes whose rows also match, because the owner's name for them contains `search`."""


class TrailRow(NamedTuple):
    """One event, or one burst of input."""

    at: int
    second: float
    topic: Topic
    sentence: str
    guest: str
    """The ID of the guest whom it concerns, or an empty string."""
    record: str


class TrailPage(NamedTuple):
    """One page of the rows that match a filter."""

    rows: list[TrailRow]
    first: int
    """How many matching rows come before this page."""
    matching: int
    since: float
    until: float | None
    """The seconds of the video between which this is the page to show."""

    @property
    def earlier(self) -> int | None:
        """The index of the first row on the previous page, if there is such a page."""
        return max(0, min(self.first, self.matching) - PAGE_EVENTS) if self.first else None

    @property
    def later(self) -> int | None:
        """The index of the first row on the next page, if there is such a page."""
        after = self.first + PAGE_EVENTS
        return after if after < self.matching else None


class _PackedLines:
    """A list of lines that is compressed in blocks, because the trail of a long session has millions."""

    def __init__(self) -> None:
        self._blocks = list[bytes]()
        self._rest = list[bytes]()

    def append(self, line: bytes) -> None:
        self._rest.append(line)
        if len(self._rest) == BLOCK_LINES:
            self._blocks.append(zlib.compress(b"\n".join(self._rest), 1))
            self._rest = []

    def _block(self, number: int) -> list[bytes]:
        return zlib.decompress(self._blocks[number]).split(b"\n") if number < len(self._blocks) else self._rest

    def __getitem__(self, number: int) -> bytes:
        return self._block(number // BLOCK_LINES)[number % BLOCK_LINES]

    def __iter__(self) -> Iterator[bytes]:
        for number in range(len(self._blocks) + 1):
            yield from self._block(number)


@dataclass
class _Burst:
    """Key presses and clicks with no other event between them."""

    first: int
    last: int
    origin: Event
    counts: Counter[str] = field(default_factory=Counter)
    receipts: list[tuple[Event, bytes]] = field(default_factory=list)
    """The receipts that arrived meanwhile. They are listed after the burst, since they are usually hidden."""


class AuditTrail:
    """The rows of an audit trail, and what the timeline shows of it. Reading it blocks."""

    def __init__(self, chunks: Iterable[bytes], period: VideoPeriod, guests: Iterable[str] = ()) -> None:
        self.guests = {node: number for number, node in enumerate(dict.fromkeys(guests), 1)}
        """The number of each guest: first the given participants, then anyone else who occurs."""
        self.total = 0
        """The number of recorded events."""
        self.damage = ""
        """Why the trail could not be read to its end."""
        self.presses = Counter[int]()
        """The key presses and clicks in each second of the video."""
        self.eventful = set[int]()
        """The seconds in which somebody did something."""
        self.presence = GuestPresence(period)
        self._period = period
        self._records = _PackedLines()
        self._topics = list[Topic]()
        self._times = array("q")
        self._names = dict[str, list[tuple[int, str]]]()
        self._marked: dict[Topic, dict[int, list[int]]] = {"rights": {}, "transfers": {}}
        self._burst: _Burst | None = None
        self._searchable = dict[str, _PackedLines]()
        self._describing = Lock()
        try:
            for line in _lines(unpadded_trail(chunks)):
                self._read(line)
        except DamagedChunkError as error:
            self.damage = str(error)
        self._end_burst()
        # Gaps and input are written at their end, but dated at their start.
        self._by_time = array("q", sorted(range(len(self._times)), key=self._times.__getitem__))

    # Reading

    def _read(self, line: bytes) -> None:
        self.total += 1
        event = _parse(line)
        if event is None:
            at = self._times[-1] if self._times else self._period.origin
            event = {"k": UNREADABLE, "t": at, "line": line.decode(errors="replace")}
            line = json.dumps(event).encode()
        if event["k"] == "gap" and str(event.get("reason")) in WAIT_REASONS:
            return  # the wait for the first guest is no gap, and its `pause` has a row
        if event["k"] not in _UNATTENDED:
            self.eventful.add(int(self._period.second(event["t"])))
        if counts := _presses(event):
            self._fold(event["t"], counts, {name: event[name] for name in _ORIGIN if name in event})
        elif self._burst is not None and event["k"] in _KINDS["receipts"]:
            self._burst.receipts.append((event, line))
        else:
            self._end_burst()
            self._add_row(event, line)
            self._follow_guest(event)

    def _fold(self, at: int, counts: dict[str, int], origin: Event) -> None:
        burst = self._burst
        if burst is not None and (at - burst.last > QUIET_MS or at - burst.first >= FOLD_MS or origin != burst.origin):
            self._end_burst()
        self._burst = self._burst or _Burst(at, at, origin)
        self._burst.last = max(self._burst.last, at)
        self._burst.counts.update(counts)
        self.presses[int(self._period.second(at))] += (
            counts.get("keys", 0) + counts.get("clicks", 0) + counts.get("scrolls", 0)
        )

    def _end_burst(self) -> None:
        burst, self._burst = self._burst, None
        if burst is None:
            return
        event = {
            "k": INPUT,
            "t": burst.first,
            "until": burst.last,
            "keys": 0,
            "clicks": 0,
            "scrolls": 0,
            **burst.counts,
            **burst.origin,
        }
        self._add_row(event, json.dumps(event, separators=(",", ":")).encode())
        for receipt in burst.receipts:
            self._add_row(*receipt)

    def _add_row(self, event: Event, line: bytes) -> None:
        is_empty_focus = event["k"] == "focus" and not (event.get("class") or event.get("title"))
        topic = "noise" if is_empty_focus else _TOPIC_OF.get(event["k"], "other")
        if topic in self._marked:
            self._marked[topic].setdefault(self._period.mark_of(event["t"]), [len(self._topics), 0])[1] += 1
        self._records.append(line)
        self._topics.append(topic)
        self._times.append(event["t"])

    def _follow_guest(self, event: Event) -> None:
        if isinstance(named := event.get("node"), str) and named != "owner":
            self.guests.setdefault(named, len(self.guests) + 1)
        match event:
            case {"k": "guest", "node": str(node)}:
                self.presence.join(node, event["t"])
            case {"k": "left", "node": str(node)}:
                self.presence.leave(node, event["t"])
            case {"k": "name", "node": str(node), "name": str(name)}:
                self._names.setdefault(node, []).append((event["t"], name))
            case _:
                pass

    # Queries

    def sentences(self, localizer: Localizer) -> Sentences:
        """Return the sentences for this trail's events, with the names that its guests gave."""
        return Sentences(localizer, self._name_of, self.guests)

    def _name_of(self, node: str, at: int) -> str:
        """Return a guest's name at a time. A name arrives after its guest, so the first also applies before that."""
        names = self._names.get(node)
        return names[max(0, bisect_right(names, at, key=lambda given: given[0]) - 1)][1] if names else ""

    def marks(self, topic: Topic, localizer: Localizer) -> list[Mark]:
        """Return the timeline's marks for changes of rights or for transfers."""
        sentences = self.sentences(localizer)
        rows = [(self._row(number, sentences), count) for number, count in self._marked[topic].values()]
        return [Mark(self._period.x(row.second), row.second, row.sentence, count - 1) for row, count in rows]

    def page(self, localizer: Localizer, wanted: TrailFilter, first: int | None, second: float) -> TrailPage:
        """Return the page that starts at a matching row, or without `first`, the page for a second of the video."""
        matching = self._matching(localizer, wanted)

        def second_of(number: int) -> float:
            return self._period.second(self._times[number])

        if first is None:
            reached = bisect_right(matching, second, key=second_of) if second else 0
            first = max(0, reached - 1) // PAGE_EVENTS * PAGE_EVENTS
        after = first + PAGE_EVENTS
        sentences = self.sentences(localizer)
        rows = [self._row(number, sentences) for number in matching[first:after]]
        since = second_of(matching[first]) if rows and first else 0
        return TrailPage(
            rows, first, len(matching), since, second_of(matching[after]) if after < len(matching) else None
        )

    def _row(self, number: int, sentences: Sentences) -> TrailRow:
        record = self._records[number].decode()
        event = json.loads(record)
        node = event.get("node")
        guest = node if isinstance(node, str) and node != "owner" else ""
        second = self._period.second(event["t"])
        return TrailRow(event["t"], second, self._topics[number], sentences.describe(event), guest, printable(record))

    def _matching(self, localizer: Localizer, wanted: TrailFilter) -> Sequence[int]:
        numbers: Sequence[int] = self._by_time
        if search := _normalise(wanted.search):
            matches = {number for number, text in enumerate(self._texts(localizer)) if search in text}
            if wanted.details:
                matches |= {number for number, line in enumerate(self._records) if search in _normalise(line.decode())}
            for node in wanted.guests:
                matches |= {number for number, line in enumerate(self._records) if node.encode() in line}
            numbers = [number for number in numbers if number in matches]
        if wanted.topic:
            return [number for number in numbers if self._topics[number] == wanted.topic]
        if search or wanted.details:
            return numbers
        return [number for number in numbers if self._topics[number] not in {"receipts", "noise"}]

    def _texts(self, localizer: Localizer) -> _PackedLines:
        """Return every row's sentence in the form that is searched. They are kept for the two latest locales."""
        locale = str(localizer.locale)
        with self._describing:
            if locale not in self._searchable:
                sentences, texts = self.sentences(localizer), _PackedLines()
                for record in self._records:
                    texts.append(_normalise(sentences.describe(json.loads(record.decode()))))
                self._searchable = dict([*self._searchable.items()][-1:]) | {locale: texts}
            return self._searchable[locale]


def _normalise(text: str) -> bytes:
    """Fold a text, so that a typed space also finds the no-break space in a size, and isolates are not in the way."""
    return fold_text(text).encode(errors="replace")


def _lines(chunks: Iterable[bytes]) -> Iterator[bytes]:
    rest = b""
    for chunk in chunks:
        *lines, rest = (rest + chunk).split(b"\n")
        yield from lines
    if rest:
        yield rest


def _parse(line: bytes) -> dict[str, Any] | None:
    """Return the event on a line, or None unless it has a kind and a time that can be shown as a date."""
    with suppress(ValueError, RecursionError):
        match json.loads(line.decode()):
            case {"k": str(), "t": int(at)} as event if 0 <= at < 1 << 47:
                return dict(event)
            case _:
                pass
    return None


def _presses(event: Event) -> dict[str, int]:
    """Return the counts of a `key` or `button` event by name, or nothing for any other event."""
    with suppress(KeyError, AttributeError, TypeError):
        if event["k"] == "key":
            classes = {f"keys.{name}": count for name, count in event["n"].items()}
            return {"keys": sum(classes.values()), **classes, "keys.with_modifier": sum(event["m"].values())}
        if event["k"] == "button":
            scrolls = sum(count for button, count in event["n"].items() if button in WHEEL)
            return {"clicks": sum(event["n"].values()) - scrolls, "scrolls": scrolls}
    return {}
