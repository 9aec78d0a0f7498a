"""A timed run of a devnet under the faults of a simulation, with its block rate and time to finality.

The simulator owns the scenario format and the random faults, so the plan comes from `lucid-netsim run --plan`. As in
the simulation, times count from the start of slot 0, and a checkpoint waits from the start of its epoch until any node
has finalised it.
"""

import json
import signal
import statistics
import tomllib
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final, NamedTuple

import trio

from consensus.params import Params
from consensus.time_units import MINUTE_MS
from node.exits import UnavailableError, UsageError
from node.network_spec.consensus_rules import params_of
from node.network_spec.membership import load
from node.network_spec.network_file import NetworkTerms
from node.network_spec.parameters import NAMES
from node.network_spec.timeline import calendar_of
from node.testbed.devnet import POLL_S, Devnet
from node.testbed.partition import PlannedCut
from node.text.value_parsers import decode_text
from pipeline.clock import wall_ms
from pipeline.programs import python_command

SUPPORTED: Final = frozenset({"crash", "restart", "freeze", "cut", "heal"})
"""The faults that a devnet injects. Departures, churn and mass restarts arrive as crashes."""
RULES_OPTIONS: Final = ("rules", "adoption_era", "rules_3_era", "rules_4_era")
FAULT_OPTIONS: Final = frozenset(
    {
        *("share", "times", "dead", "lost", "down", "skew", "rate", "churn_min", "cut_min"),
        *("sleepers", "sleep_h", "apart_h", "after_h", "wrong", "error_s", "ahead"),
    }
)
"""The options that act only through the plan's faults. An option that this module does not name is refused."""
DEVNET_VALUES: Final[Mapping[str, int]] = {
    **dict.fromkeys(("crooked", "lies_from", "guests", "dismissed", "admitted", "strict"), 0),
    **dict.fromkeys(("messages", "look_ups", "join_s"), 0),
    **dict.fromkeys(("reports", "clock_check", "vrf"), 1),
}
"""The value of each option that describes real daemons."""
MODEL_OPTIONS: Final = frozenset({"latency_ms", "messages", "look_ups", "join_s", "reports", "vrf"})
"""The options whose defaults only stand in for real links and daemons. Any other value is refused."""
EPOCHS_MIN: Final = 3
"""The shortest trial in which a checkpoint can become final."""


class DaemonStep(NamedTuple):
    """One event for a daemon: a crash, restart, freeze, thaw or cut."""

    at_ms: int
    action: str
    node: int
    thaw_ms: int = 0
    """The time at which a freeze ends."""


class TrialPlan(NamedTuple):
    """The size, duration and faults of a trial."""

    nodes: int
    duration_ms: int
    steps: tuple[DaemonStep, ...] = ()
    cuts: tuple[PlannedCut, ...] = ()
    warnings: tuple[str, ...] = ()


async def read_plan(scenario: str, network: Path, nodes: int | None, minutes: int | None) -> TrialPlan:
    """Return the plan of a simulator scenario. Raise UsageError if it is invalid or daemons cannot repeat it."""
    settings = {"--network": network, "--nodes": nodes, "--minutes": minutes}
    words = [f"{option}={value}" for option, value in settings.items() if value is not None]
    command = python_command("netsim", "run", "--plan", "--json", *words, "--", scenario)
    done = await trio.run_process(command, capture_stdout=True, capture_stderr=True, check=False)
    messages = [line.removeprefix("lucid-netsim: ") for line in done.stderr.decode(errors="replace").splitlines()]
    if done.returncode:
        raise UsageError("; ".join(messages))
    terms = load(network)[1]
    if (named := _named_network(Path(scenario))) is not None and load(named)[1] != terms:
        raise UsageError(f"{scenario} sets network to {named}, unlike --network {network}: pass that file instead")
    plan = plan_trial(json.loads(done.stdout.splitlines()[-1]), terms)
    return plan._replace(warnings=(*messages, *plan.warnings))


def _named_network(scenario: Path) -> Path | None:
    """Return the network file that a valid scenario file names."""
    named = tomllib.loads(decode_text(scenario.read_bytes())).get("network") if scenario.suffix == ".toml" else None
    return scenario.parent / named if named else None


def plan_trial(run: Mapping[str, Any], terms: NetworkTerms) -> TrialPlan:
    """Turn the result of `lucid-netsim run --plan` into a trial. Raise UsageError for what daemons cannot repeat."""
    modelled = _check_options(run)
    if others := {"torn write" if fault.get("torn") else fault["kind"] for fault in run["faults"]} - SUPPORTED:
        raise UsageError(
            f"a devnet cannot inject these faults: {', '.join(sorted(others))}. "
            "Use only crash, restart, freeze, gone, churn, mass_restart, cut and heal"
        )
    if run["network_spec"] is not None and (changed := _differences(run, terms)):
        raise UsageError(
            f"the scenario simulates {', '.join(changed)}, unlike the network file: remove those options, "
            "or create the network with the command that the simulation's report shows"
        )
    if not run["faults"]:
        raise UsageError("the scenario has no fault within its duration: add one, or use --minutes without --faults")
    cuts = tuple(_cut(run, index) for index, fault in enumerate(run["faults"]) if fault["kind"] == "cut")
    steps = [step for fault in run["faults"] if "node" in fault for step in _steps(fault)]
    steps += sorted({DaemonStep(cut.at_ms, "cut", node) for cut in cuts for node in (*cut.sources, *cut.targets)})
    warning = f"real links and daemons take the place of the simulator's {', '.join(modelled)}"
    steps.sort(key=lambda step: step.at_ms)
    return TrialPlan(run["nodes"], run["duration_ms"], tuple(steps), cuts, (warning,) if modelled else ())


def _check_options(run: Mapping[str, Any]) -> list[str]:
    """Raise UsageError for the options that a devnet cannot apply, and return the defaults that it replaces."""
    everyone = run["nodes"] if run["options"].get("voters") else 0  # for `voters`, 0 also means all nodes
    real = {**DEVNET_VALUES, "founders": run["nodes"], "voters": everyone}
    modelled, refused = list[str](), list[str]()
    for name, value in run["options"].items():
        if name not in {*FAULT_OPTIONS, *RULES_OPTIONS, *NAMES} and value != real.get(name):
            is_assumed = name in MODEL_OPTIONS and value == run["defaults"][name]
            (modelled if is_assumed else refused).append(f"{name}={value}")
    if not run["is_whole_scenario"]:
        named = f" ({', '.join(refused)})" if refused else ""
        raise UsageError(
            f"a devnet cannot repeat {run['scenario']}{named}, which needs attackers, newcomers or simulated links: "
            'use a scenario file with base = "agree-steady" and your faults'
        )
    if refused:
        raise UsageError(
            f"a devnet cannot apply {', '.join(refused)}, because it has real links and daemons that all vote: "
            'use a scenario file with base = "agree-steady" and your faults, without those options'
        )
    return modelled


def _differences(run: Mapping[str, Any], terms: NetworkTerms) -> list[str]:
    """Return the settings in which the simulated network differs from a network file."""
    spec, real = run["network_spec"], asdict(params_of(terms.genesis))
    changed = [f"{name}={value}" for name, value in spec["parameters"].items() if value != real[name]]
    eras = spec["rules_2_era"], spec["rules_3_era"], spec["rules_4_era"]
    if eras != (terms.rules_2_era, terms.rules_3_era, terms.rules_4_era):
        changed += [f"{name}={run['options'][name]}" for name in RULES_OPTIONS if run["options"].get(name)]
    return changed


def check_duration(plan: TrialPlan, params: Params) -> None:
    """Raise UsageError if a trial would end before anything can become final."""
    least_ms = EPOCHS_MIN * params.hour_slots * params.slot_ms
    if plan.duration_ms < least_ms:
        raise UsageError(
            f"a trial of this network needs at least {-(-least_ms // MINUTE_MS):,} minutes: raise --minutes, "
            "or simulate and create a faster network with slot_s and hour_slots"
        )


def _steps(fault: Mapping[str, Any]) -> list[DaemonStep]:
    at_ms, node = fault["at"], fault["node"]
    if fault["kind"] == "freeze":
        thaw_ms = at_ms + fault["for_ms"]
        return [DaemonStep(at_ms, "freeze", node, thaw_ms), DaemonStep(thaw_ms, "thaw", node)]
    start = DaemonStep(at_ms, fault["kind"], node)
    return [start, DaemonStep(at_ms + fault["down_ms"], "restart", node)] if fault.get("down_ms") else [start]


def _cut(run: Mapping[str, Any], index: int) -> PlannedCut:
    """Return the cut at an index of a run's faults. It ends after its length, at its heal, or else with the trial."""
    fault, *later = run["faults"][index:]
    heals = (other["at"] for other in later if other["kind"] == "heal" and other["name"] == fault["name"])
    healed_ms = next(heals, run["duration_ms"])
    until_ms = fault["at"] + fault["for_ms"] if fault["for_ms"] else healed_ms
    return PlannedCut(fault["sources"], fault["targets"], fault["at"], until_ms)


class DevnetTrial:
    """A running trial and its measurements."""

    def __init__(self, net: Devnet, terms: NetworkTerms, plan: TrialPlan) -> None:
        self._net = net
        self._calendar = calendar_of(terms)
        self._began = terms.genesis.created
        self._plan = plan
        self._done: list[DaemonStep] = []
        self._thaws_ms: dict[int, int] = {}
        """The time at which each frozen node thaws. A second freeze changes nothing, as in the simulator."""
        self._has_started = False
        self._late_ms = 0
        """How long after the start of slot 0 the daemons were still starting."""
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
        match step.action:
            case "restart":
                await net.restart(step.node)
            case "crash":
                net.paused.add(step.node)
                self._thaws_ms.pop(step.node, None)
                daemon.signal(signal.SIGKILL)
                await daemon.wait()
            case "freeze" if step.node not in self._thaws_ms:
                net.paused.add(step.node)
                self._thaws_ms[step.node] = step.thaw_ms
                daemon.signal(signal.SIGSTOP)
            case "thaw" if self._thaws_ms.get(step.node) == step.at_ms:
                del self._thaws_ms[step.node]
                daemon.signal(signal.SIGCONT)
                net.paused.discard(step.node)
            case _:
                return step.action == "cut"  # the daemons apply it by their timetable
        return True

    async def _poll(self) -> None:
        await self._net.refresh()
        if not self._has_started:
            self._has_started, self._late_ms = self._net.is_up, max(0, wall_ms() - self._began)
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
            "late_s": round(self._late_ms / 1_000),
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
    late = f"the daemons started {result['late_s']} s late, which lowers these results: use a less busy machine"
    return [
        *([late] if result["late_s"] else []),
        f"{result['blocks']} blocks in {result['slots']} slots ({100 * result['filled']:.1f} %)",
        f"{result['checkpoints_final']} final checkpoints, {result['checkpoints_overdue']} overdue{finality}",
        f"affected nodes: {result['affected']['nodes']}{events}",
    ]
