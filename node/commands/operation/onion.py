"""The `onion` commands: show and rotate this node's onion address."""

import argparse
from typing import Final, TypedDict

from node.commands.options import CommandParser
from node.console import Console, format_count, format_time
from node.control.client import ask
from node.exits import DONE, UsageError
from node.home.data_directory import Home
from node.network_spec.calls import ONION_ROTATE, OnionRotateArguments
from node.network_spec.membership import carrier_of, joined_network
from node.network_spec.network_file import Carrier
from node.tor.onion import SUFFIX, onion_of
from node.tor.transport import PORT
from node.transport_setup import onion_keys, onion_since
from pipeline.clock import wall_ms

DAY_MS: Final = 86_400_000


class _FormerOnion(TypedDict):
    onion: str
    until: int


class _OnionState(TypedDict):
    onion: str
    since: int
    days: int
    old: _FormerOnion | None


def show(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print the onion address from the disk, whether or not the node is running."""
    _check(home)
    status = _status(home)
    console.say(
        f"onion      {status['onion']}, for {format_count(status['days'], 'day')}: since {format_time(status['since'])}"
    )
    if (old := status["old"]) is not None:
        console.say(f"previous   {old['onion']}, reachable until {format_time(old['until'])}")
    console.result(status)
    return DONE


def rotate(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Rotate the onion address, and wait until the new one is reachable. This can take minutes."""
    _check(home)
    rotation = ask(home.path, ONION_ROTATE, OnionRotateArguments(emergency=args.emergency))
    status = _status(home)
    console.say(f"This node is now reachable at {status['onion']}.")
    if (old := status["old"]) is not None:
        console.say(f"The old onion address works until {format_time(old['until'])}.")
    console.say("Earlier invitations name the old address: create new ones with `lucid-node network invite`.")
    if rotation["named"]:
        address = f"/onion3/{status['onion'].removesuffix(SUFFIX)}:{PORT}"
        console.say(
            "The network file lists the old address for bootstrapping. Sign a new revision while both addresses work:"
        )
        console.say(f"    lucid-node network revise FILE --bootstrap {address} --out NEW")
    console.result({**status, "named": rotation["named"]})
    return DONE


def _check(home: Home) -> None:
    """Raise UsageError or UnavailableError unless this node manages its own onion service."""
    home.check()
    if (terms := joined_network(home)) is not None and carrier_of(home, terms) is Carrier.LOOPBACK:
        raise UsageError("this node uses the loopback transport for devnets, and has no onion address")
    if home.config().tor_mode == "external":
        raise UsageError(
            'tor.mode is "external": your own tor runs the onion service, and its address is in config.toml'
        )


def _status(home: Home) -> _OnionState:
    keys = onion_keys(home)
    now = wall_ms()
    since = onion_since(home, keys)
    old: _FormerOnion | None = None
    if keys.old is not None and now < keys.old_until:
        old = {"onion": onion_of(keys.old) + SUFFIX, "until": keys.old_until}
    days = max(0, now - since) // DAY_MS
    return {"onion": onion_of(keys.current) + SUFFIX, "since": since, "days": days, "old": old}


def define_onion(parser: CommandParser) -> None:
    """Define `lucid-node onion`."""
    parser.describe(
        show, "Without a subcommand, shows the current onion address and its age.", examples=["lucid-node onion"]
    )
    parser.add_command("rotate", "move this node to a new onion address", _define_rotate)


def _define_rotate(parser: CommandParser) -> None:
    parser.describe(
        rotate,
        "The peer directory announces the new address, and the old one keeps working for 14 days. This can take "
        "several minutes. To rotate automatically, set `rotate_days` under [tor] in config.toml; "
        "that does not apply to a node that the network file lists as a bootstrap node.",
        examples=["lucid-node onion rotate"],
    )
    parser.add_argument(
        "--emergency", action="store_true", help="shut down the old address immediately, because its key is compromised"
    )
