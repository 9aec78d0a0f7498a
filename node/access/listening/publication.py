"""The listener's tor. It publishes the address, and carries the traffic of upkeep while no daemon runs.

It is separate from the node's tor, so the two addresses share neither their guards nor their outages.
"""

from typing import Final

import trio

from node.access.devices import AccessRecord
from node.alerts.findings import describe_unrecommended
from node.exits import CommandError, UnavailableError
from node.files.failures import TOR_VERSION, FailureStreak, clear_failure, report_failure
from node.home.data_directory import Home
from node.net.http import NoHttp, send_request
from node.runtime.log import EventLog
from node.runtime.nursery import bare_nursery
from node.sharing.links.link import ACCESS_PATH, PORT
from node.sharing.links.sign_in_messages import SIGN_IN_BYTES_MAX
from node.tor.interface import OnionService, Tor
from node.tor.onion import onion_of, reader_key
from node.tor.process import NoTorProcessError
from node.tor.reachability import AddressState, Reachability, reachability_of
from node.tor.socks import DIAL_S, DialFailedError
from node.transport.command_tor import CommandTor, open_command_tor

RETRY_S: Final = 30.0
FAREWELL_S: Final = 5.0
"""How long tor runs on after access is turned off, so that guests learn why their visits end."""


class Publication:
    """Keeps the address of the current record published. It leads to the loopback port `port`."""

    def __init__(self, home: Home, port: int, log: EventLog, nursery: trio.Nursery) -> None:
        self._home = home
        self._port = port
        self._log = log
        self._wanted: OnionService | None = None
        self._changed = trio.Event()
        self.tor: Tor | None = None
        self._startup = Reachability()
        self._failures = FailureStreak(home.path, "access-tor")
        clear_failure(home.path, TOR_VERSION)
        nursery.start_soon(self._run)

    @property
    def is_published(self) -> bool:
        """Whether tor has published the current address."""
        return bool(self.tor and self._wanted and onion_of(self._wanted.seed) in self.tor.status().onions)

    @property
    def reachability(self) -> Reachability:
        """Whether devices can reach the current address."""
        if self._wanted is None:
            return Reachability(AddressState.UNREACHABLE)
        if self.tor is None:
            return self._startup
        return reachability_of(self.tor.status(), onion_of(self._wanted.seed))

    def request_probe(self) -> None:
        """Have tor probe the address soon, because a device has lost its connection."""
        if self.tor and self._wanted:
            self.tor.request_probe(onion_of(self._wanted.seed))

    def follow(self, record: AccessRecord | None) -> None:
        """Publish a record's address in place of any other. Without a record, tor is stopped."""
        wanted = None
        if record is not None:
            readers = (reader_key(record.client_key),) if record.client_key else ()
            wanted = OnionService(record.seed, {PORT: ("127.0.0.1", self._port)}, readers)
        if wanted != self._wanted:
            self._wanted = wanted
            self._changed.set()

    async def probe(self) -> None:
        """Reach the gateway through Tor, as a device does. Raises UnavailableError."""
        if self.tor is None or self._wanted is None or not self.is_published:
            raise UnavailableError(self.reachability.problem or "the address is not published")
        onion = onion_of(self._wanted.seed)
        try:
            with trio.fail_after(DIAL_S):
                async with await self.tor.dial(onion, PORT, "access probe") as stream:
                    await send_request(stream, f"{onion}.onion", ACCESS_PATH, b"", SIGN_IN_BYTES_MAX)
        except (DialFailedError, NoHttp, trio.BrokenResourceError, trio.TooSlowError) as error:
            raise UnavailableError(str(error) or "the gateway does not answer") from error

    async def _run(self) -> None:
        while True:
            while self._wanted is None:
                self._failures.reset()
                await self._wait_for_change()
            self._startup = Reachability(problem="tor: starting")
            try:
                async with open_command_tor(self._home, self._home.config(), self._home.access_tor) as command_tor:
                    await self._serve(command_tor)
            except (CommandError, NoTorProcessError, OSError) as error:
                self._startup = Reachability(AddressState.UNREACHABLE, str(error))
                self._log.warning("access.tor_failed", reason=str(error))
                self._failures.add(f"no device can come in, because tor does not start: {error}")
                await trio.sleep(RETRY_S)
            finally:
                clear_failure(self._home.path, TOR_VERSION)
                self.tor = None

    async def _serve(self, command_tor: CommandTor) -> None:
        """Follow the wanted address until there is none."""
        async with bare_nursery() as nursery:
            nursery.start_soon(self._publish, command_tor)
            while self._wanted is not None:  # noqa: ASYNC110 - `_publish` may still be waiting for tor
                await trio.sleep(FAREWELL_S)
            await trio.sleep(FAREWELL_S)
            nursery.cancel_scope.cancel()

    async def _publish(self, command_tor: CommandTor) -> None:
        tor = await command_tor.start()
        self.tor = await command_tor.connected(lambda _progress: self._note_startup(tor))
        self._failures.reset()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._report_version, tor)
            while True:
                if service := self._wanted:
                    nursery.start_soon(self._announce, tor, service)
                while self._wanted == service:
                    await self._wait_for_change()
                if service:
                    await tor.withdraw(onion_of(service.seed))
                    self._log.info("access.withdrawn")

    async def _report_version(self, tor: Tor) -> None:
        status = tor.status()
        while True:
            if status.is_unrecommended:
                report_failure(self._home.path, TOR_VERSION, describe_unrecommended(status.version))
            else:
                clear_failure(self._home.path, TOR_VERSION)
            status = await tor.changed(status)

    async def _announce(self, tor: Tor, service: OnionService) -> None:
        self._log.info("access.publishing")
        await tor.serve(service)
        if service == self._wanted:
            self._log.info("access.published")

    def _note_startup(self, tor: Tor) -> None:
        if self._wanted:
            self._startup = reachability_of(tor.status(), onion_of(self._wanted.seed))

    async def _wait_for_change(self) -> None:
        await self._changed.wait()
        self._changed = trio.Event()
