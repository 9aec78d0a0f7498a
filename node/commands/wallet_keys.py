"""The `wallet keys` commands: list this machine's TRON signing keys, and generate one in a PKCS#11 token."""

import argparse
from collections.abc import Iterator

from consensus.ids import Address
from node.commands.options import CommandParser
from node.config import Home
from node.console import Console
from node.exits import DONE, CommandError, UnavailableError, UsageError
from node.secp256k1 import address_of
from node.tron.addresses import format_address
from node.wallet.passphrases import unlock
from node.wallet.signers import DeviceSigner, parse_signer, signer


def show(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print each signer's name, as `--by` accepts it, and its account on both chains."""
    home.check()
    found = list[dict[str, object]]()
    absent = list[dict[str, str]]()
    for kind in ("vault", "pkcs11", "ledger"):
        try:
            for name, address in _signers(home, kind, args.passphrase_file):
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


def _signers(home: Home, kind: str, passphrase_file: str | None) -> Iterator[tuple[str, Address]]:
    if kind == "pkcs11":
        from node.wallet import pkcs11_token

        found = pkcs11_token.accounts(home.config())
        if not found:
            raise UnavailableError(
                "no PKCS#11 token has a key that is visible without its PIN: "
                "`lucid-node wallet keys new --in pkcs11:TOKEN` creates one"
            )
        for name, public in found.items():
            yield f"pkcs11:{name}", DeviceSigner(public, bytes).address
    elif kind == "vault":
        secrets = unlock(home, passphrase_file)
        yield kind, secrets.address
        for key in secrets.former:
            yield f"vault:{format_address(address_of(key))}", address_of(key)
    else:
        with signer(home, kind) as one:
            yield kind, one.address


def new(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Generate a non-exportable signing key in a PKCS#11 token."""
    from node.wallet import pkcs11_token

    home.check()
    kind, name = parse_signer(args.place)
    place, _, label = name.partition("/")
    if kind != "pkcs11" or not place:
        raise UsageError(f"{args.place} does not name a PKCS#11 token: write pkcs11:TOKEN or pkcs11:TOKEN/KEY")
    with pkcs11_token.token(home.config(), place, writes=True) as session:
        made = pkcs11_token.generate_key(session, label or pkcs11_token.LABEL)
    address = DeviceSigner(made.public, bytes).address
    console.say(
        f"Created the key pkcs11:{place}/{made.label}. It cannot be copied: if the token is lost, so is the key."
    )
    console.say(f"  on this network 0x{address.hex()}\n  on TRON         {format_address(address)}")
    console.result({"signer": f"pkcs11:{place}/{made.label}", "account": address, "tron": format_address(address)})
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
