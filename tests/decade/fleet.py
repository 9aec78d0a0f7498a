"""Hundreds of real daemons in one process, each with a store on disk and a loopback port, and with an adjustable clock.

One process cannot carry the gossip, DHT traffic and mutual challenges of so many nodes. The storage nodes therefore
only answer requests and keep no contacts, and the test fills in their peer directories.
"""

import gc
import random
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from functools import cache
from pathlib import Path
from unittest.mock import AsyncMock, patch

import trio

from consensus.ids import Digest, NodeId
from consensus.reasons import Acceptance
from consensus.records import unpack
from consensus.replicas.deposits import Segment, prove_segments
from node.daemon.features.network_features import ContactsFeature, RevisionFeature
from node.daemon.wiring import Daemon, build
from node.home.data_directory import Home
from node.home.settings import Config
from node.libp2p.swarm import Libp2pSwarm
from node.net.addresses import AddressBook
from node.net.clock import SteadyClock
from node.net.loopback import Loopback
from node.net.multiaddrs import encode_multiaddr
from node.network_spec.network_file import NetworkTerms
from node.overlay.feeds.advert import read_advert
from node.overlay.feeds.logs import EntryCheck
from node.overlay.machine import Action, Channel, Send, SetTimer
from node.overlay.peer import Peer
from node.overlay.replicas.replicate import JOBS
from node.runtime.log import EventLog
from node.sessions.open_home import OpenHome
from node.store import Store
from node.store.chunks.files import ChunkFiles
from node.store.chunks.replicas import ReplicaFiles
from node.wallet.vault import Secrets
from tests.decade.chainless import without_chain
from tests.decade.history import REPLICA_BYTES
from tests.system.waiting import awaited


class SeededReplicas(ReplicaFiles):
    """Replica files, plus the replicas that `History` has written to the store."""

    def __init__(self, folder: Path, store: Store) -> None:
        super().__init__(folder)
        self._store = store

    def size(self, name: Digest) -> int:
        data = self._store.peek(REPLICA_BYTES, (name,))
        return super().size(name) if data is None else len(data)

    def read(self, name: Digest, offset: int, most: int) -> bytes:
        data = self._store.peek(REPLICA_BYTES, (name,))
        return super().read(name, offset, most) if data is None else data[offset : offset + most]

    def segments(self, name: Digest, indexes: Sequence[int]) -> tuple[Segment, ...] | None:
        data = self._store.peek(REPLICA_BYTES, (name,))
        return super().segments(name, indexes) if data is None else prove_segments(data, indexes)


def holder_home(folder: Path, secrets: Secrets, store: Store) -> OpenHome:
    home = Home(folder)
    return OpenHome(home, Config(replicas_gb=50, web_listen=""), secrets, store, ChunkFiles(home.chunks))


class AnsweringPeer(Peer):
    def start(self, now):
        return answers(super().start(now))

    def handle(self, now, event):
        return answers(super().handle(now, event))

    def on_seed(self, now, epoch, seed):
        return answers(super().on_seed(now, epoch, seed))


def answers(actions: Sequence[Action]) -> list[Action]:
    def is_kept(action: Action) -> bool:
        if isinstance(action, Send):
            return action.exchange < 0 or action.channel is Channel.REPLICAS
        return not isinstance(action, SetTimer) or action.key == JOBS

    return [action for action in actions if is_kept(action)]


async def _daemon(open_home: OpenHome, terms: NetworkTerms, log: EventLog, ago_ms: int, peer: type[Peer]) -> Daemon:
    identity, (bootstrap,) = open_home.secrets.identity, terms.bootstrap
    book = AddressBook(NodeId(identity.public), {bootstrap.node: [encode_multiaddr(bootstrap.addresses[0])]})
    port = int(bootstrap.addresses[0].rpartition("/")[2]) if bootstrap.node == identity.public else 0
    swarm = Libp2pSwarm(identity, Loopback(port), book.locate, random.Random(identity.public))
    with (
        without_chain(),
        patch("node.daemon.context.Peer", peer),
        patch(
            "node.daemon.context.SteadyClock", lambda: SteadyClock(wall=lambda: time.time_ns() // 1_000_000 - ago_ms)
        ),
        patch("node.daemon.context.budgeted_replicas", lambda home: SeededReplicas(home.replicas, open_home.store)),
    ):
        return await build(open_home, terms, swarm, book, None, log)


@contextmanager
def without_collections() -> Iterator[None]:
    """Pause the garbage collector, and exempt all that exists afterwards from its scans."""
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()  # otherwise the garbage of one daemon causes a scan of them all
        gc.enable()


@contextmanager
def _starting_together() -> Iterator[None]:
    """Decode each directory entry once for all daemons, and trust the index rows that `History` has written."""
    with (
        without_collections(),
        patch("node.overlay.feeds.entries.unpack", cache(unpack)),
        patch("node.net.presence.read_advert", cache(read_advert)),
        patch("node.daemon.features.session_features.recount", AsyncMock()),
    ):
        yield


@asynccontextmanager
async def holders_running(
    homes: Sequence[OpenHome], terms: NetworkTerms, log: EventLog, ago_ms: int = 0
) -> AsyncIterator[list[Daemon]]:
    """Run the daemons with their clocks `ago_ms` behind, and yield once each has the full peer directory."""
    daemons = list[Daemon]()
    async with trio.open_nursery() as nursery:
        with _starting_together():
            for open_home in homes:
                daemons.append(daemon := await _daemon(open_home, terms, log, ago_ms, AnsweringPeer))
                daemon.storage.tasks = dict  # it has no recordings of its own
                daemon._features = [
                    feature
                    for feature in daemon._features
                    if not isinstance(feature, ContactsFeature | RevisionFeature)
                ]
                await nursery.start(daemon.run)
            for daemon in daemons:
                await awaited(
                    "entry in the directory", lambda daemon=daemon: daemon.peer.logs.directory.chain(daemon.me)
                )
            entries = [daemon.peer.logs.directory.chain(daemon.me) for daemon in daemons]
            for daemon in daemons:
                logs = daemon.peer.logs
                checked = [EntryCheck(Acceptance.ACCEPT, entry) for entry in entries]
                daemon.host.step(
                    lambda _now, logs=logs, checked=checked: [a for one in checked for a in logs.admit(logs.me, one)]
                )
                await awaited("directory", lambda daemon=daemon: not daemon.host.waiting)
                daemon.presence._update_registry()
        try:
            yield daemons
        finally:
            gc.unfreeze()
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def owner_running(open_home: OpenHome, terms: NetworkTerms, log: EventLog, ago_ms: int) -> AsyncIterator[Daemon]:
    daemon = await _daemon(open_home, terms, log, ago_ms, Peer)
    async with trio.open_nursery() as nursery:
        with _starting_together():
            await nursery.start(daemon.run)
        yield daemon
        nursery.cancel_scope.cancel()
