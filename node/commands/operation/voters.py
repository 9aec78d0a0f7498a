"""The `network` commands about voters: members, admit, dismiss, exclude and resume-voting."""

import argparse
from collections.abc import Iterator
from typing import Final

from node.commands.confirming import add_yes
from node.commands.member_ids import PREFIX_DIGITS, find_member, id_of_name
from node.commands.options import CommandParser, logged, not_logged
from node.control.client import ask
from node.exits import DONE, NO, UnavailableError
from node.health.finality import describe_finality, describe_wait, is_waiting
from node.health.isolation import ISOLATED
from node.health.network_summary import describe_last_seen
from node.health.voter_changes import (
    describe_admission,
    endorse,
    endorsement_warnings,
    tolerance_change,
    wait_for_endorsements,
)
from node.home.data_directory import Home
from node.home.peer_names import ID_DIGITS, PeerNames
from node.network_spec.calls import MEMBERS, RESUME_VOTING, EndorseResult, MemberList, MemberRow
from node.text.console import Console, format_count
from node.text.value_parsers import line

_DISMISSAL: Final = (
    "A dismissed node loses its vote, and its own share of space unless it stores for others. "
    "It can still record, invite, and store other members' recordings. "
    "It counts as a storage node until the voters run `lucid-node network exclude ID`, its operator runs "
    "`lucid-node leave`, or it has been offline for a week."
)
_NO_VOTE: Final = (
    "A node that is admitted without a vote gets the same share of space as a voter, and finality never waits for it. "
    "`lucid-node network dismiss ID` revokes that. Members that run release 0.5.0 or earlier treat it as dismissed."
)
_EXCLUSION: Final = (
    "An excluded node gets no new replicas, and is asked to delete each one that it has once other members store it. "
    "It can still record and invite, but its new recordings get no replicas. "
    "Members that run release 0.3.0 or earlier ignore the exclusion."
)


def members(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """List the known nodes with their roles, and describe what the voters tolerate."""
    home.check()
    members = ask(home.path, MEMBERS)
    if problem := members["finality"].get("own_problem"):
        console.say(f"This list may be out of date: {problem['message']}")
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
    for note in _notes(members):
        console.say(note)
    console.result(members)
    return DONE


def _notes(known: MemberList) -> Iterator[str]:
    others = [row for row in known["members"] if row["node"] != known["node"]]
    if not all(row.get("name") for row in others):
        yield "`lucid-node name ID NAME` gives a member a name, which other members do not see."
    if any(row["admitted"] is False and not (row.get("excluded") or row.get("no_vote")) for row in known["members"]):
        yield _DISMISSAL
    if not all(row["connected"] for row in others):
        yield "`lucid-node network peers` shows why a member is not connected."
    is_isolated = bool(others) and not any(row["connected"] for row in others)
    if "own_problem" not in known["finality"]:
        finality = known["finality"].copy()
        finality["joining"] += sum(row["role"] == "absent" and row["connected"] for row in others)
        yield from describe_finality(finality, is_isolated=is_isolated)
    if is_isolated:
        yield ISOLATED


def _describe_role(row: MemberRow, quorum: int) -> str:
    role = {
        "admitted": "admitted, about to vote",
        "absent": "admitted, votes once the chain shows it online",
        "waiting": f"waiting, {len(row['admit'])} of {quorum} endorsements",
    }.get(row["role"], row["role"])
    if row["admitted"] is False:
        role += ", admitted without a vote" if row.get("no_vote") else ", dismissed"
    if agreed := row.get("admit_no_vote"):
        role += f", {len(agreed)} of {quorum} endorsements to admit without a vote"
    if row["dismiss"]:
        role += f", {len(row['dismiss'])} of {quorum} endorsements to dismiss"
    if row.get("leaving"):
        role += ", leaving the network"
    if row.get("excluded"):
        role += ", excluded from storage"
    if agreed := row.get("storage_endorsers"):
        role += f", {len(agreed)} of {quorum} endorsements to {'undo that' if row.get('excluded') else 'exclude'}"
    return role


def admit(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Endorse the admission of nodes as voters, or without a vote."""
    return _endorse(args, home, console, admit=True, no_vote=args.no_vote)


def dismiss(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Endorse the dismissal of a voter."""
    return _endorse(args, home, console, admit=False)


def exclude(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Endorse a member's exclusion from storage and its dismissal, or the end of its exclusion from storage."""
    members, rows = _choose(args, home)
    dismissed = [] if args.undo else rows
    if not _confirm(args, console, members, dismissed, admit=False):
        return NO
    endorse(home, rows, admit=args.undo, storage=True)  # first, so that both fit into one block
    votes = _send(args, home, console, dismissed, admit=False)
    (result,) = _send(args, home, console, rows, admit=args.undo, storage=True)
    verb, done = ("exclude --undo", "allowed to store replicas") if args.undo else ("exclude", "excluded")
    console.say(_describe_result(rows[0], result, verb, done))
    if not args.undo:
        console.say(_EXCLUSION)
    elif rows[0]["admitted"] is False:
        console.say("Only `lucid-node network admit ID` makes it a voter again.")
    _warn_of_wait(console, members)
    console.result({"endorsements": votes, "storage": result})
    return DONE


def _endorse(args: argparse.Namespace, home: Home, console: Console, *, admit: bool, no_vote: bool = False) -> int:
    members, rows = _choose(args, home)
    as_voters = admit and not no_vote
    if change := tolerance_change(members, rows, admit=as_voters):
        console.say(change.describe())
    if not _confirm(args, console, members, rows, admit=as_voters):
        return NO
    results = _send(args, home, console, rows, admit=admit, no_vote=no_vote)
    if no_vote:
        verb, done, note = "admit --no-vote", "admitted without a vote", _NO_VOTE
    elif admit:
        verb, done, note = "admit", "admitted", describe_admission(home, members, rows) or ""
    else:
        verb, done, note = "dismiss", "dismissed", _DISMISSAL
    for row, result in zip(rows, results, strict=True):
        console.say(_describe_result(row, result, verb, done))
    if note:
        console.say(note)
    _warn_of_wait(console, members)
    console.result({"endorsements": results, "tolerance": None if change is None else change._asdict()})
    return DONE


def _choose(args: argparse.Namespace, home: Home) -> tuple[MemberList, list[MemberRow]]:
    """Return all members, and those that the command names."""
    prefixes = [id_of_name(PeerNames(home.names), text) for text in args.nodes]
    home.check()
    members = ask(home.path, MEMBERS)
    return members, [*{row["node"]: row for row in (find_member(members, prefix) for prefix in prefixes)}.values()]


def _confirm(
    args: argparse.Namespace, console: Console, known: MemberList, rows: list[MemberRow], *, admit: bool
) -> bool:
    warnings, needs_confirmation = endorsement_warnings(known, rows, admit=admit)
    for warning in warnings:
        console.warn(f"warning: {warning}")
    return not needs_confirmation or console.confirm("Continue?", "nothing was endorsed", yes=args.yes)


def _send(
    args: argparse.Namespace,
    home: Home,
    console: Console,
    rows: list[MemberRow],
    *,
    admit: bool,
    storage: bool = False,
    no_vote: bool = False,
) -> list[EndorseResult]:
    results = endorse(home, rows, admit=admit, storage=storage, no_vote=no_vote)
    if args.no_wait or all(result["state"] != "sent" for result in results):
        return results
    console.say("Waiting for a block to include the endorsement. Ctrl-C only stops the wait.")
    return wait_for_endorsements(home, rows, admit=admit, storage=storage, no_vote=no_vote)


def _warn_of_wait(console: Console, known: MemberList) -> None:
    if problem := known["finality"].get("own_problem"):
        console.warn(f"warning: {problem['message']}")
    elif is_waiting(known["finality"]):
        console.warn(f"warning: the voters cannot change while {describe_wait(known['finality'])}")


def _describe_result(row: MemberRow, result: EndorseResult, verb: str, done: str) -> str:
    node = f"{name} ({row['node']})" if (name := row.get("name")) else row["node"]
    if result["state"] == "decided":
        return f"{node} is {done}."
    if result["state"] == "sent":
        return f"{node}: your endorsement was sent; `lucid-node network members` shows when it is in a block."
    if not result["needed"]:
        change = {"admit": "starts voting, once it is online,", "dismiss": "stops voting"}.get(verb)
        if verb != "admit" and row["role"] != "voter":
            change = None
        later = f", and {change} a few epochs later" if change else ""
        return f"{node} has enough endorsements. It is {done} in the next epoch{later}."
    command = f"lucid-node network {verb} {row['node'][:ID_DIGITS]}"
    return (
        f"{node}: your endorsement is in a block. {format_count(result['needed'], 'more voter')} must run `{command}`."
    )


def resume_voting(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Let a restored voter vote without waiting for the other voters, after confirmation."""
    home.check()
    finality = ask(home.path, MEMBERS)["finality"]
    if not finality["unconfirmed"]:
        console.say("This node is not waiting for other voters after a restore: nothing was changed.")
        console.result({"resumed": False})
        return DONE
    if problem := finality.get("own_problem"):
        raise UnavailableError(problem["message"])
    if "restore" in finality and finality["restore"]["reason"] == "lost_source":
        return _abandon_lost_blocks(home, console, yes=args.yes)
    console.warn(
        "warning: this node has forgotten its votes, and too few other voters have confirmed its chain. If it helped "
        "to finalise blocks that it does not have now, voting can finalise a second history and get this node expelled "
        "for ever. Continue only if every member that may ever return shows the same final checkpoint in "
        "`lucid-node status --verbose`"
    )
    if not console.confirm("Vote anyway?", "the node still waits", yes=args.yes):
        return NO
    ask(home.path, RESUME_VOTING)
    console.say("This node votes again once it has checked that its keys are not in use elsewhere.")
    console.say("If you restart it before its first vote, run this command again.")
    console.result({"resumed": True})
    return DONE


def _abandon_lost_blocks(home: Home, console: Console, *, yes: bool) -> int:
    console.warn(
        "warning: this node has lost blocks that its last vote builds on. Without them its next vote contradicts that "
        "one, and a member that kept both can get this node expelled for ever. Continue only if finality still waits "
        "while every member that may ever return is online"
    )
    if not console.confirm("Give up the lost blocks?", "the node still waits", yes=yes):
        return NO
    ask(home.path, RESUME_VOTING)
    console.say("This node now waits like a restored voter: `lucid-node status` shows what it needs to vote again.")
    console.result({"resumed": True})
    return DONE


def add_commands(parser: CommandParser) -> None:
    """Add the commands about voters to `lucid-node network`."""
    parser.add_command("members", "list the network's nodes and voters", _define_members)
    parser.add_command("admit", "endorse nodes as voters, or as members without a vote", _define_admit)
    parser.add_command("dismiss", "endorse the end of a node's admission", _define_dismiss)
    parser.add_command("exclude", "endorse the exclusion of a member from storage and voting", _define_exclude)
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
        "Ask its operator for its ID, which `lucid-node status` shows: anyone can appear in the list of members. "
        "Voters should always be online, so admit laptops with --no-vote.",
        _NO_VOTE,
        examples=[
            "lucid-node network admit 3f9a61c2e07b 8d04b7e1a95c",
            "lucid-node network admit --no-vote 51c7e0d94b26",
        ],
    )
    _add_endorsement_arguments(parser, "+")
    parser.add_argument(
        "--no-vote", action="store_true", help="give a share of space but no vote; a voter loses its vote"
    )
    parser.keep_abbreviations("--no-wait")


def _define_dismiss(parser: CommandParser) -> None:
    parser.describe(
        logged(dismiss),
        "A node is dismissed once two thirds of the voters have run this command for it. "
        "The voters can admit it again later.",
        _DISMISSAL,
        examples=["lucid-node network dismiss 3f9a61c2e07b"],
    )
    _add_endorsement_arguments(parser, 1)


def _define_exclude(parser: CommandParser) -> None:
    parser.describe(
        logged(exclude),
        "A node is dismissed and excluded from storage once two thirds of the voters have run this command for it.",
        _EXCLUSION,
        examples=["lucid-node network exclude 3f9a61c2e07b"],
    )
    _add_endorsement_arguments(parser, 1)
    parser.add_argument("--undo", action="store_true", help="let the node store replicas again")


def _add_endorsement_arguments(parser: CommandParser, count: int | str) -> None:
    parser.add_argument(
        "nodes",
        metavar="ID",
        type=line,
        nargs=count,
        help=f"the ID of a known node, at least its first {PREFIX_DIGITS} digits, or the name that you gave it",
    )
    parser.add_argument("--yes", action="store_true", help="do not ask for confirmation after a warning")
    parser.add_argument("--no-wait", action="store_true", help="do not wait until the endorsement is in a block")


def _define_resume(parser: CommandParser) -> None:
    parser.describe(
        logged(resume_voting),
        "A restored voter has forgotten its votes, so it waits until enough other voters have signed on its chain. "
        "Use this only if those voters will never return, or if this node is the only voter, and first compare the "
        "final checkpoint with every member. If the node's chain is missing blocks that it once helped to "
        "finalise, voting can finalise a second history and get the node expelled. "
        "A voter that has lost blocks that its last vote builds on gives them up instead, and then waits like a "
        "restored voter. It too risks expulsion.",
        examples=["lucid-node network resume-voting"],
    )
    add_yes(parser)
