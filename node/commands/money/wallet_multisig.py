"""The multisig commands of `wallet`: read, sign and send TRON transactions that signers pass around as files."""

import argparse
from collections.abc import Mapping, Sequence
from contextlib import suppress

from consensus.ids import Address
from node.accounts.account_names import account_names, format_account
from node.commands.confirming import add_yes, confirm_irreversible
from node.commands.money.signing import add_signing_options, ask_and_sign, print_signatures
from node.commands.options import CommandParser, logged, not_logged
from node.control.client import ask
from node.exits import DONE, NO, CommandError, UsageError
from node.home.data_directory import Home
from node.payouts.calls import (
    SEND_SIGNED,
    TREASURY_SIGNERS,
    SendSignedArguments,
    TreasurySigners,
    TreasurySignersArguments,
)
from node.payouts.multisig.expiry import describe_expiry
from node.payouts.multisig.signer_advice import lag_of, signer_rows, stored_signers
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
from node.payouts.multisig.view_calls import TREASURY_VIEW
from node.payouts.transaction_review import transaction_problem
from node.text.amounts import format_amount
from node.text.console import Console
from node.tron.transactions import SignedTransaction, read, signer_of, txid
from node.wallet.describe_transaction import describe_transaction
from pipeline.clock import wall_ms


def explain(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Describe a transaction from its raw bytes, ignoring any description that came with it."""
    signed = read_transaction(args.file).signed
    review = _review(signed, home, console)
    if read(signed.raw).expires_ms < wall_ms():
        console.say(f"  It can no longer be sent, because {describe_expiry(signed.raw)}.")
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
    review = _review(file.signed, home, console, is_emergency=args.emergency, restored=args.restore)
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
    _review(signed, home, console, is_emergency=args.emergency, restored=args.restore)
    check_addresses(home, signed.raw, console.warn)
    if not confirm_irreversible(console, (), "Send it?", "nothing was sent", yes=args.yes):
        return NO
    progress = console.progress("Sending", "")
    signatures = [signature.hex() for signature in signed.signatures]
    asked = SendSignedArguments(raw=signed.raw.hex(), signatures=signatures, emergency=args.emergency)
    if args.restore:
        asked["restore"] = args.restore
    result = ask(
        home.path, SEND_SIGNED, asked, progress=lambda _: progress.show("Sending it to TRON; final in about a minute")
    )
    progress.end()
    sender = "Another node has sent it. " if result.get("elsewhere") else ""
    final = describe_confirmation(result["block"], result["fee"], is_unknown=result.get("fee_unknown", False))
    console.say(result.get("unneeded") or f"{sender}The transaction is final{final}.")
    if args.emergency:
        with suppress(CommandError):  # `status` says it too
            _print_advice(ask(home.path, TREASURY_SIGNERS, TreasurySignersArguments(look=True)), home, console)
    console.result(result)
    return DONE


def describe_confirmation(block: int, fee: int, *, is_unknown: bool) -> str:
    """Return the words on a final transaction's block and fee, as far as the TRON nodes report them."""
    place = f" in block {block}" if block else ""
    if is_unknown:
        return f"{place}; the TRON nodes do not report its fee"
    return f"{place}, for a fee of {format_amount(fee)} TRX" if fee else place


def signers(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Compare the treasury's signers with those that the nodes voted for. Exit with 1 if they differ."""
    home.check()
    if args.replace:
        return _replace(args, home, console)
    asked = TreasurySignersArguments(restore=args.restore) if args.restore else TreasurySignersArguments()
    signers = ask(home.path, TREASURY_SIGNERS, asked)
    names = account_names(home)
    for row in signer_rows(signers, names):
        console.say(f"{row.who}  {row.state}")
    _update_view(signers, home)
    is_vote_behind = lag_of(signers, names) is not None
    if signers["raw"] is not None and args.out:
        review = write_unsigned(home, args.out, bytes.fromhex(signers["raw"]), restored=args.restore)
        console.say(f"Wrote {args.out}. {note_file(home, args.out, 'wallet', review, ())}")
    elif signers["raw"] is not None:
        console.say("Add --out FILE to write the change, which two of the current signers must sign.")
    elif is_vote_behind:
        _print_advice(signers, home, console)
        if args.out:
            console.say("Nothing was written, because the vote would put that key back. See --restore if it is safe.")
    else:
        console.say(
            "The treasury follows the vote, so there is nothing to change" + (" or write." if args.out else ".")
        )
    console.result({**signers, "file": None if is_vote_behind and signers["raw"] is None else args.out})
    return NO if signers["raw"] is not None or is_vote_behind else DONE


def _replace(args: argparse.Namespace, home: Home, console: Console) -> int:
    if not args.out:
        raise UsageError("--replace writes a file for two signers: add --out FILE")
    signers = ask(home.path, TREASURY_SIGNERS, TreasurySignersArguments(replace=args.replace, restore=args.restore))
    raw = bytes.fromhex(signers["raw"] or "")
    review = write_unsigned(home, args.out, raw, is_emergency=True, restored=args.restore)
    print_transaction(raw, review.names, console)
    console.say(f"  {review.key_changes}", f"Wrote {args.out}. {note_file(home, args.out, 'wallet', review, ())}")
    console.result({**signers, "file": args.out})
    return DONE


def _update_view(signers: TreasurySigners, home: Home) -> None:
    """Let `status` and the pages show a change at once, and not only after the daemon's next check."""
    if (stored := stored_signers(home)[0]) and {*stored} != {*parse_accounts(signers["present"])}:
        with suppress(CommandError):
            ask(home.path, TREASURY_VIEW)


def _print_advice(signers: TreasurySigners, home: Home, console: Console) -> None:
    if (lag := lag_of(signers, account_names(home))) is not None:
        console.say(*([f"{lag.message}:", f"  {lag.command}"] if lag.command else [f"{lag.message}."]))


def _review(
    signed: SignedTransaction, home: Home, console: Console, *, is_emergency: bool = False, restored: Sequence[str] = ()
) -> SigningReview:
    review = review_transaction(home, signed, is_emergency=is_emergency, restored=restored)
    print_transaction(signed.raw, review.names, console)
    if review.key_changes:
        console.say(f"  {review.key_changes}")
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
    _add_restore(parser)


def _add_restore(parser: CommandParser) -> None:
    parser.add_argument(
        "--restore",
        metavar="ADDRESS:DATE",
        action="append",
        default=[],
        help="let a key come back that was taken off the treasury outside a vote on this date (YYYY-MM-DD, in UTC)",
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
        logged(signers),
        "Exits with 1 if they differ, except with --replace.",
        examples=[
            "lucid-node wallet signers --out change.json",
            "lucid-node wallet signers --replace STOLEN_KEY NEW_KEY --out rescue.json",
        ],
    )
    parser.add_argument(
        "--out", metavar="FILE", help="write the transaction that changes the signers; two current signers must sign it"
    )
    parser.add_argument(
        "--replace",
        metavar=("STOLEN", "NEW"),
        nargs=2,
        help="write the emergency change that replaces a stolen key at once, without the members' vote",
    )
    _add_restore(parser)
