"""Audit events as sentences in the reader's language. docs/internals/formats.md, "Audit trail", defines the events."""

import json
from collections.abc import Callable, Mapping
from typing import Any, Final

from node.text.ordinary_text import is_ordinary_line, isolated
from node.web.pages.i18n import Localizer
from pipeline.proofs.extent import JoinedGap
from pipeline.proofs.rights import Right
from pipeline.proofs.wording import AWAITING_GUEST

Event = Mapping[str, Any]
INPUT: Final = "key+button"
"""The kind of a row that sums up a burst of `key` and `button` events."""
UNREADABLE: Final = "?"
"""The kind of a row for a line that is not an event."""


def printable(value: object) -> str:
    """Format a recorded value for one line, so that it can neither reorder nor hide the sentence around it."""
    text = value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
    return isolated(text if is_ordinary_line(text) else "".join(map(_visible, " ".join(text.split()))))


def _visible(letter: str) -> str:
    return letter if is_ordinary_line(letter) else "\ufffd"


class Sentences:
    """Describes events. `name_of` returns the name that a guest had given at a time; otherwise `numbers` name them."""

    def __init__(self, localizer: Localizer, name_of: Callable[[str, int], str], numbers: Mapping[str, int]) -> None:
        self._numbers = numbers
        self._locale = localizer
        self._ = localizer.gettext
        self.ngettext = localizer.ngettext
        self._name_of = name_of
        self._actions = {right.value: localizer.gettext(right.action) for right in Right}
        self._by_kind: Mapping[str, Callable[[Event], str]] = {
            INPUT: self._input,
            UNREADABLE: lambda _event: self._("A line of the audit trail cannot be read"),
            "focus": self._focus,
            "clipboard": self._clipboard,
            "program": self._program,
            "application": self._program,
            "application_end": self._program_ended,
            "application_kept": self._program_kept,
            "file": self._file,
            "dropped": self._dropped,
            "start": lambda _event: self._("Recording started"),
            "end": self._end,
            "pause": self._paused,
            "resume": lambda event: self._("Capturing began") if event.get("first") else self._("Recording resumed"),
            "gap": self._gap,
            "clock": self._clock,
            "rate": self._rate,
            "breach": lambda event: _because(self._("The policy was violated, which ended the session"), event),
            "arrive": lambda event: self._("{guest} used a link or an invitation", guest=self._who(event)),
            "reused": lambda event: self._("{guest} tried a link that was already used", guest=self._who(event)),
            "wait": lambda event: self._("{guest} agreed to the recording and waited", guest=self._who(event)),
            "unanswered": self._unanswered,
            "admit": self._admitted,
            "ended": self._shut_out,
            "guest": self._joined,
            "point": lambda event: self._("{guest} pointed at the screen", guest=self._who(event)),
            "input_lost": self._input_lost,
            "left": lambda event: _because(self._("{guest} left", guest=self._who(event)), event),
            "name": self._named,
            "chat": self._chat,
            "agreement": self._agreement,
            "again": lambda event: self._("{guest} returned with standing access", guest=self._who(event)),
            "ask": self._asked,
            "allow": self._allowed,
            "deny": self._denied,
            "seen": self._seen,
            "received": self._received,
            "paste": self._pasted,
            "copy": self._copied,
            "upload": lambda event: self._("{guest} uploaded {file}", guest=self._who(event), file=self._sized(event)),
            "download": self._downloaded,
            "refused": self._refused,
        }

    def describe(self, event: Event) -> str:
        """Return the sentence for an event. One of an unknown kind or with unexpected fields is listed as it is."""
        try:
            return self._by_kind[event["k"]](event)
        except (LookupError, TypeError, ValueError, OverflowError, OSError):
            fields = [f"{printable(name)} {printable(event[name])}" for name in sorted(event.keys() - {"k", "t"})]
            known = self._("Event “{kind}”", kind=printable(event["k"]))
            return f"{known}: {', '.join(fields)}" if fields else known

    def guest(self, node: str, at: int) -> str:
        """Return what to call a guest at a time."""
        return printable(self._name_of(node, at)) or self._numbered(node)

    def gap_title(self, gap: JoinedGap) -> str:
        """Return what is missing in a gap, and for how long. The first of its streams stands for the others."""
        return self._gap({"t": gap.first, "until": gap.last, "stream": gap.streams[0].name.lower()})

    def _numbered(self, node: str) -> str:
        return self._("Guest {number}", number=self._numbers[node]) if node in self._numbers else self._("A guest")

    def _who(self, event: Event) -> str:
        return self.guest(event["node"], event["t"])

    def _action(self, event: Event) -> str:
        return self._actions[event["right"]]

    def _application(self, event: Event) -> str:
        return printable(event["class"] or "") or self._("An unknown application")

    def _sized(self, event: Event) -> str:
        size = self._locale.size(event["size"])
        if "files" in event:
            size = ", ".join((self.ngettext("{count} file", "{count} files", event["files"]), size))
        return f"{printable(event['name'])} ({size})"

    # The display

    def _input(self, event: Event) -> str:
        counts = {
            "keys": self.ngettext("{count} key press", "{count} key presses", event["keys"]),
            "clicks": self.ngettext("{count} click", "{count} clicks", event["clicks"]),
            "scrolls": self.ngettext("{count} scroll step", "{count} scroll steps", event["scrolls"]),
        }
        presses = ", ".join(text for field, text in counts.items() if event[field]) or counts["keys"]
        lasted = event["until"] - event["t"]
        if lasted >= 2_000:
            presses = self._("{presses} in {length}", presses=presses, length=self._locale.length(lasted))
        if "node" in event:
            return self._("{presses}, sent by {guest}", presses=presses, guest=self._who(event))
        if event.get("sent_through_lucid") is False:
            return self._("{presses}, not sent through Lucid", presses=presses)
        return presses

    def _input_lost(self, event: Event) -> str:
        return _because(self._("Input from {guest} was discarded", guest=self._who(event)), event)

    def _focus(self, event: Event) -> str:
        if not event["class"] and not event.get("title"):
            return self._("No known window is active")
        active = self._("{application} became the active window", application=self._application(event))
        return f"{active}: {printable(event['title'])}" if event.get("title") else active

    def _clipboard(self, event: Event) -> str:
        if event["selection"] == "PRIMARY":
            return self._("{application} selected text", application=self._application(event))
        return self._("{application} changed the clipboard", application=self._application(event))

    def _program(self, event: Event) -> str:
        return self._("The program {name} was started", name=printable(event["name"]))

    def _program_ended(self, event: Event) -> str:
        name, status = printable(event["name"]), event["status"]
        if status:
            return self._("The program {name} failed with exit status {status}", name=name, status=printable(status))
        return self._("The program {name} ended", name=name)

    def _program_kept(self, event: Event) -> str:
        return self._("The program {name} kept running from one visit to the next", name=printable(event["name"]))

    def _file(self, event: Event) -> str:
        program, path = printable(event["name"] or "") or self._("An unknown application"), printable(event["path"])
        if event["write"]:
            return self._("{program} opened {path} for writing", program=program, path=path)
        return self._("{program} opened {path} for reading", program=program, path=path)

    def _dropped(self, event: Event) -> str:
        return self.ngettext(
            "{count} event was not recorded because there were too many",
            "{count} events were not recorded because there were too many",
            event["n"],
        )

    # The session

    def _end(self, event: Event) -> str:
        if event.get("reason"):
            return _because(self._("Monitoring of the display ended"), event)
        return self._("Recording ended")

    def _paused(self, event: Event) -> str:
        # Signed audit trails have only this text.
        if event.get("reason") == "paused by its owner":
            return self._("The owner paused the recording")
        if event.get("reason") == AWAITING_GUEST:
            return self._("Nothing is captured until the first guest is admitted")
        return _because(self._("Recording was paused"), event)

    def _gap(self, event: Event) -> str:
        if "stream" in event:
            length = self._locale.length(event["until"] - event["t"])
            by_stream = {
                "video": self._("No video for {length}", length=length),
                "sound": self._("No sound for {length}", length=length),
                "audit": self._("No audit trail for {length}", length=length),
            }
            return _because(by_stream[event["stream"]], event)
        by_source = {
            "keys": self._("Keys and clicks are not fully recorded"),
            "clipboard": self._("Clipboard changes are not fully recorded"),
            "programs": self._("Started programs are not fully recorded"),
            "files": self._("Opened files are not fully recorded"),
        }
        return _because(by_source.get(event["source"]) or self._("Some events are not recorded"), event)

    def _clock(self, event: Event) -> str:
        was, shows = self._locale.time(event["was"]), self._locale.time(event["shows"])
        return self._("The clock was changed from {was} to {shows}", was=was, shows=shows)

    def _rate(self, event: Event) -> str:
        if not event["reason"]:
            return self._("The frame rate is no longer limited")
        return _because(self._("The frame rate was limited to {fps} per second", fps=printable(event["fps"])), event)

    # Guests

    def _unanswered(self, event: Event) -> str:
        guest = self._who(event)
        by_question = {
            "consent": self._("{guest} did not answer the recording notice in time", guest=guest),
            "admission": self._("The owner did not decide in time whether to admit {guest}", guest=guest),
        }
        return by_question[event["question"]]

    def _shut_out(self, event: Event) -> str:
        guest, text = self._who(event), printable(event["reason"])
        return self._("{guest} was shut out with the message “{text}”", guest=guest, text=text)

    def _admitted(self, event: Event) -> str:
        """Name the owner's choice. A policy can leave out some of its rights, so `allow` events list those given."""
        guest = self._who(event)
        by_level = {
            "": self._("The owner admitted {guest}", guest=guest),
            "watch": self._("The owner admitted {guest} to watch", guest=guest),
            "control": self._("The owner admitted {guest} and chose control", guest=guest),
            "full": self._("The owner admitted {guest} and chose control with clipboard and files", guest=guest),
        }
        return by_level[event.get("level") or ""]

    def _joined(self, event: Event) -> str:
        if event.get("watches"):
            return self._("{guest} joined to watch only", guest=self._who(event))
        return self._("{guest} joined", guest=self._who(event))

    def _named(self, event: Event) -> str:
        guest, name = self._numbered(event["node"]), printable(event["name"])
        return self._("{guest} gave the name “{name}” (not verified)", guest=guest, name=name)

    def _chat(self, event: Event) -> str:
        if event["node"] == "owner" and event.get("after_guest_input"):
            return self._(
                "Sent in the owner's name just after a guest's input: “{text}”", text=printable(event["text"])
            )
        if event["node"] == "owner":
            return self._("The owner wrote: “{text}”", text=printable(event["text"]))
        return self._("{guest} wrote: “{text}”", guest=self._who(event), text=printable(event["text"]))

    def _agreement(self, event: Event) -> str:
        until = self._locale.time(event["until"])
        return self._("{guest} was given standing access until {time}", guest=self._who(event), time=until)

    def _asked(self, event: Event) -> str:
        return self._("{guest} asked to {action}", guest=self._who(event), action=self._action(event))

    def _allowed(self, event: Event) -> str:
        action = self._action(event)
        if "node" in event and event.get("once"):
            return self._("{guest} was allowed to {action} once", guest=self._who(event), action=action)
        if "node" in event:
            return self._("{guest} was allowed to {action}", guest=self._who(event), action=action)
        if event.get("once"):
            return self._("Guests were allowed to {action} once", action=action)
        return self._("Guests were allowed to {action}", action=action)

    def _denied(self, event: Event) -> str:
        action = self._action(event)
        if "node" in event and event.get("spent"):
            return self._("{guest} used up the permission to {action} once", guest=self._who(event), action=action)
        if "node" in event:
            return self._("{guest} may no longer {action}", guest=self._who(event), action=action)
        if event.get("spent"):
            return self._("The permission for guests to {action} once was used up", action=action)
        return self._("Guests may no longer {action}", action=action)

    def _seen(self, event: Event) -> str:
        return self.ngettext(
            "{guest} signed a receipt for seeing {count} frame",
            "{guest} signed a receipt for seeing {count} frames",
            event["frames"],
            guest=self._who(event),
        )

    def _received(self, event: Event) -> str:
        return self.ngettext(
            "{guest} signed a receipt for receiving {count} frame",
            "{guest} signed a receipt for receiving {count} frames",
            event["frames"],
            guest=self._who(event),
        )

    # Transfers

    def _pasted(self, event: Event) -> str:
        guest = self._who(event)
        if "characters" in event:
            return self.ngettext(
                "{guest} pasted {count} character",
                "{guest} pasted {count} characters",
                event["characters"],
                guest=guest,
            )
        if "files" in event:
            return self.ngettext(
                "{guest} pasted {count} file", "{guest} pasted {count} files", event["files"], guest=guest
            )
        return self._("{guest} pasted the image {file}", guest=guest, file=self._sized(event))

    def _copied(self, event: Event) -> str:
        if "characters" in event and event.get("nodes"):
            return self.ngettext(
                "{count} character was copied to {guests}",
                "{count} characters were copied to {guests}",
                event["characters"],
                guests=", ".join(self.guest(node, event["t"]) for node in event["nodes"]),
            )
        if "characters" in event:
            return self.ngettext(
                "{count} character was copied to the guests",
                "{count} characters were copied to the guests",
                event["characters"],
            )
        copied = self._("{guest} copied the image {file}", guest=self._who(event), file=self._sized(event))
        return self._resumed(copied, event)

    def _downloaded(self, event: Event) -> str:
        downloaded = self._("{guest} downloaded {file}", guest=self._who(event), file=self._sized(event))
        return self._resumed(downloaded, event)

    def _resumed(self, transfer: str, event: Event) -> str:
        if not event.get("at"):
            return transfer
        return self._("{transfer}, resuming at {offset}", transfer=transfer, offset=self._locale.size(event["at"]))

    def _refused(self, event: Event) -> str:
        guest, file = self._who(event), printable(event["name"])
        if event["right"] in {"upload", "paste"}:
            failed = self._("{guest} could not upload {file}", guest=guest, file=file)
        elif event.get("passed") and (event.get("at") or event["passed"] >= event["size"]):  # the guest may have it all
            sent = self._(
                "{guest} was sent {size} of {file} without confirming it",
                guest=guest,
                size=self._locale.size(event["passed"]),
                file=self._sized(event),
            )
            return _because(self._resumed(sent, event), event)
        else:
            failed = self._("{guest} could not download {file}", guest=guest, file=file)
        if event.get("passed"):
            failed = self._("{failure} ({size} had passed)", failure=failed, size=self._locale.size(event["passed"]))
        return _because(failed, event)


def _because(sentence: str, event: Event) -> str:
    """Append an event's reason, which was recorded in English."""
    return f"{sentence}: {printable(event['reason'])}" if event.get("reason") else sentence
