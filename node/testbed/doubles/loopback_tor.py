"""A `Tor` implementation on local sockets: onion services are entries in a table, and a dial connects directly.

It is for tests and single-machine networks, where Tor's latency is unwanted. It passes the same tests as the real
implementations. Nothing is anonymous, and nothing leaves the machine.
"""

from dataclasses import dataclass
from typing import Final

import trio

from node.net.endpoints import connect
from node.tor.interface import LatestStatus, OnionService, TorState, TorStatus
from node.tor.onion import SUFFIX, Onion, onion_of, reader_key
from node.tor.socks import BACKEND_REFUSED, MEANINGS, DialFailedError

VERSION: Final = "loopback"


@dataclass(frozen=True, slots=True)
class _HostedService:
    service: OnionService
    owner: "LoopbackTor"


class LoopbackOnions:
    """The table of onion services shared by all nodes of a test."""

    def __init__(self) -> None:
        self.known: dict[Onion, _HostedService] = {}

    def tor(self) -> "LoopbackTor":
        """Create the `Tor` for one more node."""
        return LoopbackTor(self)


class LoopbackTor:
    """One node's `Tor`, created by `LoopbackOnions.tor`."""

    def __init__(self, onions: LoopbackOnions) -> None:
        self._onions = onions
        self._secrets: dict[Onion, bytes] = {}
        self._status = LatestStatus(TorStatus(TorState.UP, "", 100, VERSION))

    async def dial(self, onion: Onion, port: int, isolation: str) -> trio.abc.Stream:
        """Connect directly to a simulated onion service. `isolation` is validated but has no effect."""
        if not 0 < len(isolation.encode()) < 200:
            raise ValueError("a Tor circuit isolation label must be 1 to 199 bytes long")
        await trio.lowlevel.checkpoint()
        known = self._onions.known.get(onion)
        if known is None:
            raise _dial_error(onion, 0xF0)
        service = known.service
        if service.readers and known.owner is not self:
            secret = self._secrets.get(onion)
            if secret is None:
                raise _dial_error(onion, 0xF4)
            if reader_key(secret) not in service.readers:
                raise _dial_error(onion, 0xF5)
        if port not in service.ports:
            raise _dial_error(onion, 0x05)
        try:
            return await connect(service.ports[port])
        except OSError as error:
            raise _dial_error(onion, BACKEND_REFUSED) from error

    async def serve(self, service: OnionService) -> Onion:
        """Register a simulated onion service and return its address, without any publication delay."""
        await trio.lowlevel.checkpoint()
        onion = onion_of(service.seed)
        self._onions.known[onion] = _HostedService(service, self)
        self._update_status()
        return onion

    async def withdraw(self, onion: Onion) -> None:
        """Stop accepting connections on a simulated onion service."""
        await trio.lowlevel.checkpoint()
        known = self._onions.known.get(onion)
        if known is not None and known.owner is self:
            del self._onions.known[onion]
            self._update_status()

    async def close_circuits(self, onion: Onion) -> None:
        """Do nothing, because every dial is a new connection."""

    def request_probe(self, onion: Onion) -> None:
        """Do nothing, because a simulated onion service is always reachable."""

    async def add_reader(self, onion: Onion, secret: bytes) -> None:
        """Set the 32-byte client authorisation secret for a simulated onion service."""
        if len(secret) != 32:
            raise ValueError("a client authorisation secret must be 32 bytes")
        await trio.lowlevel.checkpoint()
        self._secrets[onion] = secret

    def status(self) -> TorStatus:
        """Return the status, whose state is always UP."""
        return self._status.now

    async def changed(self, since: TorStatus) -> TorStatus:
        """Wait until the status differs from `since`, and return it."""
        return await self._status.wait_for_change(since)

    def _update_status(self) -> None:
        ours = sorted(onion for onion, known in self._onions.known.items() if known.owner is self)
        self._status.set(TorStatus(TorState.UP, "", 100, VERSION, tuple(ours)))


def _dial_error(onion: Onion, code: int) -> DialFailedError:
    why, retry = MEANINGS[code]
    return DialFailedError(onion + SUFFIX, why, code=code, retry=retry)
