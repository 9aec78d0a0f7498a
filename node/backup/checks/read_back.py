"""The choice of the chunks that a check reads: those that have gone unchecked longest.

            disk                                            bucket
    daily   all that are new or 15 days old, and            the daily budget
            at least 1/15 of the backup or one sample
    sample  256 MB                                          the daily budget
    damage  everything                                      daily: ten budgets; sample: everything

No chunk on a connected disk stays unread for over 15 days, so the disk can be away for two weeks and is still covered
in 30.

A FUSE driver, as for NTFS, reads the disk through a cache that only root can empty. So a chunk that it has just written
counts as read only after the next mount, or after `CACHED_S`.
"""

import json
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from blake3 import blake3

from consensus.ids import Digest
from consensus.time_units import DAY_MINUTES, DAY_MS, DAY_S, MINUTE_MS
from node.backup.checks.results import RESULT_FILE, CheckRecord, CheckScope, load_check
from node.backup.storage.digests import DigestTable
from node.backup.storage.listing import digest_of
from node.backup.storage.workers import ProgressCallback, as_finished
from node.backup_destinations.repository import SnapshotSeries
from node.files.state_file import OnDamage, StateFile
from node.home.disks import fuse_mounted_at
from pipeline import durable
from pipeline.clock import wall_ms

CYCLE_DAYS: Final = 15
SAMPLE_BYTES: Final = 256_000_000
WIDENING: Final = 10
RUN_S: Final = 300.0
"""How long a daily check reads before it saves its progress and lets a backup run."""
CACHED_S: Final = 2 * DAY_S
_FILE_TIME_SLACK_S: Final = 2
_EVERYTHING: Final = 1 << 62
_TIMES_FILE: Final = "read-times"


def _parse_times(data: bytes) -> DigestTable:
    if blake3(entries := memoryview(data)[32:]).digest() != data[:32]:
        raise ValueError("the checksum does not match")
    return DigestTable(entries)


READ_TIMES: Final = StateFile(
    f"backups/copies/*/{_TIMES_FILE}", _parse_times, OnDamage.REBUILD, "the chunks at one destination are read again"
)


@dataclass(frozen=True, slots=True)
class BackedUpChunk:
    """The object from which a restore would read a chunk."""

    file: Digest
    title: str
    series: SnapshotSeries
    name: str
    size: int


def cache_check(root: Path) -> Callable[[str], bool]:
    """Return a function that says whether reading an object of a directory may not reach the disk."""
    mounted_at, now = fuse_mounted_at(root), wall_ms() / 1000

    def is_cached(name: str) -> bool:
        if mounted_at is not None:
            with suppress(OSError):  # reading it reports that
                written = (root / name).stat().st_mtime
                return written >= mounted_at - _FILE_TIME_SLACK_S and abs(now - written) < CACHED_S
        return False

    return is_cached


class ReadBack:
    """The progress of one check, in a destination's cache directory. `budget` is None for a disk.

    Times are minutes since 1970, and 0 means never.
    """

    def __init__(
        self,
        folder: Path,
        scope: CheckScope,
        budget: int | None,
        is_cached: Callable[[str], bool] = lambda _name: False,
    ) -> None:
        self._folder = folder
        self._is_cached = is_cached
        self.uncounted = set[str]()
        """The objects that were intact, but may have come from a cache."""
        self._is_daily = scope is CheckScope.DAILY
        self._budget = budget
        self._previous = previous = load_check(folder)
        self.is_failure_explored = previous["outcome"] == "failed"
        self._times = READ_TIMES.read(folder / _TIMES_FILE) or DigestTable()
        self._began_ms = wall_ms()
        now = self._began_ms // MINUTE_MS
        # Checks within one minute must still take turns. A time far ahead came from a wrong clock.
        latest = max((at for _, at in self._times.entries() if at < now + DAY_MINUTES), default=0)
        self._now = max(now, latest + 1)
        is_resumed = self._is_daily and previous["owed"] > 0
        self._continues = is_resumed and 0 <= self._now - previous["round"] < DAY_MINUTES
        self._round = previous["round"] if self._continues else self._now
        self._owed = previous["owed"] if is_resumed else 0
        self._has_share = self._continues
        self._is_wide = scope is CheckScope.FULL
        self._chunks = previous["chunks"]

    def widen(self) -> None:
        """Read more, because damage is rarely alone."""
        self._is_wide = True

    def mark_read(self, name: str) -> None:
        """Record that a chunk's object is intact."""
        if self._is_cached(name):
            self.uncounted.add(name)
        else:
            self._times.put(digest_of(name), self._now)

    def mark_damaged(self, name: str) -> None:
        """Take a chunk's object out of the coverage. Its replacement is then among the first to be read."""
        self._times.discard(digest_of(name))
        self.uncounted.discard(name)

    def keep_only(self, chunks: Iterable[BackedUpChunk], missing: int) -> None:
        """Forget the chunks that have gone. The `missing` ones should be there, and count as unread."""
        kept = DigestTable()
        self._chunks = missing
        for chunk in chunks:
            self._chunks += 1
            if at := self._read_at(chunk):
                kept.put(digest_of(chunk.name), at)
        self._times = kept

    def read(
        self,
        chunks: Callable[[], Iterable[BackedUpChunk]],
        is_intact: Callable[[BackedUpChunk], bool],
        spent: int,
        progress: ProgressCallback,
    ) -> None:
        """Read the chunks that are due. `chunks` omits those known to be damaged, and `spent` is the traffic so far."""
        deadline = time.monotonic() + RUN_S
        done = 0

        def unread() -> Iterator[BackedUpChunk]:
            # A daily check reads in several runs, each of which would start with the same uncounted chunks.
            is_left_out = self._is_cached if self._is_daily else self.uncounted.__contains__
            return (chunk for chunk in chunks() if not is_left_out(chunk.name))

        while True:
            was_wide = self._is_wide
            due = self._select(unread(), self._plan(unread(), spent), deadline)
            for chunk, passed in as_finished(lambda chunk: (chunk, is_intact(chunk)), due):
                if passed:
                    self.mark_read(chunk.name)
                else:
                    self.mark_damaged(chunk.name)
                    self.widen()
                self._owed = max(0, self._owed - chunk.size)
                done += chunk.size
                progress(done, done + self._owed)
            if self._is_wide == was_wide:
                return

    def _read_at(self, chunk: BackedUpChunk) -> int:
        at = self._times.get(digest_of(chunk.name)) or 0
        return at if at <= self._now else 0

    def _plan(self, chunks: Iterable[BackedUpChunk], spent: int) -> Counter[int]:
        """Return the bytes to read, by the time of their last reading. That needs no list of chunks in memory."""
        sizes = Counter[int]()
        for chunk in chunks:
            sizes[self._read_at(chunk)] += chunk.size
        left = max(self._owed, 0 if self._has_share else self._share(sizes, spent))
        self._has_share = True
        if self._is_wide and self._is_daily and self._budget is not None:
            left = max(left, WIDENING * self._budget - sum(size for at, size in sizes.items() if at >= self._round))
        elif self._is_wide:
            left = _EVERYTHING
        plan = Counter[int]()
        for at in sorted(at for at in sizes if at < self._round):
            plan[at] = min(left, sizes[at])
            left -= plan[at]
        self._owed = plan.total()
        return plan

    def _share(self, sizes: Counter[int], spent: int) -> int:
        if self._budget is not None:
            return max(self._budget - spent, spent)  # large records must not crowd the chunks out
        if not self._is_daily:
            return SAMPLE_BYTES
        overdue = sum(size for at, size in sizes.items() if not at or self._now - at >= CYCLE_DAYS * DAY_MINUTES)
        return max(overdue, sizes.total() // CYCLE_DAYS, SAMPLE_BYTES)

    def _select(self, chunks: Iterable[BackedUpChunk], plan: Counter[int], deadline: float) -> Iterator[BackedUpChunk]:
        for chunk in chunks:
            if plan[at := self._read_at(chunk)] > 0:
                plan[at] -= chunk.size
                yield chunk
                if self._is_daily and time.monotonic() >= deadline:
                    return

    def count_read(self) -> int:
        """Return the number of chunks that this check has found intact."""
        return len(self.uncounted) + sum(at == self._now for _, at in self._times.entries())

    def abandon(self) -> None:
        """End the day's reading, because the records that name the chunks cannot be read."""
        self._owed = 0

    def save(self, fault: str, repaired: int | None, traffic: int) -> None:
        """Store the progress and the result. `repaired` is None unless a repair came first. Raises OSError."""
        previous = self._previous
        if self._continues and previous["outcome"] == "repaired":
            repaired = (repaired or 0) + previous["repaired"]
        record: CheckRecord = {
            **previous,
            "outcome": "failed" if fault else "passed" if repaired is None else "repaired",
            "at": wall_ms(),
            "fault": fault,
            "repaired": repaired or 0,
            "chunks": self._chunks,
            "read_on": Counter(str(at // DAY_MINUTES) for _, at in self._times.entries()),
        }
        if self._is_daily:
            record.update({"round": self._round, "owed": self._owed, "next_at": self._next_at(traffic, repaired)})
        elif (fault and repaired is None) or previous["at"] > record["at"]:
            record["next_at"] = 0  # the daily check repairs it, or was planned by a wrong clock
        entries = self._times.dump()
        durable.make_directory(self._folder)
        durable.replace(self._folder / _TIMES_FILE, blake3(entries).digest() + entries)
        durable.replace(self._folder / RESULT_FILE, json.dumps(record).encode())

    def _next_at(self, traffic: int, repaired: int | None) -> int:
        """Return when the next daily check is due. A bucket waits until its budget has paid for this one."""
        paid_until = self._previous["next_at"] if self._continues else self._began_ms
        if self._budget and not self._is_wide and repaired is None:
            paid_until += DAY_MS * traffic // self._budget
        return paid_until if self._owed else max(paid_until, self._began_ms + DAY_MS)
