"""The `policy check` command, and the policy options of `share`."""

import argparse
from dataclasses import replace

from consensus.ids import NodeId
from node.commands.options import CommandParser
from node.config import Home
from node.console import Console, clock
from node.exits import DONE, UsageError
from node.network_spec.membership import network_of
from node.sharing.policy import UNRESTRICTED, describe_policy
from node.sharing.policy_file import parsed_entries, read_policy
from pipeline.proofs.policy import ENTRIES_MAX, Policy, policy_digest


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
    console.say()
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
    warnings = list[str]()
    policy = read_policy(args.policy, warnings.append) if args.policy else UNRESTRICTED
    _print_warnings(args.policy, warnings, console or Console())
    guests = tuple(sorted({NodeId(bytes.fromhex(one)) for one in args.guests or ()}))
    if len(guests) > ENTRIES_MAX:
        raise UsageError(f"--for names {len(guests)} nodes, and the limit is {ENTRIES_MAX}: name fewer")
    if policy.guests and (others := [guest.hex() for guest in guests if guest not in policy.guests]):
        raise UsageError(
            f"the policy {args.policy} does not admit {', '.join(others)}: add them to the policy, or remove --for"
        )
    if beyond := [right for right in args.allow or () if right not in policy.rights]:
        raise UsageError(f"the policy {args.policy} never allows {', '.join(beyond)}: leave it out of --allow")
    return replace(policy, guests=guests or policy.guests, visit_s=_visit_seconds(args, policy))


def _visit_seconds(args: argparse.Namespace, policy: Policy) -> int:
    if args.visit_lasts is None:
        return policy.visit_s
    seconds: int = round(args.visit_lasts)
    if not seconds:  # zero would be signed as "no limit"
        raise UsageError("--visit-lasts is less than a second: give a longer time, such as 30m")
    if 0 < policy.visit_s < seconds:
        raise UsageError(
            f"the policy {args.policy} ends a visit after {clock(policy.visit_s)}: shorten --visit-lasts, "
            "or leave it out"
        )
    return seconds


def _print_warnings(file: str, warnings: list[str], console: Console) -> None:
    for warning in warnings:
        console.warn(f"warning: {file}: {warning}")


def define_policy(parser: CommandParser) -> None:
    """Define `lucid-node policy`."""
    parser.add_command("check", "validate a policy file and print what it allows", _define_check)


def _define_check(parser: CommandParser) -> None:
    parser.describe(
        check, "Each error is reported with its line number.", examples=["lucid-node policy check office.policy"]
    )
    parser.add_argument("file", metavar="FILE", help="the policy file")
