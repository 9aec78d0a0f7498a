"""What a workstation and its archive keep, repair and report when one of them loses something."""

import shutil
import subprocess
import sys

import pytest

from consensus.time_units import DAY_MS
from node.sessions.archive import collecting, notices, sending
from node.sessions.deletions.deletion import SessionDeleter
from node.sessions.recording import recovery
from pipeline.clock import wall_ms
from tests.node.archive.steps import back_up, exchange, expire, linked, objects, restore
from tests.node.lifetimes.firm import DYING_RECORDER

pytestmark = pytest.mark.component


def states(workstation, session):
    return workstation.rows()[session]["archives"]


def damage(machine):
    file = machine.chunk_files()[0]
    file.write_bytes(bytes(file.stat().st_size))


def crash(workstation):
    file = workstation.home.path.with_suffix(".input")
    file.write_bytes(b"the last words" * 1000)
    command = [sys.executable, "-P", "-c", DYING_RECORDER, "--home", workstation.home.path, "record", "--input", file]
    assert subprocess.run(command, capture_output=True, check=False).returncode == 9
    return next(iter(workstation.home.journals.directories())).name, file.read_bytes()


@pytest.fixture
def never_arrived(ann, office, tmp_path):
    """An archive that was restored from its older disk. Only the newer one has a recording, held and labelled."""
    exchange(ann, office)
    older = back_up(office, tmp_path / "older")
    session, data = ann.record()
    ann("label", session, "Payroll")
    exchange(ann, office)
    office("hold", session, "--reason", "case 17")
    newer = back_up(office, tmp_path / "newer")
    ann("delete", session, "--yes")
    exchange(ann, office)
    restore(office, older())
    exchange(ann, office, 4)
    assert office.rows()[session]["state"] == "deleted"
    return session, data, newer()


def test_a_restored_archive_gets_the_last_copy_back_from_its_newer_disk(never_arrived, ann, office):
    session, data, newer = never_arrived
    for _ in range(2):
        assert "add-sessions" in " ".join(office("backup", "--to", newer, code=1)["faults"])
    assert office("backup", "add-sessions", "--from", newer)["added"] == [session]
    row = office.rows()[session]
    assert (office.content(session), row["label"], row["legal_hold"]) == (data, "Payroll", True)
    assert (office("backup", "--to", newer)["faults"], office("scrub")["faults"]) == ([], [])
    exchange(ann, office, 3)
    assert states(ann, session) == {"Office": "delivered"}


def test_the_archive_can_decide_against_a_session_that_never_arrived(ann, office, tmp_path):
    session, _ = ann.record()
    ann("export", session, "--to", office.key, "--out", tmp_path / "bundle.tar")
    ann("delete", session, "--yes")
    exchange(ann, office)
    disk = back_up(office, tmp_path / "disk")()
    assert not any(each["kind"] == "backup" for each in office("delete", session, "--yes")["remains"])
    restore(office, disk)
    assert office.rows()[session]["deletion"]["by"] == office.key
    assert office("import", tmp_path / "bundle.tar", code=1)["error_id"] == "session_deleted"


def test_a_file_fills_a_session_that_never_arrived(ann, office, tmp_path):
    session, data = ann.record()
    ann("export", session, "--to", office.key, "--out", tmp_path / "bundle.tar")
    ann("delete", session, "--yes")
    exchange(ann, office)
    office("recover")
    assert office("import", tmp_path / "bundle.tar")["outcome"] == "added"
    office("label", session, "found")
    office("recover")
    assert office.content(session) == data


def test_a_restored_workstation_leaves_a_recording_in_the_drop_until_it_is_answered(ann, office, drop, tmp_path):
    ann("archive", "send")
    disk = back_up(ann, tmp_path / "disk")
    session, data = ann.record()
    ann("archive", "send")
    restore(ann, disk())
    ann("archive", "send")
    assert not ann("archive", "remove", "Office")["drop_cleared"]
    ann("archive", "add", office.key, "--to", drop)
    office("archive", "collect")
    exchange(ann, office, 3)
    assert (office.content(session), objects(drop)) == (data, [])


def test_a_workstation_delivers_what_it_adds_from_its_newer_disk(ann, office, tmp_path):
    older = back_up(ann, tmp_path / "older")
    session, data = ann.record()
    newer = back_up(ann, tmp_path / "newer")
    restore(ann, older())
    exchange(ann, office)
    ann("backup", "add-sessions", "--from", newer())
    exchange(ann, office)
    assert office.content(session) == data


@pytest.mark.parametrize("noticed_by", ["send", "scrub", "extract", "retention"])
def test_a_damaged_recording_is_delivered_again(noticed_by, ann, office, drop, tmp_path, monkeypatch):
    session, data = ann.record()
    exchange(ann, office, 3)
    damage(office)
    match noticed_by:
        case "send":
            ann("archive", "send", session, "--yes")
        case "scrub":
            office("scrub", code=1)
            assert "ann is asked to deliver" in office.errors
        case "extract":
            office("extract", session, "--out", tmp_path / "out", code=1)
        case "retention":
            ann("store", "retention", "1 day")
            monkeypatch.setattr(recovery, "wall_ms", lambda: wall_ms() + 7 * DAY_MS)
            ann("recover")
    rounds = [result for _ in range(5) for result in (*sending.deliver(ann.caller), *collecting.collect(office.caller))]
    assert [one.hex() for result in rounds for one in result.repaired] == [session]
    assert (office.content(session), states(ann, session), objects(drop)) == (data, {"Office": "delivered"}, [])


def test_retention_keeps_what_a_restored_archive_has_not_confirmed_anew(ann, office, tmp_path, monkeypatch):
    session, data = ann.record()
    exchange(ann, office, 3)
    (tmp_path / "disk").mkdir()
    office("backup", "--to", tmp_path / "disk", "--no-chunks")
    restore(office, tmp_path / "disk")
    for _ in range(2):  # in doubt, and then known to be lost
        collecting.collect(office.caller)
        sending.deliver(ann.caller)
        expire(ann, monkeypatch)
        status = ann("archive", "status")["archives"][0]
        assert (states(ann, session), status["sessions"], status["waiting"]) == ({"Office": "unconfirmed"}, 0, 1)
    exchange(ann, office)
    assert office.content(session) == data


def test_an_earlier_copy_of_the_archives_directory_is_noticed(ann, office, tmp_path):
    exchange(ann, office)
    shutil.copytree(office.home.path, tmp_path / "copy")
    session, data = ann.record()
    exchange(ann, office, 3)
    shutil.rmtree(office.home.path)
    shutil.copytree(tmp_path / "copy", office.home.path)
    exchange(ann, office, 4)
    assert office.content(session) == data


@pytest.mark.parametrize("was_backed_up", [True, False])
def test_the_workstation_returns_a_deletion_to_a_restored_archive(was_backed_up, ann, office, drop, tmp_path):
    session, _ = ann.record()
    exchange(ann, office, 3 * was_backed_up)
    disk = back_up(office, tmp_path / "disk")
    exchange(ann, office, 3)
    office("delete", session, "--yes", "--reason", "an erasure request")
    exchange(ann, office, 3)
    assert states(ann, session) == {"Office": "deleted"}
    assert not any(b"erasure request" in file.read_bytes() for file in ann.home.archive.glob("*/*/*"))
    restore(office, disk())
    exchange(ann, office, 4)
    assert (office.rows()[session]["deletion"]["reason"], office.chunk_files()) == ("an erasure request", [])
    assert [each for each in ann("delete", session, "--yes")["remains"] if each["kind"] == "archive"] == []
    exchange(ann, office, 3)
    assert objects(drop) == []


@pytest.mark.parametrize("is_held", [False, True])
def test_a_restored_workstation_delivers_the_last_copy_before_its_deletion_returns(is_held, ann, office, tmp_path):
    session, data = ann.record()
    disk = back_up(ann, tmp_path / "disk")
    ann("delete", session, "--yes", "--reason", "private")
    exchange(ann, office)
    restore(ann, disk())
    if is_held:
        ann("hold", session)
    exchange(ann, office, 4)
    assert office.content(session) == data
    assert (ann.rows()[session]["deletion"] or {}).get("reason") == (None if is_held else "private")


def test_more_deletions_than_one_round_takes_all_reach_the_workstation(ann, office, drop, monkeypatch):
    monkeypatch.setattr(notices, "NOTICES_AT_ONCE", 2)
    monkeypatch.setattr(sending, "ROUND_SESSIONS", 2)
    sessions = [ann.record(1)[0] for _ in range(5)]
    exchange(ann, office, 4)
    office("delete", *sessions, "--yes")
    office("archive", "collect")
    assert len(objects(drop, "notices")) == 2
    exchange(ann, office, 6)
    assert ([states(ann, session) for session in sessions], objects(drop)) == ([{"Office": "deleted"}] * 5, [])
    assert ann("archive", "status")["archives"][0]["sessions"] == 0


def test_labels_follow_until_the_archive_has_its_own(ann, office, drop):
    session, _ = ann.record()
    exchange(ann, office, 3)
    for machine, label, expected in (
        (ann, "Payroll", "Payroll"),
        (ann, "Payroll, March", "Payroll, March"),
        (office, "Case 17", "Case 17"),
        (ann, "Lunch", "Case 17"),
    ):
        machine("label", session, label)
        exchange(ann, office, 3)
        assert (office.rows()[session]["label"], objects(drop)) == (expected, [])


def test_a_crashed_recording_is_counted_and_sent(ann, office):
    session, data = crash(ann)
    assert ann("archive", "status")["archives"][0]["waiting"] == 1
    ann("archive", "send")
    office("archive", "collect")
    assert office.content(session) == data


def test_a_session_that_a_restore_ends_early_does_not_displace_the_whole_one(ann, office, drop, tmp_path, monkeypatch):
    ann("archive", "send")
    session, data = crash(ann)
    disk = back_up(ann, tmp_path / "disk")
    with monkeypatch.context() as patched:  # as if the recorder had lived to end it
        patched.setattr("pipeline.sealing.recovery.REASON", "it was stopped")
        ann("archive", "send")
    restore(ann, disk())
    exchange(ann, office, 4)
    assert (office.content(session), states(ann, session), objects(drop)) == (data, {"Office": "delivered"}, [])
    assert "it was stopped" in str(office("verify", session))


def test_removing_a_source_collects_first_and_asks_if_something_is_left(ann, office, drop):
    first, _ = ann.record()
    ann("archive", "send")
    chunk = objects(drop, "chunks")[0]
    second, _ = ann.record()
    ann("archive", "send")
    chunk.rename(drop / "on its way")
    office("archive", "remove", "ann", code=2)
    assert office.rows().keys() == {second}
    (drop / "on its way").rename(chunk)
    office("archive", "remove", "ann")
    assert (office.rows().keys(), office("archive", "status")["sources"]) == ({first, second}, [])


def test_a_workstation_learns_that_a_restored_archive_has_forgotten_it(ann, office, computer, drop, tmp_path):
    disk = back_up(office, tmp_path / "disk")
    bob = linked(computer("bob"), office, drop)
    session, data = bob.record()
    exchange(bob, office, 3)
    restore(office, disk())
    office("archive", "collect")
    problem = bob("archive", "send", code=1)["rounds"][0]["problem"]
    assert "unless this node was removed there on purpose, run `lucid-node archive accept" in problem
    assert (states(bob, session), bob("archive", "status")["archives"][0]["waiting"]) == ({"Office": "unconfirmed"}, 1)
    bob("archive", "remove", "Office", code=2)  # it asks first
    ann("archive", "send")
    office("archive", "accept", "bob", bob.key, "--from", drop)
    exchange(bob, office, 4)
    assert (office.content(session), bob("archive", "send")["rounds"][0]["problem"]) == (data, "")


def test_a_source_cannot_rename_a_held_session_and_its_labels_are_logged(ann, office):
    session, _ = ann.record()
    exchange(ann, office, 3)
    ann("label", session, "Payroll")
    exchange(ann, office, 3)
    office("hold", session)
    ann("label", session, "Lunch")
    exchange(ann, office, 3)
    assert office.rows()[session]["label"] == "Payroll"
    assert [entry["action"] for entry in office("log")["entries"]].count("label") == 1


def test_a_hold_says_that_deliveries_of_its_workstation_are_held_up(ann, office, computer, drop):
    bob = linked(computer("bob"), office, drop)
    for workstation in (ann, bob):
        workstation.record()
        exchange(workstation, office)
    office("archive", "accept", "ann", ann.key, "--from", drop, "--limit", "1kB")
    ann.record()
    exchange(ann, office)
    assert [office("hold", "--recorder", name).get("not_arrived_from") for name in ("ann", "bob")] == [["ann"], None]


def test_the_status_counts_the_recordings_from_before_the_archive(computer, office, drop):
    ann = computer("ann")
    ann.record()
    assert linked(ann, office, drop)("archive", "status")["archives"][0]["earlier"] == 1


def test_a_returned_deletion_outlasts_the_wait_for_paired_devices(ann, office, tmp_path, monkeypatch):
    async def has_not_heard(_deleter):
        return False

    session, _ = ann.record()
    exchange(ann, office, 3)
    disk = back_up(office, tmp_path / "disk")
    office("delete", session, "--yes")
    exchange(ann, office, 3)
    restore(office, disk())
    with monkeypatch.context() as patched:
        patched.setattr(SessionDeleter, "may_delete_automatically", has_not_heard)
        exchange(ann, office, 4)
    assert office.rows()[session]["state"] == "sealed"
    exchange(ann, office)
    assert office.rows()[session]["state"] == "deleted"


def test_a_parcel_whose_clearing_was_interrupted_is_answered_again(ann, office, drop):
    ann.record()
    exchange(ann, office, 1)
    for file in (*objects(drop, "chunks"), *objects(drop, "receipts")):
        file.unlink()
    assert (office("archive", "collect")["rounds"][0]["problem"], len(objects(drop, "receipts"))) == ("", 1)
