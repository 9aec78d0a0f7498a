"""Archives and workstations of release 0.7.0, before and after their upgrade. These need the repository's history."""

import json
import subprocess

import pytest

from tests.node.archive.steps import back_up, exchange, linked, objects, restore
from tests.node.computers import Computer
from tests.released.archives import check_out_program

pytestmark = [pytest.mark.component, pytest.mark.long]


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    return check_out_program("684557a2", tmp_path_factory.mktemp("release") / "0.7.0")


@pytest.fixture
def old(release):
    """A function that returns a data directory as release 0.7.0 uses it."""

    class OldComputer(Computer):
        def __call__(self, *words, code=0):
            command = [*release, "--home", self.home.path, "--json", *map(str, words)]
            done = subprocess.run(command, capture_output=True, text=True, check=False)
            assert code in (None, done.returncode), done
            return json.loads(done.stdout.splitlines()[-1])

    return lambda machine: OldComputer(machine.home.path, None, is_new=False)


def run_rounds(workstation, office, rounds):
    for _ in range(rounds):
        office("archive", "collect")
        workstation("archive", "send")


@pytest.mark.parametrize("is_upgraded", ["workstation", "archive"])
def test_either_side_may_be_upgraded_first(is_upgraded, old, computer, drop):
    ann, office = computer("ann"), computer("office")
    sender, collector = (ann, old(office)) if is_upgraded == "workstation" else (old(ann), office)
    linked(sender, collector, drop)
    (kept, data), (erased, _) = sender.record(), sender.record()
    run_rounds(sender, collector, 3)
    collector("delete", erased, "--yes")
    sender("label", kept, "Payroll")
    run_rounds(sender, collector, 2)
    assert (collector.content(kept), sender.rows()[kept]["archives"]) == (data, {"Office": "delivered"})
    exchange(ann, office, 5)
    assert (ann.rows()[erased]["archives"], office.rows()[kept]["label"]) == ({"Office": "deleted"}, "Payroll")
    assert objects(drop) == []


def test_an_upgrade_takes_back_the_deletions_that_0_7_0_took_for_its_own(old, computer, drop, tmp_path):
    ann, office = computer("ann"), computer("office")
    linked(old(ann), old(office), drop)
    older = back_up(old(office), tmp_path / "older")
    session, data = old(ann).record()
    run_rounds(old(ann), old(office), 3)
    (newer := tmp_path / "newer").mkdir()
    old(office)("backup", "--to", newer, "--append-only")
    newer.rename(tmp_path / "away")
    old(ann)("delete", session, "--yes")
    run_rounds(old(ann), old(office), 2)
    restore(old(office), older())
    run_rounds(old(ann), old(office), 3)
    old(office)("recover")  # which copies the deletion to the session index
    (tmp_path / "away").rename(newer)
    old(office)("backup", "--to", newer, "--append-only", code=None)  # and this to the disk
    assert old(office)("backup", "add-sessions", "--from", newer)["added"] == []

    assert office("backup", "add-sessions", "--from", newer)["added"] == [session]
    office("hold", session)
    office("hold", session, "--release")
    office("backup", "--to", newer, "--no-append-only")
    restore(office, newer)
    office("backup", "add-sessions", "--from", tmp_path / "older")
    assert office.content(session) == data
    office("delete", session, "--yes")
    restore(office, newer)
    assert (office.rows()[session]["deletion"]["by"], office.chunk_files()) == (office.key, [])
