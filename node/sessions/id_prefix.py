"""Lookup of sessions by a prefix of their ID."""

from collections.abc import Collection, Iterable

from consensus.ids import SessionId
from node.exits import ErrorId, NotFoundError, UsageError
from node.store import Key, Store

DIGITS_MIN = 4


def is_id_prefix(text: str) -> bool:
    """Return whether the text is a hexadecimal ID prefix of acceptable length."""
    return DIGITS_MIN <= len(text) <= 64 and all(digit in "0123456789abcdefABCDEF" for digit in text)


async def find_by_prefix(store: Store, table: str, prefix: Key, digits: str) -> list[SessionId]:
    """Return the sessions whose ids start with the hex digits, among the rows with keys (*prefix, session)."""
    digits = digits.lower()
    sessions = list[SessionId]()
    async for key, _ in store.scan(table, prefix, (*prefix, bytes.fromhex(digits + "0" * (len(digits) % 2)))):
        if not isinstance(session := key[-1], bytes) or not session.hex().startswith(digits):
            break
        sessions.append(SessionId(session))
    return sessions


def resolve_prefix(wanted: str, known: Iterable[SessionId], absent: str = "") -> SessionId:
    """Return the known session whose ID starts with `wanted`.

    Raises UsageError if several match, and NotFoundError if none does.
    """
    matches = [session for session in known if session.hex().startswith(wanted.lower())]
    if not matches:
        raise NotFoundError(
            absent or f"no session ID starts with {wanted}: `lucid-node sessions` lists them", ErrorId.SESSION_NOT_FOUND
        )
    if len(matches) > 1:
        raise UsageError(f"{len(matches)} session IDs start with {wanted}: give more digits")
    return matches[0]


def name_sessions(sessions: Collection[SessionId]) -> str:
    """Return the prefixes of a few sessions, for a message."""
    return ", ".join(session.hex()[:12] for session in sorted(sessions)[:5]) + (", …" if len(sessions) > 5 else "")
