"""The times that must be in the past, by which a clock that is behind is recognised.

A machine without a battery for its clock starts with a plausible date, such as the day on which systemd was built.
"""

import calendar
import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from consensus.time_units import HOUR_MS
from node.exits import CommandError
from node.home.data_directory import Home
from node.network_spec.membership import joined_network
from node.sessions import summaries
from node.sessions.read_home import open_for_reading
from node.sessions.records import WRITTEN
from node.store.reading import has_store
from node.text.console import format_time

RELEASED_MS: Final = calendar.timegm((2027, 1, 1, 0, 0, 0)) * 1000
"""A day shortly before this release."""
TOLERANCE_MS: Final = HOUR_MS
"""How far ahead of the local clock another machine's time may be. Hours of error make onion services unreachable."""
_SAMPLE: Final = 100
"""The number of newest sessions among which the node's own are looked for."""
_CONSENSUS: Final = re.compile(r"^valid-after (\d{4}-\d\d-\d\d \d\d:\d\d:\d\d)$", re.MULTILINE)
_HEAD_BYTES: Final = 4096


def clock_behind(home: Home, now: int) -> str | None:
    """Return why a time of this machine's clock must be wrong, or None if nothing says so. Blocks."""
    what = next((what for what, since in _foreign_times(home) if now < since - TOLERANCE_MS), None)
    # That record may itself have had a wrong time, which must not discredit a synchronised clock for years.
    if what is None and now < (newest := _newest_record(home)) - TOLERANCE_MS and not is_synchronised():
        what = f"this node's recording of {format_time(newest)}"
    return what and f"the clock shows {format_time(now)}, which is before {what} was created"


def is_synchronised() -> bool:
    """Return whether a time service is known to have set the clock."""
    return time_property("NTPSynchronized") == "yes"


def time_property(name: str) -> str:
    """Return a property as named in timedatectl(1), or an empty string without systemd."""
    if shutil.which("timedatectl") is None:
        return ""
    command = ["timedatectl", "show", "-p", name, "--value"]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()


def _foreign_times(home: Home) -> Iterator[tuple[str, int]]:
    """Yield each thing on this disk that another machine has dated, with that time."""
    with suppress(CommandError):  # reported by the check of the network
        if (terms := joined_network(home)) is not None:
            yield "the network file", terms.issued
    for name in ("cached-microdesc-consensus", "cached-consensus"):
        try:
            with (home.tor / "data" / name).open(encoding="ascii", errors="replace") as file:
                match = _CONSENSUS.search(file.read(_HEAD_BYTES))
        except OSError:
            continue
        if match is not None:
            yield "tor's latest list of relays", calendar.timegm(time.strptime(match[1], "%Y-%m-%d %H:%M:%S")) * 1000
    yield "this release of Lucid", RELEASED_MS


def _newest_record(home: Home) -> int:
    """Return when this node's recorder last stored a record. Sessions from other machines have no such row."""
    with suppress(CommandError, OSError):  # the store has its own checks
        if has_store(home.store):
            with open_for_reading(home.records) as reader:
                newest = reader.scan(summaries.TABLE, reverse=True, limit=_SAMPLE)
                rows = [reader.get(WRITTEN, (key[1],)) or b"" for key, _ in newest]
            return max((int.from_bytes(row, "big") for row in rows), default=0)
    return 0
