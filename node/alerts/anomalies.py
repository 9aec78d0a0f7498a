"""Detects unusual sessions: very long ones, many aborted ones, and many refused guests. Pure.

A session's duration is compared with the median of recent durations on a logarithmic scale, in units of the median
absolute deviation. A week of unusual sessions moves neither statistic much. tests/node/alerts/test_anomalies.py
simulates how often ordinary months raise an alert.
"""

import math
from collections import deque
from collections.abc import Callable, Sequence
from statistics import median
from typing import Final, NamedTuple

from consensus.ids import Millis
from consensus.time_units import DAY_MS, HOUR_MS
from node.alerts import Alert, Severity
from node.text.console import format_count, span

KNOWN_LEAST: Final = 20
"""The minimum number of earlier sessions needed before a duration can count as unusual."""
KNOWN: Final = 200
FAR: Final = 5.0
"""The distance from the median duration, in median absolute deviations, beyond which a session is unusual."""
TIMES: Final = 3
"""A session of a day or more is also unusual at this multiple of the 95th percentile, which matters when both short and
long sessions are common.
"""
SPREAD_LEAST: Final = math.log(1.5)
"""The minimum deviation, so that a two-hour session raises no alert for an owner who always records one hour."""
LONG_MS: Final = 2 * HOUR_MS
SHORT_MS: Final = 60_000
BROKEN_LEAST: Final = 6
COMPARED_DAYS: Final = 30
REFUSED: Final = 10


class PastSession(NamedTuple):
    """The properties of a finished session that anomaly detection uses."""

    began: Millis
    ended: Millis
    complete: bool
    """Whether the recorder closed it normally."""

    @property
    def length_ms(self) -> int:
        """The duration; at least 1, because the clock may have been set back."""
        return max(1, self.ended - self.began)

    @property
    def broke_off(self) -> bool:
        """Whether the session was interrupted or too short to be useful."""
        return not self.complete or self.length_ms < SHORT_MS


def check_length(session: PastSession, before: Sequence[PastSession]) -> Alert | None:
    """Return an alert if the session that just ended was unusually long. `before` lists earlier ones, oldest first."""
    lengths = sorted(past.length_ms for past in before[-KNOWN:] if not past.broke_off)
    if len(lengths) < KNOWN_LEAST or session.length_ms < LONG_MS:
        return None
    usual = median(lengths)
    long = lengths[len(lengths) * 19 // 20]
    spread = max(SPREAD_LEAST, 1.4826 * median(abs(math.log(length / usual)) for length in lengths))
    if session.length_ms < usual * math.exp(FAR * spread) and session.length_ms < max(DAY_MS, TIMES * long):
        return None
    message = f"a session lasted {span(session.length_ms)}, but yours usually last {span(usual)}: was it left running?"
    return Alert("SessionLength", message, Severity.INFO, since=session.began)


def check_interrupted(ended: Sequence[PastSession]) -> Alert | None:
    """Return an alert if any of the recordings that just ended was interrupted."""
    lost = [session for session in ended if not session.complete and not session.length_ms < SHORT_MS]
    if not lost:
        return None
    longest = max(lost, key=lambda session: session.length_ms)
    what = format_count(len(lost), "recording was", "recordings were")
    message = (
        f"{what} cut short after {span(longest.length_ms)}, for example by a crash or power failure: "
        "everything recorded until then is kept, and `lucid-node sessions` lists it as incomplete"
    )
    return Alert("SessionCutShort", message, Severity.INFO, since=longest.began)


def check_aborted(sessions: Sequence[PastSession], now: Millis) -> Alert | None:
    """Return an alert if many more sessions were aborted in the last day than on a day of the previous month."""
    days = [0] * COMPARED_DAYS
    for session in sessions:
        if session.broke_off and 0 <= (day := (now - session.began) // DAY_MS) < len(days):
            days[day] += 1
    today, *earlier = days
    usual = sorted(earlier)[-3]
    if today < BROKEN_LEAST + 2 * usual:
        return None
    message = (
        f"{today} sessions in the last 24 hours were interrupted or lasted less than a minute: "
        "check whether a program or a guest is starting them"
    )
    return Alert("SessionsAbandoned", message, Severity.WARNING, since=Millis(now - DAY_MS))


class RefusedGuests:
    """Counts refused guests, and raises at most one alert a day if there are many."""

    def __init__(self, now: Callable[[], Millis], notify: Callable[[Alert], object]) -> None:
        self._now = now
        self._notify = notify
        self._times = deque[Millis](maxlen=REFUSED)
        self._alerted = Millis(0)

    def note(self) -> None:
        """Count one refused guest."""
        now = self._now()
        self._times.append(now)
        if len(self._times) < REFUSED or now - self._times[0] > HOUR_MS or now - self._alerted < DAY_MS:
            return
        self._alerted = now
        message = (
            f"{REFUSED} guests were refused access to your desktop within an hour, so someone may be guessing "
            "invitations: end the session to cancel its invitations, "
            "and review standing access with `lucid-node grants`"
        )
        self._notify(Alert("GuestsRefused", message, Severity.WARNING, since=self._times[0]))
