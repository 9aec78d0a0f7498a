"""The earnings page: this node's rewards and payouts, and the latest payroll."""

from typing import Annotated

from fastapi import Query, Request
from fastapi.responses import Response

from node.accounts.monthly_earnings import fetch_rewards, final_block, monthly_totals
from node.control.client import ask
from node.exits import CommandError
from node.health.credit import own_credit_reason
from node.health.language import ENGLISH, Language
from node.home.data_directory import Home
from node.network_spec.membership import current_payouts, joined_network
from node.network_spec.payout_config import ledger_mode
from node.network_spec.stage_revisions import ledger_spans
from node.payouts.books.earnings import COLUMNS, PayoutBooks, earnings_rows, fetch_payouts
from node.payouts.calls import PAYOUTS, PAYROLL
from node.text.csv_files import DateRange, encode_csv
from node.web.daemon_client import DaemonClientDep
from node.web.rendering import download_headers, localizer_of
from node.web.session_pages.sessions import selection


def earnings(home: Home, words: Language = ENGLISH) -> dict[str, object]:
    """Return the data of `earnings` and `payroll show`. Blocks; raises UnavailableError without a chain."""
    rewards, last = fetch_rewards(home)
    values: dict[str, object] = {"months": monthly_totals(home, rewards, last)[::-1], "begins": last["begins"]}
    values["reason"] = own_credit_reason(home, words)
    terms = joined_network(home)
    values["ledger"] = ledger_mode(current_payouts(terms))
    values["ledgers"] = ledger_spans(terms)
    try:
        return values | {
            "payouts": ask(home.path, PAYOUTS)["payouts"][::-1],
            "payroll": ask(home.path, PAYROLL),
            "unknown": "",
        }
    except CommandError as error:
        return values | {"payouts": [], "payroll": None, "unknown": str(error)}


async def download_earnings(
    request: Request, ask: DaemonClientDep, first: Annotated[str, Query(alias="from")] = "", to: str = ""
) -> Response:
    """Download the file of `earnings --csv`, for a spreadsheet in the reader's locale."""
    chosen = selection(first.strip(), to.strip(), "", (), held=False)
    dates = DateRange(chosen.begin, chosen.end, zone=None)
    table = await ask.run_in_thread(_earnings_file, dates, str(localizer_of(request).preferred))
    return Response(table, media_type="text/csv", headers=download_headers("lucid-earnings.csv"))


def _earnings_file(home: Home, dates: DateRange, locale: str) -> bytes:
    """Raise CommandError if the payouts are unknown, because a download cannot warn that it is incomplete."""
    rewards, last = fetch_rewards(home)
    books = PayoutBooks() if current_payouts(joined_network(home)) is None else fetch_payouts(home)
    return encode_csv(COLUMNS, earnings_rows(rewards, books, dates, last["now"], final_block(last)), locale)
