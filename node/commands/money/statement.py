"""The `treasury statement` command: explain the balances of the treasury and its routers to the last unit."""

import argparse
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from consensus.ids import Address
from node.accounts.account_names import account_names, format_account, own_names
from node.commands import date_options
from node.commands.money.csv_options import add_csv, write_csv
from node.commands.options import CommandParser, not_logged
from node.control.client import ask
from node.exits import DONE, NO
from node.home.data_directory import Home
from node.payouts.books.books_calls import TREASURY_STATEMENT, StatementArguments, StatementEntry, StatementResult
from node.text.amounts import format_amount
from node.text.console import Console, format_time
from node.text.csv_files import Cell, DateRange, usdt_cell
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
COLUMNS: Final = (
    *("month", "kind", "usdt", *_FUNDS, "address", "txid", "remark"),
    *("date", "time", "member", "account", "counterparty", "payroll", "fee", "balance"),
)
ROUTINE_SHOWN: Final = 40
"""How many of the newest receipts and payouts are printed."""


def statement(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print the statement, and optionally write it to a CSV file. Exit with 1 if anything is unexplained."""
    home.check()
    dates = date_options.date_range(args)
    progress = console.progress("Statement")
    arguments = StatementArguments(month=args.month, since=dates.since, until=dates.until)
    books = ask(home.path, TREASURY_STATEMENT, arguments, progress=lambda update: progress.show(update["doing"]))
    progress.end()
    names = account_names(home)
    for line in (*_balances(books), "", *_funds(books), "", *_transfers(books["entries"], names, dates)):
        console.say(line)
    for period in books["estimated"]:
        console.warn(
            f"Warning: the TRON nodes did not give all payers and times of payout period {period}. "
            "Those amounts are right, but they are dated at the period's end."
        )
    for problem in books["problems"]:
        console.say(f"Not explained: {problem}.")
    if not books["problems"]:
        console.say("Every amount is explained, and the balances agree with TRON.")
    if args.csv is not None:
        write_csv(args, COLUMNS, _rows(books, names | own_names(home), dates))
        console.say(f"Wrote every entry to {args.csv}.")
    entries = [{**entry, "member": _member(entry, names)} for entry in books["entries"]]
    console.result({**books, "entries": entries, "csv": args.csv})
    return NO if books["problems"] else DONE


def _address(address: str | None) -> str | None:
    return None if address is None else format_address(Address(bytes.fromhex(address)))


def _member(entry: StatementEntry, names: Mapping[Address, str]) -> str | None:
    """Return the name of the holder whom an entry pays, or else that of its counterparty."""
    return names.get(Address(bytes.fromhex(entry["account"] or entry["counterparty"] or "")))


def _line(name: str, *amounts: int) -> str:
    return f"  {name:<26}" + "".join(f"{format_amount(amount, fixed=True):>18}" for amount in amounts)


def _balances(books: StatementResult) -> Iterator[str]:
    first, last = books["first"], books["last"]
    periods = f"period {first}" if first == last else f"periods {first} to {last}"
    times = f"from {format_time(books['since'])} until {format_time(books['until'])}"
    yield f"Treasury and routers in payout {periods}, {times}, in USDT"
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
        rest = (
            "so reclaim the rest first" if books["reclaimable"] else "and the rest is not worth the fee to reclaim it"
        )
        yield f"The treasury itself holds only {format_amount(books['in_treasury'])} USDT, {rest}."
    for advice in books["reclaimable"]:
        yield f"{advice}, unless a batch or an order is using it."


def _transfers(entries: Sequence[StatementEntry], names: Mapping[Address, str], dates: DateRange) -> Iterator[str]:
    """List the transfers from and to the outside. Anyone can send any number, so old routine ones are left out."""
    transfers = [entry for entry in entries if entry["kind"] not in ("split", "internal")]
    routine = [at for at, entry in enumerate(transfers) if entry["kind"] in ("income", "router_deposit", "payouts")]
    omitted = set(routine[:-ROUTINE_SHOWN])
    if transfers:
        yield f"{'date':<12}{'':<20}{'USDT':>18}{'fee':>11}{'balance':>18}  from or to, and transaction"
    for entry in (entry for at, entry in enumerate(transfers) if at not in omitted):
        what = (
            f"move of {entry['remark'].partition(',')[0]}"
            if entry["kind"] == "move"
            else entry["kind"].replace("_", " ")
        )
        amount, fee, balance = (format_amount(entry[name], fixed=True) for name in ("amount", "fee", "balance"))
        columns = f"{dates.day(entry['time']):<12}{what:<20}{amount:>18}{fee if entry['fee'] else '':>11}{balance:>18}"
        yield f"{columns}  {_party(entry, names)}"
    if omitted:
        yield f"{len(omitted)} earlier receipts and payouts are not shown: `--csv FILE` writes all of them."


def _party(entry: StatementEntry, names: Mapping[Address, str]) -> str:
    if entry["counterparty"] is None:
        return entry["remark"]
    account = entry["account"] or entry["counterparty"]
    elsewhere = "" if account == entry["counterparty"] else f" at {_address(entry['counterparty'])}"
    return f"{format_account(Address(bytes.fromhex(account)), names)}{elsewhere} in {entry['txid']}"


def _rows(books: StatementResult, names: Mapping[Address, str], dates: DateRange) -> Iterator[dict[str, Cell]]:
    """Yield the entries between the opening and closing balances, and then each account's balance."""

    def row(period: int, kind: str, time: int, funds: Mapping[str, int], balance: int) -> dict[str, Cell]:
        amounts = {"usdt": sum(funds.values()), **dict.fromkeys(_FUNDS, 0), **funds, "balance": balance}
        cells = {name: usdt_cell(amount) for name, amount in amounts.items()}
        return {"month": period, "kind": kind, **dates.cells(time), **cells}

    yield row(books["first"], "opening", books["since"], books["opening"], sum(books["opening"].values()))
    for entry in books["entries"]:
        yield row(entry["month"], entry["kind"], entry["time"], entry["changes"], entry["balance"]) | {
            "address": _address(entry["to"]),
            "txid": entry["txid"],
            "remark": entry["remark"],
            "member": _member(entry, names),
            "account": _address(entry["account"]),
            "counterparty": _address(entry["counterparty"]),
            "payroll": entry["payroll"],
            "fee": usdt_cell(entry["fee"]),
        }
    end = books["until"] - 1
    yield row(books["last"], "closing", end, books["closing"], sum(books["closing"].values()))
    for account in books["accounts"]:
        held = {"usdt": usdt_cell(account["closing"]), "address": _address(account["address"])}
        name = names.get(Address(bytes.fromhex(account["address"])))
        yield {"month": books["last"], "kind": "balance", "member": name, **held, **dates.cells(end)}


def define_statement(parser: CommandParser) -> None:
    """Define `lucid-node treasury statement`."""
    parser.describe(
        not_logged(statement),
        "Shows where the USDT in the treasury and its routers came from, where it went and whom the rest belongs to. "
        "Exits with 1 if anything is unexplained.",
        examples=[
            "lucid-node treasury statement",
            "lucid-node treasury statement 3 --csv statement.csv",
            "lucid-node treasury statement --since 2026-01 --until 2026-12 --csv 2026.csv",
        ],
    )
    parser.add_argument(
        "month", metavar="PERIOD", nargs="?", type=payout_period, help="one payout period (default: all, until now)"
    )
    add_csv(parser, "every entry")
    date_options.add_range(parser, "entries")
