"""leave: a node goes for good, after others have what it held for them."""

import argparse
import time
from collections.abc import Iterator, Mapping
from typing import Any, Final

from node.commands.options import CommandParser
from node.config import Home
from node.console import Console, counted, moment, size
from node.control.client import DaemonStartingError, DaemonUnresponsiveError, NoDaemonError, ask
from node.exits import DONE, NO

LOOK_S: Final = 2.0
ABSENT_S: Final = 180.0
"""For so long a node that has ended is waited for."""
STUCK_S: Final = 60.0
"""For so long nobody was asked to take what is left: all who could have refused, and are asked again each HOUR."""


def leave(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node leave`: exit 0 when the node may be switched off; with --no-wait 1 while it may not."""
    home.check()
    facts = ask(home.path, "leave", {"for_good": not args.stay})
    if args.stay:
        console.say("This node stays, and offers its room again.")
        console.result(facts)
        return DONE
    for line in _at_stake(facts):
        console.say(line)
    if not args.no_wait and not facts["done"]:
        console.say("Ctrl-C ends this command alone: the node goes on, and `lucid-node leave` shows how far it is.")
        facts = _awaited(facts, home, console)
    for line in _verdict(facts):
        console.say(line)
    console.result(facts)
    return DONE if facts["done"] else NO


def _awaited(facts: dict[str, Any], home: Home, console: Console) -> dict[str, Any]:
    """How it stands once all is handed on, or nobody takes the rest; a line on a terminal meanwhile."""
    moved = heard = time.monotonic()
    progress, all_of_it = console.progress("handed on", total=facts["replica_bytes"]), facts["replica_bytes"]
    try:
        while not facts["done"]:
            progress.update(
                max(0, all_of_it - facts["replica_bytes"]), f"({counted(facts['replicas'], 'replica')} left)"
            )
            time.sleep(LOOK_S)
            try:
                facts, heard = ask(home.path, "leave"), time.monotonic()
            except (
                NoDaemonError,
                DaemonUnresponsiveError,
                DaemonStartingError,
            ):  # it may begin anew, as after an update, and then goes on with this
                if time.monotonic() - heard > ABSENT_S:
                    raise
                continue
            if not facts["replicas"] or facts["untaken"] < facts["replicas"]:
                moved = heard = time.monotonic()
            if not facts["leaving"] or time.monotonic() - moved > STUCK_S:
                return facts
    finally:
        progress.end()
    return facts


def _at_stake(facts: Mapping[str, Any]) -> Iterator[str]:
    """What others would lose if the node were off now."""
    if facts["replicas"]:
        yield f"This node holds {counted(facts['replicas'], 'replica')} for others ({size(facts['replica_bytes'])}), and takes no more."
    if facts["last_copies"]:
        yield f"Of {facts['last_copies']} of them nobody else has one: if it were off now, their owners could lose recordings."
    if facts["scarce_copies"]:
        yield f"{counted(facts['scarce_copies'], 'has', 'have')} fewer than three holders, this one among them."


def _verdict(facts: Mapping[str, Any]) -> Iterator[str]:
    if not facts["leaving"]:
        yield "This node stays: somebody has said so meanwhile."
    elif facts["done"]:
        yield "It holds nothing for others any more: it may be switched off now."
    elif facts["replicas"] and facts["untaken"] == facts["replicas"]:
        yield f"Nobody takes the {counted(facts['replicas'], 'replica that is', 'replicas that are')} left: there are too few other nodes with room. They are asked again each HOUR."
        yield f"If it is switched off all the same, nobody has {facts['last_copies']} of these chunks any more, but for their owners."
    else:
        yield f"It may not be switched off yet, nor before {moment(facts['not_before'])}: others have to show that they hold it."
    if facts["chunks_owed"]:
        yield f"Of your own recordings {counted(facts['chunks_owed'], 'chunk is', 'chunks are')} not with three others yet: keep this disk until `status` owes none."
    if facts["done"]:
        yield "Your own recordings stay with their holders: `lucid-node keys export --out FILE` is what brings them back elsewhere."
        yield "`lucid-node service uninstall` takes the service out, `./lucid uninstall` the program."


def define_leave(parser: CommandParser) -> None:
    """Define `lucid-node leave`."""
    parser.describe(
        leave,
        "Transfers the replicas that this node stores to other nodes, and waits until it is safe to switch the node off.",
        examples=["lucid-node leave", "lucid-node leave --no-wait"],
    )
    parser.add_argument(
        "--no-wait",
        action="store_true",
        help="start leaving or show the progress, without waiting; exit with 1 until the node can be switched off",
    )
    parser.add_argument("--stay", action="store_true", help="cancel leaving and offer storage again")
