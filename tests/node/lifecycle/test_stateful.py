"""Whatever an owner does, protected sessions can be restored and played, and deleted ones cannot be found."""

import re
import tempfile
import time
from contextlib import ExitStack, closing
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest

from node.objectstore.backends import DirectoryObjectStore
from tests.node.backup.machines import Machine
from tests.node.backup.servers import KEYS, bucket, rclone
from tests.node.lifecycle.model import ACTIONS, Owner
from tests.node.lifecycle.unattended import UNATTENDED_ACTIONS, AbsentOwner
from tests.seeds import each_seed

pytestmark = pytest.mark.component


@pytest.fixture
def new_owner(tmp_path, capsys, monkeypatch):
    (tmp_path / "passphrase").write_text("correct horse battery staple\n")
    monkeypatch.setenv("LUCID_PASSPHRASE_FILE", str(tmp_path / "passphrase"))
    clock, read = SimpleNamespace(day=0, minute=0), time.clock_gettime_ns

    def read_ahead(which):
        return read(which) + (clock.day * 1440 + clock.minute) * 60 * 10**9 * (which == time.CLOCK_REALTIME)

    monkeypatch.setattr("time.clock_gettime_ns", read_ahead)  # a recording reads this one
    monkeypatch.setattr("time.time_ns", lambda: read_ahead(time.CLOCK_REALTIME))
    with ExitStack() as stack:

        def start(destination, seed, kind=Owner):
            # Memory is the only other disk that every machine has.
            disk = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm")))
            to, store = ("--to", disk), DirectoryObjectStore(disk)
            if destination == "s3":
                port = stack.enter_context(rclone(disk))
                (tmp_path / "bucket.keys").write_text(f"{KEYS.access}\n{KEYS.secret}\n")
                to = ("--to", f"http://127.0.0.1:{port}/bucket", "--keys-file", tmp_path / "bucket.keys")
                store = stack.enter_context(closing(bucket(port)))
            return kind(Machine(tmp_path / "home", to, capsys), store, clock, Random(seed))

        yield start


@pytest.fixture
def absent_owner(new_owner, monkeypatch):
    def start(seed):
        monkeypatch.delenv("LUCID_PASSPHRASE_FILE")
        monkeypatch.setattr("node.home.disks.mounted_disks", list)
        owner, write = new_owner("directory", seed, AbsentOwner), DirectoryObjectStore.put
        monkeypatch.setattr(DirectoryObjectStore, "put", lambda *arguments: owner.put(write, *arguments))
        return owner

    return start


def play(owner, actions):
    for count, action in enumerate(actions, 1):
        try:
            owner.step(action)
        except Exception as error:
            error.add_note(f"after: {' '.join(actions[:count])}")
            raise


def shuffled(seed, rounds, weights=ACTIONS):
    actions = [action for action, weight in weights.items() for _ in range(weight * rounds)]
    Random(seed).shuffle(actions)
    return actions


def test_random_actions(new_owner):
    play(owner := new_owner("directory", 1), ["record", "backup", *shuffled(1, 1)])
    assert set(owner.done) == set(ACTIONS)


async def nothing(*_):
    return [], []


async def file_time(retention, session):
    return await retention._last_write_time(session)


FAULTS = {
    "recordings are left out": ("backup.create.includes_recordings", lambda *_, **__: False, "protection is wrong"),
    "snapshots keep journals": ("backup.deletions.rewriting.SESSION_FILE", re.compile(b"(?!)"), "remains in journals"),
    "backups are not erased": ("backup.erasure.known_destinations", lambda _: [], "remains in"),
    "the redo log keeps text": ("store.redo.LoggedStore.drop_history", nothing, "text remains in redo"),
    "age is a file's time": ("sessions.deletions.retention.Retention._end_time", file_time, "sessions differ"),
    "retention needs a daemon": ("sessions.recording.recovery._apply_retention", nothing, "sessions differ"),
    "imported keys block a restore": ("backup.restore_target._has_data", lambda _: True, "is not empty"),
}


@pytest.mark.long
@pytest.mark.parametrize("fault", FAULTS)
def test_random_actions_find_a_planted_fault(new_owner, monkeypatch, fault):
    target, replacement, symptom = FAULTS[fault]
    monkeypatch.setattr(f"node.{target}", replacement)
    with pytest.raises(AssertionError, match=symptom):
        play(new_owner("directory", 2), shuffled(2, 2))


@pytest.mark.long
@pytest.mark.parametrize("destination", ["directory", "s3"])
@pytest.mark.parametrize("seed", each_seed(0, 4))
def test_many_random_actions(new_owner, destination, seed):
    play(owner := new_owner(destination, seed), shuffled(seed, 2))
    assert owner.deleted


def test_unattended_disks(absent_owner):
    play(owner := absent_owner(1), ["record", "swap", *shuffled(1, 1, UNATTENDED_ACTIONS)])
    assert set(owner.done) == set(UNATTENDED_ACTIONS)


LATE_ERASURE = ["record", "swap", "delete", *["wait"] * 5]
"""A deleted session stays on an absent disk for over two weeks, which few random orders bring about."""
UNATTENDED_FAULTS = {
    "absent disks are forgotten": ("sessions.deletions.remains.possible_copies", lambda *_: [], "name"),
    "returning disks are not checked": ("backup.checks.results.is_check_due", lambda *_: False, "was not checked"),
    "nothing is overdue": ("upkeep.problems.overdue_work", lambda *_: [], "no alert"),
    "a trial erases": ("backup.restore.begin_trial", lambda *_: None, "trial does not|cannot be restored"),
}


@pytest.mark.long
@pytest.mark.parametrize("fault", UNATTENDED_FAULTS)
def test_unattended_disks_reveal_a_planted_fault(absent_owner, monkeypatch, fault):
    target, replacement, symptom = UNATTENDED_FAULTS[fault]
    monkeypatch.setattr(f"node.{target}", replacement)
    with pytest.raises(AssertionError, match=symptom):
        play(absent_owner(2), LATE_ERASURE if fault == "nothing is overdue" else shuffled(2, 3, UNATTENDED_ACTIONS))


@pytest.mark.long
def test_late_erasure_raises_an_alert_until_the_disk_returns(absent_owner):
    play(owner := absent_owner(2), [*LATE_ERASURE, "swap", "wait"])
    assert owner.deleted
    assert "UpkeepOverdue" not in owner.firing_alerts()


@pytest.mark.long
@pytest.mark.parametrize("seed", each_seed(0, 3))
def test_many_unattended_disks(absent_owner, seed):
    play(owner := absent_owner(seed), shuffled(seed, 2, UNATTENDED_ACTIONS))
    assert owner.deleted
