"""The transport for tests and devnets: TCP on 127.0.0.1 only.

Addresses are 8-byte multiaddrs, /ip4/127.0.0.1/tcp/‹port›. Source: multiformats/multiaddr, protocols.csv.
"""

from collections.abc import Awaitable, Callable
from typing import Final

import trio

from node.net.endpoints import listen_on
from node.net.swarm import PeerUnreachableError

HOST: Final = "127.0.0.1"
_HEAD: Final = bytes((4, 127, 0, 0, 1, 6))
DIAL_S: Final = 10.0


def address(port: int) -> bytes:
    """Return the binary multiaddr of a local port."""
    return _HEAD + port.to_bytes(2, "big")


class Loopback:
    """A `Transport` (node.net.swarm) on loopback. Port 0 selects a free port."""

    def __init__(self, port: int = 0) -> None:
        self._port = port

    def handles(self, address: bytes) -> bool:
        """Return whether `address` is a port on 127.0.0.1."""
        return len(address) == len(_HEAD) + 2 and address.startswith(_HEAD) and any(address[-2:])

    async def dial(self, address: bytes, isolation: bytes) -> trio.abc.Stream:
        """Connect to a local port, ignoring `isolation`. Raises PeerUnreachableError."""
        del isolation
        if not self.handles(address):
            raise PeerUnreachableError("not an address on 127.0.0.1")
        socket = trio.socket.socket()
        try:
            with trio.fail_after(DIAL_S):
                await socket.connect((HOST, int.from_bytes(address[-2:], "big")))
        except (OSError, trio.TooSlowError) as error:
            socket.close()
            if isinstance(error, ConnectionRefusedError):
                raise PeerUnreachableError("connection refused: nothing is listening at its address") from error
            raise PeerUnreachableError(f"connection failed: {str(error) or 'it timed out'}") from error
        except BaseException:
            socket.close()
            raise
        return trio.SocketStream(socket)

    async def listen(
        self,
        accept: Callable[[trio.abc.Stream], Awaitable[None]],
        *,
        task_status: "trio.TaskStatus[tuple[bytes, ...]]",
    ) -> None:
        """Accept streams until cancelled, each in its own task. Pass our address to `task_status`."""
        listener = await listen_on((HOST, self._port), "network.listen")
        async with trio.open_nursery() as nursery:
            await nursery.start(trio.serve_listeners, accept, [listener])
            task_status.started((address(listener.socket.getsockname()[1]),))
