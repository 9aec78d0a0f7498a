"""An owner who swaps two backup disks and leaves everything else to upkeep."""

import shutil
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import cycle
from pathlib import Path

from node.alerts import load_alerts
from node.health.upkeep import HEALTH
from node.objectstore.backends import DirectoryObjectStore
from node.objectstore.errors import DestinationFullError
from node.search.upkeep import INDEX
from node.sessions.deletions.remains import find_remains
from node.sessions.local import LocalSessions
from node.upkeep.schedule import UpkeepHost
from pipeline.clock import wall_ms
from tests.node.backup.machines import files_in, flip_a_bit
from tests.node.lifecycle import traces
from tests.node.lifecycle.model import Owner
from tests.node.upkeep.single_pass import run_pass

UNATTENDED_ACTIONS = {
    "record": 3,
    "delete": 2,
    "swap": 4,
    "unplug": 1,
    "damage_disk": 2,
    "fill": 1,
    "free": 1,
    "reboot": 2,
    "wait": 3,
    "use_trial": 1,
}
"""Each action and its weight."""


class PowerCut(BaseException):
    """Ends a pass of upkeep at a write."""


@dataclass
class Disk:
    name: str
    path: Path
    capacity: int | None = None
    damaged: dict = field(default_factory=dict)
    """When each session's chunk was last damaged."""
    restored: tuple = ()
    """The sessions and files of the last restore, which need not be repeated."""

    @property
    def used(self):
        return sum(map(len, files_in(self.path).values()))


class AbsentOwner(Owner):
    """Both disks appear at the machine's destination. `put` has to replace `DirectoryObjectStore.put`."""

    def set_up(self):
        self.run("init", "--insecure-plaintext-keys")
        self.mount = self.machine.to[1] / "mount"
        self.mount.mkdir()
        self.hosts = cycle(self.rng.sample(list(UpkeepHost), len(UpkeepHost)))
        self.host = next(self.hosts)
        self.disks, self.connected, self.trial, self.writes_left = [], None, None, None
        self.deleted_on = {}
        for name in ("Blue", "Red"):
            self.unplug()
            self.connected = Disk(name, self.mount)
            self.disks.append(self.connected)
            self.run("backup", "add", self.mount, "--name", name)

    def put(self, write, store, name, data):
        if store.title == str(self.mount):
            assert self.connected, "an empty mount point was written to"
            if self.writes_left is not None:
                self.writes_left -= 1
                if self.writes_left < 0:
                    raise PowerCut
            if data and self.connected.capacity and self.connected.used + len(data) > self.connected.capacity:
                raise DestinationFullError("No space left on device")
        write(store, name, data)

    def step(self, action):
        if getattr(self, action)() is False:
            return
        self.done[action] += 1
        self._check_copies_are_named()
        self._upkeep(minutes=2)
        rows = self._listing(self.machine)
        self._check_listing(rows)
        self._check_copies_are_named()
        for row in self.run("backup", "destinations")["destinations"]:
            (disk,) = (disk for disk in self.disks if disk.name == row["name"])
            self._check_disk(disk, rows, row["check"]["at"])

    def _upkeep(self, *, minutes, with_health=False):
        self.clock.minute += minutes
        # The recordings have no text, and the health check is slow.
        skip = {INDEX} if with_health else {INDEX, HEALTH}
        if self.trial:
            run_pass(self.trial.home, self.trial.secrets, self.host, skip={INDEX, HEALTH})
        run_pass(self.machine.home, self.machine.secrets, self.host, skip=skip)

    # Actions

    def delete(self):
        is_done = super().delete()
        self.deleted_on = dict.fromkeys(self.deleted, self.clock.day) | self.deleted_on
        return is_done

    def unplug(self):
        if self.connected is None:
            return False
        self.connected.path = self.mount.rename(self.mount.with_name(self.connected.name))
        self.connected = None
        return self.mount.mkdir()

    def swap(self):
        disk = self._any([disk for disk in self.disks if disk is not self.connected])
        self.unplug()
        disk.path, self.connected = disk.path.rename(self.mount), disk

    def damage_disk(self):
        intact = [(disk, name) for disk in self.disks for name in self.live if name not in disk.damaged]
        if not (stored := [(disk, name) for disk, name in intact if self._chunk_files(disk, self.live[name])]):
            return False
        disk, name = self._any(stored)
        disk.damaged[name] = wall_ms()
        return self.rng.choice([flip_a_bit, Path.unlink])(*self._chunk_files(disk, self.live[name]))

    def fill(self):
        disk = self.connected or self._any(self.disks)
        disk.capacity = disk.used

    def free(self):
        """Nothing announces the free space, so it takes the next retry to find it."""
        for disk in self.disks:
            disk.capacity = None
        self.clock.minute += 60

    def reboot(self):
        """The power fails during the backup of a new session, and another program starts first afterwards."""
        self.record()
        self.writes_left = self.rng.randrange(6)
        with suppress(PowerCut):
            self._upkeep(minutes=2)
        self.writes_left, self.host = None, next(self.hosts)

    def wait(self):
        self.clock.day += self.rng.choice([3, 7, 16])
        for _ in range(2):
            self._upkeep(minutes=61, with_health=True)
        self._check_alerts()

    def use_trial(self):
        """Restore a trial that keeps running, deletes a session, and lets the others expire."""
        if self.connected is None:
            return False
        if self.trial:
            shutil.rmtree(self.trial.path)
        _, self.trial = replace(self.machine, to=("--to", self.mount)).restore("trial", "--trial")
        self.trial.home.write_settings({"retention": "1 day"})
        if name := self._any(self._listing(self.trial)):
            remains = self.run("delete", name, "--yes", on=self.trial)["remains"]
            assert any(str(self.mount) in one["where"] for one in remains), "the trial does not name the backup"
        return True

    # Invariants

    def _chunk_files(self, disk, session):
        names = traces.chunk_objects(DirectoryObjectStore(disk.path), self.machine.secrets, [session.chunk])
        return [disk.path / name for name in names]

    def _holders(self, session):
        return [disk for disk in self.disks if self._chunk_files(disk, session)]

    def _check_copies_are_named(self):
        home = self.machine.home
        for name, session in self.deleted.items():
            remains = find_remains(LocalSessions.of(home), home.backups, [bytes.fromhex(name)])
            for disk in self._holders(session):
                assert any(one.where.startswith(disk.name) for one in remains), f"the copy on {disk.name} is not named"

    def _check_disk(self, disk, rows, checked_at):
        protected = {
            name
            for name, row in rows.items()
            if any(copy["label"].startswith(disk.name) for copy in row["protection"]["backups"])
        }
        if disk is self.connected:
            assert not any(self._chunk_files(disk, one) for one in self.deleted.values()), "a deletion was not applied"
            assert disk.capacity or protected == set(self.live), "a session has not reached the connected disk"
            assert disk.capacity or wall_ms() - checked_at < 2 * 86_400_000, "the connected disk was not checked"
        disk.damaged = {name: at for name, at in disk.damaged.items() if at > checked_at or name not in protected}
        state = protected - disk.damaged.keys(), files_in(disk.path)
        if state[0] and state != disk.restored:
            copy = shutil.copytree(disk.path, self.mount.with_name("copy"))
            _, other = replace(self.machine, to=("--to", copy)).restore("restored", "--trial")
            assert state[0] <= self._listing(other).keys(), "a protected session cannot be restored"
            self._check_plays(other, state[0])
            shutil.rmtree(other.path)
            shutil.rmtree(copy)
            disk.restored = state

    def firing_alerts(self):
        latest = {stored.alert.alert: stored.alert.state for stored in load_alerts(self.machine.home)}
        return {name for name, state in latest.items() if state == "firing"}

    def _check_alerts(self):
        firing = self.firing_alerts()
        pending = [self.deleted_on[name] for name, session in self.deleted.items() if self._holders(session)]
        if any(self.clock.day - day > 14 for day in pending):
            assert "UpkeepOverdue" in firing, "no alert about an overdue erasure"
        if self.connected is None or not all(map(self._holders, self.live.values())):
            assert firing & {"UpkeepOverdue", "BackupLate", "WorkFails"}, "no alert about an overdue backup"
        elif not self.deleted and not self.connected.capacity:
            assert not firing & {"UpkeepOverdue", "BackupLate"}, "an alert although nothing is overdue"
