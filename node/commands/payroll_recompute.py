"""The `payroll recompute` command: replace a payroll that was stored wrongly, and all later ones."""

import argparse
from collections.abc import Iterator

from node.amounts import format_amount
from node.commands.confirming import add_yes
from node.commands.options import CommandParser
from node.config import Home
from node.console import Console
from node.control.client import ask
from node.exits import DONE, NO
from node.payouts.books_calls import RECOMPUTE_PAYROLL, RecomputeArguments, RecomputeResult
from node.value_parsers import payout_period


def recompute(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Show what recomputing a period changes, ask, and replace the payrolls."""
    home.check()
    found = _ask(home, console, RecomputeArguments(month=args.month))
    if not found["periods"]:
        console.say(f"The stored payrolls from payout period {args.month} on are right. Nothing was changed.")
        console.result(found)
        return DONE
    for line in _differences(found):
        console.say(line)
    if args.dry_run:
        console.say("Nothing was changed.")
        console.result(found)
        return NO
    if not console.confirm("Replace these payrolls?", "nothing was changed", yes=args.yes):
        return NO
    found = _ask(home, console, RecomputeArguments(month=args.month, confirm=found["plan"]))
    console.say(f"Replaced. The old files are in {found['kept']}.")
    console.say("Compare the result with the other signers' payrolls: `lucid-node payroll check FILE`.")
    console.result(found)
    return DONE


def _ask(home: Home, console: Console, arguments: RecomputeArguments) -> RecomputeResult:
    progress = console.progress("Payroll")
    found = ask(home.path, RECOMPUTE_PAYROLL, arguments, progress=lambda update: progress.show(update["doing"]))
    progress.end()
    return found


def _differences(found: RecomputeResult) -> Iterator[str]:
    for period in found["periods"]:
        yield f"Payout period {period['month']}: {period['difference']}"
        yield f"  {'':<8}{'stored':>20}{'recomputed':>20}"
        for what, old, new in (
            ("income", period["old_income"], period["new_income"]),
            ("due", period["old_due"], period["new_due"]),
        ):
            stored = "unknown" if old is None else format_amount(old, fixed=True)
            yield f"  {what:<8}{stored:>20}{format_amount(new, fixed=True):>20}"
        yield f"  Accounts whose amount changes: {period['accounts']}"
    if found["payments"]:
        yield f"Payments on TRON: {found['payments']}. They follow the recomputed payrolls, not the stored ones."
    else:
        yield "TRON shows no payment for these periods."
    if found["batches"]:
        yield f"Unsigned or expired batches that are discarded: {found['batches']}"


def define_recompute(parser: CommandParser) -> None:
    """Define `lucid-node payroll recompute`."""
    parser.describe(
        recompute,
        "Reads the income from TRON again, shows the differences and asks. Later periods are recomputed too. "
        "A period that was paid as stored cannot be recomputed. The old files are kept.",
        examples=["lucid-node payroll recompute 3 --dry-run", "lucid-node payroll recompute 3"],
    )
    parser.add_argument("month", metavar="PERIOD", type=payout_period, help="the first payout period to recompute")
    parser.add_argument(
        "--dry-run", action="store_true", help="only show the differences; exit with 1 if there are any"
    )
    add_yes(parser)
