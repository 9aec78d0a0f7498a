"""The `name` command: give names to other nodes and to guests, and list them."""

import argparse

from node.commands.known_nodes import find_node
from node.commands.member_ids import id_prefix
from node.commands.options import CommandParser, logged
from node.exits import DONE
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.text.console import Console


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
    node = find_node(home, args.node)
    text = names.get(node) if args.text is None else names.set(node, args.text)
    console.say(f"Node {node[:12]} is named {text}." if text else f"Node {node[:12]} has no name.")
    console.result({"node": node, "name": text})
    return DONE


def define_name(parser: CommandParser) -> None:
    """Define `lucid-node name`."""
    parser.describe(
        logged(name),
        "The web UI and the commands show the name beside the node's ID. Names stay on this device, and are not part "
        "of any recording. Without arguments, the command lists all names.",
        examples=['lucid-node name 3f9a62c01b7e "Ann (office)"', "lucid-node name"],
    )
    parser.add_argument(
        "node", metavar="ID", nargs="?", type=id_prefix, help="the ID of a node or guest, or its first digits"
    )
    parser.add_argument("text", metavar="NAME", nargs="?", help="the name; an empty string removes it")
