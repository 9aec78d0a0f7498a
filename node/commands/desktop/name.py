"""The `name` command: give names to other nodes and to guests, and list them."""

import argparse
from collections.abc import Iterator
from contextlib import suppress

from node.commands.member_ids import id_prefix
from node.commands.options import CommandParser
from node.console import Console
from node.control.client import ask
from node.exits import DONE, CommandError, UsageError
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.network_spec.calls import MEMBERS
from node.sharing.calls import DESKS
from node.sharing.reconnect_grants import Agreements
from pipeline.clock import wall_ms


def name(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Set, remove or show the name of a node, or list all names."""
    home.check()
    names = PeerNames(home.names)
    if args.node is None:
        named = names.all()
        for node, text in named.items():
            console.say(f"{node}  {text}")
        if not named:
            console.say("No node has a name yet: `lucid-node name ID NAME` gives it one.")
        console.result({"names": [{"node": node, "name": text} for node, text in named.items()]})
        return DONE
    node = _find_node(home, args.node)
    text = names.get(node) if args.text is None else names.set(node, args.text)
    console.say(f"Node {node[:12]} is named {text}." if text else f"Node {node[:12]} has no name.")
    console.result({"node": node, "name": text})
    return DONE


def _find_node(home: Home, prefix: str) -> str:
    """Return the whole ID for a prefix. Raises UsageError."""
    if len(prefix) == 64:
        return prefix
    matches = {node for node in _known_nodes(home) if node.startswith(prefix)}
    if not matches:
        raise UsageError(f"no known node or connected guest has the ID {prefix}: give all 64 digits")
    if len(matches) > 1:
        raise UsageError(f"{len(matches)} nodes have an ID that starts with {prefix}: give more digits")
    return matches.pop()


def _known_nodes(home: Home) -> Iterator[str]:
    """Yield the nodes that have a name or a grant and, if the daemon is running, its members and guests."""
    yield from PeerNames(home.names).all()
    for grant in Agreements(home.agreements).list_valid(wall_ms()):
        yield from (grant.agreement.host.hex(), grant.agreement.guest.hex())
    with suppress(CommandError):
        yield from (guest["node"] for desktop in ask(home.path, DESKS)["desks"] for guest in desktop.get("guests", ()))
    with suppress(CommandError):
        yield from (member["node"] for member in ask(home.path, MEMBERS)["members"])


def define_name(parser: CommandParser) -> None:
    """Define `lucid-node name`."""
    parser.describe(
        name,
        "The web UI and the commands show the name beside the node's ID. Names stay on this device, and are not part "
        "of any recording. Without arguments, the command lists all names.",
        examples=['lucid-node name 3f9a62c01b7e "Ann (office)"', "lucid-node name"],
    )
    parser.add_argument(
        "node", metavar="ID", nargs="?", type=id_prefix, help="the ID of a node or guest, or its first digits"
    )
    parser.add_argument("text", metavar="NAME", nargs="?", help="the name; an empty string removes it")
