"""A laptop that sleeps at night and for holidays, with real hosts, peers and swarms under virtual time.

As on Linux, a suspension advances the uptime and the wall clock, but not trio's clock.
"""

from random import Random
from types import SimpleNamespace

import pytest
import trio

from consensus.calendar import Timeline
from consensus.ids import NO_NETWORK, NodeId, SessionId
from node.alerts.advice import advice_for
from node.health.doctor import status_findings
from node.net import presence
from node.net.addresses import AddressBook
from node.net.clock import SteadyClock
from node.net.host import Host, load
from node.overlay.feeds.advert import Advert
from node.overlay.kademlia import rendezvous
from node.sharing.tunnels.rendezvous import Rendezvous
from node.testbed.doubles.memory_store import MemoryStore
from node.testbed.doubles.memory_swarm import MemoryNetwork
from tests.node.overlay.peer_world import IDS, KEYS, peer

HOUR_MS, DAY_MS = 3_600_000, 86_400_000
START = 1_800_000_000_000
CALENDAR = Timeline(START - 100 * DAY_MS, slot_ms=120_000, hour_slots=30, era_hours=168)
SESSION = SessionId(b"s" * 32)
RECOVERY_S = 90
"""Enough to notice that the connections are dead, which takes 45 s, and to exchange what has changed."""
WRONG_CLOCKS_MS = (-30 * DAY_MS, -HOUR_MS, HOUR_MS, 3 * DAY_MS, 500 * DAY_MS)


class OnionNetwork(MemoryNetwork):
    """A node keeps its address when it is rebuilt."""

    def enter(self, swarm):
        self._numbers = IDS.index(swarm.me)
        return super().enter(swarm)


class Club:
    def __init__(self):
        self.network = OnionNetwork()
        self.slept_ms = 0
        self.seeds = {}

    def uptime(self):
        return round(trio.current_time() * 1000) + self.slept_ms

    def now(self):
        return START + self.uptime()

    async def start(self, nursery):
        server, laptop = Member(self, 0), Member(self, 2)
        nursery.start_soon(server.run)
        await trio.sleep(1)
        self.seeds[server.me] = server.addresses
        nursery.start_soon(laptop.run)
        await trio.sleep(RECOVERY_S)
        return server, laptop


class Member:
    """The parts of a daemon that follow the calendar. Like a daemon, it is rebuilt when its wall clock is set."""

    def __init__(self, club, index):
        self.club, self.index, self.me = club, index, NodeId(IDS[index])
        self.store = MemoryStore()
        self.wrong_ms = self.lives = 0

    async def run(self):
        while True:
            self.lives += 1
            async with trio.open_nursery() as nursery:
                await self._start(nursery)

    async def _start(self, nursery):
        club, book = self.club, AddressBook(self.me, self.club.seeds)
        self.peer = peer(self.index, self.lives, await load(self.store))
        clock = SteadyClock(club.uptime, lambda: club.now() + self.wrong_ms)
        self.host = Host(self.peer, club.network.swarm(self.me, book.locate, Random(self.lives)), self.store, clock)
        self.host.on_clock_jump = lambda _ms: nursery.cancel_scope.cancel()
        self.presence = presence.Presence(self.host, self.peer, book, CALENDAR, NO_NETWORK)
        self.epochs, on_seed = [], self.peer.on_seed
        self.peer.on_seed = lambda now, epoch, seed: self.epochs.append(epoch) or on_seed(now, epoch, seed)
        self.addresses = await nursery.start(self.host.run)
        self.presence.advertise(Advert(self.addresses, 10**9, "lucid"))
        nursery.start_soon(self.presence.run)
        nursery.start_soon(self._share, Rendezvous(self.host, KEYS[self.index], NO_NETWORK, book))

    async def _share(self, meeting):
        while True:
            await trio.sleep(rendezvous.REPUBLISH_CHECK_MS / 1000)
            await meeting.meet(SimpleNamespace(args={"session": SESSION.hex()}))

    def listed(self):
        return {node: advert.addresses for node, advert in self.presence.adverts()}

    def adverts_written(self):
        return self.peer.logs.directory.chain(self.me)[-1].seq


@pytest.mark.parametrize(("seed", "nights"), [(1, 20), pytest.param(2, 300, marks=pytest.mark.long)])
async def test_everything_is_current_soon_after_waking(autojump_clock, nursery, seed, nights):
    rng, club = Random(seed), Club()
    server, laptop = await club.start(nursery)
    for night in range(nights):
        if rng.random() < 0.15:
            laptop.wrong_ms = rng.choice(WRONG_CLOCKS_MS)
            await trio.sleep(rng.uniform(5, 60))
            laptop.wrong_ms = 0
            await trio.sleep(5)
        written, epochs = laptop.adverts_written(), len(laptop.epochs)
        is_holiday = rng.random() < 0.2
        club.slept_ms += rng.randrange(8 * DAY_MS, 60 * DAY_MS) if is_holiday else rng.randrange(8, 24) * HOUR_MS
        rng.choice([club.network.cut, club.network.silence])(server.me, laptop.me)
        await trio.sleep(RECOVERY_S)

        everyone = {server.me: server.addresses, laptop.me: laptop.addresses}
        assert server.listed() == laptop.listed() == everyone, f"night {night}"
        assert not laptop.presence.is_unlisted()
        assert not laptop.presence.has_twin
        assert laptop.epochs[-1] >= CALENDAR.epoch(club.now() - 15_000)
        record = await server.host.request(rendezvous.lookup_command(laptop.me, SESSION))
        assert tuple(rendezvous.addresses_in(record)) == laptop.addresses, f"night {night}"
        # What was missed is not made up for. A second advert or epoch may fall due in the meantime.
        assert laptop.adverts_written() - written <= 2
        assert len(laptop.epochs) - epochs <= 2
    assert club.slept_ms > 3 * presence.LIFE_MS
    assert laptop.lives > 1


async def test_doctor_names_an_entry_that_was_not_renewed(autojump_clock, nursery, monkeypatch):
    monkeypatch.setattr(presence, "RENEWED_MS", 2 * presence.LIFE_MS)
    club = Club()
    _, laptop = await club.start(nursery)
    assert not list(status_findings({"unlisted": laptop.presence.is_unlisted()}))
    club.slept_ms = presence.LIFE_MS
    (finding,) = status_findings({"unlisted": laptop.presence.is_unlisted()})
    assert finding.code == "directory.unlisted"
    assert advice_for(finding.code)
