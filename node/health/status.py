"""The status of a node, from its daemon or, if that is not running, from its data directory."""

import os
from collections.abc import Iterator
from contextlib import nullcontext, suppress
from itertools import islice
from typing import Final, Literal, TypedDict, cast

from consensus.ids import SessionId
from consensus.replicas.placement import REPLICAS
from consensus.time_units import HOUR_MS
from node.alerts.findings import Finding
from node.alerts.state import load_health_state
from node.backup.checks.results import CheckSummary, check_summary
from node.backup.last_run import (
    backup_command,
    failure_warning,
    incomplete_warning,
    load_overdue_warning,
    load_shown_status,
)
from node.backup.restores.findings import restore_findings
from node.backup_destinations.destination import Destination
from node.backup_destinations.outcomes import SCRUB, load_backup_status, load_failed_checks
from node.backup_destinations.receipts import BackupReceipt
from node.backup_destinations.registry import load_destinations, possible_copies
from node.control.client import (
    DaemonBusyError,
    DaemonStartingError,
    DaemonUnresponsiveError,
    NoDaemonError,
    NotListeningError,
    answers,
    ask,
)
from node.control.settings_calls import PENDING_SETTINGS
from node.exits import CommandError
from node.files.failures import load_failures
from node.files.state_file import DamagedFileError
from node.health.calls import STATUS, DaemonStatus, DiskSpace, ReplicaCounts
from node.health.upkeep import JOBS
from node.health.waiting.calls import WaitingList
from node.health.waiting.listing import waiting_list
from node.home.data_directory import Home
from node.home.trial_restore import UNTIL_REPLACED
from node.network_spec.membership import joined_network, ledger_mode_of
from node.network_spec.network_file import NetworkTerms
from node.network_spec.stage_revisions import LedgerSpan, ledger_spans
from node.overlay.replicas import custody_index
from node.payouts.batches.send_problems import read_problems
from node.payouts.payrolls.due_file import DuePeriod, read_due
from node.sessions.archive.links import ArchiveLinks
from node.sessions.calls import ReplicationSummary, SessionRow
from node.sessions.deletions.age import overdue_sessions
from node.sessions.deletions.authority import deleted_by_decision
from node.sessions.deletions.queries import (
    DELETIONS,
    adjust_for_deletion,
    deletion_of,
    due_sessions,
    kept_for_original,
    orphan_totals,
)
from node.sessions.index.catalog_rows import needs_other_keys
from node.sessions.protection import KnownBackups, ProtectionTotals
from node.sessions.read_home import open_for_reading
from node.sessions.records import all_summary_rows, sessions_in
from node.sessions.records import newest as summaries
from node.sessions.replicas.placement import NEWEST, stored_replication
from node.sessions.replicas.replication_status import ReplicationTally, read_totals
from node.sessions.storage.disk_budget import budgeted_replicas
from node.sessions.storage.own_lease import OwnLease, read_own_lease
from node.sessions.storage.replica_disk import DISK_FAILURE, find_missing_disk
from node.sessions.storage.tiers import chunks_of
from node.store.chunks.replicas import ReplicaFiles
from node.store.integrity import DATA, is_behind
from node.store.reading import Reader, has_store
from node.text.console import format_count, shell_word
from node.upkeep.problems import upkeep_problems
from node.volunteering.calls import ReplicaHandover
from node.volunteering.owners import owners_on_disk
from pipeline.clock import wall_ms

OVERDUE_MAX: Final = 200
"""Counting stops here, because it reads each session's manifest."""
_RESTART: Final = "restart it with `lucid-node quit` and `lucid-node open`, or restart its service"
_INSTALLING: Final = (
    "the node is installing a checkpoint, which can take an hour for an old network: "
    "keep it running; its log shows the progress"
)
_DAEMON_DELAY_MS: Final = 2 * HOUR_MS
"""A daemon applies the retention policy hourly, so it is late only after this time."""


class BackupSummary(TypedDict):
    """The outcome of the latest backup and restore test."""

    place: str
    made: int
    drilled: int
    late: str | None
    trouble: str


class DestinationCheck(CheckSummary):
    """The last check and the coverage of one backup destination."""

    name: str
    place: str


class PayoutProblem(TypedDict):
    """The reason why a period's payments are not being made."""

    month: int
    problem: str


class _WaitingPayouts(TypedDict):
    payouts_unattested: list[int]
    payouts_unsigned: list[int]


class _StoreStatus(TypedDict):
    records_behind: bool
    keys_missing: bool
    unknown_files: int
    unknown_bytes: int
    retention_due: int
    retention_overdue: int
    store_bytes: int
    store_free: int
    chain_bytes: int
    chain_first: int | None


class ProtectionStatus(TypedDict):
    """The protection of all sessions."""

    protection: ProtectionTotals
    lease: OwnLease | None
    """None unless the node's network has a lease."""
    backup_warnings: dict[str, str]
    """The problems of the backups, by the code under which `doctor` reports them."""


class _LedgerStatus(TypedDict):
    ledger: str
    ledgers: list[LedgerSpan]
    network_damage: str | None
    """Why the network file cannot be used, with the remedy. `ledger` is then "unknown"."""


class StoredStatus(_StoreStatus, _LedgerStatus, _WaitingPayouts, ProtectionStatus):
    """The status fields that always come from disk."""

    network_copies: int | None
    """The copies that the network keeps once it has enough members; None without a network."""
    payout_problems: list[PayoutProblem]
    payouts_due: list[DuePeriod]
    backup: BackupSummary | None
    backup_checks: list[DestinationCheck]
    damage: str | None
    """The warning about what `scrub` has not repaired."""
    failed_work: dict[str, str]
    """The message of each kind of background work whose last attempt failed."""
    alerts: list[str]


class RunningStatus(DaemonStatus, StoredStatus, WaitingList):
    """The status of a node whose daemon responded."""

    running: Literal[True]


class _Counts(ReplicaCounts, ReplicationSummary):
    newest: list[SessionRow]


class _DiskStatus(_Counts, DiskSpace):
    network: str | None
    network_id: bytes | None
    replica_bytes_most: int
    handover: ReplicaHandover
    sessions_missing: int


class StoppedStatus(_DiskStatus, StoredStatus, WaitingList):
    """The status of a node whose daemon is absent, starting, busy or frozen."""

    running: Literal[False]
    daemon: str
    reason: str


NodeStatus = RunningStatus | StoppedStatus


def status_of(home: Home, backups: KnownBackups | None = None) -> NodeStatus:
    """Return the output of `status --json`, in which `running` says whether a daemon responded.

    `backups` saves reading the receipts again. Raises UnavailableError, UsageError or CheckFailedError.
    """
    home.check()
    try:
        reported = ask(home.path, STATUS)
    except (NoDaemonError, DaemonUnresponsiveError, DaemonStartingError) as error:
        state = (
            "busy"
            if isinstance(error, DaemonBusyError)
            else "frozen"
            if isinstance(error, DaemonUnresponsiveError)
            else "starting"
            if isinstance(error, DaemonStartingError | NotListeningError)
            else "absent"
        )
        stopped: StoppedStatus = {
            "running": False,
            "daemon": state,
            "reason": _INSTALLING if state == "starting" and os.path.exists(home.accepted_checkpoint) else str(error),
            **_on_disk(home),
            **stored_status(home, backups),
            **waiting_list(home, has_daemon=False),
        }
        return stopped
    waiting = waiting_list(home, has_daemon=bool(reported["network"]))
    running: RunningStatus = {"running": True, **reported, **stored_status(home, backups), **waiting}
    return running


def _usable_network(home: Home) -> NetworkTerms | None:
    with suppress(DamagedFileError):  # reported as `network_damage`
        return joined_network(home)
    return None


def _on_disk(home: Home) -> _DiskStatus:
    """Return the status fields that can be read without a daemon."""
    terms = _usable_network(home)
    held = budgeted_replicas(home)
    return {
        "network": None if terms is None else terms.genesis.name,
        "network_id": None if terms is None else terms.network,
        "replica_bytes_most": home.config().replicas_gb * 10**9,
        **cast(DiskSpace, held.disk(home.path)),
        "sessions_missing": 0,
        "handover": owners_on_disk(home)["handover"],
        **_counts(home, held),
    }


def newest_rows(home: Home, reader: Reader) -> list[SessionRow]:
    """Return the state of the newest sessions, with the number of their chunk files that are missing."""
    files = chunks_of(home)
    return [
        adjust_for_deletion(stored_replication(reader.get, one, files.has), deletion_of(reader, one.session))
        for one in islice(summaries(reader), NEWEST)
    ]


def _counts(home: Home, held: ReplicaFiles) -> _Counts:
    """Return the counts of sessions and stored replicas, and the newest sessions."""
    if not has_store(home.store):
        return cast(_Counts, {**_count_files(held).holding_json(), **ReplicationTally().to_json(0), "newest": []})
    with open_for_reading(home.records) as reader:
        holdings = custody_index.read_totals(reader.get(custody_index.HOLDINGS, custody_index.TOTALS))
        newest = newest_rows(home, reader)
        totals = read_totals(reader) if home.network.exists() else _unreplicated_totals(reader)
        return cast(_Counts, {**(holdings or _count_files(held)).holding_json(), **totals, "newest": newest})


def _unreplicated_totals(reader: Reader) -> ReplicationSummary:
    """Return the totals of a node without a network, where no daemon counts the sessions and no chunk has a replica."""
    deleted = sessions_in(reader, DELETIONS)
    chunks = reader.count("files")
    starts = (started for started, session, _ in all_summary_rows(reader) if session not in deleted)
    tally = ReplicationTally(reader.count("sessions"), chunks_owed=chunks, replicas_owed=chunks * REPLICAS)
    return tally.to_json(next(starts, 0) if chunks else 0)


def _count_files(held: ReplicaFiles) -> custody_index.Totals:
    """Count the replica files, for a data directory whose daemon has not counted them yet."""
    sizes = [held.size(name) for name in held.names() if held.has(name)]
    return custody_index.Totals(held=len(sizes), held_bytes=sum(sizes))


def _payouts(home: Home) -> _WaitingPayouts:
    """Return the payout periods whose payment batches are waiting for KYC approval or for signatures."""
    if not os.access(home.inbox, os.R_OK) or not any(home.inbox.glob("*")):  # `doctor` names an unreadable one
        return {"payouts_unattested": [], "payouts_unsigned": []}
    from node.payouts.batches.inbox import (
        incomplete_periods,  # imported late: it is slower to load than the rest of this module
    )

    unattested, unsigned = incomplete_periods(home.inbox, wall_ms())
    return {"payouts_unattested": unattested, "payouts_unsigned": unsigned}


def backup_summary(home: Home) -> BackupSummary | None:
    """Return the backup status, or None if no backup is configured and none was ever attempted."""
    account = load_shown_status(home.backups)
    now = wall_ms()
    is_daily = bool(home.config().backup_to)
    if not account.tried and not is_daily:
        return None
    wanted = load_overdue_warning(home.backups, now) if is_daily else None
    return {
        "place": account.place,
        "made": account.made,
        "drilled": account.drilled,
        "late": wanted,
        "trouble": account.trouble,
    }


def _backup_checks(home: Home, backups: KnownBackups) -> list[DestinationCheck]:
    return [
        {**check_summary(home.backups, each.key, wall_ms()), "name": each.name, "place": each.location}
        for each in (receipt.destination for receipt in backups.receipts)
        if not each.is_retired
    ]


def protection_status(home: Home, backups: KnownBackups | None = None) -> ProtectionStatus:
    """Return the protection of all sessions. No destination is contacted. Raises CommandError."""
    return check_protection(home, backups or KnownBackups.load(home.backups))[0]


def check_protection(home: Home, backups: KnownBackups) -> tuple[ProtectionStatus, list[Finding]]:
    """Return the protection of all sessions, and its warnings as findings that name their destinations."""
    terms = _usable_network(home)
    with open_for_reading(home.records) if has_store(home.store) else nullcontext() as reader:
        totals = backups.totals(reader, wall_ms())
        lease = None if terms is None else read_own_lease(terms, reader, wall_ms())
        deleted = deleted_by_decision(reader) if backups.receipts else set()
        kept = kept_for_original(home.backups, reader, deleted)
    configured = home.config().backup_to
    active = [receipt for receipt in backups.receipts if not receipt.destination.is_retired]
    in_use = active[:1] + [receipt for receipt in active if receipt.destination.is_automatic(configured)]
    # In a network the replicas normally protect the recordings, and a backup needs only the records.
    needs_recordings = totals["overdue"] or not home.network.exists()
    weaknesses = [[*_weaknesses(receipt, configured, needs_recordings=needs_recordings)] for receipt in in_use]
    # One sound destination makes up for the others.
    findings = [finding for of_one in weaknesses for finding in of_one] if all(weaknesses) else []
    findings += restore_findings(home, deleted, kept)
    findings += _failures(home, load_destinations(home.backups, (receipt.key for receipt in backups.receipts)))
    findings += _deleted_copies(possible_copies(home.backups, backups.receipts, deleted), kept)
    findings = [*dict.fromkeys(findings)]
    warnings = {
        code: "; ".join(finding.message for finding in findings if finding.code == code)
        for code in dict.fromkeys(finding.code for finding in findings)
    }
    return {"protection": totals, "lease": lease, "backup_warnings": warnings}, findings


def _failures(home: Home, destinations: list[Destination]) -> Iterator[Finding]:
    configured = home.config().backup_to
    account = load_backup_status(home.backups)
    is_late = configured and load_overdue_warning(home.backups, wall_ms())  # that warning includes the failure
    outcomes = [(each, load_backup_status(home.backups, each.key)) for each in destinations]
    if not is_late and (failure := failure_warning(account, configured)):
        failed = [each.name for each, own in outcomes if own.trouble == account.trouble]
        yield Finding("backup.failed", failure, destination=failed[0] if len(failed) == 1 else None)
    for each, own in outcomes:  # a later backup to another destination does not make up for these
        if each.is_automatic(configured) and own.trouble not in {"", account.trouble}:
            message = f"{each.label}: {failure_warning(own, configured) or incomplete_warning(own)}"
            yield Finding("backup.failed", message, destination=each.name)
    ignored = {SCRUB, *(each.key for each in destinations if each.is_retired)}
    names = {each.key: each.name for each in destinations}
    for key, warning in load_failed_checks(home.backups).items():
        if key not in ignored:
            yield Finding("backup.check_failed", warning, destination=names.get(key))


def _deleted_copies(copies: list[BackupReceipt], kept: set[SessionId]) -> Iterator[Finding]:
    for copy in copies:
        remedy = f"back up there again{' with --no-append-only' if copy.append_only else ''}"
        remedy += "" if copy.destination.is_bucket else " while its disk is connected"
        if copy.present & kept:
            remedy = f"each stays until {UNTIL_REPLACED}"
        elif copy.destination.is_retired:
            retire = f"lucid-node backup retire {shell_word(copy.destination.name)} --destroyed"
            remedy += f", or run `{retire}` if it no longer exists"
        message = f"{copy.label} may still hold {format_count(len(copy.present), 'deleted session')}: {remedy}"
        yield Finding("backup.deleted_copies", message, destination=copy.destination.name)


def _weaknesses(receipt: BackupReceipt, configured: str, *, needs_recordings: bool) -> Iterator[Finding]:
    if receipt.same_disk:
        yield Finding(
            "backup.same_disk",
            f"{receipt.label} is on the same disk as the data directory, and would be lost with it: "
            "back up to another disk or a bucket",
            destination=receipt.destination.name,
        )
    if needs_recordings and not receipt.with_recordings:
        yield Finding(
            "backup.no_recordings",
            f"the last backup at {receipt.label} left out the recordings: "
            f"set `chunks = true` under [backup] in config.toml, and run {backup_command(configured, receipt.title)}",
            destination=receipt.destination.name,
        )


def count_overdue(home: Home, reader: Reader) -> int:
    """Count the sessions to which the retention policy should have been applied. Raises CommandError."""
    if not (age_ms := round(home.config().retention_s * 1000)):
        return 0
    now = wall_ms() - (_DAEMON_DELAY_MS if answers(home.path) else 0)
    undelivered = ArchiveLinks(home.archive).undelivered()  # they have a finding of their own
    overdue = (session for session in overdue_sessions(reader, age_ms, now) if session not in undelivered)
    return len([*islice(overdue, OVERDUE_MAX)])


def describe_overdue(count: int) -> str:
    """Return the message about sessions that are overdue for deletion."""
    return (
        f"{'at least ' if count >= OVERDUE_MAX else ''}{format_count(count, 'session is', 'sessions are')} "
        "overdue for deletion under store.retention: run `lucid-node recover`, or start or restart the node; "
        "a session is deleted one day after its first notice, and on a paired device only while the node runs"
    )


def stored_status(home: Home, backups: KnownBackups | None = None) -> StoredStatus:
    """Return the status fields that always come from disk, such as items that need a decision or `recover`."""
    backups = backups or KnownBackups.load(home.backups)
    terms = _usable_network(home)
    return {
        "network_copies": None if terms is None else terms.storage_terms.copies,
        **_store_status(home),
        **_ledger_status(home),
        **_payouts(home),
        **protection_status(home, backups),
        "payout_problems": [{"month": period, "problem": why} for period, why in read_problems(home.payrolls).items()],
        "payouts_due": read_due(home.payrolls, wall_ms()),
        "backup": backup_summary(home),
        "backup_checks": _backup_checks(home, backups),
        "damage": load_failed_checks(home.backups).get(SCRUB),
        "failed_work": failed_work(home),
        "alerts": [*load_health_state(home).firing],
    }


def failed_work(home: Home) -> dict[str, str]:
    """Return the reported failures, those of upkeep, and a missing replica disk that no daemon has reported."""
    failures = load_failures(home.path) | upkeep_problems(home, JOBS, wall_ms())
    if DISK_FAILURE not in failures and os.path.exists(home.network) and (problem := find_missing_disk(home)):
        failures[DISK_FAILURE] = problem
    return failures


def _ledger_status(home: Home) -> _LedgerStatus:
    try:
        return {"ledger": ledger_mode_of(home), "ledgers": ledger_spans(joined_network(home)), "network_damage": None}
    except DamagedFileError as error:
        return {"ledger": "unknown", "ledgers": [], "network_damage": str(error)}


def _store_status(home: Home) -> _StoreStatus:
    if not has_store(home.store):
        return {
            "records_behind": home.redo.exists(),
            "keys_missing": False,
            "unknown_files": 0,
            "unknown_bytes": 0,
            "retention_due": 0,
            "retention_overdue": 0,
            "store_bytes": 0,
            "store_free": 0,
            "chain_bytes": 0,
            "chain_first": None,
        }
    with open_for_reading(home.records) as reader:
        files, count = orphan_totals(reader)
        store, free = reader.file_usage()
        try:
            behind = is_behind(reader.get, home.redo)
        except OSError:
            behind = True  # it may be, and `recover` and `doctor` name the unreadable log
        chain = home.chain / DATA
        return {
            "records_behind": behind,
            "keys_missing": needs_other_keys(reader),
            "unknown_files": files,
            "unknown_bytes": count,
            "retention_due": len(due_sessions(reader)),
            "retention_overdue": count_overdue(home, reader),
            "store_bytes": store,
            "store_free": free,
            "chain_bytes": chain.stat().st_size if chain.exists() else 0,
            "chain_first": next((int.from_bytes(key[0], "big") for key, _ in reader.scan("chain", limit=1)), None),  # type: ignore[arg-type]
        }


def restart_notice(status: DaemonStatus) -> str:
    """Return advice if the running node is not the installed release, else an empty string."""
    from importlib.metadata import version  # slow to import

    running, installed = status.get("release", "0.3.0 or earlier"), version("lucid-node")
    if running == installed:
        return ""
    return f"the running node is Lucid {running}, but {installed} is installed: {_RESTART}"


def pending_settings_notice(home: Home) -> str:
    """Return advice if changed settings wait for a restart of the running node, else an empty string."""
    with suppress(CommandError):  # no daemon runs, or one of a release without this call
        if pending := ask(home.path, PENDING_SETTINGS)["pending"]:
            return f"the running node has not applied the changed {', '.join(pending)}: {_RESTART}"
    return ""
