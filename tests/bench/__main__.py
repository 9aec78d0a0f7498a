"""`./lucid bench [NAME…] [--rounds N]`: measure Lucid on this machine, side by side with comparable programs.

A benchmark is a module with a function `main(folder, rounds, *, …)`, which gets the options that it has parameters for.
Unless it is small already, its `SMALLEST` holds the arguments for `--smallest`. tools/tasks.py lists the benchmarks
with their dependencies.
"""

import argparse
import inspect
import multiprocessing
import os
import sys
from collections.abc import Sequence
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory
from types import ModuleType
from typing import Final

from node.text.value_parsers import screen
from tests.bench.measure import machine
from tests.bench.namespace import leave_network
from tools.tasks import BENCH_NEEDS, DEFAULT_BENCHMARKS, NET_BENCHMARKS, select_benchmarks

MODULES: Final = {
    "agree": "netagree",
    "blocks": "netblocks",
    "dht": "netdht",
    "disk": "netsimdisk",
    "example": "netsim_example",
    "gossip": "netgossip",
    "idle": "netidle",
    "member": "idle_member",
    "tests": "suite",
    "transfer": "nettransfer",
}
"""The modules that are not named after their benchmark."""
ENCLOSED: Final = ("dht", "gossip", "link", "session")
"""The benchmarks that run in a network namespace without a route out, because they start other makers' programs."""
SMALLEST_TIMEOUT_S: Final = 1800


def _count(text: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"expected a whole number of at least 1, not {text}")
    return int(text)


def make_parser() -> argparse.ArgumentParser:
    """Define the options of all benchmarks."""
    parser = argparse.ArgumentParser(prog="./lucid bench", description="Run benchmarks on this machine.")
    parser.add_argument(
        "names",
        nargs="*",
        metavar="NAME",
        help=f"benchmarks to run: {', '.join(sorted(BENCH_NEEDS))}, or net for {', '.join(NET_BENCHMARKS)} "
        f"(default: {', '.join(DEFAULT_BENCHMARKS)})",
    )
    parser.add_argument(
        "--smallest",
        action="store_true",
        help="only check that the benchmarks work, in one round at their smallest size; without NAME, all but tests",
    )
    parser.add_argument(
        "--rounds",
        type=_count,
        help="measured rounds (default: 5 after a warm-up round for seal, verify and record; 1 for session; "
        "2 for link; 7 for example; otherwise 3)",
    )
    parser.add_argument(
        "--large", action="store_true", help="netsim: also simulate 3,000 and 10,000 nodes (takes hours)"
    )
    parser.add_argument(
        "--out",
        type=Path,
        metavar="DIR",
        help="netsim: write the table as CSV, and a chart; session, link: save a screenshot of each viewer",
    )
    parser.add_argument("--before", metavar="PROGRAM", help="sessions: another lucid-node to compare with")
    parser.add_argument("--hour", action="store_true", help="office: simulate a whole hour instead of four minutes")
    parser.add_argument(
        "--minutes", type=_count, metavar="N", help="club, member, memory: measured time (default: 60; memory: 110)"
    )
    parser.add_argument("--blocks", type=_count, metavar="N", help="join: minting blocks (default: 20000)")
    parser.add_argument(
        "--checkpoint-mb",
        type=_count,
        metavar="N",
        help="join: a short chain with N MB of synthetic accounts, without a replay (920 is ten years)",
    )
    parser.add_argument(
        "--only",
        nargs="+",
        metavar="PRODUCT",
        help="session: the same as --products; link: only share, stages (of a key's delay), access, cost (6 minutes) "
        "or distant (100 minutes)",
    )
    parser.add_argument(
        "--products",
        nargs="+",
        metavar="PRODUCT",
        help="session: measure only these of lucid, enclosed, 0.7.0, 0.5.0, 0.4.0, 0.3.0, 7bd35fb, xrdp, xpra, "
        "tigervnc, freerdp, novnc; link, for share: only these of lucid, lucid-one (one circuit), 0.5.0, 0.5.0-one, "
        "novnc, selkies",
    )
    parser.add_argument(
        "--workloads",
        nargs="+",
        choices=("typing", "scrolling", "video"),
        help="session, link: the desktop while the guest types (default: all for session, scrolling for link)",
    )
    parser.add_argument(
        "--rtt",
        dest="rtts",
        nargs="+",
        type=int,
        metavar="MS",
        help="session, link: round-trip times (default: 0 300 700 for session, 0 300 for link)",
    )
    parser.add_argument(
        "--size",
        dest="sizes",
        nargs="+",
        type=screen,
        metavar="WIDTHxHEIGHT",
        help="session, record: screen sizes (default: 1280x720, and also 1920x1080 for record)",
    )
    parser.add_argument(
        "--mbit", type=_count, metavar="N", help="session, link: the link's rate in Mbit/s (default: 4)"
    )
    parser.add_argument(
        "--new-link",
        dest="then",
        nargs=2,
        type=_count,
        metavar=("MS", "MBIT"),
        help="session: change the link's round trip and rate just before the first key",
    )
    parser.add_argument(
        "--bursts",
        type=_count,
        metavar="N",
        help="session: type 20 keys N times, with pauses; 5 includes a periodic keyframe (default: 1); "
        "link: type 20 keys N times in each round (default: 3)",
    )
    parser.add_argument(
        "--layouts",
        nargs="+",
        type=_count,
        metavar="SEED",
        help="link: the distant network's maps (default: 1 2 3)",
    )
    parser.add_argument(
        "--sessions",
        type=_count,
        metavar="N",
        help="link: sessions on each map (default: 7); largebackup: only this size, without a restore, "
        "in a directory that is kept for the next time",
    )
    parser.add_argument(
        "--short",
        dest="is_short",
        action="store_true",
        help="link: on the distant network, compare only with 0.4.0, without stalls",
    )
    parser.add_argument(
        "--jitter",
        dest="jitters",
        action="store_true",
        help="session: add up to 100 ms in each direction, and stall the link for one second in five",
    )
    parser.add_argument(
        "--tor",
        dest="over_tor",
        action="store_true",
        help="session: connect through onion services on a private Tor network",
    )
    parser.add_argument(
        "--json", dest="as_json", action="store_true", help="session, link: print only the results, as JSON"
    )
    parser.add_argument(
        "--folder",
        type=Path,
        default=Path(__file__).parents[2] / ".run" / "bench",
        help="directory for the input files, which take 2 GB",
    )
    # Abbreviations that a release accepted, and that other options would make ambiguous.
    parser.add_argument("--b", dest="before", help=argparse.SUPPRESS)
    parser.add_argument("--l", "--la", dest="layouts", nargs="+", type=_count, help=argparse.SUPPRESS)
    parser.add_argument("--o", dest="only", nargs="+", help=argparse.SUPPRESS)
    return parser


def load_benchmark(name: str) -> ModuleType:
    """Import a benchmark's module."""
    return import_module(f"tests.bench.{MODULES.get(name, name)}")


def _run(name: str, options: argparse.Namespace) -> None:
    if name in ENCLOSED:
        leave_network()  # before the import, which starts numpy's threads
    module = load_benchmark(name)
    parameters = inspect.getfullargspec(module.main).kwonlyargs
    given = {key: value for key, value in vars(options).items() if key in parameters and value is not None}
    folder = options.folder.absolute()
    if options.smallest:
        with TemporaryDirectory(dir=folder) as empty:  # a full run must not reuse the small input files
            module.main(Path(empty), options.rounds or 1, **getattr(module, "SMALLEST", {}) | given)
    else:
        rounds = 5 if name in DEFAULT_BENCHMARKS else getattr(module, "ROUNDS", 3)
        module.main(folder, options.rounds or rounds, **given)


def _run_isolated(name: str, options: argparse.Namespace) -> bool:
    """Run a benchmark in its own process, so that it cannot affect the next one. Return whether it succeeded."""
    process = multiprocessing.get_context("fork").Process(target=_run, args=(name, options), name=name)
    process.start()
    process.join(SMALLEST_TIMEOUT_S if options.smallest else None)
    if process.is_alive():
        print(f"{name} did not finish in {SMALLEST_TIMEOUT_S} s", file=sys.stderr)
        process.kill()
        process.join()
    return process.exitcode == 0


def main(arguments: Sequence[str]) -> int:
    """Run the requested benchmarks, even after one has failed, and return the exit code."""
    parser = make_parser()
    options = parser.parse_args(arguments)
    if unknown := [name for name in options.names if name not in {*BENCH_NEEDS, "net"}]:
        parser.error(f"there is no benchmark {unknown[0]}: see ./lucid bench --help")
    names = select_benchmarks(options.names, is_smallest=options.smallest)
    options.folder.mkdir(parents=True, exist_ok=True)
    headings = sys.stderr if options.as_json else sys.stdout
    print(machine(), file=headings)
    failed = []
    for name in names:
        warning = " (smallest size, so the figures mean nothing)" if options.smallest else ""
        print(f"{name}{warning}:", file=headings, flush=True)
        if not _run_isolated(name, options):
            failed.append(name)
    if failed:
        print(f"failed benchmarks: {', '.join(failed)}", file=sys.stderr)
    return 1 if failed else 0


if __name__ == "__main__":
    os.environ["DBUS_SESSION_BUS_ADDRESS"] = "disabled:"  # alerts would appear on the developer's desktop
    sys.exit(main(sys.argv[1:]))
