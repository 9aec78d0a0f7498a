"""The check of the key vault for `doctor` and `scrub`. It never prompts."""

from collections.abc import Iterator
from contextlib import suppress
from typing import Final, NamedTuple

from consensus.encoding import MalformedError
from node.alerts.findings import Finding
from node.exits import CommandError
from node.health import check_home
from node.home.data_directory import Home
from node.network_spec.membership import network_of
from node.sessions.export.proof_bundle import record_faults
from node.sessions.keys.key_restore_test import derives_keys_of
from node.sessions.local import LocalSessions
from node.sessions.read_home import open_for_reading, records_of
from node.sessions.records import sessions_in
from node.store.reading import Reader, has_store
from node.wallet.eras import VOTING_KEYS, EraKeyFiles
from node.wallet.passphrases import VAULT_FROM_BACKUP, keys_without_prompt, public_node_id, vault_bytes
from node.wallet.vault import Secrets, WrongPassphraseError, needs_passphrase, open_vault

VAULT_REMEDY: Final = (
    f"To replace a damaged vault, move it aside and run `lucid-node keys import FILE`, {VAULT_FROM_BACKUP}"
)


class VaultCheck(NamedTuple):
    """The outcome of the check. Exactly one field is set."""

    secrets: Secrets | None = None
    damage: str = ""
    obstacle: str = ""
    """Why only the form of the file was checked."""


def check_vault(home: Home, passphrase_file: str | None) -> VaultCheck:
    """Open the vault and check its keys. Blocks."""
    try:
        data = vault_bytes(home)
        if not needs_passphrase(data):
            return _check_unencrypted(home, open_vault(data, None))
    except CommandError as error:
        return VaultCheck(damage=str(error))
    try:
        secrets = keys_without_prompt(home, passphrase_file)
    except WrongPassphraseError:
        return VaultCheck(damage="the passphrase is wrong, or the file is damaged")
    except CommandError as error:
        return VaultCheck(obstacle=str(error))
    return VaultCheck(obstacle="give --passphrase-file FILE") if secrets is None else VaultCheck(secrets)


def vault_and_keys(passphrase_file: str | None, home: Home) -> Iterator[Finding]:
    """Yield the findings of `doctor` about the vault and the keys in it."""
    findings = [*check_home.vault(home)]
    yield from findings
    if any(finding.stops for finding in findings):
        return
    checked = check_vault(home, passphrase_file)
    if checked.damage:
        yield Finding("vault.damaged", f"{home.vault}: {checked.damage}. {VAULT_REMEDY}", stops=True)
    elif checked.secrets is not None and (home.path / VOTING_KEYS.pattern).exists():
        try:
            EraKeyFiles(home.eras, checked.secrets.identity, network_of(home))  # only decrypting shows changed bytes
        except CommandError as error:
            yield Finding("file.damaged", str(error), stops=True)


def _check_unencrypted(home: Home, secrets: Secrets) -> VaultCheck:
    """An unencrypted vault has no checksum, so compare its keys with the data that they produced."""
    if public_node_id(home) != secrets.identity.public:
        return VaultCheck(damage=f"its identity key does not match {home.node_id}")
    if has_store(home.store):
        with suppress(CommandError), open_for_reading(home.records) as reader:  # the store has its own check
            if _has_wrong_master(home, reader, secrets):
                return VaultCheck(damage="a master key does not decrypt its sessions")
    return VaultCheck(secrets)


def _has_wrong_master(home: Home, reader: Reader, secrets: Secrets) -> bool:
    unchecked = set(range(len(secrets.masters)))
    for session in sorted(sessions_in(reader, "manifests")):
        if not unchecked:
            break
        with suppress(MalformedError, CommandError):
            records = records_of(reader, session)
            if not records.chunks or records.received or records.opening.key_generation not in unchecked:
                continue
            if derives_keys_of(secrets, records):
                unchecked.remove(records.opening.key_generation)
                continue
            _level, faults = record_faults(LocalSessions.of(home), records, None, None)
            if not faults:  # else the damage is in the records
                return True
    return False
