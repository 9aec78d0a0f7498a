"""The `leave` command: hand over the vote and the stored replicas and leave the network permanently."""

import argparse
import re
from collections.abc import Iterator

from node.commands.money.key_stakes import print_key_stakes
from node.commands.options import CommandParser, logged
from node.exits import DONE, NO
from node.health.departure import waits_of
from node.health.finality import describe_tolerance
from node.home.data_directory import Home
from node.joining.leaving import is_refused, set_leaving, wait_for_handover
from node.network_spec.calls import LeaveResult
from node.network_spec.membership import joined_network
from node.sessions.storage.own_lease import describe_absence
from node.text.console import Console, format_count, size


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
    stakes = print_key_stakes(home, console)
    shown: dict[str, str] = {}
    if not args.no_wait and not result["done"] and not is_refused(result.get("vote")):
        console.say("Ctrl-C only stops the wait: the node continues, and `lucid-node leave` shows its progress.")
        result = _wait_with_progress(result, home, console, shown)
        stakes = print_key_stakes(home, console, stakes)  # the wait can take days
    elif not result["done"] and not is_refused(result.get("vote")):
        console.say("This node is now leaving, and continues in the background: keep it running.")
        console.say("`lucid-node leave` shows when it can be switched off, and `lucid-node leave --stay` cancels.")
    for line in _verdict(result, home, shown, is_key_needed=any(stake["is_at_risk"] for stake in stakes)):
        console.say(line)
    console.result({**result, "key_stakes": stakes})
    return DONE if result["done"] else NO


def _wait_with_progress(result: LeaveResult, home: Home, console: Console, shown: dict[str, str]) -> LeaveResult:
    """Wait, and print each kind of wait once. `shown` receives the printed messages by code."""
    total = result["replica_bytes"]
    progress = console.progress("handed over", total=total)

    def show(now: LeaveResult) -> None:
        for wait in waits_of(now):
            if wait["code"] not in shown:
                shown[wait["code"]] = wait["message"]
                console.say(f"Waiting: {wait['message']}.")
        progress.update(max(0, total - now["replica_bytes"]), f"({format_count(now['replicas'], 'replica')} left)")

    try:
        return wait_for_handover(home, result, show, waits_of)
    finally:
        progress.end()


def _at_stake(result: LeaveResult) -> Iterator[str]:
    """Describe what other nodes would lose if this node were switched off now."""
    if (vote := result.get("vote")) and vote["state"] == "resigning" and vote["remaining"] <= 2:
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


def _waits(result: LeaveResult, shown: dict[str, str]) -> Iterator[str]:
    """Describe what the node waits for, and the price of not waiting for an obstacle to end."""
    waits = waits_of(result)
    warning = f"Do not switch this node off{'' if any(wait['needs_action'] for wait in waits) else ' yet'}:"
    causes = [_refer_back(wait["message"]) if wait["message"] in shown.values() else wait["message"] for wait in waits]
    if len(causes) > 1:
        yield warning
    yield from (f"{'  -' if len(causes) > 1 else warning} {cause}." for cause in causes)
    if is_refused(result.get("vote")):
        yield "It hands over its replicas meanwhile, and its vote once it can. `lucid-node leave --stay` cancels both."
    if not result["replicas"] or not any(wait["needs_action"] and wait["code"] != "vote" for wait in waits):
        return
    if result["last_copies"]:
        yield (
            f"The node keeps trying. If you switch it off anyway, {format_count(result['last_copies'], 'chunk')} will "
            "exist only on their owners' disks: ask the owners to run `lucid-node backup --chunks --to DIR` first."
        )
    else:
        yield "The node keeps trying. If you switch it off anyway, each chunk loses a copy, but has another on record."


def _refer_back(message: str) -> str:
    """Shorten a message that has been printed already to its first clause."""
    return f"{re.split('[,:] ', message)[0]} (see above)"


def _verdict(result: LeaveResult, home: Home, shown: dict[str, str], *, is_key_needed: bool) -> Iterator[str]:
    if not result["leaving"]:
        yield "This node stays in the network: leaving was cancelled in the meantime."
    elif result["done"] and is_key_needed:
        yield "The node no longer stores anything for others, but do not erase it: its key is still needed (see above)."
        yield "Keep it running for those steps. `lucid-node status` lists the ones that remain."
    elif result["done"]:
        yield "The node no longer stores anything for others: it can be switched off now."
    else:
        yield from _waits(result, shown)
    if result["chunks_owed"]:
        yield (
            f"Of your own recordings, {format_count(result['chunks_owed'], 'chunk is', 'chunks are')} not fully "
            "replicated yet: keep this disk until `status` shows no pending replicas."
        )
    if result["done"]:
        if (terms := joined_network(home)) is not None:
            yield describe_absence(terms)
        yield "To restore your recordings from the network elsewhere, you need `lucid-node keys export --out FILE`."
        if not is_key_needed:
            yield "`lucid-node service uninstall` removes the service, and `./lucid uninstall` removes the program."


def define_leave(parser: CommandParser) -> None:
    """Define `lucid-node leave`."""
    parser.describe(
        logged(leave),
        "Hands this node's vote and the replicas that it stores over to other nodes, "
        "and waits until it is safe to switch the node off. If that cannot finish, it says why and exits with 1.",
        "It also names the money and the roles that depend on this node's key. They do not change the exit code.",
        examples=["lucid-node leave", "lucid-node leave --no-wait"],
    )
    parser.add_argument(
        "--no-wait",
        action="store_true",
        help="return at once, while the node continues to leave in the background; "
        "exit with 0 if it can be switched off now, and with 1 if not yet",
    )
    parser.add_argument("--stay", action="store_true", help="cancel leaving and offer storage again")
