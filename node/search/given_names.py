"""The names that guests gave, read from the start of a session's audit trail. They are kept only in memory."""

import json
import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final

from node.sessions.records import SessionRecords
from node.store.chunks.tiers import TieredChunks
from node.text.ordinary_text import clean_line
from pipeline.sealing.restore import read_chunk
from pipeline.sealing.seal import SessionKeys
from pipeline.stream import Stream

TRAIL_BYTES: Final = 8 << 20
"""How much of an audit trail is searched for the names of guests."""
_NAME_EVENT: Final = re.compile(rb'^[ \t]*\{.*"k": ?"name".*$', re.MULTILINE)


def trail_start(records: SessionRecords, files: TieredChunks, secret: Callable[[], bytes]) -> Iterator[bytes]:
    """Yield the start of the audit trail, as far as it is on this disk: a list must not wait for a download."""
    opening = records.opening
    keys = None
    size = 0
    for chunk in (chunk for chunk in records.chunks if chunk.stream is Stream.AUDIT):
        if size >= TRAIL_BYTES or not files.is_local(chunk.file):
            return
        keys = keys or SessionKeys(opening.network, opening.session, secret())
        size += chunk.plain
        yield read_chunk(opening, chunk, lambda each: files.read(each.file), keys, None)


def names_in(part: bytes) -> dict[str, str]:
    """Return the last name that each guest gave in a chunk of the audit trail, by the guest's key in hex."""
    names = dict[str, str]()
    for line in _NAME_EVENT.findall(part):
        with suppress(ValueError, RecursionError):
            match json.loads(line):
                case {"k": "name", "node": str(node), "name": str(given)}:
                    names[node] = clean_line(given)
                case _:
                    pass
    return names


def given_names(records: SessionRecords, files: TieredChunks, secret: Callable[[], bytes]) -> dict[str, str]:
    """Return the names of a closed session's guests. Blocks; raises CommandError or DamagedChunkError."""
    guests = {guest.key.hex() for guest in records.manifest.participants} if records.manifest else set()
    names = dict[str, str]()
    for part in trail_start(records, files, secret):
        names |= names_in(part)
        if guests <= names.keys():
            break
    return {guest: name for guest, name in names.items() if guest in guests}
