"""The table of the `access` commands. The listener waits for months, so `serve` loads none of the others' code."""

import argparse
from functools import partial
from importlib import import_module

from node.commands.options import CommandParser, logged, not_logged
from node.exits import DONE
from node.home.data_directory import Home, passphrase_file
from node.text.console import Console

_COMMANDS = (
    ("on", "turn access on, now and after each boot, and add a first device", "setup"),
    ("off", "withdraw the address, and end all visits and virtual desktops", "setup"),
    ("add", "add a device and print its link", "setup"),
    ("link", "show a device's link again", "devices"),
    ("change", "change a device's rights, limits or password, and keep its files", "devices"),
    ("restart", "close the programs of a device's virtual desktop, and keep its files", "devices"),
    ("rename", "rename a device", "devices"),
    ("revoke", "remove a device, and end its visit and its virtual desktop", "devices"),
    ("confirm", "let devices that a restore has suspended sign in again", "devices"),
    ("promote", "let a guest of the running session return for an hour or a day", "devices"),
    ("address", "replace the address, or require a client key for it", "devices"),
    ("uninstall", "stop the service and remove its units", "setup"),
)


def run_list(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print the state and the devices."""
    from node.commands.access.devices import print_overview

    return print_overview(args, home, console)


def run_serve(args: argparse.Namespace, home: Home, _console: Console) -> int:
    """Wait for devices until a signal arrives."""
    import trio

    from node.access.listening.listener import serve_access
    from node.health.upkeep_catalog import UPKEEP
    from node.jobs.locked_keys import reporting_locked_keys
    from node.runtime.log import EventLog
    from node.wallet.passphrases import passphrase_of, vault_bytes

    home.check()
    with reporting_locked_keys(home):
        phrase = passphrase_of(vault_bytes(home), args.passphrase_file, str(home.vault), home.tpm)
    trio.run(serve_access, home, UPKEEP, phrase, EventLog(), passphrase_file(args.passphrase_file) or "")
    return DONE


def _define(module: str, parser: CommandParser) -> None:
    getattr(import_module(f"node.commands.access.{module}"), f"define_{parser.name}")(parser)


def define_access(parser: CommandParser) -> None:
    """Define `lucid-node access`."""
    parser.describe(
        not_logged(run_list),
        "Without a subcommand, shows whether access is on, and lists the devices and grants. A device signs in with "
        "its link and a second factor. Each visit is recorded as a session, and you get an alert about it.",
        examples=["lucid-node access"],
    )
    parser.add_command("list", "show whether access is on, and list everyone who can return", _define_list)
    for name, summary, module in _COMMANDS:
        parser.add_command(name, summary, partial(_define, module))
    parser.add_command("serve", "wait for devices in the foreground, as the service does", _define_serve)


def _define_list(parser: CommandParser) -> None:
    parser.describe(not_logged(run_list), examples=["lucid-node access list"])


def _define_serve(parser: CommandParser) -> None:
    parser.describe(
        logged(run_serve),
        "Use this where there is no systemd. It publishes nothing while access is off. "
        "When it is stopped, guests of an --app device get 20 seconds to save; a second Ctrl-C stops it at once.",
        examples=["lucid-node access serve"],
    )
