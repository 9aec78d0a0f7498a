"""A home on a disk that is not there: no command takes the empty mount point for a new one, or writes anything
there.
"""

from collections.abc import Callable
from pathlib import Path

import pytest

from node import mounts
from node.config import Home
from node.sessions.open_home import ensure_journal_directory
from node.sessions.recorder_api import HomeLedger
from pipeline.proofs.manifest import sign
from tests.node.test_cli import Typed, home, passphrase, typed
from tests.pipeline.sessions import small

__all__ = ["home", "passphrase", "typed"]
pytestmark = pytest.mark.component

Expect = Callable[[Path], None]


@pytest.fixture
def expected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Expect:
    """Has this machine's tables say that a disk belongs somewhere."""
    table, units = tmp_path / "fstab", tmp_path / "units"
    units.mkdir()
    monkeypatch.setattr(mounts, "FSTAB", table)
    monkeypatch.setattr(mounts, "UNITS", units)

    def expect(place: Path) -> None:
        escaped = str(place).replace(" ", r"\040")
        table.write_text(
            f"# <file system> <mount point>\nUUID=1 / ext4 defaults 0 1\nUUID=2 {escaped} ext4 nofail 0 2\n"
        )

    return expect


@pytest.mark.parametrize("below", ["", "lucid"])
def test_no_home_is_made_or_used_where_a_disk_is_missing(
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
    code, found, _ = typed("--home", there, "doctor")
    assert code == 1
    assert [one["code"] for one in found["findings"] if one["check"] == "home and settings"] == ["home.unmounted"]
    assert [*disk.iterdir()] == []
    monkeypatch.setattr("os.path.ismount", lambda place: Path(place) in {disk, Path("/")})
    assert typed("--home", there, "init", "--insecure-plaintext-keys")[0] == 0


def test_a_home_that_was_made_below_a_mount_point_goes_on_and_doctor_wonders(
    tmp_path: Path, expected: Expect, typed: Typed
) -> None:
    assert typed("--home", tmp_path / "old", "init", "--insecure-plaintext-keys")[0] == 0
    expected(tmp_path)
    assert typed("--home", tmp_path / "old", "sessions")[0] == 0
    found = typed("--home", tmp_path / "old", "doctor")[1]
    assert {one["code"]: one["stops"] for one in found["findings"]}["home.unmounted"] is False


def test_a_unit_and_a_stick_count_as_the_table_does(
    tmp_path: Path, expected: Expect, monkeypatch: pytest.MonkeyPatch
) -> None:
    expected(Path("/nowhere"))
    assert mounts.missing_mount(tmp_path / "a" / "b") is None
    (tmp_path / "units" / "a.mount").write_text(f"[Mount]\nWhat=/dev/sdx\nWhere={tmp_path}/a\n")
    assert mounts.missing_mount(tmp_path / "a" / "b") == tmp_path / "a"
    monkeypatch.setattr(mounts, "REMOVABLE_MEDIA", (tmp_path,))
    assert mounts.missing_mount(tmp_path / "ann" / "STICK" / "lucid") == tmp_path / "ann" / "STICK"
    monkeypatch.setattr("os.path.ismount", lambda place: Path(place).name in {"", "STICK"})
    assert mounts.missing_mount(tmp_path / "ann" / "STICK" / "lucid") is None


async def test_a_recorder_whose_disk_went_away_makes_no_folder_in_its_place(tmp_path: Path) -> None:
    made, gone = small(), Home(tmp_path / "gone")
    opening = sign(made.opening, made.terms.identity, made.opening.network)
    with pytest.raises(OSError, match="gone"):
        await HomeLedger(gone, made.opening.session).opened(opening)
    with pytest.raises(OSError, match="gone"):
        ensure_journal_directory(gone, made.opening.session)
    assert not gone.path.exists()
