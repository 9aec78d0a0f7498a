"""The multisig commands of `wallet`: read, sign and send TRON transactions that signers pass around as files.

The files use tronweb's JSON format, so programs based on tronweb can sign the same transaction.
"""

import argparse
import json
import time
from pathlib import Path
from typing import Any

from consensus.encoding import MalformedError
from consensus.ids import Address
from node.amounts import format_amount
from node.commands.confirming import add_yes, confirm_irreversible
from node.commands.keys import write_new_file
from node.commands.options import CommandParser
from node.config import Home
from node.console import Console, format_count, format_time, shell_word
from node.control.client import ask
from node.exits import DONE, NO, CheckFailedError, CommandError, UnavailableError, UsageError, reason
from node.input_files import read_input
from node.network_spec.membership import current_payouts, joined_network
from node.network_spec.payout_config import Payouts
from node.payouts.calls import (
    CHECK_TRANSACTION,
    SEND_SIGNED,
    TREASURY_SIGNERS,
    CheckTransactionArguments,
    SendSignedArguments,
)
from node.payouts.transaction_review import transaction_problem
from node.tron.addresses import format_address
from node.tron.transactions import RAW_BYTES_MAX, SignedTransaction, read, signer_of, txid
from node.value_parsers import decode_text
from node.wallet.describe_transaction import USDT, describe_transaction
from node.wallet.signers import device_notice, signer
from pipeline import durable


def explain(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Describe a transaction from its raw bytes, ignoring any description that came with it."""
    _, signed = _read_transaction(args.file)
    print_transaction(home, signed, console)
    found = describe_transaction(signed.raw, _names(home))
    signers = [signer_of(signed.raw, signature) for signature in signed.signatures]
    if (problem := transaction_problem(_payouts(home), signed.raw)) is not None:
        console.say(f"  Do not sign it: {problem}.")
    console.result({"txid": txid(signed.raw), **found._asdict(), "signers": signers, "problem": problem})
    return DONE


def sign(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Show a transaction, and add a signature to its file after confirmation."""
    home.check()
    document, signed = _read_transaction(args.file)
    print_transaction(home, signed, console)
    if (until := read(signed.raw).expires_ms) < time.time() * 1000:
        raise UsageError(f"the transaction expired at {format_time(until)}: ask for a new one")
    _check_addresses(home, signed.raw, console)
    if (notice := device_notice(args.by, [signed.raw])) is not None:
        console.say(notice)
    if not console.confirm("Sign it?", "nothing was signed", yes=args.yes):
        return NO
    with signer(home, args.by, args.passphrase_file) as key:
        if key.address in {signer_of(signed.raw, signature) for signature in signed.signatures}:
            raise CheckFailedError(
                f"{format_address(key.address)} has already signed this transaction: pass it to the next signer"
            )
        signatures = [*signed.signatures, key.sign(signed.raw)]
        address = key.address
    try:
        durable.replace(Path(args.file), _json(document | {"signature": [signature.hex() for signature in signatures]}))
    except OSError as error:
        raise UnavailableError(f"{args.file} cannot be written: {reason(error)}") from error
    console.say(
        f"Signed by {format_address(address)}; {args.file} now has {format_count(len(signatures), 'signature')}."
    )
    console.say(f"Pass it to the next signer, or send it: `lucid-node wallet send {shell_word(args.file)}`")
    console.result({"file": args.file, "txid": txid(signed.raw), "signer": address, "signatures": len(signatures)})
    return DONE


def send(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Broadcast a transaction, and wait until it is final or can no longer succeed."""
    home.check()
    _, signed = _read_transaction(args.file)
    print_transaction(home, signed, console)
    _check_addresses(home, signed.raw, console)
    if not confirm_irreversible(console, (), "Send it?", "nothing was sent", yes=args.yes):
        return NO
    progress = console.progress("Sending", "")
    asked = SendSignedArguments(raw=signed.raw.hex(), signatures=[signature.hex() for signature in signed.signatures])
    found = ask(
        home.path, SEND_SIGNED, asked, progress=lambda _: progress.show("Accepted by TRON; final in about a minute")
    )
    progress.end()
    fee = f", for a fee of {format_amount(found['fee'])} TRX" if found["fee"] else ""  # a lite node reports none
    console.say(f"The transaction is final in block {found['block']}{fee}.")
    console.result(found)
    return DONE


def signers(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Compare the treasury's signers with those that the nodes voted for. Exit with 1 if they differ."""
    home.check()
    found = ask(home.path, TREASURY_SIGNERS)
    present, voted = (
        [format_address(Address(bytes.fromhex(one))) for one in accounts]
        for accounts in (found["present"], found["voted"])
    )
    for one in present:
        console.say(f"{one}  signs for the treasury{'' if one in voted else ', and was voted out'}")
    for one in voted:
        if one not in present:
            console.say(f"{one}  was voted in, and cannot sign yet")
    if found["raw"] is not None and args.out:
        write_new_file(Path(args.out), _json(_unsigned_json(bytes.fromhex(found["raw"]))))
        console.say(
            f"Wrote {args.out}. Two of the current signers must sign it: "
            f"`lucid-node wallet sign {shell_word(args.out)}`"
        )
    elif found["raw"] is not None:
        console.say("Add --out FILE to write the change, which two of the current signers must sign.")
    console.result({**found, "file": args.out})
    return DONE if found["raw"] is None else NO


def print_transaction(home: Home, signed: SignedTransaction, console: Console) -> None:
    """Print a transaction's effect, its risks and its signers."""
    found = describe_transaction(signed.raw, _names(home))
    console.say(f"{found.does}.")
    for term in found.terms:
        console.say(f"  It {term}.")
    for danger in found.dangers:
        console.say(f"  Warning: {danger}.")
    console.say(f"  Its transaction ID is {txid(signed.raw).hex()}.")
    for signature in signed.signatures:
        console.say(f"  {format_address(signer_of(signed.raw, signature))} has signed it.")


def _check_addresses(home: Home, raw: bytes, console: Console) -> None:
    """Raise CheckFailedError if a transaction would lose money or lock an account. A signer may be offline."""
    problem = transaction_problem(_payouts(home), raw)
    if problem is None:
        try:
            problem = ask(home.path, CHECK_TRANSACTION, CheckTransactionArguments(raw=raw.hex()))["problem"]
        except CommandError as error:
            console.warn(f"Warning: its addresses were not checked on TRON ({error}).")
    if problem is not None:
        raise CheckFailedError(f"{problem}: ask for a corrected transaction")


def _payouts(home: Home) -> Payouts | None:
    return current_payouts(joined_network(home) if home.path.exists() else None)


def _names(home: Home) -> dict[Address, str]:
    """Return the names of the TRON accounts in this node's network file."""
    if (payouts := _payouts(home)) is None:
        return {}
    names = {payouts.usdt: USDT, payouts.treasury: "the treasury", payouts.router: "the payout router"}
    names |= dict.fromkeys(payouts.former_routers, "a former payout router")
    return names | {
        payouts.kyc_router: "the KYC payout router",
        payouts.compliance: "the network file's compliance key",
    }


def _read_transaction(name: str) -> tuple[dict[str, Any], SignedTransaction]:
    """Return a file's JSON and its transaction. Raise UsageError if the transaction is invalid or unsupported."""
    data = read_input(name, 4 * RAW_BYTES_MAX, "transaction")
    try:
        document = _parse_transaction(data)
        raw = bytes.fromhex(document["raw_data_hex"])
        signatures = [bytes.fromhex(one) for one in document.get("signature") or ()]
        # Some programs write v as 27 or 28.
        plain = tuple(
            [
                signature[:64] + bytes([signature[64] - 27]) if signature[64:] in {b"\x1b", b"\x1c"} else signature
                for signature in signatures
            ]
        )
        read(raw)
        for one in plain:
            signer_of(raw, one)
    except (MalformedError, ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
        raise UsageError(f"{name} does not contain a supported transaction ({error}): do not sign it") from error
    return document, SignedTransaction(raw, plain)


def _parse_transaction(data: bytes) -> dict[str, Any]:
    """Return the JSON form of a transaction that was given as JSON, hex or raw bytes."""
    try:
        text = decode_text(data).strip()
    except ValueError:
        return _unsigned_json(data)
    if text.startswith("{"):
        found: dict[str, Any] = json.loads(text)
        return found
    return _unsigned_json(bytes.fromhex(text.removeprefix("0x")) if text.isascii() and text[:1].isalnum() else data)


def _unsigned_json(raw: bytes) -> dict[str, Any]:
    return {"txID": txid(raw).hex(), "raw_data_hex": raw.hex(), "signature": []}


def _json(document: dict[str, Any]) -> bytes:
    return json.dumps(document, indent=1).encode() + b"\n"


def _add_transaction(parser: CommandParser) -> None:
    parser.add_argument(
        "file", metavar="FILE", help="the transaction: its raw data in binary or hex, or tronweb's JSON"
    )


def add_commands(parser: CommandParser) -> None:
    """Add the multisig commands to the subcommands of `wallet`."""
    parser.add_command("read", "describe what a TRON transaction does, before you sign it", _define_read)
    parser.add_command("sign", "review a TRON transaction and add your signature", _define_sign)
    parser.add_command("send", "broadcast a fully signed TRON transaction and wait until it is final", _define_send)
    parser.add_command("signers", "compare the treasury's signers with those that the nodes voted for", _define_signers)


def _define_read(parser: CommandParser) -> None:
    parser.describe(explain, examples=["lucid-node wallet read change.json"])
    _add_transaction(parser)


def _define_sign(parser: CommandParser) -> None:
    parser.describe(sign, examples=["lucid-node wallet sign change.json --by ledger"])
    _add_transaction(parser)
    parser.add_argument(
        "--by",
        metavar="SIGNER",
        default="vault",
        help="the key to sign with, as `wallet keys` lists it (default: vault)",
    )
    add_yes(parser)


def _define_send(parser: CommandParser) -> None:
    parser.describe(send, examples=["lucid-node wallet send change.json"])
    _add_transaction(parser)
    add_yes(parser)


def _define_signers(parser: CommandParser) -> None:
    parser.describe(signers, "Exits with 1 if they differ.", examples=["lucid-node wallet signers --out change.json"])
    parser.add_argument(
        "--out", metavar="FILE", help="write the transaction that changes the signers; two current signers must sign it"
    )
