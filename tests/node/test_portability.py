"""`verify` and `extract` of bundles on simulated macOS and Windows (see other_system.py), without a data directory."""

import json
import os
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest
import zstandard

from consensus.records import pack
from pipeline.proofs.archive import TIMESTAMPS, VERSION_NAME, layout
from pipeline.proofs.timestamps import RecordKind, Timestamp, Timestamps
from tests.fork_server import START_UP_VARIABLES
from tests.pipeline.authorities import CA, TIME_STAMPING, certify, stamp
from tests.pipeline.films import picture
from tests.pipeline.sessions import archived, small
from tests.pipeline.visits import joined, visit

pytestmark = pytest.mark.component
LAUNCHER = Path(__file__).with_name("other_system.py")
RELEASED = Path(__file__).parents[1] / "released" / "7bd35fb.tar.zst"
FILES = ("anchored.tar", "visit.bundle", "playable.passphrase", "devnet.network")
SYSTEMS = {"darwin": "macOS", "win32": "Windows"}


def run(system: str, folder: Path, *words: str) -> subprocess.CompletedProcess[bytes]:
    if system == "linux":  # with this process's settings, the command is a cheap fork
        program = ["-m", "node"]
        settings = {name: value for name, value in os.environ.items() if name.encode().startswith(START_UP_VARIABLES)}
    else:
        program, settings = [str(LAUNCHER), system], {"LANG": "C.UTF-8"}
    return subprocess.run(
        [sys.executable, "-P", *program, *words],
        cwd=folder,
        env={"HOME": str(folder / "nobody"), **settings},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        check=False,
    )


def succeed(system: str, folder: Path, *words: str) -> bytes:
    done = run(system, folder, *words)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A released version's bundles, a guest's visit file, and `new.tar`, which this version exported."""
    folder = tmp_path_factory.mktemp("auditor")
    with (
        RELEASED.open("rb") as packed,
        zstandard.ZstdDecompressor().stream_reader(packed) as plain,
        tarfile.open(fileobj=plain, mode="r|") as archive,
    ):
        for member in archive:
            if (name := Path(member.name).name) in FILES:
                (folder / name).write_bytes(archive.extractfile(member).read())
    (folder / "visit.mp4").write_bytes(joined(visit()))
    (folder / "film.mp4").write_bytes(picture("64x48", 10, 2))
    succeed("linux", folder, "--home", "owner", "init", "--insecure-plaintext-keys")
    succeed("linux", folder, "--home", "owner", "record", "--input", "film.mp4")
    playable = ("--playable", "--playable-passphrase-file", "playable.passphrase")
    succeed("linux", folder, "--home", "owner", "export", "last", *playable, "--out", "new.tar")
    return folder


@pytest.mark.parametrize(
    "words",
    [
        ("anchored.tar", "--network", "devnet.network", "--require", "final"),
        ("visit.bundle", "--seen", "--passphrase-file", "playable.passphrase"),
        ("new.tar",),
        ("visit.mp4",),
    ],
    ids=lambda words: words[0],
)
def test_verdict_is_the_same_as_on_linux(folder: Path, words: tuple[str, ...]) -> None:
    expected = json.loads(succeed("linux", folder, "verify", *words, "--json"))
    for system in SYSTEMS:
        assert json.loads(succeed(system, folder, "verify", *words, "--json")) == expected
    assert not (folder / "nobody").exists()


def test_timestamps_are_checked_on_windows(tmp_path: Path) -> None:
    root = certify("Root", None, CA)
    records = small().records()
    token = Timestamp(RecordKind.MANIFEST, 0, stamp(certify("TSA", root, TIME_STAMPING), records["manifest.cbor"]))
    stamped = records | {VERSION_NAME: layout([TIMESTAMPS]), TIMESTAMPS: pack(Timestamps((token,)))}
    (tmp_path / "stamped.tar").write_bytes(archived(stamped))
    (tmp_path / "root.pem").write_bytes(root.pem)
    verdict = json.loads(succeed("win32", tmp_path, "verify", "stamped.tar", "--timestamp-root", "root.pem", "--json"))
    assert [(each["authority"], each["root"]) for each in verdict["timestamps"]] == [("TSA", "supplied")]


def test_damage_is_reported_in_a_legacy_console_encoding(folder: Path) -> None:
    (folder / "証拠.tar").write_bytes(b"something else")
    done = run("win32", folder, "verify", "証拠.tar")
    assert done.returncode == 1, done.stderr
    assert done.stdout.startswith(rb"NOT CHECKED: \u8a3c\u62e0.tar cannot be unpacked")


@pytest.mark.parametrize("system", SYSTEMS)
def test_extracted_file_is_exact_and_leaves_nothing_else(folder: Path, system: str) -> None:
    (folder / system).mkdir()
    words = ("play", "new.tar", "--passphrase-file", "playable.passphrase")
    succeed(system, folder, *words, "--raw", "--out", f"{system}/film.mp4")
    written = {file.name: file.read_bytes() for file in (folder / system).iterdir()}
    assert written == {"film.mp4": (folder / "film.mp4").read_bytes()}


def test_clip_on_standard_output_is_the_same_as_on_linux(folder: Path) -> None:
    words = ("extract", "new.tar", "--passphrase-file", "playable.passphrase", "--from", "0.5s", "--out", "-")
    assert succeed("win32", folder, *words) == succeed("linux", folder, *words)


@pytest.mark.parametrize(
    ("system", "words"),
    [
        ("win32", "share"),
        ("darwin", "init"),
        ("win32", "verify last --home owner"),
        ("darwin", "extract 0123abcd --out x.mp4"),
        ("win32", "verify 0123abcd --from-network"),
    ],
)
def test_everything_else_says_that_it_needs_linux(folder: Path, system: str, words: str) -> None:
    done = run(system, folder, *words.split())
    assert done.returncode == 3, done.stderr
    assert f"needs Linux: on {SYSTEMS[system]} you can only verify and extract" in done.stderr.decode()


def test_help_names_the_commands_that_work(folder: Path) -> None:
    assert b"only `verify` and `extract` work" in succeed("win32", folder, "--help")
