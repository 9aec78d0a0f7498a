"""The daemon's side of the web UI: the listening socket, the server process and the onion service.

The daemon owns the socket, so the address survives a restart of the server process and clients wait in the meantime.
The process uses 70 MB, so on a node where nobody has ever signed in it starts only with the first connection.
"""

import errno
import os
import socket
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import trio

from node.control.client import short_socket_path
from node.exits import UnavailableError, reason
from node.files.state_file import DamagedFileError
from node.home.data_directory import Home
from node.home.settings import Config
from node.net.endpoints import Endpoint, format_endpoint, parse_endpoint, plain_path
from node.runtime.log import EventLog
from node.tor.interface import OnionService, Tor
from node.tor.onion import SUFFIX, onion_of
from node.transport.setup import ONION_SEED, onion_seed
from node.upkeep.supervisor import TaskSupervisor
from node.web.accounts import Accounts
from pipeline.child import Child, child
from pipeline.programs import python_command

BACKLOG: Final = 64
ONION_PORT: Final = 80
PORTS: Final = 65_536
NEXT: Final = 20
"""The number of consecutive ports tried before a random one, so that the same port is chosen after a restart."""


class WebProcess:
    """Runs one node's web UI according to its settings."""

    def __init__(self, home: Home, config: Config, tor: Tor | None, log: EventLog, parts: TaskSupervisor) -> None:
        self._home = home
        self._tor = tor
        self._log = log
        self._parts = parts
        self._endpoint = parse_endpoint(config.web_listen)
        self._reader = config.web_reader
        self.address: str | None = None
        """The URL or unix:PATH, once the socket is listening."""
        self.onion: str | None = None
        """The onion address, once it is published."""
        self.worker: Child | None = None
        """The current or most recent server process."""

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Serve until cancelled. Raises UnavailableError if the socket cannot be opened."""
        with self._listen() as listener:
            address = format_endpoint(self._endpoint)
            self.address = address if isinstance(self._endpoint, Path) else f"http://{address}/"
            self._log.info("web.up", address=self.address)
            task_status.started()

            async def live() -> None:
                if not Accounts(self._home.web).was_used:
                    await trio.lowlevel.wait_readable(listener)
                words = [str(self._home.path), str(listener.fileno()), *(["onion"] if self._reader else [])]
                command = python_command("node.web", *words)
                async with child(command, pass_fds=(listener.fileno(),), stderr=sys.stderr.fileno()) as running:
                    self.worker = running
                    status = await running.wait()
                raise UnavailableError(f"the web UI process exited with status {status}")

            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._parts.supervise, "web", live)
                if self._tor is not None and self._reader:
                    nursery.start_soon(self._parts.supervise, "web onion", partial(self._publish, self._tor))

    def _listen(self) -> socket.socket:
        """Open the listening socket, on the next free port if the configured one is in use. Raises UnavailableError."""
        wanted = self._endpoint
        endpoints = [self._endpoint]
        if not isinstance(wanted, Path):
            endpoints += [(wanted[0], port) for port in (*range(wanted[1] + 1, min(wanted[1] + NEXT, PORTS)), 0)]
        while True:
            current = endpoints.pop(0)
            try:
                listener = _open_listener(current)
            except OSError as error:
                if endpoints and error.errno == errno.EADDRINUSE:
                    continue
                raise UnavailableError(
                    f"the web UI cannot listen on {format_endpoint(current)} ({reason(error)}): "
                    "set web.listen to another address"
                ) from error
            if current != wanted:
                self._endpoint = listener.getsockname()
                remedy = "run `lucid-node status` to see the web UI's address, or set web.listen to another port"
                self._log.warning(
                    "web.elsewhere", taken=format_endpoint(wanted), address=format_endpoint(self._endpoint), mend=remedy
                )
            return listener

    async def _publish(self, tor: Tor) -> None:
        """Publish the web UI as its own onion service, with client authorisation."""
        seed = await trio.to_thread.run_sync(onion_seed, self._home.web_onion)
        endpoint = plain_path(self._endpoint) if isinstance(self._endpoint, Path) else self._endpoint
        service = OnionService(seed, {ONION_PORT: endpoint}, (self._reader,))
        self.onion = f"{await tor.serve(service)}{SUFFIX}"
        self._log.info("web.published", onion=self.onion)


def _open_listener(endpoint: Endpoint) -> socket.socket:
    """Open a listening socket. A Unix socket is accessible only to this user. Raises OSError."""
    listener = socket.socket(socket.AF_UNIX if isinstance(endpoint, Path) else socket.AF_INET)
    try:
        if isinstance(endpoint, Path):
            if endpoint.is_socket():
                endpoint.unlink()
            with short_socket_path(endpoint) as name:
                listener.bind(name)
            os.chmod(endpoint, 0o600)
        else:
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            listener.bind(endpoint)
        listener.listen(BACKLOG)
    except OSError:
        listener.close()
        raise
    return listener


def web_urls(home: Home, address: str) -> list[str]:
    """Return the web UI's URLs: the local one, then that of its onion service if it has one."""
    urls = ["http://localhost/" if address.startswith("unix:") else address]
    with suppress(DamagedFileError):  # `doctor` names the file, and the local address does not need it
        if home.config().web_reader and (seed := ONION_SEED.read(home.web_onion)) is not None:
            urls.append(f"http://{onion_of(seed)}{SUFFIX}/")
    return urls
