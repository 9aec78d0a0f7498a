"""The filtered, paged list of sessions."""

from argparse import ArgumentTypeError
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

from node.config import Home
from node.control.client import ask
from node.exits import UnavailableError
from node.sessions.calls import ANCHORS, AnchorsArguments, SessionAnchors
from node.sessions.index.lookup_client import annotations_of
from node.sessions.listing import Selection, fold_text, list_sessions
from node.sessions.local import LocalSessions
from node.sessions.read_home import open_for_reading
from node.value_parsers import since, until

PAGE: Final = 50
STATES: Final = ("open", "sealed", "incomplete", "replicated", "deleted", "elsewhere")
_SAME_TIME: Final = 16
"""Extra rows fetched in case sessions started in the same millisecond as the last one of a page."""


def sessions(home: Home, asked: Mapping[str, str]) -> dict[str, Any]:
    """Return the sessions that match the filter form, newest first. Blocks.

    `before` is the last session of the previous page, as `STARTED-ID`.
    """
    annotations_of(home.path, ())  # fail if no daemon runs, instead of showing an empty list
    wrong = ""
    begin = None
    end = None
    try:
        begin = since(asked["from"]) if asked.get("from") else None
        end = until(asked["to"]) if asked.get("to") else None
    except ArgumentTypeError as error:
        wrong = str(error)
    started, _, before = asked.get("before", "").partition("-")
    cursor = (int(started), before) if started.isdecimal() and len(started) < PAGE else None
    wanted = Selection(
        begin=begin or 0,
        end=end if cursor is None else min(cursor[0] + 1, end or cursor[0] + 1),
        longer_s=None,
        shorter_s=None,
        label="",
        search=fold_text(asked.get("search", "")),
        states=frozenset({asked["state"]} & {*STATES}) if asked.get("state") else frozenset(),
        held="held" in asked,
        last=PAGE + _SAME_TIME,
    )

    def anchors(rows: Sequence[Mapping[str, Any]]) -> Mapping[str, SessionAnchors]:
        return ask(home.path, ANCHORS, AnchorsArguments(sessions=[row["session"] for row in rows]))["sessions"]

    rows: list[dict[str, Any]] = []
    more = False
    with suppress(UnavailableError), open_for_reading(home.records) as reader:
        rows, more, _ = list_sessions(
            LocalSessions.of(home), reader, partial(annotations_of, home.path), wanted, anchors
        )
    rows = [row for row in reversed(rows) if cursor is None or (row["started"] or 0, row["session"]) < cursor]
    shown = rows[:PAGE]
    last = shown[-1] if shown and (more or len(rows) > PAGE) else None
    return {
        "rows": shown,
        "asked": {name: asked.get(name, "") for name in ("search", "state", "held", "from", "to")},
        "is_chosen": any(asked.get(name) for name in ("search", "state", "held", "from", "to")),
        "wrong": wrong,
        "older": None if last is None else f"{last['started'] or 0}-{last['session']}",
        "is_first": cursor is None,
    }
