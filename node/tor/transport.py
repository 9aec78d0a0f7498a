"""The daemon's transport over Tor. It accepts only /onion3 multiaddrs.

    dial(/onion3/…) ──→ tor.dial        our onion service ──→ tor ──→ local socket ──→ accept

    address = varint(445) ‖ the 35 decoded bytes of the onion address ‖ port, big-endian      39 bytes in all

An address with a bad checksum or an invalid key is never dialled. Inbound connections have no remote address.

Source: multiformats/multiaddr protocols.csv; Tor rend-spec-v3 §6; docs/internals/architecture.md.
"""

import base64
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Final

import trio

from node.exits import UnavailableError
from node.net.endpoints import Endpoint, check_endpoint, listen_on
from node.net.swarm import PeerUnreachableError
from node.runtime.nursery import bare_nursery
from node.tor.interface import Tor
from node.tor.onion import BadOnionError, Onion, parse_onion
from node.tor.rotation import OnionKeys, RotatingOnion
from node.tor.socks import DialFailedError

PORT: Final = 4001
"""The virtual port of every node's onion service. It is libp2p's customary port."""
WITHDRAW_S: Final = 2.0
FIRST_DIAL_S: Final = 60.0
"""A node that nobody has dialled for this long after its publication dials itself."""
_HEAD: Final = bytes((0xBD, 0x03))
_NAME_BYTES: Final = 35


def multiaddr(onion: Onion, port: int = PORT) -> bytes:
    """Return the binary multiaddr for a virtual port of an onion service."""
    return _HEAD + base64.b32decode(onion.upper()) + port.to_bytes(2, "big")


def parse_multiaddr(address: bytes) -> tuple[Onion, int] | None:
    """Return the onion address and virtual port of a binary multiaddr, or None for any other kind of address."""
    if len(address) != len(_HEAD) + _NAME_BYTES + 2 or not address.startswith(_HEAD) or not any(address[-2:]):
        return None
    name = base64.b32encode(address[len(_HEAD) : -2]).decode().lower()
    try:
        return parse_onion(name), int.from_bytes(address[-2:], "big")
    except BadOnionError:
        return None


class OnionTransport:
    """A `Transport` (node.net.swarm) over Tor.

    `ours` is our onion service, or its 32-byte seed if it never rotates. `backend` is the local endpoint that tor
    forwards connections to, where port 0 selects a free port. `onion` is our address if its key is held externally
    (ExternalOnion), in which case the seed is ignored.
    """

    def __init__(
        self,
        tor: Tor,
        ours: RotatingOnion | bytes,
        backend: Endpoint,
        *,
        port: int = PORT,
        readers: Sequence[str] = (),
        onion: Onion | None = None,
    ) -> None:
        self._tor = tor
        self._backend = backend
        self._ours = RotatingOnion(tor, OnionKeys(ours)) if isinstance(ours, bytes) else ours
        self._port = port
        self._readers = tuple(readers)
        self._onion = onion
        self._was_dialled = False

    @property
    def is_reachable(self) -> bool:
        """Whether a connection has arrived through tor, and the address is published without an outage."""
        status = self._tor.status()
        onion = self._onion or self._ours.onions[0]
        return self._was_dialled and onion in status.onions and onion not in status.outages

    def handles(self, address: bytes) -> bool:
        """Return whether `address` is a valid onion multiaddr."""
        return parse_multiaddr(address) is not None

    async def dial(self, address: bytes, isolation: bytes) -> trio.abc.Stream:
        """Open a stream on circuits isolated by `isolation`. Raises PeerUnreachableError on failure or timeout."""
        parsed = parse_multiaddr(address)
        if parsed is None:
            raise PeerUnreachableError("not an onion address")
        try:
            return await self._tor.dial(*parsed, isolation.hex())
        except DialFailedError as failed:
            raise PeerUnreachableError(str(failed)) from failed

    async def listen(
        self,
        accept: Callable[[trio.abc.Stream], Awaitable[None]],
        *,
        task_status: "trio.TaskStatus[tuple[bytes, ...]]",
    ) -> None:
        """Accept streams until cancelled, each in its own task. Pass our addresses, newest first, to `task_status`.

        Startup does not wait for publication, which can take minutes, so the node can dial in the meantime.
        """
        listener, endpoint = await _listener(self._backend)
        onions = self._ours.onions if self._onion is None else (self._onion,)

        async def arrive(stream: trio.abc.Stream) -> None:
            self._was_dialled = True
            await accept(stream)

        async with listener, bare_nursery() as nursery:
            try:
                await nursery.start(trio.serve_listeners, arrive, [listener])
                nursery.start_soon(self._ours.run, {self._port: endpoint}, self._readers)
                task_status.started(tuple(multiaddr(onion, self._port) for onion in onions))
                await self._probe_unless_dialled()
                await trio.sleep_forever()
            finally:
                with trio.CancelScope(shield=True), trio.move_on_after(WITHDRAW_S):
                    await (self._ours.withdraw() if self._onion is None else self._tor.withdraw(self._onion))

    async def _probe_unless_dialled(self) -> None:
        """Find out early that nobody can connect. Dialling out would hide that until two such nodes must meet."""
        status = self._tor.status()
        while not status.onions:
            status = await self._tor.changed(status)
        await trio.sleep(FIRST_DIAL_S)
        if not self._was_dialled:
            self._tor.request_probe(self._onion or self._ours.onions[0])


async def _listener(backend: Endpoint) -> tuple[trio.SocketListener, Endpoint]:
    if isinstance(backend, Path):
        check_endpoint(backend)
        if backend.is_socket():
            backend.unlink()  # left over from a crash
        elif backend.exists():
            raise UnavailableError(
                f"{backend} exists and was not created by lucid-node: remove it, or choose another path for the socket"
            )
        return await listen_on(backend, "the data directory"), backend
    host, port = backend
    check_endpoint((host, port or PORT))
    listener = await listen_on(backend, "network.listen")
    return listener, (host, listener.socket.getsockname()[1])
