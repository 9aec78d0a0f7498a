"""`import` reports what was changed around a proof, and names the true cause if it cannot unpack a file."""

import base64
import os
import shutil
import zipfile
from pathlib import Path

import pytest

from node.sessions.export.proof_page import empty_page, page_with
from pipeline.proofs import lucid_check
from tests.node.proofs.long_recordings import record_desktop
from tests.pipeline.packagings import zipped
from tests.vectors.make_exhibit import DIRECTORY, DIRECTORY_V2, DIRECTORY_V3

pytestmark = pytest.mark.component
WITH_PHRASE = ("--playable-passphrase-file", DIRECTORY_V3 / "passphrase")


def files_of(name):
    with zipfile.ZipFile(name) as archive:
        return {path: archive.read(path) for path in archive.namelist()}


FILES = files_of(DIRECTORY_V3 / "session.zip")
PROOF = FILES["proof.tar"]


@pytest.fixture
def office(computer, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return computer("office")


def written(data, name="file.zip"):
    Path(name).write_bytes(zipped(data.items()) if isinstance(data, dict) else data)
    return name


@pytest.mark.parametrize("folder", [DIRECTORY, DIRECTORY_V2, DIRECTORY_V3], ids=lambda folder: folder.name)
def test_an_exhibit_is_compared_as_a_zip_file_or_a_directory(folder, office):
    shutil.unpack_archive(folder / "session.zip", "unpacked")
    with_letters = written(files_of(folder / "session.zip") | {"letter.pdf": b"%PDF", "annex.zip": b""})
    for name, outcome in (("unpacked", "added"), (folder / "session.zip", "unchanged"), (with_letters, "unchanged")):
        result = office("import", name, *WITH_PHRASE)
        assert (result["outcome"], result["exhibit"], office.errors) == (outcome, "matches", "")


def test_each_replaced_missing_or_added_file_of_an_exhibit_is_named(office):
    changes = {name: FILES | {name: FILES[name] + b" "} for name in ("video.mp4", "facts.html", "trail.txt")}
    changes["'better.mp4'"] = FILES | {"better.mp4": b""}
    changes["parts/video-02.mp4"] = {name: data for name, data in FILES.items() if name != "parts/video-02.mp4"}
    for name, files in changes.items():
        result = office("import", written(files), *WITH_PHRASE, code=1)
        assert [fault["part"] for fault in result["exhibit_faults"]] == [name]
        assert "NOT VALID" in office.errors
        assert name in office.errors
    assert office("verify", result["session"], "--with-keys")["ok"], "the library has the true recording"


def test_an_exhibit_for_this_nodes_key_is_compared_too(computer, office):
    ann = computer("ann")
    record_desktop(seconds=5, home=ann.home)
    ann("export", "last", "--exhibit", "--to", office.key, "--out", "a.zip")
    assert office("import", written(files_of("a.zip") | {"video.mp4": b""}), code=1)["exhibit"] == "changed"
    assert office("import", "a.zip")["exhibit"] == "matches"


def test_an_edited_page_and_an_exhibit_that_was_not_compared_get_a_warning(office):
    page = page_with([PROOF])
    assert office("import", written(page, "a.html"), *WITH_PHRASE)["page"]["status"] == "released"
    assert not office.errors
    edited = written(page + b"<script>alert(1)</script>", "a.html")
    assert office("import", edited, *WITH_PHRASE)["page"]["status"] == "unknown"
    assert "UNKNOWN PAGE" in office.errors
    packed = written({"exhibit.zip": zipped(FILES.items())})
    assert office("import", packed, *WITH_PHRASE)["exhibit"] == "not_compared"
    assert "NOT CHECKED" in office.errors


def test_an_exhibit_that_a_browser_would_run_is_refused(office):
    disguised = written(zipped(FILES.items()) + b"<script>alert(1)</script>", "a.html")
    assert "web page" in office("import", disguised, *WITH_PHRASE, code=1)["error"]


def with_password(archive):
    at = archive.rindex(b"PK\1\2") + 8
    return archive[:at] + bytes([archive[at] | 1]) + archive[at + 1 :]


@pytest.mark.parametrize(
    ("data", "error_id"),
    [
        pytest.param(with_password(zipped([("a.tar", PROOF)])), "import_packed", id="password"),
        pytest.param(b"7z\xbc\xaf\x27\x1c" + PROOF, "import_packed", id="7-Zip"),
        pytest.param(b"MIME-Version: 1.0\n\n" + base64.encodebytes(PROOF), "import_packed", id="e-mail"),
        pytest.param({"a.tar": PROOF, "b.tar": PROOF}, "import_packed", id="several"),
        pytest.param(empty_page(), "import_no_proof", id="page without its bundle"),
        pytest.param(FILES["video.mp4"], "import_no_proof", id="video"),
        pytest.param({"letter.pdf": b"%PDF"}, "import_no_proof", id="other files"),
        pytest.param(zipped(FILES.items())[:-100], "import_damaged", id="cut off"),
        pytest.param({"lucid-exhibit": b"2\n"}, "import_damaged", id="exhibit without its proof"),
        pytest.param(FILES | {"lucid-exhibit": b"4\n"}, "import_newer", id="newer"),
    ],
)
def test_a_packaging_problem_has_its_own_error(data, error_id, office):
    assert office("import", written(data, "file"), *WITH_PHRASE, code=1)["error_id"] == error_id
    assert office.rows() == {}


def test_a_pipe_is_not_called_damaged(office):
    os.mkfifo("pipe")
    assert "is a pipe" in office("import", "pipe", code=3)["error"]


def test_a_passphrase_file_in_windows_1252_opens_what_it_has_locked(computer, office):
    ann = computer("ann")
    session, _ = ann.record(1000)
    phrase = written("Grüße an die Prüferin\r\n".encode("cp1252"), "phrase")
    ann("export", session, "--playable", "--playable-passphrase-file", phrase, "--out", "a.tar")
    assert office("import", "a.tar", "--playable-passphrase-file", phrase)["session"] == session
    assert lucid_check.main(["a.tar", "--passphrase-file", phrase, "--out", "streams"]) == 0
