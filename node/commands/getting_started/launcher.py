"""The commands behind the application menu: `open` shows the web UI, and `quit` stops the node."""

import argparse
import html
import os
import sys
import webbrowser
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import trio

from node.appliance.desktop_entry import install_entry, remove_entry
from node.commands.options import CommandParser
from node.console import Console
from node.control.client import answers, stop_daemon
from node.exits import DONE, CommandError, UnavailableError, reason
from node.home import data_directory
from node.home.data_directory import Home
from node.net.leaks import forbid_leaks
from node.wallet.passphrases import passphrase_of, vault_bytes
from node.wallet.vault import needs_passphrase
from node.web.setup.background import BackgroundDaemon, no_web_ui_error
from pipeline import durable

QUIT_WAIT_S: Final = 30
_PAGE: Final = """\
<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="color-scheme" content="light dark"><title>Lucid</title>{head}
<body style="font: 15px/1.5 system-ui, sans-serif; max-width: 34rem; margin: 3rem auto">{body}</body></html>
"""


def open_web_ui(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Open the web UI in the browser, after setting up, unlocking and starting the node as needed."""
    if args.install or args.remove:
        return _change_menu(args, home, console)
    forbid_leaks()
    has_browser = not args.no_browser and data_directory.display() is not None
    show = partial(_show_link, console, has_browser=has_browser)
    daemon = BackgroundDaemon(home)
    try:
        is_running = answers(home.path)
        if is_running and (link := daemon.sign_in_link()) is not None:
            show(link)
            return DONE
        from node.web.setup.server import serve_setup  # the web framework takes a second to load
        from node.web.setup.steps import SetupStep, SetupSteps

        if is_running:
            first = SetupStep.STARTING
        elif home.vault.exists() or home.version.exists():
            first = SetupStep.STARTING if _start_if_unlocked(args, home, daemon) else SetupStep.UNLOCK
        else:
            home.check_free()
            home.check_sockets()
            first = SetupStep.CREATE
    except CommandError as error:
        if has_browser and not console.err.isatty() and not console.as_json:  # nobody would see the message
            with suppress(CommandError):
                _browse("", f"<h1>Lucid could not start</h1><p>{html.escape(str(error))}</p>")
        raise
    trio.run(
        serve_setup, SetupSteps(home, daemon, first), partial(trio.to_thread.run_sync, show, abandon_on_cancel=True)
    )
    return DONE


def _start_if_unlocked(args: argparse.Namespace, home: Home, daemon: BackgroundDaemon) -> bool:
    """Start the daemon, unless the browser has to ask for the passphrase. Raises CommandError."""
    home.check()
    listen = home.config().web_listen
    if not listen or listen.startswith("unix:"):
        raise no_web_ui_error(home)
    vault = vault_bytes(home)
    try:
        phrase = passphrase_of(vault, args.passphrase_file, str(home.vault), home.tpm)
    except CommandError:
        if sys.stdin.isatty() or data_directory.passphrase_file(args.passphrase_file) or not needs_passphrase(vault):
            raise
        return False
    daemon.start(phrase)
    return True


def _show_link(console: Console, link: str, *, has_browser: bool) -> None:
    """Open a one-time link in the browser, or else print it."""
    quoted = html.escape(link)
    head = f'<meta http-equiv="refresh" content="0; url={quoted}">'
    try:
        is_opened = has_browser and _browse(head, f'<a href="{quoted}">Open Lucid</a>')
    except CommandError as error:
        console.warn(str(error))
        is_opened = False
    if is_opened:
        console.say("Continue in your browser. If it shows nothing, run `lucid-node open --no-browser`.")
    else:
        console.say("Open this link in a browser on this machine. It works once:")
        console.say(f"  {link}")
    console.result({"opened": is_opened, "url": None if is_opened else link})


def _browse(head: str, body: str) -> bool:
    """Show a page in the browser, and return whether there is one. Raises UnavailableError.

    The browser gets the name of a private file, because every user of the machine can read its command line.
    """
    file = data_directory.launcher_page()
    try:
        file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        durable.replace(file, _PAGE.format(head=head, body=body).encode(errors="replace"), 0o600)
    except OSError as error:
        raise UnavailableError(f"{file} cannot be written: {reason(error)}") from error
    with suppress(webbrowser.Error):
        return webbrowser.open(file.as_uri())
    return False


def _change_menu(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Add Lucid to the application menu or remove it: for all users as root, else for this user."""
    share = data_directory.desktop_entries().parent if os.geteuid() else Path("/usr/local/share")
    if args.remove:
        files = remove_entry(share)
    else:
        files = install_entry(
            share, [sys.executable, "-P", "-m", "node", *(["--home", str(home.path)] if args.home else [])]
        )
    for file in files:
        console.say(f"{'Removed' if args.remove else 'Wrote'} {file}.")
    console.result({"removed" if args.remove else "written": [str(file) for file in files]})
    return DONE


def quit_node(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Stop the daemon and wait until it has exited."""
    was_running = stop_daemon(home.path, QUIT_WAIT_S)
    console.say("The node has stopped. Running recordings continue." if was_running else "The node was not running.")
    console.result({"was_running": was_running})
    return DONE


def define_open(parser: CommandParser) -> None:
    """Define `lucid-node open`."""
    parser.describe(
        open_web_ui,
        "Signs you in to the web UI in your browser, and starts the node in the background if it is not running. "
        "The first time, the browser leads you through creating and backing up your keys. "
        "Without a terminal, it also asks for the vault's passphrase. `lucid-node quit` stops the node.",
        examples=["lucid-node open", "lucid-node open --no-browser", "lucid-node open --install"],
    )
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("--no-browser", action="store_true", help="print the one-time link instead of opening it")
    choice.add_argument(
        "--install", action="store_true", help="only add Lucid to the application menu, as root for all users"
    )
    choice.add_argument("--remove", action="store_true", help="only remove Lucid from the application menu")


def define_quit(parser: CommandParser) -> None:
    """Define `lucid-node quit`."""
    parser.describe(
        quit_node,
        "The node saves its state and stops within seconds. Running recordings continue.",
        examples=["lucid-node quit"],
    )
