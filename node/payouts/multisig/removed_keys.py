"""The keys that were taken off the treasury outside a vote, as TRON shows them. Pure.

TRON keeps no history of an account's permissions, but it keeps their names. Each change that Lucid writes therefore
notes the removed keys there, and repeats the earlier notes:

    owner permission    #1f2e TLsW7:270105        a checksum of the keys, then an address's start and its date
    active permission   payouts                   or further notes

Every node reads the same notes, even one that was off or has been restored, and a single stolen key cannot alter them.
If the checksum does not fit, another wallet has made the change. The notes may then lack a key, so the signers are
compared with all that were ever elected.

Invariant: a doubt counts as a removal. That costs a confirmation, while the opposite can cost the treasury.
"""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from datetime import UTC, datetime
from hashlib import sha256
from typing import Final, NamedTuple

from consensus.ids import Address
from node.accounts.account_names import format_account
from node.payouts.multisig.view_calls import KeyRemoval
from node.tron.addresses import format_address
from node.tron.transactions import TronPermission, UpdatePermissions

_NOTE: Final = re.compile(r"\b(T\w{0,4}):(\d\d)(\d\d)(\d\d)\b", re.ASCII)
PREFIX_CHARACTERS: Final = 5
_NOTES_PER_NAME: Final = 2
"""A name has at most 32 characters. Releases up to 0.7.0 accept no further permission, so there are two names."""


class Elections(NamedTuple):
    """Every set of signers that the treasury should have had, starting with the network file's."""

    signers: Sequence[Collection[Address]]
    is_complete: bool = True
    """False if the node has deleted the block of an earlier vote."""


def date_of(ms: int) -> str:
    """Return the date in UTC, which is the same for all signers."""
    return f"{datetime.fromtimestamp(ms // 1000, UTC):%Y-%m-%d}"


def keys_of(permissions: Iterable[TronPermission]) -> set[Address]:
    """Return the keys that have any right under some permissions."""
    return {key for permission in permissions for key, _ in permission.keys}


def read_notes(permissions: Sequence[TronPermission]) -> list[KeyRemoval]:
    """Return the removals that the names of an account's permissions state."""
    return [
        note_removal(prefix, f"20{year}-{month}-{day}")
        for permission in permissions
        for prefix, year, month, day in _NOTE.findall(permission.name)
    ]


def note_removal(prefix: str, date: str) -> KeyRemoval:
    """Return the note that the key with this TRON address, or with this start of one, was removed on a date."""
    return {"key": prefix[:PREFIX_CHARACTERS], "date": date, "source": "note"}


def has_complete_notes(permissions: Sequence[TronPermission]) -> bool:
    """Return whether Lucid has written an account's permissions, of which the owner's is the first."""
    return bool(permissions) and _checksum(permissions) in permissions[0].name.split()


def infer_removals(present: Collection[Address], elections: Elections, latest_date: str) -> list[KeyRemoval]:
    """Return the elected keys that are missing, unless a vote explains the present ones."""
    if any({*present} == {*signers} for signers in elections.signers):
        return []
    missing = {key for signers in elections.signers for key in signers} - {*present}
    source = "votes" if elections.is_complete else "doubt"
    return [{"key": format_address(key), "date": latest_date, "source": source} for key in sorted(missing)]


def removed_among(keys: Iterable[Address], removals: Sequence[KeyRemoval]) -> dict[Address, KeyRemoval]:
    """Return those of some keys that were removed. The caller leaves out the present signers."""
    by_length = sorted(removals, key=lambda one: (len(one["key"]), one["date"]))  # the last match is the most exact
    matches = ((key, one) for key in keys for one in by_length if format_address(key).startswith(one["key"]))
    return dict(matches)


def with_notes(change: UpdatePermissions, removals: Sequence[KeyRemoval]) -> UpdatePermissions:
    """Write removals into the names of a change that has one active permission.

    Notes that do not fit are merged into one for the prefix T, which then covers every key.
    """
    (active,) = change.actives
    notes = sorted({(one["date"], one["key"][:PREFIX_CHARACTERS]) for one in removals})
    if (surplus := len(notes) - 2 * _NOTES_PER_NAME) > 0:
        oldest, notes = notes[: surplus + 1], notes[surplus + 1 :]
        notes.insert(0, (oldest[-1][0], "T"))
    words = [f"{prefix}:{date.replace('-', '')[2:]}" for date, prefix in notes]
    checksum = _checksum((change.owner_permission, active))
    first = [checksum, *words[:_NOTES_PER_NAME]] if words else [change.owner_permission.name, checksum]
    return change._replace(
        owner_permission=change.owner_permission._replace(name=" ".join(first)),
        actives=(active._replace(name=" ".join(words[_NOTES_PER_NAME:]) or active.name),),
    )


def _checksum(permissions: Sequence[TronPermission]) -> str:
    return f"#{sha256(b''.join(sorted(keys_of(permissions)))).hexdigest()[:4]}"


def confirmation_of(key: Address, removal: KeyRemoval) -> str:
    """Return the words with which a person confirms that a removed key is to come back."""
    return f"{format_address(key)}:{removal['date']}"


def describe_removals(removed: Mapping[Address, KeyRemoval], names: Mapping[Address, str]) -> str:
    """Say when some keys were removed."""
    return ", and ".join(_describe(format_account(key, names), removal) for key, removal in removed.items())


def _describe(who: str, removal: KeyRemoval) -> str:
    if removal["source"] == "doubt" or len(removal["key"]) < PREFIX_CHARACTERS:
        return f"{who} may have been taken off the treasury as stolen, outside a vote, on or before {removal['date']}"
    when = "on" if removal["source"] == "note" else "on or before"
    return f"{who} was taken off the treasury outside a vote {when} {removal['date']}, so that key may be stolen"


def propose_command(signers: Iterable[Address]) -> str:
    """Return the command that puts signers to the members' vote."""
    return f"lucid-node governance propose signers {' '.join(map(format_address, signers))}"
