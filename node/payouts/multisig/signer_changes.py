"""Changes of the treasury's signers: which side is newer, the vote or TRON, and the transactions that follow from it.

After a vote, TRON lags behind until two signers carry it out. After an emergency, the vote lags behind, and carrying it
out would restore a stolen key. Everything that advises on a change, or checks one, asks `read_standing`.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass

from consensus.ids import Address
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.payouts.batches.batch import NEEDED
from node.payouts.multisig import removed_keys
from node.payouts.multisig.removed_keys import PREFIX_CHARACTERS, Elections, date_of, keys_of, removed_among
from node.payouts.multisig.setup import check_key
from node.payouts.multisig.treasury import TIME_LEFT_MS, controlling_keys, has_permissions, multisig_permissions
from node.payouts.multisig.view_calls import KeyRemoval
from node.text.amounts import format_amount
from node.tron.addresses import format_address
from node.tron.fees import permissions_fee
from node.tron.responses import TronAccount
from node.tron.transactions import UpdatePermissions, draft
from node.tron.worker_client import Tron

ElectionReader = Callable[[], Awaitable[Elections]]


@dataclass(frozen=True, slots=True)
class SignerStanding:
    """The treasury's account, the elected signers, and the keys that were removed outside a vote."""

    treasury: Address
    account: TronAccount
    elected: Sequence[Address]
    removals: Sequence[KeyRemoval]

    @property
    def present(self) -> tuple[Address, ...]:
        """The keys that control the treasury."""
        return controlling_keys(self.account, self.treasury)

    @property
    def follows_vote(self) -> bool:
        """Whether nothing has to change."""
        return has_permissions(self.account, multisig_permissions(self.treasury, self.elected))

    def returning(self, keys: Collection[Address]) -> dict[Address, KeyRemoval]:
        """Return the removed keys that a change to these keys would bring back."""
        return removed_among([key for key in keys if key not in self.present], self.removals)

    def restoring_problem(
        self, change: UpdatePermissions, confirmed: Collection[str], names: Mapping[Address, str]
    ) -> str | None:
        """Return why a change must not be made, if it brings back a removed key that nobody has confirmed."""
        returning = self.returning(sorted(keys_of((change.owner_permission, *change.actives))))
        words = {key: removed_keys.confirmation_of(key, removal) for key, removal in returning.items()}
        if not (unconfirmed := {key: returning[key] for key in returning if words[key] not in confirmed}):
            return None
        options = " ".join(f"--restore {word}" for word in words.values())
        return (
            f"{removed_keys.describe_removals(unconfirmed, names)}, and this change would put it back. "
            f"`lucid-node wallet signers` says what to do instead. Only if that key is safe, add {options}"
        )

    def loses_notes(self, change: UpdatePermissions, *, is_emergency: bool) -> bool:
        """Return whether TRON would no longer show some key's removal after a change."""
        permissions = (change.owner_permission, *change.actives)
        has_to_note = is_emergency or any(removal["source"] == "note" for removal in self.removals)
        return has_to_note and not removed_keys.has_complete_notes(permissions)


async def read_standing(
    tron: Tron, treasury: Address, elected: Collection[Address], elections: ElectionReader
) -> SignerStanding:
    """Compare the treasury on TRON with the votes. Raises CommandError."""
    account = await tron.account(treasury)
    permissions = [] if account.owner_permission is None else [account.owner_permission, *account.actives]
    present, removals = controlling_keys(account, treasury), removed_keys.read_notes(permissions)
    if not removed_keys.has_complete_notes(permissions) and {*present} not in ({*elected}, {treasury}):
        removals += removed_keys.infer_removals(present, await elections(), date_of(account.last_used))
    return SignerStanding(treasury, account, tuple(elected), removals)


async def draft_succession(
    tron: Tron, standing: SignerStanding, confirmed: Collection[str], names: Mapping[Address, str]
) -> bytes:
    """Build the change to the elected signers. Raises CommandError."""
    return await _draft(tron, standing, standing.elected, (), confirmed, names)


async def draft_replacement(
    tron: Tron,
    standing: SignerStanding,
    keys: tuple[Address, Address],
    confirmed: Collection[str],
    names: Mapping[Address, str],
) -> bytes:
    """Build the change that replaces the first of `keys` by the second without a vote. Raises CommandError."""
    stolen, successor = keys
    if removed := standing.returning([stolen]):
        raise CheckFailedError(f"nothing is left to replace: {removed_keys.describe_removals(removed, names)}")
    if stolen not in standing.present:
        raise UsageError(
            f"{format_address(stolen)} is not a signer on TRON: give the stolen key first, which is one of "
            f"{', '.join(map(format_address, standing.present))}"
        )
    if successor in standing.present:
        raise UsageError(f"{format_address(successor)} is a signer already: give a new key as the second address")
    await check_key(tron, successor, standing.treasury, standing.treasury)
    signers = [successor if key == stolen else key for key in standing.present]
    return await _draft(tron, standing, signers, [stolen], confirmed, names)


async def _draft(
    tron: Tron,
    standing: SignerStanding,
    signers: Sequence[Address],
    stolen: Sequence[Address],
    confirmed: Collection[str],
    names: Mapping[Address, str],
) -> bytes:
    change = multisig_permissions(standing.treasury, signers)
    if (problem := standing.restoring_problem(change, confirmed, names)) is not None:
        raise CheckFailedError(problem)
    newest, prices = await tron.newest(), await tron.prices()
    notes = [
        *_notes_to_keep(standing, signers),
        *(removed_keys.note_removal(format_address(key), date_of(newest.time)) for key in stolen),
    ]
    raw = draft(removed_keys.with_notes(change, notes), newest.ref, newest.time, newest.time + TIME_LEFT_MS)
    if standing.account.sun < (takes := permissions_fee(raw, standing.account, prices, NEEDED)):
        raise UnavailableError(
            f"TRON charges {format_amount(takes)} TRX to change the signers, but the treasury has "
            f"{format_amount(standing.account.sun)}: send the rest to {format_address(standing.treasury)}"
        )
    return raw


def _notes_to_keep(standing: SignerStanding, signers: Sequence[Address]) -> list[KeyRemoval]:
    """Return the notes on keys that stay away, and those on elected keys that another wallet has removed."""
    known = [one for one in standing.removals if one["source"] == "note"]
    known += standing.returning(standing.elected).values()
    restored = {format_address(key)[:PREFIX_CHARACTERS] for key in standing.returning(signers)}
    return [one for one in known if one["key"][:PREFIX_CHARACTERS] not in restored]
