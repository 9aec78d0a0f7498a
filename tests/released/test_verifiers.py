"""The verifiers of earlier releases: the one that `export` names checks the file, and the one before it cannot."""

import subprocess
import sys
from functools import cache
from pathlib import Path

import pytest

from node.sessions.timestamps.files import TimestampFiles
from pipeline.proofs.timestamps import MANIFEST
from tests.node.computers import computer
from tests.node.proofs.long_recordings import record_crashed, record_desktop
from tests.page.verifiers import call_script
from tests.pipeline.authorities import CA, TIME_STAMPING, certify, stamp
from tests.released.archives import check_out_program
from tests.vectors.make_exhibit import DIRECTORY_V3

__all__ = ["computer"]
pytestmark = pytest.mark.component
COMMITS = {
    "0.2.0": "7bd35fb",
    "0.3.0": "c0da4dcd",
    "0.4.0": "38064ca7",
    "0.5.0": "b153a452",
    "0.6.0": "5c5cfbeb",
    "0.7.0": "684557a2",
}
PHRASE_FILE = str(DIRECTORY_V3 / "passphrase")
FOR_AUDITOR = ("--playable-passphrase-file", PHRASE_FILE)


class Release:
    """The program, the independent checker and the auditor's page of a release."""

    def __init__(self, version, folder):
        self.program = check_out_program(COMMITS[version], folder)
        self.proofs = folder / "pipeline/proofs"

    def verify(self, *words):
        return run(*self.program, "--home", "none", "verify", *words)

    def check(self, name):
        return run(sys.executable, self.proofs / "lucid_check.py", name, "--passphrase-file", PHRASE_FILE)


def run(*words):
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    return done.returncode, done.stdout


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    return cache(lambda version: Release(version, tmp_path_factory.mktemp("release") / version))


@pytest.fixture(autouse=True)
def _in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(("options", "version"), [((), "0.7.0"), (("--exhibit-version", "1"), "0.6.0")])
def test_released_verifiers_accept_the_exhibits_that_they_knew(options, version, release, computer):
    ann = computer("ann")
    record_desktop(seconds=8, home=ann.home, resize_s=4)
    assert ann("export", "last", "--exhibit", *FOR_AUDITOR, *options, "--out", "a.zip")["oldest_verifier"] == version
    assert release(version).verify("a.zip", "--passphrase-file", PHRASE_FILE)[0] == 0
    assert release(version).check("a.zip")[0] == 0


@pytest.mark.parametrize("version", ["0.6.0", "0.7.0"])
def test_no_released_verifier_calls_a_forwarded_file_forged(version, release, computer):
    ann, office, old = computer("ann"), computer("office"), release(version)
    record_crashed(ann.home, seconds=5)
    ann("export", "last", "--to", office.key, "--out", "own.tar")
    office("import", "own.tar")
    for name, *options in (("a.zip", "--exhibit"), ("a.tar", "--playable"), ("a.html", "--playable", "--in-page")):
        assert office("export", "last", *options, *FOR_AUDITOR, "--out", name)["oldest_verifier"] == "0.8.0"
        for _, output in (old.verify(name, "--passphrase-file", PHRASE_FILE), old.check(name)):
            assert output.startswith("NOT CHECKED"), output
    calls = [("verify", Path(name).read_bytes()) for name in ("a.zip", "a.tar", "a.html")]
    for verdict in call_script(calls, old.proofs / "page/verify.html"):
        assert [fault["part"] for fault in verdict["faults"]] == ["packaging"]


@pytest.mark.long
def test_export_names_the_oldest_release_for_bundles_and_excerpts(release, computer):
    ann = computer("ann")
    made = record_desktop(seconds=20, home=ann.home, key_s=10)

    def oldest(*options, accepting=()):
        Path("a.tar").unlink(missing_ok=True)
        named = ann("export", "last", *options, "--out", "a.tar")["oldest_verifier"]
        assert release(named).verify("a.tar", *accepting)[0] == 0
        for earlier in [version for version in COMMITS if version < named][-1:]:
            assert release(earlier).verify("a.tar")[0] == 1
        return named

    assert oldest() == oldest("--playable", *FOR_AUDITOR) == "0.2.0"
    accepting = ("--excerpt", "--passphrase-file", PHRASE_FILE)
    assert oldest("--include", "0:10-end", *FOR_AUDITOR, accepting=accepting) == "0.5.0"
    token = stamp(certify("Authority", certify("Root", None, CA), TIME_STAMPING), made.signed_manifest())
    TimestampFiles(ann.home.timestamps).add(
        made.opening.session, MANIFEST, "https://tsa", made.signed_manifest(), token
    )
    assert oldest("--with-chunks") == "0.3.0"


@pytest.mark.long
def test_a_session_that_0_7_0_received_is_exported_whole(release, computer):
    ann, office = computer("ann"), computer("office", is_new=False)
    old_office = [*release("0.7.0").program, "--home", office.home.path]
    record_crashed(ann.home)
    assert run(*old_office, "init", "--insecure-plaintext-keys")[0] == 0
    ann("export", "last", "--to", office.key, "--out", "own.tar")
    assert run(*old_office, "import", "own.tar")[0] == 0
    exports = [each("export", "last", "--exhibit", *FOR_AUDITOR, "--out", f"{each.key}.zip") for each in (ann, office)]
    assert exports[0]["video_sha256"] == exports[1]["video_sha256"]
    assert office("verify", f"{office.key}.zip", "--passphrase-file", PHRASE_FILE)["ok"]
