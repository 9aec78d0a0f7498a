"""The `payout setup` command: create a network's treasury and routers on TRON, after showing what was understood."""

import argparse
from collections.abc import Iterator
from typing import Final

from consensus.rewards.revenue import USDT
from node.commands.confirming import add_yes, confirm_irreversible, describe_cost, explain_interruption
from node.commands.money.payout_stages import describe_suggestion
from node.commands.money.payroll_choice import add_payroll_option, choose_reference_fee
from node.commands.operation.network import write_terms
from node.commands.options import CommandParser, logged
from node.control.client import ask
from node.exits import NO
from node.home.data_directory import Home
from node.network_spec.stage_revisions import check_suggestion
from node.payouts.calls import REVIEW_SETUP, FoundPayoutsArguments, SetupReview
from node.payouts.stages.authoring import set_up_payouts, terms_to_set_up
from node.text import value_parsers
from node.text.amounts import format_amount
from node.text.console import Console
from node.tron.addresses import format_address, is_ethereum

_USUAL_CAP: Final = 1_000 * USDT
"""The limit per payment below which an ordinary payment may not fit."""


def setup(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Create the treasury and the routers on TRON, and write a network file that names them."""
    terms = terms_to_set_up(home, args.passphrase_file)
    check_suggestion(terms, args.suggest_nodes)
    asked = FoundPayoutsArguments(
        usdt=args.usdt,
        signers=args.signer,
        compliance=args.compliance,
        caps=[args.most_payment, args.most_day],
        first_month=args.first_month,
    )
    for key in filter(is_ethereum, (*args.signer, args.compliance)):
        console.warn(
            f"Warning: {key} is taken as an account of this network. "
            "The Ethereum address of an exchange or a Ledger cannot sign on TRON."
        )
    review = ask(home.path, REVIEW_SETUP, asked)
    fee = choose_reference_fee(console, args.payroll, 0, yes=args.yes)
    lines = [*describe_setup(asked, review, fee), *describe_suggestion(args.suggest_nodes)]
    if not confirm_irreversible(console, lines, "Create them?", "nothing was created", yes=args.yes):
        return NO
    progress = console.progress("Setting up")
    with explain_interruption("repeat the command with the same options to continue"):
        later = set_up_payouts(home, terms, asked, progress.show, fee, args.suggest_nodes)
    progress.end()
    console.say(f"The treasury is {format_address(later.payouts.treasury)}. USDT sent to it is this network's income.")
    console.say("Send it TRX too: each payment burns 6 to 20, and a change of signers about 100.")
    return write_terms(later, args, home, console)


def describe_setup(asked: FoundPayoutsArguments, review: SetupReview, reference_fee: int = 0) -> Iterator[str]:
    """Describe what a set-up will create and what it costs."""
    payment, day = asked["caps"]
    money = "Tether's USDT on TRON's mainnet: REAL money" if review["real"] else "not real USDT: TEST money"
    yield f"This creates the treasury {review['treasury']} and two routers on TRON. It cannot be undone."
    yield f"  token              {review['usdt']} ({money})"
    for number, signer in enumerate(review["signers"], 1):
        yield f"  signer {number}           {signer}"
    yield f"  compliance key     {review['compliance']}"
    yield f"  pause key          {review['author']} (this node)"
    yield f"  limit per payment  {format_amount(payment)} USDT"
    yield f"  limit per day      {format_amount(day)} USDT"
    yield f"  first period       {asked['first_month']}"
    yield f"  payroll version    {2 if reference_fee else 1}"
    yield "Only two of the signers together can move the treasury's money. Have each of them, and the holder of the"
    yield "compliance key, find their address in `lucid-node wallet keys`. An address at an exchange cannot sign."
    yield from describe_cost(review["most"], review["sun"], review["author"])
    if payment < _USUAL_CAP:
        yield f"Warning: the routers will refuse every payment above {format_amount(payment)} USDT."
    if day < payment:
        yield "Warning: the limit per day is lower than the limit per payment."


def define_setup(parser: CommandParser) -> None:
    """Define `lucid-node payout setup`."""
    parser.describe(
        logged(setup),
        "Only the network's author can do this. It shows how income is split, what it will create and the cost, asks "
        "for confirmation on a terminal, and writes a new revision of the network file that names these accounts.",
        examples=[
            "lucid-node payout setup --usdt USDT --signer SIGNER_1 SIGNER_2 SIGNER_3 --compliance KYC_KEY --payroll 2"
        ],
    )
    parser.add_argument("--usdt", metavar="TRON-ACCOUNT", required=True, help="the address of the USDT contract")
    parser.add_argument(
        "--signer",
        metavar="TRON-ACCOUNT",
        nargs=3,
        required=True,
        help="the three signers of the 2-of-3 multisig, until a vote replaces them",
    )
    parser.add_argument(
        "--compliance",
        metavar="TRON-ACCOUNT",
        required=True,
        help="the account that attests the identity (KYC) checks of node operators",
    )
    parser.add_argument(
        "--max-payment",
        "--most-payment",
        metavar="USDT",
        dest="most_payment",
        type=value_parsers.dollars,
        default=100_000 * USDT,
        help="the routers' limit for one payment (default: 100000)",
    )
    parser.add_argument(
        "--max-daily",
        "--most-day",
        metavar="USDT",
        dest="most_day",
        type=value_parsers.dollars,
        default=1_000_000 * USDT,
        help="a router's limit for one day (default: 1000000)",
    )
    parser.add_argument(
        "--first-period",
        "--first-month",
        metavar="PERIOD",
        dest="first_month",
        type=value_parsers.payout_period,
        default=0,
        help="the first payout period whose income is shared (default: 0)",
    )
    add_payroll_option(parser, "1")
    parser.add_argument(
        "--suggest-nodes",
        metavar="URL",
        nargs="+",
        default=(),
        help="TRON nodes for the members that configure none, as with `payout suggest-nodes` (default: none)",
    )
    parser.keep_abbreviations("--signer")
    parser.add_argument("--out", metavar="FILE", help="the network file to write (default: NAME.network)")
    add_yes(parser)
