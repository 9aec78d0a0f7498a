"""The merged session index as one sealed row per session, so that a listing reads only the sessions that it shows.

    table   key                         value
    said    "entry", session            the sealed IndexEntry
    said    "order", started, session   empty
    said    "deleted", session          empty: a device has deleted it
    said    "stamp"                     key id 8 ‖ digest of the names in the table "index"

The rows are derived from the table "index". If the stamp does not match that table, they are stale and must not be
used.
"""

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Final

from blake3 import blake3

from consensus.ids import SessionId
from node.sessions.records import RowSource

if TYPE_CHECKING:
    from node.store import Key

INDEX: Final = "index"
VIEW: Final = "said"
STAMP: Final["Key"] = ("stamp",)


def names_digest(names: Iterable[bytes]) -> bytes:
    """Return a digest of the names of the stored index updates, used to detect outdated per-session rows."""
    return blake3(b"".join(sorted(names))).digest()


def is_fresh(reader: RowSource) -> bool:
    """Return whether the per-session rows reflect all stored index updates; needs no keys."""
    names = [bytes(key[0]) for key, _ in reader.scan(INDEX)]  # type: ignore[arg-type]
    stamp = reader.get(VIEW, STAMP)
    return not names if stamp is None else stamp[8:] == names_digest(names)


def newest_first(reader: RowSource, before: int | None) -> Iterator[tuple[int, SessionId]]:
    """Yield the indexed sessions that started before a time, with their start (0 if unknown); needs no keys."""
    start = None if before is None else ("order", max(0, before))
    for key, _ in reader.scan(VIEW, ("order",), start, reverse=True):
        yield int(key[1]), SessionId(bytes(key[2]))  # type: ignore[arg-type]


def is_deleted(reader: RowSource, session: SessionId) -> bool:
    """Return whether the index records a deletion of the session; needs no keys."""
    return reader.get(VIEW, ("deleted", session)) is not None
