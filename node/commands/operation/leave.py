"""The `leave` command: hand over the vote and the stored replicas and leave the network permanently."""

import argparse
from collections.abc import Iterator

from node.commands.options import CommandParser, logged
from node.exits import DONE, NO
from node.health.finality import describe_tolerance
from node.health.voter_changes import describe_handover
from node.home.data_directory import Home
from node.joining.leaving import is_refused, set_leaving, wait_for_handover
from node.network_spec.calls import LeaveResult
from node.text.console import Console, format_count, format_time, size


def leave(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Start or cancel this node's departure from the network. Exit with 0 once it can be switched off, else with 1."""
    result = set_leaving(home, is_leaving=not args.stay)
    if args.stay:
        console.say("This node stays in the network and offers storage again.")
        console.say("If it has given up a vote, the voters can return it with `lucid-node network admit ID`.")
        console.result(result)
        return DONE
    for line in _at_stake(result):
        console.say(line)
    if not args.no_wait and not result["done"] and not is_refused(result):
        console.say("Ctrl-C only stops the wait: the node continues, and `lucid-node leave` shows its progress.")
        result = _wait_with_progress(result, home, console)
    elif not result["done"] and not is_refused(result):
        console.say("This node is now leaving, and continues in the background: keep it running.")
        console.say("`lucid-node leave` shows when it can be switched off, and `lucid-node leave --stay` cancels.")
    for line in _verdict(result):
        console.say(line)
    console.result(result)
    return DONE if result["done"] else NO


def _wait_with_progress(result: LeaveResult, home: Home, console: Console) -> LeaveResult:
    total = result["replica_bytes"]
    progress = console.progress("handed over", total=total)

    def show(now: LeaveResult) -> None:
        progress.update(max(0, total - now["replica_bytes"]), f"({format_count(now['replicas'], 'replica')} left)")

    try:
        return wait_for_handover(home, result, show)
    finally:
        progress.end()


def _at_stake(result: LeaveResult) -> Iterator[str]:
    """Describe what other nodes would lose if this node were switched off now."""
    if (vote := result.get("vote")) and vote["state"] != "free" and not is_refused(result):
        yield f"Finality may still need this node: {describe_handover(vote)}."
        if vote["state"] == "resigning" and vote["remaining"] <= 2:
            yield f"With the {format_count(vote['remaining'], 'voter')} left, {describe_tolerance(vote['remaining'])}."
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
    elif (vote := result.get("vote")) and is_refused(result):
        yield f"Do not switch this node off: {describe_handover(vote)}."
        yield "It hands over its replicas meanwhile, and its vote once it can. `lucid-node leave --stay` cancels both."
    elif result["replicas"] and result["untaken"] == result["replicas"]:
        cause = (
            "the members that could store them are offline or have no free space"
            if result.get("has_successors", True)
            else "apart from their owners, no member that may store them offers disk space"
        )
        yield (
            f"No node accepts the remaining {format_count(result['replicas'], 'replica')}: "
            f"{cause}. The node retries regularly (hourly on mainnet)."
        )
        yield (
            f"If you switch it off anyway, {result['last_copies']} of these chunks will exist only on their owners' "
            "disks: ask the owners to run `lucid-node backup --chunks --to DIR` first."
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
        logged(leave),
        "Hands this node's vote and the replicas that it stores over to other nodes, "
        "and waits until it is safe to switch the node off. If that cannot finish, it says why and exits with 1.",
        examples=["lucid-node leave", "lucid-node leave --no-wait"],
    )
    parser.add_argument(
        "--no-wait",
        action="store_true",
        help="return at once, while the node continues to leave in the background; "
        "exit with 0 if it can be switched off now, and with 1 if not yet",
    )
    parser.add_argument("--stay", action="store_true", help="cancel leaving and offer storage again")
