"""The `network move` command: take this node and its recordings to another network, or to standalone use."""

import argparse

from node.commands.confirming import add_yes
from node.commands.operation import joining
from node.commands.options import CommandParser, logged
from node.exits import DONE, NO, UsageError
from node.home.data_directory import Home
from node.network_spec.credit_limit import CREDIT_LIMIT
from node.network_spec.membership import former_network_file
from node.text import value_parsers
from node.text.console import Console, format_count, shell_word


def move(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Show what a move changes, ask, and move."""
    from node.moving.move import MoveRequest, check_obstacles, move_node, plan_move  # it loads the record store

    home.check()
    if args.standalone == (args.file is not None):
        raise UsageError("a move has one destination: give an invitation or a network file, or --standalone")
    target = None if args.standalone else joining.open_source(args.file, home, console)
    request = MoveRequest(target, args.replicas_gb, args.force, args.leave_missing)
    plan = plan_move(home, request)
    check_obstacles(plan, request)
    for line in plan.changes:
        console.say(line)
    for obstacle in plan.obstacles:
        console.warn(f"warning: {obstacle}")
    if plan.changes and not console.confirm("Move this node?", "nothing was changed", yes=args.yes):
        return NO
    plan = move_node(home, request, report=console.say)
    if plan.missing:
        console.warn(f"warning: parts of {format_count(plan.missing, 'session')} were left behind")
    former = None
    if plan.old is not None and plan.changes:
        former = str(former_network_file(home.former_networks, plan.old.network))
        console.say(f"Auditors verify the earlier proofs with {shell_word(former)}.")
    if target is None:
        console.say(f"{home.path} is standalone.")
    else:
        console.say(f"{home.path} is a member of {target.terms.genesis.name}.")
        joining.advise_admission(target.terms, home, console)
    joined = None if target is None else target.terms.network
    console.result({"network": joined, "former_network_file": former, "missing": plan.missing, "changes": plan.changes})
    return DONE


def define_move(parser: CommandParser) -> None:
    """Define `lucid-node network move`."""
    parser.describe(
        logged(move),
        "Keeps the keys, recordings and proofs, and first fetches the chunks that are only on other nodes. A running "
        "node restarts by itself. If the move is interrupted, run the command again or start the node.",
        "Exits with 1 while the members need this node's vote or replicas: `lucid-node leave` hands them over. "
        "That is not required in a network whose finality waits.",
        examples=["lucid-node network move club.network", "lucid-node network move --standalone"],
    )
    parser.add_argument("file", metavar="LINK|FILE", nargs="?", help=joining.SOURCE_HELP)
    parser.add_argument("--standalone", action="store_true", help="leave the network without joining another")
    parser.add_argument(
        "--replicas-gb",
        metavar="N",
        type=value_parsers.quota,
        help=f"gigabytes of disk for other nodes' chunks (default: unchanged); {CREDIT_LIMIT}",
    )
    parser.add_argument(
        "--force", action="store_true", help="move even if members may need this node, or a recording is running"
    )
    parser.add_argument("--leave-missing", action="store_true", help="move even if some sessions cannot be fetched")
    add_yes(parser)
