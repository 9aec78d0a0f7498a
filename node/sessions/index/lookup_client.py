"""Queries a running daemon for the annotations of sessions."""

from collections.abc import Sequence
from typing import Any

from node.config import Home
from node.control.client import ask


def annotations_of(home: Home, sessions: Sequence[str] | None) -> dict[str, Any]:
    """Return the labels, notes and holds of the given sessions, or of all, by session ID. Raises CommandError."""
    answer = ask(home.path, "annotations", {} if sessions is None else {"sessions": [*sessions]})
    return {one["session"]: one for one in answer["sessions"]}
