"""A node's periodic tasks: advertising in the peer directory, and supplying epoch, seed and registry to the overlay.

The replication registry consists of every node in the peer directory that offers storage, so new nodes can hold chunks
before they are registered. The challenges of an epoch are assigned by the interim seeds of consensus/calendar.

Source: docs/internals/protocol.md §1, §4; docs/internals/architecture.md.
"""

from collections.abc import Iterable
from dataclasses import replace
from typing import Final

import trio

from consensus.backoff import RetryDelays
from consensus.calendar import Timeline, interim_seed
from consensus.ids import Millis, Network, NodeId
from consensus.time_units import DAY_MS
from node.net.addresses import AddressBook
from node.net.host import Host
from node.overlay.feeds.advert import Advert, read_advert, registry, write_advert
from node.overlay.feeds.entries import LogItem, LogName, decode_item
from node.overlay.feeds.logs import Learned, Outrun
from node.overlay.feeds.own_log import Append
from node.overlay.kademlia.queries import Located
from node.overlay.peer import Peer
from node.runtime.calendar_waits import wait_for_moment, wait_period

LIFE_MS: Final = 7 * DAY_MS
"""The lifetime of an advert. A node that has left is unlisted after this time, but stays a contact."""
RENEWED_MS: Final = DAY_MS
TWIN_MS: Final = 10_000
"""An entry under our key that we did not write, dated this long after startup, means another process has our key."""
TWIN_S: Final = 600
"""The longest pause between our adverts in that case, because each one makes the other process write its own. The
pauses start at TWIN_MS, so that a process that has only just started soon sees an advert that is late enough."""
REGISTRY_MS: Final = 10_000
"""The delay before a peer directory change reaches the registry. It is shorter on networks with short epochs."""


class Presence:
    """Keeps a node listed in the peer directory and notifies its state machine of each new epoch."""

    def __init__(self, host: Host, peer: Peer, book: AddressBook, calendar: Timeline, network: Network) -> None:
        self._host = host
        self._peer = peer
        self._book = book
        self._calendar = calendar
        self._network = network
        self._advert: Advert | None = None
        self._has_advertised = False
        self._listed: dict[NodeId, tuple[Millis, Advert]] = {}
        """Each node's latest advert and its expiry."""
        self._changed = trio.Event()
        self._stirred = trio.Event()
        host.on_fact(Learned, self._on_learned)
        host.on_fact(Located, lambda fact: book.add_reported(fact.peer, fact.addresses))
        self._began = host.clock.now()
        self.has_twin = False
        """Whether another process is advertising in the peer directory with our key."""
        host.on_fact(Outrun, self._on_outrun)
        for _, chain in peer.logs.directory.chains():
            self._note(chain)

    def advertise(self, advert: Advert) -> None:
        """Set the addresses and storage offer that this node publishes in the peer directory."""
        self._advert = advert
        self._book.set_own(advert.addresses)
        self._changed.set()

    def set_addresses(self, addresses: tuple[bytes, ...]) -> None:
        """Update the addresses in this node's peer directory entry."""
        if self._advert is not None:
            self.advertise(replace(self._advert, addresses=addresses))

    def adverts(self) -> list[tuple[NodeId, Advert]]:
        """Return the addresses and storage offers of all unexpired peer directory entries, sorted by node ID."""
        now = self._host.clock.now()
        self._listed = {node: listed for node, listed in self._listed.items() if listed[0] > now}
        return sorted(((node, advert) for node, (_, advert) in self._listed.items()), key=lambda pair: pair[0])

    def is_unlisted(self) -> bool:
        """Return whether this node's own entry is missing or has expired, although it has tried to write one."""
        return self._has_advertised and self._peer.me not in dict(self.adverts())

    def is_current(self, node: NodeId) -> bool:
        """Return whether a node advertises storage protocol 2, which can list an owner's replicas."""
        return node in self._listed and self._listed[node][1].is_current

    def holder_versions(self) -> tuple[list[NodeId], list[NodeId]]:
        """Return the other nodes that offer storage: those with storage protocol 2, and those without."""
        holders = [(node, advert) for node, advert in self.adverts() if advert.capacity and node != self._peer.me]
        return [node for node, holder in holders if holder.is_current], [
            node for node, holder in holders if not holder.is_current
        ]

    async def run(self) -> None:
        """Run until cancelled. The host must already be running."""
        self._changed.set()  # the advert may have been set before this task started
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._keep_listed)
            nursery.start_soon(self._keep_time)
            nursery.start_soon(self._keep_registry)

    def _on_learned(self, fact: Learned) -> None:
        if fact.item.log is LogName.DIRECTORY:
            self._note((fact.item,))
            self._stirred.set()

    def _on_outrun(self, _fact: Outrun) -> None:
        """Handle a log entry with our signature but not by us: it predates a disk rollback or is another process's."""
        entries = self._peer.logs.directory.chain(self._peer.me)
        self.has_twin |= bool(entries) and entries[-1].expiry > self._began + LIFE_MS + TWIN_MS
        self._changed.set()

    def _note(self, chain: Iterable[LogItem]) -> None:
        for item in chain:
            advert = read_advert(decode_item(item).body)
            if advert is None:
                self._listed.pop(item.author, None)
            else:
                self._listed[item.author] = item.expiry, advert
            self._book.set_signed(item.author, advert.addresses if advert is not None else ())

    async def _keep_listed(self) -> None:
        twin_delays = RetryDelays(TWIN_MS / 1000, TWIN_S)
        while True:
            await self._changed.wait()
            self._changed = trio.Event()
            if self._advert is None:
                continue
            now = self._host.clock.now()
            expiry = self._peer.logs.expiry_after(now, LogName.DIRECTORY, LIFE_MS)
            await self._host.request(Append(LogName.DIRECTORY, write_advert(self._advert), expiry))
            self._has_advertised = True
            if self.has_twin:
                await wait_period(twin_delays.next())
            await wait_for_moment(now + RENEWED_MS, self._host.clock.now, unless=self._changed)
            self._changed.set()

    async def _keep_time(self) -> None:
        """Supply each epoch's random seed and each era's list of storage nodes as they start, beginning now.

        Receipts are validated against the registry of their own era. Without it, no node accepts a chunk for repair.
        """
        calendar = self._calendar
        era = None
        while True:
            now = self._host.clock.now()
            epoch = calendar.epoch(now)
            if calendar.era(now) != era:
                era = calendar.era(now)
                self._update_registry()
            seed = interim_seed(self._network, epoch * calendar.hour_slots)
            self._host.step(lambda at, epoch=epoch, seed=seed: self._peer.on_seed(at, epoch, seed))  # type: ignore[misc]
            await wait_for_moment(calendar.starts(epoch + 1), self._host.clock.now)

    async def _keep_registry(self) -> None:
        while True:
            await self._stirred.wait()
            await trio.sleep(min(REGISTRY_MS, self._calendar.epoch_ms // 8) / 1000)
            self._stirred = trio.Event()
            self._update_registry()

    def _update_registry(self) -> None:
        listed = registry(self.adverts())
        era = self._calendar.era(self._host.clock.now())
        self._host.step(lambda at: self._peer.on_registry(at, era, listed))
