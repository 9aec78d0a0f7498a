"""The `treasury statement` command: explain the balances of the treasury and its routers to the last unit."""

import argparse
import csv
from collections.abc import Iterator, Mapping
from io import StringIO
from pathlib import Path
from typing import Final

from consensus.ids import Address
from node.commands.options import CommandParser, not_logged
from node.commands.storage.keys import write_new_file
from node.control.client import ask
from node.exits import DONE, NO
from node.home.data_directory import Home
from node.payouts.books.books_calls import TREASURY_STATEMENT, StatementArguments, StatementResult
from node.text.amounts import format_amount
from node.text.console import Console, format_time
from node.text.value_parsers import payout_period
from node.tron.addresses import format_address

_FUNDS: Final = {
    "taxes": "taxes",
    "management": "management",
    "vault": "vault",
    "fees": "fees withheld",
    "other": "outside any payroll",
    "unpaid": "holders: due",
    "rolled_over": "holders: carried over",
    "remainder": "holders: rounding",
    "undivided": "income not yet divided",
    "unexplained": "unexplained",
}
_FLOWS: Final = {
    "income": "income",
    "router_deposit": "sent directly to routers",
    "payouts": "payouts, after fees",
    "manual_payment": "manual payments",
    "move": "moves",
    "returned": "paid to own accounts",
    "unexplained": "unexplained",
}


def statement(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print the statement, and optionally write it to a CSV file. Exit with 1 if anything is unexplained."""
    home.check()
    progress = console.progress("Statement")
    arguments = StatementArguments(month=args.month)
    books = ask(home.path, TREASURY_STATEMENT, arguments, progress=lambda update: progress.show(update["doing"]))
    progress.end()
    for line in (*_balances(books), "", *_funds(books), "", *_transfers(books)):
        console.say(line)
    for problem in books["problems"]:
        console.say(f"Not explained: {problem}.")
    if not books["problems"]:
        console.say("Every amount is explained, and the balances agree with TRON.")
    if args.csv is not None:
        write_new_file(Path(args.csv), _csv(books).encode())
        console.say(f"Wrote every entry to {args.csv}.")
    console.result({**books, "csv": args.csv})
    return NO if books["problems"] else DONE


def _address(address: str) -> str:
    return format_address(Address(bytes.fromhex(address)))


def _line(name: str, *amounts: int) -> str:
    return f"  {name:<26}" + "".join(f"{format_amount(amount, fixed=True):>18}" for amount in amounts)


def _balances(books: StatementResult) -> Iterator[str]:
    first, last = books["first"], books["last"]
    periods = f"period {first}" if first == last else f"periods {first} to {last}"
    yield f"Treasury and routers in payout {periods}, until {format_time(books['until'])}, in USDT"
    yield _line("opening balance", sum(books["opening"].values()))
    for kind, name in _FLOWS.items():
        if (amount := sum(entry["amount"] for entry in books["entries"] if entry["kind"] == kind)) or kind == "income":
            yield _line(name, amount)
    yield _line("closing balance", sum(books["closing"].values()))
    for at, account in enumerate(books["accounts"]):
        name = "  in a router" if at else "  in the treasury"
        yield f"{_line(name, account['closing'])}  {_address(account['address'])}"


def _funds(books: StatementResult) -> Iterator[str]:
    yield f"  {'':<26}" + "".join(f"{title:>18}" for title in ("opening", "added", "taken", "closing"))
    for fund, name in _FUNDS.items():
        changes = [entry["changes"].get(fund, 0) for entry in books["entries"]]
        added = sum(change for change in changes if change > 0)
        yield _line(name, books["opening"][fund], added, sum(changes) - added, books["closing"][fund])
    yield ""
    yield "Available to move now"
    for purpose, amount in books["available"].items():
        yield _line(purpose, amount)
    if books["in_treasury"] < sum(books["available"].values()):
        yield f"The treasury itself holds only {format_amount(books['in_treasury'])} USDT, so reclaim the rest first."
    for advice in books["reclaimable"]:
        yield f"{advice}, unless a batch or an order is using it."


def _transfers(books: StatementResult) -> Iterator[str]:
    for entry in books["entries"]:
        if entry["kind"] in ("move", "manual_payment") and entry["to"] is not None:
            what = f"move of {entry['remark']}" if entry["kind"] == "move" else "manual payment"
            amount = format_amount(-entry["amount"], fixed=True)
            yield f"Period {entry['month']}, {what}: {amount} to {_address(entry['to'])} in {entry['txid']}"


def _csv(books: StatementResult) -> str:
    """Return the entries between the opening and closing balances. No field contains user-written text."""

    def amounts(funds: Mapping[str, int]) -> list[str]:
        return [
            format_amount(amount, fixed=True)
            for amount in (sum(funds.values()), *(funds.get(fund, 0) for fund in _FUNDS))
        ]

    out = StringIO()
    writer = csv.writer(out)
    writer.writerow(["month", "kind", "usdt", *_FUNDS, "address", "txid", "remark"])
    writer.writerow([books["first"], "opening", *amounts(books["opening"]), "", "", ""])
    for entry in books["entries"]:
        to = "" if entry["to"] is None else _address(entry["to"])
        writer.writerow([entry["month"], entry["kind"], *amounts(entry["changes"]), to, entry["txid"], entry["remark"]])
    writer.writerow([books["last"], "closing", *amounts(books["closing"]), "", "", ""])
    for account in books["accounts"]:
        balance = format_amount(account["closing"], fixed=True)
        writer.writerow([books["last"], "balance", balance, *[""] * len(_FUNDS), _address(account["address"]), "", ""])
    return out.getvalue()


def define_statement(parser: CommandParser) -> None:
    """Define `lucid-node treasury statement`."""
    parser.describe(
        not_logged(statement),
        "Shows where the USDT in the treasury and its routers came from, where it went and whom the rest belongs to. "
        "Exits with 1 if anything is unexplained.",
        examples=["lucid-node treasury statement", "lucid-node treasury statement 3 --csv statement.csv"],
    )
    parser.add_argument(
        "month", metavar="PERIOD", nargs="?", type=payout_period, help="one payout period (default: all, until now)"
    )
    parser.add_argument("--csv", metavar="FILE", help="also write every entry to a new CSV file")
