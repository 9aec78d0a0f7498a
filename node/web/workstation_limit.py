"""Keeps an account or token that is limited to some workstations from everything else.

Such a client is refused on every route that does not declare one of the dependencies below. A session of another
workstation gets the same response as one that does not exist.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

import trio
from fastapi import Depends, Request

from node.home.data_directory import Home
from node.sessions.id_prefix import is_id_prefix, resolve_prefix
from node.sessions.listing import Selection, matching_ids
from node.sessions.local import LocalSessions
from node.sessions.read_home import open_for_reading, sessions_with_prefix
from node.sessions.workstations import recording_node
from node.store.reading import has_store
from node.web.accounts import Visitor
from node.web.session_sets import sessions_in_address

_SESSION_PARAMETERS: Final = ("wanted", "session", "shown")


@dataclass(frozen=True, slots=True)
class LimitRule:
    """How a route keeps to a client's workstations."""

    name: str

    async def __call__(self) -> None:
        """Do nothing. Authentication reads the declaration, because it must also notice that there is none."""


_IN_PATH: Final = LimitRule("sessions in path")
SESSIONS_IN_PATH: Final = Depends(_IN_PATH)
"""The declaration of a route that concerns only the sessions in its path, which are checked before it runs."""
APPLIES_LIMIT: Final = Depends(LimitRule("applies limit"))
"""The declaration of a route that checks or filters sessions itself, by `Visitor.recorders`."""
OWN_LOGIN: Final = Depends(LimitRule("own login"))
"""The declaration of a route that concerns only the client's own login or credentials."""


def declared_rule(route: object) -> LimitRule | None:
    """Return a route's declaration, if it has one."""
    declared = (each.dependency for each in getattr(route, "dependencies", ()))
    return next((rule for rule in declared if isinstance(rule, LimitRule)), None)


async def admits(request: Request, who: Visitor) -> bool:
    """Return whether a client may use a route. Raises NotFoundError if the path names a session that it may not see."""
    if who.recorders is None:
        return True
    rule = declared_rule(request.scope["route"])
    if rule != _IN_PATH:
        return rule is not None
    given = [value for name, value in request.path_params.items() if name in _SESSION_PARAMETERS]
    await check_sessions(request, [name for value in given for name in sessions_in_address(request, value).names])
    return bool(given)


async def check_sessions(request: Request, names: Iterable[str]) -> None:
    """Raise NotFoundError unless each ID or ID prefix names a session that the client may see."""
    if (recorders := request.state.visitor.recorders) is not None:
        await trio.to_thread.run_sync(_check, request.app.state.ask.home, recorders, names)


def _check(home: Home, recorders: frozenset[str], names: Iterable[str]) -> None:
    # If a hidden session has the same prefix, the route refuses the prefix as ambiguous.
    if not has_store(home.store):
        for name in names:
            resolve_prefix(name, ())
        return
    with open_for_reading(home.records) as reader:
        for name in names:
            known = sessions_with_prefix(reader, name) if is_id_prefix(name) else []
            resolve_prefix(name, [session for session in known if recording_node(reader, session) in recorders])


def visible_sessions(home: Home, who: Visitor) -> frozenset[str] | None:
    """Return the IDs of the sessions that a client may see, or None if it is not limited. Blocks."""
    return None if who.recorders is None else matching_ids(LocalSessions.of(home), Selection(visible=who.recorders))


async def is_visible(request: Request, session: str) -> bool:
    """Return whether a client may see the session with a full ID."""
    recorders, home = request.state.visitor.recorders, request.app.state.ask.home

    def read() -> bool:
        with open_for_reading(home.records) as reader:
            return any(recording_node(reader, each) in recorders for each in sessions_with_prefix(reader, session))

    return recorders is None or await trio.to_thread.run_sync(read)
