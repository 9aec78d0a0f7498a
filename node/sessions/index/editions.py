"""The metadata archives of each session, which gets a new one whenever one of its chunks is placed again."""

from collections.abc import Collection
from contextlib import suppress
from typing import Final

from consensus.encoding import MalformedError
from consensus.ids import Digest, SessionId
from consensus.records import unpack
from node.sessions import summaries
from node.sessions.index.catalog_rows import CATALOG
from node.sessions.replicas.placement import PLACEMENTS, Placement
from node.store import Key, Put, Store

INDEXED: Final[Key] = ("editions indexed",)
BATCH: Final = 2048


def edition_row(session: SessionId, dossier: Digest) -> Put:
    """Return the row that records a metadata archive of a session."""
    return Put(CATALOG, ("edition", session, dossier), b"")


async def editions_of(store: Store, session: SessionId, chunks: Collection[Digest]) -> list[Digest]:
    """Return the metadata archives of a session that has these chunks."""
    if store.peek(CATALOG, INDEXED) is None:
        await _index_placements(store)
    rows = store.scan(CATALOG, ("edition", session))
    return [Digest(file) async for key, _ in rows if isinstance(file := key[2], bytes) and file not in chunks]


async def _index_placements(store: Store) -> None:
    """Record the metadata archives that earlier releases placed: every placement that is not a chunk of a closed
    session.

    That includes chunks of open sessions, which `editions_of` filters out.
    """
    chunks = set[int]()
    async for key, value in store.scan(summaries.TABLE):
        summary = summaries.read_row(key, value)
        chunks.update(int.from_bytes(file[:7]) for file in (() if summary is None else summary.files))
    rows: list[Put] = []
    async for key, value in store.scan(PLACEMENTS):
        if isinstance(key[0], bytes) and int.from_bytes(key[0][:7]) not in chunks:
            with suppress(MalformedError):
                rows.append(edition_row(unpack(Placement, value).session, Digest(key[0])))
        if len(rows) >= BATCH:
            await store.commit(rows)
            rows = []
    await store.commit([*rows, Put(CATALOG, INDEXED, b"")])
