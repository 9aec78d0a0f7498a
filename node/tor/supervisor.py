"""Keeps tor going: connects, waits for the network, publishes our onions, and does all of it again when tor is lost.

One session is one control connection. Our onions are tied to it, so that they are gone when we are, and a new session
publishes them again. tor's word is not enough: a frozen tor holds its connections open, so it has to answer a heartbeat,
and an onion can be unreachable while tor believes it published, so we dial our own from time to time.

tor's belief in its circuits decides nothing here: it builds none until somebody dials, and who waits for it waits for ever.
"""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from typing import Final

import trio

from node.net.endpoints import Endpoint, spelled
from node.net.nursery import bare_nursery
from node.tor.control import (
    TorClosedError,
    TorCommandError,
    TorControl,
    TorUnreachableError,
    TorUnresponsiveError,
    open_control,
)
from node.tor.descriptors import DescriptorSearch
from node.tor.dials import OnionDials
from node.tor.external import ExternalTor
from node.tor.heartbeat import NETWORK, RELAYS, Heartbeat
from node.tor.interface import (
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
from node.tor.serving import OnionUnreachableError, OurOnions
from node.tor.wire import ControlProtocolError, TorEvent

LOST: Final = (
    TorUnreachableError,
    TorClosedError,
    TorUnresponsiveError,
    TorCommandError,
    ControlProtocolError,
    NoTorProcessError,
    OnionUnreachableError,
)
"""What ends a session, and is mended by another one."""


class SupervisedTor:
    """A Tor (node.tor.interface) that is a process and its control port; made by `open_tor`."""

    def __init__(self, mode: ManagedTor | SystemTor, limits: TorLimits, process: TorProcess | None) -> None:
        self._limits = limits
        self._process = process
        self._private = is_private(mode.network) if isinstance(mode, ManagedTor) else mode.private
        if isinstance(mode, SystemTor):
            self._control_at: Endpoint = mode.control
            socks: Endpoint = mode.socks
        else:
            assert process is not None
            self._control_at, socks = process.control, process.socks
        self._descriptors = DescriptorSearch(limits.dialled_most)
        self._dials = OnionDials(socks, limits, partial(self._find, limits.fetch_s))
        self._ours = OurOnions(limits, self._dials.dial_once, partial(self._find, limits.dial_s), self._judge)
        self._secrets: dict[Onion, bytes] = {}
        self._heart = Heartbeat(limits, self._judge)
        self._woken = trio.Event()
        """Set when the machine has slept, to have tor asked at once."""
        self._cut_off = False
        self._session: tuple[TorControl, trio.Nursery] | None = None
        self._wrong: dict[str, str] = {}
        self._status = LatestStatus(TorStatus(TorState.DOWN, "tor was not started yet"))
        self._version = ""
        self._ended = ""
        """What the process before this one said last, until this one answers."""
        self._phase = ""
        self._progress = -1
        """Percent of the way into the network; -1 before tor is asked, and it is not UP before our own onions are."""

    # --- what a Tor does

    async def dial(self, onion: Onion, port: int, isolation: str) -> trio.abc.Stream:
        """See node.tor.interface."""
        return await self._dials.dial(onion, port, isolation)

    async def serve(self, service: OnionService) -> Onion:
        """See node.tor.interface."""
        onion = onion_of(service.seed)
        await self.withdraw(onion)
        served = self._ours.add(service)
        if self._session is not None:
            control, nursery = self._session
            nursery.start_soon(self._ours.keep, control, served)
        self._tell()
        await served.published.wait()
        return onion

    async def withdraw(self, onion: Onion) -> None:
        """See node.tor.interface."""
        if self._ours.remove(onion) and self._session is not None:
            # Not published yet, or tor has ended: either way it is not served.
            with suppress(TorCommandError, TorClosedError, TorUnresponsiveError):
                await self._session[0].del_onion(onion)

    async def add_reader(self, onion: Onion, secret: bytes) -> None:
        """See node.tor.interface."""
        if len(secret) != 32:
            raise ValueError("a reader's secret is 32 bytes")
        self._secrets[onion] = secret
        if self._session is not None:
            with suppress(*LOST):  # the next session adds it again
                await self._session[0].add_reader(onion, secret)

    def status(self) -> TorStatus:
        """See node.tor.interface."""
        return self._status.now

    async def changed(self, since: TorStatus) -> TorStatus:
        """See node.tor.interface."""
        return await self._status.other_than(since)

    async def _find(self, deadline_s: float, onion: Onion) -> bool | None:
        """Renews what tor knows of an onion; whether a directory has a descriptor of it, None: not known."""
        if self._session is not None:
            with suppress(*LOST):
                return await self._descriptors.fetch(self._session[0], onion, deadline_s)
        return None

    # --- sessions

    async def supervise(self) -> None:
        """Runs until cancelled; raises TorOutdated, which no new session mends."""
        pause = self._limits.retry_first_s
        while True:
            self._progress = -1
            try:
                await self._run_session()
            except LOST as error:
                if isinstance(error, OnionUnreachableError) and self._process is not None:
                    self._process.kill()
                if isinstance(error, TorUnreachableError) and self._process is not None and self._process.pid:
                    # It was started a moment ago, and is asked until it has made its socket.
                    why = str(error) if self._process.control.exists() else "tor is starting"
                    self._become(TorState.CONNECTING, self._ended or why)
                else:
                    self._become(TorState.DOWN, str(error))
            self._wrong.clear()
            if self._progress == 100:
                pause = self._limits.retry_first_s
            await trio.sleep(pause)
            pause = min(2 * pause, self._limits.retry_last_s)

    async def _run_session(self) -> None:
        if self._process is not None and (said := await self._process.ensure_running()):
            self._ended = f"tor ended and was started again; it had said: {said}"
        waiting = f"waiting for an answer at tor's control port {spelled(self._control_at)}"
        self._become(TorState.CONNECTING, self._ended or waiting)
        async with open_control(self._control_at, answer_s=3 * self._limits.answer_s) as control:
            self._ended = ""
            version = await control.version()
            ensure_version(version, private=self._private, allow_outdated=self._limits.allow_outdated)
            self._version = version
            if self._process is not None:
                await control.command("SETCONF DisableNetwork=0")  # the session before may have ended on its way to it
            async with control.events("STATUS_CLIENT", "STATUS_GENERAL", "NETWORK_LIVENESS") as events:
                await self._work(control, events)

    async def _work(self, control: TorControl, events: trio.MemoryReceiveChannel[TorEvent]) -> None:
        async with bare_nursery() as nursery:
            nursery.start_soon(self._beat, control)
            nursery.start_soon(self._heart.count, control)
            await self._bootstrap(control, events)
            for onion, secret in list(self._secrets.items()):
                await control.add_reader(onion, secret)
            self._session = control, nursery
            try:
                self._ours.keep_all(control, nursery)
                self._tell()
                async for event in events:
                    self._note(event)
                raise TorClosedError(await control.wait_closed())
            finally:
                self._session = None
                self._ours.lose()

    async def _bootstrap(self, control: TorControl, events: trio.MemoryReceiveChannel[TorEvent]) -> None:
        if self._arrived(await control.bootstrap()):
            return
        async for event in events:
            if event.name == "STATUS_CLIENT" and event.words[1:2] == ["BOOTSTRAP"]:
                if self._arrived(event.pairs):
                    return
            else:
                self._note(event)
        raise TorClosedError(await control.wait_closed())

    def _arrived(self, phase: dict[str, str]) -> bool:
        """Whether tor is in the network, by its own word; how far it is goes into the status."""
        self._progress = int(phase.get("PROGRESS", "0"))
        self._phase = f"{phase.get('SUMMARY', 'looking for the network')} ({phase.get('TAG', 'starting')})"
        if warning := phase.get("WARNING"):
            self._phase += (
                f": {warning}; look at this machine's connection and clock, and where Tor is blocked set tor.bridges"
            )
        self._tell()
        return self._progress == 100

    def _note(self, event: TorEvent) -> None:
        """What tor tells of the network and the clock, into the reasons."""
        match event.name, event.words:
            case "NETWORK_LIVENESS", [liveness]:
                self._judge(NETWORK, "" if liveness == "UP" else "tor hears nothing from the network")
            case "STATUS_GENERAL", [_, "CLOCK_SKEW", *_]:
                with suppress(KeyError, ValueError):  # it may be told without a number
                    self._heart.skewed(int(event.pairs["SKEW"]))
            case "STATUS_GENERAL", [_, "CLOCK_JUMPED", *_]:  # the machine slept
                self._woken.set()
                self._ours.doubt()
            case _:
                pass

    async def _beat(self, control: TorControl) -> None:
        """Asks tor whether it lives; a managed one that stays silent is killed, another may come to itself."""
        silences = 0
        while True:
            if await self._heart.answers(control):
                silences = 0
                if self._ours.published and (self._cut_off or self._heart.quiet or self._woken.is_set()):
                    await self._listen(control)
                self._woken = trio.Event()
                with trio.move_on_after(self._limits.heartbeat_s):
                    await self._woken.wait()
                continue
            silences += 1
            if self._process is not None and silences >= self._limits.silences:
                self._process.kill()
                raise TorUnresponsiveError("tor was frozen and has been killed, to be started again")

    async def _listen(self, control: TorControl) -> None:
        """Has a tor whose relays are all silent connect anew: this machine may have moved, or slept, or have no network."""
        try:
            is_heard = await self._heart.is_heard(control)
        except TorUnresponsiveError:
            return  # the next beat tells
        cut_off, self._cut_off = self._cut_off, not is_heard
        if not self._cut_off:
            self._judge(RELAYS, "")
            if cut_off and self._process is None:
                self._ours.renew()  # tor found new connections, and still believes in introduction points of the old
            return
        self._judge(RELAYS, "no relay answers tor, so nobody reaches this node: look at this machine's connection")
        if self._process is not None:
            await control.command("SETCONF DisableNetwork=1")
            await control.command("SETCONF DisableNetwork=0")

    # --- how it is

    def _judge(self, what: str, why: str) -> None:
        """Notes that something is wrong, or with an empty reason that it is not."""
        if why:
            self._wrong[what] = why
        else:
            self._wrong.pop(what, None)
        self._tell()

    def _tell(self) -> None:
        """The state that follows from how far tor is, what is published and what is wrong."""
        if self._progress < 0:
            return
        if self._wrong:
            state, why = TorState.DEGRADED, "; ".join(self._wrong.values())
        elif self._session is None:
            state, why = TorState.BOOTSTRAPPING, self._phase
        elif self._ours.awaited:
            state, why = TorState.PUBLISHING, ""
        else:
            state, why = TorState.UP, ""
        self._status.set(TorStatus(state, why, self._progress, self._version, self._ours.published))

    def _become(self, state: TorState, reason: str) -> None:
        self._status.set(TorStatus(state, reason, version=self._version))


@asynccontextmanager
async def open_tor(mode: ManagedTor | SystemTor | ExternalOnion, limits: TorLimits | None = None) -> AsyncIterator[Tor]:
    """A tor that is kept going while the context lasts; it need not be up yet. Raises TorOutdated, bare, at any time."""
    async with AsyncExitStack() as until:
        tor: SupervisedTor | ExternalTor
        if isinstance(mode, ExternalOnion):
            tor = ExternalTor(mode, limits or TorLimits())
        else:
            process = TorProcess(mode, until) if isinstance(mode, ManagedTor) else None
            tor = SupervisedTor(mode, limits or TorLimits(), process)
        async with bare_nursery() as nursery:
            nursery.start_soon(tor.supervise)
            try:
                yield tor
            finally:
                nursery.cancel_scope.cancel()
