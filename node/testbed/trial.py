"""A timed run of a devnet under the faults of a simulation, with its block rate and time to finality.

The simulator owns the scenario format and the random faults, so the plan comes from `lucid-netsim run --plan`. As in
the simulation, times count from the start of slot 0, and a checkpoint waits from the start of its epoch until any node
has finalised it.
"""

import json
import signal
import statistics
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final, NamedTuple

import trio

from consensus.params import Params
from node.exits import UnavailableError, UsageError
from node.network_spec.consensus_rules import params_of
from node.network_spec.membership import load
from node.network_spec.network_file import NetworkTerms
from node.network_spec.timeline import calendar_of
from node.testbed.devnet import POLL_S, Devnet
from pipeline.clock import wall_ms
from pipeline.programs import python_command

SUPPORTED: Final = ("crash", "restart", "freeze")
"""The faults that need only signals. Departures, churn and mass restarts arrive as crashes."""
EPOCHS_MIN: Final = 3
"""The shortest trial in which a checkpoint can become final."""


class DaemonStep(NamedTuple):
    """One action on a daemon: a crash, restart, freeze or thaw."""

    at_ms: int
    action: str
    node: int


class TrialPlan(NamedTuple):
    """The size, duration and steps of a trial."""

    nodes: int
    duration_ms: int
    steps: tuple[DaemonStep, ...] = ()


async def read_plan(scenario: str, network: Path | None, nodes: int | None, minutes: int | None) -> TrialPlan:
    """Return the plan of a simulator scenario. Raise UsageError if it is invalid or daemons cannot repeat it."""
    settings = {"--network": network, "--nodes": nodes, "--minutes": minutes}
    words = [f"{option}={value}" for option, value in settings.items() if value is not None]
    command = python_command("netsim", "run", "--plan", "--json", *words, "--", scenario)
    done = await trio.run_process(command, capture_stdout=True, capture_stderr=True, check=False)
    if done.returncode:
        raise UsageError(done.stderr.decode(errors="replace").strip().removeprefix("lucid-netsim: "))
    plan = json.loads(done.stdout.splitlines()[-1])
    if not plan["is_whole_scenario"] or plan["founders"] != plan["nodes"]:
        raise UsageError(
            f"a devnet cannot repeat {plan['scenario']}, which needs attackers, newcomers or simulated links: "
            'use a scenario file with base = "agree-steady" and your faults'
        )
    others = {"torn write" if fault.get("torn") else fault["kind"] for fault in plan["faults"]} - {*SUPPORTED}
    if others:
        raise UsageError(
            f"a devnet cannot inject these faults: {', '.join(sorted(others))}. "
            "Use only crash, restart, freeze, gone, churn and mass_restart"
        )
    if network is not None:
        real = asdict(params_of(load(network)[1].genesis))
        if changed := [f"{name}={value}" for name, value in plan["parameters"].items() if value != real[name]]:
            raise UsageError(
                f"{scenario} simulates {', '.join(changed)}, unlike {network}: remove those options, "
                "or create the network with the command that the simulation's report shows"
            )
    if not plan["faults"]:
        raise UsageError(f"{scenario} has no fault within its duration: add one, or use --minutes without --faults")
    steps = sorted((step for fault in plan["faults"] for step in _steps(fault)), key=lambda step: step.at_ms)
    return TrialPlan(plan["nodes"], plan["duration_ms"], tuple(steps))


def check_duration(plan: TrialPlan, params: Params) -> None:
    """Raise UsageError if a trial would end before anything can become final."""
    least_ms = EPOCHS_MIN * params.hour_slots * params.slot_ms
    if plan.duration_ms < least_ms:
        raise UsageError(
            f"a trial of this network needs at least {-(-least_ms // 60_000):,} minutes: raise --minutes, "
            "or simulate and create a faster network with slot_s and hour_slots"
        )


def _steps(fault: dict[str, Any]) -> list[DaemonStep]:
    start = DaemonStep(fault["at"], fault["kind"], fault["node"])
    length = fault.get("down_ms") or fault.get("for_ms")
    ending = "thaw" if start.action == "freeze" else "restart"
    return [start, DaemonStep(start.at_ms + length, ending, start.node)] if length else [start]


class DevnetTrial:
    """A running trial and its measurements."""

    def __init__(self, net: Devnet, terms: NetworkTerms, plan: TrialPlan) -> None:
        self._net = net
        self._calendar = calendar_of(terms)
        self._began = terms.genesis.created
        self._plan = plan
        self._done: list[DaemonStep] = []
        self._waits_ms: list[int] = []
        """The time to finality of each checkpoint from epoch 1 on."""

    async def run(self, on_poll: Callable[[], None]) -> dict[str, Any]:
        """Inject the faults until the end, and return the measurements. Raise UnavailableError if a node fails."""
        with trio.move_on_after(self._seconds_until(self._plan.duration_ms)):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._inject)
                while True:
                    await self._poll()
                    on_poll()
                    await trio.sleep(POLL_S)
        await self._poll()
        return self._measurements()

    def _seconds_until(self, at_ms: int) -> float:
        return max(0.0, (self._began + at_ms - wall_ms()) / 1_000)

    async def _inject(self) -> None:
        for step in self._plan.steps:
            await trio.sleep(self._seconds_until(step.at_ms))
            if await self._apply(step):
                self._done.append(step)

    async def _apply(self, step: DaemonStep) -> bool:
        """Carry out a step, and return whether it had an effect."""
        net = self._net
        daemon = net.nodes[step.node].running
        is_running = daemon.process.poll() is None
        if is_running == (step.action == "restart"):
            return False
        if step.action == "restart":
            await net.restart(step.node)
        elif step.action == "thaw":
            daemon.signal(signal.SIGCONT)
            net.paused.discard(step.node)
        else:
            net.paused.add(step.node)
            daemon.signal(signal.SIGSTOP if step.action == "freeze" else signal.SIGKILL)
            if step.action == "crash":
                await daemon.wait()
        return True

    async def _poll(self) -> None:
        await self._net.refresh()
        final = max((status["chain"]["final_hour"] for status in self._net.said.values() if status["chain"]), default=0)
        self._waits_ms += self._ages_ms(range(len(self._waits_ms) + 1, final + 1))

    def _ages_ms(self, epochs: Sequence[int]) -> list[int]:
        return [wall_ms() - self._calendar.starts(epoch) for epoch in epochs]

    def _measurements(self) -> dict[str, Any]:
        """Return the results under the names that the simulator uses."""
        chains = [status["chain"] for status in self._net.said.values() if status["chain"]]
        if not chains:
            raise UnavailableError("no node was running at the end, so nothing was measured: leave one node online")
        head = max(chains, key=lambda chain: chain["height"])
        # The slot that starts as the trial ends counts only if it already has its block.
        slots = max(1, head["head_slot"], head["slot"] - 1)
        final = len(self._waits_ms)
        overdue = range(final + 1, self._plan.duration_ms // self._calendar.epoch_ms - 1)
        waits_s = [round(ms / 1_000) for ms in self._waits_ms + self._ages_ms(overdue)]
        events = Counter(step.action for step in self._done)
        return {
            "slots": slots,
            "blocks": head["height"],
            "filled": round(head["height"] / slots, 4),
            "checkpoints_final": final,
            "checkpoints_overdue": len(overdue),
            "finality_s": {"p50": statistics.median_low(waits_s), "max": max(waits_s)} if waits_s else None,
            "affected": {"nodes": len({step.node for step in self._done}), "events": dict(events)},
        }


def shortcoming(result: dict[str, Any], plan: TrialPlan) -> str:
    """Return why a trial did not pass, or an empty string if it did."""
    if plan.steps and not result["affected"]["nodes"]:
        return "no fault had an effect: plan the faults earlier, or raise --minutes"
    if result["checkpoints_overdue"]:
        return "finality was behind at the end: keep two thirds of the nodes online, or allow more time to recover"
    return "" if result["checkpoints_final"] else "no checkpoint became final: raise --minutes"


def describe(result: dict[str, Any]) -> list[str]:
    """Return the lines that summarise a trial's measurements."""
    waits = result["finality_s"]
    finality = f"; time to finality: {waits['p50']:,} s (median), {waits['max']:,} s (longest)" if waits else ""
    events = "".join(f"; {name}: {count}" for name, count in result["affected"]["events"].items())
    return [
        f"{result['blocks']} blocks in {result['slots']} slots ({100 * result['filled']:.1f} %)",
        f"{result['checkpoints_final']} final checkpoints, {result['checkpoints_overdue']} overdue{finality}",
        f"affected nodes: {result['affected']['nodes']}{events}",
    ]
