"""Supervision of tor: connect, wait for bootstrap, publish our onion services, and start over if tor is lost.

A session is one control connection. Our onion services are tied to it, so they disappear when we exit, and each new
session republishes them. tor's own status is not enough. A frozen tor keeps its connections open, so it must answer a
heartbeat. A service can be unreachable while tor considers it published, so we dial our own periodically.

tor's circuit status is ignored. It builds no circuit until there is a dial, so waiting for one would never end.
"""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from typing import Final

import trio

from consensus.backoff import RetryDelays, doubled
from node.net.endpoints import Endpoint, format_endpoint
from node.runtime.nursery import bare_nursery
from node.tor.control import (
    TorClosedError,
    TorCommandError,
    TorControl,
    TorUnreachableError,
    TorUnresponsiveError,
    open_control,
)
from node.tor.descriptors import DescriptorSearch
from node.tor.dials import OnionDialer
from node.tor.entrances import Entrances
from node.tor.external import ExternalTor
from node.tor.heartbeat import CLOCK, NETWORK, RELAYS, SILENCE, Heartbeat
from node.tor.interface import (
    UNREACHABLE_ADVICE,
    ExternalOnion,
    LatestStatus,
    ManagedTor,
    OnionService,
    SystemTor,
    Tor,
    TorLimits,
    TorState,
    TorStatus,
    ensure_version,
    is_private,
)
from node.tor.onion import Onion, onion_of
from node.tor.process import NoTorProcessError, TorProcess
from node.tor.serving import HostedOnions, OnionUnreachableError
from node.tor.wire import ControlProtocolError, TorEvent

_PATIENCE_MOST: Final = 4
NOT_STARTED: Final[TorStatus] = TorStatus(TorState.DOWN, "tor has not been started yet")
LOST: Final = (
    TorUnreachableError,
    TorClosedError,
    TorUnresponsiveError,
    TorCommandError,
    ControlProtocolError,
    NoTorProcessError,
    OnionUnreachableError,
)
"""Errors that end a session and that a new session may resolve."""


class SupervisedTor:
    """A `Tor` implementation that uses tor's control port, created by `open_tor`."""

    def __init__(
        self,
        mode: ManagedTor | SystemTor,
        limits: TorLimits,
        process: TorProcess | None,
        entrances: Entrances | None = None,
    ) -> None:
        self._limits = limits
        self._process = process
        self._private = is_private(mode.network) if isinstance(mode, ManagedTor) else mode.private
        if isinstance(mode, SystemTor):
            self._control_at: Endpoint = mode.control
            socks: Endpoint = mode.socks
        else:
            assert process is not None
            self._control_at = process.control
            socks = process.socks
        self._descriptors = DescriptorSearch(limits.dialled_most)
        self._dials = OnionDialer(socks, limits, partial(self._find, limits.fetch_s))
        self._ours = HostedOnions(
            limits, self._dials.dial_once, partial(self._find, limits.dial_s), self._set_problem, entrances
        )
        self._secrets: dict[Onion, bytes] = {}
        self._heart = Heartbeat(limits, self._set_problem)
        self._woken = trio.Event()
        """Set after a suspend to trigger an immediate heartbeat."""
        self._cut_off = False
        self._reset_at = 0.0
        """When tor was last made to close its connections, on the trio clock."""
        self._patience = 1
        """The factor on the timeouts for reaching a relay. It doubles each time that they were not enough."""
        self._session: tuple[TorControl, trio.Nursery] | None = None
        self._wrong: dict[str, str] = {}
        self._status = LatestStatus(NOT_STARTED)
        self._version = ""
        self._is_unrecommended = False
        self._ended = ""
        """The last output of the previous process, shown until the new one responds."""
        self._phase = ""
        self._is_unreachable = False
        self._progress = -1
        """Bootstrap progress in percent, or -1 before tor is queried. UP also requires our services to be published."""

    # --- The Tor interface

    async def dial(self, onion: Onion, port: int, isolation: str) -> trio.abc.Stream:
        """Open a stream to an onion service on circuits isolated by `isolation`. Raises DialFailedError."""
        return await self._dials.dial(onion, port, isolation)

    async def serve(self, service: OnionService) -> Onion:
        """Publish an onion service and return its address. It stays published across tor restarts until withdrawn."""
        onion = onion_of(service.seed)
        await self.withdraw(onion)
        served = self._ours.add(service)
        if self._session is not None:
            control, nursery = self._session
            nursery.start_soon(self._ours.keep_published, control, served)
        self._update_status()
        await served.published.wait()
        return onion

    async def withdraw(self, onion: Onion) -> None:
        """Stop accepting connections on an onion service, if we host it."""
        if self._ours.remove(onion) and self._session is not None:
            # The service is not published yet, or tor has exited. Either way there is nothing to remove.
            with suppress(TorCommandError, TorClosedError, TorUnresponsiveError):
                await self._session[0].del_onion(onion)

    async def close_circuits(self, onion: Onion) -> None:
        """Close the clients' circuits to a temporary service of ours, so that their next dial builds a new one."""
        if self._session is not None and self._ours.is_temporary(onion):
            with suppress(*LOST):
                await self._session[0].close_rendezvous(onion)

    def request_probe(self, onion: Onion) -> None:
        """Have one of our services probed soon, at most once in `reprobe_s`."""
        self._ours.request_probe(onion)

    async def add_reader(self, onion: Onion, secret: bytes) -> None:
        """Set the 32-byte client authorisation secret for an onion service, replacing any previous one."""
        if len(secret) != 32:
            raise ValueError("a client authorisation secret must be 32 bytes")
        self._secrets[onion] = secret
        if self._session is not None:
            with suppress(*LOST):  # the next session adds it again
                await self._session[0].add_reader(onion, secret)

    def status(self) -> TorStatus:
        """Return tor's current status."""
        return self._status.now

    async def changed(self, since: TorStatus) -> TorStatus:
        """Wait until tor's status differs from `since`, and return it."""
        return await self._status.wait_for_change(since)

    async def _find(self, deadline_s: float, onion: Onion) -> bool | None:
        """Refresh a service's descriptor. Return whether an HSDir has it, or None if that is unknown."""
        if self._session is not None:
            with suppress(*LOST):
                return await self._descriptors.fetch(self._session[0], onion, deadline_s)
        return None

    # --- Sessions

    async def supervise(self) -> None:
        """Keep a control connection to tor until cancelled. Raises TorOutdatedError, which reconnecting cannot fix."""
        delays = RetryDelays(self._limits.retry_first_s, self._limits.retry_last_s)
        while True:
            self._progress = -1
            try:
                await self._run_session()
            except LOST as error:
                if isinstance(error, OnionUnreachableError) and self._process is not None:
                    self._process.kill()
                if isinstance(error, TorUnreachableError) and self._process is not None and self._process.pid:
                    # tor has only just started. Retry until it has created its socket.
                    why = str(error) if self._process.control.exists() else "tor is starting"
                    self._set_state(TorState.CONNECTING, self._ended or why)
                else:
                    self._set_state(TorState.DOWN, str(error))
            self._wrong.clear()
            await trio.sleep(delays.next(restart=self._progress == 100))

    async def _run_session(self) -> None:
        if self._process is not None and (exit_reason := await self._process.ensure_running()):
            self._ended = f"tor exited and was restarted; its last output was: {exit_reason}"
        waiting = f"waiting for a response from tor's control port {format_endpoint(self._control_at)}"
        self._set_state(TorState.CONNECTING, self._ended or waiting)
        async with open_control(self._control_at, answer_s=3 * self._limits.answer_s) as control:
            self._ended = ""
            version = await control.version()
            ensure_version(version, private=self._private, allow_outdated=self._limits.allow_outdated)
            self._version = version
            if self._process is not None:
                await control.command("SETCONF DisableNetwork=0")  # the previous session may have left it disabled
            async with control.events("STATUS_CLIENT", "STATUS_GENERAL", "NETWORK_LIVENESS") as events:
                await self._work(control, events)

    async def _work(self, control: TorControl, events: trio.MemoryReceiveChannel[TorEvent]) -> None:
        async with bare_nursery() as nursery:
            nursery.start_soon(self._beat, control)
            nursery.start_soon(self._heart.count, control)
            nursery.start_soon(self._advise_when_stalled)
            await self._bootstrap(control, events)
            await self._check_recommendation(control)
            for onion, secret in list(self._secrets.items()):
                await control.add_reader(onion, secret)
            self._session = control, nursery
            try:
                self._ours.publish_all(control, nursery)
                self._update_status()
                async for event in events:
                    self._note(event)
                    if event.words[1:2] in (["CONSENSUS_ARRIVED"], ["DANGEROUS_VERSION"]):
                        await self._check_recommendation(control)
                raise TorClosedError(await control.wait_closed())
            finally:
                self._session = None
                self._ours.mark_unpublished()

    async def _bootstrap(self, control: TorControl, events: trio.MemoryReceiveChannel[TorEvent]) -> None:
        if self._record_phase(await control.bootstrap()):
            return
        async for event in events:
            if event.name == "STATUS_CLIENT" and event.words[1:2] == ["BOOTSTRAP"]:
                if self._record_phase(event.pairs):
                    return
            else:
                self._note(event)
        raise TorClosedError(await control.wait_closed())

    async def _check_recommendation(self, control: TorControl) -> None:
        """Ask whether the consensus recommends tor's version. tor's own event may have come before we connected."""
        with suppress(TorCommandError, ControlProtocolError, TorUnresponsiveError):  # it is only a warning
            self._is_unrecommended = await control.info("status/version/current") in {"obsolete", "unrecommended"}
            self._update_status()

    async def _advise_when_stalled(self) -> None:
        """Add advice to the status whenever bootstrapping stands still. Without a route, tor gives no warning."""
        progress, since = self._progress, trio.current_time()
        while self._progress < 100:
            await trio.sleep(self._limits.stalled_s / 10)
            if self._progress != progress:
                progress, since = self._progress, trio.current_time()
            elif trio.current_time() - since >= self._limits.stalled_s and not self._is_unreachable:
                self._is_unreachable = True
                self._phase += f": cannot reach the Tor network; {UNREACHABLE_ADVICE}"
                self._update_status()

    def _record_phase(self, phase: dict[str, str]) -> bool:
        """Record a bootstrap phase in the status and return whether bootstrapping is complete."""
        self._progress = int(phase.get("PROGRESS", "0"))
        self._phase = f"{phase.get('SUMMARY', 'connecting to the network')} ({phase.get('TAG', 'starting')})"
        if warning := phase.get("WARNING"):
            self._phase += f": {warning}; {UNREACHABLE_ADVICE}"
        self._is_unreachable = bool(warning)
        self._update_status()
        return self._progress == 100

    def _note(self, event: TorEvent) -> None:
        """Update the status from tor's network and clock events."""
        match event.name, event.words:
            case "NETWORK_LIVENESS", [liveness]:
                self._set_problem(NETWORK, "" if liveness == "UP" else "tor reports that the network is down")
            case "STATUS_GENERAL", [_, "CLOCK_SKEW", *_]:
                with suppress(KeyError, ValueError):  # the event may omit the amount
                    self._heart.record_skew(int(event.pairs["SKEW"]))
            case "STATUS_GENERAL", [_, "CLOCK_JUMPED", *_]:  # the machine was suspended
                self._woken.set()
                self._ours.probe_now()
            case _:
                pass

    async def _beat(self, control: TorControl) -> None:
        """Send heartbeats. An unresponsive managed tor is killed, and a system tor is left to recover."""
        silences = 0
        while True:
            if await self._heart.check_responsive(control):
                silences = 0
                if self._ours.published and (self._cut_off or self._heart.quiet or self._woken.is_set()):
                    await self._check_relays(control)
                self._woken = trio.Event()
                with trio.move_on_after(self._limits.heartbeat_s):
                    await self._woken.wait()
                continue
            silences += 1
            if self._process is not None and silences >= self._limits.silences:
                self._process.kill()
                raise TorUnresponsiveError("tor was frozen and has been killed: restarting it")

    async def _check_relays(self, control: TorControl) -> None:
        """Probe the relays and reconnect if none responds, as after a network change, a suspend or an outage."""
        try:
            is_heard = await self._heart.probe_relays(control, self._limits.relay_s * self._patience)
            is_connecting = not is_heard and await self._heart.is_connecting(control)
        except TorUnresponsiveError:
            return  # the next heartbeat reports it
        cut_off = self._cut_off
        self._cut_off = not is_heard
        if not self._cut_off:
            self._patience = 1
            self._set_problem(RELAYS, "")
            if cut_off:  # the introduction points may not have survived, but tor gets time to replace them
                self._ours.probe_now(self._limits.reprobe_s)
            if cut_off and self._process is None:
                self._ours.republish()  # tor has reconnected but still relies on its old introduction points
            return
        self._set_problem(
            RELAYS, "no relay responds to tor, so this node is unreachable: check this machine's network connection"
        )
        if self._process is None:
            return
        if cut_off and is_connecting:  # these connections date from after the last reset, and may merely be slow
            if trio.current_time() - self._reset_at < self._limits.reconnect_s * self._patience:
                return
            self._patience = doubled(self._patience, _PATIENCE_MOST)
        self._reset_at = trio.current_time()
        await control.command("SETCONF DisableNetwork=1")
        await control.command("SETCONF DisableNetwork=0")

    # --- Status

    def _set_problem(self, what: str, why: str) -> None:
        """Record a problem under the subject `what`, or clear it if `why` is empty."""
        if why:
            self._wrong[what] = why
        else:
            self._wrong.pop(what, None)
        self._update_status()

    def _update_status(self) -> None:
        """Recompute the status from bootstrap progress, publications and current problems."""
        if self._progress < 0:
            return
        if self._wrong:
            state = TorState.DEGRADED
            why = "; ".join(self._wrong.values())
        elif self._session is None:
            state = TorState.BOOTSTRAPPING
            why = self._phase
        elif self._ours.has_unpublished:
            state = TorState.PUBLISHING
            why = ""
        else:
            state = TorState.UP
            why = ""
        is_unreachable = state is TorState.BOOTSTRAPPING and self._is_unreachable
        common = next(filter(None, map(self._wrong.get, (SILENCE, RELAYS, NETWORK))), "")
        self._status.set(
            TorStatus(
                state,
                why,
                self._progress,
                self._version,
                self._ours.published,
                is_unreachable,
                outages=self._ours.outages(common),
                clock_warning=self._wrong.get(CLOCK, ""),
                is_unrecommended=self._is_unrecommended,
            )
        )

    def _set_state(self, state: TorState, reason: str) -> None:
        self._status.set(TorStatus(state, reason, version=self._version))


@asynccontextmanager
async def open_tor(mode: ManagedTor | SystemTor | ExternalOnion, limits: TorLimits | None = None) -> AsyncIterator[Tor]:
    """Supervise a tor for the duration of the context. It may not be up yet when the context is entered.

    May raise TorOutdatedError at any time, without an exception group.
    """
    limits = limits or TorLimits()
    async with AsyncExitStack() as until, bare_nursery() as nursery:
        tor: SupervisedTor | ExternalTor
        if isinstance(mode, ExternalOnion):
            tor = ExternalTor(mode, limits, Entrances(nursery))
        elif isinstance(mode, SystemTor):
            tor = SupervisedTor(mode, limits, None, Entrances(nursery))
        else:
            tor = SupervisedTor(mode, limits, TorProcess(mode, until))
        nursery.start_soon(tor.supervise)
        try:
            yield tor
        finally:
            nursery.cancel_scope.cancel()
