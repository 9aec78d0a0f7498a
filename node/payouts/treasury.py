"""Who opens the treasury on TRON: the three whom the nodes vote for, once two of those before them have signed it over.

SignerRegistry of our chain ──→ change of the treasury's permissions ── two signatures ──→ TRON
"""

from collections.abc import Collection
from typing import Final, NamedTuple

from consensus.encoding import MalformedError
from consensus.ids import Address
from node.exits import UnavailableError
from node.payouts.batch import NEEDED
from node.tron.addresses import written
from node.tron.transactions import (
    EXPIRES_MS_MAX,
    ContractCall,
    SignedTransaction,
    TronPermission,
    UpdatePermissions,
    draft,
    operations_of,
    read,
    signer_of,
)
from node.tron.worker_client import Tron

_TIME_LEFT_MS: Final = EXPIRES_MS_MAX - 3_600_000
"""For two people to sign in; an hour less than TRON takes, as its clock is not ours."""
_BYTES_SUN: Final = 1_000_000
"""What the bytes of such a transaction cost at the most."""


class TreasuryChange(NamedTuple):
    """Who opens the treasury, and who should."""

    present: tuple[Address, ...]
    voted: tuple[Address, ...]
    raw: bytes | None
    """What two of the present ones have to sign; None where nothing has to change."""


def ruled_by(treasury: Address, signers: Collection[Address]) -> UpdatePermissions:
    """The permissions of a treasury: two of its signers pay, and two of them change who they are."""
    keys = tuple((one, 1) for one in signers)
    paying = TronPermission("payouts", NEEDED, keys, operations_of(ContractCall))
    return UpdatePermissions(treasury, TronPermission("owner", NEEDED, keys), (paying,))


async def succession(treasury: Address, tron: Tron, voted: Collection[Address]) -> TreasuryChange:
    """What it takes for the treasury to follow the vote; raises Unavailable."""
    account, signers = await tron.account(treasury), tuple(voted)
    wanted = ruled_by(treasury, signers)
    owner = account.owner_permission
    present = tuple(key for key, _ in owner.keys) if owner is not None else (treasury,)
    if owner is not None and [*map(_plain, (owner, *account.actives))] == [
        *map(_plain, (wanted.owner_permission, *wanted.actives))
    ]:
        return TreasuryChange(present, signers, None)
    prices = await tron.prices()
    takes = prices.permissions + prices.multisig + _BYTES_SUN
    if account.sun < takes:
        raise UnavailableError(
            f"TRON takes {takes / 10**6:.0f} TRX for new signers, and the treasury has {account.sun / 10**6:.2f}: send it the rest"
        )
    newest = await tron.newest()
    return TreasuryChange(present, signers, draft(wanted, newest.ref, newest.time, newest.time + _TIME_LEFT_MS))


async def lacks(tron: Tron, signed: SignedTransaction) -> tuple[Address, ...]:
    """Of whom more signatures are needed; none where there are enough. Raises Malformed, Unavailable."""
    said = read(signed.raw)
    owner = said.operation.owner
    account = await tron.account(owner)
    rules = [account.owner_permission or TronPermission("owner", 1, ((owner, 1),)), None, *account.actives]
    rule = rules[said.permission] if said.permission < len(rules) else None
    if rule is None:
        raise MalformedError(f"the account {written(owner)} has no permission {said.permission}")
    signers = {signer_of(signed.raw, one) for one in signed.signatures}
    if sum(weight for key, weight in rule.keys if key in signers) >= rule.threshold:
        return ()
    return tuple(key for key, _ in rule.keys if key not in signers)


def _plain(one: TronPermission) -> tuple[int, frozenset[tuple[Address, int]], bytes]:
    """What a permission says, whatever it is called and in whichever order."""
    return one.threshold, frozenset(one.keys), one.operations
