"""Checks of the data directory: its disk, settings, keys, records and backups."""

from collections.abc import Generator, Iterator
from contextlib import suppress
from itertools import islice
from typing import Final

from consensus.encoding import MalformedError
from consensus.records import unpack
from consensus.time_units import DAY_MS
from node.admin_log.files import LogFiles
from node.alerts.findings import Finding
from node.appliance import recovery
from node.backup.checks.results import COVERAGE_DAYS
from node.backup.last_run import backup_command, describe_deleted_elsewhere, incomplete_warning, load_overdue_warning
from node.backup_destinations.outcomes import SCRUB, load_backup_status, load_failed_checks
from node.backup_destinations.registry import load_receipts
from node.control.client import answers, has_process
from node.exits import CommandError, reason
from node.files.failures import PART, TOR_VERSION, kind_of
from node.files.state_file import DamageScan, OnDamage
from node.health.history import HISTORY
from node.health.status import check_protection, count_overdue, describe_overdue, failed_work, newest_rows
from node.home import mounts
from node.home.data_directory import Home
from node.home.trial_restore import is_restored
from node.sessions.archive.status import delivery_findings
from node.sessions.deletions.queries import DELETIONS, due_sessions, orphan_totals
from node.sessions.id_prefix import name_sessions
from node.sessions.index.catalog_rows import DEVICES_SPLIT, LATE_HOLD
from node.sessions.keys.key_restore_test import key_test_advice, load_key_test
from node.sessions.keys.missing_keys import KEYS_MISSING, is_missing_keys
from node.sessions.protection import KnownBackups, are_keys_backed_up, without_second_copy
from node.sessions.read_home import describe_store_error, open_for_reading
from node.sessions.received.rows import RECEIVED
from node.sessions.records import HOLDS, newest, sessions_in
from node.sessions.storage.own_lease import describe_own_lease, has_open_lapse
from node.sessions.storage.replica_disk import DISK_FAILURE
from node.store import redofile
from node.store.compaction import should_compact
from node.store.integrity import RECOVER_HINT, REDO, is_behind, is_readable
from node.store.reading import StoreDamagedError, has_store, read_only
from node.store.repair_history import describe_failing_disk
from node.text.console import format_count, shell_word, size
from node.upkeep.problems import OVERDUE
from node.wallet.passphrases import VAULT_FROM_BACKUP, missing_vault_advice
from node.wallet.tpm import unseal
from node.wallet.vault import needs_passphrase
from pipeline.clock import wall_ms
from pipeline.proofs.manifest import Signed, open_opening

NAMED_FILES: Final = 10
RECENT_SESSIONS: Final = 10
"""The number of recent sessions for which the vault is checked to have the master key. Later sessions have later keys
unless the clock was wrong.
"""


def folder(home: Home) -> Iterator[Finding]:
    """Check that the data directory's disk is mounted and its settings are valid."""
    if (mount := mounts.missing_mount(home.path)) is not None:
        is_home = home.version.exists()  # a stale line in /etc/fstab, or a directory created on the empty mount point
        yield Finding("home.unmounted", mounts.unmounted_message(home.path, mount), stops=not is_home)
        if not is_home:
            return
    try:
        home.check()
        home.config()
    except CommandError as error:
        yield Finding("home.invalid", str(error), stops=True)


def check_state_files(home: Home, scan: DamageScan | None = None) -> Iterator[Finding]:
    """Name each damaged state file. For a kind with many damaged files, name the first ones and count the others."""
    from node.health.lost_files import find_missing_files
    from node.health.state_catalog import STATE_FILES  # imports a part of every feature

    for kind in (*STATE_FILES, HISTORY):
        messages = [str(error) for error in kind.find_damage(home.path, scan)]
        if others := len(messages[NAMED_FILES:]):
            files = format_count(others, "more file is", "more files are")
            messages[NAMED_FILES:] = [f"{files} damaged in {home.path / kind.pattern}: check the disk with `dmesg`"]
        yield from (_damage_finding(kind.on_damage, message) for message in messages)
    yield from (_damage_finding(on_damage, message) for on_damage, message in find_missing_files(home))


def _damage_finding(on_damage: OnDamage, message: str) -> Finding:
    if on_damage is OnDamage.REFUSE:
        return Finding("file.damaged", message, stops=True)
    return Finding("file.rebuildable" if on_damage is OnDamage.REBUILD else "file.unusable", message)


def check_files(home: Home, scan: DamageScan | None = None) -> Iterator[Finding]:
    """Check the state files, and compare them with each other."""
    from node.health.lost_files import find_losses

    yield from check_state_files(home, scan)
    yield from (Finding("file.lost", message) for message in find_losses(home))


def check_failures(home: Home) -> Iterator[Finding]:
    """Report the background work whose last attempt failed, and deliveries that have stalled."""
    for activity, message in failed_work(home).items():
        if activity == DISK_FAILURE:
            yield Finding("replicas.disk", message)
        elif kind_of(activity) == OVERDUE:
            yield Finding("upkeep.overdue", message, subject=activity)
        elif activity == TOR_VERSION:
            yield Finding("tor.unrecommended", message)
        elif activity == DEVICES_SPLIT:
            yield Finding("devices.split", message)
        elif activity == LATE_HOLD:
            yield Finding("hold.late", message, subject=message)
        elif kind_of(activity) == PART:
            yield Finding("part.failed", message, subject=activity)
        else:
            yield Finding("work.failed", message, subject=activity)
    yield from delivery_findings(home, wall_ms())


def vault_file(home: Home) -> Generator[Finding, None, bool | None]:
    """Check that the key vault exists and can be read. If so, return whether it has a passphrase."""
    try:
        return needs_passphrase(home.vault.read_bytes())
    except FileNotFoundError:
        message = home.interrupted_restore() or f"there is no key vault at {home.vault}: {missing_vault_advice(home)}"
        yield Finding("vault.missing", message, stops=True)
    except OSError as error:
        yield Finding("vault.unreadable", f"cannot read {home.vault} ({reason(error)}): check its owner", stops=True)
    except CommandError as error:
        aside = f"mv --backup=numbered {shell_word(home.vault)} {shell_word(f'{home.vault}.damaged')}"
        remedy = f"run `{aside}`, then `lucid-node keys import FILE` with your key export, {VAULT_FROM_BACKUP}"
        is_malformed = isinstance(error.__cause__, MalformedError)
        message = f"{home.vault} is damaged ({error.__cause__}): {remedy}" if is_malformed else f"{home.vault}: {error}"
        yield Finding("vault.damaged", message, stops=True)
    return None


def vault(home: Home) -> Iterator[Finding]:
    """Check that the key vault is readable, is current and is protected by a passphrase."""
    has_passphrase = yield from vault_file(home)
    if has_passphrase is None:
        return
    if is_missing_keys(home.records):
        yield Finding("vault.outdated", KEYS_MISSING)
    if not has_passphrase:
        remedy = "set a passphrase with `lucid-node keys change-passphrase`"
        yield Finding("vault.plaintext", f"the keys are stored unencrypted, and backups leave them out: {remedy}")
    elif recovery.is_only_here(recovery.GENERATED):
        yield Finding(
            "vault.unsaved",
            f"the passphrase of the keys and the backups exists only on this machine: {recovery.remedy()}",
        )
    elif home.tpm.exists():
        try:
            unseal(home.tpm)
        except CommandError as error:
            yield Finding("vault.tpm", f"the TPM cannot unlock the vault: {error}")


def records(home: Home) -> Iterator[Finding]:
    """Check for known damage, an outdated store, orphaned chunk files, and sessions that retention has to delete."""
    if damage := load_failed_checks(home.backups).get(SCRUB):
        yield Finding("sessions.damaged", damage)
    if advice := describe_failing_disk(home.path, wall_ms()):
        yield Finding("disk.failing", advice)
    overdue = 0
    try:
        with read_only(home.store) as reader:
            behind, (files, count), due = is_behind(reader.get, home.redo), orphan_totals(reader), due_sessions(reader)
            taken, free = reader.file_usage()
            with suppress(CommandError):  # reported by the check of the settings
                overdue = count_overdue(home, reader)
    except FileNotFoundError:
        if home.redo.exists():
            yield Finding("store.missing", f"the record store is missing from {home.store}: {RECOVER_HINT}", stops=True)
        return
    except (OSError, StoreDamagedError, MalformedError) as error:
        yield Finding("store.damaged", describe_store_error(home.store, error), stops=True)
        return
    if behind:
        yield Finding("store.behind", f"the record store is out of date: {RECOVER_HINT}")
    if should_compact(taken, free):
        remedy = "restart the node to compact it, which needs as much free disk space as the live records use"
        yield Finding("store.loose", f"{size(free)} of the store's {size(taken)} is unused: {remedy}")
    if files:
        remedy = "run `lucid-node recover` for details"
        yield Finding(
            "store.unknown", f"found {format_count(files, 'chunk file')} ({size(count)}) of no known session: {remedy}"
        )
    if overdue:
        yield Finding("retention.overdue", describe_overdue(overdue))
    if due:
        remedy = "keep a session with `lucid-node hold SESSION`, or change store.retention to keep all"
        sessions = f"{format_count(len(due), 'session')} ({name_sessions(due)})"
        yield Finding("retention.due", f"the retention policy will delete {sessions} within a day: {remedy}")


def records_and_redo_log(home: Home) -> Iterator[Finding]:
    """Check the `records`, the newest chunk files and the whole redo log. This is too slow for the health monitor."""
    yield from records(home)
    if has_store(home.store) and SCRUB not in load_failed_checks(home.backups) and _lacks_recent_chunks(home):
        yield Finding("sessions.damaged", "chunks of the newest sessions are not on this disk: run `lucid-node scrub`")
    position = None
    with suppress(OSError, StoreDamagedError), read_only(home.store) as reader:
        position = reader.get(REDO, ())
    if redofile.is_damaged(home.redo, position):
        remedy = "stop the node and run `lucid-node scrub`"
        yield Finding("redo.damaged", f"{home.redo}, the second copy of the records, is damaged or missing: {remedy}")


def all_records(home: Home) -> Iterator[Finding]:
    """Read every row of the store before the other checks of the records. This is too slow for a web page."""
    try:
        with suppress(FileNotFoundError), read_only(home.store) as reader:
            reader.check()
            with suppress(CommandError):  # reported by the check of the settings
                newest_rows(home, reader)
    except (OSError, StoreDamagedError, MalformedError) as error:
        yield Finding("store.damaged", describe_store_error(home.store, error), stops=True)
    else:
        yield from records_and_redo_log(home)
    yield from check_chain_database(home)


def check_chain_database(home: Home) -> Iterator[Finding]:
    """Read every row of a stopped node's chain database. A running node checks the rows that it reads."""

    def is_stopped() -> bool:
        with suppress(CommandError):  # reported by the check of the daemon
            return not has_process(home.path) and not answers(home.path)
        return False

    # The reader takes no lock, so its failure means nothing if the node has started meanwhile.
    if is_stopped() and not is_readable(home.chain) and is_stopped():
        remedy = "start the node, which rebuilds it as soon as it reads the damaged part"
        yield Finding("chain.damaged", f"the chain database in {home.chain} is damaged: {remedy}")


def _lacks_recent_chunks(home: Home) -> bool:
    with suppress(CommandError), open_for_reading(home.records) as reader:  # the store has its own check
        return any(row["missing"] for row in newest_rows(home, reader) if row["state"] not in {"deleted", "replicated"})
    return False


def check_backup(home: Home) -> Iterator[Finding]:
    """Report an incomplete or overdue backup, an overdue or lapsed lease, and sessions that no backup protects."""
    try:
        config = home.config()
    except CommandError:
        return  # reported by the check of the settings
    if config.backup_keys_file == str(home.backup_keys):
        yield from _check_bucket_keys(home)
    account = load_backup_status(home.backups)
    if wanted := load_overdue_warning(home.backups, wall_ms()) if config.backup_to else incomplete_warning(account):
        yield Finding("backup.late", wanted, destination=_only_destination(home, config.backup_to))
    else:
        yield from _long_absences(home, config.backup_to)
    try:
        status, findings = check_protection(home, KnownBackups.load(home.backups))
    except CommandError:
        return  # reported by the checks of the records
    yield from findings
    if (lease := status["lease"]) is not None and has_open_lapse(lease):
        yield Finding("lease.lapsed", describe_own_lease(lease))
    elif lease is not None and lease["overdue"]:
        yield Finding("lease.overdue", describe_own_lease(lease))
    totals = status["protection"]
    command = backup_command(config.backup_to, "" if "backup.same_disk" in status["backup_warnings"] else account.place)
    if home.network.exists() and answers(home.path) and not _has_received(home):
        return  # the health monitor reports sessions that wait too long for replicas
    if totals["unconfirmed"]:
        sessions = format_count(totals["unconfirmed"], "session")
        yield Finding("backup.unconfirmed", f"it is not known whether the last backup holds {sessions}: run {command}")
    if totals["overdue"] and (uncopied := without_second_copy(totals)):
        sessions = format_count(uncopied, "session is", "sessions are")
        advice = "; ".join([f"back up to another disk with {command}", *_left_out(home)])
        where = "neither fully replicated nor backed up" if home.network.exists() else "only on this disk"
        yield Finding("sessions.unprotected", f"{sessions} {where}: {advice}")


def _has_received(home: Home) -> bool:
    """Return whether the library has other nodes' sessions, which only a backup protects."""
    with suppress(CommandError), open_for_reading(home.records) as reader:
        return reader.count(RECEIVED) > 0
    return False


def _only_destination(home: Home, configured: str) -> str | None:
    """Return the name of the destination that receives the automatic backups, unless several take turns."""
    destinations = [receipt.destination for receipt in load_receipts(home.backups)]
    names = [destination.name for destination in destinations if destination.is_automatic(configured)]
    return names[0] if len(names) == 1 else None


def _long_absences(home: Home, configured: str) -> Iterator[Finding]:
    """Report each destination that has dropped out of the rotation. A lost or wiped disk looks the same."""
    for receipt in load_receipts(home.backups):
        days = (wall_ms() - receipt.made) // DAY_MS
        if receipt.made and days > COVERAGE_DAYS and receipt.destination.is_automatic(configured):
            retire = f"lucid-node backup retire {shell_word(receipt.destination.name)}"
            message = f"{receipt.label} has had no backup for {days} days: connect it, or run `{retire}`"
            yield Finding("backup.disk_away", message, destination=receipt.destination.name)


def _check_bucket_keys(home: Home) -> Iterator[Finding]:
    from node.objectstore.s3_keys import read_keys  # few nodes have this file

    try:
        read_keys(str(home.backup_keys))
    except CommandError:
        remedy = "enter the bucket's keys again on the web UI's Backups page"
        yield Finding("file.unusable", f"{home.backup_keys} is missing or damaged, so backups fail: {remedy}")


def _left_out(home: Home) -> Iterator[str]:
    """Explain which sessions another backup to the same destination would not protect."""
    for receipt in load_receipts(home.backups):
        if receipt.deleted_elsewhere:
            with open_for_reading(home.records) as reader:
                sessions = receipt.deleted_elsewhere - sessions_in(reader, DELETIONS) - sessions_in(reader, HOLDS)
            if sessions:
                yield describe_deleted_elsewhere(receipt.title, sessions)


def check_restore_test(home: Home) -> Iterator[Finding]:
    """Check that a key export that covers all current keys has passed a restore test, or a backup holds them."""
    if not has_store(home.store):
        return
    try:
        with open_for_reading(home.records) as reader:
            own = newest(reader, wanted=lambda session: reader.get(RECEIVED, (session,)) is None)
            recent = islice(own, RECENT_SESSIONS)
            openings = [reader.get("sessions", (one.session,)) for one in recent]
            used = [open_opening(unpack(Signed, opening)).key_generation for opening in openings if opening is not None]
    except CommandError as error:
        yield Finding("store.damaged", str(error), stops=True)
        return
    tested = load_key_test(home.drill)
    if not (tested and tested.faults) and are_keys_backed_up(home.backups, home.vault):
        return  # the passphrase alone restores the keys
    if wanted := key_test_advice(tested, used, wall_ms(), is_restored=is_restored(home.backups)):
        yield Finding("drill.due", wanted)


def check_admin_log(home: Home) -> Iterator[Finding]:
    """Check that the administrative log still has its newest signed entry. `verify log` checks all entries."""
    files = LogFiles(home.admin_log)
    if (problem := files.truncation(None)) is not None:
        problem += f"; {files.latest_file} must match {files.entries_folder}"
        yield Finding("log.damaged", f"the administrative log is damaged ({problem}): {files.remedy}")
