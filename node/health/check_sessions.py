"""The session checks of the health monitor. Their cost does not grow with the number of sessions."""

from collections.abc import Iterator, Mapping
from itertools import islice, takewhile
from typing import Final

from consensus.ids import Millis, SessionId
from node.alerts import Alert
from node.alerts.anomalies import COMPARED_DAYS, PastSession, check_aborted, check_interrupted, check_length
from node.alerts.rules import DAY_MS
from node.config import Home
from node.sessions import summaries
from node.sessions.read_home import open_for_reading
from node.sessions.records import HOLDS, RowSource, load, newest, opened_at
from node.sessions.summaries import Summary, read_row
from node.store.reading import has_store

SESSIONS: Final = 1_000
"""The number of newest sessions checked for anomalies, in addition to those that were open at the last check."""
_OPEN: Final = "open "
"""The key prefix, followed by a session ID, with which the stored health state remembers that a session was open."""


def session_alerts(home: Home, before: Mapping[str, int], now: Millis) -> tuple[list[Alert], dict[str, int]]:
    """Check the sessions that have ended since the last check. Return the alerts and the state for the next check."""
    if not has_store(home.store):
        return [], dict(before)
    figures = {name: value for name, value in before.items() if not name.startswith(_OPEN)}
    were_open = [SessionId(bytes.fromhex(name.removeprefix(_OPEN))) for name in before.keys() - figures.keys()]
    with open_for_reading(home.records) as reader:
        found = {one.session: one for one in (*islice(newest(reader), SESSIONS), *_summaries(reader, were_open))}
        figures |= {_OPEN + session.hex(): one.started for session, one in found.items() if one.ended is None}
        past = sorted((_past(one) for one in found.values() if one.ended is not None), key=lambda one: one.ended)
        figures["ended"] = max([before.get("ended", 0), *(one.ended for one in past)])
        if "ended" not in before:
            return [], figures
        many = _check_abandoned(reader, past, now) if abs(now - before.get("abandoned", 0)) > DAY_MS else None
    if many:
        figures["abandoned"] = now
    fresh = [at for at, one in enumerate(past) if one.ended > before["ended"]]
    odd = [check_length(past[at], past[:at]) for at in fresh]
    odd += [check_interrupted([past[at] for at in fresh]), many]
    return [one for one in odd if one is not None], figures


def _check_abandoned(reader: RowSource, past: list[PastSession], now: Millis) -> Alert | None:
    if not check_aborted(past, now):
        return None
    # On a busy machine the newest sessions do not cover the whole baseline period.
    baseline = takewhile(lambda summary: summary.started > now - COMPARED_DAYS * DAY_MS, newest(reader))
    return check_aborted([_past(summary) for summary in baseline if summary.ended is not None], now)


def held_bytes(reader: RowSource) -> tuple[int, int]:
    """Count the sessions on legal hold, and the bytes of their chunks."""
    held = [SessionId(bytes(key[0])) for key, _ in reader.scan(HOLDS)]  # type: ignore[arg-type]
    return len(held), sum(one.bytes_out for one in _summaries(reader, held))


def _summaries(reader: RowSource, sessions: list[SessionId]) -> Iterator[Summary]:
    """Yield the summaries of those sessions that are on this disk."""
    for session in sessions:
        if (opening := reader.get("sessions", (session,))) is None:
            continue
        key = opened_at(opening), session
        if (found := read_row(key, reader.get(summaries.TABLE, key) or b"")) is not None:
            yield found
        elif (kept := load(reader, session)) is not None:
            yield kept.summary()


def _past(one: Summary) -> PastSession:
    return PastSession(one.started, one.ended or one.started, bool(one.complete))
