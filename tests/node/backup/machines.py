"""Data directories that share a backup destination, driven through the command line."""

import json
import shutil
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from pathlib import Path
from random import Random
from typing import Any, NamedTuple
from unittest.mock import patch

import pytest

from node.cli import main
from node.home.data_directory import Home
from node.wallet.vault import Secrets, open_vault
from tests.node.backup.fake_s3 import FakeS3, fake_s3
from tests.node.backup.servers import KEYS


class Outcome(NamedTuple):
    code: int
    result: dict[str, Any]
    stderr: str


@dataclass(frozen=True)
class Machine:
    """A data directory with no key passphrase, which keeps the tests fast. `to` holds its destination options."""

    path: Path
    to: tuple[str | Path, ...]
    capsys: pytest.CaptureFixture[str]

    @property
    def home(self) -> Home:
        return Home(self.path)

    @property
    def secrets(self) -> Secrets:
        return open_vault(self.home.vault.read_bytes(), None)

    def run(self, *words: str | Path) -> Outcome:
        self.capsys.readouterr()
        code = main(["--home", str(self.path), "--json", *map(str, words)])
        output = self.capsys.readouterr()
        return Outcome(code, json.loads(output.out.splitlines()[-1]) if output.out else {}, output.err)

    def backup(self, *words: str | Path) -> Outcome:
        return self.run("backup", *words, *self.to)

    def record(self) -> str:
        """Record a session of one chunk, and return its ID."""
        source = self.path.with_name("input")
        source.write_bytes(Random(1).randbytes(20_000))
        session: str = self.run("record", "--input", source).result["session"]
        return session

    def snapshots(self) -> list[str]:
        return [row["id"] for row in self.backup("list", "--keys", self.home.vault).result["copies"]]

    def restore(self, name: str, *words: str | Path) -> tuple[Outcome, "Machine"]:
        """Restore into a sibling directory, with this machine's keys unless `words` specify others."""
        target = self.at(name)
        answer = () if "--trial" in words else ("--replace-original",)
        return self.backup("restore", target.path, "--keys", self.home.vault, *answer, *words), target

    def plays(self, session: str) -> bool:
        out = self.path.with_name(f"{self.path.name}-{session}")
        return self.run("play", session, "--out", out).code == 0 and out.read_bytes() == Random(1).randbytes(20_000)

    def at(self, name: str) -> "Machine":
        return replace(self, path=self.path.with_name(name))

    def clone(self, name: str) -> "Machine":
        shutil.copytree(self.path, self.at(name).path)
        return self.at(name)

    def lose_records(self) -> None:
        shutil.rmtree(self.home.store)
        shutil.rmtree(self.home.chunks)
        self.home.redo.unlink()


def move_away(machine: Machine) -> Machine:
    """Put a data directory where its restored copies do not look, as if it were on another computer."""
    machine.path.rename(machine.at("elsewhere").path)
    return machine.at("elsewhere")


def clock_off_by(minutes: int) -> AbstractContextManager[object]:
    real = time.time_ns
    return patch("time.time_ns", lambda: real() + minutes * 60 * 10**9)


def files_in(folder: Path) -> dict[str, bytes]:
    return {path.relative_to(folder).as_posix(): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def flip_a_bit(file: Path) -> None:
    data = bytearray(file.read_bytes())
    data[len(data) // 2] ^= 1
    file.write_bytes(data)


@pytest.fixture
def disk(tmp_path: Path) -> Path:
    (tmp_path / "disk").mkdir()
    return tmp_path / "disk"


@pytest.fixture
def machine(tmp_path: Path, disk: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Machine:
    """A new data directory that backs up to `disk`."""
    monkeypatch.delenv("LUCID_PASSPHRASE_FILE", raising=False)
    monkeypatch.delenv("DISPLAY", raising=False)
    made = Machine(tmp_path / "home", ("--to", disk), capsys)
    assert made.run("init", "--insecure-plaintext-keys").code == 0
    return made


@pytest.fixture
def server() -> Iterator[FakeS3]:
    with fake_s3() as fake:
        yield fake


@pytest.fixture
def cloud(machine: Machine, server: FakeS3, tmp_path: Path) -> Machine:
    """The same data directory, backing up to `server`."""
    (tmp_path / "bucket.keys").write_text(f"{KEYS.access}\n{KEYS.secret}\n")
    return replace(machine, to=("--to", server.url, "--keys-file", tmp_path / "bucket.keys"))


def restore_with_keys(tmp_path: Path, destination: Path, passphrase: Path, *more: str) -> int:
    """Restore on a machine that has only the exported keys."""
    words = ["--home", str(tmp_path / "none"), "--passphrase-file", str(passphrase), "backup", "restore"]
    return main([*words, str(tmp_path / "new"), "--to", str(destination), "--keys", str(tmp_path / "keys"), *more])


def swap(disk: Path, out: str, into: str = "") -> None:
    """Put the connected disk aside, and connect another or leave the mount point empty."""
    disk.rename(disk.with_name(out))
    if into:
        disk.with_name(into).rename(disk)
    else:
        disk.mkdir()


def listed(machine: Machine, field: str) -> dict[str, Any]:
    return {row["name"]: row[field] for row in machine.run("backup", "destinations").result["destinations"]}
