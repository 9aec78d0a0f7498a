"""Rotation of the master key, the account key or the passphrase. A valid vault file exists at every moment.

    lock the directory → decrypt → add a generation → encrypt → verify → replace the file (pipeline/durable)

Old generations are kept, so that earlier sessions keep their keys and a former account can still close the sessions
that it opened on the chain. A copy of the keys from before a rotation cannot decrypt or sign for anything that is
recorded after it.
"""

import os
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from node.exits import UnavailableError, UsageError
from node.files.file_lock import file_lock
from node.wallet.vault import Secrets, open_vault, seal_vault
from pipeline import durable

GENERATIONS_MAX: Final = 1000
"""The most master keys, and the most former accounts, that the vault format can hold."""


def rotate(file: Path, phrase: bytes | None, *, account: bool = False) -> Secrets:
    """Add a new master key to the vault durably, and return the secrets. A crash leaves the old or the new vault.

    With `account`, the account key is rotated instead. This takes three times as long as unlocking the vault. Raises
    UnavailableError for a wrong passphrase or a failed write, and UsageError for a damaged or full vault.
    """
    return _rewrite(file, phrase, phrase, _with_new_account if account else _with_new_master)


def update(file: Path, phrase: bytes | None, exported: Secrets) -> Secrets:
    """Add the keys of an export of the same node to its vault. No key is removed. Raises the errors of `rotate`."""
    return _rewrite(file, phrase, phrase, lambda held: merge_secrets(held, exported))


def adopt_masters(file: Path, phrase: bytes | None, offered: Sequence[bytes]) -> Secrets:
    """Add the master keys of another device of the owner, so that both have the same newest one.

    Keys are only appended, because this node's sessions name theirs by number. Raises the errors of `rotate`.
    """

    def adopt(held: Secrets) -> Secrets:
        if offered[0] != held.masters[0]:
            raise UsageError("the offer is from a device that this one was never paired with; nothing was changed")
        if offered[-1] in held.masters[:-1]:
            raise UsageError(
                "this device has newer keys than the offer: run `lucid-node pair offer --out FILE` here instead, "
                "and accept that on the other device"
            )
        added = [] if offered[-1] == held.masters[-1] else [key for key in offered if key not in held.masters]
        if len(held.masters) + len(added) > GENERATIONS_MAX:
            raise UsageError(f"the vault has reached its limit of {GENERATIONS_MAX} master keys")
        return replace(held, masters=(*held.masters, *added))

    return _rewrite(file, phrase, phrase, adopt)


def change_passphrase(file: Path, phrase: bytes | None, new_phrase: bytes) -> Secrets:
    """Encrypt the vault with a new passphrase. The keys stay the same. Raises the errors of `rotate`."""
    return _rewrite(file, phrase, new_phrase, lambda held: held)


def _with_new_account(old: Secrets) -> Secrets:
    if len(old.former) >= GENERATIONS_MAX:
        raise UsageError(f"the vault has reached its limit of {GENERATIONS_MAX} accounts")
    return replace(old, account_key=os.urandom(32), former=(*old.former, old.account_key))


def _with_new_master(old: Secrets) -> Secrets:
    if len(old.masters) >= GENERATIONS_MAX:
        raise UsageError(f"the vault has reached its limit of {GENERATIONS_MAX} master keys")
    return replace(old, masters=(*old.masters, os.urandom(32)))


def merge_secrets(held: Secrets, exported: Secrets) -> Secrets:
    """Return all keys of two vaults of one node. Raises UsageError if they conflict."""
    if exported.identity_seed != held.identity_seed:
        raise UsageError("this export has the keys of another node: import it into a new data directory with --home")
    if any(ours != theirs for ours, theirs in zip(held.masters, exported.masters, strict=False)):
        raise UsageError(
            "this export and this node were rotated separately, so they have conflicting master keys: keep both, "
            "and import the export into a new data directory with --home to restore its sessions"
        )
    account = exported.account_key if held.account_key in exported.former else held.account_key
    accounts = dict.fromkeys((*held.former, held.account_key, *exported.former, exported.account_key))
    former = tuple(key for key in accounts if key != account)
    return replace(held, account_key=account, former=former, masters=max(held.masters, exported.masters, key=len))


def _rewrite(
    file: Path, phrase: bytes | None, new_phrase: bytes | None, change: Callable[[Secrets], Secrets]
) -> Secrets:
    try:
        with file_lock(file.parent):  # a concurrent rotation could lose a key, and everything sealed with it
            new = change(open_vault(file.read_bytes(), phrase))
            data = seal_vault(new, new_phrase)
            assert open_vault(data, new_phrase) == new
            durable.replace(file, data)
    except OSError as error:
        raise UnavailableError(f"{file} cannot be rewritten ({error.strerror}): it is unchanged") from error
    return new
