"""The command-line arguments of lucid-netsim."""

import argparse
import re
from collections.abc import Callable, Mapping, Sequence
from functools import cache, partial
from typing import Any, Final, TypeAlias

Handlers: TypeAlias = Mapping[str, Callable[[argparse.Namespace], int]]
Subparsers: TypeAlias = Any  # argparse has no public name for this type
EXAMPLES: Final[Mapping[str, tuple[str, ...]]] = {
    "list": ("list",),
    "run": (
        "run bootstrap --nodes 20 --minutes 20 --out report",
        "run churn --seeds 8 --option rate=50",
        "run churn --nodes 20 --option rate=5,20,50 --out sweep",
        "run churn --seeds 100 --out seeds --cluster tcp://10.0.0.1:8786",
        "run poot-collude --nodes 5,10 --behaviour mine.py",
        "run churn --example > mine.toml",
    ),
    "explain": ("explain gossip-cold-boot",),
    "what-if": ("what-if --example > network.toml", "what-if network.toml --out forecast"),
    "hunt": ("hunt --minutes 10 --out failures", "hunt --rules 4"),
    "safety": ("safety --runs 1000 --out failures", "safety --repairs", "safety --runs 100 --lies-from 3"),
    "rehearse": ("rehearse --nodes 20 --minutes 60",),
    "replay": ("replay bootstrap-7.tape --out report",),
    "compare": ("compare before after --out comparison",),
}
"""The example command lines in each command's help."""


def _option(text: str) -> tuple[str, str]:
    key, sign, value = text.partition("=")
    if not (key and sign and value):
        raise argparse.ArgumentTypeError(f"expected KEY=NUMBER, got {text}")
    return key, value


def _count(text: str, least: int = 1) -> int:
    if not text.isdecimal() or int(text) < least:
        raise argparse.ArgumentTypeError(f"expected a whole number of at least {least}, got {text}")
    return int(text)


def _virtual_minutes(text: str) -> int:
    if not text.isdecimal():
        raise argparse.ArgumentTypeError(f"expected a whole number of minutes, such as 1440 for a day, got {text}")
    return _count(text)


def _sizes(text: str) -> tuple[int, ...]:
    words = [word.strip() for word in text.split(",")]
    # a leading zero suggests a thousands separator, as in 1,000
    if len({*words}) < len(words) or any(word.startswith("0") for word in words[1:]):
        raise argparse.ArgumentTypeError(f"expected a whole number, or different ones such as 5,12,30, got {text}")
    return tuple(map(_count, words))


def _minutes(text: str) -> float:
    try:
        minutes = float(text)
    except ValueError:
        minutes = 0.0
    if not 0 < minutes < 1e6:
        raise argparse.ArgumentTypeError(f"expected a number of minutes above 0, got {text}")
    return minutes


def _directory(text: str) -> str:
    if not text:
        raise argparse.ArgumentTypeError("the directory name must not be empty")
    return text


def _address(text: str) -> str:
    # Without an address, Dask would start a cluster of its own. After a malformed one, it hangs at exit.
    if not re.fullmatch(r"((tcp|tls)://)?(\[[0-9A-Fa-f:.]+\]|[\w.-]+):\d{1,5}", text):
        raise argparse.ArgumentTypeError(f"expected a scheduler's address, such as tcp://10.0.0.1:8786, got {text!r}")
    return text


def parse_run(words: Sequence[str]) -> argparse.Namespace:
    """Parse the arguments of `lucid-netsim run`."""
    return _parser_without_handlers().parse_args(["run", *words])


@cache
def _parser_without_handlers() -> argparse.ArgumentParser:
    return parser(dict.fromkeys(EXAMPLES, lambda _args: 0))


def parser(does: Handlers) -> argparse.ArgumentParser:
    """Build the argument parser. `does` maps each command name to its handler."""
    top = argparse.ArgumentParser(
        prog="lucid-netsim",
        description=(
            "Simulate a Lucid network on virtual time, using the daemon's own overlay and consensus code. "
            "The same seed always produces the same run."
        ),
        epilog=(
            "Exit codes: 0 nothing failed; 1 an invariant was violated, or the run is inconclusive; "
            "2 usage error or invalid fault plan; 3 temporary failure; 4 internal error."
        ),
    )
    commands = top.add_subparsers(metavar="COMMAND", required=True)
    _add_run_commands(commands, does)
    _add_analysis_commands(commands, does)
    _add_safety_command(commands, does)
    _add_result_commands(commands, does)
    return top


def _add_command(commands: Subparsers, does: Handlers, name: str, summary: str) -> argparse.ArgumentParser:
    """Add a command with its handler, its summary and its examples."""
    command: argparse.ArgumentParser = commands.add_parser(
        name,
        help=summary,
        description=f"{summary[0].upper()}{summary[1:]}.",
        epilog="examples:\n" + "\n".join(f"  lucid-netsim {example}" for example in EXAMPLES[name]),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    command.set_defaults(does=does[name])
    return command


def _add_workers(command: argparse.ArgumentParser) -> None:
    """Add the options that say where a command's runs take place."""
    where = command.add_mutually_exclusive_group()
    where.add_argument(
        "--jobs", type=_count, metavar="J", help="number of runs at a time (default: the number of CPU cores)"
    )
    where.add_argument(
        "--cluster",
        type=_address,
        metavar="ADDRESS",
        help="run on the workers of this Dask scheduler, which you must trust; the connection does not use Tor",
    )


def _add_run_commands(commands: Subparsers, does: Handlers) -> None:
    """Add the commands that list and run scenarios."""
    command = _add_command(commands, does, "list", "list the scenarios and their options")
    command.add_argument("--json", action="store_true", help="print the result as JSON")
    command = _add_command(commands, does, "run", "run a built-in scenario or a scenario file")
    command.add_argument(
        "scenario",
        metavar="SCENARIO",
        nargs="?",
        help="a scenario name from `list`, or a scenario file ending in .toml",
    )
    command.add_argument(
        "--example",
        action="store_true",
        help="print a scenario file based on SCENARIO instead of running it",
    )
    command.add_argument(
        "--plan", action="store_true", help="print the run's faults, with random ones drawn, instead of running it"
    )
    command.add_argument(
        "--network",
        metavar="FILE",
        help="use the parameters, rules, copies and lease of this network file (default: mainnet's parameters)",
    )
    command.add_argument(
        "--nodes",
        type=_sizes,
        default=(),
        metavar="N",
        help="number of nodes, or a list to sweep, such as 5,12,30 (default: 100, and fewer for clubs)",
    )
    command.add_argument(
        "--behaviour",
        "--behavior",
        metavar="FILE",
        help="run this Python file's behaviour in a reward or consensus scenario; use only a file that you trust",
    )
    command.add_argument("--seed", type=int, metavar="S", help="random seed (default: 1)")
    command.add_argument(
        "--seeds", type=_count, metavar="K", help="run K seeds starting at S and report statistics over them"
    )
    _add_workers(command)
    command.add_argument(
        "--minutes",
        type=_virtual_minutes,
        metavar="M",
        help="duration in virtual minutes (default: the scenario's duration)",
    )
    command.add_argument(
        "--option",
        type=_option,
        action="append",
        default=[],
        metavar="KEY=N",
        help="set a scenario option; can be repeated. Two options can list values to sweep, such as rate=5,20,50",
    )
    command.add_argument(
        "--out",
        type=_directory,
        metavar="DIR",
        help="write a report with charts and tables to DIR; also measures each node's CPU time, which slows the run",
    )
    command.add_argument(
        "--progress", action="store_true", help="print progress to stderr once per second, for logs and scripts"
    )
    command.add_argument(
        "--real-signatures",
        action="store_true",
        help="verify every signature at every node instead of once; slow, so use few nodes",
    )
    command.add_argument(
        "--shrink",
        type=int,
        default=0,
        metavar="RUNS",
        help="after a failure, use up to RUNS runs to minimise the fault plan (default: 0)",
    )
    command.add_argument("--json", action="store_true", help="print the result as JSON on the last line")


def _add_analysis_commands(commands: Subparsers, does: Handlers) -> None:
    """Add the commands explain, what-if, hunt and rehearse."""
    command = _add_command(commands, does, "explain", "describe what a scenario models, assumes and omits")
    command.add_argument("scenario", metavar="SCENARIO", help="a scenario name from `list`")
    command.add_argument("--json", action="store_true", help="print the result as JSON")
    command = _add_command(
        commands,
        does,
        "what-if",
        "forecast a network's loss, finality and costs, or compare voters and copies for a club",
    )
    command.add_argument(
        "file", metavar="FILE", nargs="?", help="a network description in TOML (see --example), or a network file"
    )
    command.add_argument(
        "--example", action="store_true", help="print a description file with every key, its default and its meaning"
    )
    command.add_argument(
        "--seeds", type=_count, metavar="K", help="number of seeds for each part (default: 4, or 2 for a club)"
    )
    _add_workers(command)
    command.add_argument("--whole", action="store_true", help="simulate all nodes in every part, however long it takes")
    command.add_argument("--out", type=_directory, metavar="DIR", help="write an HTML report and the results to DIR")
    command.add_argument("--json", action="store_true", help="print the result as JSON on the last line")
    command = _add_command(commands, does, "hunt", "fuzz with random simulations and faults, and save every failure")
    command.add_argument(
        "--minutes", type=_minutes, default=10.0, metavar="M", help="how long to search, in real minutes (default: 10)"
    )
    command.add_argument(
        "--seed", type=int, default=1, metavar="S", help="seed from which the simulations are generated (default: 1)"
    )
    command.add_argument(
        "--rules",
        type=int,
        choices=(3, 4),
        default=3,
        help="newest version of the consensus rules; with 4, test only those and the upgrades to them (default: 3)",
    )
    command.add_argument(
        "--world",
        type=partial(_count, least=0),
        metavar="K",
        help="run only simulation number K, as reported by an earlier hunt",
    )
    command.add_argument(
        "--out",
        type=_directory,
        metavar="DIR",
        default=".",
        help="write replay files to DIR (default: the current directory)",
    )
    command.add_argument("--json", action="store_true", help="print the result as JSON on the last line")
    command = _add_command(
        commands, does, "rehearse", "run the daemon's network host on virtual time, with crashes and slow disks"
    )
    command.add_argument(
        "--nodes", type=_count, default=8, metavar="N", help="number of hosts, from 5 to 50 (default: 8)"
    )
    command.add_argument(
        "--minutes", type=_virtual_minutes, default=20, metavar="M", help="duration in virtual minutes (default: 20)"
    )
    command.add_argument(
        "--seed",
        type=int,
        default=1,
        metavar="S",
        help="random seed, which also determines task scheduling (default: 1)",
    )
    command.add_argument("--seeds", type=_count, default=1, metavar="K", help="run K seeds starting at S (default: 1)")
    command.add_argument("--json", action="store_true", help="print the result as JSON")


def _add_safety_command(commands: Subparsers, does: Handlers) -> None:
    """Add the command safety."""
    command = _add_command(
        commands, does, "safety", "check that random clubs of 1 to 7 members never finalise two histories, and recover"
    )
    command.add_argument("--runs", type=_count, default=100, metavar="K", help="number of clubs (default: 100)")
    command.add_argument("--seed", type=_count, default=1, metavar="S", help="seed of the first club (default: 1)")
    command.add_argument(
        "--rules",
        type=int,
        choices=(2, 3, 4),
        default=3,
        help="newest version of the consensus rules; with 2, expect the dead ends that rules 3 prevent (default: 3)",
    )
    command.add_argument(
        "--lies-from",
        type=partial(_count, least=3),
        default=4,
        metavar="N",
        help="let one voter lie among N or more voters; with 3, expect forks (default: 4)",
    )
    command.add_argument(
        "--repairs", action="store_true", help="also let nodes rebuild damaged stores and join from checkpoints"
    )
    command.add_argument(
        "--out",
        type=_directory,
        metavar="DIR",
        help="write a replay file with a minimised fault plan to DIR for each failure",
    )
    _add_workers(command)
    command.add_argument("--json", action="store_true", help="print the result as JSON")
    # An abbreviation that a release accepted, and that --jobs would make ambiguous.
    command.add_argument("--j", dest="json", action="store_true", help=argparse.SUPPRESS)


def _add_result_commands(commands: Subparsers, does: Handlers) -> None:
    """Add the commands that read the output of earlier runs."""
    command = _add_command(commands, does, "replay", "reproduce a failed run exactly")
    command.add_argument("tape", metavar="TAPE", help="a replay file (.tape) written by a failed run")
    command.add_argument(
        "--out", type=_directory, metavar="DIR", help="write a report with an animation of the run to DIR"
    )
    command.add_argument("--json", action="store_true", help="print the result as JSON")
    command = _add_command(
        commands, does, "compare", "compare two runs, or test two sets of seeds for significant differences"
    )
    for name in "ab":
        command.add_argument(
            name, metavar=name.upper(), help="a directory written by `run --out`, or its result.json or seeds.json"
        )
    command.add_argument(
        "--out",
        type=_directory,
        metavar="DIR",
        help="write an HTML page with both runs side by side to DIR, which must not hold a run's report",
    )
    command.add_argument("--json", action="store_true", help="print the result as JSON")
