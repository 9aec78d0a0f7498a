"""The `doctor` command: diagnose this machine and the data directory or, with --online, the way through Tor."""

import argparse
import os
from contextlib import suppress
from dataclasses import asdict
from functools import partial
from typing import Final

from node.alerts.findings import Check
from node.commands.confirming import add_yes
from node.commands.getting_started.finding_output import finding_to_json, print_finding
from node.commands.options import CommandParser, logged
from node.exits import DONE, NO, CommandError, UsageError
from node.health import check_system
from node.health.check_home import all_records
from node.health.doctor import machine_checks, run_checks
from node.health.status import backup_summary, protection_status
from node.home.data_directory import Home, default_path
from node.proofs.vault_check import vault_and_keys
from node.search.languages import check_ocr
from node.sessions.keys.key_restore_test import load_key_test
from node.sessions.protection import describe_totals
from node.text.console import Console, format_time

_LIMITS: Final = {
    "tor": ": no fault on this machine; `lucid-node doctor --online` tests whether the Tor network can be reached",
    "home and settings": ": the settings in config.toml are valid, and all others have their defaults",
    "records": ": readable; `lucid-node scrub` verifies their content and the recordings",
}
"""What passing means, for the checks whose names promise more."""


def doctor(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Run the checks of this machine, or the online check."""
    if args.online:
        from node.commands.getting_started.doctor_online import doctor_online

        if args.offline or args.display:
            raise UsageError("--online tests Tor with a display of its own: remove --offline and --display")
        if not home.path.exists() and home.path != default_path():
            home.check()  # a mistyped path would drop the bridges of someone who must not be seen using Tor
        return doctor_online(home, console, args.out, yes=args.yes)
    if args.out or args.yes:
        raise UsageError("--out and --yes belong to the online check: add --online, or remove them")
    return _diagnose(args, home, console)


def _diagnose(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print each finding with its fix. Exit with 1 if one prevents the node from running; warnings exit with 0."""
    from node.health.check_portal import command_without_consent

    optional = _access_check(home, is_offline=args.offline) | _tron_check(home, is_offline=args.offline)
    diagnosis = run_checks(home, _checks(args.display, args.passphrase_file) | optional)
    first_reported_by = dict[str, str]()
    for name, findings in diagnosis:
        for finding in findings:
            first = first_reported_by.setdefault(finding.message, name)
            print_finding(console, name, finding, finding.message if first == name else f'see "{first}" above')
        if findings:
            continue
        if name == "backup" and _has_no_backup(home):
            console.say("  none  backup: none is configured; see `lucid-node backup --help`")
        elif name == "network" and not home.network.exists():
            console.say("  none  network: this node has joined none, which is optional")
        elif name == "display" and (command := command_without_consent(home)):
            console.say(f"  ok    display: on Wayland, the desktop will ask for your consent when you run `{command}`")
        else:
            console.say(f"  ok    {name}{_LIMITS.get(name, '')}")
    protection = None
    with suppress(CommandError, OSError):  # reported by the checks
        protection = protection_status(home)["protection"]
    if protection and (levels := describe_totals(protection, has_network=home.network.exists())):
        console.say(f"  Sessions: {levels}.")
    tried = load_key_test(home.drill)
    if tried is not None:
        console.say(f"  The exported keys in {tried.file} were last checked at {format_time(tried.at)}.")
    listed = [finding_to_json(name, finding) for name, findings in diagnosis for finding in findings]
    stopped = any(one["stops"] for one in listed)
    result = {
        "ok": not stopped,
        "findings": listed,
        "checked": [name for name, _ in diagnosis],
        "protection": protection,
        "drill": tried and asdict(tried),
    }
    console.result(result)
    return NO if stopped else DONE


def _has_no_backup(home: Home) -> bool:
    """Return whether no backup is scheduled and none was ever made."""
    try:
        return backup_summary(home) is None
    except CommandError:
        return False  # reported by the check of the settings


def _checks(screen: str | None, passphrase_file: str | None) -> dict[str, Check]:
    return {
        **machine_checks(),
        "key vault": partial(vault_and_keys, passphrase_file),
        "records": all_records,
        "search index": check_ocr,
        "video encoder": check_system.encoder,
        "display": partial(check_system.screen, screen),
    }


def _access_check(home: Home, *, is_offline: bool) -> dict[str, Check]:
    """Return the check of unattended access, if it was ever set up."""
    if not (os.path.exists(home.access) or os.path.exists(home.access_on)):
        return {}
    from node.access.devices import ACCESS_RECORD
    from node.access.machine.diagnosis import check_unattended_access

    if any(ACCESS_RECORD.find_damage(home.path)):
        return {}  # reported by the check of the state files
    return {"unattended access": partial(check_unattended_access, is_offline=is_offline)}


def _tron_check(home: Home, *, is_offline: bool) -> dict[str, Check]:
    """Return the check of the TRON nodes, if any are configured."""
    try:
        if not home.config().tron_nodes:
            return {}
    except (CommandError, OSError):
        return {}  # reported by the check of the settings
    from node.health.check_tron import tron_nodes

    return {"TRON settings" if is_offline else "TRON nodes": partial(tron_nodes, is_offline=is_offline)}


def define_doctor(parser: CommandParser) -> None:
    """Define `lucid-node doctor`."""
    parser.describe(
        logged(doctor, action=lambda args: "check online" if args.online else None),
        "Checks this machine and the data directory, and contacts nothing outside this machine. If TRON nodes are "
        "configured, it asks the running daemon to check them. "
        "If unattended access is on, its address is tried through Tor. "
        "Exits with 1 if a problem prevents the node from running; warnings alone exit with 0.",
        "With --online, it tests the Tor network instead, which takes about two minutes. It lists whom it will contact "
        "and asks first. It records a test picture, measures a connection to a temporary onion address, tries your "
        "outside services without changing anything there, and writes a report that is safe to send.",
        examples=["lucid-node doctor", "lucid-node doctor --online"],
    )
    parser.add_argument(
        "--display", metavar=":N", help="the display to check (default: $DISPLAY, else $WAYLAND_DISPLAY)"
    )
    parser.add_argument(
        "--offline", action="store_true", help="contact neither the TRON nodes nor the address for unattended access"
    )
    parser.add_argument("--online", action="store_true", help="test Tor, sharing and the configured outside services")
    parser.add_argument(
        "--out", metavar="FILE", help="the file for the report of --online (default: lucid-check-DATE-TIME.json)"
    )
    add_yes(parser)
    parser.keep_abbreviations("--offline")
