"""What a recorder says of the room that is left: at its start, and while it is used up."""

from pathlib import Path
from typing import cast

import pytest
import trio
from trio.testing import MockClock

from node.exits import UnavailableError
from node.sessions.disk_space import TYPICAL_RATE, check_space, watch_space
from node.store.files import ChunkFiles


class Filling:
    """A disk that so many bytes a second are written to."""

    def __init__(self, room: int, rate: int, which: str = "disk") -> None:
        self.at_start, self.rate, self.which = room, rate, which

    def available_space(self) -> tuple[int, str]:
        return self.at_start - round(self.rate * trio.current_time()), self.which


def disk(room: int, which: str = "disk") -> ChunkFiles:
    class Still(Filling):
        def available_space(self) -> tuple[int, str]:
            return self.at_start, self.which

    return cast("ChunkFiles", Still(room, 0, which))


def test_a_start_without_any_room_is_refused_with_the_mend() -> None:
    for room in (0, -5):
        with pytest.raises(UnavailableError, match=r"the disk is full: free some space on this disk"):
            check_space(disk(room))
    with pytest.raises(UnavailableError, match=r"the quota is full: raise store.quota_gb"):
        check_space(disk(0, "quota"))


def test_little_room_is_told_with_how_long_it_lasts() -> None:
    assert check_space(disk(TYPICAL_RATE * 86_401)) is None
    said = check_space(disk(TYPICAL_RATE * 7_384))
    assert said is not None
    assert "738.4 MB free, enough for about 2:03:04 of typical desktop use" in said
    assert check_space(disk(1_000), 1_000) is None
    assert "The input is 2.0 kB, but the quota has only 1.0 kB free" in (check_space(disk(1_000, "quota"), 2_000) or "")


async def test_the_end_is_told_three_times_before_it_comes(autojump_clock: MockClock) -> None:
    """At 1 MB a second 7,200 MB last two hours."""
    said: list[tuple[float, str]] = []
    filling = cast("ChunkFiles", Filling(7_200_000_000, 1_000_000))
    with trio.move_on_after(7_200):
        await watch_space(filling, lambda text: said.append((trio.current_time(), text)))
    assert [round(at) for at, _ in said] == [3600, 6600, 7080]
    assert "the disk will be full in about 1:00:00" in said[0][1]


async def test_a_disk_that_nobody_fills_says_nothing(autojump_clock: MockClock) -> None:
    said: list[str] = []
    with trio.move_on_after(7_200):
        await watch_space(cast("ChunkFiles", Filling(50_000_000, 0)), said.append)
    assert said == []


def test_quota_and_disk_are_told_apart(tmp_path: Path) -> None:
    files = ChunkFiles(tmp_path / "chunks", quota_bytes=1000)
    assert files.available_space() == (1000, "quota")
    assert ChunkFiles(tmp_path / "chunks").available_space()[1] == "disk"
    assert ChunkFiles(tmp_path / "chunks", reserve_bytes=1 << 60).available_space()[0] < 0
