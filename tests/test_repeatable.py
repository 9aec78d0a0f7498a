"""Simulated time, task order and generated examples do not depend on chance or on the machine's load."""

import time

import pytest
import trio
from hypothesis.internal.conjecture.providers import HypothesisProvider

from tests.repeatable import FUZZING, seed_scheduler


async def test_simulated_time_stands_still_while_a_thread_runs(autojump_clock):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.sleep, 60)
        await trio.to_thread.run_sync(time.sleep, 0.05)
        assert trio.current_time() == 0
    assert trio.current_time() == 60


def test_tasks_run_in_the_same_order_every_time():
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


@pytest.mark.skipif(FUZZING, reason="fuzzing draws new examples on purpose")
def test_examples_do_not_depend_on_imported_modules():
    assert len(HypothesisProvider(None)._local_constants) == 0
