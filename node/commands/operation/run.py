"""`lucid-node run`: runs the daemon until it is stopped."""

import argparse
import os
from functools import partial
from typing import TYPE_CHECKING

import trio

from node.commands.operation.web import invite
from node.commands.options import CommandParser, logged
from node.daemon.runner import run_node
from node.daemon.standalone import StandaloneDaemon
from node.exits import DONE, CommandError, UnavailableError, UsageError
from node.home.data_directory import Home, set_variables
from node.home.settings import check_onion_services
from node.jobs.locked_keys import reporting_locked_keys
from node.net.multiaddrs import format_multiaddr
from node.network_spec.membership import joined_network
from node.runtime.heap import release_large_blocks
from node.runtime.log import LEVELS, EventLog, ListenerLog
from node.store import StoreBusyError
from node.text.console import Console
from node.wallet.passphrases import unlock
from node.wallet.vault import Secrets
from node.web.accounts import Accounts
from pipeline.session import cause
from pipeline.stores import NoSpaceError

if TYPE_CHECKING:
    from node.daemon.wiring import Daemon


def define_run(parser: CommandParser) -> None:
    """Define `lucid-node run`."""
    parser.describe(
        logged(run),
        "Starts the daemon and takes part in the network that this node has joined. "
        "Without a network it runs standalone: it serves the web UI, keeps sessions on this disk, and connects "
        "as soon as you join a network. "
        "Ctrl-C or SIGTERM saves its state and stops it within seconds.",
        examples=["lucid-node run", "lucid-node run --standalone", "lucid-node run --log-level debug"],
    )
    parser.add_argument(
        "--standalone",
        action="store_true",
        help="run even if the node has not joined a network (default: only on a terminal, with the web UI enabled)",
    )
    parser.add_argument(
        "--log-level", choices=LEVELS, default="info", help="the least severe level to log (default: info)"
    )
    parser.add_argument("--log-json", action="store_true", help="log one JSON object per line")


def run(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Run the daemon until SIGTERM or SIGINT."""
    release_large_blocks()
    try:
        return trio.run(_run, args, home, console)
    except* (StoreBusyError, NoSpaceError, CommandError, OSError) as group:
        failure = cause(group)
    if isinstance(failure, (CommandError, OSError)):
        raise failure
    if isinstance(failure, StoreBusyError):
        raise UnavailableError(f"{failure}: only one daemon can run per data directory") from failure
    raise UnavailableError(str(failure)) from failure


async def _run(args: argparse.Namespace, home: Home, console: Console) -> int:
    home.check()
    config = home.config()
    terms = joined_network(home)
    check_onion_services(config)
    has_moved = home.former_networks.exists()  # its service was installed without --standalone
    if terms is None and not (args.standalone or has_moved) and not (console.is_live and config.web_listen):
        raise UsageError(
            f"{home.path} has not joined a network: ask a member for an invitation or the network file, and run "
            "`lucid-node network join FILE`, or run without one: `lucid-node run --standalone`"
        )
    secrets = await trio.to_thread.run_sync(_unlock, home, args.passphrase_file)
    if args.passphrase_file and os.path.isfile(args.passphrase_file):  # so that the web UI's desktops hide it
        set_variables({"LUCID_PASSPHRASE_FILE": os.path.abspath(args.passphrase_file)})
    log = EventLog(args.log_level, as_json=args.log_json)
    ListenerLog(log).install()
    await run_node(home, config, terms, secrets, log, partial(_announce, console=console))
    return DONE


def _unlock(home: Home, passphrase_file: str | None) -> Secrets:
    with reporting_locked_keys(home):
        return unlock(home, passphrase_file)


def _announce(daemon: "Daemon | StandaloneDaemon", console: Console) -> None:
    event: dict[str, object] = {"node": daemon.me, "network": None, "addresses": []}
    if isinstance(daemon, StandaloneDaemon):
        console.say(f"Node {daemon.me.hex()} runs standalone, because it has no network yet. Ctrl-C stops it.")
        console.say("To join one, use the web UI or run `lucid-node network join FILE`.")
    else:
        name = daemon.terms.genesis.name
        where = [format_multiaddr(address) for address in daemon.addresses]
        console.say(f"Node {daemon.me.hex()} of {name} runs at {', '.join(where)}. Ctrl-C stops it.")
        event |= {"network": name, "addresses": where}
    if (web := daemon.web) is not None and web.address is not None:
        event["web"] = web.address
        console.say(f"The web UI is at {web.address}. Run `lucid-node web link` for a sign-in link.")
        if console.is_live and not Accounts(daemon.opened.home.web).was_used:
            invite(daemon.opened.home, web.address, console)
    console.result(event)
