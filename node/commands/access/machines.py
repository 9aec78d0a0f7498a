"""The `machines` commands: the machines with unattended access that `connect` reaches by name."""

import argparse

from node.commands.options import CommandParser, logged, not_logged
from node.exits import DONE
from node.home.data_directory import Home
from node.sharing.guest.machines import remove_machine, save_machine, saved_machines
from node.text import value_parsers
from node.text.console import Console, shell_word


def run_list(_args: argparse.Namespace, home: Home, console: Console) -> int:
    """List the saved machines."""
    home.check()
    machines = saved_machines(home)
    for machine in machines:
        console.say(f"{machine.name}  {machine.address}{'  with a client key' * bool(machine.client_key)}")
    if not machines:
        console.say("No machine is saved: `lucid-node machines add NAME LINK` saves one.")
    console.result({"machines": [{"name": machine.name, "address": machine.address} for machine in machines]})
    return DONE


def run_add(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Save a machine."""
    home.check()
    machine = save_machine(home, args.name, args.device_link, args.client_key or "")
    console.say(f"Saved. To test the link and open its desktop, run `lucid-node connect {shell_word(machine.name)}`.")
    console.result({"name": machine.name, "address": machine.address})
    return DONE


def run_remove(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Forget a machine."""
    home.check()
    remove_machine(home, args.name)
    console.say("Removed. The machine still lists this device, until its owner revokes it.")
    console.result({"name": args.name, "removed": True})
    return DONE


def define_machines(parser: CommandParser) -> None:
    """Define `lucid-node machines`."""
    parser.describe(
        not_logged(run_list),
        "A machine's owner adds this node with `lucid-node access add NAME --node NODE`, which prints the link.",
        examples=["lucid-node machines"],
    )
    parser.add_command("add", "save a machine's link under a name, in place of any earlier one", _define_add)
    parser.add_command("remove", "forget a saved machine", _define_remove)


def _define_add(parser: CommandParser) -> None:
    parser.describe(logged(run_add), examples=["lucid-node machines add home-server LINK"])
    parser.add_argument("name", metavar="NAME", type=value_parsers.display_name, help="the name for `connect`")
    parser.add_argument("device_link", metavar="LINK", help="this device's link")
    parser.add_argument("--client-key", metavar="KEY", help="the client key, if the machine's address requires one")


def _define_remove(parser: CommandParser) -> None:
    parser.describe(logged(run_remove), examples=["lucid-node machines remove home-server"])
    parser.add_argument("name", metavar="NAME", help="the saved name")
