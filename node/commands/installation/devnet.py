"""The `devnet` command: several real daemons on this machine with a live view, measurements and demonstrations."""

import argparse
import signal
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import trio

from consensus.replicas.placement import REPLICAS
from consensus.time_units import MINUTE_MS
from node.commands.options import CommandParser, not_logged
from node.exits import DONE, NO, CommandError, UnavailableError, UsageError
from node.home.data_directory import Home
from node.network_spec.consensus_rules import params_of
from node.network_spec.membership import load
from node.network_spec.network_file import Carrier
from node.testbed import trial
from node.testbed.club import club
from node.testbed.devnet import NETWORK_FILE, POLL_S, Devnet, devnet
from node.testbed.loss_drill import drill
from node.text import value_parsers
from node.text.console import Console, shell_word
from pipeline.session import cause

NODES: Final = 5


def run(args: argparse.Namespace, _home: Home, console: Console) -> int:
    """Run a local test network until it is interrupted or the demonstration ends."""
    with ExitStack() as until:
        if args.dir is None:
            folder = Path(until.enter_context(TemporaryDirectory(prefix="devnet-")))
        else:
            folder = Path(args.dir).absolute()
        try:
            work = _run_club if args.club else _measure if args.faults or args.minutes else _run
            return trio.run(work, args, folder, console)
        except* (CommandError, OSError) as group:
            failure = cause(group)
    if isinstance(failure, CommandError):
        raise failure
    raise UnavailableError(str(failure)) from failure


async def _run(args: argparse.Namespace, folder: Path, console: Console) -> int:
    nodes = NODES if args.nodes is None else args.nodes
    if args.drill and nodes <= REPLICAS:
        raise UsageError(
            f"--drill needs at least {REPLICAS + 1} nodes: one that loses its disk, "
            f"and {REPLICAS} that store its recording"
        )
    like = load(args.network)[1] if args.network else None
    is_unfinished = args.once or args.drill  # otherwise a signal is the normal way to end
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_stop, nursery.cancel_scope)
        console.say(f"Starting {nodes} nodes over {args.transport} in {folder} …")
        async with devnet(folder, nodes, Carrier[args.transport.upper()], like=like, has_services=args.services) as net:
            await _watch(net, console, once=args.once or args.drill)
            if args.drill:
                with TemporaryDirectory(prefix="drill-") as directory:
                    reported = await drill(net, Path(directory), console)
                console.result({**net.status(), **reported})
            elif args.once:
                console.result(net.status())
            is_unfinished = False
        nursery.cancel_scope.cancel()
    return _finish(console, is_unfinished=is_unfinished)


async def _measure(args: argparse.Namespace, folder: Path, console: Console) -> int:
    if args.drill or args.once:
        raise UsageError("--faults and --minutes run for a fixed time: leave out --drill and --once")
    if args.faults and not args.network:
        raise UsageError(
            "--faults needs the simulated parameters: run the `network create` command that the simulation's report "
            "shows, and pass its file with --network"
        )
    like = load(args.network)[1] if args.network else None
    result = None
    drawn = 0
    is_announced = False

    def draw() -> None:
        nonlocal drawn, is_announced
        if net.is_up and not is_announced:
            is_announced = True
            _announce(net, console, drawn)
            drawn = 0
            if args.services:  # a program needs the addresses while the nodes run
                console.result(net.status())
        if console.is_live:
            drawn = console.redraw(net.screen(), drawn)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(_stop, nursery.cancel_scope)
        if args.faults:
            plan = await trial.read_plan(args.faults, args.network, args.nodes, args.minutes)
        else:
            plan = trial.TrialPlan(NODES if args.nodes is None else args.nodes, MINUTE_MS * args.minutes)
        if like is not None:
            trial.check_duration(plan, params_of(like.genesis))
        console.warn(*plan.warnings)
        console.say(
            f"Running {plan.nodes} nodes over {args.transport} for {plan.duration_ms // MINUTE_MS} min in {folder} …"
        )
        carrier = Carrier[args.transport.upper()]
        async with devnet(
            folder, plan.nodes, carrier, like=like, is_measured=True, has_services=args.services, cuts=plan.cuts
        ) as net:
            result = await trial.DevnetTrial(net, load(folder / NETWORK_FILE)[1], plan).run(draw)
            console.say(*trial.describe(result))
            console.result({**net.status(), **result})
        nursery.cancel_scope.cancel()
    _finish(console, is_unfinished=result is None)
    if result and (problem := trial.shortcoming(result, plan)):
        console.warn(problem)
        return NO
    return DONE


async def _run_club(args: argparse.Namespace, folder: Path, console: Console) -> int:
    if args.drill or args.nodes is not None or args.network or args.faults or args.minutes:
        raise UsageError(
            "--club starts its own four nodes: leave out --nodes and --drill, and --network, --faults and --minutes"
        )
    is_unfinished = True
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_stop, nursery.cancel_scope)
        console.say(f"Starting a club of three over {args.transport} in {folder}. This takes about ten minutes …")
        async with club(folder, Carrier[args.transport.upper()], console, has_services=args.services) as (net, results):
            is_unfinished = False
            while not net.is_up:
                await net.refresh()
            _announce(net, console)
            console.result({**net.status(), **results})
            if not args.once:
                _advise(net, console)
                await _watch(net, console, once=False, reported=True)
        nursery.cancel_scope.cancel()
    return _finish(console, is_unfinished=is_unfinished)


def _finish(console: Console, *, is_unfinished: bool) -> int:
    console.say("All nodes are stopped.")
    if is_unfinished:
        raise UnavailableError("interrupted")
    return DONE


async def _watch(net: Devnet, console: Console, *, once: bool, reported: bool = False) -> None:
    drawn = 0
    while True:
        await net.refresh()
        if console.is_live:
            drawn = console.redraw(net.screen(), drawn)
        if net.connected_s is not None and not reported:
            reported = True
            _announce(net, console, drawn)
            drawn = 0
            if once or not console.is_live:
                console.say(f"All {len(net.nodes)} nodes are connected after {net.connected_s:.1f} s.")
            if once:
                return
            if not console.is_live:
                _advise(net, console)
            console.result(net.status())
        await trio.sleep(POLL_S)


def _announce(net: Devnet, console: Console, drawn: int = 0) -> None:
    """Print the nodes' addresses in place of the `drawn` lines of the live table."""
    if drawn:
        console.redraw([""] * drawn, drawn)
        console.redraw([], drawn)
    console.say(*net.publish_addresses())


def _advise(net: Devnet, console: Console) -> None:
    home = net.nodes[1].home.path
    console.say("Try:")
    console.say(f"  lucid-node record --home {shell_word(home)} --input FILE")
    console.say(f"  lucid-node status --home {shell_word(home)}")
    console.say("Press Ctrl-C to stop all nodes.")


async def _stop(scope: trio.CancelScope) -> None:
    with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
        async for _ in signals:
            scope.cancel()
            return


def _minutes(text: str) -> int:
    return value_parsers.integer(text, 1, 10**6, "a number of minutes")


def define_devnet(parser: CommandParser) -> None:
    """Define `lucid-node devnet`."""
    parser.describe(
        not_logged(run),
        "Starts several real daemons on this machine and runs until you press Ctrl-C.",
        examples=[
            "lucid-node devnet --nodes 3 --transport loopback",
            "lucid-node devnet --nodes 2 --services",
            "lucid-node devnet --network testnet.network --faults mine.toml",
        ],
    )
    parser.keep_abbreviations("--nodes")
    parser.add_argument("--nodes", metavar="N", type=int, help=f"the number of nodes, 2 to 50 (default: {NODES})")
    parser.add_argument(
        "--transport",
        choices=("tor", "loopback"),
        default="tor",
        help="connect the nodes through a private Tor network or directly (default: tor)",
    )
    parser.add_argument(
        "--services",
        action="store_true",
        help="serve JSON-RPC, the web UI and metrics for each node on 127.0.0.1, and print their addresses",
    )
    parser.add_argument(
        "--network",
        metavar="FILE",
        type=Path,
        help="use the consensus parameters and rules of this network file, with all nodes as voters",
    )
    parser.add_argument(
        "--faults",
        metavar="SCENARIO",
        help="with --network: inject the faults of a lucid-netsim scenario or scenario file, at its size and duration",
    )
    parser.add_argument(
        "--minutes",
        metavar="M",
        type=_minutes,
        help="run for M minutes, then print the block rate and the time to finality",
    )
    parser.add_argument(
        "--dir",
        metavar="DIR",
        help="keep the data directories here, and reuse existing ones (default: a temporary directory)",
    )
    parser.add_argument(
        "--once", action="store_true", help="stop as soon as all nodes are connected, or when --club has finished"
    )
    parser.add_argument(
        "--club",
        action="store_true",
        help="demonstrate a network of three that loses its founder, keeps finalising and admits a fourth member",
    )
    parser.add_argument(
        "--drill",
        action="store_true",
        help=(
            "demonstrate recovery: record on one node, erase its disk, restore the recording from the others, and stop"
        ),
    )
