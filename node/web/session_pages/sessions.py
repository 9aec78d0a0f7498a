"""The filtered, paged list of sessions, for the sessions page and the API."""

from argparse import ArgumentTypeError
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import date, datetime, time, timedelta
from typing import Final, TypedDict

from node.exits import UsageError
from node.home.data_directory import Home
from node.sessions.index.lookup_client import annotations_of
from node.sessions.listing import STATES, ListedSession, Selection, fold_text, list_sessions
from node.sessions.local import LocalSessions
from node.value_parsers import span

PAGE: Final = 50
FILTERS: Final = ("search", "state", "held", "from", "to")


class SessionsView(TypedDict):
    """The context of the sessions page."""

    rows: list[ListedSession]
    asked: dict[str, str]
    is_chosen: bool
    wrong: str
    older: str | None
    is_first: bool


def sessions(home: Home, asked: Mapping[str, str]) -> SessionsView:
    """Return the sessions that match the filter form, newest first. Blocks.

    `before` is the last session of the previous page, as `STARTED-ID`.
    """
    annotations_of(home.path, ())  # fail if no daemon runs, instead of showing an empty list
    started, _, before = asked.get("before", "").partition("-")
    cursor = (int(started), before) if started.isdecimal() and len(started) < 16 else None
    form = {name: asked.get(name, "") for name in FILTERS}
    wrong = ""
    try:
        wanted = selection(form["from"], form["to"], form["search"], form["state"].split(), held=bool(form["held"]))
        rows, more, *_ = list_sessions(LocalSessions.of(home), replace(wanted, last=PAGE, before=cursor))
    except UsageError as error:
        rows, more, wrong = [], False, str(error)
    return {
        "rows": rows[::-1],
        "asked": form,
        "is_chosen": any(form.values()),
        "wrong": wrong,
        "older": f"{rows[0]['started'] or 0}-{rows[0]['session']}" if more else None,
        "is_first": cursor is None,
    }


def selection(first: str, last: str, search: str, states: Sequence[str], *, held: bool) -> Selection:
    """Build a filter for the sessions that were running between two dates. Raises UsageError."""
    if unknown := sorted({*states} - {*STATES}):
        raise UsageError(f"{unknown[0][:40]!r} is not a state: choose from {', '.join(STATES)}")
    begin = _period(first)[0] if first else 0
    end = _period(last)[1] if last else None
    if end is not None and end <= begin:
        raise UsageError("the range of dates ends before it starts: exchange the two dates")
    return Selection(
        begin=begin,
        end=end,
        longer_s=None,
        shorter_s=None,
        label="",
        search=fold_text(search),
        states=frozenset(states),
        held=held,
        last=None,
    )


def _period(text: str) -> tuple[int, int]:
    """Parse a day in the node's time zone, in which the pages show all times, or any date that commands accept."""
    try:
        midnight = datetime.combine(date.fromisoformat(text), time())
        return int(midnight.timestamp() * 1000), int((midnight + timedelta(days=1)).timestamp() * 1000)
    except OverflowError:
        raise UsageError(f"{text} is too far in the future: leave the date empty instead") from None
    except ValueError:
        pass
    try:
        return span(text)
    except ArgumentTypeError as error:
        raise UsageError(str(error)) from error
