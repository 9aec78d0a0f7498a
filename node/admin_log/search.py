"""Searches the administrative log, newest entry first and one page at a time."""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice
from pathlib import Path
from typing import Annotated, Final, TypedDict

from node.admin_log.entries import SIGN_ACTION, STARTED, AdminEntry
from node.admin_log.files import LogFiles

NEAR_ENTRIES: Final = 100
NEAR_MS: Final = 60_000
"""An action that ends within this many entries and this time is listed once, with its outcome."""


class AdminLogPage(TypedDict):
    """One page of the administrative log."""

    entries: Annotated[list[AdminEntry], "Newest first."]
    next: Annotated[int | None, "The value of `before` for the next page; null on the last page."]


@dataclass(frozen=True, slots=True)
class LogQuery:
    """The conditions that an entry must meet."""

    words: str = ""
    """Words that must all occur in its actor, interface, action, outcome or details, in any case."""
    session: str = ""
    """A session's ID or ID prefix."""
    outcome: str = ""
    since: int = 0
    until: int | None = None
    """The first time that is excluded."""
    visible: frozenset[str] | None = None
    """If given, an entry must name at least one session, and only sessions with these IDs."""

    def matches(self, entry: AdminEntry) -> bool:
        """Return whether an entry meets all conditions."""
        if entry["at"] < self.since or (self.until is not None and entry["at"] >= self.until):
            return False
        if self.outcome not in {"", entry["outcome"]}:
            return False
        wanted = self.session.strip().lower()
        named = entry["details"].get("session", "").lower().split()  # as typed, so possibly prefixes too
        if self.visible is not None and not (named and self.visible.issuperset(named)):
            return False
        if wanted and not any(name.startswith(wanted) or wanted.startswith(name) for name in named):
            return False
        fields = (entry["actor"], entry["via"], entry["action"], entry["outcome"], *entry["details"].values())
        text = "\n".join(fields).casefold()
        return all(word in text for word in self.words.casefold().split())


def search_log(folder: Path, query: LogQuery, limit: int | None, before: int | None = None) -> AdminLogPage:
    """Return at most `limit` matching entries with numbers below `before`. Raises OSError."""
    matching = filter(query.matches, _actions(LogFiles(folder), before))
    listed = list(islice(matching, None if limit is None else limit + 1))
    entries = listed[:limit]
    return AdminLogPage(entries=entries, next=entries[-1]["seq"] if len(listed) > len(entries) else None)


def _actions(files: LogFiles, before: int | None) -> Iterator[AdminEntry]:
    """Yield the entries without bare signatures, and without the starts of actions that ended soon after."""
    ended = dict[int, int]()
    for entry in files.newest_first(None if before is None else before + NEAR_ENTRIES):
        if "of" in entry and entry["seq"] - entry["of"] <= NEAR_ENTRIES:
            ended[entry["of"]] = entry["at"]
        end = ended.pop(entry["seq"], None)
        if entry["outcome"] == STARTED and end is not None and end - entry["at"] <= NEAR_MS:
            continue
        is_bare_signature = entry["action"] == SIGN_ACTION and not entry["details"]
        if not is_bare_signature and (before is None or entry["seq"] < before):
            yield entry
