"""The `policy check` command, and the policy options of `share`."""

import argparse

from consensus.ids import NodeId
from node.commands.options import CommandParser, not_logged
from node.exits import DONE
from node.home.data_directory import Home
from node.network_spec.membership import network_of
from node.sharing.policies.policy import UNRESTRICTED, describe_policy
from node.sharing.policies.policy_file import narrow_policy, parsed_entries, read_policy
from node.text.console import Console
from pipeline.proofs.policy import Policy, policy_digest


def check(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Validate a policy file and print what it allows."""
    warnings = list[str]()
    policy = read_policy(args.file, warnings.append)
    digest = policy_digest(policy, network_of(home)).hex()
    entries = parsed_entries(policy)
    console.say("Entries, one per line:")
    for setting, values in entries.items():
        for value in values:
            console.say(f"  {setting:<20} {value}")
    if policy.covered or policy.applications:
        console.say("A window pattern matches a whole class or title: write *bank* to match a part.")
    console.say("")
    for sentence in describe_policy(policy):
        console.say(sentence)
    console.say(f"Sessions shared under this policy identify it by the hash {digest}.")
    _print_warnings(args.file, warnings, console)
    console.result({"policy": digest, "words": [*describe_policy(policy)], "entries": entries, "warnings": warnings})
    return DONE


def policy_from_options(args: argparse.Namespace, console: Console | None = None) -> Policy | None:
    """Combine --policy, --for and --visit-lasts of `share` into one policy, and print any warnings.

    Return None if none of them was given. Raise UsageError if they conflict.
    """
    if not (args.policy or args.guests or args.visit_lasts):
        return None
    policy = load_policy(args.policy, console or Console()) if args.policy else UNRESTRICTED
    guests = [NodeId(bytes.fromhex(guest)) for guest in args.guests or ()]
    return narrow_policy(policy, args.policy, guests, args.visit_lasts)


def load_policy(file: str, console: Console) -> Policy:
    """Read a policy file, and print its warnings."""
    warnings = list[str]()
    policy = read_policy(file, warnings.append)
    _print_warnings(file, warnings, console)
    return policy


def _print_warnings(file: str, warnings: list[str], console: Console) -> None:
    for warning in warnings:
        console.warn(f"warning: {file}: {warning}")


def define_policy(parser: CommandParser) -> None:
    """Define `lucid-node policy`."""
    parser.add_command("check", "validate a policy file and print what it allows", _define_check)


def _define_check(parser: CommandParser) -> None:
    parser.describe(
        not_logged(check),
        "Each error is reported with its line number.",
        examples=["lucid-node policy check office.policy"],
    )
    parser.add_argument("file", metavar="FILE", help="the policy file")
