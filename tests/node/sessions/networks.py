"""Full nodes on in-memory swarms that record, replicate and restore sessions."""

import random
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from io import StringIO
from pathlib import Path

import trio

from consensus.ids import Millis, NodeId, SessionId
from consensus.params import LeaderRule
from node.daemon.wiring import Daemon, build
from node.home.data_directory import Home
from node.home.settings import Config
from node.net.addresses import AddressBook
from node.network_spec.network_file import BootstrapNode, Carrier, Genesis, Mode, NetworkTerms, Timing
from node.runtime.log import EventLog
from node.sessions.index.annotation_api import run_locally
from node.sessions.open_home import OpenHome
from node.sessions.recording.journal_lock import recording_lock
from node.sessions.replicas.placement import DOSSIERS
from node.sessions.replicas.restoration import RestoreProgress
from node.store import Key, Store
from node.store.chunks.files import ChunkFiles
from node.testbed.doubles.memory_store import MemoryStore
from node.testbed.doubles.memory_swarm import MemoryNetwork
from node.wallet.vault import Secrets
from tests.node.sessions.stored_sessions import store_session
from tests.pipeline.sessions import Made
from tests.system.waiting import awaited

FIRST = bytes((0x89, 0x06)) + (1).to_bytes(8, "big")
"""Address of the first swarm in a MemoryNetwork."""


class Network:
    """A devnet whose nodes connect in memory."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.meeting = folder, MemoryNetwork()
        self.server = Secrets.generate()
        author = NodeId(self.server.identity.public)
        genesis = Genesis(
            "test",
            Mode.DEVNET,
            author,
            Millis(time.time_ns() // 1_000_000),
            Timing(1, 3, 3, 12, 100, 610, 30),
            LeaderRule.SORTITION,
            (author,),
            0,
            Carrier.LOOPBACK,
        )
        self.terms = NetworkTerms(genesis, 1, Millis(0), (BootstrapNode(author, ("/ip4/127.0.0.1/tcp/1",)),))
        self.made = 0

    @asynccontextmanager
    async def node(
        self, secrets: Secrets, *, replicas_gb: int = 1, store: MemoryStore | None = None, disk: str = ""
    ) -> AsyncIterator[Daemon]:
        """Run a node with these keys, on `store` or on an empty store. Nodes with one `disk` share their files."""
        self.made += 1
        home = Home(self.folder / (disk or str(self.made)))
        home.path.mkdir(exist_ok=True)
        store = store or MemoryStore()
        opened = OpenHome(home, Config(replicas_gb=replicas_gb), secrets, store, ChunkFiles(home.chunks))
        me = NodeId(secrets.identity.public)
        book = AddressBook(me, {self.terms.bootstrap[0].node: [FIRST]})
        swarm = self.meeting.swarm(me, book.locate, random.Random(self.made))
        daemon = await build(opened, self.terms, swarm, book, None, EventLog(out=StringIO()))
        async with trio.open_nursery() as nursery:
            await nursery.start(daemon.run)
            yield daemon
            nursery.cancel_scope.cancel()


async def until(what: Callable[[], bool]) -> None:
    """Wait for a condition that takes many exchanges, with a timeout long enough for busy machines."""
    await awaited("expected state", what, 240)


async def record(daemon: Daemon, made: Made) -> None:
    """Store a closed session as a recorder running beside the daemon would."""
    for chunk in made.chunks:
        daemon.opened.chunks.put(chunk.file, memoryview(made.files[chunk.file]))
    store = daemon.opened.store
    assert isinstance(store, MemoryStore)
    with recording_lock(daemon.opened.home.journals.ensure(made.opening.session)):
        await store_session(store, made)
    daemon.sessions.notify_sealed(made.opening.session)


class RowSnapshot:
    """A snapshot of a store's rows that can be read without trio."""

    def __init__(self, rows: dict[tuple[str, Key], bytes]) -> None:
        self._rows = rows

    @classmethod
    async def of(cls, store: Store) -> "RowSnapshot":
        return cls({(table, key): row for table in ("replicas", DOSSIERS) async for key, row in store.scan(table)})

    def get(self, table: str, key: Key) -> bytes | None:
        return self._rows.get((table, key))


async def restore_chunks(daemon: Daemon, session: SessionId) -> int:
    progress = RestoreProgress()
    await daemon.storage.restoration.restore_chunks(session, progress)
    assert progress.chunks_missing == 0, progress.reason
    return progress.chunks


@asynccontextmanager
async def network_with_storage_nodes(folder, holders=3):
    network = Network(folder)
    async with AsyncExitStack() as stack:
        keys = [network.server, *(Secrets.generate() for _ in range(holders - 1))]
        daemons = [await stack.enter_async_context(network.node(secrets)) for secrets in keys]
        yield network, daemons
        assert not any(daemon.parts.failures for daemon in daemons)


async def call(daemon, name, **arguments):
    daemon.addresses = ()  # in-memory swarm addresses have no text form
    return await run_locally(daemon.control.calls[name], arguments)


async def wait_until_replicated(owner, sessions):
    """Wait until the given number of sessions and the index are replicated."""
    with trio.fail_after(240):
        while True:
            status = await call(owner, "status")
            if status["sessions_replicated"] == sessions and status["index"]["copies"] >= 3:
                return status
            await trio.sleep(0.1)


def held(holders):
    return [one.peer.replicate.inventory.totals for one in holders]
