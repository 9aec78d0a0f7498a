"""Simulated time and task order do not depend on chance or on the machine's load."""

import time

import trio

from tests.repeatable import seed_scheduler


async def test_simulated_time_stands_still_while_a_thread_runs(autojump_clock):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.sleep, 60)
        await trio.to_thread.run_sync(time.sleep, 0.05)
        assert trio.current_time() == 0
    assert trio.current_time() == 60


def test_tasks_run_in_the_same_order_every_time(monkeypatch):
    monkeypatch.delenv("LUCID_FUZZ", raising=False)

    async def order():
        ran = []

        async def task(number):
            for _ in range(20):
                ran.append(number)
                await trio.lowlevel.checkpoint()

        async with trio.open_nursery() as nursery:
            for number in range(5):
                nursery.start_soon(task, number)
        return ran

    seed_scheduler()
    first = trio.run(order)
    seed_scheduler()
    assert trio.run(order) == first
