"""The sessions that "select all" has chosen, under a name that fits into an address.

The set is fixed when it is chosen, so an action applies to what its page showed, and not to a session that came later.
"""

import hashlib
from collections.abc import Sequence
from typing import Final, NamedTuple

from fastapi import Request

from node.exits import ErrorId, NotFoundError
from node.web.accounts import Visitor

SETS_KEPT: Final = 8
"""The number of sets that stay in memory for each account or token."""
_PREFIX: Final = "set-"


class SessionSet(NamedTuple):
    """Sessions by ID or ID prefix."""

    names: Sequence[str]
    has_undecided: bool = False
    """Whether other sessions may match too."""


class SessionSets:
    """The recent sets of all clients."""

    def __init__(self) -> None:
        self._kept = dict[tuple[str, bool], dict[str, SessionSet]]()

    def keep(self, who: Visitor, chosen: SessionSet) -> str:
        """Store a set, and return its name."""
        name = _PREFIX + hashlib.sha256(" ".join(chosen.names).encode()).hexdigest()[:32]
        own = self._kept.setdefault((who.name, bool(who.csrf)), {})
        own.pop(name, None)
        own[name] = chosen
        if len(own) > SETS_KEPT:
            del own[next(iter(own))]
        return name

    def get(self, who: Visitor, wanted: str) -> SessionSet:
        """Return the sessions in an address: a set's name, or IDs with commas between them. Raises NotFoundError."""
        if not is_set_name(wanted):
            return SessionSet(wanted.split(","))
        if (chosen := self._kept.get((who.name, bool(who.csrf)), {}).get(wanted)) is None:
            raise NotFoundError("this selection has expired: select the sessions again", ErrorId.SELECTION_EXPIRED)
        return chosen


def is_set_name(wanted: str) -> bool:
    """Return whether a part of an address names a set."""
    return wanted.startswith(_PREFIX)


def sessions_in_address(request: Request, wanted: str) -> SessionSet:
    """Return the sessions that an authenticated request names. Raises NotFoundError."""
    sets: SessionSets = request.app.state.session_sets
    return sets.get(request.state.visitor, wanted)
