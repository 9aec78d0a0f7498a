"""Running as root in a user's data directory leaves no files the user cannot use, and repairs earlier ones."""

import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

pytestmark = [
    pytest.mark.component,
    pytest.mark.extended,
    pytest.mark.skipif(os.geteuid() != 0, reason="only root can work in another's home"),
]
ANN = 65534
Run = Callable[..., str]


@pytest.fixture
def folder() -> Iterator[Path]:
    """A directory that the user Ann can reach. `tmp_path` is not one: each pytest process makes its parent private."""
    with tempfile.TemporaryDirectory(prefix="own-") as name:
        directory = Path(name)
        directory.chmod(0o711)
        (directory / "ann").mkdir(mode=0o700)
        os.chown(directory / "ann", ANN, ANN)
        (directory / "input").write_text("hello")
        yield directory


@pytest.fixture
def run(folder: Path) -> Run:
    def run_it(*words: str | Path, ann: bool = False, code: int = 0) -> str:
        root = Path(__file__).parents[2]
        start = [
            sys.executable,
            "-c",
            f"import sys; sys.path.insert(0, {str(root)!r}); from node.cli import main; sys.exit(main())",
        ]
        change = ["setpriv", f"--reuid={ANN}", f"--regid={ANN}", "--clear-groups"] if ann else []
        done = subprocess.run(
            [*change, *start, *map(str, words)],
            capture_output=True,
            text=True,
            check=False,
            cwd="/",
            env={"PATH": os.environ["PATH"], "HOME": str(folder / "ann")},
        )
        assert done.returncode == code, done.stderr
        return done.stderr + done.stdout

    return run_it


def foreign(folder: Path) -> list[str]:
    return [str(path) for path in folder.rglob("*") if path.lstat().st_uid != ANN]


def test_owner_can_use_data_directory_after_root_did(folder: Path, run: Run) -> None:
    """Root runs `init` with Ann's HOME, as under `sudo -E`, records, and writes to a root-only directory."""
    private = folder / "root"
    private.mkdir(mode=0o700)
    (private / "input").write_text("only root reads this")
    assert "running as nobody" in run("init", "--insecure-plaintext-keys")
    session = run("record", "--input", private / "input")
    assert foreign(folder / "ann") == []
    run("record", "--input", folder / "input", ann=True)
    assert "all intact" in run("scrub")
    run("play", re.findall("[0-9a-f]{64}", session)[0], "--out", private / "played")
    assert (private / "played").read_text() == "only root reads this"
    assert "all intact" in run("scrub", ann=True)
    run("keys", "rotate")
    assert foreign(folder / "ann") == []


def test_root_owned_files_are_reported_with_fix_and_repaired_by_root(folder: Path, run: Run) -> None:
    home = folder / "ann" / ".lucid"
    run("init", "--insecure-plaintext-keys", ann=True)
    run("record", "--input", folder / "input", ann=True)
    for path in (home / "chunks").glob("*"):
        os.chown(path, 0, 0)
        path.chmod(0o700)
    fix = f"belongs to root, but the data directory is yours: run `sudo chown -R --reference={home} {home}`"
    for words in (["record", "--input", folder / "input"], ["scrub"], ["sessions"]):
        assert fix in run(*words, ann=True, code=3)
    assert fix in run("doctor", ann=True, code=1)
    (home / "link").symlink_to("/etc/passwd")
    os.link(folder / "input", home / "linked")
    assert "that belonged to root" in run("sessions")
    assert foreign(home) == [str(home / "linked")]
    assert Path("/etc/passwd").stat().st_uid == 0
    (home / "linked").unlink()
    run("scrub", ann=True)
