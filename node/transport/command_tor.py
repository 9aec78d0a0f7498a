"""Tor for a command that must work without the daemon: the daemon's SOCKS port if there is one, else a tor of its own.

The command's tor keeps its state in HOME/tor-commands, so that it need not download the relay list again and keeps its
guards. If another command holds that directory, a temporary one is used.
"""

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import trio

from node.exits import UnavailableError
from node.files.file_lock import file_lock
from node.home.data_directory import Home
from node.home.settings import Config
from node.net.endpoints import BadEndpointError, Endpoint, is_listening
from node.runtime.nursery import bare_nursery
from node.tor.blocking import wait_bootstrapped
from node.tor.dials import OnionDialer
from node.tor.interface import ExternalOnion, ManagedTor, Tor, TorOutdatedError
from node.tor.process import NoTorProcessError, torrc_for
from node.tor.supervisor import open_tor
from node.transport.setup import exit_socks_endpoint, read_extra_torrc, tor_limits, tor_mode


class CommandTor:
    """A tor that is started when it is first needed, and shared by all tasks of one command."""

    def __init__(self, home: Home, config: Config, nursery: trio.Nursery, folder: Path | None = None) -> None:
        self._folder = folder or home.command_tor
        self._home = home
        self._config = config
        self._nursery = nursery
        self._starting = trio.Lock()
        self._tor: Tor | None = None
        self._exit: Endpoint = exit_socks_endpoint(home, config)
        self._failure = ""

    @property
    def started(self) -> Tor | None:
        """The tor, if anything has needed it yet."""
        return self._tor

    async def start(self) -> Tor:
        """Return a tor that can host onion services. It may still be connecting. Raises UnavailableError."""
        async with self._starting:
            if self._tor is None:
                self._tor = await self._nursery.start(self._run)
        assert self._tor is not None
        return self._tor

    async def connected(self, report: Callable[[str], None] = lambda _line: None) -> Tor:
        """Return the tor once it has bootstrapped, passing progress to `report`. Raises UnavailableError."""
        tor = await self.start()
        await wait_bootstrapped(tor, report, lambda: self._failure)
        return tor

    async def exit_socks(self, report: Callable[[str], None] = lambda _line: None) -> Endpoint:
        """Return a SOCKS port that reaches onion services and other hosts. Raises UnavailableError."""
        daemons = exit_socks_endpoint(self._home, self._config)
        if self._config.tor_mode != "managed" or (self._tor is None and await is_listening(daemons)):
            return daemons
        await self.connected(report)
        return self._exit

    async def onion_dialer(self, report: Callable[[str], None]) -> OnionDialer:
        """Return a dialer that uses new circuits for each attempt, on any tor. Raises UnavailableError."""
        limits = tor_limits(self._config, read_extra_torrc(self._home))
        return OnionDialer(await self.exit_socks(report), limits)

    async def _run(self, *, task_status: trio.TaskStatus[Tor]) -> None:
        torrc = read_extra_torrc(self._home)
        mode = tor_mode(self._home, self._config, torrc)
        if isinstance(mode, ExternalOnion):
            raise UnavailableError(
                'with tor.mode = "external", Lucid cannot create onion services: '
                'set tor.mode to "managed" or "system" in config.toml'
            )
        with ExitStack() as stack:
            if isinstance(mode, ManagedTor):
                try:
                    torrc_for(mode)  # fail now, before the command has printed a link or stored anything
                except NoTorProcessError as error:
                    raise UnavailableError(str(error)) from error
                mode = replace(mode, folder=stack.enter_context(_state_directory(self._folder)))
                self._exit = mode.socket("outside")
            try:
                async with open_tor(mode, tor_limits(self._config, torrc)) as tor:
                    task_status.started(tor)
                    await trio.sleep_forever()
            except (TorOutdatedError, BadEndpointError) as error:  # a recording must outlive its tor
                self._failure = str(error)


@asynccontextmanager
async def open_command_tor(home: Home, config: Config, folder: Path | None = None) -> AsyncIterator[CommandTor]:
    """Provide a CommandTor until the context exits. `folder` is for a process that would occupy the shared one."""
    async with bare_nursery() as nursery:
        yield CommandTor(home, config, nursery, folder)
        nursery.cancel_scope.cancel()


@contextmanager
def _state_directory(kept: Path) -> Iterator[Path]:
    """Lock the directory in which commands keep tor's state, or provide a temporary one."""
    with ExitStack() as stack:
        try:
            kept.mkdir(mode=0o700, exist_ok=True)
            stack.enter_context(file_lock(kept, busy=BlockingIOError()))
            folder = kept.absolute()
        except OSError:
            folder = Path(stack.enter_context(TemporaryDirectory(prefix="lucid-")), "tor")
        yield folder
