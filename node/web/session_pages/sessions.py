"""The library: the filtered, paged list of sessions. The API and the log use its filter too."""

from argparse import ArgumentTypeError
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import date, datetime, time, timedelta
from typing import Final, TypedDict

from fastapi import APIRouter, Request
from fastapi.responses import Response

from node.exits import CommandError, ErrorId, UsageError
from node.home.data_directory import Home
from node.search.selecting import select_sessions
from node.sessions.index.lookup_client import annotations_of
from node.sessions.listing import STATES, ListedSession, Selection
from node.sessions.workstations import Workstation, source_workstations, workstation_of
from node.text.ordinary_text import fold_text
from node.text.value_parsers import span
from node.web.accounts import Scope, Visitor
from node.web.auth import Authenticated
from node.web.daemon_client import DaemonClientDep
from node.web.forms.refusals import about_field, refusals_of
from node.web.forms.state import RefusedForm
from node.web.rendering import page
from node.web.request_log import NOT_LOGGED
from node.web.session_pages.descriptions import titles_of
from node.web.workstation_limit import APPLIES_LIMIT

router: Final = APIRouter()
PAGE: Final = 24
FILTERS: Final = ("search", "state", "held", "from", "to", "recorder", "guest")


class SessionsView(TypedDict):
    """One page of the library."""

    rows: list[ListedSession]
    older: str | None
    is_first: bool
    has_undecided: bool


def asked_selection(who: Visitor, asked: Mapping[str, str]) -> Selection:
    """Return the selection of the filter form, of the library or of a search. Raises UsageError."""
    form = {name: asked.get(name, "") for name in FILTERS}
    wanted = selection(form["from"], form["to"], form["search"], form["state"].split(), held=bool(form["held"]))
    return for_client(who, wanted, [form["recorder"]], form["guest"])


def library_selection(who: Visitor, asked: Mapping[str, str]) -> Selection:
    """Return the selection of the library, which shows deleted sessions only on request. Raises UsageError."""
    wanted = asked_selection(who, asked)
    return wanted if wanted.states or wanted.search else replace(wanted, states=frozenset(STATES) - {"deleted"})


def for_client(who: Visitor, wanted: Selection, recorders: Iterable[str], guest: str) -> Selection:
    """Add the filters by workstation and guest, and restrict a selection to what a client may see."""
    return replace(
        wanted,
        recorders=frozenset(fold_text(name) for name in recorders if name.strip()),
        guest=guest.strip(),
        may_watch=Scope.WATCH in who.scopes,
        visible=who.recorders,
    )


def sessions(home: Home, who: Visitor, asked: Mapping[str, str]) -> SessionsView:
    """Return the sessions that match the filter form, newest first. Blocks; raises CommandError.

    `before` is the last session of the previous page, as `STARTED-ID`.
    """
    annotations_of(home.path, ())  # fail if no daemon runs, instead of showing an empty list
    started, _, before = asked.get("before", "").partition("-")
    cursor = (int(started), before) if started.isdecimal() and len(started) < 16 else None
    listed = select_sessions(home, replace(library_selection(who, asked), last=PAGE, before=cursor))
    rows = listed.rows
    older = f"{rows[0]['started'] or 0}-{rows[0]['session']}" if listed.more else None
    return {"rows": rows[::-1], "older": older, "is_first": cursor is None, "has_undecided": bool(listed.undecided)}


def workstation_choices(home: Home, request: Request, rows: Sequence[ListedSession] = ()) -> list[tuple[str, str]]:
    """Return the entries of the menu of other workstations, including those that `rows` name. Blocks."""
    visible = request.state.visitor.recorders
    known = list[Workstation]()
    with suppress(CommandError):  # the list itself reports unreadable records
        known += source_workstations(home, request.app.state.recording_nodes)
    known += [workstation_of(row["stored_on"]) for row in rows if row["stored_on"] and row["chunks"] is None]
    return [*{each.name or each.node: each.title for each in known if visible is None or each.node in visible}.items()]


@router.get("/sessions", dependencies=[APPLIES_LIMIT, NOT_LOGGED])
async def show_library(request: Request, ask: DaemonClientDep, who: Authenticated) -> Response:
    """Show the sessions that match the filter form, by day."""
    asked = dict(request.query_params)
    refused = None

    def read(home: Home) -> dict[str, object]:
        view = sessions(home, who, asked)
        titles = titles_of(request, {row["session"]: row["label"] for row in view["rows"]})
        return {**view, "titles": titles, "workstations": workstation_choices(home, request, view["rows"])}

    try:
        values = await ask.run_in_thread(read)
    except UsageError as error:
        refused = RefusedForm("/search", asked, refusals_of(error))
        values = {"rows": [], "older": None, "is_first": True, "has_undecided": False, "titles": {}}
        values["workstations"] = await ask.run_in_thread(workstation_choices, request)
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
    return Selection(begin, end, search=fold_text(search), states=frozenset(states), held=held)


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
