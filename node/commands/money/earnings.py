"""The `earnings` command: this node's rewards and payouts by month, for its owner and for tax records."""

import argparse
import csv
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from io import StringIO
from pathlib import Path

from node.accounts.calls import MintedReward
from node.accounts.monthly_earnings import MonthTotals, fetch_rewards, month_of, monthly_totals
from node.commands import date_options
from node.commands.money.payout_requests import explain_requests
from node.commands.options import CommandParser, not_logged
from node.commands.storage.keys import write_new_file
from node.control.client import ask
from node.exits import DONE, CommandError
from node.home.data_directory import Home
from node.network_spec.credit_limit import CREDIT_LIMIT
from node.network_spec.membership import joined_network
from node.network_spec.stage_revisions import describe_spans, ledger_spans
from node.payouts.calls import PAYOUTS, PayoutRow
from node.text.amounts import format_amount, format_coins
from node.text.console import Console

COLUMNS = ("time", "month", "month_closed", "slot", "block", "transaction", "account", "lucid")
PAID_COLUMNS = ("payroll", "usdt_due", "usdt_fees", "usdt_paid", "tron_transaction", "rolls_on")
"""The CSV columns. Times are ISO 8601 in UTC, numbers have no separators, and no field contains user-written text.

A row is either a reward, with empty payout columns, or an amount due from a payroll, without slot, block and
transaction.
"""


def earnings(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print the rewards and payouts, and optionally write them to a CSV file."""
    home.check()
    progress = console.progress("Scanning blocks")
    rewards, last = fetch_rewards(home, lambda update: progress.show(f"Scanning blocks: {update}"))
    progress.end()
    rewards = [reward for reward in rewards if reward["time"] >= (args.since or 0)]
    rows = monthly_totals(home, rewards, last["now"])
    payouts, unknown = _payouts(home, console, args.since or 0)
    ledgers = ledger_spans(joined_network(home))
    for line in (*_table(rows, last["begins"]), "", *describe_spans(ledgers), *_format_payouts(payouts, unknown)):
        console.say(line)
    explain_requests(home, console)
    if args.csv is not None:
        write_new_file(Path(args.csv), _csv(rewards, payouts, last["now"]).encode())
        console.say(f"Wrote {len(rewards)} rewards and {len(payouts)} payouts to {args.csv}, one per line.")
    payout_fields = {"payouts": payouts, "payouts_unknown": unknown, "ledgers": ledgers}
    console.result({"months": rows, "begins_block": last["begins"], "csv": args.csv, **payout_fields})
    return DONE


def _payouts(home: Home, console: Console, since: int) -> tuple[list[PayoutRow], str | None]:
    """Return the payouts of periods that ended since a time, or the reason why they are unavailable."""
    progress = console.progress("Payouts")
    try:
        payouts = ask(home.path, PAYOUTS, progress=lambda update: progress.show(update["doing"]))
    except CommandError as error:
        return [], str(error)
    finally:
        progress.end()
    return [payout for payout in payouts["payouts"] if payout["ends"] >= since], None


def _table(rows: Sequence[MonthTotals], begins: int) -> Iterator[str]:
    yield f"{'month':<9}{'slots':>7}{'LUCID earned':>14}{'LUCID at month end':>23}{'share':>11}"
    for row in rows:
        held = format_coins(row["lucid"], 2)
        share = f"{row['share_ppm'] / 10_000:.4f} %"
        still = "" if row["closed"] else "  still open"
        yield f"{row['month']:<9}{row['slots']:>7}{row['earned_lucid']:>14}{held:>23}{share:>11}{still}"
    yield "A node earns LUCID by publishing slots, and more for slots that pay for sessions stored by other nodes."
    yield (
        "Publishers are elected according to the work that other nodes witnessed: "
        "`lucid-node explain` shows the details."
    )
    yield f"Storage counts as work, but {CREDIT_LIMIT}."
    yield "The last column is this node's share of a payout to all LUCID holders."
    if begins:
        yield f"This node's chain starts at block {begins}: earlier earnings may be missing from the table."


def _format_payouts(payouts: Sequence[PayoutRow], unknown: str | None) -> Iterator[str]:
    if unknown is not None:
        yield f"USDT: {unknown}."
        return
    yield f"{'period':<7}{'ended':<12}{'USDT due':>16}{'fees':>12}{'paid':>16}  "
    for payout in payouts:
        if payout["txid"] is not None and payout["time"] is not None:
            how = f"{_day(payout['time'])} in {payout['txid']}"
        else:
            carried = f"carried over: less than {format_amount(payout['minimum'])} USDT is due"
            how = carried if payout["rolls_on"] else "TRON shows no payment yet"
        due, fee, paid = _amounts(payout)
        yield f"{payout['month']:<7}{_day(payout['ends']):<12}{due:>16}{fee:>12}{paid:>16}  {how}"
    if not payouts:
        yield "No payroll owes this node anything yet: `lucid-node payroll show` shows the last one."


def _amounts(payout: PayoutRow) -> list[str]:
    """Return the cells for the USDT that was due, deducted and paid."""
    amounts = payout["due"], payout["fee"], payout["paid"]
    return ["" if amount is None else format_amount(amount, fixed=True) for amount in amounts]


def _day(ms: int) -> str:
    return f"{datetime.fromtimestamp(ms / 1000, UTC):%Y-%m-%d}"


def _csv(rewards: Sequence[MintedReward], payouts: Sequence[PayoutRow], now: int) -> str:
    out = StringIO()
    writer = csv.writer(out)
    writer.writerow(COLUMNS + PAID_COLUMNS)

    def when(ms: int) -> tuple[str, str, str]:
        month = month_of(ms)
        return (
            f"{datetime.fromtimestamp(ms / 1000, UTC):%Y-%m-%dT%H:%M:%SZ}",
            month,
            "yes" if month < month_of(now) else "no",
        )

    for reward in rewards:
        known = reward["slot"], reward["block"], "0x" + reward["transaction"], "0x" + reward["account"], reward["lucid"]
        writer.writerow([*when(reward["time"]), *known, *[""] * len(PAID_COLUMNS)])
    for payout in payouts:
        due, fee, paid = _amounts(payout)
        columns = (
            payout["month"],
            due,
            fee,
            paid,
            payout["txid"] or "",
            "yes" if payout["rolls_on"] else "no",
        )
        writer.writerow([*when(payout["time"] or payout["ends"]), "", "", "", "0x" + payout["account"], 0, *columns])
    return out.getvalue()


def define_earnings(parser: CommandParser) -> None:
    """Define `lucid-node earnings`."""
    parser.describe(
        not_logged(earnings),
        "Lists LUCID by calendar month (UTC), then the USDT that each payroll owes this node, the fees, "
        "and the TRON transaction that paid it.",
        examples=["lucid-node earnings --since 2026-01 --csv earnings.csv"],
    )
    parser.add_argument(
        "--since",
        metavar="DATE",
        type=date_options.since,
        help='only earnings from this date on: 2026-12-31, 2026-12, "90 days"',
    )
    parser.add_argument("--csv", metavar="FILE", help="also write every reward and payout to a new CSV file")
    date_options.add_time_zone(parser)
