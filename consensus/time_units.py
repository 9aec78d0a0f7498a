"""The lengths of the units of time, in milliseconds and in seconds.

They measure durations. A calendar day in a time zone can be longer or shorter, and the chain's epochs, eras and payout
periods are counted in slots (consensus/calendar.py).
"""

from typing import Final

MINUTE_S: Final = 60
HOUR_S: Final = 60 * MINUTE_S
DAY_S: Final = 24 * HOUR_S
WEEK_S: Final = 7 * DAY_S
YEAR_S: Final = 365 * DAY_S

MINUTE_MS: Final = 1000 * MINUTE_S
HOUR_MS: Final = 1000 * HOUR_S
DAY_MS: Final = 1000 * DAY_S
WEEK_MS: Final = 1000 * WEEK_S
YEAR_MS: Final = 1000 * YEAR_S

DAY_MINUTES: Final = DAY_S // MINUTE_S
WEEK_MINUTES: Final = 7 * DAY_MINUTES
