"""The `wallet keys` commands: list this machine's TRON signing keys, and generate one in a PKCS#11 token."""

import argparse

from node.commands.options import CommandParser
from node.config import Home
from node.console import Console
from node.exits import DONE, CommandError
from node.tron.addresses import format_address
from node.wallet.signers import create_token_key, list_signers


def show(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print each signer's name, as `--by` accepts it, and its account on both chains."""
    home.check()
    found = list[dict[str, object]]()
    absent = list[dict[str, str]]()
    for kind in ("vault", "pkcs11", "ledger"):
        try:
            for name, address in list_signers(home, kind, args.passphrase_file):
                found.append({"signer": name, "account": address, "tron": format_address(address)})
                console.say(f"{name}\n  on this network 0x{address.hex()}\n  on TRON         {format_address(address)}")
        except CommandError as error:
            if kind == "vault":
                raise  # every node has a vault
            absent.append({"signer": kind, "why": str(error)})
    for one in absent:
        console.say(f"{one['signer']}: {one['why']}")
    console.result({"signers": found, "absent": absent})
    return DONE


def new(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Generate a non-exportable signing key in a PKCS#11 token."""
    home.check()
    name, address = create_token_key(home, args.place)
    console.say(f"Created the key {name}. It cannot be copied: if the token is lost, so is the key.")
    console.say(f"  on this network 0x{address.hex()}\n  on TRON         {format_address(address)}")
    console.result({"signer": name, "account": address, "tron": format_address(address)})
    return DONE


def add_commands(parser: CommandParser) -> None:
    """Add `keys` to the subcommands of `wallet`."""
    parser.add_command("keys", "list the signing keys on this machine: vault, PKCS#11 tokens and Ledger", _define_keys)


def _define_keys(parser: CommandParser) -> None:
    parser.describe(show, examples=["lucid-node wallet keys"])
    parser.add_command("new", "generate a key in a PKCS#11 token", _define_keys_new)


def _define_keys_new(parser: CommandParser) -> None:
    parser.describe(
        new, "The key cannot be copied out of the token.", examples=["lucid-node wallet keys new --in pkcs11:treasury"]
    )
    parser.add_argument(
        "--in",
        metavar="pkcs11:TOKEN/KEY",
        dest="place",
        required=True,
        help="the token, and the key's label (default label: lucid)",
    )
