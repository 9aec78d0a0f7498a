"""The status of a node, from its daemon or, if that is not running, from its data directory."""

import time
from itertools import islice
from typing import Any

from consensus.ids import Millis
from node.alerts.state import load_health_state
from node.backup.last_run import load_backup_status, overdue_warning
from node.config import Home
from node.control.client import DaemonStartingError, DaemonUnresponsiveError, NoDaemonError, ask
from node.health.calls import STATUS
from node.network_spec.membership import joined_network, ledger_mode_of
from node.overlay.replicas import custody_index
from node.sessions.deletions.queries import DUE, adjust_for_deletion, deletion_of, orphan_totals
from node.sessions.index.catalog_rows import needs_other_keys
from node.sessions.read_home import open_for_reading
from node.sessions.records import newest as summaries
from node.sessions.replicas.placement import NEWEST, stored_replication
from node.sessions.replication_status import ReplicationTally, read_totals
from node.sessions.tiers import chunks_of
from node.store.integrity import DATA, is_behind
from node.store.reading import has_store
from node.store.replicas import ReplicaFiles


def status_of(home: Home) -> dict[str, Any]:
    """Return the output of `status --json`, in which `running` says whether a daemon responded.

    Raises UnavailableError, UsageError or CheckFailedError.
    """
    home.check()
    try:
        return {"running": True, **ask(home.path, STATUS), **_stored_status(home)}
    except (NoDaemonError, DaemonUnresponsiveError, DaemonStartingError) as error:
        state = (
            "frozen"
            if isinstance(error, DaemonUnresponsiveError)
            else "starting"
            if isinstance(error, DaemonStartingError)
            else "absent"
        )
        return {"running": False, "daemon": state, "reason": str(error), **_on_disk(home), **_stored_status(home)}


def _on_disk(home: Home) -> dict[str, Any]:
    """Return the status fields that can be read without a daemon."""
    terms = joined_network(home)
    held = ReplicaFiles(home.replicas)
    return {
        "network": None if terms is None else terms.genesis.name,
        "network_id": None if terms is None else terms.network,
        "replica_bytes_most": home.config().replicas_gb * 10**9,
        **held.disk(),
        "sessions_missing": 0,
        **_counts(home, held),
    }


def _counts(home: Home, held: ReplicaFiles) -> dict[str, Any]:
    """Return the counts of sessions and stored replicas, and the newest sessions."""
    if not has_store(home.store):
        return {**_count_files(held).holding_json(), **ReplicationTally().to_json(0), "newest": []}
    files = chunks_of(home)
    with open_for_reading(home) as reader:
        holdings = custody_index.read_totals(reader.get(custody_index.HOLDINGS, custody_index.TOTALS))
        rows = [
            adjust_for_deletion(stored_replication(reader.get, one, files.has), deletion_of(reader, one.session))
            for one in islice(summaries(reader), NEWEST)
        ]
        return {
            **(holdings or _count_files(held)).holding_json(),
            **read_totals(reader),
            "newest": [{**row, "session": row["session"].hex()} for row in rows],
        }


def _count_files(held: ReplicaFiles) -> custody_index.Totals:
    """Count the replica files, for a data directory whose daemon has not counted them yet."""
    sizes = [held.size(name) for name in held.names() if held.has(name)]
    return custody_index.Totals(held=len(sizes), held_bytes=sum(sizes))


def _payouts(home: Home) -> dict[str, list[int]]:
    """Return the payout periods whose batches are waiting for attestation or for signatures."""
    if not any(home.inbox.glob("*")):
        return {"payouts_unattested": [], "payouts_unsigned": []}
    from node.payouts.inbox import (
        incomplete_periods,  # imported late: it is slower to load than the rest of this module
    )

    unattested, unsigned = incomplete_periods(home.inbox, Millis(time.time_ns() // 1_000_000))
    return {"payouts_unattested": unattested, "payouts_unsigned": unsigned}


def _backup(home: Home) -> dict[str, Any] | None:
    """Return the backup status, or None if no backup is configured and none was ever attempted."""
    account = load_backup_status(home)
    now = Millis(time.time_ns() // 1_000_000)
    is_daily = bool(home.config().backup_to)
    if not account.tried and not is_daily:
        return None
    wanted = overdue_warning(account, now) if is_daily else None
    return {
        "place": account.place,
        "made": account.made,
        "drilled": account.drilled,
        "late": wanted,
        "trouble": account.trouble,
    }


def _stored_status(home: Home) -> dict[str, Any]:
    """Return the status fields that always come from disk, such as items that need a decision or `recover`."""
    payouts: dict[str, Any] = {"ledger": ledger_mode_of(home), **_payouts(home), "backup": _backup(home)}
    payouts["alerts"] = [*load_health_state(home).firing]
    if not has_store(home.store):
        behind = home.redo.exists()
        none = dict.fromkeys(
            ("unknown_files", "unknown_bytes", "retention_due", "store_bytes", "store_free", "chain_bytes"), 0
        )
        return {"records_behind": behind, "keys_missing": False, **none, "chain_first": None, **payouts}
    with open_for_reading(home) as reader:
        files, count = orphan_totals(reader)
        behind, (store, free) = is_behind(reader.get, home.redo), reader.file_usage()
        chain = home.chain / DATA
        return {
            "records_behind": behind,
            "keys_missing": needs_other_keys(reader),
            "unknown_files": files,
            "unknown_bytes": count,
            "retention_due": reader.count(DUE),
            "store_bytes": store,
            "store_free": free,
            "chain_bytes": chain.stat().st_size if chain.exists() else 0,
            "chain_first": next((int.from_bytes(key[0], "big") for key, _ in reader.scan("chain", limit=1)), None),  # type: ignore[arg-type]
            **payouts,
        }
