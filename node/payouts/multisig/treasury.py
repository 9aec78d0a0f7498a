"""The treasury's account on TRON: its signers, the change to the three that the nodes have voted for, and its TRX.

The vote is recorded in our chain's SignerRegistry. Two of the previous signers must sign the permission update.
"""

from collections.abc import Collection
from typing import Final, NamedTuple

from consensus.encoding import MalformedError
from consensus.ids import Address
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.network_spec.payout_config import Payouts
from node.payouts.batches.batch import NEEDED
from node.payouts.multisig.order_calls import TrxMove
from node.payouts.recipients import check_on_tron
from node.text.amounts import format_amount
from node.tron import transactions
from node.tron.addresses import format_address
from node.tron.fees import fee_of
from node.tron.responses import TronAccount
from node.tron.worker_client import Tron

_TIME_LEFT_MS: Final = transactions.EXPIRES_MS_MAX - 3_600_000
"""The time for two signers to sign: an hour less than TRON's maximum, to allow for clock skew."""
_BYTES_SUN: Final = 1_000_000
"""The maximum bandwidth cost of the permission update."""


class TreasuryChange(NamedTuple):
    """The treasury's current signers and the elected ones."""

    present: tuple[Address, ...]
    voted: tuple[Address, ...]
    raw: bytes | None
    """The transaction that two current signers must sign; None if no change is needed."""


def multisig_permissions(treasury: Address, signers: Collection[Address]) -> transactions.UpdatePermissions:
    """Return the treasury's permissions: any two signers can pay, and any two can change the signers."""
    keys = tuple((signer, 1) for signer in signers)
    paying = transactions.TronPermission("payouts", NEEDED, keys, transactions.operations_of(transactions.ContractCall))
    return transactions.UpdatePermissions(treasury, transactions.TronPermission("owner", NEEDED, keys), (paying,))


async def succession(treasury: Address, tron: Tron, voted: Collection[Address]) -> TreasuryChange:
    """Build the TRON transaction, if one is needed, that makes the elected accounts the treasury's signers.

    Raises UnavailableError.
    """
    account = await tron.account(treasury)
    signers = tuple(voted)
    wanted = multisig_permissions(treasury, signers)
    owner = account.owner_permission
    present = tuple(key for key, _ in owner.keys) if owner is not None else (treasury,)
    if has_permissions(account, wanted):
        return TreasuryChange(present, signers, None)
    prices = await tron.prices()
    takes = prices.permissions + prices.multisig + _BYTES_SUN
    if account.sun < takes:
        raise UnavailableError(
            f"TRON charges {format_amount(takes)} TRX to change the signers, "
            f"but the treasury has {format_amount(account.sun)}: send the rest to {format_address(treasury)}"
        )
    newest = await tron.newest()
    return TreasuryChange(
        present, signers, transactions.draft(wanted, newest.ref, newest.time, newest.time + _TIME_LEFT_MS)
    )


def has_permissions(account: TronAccount, wanted: transactions.UpdatePermissions) -> bool:
    """Return whether an update would leave an account's permissions as they are."""
    if account.owner_permission is None:
        return False
    present = (account.owner_permission, *account.actives)
    return [*map(_plain, present)] == [*map(_plain, (wanted.owner_permission, *wanted.actives))]


async def draft_trx_move(tron: Tron, payouts: Payouts, to: Address, amount: int | None) -> TrxMove:
    """Build a transfer of the treasury's TRX; without an amount, of all that its fee leaves. Raises CommandError.

    It names the owner permission, because the one for payouts allows only contract calls.
    """
    if amount is not None and amount <= 0:
        raise UsageError("the amount must be above 0")
    await check_on_tron(tron, payouts, to, is_usdt=False)
    account, prices, newest = await tron.fetch_context(payouts.treasury)

    def draft(sun: int) -> bytes:
        transfer = transactions.TrxTransfer(payouts.treasury, to, sun)
        return transactions.draft(transfer, newest.ref, newest.time, newest.time + _TIME_LEFT_MS)

    # The free bandwidth may be used up by the time that two signers have signed.
    activates = not (await tron.account(to)).exists
    fee = fee_of(draft(account.sun), account, prices, signatures=NEEDED, activates=activates).full
    most = max(0, account.sun - fee)
    if not 0 < (amount := amount or most) <= most:
        raise CheckFailedError(
            f"the treasury has {format_amount(account.sun)} TRX, and the transfer costs up to {format_amount(fee)}: "
            f"it can send at most {format_amount(most)} TRX"
        )
    return {"raw": draft(amount).hex(), "amount": amount, "remains": most - amount}


async def missing_signers(tron: Tron, signed: transactions.SignedTransaction) -> tuple[Address, ...]:
    """Return the addresses that have not signed a multisig transaction yet; empty if it has enough signatures.

    Raises MalformedError or UnavailableError.
    """
    transaction = transactions.read(signed.raw)
    owner = transaction.operation.owner
    account = await tron.account(owner)
    rules = [account.owner_permission or transactions.TronPermission("owner", 1, ((owner, 1),)), None, *account.actives]
    rule = rules[transaction.permission] if transaction.permission < len(rules) else None
    if rule is None:
        raise MalformedError(
            f"the account {format_address(owner)} has no permission {transaction.permission}, "
            "the set of keys that the transaction names for signing"
        )
    signers = {transactions.signer_of(signed.raw, signature) for signature in signed.signatures}
    if sum(weight for key, weight in rule.keys if key in signers) >= rule.threshold:
        return ()
    return tuple(key for key, _ in rule.keys if key not in signers)


def _plain(permission: transactions.TronPermission) -> tuple[int, frozenset[tuple[Address, int]], bytes]:
    """Return a permission in a form that ignores its name and the order of its keys."""
    return permission.threshold, frozenset(permission.keys), permission.operations


def check_is_signer(account: Address, signers: Collection[Address]) -> None:
    """Raise CheckFailedError unless an account is one of the treasury's signers."""
    if account not in signers:
        raise CheckFailedError(
            f"{format_address(account)} is not one of the three signers of the treasury: "
            f"{', '.join(map(format_address, signers))}"
        )
