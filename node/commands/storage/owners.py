"""The `store` commands with which a volunteer lists, limits and refuses the owners of replicas."""

import argparse
from typing import Final

from consensus.ids import NodeId
from node.commands.known_nodes import find_node
from node.commands.member_ids import id_of_name
from node.commands.options import CommandParser, logged, not_logged
from node.exits import DONE, UsageError
from node.home.data_directory import Home
from node.home.peer_names import ID_DIGITS, PeerNames
from node.text.console import Console, size
from node.text.value_parsers import InvalidValueError
from node.volunteering.calls import OwnerRow
from node.volunteering.explanations import describe_handover
from node.volunteering.owners import limit_owner, list_owners, parse_limit

_HANDED_OVER: Final = "are deleted only after other members have taken them over. The node need not be restarted."


def show_owners(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print how much each owner stores on this node."""
    listing = list_owners(home)
    names = PeerNames(home.names)
    if listing["owners"]:
        console.say(f"{'OWNER':<{ID_DIGITS}}  {'STORED':>9}  {'LIMIT':>9}  {'STANDING':<12}  NAME")
    else:
        console.say("This node stores no replicas for other members.")
    for row in listing["owners"]:
        console.say(f"{_format_row(row)}  {names.get(row['node'])}".rstrip())
    if (shared := listing["shared_allowance"]) is not None:
        console.say(
            f"Owners that are neither admitted nor contributing share {size(shared['size'])}, "
            f"and use {size(shared['used'])} of it."
        )
    for line in describe_handover(listing["handover"]):
        console.say(line)
    console.result(listing)
    return DONE


def _format_row(row: OwnerRow) -> str:
    limit = "none" if row["limit"] is None else size(row["limit"]) if row["limit"] else "refused"
    standing = "lease lapsed" if row["lapsed"] else row["standing"] or "-"
    return f"{row['node'][:ID_DIGITS]}  {size(row['bytes']):>9}  {limit:>9}  {standing:<12}"


def set_limit(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Set or remove an owner's limit."""
    try:
        limit = parse_limit(" ".join(args.size)) if args.size else None
    except InvalidValueError as error:
        raise UsageError(str(error)) from error
    held = {row["node"]: row["bytes"] for row in list_owners(home)["owners"]}
    names = PeerNames(home.names)
    owner = find_node(home, id_of_name(names, args.owner), also_known=held)
    limit_owner(home, NodeId(bytes.fromhex(owner)), limit)
    title, stored = names.title(owner), held.get(owner, 0)
    if limit is None:
        console.say(f"You have no limit for {title} now.")
    else:
        amount = f"up to {size(limit)}" if limit else "nothing"
        console.say(f"{title} may store {amount} here. `lucid-node store allow {owner[:ID_DIGITS]}` undoes this.")
        if stored > limit:
            console.say(
                f"{size(stored - limit)} will be handed over to other members first: "
                "`lucid-node status` shows the progress."
            )
    console.result({"node": owner, "bytes": stored, "limit": limit})
    return DONE


def add_owner_commands(parser: CommandParser) -> None:
    """Add these commands to `lucid-node store`."""
    parser.add_command("owners", "show how much each owner stores on this node", _define_owners)
    parser.add_command("limit", "set how much an owner may store on this node", _define_limit)
    parser.add_command("refuse", "store nothing for an owner", _define_refuse)
    parser.add_command("allow", "remove an owner's limit or refusal", _define_allow)


def _add_owner(parser: CommandParser) -> None:
    parser.add_argument("owner", metavar="OWNER", help="the owner's ID or name, from `lucid-node store owners`")


def _define_owners(parser: CommandParser) -> None:
    parser.describe(
        not_logged(show_owners),
        "An owner's standing in the network is shown only while the node is running.",
        examples=["lucid-node store owners"],
    )


def _define_limit(parser: CommandParser) -> None:
    parser.describe(
        logged(set_limit),
        f"Replicas above the limit {_HANDED_OVER} "
        "For an owner that is neither admitted nor contributing, the limit replaces the allowance that those share.",
        examples=["lucid-node store limit 3f9a1c0b72de 5GB"],
    )
    _add_owner(parser)
    parser.add_argument("size", metavar="SIZE", nargs="+", help="such as 500MB; gigabytes if it has no unit")


def _define_refuse(parser: CommandParser) -> None:
    parser.describe(
        logged(set_limit), f"The owner's replicas {_HANDED_OVER}", examples=["lucid-node store refuse 3f9a1c0b72de"]
    )
    _add_owner(parser)
    parser.set_defaults(size=["0"])


def _define_allow(parser: CommandParser) -> None:
    parser.describe(logged(set_limit), examples=["lucid-node store allow 3f9a1c0b72de"])
    _add_owner(parser)
    parser.set_defaults(size=None)
