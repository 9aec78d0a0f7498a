"""Asks a running daemon what the owner's devices say of sessions."""

from collections.abc import Sequence
from typing import Any

from node.config import Home
from node.control.client import ask


def annotations_of(home: Home, sessions: Sequence[str] | None) -> dict[str, Any]:
    """Return labels, notes and holds by session id, of the named sessions or of all. Raises what `ask` raises."""
    answer = ask(home.path, "annotations", {} if sessions is None else {"sessions": [*sessions]})
    return {one["session"]: one for one in answer["sessions"]}
