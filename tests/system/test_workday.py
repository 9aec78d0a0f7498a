"""One round of the shared-desktop soak test, and its rules for detecting frozen video and needless losses."""

from random import Random

import pytest
import trio
from trio.testing import memory_stream_pair

from tests.system.freezes import PictureWatch
from tests.system.slow_link import DIRECTIONS, SlowLink
from tests.system.workday import Workday, run

pytestmark = pytest.mark.system


@pytest.mark.long
async def test_guest_can_work_despite_latency_and_stalls() -> None:
    day = await run(0, seed=1, browser="chromium")
    assert day.faults == [], day.summary()
    assert day.watch.recoveries, day.summary()


async def test_burst_on_another_connection_is_not_taken_for_a_spare_circuit(autojump_clock, nursery) -> None:
    async def echo(stream):
        async for data in stream:
            await stream.send_all(data)

    async def dial():
        far, server = memory_stream_pair()
        nursery.start_soon(echo, server)
        return far

    async def send(count):
        client, near = memory_stream_pair()
        nursery.start_soon(link.serve, near)
        for _ in range(count):
            await client.send_all(b"ping")
            await trio.sleep(0.4)

    link = SlowLink(Random(1), dial, 0, (0.3, 0.3))
    link.stall(6, DIRECTIONS[1:])
    nursery.start_soon(send, 100)
    await trio.sleep(1)
    await send(5)
    await trio.sleep_until(6.1)
    desktop, daemon = link.circuits
    assert len(daemon.recent()) == 5
    assert link.desktop_circuits() == [desktop]


def watch_with_a_stall() -> PictureWatch:
    watch = PictureWatch()
    watch.drawn, watch.stalls = [float(second) for second in range(100)], [(10.0, 20.0)]
    return watch


async def test_only_a_long_hold_up_justifies_a_loss(autojump_clock, tmp_path) -> None:
    day = Workday(0, 1, "chromium", tmp_path, print, watch_with_a_stall())
    await trio.sleep_until(40)
    day.watch.halts.append((15, 21))
    with pytest.raises(AssertionError, match=r"lost after 11\.0 s"):
        day.judge_loss("it is old")
    day.watch.halts.append((22, 28))
    day.judge_loss("it is old")
    assert day.losses == 1


def test_recovery_time_after_stall_is_measured() -> None:
    watch = watch_with_a_stall()
    for now, value, is_stale in ((10, 9, False), (21, 9, True), (22, 15, True), (23, 21, False)):
        watch.observe(now, value, is_stale=is_stale)
    assert watch.recoveries == [3]


@pytest.mark.parametrize(
    ("now", "value", "is_stale", "fault"),
    [(36, 9, True, "frozen"), (36, -1, True, "frozen"), (19, 9, False, "not marked"), (30, 100, False, "never showed")],
)
def test_frozen_unmarked_or_impossible_frame_is_detected(now: float, value: int, is_stale: bool, fault: str) -> None:
    with pytest.raises(AssertionError, match=fault):
        watch_with_a_stall().observe(now, value, is_stale=is_stale)
