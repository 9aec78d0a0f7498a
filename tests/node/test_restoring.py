"""Recovery of all recordings after the store is replaced by an older copy, emptied, truncated or lost."""

import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from node.store.chunks.files import ChunkFiles
from tests.node.command_line import Typed

pytestmark = pytest.mark.component
CHUNKS = ("--chunk-bytes", "65536:131072")


@pytest.fixture
def record(typed: Typed, home: Path, tmp_path: Path) -> Callable[[int], str]:
    """A function that records a file of random data and returns the session ID."""

    def make(number: int) -> str:
        (tmp_path / f"input-{number}").write_bytes(os.urandom(200_000 + number))
        code, result, _ = typed("record", "--input", tmp_path / f"input-{number}", *CHUNKS)
        assert code == 0
        return str(result["session"])

    return make


def plays(typed: Typed, tmp_path: Path, session: str, number: int) -> bool:
    """Return whether the session verifies as complete and plays back its input."""
    code, verdict, _ = typed("verify", session)
    out = tmp_path / f"out-{number}"
    out.unlink(missing_ok=True)
    played = typed("play", session, "--out", out)[0] == 0
    return (
        (code, verdict["complete"]) == (0, True)
        and played
        and out.read_bytes() == (tmp_path / f"input-{number}").read_bytes()
    )


def truncate_half(data: Path) -> None:
    with data.open("r+b") as file:
        file.truncate(data.stat().st_size // 2)


def damage_store(how: str, store: Path, copy: Path) -> None:
    """Damage the store in the way named by `how`."""
    data = store / "data.mdb"
    match how:
        case "older" | "removed":
            shutil.rmtree(store)
            if how == "older":
                shutil.copytree(copy, store)
        case "cut short":
            truncate_half(data)
        case "without its file":
            data.unlink()
        case _:
            data.write_bytes(b"" if how == "emptied" else os.urandom(50_000))


@pytest.mark.parametrize("loss", ["older", "emptied", "cut short", "overwritten", "without its file", "removed"])
def test_lost_or_rolled_back_store_loses_no_recording(
    loss: str, record: Callable[[int], str], typed: Typed, home: Path, tmp_path: Path
) -> None:
    before = record(0)
    shutil.copytree(home / "store", tmp_path / "copy")
    since = record(1)
    typed("hold", since, "--reason", "case 7")
    typed("label", before, "Monday")
    files = set(ChunkFiles(home / "chunks").digests())
    damage_store(loss, home / "store", tmp_path / "copy")
    code, result, stderr = typed("recover")
    assert code == 0, stderr
    assert result["restored"]["manifests"] == (1 if loss == "older" else 2)
    assert (result["closed"], result["unknown"]["files"]) == ([], 0)
    assert (result["damaged_store"] is None) is (loss not in {"cut short", "overwritten"})
    after = record(2)
    assert files <= set(ChunkFiles(home / "chunks").digests())
    for number, session in enumerate((before, since, after)):
        assert plays(typed, tmp_path, session, number)
    rows = {row["session"]: row for row in typed("sessions")[1]["sessions"]}
    assert (rows[since]["legal_hold"], rows[before]["label"]) == (True, "Monday")
    assert typed("recover")[1]["restored"] == {}


def test_damaged_store_error_suggests_recover(
    record: Callable[[int], str], typed: Typed, home: Path, tmp_path: Path
) -> None:
    session = record(0)
    truncate_half(home / "store" / "data.mdb")
    for words in (
        ("sessions",),
        ("verify", session),
        ("record", "--input", tmp_path / "input-0"),
        ("label", session, "x"),
    ):
        code, _, stderr = typed(*words)
        assert (code, "`lucid-node recover` restores it" in stderr) == (3, True), words
    (home / "store" / "data.mdb").unlink()
    code, _, stderr = typed("sessions")
    assert (code, "`lucid-node recover` restores" in stderr) == (3, True)


def test_sealed_files_without_records_are_kept_and_reported(
    record: Callable[[int], str], typed: Typed, home: Path
) -> None:
    """The store is lost and was never opened by a version that writes a redo log."""
    session = record(0)
    files = set(ChunkFiles(home / "chunks").digests())
    shutil.rmtree(home / "store")
    (home / "redo").unlink()
    for _ in range(2):
        code, result, _ = typed("recover")
        assert (code, result["unknown"]["files"], result["unknown"]["sessions"]) == (1, len(files), [session])
        assert typed("scrub")[1]["unknown"]["files"] == typed("status")[1]["unknown_files"] == len(files)
        assert "store.unknown" in [one["code"] for one in typed("doctor")[1]["findings"]]
        record(1)
        assert files <= set(ChunkFiles(home / "chunks").digests())


def test_killed_recorder_and_rolled_back_store_lose_no_sealed_chunk(
    record: Callable[[int], str], typed: Typed, home: Path, tmp_path: Path
) -> None:
    """Record from a pipe, copy the store partway through, seal more chunks, then kill the recorder and roll back."""
    record(0)
    data = os.urandom(1_000_000)
    command = [sys.executable, "-m", "node", "--home", str(home), "record", "--input", "-", *CHUNKS]
    files = ChunkFiles(home / "chunks")
    before = len(list(files.digests()))
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as recorder:
        assert recorder.stdin is not None
        for part, most in ((data[:300_000], 2), (data[300_000:], 7)):
            recorder.stdin.write(part)
            recorder.stdin.flush()
            while len(list(files.digests())) < before + most:
                pass
            if most == 2:
                shutil.copytree(home / "store", tmp_path / "copy")
        recorder.kill()
    shutil.rmtree(home / "store")
    shutil.copytree(tmp_path / "copy", home / "store")
    code, result, _ = typed("recover")
    assert (code, len(result["closed"])) == (0, 1)
    assert result["unknown"]["files"] <= 1, (
        "but for a chunk that was sealed before the one ahead of it, and again from its journal"
    )
    (session,) = result["closed"]
    assert typed("verify", session)[0] == 0
    assert typed("play", session, "--out", tmp_path / "out")[0] == 0
    played = (tmp_path / "out").read_bytes()
    assert len(played) > 400_000
    assert data.startswith(played)
