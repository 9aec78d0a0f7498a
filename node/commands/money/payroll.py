"""The `payroll` commands: show, export and check the payroll of a payout period, as this node calculates it."""

import argparse
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from consensus.encoding import MalformedError
from consensus.ids import Address
from consensus.rewards.revenue import PAYABLE_MIN, USDT, FeeRule
from node.accounts.account_names import member_names, own_names
from node.commands.confirming import add_yes
from node.commands.money.csv_options import add_csv, write_csv
from node.commands.options import CommandParser, logged, not_logged
from node.commands.storage.keys import write_new_file
from node.control.client import ask, memory_file
from node.exits import DONE, NO, UsageError
from node.files.input_files import read_input
from node.home.data_directory import Home
from node.payouts.books.books_calls import RECOMPUTE_PAYROLL, RecomputeArguments, RecomputeResult
from node.payouts.calls import CHECK_PAYROLL, PAYROLL, PayrollArguments, PayrollResult
from node.payouts.payrolls.payroll import PAYROLL_BYTES_MAX, Payroll, PayrollRow, payroll_hash, read_payroll
from node.text.amounts import format_amount, format_coins
from node.text.console import Console, format_count, format_time
from node.text.csv_files import Cell, Value, usdt_cell
from node.text.value_parsers import payout_period
from node.tron.addresses import format_address

COLUMNS: Final = ("month", "account", "tron", "lucid", "worker", "usdt_due", "rolls_on", "member")
ROWS_SHOWN: Final = 40


def recompute(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Show what recomputing a period changes, ask, and replace the payrolls."""
    home.check()
    result = _ask(home, console, RecomputeArguments(month=args.month))
    if not result["periods"]:
        console.say(f"The stored payrolls from payout period {args.month} on are right. Nothing was changed.")
        console.result(result)
        return DONE
    for line in _differences(result):
        console.say(line)
    if args.dry_run:
        console.say("Nothing was changed.")
        console.result(result)
        return NO
    if not console.confirm("Replace these payrolls?", "nothing was changed", yes=args.yes):
        return NO
    result = _ask(home, console, RecomputeArguments(month=args.month, confirm=result["plan"]))
    console.say(f"Replaced. The old files are in {result['kept']}.")
    console.say("Compare the result with the other signers' payrolls: `lucid-node payroll check FILE`.")
    console.result(result)
    return DONE


def _ask(home: Home, console: Console, arguments: RecomputeArguments) -> RecomputeResult:
    progress = console.progress("Payroll")
    result = ask(home.path, RECOMPUTE_PAYROLL, arguments, progress=lambda update: progress.show(update["doing"]))
    progress.end()
    return result


def _differences(result: RecomputeResult) -> Iterator[str]:
    for period in result["periods"]:
        yield f"Payout period {period['month']}: {period['difference']}"
        yield f"  {'':<8}{'stored':>20}{'recomputed':>20}"
        for what, old, new in (
            ("income", period["old_income"], period["new_income"]),
            ("due", period["old_due"], period["new_due"]),
        ):
            stored = "unknown" if old is None else format_amount(old, fixed=True)
            yield f"  {what:<8}{stored:>20}{format_amount(new, fixed=True):>20}"
        yield f"  Accounts whose amount changes: {period['accounts']}"
    if result["payments"]:
        yield f"Payments on TRON: {result['payments']}. They follow the recomputed payrolls, not the stored ones."
    else:
        yield "TRON shows no payment for these periods."
    if result["batches"]:
        yield f"Unsigned or expired batches that are discarded: {result['batches']}"


def define_recompute(parser: CommandParser) -> None:
    """Define `lucid-node payroll recompute`."""
    parser.describe(
        logged(recompute),
        "Reads the income from TRON again, shows the differences and asks. Later periods are recomputed too. "
        "A period that was paid as stored cannot be recomputed. The old files are kept.",
        examples=["lucid-node payroll recompute 3 --dry-run", "lucid-node payroll recompute 3"],
    )
    parser.add_argument("month", metavar="PERIOD", type=payout_period, help="the first payout period to recompute")
    parser.add_argument(
        "--dry-run", action="store_true", help="only show the differences; exit with 1 if there are any"
    )
    add_yes(parser)


def show(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print a period's payroll, and optionally write it to a CSV file."""
    result, made = _close_period(args, home, console)
    rows, names = made.rows(), member_names(home)
    for line in (*_summary(result), *_table(rows, made.fee_rule(), names)):
        console.say(line)
    if args.csv is not None:
        write_csv(args, COLUMNS, _csv_rows(made, names | own_names(home)))
        console.say(f"Wrote {format_count(len(rows), 'account')} to {args.csv}, one per line.")
    accounts = [row._asdict() | {"lucid": str(row.lucid), "member": names.get(row.account)} for row in rows]
    console.result({**result, "accounts": accounts, "csv": args.csv})
    return DONE


def export(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Write a period's payroll to a file for other nodes to check."""
    result, made = _close_period(args, home, console)
    out = args.out or f"{result['name']}-{made.month}.payroll"
    write_new_file(Path(out), Path(result["file"]).read_bytes())
    console.say(
        f"Wrote the payroll of payout period {made.month} to {out}. "
        "Other nodes can compare it with `lucid-node payroll check FILE`."
    )
    console.result({**result, "file": out})
    return DONE


def check(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Compare an exported payroll with this node's calculation. Exit with 1 if they differ."""
    home.check()
    data = read_input(args.file, PAYROLL_BYTES_MAX, "payroll")
    try:
        listed = read_payroll(data)
    except MalformedError as error:
        raise UsageError(f"{args.file} is not a payroll ({error}): `lucid-node payroll export` writes one") from error
    progress = console.progress("Payroll")
    with memory_file(data) as fd:
        result = ask(home.path, CHECK_PAYROLL, fd=fd, progress=lambda update: progress.show(update["doing"]))
    progress.end()
    if result["difference"] is None:
        console.say(
            f"Yes: this node calculates the same payroll for payout period {listed.month}. "
            f"Its hash is {payroll_hash(listed).hex()}."
        )
    else:
        console.say(f"No: {result['difference']}.")
    for one in result["not_proven"]:
        console.say(f"  not proven  {one}: this node's chain starts later")
    console.result({"file": args.file, "hash": payroll_hash(listed), **result})
    return DONE if result["difference"] is None else NO


def _close_period(args: argparse.Namespace, home: Home, console: Console) -> tuple[PayrollResult, Payroll]:
    """Ask the daemon to calculate a payout period's payroll, and return its summary and the stored payroll."""
    home.check()
    progress = console.progress("Payroll")
    result = ask(
        home.path, PAYROLL, PayrollArguments(month=args.month), progress=lambda update: progress.show(update["doing"])
    )
    progress.end()
    return result, read_payroll(read_input(result["file"], PAYROLL_BYTES_MAX, "payroll"))


def _summary(result: PayrollResult) -> Iterator[str]:
    yield (
        f"Payout period {result['month']}, {format_time(result['begins'])} to {format_time(result['ends'])}; "
        f"LUCID balances after block {result['block']}"
    )
    among = (
        f"among {format_count(result['holders'], 'account')} with LUCID"
        if result["holders"]
        else "in the next period, because no account has LUCID"
    )
    goes = f"the vault then has {format_amount(result['vault_after'])} of {format_amount(result['goal'])}"
    fee = result["reference_fee"]
    fee_rule = "" if fee is None else f", or too little for a fee of {format_amount(fee)} at their fee share"
    for what, amount, remark in (
        ("income", result["income"], "paid into the treasury, in USDT"),
        ("taxes", result["tax"], "18 %"),
        ("management", result["management"], "2 %"),
        ("vault", result["vault"], f"40 %; {goes}"),
        ("from the vault", result["stimulus"], "a tenth of its goal, once that is reached"),
        ("shared", result["shared"], among),
        ("due", result["due"], f"to {format_count(result['paid'], 'account')}, including amounts carried over"),
        (
            "carried over",
            result["rolled_due"],
            f"for {format_count(result['rolled'], 'account')} with less than {PAYABLE_MIN // USDT} USDT{fee_rule}",
        ),
    ):
        yield f"  {what:<15}{format_amount(amount, fixed=True):>22}  {remark}"
    yield f"  {'hash':<15}{result['hash']}: the same on every node that agrees"
    if not result["proven"]:
        yield (
            "This node's chain starts later: the node operators and the last block are taken from the payroll that it "
            "checked."
        )


def _table(rows: list[PayrollRow], rule: FeeRule, names: Mapping[Address, str]) -> Iterator[str]:
    if not rows:
        return
    first = sorted(rows, key=lambda one: -one.due)[:ROWS_SHOWN]
    yield f"{'account on TRON':<36}{'LUCID':>16}{'USDT due':>18}  {'status':<20}member"
    for one in first:
        how = "due, node operator" if one.is_worker else "due"
        how = "" if not one.due else "carried over" if one.due < rule.minimum(one.account) else how
        amounts = f"{format_coins(one.lucid, 2):>16}{format_amount(one.due, fixed=True):>18}"
        yield f"{format_address(one.account):<36}{amounts}  {how:<20}{names.get(one.account, '')}".rstrip()
    if len(rows) > len(first):
        yield f"{len(rows) - len(first)} more accounts are due less: `--csv FILE` writes all of them."


def _csv_rows(payroll: Payroll, names: Mapping[Address, str]) -> Iterator[dict[str, Cell]]:
    rule = payroll.fee_rule()
    for row in payroll.rows():
        yield {
            "month": payroll.month,
            "account": "0x" + row.account.hex(),
            "tron": format_address(row.account),
            "lucid": Value(format_coins(row.lucid, 18)),
            "worker": "yes" if row.is_worker else "no",
            "usdt_due": usdt_cell(row.due),
            "rolls_on": "yes" if 0 < row.due < rule.minimum(row.account) else "no",
            "member": names.get(row.account),
        }


def _add_period(parser: CommandParser) -> None:
    parser.add_argument(
        "month",
        metavar="PERIOD",
        nargs="?",
        type=payout_period,
        help="the number of the payout period (default: the last one that has ended)",
    )


def define_payroll(parser: CommandParser) -> None:
    """Define `lucid-node payroll`."""
    parser.describe(
        None,
        "A payout period lasts 30 days on mainnet. Calculating its payroll requires two TRON nodes, "
        "set under [tron] in config.toml.",
    )
    parser.add_command("show", "show a period's income and the amount due to each account", _define_show)
    parser.add_command("export", "write a period's payroll to a file for others to check", _define_export)
    parser.add_command("check", "compare an exported payroll with this node's own calculation", _define_check)
    parser.add_command("recompute", "replace a payroll that was stored wrongly and has not been paid", define_recompute)


def _define_show(parser: CommandParser) -> None:
    parser.describe(
        not_logged(show), examples=["lucid-node payroll show", "lucid-node payroll show 3 --csv payroll.csv"]
    )
    _add_period(parser)
    add_csv(parser, "every account")


def _define_export(parser: CommandParser) -> None:
    parser.describe(logged(export), examples=["lucid-node payroll export 3 --out club-3.payroll"])
    _add_period(parser)
    parser.add_argument("--out", metavar="FILE", help="the file to write (default: NETWORK-PERIOD.payroll)")


def _define_check(parser: CommandParser) -> None:
    parser.describe(
        not_logged(check),
        "Prints the first difference, and exits with 1 if there is one.",
        examples=["lucid-node payroll check club-3.payroll"],
    )
    parser.add_argument("file", metavar="FILE", help="the exported payroll")
