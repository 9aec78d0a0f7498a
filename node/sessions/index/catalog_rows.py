"""The table "catalog": the session index in the format without a size limit (catalog.py), and data read back from it.

key                               value
"spool", key                      an index body that is in no page yet
"known", key                      empty: the body is in the spool or in a page
"page", name                      a page
"info", name                      [size, roots, names of the pages that it replaces]
"foreign", name                   the key with which this page of another device of the owner has been read
"device", node                    what is known of another device (node/sessions/devices/roster)
"rescued", session, file          the master key of a file that was kept for a legal hold (node/sessions/devices/rescue)
"unreadable", key                 a body that is sealed under a master key which the vault does not have
"holders", session, key           a holder record of a session that was restored
"unrestored", session, archive    the Placement of a metadata archive whose session is not on this disk
"parts", archive                  the concatenated names of its parts (metadata_archive.py)
"edition", session, archive       empty: storage nodes may hold this metadata archive (editions.py)
"erased", name                    empty: the page was removed here (erasure.py), and is yet to be replaced elsewhere
"erasure", step                   the progress of erasing deleted sessions; see the constants
"""

from typing import Final

from blake3 import blake3

from node.store import Key, Put, Store
from node.store.reading import Reader

CATALOG: Final = "catalog"
OWED: Final = "owed"
DEVICES_SPLIT: Final = "devices"
LATE_HOLD: Final = "late-hold"
"""The activities under which the problems of paired devices are reported (node/files/failures)."""
ERASE_BODIES: Final[Key] = ("erasure", "bodies")
"""Present while stored bodies may have annotations of a deleted session."""
WITHHELD: Final[Key] = ("erasure", "withheld")
"""Present while a trial restore keeps deletions out of the index, from which other devices would apply them."""
ERASE_FILES: Final[Key] = ("erasure", "files")
"""Present while the redo log has such bodies."""
ERASE_LOG: Final[Key] = ("erasure", "log")
"""Present while this device's index log may have such bodies. Its value changes with each erasure."""
ERASED_COUNT: Final[Key] = ("erasure", "count")
"""The number of deletions that were cleaned up, as u64. Any others were made by a release that erased less."""


def body_key(body: bytes) -> bytes:
    """Return the database key of an encrypted index message. Equal content always has an equal key."""
    return blake3(body).digest(length=16)


def is_known(store: Store, body: bytes) -> bool:
    """Return whether an index message is already in an index page, or queued for one."""
    return store.peek(CATALOG, ("known", body_key(body))) is not None


def known_row(body: bytes) -> Put:
    """Return the database row that marks an index message as already added to the index pages."""
    return Put(CATALOG, ("known", body_key(body)), b"")


def spool_rows(body: bytes) -> list[Put]:
    """Return the database rows that queue an index message for the next index page."""
    return [Put(CATALOG, ("spool", body_key(body)), body), known_row(body)]


def needs_other_keys(reader: Reader) -> bool:
    """Return whether part of the index needs a master key that was not in the vault when the daemon last ran."""
    return next(reader.scan(CATALOG, ("unreadable",), limit=1), None) is not None
