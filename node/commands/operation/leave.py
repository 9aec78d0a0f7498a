"""The `leave` command: hand over the stored replicas and leave the network permanently."""

import argparse
import time
from collections.abc import Iterator
from typing import Final

from node.commands.options import CommandParser
from node.console import Console, format_count, format_time, size
from node.control.client import DaemonStartingError, DaemonUnresponsiveError, NoDaemonError, ask
from node.exits import DONE, NO
from node.home.data_directory import Home
from node.network_spec.calls import LEAVE, LeaveArguments, LeaveResult

POLL_INTERVAL_S: Final = 2.0
ABSENT_S: Final = 180.0
"""How long to wait for a daemon that has stopped responding."""
STUCK_S: Final = 60.0
"""How long to wait after every eligible node has refused the remaining replicas. The daemon retries each epoch."""


def leave(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Start or cancel this node's departure from the network. Exit with 0 once it can be switched off, else with 1."""
    home.check()
    result = ask(home.path, LEAVE, LeaveArguments(for_good=not args.stay))
    if args.stay:
        console.say("This node stays in the network and offers storage again.")
        console.result(result)
        return DONE
    for line in _at_stake(result):
        console.say(line)
    if not args.no_wait and not result["done"]:
        console.say("Ctrl-C only stops the wait: the node continues, and `lucid-node leave` shows its progress.")
        result = _wait_for_handover(result, home, console)
    elif not result["done"]:
        console.say("This node is now leaving, and hands over its replicas in the background: keep it running.")
        console.say("`lucid-node leave` shows when it can be switched off, and `lucid-node leave --stay` cancels.")
    for line in _verdict(result):
        console.say(line)
    console.result(result)
    return DONE if result["done"] else NO


def _wait_for_handover(result: LeaveResult, home: Home, console: Console) -> LeaveResult:
    """Show progress until all replicas are handed over or no node accepts the rest, and return the final state."""
    moved = heard = time.monotonic()
    progress = console.progress("handed over", total=result["replica_bytes"])
    all_of_it = result["replica_bytes"]
    try:
        while not result["done"]:
            progress.update(
                max(0, all_of_it - result["replica_bytes"]), f"({format_count(result['replicas'], 'replica')} left)"
            )
            time.sleep(POLL_INTERVAL_S)
            try:
                result = ask(home.path, LEAVE)
                heard = time.monotonic()
            except (
                NoDaemonError,
                DaemonUnresponsiveError,
                DaemonStartingError,
            ):  # the daemon may be restarting, as after an update, and then resumes leaving
                if time.monotonic() - heard > ABSENT_S:
                    raise
                continue
            if not result["replicas"] or result["untaken"] < result["replicas"]:
                moved = heard = time.monotonic()
            if not result["leaving"] or time.monotonic() - moved > STUCK_S:
                return result
    finally:
        progress.end()
    return result


def _at_stake(result: LeaveResult) -> Iterator[str]:
    """Describe what other nodes would lose if this node were switched off now."""
    if result["replicas"]:
        yield (
            f"This node stores {format_count(result['replicas'], 'replica')} for others "
            f"({size(result['replica_bytes'])}), "
            "and accepts no more."
        )
    if result["last_copies"]:
        yield (
            f"It has the only replica of {format_count(result['last_copies'], 'chunk')}: "
            "switching it off now could lose other people's recordings."
        )
    if result["scarce_copies"]:
        yield (
            f"{format_count(result['scarce_copies'], 'chunk is', 'chunks are')} on fewer than three storage nodes, "
            "including this one."
        )


def _verdict(result: LeaveResult) -> Iterator[str]:
    if not result["leaving"]:
        yield "This node stays in the network: leaving was cancelled in the meantime."
    elif result["done"]:
        yield "The node no longer stores anything for others: it can be switched off now."
    elif result["replicas"] and result["untaken"] == result["replicas"]:
        yield (
            f"No node accepts the remaining {format_count(result['replicas'], 'replica')}: "
            "too few other nodes have free space. The node retries regularly (hourly on mainnet)."
        )
        yield (
            f"If you switch it off anyway, {result['last_copies']} of these chunks will exist only on their owners' "
            "disks."
        )
    elif result["not_before"] is not None:
        yield (
            f"Do not switch the node off yet, and not before {format_time(result['not_before'])}: "
            "other nodes must first prove that they store the replicas."
        )
    if result["chunks_owed"]:
        yield (
            f"Of your own recordings, {format_count(result['chunks_owed'], 'chunk is', 'chunks are')} not fully "
            "replicated yet: keep this disk until `status` shows no pending replicas."
        )
    if result["done"]:
        yield (
            "Your own recordings stay on their storage nodes. To restore them elsewhere you need `lucid-node keys "
            "export --out FILE`."
        )
        yield "`lucid-node service uninstall` removes the service, and `./lucid uninstall` removes the program."


def define_leave(parser: CommandParser) -> None:
    """Define `lucid-node leave`."""
    parser.describe(
        leave,
        "Transfers the replicas that this node stores to other nodes, "
        "and waits until it is safe to switch the node off.",
        examples=["lucid-node leave", "lucid-node leave --no-wait"],
    )
    parser.add_argument(
        "--no-wait",
        action="store_true",
        help="return at once, while the node continues to leave in the background; "
        "exit with 0 if it can be switched off now, and with 1 if not yet",
    )
    parser.add_argument("--stay", action="store_true", help="cancel leaving and offer storage again")
