"""The `network` commands about voters: members, admit, dismiss and resume-voting."""

import argparse
from typing import Final

from node.commands.confirming import add_yes
from node.commands.member_ids import PREFIX_DIGITS, find_member, id_prefix
from node.commands.options import CommandParser, logged, not_logged
from node.console import Console, format_count
from node.control.client import ask
from node.exits import DONE, NO
from node.health.finality import describe_finality, describe_wait, is_waiting
from node.health.isolation import ISOLATED
from node.health.voter_changes import describe_last_seen, endorse, endorsement_warnings, wait_for_endorsements
from node.home.data_directory import Home
from node.home.peer_names import ID_DIGITS, PeerNames
from node.network_spec.calls import MEMBERS, RESUME_VOTING, EndorseResult, MemberRow

_DISMISSAL: Final = (
    "A dismissed node loses only its vote: it can still record, invite, and store other members' recordings. "
    "It counts as a storage node until its operator runs `lucid-node leave` or it has been offline for a week."
)


def members(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """List the known nodes with their roles, and describe what the voters tolerate."""
    home.check()
    members = ask(home.path, MEMBERS)
    table = [("NODE", "LAST SEEN", "ADDRESS", "ROLE")]
    table += [
        (
            PeerNames(home.names).title(row["node"], ID_DIGITS),
            "this node"
            if row["node"] == members["node"]
            else "connected"
            if row["connected"]
            else describe_last_seen(row),
            "known" if row["has_address"] else "unknown",
            _describe_role(row, members["finality"]["quorum"]),
        )
        for row in members["members"]
    ]
    node_width = max(len(node) for node, _, _, _ in table)
    width = max(len(seen) for _, seen, _, _ in table)
    for node, seen, address, role in table:
        console.say(f"{node:<{node_width}}  {seen:<{width}}  {address:<7}  {role}")
    console.say("")
    if any(row["admitted"] is False for row in members["members"]):
        console.say(_DISMISSAL)
    others = [row for row in members["members"] if row["node"] != members["node"]]
    is_isolated = bool(others) and not any(row["connected"] for row in others)
    for line in describe_finality(members["finality"], is_isolated=is_isolated):
        console.say(line)
    if is_isolated:
        console.say(ISOLATED)
    console.result(members)
    return DONE


def _describe_role(row: MemberRow, quorum: int) -> str:
    role = {
        "admitted": "admitted, about to vote",
        "absent": "admitted, votes once it is seen online",
        "waiting": f"waiting, {len(row['admit'])} of {quorum} endorsements",
    }.get(row["role"], row["role"])
    if row["admitted"] is False:
        role += ", dismissed"
    if row["dismiss"]:
        role += f", {len(row['dismiss'])} of {quorum} endorsements to dismiss"
    return role


def admit(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Endorse the admission of nodes as voters."""
    return _endorse(args, home, console, admit=True)


def dismiss(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Endorse the dismissal of a voter."""
    return _endorse(args, home, console, admit=False)


def _endorse(args: argparse.Namespace, home: Home, console: Console, *, admit: bool) -> int:
    home.check()
    members = ask(home.path, MEMBERS)
    rows = [*{row["node"]: row for row in (find_member(members, prefix) for prefix in args.nodes)}.values()]
    warnings, needs_confirmation = endorsement_warnings(members, rows, admit=admit)
    for warning in warnings:
        console.warn(f"warning: {warning}")
    if needs_confirmation and not console.confirm("Continue?", "nothing was endorsed", yes=args.yes):
        return NO
    results = endorse(home, rows, admit=admit)
    if not args.no_wait and any(result["state"] == "sent" for result in results):
        console.say("Waiting for a block to include the endorsement. Ctrl-C only stops the wait.")
        results = wait_for_endorsements(home, rows, admit=admit)
    for result in results:
        console.say(_describe_result(result, admit=admit))
    if not admit:
        console.say(_DISMISSAL)
    if is_waiting(members["finality"]):
        console.warn(f"warning: the voters cannot change while {describe_wait(members['finality'])}")
    console.result({"endorsements": results})
    return DONE


def _describe_result(result: EndorseResult, *, admit: bool) -> str:
    node = result["node"]
    done = "admitted" if admit else "dismissed"
    if result["state"] == "decided":
        return f"{node} is {done}."
    if result["state"] == "sent":
        return f"{node}: your endorsement was sent; `lucid-node network members` shows when it is in a block."
    if not result["needed"]:
        change = "starts voting, once it is online," if admit else "stops voting"
        return f"{node} has enough endorsements. It is {done} in the next epoch, and {change} a few epochs later."
    command = f"lucid-node network {'admit' if admit else 'dismiss'} {node[:ID_DIGITS]}"
    return (
        f"{node}: your endorsement is in a block. {format_count(result['needed'], 'more voter')} must run `{command}`."
    )


def resume_voting(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Let a restored voter vote without waiting for the other voters, after confirmation."""
    home.check()
    unconfirmed = ask(home.path, MEMBERS)["finality"]["unconfirmed"]
    if not unconfirmed:
        console.say("This node is not waiting for other voters after a restore: nothing was changed.")
        console.result({"resumed": False})
        return DONE
    console.warn(
        f"warning: this node has forgotten its votes, and {format_count(unconfirmed, 'more voter')} should confirm its "
        "chain. If it helped to finalise blocks that it does not have now, voting can finalise a second history and "
        "get this node expelled for ever. Continue only if the missing voters will not return, and the remaining "
        "ones show the same final checkpoint in `lucid-node status`"
    )
    if not console.confirm("Vote anyway?", "the node still waits", yes=args.yes):
        return NO
    ask(home.path, RESUME_VOTING)
    console.say("This node votes again once it has checked that its keys are not in use elsewhere.")
    console.say("If you restart it before its first vote, run this command again.")
    console.result({"resumed": True})
    return DONE


def add_commands(parser: CommandParser) -> None:
    """Add the commands about voters to `lucid-node network`."""
    parser.add_command("members", "list the network's nodes and voters", _define_members)
    parser.add_command("admit", "endorse nodes as voters", _define_admit)
    parser.add_command("dismiss", "endorse the removal of a voter", _define_dismiss)
    parser.add_command("resume-voting", "vote after a restore without waiting for the other voters", _define_resume)


def _define_members(parser: CommandParser) -> None:
    parser.describe(
        not_logged(members),
        "Also shows the quorum, and how many voters may be offline or dishonest. The node must be running.",
        examples=["lucid-node network members"],
    )


def _define_admit(parser: CommandParser) -> None:
    parser.describe(
        logged(admit),
        "A node is admitted once two thirds of the voters have run this command for it. "
        "Ask its operator for its ID, which `lucid-node status` shows: anyone can appear in the list of members.",
        examples=["lucid-node network admit 3f9a61c2e07b 8d04b7e1a95c"],
    )
    _add_endorsement_arguments(parser, "+")


def _define_dismiss(parser: CommandParser) -> None:
    parser.describe(
        logged(dismiss),
        "A node is dismissed once two thirds of the voters have run this command for it. "
        "The voters can admit it again later.",
        _DISMISSAL,
        examples=["lucid-node network dismiss 3f9a61c2e07b"],
    )
    _add_endorsement_arguments(parser, 1)


def _add_endorsement_arguments(parser: CommandParser, count: int | str) -> None:
    parser.add_argument(
        "nodes",
        metavar="ID",
        type=id_prefix,
        nargs=count,
        help=f"the ID of a known node, or at least its first {PREFIX_DIGITS} digits",
    )
    parser.add_argument("--yes", action="store_true", help="do not ask for confirmation after a warning")
    parser.add_argument("--no-wait", action="store_true", help="do not wait until the endorsement is in a block")


def _define_resume(parser: CommandParser) -> None:
    parser.describe(
        logged(resume_voting),
        "A restored voter has forgotten its votes, so it waits until enough other voters have signed on its chain. "
        "Use this only if those voters will never return. If the node's chain is missing blocks that it once helped to "
        "finalise, voting can finalise a second history and get the node expelled.",
        examples=["lucid-node network resume-voting"],
    )
    add_yes(parser)
