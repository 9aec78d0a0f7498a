"""The `earnings` command: this node's rewards and payouts by month, for its owner and for tax records."""

import argparse
from collections.abc import Iterator, Sequence

from node.accounts.monthly_earnings import MonthTotals, fetch_rewards, final_block, monthly_totals
from node.commands import date_options
from node.commands.money.csv_options import add_csv, write_csv
from node.commands.money.explain import say_reason
from node.commands.money.payout_requests import explain_requests
from node.commands.options import CommandParser, not_logged
from node.exits import DONE, CommandError
from node.health.credit import own_credit_reason
from node.home.data_directory import Home
from node.network_spec.credit_limit import CREDIT_LIMIT
from node.network_spec.membership import current_payouts, joined_network
from node.network_spec.stage_revisions import describe_spans, ledger_spans
from node.payouts.books.earnings import COLUMNS, PayoutBooks, earnings_rows, fetch_payouts
from node.payouts.calls import PayoutRow
from node.text.amounts import format_amount, format_coins
from node.text.console import Console, format_count
from node.text.csv_files import DateRange


def earnings(args: argparse.Namespace, home: Home, console: Console) -> int:
    """Print the rewards and payouts, and optionally write them to a CSV file."""
    home.check()
    dates = date_options.date_range(args)
    progress = console.progress("Scanning blocks")
    rewards, last = fetch_rewards(home, lambda update: progress.show(f"Scanning blocks: {update}"))
    progress.end()
    rewards = [reward for reward in rewards if dates.includes(reward["time"])]
    months = monthly_totals(home, rewards, last, dates.until)
    books, unknown = _payouts(home, console)
    payouts = [payout for payout in books.payouts if dates.includes(payout["time"] or payout["ends"])]
    terms = joined_network(home)
    ledgers = ledger_spans(terms)
    usdt = _format_payouts(payouts, dates, has_others=bool(books.payouts)) if unknown is None else [f"USDT: {unknown}."]
    reason = own_credit_reason(home)
    say_reason(console, reason)
    for line in (*_table(months, last["begins"]), "", *describe_spans(ledgers), *usdt):
        console.say(line)
    explain_requests(home, console)
    if args.csv is not None:
        rows = list(earnings_rows(rewards, books, dates, last["now"], final_block(last)))
        write_csv(args, COLUMNS, rows)
        payments = format_count(sum(row["kind"] == "payment" for row in rows), "payment")
        console.say(f"Wrote {format_count(len(rows), 'row')} to {args.csv}, including {payments} in USDT.")
        if unknown is not None and current_payouts(terms) is not None:
            console.warn(f"Warning: {args.csv} lists only LUCID, so do not use it for a tax return ({unknown}).")
    payout_fields = {"payouts": payouts, "payouts_unknown": unknown, "ledgers": ledgers}
    console.result(
        {"months": months, "begins_block": last["begins"], "csv": args.csv, "reason": reason, **payout_fields}
    )
    return DONE


def _payouts(home: Home, console: Console) -> tuple[PayoutBooks, str | None]:
    """Return the payouts, or the reason why they are unavailable."""
    progress = console.progress("Payouts")
    try:
        return fetch_payouts(home, progress.show), None
    except CommandError as error:
        return PayoutBooks(), str(error)
    finally:
        progress.end()


def _table(rows: Sequence[MonthTotals], begins: int) -> Iterator[str]:
    yield f"{'month':<9}{'slots':>7}{'LUCID earned':>14}{'LUCID at month end':>23}{'share':>11}"
    for row in rows:
        held = format_coins(row["lucid"], 2)
        share = f"{row['share_ppm'] / 10_000:.4f} %"
        still = "" if row["closed"] else "  still open"
        pending = f"  {row['not_final_lucid']} not final" if row["not_final_lucid"] else ""
        yield f"{row['month']:<9}{row['slots']:>7}{row['earned_lucid']:>14}{held:>23}{share:>11}{still}{pending}"
    if any(row["not_final_lucid"] for row in rows):
        yield "LUCID that is not final is included above, and is lost if the other members' blocks replace this node's."
    yield "A node earns about 1 LUCID for each slot that it publishes. The bonus for stored sessions is usually tiny."
    yield (
        "Publishers are elected according to the work that other nodes witnessed: "
        "`lucid-node explain` shows the details."
    )
    yield f"Storage counts as work, but {CREDIT_LIMIT}."
    yield "The last column is this node's share of a payout to all LUCID holders."
    if begins:
        yield f"This node's chain starts at block {begins}: earlier earnings may be missing from the table."


def _format_payouts(payouts: Sequence[PayoutRow], dates: DateRange, *, has_others: bool) -> Iterator[str]:
    yield f"{'period':<7}{'ended':<12}{'USDT due':>16}{'fees':>12}{'paid':>16}  "
    for payout in payouts:
        if payout["txid"] is not None and payout["time"] is not None:
            how = f"{dates.day(payout['time'])} in {payout['txid']}"
        else:
            carried = f"carried over: less than {format_amount(payout['minimum'])} USDT is due"
            how = carried if payout["rolls_on"] else "TRON shows no payment yet"
        amounts = payout["due"], payout["fee"], payout["paid"]
        due, fee, paid = ("" if amount is None else format_amount(amount, fixed=True) for amount in amounts)
        yield f"{payout['month']:<7}{dates.day(payout['ends']):<12}{due:>16}{fee:>12}{paid:>16}  {how}"
    if any(payout["rolls_on"] for payout in payouts):
        yield "The amount due in a period includes what the period before it carried over."
    if not payouts and has_others:
        yield "This node has no payout between these dates."
    elif not payouts:
        yield "No payroll owes this node anything yet: `lucid-node payroll show` shows the last one."


def define_earnings(parser: CommandParser) -> None:
    """Define `lucid-node earnings`."""
    parser.describe(
        not_logged(earnings),
        "Lists LUCID by calendar month (UTC), then the USDT that each payroll owes this node, the fees, "
        "and the TRON transaction that paid it.",
        examples=["lucid-node earnings --since 2026-01 --until 2026-12 --csv earnings.csv"],
    )
    date_options.add_range(parser, "earnings and payments")
    add_csv(parser, "every reward, share and payment")
