"""Random operations on an original and on a copy that was restored elsewhere without an answer."""

import shutil
from random import Random
from unittest.mock import Mock

import pytest

from node.alerts import load_alerts
from node.backup.upkeep_jobs import back_up_job
from node.backup_destinations.registry import load_receipts
from node.exits import UnavailableError
from node.home.trial_restore import is_assumed_replacement
from tests.node.backup.machines import Machine, move_away
from tests.seeds import each_seed

pytestmark = pytest.mark.component

ACTIONS = {
    "copy records": 2,
    "copy deletes": 3,
    "copy backs up": 3,
    "copy backs up by itself": 2,
    "copy forgets": 2,
    "original records": 1,
    "original deletes": 1,
    "original backs up": 1,
}
WRONG_ANSWER = ("copy deletes", "copy backs up by itself", "copy forgets", "copy deletes", "original backs up")


class Pair:
    """Two data directories with one destination, and the sessions that each of them still has."""

    def __init__(self, machine: Machine, seed: int) -> None:
        self.rng = Random(seed)
        recorded = [machine.record() for _ in range(3)]
        assert machine.run("backup", "add", machine.to[1]).code == 0
        self.copy = machine.at("copy")
        assert machine.backup("restore", self.copy.path, "--keys", machine.home.vault).code == 0
        self.original = move_away(machine)
        self.live = {"original": recorded, "copy": [*recorded]}
        self.deleted_by_original = set()
        self.chunks = [*machine.to[1].glob("*/chunks/*/*")]
        self.has_original_written = self.was_assumed = False

    def play(self, actions) -> None:
        for action in actions:
            who, _, verb = action.partition(" ")
            machine, live = getattr(self, who), self.live[who]
            if verb == "records":
                live.append(machine.record())
            elif verb == "deletes" and live:
                session = live.pop(self.rng.randrange(len(live)))
                assert machine.run("delete", session, "--yes").code == 0
                self.deleted_by_original.update([session] if who == "original" else [])
            elif verb == "forgets":
                machine.backup("forget", "--before", "now", *self.rng.choice([(), ("--force",)]))
                self._check_answer()
            elif action == "original backs up":
                self._back_up_original()
            elif verb.startswith("backs up"):
                self._back_up_copy(is_manual=verb == "backs up")
            assert sum(not file.exists() for file in self.chunks) <= len(self.deleted_by_original), (
                "the copy has erased"
            )

    def _check_answer(self) -> None:
        is_assumed = is_assumed_replacement(self.copy.home.backups)
        assert is_assumed != self.has_original_written, "the implied answer is wrong"
        self.was_assumed |= is_assumed

    def _back_up_copy(self, *, is_manual: bool) -> None:
        before = self.copy.snapshots()
        if is_manual:
            self.copy.backup()
            self._check_answer()
        else:
            back_up_job(self.copy.home, self.copy.secrets, Mock(), None)
            assert self.was_assumed or not is_assumed_replacement(self.copy.home.backups), "a job has answered"
        newest = self.copy.snapshots()[-1]
        assert newest not in before, "the copy got no backup"
        wanted = set(self.live["copy"]) - self.deleted_by_original
        assert wanted <= {session.hex() for session in load_receipts(self.copy.home.backups)[0].complete}
        self._check_restore(wanted, "the copy's backup lacks a session", "--snapshot", newest)

    def _back_up_original(self) -> None:
        self.original.backup()
        self.has_original_written = True
        self._check_restore(self.live["original"], "the original's backup lacks a session")
        alerts = [stored.alert.alert for stored in load_alerts(self.original.home)]
        assert ("BackupReplaced" in alerts) == self.was_assumed, "the alert is wrong"

    def _check_restore(self, sessions, symptom: str, *options: str) -> None:
        _, restored = self.original.restore("restored", "--trial", *options)
        assert all(map(restored.plays, sessions)), symptom
        shutil.rmtree(restored.path)
        for played in restored.path.parent.glob("restored-*"):
            played.unlink()


def random_actions(seed: int, count: int) -> list[str]:
    actions = Random(seed).choices(list(ACTIONS), list(ACTIONS.values()), k=count)
    return [*actions, "original backs up", "copy backs up by itself"]


def test_random_operations(machine: Machine) -> None:
    Pair(machine, 0).play([*WRONG_ANSWER[:-1], *random_actions(0, 4)])


@pytest.mark.long
@pytest.mark.parametrize("seed", each_seed(1, 4))
def test_many_random_operations(machine: Machine, seed: int) -> None:
    Pair(machine, seed).play(random_actions(seed, 14))


def refuse(*_):
    raise UnavailableError("refused")


FAULTS = {
    "the original's sessions are erased": ("deletions.eraser.kept_for_original", lambda *_: set(), "has erased"),
    "a living original is overlooked": ("deletions.replacement._sign_of_life", lambda *_: "", "answer is wrong"),
    "the copy stops backing up": ("runs.create.check_may_back_up", refuse, "got no backup"),
}


@pytest.mark.long
@pytest.mark.parametrize("fault", FAULTS)
def test_planted_fault_is_found(machine: Machine, monkeypatch, fault: str) -> None:
    target, replaced_by, symptom = FAULTS[fault]
    pair = Pair(machine, 0)
    monkeypatch.setattr(f"node.backup.{target}", replaced_by)
    with pytest.raises(AssertionError, match=symptom):
        pair.play([*WRONG_ANSWER, "copy backs up"])
