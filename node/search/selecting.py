"""Applies a `Selection`. Every command, page and route that lists, searches or changes several sessions starts here."""

from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, TypeVar

from node.control.client import ask
from node.control.declaration import DaemonCall
from node.home.data_directory import Home
from node.search.calls import FIND_SESSIONS, SEARCH, FindSessionsArguments, SearchArguments, SearchResults
from node.sessions.calls import DELETION_PLAN, DeletionPlanArguments
from node.sessions.listing import Selection, SessionList, Unlock, list_sessions, matching_ids
from node.sessions.local import LocalSessions
from node.sessions.local_fallback import NodeCaller
from node.sessions.workstations import THIS, own_workstation

if TYPE_CHECKING:
    from node.control.server import ControlServer
    from node.sessions.index.annotations import Annotations
    from node.sessions.open_home import OpenHome

_Arguments = TypeVar("_Arguments", bound=Mapping[str, object])
_Result = TypeVar("_Result", bound=Mapping[str, object])


def select_sessions(
    home: Home, wanted: Selection, caller: NodeCaller | None = None, unlock: Unlock | None = None
) -> SessionList:
    """Return the sessions that a selection matches. Blocks; raises CommandError.

    Without a `caller`, a daemon must be running. `unlock` replaces the caller's way to get the keys for labels.
    """
    unlock = unlock or (None if caller is None else caller.unlock)
    return list_sessions(LocalSessions.of(home), _prepared(home, wanted, caller), unlock)


def search_selection(
    home: Home, wanted: Selection, arguments: SearchArguments, caller: NodeCaller | None = None
) -> SearchResults:
    """Return one page of the hits in the sessions that a selection matches. Blocks; raises CommandError."""
    if replace(wanted, begin=0, end=None).is_everything:  # the daemon has the times in memory
        dated: SearchArguments = {**arguments, "since": wanted.begin, "overlap": True}
        if wanted.end is not None:
            dated["until"] = wanted.end
        return _ask(home, caller, SEARCH, arguments if wanted.is_everything else dated)
    unlock = None if caller is None else caller.unlock
    among = matching_ids(LocalSessions.of(home), _prepared(home, wanted, caller), unlock)
    restricted: SearchArguments = {**arguments, "sessions": sorted(among)}
    results = _ask(home, caller, SEARCH, restricted)
    # A daemon of an earlier release ignores the argument.
    return {**results, "sessions": [hits for hits in results["sessions"] if hits["session"] in among]}


def catch_up_with_devices(home: Home, caller: NodeCaller | None = None) -> list[str]:
    """Wait briefly for all that paired devices know, and return the names of the silent ones. Raises CommandError."""
    if not home.network.exists():
        return []
    # Every plan starts with that exchange, because a deletion must know all holds.
    return _ask(home, caller, DELETION_PLAN, DeletionPlanArguments(sessions=[])).get("unheard", [])


def _prepared(home: Home, wanted: Selection, caller: NodeCaller | None) -> Selection:
    """Add what a listing cannot find out by itself."""
    if THIS in wanted.recorders and (own := own_workstation(home)) is not None:
        wanted = replace(wanted, recorders=wanted.recorders | {own.node})
    if not wanted.needs_search:
        return wanted
    asked = FindSessionsArguments(guest=wanted.guest, query=wanted.words, kind=wanted.kind, content=wanted.may_watch)
    found = _ask(home, caller, FIND_SESSIONS, asked)
    return replace(wanted, found=frozenset(found["sessions"]), undecided=frozenset(found["undecided"]))


def _ask(home: Home, caller: NodeCaller | None, call: DaemonCall[_Arguments, _Result], asked: _Arguments) -> _Result:
    return ask(home.path, call, asked) if caller is None else caller.ask(call, asked, _register)


def _register(opened: "OpenHome", annotations: "Annotations", control: "ControlServer") -> None:
    from node.search.api import SearchApi  # not needed if a daemon answers

    SearchApi(opened, annotations).register(control)
