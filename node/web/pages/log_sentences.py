"""Entries of the administrative log as sentences, with names and titles, for the page and for a spreadsheet."""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from fastapi import Request
from markupsafe import Markup

from node.admin_log.entries import NODE, STARTED, SUCCEEDED, AdminEntry
from node.web.pages.i18n import Localizer, translatable
from node.web.pages.log_actions import ACTIONS
from node.web.rendering import localizer_of
from node.web.request_log import SUMMARY_ACTION
from node.web.session_pages.descriptions import SessionTitle, titles_if_readable
from node.web.settings.groups import label_of

SESSIONS_NAMED: Final = 3
_OPENED: Final = "open session"
_FULL_ID: Final = re.compile("[0-9a-f]{64}")
_ACTORS: Final = {
    "link": translatable("Someone with a sign-in link"),
    "token": translatable("The program “{name}”"),
    "device": translatable("The device “{name}”"),
    "anonymous": translatable("Someone"),
    NODE: "Lucid",
}
_CAUSES: Final = {
    "400": translatable("The input was not valid."),
    "401": translatable("They were not signed in."),
    "403": translatable("It was not permitted, or the credentials were wrong."),
    "404": translatable("It was not found."),
    "409": translatable("It could not be done as requested."),
    "429": translatable("There were too many attempts."),
    "503": translatable("It was not possible at that time."),
}
"""The meaning of each status. The error's own message is not logged, because it may quote a secret."""


@dataclass(frozen=True, slots=True)
class LogLine:
    """One entry as it is read. `template` has the placeholders {who} and {session}, and those in `values`."""

    entry: AdminEntry
    who: str
    template: str
    values: Mapping[str, str]
    sessions: Sequence[SessionTitle]
    unnamed: str
    """What to call the sessions that are not named, if any."""
    remarks: Sequence[str]

    def text(self, localizer: Localizer) -> str:
        """Return the sentence as plain text."""
        names = [_dated(title, localizer) for title in self.sessions] + ([self.unnamed] if self.unnamed else [])
        return self.template.format(who=self.who, session=localizer.list(names), **self.values)

    def html(self, localizer: Localizer) -> Markup:
        """Return the sentence with links to its sessions."""
        link = Markup('<a href="/sessions/{}" dir="auto">{}</a>')
        names: list[str] = [link.format(title.session, _dated(title, localizer)) for title in self.sessions]
        names += [self.unnamed] if self.unnamed else []
        listed = Markup.escape(localizer.list(["{}"] * len(names))).format(*names)
        values = {name: Markup("<bdi>{}</bdi>").format(value) for name, value in self.values.items()}
        who = Markup("<b><bdi>{}</bdi></b>").format(self.who)
        return Markup.escape(self.template).format(who=who, session=listed, **values)


def _dated(title: SessionTitle, localizer: Localizer) -> str:
    started = title.description.started
    return (
        title.title
        if started is None
        else f"{title.title} ({localizer.day(started)}, {localizer.time_of_day(started)})"
    )


def log_lines(request: Request, entries: Sequence[AdminEntry]) -> Iterator[LogLine]:
    """Describe entries. The start of a job gets the session that its later entry names, in place of that. Blocks."""
    localizer = localizer_of(request)
    opened = {entry["details"].get("job"): entry for entry in entries if entry["action"] == _OPENED}
    jobs = {entry["details"].get("job") for entry in entries if entry["action"].startswith("start ")} - {None}
    shown = [entry for entry in entries if entry["action"] != _OPENED or entry["details"].get("job") not in jobs]

    def sessions_of(entry: AdminEntry) -> list[str]:
        job = entry["details"].get("job")
        return (opened.get(job, entry) if job else entry)["details"].get("session", "").split()

    named = {name for entry in shown for name in sessions_of(entry)[:SESSIONS_NAMED] if _FULL_ID.fullmatch(name)}
    titles = titles_if_readable(request, [*named])
    for entry in shown:
        sessions = sessions_of(entry)
        known = [titles[name] for name in sessions[:SESSIONS_NAMED] if name in titles]
        values = {"name": entry["details"].get("name", ""), "action": entry["action"]}
        values["count"] = entry["details"].get("count", "")
        template, unnamed = _template(entry, localizer), _unnamed(len(sessions), len(known), localizer)
        yield LogLine(entry, _who(entry, localizer), template, values, known, unnamed, [*_remarks(entry, localizer)])


def _who(entry: AdminEntry, localizer: Localizer) -> str:
    kind, _, name = entry["actor"].partition(":")
    return localizer.gettext(_ACTORS[kind], name=name) if kind in _ACTORS else name or kind


def _template(entry: AdminEntry, localizer: Localizer) -> str:
    _ = localizer.gettext
    action, details = entry["action"], entry["details"]
    is_done = entry["outcome"] in {SUCCEEDED, STARTED}
    if action == SUMMARY_ACTION:
        return _("{who} sent {count} more requests that were not carried out")
    if action == _OPENED:
        return _("{who} began recording {session}")
    if action == "search" and is_done and "session" not in details:
        return _("{who} searched the recordings")
    if action not in ACTIONS:
        return _("{who} ran the command “{action}”") if entry["via"] == "command" else _("{who} asked for “{action}”")
    done, tried = ACTIONS[action]
    return _(done) if is_done else _("{who} tried to {what}").replace("{what}", _(tried))


def _unnamed(count: int, named: int, localizer: Localizer) -> str:
    ngettext = localizer.ngettext
    if named:
        return ngettext("{count} other session", "{count} other sessions", count - named) if count > named else ""
    return ngettext("{count} session", "{count} sessions", count) if count > 1 else localizer.gettext("a session")


def _remarks(entry: AdminEntry, localizer: Localizer) -> Iterator[str]:
    _ = localizer.gettext
    details = entry["details"]
    if entry["actor"] == "anonymous" and "name" in details:
        yield _("The name was “{name}”.", name=details["name"])
    if "reason" in details:
        yield _("Reason: {reason}", reason=details["reason"])
    if details.get("what") == "exhibit":
        yield _("As an exhibit, with the unencrypted video")
    if "disclosed" in details:
        yield _("Disclosed: {spans}", spans=details["disclosed"].replace(" to ", "–"))
    if paths := re.findall(r"(?:^| )([a-z]+\.[a-z0-9_]+)(?==| |$)", details.get("changed", "")):
        yield _("Settings: {names}", names="; ".join(_(label_of(path)) for path in paths))
    if "status" in details:
        yield _(_CAUSES.get(details["status"], _CAUSES["503"]))
