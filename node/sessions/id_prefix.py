"""Lookup of sessions by a prefix of their ID."""

from collections.abc import Iterable

from consensus.ids import SessionId
from node.exits import NotFoundError, UsageError
from node.store import Key, Store

DIGITS_MIN = 4


def is_id_prefix(text: str) -> bool:
    """Return whether the text is a hexadecimal ID prefix of acceptable length."""
    return DIGITS_MIN <= len(text) <= 64 and all(digit in "0123456789abcdefABCDEF" for digit in text)


async def find_by_prefix(store: Store, table: str, prefix: Key, digits: str) -> list[SessionId]:
    """Return the sessions whose ids start with the hex digits, among the rows with keys (*prefix, session)."""
    digits = digits.lower()
    found = list[SessionId]()
    async for key, _ in store.scan(table, prefix, (*prefix, bytes.fromhex(digits + "0" * (len(digits) % 2)))):
        if not isinstance(session := key[-1], bytes) or not session.hex().startswith(digits):
            break
        found.append(SessionId(session))
    return found


def resolve_prefix(wanted: str, known: Iterable[SessionId], absent: str = "") -> SessionId:
    """Return the known session whose ID starts with `wanted`.

    Raises UsageError if several match, and NotFoundError if none does.
    """
    found = [session for session in known if session.hex().startswith(wanted.lower())]
    if not found:
        raise NotFoundError(absent or f"no session ID starts with {wanted}: `lucid-node sessions` lists them")
    if len(found) > 1:
        raise UsageError(f"{len(found)} session IDs start with {wanted}: give more digits")
    return found[0]
