"""Onion address rotation as peers see it, with full daemons and a fake Tor made of local sockets."""

import json
import random
import tempfile
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from io import StringIO
from pathlib import Path

import pytest
import trio

from consensus.ids import Millis, NodeId
from node.cli import main
from node.daemon.wiring import Daemon, build
from node.files.failures import load_failures
from node.home.data_directory import Home
from node.home.settings import Config
from node.libp2p.swarm import Libp2pSwarm
from node.net.addresses import AddressBook
from node.network_spec.network_file import Carrier
from node.runtime.log import EventLog
from node.sessions.open_home import OpenHome
from node.store.chunks.files import ChunkFiles
from node.testbed.doubles.loopback_tor import LoopbackOnions
from node.testbed.doubles.memory_store import MemoryStore
from node.tor.onion import onion_of
from node.tor.rotation import OVERLAP_MS, RotatingOnion
from node.tor.transport import OnionTransport, multiaddr
from node.transport.setup import onion_keys, onion_since, save_onion_keys
from node.wallet.vault import Secrets
from tests.node.sessions.networks import Network, until

pytestmark = pytest.mark.component
DAY_MS = 86_400_000


class OnionNetwork(Network):
    """A network whose nodes connect through onion services, with a separate clock for rotation."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.onions, self.later_ms = LoopbackOnions(), 0
        self.terms = replace(self.terms, genesis=replace(self.terms.genesis, carrier=Carrier.TOR))

    def now(self) -> Millis:
        return Millis(time.time_ns() // 1_000_000 + self.later_ms)

    def home(self, secrets: Secrets) -> Home:
        home = Home(self.folder / secrets.identity.public.hex()[:4])
        if not home.path.exists():
            home.create()
        return home

    @asynccontextmanager
    async def onion_node(self, secrets: Secrets, *, days: int = 0) -> AsyncIterator[tuple[Daemon, RotatingOnion]]:
        home, tor = self.home(secrets), self.onions.tor()
        onion = RotatingOnion(tor, onion_keys(home), partial(save_onion_keys, home), now=self.now)
        config = Config(replicas_gb=1, tor_rotate_days=days)
        opened = OpenHome(home, config, secrets, MemoryStore(), ChunkFiles(home.chunks))
        server = multiaddr(onion_of(onion_keys(self.home(self.server)).current))
        book = AddressBook(NodeId(secrets.identity.public), {self.terms.bootstrap[0].node: [server]})
        swarm = Libp2pSwarm(
            secrets.identity, OnionTransport(tor, onion, home.onion_socket), book.locate, random.Random(1)
        )
        daemon = await build(opened, self.terms, swarm, book, tor, EventLog(out=StringIO()), None, onion)
        async with trio.open_nursery() as nursery:
            await nursery.start(daemon.run)
            yield daemon, onion
            nursery.cancel_scope.cancel()


@pytest.fixture
def network() -> Iterator[OnionNetwork]:
    with tempfile.TemporaryDirectory(prefix="mv") as folder:  # short, because socket paths are limited to 107 bytes
        yield OnionNetwork(Path(folder))


async def run_onion_command(
    home: Home, *words: str, capfd: pytest.CaptureFixture[str]
) -> tuple[int, dict[str, object]]:
    code = await trio.to_thread.run_sync(main, ["--home", str(home.path), "--json", "onion", *words])
    return code, json.loads(capfd.readouterr().out.splitlines()[-1])


async def test_peers_learn_both_addresses_then_only_the_new_one(
    network: OnionNetwork, capfd: pytest.CaptureFixture[str]
) -> None:
    secrets = Secrets.generate()
    home, me = network.home(secrets), NodeId(secrets.identity.public)
    first = onion_of(onion_keys(home).current)
    async with network.onion_node(network.server) as (peer, _), network.onion_node(secrets) as (_, onion):

        def seen() -> tuple[bytes, ...]:
            return peer.book.locate(me)

        await until(lambda: seen() == (multiaddr(first),))
        code, result = await run_onion_command(home, "rotate", capfd=capfd)
        assert (code, result["named"]) == (0, False)
        assert result["onion"] == f"{onion.onion}.onion" != f"{first}.onion"
        assert result["old"] == {"onion": f"{first}.onion", "until": onion.keys.old_until}
        await until(lambda: seen() == (multiaddr(onion.onion), multiaddr(first)))
        assert {first, onion.onion} <= {*network.onions.known}
        code, refused = await run_onion_command(home, "rotate", capfd=capfd)
        assert (code, "is still active" in str(refused["error"])) == (3, True)
        network.later_ms = OVERLAP_MS
        onion.recheck()
        await until(lambda: seen() == (multiaddr(onion.onion),))
        assert first not in network.onions.known
    assert onion_keys(home) == onion.keys
    assert onion_keys(home).old is None


async def test_scheduled_rotation_skips_nodes_listed_in_the_network_file(network: OnionNetwork) -> None:
    secrets = Secrets.generate()
    async with (
        network.onion_node(network.server, days=30) as (_, named),
        network.onion_node(secrets, days=30) as (daemon, onion),
    ):
        first, stays = onion.onion, named.onion
        # rotation waits for the old address to expire
        for days, moves in ((29, 0), (31, 1), (44, 1), (46, 1), (62, 2)):
            network.later_ms = days * DAY_MS
            named.recheck()
            onion.recheck()
            await until(lambda moves=moves: onion.keys.seq == moves)  # type: ignore[misc]
            await until(lambda: daemon.addresses == tuple(map(multiaddr, onion.onions)))
        assert onion.onion != first
        assert named.onion == stays


def test_node_that_never_rotated_stores_only_its_seed_and_keeps_its_age(tmp_path: Path) -> None:
    home = Home(tmp_path / "h")
    home.create()
    keys = onion_keys(home)
    assert home.onion.read_bytes() == keys.current
    made = onion_since(home, keys)
    save_onion_keys(home, replace(keys, next=bytes(32)))  # an unfinished rotation
    assert onion_keys(home) == replace(keys, next=bytes(32))
    assert onion_since(home, onion_keys(home)) == made
    assert home.onion.stat().st_mode & 0o777 == 0o600


async def test_failed_scheduled_rotation_is_reported_until_it_succeeds(network, monkeypatch):
    def refuse(_keys):
        raise OSError("the disk is full")

    secrets = Secrets.generate()
    root = network.home(secrets).path
    async with network.onion_node(secrets, days=30) as (_, onion):
        with monkeypatch.context() as patch:
            patch.setattr(onion, "_save", refuse)
            network.later_ms = 31 * DAY_MS
            onion.recheck()
            await until(lambda: "onion" in load_failures(root))
        onion.recheck()
        await until(lambda: onion.keys.seq == 1 and "onion" not in load_failures(root))
