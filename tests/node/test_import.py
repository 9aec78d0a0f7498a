"""`import`: another node's recording behaves like one's own, and a refused file leaves nothing behind."""

import os
import random
import tarfile
from dataclasses import replace

import pytest
import trio

from consensus.ids import SessionId
from consensus.records import unpack_array
from node.sessions.export.proof_bundle import bundle as proof_bundle
from node.sessions.open_home import open_for_writing
from node.sessions.received import intake
from node.sessions.records import Row
from node.sessions.storage.offload import ChunkOffloader
from node.sessions.storage.tiers import offload_settings
from node.sessions.timestamps.files import TimestampFiles
from node.wallet.handover import passphrase_handover
from node.wallet.passphrases import unlock
from pipeline.proofs.archive import HANDOVER
from pipeline.proofs.manifest import Signed
from pipeline.proofs.timestamps import MANIFEST
from pipeline.stores import NoSpaceError
from tests.node.proofs.long_recordings import record_desktop
from tests.pipeline.authorities import CA, TIME_STAMPING, certify, stamp

pytestmark = pytest.mark.component


@pytest.fixture
def ann(computer):
    return computer("ann")


@pytest.fixture
def lead(computer):
    return computer("lead")


@pytest.fixture
def phrase(tmp_path):
    (tmp_path / "phrase").write_text("a passphrase for the file\n")
    return tmp_path / "phrase"


@pytest.fixture
def bundle(ann, lead, tmp_path):
    """A file for the lead's key, its session and its content."""
    session, data = ann.record()
    ann("export", session, "--to", lead.key, "--out", tmp_path / "bundle.tar")
    return tmp_path / "bundle.tar", session, data


def leaves_nothing(lead):
    assert (lead.rows(), lead.chunk_files(), lead.home.version.read_text()) == ({}, [], "1\n")
    assert not [*lead.home.importing.glob("*"), *lead.home.timestamps.glob("*")]
    return True


def test_an_imported_session_plays_and_names_its_recorder_and_a_second_import_changes_nothing(ann, lead, bundle):
    file, session, data = bundle
    lead("keys", "rotate")
    assert lead("import", file)["outcome"] == "added"
    before = lead.rows()
    assert (before[session]["received"]["recorder"], before[session]["owed"]) == (ann.key, 0)
    assert lead.content(session) == data
    assert lead("verify", session, "--with-keys", "--signer", ann.key, "--require", "signer")["ok"]
    assert lead("import", file)["outcome"] == "unchanged"
    assert lead.rows() == before
    assert lead.home.version.read_text() == "2\n", "0.6.0 would derive a wrong key"
    lead("scrub")


def test_a_second_import_restores_a_lost_chunk(lead, bundle):
    file, session, data = bundle
    lead("import", file)
    lead.chunk_files()[0].unlink()
    assert lead("import", file)["outcome"] == "updated"
    assert lead.content(session) == data


@pytest.mark.parametrize("packaging", [("--playable",), ("--playable", "--in-page"), ("--exhibit",)])
def test_every_playable_file_is_imported_with_its_passphrase(packaging, ann, lead, phrase, tmp_path):
    made = record_desktop(seconds=10, home=ann.home)
    file = tmp_path / ("exhibit.zip" if "--exhibit" in packaging else "file.html" if packaging[1:] else "file.tar")
    ann("export", "last", *packaging, "--playable-passphrase-file", phrase, "--out", file)
    assert "--playable-passphrase-file" in lead("import", file, code=2)["error"]
    (tmp_path / "wrong").write_text("another long passphrase")
    refusal = lead("import", file, "--playable-passphrase-file", tmp_path / "wrong", code=1)
    assert refusal["error_id"] == "passphrase_wrong"
    assert leaves_nothing(lead)
    assert lead("import", file, "--playable-passphrase-file", phrase)["session"] == made.opening.session.hex()


def test_an_outsider_verifies_the_exhibit_and_the_excerpt_of_an_imported_session(ann, lead, computer, phrase, tmp_path):
    record_desktop(seconds=30, home=ann.home, key_s=10)
    ann("export", "last", "--to", lead.key, "--out", tmp_path / "bundle.tar")
    lead("import", tmp_path / "bundle.tar")
    outsider = computer("outsider", is_new=False)
    for name, options in {
        "a.zip": ("--exhibit",),
        "b.tar": ("--playable",),
        "c.tar": ("--include", "0:10-end"),
    }.items():
        lead("export", "last", *options, "--playable-passphrase-file", phrase, "--out", tmp_path / name, "--yes")
        check = ("--excerpt", "--passphrase-file", phrase, "--signer", ann.key, "--require", "signer")
        assert outsider("verify", tmp_path / name, *check)["ok"]
    assert lead("import", tmp_path / "c.tar", code=1)["error_id"] == "import_not_playable"


def test_a_changed_byte_anywhere_is_refused_and_leaves_nothing(lead, bundle, monkeypatch):
    file, *_ = bundle
    monkeypatch.setattr(intake, "BATCH_BYTES", 1)  # so that chunks are on disk before the damage is found
    intact = file.read_bytes()
    for position in [len(intact) - 3000, *random.Random(1).sample(range(len(intact)), 6), 700]:
        file.write_bytes(intact[:position] + bytes([intact[position] ^ 1]) + intact[position + 1 :])
        assert lead("import", file, code=1)["error_id"] == "import_damaged"
        assert leaves_nothing(lead)
    file.write_bytes(intact[:-70_000])
    assert "truncated" in lead("import", file, code=1)["error"]


def test_files_that_this_node_cannot_play_are_refused_with_the_fix(ann, lead, computer, bundle, tmp_path):
    file, session, _ = bundle
    ann("export", session, "--with-chunks", "--out", tmp_path / "sealed.tar")
    assert f"--to {lead.key}" in lead("import", tmp_path / "sealed.tar", code=3)["error"]
    assert "for another node" in computer("other")("import", file, code=1)["error"]
    ann("export", session, "--to", ann.key, "--out", tmp_path / "own.tar")
    assert ann("import", tmp_path / "own.tar", code=2)["error_id"] == "import_own"
    assert leaves_nothing(lead)


def test_a_second_version_of_a_session_and_a_wrong_key_are_refused(ann, lead, computer, phrase, tmp_path):
    def write(made, secrets=unlock(ann.home, None)):  # noqa: B008
        handover = passphrase_handover(secrets, made.opening, phrase.read_bytes().strip())
        records = intake.SessionRecords(*made_records(made))
        source = type("Chunks", (), {"read": staticmethod(made.files.__getitem__)})
        (tmp_path / "file.tar").write_bytes(b"".join(proof_bundle(records, {HANDOVER: handover}, source)))
        return "import", tmp_path / "file.tar", "--playable-passphrase-file", phrase

    first = record_desktop(seconds=4, home=ann.home, is_stored=False)
    other_master = replace(unlock(ann.home, None), masters=(bytes(32),))
    assert "does not decrypt" in lead(*write(first, other_master), code=1)["error"]
    assert leaves_nothing(lead)
    lead(*write(first))
    files = lead.chunk_files()
    second = record_desktop(seconds=6, home=ann.home, is_stored=False)
    assert lead(*write(second), code=1)["error_id"] == "import_conflict"
    assert lead.chunk_files() == files


def made_records(made):
    evidence = made.evidence()
    return (
        evidence.opening,
        evidence.manifest,
        tuple(Row(chunk, ()) for chunk in made.chunks),
        unpack_array(Signed, evidence.heads, "heads"),
    )


def test_a_file_that_changes_between_the_check_and_the_copy_is_refused(lead, bundle, monkeypatch):
    put_all = intake.ChunkFiles.put_all

    def change_first(files, chunks):
        with bundle[0].open("ab") as file:
            file.write(b"more")
        put_all(files, chunks)

    monkeypatch.setattr(intake.ChunkFiles, "put_all", change_first)
    assert "changed during the import" in lead("import", bundle[0], code=3)["error"]
    assert leaves_nothing(lead)


def test_a_full_disk_leaves_nothing(lead, bundle, monkeypatch):
    put_all, calls = intake.ChunkFiles.put_all, []

    def fail_later(files, chunks):
        if calls.append(None) or len(calls) > 2:
            raise NoSpaceError("the disk is full")
        put_all(files, chunks)

    monkeypatch.setattr(intake, "BATCH_BYTES", 1)
    monkeypatch.setattr(intake.ChunkFiles, "put_all", fail_later)
    assert lead("import", bundle[0], code=3)["error_id"] == "disk_full"
    assert leaves_nothing(lead)


def test_the_chunks_of_an_import_that_was_killed_are_not_called_a_lost_session(lead, bundle, monkeypatch):
    lead.record()
    own = lead.chunk_files()
    if (child := os.fork()) == 0:
        monkeypatch.setattr(intake, "_commit", lambda *_: os._exit(0))
        try:
            lead("import", bundle[0])
        finally:
            os._exit(1)
    assert os.waitpid(child, 0)[1] == 0
    assert len(lead.chunk_files()) > len(own)
    lead("recover")
    assert lead.chunk_files() == own


def test_a_removal_verifies_reaches_the_backup_and_prevents_another_import(lead, bundle, computer, tmp_path):
    file, session, data = bundle
    (tmp_path / "disk").mkdir()
    lead("import", file)
    lead("backup", "--to", tmp_path / "disk")
    lead("backup", "check", "--to", tmp_path / "disk")
    lead("hold", session)
    lead("delete", session, "--yes", code=1)
    lead("hold", session, "--release", "--reason", "settled")

    def restored(name):
        copy = computer(name, is_new=False)
        copy("backup", "restore", copy.home.path, "--from", tmp_path / "disk", "--keys", lead.home.vault, "--trial")
        return copy

    before = restored("before")
    assert (before.content(session), before.home.version.read_text()) == (data, "2\n")
    assert "recorder" in [remainder["kind"] for remainder in lead("delete", session, "--yes")["remains"]]
    assert lead("verify", session)["deletion"]["by"] == lead.key
    lead("export", session, "--out", tmp_path / "records.tar")
    assert lead("verify", tmp_path / "records.tar")["valid"]
    after = restored("after")
    for library in (lead, after):
        assert library("import", file, code=1)["error_id"] == "session_deleted"
        assert library("verify", session)["valid"]
        assert library.chunk_files() == []


def test_adding_sessions_from_a_backup_brings_an_imported_one(lead, bundle, computer, phrase, tmp_path, monkeypatch):
    file, session, data = bundle
    (tmp_path / "disk").mkdir()
    lead("import", file)
    lead("backup", "--to", tmp_path / "disk")
    new = computer("new", is_new=False)
    new("keys", "import", lead.home.vault, "--passphrase-file", phrase)
    monkeypatch.setenv("LUCID_PASSPHRASE_FILE", str(phrase))
    new("backup", "add-sessions", "--from", tmp_path / "disk")
    assert (new.content(session), new.home.version.read_text()) == (data, "2\n")


def test_an_imported_session_is_offloaded_and_still_plays(lead, bundle, tmp_path):
    file, session, data = bundle
    lead("import", file)
    (tmp_path / "tier").mkdir()
    lead.home.write_settings({"store_chunks_to": str(tmp_path / "tier"), "store_chunks_here_gb": 0})

    async def offload():
        secrets = unlock(lead.home, None)
        async with open_for_writing(lead.home, lead.home.config(), secrets) as opened:
            await ChunkOffloader(
                offload_settings(lead.home), secrets.identity_seed, opened.store, opened.chunks
            ).run_once()

    trio.run(offload)
    assert lead.chunk_files() == []
    assert lead.content(session) == data
    assert lead("import", file)["outcome"] == "unchanged"


def test_timestamps_are_kept_and_a_later_file_adds_to_them(ann, lead, bundle, tmp_path):
    file, session, _ = bundle
    lead("import", file)
    with tarfile.open(file) as archive:
        manifest = archive.extractfile("manifest.cbor").read()
    token = stamp(certify("Authority", certify("Root", None, CA), TIME_STAMPING), manifest)
    TimestampFiles(ann.home.timestamps).add(SessionId(bytes.fromhex(session)), MANIFEST, "https://tsa", manifest, token)
    ann("export", session, "--to", lead.key, "--out", tmp_path / "later.tar")
    assert [lead("import", each)["outcome"] for each in (tmp_path / "later.tar", file)] == ["updated", "unchanged"]
    lead("export", session, "--out", tmp_path / "proof.tar")
    assert lead("verify", tmp_path / "proof.tar")["timestamps"] == ann("verify", session)["timestamps"] != []
