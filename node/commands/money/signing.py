"""The dialogue that `payout sign`, `treasury sign` and `wallet sign` share."""

import argparse

from node.accounts.account_names import format_account
from node.commands.confirming import add_yes
from node.commands.options import CommandParser
from node.exits import CheckFailedError
from node.home.data_directory import Home
from node.payouts.batches.batch import Approval
from node.payouts.multisig.signing import SigningReview, approve
from node.text.console import Console
from node.wallet.signers import SignerChoice, device_notice


def print_signatures(review: SigningReview, console: Console) -> None:
    """Print who has signed, whose signature does not count, and what could not be compared."""
    for approval in review.approvals:
        if (refusal := review.rule.refusal(approval.signer, review.names)) is None:
            console.say(f"  {format_account(approval.signer, review.names)} has signed it.")
        else:
            console.say(f"  A signature does not count: {refusal}.")
    for warning in filter(None, (review.unchecked, review.caution)):
        console.warn(f"Warning: {warning}.")


def ask_and_sign(
    review: SigningReview, args: argparse.Namespace, home: Home, console: Console, *, may_repeat: bool = False
) -> Approval | None:
    """Sign after confirmation. Return None if the signer declines."""
    if review.problem is not None:
        raise CheckFailedError(review.problem)
    if (notice := device_notice(args.by, review.raws)) is not None:
        console.say(notice)
    if not console.confirm("Sign it?", "nothing was signed", yes=args.yes):
        return None
    progress = console.progress("Signing", "", len(review.raws))
    choice = SignerChoice(args.by, args.passphrase_file)
    approval = approve(home, review, choice, progress.update, may_repeat=may_repeat)
    progress.end()
    return approval


def add_signing_options(parser: CommandParser) -> None:
    """Add the options that `ask_and_sign` reads."""
    parser.add_argument(
        "--by",
        metavar="SIGNER",
        default="vault",
        help="the key to sign with, as `wallet keys` lists it (default: vault)",
    )
    add_yes(parser)
