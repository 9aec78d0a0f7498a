"""How far each session is replicated, stored with the totals, so that `status` does not read every session.

table      key                            value
standing   "session", started, session    Standing
standing   "owed", started, session       empty: it is under-replicated
standing   "stale", started, session      empty: it was deleted since its row was written
standing   "totals"                       the sum of all Standings
standing   "wanted"                       CopiesWanted (node/sessions/replicas/placement)

The daemon maintains them (review.py). They are derived: a session without a row is simply read.
"""

from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Final, NamedTuple, cast

from consensus.encoding import encode
from consensus.flat_records import unpack_flat
from consensus.ids import Digest, Millis, SessionId
from consensus.records import unpack
from consensus.replicas.placement import REPLICAS
from node.overlay.replicas.custody import TABLE as CUSTODIES
from node.overlay.replicas.custody import live_holders
from node.overlay.replicas.custody_index import read_fields
from node.sessions import summaries
from node.sessions.calls import ReplicationSummary
from node.sessions.deletions.queries import DELETIONS
from node.sessions.received.rows import RECEIVED
from node.sessions.records import WRITTEN, RowSource, has_wrong_clock, load, newest
from node.sessions.replicas.placement import DOSSIERS, STANDING, Placement, read_copies_wanted
from node.store import Delete, Key, Put

TOTALS: Final[Key] = ("totals",)
RECENT: Final = 32
"""The newest sessions, among which a recorder may have continued one since the daemon stopped."""


class ReplicationTally(NamedTuple):
    """The replication counts of one session, or their sum over all sessions."""

    sessions: int = 0
    sessions_replicated: int = 0
    chunks_owed: int = 0
    replicas_owed: int = 0
    unsettled: int = 0
    """Sessions with work that a restart must resume: open, not placed, or without a published metadata archive."""

    def replacing(self, old: "ReplicationTally", new: "ReplicationTally") -> "ReplicationTally":
        """Return the sum after one session's counts have changed."""
        return ReplicationTally(*(total - before + after for total, before, after in zip(self, old, new, strict=True)))

    def to_json(self, owed_since: int, copies_wanted: int = REPLICAS) -> ReplicationSummary:
        """Return the fields of `status`."""
        return {
            "sessions": self.sessions,
            "sessions_replicated": self.sessions_replicated,
            "chunks_owed": self.chunks_owed,
            "replicas_owed": self.replicas_owed,
            "owed_since": owed_since,
            "copies_wanted": copies_wanted,
        }


def read_standing(row: bytes | None) -> ReplicationTally:
    """Decode stored replication counts; return zeros if the row is missing or damaged."""
    numbers = [field for field in read_fields(row) if isinstance(field, int)]
    return ReplicationTally(*numbers) if len(numbers) == len(ReplicationTally._fields) else ReplicationTally()


def standing_of(
    summary: summaries.Summary, dossier: Digest | None, copies: Callable[[Digest], int], wanted: int = REPLICAS
) -> ReplicationTally:
    """Return the counts of a session that is not deleted, consistent with node/sessions/replicas/placement."""
    held = [min(wanted, copies(file)) for file in summary.files]
    short = len(held) - held.count(wanted)
    is_replicated = summary.complete is not None and not short and dossier is not None and copies(dossier) >= wanted
    return ReplicationTally(1, int(is_replicated), short, len(held) * wanted - sum(held))


def standing_rows(started: Millis, session: SessionId, standing: ReplicationTally) -> list[Put | Delete]:
    """Return the changes that store the counts of a session; zeros remove it."""
    owed = ("owed", started, session)
    counts = ("session", started, session)
    return [
        Put(STANDING, counts, encode(standing)) if standing.sessions else Delete(STANDING, counts),
        Put(STANDING, owed, b"") if standing.replicas_owed else Delete(STANDING, owed),
        Delete(STANDING, ("stale", started, session)),
    ]


def stale_row(started: Millis, session: SessionId) -> Put:
    """Return the row that marks a session for recounting."""
    return Put(STANDING, ("stale", started, session), b"")


def read_totals(reader: RowSource) -> ReplicationSummary:
    """Return the totals without a daemon: the stored ones, corrected for sessions recorded or deleted since."""
    totals = read_standing(reader.get(STANDING, TOTALS))
    has_custodies = any(True for _ in reader.scan(CUSTODIES, ("at",), limit=1))
    wanted = read_copies_wanted(reader.get).copies
    owed = list[tuple[int, bytes]]()

    def copies(chunk: Digest) -> int:
        row = reader.get(CUSTODIES, ("at", chunk)) if has_custodies else None
        return 0 if row is None else live_holders(row)

    recounted = set[SessionId]()
    for summary in _changed(reader, totals.sessions):
        filed = reader.get(DOSSIERS, (summary.session,)) if has_custodies else None
        new = ReplicationTally(sessions=1)
        if all(reader.get(table, (summary.session,)) is None for table in (DELETIONS, RECEIVED)):
            new = standing_of(summary, None if filed is None else unpack(Placement, filed).chunk, copies, wanted)
        old = reader.get(STANDING, ("session", summary.started, summary.session)) if totals.sessions else None
        totals = totals.replacing(read_standing(old), new)
        recounted.add(summary.session)
        owed += [(summary.started, summary.session)] if new.replicas_owed else []
    stored = (owed_session(key) for key, _ in reader.scan(STANDING, ("owed",)) if key[2] not in recounted)
    return totals.to_json(oldest_start([*owed, *islice(stored, RECENT)], reader.get), wanted)


def owed_session(key: Key) -> tuple[int, bytes]:
    """Return the start and the ID of the session that an "owed" row names."""
    return int(key[1]), cast(bytes, key[2])


def oldest_start(sessions: Iterable[tuple[int, bytes]], get: Callable[[str, Key], bytes | None]) -> int:
    """Return the earliest start of some sessions, or 0. One with a wrong clock counts from when it was first dated."""
    times = []
    for started, session in sorted(sessions):
        if not has_wrong_clock(get("manifests", (session,)) or b""):
            times.append(started)
            break
        times.append(int.from_bytes(get(WRITTEN, (session,)) or b"", "big"))
    return min(filter(None, times), default=0)


def has_one_copy(reader: RowSource, started: int, session: bytes) -> bool:
    """Return whether storage nodes hold at least one copy of every chunk of a session and of its metadata archive."""

    def is_held(file: Digest) -> bool:
        row = reader.get(CUSTODIES, ("at", file))
        return row is not None and live_holders(row) > 0

    filed = reader.get(DOSSIERS, (session,))
    if filed is None or not is_held(unpack_flat(Placement, filed).chunk):
        return False
    # When a member joins, every session lacks one copy of each chunk. The counts show that without a row per chunk.
    standing, wanted = (
        read_standing(reader.get(STANDING, ("session", started, session))),
        read_copies_wanted(reader.get),
    )
    most_owed = standing.replicas_owed - standing.chunks_owed + 1
    if standing.sessions and not standing.unsettled and wanted.is_counted and most_owed < wanted.copies:
        return True
    summary = summaries.read_row((started, session), reader.get(summaries.TABLE, (started, session)) or b"")
    return summary is not None and summary.complete is not None and all(map(is_held, summary.files))


def _changed(reader: RowSource, counted: int) -> Iterator[summaries.Summary]:
    """Iterate over the sessions whose rows are missing or out of date."""
    if not counted:
        yield from newest(reader)
        return
    keys = {key[1:]: None for key, _ in reader.scan(STANDING, ("stale",))}
    uncounted = reader.count(summaries.TABLE) - counted
    for at, (key, _) in enumerate(reader.scan(summaries.TABLE, reverse=True)):
        row = reader.get(STANDING, ("session", *key))
        if row is None or read_standing(row).unsettled:
            keys[key] = None
        uncounted -= row is None
        if uncounted <= 0 and at >= RECENT:
            break
    for key in keys:
        if (summary := summaries.read_row(key, reader.get(summaries.TABLE, key) or b"")) is not None:
            yield summary
        elif (kept := load(reader, SessionId(bytes(key[1])))) is not None:  # type: ignore[arg-type]
            yield kept.summary()
