"""Entrances through which a tor of another account reaches our Unix sockets, which only our own account may open.

    tor ──→ entrance ──→ our socket

The service has a directory that only tor's group can enter (node/appliance/tor_account), and an entrance is a socket in
it. Elsewhere no such directory can be made without root, so an entrance is a loopback port that admits only tor's user.
"""

import os
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import count
from pathlib import Path
from typing import Final

import trio

from node.exits import UnavailableError
from node.home.data_directory import TOR_ENTRANCES_VARIABLE, tor_entrances
from node.net.endpoints import Endpoint, acknowledge_now, connect, is_listening, listen_on
from node.net.local_peers import has_sockets, peer_user
from node.tor.control import TorCommandError, TorControl
from node.tor.interface import OnionService
from node.tor.wire import ControlProtocolError

_BROKEN: Final = (OSError, trio.BrokenResourceError, trio.ClosedResourceError)


class Entrances:
    """The entrances for one tor that we do not run. They stay open as long as `nursery`."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery
        self._folder = tor_entrances()
        self._open: dict[Path, Endpoint] = {}
        self._failures: dict[Endpoint, str] = {}
        self._lock = trio.Lock()
        self._tor_user: int | None = None

    async def route(self, service: OnionService, control: TorControl | None = None) -> OnionService:
        """Return a service with the endpoints that tor can open. Without `control`, tor's account is unknown."""
        ports = dict(service.ports)
        for port, target in service.ports.items():
            if isinstance(target, Path) and (self._folder or await self._needs_loopback(control)):
                try:
                    ports[port] = await self._entrance(port, target)
                except (OSError, UnavailableError) as error:
                    # A unit of an earlier release allows neither kind, and its owner may have opened the socket to tor.
                    self._failures[target] = str(error)
        return replace(service, ports=ports)

    def explain_refusal(self, target: Endpoint) -> str:
        """Return why tor may be unable to connect to a target that has no entrance, or an empty string."""
        if target in self._open or target not in self._failures:
            return ""
        return f"tor has no way into this node: {self._failures[target]}; run `lucid-node doctor`"

    async def is_dead_end(self, target: Endpoint) -> bool:
        """Return whether nothing listens behind an entrance, which a dial through tor cannot show."""
        return target in self._open and not await is_listening(target)

    async def _needs_loopback(self, control: TorControl | None) -> bool:
        """Return whether tor has another account, and shares our loopback. In another container it needs the socket."""
        if control is not None:
            with suppress(TorCommandError, ControlProtocolError, ValueError):  # a filter may hide this key
                self._tor_user = int(await control.info("process/uid"))
        if self._tor_user is None or self._tor_user in {0, os.getuid()}:
            return False
        return await trio.to_thread.run_sync(has_sockets, self._tor_user)

    async def _entrance(self, port: int, target: Path) -> Endpoint:
        async with self._lock:
            if target not in self._open:
                listener, entrance = await (self._listen_in_folder(port) if self._folder else _listen_on_loopback())
                self._nursery.start_soon(trio.serve_listeners, partial(self._admit, target), [listener])
                self._open[target] = entrance
        return self._open[target]

    async def _listen_in_folder(self, port: int) -> tuple[trio.SocketListener, Endpoint]:
        """Listen at PORT.socket, a name that the torrc of an external onion service can rely on."""
        path, numbers = Path(self._folder, f"{port}.socket"), count(2)
        while path in self._open.values() or await is_listening(path):
            path = path.with_stem(f"{port}-{next(numbers)}")
        if path.is_socket():
            path.unlink()  # left over from the last run
        listener = await listen_on(path, TOR_ENTRANCES_VARIABLE)
        path.chmod(0o660)  # it has inherited tor's group
        return listener, path

    async def _admit(self, target: Path, outer: trio.SocketStream) -> None:
        with suppress(*_BROKEN):
            if self._folder or await trio.to_thread.run_sync(peer_user, outer) == self._tor_user:
                async with await connect(target) as inner, trio.open_nursery() as nursery:
                    nursery.start_soon(_copy, outer, inner, nursery.cancel_scope)
                    nursery.start_soon(_copy, inner, outer, nursery.cancel_scope)


async def _listen_on_loopback() -> tuple[trio.SocketListener, Endpoint]:
    listener = await listen_on(("127.0.0.1", 0), "tor.mode")
    return listener, listener.socket.getsockname()


async def _copy(source: trio.SocketStream, sink: trio.SocketStream, connection: trio.CancelScope) -> None:
    """Copy one direction. Its end closes both, because a Tor stream cannot be half open."""
    with suppress(*_BROKEN):
        async for data in source:
            acknowledge_now(source)
            await sink.send_all(data)
    connection.cancel()
