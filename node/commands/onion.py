"""onion: under which address this node is met over Tor, since when, and its move to a new one."""

import argparse
import time
from typing import Any, Final

from node.commands.options import CommandParser
from node.config import Home
from node.console import Console, counted, moment
from node.control.client import ask
from node.exits import DONE, UsageError
from node.network_spec.membership import carrier_of, joined
from node.network_spec.network_file import Carrier
from node.tor.onion import SUFFIX, onion_of
from node.tor.transport import PORT
from node.transport_setup import onion_keys, onion_since

DAY_MS: Final = 86_400_000


def show(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node onion`: from the disk, whether the node runs or not."""
    _check(home)
    facts = _facts(home)
    console.say(f"onion      {facts['onion']}, for {counted(facts['days'], 'day')}: since {moment(facts['since'])}")
    if (old := facts["old"]) is not None:
        console.say(f"before     {old['onion']}, which answers until {moment(old['until'])}")
    console.result(facts)
    return DONE


def rotate(args: argparse.Namespace, home: Home, console: Console) -> int:
    """`lucid-node onion rotate`: ends when the new onion answers, which may take minutes."""
    _check(home)
    said = ask(home.path, "onion_rotate", {"emergency": args.emergency})
    facts = {**_facts(home), "named": said["named"]}
    console.say(f"This node is met at {facts['onion']} from now on.")
    if (old := facts["old"]) is not None:
        console.say(f"The old onion answers until {moment(old['until'])}.")
    if said["named"]:
        address = f"/onion3/{facts['onion'].removesuffix(SUFFIX)}:{PORT}"
        console.say(
            "The network's file names the old one, which newcomers ask first. Sign a newer file while both answer:"
        )
        console.say(f"    lucid-node network revise FILE --bootstrap {address} --out NEW")
    console.result(facts)
    return DONE


def _check(home: Home) -> None:
    """Refuse a home that has no onion of its own; raises Usage, Unavailable."""
    home.check()
    if (terms := joined(home)) is not None and carrier_of(home, terms) is Carrier.LOOPBACK:
        raise UsageError("this node is met over loopback, as devnets are, and has no onion")
    if home.config().tor_mode == "external":
        raise UsageError('tor.mode is "external": the onion is that of your own tor, and config.toml names it')


def _facts(home: Home) -> dict[str, Any]:
    keys, now = onion_keys(home), time.time_ns() // 1_000_000
    since = onion_since(home, keys)
    old = None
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
        "The peer directory announces the new address, and the old one keeps working for 14 days. This can take several minutes. To rotate automatically, set `rotate_days` under [tor] in config.toml; that does not apply to a node that the network file lists as a bootstrap node.",
        examples=["lucid-node onion rotate"],
    )
    parser.add_argument(
        "--emergency", action="store_true", help="shut down the old address immediately, because its key is compromised"
    )
