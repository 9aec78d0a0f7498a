"""An owner who does random things with one machine and its backup, beside a simple model of the outcome."""

import os
import shutil
import subprocess
import sys
import time
from collections import Counter
from contextlib import contextmanager
from dataclasses import dataclass, field, replace

from node.sessions.records import load
from node.store.reading import read_only
from node.wallet.passphrases import unlock
from tests.node.backup.machines import flip_a_bit
from tests.node.lifecycle import traces
from tests.system.waiting import wait_blocking

RETENTION_DAYS = 30
RECORDER = """
import sys, time
read, ahead = time.clock_gettime_ns, int(sys.argv[1]) * 86_400 * 10**9
time.clock_gettime_ns = lambda clock: read(clock) + ahead * (clock == time.CLOCK_REALTIME)
time.time_ns = lambda: time.clock_gettime_ns(time.CLOCK_REALTIME)
from node.cli import main
sys.exit(main(["--home", sys.argv[2], "record", "--input", "-"]))
"""
ACTIONS = {
    "record": 4,
    "annotate": 4,
    "hold": 2,
    "delete": 3,
    "retention": 2,
    "backup": 4,
    "backup_while_recording": 1,
    "forget": 1,
    "rotate": 1,
    "damage": 2,
    "damage_backup": 1,
    "lose_disk": 2,
    "restore_oldest": 1,
    "join": 1,
}
"""Each action and its weight."""


@dataclass(frozen=True)
class Session:
    content: bytes
    day: int
    chunk: bytes
    label: str = ""
    is_held: bool = False
    secrets: set = field(default_factory=set)
    """Every text that was ever written about it, and the ends of the ciphertexts that held one."""


class Owner:
    """`clock.day` moves the clock of this process. `store` is the destination that `machine` backs up to."""

    def __init__(self, machine, store, clock, rng):
        self.machine, self.store, self.clock, self.rng = machine, store, clock, rng
        self.live, self.deleted = {}, {}
        self.saved = None
        """The sessions as the newest snapshot has them."""
        self.unfinished = {}
        """The session that was being recorded during the newest snapshot."""
        self.journaled = set()
        self.spoiled = set()
        """The sessions whose backup is damaged."""
        self.done = Counter()
        self._restored = None
        self.set_up()

    def set_up(self):
        self.run("init")
        self.machine.home.write_settings({"retention": f"{RETENTION_DAYS} days"})

    def run(self, *words, code=0, on=None):
        outcome = (on or self.machine).run(*words)
        assert outcome.code == code, (words, outcome)
        return outcome.result

    def step(self, action):
        """Do an action if it is possible now, and check the invariants."""
        if getattr(self, action)() is False:
            return
        self.done[action] += 1
        rows = self._listing(self.machine)
        self._check_listing(rows)
        self._check_protection(rows)
        self._check_erased(self.machine.home)

    # Actions

    def record(self):
        (source := self.machine.path.with_name("input")).write_bytes(content := self.rng.randbytes(3000))
        self._add(self.run("record", "--input", source)["session"], content)

    def _add(self, name, content):
        with read_only(self.machine.home.store) as reader:
            (chunk,) = load(reader, bytes.fromhex(name)).chunks
        self.live[name] = Session(content, self.clock.day, chunk.file)

    def _any(self, names):
        return self.rng.choice(list(names)) if names else None

    def _text(self, name):
        self.live[name].secrets.add((text := f"private-{self.rng.randbytes(6).hex()}").encode())
        return text

    def annotate(self):
        if not (name := self._any(self.live)):
            return False
        self.run("note", name, self._text(name))
        self.run("label", name, label := self._text(name))
        self.live[name] = replace(self.live[name], label=label)
        return True

    def hold(self):
        if not (name := self._any(self.live)):
            return False
        session = self.live[name]
        self.run("hold", name, "--reason", self._text(name), *["--release"] * session.is_held)
        self.live[name] = replace(session, is_held=not session.is_held)
        return True

    def delete(self):
        """Prefer a session whose journal was backed up, because those are rare."""
        if not (name := self._any([name for name in self.live if name in self.journaled] or self.live)):
            return False
        self.run("delete", name, "--yes", code=int(self.live[name].is_held))
        if not self.live[name].is_held:
            self.deleted[name] = self.live.pop(name)
        return True

    def retention(self):
        """Let three weeks pass. No daemon runs, so the owner's recordings give the notice and then apply it."""
        self.clock.day += 19
        due = [name for name, one in self.live.items() if self.clock.day - one.day > RETENTION_DAYS and not one.is_held]
        self.record()
        self.clock.day += 2
        self.record()
        self.deleted |= {name: self.live.pop(name) for name in due}

    def backup(self):
        self.run("backup", *self.machine.to)
        self.saved, self.unfinished, self.spoiled = dict(self.live), {}, set()

    def backup_while_recording(self):
        content, journals = self.rng.randbytes(3000), self.machine.home.journals.path
        command = [sys.executable, "-P", "-c", RECORDER, str(self.clock.day), str(self.machine.path)]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, bufsize=0) as recorder:
            recorder.stdin.write(content)
            (journal,) = wait_blocking(
                "journal", lambda: [file for file in journals.glob("*/*.journal") if file.stat().st_size > len(content)]
            )
            self.backup()
        assert recorder.returncode == 0
        self._add(name := journal.parent.name, content)
        self.unfinished = {name: self.live[name]}
        self.journaled.add(name)

    def forget(self):
        if self.saved is None:
            return False
        return self.run("backup", "forget", "--before", "2200-01", *self.machine.to)

    def rotate(self):
        self.run("keys", "rotate")

    def damage(self):
        if not (name := self._any(self.live)):
            return False
        (file,) = self.machine.home.chunks.glob(f"*/{self.live[name].chunk.hex()}*")
        flip_a_bit(file)
        is_repairable = name in self._protected()
        self.run("scrub", code=0 if is_repairable else 1)
        if not is_repairable:
            flip_a_bit(file)
        return self._check_plays(self.machine, [name])

    def damage_backup(self):
        """Only a check can notice this, so the owner runs one."""
        if not (name := self._any(self._protected())):
            return False
        for damaged in traces.chunk_objects(self.store, unlock(self.machine.home, None), [self.live[name].chunk]):
            self.store.put(damaged, self.store.get(damaged)[::-1])
        self.spoiled.add(name)
        self._restored = None
        return self.run("backup", "check", "--all", *self.machine.to, code=1)

    def lose_disk(self):
        if self.saved is None or self.spoiled & self.live.keys():
            return False
        keys = shutil.copy(self.machine.home.vault, self.machine.path.with_name("keys"))
        shutil.rmtree(self.machine.path)
        if self.rng.random() < 0.5:
            self.run("keys", "import", keys)
        self.run("backup", "restore", self.machine.path, "--replace-original", "--keys", keys, *self.machine.to)
        for file in self.machine.home.chunks.glob("*/*"):  # the kernel's clock has not moved with ours
            os.utime(file, ns=(time.time_ns(),) * 2)
        self.run("recover")
        self.live = {name: one for name, one in self.saved.items() if name not in self.deleted}
        for name in self.unfinished.keys() - self.deleted.keys():
            self._add(name, self.unfinished[name].content)
            self.live[name] = replace(self.live[name], day=self.unfinished[name].day)
        return self._check_plays(self.machine, self.live)

    def restore_oldest(self):
        if self.saved is None:
            return False
        with self._restore("--snapshot", self.machine.snapshots()[0]) as other:
            self.run("recover", on=other)
            assert not self._listing(other).keys() & self.deleted.keys(), "a deleted session has returned"
            return self._check_erased(other.home)

    def join(self):
        """In a network, a destination that has the recordings keeps getting them."""
        if self.machine.home.network.exists() or self.saved is None:
            return False
        (file := self.machine.path.with_name("network")).unlink(missing_ok=True)
        self.run("network", "create", "club", "--mode", "sandbox", "--out", file)
        return self.run("network", "join", file)

    # Invariants

    def _protected(self):
        return [name for name in self.live if name in (self.saved or ()) and name not in self.spoiled]

    def _listing(self, machine):
        return {
            row["session"]: row for row in self.run("sessions", on=machine)["sessions"] if row["state"] != "deleted"
        }

    def _check_listing(self, rows):
        listed = {name: (row["label"], row["legal_hold"]) for name, row in rows.items()}
        assert listed == {name: (one.label, one.is_held) for name, one in self.live.items()}, "the sessions differ"

    def _check_protection(self, rows):
        reported = {name for name, row in rows.items() if row["protection"]["level"] != "unprotected"}
        assert reported == set(self._protected()), "the protection is wrong"
        state = reported, dict(self.store.names(""))
        if reported and state != self._restored:
            with self._restore() as other:
                self._check_plays(other, reported)
            self._restored = state

    @contextmanager
    def _restore(self, *words):
        outcome, other = self.machine.restore("restored", *words)
        assert outcome.code == 0 or (outcome.code == 1 and self.spoiled & self.live.keys()), outcome
        yield other
        shutil.rmtree(other.path)

    def _check_plays(self, machine, names):
        out = machine.path.with_name("played")
        for name in names:
            self.run("extract", name, "--raw", "--out", out, on=machine)
            assert out.read_bytes() == self.live[name].content
            out.unlink()

    def _check_erased(self, home):
        keys = unlock(self.machine.home, None)
        assert {entry.name for entry in home.path.iterdir()} <= set(traces.PATHS), "an undeclared entry"
        for where, value in [*traces.in_home(home), *traces.at_destination(self.store, keys)]:
            if where.startswith("admin-log/"):
                continue
            plain = traces.decrypted(value, keys)
            for session in self.live.values() if plain != value else ():
                if any(secret in plain for secret in session.secrets):
                    session.secrets.add(value[-24:])
            for name, session in self.deleted.items():
                is_its_file = name in where or session.chunk.hex() in where
                assert not is_its_file, f"a deleted session remains in {where}"
                assert not any(secret in plain for secret in session.secrets), f"deleted text remains in {where}"
        chunks = [session.chunk for session in self.deleted.values()]
        assert not traces.chunk_objects(self.store, keys, chunks), "a deleted chunk remains in the backup"
