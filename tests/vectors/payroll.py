"""Generator for `payroll_v1.json`: two payout periods, the second with amounts rolled over from the first."""

from typing import Any, Final

from consensus.ids import Address, Digest, Millis, Network
from consensus.records import pack
from consensus.rewards.revenue import USDT
from node.payouts.payroll import MonthSpan, Payroll, Snapshot, calculate_payroll
from node.payouts.received import PaymentsSeen, SeenPayment

NETWORK: Final = Network(b"\x0a" * 32)
RICH, POOR, GONE = (Address(bytes([at]) * 20) for at in (3, 1, 2))
LUCID: Final = 10**18


def months() -> list[Payroll]:
    """Return two payrolls. One holder has 970 of 1,000 LUCID, and one of the other two sells everything."""
    first = Snapshot(90, Digest(b"\x01" * 32), {RICH: 970 * LUCID, POOR: 20 * LUCID, GONE: 10 * LUCID}, {POOR})
    later = Snapshot(180, Digest(b"\x02" * 32), {RICH: 980 * LUCID, POOR: 20 * LUCID}, {RICH})
    one = calculate_payroll(NETWORK, MonthSpan(3, Millis(3_000), Millis(4_000)), first, 1_000 * USDT + 1, None)
    return [one, calculate_payroll(NETWORK, MonthSpan(4, Millis(4_000), Millis(5_000)), later, 400 * USDT, one)]


RECEIVED: Final = PaymentsSeen(
    Millis(9_000), (SeenPayment(Digest(b"\x03" * 32), 387 * USDT, Digest(b"\x04" * 32), Millis(8_000)),)
)


def payroll_v1() -> dict[str, Any]:
    """Return both encoded payrolls and a node's record of received payments."""
    return {
        "origin": "Payrolls of version 1 as first released.",
        "payrolls": [pack(one).hex() for one in months()],
        "received": pack(RECEIVED).hex(),
    }
