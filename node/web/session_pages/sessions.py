"""The library: the filtered, paged list of sessions. The API and the log use its filter too."""

from argparse import ArgumentTypeError
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import date, datetime, time, timedelta
from typing import Final, TypedDict

from fastapi import APIRouter, Request
from fastapi.responses import Response

from node.exits import ErrorId, UsageError
from node.home.data_directory import Home
from node.sessions.index.lookup_client import annotations_of
from node.sessions.listing import STATES, ListedSession, Selection, list_sessions
from node.sessions.local import LocalSessions
from node.text.ordinary_text import fold_text
from node.text.value_parsers import span
from node.web.daemon_client import DaemonClientDep
from node.web.forms.refusals import about_field, refusals_of
from node.web.forms.state import RefusedForm
from node.web.rendering import page
from node.web.request_log import NOT_LOGGED
from node.web.session_pages.descriptions import titles_of

router: Final = APIRouter()
PAGE: Final = 24
FILTERS: Final = ("search", "state", "held", "from", "to")


class SessionsView(TypedDict):
    """One page of the library."""

    rows: list[ListedSession]
    older: str | None
    is_first: bool


def sessions(home: Home, asked: Mapping[str, str]) -> SessionsView:
    """Return the sessions that match the filter form, newest first. Blocks; raises CommandError.

    `before` is the last session of the previous page, as `STARTED-ID`.
    """
    annotations_of(home.path, ())  # fail if no daemon runs, instead of showing an empty list
    started, _, before = asked.get("before", "").partition("-")
    cursor = (int(started), before) if started.isdecimal() and len(started) < 16 else None
    form = {name: asked.get(name, "") for name in FILTERS}
    is_browsing = not form["state"] and not form["search"]
    states = [state for state in STATES if state != "deleted"] if is_browsing else form["state"].split()
    wanted = selection(form["from"], form["to"], form["search"], states, held=bool(form["held"]))
    rows, more, *_ = list_sessions(LocalSessions.of(home), replace(wanted, last=PAGE, before=cursor))
    older = f"{rows[0]['started'] or 0}-{rows[0]['session']}" if more else None
    return {"rows": rows[::-1], "older": older, "is_first": cursor is None}


@router.get("/sessions", dependencies=[NOT_LOGGED])
async def show_library(request: Request, ask: DaemonClientDep) -> Response:
    """Show the sessions that match the filter form, by day."""
    asked = dict(request.query_params)
    refused = None

    def read(home: Home) -> dict[str, object]:
        view = sessions(home, asked)
        return {**view, "titles": titles_of(request, {row["session"]: row["label"] for row in view["rows"]})}

    try:
        values = await ask.run_in_thread(read)
    except UsageError as error:
        refused = RefusedForm("/search", asked, refusals_of(error))
        values = {"rows": [], "older": None, "is_first": True, "titles": {}}
    chosen = {name: asked[name] for name in FILTERS if asked.get(name)}
    return page(request, "sessions.html", values, refused=refused, asked=chosen)


def selection(first: str, last: str, search: str, states: Sequence[str], *, held: bool) -> Selection:
    """Build a filter for the sessions that were running between two dates. Raises UsageError."""
    if unknown := sorted({*states} - {*STATES}):
        raise UsageError(f"{unknown[0][:40]!r} is not a state: choose from {', '.join(STATES)}")
    with about_field("from"):
        begin = _period(first)[0] if first else 0
    with about_field("to"):
        end = _period(last)[1] if last else None
    if end is not None and end <= begin:
        raise UsageError("the range of dates ends before it starts: exchange the two dates", ErrorId.DATES_REVERSED)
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
