"""The `timestamps` command, the one-time question about timestamps, and their part in `record` and `share`."""

import argparse
import signal
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Final
from urllib.parse import urlsplit

import trio

from consensus.ids import SessionId
from node.command_tor import CommandTor, open_command_tor
from node.commands.options import SESSION_HELP, CommandParser
from node.commands.recover import run_guarded
from node.config import Home
from node.console import Console, format_count
from node.exits import DONE, UNAVAILABLE, CommandError, UnavailableError, UsageError, reason
from node.net.nursery import bare_nursery
from node.sessions.deletions.queries import DELETIONS
from node.sessions.read_home import closed_session, open_for_reading, resolve_session
from node.sessions.timestamps.files import TimestampFiles
from node.sessions.timestamps.roots import load_roots
from node.sessions.timestamps.stamper import AuthorityClient, Stamper, pending_jobs
from node.settings import Config
from node.shutdown import terminal_signals

FINAL_WAIT_S: Final = 30
"""How long a command waits for the last timestamps after its session is sealed."""
RETRIED_SESSIONS_MAX: Final = 20
"""The number of earlier sessions whose missing timestamps a recording requests."""


def ask_once(home: Home, console: Console) -> None:
    """Ask whether recordings get timestamps, and store the answer.

    Do nothing without a terminal, with --json, in a network, or if the choice has been made.
    """
    config = home.config()
    if not (_is_undecided(home, config) and console.is_live and sys.stdin.isatty()):
        return
    hosts = " and ".join(urlsplit(url).hostname or url for url in _authorities(config))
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
        if console.is_live and _is_undecided(home, home.config()):
            console.say("Only this machine's clock dates this recording: `lucid-node timestamps last` adds timestamps.")


def _is_undecided(home: Home, config: Config) -> bool:
    return config.timestamps == "ask" and not home.network.exists()


def _authorities(config: Config) -> list[str]:
    return [*dict.fromkeys(config.timestamp_authorities.split())]


def _new_stamper(home: Home, config: Config, tor: CommandTor) -> Stamper:
    client = AuthorityClient(tor.exit_socks, config.timestamp_roots)
    return Stamper(TimestampFiles(home.timestamps), _authorities(config), client)


@asynccontextmanager
async def open_stamper(home: Home, config: Config, tor: CommandTor) -> AsyncIterator[Stamper | None]:
    """Run a Stamper for a recording, with the earlier sessions' missing timestamps queued. Yield None if it is off."""
    if config.timestamps != "on" or home.network.exists():
        yield None
        return
    stamper = _new_stamper(home, config, tor)
    files = TimestampFiles(home.timestamps)
    # The records are read now, because this process cannot read a local store while its recorder writes to it.
    with suppress(CommandError, OSError), trio.move_on_after(1):
        read = partial(pending_jobs, home.records, files, files.pending()[:RETRIED_SESSIONS_MAX])
        for job in await trio.to_thread.run_sync(read, abandon_on_cancel=bool(config.store_at)):
            stamper.add(job)
    async with bare_nursery() as nursery:
        nursery.start_soon(stamper.run)
        yield stamper
        nursery.cancel_scope.cancel()


async def finish_stamping(stamper: Stamper, console: Console) -> None:
    """Wait briefly for the timestamps of a sealed session, and report the missing ones. A signal ends the wait."""
    stamper.close()
    progress = console.progress("timestamps")
    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT, *terminal_signals()) as signals:

        async def cancel_on_signal(scope: trio.CancelScope) -> None:
            await anext(signals)
            scope.cancel()

        progress.show("The session is sealed. Waiting for its timestamps; Ctrl-C leaves them for later.")
        with trio.move_on_after(FINAL_WAIT_S) as scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(cancel_on_signal, scope)
                await stamper.finished.wait()
                scope.cancel()
        progress.end()
    if stamper.received:
        console.say(f"Received {format_count(stamper.received, 'timestamp')}.")
    _warn_of_failures(stamper, console)


def _warn_of_failures(stamper: Stamper, console: Console) -> None:
    for url in stamper.waiting:
        console.warn(f"a timestamp from {url} is missing: {stamper.failures.get(url, 'it has not responded yet')}")
    if stamper.waiting:
        console.warn("the next recording tries again, and so does `lucid-node timestamps`")


def run_timestamps(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Store the choice, and request the missing timestamps. Exit with 3 if a request fails."""
    home.check()
    files = TimestampFiles(home.timestamps)
    if args.choice == "off" and args.session is not None:
        raise UsageError("--off requests nothing: leave out either --off or the session")
    session = None if args.session is None else _resolve(home, args.session)
    if args.choice is not None:
        home.write_settings({"timestamps": args.choice})
    ask_once(home, console)
    config = home.config()
    facts = {"setting": config.timestamps, "authorities": _authorities(config)}
    if config.timestamps != "on":
        if session is not None:
            raise UsageError(f"timestamps are off: turn them on with `lucid-node timestamps --on {session.hex()[:12]}`")
        console.say("Timestamps are off, so nothing is sent. To turn them on: lucid-node timestamps --on")
        console.result({**facts, "received": 0, "pending": files.pending(), "failures": {}})
        return DONE
    console.say(f"Timestamps are on, from {' and '.join(_authorities(config))}.")
    if home.network.exists():
        console.say("New recordings get none, because this node's network anchors them.")
    if config.timestamp_roots:
        load_roots([config.timestamp_roots])  # report a bad file once, and before tor is started
    try:
        if session is not None:
            files.mark_pending(session)
        jobs = pending_jobs(home.records, files, files.pending())
    except OSError as error:
        raise UnavailableError(f"{files.path} cannot be written: {reason(error)}") from error

    async def request_all() -> int:
        async with open_command_tor(home, config) as tor:
            stamper = _new_stamper(home, config, tor)
            for job in jobs:
                stamper.add(job)
            stamper.close()
            progress = console.progress("timestamps")
            async with bare_nursery() as nursery:
                nursery.start_soon(stamper.run)
                while not stamper.finished.is_set():
                    progress.show(f"Requesting timestamps: {stamper.received} received")
                    with trio.move_on_after(0.5):
                        await stamper.finished.wait()
            progress.end()
        pending = files.pending()
        rest = f"{format_count(len(pending), 'session')} still waiting" if pending else "no session is waiting"
        console.say(f"Received {format_count(stamper.received, 'timestamp')}; {rest}.")
        if pending and not stamper.waiting:
            console.say("A session gets its last timestamp once it is closed, after a crash by `lucid-node recover`.")
        _warn_of_failures(stamper, console)
        console.result({**facts, "received": stamper.received, "pending": pending, "failures": stamper.failures})
        return UNAVAILABLE if stamper.waiting else DONE

    return run_guarded(request_all)


def _resolve(home: Home, wanted: str) -> SessionId:
    """Return the ID of a session that is closed and not deleted. Raises CommandError."""
    with open_for_reading(home.records) as reader:
        session = closed_session(reader, resolve_session(reader, wanted)).opening.session
        if reader.get(DELETIONS, (session,)) is not None:
            raise UsageError(f"session {session.hex()[:12]} was deleted: name another one")
    return session


def define_timestamps(parser: CommandParser) -> None:
    """Define `lucid-node timestamps`."""
    parser.describe(
        run_timestamps,
        "Outside a network, only the recorder's own clock dates a recording. With timestamps on, `record` and `share` "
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
