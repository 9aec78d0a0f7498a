"""Queries a running daemon for the annotations of sessions."""

from collections.abc import Sequence
from pathlib import Path

from node.control.client import ask
from node.sessions.calls import ANNOTATIONS, AnnotationsArguments, SessionAnnotations


def annotations_of(data_directory: Path, sessions: Sequence[str] | None) -> dict[str, SessionAnnotations]:
    """Return the labels, notes and holds of the given sessions, or of all, by session ID. Raises CommandError."""
    args: AnnotationsArguments = {} if sessions is None else {"sessions": [*sessions]}
    answer = ask(data_directory, ANNOTATIONS, args)
    return {session["session"]: session for session in answer["sessions"]}
