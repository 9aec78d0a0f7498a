"""The multisig commands of `wallet`: read, sign and send TRON transactions that signers pass around as files."""

import argparse
from collections.abc import Mapping

from consensus.ids import Address
from node.accounts.account_names import account_names, format_account
from node.commands.confirming import add_yes, confirm_irreversible
from node.commands.money.signing import add_signing_options, ask_and_sign, print_signatures
from node.commands.options import CommandParser, logged, not_logged
from node.control.client import ask
from node.exits import DONE, NO
from node.home.data_directory import Home
from node.payouts.calls import SEND_SIGNED, TREASURY_SIGNERS, SendSignedArguments
from node.payouts.multisig.signing import SigningReview, note_file, parse_accounts
from node.payouts.multisig.transaction_files import (
    check_addresses,
    check_signable,
    known_payouts,
    read_transaction,
    review_transaction,
    save_transaction,
    write_unsigned,
)
from node.payouts.transaction_review import transaction_problem
from node.text.amounts import format_amount
from node.text.console import Console
from node.tron.transactions import SignedTransaction, signer_of, txid
from node.wallet.describe_transaction import describe_transaction


def explain(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Describe a transaction from its raw bytes, ignoring any description that came with it."""
    signed = read_transaction(args.file).signed
    review = _review(signed, home, console)
    described = describe_transaction(signed.raw, review.names)
    signers = [signer_of(signed.raw, signature) for signature in signed.signatures]
    if (problem := transaction_problem(known_payouts(home), signed.raw) or review.problem) is not None:
        console.say(f"  Do not sign it: {problem}.")
    console.result({"txid": txid(signed.raw), **described._asdict(), "signers": signers, "problem": problem})
    return DONE


def sign(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Show a transaction, and add a signature to its file after confirmation."""
    home.check()
    file = read_transaction(args.file)
    raw = file.signed.raw
    review = _review(file.signed, home, console, is_emergency=args.emergency)
    check_signable(home, raw, console.warn)
    if (approval := ask_and_sign(review, args, home, console)) is None:
        return NO
    approvals = save_transaction(file, review, approval)
    step = note_file(home, args.file, "wallet", review, approvals)
    console.say(f"Signed by {format_account(approval.signer, review.names)}. {step}")
    result = {"file": args.file, "txid": txid(raw), "signer": approval.signer, "signatures": len(approvals)}
    console.result({**result, "unchecked": review.unchecked})
    return DONE


def send(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Broadcast a transaction, and wait until it is final or can no longer succeed."""
    home.check()
    signed = read_transaction(args.file).signed
    _review(signed, home, console, is_emergency=args.emergency)
    check_addresses(home, signed.raw, console.warn)
    if not confirm_irreversible(console, (), "Send it?", "nothing was sent", yes=args.yes):
        return NO
    progress = console.progress("Sending", "")
    signatures = [signature.hex() for signature in signed.signatures]
    asked = SendSignedArguments(raw=signed.raw.hex(), signatures=signatures, emergency=args.emergency)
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
    present, voted = parse_accounts(signers["present"]), parse_accounts(signers["voted"])
    names = account_names(home)
    for signer in present:
        voted_out = "" if signer in voted else ", and was voted out"
        console.say(f"{format_account(signer, names)}  signs for the treasury{voted_out}")
    for signer in voted:
        if signer not in present:
            console.say(f"{format_account(signer, names)}  was voted in, and cannot sign yet")
    if signers["raw"] is not None and args.out:
        review = write_unsigned(home, args.out, bytes.fromhex(signers["raw"]))
        console.say(f"Wrote {args.out}. {note_file(home, args.out, 'wallet', review, ())}")
    elif signers["raw"] is not None:
        console.say("Add --out FILE to write the change, which two of the current signers must sign.")
    else:
        console.say(
            "The treasury follows the vote, so there is nothing to change" + (" or write." if args.out else ".")
        )
    console.result({**signers, "file": args.out})
    return DONE if signers["raw"] is None else NO


def _review(signed: SignedTransaction, home: Home, console: Console, *, is_emergency: bool = False) -> SigningReview:
    review = review_transaction(home, signed, is_emergency=is_emergency)
    print_transaction(signed.raw, review.names, console)
    print_signatures(review, console)
    if is_emergency:
        console.warn("Warning: --emergency sets the members' vote aside. Propose these signers to them afterwards.")
    return review


def print_transaction(raw: bytes, names: Mapping[Address, str], console: Console) -> None:
    """Print a transaction's effect and its risks."""
    described = describe_transaction(raw, names)
    console.say(f"{described.does}.")
    for term in described.terms:
        console.say(f"  It {term}.")
    for danger in described.dangers:
        console.say(f"  Warning: {danger}.")
    console.say(f"  Its transaction ID is {txid(raw).hex()}.")


def _add_transaction(parser: CommandParser) -> None:
    parser.add_argument(
        "file", metavar="FILE", help="the transaction: its raw data in binary or hex, or tronweb's JSON"
    )


def _add_emergency(parser: CommandParser) -> None:
    parser.add_argument(
        "--emergency",
        action="store_true",
        help="set the members' vote on the treasury's signers aside, for example to replace a stolen key at once",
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
    add_signing_options(parser)
    _add_emergency(parser)


def _define_send(parser: CommandParser) -> None:
    parser.describe(logged(send), examples=["lucid-node wallet send change.json"])
    _add_transaction(parser)
    add_yes(parser)
    _add_emergency(parser)


def _define_signers(parser: CommandParser) -> None:
    parser.describe(
        logged(signers), "Exits with 1 if they differ.", examples=["lucid-node wallet signers --out change.json"]
    )
    parser.add_argument(
        "--out", metavar="FILE", help="write the transaction that changes the signers; two current signers must sign it"
    )
