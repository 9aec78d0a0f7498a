"""Backup commands: recovery from a lost disk, incremental uploads, deleted sessions and damage detection."""

import os
import shutil
import signal
import time
from collections.abc import Callable
from pathlib import Path
from unittest.mock import patch

import pytest
import trio

from consensus.ids import Millis
from node.backup.deletions.prune import select_retained
from node.backup.last_run import overdue_warning
from node.backup.options import BackupOptions
from node.backup.restores.restore import restore
from node.backup.runs.create import back_up
from node.backup.source import BackupSource
from node.backup.storage.vaults import OpenedSeries
from node.backup_destinations.outcomes import load_backup_status
from node.backup_destinations.repository import HomeCopy, SnapshotSeries
from node.cli import main
from node.home.data_directory import Home
from node.objectstore.backends import DirectoryObjectStore
from node.sessions.index import metadata_archive
from node.sessions.open_home import open_store
from node.sessions.storage.tiers import chunks_of
from node.store import Put
from node.wallet.eras import EraKeyFiles
from node.wallet.vault import open_vault, seal_vault
from tests.node.backup.machines import restore_with_keys
from tests.node.command_line import Typed

DAY = 86_400_000


@pytest.fixture
def destination(tmp_path: Path) -> Path:
    (tmp_path / "place").mkdir()
    return tmp_path / "place"


@pytest.mark.component
def test_lost_data_directory_is_fully_restored(
    recorded: str, typed: Typed, home: Path, destination: Path, passphrase: Path, tmp_path: Path
) -> None:
    typed("label", recorded, "Monday")
    typed("hold", recorded, "--reason", "case 7")
    (home / "torrc").write_text("# mine\n")
    assert typed("keys", "export", "--out", tmp_path / "keys", "--export-passphrase-file", passphrase)[0] == 0
    code, first, _ = typed("backup", "--to", destination, "--no-chunks")
    assert (code, first["sessions"], first["chunks"], first["left_out"] > 300_000) == (0, 1, 0, True)
    code, second, _ = typed("backup", "--to", destination, "--chunks")
    assert (code, second["sent"] > 300_000, second["left_out"]) == (0, True, 0)
    assert typed("backup", "--to", destination, "--chunks")[1]["sent"] == 0, "all of it was there"
    assert not any(
        b"Monday" in path.read_bytes() or recorded in str(path) for path in destination.rglob("*") if path.is_file()
    )

    secrets = open_vault((home / "vault").read_bytes(), None)
    shutil.rmtree(home)
    assert restore_with_keys(tmp_path, destination, passphrase) == 0
    shutil.move(tmp_path / "new", home)
    assert open_vault((home / "vault").read_bytes(), passphrase.read_bytes().strip()) == secrets
    (home / "vault").write_bytes(seal_vault(secrets, None))  # opens faster without a passphrase
    assert typed("verify", recorded)[1]["complete"]
    assert typed("play", recorded, "--out", tmp_path / "out")[0] == 0
    assert (tmp_path / "out").read_bytes() == (tmp_path / "input").read_bytes()
    (row,) = typed("sessions")[1]["sessions"]
    assert (row["label"], row["legal_hold"], (home / "torrc").read_text()) == ("Monday", True, "# mine\n")
    assert typed("recover")[1]["restored"] == {}, "nothing was lacking"


@pytest.mark.component
def test_corrupt_object_is_reported_and_repaired_by_the_next_backup(
    recorded: str, typed: Typed, destination: Path
) -> None:
    assert typed("backup", "--to", destination, "--chunks")[0] == 0
    code, result, _ = typed("backup", "drill", "--to", destination, "--all")
    assert (code, result["ok"], result["sessions"], result["since"], result["absent"]) == (0, True, 1, 0, 0)
    for kind in ("chunks", "pieces"):
        damaged = next(path for path in destination.glob(f"*/{kind}/*/*"))
        data = bytearray(damaged.read_bytes())
        data[len(data) // 2] ^= 1
        damaged.write_bytes(data)
        code, result, _ = typed("backup", "drill", "--to", destination, "--all")
        assert (code, result["ok"]) == (1, False)
        assert damaged.relative_to(destination).as_posix() in result["faults"][0]
        assert typed("backup", "--to", destination, "--chunks")[1]["sent"] == len(data)
        assert typed("backup", "drill", "--to", destination, "--all")[0] == 0


@pytest.mark.component
def test_deleted_sessions_are_pruned_and_key_rotation_starts_a_new_series(
    recorded: str, typed: Typed, home: Path, destination: Path, tmp_path: Path
) -> None:
    second = typed("record", "--input", tmp_path / "input", "--chunk-bytes", "65536:131072")[1]["session"]
    whole = typed("backup", "--to", destination, "--chunks")[1]["chunks"]
    typed("delete", recorded, "--yes")
    result = typed("backup", "--to", destination, "--chunks")[1]
    left = typed("scrub")[1]["chunks"]
    assert (result["chunks"], len(list(destination.glob("*/chunks/*/*")))) == (left, left)
    assert left < whole

    series = {path.name for path in destination.iterdir()}
    for file in (home / "chunks").rglob("*"):  # as if evicted by the quota: only the backup has them
        if file.is_file():
            file.unlink()
    typed("keys", "rotate")
    assert typed("backup", "--to", destination, "--chunks")[1]["chunks"] == left
    assert {path.name for path in destination.iterdir() if any(one.is_file() for one in path.rglob("*"))}.isdisjoint(
        series
    )
    secrets = open_vault((home / "vault").read_bytes(), None)
    opened, there = (
        OpenedSeries(SnapshotSeries.of(secrets), secrets, seal_vault(secrets, None)),
        DirectoryObjectStore(destination),
    )
    new = Home(tmp_path / "new")
    assert (
        restore(new, opened, there, opened.series.list_snapshots(there)[-1], lambda _done, _total: None).chunks == left
    )
    assert main(["--home", str(new.path), "play", second, "--out", str(tmp_path / "out")]) == 0


class KillingStore(DirectoryObjectStore):
    """An object store that kills its process after `left` changes."""

    left = 0

    def _change(self) -> None:
        self.left -= 1
        if self.left < 0:
            os.kill(os.getpid(), signal.SIGKILL)

    def put(self, name: str, data: bytes) -> None:
        self._change()
        super().put(name, data)

    def remove(self, name: str) -> None:
        self._change()
        super().remove(name)


class KillingOnReadStore(KillingStore):
    """An object store that also counts reads before it kills its process."""

    def get(self, name: str) -> bytes:
        self._change()
        return super().get(name)


@pytest.mark.filterwarnings(
    "ignore:.*multi-threaded:DeprecationWarning"
)  # raised by Python 3.12; the remaining threads are idle
@pytest.mark.component
def test_killed_backup_leaves_complete_snapshots_and_next_run_resumes(
    recorded: str, typed: Typed, home: Path, destination: Path, tmp_path: Path
) -> None:
    secrets = open_vault((home / "vault").read_bytes(), None)
    assert not (home / "eras").exists(), "the node may get its voting keys, and sign, after the snapshot"
    series, there = SnapshotSeries.of(secrets), DirectoryObjectStore(destination)
    opened, kills = OpenedSeries(series, secrets, seal_vault(secrets, None)), 0
    while True:
        deadly = KillingStore(destination)
        deadly.left = kills % 4 + kills // 8  # must grow past the number of parallel uploads, or none may ever complete
        if (child := os.fork()) == 0:
            back_up(
                BackupSource.of(Home(home)),
                secrets,
                deadly,
                BackupOptions(chunks=True, days=1, weeks=0, months=0),
                lambda *_: None,
            )
            os._exit(0)
        _, status = os.waitpid(child, 0)
        for copy in series.list_snapshots(there):
            assert all(series.get(there, series.object_of(piece)) for piece in series.read(there, copy).pieces)
        if status == 0:
            break
        assert os.WTERMSIG(status) == signal.SIGKILL
        kills += 1
        assert kills < 50, "it never comes to its end"
    assert kills >= 3
    new, copy, kills = Home(tmp_path / "new"), series.list_snapshots(there)[-1], 0
    while not new.vault.exists():
        deadly = KillingOnReadStore(destination)
        deadly.left = kills
        if (child := os.fork()) == 0:
            restore(new, opened, deadly, copy, lambda *_: None)
            os._exit(0)
        os.waitpid(child, 0)
        assert new.vault.exists() or new.restoring.read_text() == copy, "what is half there is no home"
        kills += 1
        assert kills < 20, "it never comes to its end"
    assert kills >= 3
    assert main(["--home", str(new.path), "scrub"]) == 0
    assert main(["--home", str(new.path), "play", recorded, "--out", str(tmp_path / "out")]) == 0
    assert (tmp_path / "out").read_bytes() == (tmp_path / "input").read_bytes()
    assert EraKeyFiles(new.eras, secrets.identity, bytes(32)).has_signed  # type: ignore[arg-type]


def chunk_files(home: Path) -> list[Path]:
    return sorted(home.glob("chunks/*/*"))


@pytest.fixture
def restore_home(typed: Typed, destination: Path, passphrase: Path, tmp_path: Path) -> Callable[..., Home]:
    """A function that exports the current keys and restores the backup into a new data directory."""

    def made(*more: str) -> Home:
        assert typed("keys", "export", "--out", tmp_path / "keys", "--export-passphrase-file", passphrase)[0] == 0
        assert restore_with_keys(tmp_path, destination, passphrase, *more) == 0
        return Home(tmp_path / "new")

    return made


@pytest.mark.component
def test_locally_damaged_chunk_never_replaces_a_good_copy(
    recorded: str, typed: Typed, home: Path, destination: Path, restore_home: Callable[..., Home]
) -> None:
    good = [file.read_bytes() for file in chunk_files(home)]
    assert typed("backup", "--to", destination, "--chunks")[0] == 0
    cut, changed, *_ = chunk_files(home)
    cut.write_bytes(good[0][:100])
    changed.write_bytes(bytes(len(good[1])))
    assert typed("backup", "--to", destination, "--chunks")[1]["sent"] == 0
    typed("keys", "rotate")  # everything is uploaded again and the old snapshots are removed
    assert typed("backup", "--to", destination, "--chunks")[0] == 0
    assert [file.read_bytes() for file in chunk_files(restore_home().path)] == good


@pytest.mark.component
def test_uncopyable_files_are_reported_skipped_and_retried(
    recorded: str, typed: Typed, home: Path, destination: Path
) -> None:
    changed, unreadable, *others = chunk_files(home)
    good = changed.read_bytes(), unreadable.read_bytes()
    changed.write_bytes(bytes(len(good[0])))
    unreadable.unlink()
    unreadable.mkdir()
    with (home / "film.mp4").open("wb") as film:
        film.truncate(5 << 30)
    code, result, said = typed("backup", "--to", destination, "--chunks")
    assert (code, result["chunks"], len(result["faults"])) == (1, len(others), 3)
    for words in (f"{recorded} is damaged", f"{recorded} cannot be read", "film.mp4 is larger than 50.0 MB"):
        assert words in said
    assert "is incomplete" in str(overdue_warning(load_backup_status(Home(home).backups), result["at"]))
    unreadable.rmdir()
    changed.write_bytes(good[0])
    unreadable.write_bytes(good[1])
    (home / "film.mp4").unlink()
    code, result, _ = typed("backup", "--to", destination, "--chunks")
    assert (code, len([*destination.glob("*/chunks/*/*")])) == (0, len(others) + 2)
    assert overdue_warning(load_backup_status(Home(home).backups), result["at"]) is None


@pytest.mark.component
def test_metadata_archives_are_restored_with_the_records(
    recorded: str, typed: Typed, home: Path, destination: Path, restore_home: Callable[..., Home]
) -> None:
    name = metadata_archive.name(b"sealed records")

    async def filed() -> None:
        async with open_store(Home(home)) as store:
            chunks_of(Home(home)).put(name, memoryview(b"sealed records"))
            await store.commit([Put("files", (name,), b"")])

    trio.run(filed)
    typed("backup", "--to", destination, "--chunks")
    new = restore_home()
    assert (main(["--home", str(new.path), "scrub"]), new.chunks.stat().st_mode & 0o777) == (0, 0o700)


@pytest.mark.component
def test_destination_inside_data_directory_is_not_copied_into_itself(recorded: str, typed: Typed, home: Path) -> None:
    (home / "stick").mkdir()
    typed("backup", "--to", home / "stick", "--chunks")
    assert typed("backup", "--to", home / "stick", "--chunks")[1]["sent"] == 0


@pytest.mark.component
def test_latest_snapshot_is_newest_even_after_clock_was_ahead(
    recorded: str, typed: Typed, home: Path, destination: Path, restore_home: Callable[..., Home]
) -> None:
    with patch("time.time_ns", return_value=time.time_ns() + 4_000 * DAY * 1_000_000):
        typed("backup", "--to", destination)
    (home / "torrc").write_text("# later\n")
    typed("backup", "--to", destination)
    assert restore_home().torrc.read_text() == "# later\n"


@pytest.mark.component
def test_damaged_snapshot_blocks_neither_older_restore_nor_next_backup(
    recorded: str,
    typed: Typed,
    destination: Path,
    restore_home: Callable[..., Home],
    capsys: pytest.CaptureFixture[str],
) -> None:
    typed("backup", "--to", destination, "--chunks")
    (good,) = destination.glob("*/copies/*")
    damaged = good.with_name(f"{int(good.name, 16) + DAY:016x}")
    damaged.write_bytes(bytes(100))
    assert main(["--home", str(restore_home().path), "verify", recorded]) == 0
    assert f"{damaged.name} at {destination} was changed or damaged" in capsys.readouterr().err
    assert (typed("backup", "--to", destination)[0], damaged.exists()) == (0, False)


def test_retention_keeps_newest_daily_weekly_and_monthly_snapshots() -> None:
    times = [Millis(1_800_000_000_000 + half * DAY // 2) for half in range(800)]
    copies = {f"series/copies/{at:016x}": HomeCopy(at, 1, 0, 0, ()) for at in times}
    kept = select_retained(copies, 7, 4, 12)
    assert max(copies) in kept
    assert 12 + 2 <= len(kept) <= 7 + 4 + 12
    assert select_retained(copies, 0, 0, 0) == {max(copies)}
    assert select_retained({name: copies[name] for name in kept}, 7, 4, 12) == kept, (
        "what was kept once is kept the same way"
    )
