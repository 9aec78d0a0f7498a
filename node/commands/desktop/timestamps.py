"""The `timestamps` command, the one-time question about timestamps, and their part in `record` and `share`."""

import argparse
import sys
from contextlib import suppress
from typing import TYPE_CHECKING

import trio

from node.commands.options import SESSION_HELP, CommandParser, logged
from node.exits import DONE, UNAVAILABLE, CommandError, UsageError
from node.home.data_directory import Home
from node.home.settings import Config
from node.sessions.recording.failures import explained_failures
from node.sessions.timestamps.files import TimestampFiles, authority_hosts
from node.text.console import Console, format_count, is_in_background

if TYPE_CHECKING:
    from node.sessions.timestamps.stamper import StampingResult


def ask_once(home: Home, console: Console) -> None:
    """Ask whether recordings get timestamps, and store the answer.

    Do nothing without a terminal, in the background, with --json, or if the choice has been made.
    """
    config = home.config()
    if not (config.timestamps == "ask" and console.is_live and sys.stdin.isatty()) or is_in_background():
        return
    hosts = " and ".join(authority_hosts(config))
    console.say("Independent timestamps prove to others that a recording existed at a certain time.")
    console.say(f"Lucid would send hashes, never content, to {hosts}.")
    console.say("The requests go through Tor and leave it by an exit, which can see when they are made.")
    console.say("Request timestamps for your recordings? [y/N]")
    answer = sys.stdin.readline()
    if not answer:  # the end of the input is not an answer
        return
    is_on = answer.strip().lower() in {"y", "yes"}
    home.write_settings({"timestamps": "on" if is_on else "off"})
    console.say("To change this later, run `lucid-node timestamps --on` or `lucid-node timestamps --off`.")


def print_hint(home: Home, console: Console) -> None:
    """Mention timestamps at a terminal, until the choice has been made."""
    with suppress(CommandError):  # the settings may have been edited during the recording
        if console.is_live and home.config().timestamps == "ask" and not home.network.exists():
            console.say("Only this machine's clock dates this recording: `lucid-node timestamps last` adds timestamps.")


def _authorities(config: Config) -> list[str]:
    return [*dict.fromkeys(config.timestamp_authorities.split())]


def warn_of_missing(result: "StampingResult", console: Console) -> None:
    """Name the authorities from which a timestamp is missing."""
    for url in result.waiting:
        console.warn(f"a timestamp from {url} is missing: {result.failures.get(url, 'it has not responded yet')}")
    if result.waiting:
        console.warn("the next recording tries again, and so does `lucid-node timestamps`")


def run_timestamps(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Store the choice, and request the missing timestamps. Exit with 3 if a request fails."""
    from node.sessions.timestamps.requests import request_timestamps, stampable_session  # `record` loads this module

    home.check()
    files = TimestampFiles(home.timestamps)
    if args.choice == "off" and args.session is not None:
        raise UsageError("--off requests nothing: leave out either --off or the session")
    if args.session in {"on", "off"}:
        raise UsageError("on and off are options: run `lucid-node timestamps --on` or `lucid-node timestamps --off`")
    session = None if args.session is None else stampable_session(home, args.session)
    if args.choice is not None:
        home.write_settings({"timestamps": args.choice})
    ask_once(home, console)
    config = home.config()
    settings = {"setting": config.timestamps, "authorities": _authorities(config)}
    if config.timestamps != "on":
        if session is not None:
            raise UsageError(f"timestamps are off: turn them on with `lucid-node timestamps --on {session.hex()[:12]}`")
        console.say("Timestamps are off, so nothing is sent. To turn them on: lucid-node timestamps --on")
        console.result({**settings, "received": 0, "pending": files.pending(), "failures": {}})
        return DONE
    console.say(f"Timestamps are on, from {' and '.join(_authorities(config))}.")
    progress = console.progress("timestamps")

    def show(received: int) -> None:
        progress.show(f"Requesting timestamps: {received} received")

    with explained_failures():
        result = trio.run(request_timestamps, home, session, show)
    progress.end()
    pending = files.pending()
    rest = f"{format_count(len(pending), 'session')} still waiting" if pending else "no session is waiting"
    console.say(f"Received {format_count(result.received, 'timestamp')}; {rest}.")
    if pending and not result.waiting:
        console.say("A session gets its last timestamp once it is closed, after a crash by `lucid-node recover`.")
    warn_of_missing(result, console)
    console.result({**settings, "received": result.received, "pending": pending, "failures": result.failures})
    return UNAVAILABLE if result.waiting else DONE


def define_timestamps(parser: CommandParser) -> None:
    """Define `lucid-node timestamps`."""
    parser.describe(
        logged(run_timestamps),
        "Timestamps date a recording independently of you and your network. With timestamps on, `record` and `share` "
        "ask the authorities in record.timestamp_authorities to sign the time (RFC 3161) at the start, every ten "
        "minutes and at the end. Only hashes are sent. The requests go through Tor and leave it by an exit.",
        "At a terminal, this command asks for your choice if you have not made one. If timestamps are on, it then "
        "requests those that are missing, and exits with 3 if a request fails. A timestamp proves that a recording "
        "existed when the timestamp was issued, so a late one proves less.",
        examples=["lucid-node timestamps", "lucid-node timestamps --off"],
    )
    parser.add_argument("session", metavar="SESSION", nargs="?", help=f"also timestamp this session: {SESSION_HELP}")
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("--on", dest="choice", action="store_const", const="on", help="turn timestamps on")
    choice.add_argument("--off", dest="choice", action="store_const", const="off", help="turn timestamps off")
