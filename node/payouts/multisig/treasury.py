"""The treasury's account on TRON: its permissions, whose signatures count for its payments, and its TRX."""

from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from typing import Final

import trio

from consensus.ids import Address
from consensus.time_units import HOUR_MS
from node.exits import CheckFailedError, CommandError, UsageError
from node.network_spec.payout_config import Payouts
from node.payouts.batches.batch import NEEDED, SIGNING
from node.payouts.multisig.order_calls import TrxMove
from node.payouts.multisig.router_keys import PATIENCE_S
from node.payouts.multisig.signing_rule import SigningRule, permission_for
from node.payouts.recipients import check_on_tron
from node.text.amounts import format_amount
from node.tron import transactions
from node.tron.fees import fee_of
from node.tron.responses import TronAccount
from node.tron.worker_client import Tron

TIME_LEFT_MS: Final = transactions.EXPIRES_MS_MAX - HOUR_MS
"""The time for two signers to sign: an hour less than TRON's maximum, to allow for clock skew."""


def multisig_permissions(treasury: Address, signers: Collection[Address]) -> transactions.UpdatePermissions:
    """Return the treasury's permissions: any two signers can pay, and any two can change the signers."""
    keys = tuple((signer, 1) for signer in signers)
    paying = transactions.TronPermission("payouts", NEEDED, keys, transactions.operations_of(transactions.ContractCall))
    return transactions.UpdatePermissions(treasury, transactions.TronPermission("owner", NEEDED, keys), (paying,))


def controlling_keys(account: TronAccount, treasury: Address) -> tuple[Address, ...]:
    """Return the keys that can change the treasury's signers on TRON."""
    return tuple(key for key, _ in permission_for(account, treasury, 0, transactions.UpdatePermissions).keys)


async def payment_rule(tron: Tron, treasury: Address, elected: Collection[Address]) -> SigningRule:
    """Return whose signatures count for the treasury's batches and orders. Raises UnavailableError."""
    account = await tron.account(treasury)
    return SigningRule(permission_for(account, treasury, SIGNING, transactions.ContractCall), elected)


async def accepted_signers(
    tron: Tron, treasury: Address, elected: Callable[[], Awaitable[Collection[Address]]]
) -> Collection[Address]:
    """Return the signers of `payment_rule`, or the elected ones if TRON does not answer. Sending asks TRON again."""
    signers = await elected()
    with suppress(CommandError), trio.move_on_after(PATIENCE_S):
        return (await payment_rule(tron, treasury, signers)).signers
    return signers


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
        return transactions.draft(transfer, newest.ref, newest.time, newest.time + TIME_LEFT_MS)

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


def _plain(permission: transactions.TronPermission) -> tuple[int, frozenset[tuple[Address, int]], bytes]:
    """Return a permission in a form that ignores its name and the order of its keys."""
    return permission.threshold, frozenset(permission.keys), permission.operations
