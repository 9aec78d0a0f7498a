"""A node's own books, for the `earnings` command and the web UI: one dated row per reward, payroll and transfer."""

from collections.abc import Callable, Iterator, Sequence
from itertools import accumulate
from typing import Final, NamedTuple

from consensus.ids import Address
from node.accounts.account_names import THIS_NODE
from node.accounts.calls import MintedReward
from node.accounts.monthly_earnings import month_of
from node.control.client import ask
from node.home.data_directory import Home
from node.payouts.books.books_calls import RECEIVED_PAYMENTS, ReceivedPayment, ReceivedPayments
from node.payouts.calls import PAYOUTS, PayoutRow
from node.text.csv_files import Cell, DateRange, Value, usdt_cell
from node.tron.addresses import format_address

COLUMNS: Final = (
    *("time", "month", "month_closed", "slot", "block", "transaction", "account", "lucid"),
    *("payroll", "usdt_due", "usdt_fees", "usdt_paid", "tron_transaction", "rolls_on"),
    *("date", "kind", "member", "counterparty", "paid_to", "usdt_earned", "usdt_balance", "final"),
)


class PayoutBooks(NamedTuple):
    """The amounts that the payrolls owe this node, oldest first, and the transfers that have paid them."""

    payouts: Sequence[PayoutRow] = ()
    received: ReceivedPayments | None = None


class UsdtEntry(NamedTuple):
    """A payroll's share for one of this node's accounts, or a transfer that pays it. Amounts are in µUSDT."""

    time: int
    payout: PayoutRow
    due: int
    """Counts each amount once: in the transfer that settles it, or else in the newest payroll that owes it."""
    earned: int = 0
    """The period's own share, without the amount carried into it."""
    transfer: ReceivedPayment | None = None
    fee: int = 0

    @property
    def change(self) -> int:
        """The change of the amount that is owed to this node."""
        return self.earned if self.transfer is None else -self.transfer["amount"] - self.fee


def fetch_payouts(home: Home, progress: Callable[[str], None] = lambda _text: None) -> PayoutBooks:
    """Ask the daemon for this node's payouts. Raises CommandError."""
    payouts = ask(home.path, PAYOUTS, progress=lambda update: progress(update["doing"]))["payouts"]
    return PayoutBooks(payouts, ask(home.path, RECEIVED_PAYMENTS) if any(row["txid"] for row in payouts) else None)


def usdt_entries(books: PayoutBooks) -> list[UsdtEntry]:
    """Return the shares and the transfers in the order of their times."""
    transfers = dict[str, list[ReceivedPayment]]()
    for transfer in books.received["payments"] if books.received else ():
        transfers.setdefault(transfer["id"], []).append(transfer)
    newest = {payout["account"]: payout for payout in books.payouts}
    carried = dict[str, int]()
    entries = list[UsdtEntry]()
    for payout in books.payouts:
        account, unsettled = payout["account"], payout["due"]
        for transfer in transfers.get(payout["id"], ()):
            fee = 0 if transfer["is_part"] else max(0, unsettled - transfer["amount"])
            settled = min(unsettled, transfer["amount"] + fee)
            unsettled -= settled
            entries.append(UsdtEntry(transfer["time"], payout, settled, transfer=transfer, fee=fee))
        is_taken_over = payout["rolls_on"] and payout is not newest[account]
        earned = payout["due"] - carried.get(account, 0)
        entries.append(UsdtEntry(payout["ends"], payout, 0 if is_taken_over else unsettled, earned))
        carried[account] = payout["due"] if payout["rolls_on"] else 0
    return sorted(entries, key=lambda entry: (entry.time, entry.transfer is not None))


def earnings_rows(
    rewards: Sequence[MintedReward], books: PayoutBooks, dates: DateRange, now: int, final_block: int = 0
) -> Iterator[dict[str, Cell]]:
    """Yield the CSV rows within a range of dates: first the rewards in LUCID, then the USDT."""

    def start(kind: str, time: int, account: str) -> dict[str, Cell]:
        month = month_of(time)
        when = {**dates.cells(time), "month": Value(month), "month_closed": "yes" if month < month_of(now) else "no"}
        return {**when, "kind": kind, "member": THIS_NODE, "account": f"0x{account}", "lucid": 0}

    for reward in rewards:
        if dates.includes(reward["time"]):
            minted = {"slot": reward["slot"], "block": reward["block"], "lucid": reward["lucid"]}
            is_final = reward["block"] <= final_block
            proof = {"transaction": f"0x{reward['transaction']}", "final": "yes" if is_final else "no"}
            yield {**start("reward", reward["time"], reward["account"]), **minted, **proof}
    entries = usdt_entries(books)
    for entry, balance in zip(entries, accumulate(entry.change for entry in entries), strict=True):
        if not dates.includes(entry.time):
            continue
        payout, transfer = entry.payout, entry.transfer
        row = start("share" if transfer is None else "payment", entry.time, payout["account"]) | {
            "payroll": payout["month"],
            "rolls_on": "yes" if payout["rolls_on"] else "no",
            "usdt_due": usdt_cell(entry.due),
            "usdt_earned": usdt_cell(entry.earned),
            "usdt_balance": usdt_cell(balance),
        }
        if transfer is not None and books.received is not None:
            row |= {
                "usdt_fees": usdt_cell(entry.fee),
                "usdt_paid": usdt_cell(transfer["amount"]),
                "tron_transaction": transfer["txid"],
                "counterparty": _address(books.received["payer"]),
                "paid_to": transfer["to"] and _address(transfer["to"]),
            }
        yield row


def _address(address: str) -> str:
    return format_address(Address(bytes.fromhex(address)))
