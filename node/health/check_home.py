"""What is wrong with a home: its folder, settings, keys and records."""

import re
import time
from collections.abc import Iterator
from itertools import islice
from typing import Final

from consensus.ids import Millis
from consensus.records import unpack
from node import mounts
from node.alerts.findings import Finding
from node.appliance import recovery
from node.backup.last_run import account_of, incomplete, late
from node.config import Home
from node.console import counted, size
from node.exits import CommandError, reason
from node.sessions.deletions.queries import DUE, noted
from node.sessions.key_restore_test import last, mend
from node.sessions.missing_keys import KEYS_MISSING, lacks_keys
from node.sessions.read_home import reading
from node.sessions.records import newest
from node.store.compaction import is_worth_it
from node.store.integrity import MEND, is_behind
from node.store.reading import StoreDamagedError, has_store, read_only
from node.wallet.tpm import unseal
from node.wallet.vault import needs_passphrase
from pipeline.proofs.manifest import Signed, open_opening

YOUNGEST: Final = 10
"""Sessions whose keys are looked at: later ones have later keys, but for a clock that was wrong."""


def folder(home: Home) -> Iterator[Finding]:
    """Whether its disk is there, and its settings are right."""
    if (place := mounts.unmounted(home.path)) is not None:
        is_home = home.version.exists()  # an old line of /etc/fstab, or one that was made there by mistake
        yield Finding("home.unmounted", mounts.mend(home.path, place), stops=not is_home)
        if not is_home:
            return
    try:
        home.check()
        home.config()
    except CommandError as error:
        yield Finding("home.invalid", str(error), stops=True)
    if re.search(r'[\s,"]', str(home.path)):
        yield Finding(
            "home.name", f"tor cannot be told of {home.path}, with a space, comma or quote: move the home", stops=True
        )


def vault(home: Home) -> Iterator[Finding]:
    """The keys, and whether a passphrase closes them."""
    try:
        closed = needs_passphrase(home.vault.read_bytes())
    except FileNotFoundError:
        advice = "`lucid-node init` makes one, and `lucid-node keys import FILE` restores yours"
        yield Finding("vault.missing", home.interrupted_restore() or f"there is no key vault: {advice}", stops=True)
    except OSError as error:
        yield Finding("vault.unreadable", f"{home.vault} cannot be read ({reason(error)}): check its owner", stops=True)
    except CommandError as error:
        yield Finding("vault.damaged", str(error), stops=True)
    else:
        if lacks_keys(home):
            yield Finding("vault.outdated", KEYS_MISSING)
        if not closed:
            mend = "run `lucid-node keys export --out FILE` with a passphrase, then `lucid-node keys import FILE --home NEW_HOME`"
            yield Finding("vault.plaintext", f"the keys lie in the clear, which is for tests only: {mend}")
        elif recovery.is_only_here(recovery.GENERATED):
            yield Finding(
                "vault.unsaved",
                f"the passphrase of the keys and the backups exists only on this machine: {recovery.remedy()}",
            )
        elif home.tpm.exists():
            try:
                unseal(home.tpm)
            except CommandError as error:
                yield Finding("vault.tpm", f"the vault does not open by itself: {error}")


def records(home: Home) -> Iterator[Finding]:
    """A store that is behind, files that it does not know, and what the owner's retention will delete."""
    try:
        with read_only(home.store) as reader:
            behind, (files, count), due = is_behind(reader.get, home.redo), noted(reader), reader.count(DUE)
            taken, free = reader.room()
    except FileNotFoundError:
        if home.redo.exists():
            yield Finding("store.missing", f"the records are gone from {home.store}: {MEND}", stops=True)
        return
    except (OSError, StoreDamagedError):
        return  # told where the restore drill is looked at
    if behind:
        yield Finding("store.behind", f"the records are older than this home: {MEND}")
    if is_worth_it(taken, free):
        mend = "start the node anew, with as much room on the disk as its rows take, and it gives them back"
        yield Finding("store.loose", f"{size(free)} of the {size(taken)} of the store are free room: {mend}")
    if files:
        mend = "`lucid-node recover` tells more, `lucid-node delete --unknown` frees the room"
        yield Finding(
            "store.unknown", f"{counted(files, 'sealed file')} ({size(count)}) in no record, and kept: {mend}"
        )
    if due:
        mend = "`lucid-node hold SESSION` keeps one, store.retention keeps all"
        yield Finding("retention.due", f"{counted(due, 'session')} will be deleted within a day, by age: {mend}")


def backed_up(home: Home) -> Iterator[Finding]:
    """Report a backup that is incomplete, or overdue at the configured destination."""
    try:
        config = home.config()
    except CommandError:
        return  # told where the settings are looked at
    account = account_of(home)
    if wanted := late(account, Millis(time.time_ns() // 1_000_000)) if config.backup_to else incomplete(account):
        yield Finding("backup.late", wanted)


def drilled(home: Home) -> Iterator[Finding]:
    """Whether an export of the keys was tried that still opens everything."""
    if not has_store(home.store):
        return
    try:
        with reading(home) as reader:
            youngest = islice(newest(reader), YOUNGEST)
            openings = [reader.get("sessions", (one.session,)) for one in youngest]
            used = [open_opening(unpack(Signed, one)).key_generation for one in openings if one is not None]
    except CommandError as error:
        yield Finding("store.damaged", str(error), stops=True)
        return
    wanted = mend(last(home.drill), used, Millis(time.time_ns() // 1_000_000))
    if wanted is not None:
        yield Finding("drill.due", wanted)
