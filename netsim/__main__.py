"""The commands of lucid-netsim. Their arguments are defined in netsim.arguments.

Exit codes: 0 nothing failed, 1 an invariant was violated or the run is inconclusive, 2 usage error or invalid
fault plan, 3 temporary failure (interrupted, or output not writable), 4 internal error.
"""

import argparse
import json
import resource
import shlex
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Final

from consensus.replicas.placement import Registrant
from netsim import explain as explaining
from netsim import fuzz, network_rules, whatif, whatif_report
from netsim.arguments import parser
from netsim.catalogue import SCENARIOS, Scenario, UnknownScenarioError, named
from netsim.consensus.safety import run_clubs
from netsim.engine import replay as tape
from netsim.engine.checks import NO_EFFECT, Broken, FaultsTook
from netsim.engine.faults import (
    InvalidPlanError,
    Plan,
    describe_late_fault,
    format_fault,
    late_faults,
    without_empty_field,
)
from netsim.engine.replay import Recipe
from netsim.replicas.durability import InvalidOptionsError
from netsim.replicas.holder import Arrive, Enter, Strike
from netsim.results import batch, batch_comparison, comparison, page, sweep
from netsim.results import comparison_page as beside
from netsim.results.animation import Animation
from netsim.results.lines import format_with_table, lines_of
from netsim.results.live import overwrite
from netsim.results.png import can_draw
from netsim.results.run import Run, write
from netsim.results.verdict import describe_evidence
from netsim.scenario_kinds import KINDS, Instrumentation, build, kind_of
from netsim.scenarios import describe_plan, fitted_defaults, from_file, recipe
from node.exits import UNAVAILABLE, CommandError, UnavailableError, UsageError
from node.net.leaks import forbid_leaks
from node.overlay.feeds.entries import LogName
from node.overlay.feeds.own_log import Append
from node.overlay.kademlia.queries import FindNode, FindProviders, Provide
from node.overlay.replica_protocol.host_messages import Place
from node.runtime import entrypoint
from node.text.console import Console

HELD = 0
BROKE = 1
COMMAND_TYPES: Final = (Append, FindNode, FindProviders, Provide, LogName, Place, Enter, Registrant, Strike, Arrive)
"""The command types that scenarios issue, and that a replay file may therefore contain."""
INEFFECTIVE_FAULT: Final = (
    "a planned fault had no effect: check its times, which are milliseconds from the start unless they have a unit, "
    "and that its nodes are running by then"
)


def perform(made: Any, what: Recipe, *, as_lines: bool = False) -> tuple[float, float, bool]:
    """Run a simulation until it ends or is interrupted. Return wall seconds, CPU seconds and whether interrupted."""
    began = time.monotonic()
    spent = time.process_time()
    interrupted = False
    try:
        kind_of(what.scenario).play(made, what.duration_ms, as_lines)
    except KeyboardInterrupt:
        interrupted = True
    return time.monotonic() - began, time.process_time() - spent, interrupted


def run(args: argparse.Namespace) -> int:
    """Run a scenario (`lucid-netsim run`)."""
    if args.example:
        Console().print_document(explaining.example(named(args.scenario or "bootstrap")))
        return HELD
    if args.scenario is None:
        raise UnknownScenarioError(
            "run requires a SCENARIO: choose one from `lucid-netsim list`, or use --example to print a scenario file"
        )
    base, settings, more, recipe_with = _read_run(args)
    out = Path(args.out) if args.out else None
    if axes := sweep.find(settings, args.nodes):
        if args.plan:
            raise UnknownScenarioError(f"--plan prints one run: give a single value for {', '.join(axes)}")
        swept = [recipe_with(values) for values in sweep.combinations(axes)]
        for what in swept:  # report an invalid value before the first run
            KINDS[base.kind].stage(what, (), Instrumentation())
        _note_fitted_defaults(base, settings, {what.nodes for what in swept})
        return _run_sweep(args, axes, out)
    what = recipe_with({})
    for fault in late_faults(more, what.duration_ms):
        Console().warn(f"lucid-netsim: warning: {describe_late_fault(fault, what.duration_ms)}")
    if args.plan:
        return _print_plan(what, as_json=args.json)
    _note_fitted_defaults(base, settings, {what.nodes})
    command = _command(args.scenario, what, settings)
    if args.seeds:
        KINDS[base.kind].stage(what, (), Instrumentation())  # report invalid options as a usage error
    if out is not None:
        _check_output_directory(out, None if args.seeds else command)
        _writable(out)
    if args.seeds:
        return _run_seeds(args, out)
    return _run_once(args, what, command, out, has_own_faults=bool(more.faults))


def _note_fitted_defaults(base: Scenario, settings: Mapping[str, str], sizes: Iterable[int]) -> None:
    """Report the defaults that differ from those in `lucid-netsim list`."""
    for nodes in sorted(sizes):
        for key, value in fitted_defaults(base, nodes).items():
            if key not in settings:
                Console().warn(
                    f"lucid-netsim: using {key}={value}, because the default of {base.options[key]} "
                    f"selects none of {nodes} nodes"
                )


def _print_plan(what: Recipe, *, as_json: bool) -> int:
    """Print a run's faults (`lucid-netsim run --plan`)."""
    plan = describe_plan(what)
    lines = [", ".join(f"{key} = {value}" for key, value in fault.items()) for fault in plan["faults"]]
    _print(plan, lines or ["the run has no faults"], as_json=as_json)
    return HELD


def _run_once(args: argparse.Namespace, what: Recipe, command: str, out: Path | None, *, has_own_faults: bool) -> int:
    """Run one seed, print its result, and save a replay file if a check stopped it."""
    kind = kind_of(what.scenario)
    scrutiny = Instrumentation(args.real_signatures, counts_cpu=out is not None)
    made, numbers, interrupted = _run_and_report(what, command, out, scrutiny, as_lines=args.progress)
    summary = [*kind.report.summarize(numbers), *describe_evidence(numbers)]
    _print_result(numbers, lines_of(summary), out, as_json=args.json)
    if interrupted:
        return UNAVAILABLE
    if has_own_faults and numbers["broken"] and numbers["broken"]["check"] == FaultsTook.__name__:
        Console().warn(INEFFECTIVE_FAULT)
    if kind.leaves_tape and made.broken:
        _save_replay(what, made.broken, made.world.digest(), out or Path(), shrink=args.shrink)
    return BROKE if numbers["broken"] else HELD


def _read_run(
    args: argparse.Namespace,
) -> tuple[Scenario, dict[str, str], Plan, Callable[[Mapping[str, float]], Recipe]]:
    """Return the scenario, its settings, the extra faults, and a function that builds the recipe for swept values.

    The command line overrides the file.
    """
    base, table, more = _load_scenario(args.scenario)
    # A devnet takes the parameters of any scenario from a network file.
    network = None if args.plan and not KINDS[base.kind].has_slots else args.network
    settings = _network_options(base, network, table.get("network"), Path(args.scenario).parent)
    for key, value in (*table.get("options", {}).items(), *args.option):
        settings.pop(key, None)  # the last setting must also come after its aliases
        settings[key] = str(value)
    nodes = args.nodes[0] if args.nodes else int(table.get("nodes", base.nodes))
    seed = args.seed if args.seed is not None else int(table.get("seed", 1))
    minutes = args.minutes or table.get("minutes")
    if args.behaviour is not None and not (args.behaviour and base.kind == "economy"):
        raise UnknownScenarioError("--behaviour requires a Python file and a reward scenario, such as poot-collude")

    def recipe_with(swept: Mapping[str, float]) -> Recipe:
        built = recipe(
            base, int(swept.get(sweep.NODES, nodes)), seed, minutes, settings | sweep.options_of(swept), more
        )
        return replace(built, behaviour=args.behaviour or "")

    return base, settings, more, recipe_with


def _run_and_report(
    what: Recipe, command: str, out: Path | None, scrutiny: Instrumentation, *, as_lines: bool = False
) -> tuple[Any, dict[str, Any], bool]:
    """Run the simulation that `what` defines, and write its report if `out` is given.

    Return the finished simulation, its results and whether it was interrupted.
    """
    kind = kind_of(what.scenario)
    made = kind.stage(what, (), scrutiny)
    seen = Animation(made, kind.travels, what.duration_ms) if out is not None and kind.travels is not None else None
    wall, cpu, interrupted = perform(made, what, as_lines=as_lines)
    run_info = Run(what, wall, cpu, resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1000, interrupted, command)
    numbers = kind.result(made, run_info)
    if out is not None:
        write(out, kind.report, made, run_info, numbers)
        page.write(out, numbers, None if seen is None else seen.to_json())
    return made, numbers, interrupted


def _network_options(base: Scenario, asked: str | None, written: str | None, beside: Path) -> dict[str, str]:
    """Return a network file's settings as options. A path in a scenario file is relative to that file."""
    file = Path(asked) if asked else beside / written if written else None
    if file is None:
        return {}
    has_slots = KINDS[base.kind].has_slots
    if not has_slots and "copies" not in base.options:
        raise UnknownScenarioError(
            f"{base.name} does not simulate consensus, so the parameters in {file} have no effect: "
            "omit the network file"
        )
    options = network_rules.options_of(file) if has_slots else {}
    options |= {key: value for key, value in network_rules.storage_options_of(file).items() if key in base.options}
    if "rules" in base.options:
        options |= network_rules.version_options_of(file)
    return {key: str(value) for key, value in options.items()}


def _play_seeds(args: argparse.Namespace, out: Path | None, swept: Mapping[str, float]) -> dict[str, Any]:
    """Run each seed with the command's arguments and a sweep's value. Write the batch's report and return its data."""
    words = [args.scenario, *(["--nodes", str(swept.get(sweep.NODES, args.nodes[0]))] if args.nodes else [])]
    words += ["--behaviour", args.behaviour] if args.behaviour else []
    words += ["--minutes", str(args.minutes)] if args.minutes else []
    words += ["--network", args.network] if args.network else []
    options = (*args.option, *sweep.options_of(swept).items())
    words += [word for key, value in options for word in ("--option", f"{key}={value}")]
    words += ["--real-signatures"] if args.real_signatures else []
    first = int(_load_scenario(args.scenario)[1].get("seed", 1)) if args.seed is None else args.seed
    progress = partial(_show_batch_progress, part=f"{sweep.describe(swept)}: " if swept else "")
    played = batch.play(words, range(first, first + (args.seeds or 1)), args.jobs or batch.cores(), out, progress)
    if not played.results:
        raise KeyboardInterrupt
    numbers = batch.merge_results(played)
    if out is not None:
        (out / batch.FILE).write_text(json.dumps(numbers, indent=1, ensure_ascii=False) + "\n", encoding="utf-8")
        page.write(out, numbers)
    return numbers


def _exit_code(numbers: Mapping[str, Any]) -> int:
    return UNAVAILABLE if numbers["partial"] else HELD if numbers["ok"] else BROKE


def _run_sweep(args: argparse.Namespace, axes: sweep.Axes, out: Path | None) -> int:
    """Run a scenario with each combination of the swept values (`lucid-netsim run --option KEY=A,B,C`)."""
    if out is not None:
        _check_output_directory(out, sweep.FILE)
        _writable(out)
    batches: list[dict[str, Any]] = []
    with suppress(KeyboardInterrupt):
        for swept in sweep.combinations(axes):
            batches.append(_play_seeds(args, out and sweep.folder(out, swept), swept))
            if batches[-1]["partial"]:
                break
    if not batches:
        raise KeyboardInterrupt
    numbers = sweep.merge(axes, batches)
    lines = sweep.format_summary(numbers)
    if out is None:
        lines.append("  use --out DIR for charts of these metrics")
    else:
        sweep.write(out, numbers)
    _print_result(numbers, lines, out, as_json=args.json)
    return _exit_code(numbers)


def _run_seeds(args: argparse.Namespace, out: Path | None) -> int:
    """Run a scenario with several seeds in parallel (`lucid-netsim run --seeds`)."""
    numbers = _play_seeds(args, out, {})
    _print_result(numbers, batch.format_summary(numbers), out, as_json=args.json)
    for result in numbers["runs"]:
        if str(result["seed"]) in numbers["broken"]:
            broken = result["broken"]
            folder = Path() if out is None else batch.folder(out, result["seed"])
            path = _tape_in(folder, result["scenario"], result["seed"])
            kept = f" To reproduce: lucid-netsim replay {path}" if path.exists() else ""
            Console().warn(f"seed {result['seed']}: {broken['check']}: {broken['sentence']}.{kept}")
    return _exit_code(numbers)


def _show_batch_progress(done: float, of: int, part: str = "") -> None:
    overwrite(f"{part}{done / of:.0%} of {of} seed{'s' if of > 1 else ''}" if done < of else "")


def _command(scenario: str, what: Recipe, settings: Mapping[str, str]) -> str:
    """Return the command line that repeats a run."""
    words = ["lucid-netsim", "run", scenario, "--nodes", str(what.nodes), "--seed", str(what.seed)]
    words += ["--minutes", str(what.duration_ms // 60_000)]
    words += ["--behaviour", what.behaviour] if what.behaviour else []
    for key, value in settings.items():
        words += ["--option", f"{key}={value}"]
    return shlex.join(words)


def _load_scenario(name: str) -> tuple[Scenario, dict[str, Any], Plan]:
    if name.endswith(".toml"):
        return from_file(Path(name))
    if name not in SCENARIOS and Path(name).is_file():
        raise UnknownScenarioError(
            f"{name} is a file, not a scenario: a scenario file must end in .toml, "
            "and a network file is passed with --network"
        )
    return named(name), {}, Plan()


def _check_output_directory(folder: Path, command: str | None) -> None:
    """Raise an error if a directory holds another run's report, whose files could be mistaken for this run's.

    `command` is None for a run with several seeds, and the name of its result file for a sweep.
    """
    kept = folder / "result.json"
    if command is None:
        taken = kept.exists()
    else:
        taken = (folder / batch.FILE).exists() or (kept.exists() and comparison.read(kept).get("command") != command)
    if taken or (command != sweep.FILE and (folder / sweep.FILE).exists()):
        raise UnknownScenarioError(
            f"{folder} contains the report of another run: choose another directory, or remove it first"
        )


def _writable(folder: Path) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    probe = folder / ".probe"
    probe.touch()
    probe.unlink()


def _tape_in(folder: Path, scenario: str, seed: int) -> Path:
    return folder / f"{scenario}-{seed}.tape"


def _save_replay(what: Recipe, broken: Broken, digest: str, folder: Path, *, shrink: int) -> None:
    """Write a replay file for a failed run, using at most `shrink` runs to minimise its fault plan."""
    kept, runs = tape.capture_minimal(what, build, broken, digest, shrink)
    if runs:
        faults = kept.recipe.plan.faults
        Console().warn(f"{len(faults)} of {len(what.plan.faults)} faults suffice ({runs} runs):")
        for fault in faults:
            Console().warn(f"  {without_empty_field(format_fault(fault))}")
    path = _tape_in(folder, what.scenario, what.seed)
    tape.write(path, kept)
    Console().warn(f"{broken.check}: {broken.sentence}. To reproduce: lucid-netsim replay {path}")


def _print_result(numbers: dict[str, Any], lines: list[str], out: Path | None, *, as_json: bool) -> None:
    if command := numbers.get("network_create"):
        lines = [*lines, f"  {page.TESTNET}: {command}"]
    if out is not None:
        lines = [*lines, f"  report: {out / page.NAME}", *_png_note()]
    _print(numbers, lines, as_json=as_json)


def _png_note() -> list[str]:
    """Return a note that explains why there are no PNG files, if matplotlib is missing."""
    fix = f"the charts are available as SVG; for PNG, run {sys.executable} -m pip install matplotlib"
    return [] if can_draw() else [f"  no PNG files because matplotlib is not installed: {fix}"]


def replay(args: argparse.Namespace) -> int:
    """Reproduce a failed run (`lucid-netsim replay`). The exit code is 1 if the same violation occurs."""
    kept = tape.read(Path(args.tape), COMMAND_TYPES)
    out = Path(args.out) if args.out else None
    command = shlex.join(["lucid-netsim", "replay", args.tape])
    if out is not None:
        _check_output_directory(out, command)
        _writable(out)
    world = tape.replay(kept, build)
    if out is not None:
        _run_and_report(kept.recipe, command, out, Instrumentation(counts_cpu=True))
    broken = kept.broken
    result = {"scenario": kept.recipe.scenario, "seed": kept.recipe.seed, "digest": world.digest(), **broken._asdict()}
    if args.json:
        Console(as_json=True).result(result)
    else:
        Console().say(
            f"{kept.recipe.scenario}, seed {kept.recipe.seed}: reproduced the same violation at {broken.now}:",
            f"  {broken.check}: {broken.sentence}",
        )
        if out is not None:
            Console().say(f"  report: {out / page.NAME}")
    return BROKE


def compare(args: argparse.Namespace) -> int:
    """Compare two runs (`lucid-netsim compare`). The exit code is 0 whenever they can be compared."""
    runs = [Path(args.a), Path(args.b)]
    out = Path(args.out) if args.out else None
    a, b = map(comparison.read, runs)
    comparison.check_same_kind(a, b)
    if out is not None:
        _check_output_directory(out, "")
        _writable(out)
    result: dict[str, Any]
    if "runs" in a or "runs" in b:
        laid = batch_comparison.compare_batches(a, b)
        names = ("a", "b", "ratio", "chance", "differs")
        rows = {row.name: {name: getattr(row, name) for name in names} for row in laid.rows}
        for row in rows.values():
            row |= {side: row[side]._asdict() for side in "ab"}
        result, (summary, table) = (
            {**laid._asdict(), "rows": rows, "verdict": laid.verdict},
            batch_comparison.summarize(laid),
        )
    else:
        compared = comparison.compare(a, b)
        figures = {figure.name: {"a": figure.a, "b": figure.b, "ratio": figure.ratio} for figure in compared.figures}
        result, (summary, table) = {**compared._asdict(), "figures": figures}, comparison.summarize(compared)
    lines = format_with_table(summary, table)
    if out is not None:
        lines.append(f"  page: {beside.write(out, runs, (a, b), summary, table)}")
    _print(result, lines, as_json=args.json)
    return HELD


def list_scenarios(args: argparse.Namespace) -> int:
    """List the scenarios (`lucid-netsim list`)."""
    if args.json:
        rows = [
            {
                "name": scenario.name,
                "kind": scenario.kind,
                "shows": scenario.shows,
                "minutes": scenario.minutes,
                "options": scenario.options,
            }
            for scenario in SCENARIOS.values()
        ]
        Console(as_json=True).result({"scenarios": rows})
        return HELD
    wide = max(map(len, SCENARIOS)) + 2
    for scenario in SCENARIOS.values():
        Console().say(f"{scenario.name:<{wide}}{scenario.shows}")
        options = ", ".join(f"{key}={value}" for key, value in scenario.options.items())
        Console().say(f"{'':<{wide}}{scenario.minutes} min" + (f"; {options}" if options else ""))
    Console().say("", "Each scenario is shown with its default duration and options.")
    Console().say("To see what the options mean, run `lucid-netsim explain SCENARIO`.")
    return HELD


def hunt(args: argparse.Namespace) -> int:
    """Fuzz with random simulations (`lucid-netsim hunt`). The exit code is 1 if an invariant was violated."""
    out = Path(args.out)
    counts = Counter[str]()
    without_effect = []
    spent = time.monotonic()
    _writable(out)

    def report_result(prey: fuzz.FuzzResult) -> None:
        counts[prey.recipe.scenario] += 1
        if prey.broken is not None and prey.broken.check in NO_EFFECT:
            without_effect.append(prey.world)
        overwrite(f"{sum(counts.values())} simulations, {time.monotonic() - spent:.0f} s")
        if prey.is_found and prey.broken is not None:
            Console().warn(
                f"simulation {prey.world}, {prey.recipe.scenario}: {prey.broken.check}: {prey.broken.sentence}"
            )

    worlds = None if args.world is None else [args.world]
    failures = fuzz.hunt(args.seed, worlds, args.minutes, build, report_result)
    tapes = []
    for prey in failures:
        path, left, of = fuzz.save_failure(prey, build, out)
        tapes.append(
            {
                "world": prey.world,
                "scenario": prey.recipe.scenario,
                "check": prey.broken.check if prey.broken else "",
                "tape": str(path),
                "faults": left,
                "of": of,
            }
        )
        Console().warn(f"{left} of {of} faults suffice. To reproduce: lucid-netsim replay {path}")
    result = {
        "seed": args.seed,
        "worlds": sum(counts.values()),
        "scenarios": dict(sorted(counts.items())),
        "inconclusive": len(without_effect),
        "broken": tapes,
    }
    if args.json:
        Console(as_json=True).result(result)
    else:
        Console().say(
            f"{result['worlds']} simulations from seed {args.seed} in {time.monotonic() - spent:.0f} s: "
            f"{len(failures)} failed, {len(without_effect)} inconclusive because a fault had no effect"
        )
    return BROKE if failures else HELD


def safety(args: argparse.Namespace) -> int:
    """Run random clubs (`lucid-netsim safety`). The exit code is 1 if an invariant was violated."""
    out = Path(args.out) if args.out else None
    if out is not None:
        _writable(out)

    def report_result(result: fuzz.FuzzResult) -> None:
        done = result.world - args.seed + 1
        overwrite(f"{done} of {args.runs} clubs" if done < args.runs and result.broken is None else "")
        if result.broken is not None:
            saved = (
                "" if out is None else f". To reproduce: lucid-netsim replay {fuzz.save_failure(result, build, out)[0]}"
            )
            Console().warn(f"seed {result.world}: {result.broken.check}: {result.broken.sentence}{saved}")

    seeds = range(args.seed, args.seed + args.runs)
    failed, happened = run_clubs(seeds, report_result, args.lies_from, args.rules, repairs=args.repairs)
    if args.json:
        broken = {str(result.world): result.broken._asdict() for result in failed if result.broken}
        Console(as_json=True).result(
            {"seed": args.seed, "runs": args.runs, "ok": not failed, "broken": broken, "happened": happened}
        )
    else:
        outcome = f"{len(failed)} BROKEN" if failed else "every invariant held"
        Console().say(f"{args.runs:,} clubs from seed {args.seed}: {outcome}")
        Console().say(*(f"  {count:>7,} {what}" for what, count in happened.items()))
    return BROKE if failed else HELD


def rehearse(args: argparse.Namespace) -> int:
    """Run real hosts on virtual time (`lucid-netsim rehearse`). The exit code is 1 if an invariant was violated."""
    from netsim import rehearsal  # only this command needs trio, which takes a third of the start-up time

    broke = False
    result = []
    for seed in range(args.seed, args.seed + args.seeds):
        outcome = rehearsal.rehearse(seed, args.nodes, args.minutes)
        broke |= bool(outcome.complaints)
        result.append({"seed": seed, **outcome._asdict()})
        if not args.json:
            Console().say(*rehearsal.format_summary(seed, args.nodes, outcome))
    if args.json:
        Console(as_json=True).result({"nodes": args.nodes, "rehearsals": result, "ok": not broke})
    return BROKE if broke else HELD


def explain(args: argparse.Namespace) -> int:
    """Describe a scenario's model (`lucid-netsim explain`)."""
    result = explaining.describe_scenario(named(args.scenario))
    _print(result, explaining.format_description(result), as_json=args.json)
    return HELD


def what_if(args: argparse.Namespace) -> int:
    """Forecast a described network (`lucid-netsim what-if`). The exit code is 1 for a violation or too few samples."""
    if args.example:
        Console().print_document(whatif.example())
        return HELD
    if args.file is None:
        raise UnknownScenarioError("what-if requires a FILE: use --example to print one")
    network = whatif.read(Path(args.file))
    out = Path(args.out) if args.out else None
    if out is not None:
        _writable(out)
    played = whatif.parts(network, whole=args.whole)
    runs: dict[str, Sequence[Mapping[str, Any]]] = {}
    for number, part in enumerate(played, 1):
        show_progress = partial(_show_batch_progress, part=f"{number} of {len(played)} parts, {part.name}: ")
        folder = None if out is None else out / part.name
        batched = batch.play(part.words, range(1, args.seeds + 1), args.jobs or batch.cores(), folder, show_progress)
        if batched.partial:
            raise KeyboardInterrupt
        runs[part.name] = batched.results
    result = whatif_report.numbers(network, played, runs, whatif.answers(network, runs))
    lines = [*whatif_report.format_summary(result)]
    if out is not None:
        lines.append(f"  report: {whatif_report.write(out, result)}")
    _print(result, lines, as_json=args.json)
    return HELD if result["ok"] else BROKE


HANDLERS: Final = {
    "list": list_scenarios,
    "run": run,
    "explain": explain,
    "what-if": what_if,
    "hunt": hunt,
    "safety": safety,
    "rehearse": rehearse,
    "replay": replay,
    "compare": compare,
}


def _print(result: Mapping[str, object], lines: Iterable[str], *, as_json: bool) -> None:
    console = Console(as_json)
    console.say(*lines)
    console.result(result)


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command. An error is printed as one line on stderr and, with --json, also as an object on stdout."""
    forbid_leaks()
    entrypoint.open_streams()
    words = sys.argv[1:] if argv is None else argv

    def report_error(error: CommandError) -> None:
        Console().warn(f"lucid-netsim: {error}")
        if "--json" in words:
            Console(as_json=True).result(error.to_json())

    def work() -> int:
        args = parser(HANDLERS).parse_args(words)
        try:
            code: int = args.does(args)
        except (UnknownScenarioError, InvalidPlanError, InvalidOptionsError) as error:
            raise UsageError(str(error)) from error
        except (
            tape.InvalidReplayError,
            tape.ReplayDivergedError,
            comparison.InvalidResultError,
            batch.SeedFailedError,
        ) as error:
            raise UnavailableError(str(error)) from error
        except KeyboardInterrupt:
            raise UnavailableError("interrupted before any result was available; nothing more was written") from None
        return code

    return entrypoint.run(work, report_error)


if __name__ == "__main__":
    sys.exit(main())
