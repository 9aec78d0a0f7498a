"""The commands behind the application menu: `open` shows the web UI or shares, and `quit` stops the node."""

import argparse
import html
import os
import re
import shutil
import subprocess
import sys
import time
import webbrowser
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

import trio

from node.appliance.desktop_entry import install_entry, remove_entry
from node.commands.getting_started.manual_topics import topic_url
from node.commands.options import CommandParser, SingleValue, logged
from node.control.client import answers, stop_daemon
from node.exits import DONE, CommandError, UnavailableError, reason
from node.home import data_directory
from node.home.data_directory import Home
from node.jobs.calls import START_JOB
from node.jobs.directory import current_jobs
from node.jobs.options import SHARE
from node.jobs.start_at_login import unattended_passphrase
from node.manual.location import built_manual
from node.sessions.recording.request import FROM_ADMISSION
from node.text.console import Console
from node.wallet.keyring import is_remembered
from node.wallet.new_home import create_home
from node.wallet.passphrases import new_passphrase, passphrase_of, vault_bytes
from node.wallet.vault import needs_passphrase
from node.web.setup.background import BackgroundDaemon, no_web_ui_error
from pipeline import durable
from pipeline.programs import python_command

QUIT_WAIT_S: Final = 30
POLL_S: Final = 0.25
_PAGE: Final = """\
<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="color-scheme" content="light dark"><title>Lucid</title>{head}
<body style="font: 15px/1.5 system-ui, sans-serif; max-width: 34rem; margin: 3rem auto">{body}</body></html>
"""


def open_web_ui(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Open the web UI in the browser, after setting up, unlocking and starting the node as needed."""
    if args.install or args.remove:
        return _change_menu(args, home, console)
    has_browser = not args.no_browser and data_directory.display() is not None
    if args.manual is not None:
        return _open_manual(" ".join(args.manual), console, has_browser=has_browser)
    show = partial(_show_link, console, has_browser=has_browser)
    daemon = BackgroundDaemon(home, args.page)
    if args.at_login:
        from node.commands.getting_started.open_at_login import run_at_login  # it loads the X11 and D-Bus libraries

        unlock = partial(_set_up, home, daemon, "unlock", show)
        return run_at_login(args.at_login, args.passphrase_file, home, console, unlock)
    with _showing_failure(console, has_browser=has_browser):
        is_running = answers(home.path)
        is_new = not (is_running or home.vault.exists() or home.version.exists())
        if home.interrupted_restore() is not None and not args.share:
            _set_up(home, daemon, "restore", show)
            return DONE
        if is_new:
            home.check_free()
            home.check_sockets()
        if args.share:
            if is_new:
                _create_keys(args, home, console)
            if not (is_running or _start_if_unlocked(args, home, daemon)):
                _set_up(home, daemon, "unlock", show)
            return _share(home, daemon, console)
        if is_running and (link := daemon.sign_in_link()) is not None:
            show(link)
            return DONE
        first = "create" if is_new else "starting" if is_running or _start_if_unlocked(args, home, daemon) else "unlock"
    _set_up(home, daemon, first, show)
    return DONE


def _open_manual(topic: str, console: Console, *, has_browser: bool) -> int:
    """Show the manual at a topic. It needs no daemon, keys or data directory."""
    url = topic_url(topic)
    is_opened = has_browser and _go_to(url, console)  # xdg-open drops the anchor and the query of a file's address
    console.say(f"{'Opened' if is_opened else 'Open this in a browser:'} {url}")
    if built_manual() is None:
        console.say(
            "That is the manual's Markdown. `./lucid docs` in the checkout builds pages with links and a search."
        )
    console.result({"opened": is_opened, "url": url})
    return DONE


@contextmanager
def _showing_failure(console: Console, *, has_browser: bool) -> Iterator[None]:
    """Show the block's error in the browser too, if nobody would see it otherwise."""
    try:
        yield
    except CommandError as error:
        if has_browser and not console.err.isatty() and not console.as_json:
            with suppress(CommandError):
                _browse("", f"<h1>Lucid could not start</h1><p>{html.escape(str(error))}</p>")
        raise


def _set_up(home: Home, daemon: BackgroundDaemon, first: str, show: Callable[[str], None]) -> None:
    """Lead the browser from a step of the set-up to the web UI. Raises CommandError."""
    from node.web.setup.server import serve_setup  # the web framework takes a second to load
    from node.web.setup.steps import SetupStep, SetupSteps

    steps = SetupSteps(home, daemon, SetupStep(first))
    trio.run(serve_setup, steps, lambda link: trio.to_thread.run_sync(show, link, abandon_on_cancel=True))


def _create_keys(args: argparse.Namespace, home: Home, console: Console) -> None:
    """Create the keys for someone who wants help now. The indicator says so for as long as they have no passphrase."""
    if sys.stdin.isatty() or data_directory.passphrase_file(args.passphrase_file):
        create_home(home, new_passphrase(args.passphrase_file, "the key vault"))
    else:
        create_home(home, None)
        console.warn("the keys have no passphrase: set one with `lucid-node keys change-passphrase`")


def _share(home: Home, daemon: BackgroundDaemon, console: Console) -> int:
    """Have the daemon share the desktop, and wait until the link works or the session ends. Raises CommandError."""
    arguments = {"command": SHARE, "link": True, "admit": "ask", "copy_link": True, "record_from": FROM_ADMISSION}
    while (started := daemon.ask(START_JOB, arguments)) is None:
        time.sleep(POLL_S)
    console.say("Sharing is starting. The indicator at the top of the screen has the link and a Stop button.")
    while job := next((job for job in current_jobs(home.jobs) if job.id == started["job"]), None):
        if job.error:
            raise UnavailableError(job.error)
        if job.reachable or job.has_ended:
            break
        time.sleep(POLL_S)
    console.result({"job": started["job"]})
    return DONE


def _start_if_unlocked(args: argparse.Namespace, home: Home, daemon: BackgroundDaemon) -> bool:
    """Start the daemon, unless the browser has to ask for the passphrase. Raises CommandError."""
    home.check()
    listen = home.config().web_listen
    if not listen or listen.startswith("unix:"):
        raise no_web_ui_error(home)
    vault = vault_bytes(home)
    phrase = None
    if is_remembered(home):
        with suppress(CommandError):  # the owner is asked instead
            phrase = unattended_passphrase(home, args.passphrase_file)
    try:
        phrase = phrase or passphrase_of(vault, args.passphrase_file, str(home.vault), home.tpm)
    except CommandError:
        if sys.stdin.isatty() or data_directory.passphrase_file(args.passphrase_file) or not needs_passphrase(vault):
            raise
        return False
    daemon.start(phrase)
    return True


def _go_to(url: str, console: Console) -> bool:
    """Show an address in the browser, through a page that redirects to it. Return whether that worked."""
    quoted = html.escape(url)
    try:
        return _browse(f'<meta http-equiv="refresh" content="0; url={quoted}">', f'<a href="{quoted}">Open Lucid</a>')
    except CommandError as error:
        console.warn(str(error))
        return False


def _show_link(console: Console, link: str, *, has_browser: bool) -> None:
    """Open a one-time link in the browser, or else print it."""
    is_opened = has_browser and _go_to(link, console)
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
    file = data_directory.launcher_page(_browser_snap())
    try:
        file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        durable.replace(file, _PAGE.format(head=head, body=body).encode(errors="replace"), 0o600)
    except OSError as error:
        raise UnavailableError(f"{file} cannot be written: {reason(error)}") from error
    with suppress(webbrowser.Error):
        return webbrowser.open(file.as_uri())
    return False


def _browser_snap() -> str:
    """Return the name of the default browser's snap, or an empty string. Snap names menu entries SNAP_APP.desktop."""
    with suppress(OSError, subprocess.SubprocessError):
        if shutil.which("snap"):
            command = ["xdg-settings", "get", "default-web-browser"]
            entry = subprocess.run(command, capture_output=True, text=True, check=True, timeout=10).stdout
            return match[1] if (match := re.match(r"([a-z0-9-]+)_", entry)) else ""
    return ""


def _change_menu(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Add Lucid to the application menu or remove it: for all users as root, else for this user."""
    share = data_directory.desktop_entries().parent if os.geteuid() else Path("/usr/local/share")
    if args.remove:
        files = remove_entry(share)
    else:
        files = install_entry(share, python_command("node", *(["--home", str(home.path)] if args.home else [])))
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
        logged(
            open_web_ui,
            lambda args: None if args.at_login == "status" or args.manual is not None else args.command_name,
        ),
        "Signs you in to the web UI in your browser, and starts the node in the background if it is not running. "
        "The first time, the browser leads you through creating and backing up your keys, or restores a backup. "
        "Without a terminal, it also asks for the vault's passphrase. `lucid-node quit` stops the node.",
        "With --share, the node shares this desktop by link and asks before it admits a guest. "
        "The recording starts with that guest. "
        "If there are no keys and no terminal, it creates keys without a passphrase, and the indicator says so.",
        examples=[
            "lucid-node open",
            "lucid-node open --share",
            "lucid-node open --no-browser",
            "lucid-node open --manual backup",
            "lucid-node open --install",
            "lucid-node open --at-login",
        ],
    )
    parser.add_argument(
        "page",
        metavar="PAGE",
        nargs="?",
        default="/",
        help="the page to show, such as /backups (default: the home page)",
    )
    parser.add_argument(
        "--manual",
        metavar="TOPIC",
        nargs="*",
        help="only show the manual: the section for a command, an alert or a code of `doctor`, or else a search",
    )
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument(
        "--no-browser",
        action="store_true",
        help="print the one-time link instead of opening it; unless the node is running, wait until it is used",
    )
    choice.add_argument(
        "--share", action="store_true", help="share this desktop instead, and put the link on the clipboard"
    )
    choice.add_argument(
        "--install", action="store_true", help="only add Lucid to the application menu, as root for all users"
    )
    choice.add_argument("--remove", action="store_true", help="only remove Lucid from the application menu")
    choice.add_argument(
        "--at-login",
        nargs="?",
        const="on",
        choices=("on", "off", "status", "start"),
        action=SingleValue,
        help="turn starting the node at every desktop login on (the default) or off, so that backups continue after a "
        "reboot; `status` exits with 1 if it is off, and `start` starts it as a login does",
    )


def define_quit(parser: CommandParser) -> None:
    """Define `lucid-node quit`."""
    parser.describe(
        logged(quit_node),
        "The node saves its state and stops within seconds. Running recordings continue.",
        examples=["lucid-node quit"],
    )
