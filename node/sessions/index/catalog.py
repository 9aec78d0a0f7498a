"""The catalog: the owner's session index as pages that storage nodes keep like chunks, for as long as the recordings.

    body ──→ spool ──→ page, merged with smaller pages ──→ placed on R nodes ──→ page pointer in the index log
                                                                             └─→ the merged pages are withdrawn

A page is immutable. Pages are merged like the digits of a binary counter, which keeps them few and each rewrite small.
After a loss they are found through the log or, if that has expired, by querying the storage nodes (catalog_reader.py).
See docs/internals/formats.md.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Final, NamedTuple

import trio

from consensus.calendar import Timeline
from consensus.encoding import encode
from consensus.ids import Digest, NodeId
from consensus.replicas.deposits import replica_key
from consensus.replicas.placement import MEMBERS_MAX, REPLICAS, REVEALED
from node.net.host import Host
from node.net.transfer import Readable
from node.overlay.replica_protocol.host_messages import Place, Unplaced, Untimely, WithdrawChunk
from node.overlay.replica_protocol.index_pages import is_page, page_name
from node.overlay.replicas.custody_index import read_fields
from node.overlay.replicas.custody_table import CopiesChanged
from node.overlay.replicas.inventory import Inventory
from node.runtime.calendar_waits import wait_period
from node.sessions.calls import IndexSummary
from node.sessions.index.catalog_format import (
    IndexPage,
    PageHolder,
    PagePointer,
    page_roots,
    page_secret,
    read_page_pointers,
    write_page_pointer,
)
from node.sessions.index.catalog_rows import CATALOG, is_known, spool_rows
from node.sessions.index.index_log import IndexLog
from node.sessions.replicas.placement_seed import SeedSource
from node.store import Delete, Key, Put, Store
from node.wallet.vault import Secrets
from pipeline.sealing import replica

PAGE_BYTES: Final = 1 << 20
"""The size at which a page is full; about 1,000 sessions."""
SMALL_BYTES: Final = 32 << 10
"""A page below this size is always merged into the next one."""
GATHER_S: Final = 10.0
"""The time for which new bodies accumulate before they become a page; less where epochs are short."""
ANCESTORS: Final = 64
"""The number of withdrawn pages that a page still names. An old copy of the data directory that runs again later brings
back its pointers to them.
"""
SETTLED_SLOTS: Final = 2
"""The age of the seed that selects a page's storage nodes. A page earns no reward, so it needs no new seed."""


class _PageInfo(NamedTuple):
    size: int
    roots: tuple[Digest, ...]
    replaces: tuple[Digest, ...]


class Catalog:
    """The writer and maintainer of one owner's catalog pages."""

    def __init__(
        self,
        me: NodeId,
        host: Host,
        inventory: Inventory,
        store: Store,
        secrets: Secrets,
        calendar: Timeline,
        lots: SeedSource,
        log: IndexLog,
        is_current: Callable[[NodeId], bool],
        lock: trio.Lock,
    ) -> None:
        self._lock = lock
        self._me = me
        self._host = host
        self._inventory = inventory
        self._store = store
        self._secrets = secrets
        self._calendar = calendar
        self._lots = lots
        self._log = log
        self._is_current = is_current
        self._pages: dict[Digest, _PageInfo] = {}
        self._untimely = set[Digest]()
        self._stirred = trio.Event()
        self.on_safe: Callable[[], None] = lambda: None
        """Called when everything that was added is in pages that have storage nodes."""
        host.on_fact(CopiesChanged, self._on_change)
        host.on_fact(Unplaced, self._on_change)  # a replaced page is withdrawn only when the placement has ended
        host.on_fact(Untimely, self._on_change)

    async def load(self) -> None:
        """Read the list of pages; call it before the host runs."""
        async for key, row in self._store.scan(CATALOG, ("info",)):
            match key, read_fields(row):
                case (_, bytes(name)), [int(size), list(roots), list(replaces)]:
                    self._pages[Digest(name)] = _PageInfo(size, tuple(roots), tuple(replaces))
                case _:
                    pass

    def wake(self) -> None:
        """Wake the task that writes queued index updates into pages."""
        self._stirred.set()

    def _on_change(self, fact: CopiesChanged | Unplaced | Untimely) -> None:
        if is_page(self._me, fact.chunk):
            if isinstance(fact, Untimely):
                self._untimely.add(fact.chunk)
            self.wake()

    def queue(self, bodies: Iterable[bytes]) -> list[Put]:
        """Return the database rows that queue new index updates for the next page. The caller commits them."""
        rows = [row for body in dict.fromkeys(bodies) if not is_known(self._store, body) for row in spool_rows(body)]
        if rows:
            self.wake()
        return rows

    # State

    def has(self, name: Digest) -> bool:
        """Return whether a page is on this disk."""
        return name in self._pages

    def replaced_pages(self) -> set[Digest]:
        """Return the index pages whose contents are also in later pages on this disk."""
        return {name for info in self._pages.values() for name in info.replaces}

    def _live(self) -> list[Digest]:
        replaced = self.replaced_pages()
        return [name for name in self._pages if name not in replaced and not self._is_erased(name)]

    def _is_erased(self, name: Digest) -> bool:
        return self._store.peek(CATALOG, ("erased", name)) is not None

    def _is_spooling(self) -> bool:
        return bool(self._store.peek_rows(CATALOG, ("spool",), None, 1))

    def is_safe(self) -> bool:
        """Return whether every index update is in a page that at least one storage node stores."""
        return not self._is_spooling() and all(self._inventory.copies(name) for name in self._live())

    def status(self, copies_wanted: int = REPLICAS) -> IndexSummary:
        """Return the size of the catalog, and the fewest storage nodes of any page: all, and those that can list it.

        Updates that wait for a page are on no storage node, so the catalog then has no complete copy.
        """
        live = self._live()
        holders = [] if self._is_spooling() else [self._inventory.holders(name) for name in live]
        return {
            "pages": len(live),
            "bytes": sum(self._pages[name].size for name in live),
            "copies": min((len(nodes) for nodes in holders), default=0),
            "durable_copies": min((sum(map(self._is_current, nodes)) for nodes in holders), default=0),
            "copies_wanted": copies_wanted,
        }

    def encode_replica(self, name: Digest, j: int) -> Readable | None:
        """Return replica j of a page on this disk, or None."""
        page = self._store.peek(CATALOG, ("page", name)) if name in self._pages else None
        if page is None:
            return None
        data = replica.encode(page, replica_key(page_secret(self._secrets), name, j))

        async def read(offset: int, most: int) -> bytes:
            return data[offset : offset + most]

        return Readable(len(data), read)

    def encode_replica_by_root(self, name: Digest, root: Digest) -> Readable | None:
        """Return the replica of a page on this disk that has this root, or None."""
        info = self._pages.get(name)
        return self.encode_replica(name, info.roots.index(root)) if info is not None and root in info.roots else None

    def without_stale_pointers(self, bodies: Sequence[bytes]) -> list[bytes]:
        """Return the messages of an index log, without pointers to pages replaced in that log or on this disk."""
        pointers = read_page_pointers(bodies, self._secrets)
        replaced = {name for pointer in pointers.values() for name in pointer.replaces}
        replaced |= self.replaced_pages() - self._pages.keys()
        newest = {pointer.name: body for body, pointer in pointers.items() if pointer.name not in replaced}
        return [body for body in bodies if body not in pointers or newest.get(pointers[body].name) == body]

    # Writing

    async def run(self) -> None:
        """Maintain the catalog until cancelled; the host is running."""
        epoch_s = self._calendar.epoch_ms / 1000
        while True:
            self._stirred = trio.Event()
            is_done = await self._maintain()
            await wait_period(epoch_s if is_done else 0, unless=self._stirred)
            await trio.sleep(min(GATHER_S, epoch_s / 8))

    async def _maintain(self) -> bool:
        """Take each step that is possible now; return whether nothing is left to wait for."""
        # A page that is still being placed would be merged and withdrawn before any storage node has it.
        while self._is_spooling() and not any(self._is_awaited(name) for name in self._live()):
            async with self._lock:
                await self._write_page()
        is_placed = all([await self._place(name) for name in self._live()])
        if self._log.ready:
            published = await self._publish()
            await self._retire(published)
            await self._replace_erased(published)
        if self.is_safe():
            self.on_safe()
        return is_placed and self._log.ready and not self._is_spooling()

    def _is_awaited(self, name: Digest) -> bool:
        return self._inventory.is_placing(name) and not self._inventory.copies(name)

    async def _replace_erased(self, published: set[Digest]) -> None:
        """Declare the erased pages replaced. Their other bodies may be in any page, so all pages must be as safe."""
        async with self._lock:
            erased = sorted(filter(self._is_erased, self._pages.keys() - self.replaced_pages()))
            if not erased or self._is_spooling():
                return
            older = [page for name in erased for page in (name, *self._pages[name].replaces)]
            if all(name in published and self._is_as_safe(name, page) for name in self._live() for page in older):
                await self._write_page(older)

    async def _write_page(self, erased: Sequence[Digest] = ()) -> None:
        keys: list[Key] = []
        bodies: list[bytes] = []
        size = 0
        async for key, body in self._store.scan(CATALOG, ("spool",)):
            if bodies and size + len(body) > PAGE_BYTES:
                break
            keys.append(key)
            bodies.append(body)
            size += len(body)
        replaces = [name for name in erased if name in self._pages]
        withdrawn = [name for name in erased if name not in self._pages]
        for name in sorted(self._live(), key=lambda name: self._pages[name].size):
            info = self._pages[name]
            stored = self._store.peek(CATALOG, ("page", name))
            if info.size > max(SMALL_BYTES, 2 * size) or size + info.size > PAGE_BYTES:
                break
            if (
                stored is not None and page_name(self._me, stored) == name
            ):  # a damaged page must stay with its storage nodes
                bodies += IndexPage.from_bytes(stored).bodies
                replaces += [name, *(older for older in info.replaces if older in self._pages)]
                withdrawn += [older for older in info.replaces if older not in self._pages]
                size += info.size
        page = IndexPage(tuple(dict.fromkeys([*replaces, *withdrawn[:ANCESTORS]])), tuple(dict.fromkeys(bodies)))
        await self.store_page(page, [Delete(CATALOG, key) for key in keys])

    async def store_page(self, page: IndexPage, rows: Sequence[Put | Delete] = ()) -> None:
        """Store a page, new or fetched from storage nodes, in one commit with other rows."""
        data = page.to_bytes()
        name = page_name(self._me, data)
        info = _PageInfo(len(data), page_roots(data, name, self._secrets), page.replaces)
        await self._store.commit(
            [*rows, Put(CATALOG, ("page", name), data), Put(CATALOG, ("info", name), encode(info))]
        )
        self._pages[name] = info
        self.wake()

    async def _place(self, name: Digest) -> bool:
        """Start replicating a page that has no valid storage request; return False if no seed selects its nodes yet."""
        if name not in self._untimely and self._inventory.copies(name) is not None:
            return True
        opened = max(0, self._calendar.slot(self._host.clock.now()) - REVEALED - SETTLED_SLOTS)
        seed = self._lots.seed_at(opened + REVEALED)
        if seed is not None:
            self._untimely.discard(name)
            self._host.submit(Place(name, self._pages[name].size, self._pages[name].roots, opened, seed))
            await trio.lowlevel.checkpoint()
        return seed is not None

    async def _publish(self) -> set[Digest]:
        """Add a log pointer for each stored page that has none; return the pages that have a pointer."""
        published = {pointer.name for pointer in read_page_pointers(await self._log.bodies(), self._secrets).values()}
        pointers = [self._pointer(name) for name in self._live() if name not in published]
        new = [pointer for pointer in pointers if pointer is not None]
        if new:
            await self._log.append(*(write_page_pointer(pointer, self._secrets) for pointer in new))
        return published | {pointer.name for pointer in new}

    def _pointer(self, name: Digest) -> PagePointer | None:
        deposit = self._inventory.deposit(name)
        if deposit is None or not self._inventory.copies(name):
            return None
        holders = tuple(PageHolder(node, j) for node, j in self._inventory.recorded_holders(name)[:MEMBERS_MAX])
        where = (deposit.size, deposit.opened, deposit.seed, deposit.roots)
        replaces = tuple(older for older in self._pages[name].replaces if older in self._pages)
        return PagePointer(self._me, name, *where, holders, replaces)

    async def _retire(self, published: set[Digest]) -> None:
        """Withdraw each replaced page once the page that replaces it is at least as safe."""
        for name in self._live():
            for older in self._pages[name].replaces:
                if older not in self._pages and self._inventory.copies(older) is None:
                    continue
                is_unheld = not self._inventory.recorded_holders(older) and older not in published
                if is_unheld or (name in published and self._is_as_safe(name, older)):
                    await self._host.request(WithdrawChunk(older))
                    await self._store.commit([Delete(CATALOG, (kind, older)) for kind in ("page", "info", "erased")])
                    self._pages.pop(older, None)

    def _is_as_safe(self, name: Digest, older: Digest) -> bool:
        new = self._inventory.holders(name)
        old = self._inventory.holders(older)
        if self._inventory.is_placing(name) or len(new) < max(1, min(self._inventory.terms.copies, len(old))):
            return False
        return any(map(self._is_current, new)) or not any(map(self._is_current, old))
