"""`lucid-node run`: runs the daemon until it is stopped."""

import argparse
from functools import partial
from typing import Any

import trio

from node.commands.options import CommandParser
from node.commands.web import invite
from node.config import Home
from node.console import Console
from node.daemon.reloading import ANSWER_S
from node.daemon.runner import run_node, stop_on_signal
from node.daemon.wiring import Daemon
from node.exits import DONE, CommandError, UnavailableError, UsageError
from node.log import LEVELS, EventLog, ListenerLog
from node.net.leaks import forbid_leaks
from node.net.multiaddrs import format_multiaddr
from node.network_spec.membership import joined_network
from node.network_spec.network_file import NetworkTerms
from node.settings import Config, check_onion_services
from node.store import StoreBusyError
from node.supervisor import TaskSupervisor
from node.wallet.passphrases import unlock
from node.web.accounts import Accounts
from node.web.process import WebProcess
from pipeline.session import cause
from pipeline.stores import NoSpaceError

POLL_S = 0.5
"""The interval at which a node without a network checks whether it has joined one."""


def define_run(parser: CommandParser) -> None:
    """Define `lucid-node run`."""
    parser.describe(
        run,
        "Starts the daemon and takes part in the network that this node has joined. "
        "Ctrl-C or SIGTERM saves its state and stops it within seconds.",
        examples=["lucid-node run", "lucid-node run --log-level debug"],
    )
    parser.add_argument(
        "--log-level", choices=LEVELS, default="info", help="the least severe level to log (default: info)"
    )
    parser.add_argument("--log-json", action="store_true", help="log one JSON object per line")


def run(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Run the daemon until SIGTERM or SIGINT."""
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
    forbid_leaks()
    config = home.config()
    terms = joined_network(home)
    check_onion_services(config)
    if terms is None and not (console.is_live and config.web_listen):
        raise UsageError(
            f"{home.path} has not joined a network: ask a member for an invitation or the network file, and run "
            "`lucid-node network join FILE`"
        )
    secrets = await trio.to_thread.run_sync(unlock, home, args.passphrase_file)
    log = EventLog(args.log_level, as_json=args.log_json)
    ListenerLog(log).install()
    if terms is None and (terms := await wait_for_network(home, config, console, log)) is None:
        return DONE
    await run_node(home, config, terms, secrets, log, partial(_announce, console=console))
    return DONE


async def wait_for_network(home: Home, config: Config, console: Console, log: EventLog) -> NetworkTerms | None:
    """Serve only the web UI until the owner joins a network, there or by command.

    Return the network specification, or None if the node is stopped first.
    """
    page = WebProcess(home, config, None, log, TaskSupervisor(log, home.path))
    terms = None
    async with trio.open_nursery() as nursery:
        nursery.start_soon(stop_on_signal, nursery.cancel_scope, nursery.cancel_scope, log)
        await nursery.start(page.run)
        assert page.address is not None, "the web UI is listening"
        console.say(
            f"{home.path} has not joined a network yet. Enter an invitation or a network file in the web UI, "
            "or run `lucid-node network join FILE`."
        )
        invite(home, page.address, console)
        while (terms := joined_network(home)) is None:  # noqa: ASYNC110 - a command may write it, too
            await trio.sleep(POLL_S)
        console.say(f"Joined {terms.genesis.name}.")
        await trio.sleep(ANSWER_S)
        nursery.cancel_scope.cancel()
    return terms


def _announce(daemon: Daemon, addresses: tuple[bytes, ...], console: Console) -> None:
    where = [format_multiaddr(address) for address in addresses]
    console.say(f"Node {daemon.me.hex()} of {daemon.terms.genesis.name} runs at {', '.join(where)}. Ctrl-C stops it.")
    facts: dict[str, Any] = {"node": daemon.me, "network": daemon.terms.genesis.name, "addresses": where}
    if (web := daemon.web) is not None and web.address is not None:
        facts["web"] = web.address
        console.say(f"The web UI is at {web.address}. Run `lucid-node web link` for a sign-in link.")
        if console.is_live and not Accounts(daemon.opened.home.web).was_used:
            invite(daemon.opened.home, web.address, console)
    console.result(facts)
