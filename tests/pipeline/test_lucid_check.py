"""The independent checker, tested with the golden vectors and released files alone, like the checker itself."""

import ast
import base64
import hashlib
import importlib.util
import io
import json
import shutil
import subprocess
import sys
import tarfile
import unicodedata
import zipfile
from pathlib import Path

import cbor2
import pytest
import zstandard
from blake3 import blake3

ROOT = Path(__file__).parents[2]
SOURCE = ROOT / "pipeline/proofs/lucid_check.py"
VECTORS = ROOT / "tests/vectors"
BUNDLE = (VECTORS / "session_v1/bundle.tar").read_bytes()
SESSION = json.loads((VECTORS / "session_v1/session.json").read_text())
HANDOVER = json.loads((VECTORS / "handover_v1.json").read_text())
EXCERPTS = json.loads((VECTORS / "excerpt_v1.json").read_text())
EXHIBITS = VECTORS / "exhibit_v1"


@pytest.fixture(scope="module")
def checker():
    spec = importlib.util.spec_from_file_location("lucid_check", SOURCE)
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


@pytest.fixture
def run(checker, tmp_path, capsys, monkeypatch):
    """Return a function that checks some bytes, and returns the exit code and the output."""
    monkeypatch.setattr(sys, "stdin", io.StringIO())

    def check(content, passphrase=None, *options):
        (tmp_path / "file").write_bytes(content)
        if passphrase is not None:
            (tmp_path / "passphrase").write_text(passphrase + "\r\nsecond line\n")
            options += ("--passphrase-file", tmp_path / "passphrase")
        code = checker.main([str(argument) for argument in (tmp_path / "file", *options)])
        return code, capsys.readouterr().out

    return check


def files_of(bundle):
    with tarfile.open(fileobj=io.BytesIO(bundle)) as archive:
        return {member.name: archive.extractfile(member).read() for member in archive}


def archive_of(checker, files):
    members = (
        checker.tar_header(name.encode(), len(content)) + content + bytes(-len(content) % 512)
        for name, content in files.items()
    )
    return b"".join(members) + bytes(1024)


def flipped(content, position):
    changed = bytearray(content)
    changed[position] ^= 1
    return bytes(changed)


def test_a_lone_copy_runs_and_imports_nothing_of_lucid(tmp_path):
    imported = set()
    for node in ast.walk(ast.parse(SOURCE.read_text())):
        if isinstance(node, ast.Import):
            imported |= {alias.name.split(".")[0] for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            imported.add("." * node.level + (node.module or "").split(".")[0])
    assert imported - sys.stdlib_module_names == {"blake3", "cbor2", "Crypto", "nacl", "zstandard"}

    shutil.copy(SOURCE, tmp_path)
    command = [sys.executable, "-I", "lucid_check.py", str(VECTORS / "session_v2/bundle.tar")]
    done = subprocess.run(command, cwd=tmp_path, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr, done.stdout.splitlines()[0]) == (0, "", "INTACT")


def test_a_missing_package_is_no_verdict():
    command = [sys.executable, "-I", "-S", SOURCE, VECTORS / "session_v2/bundle.tar"]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    (line,) = done.stdout.splitlines()
    assert (done.returncode, done.stderr, line.startswith("NOT CHECKED"), "pip install" in line) == (3, "", True, True)


def test_the_report_has_the_fingerprint_and_names_what_was_not_checked(run):
    code, output = run((VECTORS / "anchored_v1/bundle.tar").read_bytes())
    assert code == 0
    assert "Not checked: the anchors" in output
    assert "Not checked: the decrypted content" in output

    digest = blake3(b"lucid/fingerprint/v1" + bytes.fromhex(SESSION["signer"])).digest()
    assert f"fingerprint:{int.from_bytes(digest) % 10**40:040}\n" in run(BUNDLE)[1].replace(" ", "")


@pytest.mark.parametrize("release", sorted(ROOT.glob("tests/released/*.tar.zst")), ids=lambda path: path.name)
def test_the_proofs_of_every_release_are_intact_without_a_notice(run, release):
    checked = 0
    with zstandard.open(release) as unpacked, tarfile.open(fileobj=unpacked, mode="r|") as archive:
        for member in archive:
            if member.name.endswith((".tar", ".bundle", "auditor.html")):
                code, output = run(archive.extractfile(member).read())
                assert (code, "NOTICE" in output) == (0, False), (member.name, output)
                assert ("Not checked: the page" in output) == member.name.endswith(".html")
                checked += 1
    assert checked >= 2


def test_a_passphrase_in_any_normal_form_decrypts_the_streams(checker, run, tmp_path):
    added = {"lucid-bundle": b"3\nhandover.cbor\n", "handover.cbor": bytes.fromhex(HANDOVER["handover"])}
    playable = archive_of(checker, files_of(BUNDLE) | added)
    assert run(playable, None, "--out", tmp_path / "out")[0] == 3
    assert not (tmp_path / "out").exists()

    code, output = run(playable, unicodedata.normalize("NFD", HANDOVER["passphrase"]), "--out", tmp_path / "out")
    assert (code, "Content: decrypted" in output) == (0, True)
    written = {path.stem: blake3(path.read_bytes()).hexdigest() for path in (tmp_path / "out").iterdir()}
    assert written == SESSION["plain"]


@pytest.mark.parametrize("excerpt", EXCERPTS["excerpts"], ids=["with cut points", "without"])
def test_an_excerpt_has_the_spans_of_its_vector(checker, excerpt):
    streams = [io.BytesIO() for _ in checker.STREAMS]
    result = checker.check_file(io.BytesIO(bytes.fromhex(excerpt["file"])), lambda: EXCERPTS["passphrase"], streams)
    spans = {name: [list(span) for span in spans] for name, spans in zip(checker.STREAMS, result.spans, strict=True)}
    assert spans == excerpt["spans"]


@pytest.mark.parametrize("passphrase", [None, "wrong"])
def test_an_excerpt_is_not_checked_without_its_passphrase(run, passphrase):
    code, output = run(bytes.fromhex(EXCERPTS["excerpts"][0]["file"]), passphrase)
    assert (code, output[:11]) == (3, "NOT CHECKED")


@pytest.mark.parametrize("size", [1, 64, 65, 1024, 1025, 3072, 5000])
def test_the_tree_of_an_excerpt_gives_the_hash_of_the_blake3_package(checker, size):
    content, key = blake3(b"content").digest(size), bytes(range(32))
    blocks = {at // 1024: content[at : at + 1024] for at in range(0, size, 1024)}
    assert checker.tree_root(key, len(blocks), blocks, b"") == blake3(content, key=key).digest()


def test_a_changed_or_missing_file_is_not_valid(checker, run):
    files = files_of(BUNDLE)
    assert archive_of(checker, files) == BUNDLE
    for name, content in files.items():
        assert run(archive_of(checker, files | {name: flipped(content, len(content) // 2)}))[0] == 1, name
        if name != "lucid-bundle":
            assert run(archive_of(checker, {other: files[other] for other in files if other != name}))[0] == 1, name
    assert run(BUNDLE[:-1024])[0] == 1
    assert run(BUNDLE + b"x")[0] == 1


def test_a_second_encoding_of_a_record_is_not_valid(checker, run):
    files = files_of(BUNDLE)
    signed = cbor2.loads(files["opening.cbor"])
    for encoded in (cbor2.dumps(dict(reversed(signed.items()))), files["opening.cbor"] + b"\0"):
        assert run(archive_of(checker, files | {"opening.cbor": encoded}))[0] == 1


def test_an_end_before_the_last_head_is_a_notice(checker):
    bundle = checker.Bundle(io.BytesIO(BUNDLE))
    bundle.manifest["ended"] = bundle.heads[-1]["at"]
    assert checker.contradicted_end(bundle) is None
    bundle.manifest["ended"] = 0
    verdict, notice, *_ = checker.describe_records(bundle)
    assert verdict == "INTACT"
    assert notice.startswith("NOTICE: the manifest ends at 1970-01-01")


def test_what_cannot_be_unpacked_is_not_checked(checker, run, tmp_path):
    zipped = io.BytesIO()
    with zipfile.ZipFile(zipped, "w") as archive:
        archive.writestr("proof.tar", BUNDLE)
    carried = b'<template id="carried">' + base64.b64encode(BUNDLE) + b"</template>"
    assert run(b"<!doctype html>" + carried)[0] == 0
    for content in (b"", b"text", b"PK\3\4", zipped.getvalue(), b"<!doctype html>", b"<!doctype html>" + carried * 2):
        code, output = run(content)
        assert (code, output[:11]) == (3, "NOT CHECKED")
    assert checker.main([str(tmp_path / "absent")]) == 3


@pytest.mark.parametrize("name", ["session.zip", "excerpt.zip"])
def test_an_exhibit_is_intact_with_its_passphrase(run, name):
    exhibit = (EXHIBITS / name).read_bytes()
    code, output = run(exhibit, (EXHIBITS / "passphrase").read_text())
    assert code == 0
    assert "Not checked: trail.txt and facts.html" in output
    assert run(exhibit)[0] == 3


@pytest.mark.parametrize(
    ("name", "change"),
    [
        ("video.mp4", lambda content: flipped(content, 47)),
        ("video.mp4", lambda content: flipped(content, 100)),
        ("video.mp4", lambda content: flipped(content, -1)),
        ("video.mp4", lambda content: content + b"\0"),
        ("trail.jsonl", lambda content: flipped(content, 3)),
        ("trail.jsonl", lambda content: content + b"{}\n"),
        ("timestamps/1-head-0.tsr", lambda content: flipped(content, -1)),
    ],
)
def test_a_changed_file_of_an_exhibit_is_not_valid_despite_new_checksums(checker, name, change):
    with zipfile.ZipFile(EXHIBITS / "session.zip") as archive:
        files = {member: archive.read(member) for member in archive.namelist()}
    old_sum, new_sum = (hashlib.sha256(content).hexdigest().encode() for content in (files[name], change(files[name])))
    files |= {name: change(files[name]), "SHA256SUMS": files["SHA256SUMS"].replace(old_sum, new_sum)}
    changed = io.BytesIO()
    with zipfile.ZipFile(changed, "w") as archive:
        for member, content in files.items():
            archive.writestr(member, content)
    changed.seek(0)
    with pytest.raises(checker.NotValidError, match=name):
        checker.check_file(changed, (EXHIBITS / "passphrase").read_text, [io.BytesIO() for _ in checker.STREAMS])


@pytest.mark.parametrize("is_altered", [False, True])
def test_the_video_of_an_unpacked_or_repacked_exhibit_is_compared_or_said_not_to_be(
    checker, tmp_path, capsys, is_altered
):
    def check(path):
        return checker.main([str(path), "--passphrase-file", str(EXHIBITS / "passphrase")]), capsys.readouterr().out

    directory = tmp_path / "exhibit"
    shutil.unpack_archive(EXHIBITS / "session.zip", directory)
    (directory / ".DS_Store").touch()
    video = (directory / "video.mp4").read_bytes()
    if is_altered:
        (directory / "video.mp4").write_bytes(flipped(video, 100))
    for path in (directory, shutil.make_archive(tmp_path / "again", "zip", tmp_path, "exhibit")):
        code, output = check(path)
        if is_altered:
            assert (code, output) == (1, "NOT VALID: video.mp4 is not the video of the proof\n")
        else:
            assert (code, output.splitlines()[0]) == (0, "INTACT; trail.txt and facts.html were NOT checked")
            assert f"SHA-256 of video.mp4: {hashlib.sha256(video).hexdigest()}\n" in output

    verdict, advice, *_ = check(directory / "proof.tar")[1].splitlines()
    assert verdict == "PROOF ONLY: INTACT, but the video beside it was NOT compared"
    assert advice.endswith(str(directory))

    (directory / "other.mp4").touch()
    assert check(directory) == (1, "NOT VALID: files were added to the exhibit or removed from it: ['other.mp4']\n")


def test_a_path_that_is_twice_in_an_exhibit_is_not_valid(run):
    exhibit = io.BytesIO((EXHIBITS / "session.zip").read_bytes())
    with zipfile.ZipFile(exhibit, "a") as archive, pytest.warns(UserWarning, match="Duplicate"):
        archive.writestr("video.mp4", archive.read("video.mp4"))
    assert run(exhibit.getvalue()) == (1, "NOT VALID: a file is in the exhibit twice\n")


def test_a_missing_passphrase_and_a_truncated_exhibit_are_explained(run):
    exhibit = (EXHIBITS / "session.zip").read_bytes()
    for content, cause in ((exhibit, "the passphrase is needed"), (exhibit[:20_000], "the ZIP file is cut off")):
        code, output = run(content)
        assert (code, output.startswith(f"NOT CHECKED: {cause}")) == (3, True), output
