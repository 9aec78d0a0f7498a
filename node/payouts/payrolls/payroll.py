"""The payroll of a payout period: each account's share of the income, encoded identically on every node. Pure.

A payroll is calculated from a snapshot of the chain, the income and the previous payroll. It contains the Merkle root
of its entitlements and the hash of the previous payroll, so two equal payrolls also have the same history.

Version 2 adds a reference fee and the holders' fee shares. A payroll of version 1 has neither field.

Source: docs/internals/protocol.md §8; consensus/rewards/revenue.py.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from itertools import pairwise
from struct import Struct
from types import MappingProxyType
from typing import Annotated, ClassVar, Final, NamedTuple

from blake3 import blake3

from consensus.encoding import MalformedError
from consensus.ids import Address, Digest, Millis, Network, keccak256
from consensus.merkle import leaf, root
from consensus.records import Added, Most, Size, pack, unpack
from consensus.rewards.revenue import Books, FeeRule, PeriodClose, close_period, split
from consensus.signing import digest
from node.text.amounts import format_amount, format_coins

PAYROLL_BYTES_MAX: Final = (1 << 26) + (1 << 25) + 1_024
NOTHING_BEFORE: Final = Digest(bytes(32))
"""The value that the first payroll contains in place of its predecessor's hash."""
_HOLDING: Final = Struct(">20s16sQ?")
HOLDERS_MAX: Final = 1_000_000
"""Only this many of the largest holders share the income, so sending dust to many accounts cannot block payouts."""
_LEAF: Final = Struct(">20sQ?")
_FEE_SHARE: Final = Struct(">20sB")


class PeriodSpan(NamedTuple):
    """A payout period, from its first millisecond to the first millisecond after it."""

    period: int
    begins: Millis
    ends: Millis


class Snapshot(NamedTuple):
    """The state of the chain at the end of a payout period."""

    block: int
    """The number of the period's last block."""
    payload: Digest
    """That block's hash on the execution layer."""
    balances: Mapping[Address, int]
    """Every non-zero balance, in base units of LUCID."""
    workers: Collection[Address]
    """The accounts named in the period's node registrations."""
    fee_shares: Mapping[Address, int] = MappingProxyType({})
    """The last fee share that each account recorded in the period. One outside 1 to 100 restores the default."""


class PayrollRow(NamedTuple):
    """An account that holds LUCID or has an amount carried over."""

    account: Address
    lucid: int
    """The account's LUCID balance, in base units."""
    due: int
    """In µUSDT, including any amount carried over. Less than the account's minimum is carried over again."""
    is_worker: bool


class Entitlement(NamedTuple):
    """The amount payable to an account, in µUSDT before fees."""

    account: Address
    gross: int
    is_worker: bool
    """Whether the account registered a node in the period. Such accounts are paid through the KYC router.

    In version 2, so is an account whose amount was carried over from such a period.
    """


@dataclass(frozen=True, slots=True)
class Payroll:
    """The division of one payout period's income among the LUCID holders. All amounts of money are in µUSDT."""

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
    reference_fee: Annotated[int, Added()] = 0
    """The fee per payment that the network file tells version 2 to assume. It is 0 in version 1."""
    fee_shares: Annotated[bytes, Most(1 << 25), Added()] = b""

    @property
    def version(self) -> int:
        """The version of the rules by which the payroll was calculated."""
        return 2 if self.reference_fee else 1

    def fee_rule(self) -> FeeRule:
        """Return the rule that decides which amounts are paid and which are carried over."""
        return FeeRule(self.reference_fee, dict(_FEE_SHARE.iter_unpack(self.fee_shares)))

    def rows(self) -> list[PayrollRow]:
        """Return each account's LUCID balance and amount due, sorted by account."""
        return [
            PayrollRow(Address(account), int.from_bytes(lucid, "big"), due, is_worker)
            for account, lucid, due, is_worker in _HOLDING.iter_unpack(self.holdings)
        ]

    def entitlements(self) -> list[Entitlement]:
        """Return the payable amounts, sorted by account. They are the leaves of `root`."""
        minimum = self.fee_rule().minimum
        payable = (row for row in self.rows() if row.due >= minimum(row.account))
        return [Entitlement(row.account, row.due, row.is_worker) for row in payable]

    def close(self) -> PeriodClose:
        """Rebuild the period's accounting from this payroll: the income split, the payments and the amounts carried
        over.

        The result is the one that `revenue.close_period` returned.
        """
        due = {row.account: row.due for row in self.rows() if row.due}
        paid = {entitlement.account: entitlement.gross for entitlement in self.entitlements()}
        rolled = {account: gross for account, gross in due.items() if account not in paid}
        books = Books(self.vault, self.goal, self.dust, rolled)
        return PeriodClose(split(self.income), self.stimulus, self.distributable, paid, books)


def largest_holders(balances: Mapping[Address, int], most: int = HOLDERS_MAX) -> Mapping[Address, int]:
    """Return the `most` largest LUCID balances, by account. Ties go to the lower address."""
    if len(balances) <= most:
        return balances
    return dict(sorted(balances.items(), key=lambda item: (-item[1], item[0]))[:most])


def calculate_payroll(
    network: Network, span: PeriodSpan, snapshot: Snapshot, income: int, before: Payroll | None, reference_fee: int = 0
) -> Payroll:
    """Calculate a period's payroll. `before` is the previous one, or None for the first period with payouts.

    A `reference_fee` in µUSDT selects version 2.
    """
    books = Books() if before is None else before.close().books
    workers = set(snapshot.workers)
    chosen = dict(snapshot.fee_shares) if reference_fee else {}
    if reference_fee and before is not None:
        chosen = {**before.fee_rule().fee_shares, **chosen}
        # Otherwise a worker could let earnings roll over, stop working, and collect them without KYC.
        workers |= {row.account for row in before.rows() if row.is_worker and row.account in books.rolled}
    rule = FeeRule(reference_fee, {account: share for account, share in chosen.items() if 1 <= share <= 100})
    made = close_period(books, income, snapshot.balances, rule)
    due = {**made.entitlements, **made.books.rolled}
    accounts = sorted({*due, *(account for account, lucid in snapshot.balances.items() if lucid)})
    holdings = [
        _HOLDING.pack(
            account, snapshot.balances.get(account, 0).to_bytes(16, "big"), due.get(account, 0), account in workers
        )
        for account in accounts
    ]
    return Payroll(
        network,
        *span,
        snapshot.block,
        snapshot.payload,
        NOTHING_BEFORE if before is None else payroll_hash(before),
        income,
        made.stimulus,
        made.distributable,
        made.books.vault,
        made.books.goal,
        made.books.dust,
        root_of([Entitlement(account, gross, account in workers) for account, gross in made.entitlements.items()]),
        b"".join(holdings),
        reference_fee,
        b"".join(_FEE_SHARE.pack(one, rule.fee_shares[one]) for one in accounts if one in rule.fee_shares),
    )


def payment_id(network: Network, period: int, account: Address) -> Digest:
    """Return the ID of an account's payment for a period. The routers pay no ID twice."""
    return digest("payment", network, period.to_bytes(8, "big") + account)


def part_id(payment: Digest, number: int) -> Digest:
    """Return the ID of a part of a manual payment. The first has the payment's own, so no batch can pay it too."""
    return Digest(keccak256(payment + number.to_bytes(8, "big"))) if number else payment


def root_of(entitlements: Collection[Entitlement]) -> Digest:
    """Return the Merkle root of a payroll's payable amounts, in the given order."""
    return root([leaf(_LEAF.pack(*entitlement)) for entitlement in entitlements])


def payroll_hash(payroll: Payroll) -> Digest:
    """Return a payroll's hash, by which the next payroll refers to it."""
    return Digest(blake3(pack(payroll)).digest())


def read_payroll(data: bytes) -> Payroll:
    """Decode a payroll. Raises MalformedError for anything that is not in canonical form."""
    made = unpack(Payroll, data)
    if len(made.holdings) % _HOLDING.size:
        raise MalformedError("the payroll ends in the middle of an account's entry")
    rows = made.rows()
    if any(row.account >= other.account for row, other in pairwise(rows)):
        raise MalformedError("the payroll's accounts are not sorted")
    if (
        any(not row.lucid and not row.due for row in rows)
        or b"".join([_HOLDING.pack(row.account, row.lucid.to_bytes(16, "big"), row.due, row.is_worker) for row in rows])
        != made.holdings
    ):
        raise MalformedError("an account's entry in the payroll is empty or not in canonical form")
    _check_fee_shares(made, {row.account for row in rows})
    if made.root != root_of(made.entitlements()):
        raise MalformedError("the payroll's Merkle root does not match the payments that it lists")
    return made


def _check_fee_shares(payroll: Payroll, accounts: Collection[Address]) -> None:
    if len(payroll.fee_shares) % _FEE_SHARE.size or (payroll.fee_shares and not payroll.reference_fee):
        raise MalformedError("the payroll's fee shares are incomplete or lack a reference fee")
    entries = list(_FEE_SHARE.iter_unpack(payroll.fee_shares))
    if any(one[0] >= other[0] for one, other in pairwise(entries)) or any(
        account not in accounts or not 1 <= share <= 100 for account, share in entries
    ):
        raise MalformedError("the payroll's fee shares are not in canonical form")


def first_difference(ours: Payroll, theirs: Payroll) -> str | None:
    """Describe the first difference between two payrolls; None if they are equal."""
    for field, what in _COMPARED.items():
        own = getattr(ours, field)
        other = getattr(theirs, field)
        if own != other:
            return f"{what} is {_format_field(field, own)} on this node, but {_format_field(field, other)} in the file"
    own_rows, other_rows = ({row.account: row for row in payroll.rows()} for payroll in (ours, theirs))
    for account in sorted({*own_rows, *other_rows}):
        one, another = (rows.get(account, PayrollRow(account, 0, 0, False)) for rows in (own_rows, other_rows))
        for field, what in (("lucid", "has LUCID"), ("due", "is due"), ("is_worker", "is a worker")):
            own = getattr(one, field)
            other = getattr(another, field)
            if own != other:
                return (
                    f"0x{account.hex()} {what}: {_format_field(field, own)} on this node, "
                    f"but {_format_field(field, other)} in the file"
                )
    own_shares, other_shares = ours.fee_rule().fee_shares, theirs.fee_rule().fee_shares
    for account in sorted({*own_shares, *other_shares}):
        own, other = own_shares.get(account, "the default"), other_shares.get(account, "the default")
        if own != other:
            return f"the fee share of 0x{account.hex()} is {own} on this node, but {other} in the file"
    return None


_COMPARED: Final = {
    "network": "the network",
    "month": "the payout period",
    "begins": "the start of the period",
    "ends": "the end of the period",
    "block": "the number of the last block",
    "payload": "the hash of the last block",
    "version": "the payroll version",
    "reference_fee": "the reference fee",
    "income": "the income",
    "before": "the hash of the previous payroll",
    "stimulus": "the reserve vault's contribution",
    "distributable": "the distributed amount",
    "vault": "the reserve vault's balance",
    "goal": "the number of the next goal",
    "dust": "the rounding remainder",
}
_MONEY: Final = ("income", "stimulus", "distributable", "vault", "dust", "due", "reference_fee")


def _format_field(field: str, value: object) -> str:
    match value:
        case bytes():
            return value.hex()
        case bool():
            return "yes" if value else "no"
        case int() if field in _MONEY:
            return f"{format_amount(value, fixed=True)} USDT"
        case int() if field == "lucid":
            return format_coins(value, 6)
        case _:
            return str(value)
