"""The age of a session for the retention policy, from stored facts that a copy or a restore keeps.

A machine without a real-time clock may start recording before its date is set, and the session's times continue from
that start. Two facts correct them: the clock changes that the manifest lists, and the time at which the recorder last
stored a record (node/sessions/records). If the clock was known to be behind, neither may be right, so the age counts
from when a trustworthy clock first saw the session.
"""

import calendar
import re
from collections.abc import Iterator
from itertools import takewhile
from typing import Final, NamedTuple

from consensus.encoding import MalformedError
from consensus.records import unpack
from consensus.time_units import DAY_MS
from node.sessions.deletions.queries import DELETIONS, DUE
from node.sessions.records import HOLDS, UNKNOWN_TIME, WRITTEN, all_summary_rows, has_wrong_clock, sessions_in
from node.store.reading import Reader
from pipeline.proofs.manifest import Closer, Manifest, Signed

NOTICE_MS: Final = DAY_MS
_LATE_WRITE_MS: Final = DAY_MS
"""A record may be stored this long after the session's end without suggesting a wrong clock."""
FIRST_RELEASE_MS: Final = calendar.timegm((2026, 11, 1, 0, 0, 0)) * 1000
"""No session is older than Lucid. Releases up to 0.7.0 did not notice a clock that was behind."""
_CLOCK_SET: Final = re.compile(r"the wall clock was set (?:(forward|back) by (\d+\.\d) s|again);")
"""The incident that recorders sign (node/sessions/recording/recorder)."""


class SessionEnd(NamedTuple):
    """The time from which a session's age counts."""

    at: int
    is_certain: bool
    """False if the manifest may lack a clock change and no usable write time is stored."""
    awaits_clock: bool = False
    """Whether the times are known to be too early, and no trustworthy clock has seen the session yet."""


def session_end(signed_manifest: bytes | None, written: bytes | None) -> SessionEnd | None:
    """Return the end of a session from its two rows, or None if it is open or its manifest is malformed.

    An end that is too early would delete a recording before its time, and one that is too late only keeps it longer. So
    the latest of three candidates counts: the signed end, that end corrected by the listed changes of the clock, and
    the time of the last record, less the delay that is normal for it.

    The result is certain if a plausible clock stored that record, or if the list of changes is complete. It is not if
    recovery wrote the manifest, or if the recorder stopped listing amounts.
    """
    if signed_manifest is None:
        return None
    try:
        manifest = unpack(Manifest, unpack(Signed, signed_manifest).body)
    except MalformedError:
        return None  # `verify` reports it; it is no reason to delete the session
    changes = [change for incident in manifest.incidents if (change := _CLOCK_SET.match(incident.what))]
    behind_s = sum(float(change[2]) * (1 if change[1] == "forward" else -1) for change in changes if change[1])
    lists_all = manifest.closer is not Closer.IDENTITY and all(change[1] for change in changes)
    written_at = int.from_bytes(written or b"", "big")
    at = max(manifest.ended, manifest.ended + round(behind_s * 1000), written_at - _LATE_WRITE_MS)
    if has_wrong_clock(signed_manifest):
        return SessionEnd(max(at, written_at), is_certain=True, awaits_clock=written_at == UNKNOWN_TIME)
    is_certain = written_at > FIRST_RELEASE_MS or (lists_all and at > FIRST_RELEASE_MS)
    return SessionEnd(at, is_certain, awaits_clock=max(at, written_at) < FIRST_RELEASE_MS)


def notice_row(now: int, age_ms: int) -> bytes:
    """Return the row that starts the notice period under a retention setting."""
    return now.to_bytes(8, "big") + age_ms.to_bytes(8, "big")


def notice_start(row: bytes | None, age_ms: int) -> int | None:
    """Return when the notice was given, or None if none was given under this setting."""
    return None if row is None or int.from_bytes(row[8:], "big") != age_ms else int.from_bytes(row[:8], "big")


def overdue_sessions(reader: Reader, age_ms: int, now: int) -> Iterator[bytes]:
    """Yield the sessions past the retention period whose notice has expired or was never given."""
    exempt = set[bytes](sessions_in(reader, DELETIONS) | sessions_in(reader, HOLDS))
    for _, session, row in reader.scan_ids(DUE):
        if (noticed := notice_start(row, age_ms)) is not None and noticed + NOTICE_MS > now:
            exempt.add(session)
    for _, session, _ in takewhile(lambda row: row[0] + age_ms <= now, all_summary_rows(reader)):
        if session not in exempt:
            end = session_end(reader.get("manifests", (session,)), reader.get(WRITTEN, (session,)))
            if end is not None and not end.awaits_clock and end.at + age_ms <= now:
                yield session
