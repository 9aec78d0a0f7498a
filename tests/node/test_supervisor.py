"""The task supervisor restarts a failed task without affecting others, and does not restart a cancelled one."""

import io
import itertools
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
import trio

from node.exits import UnavailableError
from node.runtime.log import EventLog
from node.upkeep.supervisor import PAUSE_MAX_S, PAUSE_S, TaskSupervisor
from pipeline.stores import NoSpaceError


async def test_failed_task_is_logged_counted_and_restarted_with_backoff(
    tmp_path: Path, autojump_clock: trio.testing.MockClock
) -> None:
    log, begun, beside = io.StringIO(), list[float](), list[float]()
    parts = TaskSupervisor(EventLog(out=log), tmp_path)

    async def fails() -> None:
        begun.append(trio.current_time())
        if len(begun) == 10:
            await trio.sleep(2 * PAUSE_MAX_S)
        if len(begun) == 12:
            return
        async with trio.open_nursery():
            raise ZeroDivisionError("of nobody's thinking")

    async def works() -> None:
        while True:
            beside.append(trio.current_time())
            await trio.sleep(1)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(parts.supervise, "beside", works)
        await parts.supervise("one", fails)
        nursery.cancel_scope.cancel()
    assert parts.failures == {"one": 11}
    pauses = [later - earlier for earlier, later in itertools.pairwise(begun)]
    assert pauses == [1, 2, 4, 8, 16, 32, 60, 60, 60, 2 * PAUSE_MAX_S + PAUSE_S, 2]
    assert len(beside) == pytest.approx(begun[-1] - begun[0], abs=1)
    assert log.getvalue().count("part.failed part=one") == 11
    assert "tests/node/test_supervisor.py:" in log.getvalue().splitlines()[0]
    assert "ZeroDivisionError" in (tmp_path / "crash.txt").read_text()


async def test_error_propagates_if_restart_is_not_allowed(tmp_path: Path) -> None:
    parts = TaskSupervisor(EventLog(out=io.StringIO()), tmp_path)

    async def fails() -> None:
        raise UnavailableError("the port is taken")

    with pytest.raises(UnavailableError):
        await parts.supervise("one", fails, lambda: False)
    assert not parts.failures


async def test_task_that_fails_during_cancellation_is_not_restarted(tmp_path: Path) -> None:
    parts = TaskSupervisor(EventLog(out=io.StringIO()), tmp_path)

    async def fails_at_last() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.sleep_forever)
            try:
                await trio.sleep_forever()
            finally:
                raise KeyError("at last")

    with trio.move_on_after(0.05) as scope:
        await parts.supervise("one", fails_at_last)
    assert scope.cancelled_caught
    assert parts.failures == {"one": 1}


async def test_full_disk_writes_no_crash_report(tmp_path: Path, autojump_clock: trio.testing.MockClock) -> None:
    log = io.StringIO()
    await TaskSupervisor(EventLog(out=log), tmp_path).supervise(
        "sessions", AsyncMock(side_effect=[NoSpaceError("free some"), None])
    )
    assert ('reason="free some"' in log.getvalue(), [*tmp_path.iterdir()]) == (True, [])
