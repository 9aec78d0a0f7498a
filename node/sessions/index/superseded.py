"""Deletion of superseded metadata archives, locally and on storage nodes."""

from collections.abc import Sequence

import trio

from consensus.ids import Digest, SessionId
from consensus.records import unpack
from node.overlay.replicas.inventory import Inventory
from node.sessions.deletions.queries import LEAVING
from node.sessions.index.catalog import Catalog
from node.sessions.index.catalog_rows import CATALOG, is_known
from node.sessions.index.metadata_archive_parts import files_of
from node.sessions.index.pointer import write_pointer
from node.sessions.library import SessionLibrary
from node.sessions.replicas.placement import DOSSIERS, PLACEMENTS, Placement
from node.store import CommitConflictError, Delete, Put


async def retire_metadata_archives(
    library: SessionLibrary,
    inventory: Inventory,
    catalog: Catalog,
    session: SessionId,
    older: Sequence[Digest],
    copies: int,
) -> bool:
    """Delete older metadata archives if the current one, with `copies` replicas, makes them unnecessary.

    It must have as many replicas as any of them, and storage nodes must hold the page that points to it. Return whether
    they were deleted.
    """
    filed = library.store.peek(DOSSIERS, (session,))
    needed = max(1, *(min(inventory.terms.copies, inventory.copies(file) or 0) for file in older))
    if filed is None or copies < needed or not catalog.is_safe():
        return False
    current = unpack(Placement, filed)
    if any(file in older for file in files_of(library.store, current.chunk)) or current.generation >= len(
        library.secrets.masters
    ):
        return False
    if not is_known(library.store, write_pointer(current, library.secrets)):
        return False
    rows: list[Put | Delete] = [Put(DOSSIERS, (session,), filed, filed)]  # it must still be the current one
    for file in older:
        rows += [Delete(CATALOG, ("edition", session, file)), Delete(PLACEMENTS, (file,)), Delete("files", (file,))]
        rows += [Delete(CATALOG, ("parts", file)), Put(LEAVING, (file,), b"")]
    try:
        await library.store.commit(rows)
    except CommitConflictError:
        return False
    for file in older:
        await trio.to_thread.run_sync(library.chunks.delete, file)
    return True
