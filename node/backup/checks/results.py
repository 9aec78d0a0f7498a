"""The result of each destination's last check, its coverage, and whether the next is due. This needs no keys."""

from enum import StrEnum
from pathlib import Path
from typing import Final, NamedTuple, TypedDict

from consensus.ids import Millis
from consensus.time_units import DAY_MS
from node.backup_destinations.destination import cache_folder, is_bucket
from node.backup_destinations.outcomes import load_backup_status, load_failed_checks
from node.backup_destinations.registry import backup_targets, connected_disks
from node.control.schema import json_as
from node.files.state_file import OnDamage, StateFile
from node.home.hanging import is_hanging
from node.home.settings import Config
from node.text.console import format_count, format_time

COVERAGE_DAYS: Final = 30
RESULT_FILE: Final = "last-check"
_OUTCOMES: Final = ("none", "passed", "repaired", "failed")


class CheckScope(StrEnum):
    """How many chunks a check reads (node/backup/checks/read_back)."""

    DAILY = "daily"
    SAMPLE = "sample"
    FULL = "full"


class _Result(TypedDict):
    outcome: str
    """One of `_OUTCOMES`."""
    at: int
    """The time of the check, or 0 if it is unknown."""
    fault: str
    """The first fault of a check that failed."""
    repaired: int
    """The number of damaged or missing objects that were replaced."""
    chunks: int


class CheckRecord(_Result):
    """What a check stores."""

    read_on: dict[str, int]
    """The number of chunks that were last read on each day since 1970."""
    round: int
    """The minute since 1970 in which the last daily check began. It may take several runs."""
    owed: int
    """The bytes that it has yet to read."""
    next_at: int


class CheckSummary(_Result):
    """The last check of a destination, and how many of its chunks were read back in the last 30 days."""

    chunks_read: int
    percent: int | None
    is_unfinished: bool


class Destinations(NamedTuple):
    """The keys of the backup destinations that are within reach."""

    connected: tuple[str, ...] = ()
    targets: tuple[str, ...] = ()
    unchecked: tuple[str, ...] = ()


def _parse(data: bytes) -> CheckRecord:
    record = json_as(CheckRecord)(data)
    if record["outcome"] not in _OUTCOMES or not all(map(str.isdecimal, record["read_on"])):
        raise ValueError("the outcome or a day is invalid")
    return record


LAST_CHECK: Final = StateFile(
    f"backups/copies/*/{RESULT_FILE}", _parse, OnDamage.REBUILD, "the last check of one destination is unknown"
)


def load_check(folder: Path) -> CheckRecord:
    """Return the record in a destination's cache directory, or an empty one."""
    return LAST_CHECK.read(folder / RESULT_FILE) or CheckRecord(
        outcome="none", at=0, fault="", repaired=0, chunks=0, read_on={}, round=0, owed=0, next_at=0
    )


def is_check_due(state: Path, key: str, now: int) -> bool:
    """Return whether the daily check of a destination should start or continue."""
    record = load_check(cache_folder(state, key))
    return record["owed"] > 0 or not record["at"] - DAY_MS < now < record["next_at"]


def find_destinations(state: Path, config: Config, now: int) -> Destinations:
    """Look for the known destinations. Blocks.

    A disk that hangs is left out. That change makes a backup due, which reports the disk, and so does its recovery.
    """
    connected = {key for key, path in connected_disks(state).items() if not is_hanging(path)}
    targets = [
        key
        for key, location in backup_targets(state, config.backup_to).items()
        if is_bucket(location) or not is_hanging(location)
    ]
    readable = [key for key in targets if key in connected or config.backup_check_mb_per_day]
    unchecked = [key for key in readable if is_check_due(state, key, now) and load_backup_status(state, key).made]
    return Destinations(tuple(sorted(connected)), tuple(sorted(targets)), tuple(sorted(unchecked)))


def check_summary(state: Path, key: str, now: int) -> CheckSummary:
    """Return what is known about a destination, without contacting it."""
    from node.backup_destinations.cache import read_cached_snapshots  # a waiting scheduler does not need it

    record = load_check(cache_folder(state, key))
    # Releases up to 0.4.0 stored only the warning about a failed test and the snapshot that passed one.
    if record["outcome"] != "failed" and (warning := load_failed_checks(state).get(key)):
        record.update({"outcome": "failed", "at": 0, "fault": warning})
    elif record["outcome"] == "none" and load_backup_status(state, key).drilled:
        record["outcome"] = "passed"
    chunks = max([record["chunks"], *(newest.chunks for newest in read_cached_snapshots(state, key)[:1])])
    read = sum(count for day, count in record["read_on"].items() if -1 <= now // DAY_MS - int(day) < COVERAGE_DAYS)
    return {
        "outcome": record["outcome"],
        "at": record["at"],
        "fault": record["fault"],
        "repaired": record["repaired"],
        "chunks": chunks,
        "chunks_read": read,
        "percent": 100 * read // chunks if chunks else None,
        "is_unfinished": record["owed"] > 0,
    }


def describe_coverage(percent: int) -> str:
    """Return a destination's coverage in words."""
    return f"{percent} % read back in the last {COVERAGE_DAYS} days"


def describe_check(summary: CheckSummary) -> str:
    """Return the last result and the coverage in one line."""
    if summary["outcome"] == "none":
        return "not checked yet"
    check = f"the check of {format_time(Millis(summary['at']))}" if summary["at"] else "the last check"
    repaired = format_count(summary["repaired"], "object") if summary["repaired"] else "the backup"
    outcome = {"passed": "passed", "repaired": f"repaired {repaired}", "failed": "FAILED"}[summary["outcome"]]
    return f"{check} {outcome}" + ("" if summary["percent"] is None else f"; {describe_coverage(summary['percent'])}")
