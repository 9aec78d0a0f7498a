"""What remains of deleted sessions, where, and until when. Finding that out needs no keys."""

from collections.abc import Collection, Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from consensus.ids import SessionId
from node.backup_destinations.registry import keeps_old_versions, load_receipts, possible_copies
from node.home.trial_restore import (
    REPLACE_COMMAND,
    UNTIL_REPLACED,
    is_restored,
    is_trial,
    is_unconfirmed,
    kind_of_restore,
)
from node.objectstore.versions import UNTIL_EXPIRED
from node.sessions import parts
from node.sessions.deletions.queries import kept_for_original
from node.sessions.index.catalog_rows import CATALOG, ERASE_BODIES, ERASE_FILES, WITHHELD
from node.sessions.local import LocalSessions
from node.sessions.read_home import open_for_reading
from node.sessions.received.rows import RECEIVED, read_received
from node.sessions.records import load
from node.store.integrity import COMPACTION_REQUEST, DATA
from node.text.console import format_count

PERMANENTLY: Final = "permanently"
ENCRYPTED_COPY: Final = "encrypted copy"
_KEPT_UNTIL_CONFIRMED: Final = ("offloaded", "replicas")
_OLD_TEXT: Final = "encrypted labels and notes"


class Remainder(NamedTuple):
    """Data about deleted sessions that still exists."""

    kind: str
    """A stable name for programs."""
    what: str
    where: str
    until: str
    versioned: bool = False
    """Whether a bucket keeps it as noncurrent versions, which only the bucket's owner or its rules can remove."""


def find_remains(
    local: LocalSessions, backup_state: Path, sessions: Collection[SessionId], attempts: Sequence[Remainder] = ()
) -> list[Remainder]:
    """Return what remains of deleted sessions. Blocks; raises CommandError.

    `attempts` explains the backups in which an erasure has just left something. Receipts speak for the others.
    """
    has_network = local.network_file.exists()
    backups = {backup.where: backup for backup in _in_backups(backup_state, sessions)}
    for attempt in attempts:
        backups[attempt.where] = backups.get(attempt.where, attempt)._replace(until=attempt.until)
    remains = [*_kept_parts(has_network), *_in_data_directory(local, sessions), *backups.values()]
    remains += (*_in_archives(local, sessions), *dict.fromkeys(_in_drops(local, sessions)))
    if is_restored(backup_state):
        where = "any backup destination that the restored snapshot did not list"
        remains.append(Remainder("unknown_backups", ENCRYPTED_COPY, where, "until you back up there again"))
    with open_for_reading(local.records) as reader:
        are_received = [reader.get(RECEIVED, (session,)) is not None for session in sessions]
    if any(are_received):
        remains.append(Remainder("recorder", "the original", "the node that recorded it", "until it is deleted there"))
    if has_network and not (are_received and all(are_received)):
        until = "until each is online and learns of the deletion"
        remains.append(Remainder("replicas", ENCRYPTED_COPY, "storage nodes and your other devices", until))
    if is_unconfirmed(backup_state):
        remains = [*_until_confirmed(local, backup_state, sessions, remains)]
    if is_trial(backup_state):
        remains.append(Remainder("trial", "the session", "the original data directory", "until you delete it there"))
    return [*remains, Remainder("exports", "exported files", "wherever you put them", "until you delete them")]


def _until_confirmed(
    local: LocalSessions, backup_state: Path, sessions: Collection[SessionId], remains: Sequence[Remainder]
) -> Iterator[Remainder]:
    """Yield what remains in a restored data directory whose owner has not said that it replaces the original."""
    with open_for_reading(local.records) as reader:
        kept = kept_for_original(backup_state, reader, sessions)
    until = f"until {UNTIL_REPLACED} (this is {kind_of_restore(backup_state)})"
    kinds = ("backup", *_KEPT_UNTIL_CONFIRMED) if kept else _KEPT_UNTIL_CONFIRMED
    yield from (one._replace(until=until) if one.kind in kinds else one for one in remains)
    copies = possible_copies(backup_state, load_receipts(backup_state), kept)
    if names := sorted({session.hex()[:12] for copy in copies for session in copy.present}):
        what = f"{format_count(len(names), 'session')} ({', '.join(names)})"
        yield Remainder("unconfirmed", what, "the original's backups", until)


def _in_archives(local: LocalSessions, sessions: Collection[SessionId]) -> Iterator[Remainder]:
    states = {item for session in sessions for item in local.links.states(session).items() if item[1] != "deleted"}
    for name in sorted({name for name, _ in states}):
        what = "the recording" if (name, "delivered") in states else "the recording, if it has been collected already"
        yield Remainder("archive", what, name, "until it is deleted there")


def _in_drops(local: LocalSessions, sessions: Collection[SessionId]) -> Iterator[Remainder]:
    """Yield the drops that keep versions, and through which one of the sessions has passed."""
    with open_for_reading(local.records) as reader:
        origins = (read_received(reader.get(RECEIVED, (session,))) for session in sessions)
        sources = {origin.recorder.hex() for origin in origins if origin is not None}
    for key, location in local.links.versioned_drops():
        if key in sources or any(local.links.state(key, session) for session in sessions):
            yield Remainder("drop", ENCRYPTED_COPY, location, "until its noncurrent versions expire", versioned=True)


def _in_backups(backup_state: Path, sessions: Collection[SessionId]) -> Iterator[Remainder]:
    """Yield the backup destinations that may have content of the sessions."""
    for receipt in possible_copies(backup_state, load_receipts(backup_state), sessions):
        if receipt.append_only:
            yield Remainder("append_only", ENCRYPTED_COPY, receipt.label, "until this append-only backup is pruned")
        elif keeps_old_versions(backup_state, receipt.key):
            yield Remainder("backup", ENCRYPTED_COPY, receipt.label, f"until {UNTIL_EXPIRED}", versioned=True)
        else:
            yield Remainder(
                "backup", ENCRYPTED_COPY, receipt.label, "until the node or `lucid-node backup` next reaches it"
            )


def _kept_parts(has_network: bool) -> Iterator[Remainder]:
    for part in parts.PARTS:
        if part.delete is parts.OnDelete.KEPT and (has_network or part is not parts.ANCHORS):
            where = "the chain" if part is parts.ANCHORS else "the data directory and its backups"
            yield Remainder("kept", part.name, where, PERMANENTLY)


def _in_data_directory(local: LocalSessions, sessions: Collection[SessionId]) -> Iterator[Remainder]:
    store = local.records.store
    chunks = local.open_chunks()
    offloaded = set(chunks.awaiting_removal())
    expiring = set(chunks.awaiting_expiry())
    with open_for_reading(local.records) as reader:
        is_withheld = reader.get(CATALOG, WITHHELD) is not None
        is_pending = any(reader.get(CATALOG, step) is not None for step in (ERASE_BODIES, ERASE_FILES))
        records = filter(None, (load(reader, session) for session in (sessions if offloaded or expiring else ())))
        files = {chunk.file for kept in records for chunk in kept.chunks}
    if files & expiring:
        yield Remainder("offloaded", ENCRYPTED_COPY, "store.chunks_to", f"until {UNTIL_EXPIRED}", versioned=True)
    if files & offloaded:
        yield Remainder("offloaded", ENCRYPTED_COPY, "store.chunks_to", "until the running node can remove it there")
    if is_withheld:
        yield Remainder("withheld", _OLD_TEXT, str(store), f"until the node runs after {REPLACE_COMMAND}")
    if is_pending:
        yield Remainder("pending", _OLD_TEXT, str(store), "until the node has run for a minute with free disk space")
    if (store / COMPACTION_REQUEST).exists():
        yield Remainder("free_pages", f"{_OLD_TEXT} in unused pages", str(store / DATA), "until the node next starts")
    for file in sorted(store.glob(f"{DATA}.damaged-*")):
        yield Remainder("damaged_store", _OLD_TEXT, str(file), "until you delete this file")
