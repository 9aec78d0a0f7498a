"""A workload of shared desktops: guests find a host by session ID, stay connected, lose the connection and return.

    host ── publishes the session's address, again after each move ──→ DHT ──→ guest ── connects for a while
    guest ── reconnects through the peer directory, or through the DHT if the directory is out of date

The records and queries are the daemon's own (node/overlay/kademlia/rendezvous.py), and so is the order: the peer
directory first. The exception is the first connection, which exercises the DHT. A restarted node gets a new address,
which is the worst case. Video traffic is calculated from measured rates instead of being sent as frames.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final

from blake3 import blake3

from consensus.ids import NO_NETWORK, Digest, Millis, SessionId
from consensus.signing import KeyPair
from consensus.time_units import HOUR_MS, MINUTE_MS
from netsim.engine.checks import Check, Report
from netsim.engine.links import QUANTILE_BITS, exponential
from netsim.engine.nodes import Call, Node
from netsim.engine.seeds import derive
from netsim.engine.world import Started, World
from netsim.peers.metrics import ENTRY_LIFE_MS, OverlayMetrics
from node.overlay.feeds.advert import Advert, read_advert, write_advert
from node.overlay.feeds.entries import LogName, decode_item
from node.overlay.feeds.own_log import Append
from node.overlay.kademlia import rendezvous
from node.overlay.kademlia.queries import ValueFound, ValuePut
from node.overlay.peer import Peer

BYTES_S: Final = {724: 600, 2_214: 340, 90_000: 50, 378_000: 10}
"""Bytes per second for an idle desktop, typing, scrolling and video, each with its share of the time in thousandths."""
FOUND_LEAST: Final = 95
"""The percentage of session lookups that must succeed."""
SETTLED_MS: Final = 2 * MINUTE_MS
"""The time after its start by which a host has certainly joined and published its address."""
TRY_MS: Final = 5_000
"""The retry interval of a guest's viewer."""
INVITED_MS: Final = 30_000
"""The delay from the start of a session until its guest receives the invitation."""
AGAIN_MS: Final = 5 * MINUTE_MS


@dataclass(frozen=True, slots=True)
class HostFound:
    """A successful search by a guest for its host."""

    at_s: float
    ms: int
    """The time taken, counted from when both nodes were online."""
    by_directory: bool
    is_first: bool


@dataclass(slots=True)
class _Visit:
    host: Node
    guest: Node
    session: SessionId
    ends: int
    announced: tuple[Any, Millis] | None = None
    since: int = 0
    asked: int = 0
    has_come: bool = False
    met_at: tuple[bytes, ...] = ()
    """The address that the guest is connected to. Empty while it is searching."""


@dataclass(slots=True)
class _Counted:
    opened: int = 0
    broken: int = 0
    """The number of connections that broke while a guest was using them."""
    settled: int = 0
    """The number of lookups for hosts that had been online for a while. The next field counts the successful ones."""
    resolved: int = 0
    again: int = 0
    """Count of guests who returned for a later session. The next field counts those whose directory was current."""
    known: int = 0
    unfinished: int = 0
    """The number of searches that the end of their session cut short. The next field counts those in which both nodes
    had been online for a while.
    """
    unfinished_online: int = 0
    sat_ms: int = 0
    findings: list[HostFound] = field(default_factory=list)


class Desktops:
    """The shared sessions of a simulation. `counted` holds their statistics."""

    def __init__(
        self, measures: OverlayMetrics, keys_of: Callable[[int, int], KeyPair], stay_min: int, spared: int
    ) -> None:
        """Set up the workload. The first `spared` nodes are excluded as they write other peer directory entries."""
        self.world = measures.world
        self.measures = measures
        self.counted = _Counted()
        self._keys_of = keys_of
        self._stays = exponential(stay_min * MINUTE_MS)
        self._spared, self._draw = spared, derive(self.world.seed, "desktops")
        self._began = dict[int, int]()
        self.world.on_fact(Started, self._note_start)

    def share(self, count: int, start: int, until: int) -> None:
        """Schedule `count` sessions evenly between two times."""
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
        world.at(ends, lambda: self._close(visit))
        world.at(ends + AGAIN_MS, lambda: self._come_again(visit))

    def _close(self, visit: _Visit) -> None:
        """Count the guest's search if the session ends before it succeeds."""
        if visit.since and not visit.met_at:
            self.counted.unfinished += 1
            both_since = max(self._began[visit.host.index], self._began[visit.guest.index])
            is_online = visit.host.up and visit.guest.up and self.world.now - both_since > SETTLED_MS
            self.counted.unfinished_online += is_online

    def _tend(self, visit: _Visit) -> None:
        """Step a shared session: republish the host's address if due, and update the guest's connection."""
        world = self.world
        host = visit.host
        if world.now >= visit.ends:
            return
        address = self._address(host)
        now = host.now(world.now)
        if host.up and rendezvous.is_due(visit.announced, address, now):

            def done(call: Call) -> None:
                if isinstance(call.result, ValuePut) and call.result.stored:
                    visit.announced = address, now

            keys = self._keys_of(world.seed, host.index)
            world.command(host.index, rendezvous.publish_command(keys, NO_NETWORK, visit.session, address, now), done)
        if visit.met_at:
            self.counted.sat_ms += rendezvous.REPUBLISH_CHECK_MS
            lives = self.world.links.life_ms
            is_there = host.up and visit.met_at == address  # otherwise the guest's dial fails and it looks up the host
            if not is_there or (lives and self._draw.randrange(lives) < rendezvous.REPUBLISH_CHECK_MS):
                self.counted.broken += 1
            if not is_there:
                self._lose(visit)
        world.at(world.now + rendezvous.REPUBLISH_CHECK_MS, lambda: self._tend(visit))

    def _advertise(self, host: Node) -> None:
        """Publish a node's address in the peer directory, as every node does at startup."""

        def done(call: Call) -> None:
            if isinstance(call.result, bytes):
                self.measures.writers[host.index] = Digest(call.result)

        expiry = Millis(host.now(self.world.now) + ENTRY_LIFE_MS)
        self.world.command(
            host.index, Append(LogName.DIRECTORY, write_advert(Advert(self._address(host), 0, "")), expiry), done
        )

    def _lose(self, visit: _Visit) -> None:
        """Mark the guest as disconnected and start searching for the host."""
        visit.met_at = ()
        visit.since = self.world.now
        self._seek(visit)

    def _seek(self, visit: _Visit) -> None:
        world = self.world
        host = visit.host
        if world.now >= visit.ends or visit.met_at:
            return
        if visit.has_come and host.up and self._is_known(visit):
            self._arrive(visit, by_directory=True)
            return
        world.at(world.now + TRY_MS, lambda: self._seek(visit))
        if world.now - visit.asked < rendezvous.LOOKUP_INTERVAL_MS:
            return
        visit.asked = asked = world.now

        def done(call: Call) -> None:
            is_there = host.up and rendezvous.addresses_in(call.result) == self._address(host)
            settled = asked - max(self._began[host.index], self.measures.begun) > SETTLED_MS
            if isinstance(call.result, ValueFound) and host.up and settled:
                self.counted.settled += 1
                self.counted.resolved += is_there
            if is_there and not visit.met_at:
                self._arrive(visit, by_directory=False)

        world.command(visit.guest.index, rendezvous.lookup_command(host.id, visit.session), done)

    def _arrive(self, visit: _Visit, *, by_directory: bool) -> None:
        now = self.world.now
        took = now - max(visit.since, self._began[visit.host.index], self._began[visit.guest.index])
        at_s = (now - self.measures.begun) / 1000
        self.counted.findings.append(HostFound(at_s, took, by_directory, not visit.has_come))
        visit.met_at = self._address(visit.host)
        visit.has_come = True

    def _is_known(self, visit: _Visit) -> bool:
        """Return whether the guest's peer directory has the host's current address."""
        peer = visit.guest.machine
        chain = peer.logs.directory.chain(visit.host.id) if isinstance(peer, Peer) else ()
        advert = read_advert(decode_item(chain[0]).body) if chain else None
        return advert is not None and advert.addresses == self._address(visit.host)

    def _come_again(self, visit: _Visit) -> None:
        """Count a return visit with standing access, which requires only the host's address."""
        if visit.guest.up and visit.host.up and visit.has_come:
            self.counted.again += 1
            self.counted.known += self._is_known(visit)

    def to_json(self) -> dict[str, Any]:
        """Return the statistics as JSON data."""
        counted = self.counted
        byte_rate = sum(rate * share for rate, share in BYTES_S.items()) // 1000
        first, back = (
            sorted(finding.ms for finding in counted.findings if finding.is_first is is_first)
            for is_first in (True, False)
        )

        def middle(values: list[int], share: float) -> int | None:
            return values[int(share * (len(values) - 1))] if values else None

        return {
            "sessions": counted.opened,
            "look_ups": counted.settled,
            "look_ups_found": counted.resolved,
            "found": len(first),
            "found_ms": {"p50": middle(first, 0.5), "p90": middle(first, 0.9)},
            "lines_broken": counted.broken,
            "found_again": len(back),
            "found_again_by_directory": sum(finding.by_directory for finding in counted.findings),
            "found_again_ms": {"p50": middle(back, 0.5), "p90": middle(back, 0.9)},
            "searches_unfinished": counted.unfinished,
            "unfinished_both_online": counted.unfinished_online,
            "hours": round(counted.sat_ms / HOUR_MS, 1),
            "picture_mb": counted.sat_ms // 1000 * byte_rate // 1_000_000,
            "came_again": counted.again,
            "came_again_known": counted.known,
        }


class HostsFound(Check):
    """Checks that 95 % of session lookups succeed if the host has been online for a while."""

    def __init__(self, desktops: Desktops) -> None:
        self._desktops = desktops

    def end(self, world: World, report: Report) -> None:
        """Compare the share of successful lookups with the minimum."""
        del world
        counted = self._desktops.counted
        if 100 * counted.resolved < FOUND_LEAST * counted.settled:
            report(-1, f"{counted.resolved} of {counted.settled} session lookups returned the host's address")
