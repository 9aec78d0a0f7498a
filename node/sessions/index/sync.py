"""Synchronisation of the session index between the local store and the logs of the owner's devices.

    edit ─→ pending ─→ our index log ══ stored by peers ══ logs of the owner's devices, past and present ─→ merge

The log has the newest bodies; older ones are in the device's catalog, to which the log points.

Devices need not know each other: every log that this node stores is scanned for bodies sealed under the owner's master
keys, and node/sessions/devices/roster decides whose are merged. No one else can create such a body, and replaying one
has no effect. Bodies may arrive twice, in any order, and again after a crash. See docs/internals/architecture.md.
"""

from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import trio

from consensus.backoff import doubled
from consensus.ids import NodeId
from node.files.failures import FailureStreak
from node.net.host import Host
from node.overlay.feeds.entries import LogName
from node.overlay.feeds.logs import TABLE as LOGS
from node.overlay.feeds.logs import Learned
from node.runtime.calendar_waits import wait_period
from node.runtime.log import EventLog
from node.sessions.devices.beacon import Beacon
from node.sessions.devices.exchange import DeviceExchange
from node.sessions.index.annotations import Annotations
from node.sessions.index.catalog_reader import CatalogReader
from node.sessions.index.catalog_rows import CATALOG, ERASE_LOG
from node.sessions.index.index_log import IndexLog, IndexLogWriteError
from node.store import CommitConflictError, Delete, Store

RETRY_S: Final = 60
"""The retry delay after the log has rejected a body."""
REFETCH_S: Final = 5
"""The first delay after a page of another device could not be fetched."""
RENEW_S: Final = 3600
"""How often the log's expiry is checked."""
BATCH: Final = 4096


class IndexSync:
    """The task that publishes local index edits and merges those of the owner's other devices."""

    def __init__(
        self,
        me: NodeId,
        host: Host,
        store: Store,
        index: IndexLog,
        annotations: Annotations,
        reader: CatalogReader,
        exchange: DeviceExchange,
        log: EventLog,
        root: Path,
    ) -> None:
        self._me = me
        self._store = store
        self._index = index
        self._annotations = annotations
        self._reader = reader
        self._exchange = exchange
        self._log = log
        self._refusals = FailureStreak(root, "index-log")
        self._devices = set[NodeId]()
        """Authors whose logs name a master key of the owner. Only their logs are parsed."""
        self._changed = set[NodeId]()
        self._learned = trio.Event()
        host.on_fact(Learned, self._on_learned)

    def _on_learned(self, fact: Learned) -> None:
        if fact.item.log is LogName.INDEX:
            self._note(NodeId(fact.item.author), fact.item.raw)

    def _note(self, author: NodeId, entry: bytes) -> None:
        if author != self._me and (author in self._devices or any(key in entry for key in self._annotations.key_ids)):
            self._devices.add(author)
            self._changed.add(author)
            self._learned.set()

    async def run(self) -> None:
        """Run until cancelled. The host must be running already."""
        await self._annotations.prepare()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._publish_edits)
            nursery.start_soon(self._merge_remote_edits)

    async def _publish_edits(self) -> None:
        while True:
            stirred = self._annotations.stirred
            beacon = self._exchange.next_beacon()  # its answers must not precede the edits that were made before it
            try:
                while bodies := await self._annotations.pending_bodies(BATCH):
                    await self._index.append(*bodies)
                    await self._annotations.mark_logged(*bodies)
                if beacon is not None:
                    await self._index.append(self._exchange.seal(beacon))
                    self._exchange.published = beacon
                await self._erase_log()
                await self._index.renew()
            except IndexLogWriteError as refusal:
                self._log.warning("index.refused", reason=refusal)
                self._refusals.add(f"changes to the list of sessions do not reach other nodes: {refusal}")
                await trio.sleep(RETRY_S)
                continue
            self._refusals.reset()
            await wait_period(RENEW_S if self._store.peek(CATALOG, ERASE_LOG) is None else RETRY_S, unless=stirred)

    async def _erase_log(self) -> None:
        request = self._store.peek(CATALOG, ERASE_LOG)
        if request is not None and await self._index.rewrite(self._annotations.without_erased):
            with suppress(CommitConflictError):  # a later erasure needs another rewrite
                await self._store.commit([Delete(CATALOG, ERASE_LOG, request)])

    async def _merge_remote_edits(self) -> None:
        async for key, entry in self._store.scan(LOGS, ("entry", int(LogName.INDEX))):
            self._note(NodeId(bytes(key[2])), entry)  # type: ignore[arg-type]
        pause_s = REFETCH_S
        while True:
            self._learned = trio.Event()
            authors, self._changed = self._changed, set()
            incomplete = set[NodeId]()
            # First all beacons, because one of them may remove another device.
            if authors:
                await self._exchange.recall(await self._index.bodies())
            beacons = {
                author: await self._exchange.observe(author, await self._index.bodies(author))
                for author in sorted(authors)
            }
            for author, beacon in beacons.items():
                if not await self._read_device(author, beacon):
                    incomplete.add(author)
            await self._exchange.roster.report()
            self._changed |= incomplete
            await wait_period(pause_s if incomplete else float("inf"), unless=self._learned)
            pause_s = doubled(pause_s, RENEW_S) if incomplete else REFETCH_S

    async def _read_device(self, author: NodeId, beacon: Beacon | None) -> bool:
        """Merge what a device may change, and return whether all of it could be read."""
        exchange = self._exchange
        if not await exchange.roster.may_speak(author):
            return True
        came, is_complete = await self._reader.read_device(
            author, exchange.roster.has_proved_key(author), partial(exchange.log_releases, author)
        )
        if came:
            self._log.info("index.heard", device=author, bodies=came)
            await exchange.observe(author, await self._index.bodies(author))  # it may have only now been listed
        if beacon is not None:
            exchange.converse(beacon, is_complete=is_complete)
        return is_complete
