"""The `onion` commands: show and rotate this node's onion address."""

import argparse

from node.commands.options import CommandParser, logged, not_logged
from node.exits import DONE
from node.home.data_directory import Home
from node.text.console import Console, format_count, format_time
from node.tor.onion import SUFFIX
from node.tor.transport import PORT
from node.transport.setup import onion_status, rotate_onion


def show(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print the onion address from the disk, whether or not the node is running."""
    status = onion_status(home)
    console.say(
        f"onion      {status['onion']}, for {format_count(status['days'], 'day')}: since {format_time(status['since'])}"
    )
    if (old := status["old"]) is not None:
        console.say(f"previous   {old['onion']}, reachable until {format_time(old['until'])}")
    console.result(status)
    return DONE


def rotate(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Rotate the onion address, and wait until the new one is reachable. This can take minutes."""
    status, is_named = rotate_onion(home, emergency=args.emergency)
    console.say(f"This node is now reachable at {status['onion']}.")
    if (old := status["old"]) is not None:
        console.say(f"The old onion address works until {format_time(old['until'])}.")
    console.say("Earlier invitations name the old address: create new ones with `lucid-node network invite`.")
    if is_named:
        address = f"/onion3/{status['onion'].removesuffix(SUFFIX)}:{PORT}"
        console.say(
            "The network file lists the old address for bootstrapping. Sign a new revision while both addresses work:"
        )
        console.say(f"    lucid-node network revise FILE --bootstrap {address} --out NEW")
    console.result({**status, "named": is_named})
    return DONE


def define_onion(parser: CommandParser) -> None:
    """Define `lucid-node onion`."""
    parser.describe(
        not_logged(show),
        "Without a subcommand, shows the current onion address and its age.",
        examples=["lucid-node onion"],
    )
    parser.add_command("rotate", "move this node to a new onion address", _define_rotate)


def _define_rotate(parser: CommandParser) -> None:
    parser.describe(
        logged(rotate),
        "The peer directory announces the new address, and the old one keeps working for 14 days. This can take "
        "several minutes. To rotate automatically, set `rotate_days` under [tor] in config.toml; "
        "that does not apply to a node that the network file lists as a bootstrap node.",
        examples=["lucid-node onion rotate"],
    )
    parser.add_argument(
        "--emergency", action="store_true", help="shut down the old address immediately, because its key is compromised"
    )
