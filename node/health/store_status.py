"""The state of the record store, as `store status` shows it."""

from dataclasses import dataclass

import trio

from node.control.client import answers
from node.home.data_directory import Home
from node.sessions.read_home import open_for_reading
from node.sessions.storage.store_location import StoreMove, pending_move, problem
from node.sessions.storage.tiers import chunks_of
from node.store.integrity import RECOVER_HINT, is_behind
from node.store.reading import has_store


@dataclass(frozen=True, slots=True)
class RecordStoreState:
    """The number of records and of offloaded chunks, and anything that needs attention."""

    rows: int
    offloaded: int
    awaiting_removal: int
    awaiting_expiry: int
    move: StoreMove | None
    problem: str
    is_unreachable: bool


def store_status(home: Home) -> RecordStoreState:
    """Inspect the local store and, if there is one, the MongoDB cluster. Raises CommandError."""
    move = pending_move(home)
    rows = 0
    is_outdated = is_unreachable = False
    if has_store(home.store) or home.redo.exists():
        with open_for_reading(home.records) as reader:
            rows = reader.rows()
            # a running node may be in the middle of a commit
            is_outdated = is_behind(reader.get, home.redo) and not answers(home.path)
    try:
        trouble = trio.run(problem, home)
    except OSError as error:
        trouble, is_unreachable = error.strerror or str(error), True
    if not trouble and is_outdated:
        trouble = f"{home.store} is older than {home.redo}: {RECOVER_HINT}"
    chunks = chunks_of(home)
    offloaded, awaiting = sum(1 for _ in chunks.offloaded_digests()), sum(1 for _ in chunks.awaiting_removal())
    expiring = sum(1 for _ in chunks.awaiting_expiry())
    return RecordStoreState(rows, offloaded, awaiting, expiring, move, trouble, is_unreachable)
