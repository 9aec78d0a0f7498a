"""A page of the treasury's cashbook: all USDT that entered or left the treasury and its routers in one payout period.

Pure. A page's closing balances are the next page's opening balances.

Source: docs/internals/formats.md, "Cashbook".
"""

from collections import Counter
from dataclasses import dataclass, replace
from typing import Annotated, ClassVar, Final

from consensus.ids import Address, Digest, Millis
from consensus.records import Added, Most, Size

DESTROYED: Final = Address(bytes(20))
"""The recipient of a balance that the token's issuer has destroyed. USDT refuses transfers to this address."""


@dataclass(frozen=True, slots=True)
class CashbookAccount:
    """The treasury or one of its routers in a payout period. Amounts are in µUSDT."""

    VERSION: ClassVar = 1
    address: Annotated[Address, Size(20)]
    opening: int
    received: int = 0
    """The sum of the transfers from outside."""


@dataclass(frozen=True, slots=True)
class CashbookTransfer:
    """A transfer from or to the treasury or one of its routers."""

    VERSION: ClassVar = 1
    sender: Annotated[Address, Size(20)]
    to: Annotated[Address, Size(20)]
    amount: int
    txid: Annotated[Digest, Size(32)]
    block: int
    payment: Annotated[Digest, Size(32)] | None = None
    """The payment ID, if a router paid it."""
    reason: int = 0
    """That payment's `PayoutReason`."""
    time: Annotated[int, Added()] = 0
    """The time of its block in Unix milliseconds, or 0 until a statement has asked TRON for it."""


@dataclass(frozen=True, slots=True)
class CashbookPage:
    """The transfers of a payout period before `until`. The page is complete once `until` is the period's end."""

    VERSION: ClassVar = 1
    month: int
    until: Millis
    accounts: Annotated[tuple[CashbookAccount, ...], Most(64)]
    """The treasury, then its routers."""
    transfers: Annotated[tuple[CashbookTransfer, ...], Most(1 << 24)] = ()
    """The transfers whose sender is one of the accounts."""
    receipts: Annotated[tuple[CashbookTransfer, ...], Most(1 << 24), Added()] = ()
    """The transfers from outside. Releases up to 0.6.0 stored only their sums."""

    @property
    def income(self) -> int:
        """The µUSDT that the treasury received from outside."""
        return self.accounts[0].received

    def closing(self) -> dict[Address, int]:
        """Return each account's balance at `until`."""
        balances = {account.address: account.opening + account.received for account in self.accounts}
        for transfer in self.transfers:
            balances[transfer.sender] -= transfer.amount
            if transfer.to in balances:
                balances[transfer.to] += transfer.amount
        return balances

    def unlisted(self) -> dict[Address, int]:
        """Return the amount that each account received from outside and that `receipts` does not list, if any."""
        amounts = Counter({account.address: account.received for account in self.accounts})
        for receipt in self.receipts:
            amounts[receipt.to] -= receipt.amount
        return {address: amount for address, amount in amounts.items() if amount}

    @property
    def is_itemised(self) -> bool:
        """Whether every transfer is listed with its time."""
        return not self.unlisted() and all(transfer.time for transfer in (*self.transfers, *self.receipts))

    def time_of(self, transfer: CashbookTransfer | None) -> Millis:
        """Return a transfer's time. A sum, or a transfer whose time is unknown, is booked at the end of the page."""
        return Millis(transfer.time if transfer is not None and transfer.time else self.until - 1)

    def balances_before(self, time: int) -> dict[Address, int]:
        """Return each account's balance after the transfers before a time."""
        if time >= self.until:
            return self.closing()
        sent = tuple(transfer for transfer in self.transfers if self.time_of(transfer) < time)
        accounts = tuple(replace(account, received=0) for account in self.accounts)
        balances = replace(self, accounts=accounts, transfers=sent).closing()
        for receipt in self.receipts:
            if self.time_of(receipt) < time:
                balances[receipt.to] += receipt.amount
        return balances

    def carried_to(self, period: int) -> "CashbookPage":
        """Return an empty page that opens with this page's closing balances."""
        return CashbookPage(period, self.until, tuple(CashbookAccount(*entry) for entry in self.closing().items()))
