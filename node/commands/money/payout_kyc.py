"""The compliance officer's commands: `payout attest` and `payout check-kyc`."""

import argparse
from collections.abc import Iterator, Mapping
from functools import partial

from consensus.ids import Address
from node.accounts.account_names import format_account, member_names
from node.commands.confirming import add_yes, confirm_irreversible
from node.commands.money.csv_options import add_locale
from node.commands.money.payout_batches import BATCH_HELP, SHOWN, store_batch
from node.commands.options import CommandParser, logged, not_logged
from node.exits import DONE, NO
from node.home.data_directory import Home
from node.payouts.batches.batch import is_ready
from node.payouts.batches.batch_files import load_batch
from node.payouts.batches.inbox import BatchStep
from node.payouts.batches.kyc_files import KycDecision, attest_batch, read_decision, reference_hashes, write_template
from node.text import value_parsers
from node.text.console import Console, format_count, shell_word
from node.tron.addresses import parse
from node.wallet.signers import SignerChoice


def attest(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Sign, with the compliance key, that the recipients in a payment batch have passed the identity check (KYC)."""
    batch = load_batch(home, args.file, BatchStep.ATTEST)
    if args.template is not None:
        waiting = write_template(home, batch, args.template, args.locale)
        console.say(f"Wrote {args.template} with {format_count(len(waiting), 'account')} to check.")
        command = " ".join(["lucid-node payout attest", *map(shell_word, filter(None, [args.file])), "--approved"])
        advice = f"Fill in each reference and the status `approved`, then run `{command} {shell_word(args.template)}`"
        console.say(advice if waiting else "Nobody in this batch needs an attestation, so it can be signed.")
        console.result({"template": args.template, "waiting": waiting})
        return DONE
    decision = read_decision(batch, args.approved)
    is_settled = args.yes or not decision.approved
    description = _describe(decision, args.approved, member_names(home))
    if not confirm_irreversible(console, description, "Attest them?", "nothing was attested", yes=is_settled):
        return NO
    file = attest_batch(home, decision, args.days, SignerChoice(args.by, args.passphrase_file), console.warn)
    name = store_batch(args.file, file, home, console)
    console.say(f"Attested {format_count(len(decision.approved), 'payment')} in {name}.")
    approved = [
        {"account": payment.account, "reference": decision.approved[payment.account], "hash": payment.attestation.kyc}
        for payment in file.batch.payments
        if payment.attestation and payment.account in decision.approved
    ]
    waiting = [payment.account for payment in file.batch.payments if not is_ready(payment)]
    withheld = {account.hex(): why for account, why in decision.withheld.items()}
    console.result(
        {"file": name, "attested": len(approved), "approved": approved, "waiting": waiting, "withheld": withheld}
    )
    return DONE


def _describe(decision: KycDecision, name: str, members: Mapping[Address, str]) -> Iterator[str]:
    """Name everyone who will be approved, however many, and the first of those who will not."""
    yield f"{name} approves {format_count(len(decision.approved), 'node operator')} of this batch."
    for account, reference in decision.approved.items():
        yield f"  {format_account(account, members)}  {reference}".rstrip()
    payments = decision.batch.file.batch.payments
    lacking = [one.account for one in payments if not is_ready(one) and one.account not in decision.approved]
    for account in lacking[:SHOWN]:
        doubt = decision.withheld.get(account)
        why = f"not in {name}" if doubt is None else f"not approved ({doubt})"
        yield f"  {format_account(account, members)} is {why}, and is not paid by this batch. The amount remains due."
    if len(lacking) > SHOWN:
        yield f"  and {len(lacking) - SHOWN} more who are not paid: --json lists all"


def check(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Show the hash that stands for a person's identity documents on TRON, or compare one with it."""
    home.check()
    hashes = reference_hashes(home, parse(args.account), args.reference, args.passphrase_file)
    if args.hash is None:
        console.say(hashes.current.hex())
        console.result({"hash": hashes.current})
        return DONE
    given = args.hash.strip().lower().removeprefix("0x")
    is_plain = given == hashes.plain.hex()
    matches = is_plain or given == hashes.current.hex()
    if is_plain:
        console.say("The hash matches. It has no secret in it, so anyone who guesses the reference can confirm that.")
    elif matches:
        console.say("The hash matches.")
    else:
        console.say("The hash does not match: check the reference, and that this node's keys made the attestation.")
    console.result({"hash": hashes.current, "matches": matches, "plain": is_plain})
    return DONE if matches else NO


def define_attest(parser: CommandParser) -> None:
    """Define `lucid-node payout attest`."""
    parser.describe(
        logged(attest),
        "Do this before anyone signs the batch. It shows whom the list approves, and asks at a terminal.",
        examples=["lucid-node payout attest --template people.csv", "lucid-node payout attest --approved people.csv"],
    )
    parser.add_argument("file", metavar="FILE", nargs="?", help=BATCH_HELP)
    source = parser.add_mutually_exclusive_group(required=True)
    source.add_argument(
        "--approved",
        metavar="FILE",
        help="a CSV list with the columns account, reference (to the identity documents) and status",
    )
    source.add_argument("--template", metavar="FILE", help="only write such a list of the waiting accounts, to fill in")
    add_locale(parser)
    parser.add_argument(
        "--by",
        metavar="SIGNER",
        default="vault",
        help="where the compliance key is: vault, pkcs11:TOKEN/KEY or ledger (default: vault)",
    )
    parser.add_argument(
        "--days",
        metavar="N",
        type=partial(value_parsers.integer, low=1, high=365, what="a number of days"),
        default=30,
        help="how many days the attestation is valid (default: 30)",
    )
    add_yes(parser)


def define_check(parser: CommandParser) -> None:
    """Define `lucid-node payout check-kyc`."""
    parser.describe(
        not_logged(check),
        "The hash contains a secret from the vault, so run this with the keys of the node that attested. "
        "Exits with 1 if HASH does not match.",
        examples=["lucid-node payout check-kyc TJRabPrwbZy45sbavfcjinPJC18kjpRTv8 'passport 4711'"],
    )
    parser.add_argument("account", metavar="ACCOUNT", help="the node operator's account")
    parser.add_argument("reference", metavar="REFERENCE", help="the reference, as `payout attest` showed it")
    parser.add_argument(
        "hash", metavar="HASH", nargs="?", help="from `payout attest --json`, or a payment's kycHash on TRON"
    )
