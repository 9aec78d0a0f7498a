"""A library exports another node's recording whole, and can neither change nor shorten it unnoticed."""

import random
import zipfile
from dataclasses import replace
from pathlib import Path

import pytest

from consensus.signing import KeyPair
from node import api
from node.cli import main
from node.wallet.handover import to_passphrase
from pipeline.proofs import lucid_check
from pipeline.proofs.archive import FORWARDED, HANDOVER, VERSION_NAME, layout
from pipeline.proofs.handover_record import Handover, sign_forwarded, sign_handover
from pipeline.sealing.seal import SessionKeys
from tests.node.proofs.long_recordings import record_crashed, record_damaged, record_desktop
from tests.page.alterations import flipped
from tests.page.verifiers import call_page, verify_with_both
from tests.pipeline.sessions import archived, retold, small
from tests.vectors.make_exhibit import ARCHIVE, CHEAP, DIRECTORY_V3, PHRASE

pytestmark = pytest.mark.component
PHRASE_FILE = str(DIRECTORY_V3 / "passphrase")
FOR_AUDITOR = ("--playable-passphrase-file", PHRASE_FILE)
SESSION = small()


@pytest.fixture(autouse=True)
def _in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def ann(computer):
    return computer("ann")


@pytest.fixture
def office(computer):
    return computer("office")


def hand_over(sender, receiver):
    name = f"for-{receiver.home.path.name}.tar"
    sender("export", "last", "--to", receiver.key, "--out", name)
    return receiver("import", name)


def headlines(name, capsys, *options):
    """Return the exit code and the first line of `verify` and of the independent checker."""
    capsys.readouterr()
    words = [name, "--passphrase-file", PHRASE_FILE]
    checks = ((main, ["--home", "none", "verify", *options]), (lucid_check.main, []))
    return [(check([*start, *words]), capsys.readouterr().out.splitlines()[0]) for check, start in checks]


def member(name, path):
    with zipfile.ZipFile(name) as archive:
        return archive.read(path)


@pytest.mark.parametrize("seconds", [7, 40], ids=["before its first head", "after a head"])
def test_a_crashed_recording_is_exported_whole_by_one_archive_after_another(seconds, ann, office, computer, capsys):
    record_crashed(ann.home, seconds)
    ann("export", "last", "--exhibit", *FOR_AUDITOR, "--out", "ann.zip")
    hand_over(ann, office)
    office("export", "last", "--exhibit", *FOR_AUDITOR, "--out", "office.zip")
    successor = computer("successor")
    imported = successor("import", "office.zip", *FOR_AUDITOR)
    assert (imported["recorder"], imported["exhibit"]) == (ann.key, "matches")
    exported = successor("export", "last", "--exhibit", *FOR_AUDITOR, "--out", "successor.zip")
    assert exported["oldest_verifier"] == "0.8.0"
    assert "excerpt" not in exported
    for name in ("video.mp4", "trail.txt", "trail.jsonl"):
        assert member("successor.zip", name) == member("ann.zip", name)
    facts = member("successor.zip", "facts.html").decode()
    for words in ("in its full length", "It ended early", "Lucid 0.8.0 or later"):
        assert words in facts
    assert headlines("successor.zip", capsys, "--signer", ann.key, "--require", "signer") == [
        (0, "Intact, and signed by the key that you trust."),
        (0, "INTACT; trail.txt and facts.html were NOT checked"),
    ]


def test_raw_data_is_forwarded_for_a_key_or_in_a_page_with_remarks(ann, office, computer, capsys):
    session, data = ann.record()
    hand_over(ann, office)
    successor = computer("successor")
    hand_over(office, successor)
    assert successor.content(session) == data
    successor("label", session, "case 17")
    exported = successor("export", session, "--playable", *FOR_AUDITOR, "--in-page", "--remarks", "--out", "a.html")
    assert exported["remarks"]
    outsider = computer("outsider", is_new=False)
    verdict = outsider("verify", "a.html", "--with-keys", "--passphrase-file", PHRASE_FILE)
    assert (verdict["signer"], verdict["forwarded_by"]) == (ann.key, successor.key)
    assert any("agreed to pass the recording on" in statement for statement in verdict["not_proven"])
    outsider("extract", "a.html", "--passphrase-file", PHRASE_FILE, "--out", "data")
    assert Path("data").read_bytes() == data
    assert headlines("a.html", capsys)[1] == (0, "INTACT")
    assert ann("import", "a.html", *FOR_AUDITOR, code=2)["error_id"] == "import_own"


def test_a_forwarded_exhibit_still_says_first_that_bytes_were_lost(ann, office, capsys):
    record_damaged(ann.home, "the journal of video/0: record 144 was changed; 579 bytes are lost")
    hand_over(ann, office)
    office("export", "last", "--exhibit", *FOR_AUDITOR, "--out", "a.zip")
    assert [(code, line[:10]) for code, line in headlines("a.zip", capsys)] == [(1, "LOST DATA:")] * 2


def test_the_version_of_an_exhibit_is_chosen_by_option_environment_or_need(ann, office, monkeypatch):
    session = record_desktop(seconds=5, home=ann.home).opening.session
    hand_over(ann, office)

    def exported(library, *options):
        Path("a.zip").unlink(missing_ok=True)
        result = library("export", "last", "--exhibit", *FOR_AUDITOR, "--out", "a.zip", *options)
        return int(member("a.zip", "lucid-exhibit")), result["oldest_verifier"], "excerpt" in result

    assert exported(ann) == (2, "0.7.0", False)
    assert exported(ann, "--exhibit-version", "3") == (3, "0.8.0", False)
    assert exported(office, "--include", "0:00-end") == (2, "0.7.0", True)
    assert exported(office, "--exhibit-version", "2") == (2, "0.7.0", True)
    assert "only as an excerpt" in office.errors
    monkeypatch.setenv("LUCID_EXHIBIT_VERSION", "1")
    assert exported(ann) == (1, "0.6.0", False)
    assert exported(ann, "--exhibit-version", "2") == (2, "0.7.0", False)
    api.export(ann.home, api.ExportRequest(session, "b.zip", exhibit=True, playable_passphrase_file=PHRASE_FILE))
    assert member("b.zip", "lucid-exhibit") == b"1\n"
    monkeypatch.setenv("LUCID_EXHIBIT_VERSION", "old")
    assert "LUCID_EXHIBIT_VERSION" in ann("export", "last", "--exhibit", *FOR_AUDITOR, "--out", "c", code=2)["error"]


def test_export_claims_no_deletion_that_the_proof_lacks(ann, office, capsys):
    session, _ = ann.record()
    hand_over(ann, office)
    office("delete", session, "--yes", "--reason", "Bob asked")
    assert main(["--home", str(office.home.path), "export", session, "--out", "a.tar"]) == 0
    printed = capsys.readouterr()
    for claim in ("Bob asked", "record of its deletion", "--with-chunks", "--playable"):
        assert claim not in printed.out
    assert "the proof does not state that" in printed.err
    assert office("verify", "a.tar")["deletion"] is None
    assert api.list_free_text(office.home, session) == ()


def handover_of(made, secret):
    session = made.opening.session
    return Handover(session, (to_passphrase(session, secret, PHRASE, CHEAP, random.Random(1).randbytes),))


def forwarded(made=SESSION, secret=None):
    """Return the files of a bundle that an archive has made playable, by default with the true secret."""
    signed = sign_forwarded(handover_of(made, secret or made.terms.secret), ARCHIVE, made.opening)
    return made.records() | {FORWARDED: signed} | made.parts()


def accepted(files, capsys):
    """Return whether `verify --with-keys`, the checker and the page accept a bundle and its decrypted content."""
    Path("a.tar").write_bytes(archived(files))
    by_commands = [code == 0 for code, _ in headlines("a.tar", capsys, "--with-keys")]
    (by_page,) = call_page("verifyPlayable", [(archived(files), PHRASE)])
    return [*by_commands, "wrong" not in by_page]


def test_no_verifier_takes_a_secret_to_which_the_recorder_did_not_commit(capsys):
    made = record_desktop(seconds=2)
    assert accepted(forwarded(made), capsys) == [True] * 3
    assert accepted(forwarded(made, bytes(32)), capsys) == [False] * 3
    # As if one ciphertext opened under two secrets: the enclosed one decrypts it, but the listing names the other.
    other = SessionKeys(made.opening.network, made.opening.session, bytes(32))
    chunks = [replace(chunk, commitment=other.chunk(chunk.stream, chunk.index).committed) for chunk in made.chunks]
    ambiguous = forwarded(retold(made, chunks=chunks))
    assert [verdict["valid"] for verdict in verify_with_both([archived(ambiguous)], api.Home(Path("none")))] == [True]
    assert accepted(ambiguous, capsys) == [False] * 3


def test_a_forwarder_cannot_withhold_a_chunk_or_pass_for_the_signer(capsys):
    files, opening, handover = forwarded(), SESSION.opening, handover_of(SESSION, SESSION.terms.secret)
    elsewhere = replace(handover, session=bytes(32))
    as_signer = {VERSION_NAME: layout([HANDOVER])}
    by_signer = {HANDOVER: sign_handover(handover, SESSION.terms.identity, opening)}
    impostor = KeyPair(SESSION.terms.identity.public, ARCHIVE.secret)
    rng = random.Random(2)
    changed = [
        *({name: data for name, data in files.items() if name != left_out} for left_out in SESSION.parts()),
        *(files | {FORWARDED: flipped(files[FORWARDED], rng)} for _ in range(12)),
        files | {FORWARDED: sign_forwarded(elsewhere, ARCHIVE, opening)},
        files | {FORWARDED: sign_forwarded(replace(handover, recipients=()), ARCHIVE, opening)},
        files | {FORWARDED: sign_forwarded(handover, impostor, opening)},
        SESSION.records() | as_signer | {HANDOVER: files[FORWARDED]} | SESSION.parts(),
        SESSION.records() | as_signer | by_signer | {FORWARDED: files[FORWARDED]} | SESSION.parts(),
    ]
    bundles = [archived(each) for each in (files, *changed)]
    verdicts = [*verify_with_both(bundles, api.Home(Path("none")))]
    assert verdicts[0]["forwarded_by"] == ARCHIVE.public.hex()
    assert [verdict["valid"] for verdict in verdicts] == [True] + [False] * len(changed)
    for bundle in bundles[1:]:
        Path("a.tar").write_bytes(bundle)
        assert lucid_check.main(["a.tar"]) == 1, capsys.readouterr().out


@pytest.mark.parametrize("version", [b"5\n", b"12\nanything.cbor\n"])
@pytest.mark.parametrize("files", [forwarded(), {VERSION_NAME: b"", "other.cbor": b"new"}], ids=["like ours", "other"])
def test_a_newer_bundle_is_not_checked(version, files, office, capsys):
    newer = archived(files | {VERSION_NAME: version})
    Path("a.tar").write_bytes(newer)
    with zipfile.ZipFile(DIRECTORY_V3 / "session.zip") as golden:
        golden.extractall("exhibit")
    Path("exhibit/proof.tar").write_bytes(newer)
    for name in ("a.tar", "exhibit"):
        for code, line in headlines(name, capsys):
            assert code != 0
            assert line.startswith("NOT CHECKED"), line
            assert "newer" in line
        assert office("import", name, code=1)["error_id"] == "import_newer"
    assert "newer" in office("extract", "a.tar", "--out", "video.mp4", code=1)["error"]
    (verdict,) = verify_with_both([newer], office.home)
    assert [fault["part"] for fault in verdict["faults"]] == ["packaging"]
