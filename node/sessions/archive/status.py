"""The state of a node's deliveries, for `archive status`, the web UI and the alerts. It needs no keys and no drop."""

from collections import defaultdict
from collections.abc import Collection, Iterator
from contextlib import suppress
from typing import Final, NamedTuple, TypedDict

from consensus.encoding import MalformedError
from consensus.ids import SessionId
from consensus.records import unpack
from consensus.time_units import DAY_MS
from node.alerts.findings import Finding
from node.exits import CommandError
from node.home.data_directory import Home
from node.sessions.archive.links import ArchiveLinks, Counterpart, Round, Side
from node.sessions.deletions.age import session_end
from node.sessions.deletions.authority import GetRow
from node.sessions.deletions.queries import DELETIONS
from node.sessions.id_prefix import name_sessions
from node.sessions.listing import Selection
from node.sessions.local import LocalSessions
from node.sessions.read_home import open_for_reading
from node.sessions.received.rows import RECEIVED, SessionOrigin
from node.sessions.records import WRITTEN, has_own_recording, sessions, sessions_in
from node.sessions.workstations import Workstation
from node.store.reading import has_store
from node.text.console import format_count, format_time
from pipeline.proofs.fingerprint import fingerprint

STALL_MS: Final = 2 * DAY_MS
"""How long a closed recording may be undelivered, or a round may keep failing, before that is reported."""
SILENCE_MS: Final = 7 * DAY_MS
"""How long a source may be silent, which allows for a workstation that is off for a week."""


class SourceTotals(NamedTuple):
    """What the library has of one recorder."""

    sessions: int = 0
    size: int = 0


class CounterpartStatus(TypedDict):
    """An archive of this node, or a source."""

    name: str
    key: str
    fingerprint: str
    location: str
    limit: int
    heard: int | None
    sessions: int
    """The recordings that were delivered to it, or that the library has from it."""
    waiting: int | None
    """For an archive: the recordings that it has not confirmed, also those that have not ended."""
    earlier: int | None
    """For an archive: the recordings from before it was added, which it gets only on request."""
    bytes: int | None
    """For a source: the space that counts against its limit."""
    problem: str | None
    their_problem: str | None
    warning: str | None
    """What is wrong with the drop's configuration."""


class ArchiveStatus(TypedDict):
    """Both sides of a node's deliveries."""

    archives: list[CounterpartStatus]
    sources: list[CounterpartStatus]


def source_totals(home: Home) -> dict[str, SourceTotals]:
    """Count the received sessions by the key of their recorder. The records of deleted ones still take space."""
    totals = defaultdict[str, SourceTotals](SourceTotals)
    if has_store(home.store):
        with open_for_reading(home.records) as reader:
            deleted = sessions_in(reader, DELETIONS)
            for _, session, row in reader.scan_ids(RECEIVED):
                with suppress(MalformedError):  # `scrub` reports it
                    received, is_kept = unpack(SessionOrigin, row), session not in deleted
                    count, used = totals[received.recorder.hex()]
                    used += received.records_size + is_kept * received.size
                    totals[received.recorder.hex()] = SourceTotals(count + is_kept, used)
    return totals


def archive_status(home: Home) -> ArchiveStatus:
    """Return the state of every link. Blocks; raises CommandError."""
    home.check()
    links = ArchiveLinks(home.archive)
    totals = source_totals(home) if links.keys("from") else {}
    versioned = links.versioned_drops()

    def row(side: Side, link: Counterpart) -> CounterpartStatus:
        last, received = links.last_round(side, link.key), totals.get(link.key, SourceTotals())
        return {
            "name": link.name,
            "key": link.key,
            "fingerprint": fingerprint(bytes.fromhex(link.key)),
            "location": link.location,
            "limit": link.limit,
            "heard": last.heard or None,
            "sessions": links.count_delivered(link.key) if side == "to" else received.sessions,
            "waiting": len(waiting_sessions(home, link.key)) if side == "to" else None,
            "earlier": len(unqueued_sessions(home, link.key)) if side == "to" else None,
            "bytes": None if side == "to" else received.size,
            "problem": last.problem or None,
            "their_problem": last.their_problem or None,
            "warning": versioning_warning(link) if (link.key, link.location) in versioned else None,
        }

    return {
        "archives": [row("to", link) for link in links.readable("to")],
        "sources": [row("from", link) for link in links.readable("from")],
    }


def sources_with_more(home: Home, wanted: Selection) -> list[str]:
    """Return the names of the selected sources whose deliveries are known to be held up. Raises CommandError."""
    links = ArchiveLinks(home.archive)
    sources = (link for link in links.readable("from") if wanted.matches_workstation(Workstation(link.key, link.name)))
    rounds = ((link.name, links.last_round("from", link.key)) for link in sources)
    return [name for name, last in rounds if last.waiting or last.problem or last.their_problem]


def unqueued_sessions(home: Home, key: str) -> list[SessionId]:
    """Return the own recordings that an archive neither has nor awaits, such as those from before it was added."""
    if not has_store(home.store):
        return []
    links = ArchiveLinks(home.archive)
    queued = {*links.sessions("delivered", key), *links.sessions("owed", key)}
    with open_for_reading(home.records) as reader:
        return [each for each in sessions(reader) if each not in queued and has_own_recording(reader.get, each)]


def versioning_warning(link: Counterpart) -> str:
    """Return what a bucket's versioning means for a drop."""
    return (
        f"{link.location} has versioning, so it keeps every delivered recording as noncurrent versions, also after a "
        "deletion, and the archive's keys open them: add a lifecycle rule that expires noncurrent versions"
    )


def has_begun(local: LocalSessions, get: GetRow, session: SessionId) -> bool:
    """Return whether a data directory has anything of a session, even if its recorder has died."""
    return get("sessions", (session,)) is not None or local.journals.of(session).exists()


def waiting_sessions(home: Home, key: str) -> list[SessionId]:
    """Return the sessions that would be lost to an archive with this data directory."""
    local = LocalSessions.of(home)
    awaited = local.links.awaited(key)
    if not awaited or not has_store(home.store):
        return [session for session in awaited if local.journals.of(session).exists()]
    with open_for_reading(home.records) as reader:
        return [session for session in awaited if has_begun(local, reader.get, session)]


def _closed_and_owed(home: Home, owed: Collection[SessionId]) -> dict[SessionId, int]:
    """Return the closed ones of some sessions, with the time from which the age of each counts."""
    if not owed or not has_store(home.store):
        return {}
    with open_for_reading(home.records) as reader:
        ends = {one: session_end(reader.get("manifests", (one,)), reader.get(WRITTEN, (one,))) for one in owed}
    return {session: end.at for session, end in ends.items() if end is not None}


def workstation_findings(home: Home, link: Counterpart, now: int) -> Iterator[Finding]:
    """Report the recordings that wait too long for an archive, and those that retention must keep for it."""
    links = ArchiveLinks(home.archive)
    queues = links.awaited(link.key)
    ends = _closed_and_owed(home, queues)
    last = links.last_round("to", link.key)
    cause = last.problem or (last.their_problem and f"{link.name} says: {last.their_problem}") or _silence(link, last)
    stalled = []
    for session, ended in ends.items():
        with suppress(FileNotFoundError):  # it has just been delivered
            if now - max(ended, links.marker(queues[session], link.key, session).stat().st_mtime * 1000) > STALL_MS:
                stalled.append(session)
    if stalled or _has_lasted(last, now):
        what = (
            f"{format_count(len(stalled), 'recording has', 'recordings have')} not reached"
            if stalled
            else "nothing reaches"
        )
        yield Finding("delivery.stalled", f"{what} the archive {link.name}: {cause}", subject=link.key)
    age_ms = home.config().retention_s * 1000
    if kept := [session for session, ended in ends.items() if age_ms and ended + age_ms <= now]:
        message = f"retention keeps {name_sessions(kept)} until the archive {link.name} has confirmed the delivery"
        yield Finding("delivery.retention", f"{message}: {cause}", subject=link.key)


def _silence(link: Counterpart, last: Round) -> str:
    if not last.heard:
        return f"it has never answered: check that it runs, has accepted this node, and sees the same {link.location}"
    return f"it was last heard at {format_time(last.heard)}: check that Lucid runs on both machines"


def _has_lasted(last: Round, now: int) -> bool:
    return bool(last.problem) and now - last.problem_since > STALL_MS


def _source_problem(link: Counterpart, last: Round, now: int) -> str:
    if _has_lasted(last, now):
        return last.problem
    if now - max(last.heard, link.since) > SILENCE_MS:
        since = f"since {format_time(last.heard)}" if last.heard else "yet"
        return f"nothing has been heard from it {since}: check that Lucid runs on both machines, or remove it"
    return last.their_problem and f"it says: {last.their_problem}"


def delivery_findings(home: Home, now: int) -> Iterator[Finding]:
    """Report stalled deliveries on either side."""
    links = ArchiveLinks(home.archive)
    with suppress(CommandError):  # the files, the settings and the store have their own checks
        for link in links.readable("from"):
            if problem := _source_problem(link, links.last_round("from", link.key), now):
                yield Finding("source.stalled", f"recordings of {link.name} do not arrive: {problem}", subject=link.key)
        for link in links.readable("to"):
            yield from workstation_findings(home, link, now)
