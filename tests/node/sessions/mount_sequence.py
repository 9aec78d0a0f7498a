"""Random faults of really mounted replica disks. Run it in a private mount namespace with a directory and seeds."""

import random
import subprocess
import sys
from itertools import islice
from pathlib import Path
from unittest.mock import patch

from node.exits import UnavailableError
from node.files.failures import load_failures
from node.sessions.storage.replica_move import move_replicas
from node.store.chunks.replicas import replica_path
from tests.node.sessions.volunteer_world import VolunteerWorld

STEPS = 80


class Drive:
    """A file system that is bind-mounted, so that its content can be inspected while it is unplugged."""

    def __init__(self, path):
        self.point, self.content, self.state = path, path.with_suffix(".content"), "missing"
        self.point.mkdir(parents=True)
        self.content.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=8g", "tmpfs", self.content], check=True)
        self.set("rw")

    def set(self, state):
        if self.state != "missing":
            subprocess.run(["umount", self.point], check=True)
        assert not [*self.point.iterdir()], "something was written to the mount point"
        if state != "missing":
            subprocess.run(["mount", "--bind", "-o", state, self.content, self.point], check=True)
        self.state = state


class Sequence:
    """One seed's steps, and the guarantees that hold after each."""

    def __init__(self, folder, seed):
        self.rng = random.Random(seed)
        self.drives = [Drive(folder / "home" / "replicas"), Drive(folder / "usb")]
        self.world = VolunteerWorld(folder / "home", seed=seed)
        self.wanted, self.deleted, self.stored = {}, {}, set()

    def current(self):
        return next(drive for drive in self.drives if drive.point == self.world.files.folder)

    def exists(self, roots):
        return any(replica_path(drive.content, root).exists() for drive in self.drives for root in roots)

    def record(self):
        chunk = self.world.record()
        self.wanted[chunk] = self.world.owner.machine.inventory.deposit(chunk).roots

    def delete(self):
        if self.wanted:
            self.world.delete(chunk := self.rng.choice([*self.wanted]))
            self.deleted[chunk] = self.wanted.pop(chunk)

    def remount(self):
        self.rng.choice(self.drives).set(self.rng.choice(["rw", "rw", "ro", "missing"]))

    def crash_in_move(self):
        self.world.keep_at(setting := self.rng.choice(["", str(self.drives[1].point)]))
        try:
            list(islice(move_replicas(self.world.disk, setting), self.rng.randrange(20)))
        except (OSError, UnavailableError):
            assert any(drive.state != "rw" for drive in self.drives)
        self.world.reboot()

    def lose_records(self):
        if self.current().state == "rw" and not self.world.unconfirmed():
            self.world.lose_records()
            self.world.perform(self.world.upkeep.compare)

    def tend(self):
        self.world.tend(1)
        state, problem = self.current().state, self.world.problem()
        assert not problem if state == "rw" else {"ro": "read-only", "missing": "missing"}[state] in problem, problem

    def check(self):
        world = self.world
        assert self.stored & self.wanted.keys() <= world.held(), "a replica was forgotten"
        assert self.current().state == "rw" or world.held() <= self.stored, "a replica was accepted"
        self.stored |= world.held()
        assert all(self.exists(self.wanted[chunk]) for chunk in world.held()), "a file was lost"
        for chunk, roots in self.deleted.items():
            assert ("out", chunk) in world.owner.rows or not self.exists(roots), "a deletion was confirmed early"

    def play(self):
        steps = [self.record, self.remount, self.tend] * 2
        steps += [self.delete, self.crash_in_move, self.lose_records, self.world.reboot]
        for step in self.rng.choices(steps, k=STEPS):
            step()
            self.check()
        for drive in self.drives:
            drive.set("rw")
        self.world.clock.jump(86_400)
        for _ in range(3):
            self.tend()
        self.check()
        assert self.world.served() >= self.stored & self.wanted.keys()
        assert (self.world.unconfirmed(), load_failures(self.world.home.path)) == (0, {})
        assert not any([*drive.content.rglob("*.*")] for drive in self.drives if drive is not self.current())


if __name__ == "__main__":
    for argument in sys.argv[2:]:
        print("seed", argument, flush=True)
        sequence = Sequence(Path(sys.argv[1], argument), int(argument))
        fstab = Path(sys.argv[1], "fstab")
        fstab.write_text("".join(f"LABEL=usb {drive.point} ext4 nofail\n" for drive in sequence.drives))
        with patch("node.home.mounts.FSTAB", fstab):
            sequence.play()
