"""Exporting, importing, testing and rotating a node's keys."""

import os
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from consensus.signing import KeyPair
from node.control.client import answers
from node.exits import CommandError, UnavailableError, explain_os_errors, reason
from node.files.input_files import read_input
from node.home.data_directory import Home
from node.network_spec.membership import network_of
from node.sessions.index.catalog_rows import needs_other_keys
from node.sessions.keys import key_restore_test
from node.sessions.keys.missing_keys import KEYS_MISSING, ROTATION_REFUSED, is_missing_keys
from node.sessions.read_home import open_for_reading
from node.sessions.records import SessionRecords, load, sessions
from node.sessions.storage.tiers import chunks_of
from node.store.reading import has_store
from node.wallet.eras import EraKeyFiles, write
from node.wallet.new_home import creating_home
from node.wallet.passphrases import vault_bytes
from node.wallet.rotation import rotate, update
from node.wallet.vault import EraSecrets, Secrets, open_vault, seal_vault
from pipeline.clock import wall_ms
from pipeline.proofs.manifest import Chunk

EXPORT_BYTES_MAX: Final = 1 << 20


@dataclass(frozen=True, slots=True)
class ImportedKeys:
    """The keys of a data directory that was created from an export."""

    secrets: Secrets
    has_voting_keys: bool


@dataclass(frozen=True, slots=True)
class MergedKeys:
    """The keys of a vault, and how many an export has added to it."""

    secrets: Secrets
    masters: int
    accounts: int


def era_keys(home: Home, identity: KeyPair) -> EraKeyFiles:
    """Return the node's consensus signing keys, generating them if necessary. Raises UnavailableError, UsageError."""
    return EraKeyFiles(home.eras, identity, network_of(home))


def export(home: Home, secrets: Secrets, phrase: bytes) -> tuple[bytes, str]:
    """Return the keys encrypted with their own passphrase, and a warning if the export is incomplete (else empty)."""
    try:
        eras = era_keys(home, secrets.identity).secrets
        export_warning = ""
    except CommandError as error:  # the recording keys are still worth exporting
        eras = None
        export_warning = f"the export cannot restore this node's consensus voting keys: {error}"
    return seal_vault(replace(secrets, eras=eras), phrase), export_warning


def read_export(file: str | Path) -> bytes:
    """Return the encrypted content of a key export. Raises CommandError."""
    return read_input(file, EXPORT_BYTES_MAX, "key export")


def import_export(home: Home, exported: Secrets, passphrase: bytes) -> ImportedKeys:
    """Create a data directory with exported keys. Raises CommandError."""
    secrets = replace(exported, eras=None)
    # A data directory that lost only its vault still has its voting keys, which an export may not contain.
    voting = exported.eras or (era_keys(home, secrets.identity).secrets if home.eras.exists() else None)
    with creating_home(home, secrets, passphrase, {}):
        try:
            eras = voting or EraSecrets(0, os.urandom(32), (), has_signed=True)
            write(home.eras, secrets.identity, replace(eras, has_signed=True))
        except OSError as error:
            raise UnavailableError(f"{home.eras} cannot be written: {reason(error)}") from error
    return ImportedKeys(secrets, voting is not None)


def merge_export(home: Home, exported: Secrets, passphrase: bytes | None) -> MergedKeys:
    """Add the keys of a newer export to the vault of a stopped node. Raises CommandError."""
    before = open_vault(vault_bytes(home), passphrase)
    after = update(home.vault, passphrase, exported)
    return MergedKeys(after, len(after.masters) - len(before.masters), len(after.former) - len(before.former))


def rotate_stopped_node(
    home: Home, ask_passphrase: Callable[[], bytes | None], *, account: bool = False, force: bool = False
) -> Secrets:
    """Add a master key, or with `account` a new account. A running node has the call `rotate_keys` instead."""
    home.check()
    if answers(home.path):
        raise UnavailableError(
            f"the node in {home.path} is running with the current keys: run `lucid-node quit`, then rotate"
        )
    if not account and not force and is_missing_keys(home.records):
        raise UnavailableError(ROTATION_REFUSED)
    return rotate(home.vault, ask_passphrase(), account=account)


def check_stored_sessions(home: Home, name: str, exported: Secrets, held: Secrets) -> key_restore_test.Drill:
    """Run `check_export` on all sessions in the data directory, without a daemon."""
    if not has_store(home.store) and not home.redo.exists():
        return check_export(home, name, exported, held, ())
    with open_for_reading(home.records) as reader:
        kept = (records for session in sessions(reader) if (records := load(reader, session)) is not None)
        return check_export(home, name, exported, held, kept, is_key_missing=needs_other_keys(reader))


def check_export(
    home: Home,
    name: str,
    exported: Secrets,
    held: Secrets,
    kept: Iterable[SessionRecords],
    *,
    is_key_missing: bool = False,
) -> key_restore_test.Drill:
    """Test exported keys against the local sessions, and store the result for `doctor`. Raises UnavailableError."""
    files = chunks_of(home)

    def read(chunk: Chunk) -> bytes | None:
        try:
            return files.read(chunk.file)
        except KeyError:
            return None
        except OSError as error:
            raise UnavailableError(
                f"{files.path(chunk.file)} cannot be read ({error.strerror}): the disk is failing"
            ) from error

    now = wall_ms()
    drill = key_restore_test.check_exported_keys(
        now, name, exported, held, kept, read, lambda chunk: files.has(chunk.file)
    )
    if home.eras.exists() and not era_keys(home, held.identity).is_restorable_from(exported.eras):
        drill = key_restore_test.add_voting_key_fault(drill)
    if is_key_missing:
        drill = replace(drill, faults=(KEYS_MISSING, *drill.faults)[: key_restore_test.FAULTS_MAX])
    with explain_os_errors(f"{home.drill} cannot be written"):
        key_restore_test.save_key_test(home.drill, drill)
    return drill
