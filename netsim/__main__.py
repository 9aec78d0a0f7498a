"""The commands of lucid-netsim. Their arguments are defined in netsim.arguments.

Exit codes: 0 nothing failed, 1 an invariant was violated or the run is inconclusive, 2 usage error or invalid
fault plan, 3 temporary failure (interrupted, or output not writable), 4 internal error.
"""

import argparse
import shlex
import sys
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

from node.runtime.startup import permanent_imports

with permanent_imports():
    from consensus.replicas.placement import Registrant
    from netsim import explain as explaining
    from netsim import fuzz, whatif
    from netsim.arguments import parser
    from netsim.catalogue import SCENARIOS, Scenario, UnknownScenarioError, named
    from netsim.engine import replay as tape
    from netsim.engine.checks import NO_EFFECT, FaultsTook
    from netsim.engine.faults import Plan, describe_late_fault, format_fault, late_faults, without_empty_field
    from netsim.engine.replay import Recipe
    from netsim.engine.world import EPOCH
    from netsim.forecast import groups
    from netsim.network_rules import describe_network, describe_voters
    from netsim.replicas.holder import Arrive, Enter, Strike
    from netsim.results import batch, batch_comparison, comparison, page, sweep
    from netsim.results import comparison_page as beside
    from netsim.results.lines import format_with_table, lines_of
    from netsim.results.live import RunProgress
    from netsim.results.png import can_draw
    from netsim.results.run import RESULT
    from netsim.results.verdict import INCOMPLETE, INTERRUPTED, PHRASES, describe_evidence
    from netsim.runs.batches import run_batches, summarize_batch, summarize_sweep
    from netsim.runs.executor import Workers, pip_install_command
    from netsim.runs.reading import command_of, describe_unsimulated, read_run
    from netsim.runs.safety_search import ClubSettings, search
    from netsim.runs.single import FinishedRun, command_errors, replay_path, simulate
    from netsim.scenario_kinds import KINDS, Instrumentation, build, kind_of
    from netsim.scenarios import describe_plan, fitted_defaults
    from node.exits import UNAVAILABLE, CommandError, UnavailableError
    from node.net.leaks import forbid_leaks
    from node.overlay.feeds.entries import LogName
    from node.overlay.feeds.own_log import Append
    from node.overlay.kademlia.queries import FindNode, FindProviders, Provide
    from node.overlay.replica_protocol.host_messages import Place
    from node.runtime import entrypoint
    from node.text.console import Console, format_count, span

HELD = 0
BROKE = 1
COMMAND_TYPES: Final = (Append, FindNode, FindProviders, Provide, LogName, Place, Enter, Registrant, Strike, Arrive)
"""The command types that scenarios issue, and that a replay file may therefore contain."""
INEFFECTIVE_FAULT: Final = (
    "a planned fault had no effect: check its times, which are milliseconds from the start unless they have a unit, "
    "and that its nodes are running by then"
)


def run(args: argparse.Namespace) -> int:
    """Run a scenario (`lucid-netsim run`)."""
    if args.example:
        Console().print_document(explaining.example(named(args.scenario or "bootstrap")))
        return HELD
    if args.scenario is None:
        raise UnknownScenarioError(
            "run requires a SCENARIO: choose one from `lucid-netsim list`, or use --example to print a scenario file"
        )
    base, settings, more, recipe_with = read_run(args)
    out = Path(args.out) if args.out else None
    if axes := sweep.find(settings, args.nodes):
        if args.plan:
            raise UnknownScenarioError(f"--plan prints one run: give a single value for {', '.join(axes)}")
        swept = [recipe_with(values) for values in sweep.combinations(axes)]
        for what in swept:  # report an invalid value before the first run
            KINDS[base.kind].stage(what, (), Instrumentation())
        _note_doubtful_times(more, min(what.duration_ms for what in swept))
        _note_fitted_defaults(base, settings, {what.nodes for what in swept})
        _note_unsimulated(args, swept)
        return _run_sweep(args, axes, out)
    if args.cluster and not args.seeds:
        raise UnknownScenarioError("a single run takes place on this computer: add --seeds K, or omit --cluster")
    what = recipe_with({})
    _note_doubtful_times(more, what.duration_ms)
    if args.plan:
        return _print_plan(what, as_json=args.json)
    _note_fitted_defaults(base, settings, {what.nodes})
    _note_unsimulated(args, [what])
    command = command_of(args.scenario, what, settings)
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


def _note_doubtful_times(plan: Plan, duration_ms: int) -> None:
    for fault in late_faults(plan, duration_ms):
        Console().warn(f"lucid-netsim: warning: {describe_late_fault(fault, duration_ms)}")
    for at in sorted({fault.at for fault in plan.faults if 0 < fault.at < 1_000}):
        Console().warn(f'lucid-netsim: warning: at = {at} counts milliseconds: for minutes, write "{at}m"')


def _note_unsimulated(args: argparse.Namespace, recipes: Iterable[Recipe]) -> None:
    for warning in dict.fromkeys(line for what in recipes for line in describe_unsimulated(args, what)):
        Console().warn(f"lucid-netsim: warning: {warning}")


def _print_plan(what: Recipe, *, as_json: bool) -> int:
    """Print a run's faults (`lucid-netsim run --plan`)."""
    plan = describe_plan(what)
    lines = [", ".join(f"{key} = {value}" for key, value in fault.items()) for fault in plan["faults"]]
    _print(plan, lines or ["the run has no faults"], as_json=as_json)
    return HELD


def _run_once(args: argparse.Namespace, what: Recipe, command: str, out: Path | None, *, has_own_faults: bool) -> int:
    """Run one seed, print its result, and save a replay file if a check stopped it."""
    finished = simulate(
        what, command, has_report=out is not None, real_signatures=args.real_signatures, as_lines=args.progress
    )
    if out is not None:
        finished.write_report(out)
    numbers = finished.numbers
    summary = [*kind_of(what.scenario).report.summarize(numbers), *describe_evidence(numbers)]
    _print_result(numbers, lines_of(summary), out, as_json=args.json)
    if finished.info.partial:
        return UNAVAILABLE
    if has_own_faults and numbers["broken"] and numbers["broken"]["check"] == FaultsTook.__name__:
        Console().warn(INEFFECTIVE_FAULT)
    _save_replay(finished, out or Path(), shrink=args.shrink)
    return BROKE if numbers["broken"] else HELD


def _exit_code(numbers: Mapping[str, Any]) -> int:
    return UNAVAILABLE if numbers["partial"] else HELD if numbers["ok"] else BROKE


def _run_sweep(args: argparse.Namespace, axes: sweep.Axes, out: Path | None) -> int:
    """Run a scenario with each combination of the swept values (`lucid-netsim run --option KEY=A,B,C`)."""
    if out is not None:
        _check_output_directory(out, sweep.FILE)
        _writable(out)
    batches = run_batches(args, sweep.combinations(axes), out)
    numbers = summarize_sweep(axes, batches, out)
    if numbers is None:
        raise _no_result(batches)
    lines = sweep.format_summary(numbers)
    if out is None:
        lines.append("  use --out DIR for charts of these metrics")
    _print_result(numbers, lines, out, as_json=args.json)
    return _exit_code(numbers)


def _run_seeds(args: argparse.Namespace, out: Path | None) -> int:
    """Run a scenario with several seeds in parallel (`lucid-netsim run --seeds`)."""
    batches = run_batches(args, [{}], out)
    numbers = summarize_batch(batches[0], out)
    if numbers is None:
        raise _no_result(batches)
    _print_result(numbers, batch.format_summary(numbers), out, as_json=args.json)
    for result in numbers["runs"]:
        if str(result["seed"]) in numbers["broken"]:
            broken = result["broken"]
            folder = Path() if out is None else batch.folder(out, result["seed"])
            path = replay_path(folder, result["scenario"], result["seed"])
            kept = f" To reproduce: lucid-netsim replay {path}" if path.exists() else ""
            Console().warn(f"seed {result['seed']}: {broken['check']}: {broken['sentence']}.{kept}")
    return _exit_code(numbers)


def _no_result(batches: Sequence[batch.Batch]) -> UnavailableError:
    seed, reason = next(failure for played in batches for failure in played.failed)
    return UnavailableError(f"no run has a result; the first, with seed {seed}, failed: {reason}")


def _check_output_directory(folder: Path, command: str | None) -> None:
    """Raise an error if a directory holds another run's report, whose files could be mistaken for this run's.

    `command` is None for a run with several seeds, and the name of its result file for a sweep.
    """
    kept = folder / RESULT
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


def _save_replay(finished: FinishedRun, folder: Path, *, shrink: int) -> None:
    """Write a replay file if a check stopped the run, and say how to use it."""
    if (saved := finished.write_replay(folder, shrink)) is None:
        return
    kept, runs = saved
    what = finished.info.recipe
    broken = finished.made.broken
    if runs:
        faults = kept.recipe.plan.faults
        Console().warn(f"{len(faults)} of {len(what.plan.faults)} faults suffice ({runs} runs):")
        for fault in faults:
            Console().warn(f"  {without_empty_field(format_fault(fault))}")
    path = replay_path(folder, what.scenario, what.seed)
    Console().warn(f"{broken.check}: {broken.sentence}. To reproduce: lucid-netsim replay {path}")


def _print_result(numbers: dict[str, Any], lines: list[str], out: Path | None, *, as_json: bool) -> None:
    if command := numbers.get("network_create"):
        spec = numbers.get("network_spec")
        network = (*describe_network(spec), f"{page.TESTNET}: {command}", *describe_voters(spec))
        lines = [*lines, *(f"  {line}" for line in network)]
    if out is not None:
        lines = [*lines, f"  report: {out / page.NAME}", *_png_note()]
    _print(numbers, lines, as_json=as_json)


def _png_note() -> list[str]:
    """Return a note that explains why there are no PNG files, if Pillow is missing."""
    fix = f"the charts are available as SVG; for PNG, run {pip_install_command('pillow')}"
    return [] if can_draw() else [f"  no PNG files because Pillow is not installed: {fix}"]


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
        simulate(kept.recipe, command, has_report=True).write_report(out)
    broken = kept.broken
    result = {"scenario": kept.recipe.scenario, "seed": kept.recipe.seed, "digest": world.digest(), **broken._asdict()}
    if args.json:
        Console(as_json=True).result(result)
    else:
        elapsed, where = span(broken.now - EPOCH), "" if broken.node < 0 else f" on node {broken.node}"
        Console().say(
            f"{kept.recipe.scenario}, seed {kept.recipe.seed}: reproduced the same violation{where} after {elapsed}:",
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
    progress = RunProgress()
    _writable(out)

    def report_result(prey: fuzz.FuzzResult) -> None:
        counts[prey.recipe.scenario] += 1
        if prey.broken is not None and prey.broken.check in NO_EFFECT:
            without_effect.append(prey.world)
        share = progress.elapsed_s / (60 * args.minutes) if args.world is None else 1
        progress.report(share, f"{counts.total():,} simulations")
        if prey.is_found and prey.broken is not None:
            progress.erase()
            Console().warn(
                f"simulation {prey.world}, {prey.recipe.scenario}: {prey.broken.check}: {prey.broken.sentence}"
            )

    worlds = None if args.world is None else [args.world]
    with progress:
        failures = fuzz.hunt(args.seed, worlds, args.minutes, build, report_result, args.rules)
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
            f"{result['worlds']} simulations from seed {args.seed} in {progress.elapsed_s:.0f} s: "
            f"{len(failures)} failed, {len(without_effect)} inconclusive because a fault had no effect"
        )
    return BROKE if failures else HELD


def safety(args: argparse.Namespace) -> int:
    """Run random clubs (`lucid-netsim safety`). The exit code is 1 if an invariant was violated."""
    out = Path(args.out) if args.out else None
    if out is not None:
        _writable(out)
    seeds = range(args.seed, args.seed + args.runs)
    settings = ClubSettings(args.lies_from, args.rules, args.repairs)
    finished, broken, failed, happened = search(seeds, settings, Workers(args.jobs, args.cluster), out)
    is_partial = len(finished) < args.runs
    result = {
        "seed": args.seed,
        "runs": len(finished),
        "ok": not (broken or is_partial),
        "partial": is_partial,
        "broken": {str(seed): broken[seed]._asdict() for seed in sorted(broken)},
        "failed_runs": [{"seed": seed, "error": failed[seed]} for seed in sorted(failed)],
        "happened": happened,
    }
    outcomes = [f"{len(broken)} BROKEN"] if broken else []
    outcomes += [PHRASES[INCOMPLETE if failed else INTERRUPTED]] if is_partial else []
    heading = (
        f"{format_count(len(finished), 'club')} from seed {args.seed}: {'; '.join(outcomes) or 'every invariant held'}"
    )
    _print(result, [heading, *(f"  {count:>7,} {what}" for what, count in happened.items())], as_json=args.json)
    return _exit_code(result)


def rehearse(args: argparse.Namespace) -> int:
    """Run real hosts on virtual time (`lucid-netsim rehearse`). The exit code is 1 if an invariant was violated."""
    from netsim import rehearsal  # only this command needs trio, which takes a third of the start-up time

    broke = False
    result = []

    def show_progress(done: int, share: float) -> None:
        progress.report((done + share) / args.seeds, f"{done} of {args.seeds} rehearsals")

    with RunProgress() as progress:
        for done, seed in enumerate(range(args.seed, args.seed + args.seeds)):
            outcome = rehearsal.rehearse(seed, args.nodes, args.minutes, partial(show_progress, done))
            broke |= bool(outcome.complaints)
            result.append({"seed": seed, **outcome._asdict()})
            progress.erase()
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
    described = groups.read(Path(args.file))
    out = Path(args.out) if args.out else None
    if out is not None:
        _writable(out)
    made = whatif.forecast(described, args.seeds, Workers(args.jobs, args.cluster), out, whole=args.whole)
    _print(made.numbers, made.lines, as_json=args.json)
    return HELD if made.numbers["ok"] else BROKE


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
    entrypoint.open_streams()
    words = sys.argv[1:] if argv is None else argv

    def report_error(error: CommandError) -> None:
        Console().warn(f"lucid-netsim: {error}")
        if "--json" in words:
            Console(as_json=True).result(error.to_json())

    def work() -> int:
        args = argparse.Namespace(cluster=None)
        try:
            parser(HANDLERS).parse_args(words, args)
        finally:
            if args.cluster is None:  # a cluster is reached without Tor; each run's own process is still guarded
                forbid_leaks()
        try:
            with command_errors():
                code: int = args.does(args)
        except KeyboardInterrupt:
            raise UnavailableError("interrupted before any result was available; nothing more was written") from None
        return code

    return entrypoint.run(work, report_error)


if __name__ == "__main__":
    sys.exit(main())
