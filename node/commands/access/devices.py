"""The `access` commands that list and change the devices and the address."""

import argparse
import os
from collections.abc import Sequence
from functools import partial
from typing import Final

import trio

from node.access.calls import listener_state
from node.access.desktops.control import restart_desktop
from node.access.desktops.sandbox import desktop_files
from node.access.desktops.transfers import transfer_directory
from node.access.devices import (
    CONFIRM_REMEDY,
    AccessDevice,
    AccessRecord,
    DesktopChoice,
    DeviceState,
    Factor,
    device_state,
    load_record,
)
from node.access.managing.actions import AddedDevice, change_address, confirm_device, rename_device, revoke_device
from node.access.managing.changes import change_device
from node.access.managing.grants import given_grants
from node.access.managing.overview import (
    AccessDeviceRow,
    AccessOverview,
    access_overview,
    client_key_text,
    device_warnings,
    saving_command,
    separation_warning,
)
from node.access.managing.promotion import promote_guest
from node.access.managing.revocation import RemainingAccount, remaining_account
from node.access.reports import unprotected_warning
from node.appliance.service import BOOTED
from node.commands.access.device_options import add_changeable_options, read_device_change
from node.commands.confirming import add_yes
from node.commands.options import SESSION_HELP, CommandParser, logged
from node.commands.qr import render_qr
from node.exits import DONE, NO, UNAVAILABLE, UnavailableError, UsageError
from node.home.data_directory import Home
from node.home.peer_names import PeerNames
from node.sharing.links.link import DeviceLink
from node.sharing.managing.running_share import RunningShare
from node.text import value_parsers
from node.text.console import Console, format_time, shell_word, size, span
from node.tor.reachability import AddressState
from node.virtual_desktops.sandbox.contents import DesktopNetwork
from node.wallet.sign_in_factors import otpauth
from pipeline.clock import wall_ms

_FACTORS: Final = {"password": "password", "totp": "TOTP code", "node_key": "node key"}
_WAYS_TO_RUN: Final = {
    "logins": "logins, also with SSH keys",
    "cron": "cron jobs",
    "at": "at jobs",
    "services": "lingering user services",
    "processes": "running processes",
}
_NEW_LINKS: Final = "Every device then needs its new link."
WORK_LOST: Final = "Any application that was running there is closed, and its unsaved work is lost."


def describe_state(overview: AccessOverview) -> str:
    """Say whether devices can come in, and what to do if not."""
    if not overview["on"]:
        command = "sudo lucid-node access on" if BOOTED.exists() else "lucid-node access on --no-service"
        return f"Unattended access is off: `{command}` turns it on."
    if not overview["running"]:
        fix = "see `journalctl -u lucid-access -e`" if overview["at_boot"] else "run `lucid-node access serve`"
        return f"Unattended access is on, but nothing is waiting for devices: {fix}."
    if overview["reachability"] == AddressState.UNREACHABLE:
        return f"Unattended access is on, but the address is not reachable: {overview['problem']}."
    if not overview["published"]:
        return f"The address is not reachable yet ({overview['problem']}); `lucid-node access` shows when it is."
    problem = f" Devices may be unable to connect: {overview['problem']}." if overview["problem"] else ""
    at_boot = "" if overview["at_boot"] else ", but does not start after a reboot"
    return f"Unattended access is on{at_boot}. The address is {overview['reachability']}.{problem}"


def describe_suspended(overview: AccessOverview) -> list[str]:
    """Return the lines about the devices that a restore has suspended, if there are any."""
    if not (names := [row["name"] for row in overview["devices"] if row["state"] is DeviceState.SUSPENDED]):
        return []
    return [
        "",
        f"Suspended after a restore: {', '.join(names)}. A backup cannot know of later revocations or changes.",
        f"Check the list, {CONFIRM_REMEDY}.",
    ]


def print_overview(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print the state, and everyone who can return."""
    overview = access_overview(home)
    console.say(describe_state(overview))
    if overview["settings_problem"]:
        console.warn(overview["settings_problem"])
    if overview["address"]:
        console.say(f"Address: {overview['address']}{' (needs a client key)' * overview['client_auth']}")
    for row in overview["devices"]:
        console.say("", *_describe_device(row))
        if row["admission_warning"]:
            console.warn(row["admission_warning"])
        if row["desktop_unprotected"]:
            console.warn(unprotected_warning(row["name"]))
    console.say(*describe_suspended(overview))
    grants, names = given_grants(home), PeerNames(home.names)
    for grant in grants:
        console.say(
            "",
            f"{names.title(grant['guest'])}: has a grant",
            f"  may            {'watch' if grant['watches'] else 'join'} while you share, without an invitation",
            f"  expires        {format_time(grant['until'])}",
            f"  revoke with    `lucid-node grants --revoke {grant['number']}`",
        )
    console.result({**overview, "grants": grants})
    return DONE


def _describe_device(row: AccessDeviceRow) -> list[str]:
    used = f"last used {format_time(row['last_used'])}" if row["last_used"] else "never used"
    visit = "waiting for admission" if row["waiting"] else "visiting now"
    state = used if row["session"] is None else f"{visit}, session {row['session'][:12] or 'starting'}"
    runs = f"as {row['account']}" if row["account"] else "in a sandbox" if row["sandbox"] else "as you"
    activity = ", FAILS TO START" if row["desktop_failing"] else ", running" * row["desktop_running"]
    virtual = f"virtual, {runs}{activity}"
    revoke = f"`lucid-node access revoke {shell_word(row['name'])}`, once the disk can be written"
    desktop = {"virtual": virtual, "login": "logged-in", "either": f"logged-in, else {virtual}"}[row["desktop"]]
    optional = {
        "remove with": revoke * (row["state"] is DeviceState.REVOKED),
        "belongs to": "the owner, and may make a rescue visit" * row["owner"],
        "starts": row["session_command"],
        "application": row["application"],
        "layout": row["layout"],
        "home": row["home"],
        "transfers": row["transfers"],
        "may store": size(row["storage_bytes"]) if row["storage_bytes"] else "",
        "network": DesktopNetwork(row["network"]).description if row["sandbox"] else "",
        "admission": "waits until you admit it" * row["needs_admission"],
        "idle limit": span(1000 * row["idle_s"]) if row["idle_s"] else "",
        "expires": format_time(row["expires"]) if row["expires"] else "",
    }
    return [
        f"{row['name']}: {'' if row['state'] is DeviceState.ACTIVE else row['state'].upper() + ', '}{state}",
        f"  signs in with  {_FACTORS[row['factor']]}",
        f"  may use        {', '.join(row['rights']) or 'nothing, only watch'}{'; has a policy' * row['has_policy']}",
        f"  desktop        {desktop}",
        *(f"  {label:<15}{value}" for label, value in optional.items() if value),
    ]


def print_link(console: Console, device: AccessDevice, link: DeviceLink) -> None:
    """Print a device's link, and how to use it."""
    key = client_key_text(link.client_key)
    if device.factor is Factor.NODE_KEY:
        console.say(f"On “{device.name}”, save this machine under a name, then `lucid-node connect NAME`:", "")
        console.say(f"  {saving_command(link)}", "")
        return
    console.say(f"Link for “{device.name}”, to bookmark in Tor Browser:", "", f"  {link.text()}", "")
    if key:
        console.say(f"Tor Browser first asks for this client key: {key}")


def link_fields(device: AccessDevice, link: DeviceLink) -> dict[str, object]:
    """Return a device's link for `--json`."""
    key = client_key_text(link.client_key) or None
    return {"name": device.name, "link": link.text(), "client_key": key, "expires": device.expires}


def print_secrets(console: Console, added: AddedDevice) -> dict[str, object]:
    """Print a generated password or TOTP secret, and return it for `--json`."""
    fields = dict[str, object]()
    if added.password:
        console.say(f"Password, shown only now: {added.password}", "Store or send it apart from the link.")
        fields["password"] = added.password
    if added.totp_secret:
        uri = otpauth(added.device.name, added.totp_secret)
        console.draw(lambda columns: render_qr(uri, columns))
        console.say(f"Secret for your authenticator app, shown only now: {added.totp_secret}")
        fields |= {"totp_secret": added.totp_secret, "otpauth": uri}
    return fields


def run_link(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print a device's link."""
    record = _record(home)
    device = record.find(args.name)
    print_link(console, device, record.link(device))
    _warn_if_refused(console, home, [device])
    console.result(link_fields(device, record.link(device)))
    return DONE


def run_change(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Change a device. Exit with 1 if the user declines, and with 3 if the listener does not confirm it."""
    change, warning = read_device_change(args), ""
    # The change ends the device's visit, in which the owner may be typing this, so a later warning is not enough.
    if console.is_interactive and not console.as_json:
        warning = change.new_admission_warning(_record(home).find(args.name), home.path.stat().st_uid)
        question = f"{warning} The change also ends any running visit of the device. Continue?"
        if warning and not console.confirm(question, "nothing was changed", yes=False):
            return NO
    changed = change_device(home, args.name, change)
    device = changed.device
    until = f" (until {format_time(device.expires)})" if device.expires else ""
    console.say(
        f"Changed “{device.name}”. It may use: {', '.join(device.rights) or 'nothing, only watch'}{until}.",
        "Its link and its files stay. Whatever it has gained applies from its next visit.",
    )
    if args.idle is not None:
        console.say(f"Idle limit: {span(1000 * device.idle_s) if device.idle_s else 'none'}.")
    if changed.visit:
        console.say("This has ended its running visit." if changed.visit == "ended" else "Its running visit continues.")
    if changed.visit == "ended" and device.desktop.application:
        console.say(WORK_LOST)
    secrets = print_secrets(console, changed)
    if changed.ends_desktop:
        console.say("If its desktop is running, that ends with its programs, because they have the wider network.")
    elif changed.loses_desktop:
        console.say(
            "Its next visit closes the programs of a desktop that was started with another command.",
            "If they have unsaved work, change the command back until that is saved.",
        )
    elif changed.needs_restart:
        console.say(f"Its desktop runs as before, until `lucid-node access restart {shell_word(device.name)}`.")
    console.warn(*(text for text in (*device_warnings(device), changed.problem) if text not in {"", warning}))
    _warn_if_refused(console, home, [device])
    console.result(
        {
            "name": device.name,
            "rights": device.rights,
            "expires": device.expires,
            "idle_s": device.idle_s,
            "visit": changed.visit,
            "warnings": device_warnings(device),
            **secrets,
        }
    )
    return UNAVAILABLE if changed.problem else DONE


def run_restart(args: argparse.Namespace, home: Home, console: Console) -> int:
    """End a device's virtual desktop."""
    name = _record(home).find(args.name).name
    was_running = restart_desktop(home, name)
    ended = (
        f"The desktop of “{name}” and any visit have ended. Its next visit starts a new desktop with the same files."
    )
    console.say(ended if was_running else f"No virtual desktop of “{name}” is running.")
    console.result({"name": name, "was_running": was_running})
    return DONE


def run_rename(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Rename a device."""
    device = rename_device(home, args.name, args.new_name)
    console.say(f"The device is now called “{device.name}”. Its link and its desktop stay.")
    console.result({"name": device.name})
    return DONE


def run_revoke(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Revoke a device, and offer a new address."""
    device = revoke_device(home, args.name)
    console.say(f"Revoked “{device.name}”. Any visit and virtual desktop of it have ended.")
    if device.desktop.choice is not DesktopChoice.LOGIN:
        console.say(WORK_LOST)
    if device.desktop.has_sandbox:
        files = desktop_files(home, device.id)
    else:
        files = transfer_directory(home, device, listener_state(home))
    if os.path.exists(files):
        console.say(f"Its files remain in {files}")
    if account := remaining_account(home, device):
        console.say(*_describe_account(account))
    result: dict[str, object] = {"name": device.name, "revoked": True, "account": account}
    is_wanted = args.new_address
    if not is_wanted:
        console.say("Whoever has its link can still tell when this machine is online, until the address is replaced.")
        if console.is_interactive and not console.as_json:
            is_wanted = console.confirm(f"Replace the address? {_NEW_LINKS}", "the address stays", yes=False)
        else:
            console.say("To replace it, run `lucid-node access address --new`.")
    console.result(result | (_print_links(console, home, change_address(home, is_new=True)) if is_wanted else {}))
    return DONE


def _describe_account(account: RemainingAccount) -> list[str]:
    others = f" This also locks out {', '.join(account['devices'])}." if account["devices"] else ""
    return [
        "",
        f"The account {account['name']} is not locked by this, and can still run programs unrecorded.",
        f"To end each of these, run the commands in this order.{others}",
        *(f"  {_WAYS_TO_RUN[way]:<28}{command}" for way, command in account["commands"].items()),
        "",
    ]


def run_confirm(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Confirm suspended devices."""
    record = _record(home)
    names = [record.find(name).name for name in args.name]  # a mistyped name changes nothing
    for name in names:
        console.say(f"“{confirm_device(home, name).name}” may sign in.")
    if not home.access_on.exists():
        console.say(describe_state(access_overview(home)))
    console.result({"confirmed": names})
    return DONE


def run_promote(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Promote a guest of the running session to a device."""
    share = trio.run(RunningShare.find, home, args.session)
    added = trio.run(partial(promote_guest, home, share, args.name or "", args.lasts))
    device = added.device
    console.say(
        f"The guest may return as “{device.name}” for {span(1000 * args.lasts)}, and has been shown how.",
        f"To end that earlier, run `lucid-node access revoke {shell_word(device.name)}`.",
    )
    if not access_overview(home)["at_boot"]:
        console.warn("access does not start after a reboot: run `sudo lucid-node access on`")
    if warning := separation_warning(device):
        console.warn(warning)
    console.result({"name": device.name, "expires": device.expires, "session": share.session})
    return DONE


def run_address(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Replace the address or change its client authorisation. Exit with 1 if the user declines."""
    record = _record(home)
    if not args.new and args.client_auth is None:
        raise UsageError("nothing to change: add --new or --client-auth; `lucid-node access` shows the address")
    consequence = _NEW_LINKS if args.new else "Every device then needs the client key." * (args.client_auth == "on")
    if consequence and record.devices:
        console.say(consequence)
        if not console.confirm("Continue?", "nothing was changed", yes=args.yes):
            return NO
    client_auth = None if args.client_auth is None else args.client_auth == "on"
    console.result(_print_links(console, home, change_address(home, is_new=args.new, client_auth=client_auth)))
    return DONE


def _print_links(console: Console, home: Home, record: AccessRecord) -> dict[str, object]:
    console.say(f"Address: {record.address}{' (needs a client key)' * bool(record.client_key)}")
    for device in record.devices:
        print_link(console, device, record.link(device))
    _warn_if_refused(console, home, record.devices)
    return {"address": record.address, "links": [link_fields(device, record.link(device)) for device in record.devices]}


def _warn_if_refused(console: Console, home: Home, devices: Sequence[AccessDevice]) -> None:
    for device in devices:
        if (state := device_state(home, device, wall_ms())) is not DeviceState.ACTIVE:
            console.warn(f"the link of “{device.name}” is refused at present ({state}): see `lucid-node access`")


def _record(home: Home) -> AccessRecord:
    home.check()
    if (record := load_record(home)) is None:
        raise UnavailableError("unattended access is not set up: run `sudo lucid-node access on NAME`")
    return record


def _add_name(parser: CommandParser) -> None:
    parser.add_argument("name", metavar="NAME", help="the device's name")


def define_link(parser: CommandParser) -> None:
    """Define `lucid-node access link`."""
    parser.describe(
        logged(run_link),
        "A password or a TOTP secret cannot be shown again: if it is lost, replace it with `access change`.",
        examples=["lucid-node access link laptop"],
    )
    _add_name(parser)


def define_change(parser: CommandParser) -> None:
    """Define `lucid-node access change`."""
    parser.describe(
        logged(run_change),
        "Only what you name changes. A running visit ends if the device loses a permission or gets a new second "
        "factor. During a visit, --new-password and --totp need --visit, so that you cannot lock yourself out. "
        "The value `none` removes --start, --app or --layout.",
        examples=[
            "lucid-node access change laptop --allow paste --lasts 30d",
            "lucid-node access change laptop --new-password",
        ],
    )
    _add_name(parser)
    add_changeable_options(parser, is_new=False)


def define_restart(parser: CommandParser) -> None:
    """Define `lucid-node access restart`."""
    parser.describe(
        logged(run_restart),
        "A running visit ends, and unsaved work is lost. The next visit starts a new desktop.",
        examples=["lucid-node access restart laptop"],
    )
    _add_name(parser)


def define_rename(parser: CommandParser) -> None:
    """Define `lucid-node access rename`."""
    parser.describe(logged(run_rename), examples=["lucid-node access rename laptop 'old laptop'"])
    _add_name(parser)
    parser.add_argument(
        "new_name",
        metavar="NEW",
        type=value_parsers.display_name,
        help="its new name, readable in every proof of later visits",
    )


def define_revoke(parser: CommandParser) -> None:
    """Define `lucid-node access revoke`."""
    parser.describe(
        logged(run_revoke),
        "Its visit and its virtual desktop end at once, and unsaved work is lost. "
        "At a terminal, it then offers to replace the address.",
        examples=["lucid-node access revoke laptop --new-address"],
    )
    _add_name(parser)
    parser.add_argument("--new-address", action="store_true", help="also replace the address, and print the new links")


def define_confirm(parser: CommandParser) -> None:
    """Define `lucid-node access confirm`."""
    parser.describe(
        logged(run_confirm),
        "A backup cannot know which devices you revoked after it was made.",
        examples=["lucid-node access confirm laptop phone"],
    )
    parser.add_argument("name", metavar="NAME", nargs="+", help="the devices' names")


def define_promote(parser: CommandParser) -> None:
    """Define `lucid-node access promote`."""
    parser.describe(
        logged(run_promote),
        "The guest's viewer shows a link and a password, which work after a reboot. The guest gets your logged-in "
        "desktop, with the rights that they have now. Access must be on.",
        examples=["lucid-node access promote Bob --lasts 1d"],
    )
    parser.add_argument("name", metavar="GUEST", nargs="?", help="the guest's name or ID, if there are several")
    parser.add_argument(
        "--lasts", metavar="TIME", type=value_parsers.duration, default=3600.0, help="at most 1d (default: 1h)"
    )
    parser.add_argument("--session", metavar="SESSION", help=f"{SESSION_HELP}, if several are being shared")


def define_address(parser: CommandParser) -> None:
    """Define `lucid-node access address`."""
    parser.describe(
        logged(run_address),
        "Anyone who knows the address can tell when this machine is online, unless it requires a client key. "
        "Tor Browser asks for that key before it opens the link; its Android version may be unable to.",
        examples=["lucid-node access address --client-auth on", "lucid-node access address --new"],
    )
    parser.add_argument("--new", action="store_true", help="replace the address, and print the new links")
    parser.add_argument("--client-auth", choices=("on", "off"), help="whether the address requires a client key")
    add_yes(parser)
