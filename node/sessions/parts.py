"""The parts of a session, and what deletion, retention, backup, restore, `scrub` and export do with each.

Retention is a deletion, and a restore brings back what the backup holds, so four columns decide all six. Every entry of
a data directory and every table of its store is listed here, as a part or as unrelated to sessions.
"""

from enum import StrEnum
from typing import Final, NamedTuple


class OnDelete(StrEnum):
    """What `delete` and retention do with a part, in the data directory, in backups and on other nodes."""

    REMOVED = "removed"
    KEPT = "kept"


class InBackup(StrEnum):
    """How a backup holds a part, and thereby whether a restore returns it."""

    SNAPSHOT = "in each snapshot"
    OBJECTS = "once for all snapshots"
    OMITTED = "left out"


class OnScrub(StrEnum):
    """What `scrub` does with a damaged part."""

    FETCHED = "fetched from a backup or replica"
    REQUESTED = "fetched from a backup, or requested again"
    REBUILT = "rebuilt"
    REPORTED = "reported"
    UNCHECKED = "not checked"


class SessionPart(NamedTuple):
    """Data that holds a session's content, describes it or proves it."""

    name: str
    delete: OnDelete
    backup: InBackup
    scrub: OnScrub
    exported: tuple[str, ...] = ()
    """Its files and directories in a proof bundle."""
    paths: tuple[str, ...] = ()
    """Its entries in the data directory."""
    tables: tuple[str, ...] = ()
    is_per_session: bool = False
    """Whether each of `paths` has one subdirectory per session, named by its ID."""


CHUNKS: Final = SessionPart(
    "recording and audit trail",
    OnDelete.REMOVED,
    InBackup.OBJECTS,
    OnScrub.FETCHED,
    exported=("chunks",),
    paths=("chunks",),
)
JOURNALS: Final = SessionPart(
    "journals", OnDelete.REMOVED, InBackup.SNAPSHOT, OnScrub.UNCHECKED, paths=("journals",), is_per_session=True
)
RECORDS: Final = SessionPart(
    "signed records",
    OnDelete.KEPT,
    InBackup.SNAPSHOT,
    OnScrub.REPORTED,
    exported=(
        "opening.cbor",
        "heads.cbor",
        "listing.cbor",
        "proofs.cbor",
        "manifest.cbor",
        "manifest.json",
        "deletion.cbor",
    ),
    tables=("sessions", "chunks", "heads", "manifests", "deletions", "summaries", "written", "received", "foreign"),
)
ANCHORS: Final = SessionPart(
    "anchors",
    OnDelete.KEPT,
    InBackup.SNAPSHOT,
    OnScrub.REPORTED,
    exported=("anchors.cbor",),
    paths=("networks", "networks.others"),
    tables=("evidence", "former"),
)
TIMESTAMPS: Final = SessionPart(
    "timestamps",
    OnDelete.REMOVED,
    InBackup.SNAPSHOT,
    OnScrub.REQUESTED,
    exported=("timestamps.cbor",),
    paths=("timestamps",),
    is_per_session=True,
)
ANNOTATIONS: Final = SessionPart(
    "labels, notes, bookmarks and holds",
    OnDelete.REMOVED,
    InBackup.SNAPSHOT,
    OnScrub.REPORTED,
    tables=("index", "owed", "catalog", "holds"),
)
LOCATIONS: Final = SessionPart(
    "locations of chunks and replicas",
    OnDelete.REMOVED,
    InBackup.SNAPSHOT,
    OnScrub.UNCHECKED,
    paths=("moved",),
    tables=("files", "placements", "dossiers", "deleting", "leaving"),
)
SEARCH_INDEX: Final = SessionPart(
    "search index", OnDelete.REMOVED, InBackup.OMITTED, OnScrub.REBUILT, paths=("search",), is_per_session=True
)
THUMBNAILS: Final = SessionPart(
    "thumbnails", OnDelete.REMOVED, InBackup.OMITTED, OnScrub.UNCHECKED, paths=("thumbnails",), is_per_session=True
)
WORKING_DATA: Final = SessionPart(
    "caches, queues and the output of jobs",
    OnDelete.REMOVED,
    InBackup.OMITTED,
    OnScrub.UNCHECKED,
    paths=("jobs",),
    tables=("said", "logs", "standing", "surveyed", "due", "unknown", "commitments", "outbox"),
)
ADMIN_LOG: Final = SessionPart(
    "administrative log", OnDelete.KEPT, InBackup.SNAPSHOT, OnScrub.REPORTED, paths=("admin-log",)
)

PARTS: Final = (
    CHUNKS,
    JOURNALS,
    RECORDS,
    ANCHORS,
    TIMESTAMPS,
    ANNOTATIONS,
    LOCATIONS,
    SEARCH_INDEX,
    THUMBNAILS,
    WORKING_DATA,
    ADMIN_LOG,
)

VAULT: Final = SessionPart("key vault", OnDelete.KEPT, InBackup.OBJECTS, OnScrub.REPORTED)
REDO_LOG: Final = SessionPart("redo log", OnDelete.KEPT, InBackup.OMITTED, OnScrub.REBUILT)
"""The vault and the redo log belong to no session. `scrub` checks them because all sessions depend on them."""

TABLE_PATHS: Final = ("store", "redo")
"""The entries that hold the tables. A backup copies their rows, not their files."""
MACHINE_PATHS: Final = (
    *("vault", "vault.tpm", "vault.keyring", "ballast", "replicas", "chain", "traffic", "backups", "restoring"),
    *("control", "onion.socket", "tor", "log", "crash.txt", "search.lock", "access.local", "since", "failures"),
    "replicas.location",
    "upkeep",
    "upkeep.lock",
    "sync",
    "importing",
)
"""Entries that are no part of a session, and that snapshots leave out. A backup stores the vault separately."""
NODE_PATHS: Final = (
    *("version", "node-id", "config.toml", "config.toml.rejected", "torrc", "updates", "backup.keys", "moving"),
    *("network", "network.provisional", "network.next", "contacts", "contacts.invited", "eras", "leaving", "payrolls"),
    *("onion", "rpc.onion", "web.onion", "tor-commands", "portal"),
    *("access", "machines", "agreements", "names", "policies", "web", "alerts", "history", "drill", "archive"),
)
"""Entries that are no part of a session, and that snapshots include."""
NODE_TABLES: Final = (
    *("blocks", "branches", "chain", "credits", "handovers", "heights", "journal", "pool", "proof", "snapshot"),
    *("claims", "statements", "earned", "tron", "dht", "replicas", "holdings", "parked", "redo"),
)
"""Tables that are no part of the owner's sessions."""

ARCHIVED_ON_MOVE: Final = ("earned", "pool")
PARKED_ON_MOVE: Final = ("replicas", "holdings", "placements", "leaving", "tron", "evidence")
"""The tables that `network move` sets aside until the node returns. Backups include only the archived ones."""
DELETED_ON_MOVE: Final = (
    *(table for table in NODE_TABLES if table not in (*ARCHIVED_ON_MOVE, *PARKED_ON_MOVE, "parked", "redo")),
    *("dossiers", "logs", "standing", "surveyed", "commitments", "outbox"),
)
"""The other tables that have a meaning in only one network."""

SESSION_DIRECTORIES: Final = tuple(
    path for part in PARTS if part.is_per_session and part.delete is OnDelete.REMOVED for path in part.paths
)
"""The entries from which a deletion removes the session's subdirectory."""
NOT_IN_SNAPSHOTS: Final = (
    *(path for part in PARTS if part.backup is not InBackup.SNAPSHOT for path in part.paths),
    *TABLE_PATHS,
    *MACHINE_PATHS,
)
"""The entries that a backup does not copy as small files."""
SNAPSHOT_TABLES: Final = frozenset(table for part in PARTS if part.backup is InBackup.SNAPSHOT for table in part.tables)
"""The tables of sessions that a backup copies."""
