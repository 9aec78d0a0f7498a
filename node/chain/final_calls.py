"""The outcomes of each session's finalised contract calls, packed into one byte string per session.

A node never forgets these calls, and ten years of a help desk are a million of them. As objects they would take 400
bytes each; here they take 22.
"""

import struct
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from node.chain.outbox_rows import CLOSE, COMMIT, HEAD, OPEN
from node.store import Key

_KINDS: Final = (OPEN, HEAD, COMMIT, CLOSE)
_NAME: Final = struct.Struct(">BQ")
"""Kind and number. Big-endian, so that the order of the bytes is the order of the calls."""
_RECORD: Final = struct.Struct(">BQ?IQ")


class FinalCall(NamedTuple):
    """The outcome of a contract call in a finalised block."""

    ok: bool
    block: int
    time: int | None
    """The block's timestamp in seconds; None for a call that became final before this program started."""


def is_of_session(key: Key) -> bool:
    """Check whether a key names a call that opens, continues, commits to or closes one of this node's sessions."""
    return len(key) == 3 and isinstance(key[0], bytes) and key[1] in _KINDS and isinstance(key[2], int)


class FinalCalls:
    """A compact map from a session's finalised contract calls (by outbox key) to their outcomes."""

    def __init__(self) -> None:
        self._packed = dict[object, bytes]()

    def sessions(self) -> Iterable[object]:
        """Return the sessions that have at least one contract call in a finalised block."""
        return self._packed.keys()

    def add(self, key: Key, call: FinalCall) -> None:
        """Store the outcome of a call, in place of an earlier one."""
        packed, (start, end) = self._packed.get(key[0], b""), self._span(key)
        record = _RECORD.pack(_KINDS.index(str(key[1])), key[2], call.ok, call.block, call.time or 0)
        self._packed[key[0]] = packed[:start] + record + packed[end:]

    def get(self, key: Key) -> FinalCall | None:
        """Return the outcome of a call, or None if it is not stored here."""
        if not is_of_session(key):
            return None
        start, end = self._span(key)
        if start == end:
            return None
        _, _, ok, block, time = _RECORD.unpack_from(self._packed[key[0]], start)
        return FinalCall(ok, block, time or None)

    def of(self, session: object) -> Iterator[tuple[tuple[str, int], FinalCall]]:
        """Yield the kind, number and outcome of each of a session's finalised contract calls."""
        for kind, number, ok, block, time in _RECORD.iter_unpack(self._packed.get(session, b"")):
            yield (_KINDS[kind], number), FinalCall(ok, block, time or None)

    def _span(self, key: Key) -> tuple[int, int]:
        """Find the bytes of a call's record; the span is empty, and at the place to insert it, if there is none."""
        packed = self._packed.get(key[0], b"")
        name = _NAME.pack(_KINDS.index(str(key[1])), key[2])
        starts = range(0, len(packed), _RECORD.size)
        start = _RECORD.size * bisect_left(starts, name, key=lambda at: packed[at : at + _NAME.size])
        return start, start + _RECORD.size * packed.startswith(name, start)
