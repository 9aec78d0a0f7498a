"""The action `check_online`: try what sharing and the outside services need, and give every step a timeout."""

import os
import socket
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final

import trio

from consensus.errors import LucidError
from node.alerts.findings import Finding
from node.exits import CommandError
from node.health.online import circuits
from node.health.online.recording import record_and_verify
from node.health.online.report import (
    FAILURES,
    GOOD_KBIT_PER_S,
    GOOD_ROUND_TRIP_MS,
    HIGH_LATENCY,
    LOW_THROUGHPUT,
    NO_TOR,
    NO_VIDEO,
    CheckStep,
    OnlineResult,
    StepResult,
)
from node.health.online.services import OutsideService, outside_services
from node.home.data_directory import Home
from node.home.settings import Config
from node.runtime.nursery import bare_nursery, run_concurrently
from node.tor.blocking import BOOTSTRAP_TIMEOUT_S
from node.tor.interface import OnionService, Tor, TorState, is_private
from node.tor.onion import Onion, onion_of
from node.tor.socks import DialFailedError
from node.transport.command_tor import CommandTor, open_command_tor
from node.transport.setup import SEED_BYTES, read_extra_torrc

TIMEOUTS_S: Final = dict.fromkeys(CheckStep, 60.0) | {
    CheckStep.TOR: 120.0,
    CheckStep.PUBLISH: 120.0,
    CheckStep.DIAL: 120.0,
    CheckStep.TRON: 100.0,  # its own checks give up first, and say why
}
"""With bridges, tor gets its usual time to connect instead."""
WITHDRAW_S: Final = 5.0

_Attempt = Callable[[], Awaitable[Sequence[Finding]]]


@dataclass(frozen=True, slots=True)
class OnlinePlan:
    """Whom a check will contact. The owner agrees to this, and later changes of the settings do not affect it."""

    config: Config = field(repr=False)
    is_private_network: bool
    services: tuple[OutsideService, ...]


class OnlineObserver:
    """An observer that ignores everything."""

    def on_progress(self, step: CheckStep, detail: str = "") -> None:
        """Take the step that has begun, or news of it. The services are tried together, under the first one's step."""

    def on_result(self, result: OnlineResult) -> None:
        """Take the result so far, whose last step is new."""


def has_loopback() -> bool:
    """Return whether this process can listen for the temporary address. The strictest unit has only Unix sockets."""
    try:
        socket.create_server(("127.0.0.1", 0)).close()
    except OSError:
        return False
    return True


def plan_online_check(home: Home) -> OnlinePlan:
    """Read from the settings whom a check would contact. The data directory need not exist. Raises CommandError."""
    config = home.config()
    return OnlinePlan(config, is_private(read_extra_torrc(home)), tuple(outside_services(home, config)))


async def check_online(home: Home, plan: OnlinePlan, observer: OnlineObserver | None = None) -> OnlineResult:
    """Carry out a plan to which the owner has agreed. Failures are findings in the result.

    Like any command, it starts a tor of its own or uses the system's, so it does not matter whether a daemon runs.
    """
    async with open_command_tor(home, plan.config) as tor:
        return await _Check(plan, tor, observer or OnlineObserver()).run()


class _Check:
    """One run. Each step returns its warnings or raises."""

    _tor: Tor
    _onion: Onion
    _fastest: trio.abc.Stream

    def __init__(self, plan: OnlinePlan, tor: CommandTor, observer: OnlineObserver) -> None:
        self._plan = plan
        self._command_tor = tor
        self._observer = observer
        self._result = OnlineResult(plan.config, plan.is_private_network)
        self._streams = list[trio.abc.Stream]()

    async def run(self) -> OnlineResult:
        await self._run_in_order({CheckStep.RECORDING: self._record})
        async with AsyncExitStack() as stack:
            nursery = await stack.enter_async_context(bare_nursery())
            stack.callback(nursery.cancel_scope.cancel)
            await self._run_in_order(
                {
                    CheckStep.TOR: self._bootstrap,
                    CheckStep.PUBLISH: partial(self._publish, nursery, stack),
                    CheckStep.DIAL: self._dial,
                    CheckStep.ROUND_TRIP: self._measure_round_trip,
                    CheckStep.THROUGHPUT: self._measure_throughput,
                }
            )
        if services := self._plan.services:
            self._observer.on_progress(services[0].step)
            for ended in await run_concurrently(*(partial(self._try_service, service) for service in services)):
                self._add(ended)
        return self._result

    async def _run_in_order(self, attempts: dict[CheckStep, _Attempt]) -> None:
        """Run steps that each need the one before."""
        has_failed = False
        for step, attempt in attempts.items():
            ended = StepResult(step)
            if not has_failed:
                self._observer.on_progress(step)
                ended = await self._attempt(step, attempt)
            has_failed = ended.has_failed
            self._add(ended)

    def _add(self, ended: StepResult) -> None:
        self._result = replace(self._result, steps=(*self._result.steps, ended))
        self._observer.on_result(self._result)

    async def _attempt(self, step: CheckStep, attempt: _Attempt) -> StepResult:
        is_bridged = step is CheckStep.TOR and self._plan.config.tor_bridges
        timeout_s, began = BOOTSTRAP_TIMEOUT_S if is_bridged else TIMEOUTS_S[step], trio.current_time()
        findings: Sequence[Finding] = ()
        socks_reply = None
        with trio.move_on_after(timeout_s) as scope:
            try:
                findings = await attempt()
            except (LucidError, OSError) as error:
                findings, socks_reply = [_because(str(error), FAILURES[step])], _socks_reply(error)
        if scope.cancelled_caught:
            tor = self._command_tor.started
            news = f" (tor: {tor.status().reason})" if tor and tor.status().reason else ""
            findings = [_because(f"no result within {timeout_s:g} s{news}", FAILURES[step])]
        ms = round((trio.current_time() - began) * 1000)
        return StepResult(step, "", ms, tuple(findings), scope.cancelled_caught, socks_reply)

    async def _record(self) -> Sequence[Finding]:
        no_display = await record_and_verify(self._plan.config.encoder)
        return [_because(no_display, NO_VIDEO)] if no_display else []

    async def _bootstrap(self) -> Sequence[Finding]:
        try:
            self._tor = await self._command_tor.start()
        except CommandError as error:  # it names its fix, and the advice about the network would mislead
            return [_because(str(error), NO_TOR)]
        try:
            await self._command_tor.connected(partial(self._observer.on_progress, CheckStep.TOR))
        except CommandError as error:
            if self._tor.status().state is not TorState.DOWN:
                raise
            return [_because(str(error), NO_TOR)]  # tor does not run, so the network is not to blame
        finally:
            status = self._tor.status()
            self._result = replace(self._result, tor_version=status.version, tor_progress=status.progress)
        return ()

    async def _publish(self, nursery: trio.Nursery, stack: AsyncExitStack) -> Sequence[Finding]:
        serve = partial(trio.serve_tcp, circuits.answer_measurements, 0, host="127.0.0.1")
        (listener,) = await nursery.start(serve)
        seed = os.urandom(SEED_BYTES)
        self._onion = onion_of(seed)
        stack.push_async_callback(self._withdraw)
        await self._tor.serve(OnionService(seed, {circuits.PORT: listener.socket.getsockname()}))
        return ()

    async def _withdraw(self) -> None:
        with trio.move_on_after(WITHDRAW_S):
            for stream in self._streams:
                await trio.aclose_forcefully(stream)
            await self._tor.withdraw(self._onion)

    async def _dial(self) -> Sequence[Finding]:
        await circuits.dial_circuits(self._tor, self._onion, self._streams)
        return ()

    async def _measure_round_trip(self) -> Sequence[Finding]:
        self._fastest, ms = await circuits.fastest_circuit(self._streams)
        self._result = replace(self._result, round_trip_ms=ms)
        return [_because(f"{ms} ms is over {GOOD_ROUND_TRIP_MS} ms", HIGH_LATENCY)] if ms > GOOD_ROUND_TRIP_MS else []

    async def _measure_throughput(self) -> Sequence[Finding]:
        rate = await circuits.measure_throughput(self._fastest)
        self._result = replace(self._result, kbit_per_s=rate)
        cause = f"{rate} kbit/s is under {GOOD_KBIT_PER_S} kbit/s"
        return [_because(cause, LOW_THROUGHPUT)] if rate < GOOD_KBIT_PER_S else []

    async def _try_service(self, service: OutsideService) -> StepResult:
        has_socks = self._result.tor_progress == 100 or self._plan.config.tor_mode == "external"
        if service.needs_tor and not has_socks:
            return StepResult(service.step, service.host)

        async def attempt() -> Sequence[Finding]:
            return await service.probe(await self._command_tor.exit_socks() if service.needs_tor else None)

        return replace(await self._attempt(service.step, attempt), host=service.host)


def _because(cause: str, finding: Finding) -> Finding:
    return replace(finding, message=f"{cause}; {finding.message}")


def _socks_reply(error: BaseException | None) -> int | None:
    """Return the code of the failed dial that caused an error, if there was one."""
    seen = list[BaseException]()
    while error is not None and error not in seen:
        if isinstance(error, DialFailedError):
            return error.code
        seen.append(error)
        error = error.__cause__
    return None
