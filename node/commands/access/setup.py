"""The `access` commands that may need root: `on`, `off`, `add` and `uninstall`."""

import argparse
import os
import shlex
import sys
import time
from pathlib import Path
from typing import Final

from node.access.calls import apply_changes, listener_state
from node.access.devices import load_record
from node.access.machine.diagnosis import check_machine
from node.access.machine.trial import desktop_problems
from node.access.managing.actions import AddedDevice, DeviceRequest, add_device, turn_off, turn_on
from node.access.managing.overview import access_overview, device_warnings, sandbox_home, usable_transfers
from node.appliance import access_units, service
from node.commands.access.device_options import add_device_options, read_device_request
from node.commands.access.devices import (
    WORK_LOST,
    describe_state,
    describe_suspended,
    link_fields,
    print_link,
    print_secrets,
)
from node.commands.getting_started.init import BACK_UP_KEYS
from node.commands.options import CommandParser, logged
from node.exits import DONE, UNAVAILABLE, UnavailableError, UsageError
from node.home.data_directory import Home
from node.runtime.ownership import as_owner
from node.text import value_parsers
from node.text.console import Console, format_time
from node.wallet.new_home import create_home
from node.wallet.passphrases import new_passphrase, passphrase_of, vault_bytes
from pipeline.programs import python_command

START_S: Final = 60.0
POLL_S: Final = 0.25
_WITHOUT_SERVICE: Final = "or add --no-service and run `lucid-node access serve` yourself"


def run_on(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Turn access on, install its service, and add a device if one is named."""
    if not args.no_service:
        _require_root(home, "starting access at boot", _WITHOUT_SERVICE)
        if (other := service.served_home(access_units.ACCESS_UNIT)) not in {None, home.path.resolve()}:
            raise UsageError(f"the service already serves {other}: give that with --home, or run `access uninstall`")
    elif args.name and args.account:
        raise UsageError("another account's desktop is started by systemd: leave --no-service or --account out")
    request = _device_request(args, home, console)
    phrase = _unlock_or_create(args, home, console)
    node = None if args.no_service else service.describe_service(home, None, closed=phrase is not None)
    with as_owner(_existing(home)):
        added = add_device(home, request) if request else None
    try:
        with as_owner(_existing(home)):
            record = turn_on(home)
        if node is not None:
            accounts = {device.desktop.account for device in record.devices} - {""}
            access_units.install_accounts(sorted(accounts), service.Account(node.user, node.group))
            running = apply_changes(home)
            access_units.install_listener(node, phrase)
            if running and running["locked"]:
                access_units.restart_listener()
            _wait_for_listener(home)
            console.say(f"Unattended access runs as {node.user}, now and after each boot.")
            if node.user == "root":
                console.warn("even a sandboxed desktop runs as root: prefer the data directory of a user, with --home")
    finally:  # the password is shown only once
        fields = _print_device(console, home, added) if added else {}
    overview = access_overview(home)
    console.say(describe_state(overview), *describe_suspended(overview))
    if not (home.config().alerts_file or home.config().alerts_webhook):
        console.say("To be notified of each visit, set alerts.webhook in config.toml.")
    problems = desktop_problems(home, record.devices)
    warnings = [*problems.values(), *(finding.message for finding in check_machine(home))]
    for warning in warnings:
        console.warn(warning)
    console.result({**overview, **fields, "machine_problems": warnings})
    return UNAVAILABLE if added and added.device.id in problems else DONE


def run_off(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Turn access off."""
    was_on = home.access_on.exists()
    turn_off(home)
    note = " The address and the devices are kept for `lucid-node access on`." if home.access.exists() else ""
    console.say(f"Unattended access is off.{note}")
    if was_on:
        console.say(f"All visits and virtual desktops have ended. {WORK_LOST}")
    console.result({"on": False})
    return DONE


def run_add(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Add a device."""
    home.check()
    request = _device_request(args, home, console)
    assert request is not None
    account = request.desktop.account
    if account and not access_units.account_socket(account).exists():
        _require_root(home, f"setting up desktops for {account}", "or leave --account out")
        access_units.install_accounts([account], service.account(home, None))
    with as_owner(_existing(home)):
        added = add_device(home, request)
    fields = _print_device(console, home, added)
    if not (overview := access_overview(home))["published"]:
        console.say(describe_state(overview))
    console.result(fields)
    return DONE


def run_uninstall(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Remove the units, and keep the devices."""
    _require_root(home, "removing the service", "or turn access off with `lucid-node access off`")
    removed = access_units.uninstall()
    console.say("The service was removed; the devices are kept." if removed else "The service was not installed.")
    console.result({"removed": removed})
    return DONE


def _require_root(home: Home, task: str, otherwise: str) -> None:
    if not service.BOOTED.exists():
        raise UnavailableError(f"{task} needs systemd, which this machine does not run: use one that does, {otherwise}")
    if os.geteuid() != 0:
        # sudo does not search ~/.local/bin, where a clone and pipx put the command.
        program = [sys.argv[0]] if Path(sys.argv[0]).name == "lucid-node" else python_command("node")
        command = shlex.join(["sudo", *program, "--home", str(home.path), *sys.argv[1:]])
        raise UnavailableError(f"{task} needs root: run `{command}`, {otherwise}")
    service.require_systemd()


def _existing(home: Home) -> Path:
    """Return the data directory, or else the parent whose owner it will have."""
    return next(path for path in (home.path, *home.path.parents) if path.exists())


def _unlock_or_create(args: argparse.Namespace, home: Home, console: Console) -> bytes | None:
    """Return the passphrase that the service needs, first creating the data directory if there is none."""
    if home.vault.exists() or home.version.exists():
        home.check()
        if args.no_service:
            return None
        return passphrase_of(vault_bytes(home), args.passphrase_file, str(home.vault), home.tpm)
    home.check_free()
    console.say(f"Creating {home.path} for your keys and recordings. Choose a passphrase that protects them.")
    phrase = new_passphrase(args.passphrase_file, "the key vault")
    with as_owner(_existing(home)):
        create_home(home, phrase)
    console.warn(BACK_UP_KEYS)
    return phrase


def _wait_for_listener(home: Home) -> None:
    end = time.monotonic() + START_S
    while not (state := listener_state(home)) or state["locked"]:
        if time.monotonic() > end:
            raise UnavailableError("the service has not started: find the cause with `journalctl -u lucid-access -e`")
        time.sleep(POLL_S)


def _device_request(args: argparse.Namespace, home: Home, console: Console) -> DeviceRequest | None:
    """Return the checked request for the device that the command names, if any."""
    request = read_device_request(args, console, _existing(home).stat().st_uid)
    if request and os.path.exists(home.version):
        load_record(home)  # report a damaged one before the passphrase is asked for
    return request


def _print_device(console: Console, home: Home, added: AddedDevice) -> dict[str, object]:
    device = added.device
    until = f" (until {format_time(device.expires)})" if device.expires else ""
    console.say(f"Added “{device.name}”. It may use: {', '.join(device.rights) or 'nothing, only watch'}{until}.")
    print_link(console, device, added.link)
    fields = link_fields(device, added.link) | print_secrets(console, added)
    fields["home"] = directory = sandbox_home(home, device)
    if directory and device.desktop.application:
        console.say(f"The application's home directory is {directory}")
    if transfers := usable_transfers(home, device, listener_state(home)):
        console.say(f"Its uploads and downloads are in {transfers}")
    console.warn(*device_warnings(device))
    return fields | {"transfers": transfers, "warnings": device_warnings(device)}


def define_on(parser: CommandParser) -> None:
    """Define `lucid-node access on`."""
    parser.describe(
        logged(run_on),
        "Creates the data directory if there is none, and installs a systemd service, which requires root. The "
        "passphrase is stored so that only this machine can decrypt it: repeat this command after you change it.",
        examples=["lucid-node access on laptop", "lucid-node access on phone --totp --desktop either"],
    )
    parser.add_argument("name", metavar="NAME", nargs="?", type=value_parsers.display_name, help="a device to add")
    parser.add_argument(
        "--no-service", action="store_true", help="install no service, because you run `access serve` or it exists"
    )
    add_device_options(parser)


def define_add(parser: CommandParser) -> None:
    """Define `lucid-node access add`."""
    parser.describe(
        logged(run_add),
        "The first device with a given --account requires root.",
        examples=["lucid-node access add tablet --totp", "lucid-node access add contractor --account bob --lasts 30d"],
    )
    parser.add_argument(
        "name",
        metavar="NAME",
        type=value_parsers.display_name,
        help="the device's name, readable in every proof of its visits",
    )
    add_device_options(parser)


def define_off(parser: CommandParser) -> None:
    """Define `lucid-node access off`."""
    parser.describe(
        logged(run_off),
        "Visits and virtual desktops end at once, and unsaved work is lost. The address and the devices are kept.",
        examples=["lucid-node access off"],
    )


def define_uninstall(parser: CommandParser) -> None:
    """Define `lucid-node access uninstall`."""
    parser.describe(
        logged(run_uninstall), "Requires root. The data directory is kept.", examples=["lucid-node access uninstall"]
    )
    parser.set_defaults(keeps_root=True)
