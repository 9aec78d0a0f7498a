"""Delivery to an archive through a drop that anyone may read and write, and that loses, cuts and reorders files."""

import errno
import os
import random
import shutil
from contextlib import nullcontext
from dataclasses import replace

import pytest

from consensus.ids import SessionId
from consensus.records import pack
from consensus.time_units import DAY_MS
from node.exits import CommandError
from node.health.check_home import check_state_files
from node.objectstore.backends import DirectoryObjectStore
from node.sessions.archive import collecting, sending
from node.sessions.archive.drop import CHUNKS, PARCELS, DropAccess
from node.sessions.archive.links import ArchiveLinks
from node.sessions.calls import KEEP_RECEIVED
from node.sessions.index.entry_view import STAMP, VIEW
from node.sessions.index.metadata_archive import Dossier
from node.sessions.received.keeping import Arrival, ReceivedSessions
from node.sessions.records import Row
from node.sessions.timestamps.files import TimestampFiles
from node.store import reading
from node.wallet.handover import to_identity
from node.wallet.passphrases import unlock
from pipeline.clock import wall_ms
from pipeline.proofs.timestamps import MANIFEST
from tests.node.archive.steps import exchange, expire, findings, linked, objects
from tests.node.backup.fake_s3 import KEYS, fake_s3
from tests.pipeline.authorities import CA, TIME_STAMPING, certify, stamp
from tests.pipeline.sessions import small

pytestmark = pytest.mark.component


def test_new_recordings_arrive_and_earlier_ones_only_on_request(computer, office, drop):
    ann = computer("ann")
    earlier, _ = ann.record()
    linked(ann, office, drop)
    session, data = ann.record()
    ann("label", session, "Payroll run")
    ann("archive", "send")
    assert ann.rows()[session]["archives"] == {"Office": "unconfirmed"}, "it is only in the drop"
    assert office("archive", "collect")["rounds"][0]["done"] == [session]
    exchange(ann, office)
    assert ann.rows()[session]["archives"] == {"Office": "delivered"}
    assert objects(drop) == []
    row = office.rows().pop(session)
    assert (row["label"], row["received"]["name"], office.content(session)) == ("Payroll run", "ann", data)
    assert earlier not in office.rows()
    ann("archive", "send", "--all", code=2)  # it asks first
    ann("archive", "send", "--all", "--yes")
    exchange(ann, office)
    assert office.rows().keys() == {earlier, session}
    assert (ann("archive", "status")["archives"][0]["sessions"], findings(ann), findings(office)) == (2, {}, {})


def test_the_drop_shows_only_sizes_and_times(ann, office, drop):
    session, _ = ann.record()
    ann("label", session, "Payroll run")
    exchange(ann, office, 1)
    visible = b"".join(bytes(file) + file.read_bytes() for file in drop.rglob("*") if file.is_file())
    chunks = ann.chunk_files()
    names = [session, ann.key, office.key, *(file.name for file in chunks)]
    secrets = [*(name[:16].encode() for name in names), *map(bytes.fromhex, names), b"Payroll", b"opening.cbor"]
    assert [secret for secret in [*secrets, chunks[0].read_bytes()[-32:]] if secret in visible] == []
    assert {file.stat().st_mode & 0o044 for file in drop.rglob("*")} == {0o044}, "the other side may be another user"


def test_a_source_cannot_deliver_the_recording_of_another_node(ann, office, computer, drop):
    bob = computer("bob")
    bob("archive", "add", office.key, "--to", drop)
    bob.record()
    bob("archive", "send")
    assert office("archive", "collect")["rounds"][0]["done"] == [], "the archive has not accepted bob"
    bobs, anns = (
        DropAccess(DirectoryObjectStore(drop), unlock(each.home, None).identity, "to", bytes.fromhex(office.key))
        for each in (bob, ann)
    )
    name = next(name for name in bobs.ours if name.startswith(PARCELS))
    anns.put(name, bobs.get(name, 1 << 20, own=True))
    for file in bob.chunk_files():
        anns.put(anns.name(CHUNKS, bytes.fromhex(file.name)), file.read_bytes())
    assert "ann did not record it" in office("archive", "collect", code=1)["rounds"][0]["problem"]
    assert (office.rows(), objects(drop, "receipts")) == ({}, [])


def test_a_source_cannot_delete_a_delivered_recording_under_the_name_of_another(ann, office):
    ann.record()
    exchange(ann, office)
    made = small()
    stolen = replace(made.chunks[0], file=bytes.fromhex(office.chunk_files()[0].name))
    evidence = made.evidence()
    records = Dossier(evidence.opening, evidence.manifest, (Row(stolen, ()),), (), ())
    holder = to_identity(made.terms.secret, bytes.fromhex(office.key))
    for arrival, cause in (
        (Arrival(records, holder, source_deletion=b"signed", has_recording=False), "chunks of another session"),
        (Arrival(records, holder, label="\x1b"), "label is invalid"),
    ):
        with pytest.raises(CommandError, match=cause):
            office.caller.ask(
                KEEP_RECEIVED,
                {},
                lambda opened, index, control: ReceivedSessions(opened.library, index, wall_ms).register(control),
                file=pack(arrival),
            )
    assert len(office.rows()) == 1


def test_an_old_receipt_does_not_confirm_a_new_delivery(ann, office, drop):
    session, _ = ann.record()
    exchange(ann, office, 1)
    (receipt,) = objects(drop, "receipts")
    old = receipt.read_bytes()
    exchange(ann, office)
    ann("archive", "send", session, "--yes")
    for file in (receipt, receipt.with_name(objects(drop, "parcels")[0].name)):
        file.write_bytes(old)
    assert ann("archive", "send")["rounds"][0] | {"name": ""} == {"name": "", "done": [], "waiting": 1, "problem": ""}


def test_retention_waits_for_the_receipt_and_both_sides_say_so(ann, office, monkeypatch):
    session, _ = ann.record()
    expire(ann, monkeypatch)
    assert ann.rows()[session]["state"] == "sealed"
    assert findings(ann).keys() == set()
    assert findings(ann, days=3).keys() == {"delivery.stalled", "delivery.retention"}
    ann("archive", "send")
    office(
        "archive",
        "accept",
        "ann",
        ann.key,
        "--from",
        ann("archive", "status")["archives"][0]["location"],
        "--limit",
        "1kB",
    )
    sending.deliver(ann.caller, lambda: wall_ms() + 3 * DAY_MS)
    office("archive", "collect", code=1)
    assert "retention keeps" in findings(office)["source.stalled"]
    assert "used up" in findings(office, days=3)["source.stalled"]
    ann("archive", "send")
    assert "Office says: session" in findings(ann, days=3)["delivery.stalled"]
    office(
        "archive",
        "accept",
        "ann",
        ann.key,
        "--from",
        ann("archive", "status")["archives"][0]["location"],
        "--limit",
        "1",
    )
    exchange(ann, office)
    assert (findings(ann, days=3), findings(office, days=3)) == ({}, {})
    assert "nothing has been heard" in findings(office, days=8)["source.stalled"]
    expire(ann, monkeypatch)
    exchange(ann, office)
    row = office.rows()[session]
    assert (ann.rows()[session]["state"], row["state"]) == ("deleted", "sealed")
    assert row["received"]["source_deletion"]["cause"] == "retention"


def test_removing_the_archive_releases_retention_and_clears_the_drop(ann, office, drop, monkeypatch):
    delivered, _ = ann.record()
    exchange(ann, office)
    waiting, _ = ann.record()
    ann("archive", "send")
    ann("archive", "remove", "office", code=2)  # it asks first
    assert ann("archive", "remove", "office", "--yes")["drop_cleared"]
    assert objects(drop) == []
    remains = ann("delete", delivered, "--yes")["remains"]
    assert [each["where"] for each in remains if each["kind"] == "archive"] == ["Office"]
    expire(ann, monkeypatch)
    assert (ann.rows()[waiting]["state"], findings(ann, days=9)) == ("deleted", {})
    office("archive", "remove", "ann")
    assert office.rows().keys() == {delivered}


def test_a_deletion_before_the_delivery_empties_the_drop_and_is_shown(ann, office, drop):
    session, _ = ann.record()
    ann("archive", "send")
    ann("delete", session, "--yes", "--reason", "private")
    assert "Office has not confirmed" in ann.errors
    exchange(ann, office)
    assert (office.rows()[session]["deletion"]["reason"], office.chunk_files(), objects(drop)) == ("private", [], [])
    assert office("verify", session)["valid"]
    assert ann("archive", "status")["archives"][0]["waiting"] == 0


def test_the_drop_stays_within_its_limit(ann, office, drop):
    ann("archive", "add", office.key, "--to", drop, "--limit", "500kB")
    sessions = [ann.record()[0] for _ in range(3)]
    large, _ = ann.record(600_000)
    for _ in range(3):
        sending.deliver(ann.caller)
        assert sum(file.stat().st_size for file in objects(drop)) <= 500_000
        collecting.collect(office.caller)
    assert office.rows().keys() == set(sessions)
    assert f"session {large[:12]} has" in ann("archive", "send", code=1)["rounds"][0]["problem"]


def test_records_too_large_for_a_parcel_hold_up_no_other_session(ann, office, drop, monkeypatch):
    session, _ = ann.record(1)
    sending.deliver(ann.caller)
    (parcel,) = objects(drop, PARCELS.rstrip("/"))
    monkeypatch.setattr(sending, "PARCEL_BYTES_MAX", (8 << 20) + parcel.stat().st_size + 500)
    large, later = ann.record(2_000_000)[0], ann.record(1)[0]
    exchange(ann, office)
    assert office.rows().keys() == {session, later}
    problem = ann("archive", "send", code=1)["rounds"][0]["problem"]
    assert f"session {large[:12]} cannot be delivered: its records are too large for the drop" in problem
    assert ann.rows()[large]["archives"] == {"Office": "unconfirmed"}


@pytest.mark.parametrize(("number", "has_modes"), [(errno.EPERM, False), (errno.ENOTSUP, False), (errno.EIO, True)])
def test_only_a_drop_without_modes_may_refuse_to_share_an_object(number, has_modes, drop, monkeypatch):
    def refuse(_path, _mode):
        raise OSError(number, "refused")

    store = DirectoryObjectStore(drop, is_shared=True)
    monkeypatch.setattr(os, "chmod", refuse)
    with pytest.raises(CommandError, match="cannot write to") if has_modes else nullcontext():
        store.put("a/b", b"sealed")
    assert store.names("a") == ({} if has_modes else {"a/b": 6})


def test_a_missing_disk_is_reported_and_nothing_is_written_in_its_place(ann, office, drop):
    session, _ = ann.record()
    drop.rename(drop.with_name("away"))
    assert "connect its disk" in ann("archive", "send", code=1)["rounds"][0]["problem"]
    assert "connect its disk" in office("archive", "collect", code=1)["rounds"][0]["problem"]
    assert "connect its disk" in findings(ann, days=3)["delivery.stalled"]
    drop.with_name("away").rename(drop)
    exchange(ann, office)
    assert ann.rows()[session]["archives"] == {"Office": "delivered"}


def test_a_later_timestamp_follows_and_a_restored_archive_gets_the_recording_again(ann, office, tmp_path):
    session, data = ann.record()
    name, tokens = SessionId(bytes.fromhex(session)), TimestampFiles(ann.home.timestamps)
    tokens.mark_pending(name)
    shutil.copytree(office.home.path, tmp_path / "older")
    exchange(ann, office, 3)
    with reading.read_only(ann.home.store) as reader:
        manifest = reader.get("manifests", (name,))
    tokens.add(
        name,
        MANIFEST,
        "https://tsa",
        manifest,
        stamp(certify("Authority", certify("Root", None, CA), TIME_STAMPING), manifest),
    )
    tokens.clear_pending(name)
    shutil.rmtree(office.home.path)
    shutil.copytree(tmp_path / "older", office.home.path)
    exchange(ann, office, 4)
    assert (office.content(session), len(office("verify", session)["timestamps"])) == (data, 1)
    assert ArchiveLinks(ann.home.archive).sessions("changed", office.key) == []


def test_a_restored_archive_gets_again_what_it_confirmed_after_its_backup(ann, office, tmp_path):
    kept, _ = ann.record()
    exchange(ann, office, 3)
    (tmp_path / "disk").mkdir()
    office("backup", "--to", tmp_path / "disk")
    later, data = ann.record()
    ann("delete", kept, "--yes")
    exchange(ann, office, 3)
    lost = office.home.path.rename(tmp_path / "lost")
    office(
        "backup",
        "restore",
        office.home.path,
        "--from",
        tmp_path / "disk",
        "--keys",
        lost / "vault",
        "--replace-original",
    )
    exchange(ann, office, 5)
    assert office.content(later) == data
    assert office.rows()[kept]["received"]["source_deletion"]


@pytest.mark.parametrize("is_mistyped", [False, True])
def test_adding_a_removed_archive_again_delivers_what_was_waiting(is_mistyped, computer, office, drop):
    ann = computer("ann")
    ann("archive", "add", computer("other").key if is_mistyped else office.key, "--to", drop, "--name", "Office")
    session, _ = ann.record()
    ann("archive", "remove", "Office", "--yes")
    assert "never confirmed 1 recording" in ann.errors
    exchange(linked(ann, office, drop), office)
    assert office.rows().keys() == {session}


def test_a_recording_that_the_archive_has_deleted_is_not_called_delivered_again(ann, office):
    session, _ = ann.record()
    exchange(ann, office)
    office("delete", session, "--yes")
    ann("archive", "send", session, "--yes")
    office("archive", "collect")
    assert "does not take it again" in ann("archive", "send", code=1)["rounds"][0]["problem"]
    assert (ann.rows()[session]["archives"], ann("archive", "send")["rounds"][0]["waiting"]) == (
        {"Office": "deleted"},
        0,
    )


def test_damaged_files_are_named_and_cost_no_recording(ann, office, drop):
    exchange(ann, office)
    network = office.home.source_networks / ("ab" * 32) / "network"
    network.parent.mkdir(parents=True)
    for machine in (ann, office):
        files = [*machine.home.archive.glob("*/*"), *([network] if machine is office else [])]
        for file in files:
            file.write_text('{"limit": "much"')
        named = " ".join(finding.message for finding in check_state_files(machine.home))
        assert [file for file in files if str(file) not in named] == []
    session, data = ann.record()
    assert "is damaged" in ann("archive", "send", code=1)["rounds"][0]["problem"]
    exchange(linked(ann, office, drop), office)
    assert office.content(session) == data


def test_an_idle_round_reads_no_session(ann, office, monkeypatch):
    ann.record()
    exchange(ann, office, 3)
    rows, get = [], reading.Reader.get
    monkeypatch.setattr(reading.Reader, "get", lambda reader, *row: rows.append(row) or get(reader, *row))
    for method in ("scan", "scan_ids"):
        monkeypatch.setattr(reading.Reader, method, None)
    exchange(ann, office, 1)
    assert rows == [(VIEW, STAMP)]


def test_a_bucket_is_a_drop(computer, office, tmp_path):
    (tmp_path / "keys").write_text("\n".join(KEYS))
    with fake_s3() as bucket:
        ann = linked(computer("ann"), office, bucket.url, "--keys-file", tmp_path / "keys")
        session, data = ann.record()
        exchange(ann, office)
    assert (office.content(session), ann.rows()[session]["archives"]) == (data, {"Office": "delivered"})


def test_mistakes_in_the_set_up_name_their_cause(ann, office, computer, drop):
    assert "own key" in ann("archive", "add", ann.key, "--to", drop, code=2)["error"]
    assert "no directory" in ann("archive", "add", office.key, "--to", drop / "typo", code=3)["error"]
    assert "inside the data" in ann("archive", "add", office.key, "--to", ann.home.path, code=2)["error"]
    assert office("archive", "accept", "Ann", computer("bob").key, "--from", drop, code=2)["error_id"] == "name_taken"
    assert ann("archive", "status")["archives"][0]["location"] == str(drop)


def copy_some(source, target, rng, share):
    """Copy changes as Syncthing does: in any order, and deletions too. Some files arrive cut short or changed."""
    for prefix in [folder.name for folder in source.iterdir() if (source / f"{folder.name}.ours").exists()]:
        names = {
            file.relative_to(root) for root in (source, target) for file in (root / prefix).rglob("*") if file.is_file()
        }
        for name in sorted(
            names, key=lambda name: (name.parent.name, (source / name).exists() and (source / name).stat().st_mtime_ns)
        ):
            if rng.random() >= share:
                continue
            if not (source / name).exists():
                (target / name).unlink()
                continue
            data = (source / name).read_bytes()
            if share < 1:
                data = rng.choice([data, data, data, data[: len(data) // 2], bytes(len(data))])
            (target / name).parent.mkdir(parents=True, exist_ok=True)
            (target / name).write_bytes(data)


def random_deliveries(seed, computer, tmp_path, monkeypatch):
    """Whatever is called delivered is in the archive, and in the end everything is, with an empty drop."""
    rng, ann, office = random.Random(seed), computer("ann"), computer("office")
    here, there = tmp_path / "here", tmp_path / "there"
    for machine, folder, words in (
        (ann, here, ("add", office.key, "--to")),
        (office, there, ("accept", "ann", ann.key, "--from")),
    ):
        folder.mkdir()
        machine("archive", *words, folder)
    exchange(ann, office, 1)
    for folder in (here, there):
        (folder / f"{next(folder.iterdir()).name}.ours").touch()
    write, recorded, links = DirectoryObjectStore._write, {}, ArchiveLinks(ann.home.archive)
    failure_rate = 0.1

    def unreliable_write(store, name, data):
        if rng.random() < failure_rate:
            raise OSError(errno.ENOSPC, "No space left on device")
        write(store, name, data)

    def step(share):
        sending.deliver(ann.caller)
        copy_some(here, there, rng, share)
        collecting.collect(office.caller)
        copy_some(there, here, rng, share)
        for session in links.sessions("delivered", office.key):
            assert session.hex() in office.rows(), "it was called delivered"

    monkeypatch.setattr(DirectoryObjectStore, "_write", unreliable_write)
    for _ in range(14):
        if len(recorded) < 4 and rng.random() < 0.5:
            recorded.update([ann.record(100_000)])
        if rng.random() < 0.2 and (files := objects(here, "chunks")):
            rng.choice(files).write_bytes(bytes(files[0].stat().st_size))
        step(0.7)
    failure_rate = 0
    for _ in range(3 + 2 * 2 * len(recorded)):
        step(1)
    assert {session: office.content(session) for session in office.rows()} == recorded
    assert (links.undelivered(), objects(here), objects(there)) == (set(), [], [])


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 12))])
def test_deliveries_survive_a_drop_that_loses_cuts_and_reorders_files(seed, computer, tmp_path, monkeypatch):
    random_deliveries(seed, computer, tmp_path, monkeypatch)


def test_random_deliveries_find_a_receipt_that_precedes_the_import(computer, tmp_path, monkeypatch):
    monkeypatch.setattr(collecting._Collection, "_import", lambda *_: None)
    monkeypatch.setattr(collecting, "is_playable", lambda *_, **__: True)
    with pytest.raises(AssertionError, match="called delivered"):
        random_deliveries(0, computer, tmp_path, monkeypatch)
