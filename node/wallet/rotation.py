"""A new generation of the master key, or of the account's, put into a vault that is never without one that opens.

    lock the folder → read, open → add a generation → close, open again to be sure → replace the file (pipeline/durable)

Old generations stay: the sessions that were recorded under them keep their keys, and what an account opened on the chain it
still closes. Whoever copied the keys before a rotation can open nothing that is recorded after it, and sign nothing for it.
"""

import fcntl
import os
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Final

from node.exits import UnavailableError, UsageError
from node.wallet.vault import Secrets, close, open_vault
from pipeline import durable

GENERATIONS_MAX: Final = 1000
"""What the form of a vault has room for."""


def rotate(file: Path, phrase: bytes | None, *, account: bool = False) -> Secrets:
    """The secrets with a new newest master key, durable in the vault when this returns; a kill leaves the old or the new.

    With `account` it is the account that gets a new key, and the master keys stay.

    Raises Unavailable for a wrong passphrase or a disk that does not take it, Usage for a vault that is damaged or full.
    Costs three times what opening it does.
    """
    return _rewrite(file, phrase, _with_new_account if account else _with_new_master)


def update(file: Path, phrase: bytes | None, exported: Secrets) -> Secrets:
    """Add the keys of an export of the same home to its vault. No key is removed. Raises as `rotate` does."""
    return _rewrite(file, phrase, lambda held: _merged(held, exported))


def _with_new_account(old: Secrets) -> Secrets:
    if len(old.former) >= GENERATIONS_MAX:
        raise UsageError(f"the vault has had {GENERATIONS_MAX} accounts and takes no more")
    return replace(old, account_key=os.urandom(32), former=(*old.former, old.account_key))


def _with_new_master(old: Secrets) -> Secrets:
    if len(old.masters) >= GENERATIONS_MAX:
        raise UsageError(f"the vault has {GENERATIONS_MAX} master keys and takes no more")
    return replace(old, masters=(*old.masters, os.urandom(32)))


def _merged(held: Secrets, exported: Secrets) -> Secrets:
    if exported.identity_seed != held.identity_seed:
        raise UsageError("this export has the keys of another node: import it into a new home with --home")
    if any(ours != theirs for ours, theirs in zip(held.masters, exported.masters, strict=False)):
        raise UsageError(
            "this export and this home were rotated separately, so each has a master key that the other cannot take: "
            "keep both, and import the export into a new home with --home to restore its sessions"
        )
    account = exported.account_key if held.account_key in exported.former else held.account_key
    accounts = dict.fromkeys((*held.former, held.account_key, *exported.former, exported.account_key))
    former = tuple(key for key in accounts if key != account)
    return replace(held, account_key=account, former=former, masters=max(held.masters, exported.masters, key=len))


def _rewrite(file: Path, phrase: bytes | None, change: Callable[[Secrets], Secrets]) -> Secrets:
    folder = os.open(file.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        fcntl.flock(folder, fcntl.LOCK_EX)  # of two rotations side by side one would be lost, with what it had sealed
        new = change(open_vault(file.read_bytes(), phrase))
        data = close(new, phrase)
        assert open_vault(data, phrase) == new
        durable.replace(file, data)
    except OSError as error:
        raise UnavailableError(f"{file} cannot be rewritten ({error.strerror}): it is as it was") from error
    finally:
        os.close(folder)
    return new
