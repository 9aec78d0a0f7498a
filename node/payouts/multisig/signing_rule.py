"""Whose signatures count for a transaction. Batches, orders and wallet files are all judged here.

A signature counts if TRON accepts it. For the treasury, the members must also have elected its signer. The exception is
the change of signers itself: the outgoing ones sign it, and it must name the elected ones.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from consensus.ids import Address
from node.accounts.account_names import format_account
from node.payouts.batches.batch import NEEDED, Approval
from node.tron.responses import TronAccount
from node.tron.transactions import (
    Operation,
    SignedTransaction,
    TronPermission,
    UpdatePermissions,
    operations_of,
    signer_of,
)

_FIRST_ACTIVE: Final = 2
"""The ID of an account's first active permission. The owner permission is 0, and a block producer's is 1."""
_SEE: Final = "`lucid-node wallet signers` says whether the vote or the treasury has to change"


@dataclass(frozen=True, slots=True)
class SigningRule:
    """The accounts that may sign a transaction. A part that is None is unknown or does not apply, and excludes none."""

    permission: TronPermission | None = None
    """The keys that TRON accepts."""
    elected: Collection[Address] | None = None
    distrusted: Collection[Address] = ()
    """The keys that an emergency change removes. Their signatures count, but nobody is sent to ask for them."""

    @property
    def signers(self) -> tuple[Address, ...]:
        """The accounts whose signatures count; empty if nothing is known."""
        known = self.elected or () if self.permission is None else [key for key, _ in self.permission.keys]
        return tuple(filter(self.accepts, known))

    def accepts(self, account: Address) -> bool:
        """Return whether an account's signature counts."""
        return self.refusal(account, {}) is None

    def refusal(self, account: Address, names: Mapping[Address, str]) -> str | None:
        """Return why an account's signature does not count, or None if it does."""
        is_on_tron = self.permission is None or account in dict(self.permission.keys)
        is_elected = self.elected is None or account in self.elected
        if is_on_tron and is_elected:
            return None
        who = format_account(account, names)
        if self.elected is None:
            return f"TRON does not accept the signature of {who} for this transaction"
        if is_elected:
            return f"{who} was elected, but the treasury on TRON does not accept that key yet, or any more: {_SEE}"
        if is_on_tron and self.permission is not None:
            return f"{who} was voted out as a signer of the treasury, or is not elected yet"
        return f"{who} is not one of the three signers of the treasury"

    def counted(self, approvals: Iterable[Approval]) -> list[Approval]:
        """Return the approvals that count, one for each signer."""
        return [*{approval.signer: approval for approval in approvals if self.accepts(approval.signer)}.values()]

    def is_met(self, approvals: Iterable[Approval]) -> bool:
        """Return whether the approvals are enough. Without TRON's answer, as many are assumed as the treasury needs."""
        signers = [approval.signer for approval in self.counted(approvals)]
        if self.permission is None:
            return len(signers) >= NEEDED
        return sum(weight for key, weight in self.permission.keys if key in signers) >= self.permission.threshold

    def select(self, approvals: Iterable[Approval]) -> list[Approval] | None:
        """Return the approvals to send, or None if they are too few. Each further one would only cost bandwidth."""
        counted = self.counted(approvals)
        return next((counted[:count] for count in range(1, len(counted) + 1) if self.is_met(counted[:count])), None)

    def missing(self, approvals: Iterable[Approval]) -> list[Address]:
        """Return the accounts that can still add a signature that counts."""
        signed = {approval.signer for approval in approvals}
        unsigned = [signer for signer in self.signers if signer not in signed]
        return [signer for signer in unsigned if signer not in self.distrusted] or unsigned

    def shortfall(self, approvals: Sequence[Approval], what: str, command: str, names: Mapping[Address, str]) -> str:
        """Explain that `what` has too few signatures, which of them do not count, and who can run `command`."""
        needed = NEEDED if self.permission is None else self.permission.threshold
        problem = f"this {what} has {len(self.counted(approvals))} of the {needed} signatures that it needs"
        refusals = [refusal for approval in approvals if (refusal := self.refusal(approval.signer, names))]
        missing = format_choice(self.missing(approvals), names)
        remedy = f"it needs more signatures, from {missing}, with `{command}`" if missing else _SEE
        return "; ".join((problem, *refusals, *([] if remedy in "".join(refusals) else [remedy])))


def permission_for(account: TronAccount, owner: Address, number: int, kind: type[Operation]) -> TronPermission:
    """Return the keys that TRON accepts for a transaction that names a permission. There are none if it is unfit."""
    if number == 0:
        return account.owner_permission or TronPermission("owner", 1, ((owner, 1),))
    permission = dict(enumerate(account.actives, _FIRST_ACTIVE)).get(number)
    wanted = int.from_bytes(operations_of(kind), "little")
    if permission is None or not int.from_bytes(permission.operations, "little") & wanted:
        return TronPermission("", NEEDED, ())
    return permission


def changed_keys(operation: Operation, present: TronPermission | None) -> tuple[list[Address], list[Address]]:
    """Return the keys that an operation removes from an account's owners, and those that it adds."""
    if present is None or not isinstance(operation, UpdatePermissions):
        return [], []
    old, new = dict(present.keys), dict(operation.owner_permission.keys)
    return [key for key in old if key not in new], [key for key in new if key not in old]


def is_elected_change(change: UpdatePermissions, elected: Collection[Address]) -> bool:
    """Return whether a change leaves every use of the treasury to two of the elected signers."""
    keys = {(signer, 1) for signer in elected}
    return all((one.threshold, set(one.keys)) == (NEEDED, keys) for one in (change.owner_permission, *change.actives))


def approvals_of(transactions: Sequence[SignedTransaction]) -> list[Approval]:
    """Return the signatures of the accounts that have signed all of some transactions. Raises MalformedError."""
    by_signer = [{signer_of(raw, signature): signature for signature in signatures} for raw, signatures in transactions]
    return [
        Approval(signer, tuple(signatures[signer] for signatures in by_signer))
        for signer in by_signer[0]
        if all(signer in signatures for signatures in by_signer)
    ]


def attach(raws: Sequence[bytes], approvals: Sequence[Approval]) -> list[SignedTransaction]:
    """Return the transactions with the signatures of the approvals."""
    return [SignedTransaction(raw, tuple(one.signatures[at] for one in approvals)) for at, raw in enumerate(raws)]


def format_choice(accounts: Iterable[Address], names: Mapping[Address, str]) -> str:
    """List accounts of which any one will do."""
    return " or ".join(format_account(account, names) for account in accounts)
