"""Reads the session index back: from the node's own log and pages after a loss, and from the owner's other devices.

    own log, own pages ──→ index updates ──→ annotations
                       ├─→ pointers to unknown sessions ──→ "unrestored" (node/sessions/replicas/restoration.py)
                       └─→ holder records ──→ "holders"

Data is stored before it is acted on, so the log may drop it and a restart continues where it stopped.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Final

import trio

from consensus.encoding import MalformedError
from consensus.ids import Digest, NodeId
from consensus.records import pack
from node.overlay.replica_protocol.host_messages import Place
from node.overlay.replica_protocol.index_pages import page_name
from node.overlay.replicas.inventory import Inventory
from node.runtime.log import EventLog
from node.sessions.deletions.queries import DELETIONS
from node.sessions.index import pointer
from node.sessions.index.annotations import Annotations, BeforeCommit
from node.sessions.index.catalog import Catalog
from node.sessions.index.catalog_format import (
    HOLDER_RECORD,
    Holders,
    IndexPage,
    PagePointer,
    page_secret,
    read_holder_record,
    read_page_pointers,
)
from node.sessions.index.catalog_rows import CATALOG, ERASE_BODIES, body_key, is_known, known_row
from node.sessions.index.editions import edition_row
from node.sessions.index.index_log import IndexLog
from node.sessions.replicas.restore import FetchTarget, ReplicaFetcher, ReplicaNotFoundError
from node.store import Delete, Put, Store
from node.store.index import KIND
from node.store.index_entry import key_id
from node.wallet.vault import Secrets

SEALED_KINDS: Final = (pointer.KIND, KIND, HOLDER_RECORD)


class CatalogReader:
    """The reader of index logs and catalog pages for one node."""

    def __init__(
        self,
        store: Store,
        secrets: Secrets,
        inventory: Inventory,
        restore: ReplicaFetcher,
        index: IndexLog,
        catalog: Catalog,
        annotations: Annotations,
        log: EventLog,
    ) -> None:
        self._store = store
        self._secrets = secrets
        self._inventory = inventory
        self._restore = restore
        self._index = index
        self._catalog = catalog
        self._annotations = annotations
        self._log = log
        self._pointers: list[PagePointer] = []
        self._lock = trio.Lock()

    def count_unreadable(self) -> int:
        """Count the index messages that are encrypted under a master key which the vault does not have."""
        count = 0
        after = None
        while rows := self._store.peek_rows(CATALOG, ("unreadable",), after, 512):
            count = count + len(rows)
            after = rows[-1][0]
        return count

    async def retry_unreadable(self) -> None:
        """Import the index messages that newly added master keys can decrypt."""
        after = None
        while rows := self._store.peek_rows(CATALOG, ("unreadable",), after, 512):
            readable = [(key, body) for key, body in rows if self._can_read(body)]
            if readable:
                bodies = [body for _, body in readable]
                await self._store.commit([Delete(CATALOG, ("known", body_key(body))) for body in bodies])
                gone = [Delete(CATALOG, key) for key, _ in readable]
                await self._store.commit([*await self._ingest(bodies, from_page=True), *gone])
            after = rows[-1][0]
            await trio.lowlevel.checkpoint()

    async def read_own_log(self) -> None:
        """Import the messages that are in the node's own index log but not in its index pages."""
        async with self._lock:
            bodies = await self._index.bodies()
            self._pointers = [*read_page_pointers(bodies, self._secrets).values()]
            unknown = [body for body in bodies if body[:1] in SEALED_KINDS and not is_known(self._store, body)]
            if rows := await self._ingest(unknown, from_page=False):
                await self._store.commit(rows)

    def wanted_pages(self) -> dict[Digest, tuple[Place, Holders]]:
        """Return the node's own pages that the log or a storage node has named and this disk does not have."""
        wanted = {pointer.name: (pointer.order(), _holders(pointer)) for pointer in self._pointers}
        for deposit in self._inventory.pages(self._restore.me):
            order = Place(deposit.chunk, deposit.size, deposit.roots, deposit.opened, deposit.seed)
            wanted.setdefault(deposit.chunk, (order, ()))
        replaced = self._replaced_pages()
        return {name: where for name, where in wanted.items() if name not in replaced and not self._catalog.has(name)}

    def _replaced_pages(self) -> set[Digest]:
        return self._catalog.replaced_pages() | {name for pointer in self._pointers for name in pointer.replaces}

    def lost_pages(self, has_listed: Callable[[NodeId], bool]) -> int:
        """Count the missing index pages that none of their storage nodes listed when asked for their replicas."""
        return sum(
            bool(holders)
            and not self._inventory.recorded_holders(name)
            and all(has_listed(node) for node, _ in holders)
            for name, (_, holders) in self.wanted_pages().items()
        )

    async def read_own_pages(self) -> int:
        """Fetch and import the wanted pages; return how many could not be fetched."""
        for name, (order, holders) in self.wanted_pages().items():
            is_wanted = not self._catalog.has(name) and name not in self._replaced_pages()
            page = await self._fetch(self._restore.me, order, holders) if is_wanted else None
            if page is not None:
                async with self._lock, self._annotations.catalog_lock:
                    rows = await self._ingest(page.bodies, from_page=True)
                    if self._annotations.has_deletions():  # the page may be older than they are
                        rows.append(Put(CATALOG, ERASE_BODIES, b""))
                    await self._catalog.store_page(page, rows)
        return len(self.wanted_pages())

    async def read_device(self, author: NodeId, is_proven: bool, before_commit: BeforeCommit) -> tuple[int, bool]:
        """Merge the updates in another device's log and pages.

        Unless the device has proved that it has the newest master key, only updates under that key count.

        Return how many were new, and whether all pages were read and no update waits for an earlier one.
        """
        newest = KIND + key_id(self._secrets.masters[-1])
        takes_all = is_proven or len(self._secrets.masters) == 1
        reading = newest + bytes([takes_all])  # a page is read again once more of it may count

        async def merge(bodies: Sequence[bytes], *, with_parts: bool = False) -> int:
            accepted = [body for body in bodies if takes_all or body.startswith(newest)]
            return await self._annotations.merge(accepted, with_parts=with_parts, before_commit=before_commit)

        bodies = await self._index.bodies(author)
        taken = await merge(bodies)
        is_complete = True
        pointers = [
            pointer for pointer in read_page_pointers(bodies, self._secrets).values() if pointer.owner == author
        ]
        replaced = {name for pointer in pointers for name in pointer.replaces}
        for one in pointers:
            if one.name in replaced or self._store.peek(CATALOG, ("foreign", one.name)) == reading:
                continue
            page = await self._fetch(author, one.order(), [*_holders(one), (author, 0)])
            if page is None:
                is_complete = False
                continue
            taken += await merge(page.bodies, with_parts=True)
            await self._store.commit([Put(CATALOG, ("foreign", one.name), reading)])
        return taken, is_complete and not await self._annotations.has_waiting(bodies)

    async def _fetch(self, owner: NodeId, order: Place, holders: Holders) -> IndexPage | None:
        sought = FetchTarget(
            order, page_secret(self._secrets), lambda data: page_name(owner, data) == order.chunk, holders
        )
        try:
            return IndexPage.from_bytes(await self._restore.fetch(sought, search=owner == self._restore.me))
        except (ReplicaNotFoundError, MalformedError) as problem:
            self._log.debug("index.page_missing", page=order.chunk, reason=problem)
            return None

    def _can_read(self, body: bytes) -> bool:
        if body[:1] == KIND:
            return self._annotations.can_read(body)
        try:
            return bool(read_holder_record(body, self._secrets) or pointer.read_pointer(body, self._secrets))
        except MalformedError:  # two devices with the same keys have each rotated, so the generation names another key
            return False

    async def _ingest(self, bodies: Sequence[bytes], *, from_page: bool) -> list[Put]:
        """Merge the index updates immediately, and return the rows for the other bodies."""
        await self._annotations.merge(bodies, with_parts=from_page, from_page=from_page)
        rows: list[Put] = []
        others = [body for body in bodies if body[:1] in SEALED_KINDS and not self._annotations.can_read(body)]
        for body in others:
            rows += self._rows_of(body)
        rows += map(known_row, others) if from_page else self._catalog.queue(others)
        return _distinct(rows)

    def _rows_of(self, body: bytes) -> list[Put]:
        if not self._can_read(body):
            return [Put(CATALOG, ("unreadable", body_key(body)), body)]
        if (record := read_holder_record(body, self._secrets)) is not None:
            return [Put(CATALOG, ("holders", record.session, body_key(body)), pack(record))]
        dossier = pointer.read_pointer(body, self._secrets)
        if dossier is None or self._store.peek(DELETIONS, (dossier.session,)) is not None:
            return []
        if self._store.peek("sessions", (dossier.session,)) is not None:
            return [edition_row(dossier.session, dossier.chunk)]
        return [Put(CATALOG, ("unrestored", dossier.session, dossier.chunk), pack(dossier))]


def _holders(page: PagePointer) -> Holders:
    return [(holder.node, holder.j) for holder in page.holders]


def _distinct(rows: Iterable[Put]) -> list[Put]:
    """Keep one write for each row: two pointers may name the same metadata archive."""
    return [*{(row.table, row.key): row for row in rows}.values()]
