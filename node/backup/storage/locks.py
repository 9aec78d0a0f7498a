"""Locks between the machines that share a destination, built like restic's from put, list, get and delete.

    locks/‹owner›/‹id›-write-‹n›      held by `backup` and `backup forget`; there is one writer at a time
    locks/‹owner›/‹id›-read-‹n›       held by `backup restore` and `backup check`; a writer deletes nothing meanwhile
    locks/‹owner›/‹id›-released       ends a lock where deleting is not allowed

A process stores its lock and then lists the others, so of two that start together at least one sees the other. No
object is overwritten: a renewal stores number n + 1.

Whether a lock is stale is a guess, since clocks can be wrong and laptops sleep. Safety does not depend on that guess:
the holder checks that its lock is still there before it writes a snapshot and while it deletes, and stops if it is not.
"""

import json
import os
import re
import secrets
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

from consensus.time_units import MINUTE_MS
from node.backup_destinations.cache import DestinationCache, directory_id
from node.backup_destinations.marker import DestinationKey
from node.backup_destinations.repository import ObjectChangedError
from node.exits import CommandError, UnavailableError
from node.objectstore.backends import ObjectStore
from node.objectstore.errors import DeleteRefusedError, DestinationFullError, ObjectNotFoundError
from node.text.console import format_time
from pipeline.clock import uptime_ms, wall_ms

RENEW_S: Final = 300.0
STALE_MS: Final = 1_800_000
TRUSTED_S: Final = 5.0
"""How long a holder keeps deleting after it last saw its own lock."""
ATTEMPTS: Final = 3
_NAME: Final = re.compile(r"([0-9a-f]{16})-(?:(read|write)-(\d{1,9})|released)")


class LockedError(UnavailableError):
    """Another process holds a lock on the destination."""


class LockLostError(UnavailableError):
    """Another machine removed this process's lock."""


@dataclass(frozen=True, slots=True)
class LockHolder:
    """The content of a lock."""

    at: int
    host: str
    pid: int
    system: str
    """The boot and the PID namespace in which `pid` is valid. A reader adds "/" and the ID of its data directory,
    because earlier releases cannot read a lock with another field."""


@dataclass(frozen=True, slots=True)
class StoredLock:
    """The objects of one lock at a destination, oldest first."""

    lock_id: str
    is_write: bool
    objects: tuple[str, ...]
    is_released: bool


class DestinationLocks:
    """The locks of one owner at one destination. `known` is None for a restore, which has no local cache."""

    def __init__(
        self, store: ObjectStore, key: DestinationKey, known: DestinationCache | None, *, append_only: bool = False
    ) -> None:
        self._store = store
        self._key = key
        self._known = known
        self._append_only = append_only
        self._folder = f"locks/{key.owner}/"
        self._id = ""
        self._mode = ""
        self._reader = ""
        self._number = 0
        self._confirmed = (0.0, 0.0)
        self._has_readers = False
        self._mutex = threading.RLock()

    @contextmanager
    def writing(self) -> Iterator[None]:
        """Hold the write lock. The caller holds the data directory's backup lock. Raises LockedError."""
        for attempt in range(1, ATTEMPTS + 1):
            self._refuse_if_locked()
            with self._held("write"):
                if not any(lock.is_write for lock in self._others()):
                    yield
                    return
            time.sleep(secrets.randbelow(500 * attempt) / 1000)  # both started together, and both have stepped back
        raise LockedError(f"other machines keep locking {self._store.title}: try again later")

    @contextmanager
    def reading(self, root: Path | None = None) -> Iterator[None]:
        """Hold a read lock if the destination accepts one: a restore must also work with read-only access.

        `root` is the data directory that the caller restores, or whose backup lock it holds.
        """
        self._reader = "" if root is None else f"/{directory_id(root)}"
        if self._key.marker_id(self._store) is None:
            yield
            return
        with self._held("read"):
            yield

    def confirm(self) -> None:
        """Check that this process still holds the write lock. Raises LockLostError."""
        with self._mutex:
            started = _clocks()
            locks = self._list()
            ours = [lock for lock in locks if lock.lock_id == self._id and not lock.is_released]
            if not ours or self._name(self._number) not in ours[0].objects:
                raise LockLostError(
                    f"this backup lost its lock on {self._store.title}, so it stopped: the disk was unplugged, "
                    "or another "
                    "machine took over while this one was asleep. Run the command again"
                )
            self._has_readers = any(not lock.is_write and not lock.is_released for lock in locks)
            self._confirmed = started

    def check_before_delete(self) -> None:
        """Raise LockLostError if the lock is gone, and LockedError while another process reads the backup."""
        with self._mutex:
            if any(abs(now - then) > TRUSTED_S for now, then in zip(_clocks(), self._confirmed, strict=True)):
                self.confirm()
            if self._has_readers:
                raise LockedError("a restore or a restore test is reading the backup")

    def remove_object(self, name: str) -> None:
        """Remove backed-up data. Raises DeleteRefusedError, and the errors of `check_before_delete`."""
        self.check_before_delete()
        self._store.remove(name)

    def unlock(self, *, everything: bool) -> tuple[int, list[str]]:
        """Remove the stale locks, or all. Return how many were removed, and a description of each that stays."""
        removed = 0
        staying = list[str]()
        for lock in self._others():
            if everything or (described := self._describe_live(lock)) is None:
                self._remove(lock)
                removed += 1
            else:
                staying.append(described)
        return removed, staying

    def _refuse_if_locked(self) -> None:
        for lock in self._list():
            described = None if lock.is_released else self._describe_live(lock)
            if described is None:
                self._remove(lock)
            elif lock.is_write:
                raise LockedError(
                    f"{self._store.title} is locked by {described}: wait for that backup to end. If it is not running, "
                    f"the lock expires after {STALE_MS // MINUTE_MS} minutes; "
                    "`lucid-node backup unlock --all` removes it now"
                )

    def _describe_live(self, lock: StoredLock) -> str | None:
        """Return a description of a lock's holder, or None if the lock is stale."""
        if self._known is not None and lock.lock_id in self._known.read_note("lock"):
            return None  # left by an earlier run in this data directory, whose backup lock we hold now
        try:
            holder = LockHolder(**json.loads(self._key.get(self._store, lock.objects[-1])))
        except ObjectNotFoundError:  # renewed or released just now
            return "another process"
        except (ObjectChangedError, UnavailableError, ValueError, TypeError):
            return None if self._is_unchanged(lock) else "a process whose lock cannot be read"
        if self._has_ended(holder):
            return None
        if wall_ms() - holder.at > STALE_MS or (holder.at > wall_ms() and self._is_unchanged(lock)):
            return None
        return f"process {holder.pid} on {holder.host} (last renewed {format_time(holder.at)})"

    def _has_ended(self, holder: LockHolder) -> bool:
        """Return whether a lock's process has exited, or read for this data directory before the last boot."""
        system, _, directory = holder.system.partition("/")
        if system and system == _system():
            return not _is_running(holder.pid)
        is_ours = self._known is not None and directory == directory_id(self._known.state.parent)
        return is_ours and holder.host == os.uname().nodename

    def _is_unchanged(self, lock: StoredLock) -> bool:
        """Return whether this node saw the same renewal long ago. That works whatever the holder's clock says."""
        if self._known is None:
            return False
        seen = self._known.read_note("seen-locks")
        for name, _, at in (entry.partition(" ") for entry in seen):
            if name == lock.objects[-1] and at.isdecimal():
                return abs(wall_ms() - int(at)) > STALE_MS
        self._known.save_note("seen-locks", [*seen[-99:], f"{lock.objects[-1]} {wall_ms()}"])
        return False

    @contextmanager
    def _held(self, mode: str) -> Iterator[None]:
        self._id = os.urandom(8).hex()
        self._mode = mode
        self._number = 0
        if self._known is not None and mode == "write":
            self._known.save_note("lock", [self._id])
        stop = threading.Event()
        renewer = threading.Thread(target=self._renew_until, args=(stop,), daemon=True)
        try:
            with suppress(*([CommandError] if mode == "read" else [])):
                self._put(0)
                renewer.start()
            yield
        finally:
            stop.set()
            if renewer.ident is not None:  # it was started, and may have seen `stop` already
                renewer.join()
                with suppress(CommandError):  # a lock that stays behind becomes stale
                    self._remove(StoredLock(self._id, mode == "write", (self._name(self._number),), is_released=False))

    def _renew_until(self, stop: threading.Event) -> None:
        while not stop.wait(RENEW_S):
            with suppress(CommandError):  # the next `confirm` reports a lock that was lost
                self.renew()

    def renew(self) -> None:
        """Store the lock again with the current time. Raises LockLostError instead of reviving a removed lock."""
        with self._mutex:
            self.confirm()
            self._put(self._number + 1)
            try:
                self.confirm()  # the previous object, which another machine may have removed in between
            except LockLostError:
                self._delete(self._name(self._number + 1))
                raise
            self._number += 1
            self._delete(self._name(self._number - 1))

    def _name(self, number: int) -> str:
        return f"{self._folder}{self._id}-{self._mode}-{number}"

    def _put(self, number: int) -> None:
        holder = LockHolder(wall_ms(), os.uname().nodename, os.getpid(), _system() + self._reader)
        try:
            self._key.put(self._store, self._name(number), json.dumps(asdict(holder)).encode())
        except DestinationFullError:  # an empty file needs no block, and others respect a lock that they cannot read
            self._store.put(self._name(number), b"")

    def _remove(self, lock: StoredLock) -> None:
        released = f"{self._folder}{lock.lock_id}-released"
        if all(map(self._delete, lock.objects)):
            if lock.is_released:
                self._delete(released)
        elif not lock.is_released:
            self._key.put(self._store, released, b"")

    def _delete(self, name: str) -> bool:
        if not self._append_only:
            try:
                self._store.remove(name)
            except DeleteRefusedError:
                self._append_only = True  # do not try again for each lock of earlier runs
        return not self._append_only

    def _others(self) -> list[StoredLock]:
        return [lock for lock in self._list() if lock.lock_id != self._id and not lock.is_released]

    def _list(self) -> list[StoredLock]:
        groups = dict[str, list[re.Match[str]]]()
        for name in self._store.names(self._folder):
            if match := _NAME.fullmatch(name.removeprefix(self._folder)):
                groups.setdefault(match[1], []).append(match)
        locks = []
        for lock_id, matches in groups.items():
            renewals = sorted((match for match in matches if match[2]), key=lambda match: int(match[3]))
            objects = tuple(self._folder + match[0] for match in renewals)
            is_write = any(match[2] == "write" for match in renewals)
            locks.append(StoredLock(lock_id, is_write, objects, is_released=len(renewals) < len(matches)))
        return locks


def _clocks() -> tuple[float, float]:
    """Return the boot-time clock, which counts a suspend, and the wall clock, which shows a paused virtual machine."""
    return uptime_ms() / 1000, wall_ms() / 1000


def _system() -> str:
    try:
        boot = Path("/proc/sys/kernel/random/boot_id").read_text(encoding="utf-8").strip()
        return f"{boot} {os.readlink('/proc/self/ns/pid')}"
    except OSError:
        return ""


def _is_running(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        pass  # another user's process
    return True
