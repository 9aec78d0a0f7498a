"""The multisig commands of `wallet`: read, sign and send TRON transactions that signers pass around as files."""

import argparse

from consensus.ids import Address
from node.commands.confirming import add_yes, confirm_irreversible
from node.commands.options import CommandParser, logged, not_logged
from node.control.client import ask
from node.exits import DONE, NO
from node.home.data_directory import Home
from node.payouts.calls import SEND_SIGNED, TREASURY_SIGNERS, SendSignedArguments
from node.payouts.multisig.transaction_files import (
    account_names,
    check_addresses,
    check_signable,
    known_payouts,
    read_transaction,
    sign_transaction,
    write_unsigned,
)
from node.payouts.transaction_review import transaction_problem
from node.text.amounts import format_amount
from node.text.console import Console, format_count, shell_word
from node.tron.addresses import format_address
from node.tron.transactions import SignedTransaction, signer_of, txid
from node.wallet.describe_transaction import describe_transaction
from node.wallet.signers import SignerChoice, device_notice


def explain(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Describe a transaction from its raw bytes, ignoring any description that came with it."""
    signed = read_transaction(args.file).signed
    print_transaction(home, signed, console)
    described = describe_transaction(signed.raw, account_names(home))
    signers = [signer_of(signed.raw, signature) for signature in signed.signatures]
    if (problem := transaction_problem(known_payouts(home), signed.raw)) is not None:
        console.say(f"  Do not sign it: {problem}.")
    console.result({"txid": txid(signed.raw), **described._asdict(), "signers": signers, "problem": problem})
    return DONE


def sign(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Show a transaction, and add a signature to its file after confirmation."""
    home.check()
    file = read_transaction(args.file)
    signed = file.signed
    print_transaction(home, signed, console)
    check_signable(home, signed.raw, console.warn)
    if (notice := device_notice(args.by, [signed.raw])) is not None:
        console.say(notice)
    if not console.confirm("Sign it?", "nothing was signed", yes=args.yes):
        return NO
    address, count = sign_transaction(home, file, SignerChoice(args.by, args.passphrase_file))
    console.say(f"Signed by {format_address(address)}; {args.file} now has {format_count(count, 'signature')}.")
    console.say(f"Once it has enough signatures, send it: `lucid-node wallet send {shell_word(args.file)}`")
    console.result({"file": args.file, "txid": txid(signed.raw), "signer": address, "signatures": count})
    return DONE


def send(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Broadcast a transaction, and wait until it is final or can no longer succeed."""
    home.check()
    signed = read_transaction(args.file).signed
    print_transaction(home, signed, console)
    check_addresses(home, signed.raw, console.warn)
    if not confirm_irreversible(console, (), "Send it?", "nothing was sent", yes=args.yes):
        return NO
    progress = console.progress("Sending", "")
    asked = SendSignedArguments(raw=signed.raw.hex(), signatures=[signature.hex() for signature in signed.signatures])
    result = ask(
        home.path, SEND_SIGNED, asked, progress=lambda _: progress.show("Sending it to TRON; final in about a minute")
    )
    progress.end()
    fee = f", for a fee of {format_amount(result['fee'])} TRX" if result["fee"] else ""  # a lite node reports none
    sender = "Another node has sent it. " if result.get("elsewhere") else ""
    console.say(result.get("unneeded") or f"{sender}The transaction is final in block {result['block']}{fee}.")
    console.result(result)
    return DONE


def signers(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Compare the treasury's signers with those that the nodes voted for. Exit with 1 if they differ."""
    home.check()
    signers = ask(home.path, TREASURY_SIGNERS)
    present, voted = (
        [format_address(Address(bytes.fromhex(one))) for one in accounts]
        for accounts in (signers["present"], signers["voted"])
    )
    for one in present:
        console.say(f"{one}  signs for the treasury{'' if one in voted else ', and was voted out'}")
    for one in voted:
        if one not in present:
            console.say(f"{one}  was voted in, and cannot sign yet")
    if signers["raw"] is not None and args.out:
        write_unsigned(args.out, bytes.fromhex(signers["raw"]))
        console.say(
            f"Wrote {args.out}. Two of the current signers must sign it: "
            f"`lucid-node wallet sign {shell_word(args.out)}`"
        )
    elif signers["raw"] is not None:
        console.say("Add --out FILE to write the change, which two of the current signers must sign.")
    console.result({**signers, "file": args.out})
    return DONE if signers["raw"] is None else NO


def print_transaction(home: Home, signed: SignedTransaction, console: Console) -> None:
    """Print a transaction's effect, its risks and its signers."""
    described = describe_transaction(signed.raw, account_names(home))
    console.say(f"{described.does}.")
    for term in described.terms:
        console.say(f"  It {term}.")
    for danger in described.dangers:
        console.say(f"  Warning: {danger}.")
    console.say(f"  Its transaction ID is {txid(signed.raw).hex()}.")
    for signature in signed.signatures:
        console.say(f"  {format_address(signer_of(signed.raw, signature))} has signed it.")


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
    parser.describe(not_logged(explain), examples=["lucid-node wallet read change.json"])
    _add_transaction(parser)


def _define_sign(parser: CommandParser) -> None:
    parser.describe(logged(sign), examples=["lucid-node wallet sign change.json --by ledger"])
    _add_transaction(parser)
    parser.add_argument(
        "--by",
        metavar="SIGNER",
        default="vault",
        help="the key to sign with, as `wallet keys` lists it (default: vault)",
    )
    add_yes(parser)


def _define_send(parser: CommandParser) -> None:
    parser.describe(logged(send), examples=["lucid-node wallet send change.json"])
    _add_transaction(parser)
    add_yes(parser)


def _define_signers(parser: CommandParser) -> None:
    parser.describe(
        logged(signers), "Exits with 1 if they differ.", examples=["lucid-node wallet signers --out change.json"]
    )
    parser.add_argument(
        "--out", metavar="FILE", help="write the transaction that changes the signers; two current signers must sign it"
    )
