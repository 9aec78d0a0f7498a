"""Shared desktops among a network's traffic: guests who find their host by the session's id, sit there, lose the line, come back.

    host ── where the session is met ──→ DHT ──→ guest ── sits for a while ──→ later he comes again, by the directory
             again whenever it has moved           ↑ when the host has begun anew elsewhere, and his directory does not say where

What is said and asked is the daemon's own (node/overlay/kademlia/meeting_place), and so is the order: first the directory, but for
the first time, which is to show the DHT. A node that restarts is met at another address, which is the worst case. The picture's bytes are reckoned beside the machines' frames, at measured rates.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final

from blake3 import blake3

from consensus.ids import NO_NETWORK, Digest, Millis, SessionId
from consensus.signing import KeyPair
from netsim.engine.checks import Check, Report
from netsim.engine.links import QUANTILE_BITS, exponential
from netsim.engine.nodes import Call, Node
from netsim.engine.seeds import derive
from netsim.engine.world import Started, World
from netsim.peers.metrics import ENTRY_LIFE_MS, Measures
from node.overlay.feeds.advert import Advert, read_advert, write_advert
from node.overlay.feeds.entries import LogName, written
from node.overlay.feeds.own_log import Append
from node.overlay.kademlia import rendezvous
from node.overlay.kademlia.queries import ValueFound, ValuePut
from node.overlay.peer import Peer

BYTES_S: Final = {724: 600, 2_214: 340, 90_000: 50, 378_000: 10}
"""Bytes a second while a desktop rests, is typed at, scrolls, plays a video; and for how many thousandths of the time it does."""
SETTLED_MS: Final = 2 * 60_000
"""So long after it began a host has surely joined, and said where it is."""
TRY_MS: Final = 5_000
"""How often a guest's page tries to get there."""
INVITED_MS: Final = 30_000
"""From a session's opening until its guest has the invitation."""
AGAIN_MS: Final = 5 * 60_000


@dataclass(frozen=True, slots=True)
class HostFound:
    """A guest who looked for his host until he had found it."""

    at_s: float
    ms: int
    """Since both were there."""
    by_directory: bool
    is_first: bool


@dataclass(slots=True)
class _Visit:
    host: Node
    guest: Node
    session: SessionId
    ends: int
    said: tuple[Any, Millis] | None = None
    since: int = 0
    asked: int = 0
    has_come: bool = False
    met_at: tuple[bytes, ...] = ()
    """Where he sits, as far as he knows; nothing while he looks for it."""


@dataclass(slots=True)
class _Counted:
    opened: int = 0
    broken: int = 0
    """Lines that ended while somebody sat there."""
    settled: int = 0
    """Look-ups of hosts that had been there for a while, and how many of these told where."""
    told: int = 0
    again: int = 0
    """Guests who came to a later session, and how many of their nodes knew from the directory where."""
    known: int = 0
    sat_ms: int = 0
    findings: list[HostFound] = field(default_factory=list)


class Desktops:
    """The sessions of a world; `counted` is what came of them."""

    def __init__(self, measures: Measures, keys_of: Callable[[int, int], KeyPair], stay_min: int, spared: int) -> None:
        """The first `spared` nodes have no part in it: they may say other things in the directory."""
        self.world, self.measures, self.counted = measures.world, measures, _Counted()
        self._keys_of, self._stays = keys_of, exponential(stay_min * 60_000)
        self._spared, self._draw = spared, derive(self.world.seed, "desktops")
        self._began = dict[int, int]()
        self.world.on_fact(Started, self._note_start)

    def share(self, count: int, start: int, until: int) -> None:
        """Schedule so many sessions, evenly between two times."""
        for number in range(count):
            self.world.at(start + (until - start) * number // count, lambda: self._open(until))

    def _note_start(self, now: int, index: int, _fact: Started) -> None:
        self._began[index] = now
        if index >= self._spared:
            self._advertise(self.world.nodes[index])

    @staticmethod
    def _address(node: Node) -> tuple[bytes, ...]:
        return (b"%d, life %d" % (node.index, node.life),)

    def _open(self, until: int) -> None:
        world = self.world
        able = [node for node in self.measures.honest() if node.index >= self._spared]
        if len(able) < 2:
            return
        host, guest = self._draw.sample(able, 2)
        self.counted.opened += 1
        session = SessionId(blake3(b"%d" % self.counted.opened).digest())
        ends = min(until, world.now + self._stays[self._draw.getrandbits(QUANTILE_BITS)])
        visit = _Visit(host, guest, session, ends)
        self._tend(visit)
        world.at(world.now + INVITED_MS, lambda: self._lose(visit))
        world.at(ends + AGAIN_MS, lambda: self._come_again(visit))

    def _tend(self, visit: _Visit) -> None:
        """What host and guest look after while the session lasts."""
        world, host = self.world, visit.host
        if world.now >= visit.ends:
            return
        address, now = self._address(host), host.now(world.now)
        if host.up and rendezvous.is_due(visit.said, address, now):

            def done(call: Call) -> None:
                if isinstance(call.result, ValuePut) and call.result.stored:
                    visit.said = address, now

            keys = self._keys_of(world.seed, host.index)
            world.command(host.index, rendezvous.told(keys, NO_NETWORK, visit.session, address, now), done)
        if visit.met_at:
            self.counted.sat_ms += rendezvous.LOOK_MS
            lives = self.world.links.life_ms
            is_there = host.up and visit.met_at == address  # else he dials in vain, and asks where the host is now
            if not is_there or (lives and self._draw.randrange(lives) < rendezvous.LOOK_MS):
                self.counted.broken += 1
            if not is_there:
                self._lose(visit)
        world.at(world.now + rendezvous.LOOK_MS, lambda: self._tend(visit))

    def _advertise(self, host: Node) -> None:
        """Have a node say in the directory where it is met, as every node does when it begins."""

        def done(call: Call) -> None:
            if isinstance(call.result, bytes):
                self.measures.writers[host.index] = Digest(call.result)

        expiry = Millis(host.now(self.world.now) + ENTRY_LIFE_MS)
        self.world.command(
            host.index, Append(LogName.DIRECTORY, write_advert(Advert(self._address(host), 0, "")), expiry), done
        )

    def _lose(self, visit: _Visit) -> None:
        """The guest has no line, and looks for the host."""
        visit.met_at, visit.since = (), self.world.now
        self._seek(visit)

    def _seek(self, visit: _Visit) -> None:
        world, host = self.world, visit.host
        if world.now >= visit.ends or visit.met_at:
            return
        if visit.has_come and host.up and self._is_known(visit):
            self._arrive(visit, by_directory=True)
            return
        world.at(world.now + TRY_MS, lambda: self._seek(visit))
        if world.now - visit.asked < rendezvous.SOUGHT_MS:
            return
        visit.asked = asked = world.now

        def done(call: Call) -> None:
            is_there = host.up and rendezvous.found(call.result) == self._address(host)
            settled = asked - max(self._began[host.index], self.measures.begun) > SETTLED_MS
            if isinstance(call.result, ValueFound) and host.up and settled:
                self.counted.settled += 1
                self.counted.told += is_there
            if is_there and not visit.met_at:
                self._arrive(visit, by_directory=False)

        world.command(visit.guest.index, rendezvous.sought(host.id, visit.session), done)

    def _arrive(self, visit: _Visit, *, by_directory: bool) -> None:
        now = self.world.now
        took = now - max(visit.since, self._began[visit.host.index], self._began[visit.guest.index])
        at_s = (now - self.measures.begun) / 1000
        self.counted.findings.append(HostFound(at_s, took, by_directory, not visit.has_come))
        visit.met_at, visit.has_come = self._address(visit.host), True

    def _is_known(self, visit: _Visit) -> bool:
        """Whether the guest's directory says where the host is."""
        peer = visit.guest.machine
        chain = peer.logs.directory.chain(visit.host.id) if isinstance(peer, Peer) else ()
        advert = read_advert(written(chain[0]).body) if chain else None
        return advert is not None and advert.addresses == self._address(visit.host)

    def _come_again(self, visit: _Visit) -> None:
        """By an agreement, to a later session, of which only the host's address has to be known."""
        if visit.guest.up and visit.host.up and visit.has_come:
            self.counted.again += 1
            self.counted.known += self._is_known(visit)

    def told(self) -> dict[str, Any]:
        """The numbers, as JSON has them."""
        counted, byte_rate = self.counted, sum(rate * share for rate, share in BYTES_S.items()) // 1000
        first, back = (
            sorted(one.ms for one in counted.findings if one.is_first is is_first) for is_first in (True, False)
        )

        def middle(values: list[int], share: float) -> int | None:
            return values[int(share * (len(values) - 1))] if values else None

        return {
            "sessions": counted.opened,
            "found": len(first),
            "found_ms": {"p50": middle(first, 0.5), "p90": middle(first, 0.9)},
            "lines_broken": counted.broken,
            "found_again": len(back),
            "found_again_by_directory": sum(one.by_directory for one in counted.findings),
            "found_again_ms": {"p50": middle(back, 0.5), "p90": middle(back, 0.9)},
            "hours": round(counted.sat_ms / 3_600_000, 1),
            "picture_mb": counted.sat_ms // 1000 * byte_rate // 1_000_000,
            "came_again": counted.again,
            "came_again_known": counted.known,
        }


class HostsFound(Check):
    """Who asks for a session whose host has been there for a while is told where it is, in 95 of 100 cases."""

    def __init__(self, desktops: Desktops) -> None:
        self._desktops = desktops

    def end(self, world: World, report: Report) -> None:
        """Count."""
        del world
        counted = self._desktops.counted
        if counted.opened and (100 * counted.told < 95 * counted.settled or not counted.told):
            report(-1, f"{counted.told} of {counted.settled} look-ups of a session told where its host is")
