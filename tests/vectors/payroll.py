"""Generators for `payroll_v1.json` and `payroll_v2.json`: four payout periods with amounts that roll over."""

from typing import Any, Final

from consensus.ids import Address, Digest, Millis, Network
from consensus.records import pack
from consensus.rewards.revenue import USDT
from node.payouts.address_requests.request_slots import address_orders, fee_share_spender, sign_address
from node.payouts.books.cashbook_page import CashbookAccount, CashbookPage, CashbookTransfer
from node.payouts.books.received import PaymentsSeen, SeenPayment
from node.payouts.payrolls.payroll import Payroll, PeriodSpan, Snapshot, calculate_payroll

NETWORK: Final = Network(b"\x0a" * 32)
RICH, POOR, GONE = (Address(bytes([at]) * 20) for at in (3, 1, 2))
LUCID: Final = 10**18


def payrolls() -> list[Payroll]:
    """Return two payrolls. One holder has 970 of 1,000 LUCID, and one of the other two sells everything."""
    first = Snapshot(90, Digest(b"\x01" * 32), {RICH: 970 * LUCID, POOR: 20 * LUCID, GONE: 10 * LUCID}, {POOR})
    later = Snapshot(180, Digest(b"\x02" * 32), {RICH: 980 * LUCID, POOR: 20 * LUCID}, {RICH})
    one = calculate_payroll(NETWORK, PeriodSpan(3, Millis(3_000), Millis(4_000)), first, 1_000 * USDT + 1, None)
    return [one, calculate_payroll(NETWORK, PeriodSpan(4, Millis(4_000), Millis(5_000)), later, 400 * USDT, one)]


RECEIVED: Final = PaymentsSeen(
    Millis(9_000), (SeenPayment(Digest(b"\x03" * 32), 387 * USDT, Digest(b"\x04" * 32), Millis(8_000)),)
)


def payroll_v1() -> dict[str, Any]:
    """Return both encoded payrolls and a node's record of received payments."""
    return {
        "origin": "Payrolls of version 1 as first released.",
        "payrolls": [pack(one).hex() for one in payrolls()],
        "received": pack(RECEIVED).hex(),
    }


def payrolls_v2() -> list[Payroll]:
    """Return two payrolls of version 2 that follow those of version 1. The poor holder chooses a share of 25 %."""
    balances = {RICH: 980 * LUCID, POOR: 20 * LUCID}
    first = Snapshot(270, Digest(b"\x03" * 32), balances, {POOR}, {POOR: 25})
    later = Snapshot(360, Digest(b"\x04" * 32), balances, ())
    spans = PeriodSpan(5, Millis(5_000), Millis(6_000)), PeriodSpan(6, Millis(6_000), Millis(7_000))
    one = calculate_payroll(NETWORK, spans[0], first, 1_000 * USDT, payrolls()[-1], 6 * USDT)
    return [one, calculate_payroll(NETWORK, spans[1], later, 2_000 * USDT, one, 6 * USDT)]


def payroll_v2() -> dict[str, Any]:
    """Return both encoded payrolls, and a payout address request with the calls that record it on the chain."""
    request = sign_address(b"\x01" * 32, NETWORK, 1, RICH, Millis(5_500))
    return {
        "origin": "Payrolls of version 2 and payout requests as first released.",
        "payrolls": [pack(one).hex() for one in payrolls_v2()],
        "request": pack(request).hex(),
        "request_calls": [order.data.hex() for order in address_orders(NETWORK, request)],
        "fee_share_spender": fee_share_spender(NETWORK).hex(),
    }


def cashbook_page() -> CashbookPage:
    """Return a page on which the treasury receives income and funds a router, which pays a holder."""
    treasury, router = Address(b"\x11" * 20), Address(b"\x12" * 20)
    funding = CashbookTransfer(treasury, router, 387 * USDT, Digest(b"\x05" * 32), 70)
    payment = CashbookTransfer(router, RICH, 387 * USDT, Digest(b"\x04" * 32), 90, Digest(b"\x03" * 32), 1)
    accounts = CashbookAccount(treasury, 1_000 * USDT + 1, 400 * USDT), CashbookAccount(router, 0)
    return CashbookPage(4, Millis(5_000), accounts, (funding, payment))


def cashbook_v1() -> dict[str, Any]:
    """Return an encoded page of the treasury's cashbook."""
    return {"origin": "A cashbook page of version 1 as first released.", "page": pack(cashbook_page()).hex()}
