"""The events in `trail.txt` of version 2, in the words of the player.

The player's own sentences are translated and free to change, so the format has this frozen copy. It differs in quoting
all recorded text, so that none can pass for the rest of a sentence, and in giving exact sizes and hashes.
"""

import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any, Final

from pipeline.exhibits.texts import format_position, format_utc

Event = Mapping[str, Any]
INPUT: Final = "key+button"
"""The kind of an event that sums up a burst of `key` and `button` events."""
UNREADABLE: Final = "?"
_QUIET_MS: Final = 10_000
_FOLD_MS: Final = 300_000
"""A burst of input ends after such a pause, or at such a length."""
_WHEEL: Final = frozenset("4567")
_RECEIPTS: Final = frozenset({"seen", "received"})
_UNITS: Final = {"keys": ("key press", "key presses"), "clicks": ("click",), "scrolls": ("scroll step",)}
_ACTIONS: Final = {
    "keyboard": "use the keyboard",
    "mouse": "use the mouse",
    "paste": "paste onto the desktop",
    "copy": "copy from the desktop",
    "upload": "upload files",
    "download": "download files",
    "sound": "hear audio",
}
_LEVELS: Final = {
    "": "",
    "watch": " to watch",
    "control": " and chose control",
    "full": " and chose control with clipboard and files",
}
_UNOBSERVED: Final = {
    "keys": "Keys and clicks are not fully recorded",
    "clipboard": "Clipboard changes are not fully recorded",
    "programs": "Started programs are not fully recorded",
    "files": "Opened files are not fully recorded",
}
_PAUSES: Final = {
    "paused by its owner": "The owner paused the recording",
    "waiting for the first guest": "Nothing is captured until the first guest is admitted",
}
_AS_OWNER: Final = {
    False: "The owner wrote: {text}",
    True: "Sent in the owner's name just after a guest's input: {text}",
}
_QUESTIONS: Final = {
    "consent": "{who} did not answer the recording notice in time",
    "admission": "The owner did not decide in time whether to admit {who}",
}
_TEMPLATES: Final[Mapping[str, str | Callable[[Event], str]]] = {
    UNREADABLE: "A line of the audit trail cannot be read: {line}",
    "focus": lambda event: (
        "{application} became the active window" + _if(event, "title", ": {title}")
        if event["class"] or event.get("title")
        else "No known window is active"
    ),
    "clipboard": lambda event: (
        "{application} selected text" if event["selection"] == "PRIMARY" else "{application} changed the clipboard"
    ),
    "program": "The program {name} was started",
    "application": "The program {name} was started",
    "application_end": lambda event: (
        "The program {name} failed with exit status {status}" if event["status"] else "The program {name} ended"
    ),
    "application_kept": "The program {name} kept running from one visit to the next",
    "file": lambda event: (
        ("{name}" if event["name"] else "An unknown application")
        + (" opened {path} for writing" if event["write"] else " opened {path} for reading")
    ),
    "dropped": lambda event: (
        f"{_counted(event['n'], 'event was', 'events were')} not recorded because there were too many"
    ),
    "start": "Recording started",
    "end": lambda event: "Monitoring of the display ended{because}" if event.get("reason") else "Recording ended",
    "pause": lambda event: _PAUSES.get(event.get("reason", ""), "Recording was paused{because}"),
    "resume": lambda event: "Capturing began" if event.get("first") else "Recording resumed",
    "gap": lambda event: (
        "The recorder's note on a gap{because}: {detail}"
        if "stream" in event
        else _UNOBSERVED.get(event["source"], "Some events are not recorded") + "{because}"
    ),
    "clock": lambda event: f"The clock was changed from {_time(event['was'])} to {_time(event['shows'])}",
    "rate": lambda event: (
        "The frame rate was limited to {fps} per second{because}"
        if event["reason"]
        else "The frame rate is no longer limited"
    ),
    "breach": "The policy was violated, which ended the session{because}",
    "arrive": "{who} used a link or an invitation",
    "reused": "{who} tried a link that was already used",
    "wait": "{who} agreed to the recording and waited",
    "unanswered": lambda event: _QUESTIONS[event["question"]],
    "admit": lambda event: "The owner admitted {who}" + _LEVELS[event.get("level") or ""],
    "ended": "{who} was shut out with the message {reason}",
    "guest": lambda event: "{who} joined" + _if(event, "watches", " to watch only"),
    "point": "{who} pointed at the screen",
    "input_lost": "Input from {who} was discarded{because}",
    "left": "{who} left",
    "name": "{numbered} gave the name {name} (not verified)",
    "chat": lambda event: (
        "{who} wrote: {text}" if event["node"] != "owner" else _AS_OWNER[bool(event.get("after_guest_input"))]
    ),
    "agreement": lambda event: "{who} was given standing access until " + _time(event["until"]),
    "again": "{who} returned with standing access",
    "ask": "{who} asked to {action}",
    "allow": lambda event: (
        ("{who} was" if "node" in event else "Guests were") + " allowed to {action}" + _if(event, "once", " once")
    ),
    "deny": lambda event: {
        (True, True): "{who} used up the permission to {action} once",
        (True, False): "{who} may no longer {action}",
        (False, True): "The permission for guests to {action} once was used up",
        (False, False): "Guests may no longer {action}",
    }["node" in event, bool(event.get("spent"))],
    "upload": "{who} uploaded {file}",
    "download": "{who} downloaded {file}{resuming}",
}


def read_events(lines: Iterable[bytes], start: int) -> Iterator[Event]:
    """Yield the events without the receipts. A line that is no event gets the time of the one before it, or `start`."""
    at = start
    for line in lines:
        event: Event = {"k": UNREADABLE, "t": at, "line": line.decode("latin-1")}
        with suppress(ValueError, RecursionError):
            parsed = json.loads(line.decode())
            if isinstance(parsed, dict) and isinstance(parsed.get("k"), str) and isinstance(parsed.get("t"), int):
                event, at = parsed, parsed["t"]
        if event["k"] not in _RECEIPTS:
            yield event


def fold_input(events: Iterable[Event]) -> Iterator[Event]:
    """Replace each burst of key presses and clicks of one origin with one event of the kind INPUT."""
    burst: dict[str, Any] | None = None
    for event in events:
        counts, at = _presses(event), event["t"]
        origin = {name: event.get(name) for name in ("node", "sent_through_lucid")}
        if burst is not None:
            is_over = at - burst["until"] > _QUIET_MS or at - burst["t"] >= _FOLD_MS
            if not counts or is_over or any(burst[name] != value for name, value in origin.items()):
                yield burst
                burst = None
        if not counts:
            yield event
            continue
        burst = burst or {"k": INPUT, "t": at, "until": at, **origin, **dict.fromkeys(_UNITS, 0)}
        burst["until"] = max(burst["until"], at)
        for name, count in counts.items():
            burst[name] += count
    if burst is not None:
        yield burst


def _presses(event: Event) -> dict[str, int]:
    counts = event.get("n")
    if not isinstance(counts, dict) or not all(isinstance(count, int) for count in counts.values()):
        return {}
    if event["k"] == "button":
        scrolls = sum(count for button, count in counts.items() if button in _WHEEL)
        return {"clicks": sum(counts.values()) - scrolls, "scrolls": scrolls}
    return {"keys": sum(counts.values())} if event["k"] == "key" else {}


class TrailSentences:
    """Describes the events of one trail, in the order in which they were written."""

    def __init__(self, participants: Iterable[str], events: Iterable[Event]) -> None:
        """Read all events once: a guest's first name also applies to the events before it."""
        self.numbers = {key: number for number, key in enumerate(dict.fromkeys(participants), 1)}
        """The number of each guest's key: first the participants, then anyone else who occurs."""
        self._names = dict[str, str]()
        for event in events:
            if isinstance(key := event.get("node"), str) and key != "owner":
                self.numbers.setdefault(key, len(self.numbers) + 1)
                if event["k"] == "name" and isinstance(event.get("name"), str):
                    self._names.setdefault(key, event["name"])

    def guest(self, key: str) -> str:
        """Return what to call a guest. The number follows the name, because two guests can choose the same one."""
        name = self._names.get(key)
        return f"{_quoted(name)} ({self._numbered(key)})" if name else self._numbered(key)

    def _numbered(self, key: str) -> str:
        return f"Guest {self.numbers[key]}" if key in self.numbers else "A guest"

    def describe(self, event: Event) -> str:
        """Return the sentence for an event. One of an unknown kind or with unexpected fields is listed as it is."""
        try:
            if event["k"] == "name" and isinstance(event["name"], str):
                self._names[event["node"]] = event["name"]
            return _template(event).format_map(self._values(event))
        except (LookupError, TypeError, ValueError):
            fields = {name: value for name, value in event.items() if name not in {"k", "t"}}
            return f"Event {_quoted(event['k'])}" + (f": {_quoted(fields)}" if fields else "")

    def _values(self, event: Event) -> dict[str, str]:
        fields = ("name", "title", "path", "status", "fps", "reason", "detail", "text", "line")
        values = {name: _quoted(event[name]) for name in fields if name in event}
        values["application"] = _quoted(event["class"]) if event.get("class") else "An unknown application"
        values["because"] = f": {values['reason']}" if event.get("reason") else ""
        values["resuming"] = f", resuming at byte {event['at']:,d}" if event.get("at") else ""
        values["recipients"] = ", ".join(map(self.guest, event.get("nodes") or ())) or "the guests"
        if isinstance(key := event.get("node"), str):
            values |= {"who": self.guest(key), "numbered": self._numbered(key)}
        if event.get("right") in _ACTIONS:
            values["action"] = _ACTIONS[event["right"]]
        if "name" in event and "size" in event:
            files = f"{_counted(event['files'], 'file')}, " if "files" in event else ""
            digest = f", BLAKE3 {_quoted(event['digest'])}" if event.get("digest") else ""
            values["file"] = f"{values['name']} ({files}{_counted(event['size'], 'byte')}{digest})"
        return values


def _template(event: Event) -> str:
    """Return an event's sentence with placeholders. It contains numbers of the event, but none of its text."""
    longer = {INPUT: _input, "paste": _pasted, "copy": _copied, "refused": _refused}
    template = longer.get(event["k"]) or _TEMPLATES[event["k"]]
    return template if isinstance(template, str) else template(event)


def _input(event: Event) -> str:
    presses = ", ".join(_counted(event[name], *unit) for name, unit in _UNITS.items() if event[name]) or "0 key presses"
    if (lasted := event["until"] - event["t"]) >= 2_000:
        presses += f" in {format_position(lasted)}"
    if event["node"] is not None:
        return presses + ", sent by {who}"
    return presses + (", not sent through Lucid" if event["sent_through_lucid"] is False else ", origin not recorded")


def _pasted(event: Event) -> str:
    for field, unit in (("characters", "character"), ("files", "file")):
        if field in event:
            return "{who} pasted " + _counted(event[field], unit)
    return "{who} pasted the image {file}"


def _copied(event: Event) -> str:
    if "characters" in event:
        return _counted(event["characters"], "character was", "characters were") + " copied to {recipients}"
    return "{who} copied the image {file}{resuming}"


def _refused(event: Event) -> str:
    passed = _counted(event.get("passed") or 0, "byte")
    partly = _if(event, "passed", f" ({passed} had passed)")
    if event["right"] in {"upload", "paste"}:
        return "{who} could not upload {name}" + partly + "{because}"
    if event.get("passed") and (event.get("at") or event["passed"] >= event["size"]):  # the guest may have it all
        return "{who} was sent " + passed + " of {file} without confirming it{resuming}{because}"
    return "{who} could not download {name}" + partly + "{because}"


def _if(event: Event, field: str, text: str) -> str:
    return text if event.get(field) else ""


def _counted(count: int, singular: str, plural: str = "") -> str:
    return f"{count:,d} {singular if count == 1 else plural or singular + 's'}"


def _time(ms: object) -> str:
    if not isinstance(ms, int):
        raise TypeError("a time is not a whole number")
    return f"{format_utc(ms)} UTC"


def _quoted(value: object) -> str:
    try:
        return json.dumps(value, ensure_ascii=False)
    except RecursionError:
        return "(nested too deeply)"
