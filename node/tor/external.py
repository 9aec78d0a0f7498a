"""A tor without a control port: an onion service configured in a torrc, and a SOCKS port for dialling.

This is for operators who run tor manually, or in a container that exposes no control port. That tor cannot be queried
(not even for its version) or configured, so the service is checked by dialling it. The dial may use a cached
descriptor, so it does not prove that new clients can find the service.
"""

from dataclasses import replace

import trio

from consensus.backoff import doubled
from consensus.errors import LucidError
from node.net.endpoints import connect, format_endpoint
from node.tor.dials import OnionDialer
from node.tor.entrances import Entrances
from node.tor.interface import ExternalOnion, LatestStatus, OnionService, TorLimits, TorState, TorStatus
from node.tor.onion import Onion
from node.tor.socks import BACKEND_REFUSED, DialFailedError


class NoControlPortError(LucidError):
    """The operation requires tor's control port. The message explains what to configure in the torrc instead."""


class ExternalTor:
    """A `Tor` implementation without a control connection, created by `supervisor.open_tor`."""

    def __init__(self, mode: ExternalOnion, limits: TorLimits, entrances: Entrances) -> None:
        self._mode = mode
        self._entrances = entrances
        self._limits = limits
        self._dials = OnionDialer(mode.socks, limits)
        self._status = LatestStatus(TorStatus(TorState.CONNECTING))
        self._served = False
        self._reached = trio.Event()
        self._doubt = trio.Event()
        """Set to probe the onion service immediately."""

    async def dial(self, onion: Onion, port: int, isolation: str) -> trio.abc.Stream:
        """Open a stream to an onion service through the configured SOCKS port. Raises DialFailedError."""
        return await self._dials.dial(onion, port, isolation)

    async def serve(self, service: OnionService) -> Onion:
        """Return the onion address configured in the torrc, ignoring the service's key seed.

        Raises NoControlPortError if the ports differ from the configuration or client authorisation is requested.
        """
        mode = self._mode
        if dict(service.ports) != {mode.port: mode.backend}:
            raise NoControlPortError(
                f"this onion service only forwards port {mode.port} to {format_endpoint(mode.backend)}: listen there, "
                "or change both HiddenServicePort in the torrc and this node's settings"
            )
        if service.readers:
            raise NoControlPortError(
                "cannot set client authorisation without a control port: "
                "use the authorized_clients directory in the onion service's HiddenServiceDir"
            )
        await self._entrances.route(service)  # the torrc may name the service's entrance
        self._served = True
        self._doubt.set()
        await self._reached.wait()
        return mode.onion

    async def withdraw(self, onion: Onion) -> None:
        """Stop using the onion service. tor itself keeps forwarding to the local endpoint."""
        await trio.lowlevel.checkpoint()
        if onion == self._mode.onion and self._served:
            self._served = False
            self._status.set(replace(self._status.now, onions=()))

    async def close_circuits(self, onion: Onion) -> None:
        """Do nothing, because that takes a control connection."""

    def request_probe(self, onion: Onion) -> None:
        """Do nothing, because this tor hosts neither links nor unattended access."""

    async def add_reader(self, onion: Onion, secret: bytes) -> None:
        """Raise NoControlPortError: the secret must be placed in that tor's ClientOnionAuthDir."""
        if len(secret) != 32:
            raise ValueError("a client authorisation secret must be 32 bytes")
        await trio.lowlevel.checkpoint()
        raise NoControlPortError(
            f"cannot add a client key without a control port: put the key for {onion[:8]}….onion in tor's "
            "ClientOnionAuthDir and reload tor"
        )

    def status(self) -> TorStatus:
        """Return tor's current status. Its version is unknown without a control port."""
        return self._status.now

    async def changed(self, since: TorStatus) -> TorStatus:
        """Wait until tor's status differs from `since`, and return it."""
        return await self._status.wait_for_change(since)

    async def supervise(self) -> None:
        """Probe the onion service periodically until cancelled."""
        limits = self._limits
        failed = 0
        while True:
            self._doubt = trio.Event()
            failed = 0 if await self._probe() else failed + 1
            pause = doubled(limits.retry_first_s, limits.reprobe_s, failed) if failed else limits.probe_s
            with trio.move_on_after(pause):
                await self._doubt.wait()

    async def _probe(self) -> bool:
        """Dial our onion service, update the status, and return whether it is healthy."""
        mode = self._mode
        try:
            await trio.aclose_forcefully(await connect(mode.socks, self._limits.answer_s))
        except OSError as error:
            return self._set_state(
                TorState.DOWN, f"cannot connect to tor's SOCKS port {format_endpoint(mode.socks)} ({error.strerror})"
            )
        try:
            await trio.aclose_forcefully(await self._dials.dial_once(mode.onion, mode.port, "probe"))
        except DialFailedError as failed:
            if failed.code != BACKEND_REFUSED:
                state = TorState.DEGRADED if self._reached.is_set() else TorState.PUBLISHING
                return self._set_state(state, f"this node's onion service could not be reached: {failed}")
            self._reached.set()
            if self._served:
                target = format_endpoint(mode.backend)
                refused = f"nothing is listening at {target}, the target of this node's onion service"
                return self._set_state(TorState.DEGRADED, self._entrances.explain_refusal(mode.backend) or refused)
        self._reached.set()
        return self._set_state(TorState.UP, "")

    def _set_state(self, state: TorState, why: str) -> bool:
        reached = state in {TorState.UP, TorState.DEGRADED}
        onions = (self._mode.onion,) if self._served and reached else ()
        self._status.set(TorStatus(state, why, progress=100 if reached else 0, onions=onions))
        return state is TorState.UP
