"""The recorder's disk space warnings, at start and while the disk fills."""

from pathlib import Path
from typing import cast

import pytest
import trio
from trio.testing import MockClock

from node.exits import UnavailableError
from node.sessions.recording.disk_space import TYPICAL_RATE, check_space, watch_space
from node.store.chunks.files import ChunkFiles


class FillingDisk:
    """A disk that fills at `rate` bytes per second."""

    def __init__(self, room: int, rate: int, which: str = "disk") -> None:
        self.at_start, self.rate, self.which = room, rate, which

    def available_space(self) -> tuple[int, str]:
        return self.at_start - round(self.rate * trio.current_time()), self.which


def disk(room: int, which: str = "disk") -> ChunkFiles:
    class Still(FillingDisk):
        def available_space(self) -> tuple[int, str]:
            return self.at_start, self.which

    return cast("ChunkFiles", Still(room, 0, which))


def test_start_without_free_space_is_refused_with_a_fix() -> None:
    for room in (0, -5):
        with pytest.raises(UnavailableError, match=r"the disk is full: free some space on this disk"):
            check_space(disk(room))
    with pytest.raises(UnavailableError, match=r"the quota is full: raise store.quota_gb"):
        check_space(disk(0, "quota"))


def test_low_space_warning_includes_remaining_time() -> None:
    assert check_space(disk(TYPICAL_RATE * 86_401)) is None
    said = check_space(disk(TYPICAL_RATE * 7_384))
    assert said is not None
    assert "738.4 MB free, enough for about 2:03:04 of typical desktop use" in said
    assert check_space(disk(1_000), 1_000) is None
    assert "The input is 2.0 kB, but the quota has only 1.0 kB free" in (check_space(disk(1_000, "quota"), 2_000) or "")


async def test_three_warnings_precede_a_full_disk(autojump_clock: MockClock) -> None:
    """At 1 MB per second, 7,200 MB last two hours."""
    said: list[tuple[float, str]] = []
    filling = cast("ChunkFiles", FillingDisk(7_200_000_000, 1_000_000))
    with trio.move_on_after(7_200):
        await watch_space(filling, lambda text: said.append((trio.current_time(), text)))
    assert [round(at) for at, _ in said] == [3600, 6600, 7080]
    assert "the disk will be full in about 60 minutes" in said[0][1]


async def test_idle_disk_causes_no_warning(autojump_clock: MockClock) -> None:
    said: list[str] = []
    with trio.move_on_after(7_200):
        await watch_space(cast("ChunkFiles", FillingDisk(50_000_000, 0)), said.append)
    assert said == []


def test_available_space_distinguishes_quota_from_disk(tmp_path: Path) -> None:
    files = ChunkFiles(tmp_path / "chunks", quota_bytes=1000)
    assert files.available_space() == (1000, "quota")
    assert ChunkFiles(tmp_path / "chunks").available_space()[1] == "disk"
    assert ChunkFiles(tmp_path / "chunks", reserve_bytes=1 << 60).available_space()[0] < 0
