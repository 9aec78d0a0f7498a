"""Creating and testing key exports, from the command line or, for the web UI, in the daemon."""

import time
from collections.abc import Iterable
from dataclasses import replace

from consensus.ids import Millis
from consensus.signing import KeyPair
from node.config import Home
from node.exits import CommandError, UnavailableError, reason
from node.network_spec.membership import network_of
from node.sessions.key_restore_test import FAULTS_MAX, Drill, add_voting_key_fault, check_exported_keys, save_key_test
from node.sessions.missing_keys import KEYS_MISSING
from node.sessions.records import SessionRecords
from node.sessions.tiers import chunks_of
from node.wallet.eras import EraKeyFiles
from node.wallet.vault import Secrets, seal_vault
from pipeline.proofs.manifest import Chunk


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


def check_export(
    home: Home,
    name: str,
    exported: Secrets,
    held: Secrets,
    kept: Iterable[SessionRecords],
    *,
    is_key_missing: bool = False,
) -> Drill:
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

    now = Millis(time.time_ns() // 1_000_000)
    found = check_exported_keys(now, name, exported, held, kept, read, lambda chunk: files.has(chunk.file))
    if home.eras.exists() and not era_keys(home, held.identity).is_restorable_from(exported.eras):
        found = add_voting_key_fault(found)
    if is_key_missing:
        found = replace(found, faults=(KEYS_MISSING, *found.faults)[:FAULTS_MAX])
    try:
        save_key_test(home.drill, found)
    except OSError as error:
        raise UnavailableError(f"{home.drill} cannot be written: {reason(error)}") from error
    return found
