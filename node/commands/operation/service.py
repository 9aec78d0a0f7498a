"""The `service` commands: run the node as a systemd service."""

import argparse
from contextlib import suppress

from node.appliance import firewall, service
from node.appliance.installed_versions import Versions
from node.appliance.unit import NAME, unit
from node.commands.installation import completion
from node.commands.money.key_stakes import print_key_stakes
from node.commands.options import CommandParser, logged, not_logged
from node.exits import DONE, NO, CommandError, UnavailableError
from node.home.data_directory import Home
from node.network_spec.membership import joined_network
from node.sessions.storage.own_lease import describe_absence
from node.text.console import Console
from node.updates import systemd_units
from node.wallet.passphrases import passphrase_of, vault_bytes
from node.wallet.vault import needs_passphrase


def install(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Install and start a hardened systemd unit, or with --print only print it."""
    if args.print:
        made = service.describe_service(home, args.user, closed=_is_closed(home))
        text = unit(made)
        console.print_document(text)
        console.result({"unit": text, "user": made.user, "reach": made.reach.value})
        return DONE
    service.require_systemd()
    home.check()
    phrase = passphrase_of(vault_bytes(home), args.passphrase_file, str(home.vault), home.tpm)
    made, unbound = firewall.install_service(home, args.user, phrase)
    console.say(f"Wrote {service.UNIT}: the node in {made.home} runs as {made.user}, now and after each boot.")
    if phrase is not None:
        console.say(f"The vault's passphrase is in {service.SEALED}, which only this machine can decrypt.")
    console.say(unbound or "The firewall blocks all of that user's outgoing traffic except through tor.")
    completion.install(args.full_parser())
    console.say("  lucid-node service status             show the service's state")
    console.say(f"  journalctl -u {NAME.removesuffix('.service')} -f           follow its log")
    result = {"unit": str(service.UNIT), "user": made.user, "reach": made.reach.value, "home": str(made.home)}
    console.result(result | {"firewall": not unbound})
    return DONE


def _is_closed(home: Home) -> bool:
    """Return whether the vault needs a passphrase. A missing or unreadable vault is assumed to need one."""
    try:
        return needs_passphrase(vault_bytes(home))
    except UnavailableError:
        return True


def status(_args: argparse.Namespace, _home: Home, console: Console) -> int:
    """Print the state of the service. Exit with 1 unless it is running."""
    status = service.status()
    if not status["installed"]:
        console.say("The lucid-node service is not installed: run `lucid-node service install`.")
    else:
        console.say(f"service    {status['state']}, {'starts' if status['enabled'] else 'does not start'} on boot")
        console.say(f"restarts   {status['restarts']}, last result: {status['result'] or 'none'}")
        if not status["active"]:
            console.say(f"`journalctl -u {NAME.removesuffix('.service')} -e` shows its log.")
    console.result(status)
    return DONE if status["active"] else NO


def uninstall(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """Stop and remove the service, and keep the data directory."""
    there, kept = systemd_units.uninstall_service(home)
    console.say(f"The service was removed; {kept} was not changed." if there else "The service was not installed.")
    with suppress(CommandError):  # a damaged network file must not fail the removal
        if there and (terms := joined_network(Home(kept))) is not None:
            console.say(describe_absence(terms))
            print_key_stakes(Home(kept), console)
    if (versions := Versions.ours()).running:
        console.say(
            f"The versions installed by automatic updates remain in {versions.path}: "
            "remove that directory if you no longer need them."
        )
    console.result({"removed": there, "home": str(kept)})
    return DONE


def define_service(parser: CommandParser) -> None:
    """Define `lucid-node service`."""
    parser.set_defaults(keeps_root=True)
    parser.add_command("install", "install and start a hardened systemd unit", _define_install)
    parser.add_command("status", "show the state of the service", _define_status)
    parser.add_command("uninstall", "stop the service and remove its unit", _define_uninstall)


def _define_install(parser: CommandParser) -> None:
    parser.describe(
        logged(install),
        "The node then starts on every boot, standalone until it joins a network. "
        "Requires root, except with `--print`.",
        examples=["lucid-node service install", "lucid-node service install --print"],
    )
    parser.set_defaults(installs_service=True)
    parser.add_argument("--print", action="store_true", help="print the unit and change nothing")
    parser.add_argument(
        "--user", metavar="NAME", help="the user that runs the node (default: the owner of the data directory)"
    )


def _define_status(parser: CommandParser) -> None:
    parser.describe(
        not_logged(status), "Exits with 1 unless the service is running.", examples=["lucid-node service status"]
    )


def _define_uninstall(parser: CommandParser) -> None:
    parser.describe(
        logged(uninstall),
        "The data directory is kept. To remove a program that was installed from a checkout, "
        "run `./lucid uninstall` there.",
        examples=["lucid-node service uninstall"],
    )
