"""A MONTH's payroll: who is due what of its income, in bytes that every node computes alike. No effects.

    Snapshot, income ─┐
                      ├── `closed` ──→ Payroll ── `pack` ──→ the same bytes on every node
    payroll before it ┘                   └── entitlements ──→ Merkle root

Each payroll names the one before it by its hash. So two that are equal have the same past, too.
Source: docs/protocol.md §8; consensus/rewards/revenue.py.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from itertools import pairwise
from struct import Struct
from typing import Annotated, ClassVar, Final, NamedTuple

from blake3 import blake3

from consensus.encoding import MalformedError
from consensus.ids import Address, Digest, Millis, Network
from consensus.merkle import leaf, root
from consensus.records import Most, Size, pack, unpack
from consensus.rewards.revenue import PAYABLE_MIN, USDT, Books, MonthClose, close_month, split
from consensus.signing import digest

PAYROLL_BYTES_MAX: Final = (1 << 26) + 1_024
NOTHING_BEFORE: Final = Digest(bytes(32))
"""What the first payroll names in place of one before it."""
_HOLDING: Final = Struct(">20s16sQ?")
HOLDERS_MAX: Final = 1_000_000
"""So many accounts share an income, those with the most LUCID: whoever sends dust to ever more accounts stops nobody's payment."""
_LEAF: Final = Struct(">20sQ?")


class MonthSpan(NamedTuple):
    """A MONTH on the calendar: from its first millisecond to the first one after it."""

    month: int
    begins: Millis
    ends: Millis


class Snapshot(NamedTuple):
    """What the chain says at a MONTH's end."""

    block: int
    """The number of the MONTH's last block."""
    payload: Digest
    """That block's name on the execution layer."""
    balances: Mapping[Address, int]
    """Base units of LUCID of all who have any."""
    workers: Collection[Address]
    """Accounts that registrations of the MONTH named."""


class PayrollRow(NamedTuple):
    """An account with LUCID, or with something that rolled on."""

    account: Address
    lucid: int
    """Base units."""
    due: int
    """µUSDT, with what rolled on from before; below 10 USDT it rolls on again."""
    is_worker: bool


class Entitlement(NamedTuple):
    """What is paid to an account, in µUSDT before fees."""

    account: Address
    gross: int
    is_worker: bool
    """Whether a registration of the MONTH named the account: workers are paid through the router that asks for an attestation."""


@dataclass(frozen=True, slots=True)
class Payroll:
    """A closed MONTH; all money in µUSDT."""

    VERSION: ClassVar = 1
    network: Annotated[Network, Size(32)]
    month: int
    begins: Millis
    ends: Millis
    block: int
    payload: Annotated[Digest, Size(32)]
    before: Annotated[Digest, Size(32)]
    income: int
    stimulus: int
    distributable: int
    vault: int
    goal: int
    dust: int
    root: Annotated[Digest, Size(32)]
    holdings: Annotated[bytes, Most(1 << 26)]

    def rows(self) -> list[PayrollRow]:
        """All holdings, in the order of accounts."""
        return [
            PayrollRow(Address(account), int.from_bytes(lucid, "big"), due, is_worker)
            for account, lucid, due, is_worker in _HOLDING.iter_unpack(self.holdings)
        ]

    def entitlements(self) -> list[Entitlement]:
        """Who is paid, in the order of accounts: the leaves of `root`."""
        return [Entitlement(one.account, one.due, one.is_worker) for one in self.rows() if one.due >= PAYABLE_MIN]

    def close(self) -> MonthClose:
        """The same as `revenue.close_month` gave it."""
        due = {one.account: one.due for one in self.rows() if one.due}
        rolled = {account: gross for account, gross in due.items() if gross < PAYABLE_MIN}
        paid = {account: gross for account, gross in due.items() if gross >= PAYABLE_MIN}
        books = Books(self.vault, self.goal, self.dust, rolled)
        return MonthClose(split(self.income), self.stimulus, self.distributable, paid, books)


def sharing(balances: Mapping[Address, int], most: int = HOLDERS_MAX) -> Mapping[Address, int]:
    """Those with the most LUCID; of equal ones the lower accounts."""
    if len(balances) <= most:
        return balances
    return dict(sorted(balances.items(), key=lambda one: (-one[1], one[0]))[:most])


def closed(network: Network, span: MonthSpan, found: Snapshot, income: int, before: Payroll | None) -> Payroll:
    """A MONTH's payroll; `before` is that of the MONTH before, None for the first with payouts."""
    made = close_month(Books() if before is None else before.close().books, income, found.balances)
    due, workers = {**made.entitlements, **made.books.rolled}, frozenset(found.workers)
    accounts = sorted({*due, *(account for account, lucid in found.balances.items() if lucid)})
    holdings = [
        _HOLDING.pack(
            account, found.balances.get(account, 0).to_bytes(16, "big"), due.get(account, 0), account in workers
        )
        for account in accounts
    ]
    return Payroll(
        network,
        *span,
        found.block,
        found.payload,
        NOTHING_BEFORE if before is None else name_of(before),
        income,
        made.stimulus,
        made.distributable,
        made.books.vault,
        made.books.goal,
        made.books.dust,
        root_of([Entitlement(account, gross, account in workers) for account, gross in made.entitlements.items()]),
        b"".join(holdings),
    )


def payment_id(network: Network, month: int, account: Address) -> Digest:
    """What the routers know by which an account is paid for a MONTH: they pay no id twice."""
    return digest("payment", network, month.to_bytes(8, "big") + account)


def root_of(entitlements: Collection[Entitlement]) -> Digest:
    """The Merkle root over entitlements in their order."""
    return root([leaf(_LEAF.pack(*one)) for one in entitlements])


def name_of(payroll: Payroll) -> Digest:
    """What the next MONTH's payroll calls this one."""
    return Digest(blake3(pack(payroll)).digest())


def read_payroll(data: bytes) -> Payroll:
    """The payroll that bytes spell; raises Malformed for all that `closed` would not make."""
    made = unpack(Payroll, data)
    if len(made.holdings) % _HOLDING.size:
        raise MalformedError("a payroll that ends within a holding")
    rows = made.rows()
    if any(one.account >= other.account for one, other in pairwise(rows)):
        raise MalformedError("a payroll whose accounts are not in their order")
    if (
        any(not one.lucid and not one.due for one in rows)
        or b"".join([_HOLDING.pack(one.account, one.lucid.to_bytes(16, "big"), one.due, one.is_worker) for one in rows])
        != made.holdings
    ):
        raise MalformedError("a payroll with a holding in another spelling than its own")
    if made.root != root_of(made.entitlements()):
        raise MalformedError("a payroll whose Merkle root is not that of its entitlements")
    return made


def first_difference(ours: Payroll, theirs: Payroll) -> str | None:
    """Where two payrolls part first, as a sentence; None for equal ones."""
    for field, what in _COMPARED.items():
        own, other = getattr(ours, field), getattr(theirs, field)
        if own != other:
            return f"{what} is {_told(field, own)} by this node, and {_told(field, other)} in the list"
    own_rows, other_rows = ({one.account: one for one in payroll.rows()} for payroll in (ours, theirs))
    for account in sorted({*own_rows, *other_rows}):
        one, another = (rows.get(account, PayrollRow(account, 0, 0, False)) for rows in (own_rows, other_rows))
        for field, what in (("lucid", "has LUCID"), ("due", "is due"), ("is_worker", "is a worker")):
            own, other = getattr(one, field), getattr(another, field)
            if own != other:
                return (
                    f"0x{account.hex()} {what}: {_told(field, own)} by this node, and {_told(field, other)} in the list"
                )
    return None


_COMPARED: Final = {
    "network": "the network",
    "month": "the MONTH",
    "begins": "the MONTH's first millisecond",
    "ends": "the MONTH's end",
    "block": "the number of its last block",
    "payload": "its last block",
    "income": "the income",
    "before": "the payroll of the MONTH before",
    "stimulus": "what the vault gives",
    "distributable": "what is distributed",
    "vault": "what the vault has",
    "goal": "the number of the next goal",
    "dust": "what did not divide",
}
_MONEY: Final = ("income", "stimulus", "distributable", "vault", "dust", "due")


def _told(field: str, value: object) -> str:
    match value:
        case bytes():
            return value.hex()
        case bool():
            return "yes" if value else "no"
        case int() if field in _MONEY:
            return f"{usdt(value)} USDT"
        case int() if field == "lucid":
            return f"{value / 10**18:.6f}"
        case _:
            return str(value)


def usdt(amount: int) -> str:
    """µUSDT as people write USDT, with all six places."""
    return f"{amount // USDT}.{amount % USDT:06}"
