"""A data directory on an unmounted disk: no command treats the empty mount point as new or writes to it."""

from collections.abc import Callable
from pathlib import Path

import pytest

from node.backup_destinations.presence import holds_backup
from node.home import mounts
from node.home.data_directory import Home
from node.home.hanging import ask_disk, is_hanging
from node.sessions.recording.recorder_api import HomeLedger
from pipeline.proofs.manifest import sign
from tests.node.command_line import Typed
from tests.pipeline.sessions import small

pytestmark = pytest.mark.component

Expect = Callable[[Path], None]


@pytest.fixture
def expected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Expect:
    """A function that adds a mount point to a fake fstab."""
    table, units = tmp_path / "fstab", tmp_path / "units"
    units.mkdir()
    monkeypatch.setattr(mounts, "FSTAB", table)
    monkeypatch.setattr(mounts, "UNITS", units)

    def expect(path: Path) -> None:
        escaped = str(path).replace(" ", r"\040")
        table.write_text(
            f"# <file system> <mount point>\nUUID=1 / ext4 defaults 0 1\nUUID=2 {escaped} ext4 nofail 0 2\n"
        )

    return expect


@pytest.mark.parametrize("below", ["", "lucid"])
def test_data_directory_on_unmounted_disk_is_not_created_or_used(
    below: str, tmp_path: Path, expected: Expect, typed: Typed, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk = tmp_path / "my disk"
    disk.mkdir()
    expected(disk)
    there = disk / below
    for words in (
        ["init", "--insecure-plaintext-keys"],
        ["status"],
        ["run"],
        ["record", "--input", tmp_path / "fstab"],
    ):
        code, _, error = typed("--home", there, *words)
        assert (code, f"a disk that is not mounted at {disk}: run `mount" in error) == (3, True), error
    code, diagnosis, _ = typed("--home", there, "doctor")
    assert code == 1
    assert [one["code"] for one in diagnosis["findings"] if one["check"] == "home and settings"] == ["home.unmounted"]
    assert [*disk.iterdir()] == []
    monkeypatch.setattr("os.path.ismount", lambda path: Path(path) in {disk, Path("/")})
    assert typed("--home", there, "init", "--insecure-plaintext-keys")[0] == 0


def test_existing_data_below_unmounted_point_works_and_doctor_warns(
    tmp_path: Path, expected: Expect, typed: Typed
) -> None:
    assert typed("--home", tmp_path / "old", "init", "--insecure-plaintext-keys")[0] == 0
    expected(tmp_path)
    assert typed("--home", tmp_path / "old", "sessions")[0] == 0
    diagnosis = typed("--home", tmp_path / "old", "doctor")[1]
    assert {one["code"]: one["stops"] for one in diagnosis["findings"]}["home.unmounted"] is False


def test_mount_units_and_removable_media_count_like_fstab(
    tmp_path: Path, expected: Expect, monkeypatch: pytest.MonkeyPatch
) -> None:
    expected(Path("/nowhere"))
    assert mounts.missing_mount(tmp_path / "a" / "b") is None
    (tmp_path / "units" / "a.mount").write_text(f"[Mount]\nWhat=/dev/sdx\nWhere={tmp_path}/a\n")
    assert mounts.missing_mount(tmp_path / "a" / "b") == tmp_path / "a"
    monkeypatch.setattr(mounts, "REMOVABLE_MEDIA", (tmp_path,))
    assert mounts.missing_mount(tmp_path / "ann" / "STICK" / "lucid") == tmp_path / "ann" / "STICK"
    monkeypatch.setattr("os.path.ismount", lambda path: Path(path).name in {"", "STICK"})
    assert mounts.missing_mount(tmp_path / "ann" / "STICK" / "lucid") is None


async def test_recorder_does_not_recreate_vanished_data_directory(tmp_path: Path) -> None:
    made, gone = small(), Home(tmp_path / "gone")
    opening = sign(made.opening, made.terms.identity, made.opening.network)
    with pytest.raises(OSError, match="gone"):
        await HomeLedger(gone, made.opening.session).opened(opening)
    with pytest.raises(OSError, match="gone"):
        gone.journals.ensure(made.opening.session)
    assert not gone.path.exists()


def kernel_table(monkeypatch, tmp_path, *lines):
    (table := tmp_path / "mountinfo").write_text("\n".join(["1 1 8:1 / / rw shared:1 - ext4 /dev/sda1 rw", *lines]))
    monkeypatch.setattr(mounts, "MOUNTED", table)


def test_mount_point_that_the_sandbox_bound_onto_itself_has_no_disk(expected, tmp_path, monkeypatch):
    expected(disk := tmp_path / "usb")
    bound = f"2 1 8:1 {disk} {disk} rw - ext4 /dev/sda1 rw"
    kernel_table(monkeypatch, tmp_path, bound)
    assert mounts.missing_mount(disk / "lucid") == disk
    for parent in (1, 2):  # a disk that is mounted later may appear beside the bind, or on it
        kernel_table(monkeypatch, tmp_path, bound, f"3 {parent} 8:17 / {disk} rw master:4 - ext4 /dev/sdb1 rw")
        assert mounts.missing_mount(disk / "lucid") is None


def test_automount_without_its_disk_is_away_and_is_not_touched(expected, tmp_path, monkeypatch):
    expected(disk := tmp_path / "usb")
    monkeypatch.setattr(mounts, "DEVICES", tmp_path / "dev")
    kernel_table(monkeypatch, tmp_path, f"2 1 0:40 / {disk} rw - autofs systemd-1 rw")
    assert (mounts.missing_mount(disk / "lucid"), is_hanging(disk / "lucid")) == (disk, False)
    assert ask_disk(disk / "lucid", lambda: "touched", default="away") == "away"
    assert not holds_backup(str(disk / "lucid"))
    (tmp_path / "dev/disk/by-uuid").mkdir(parents=True)
    (tmp_path / "dev/disk/by-uuid/2").symlink_to("../../sdb1")
    assert mounts.missing_mount(disk / "lucid") is None
    assert ask_disk(disk / "lucid", lambda: "touched", default="away") == "touched"
