"""Temporary onion services leave a third of each guard's allowance, on a mock clock."""

from collections import defaultdict
from contextlib import asynccontextmanager
from random import Random
from types import SimpleNamespace

import pytest
import trio

from node.tor import budget, serving
from node.tor.interface import OnionService, TorLimits
from node.tor.wire import TorEvent
from tests.node.tor.allowance import lowest_allowance


@pytest.mark.parametrize("guards", ["a", "ab"])
@pytest.mark.parametrize("is_temporary", [True, False])
async def test_only_temporary_services_wait_for_the_guards(autojump_clock, nursery, monkeypatch, guards, is_temporary):
    draw, created = Random(1), defaultdict(list)
    send, receive = trio.open_memory_channel(1000)

    def build(count, purpose):
        for guard in draw.choices(guards, k=count):
            created[guard].append(trio.current_time())
            for step in ("LAUNCHED", f"EXTENDED ${guard}", f"EXTENDED ${guard},$middle"):
                send.send_nowait(TorEvent("CIRC", f"1 {step} PURPOSE={purpose}"))

    async def publish(*_arguments, **_options):
        build(14, "HS_SERVICE_INTRO")
        await trio.sleep(2)
        build(20, "HS_SERVICE_HSDIR")
        await trio.sleep(1)

    @asynccontextmanager
    async def events(_name):
        yield receive

    monkeypatch.setattr(serving, "publish", publish)
    monkeypatch.setattr(budget, "random", draw)
    onions, control = serving.HostedOnions(TorLimits(), None, None, lambda *_: None), SimpleNamespace(events=events)
    onions.publish_all(control, nursery)
    build(30, "GENERAL")  # another user of this tor
    await trio.sleep(0.1)
    for number in range(9):
        served = onions.add(OnionService(number.to_bytes(32), {}, is_temporary=is_temporary))
        nursery.start_soon(onions.keep_published, control, served)
    assert onions.has_unpublished != is_temporary
    await trio.sleep(180 if is_temporary else 4)
    assert len(onions.published) == 9
    assert (min(map(lowest_allowance, created.values())) >= 20) == is_temporary


@pytest.mark.parametrize(
    ("circuits", "wait_s"),
    [
        ("a" * budget.OWED_MAX, 0),
        ("ab" * budget.OWED_MAX, 0),
        ("a" * (budget.OWED_MAX + 1), 0.5),
        ("b" + "a" * (budget.OWED_MAX + 20), 10),
        ("a" * 1000, (60 - budget.OWED_MAX) / 2),
    ],
    ids=["at the limit", "at the limit of two guards", "one more", "many more", "more than the whole allowance"],
)
async def test_publication_waits_until_each_guard_is_within_the_limit(autojump_clock, monkeypatch, circuits, wait_s):
    monkeypatch.setattr(budget, "random", SimpleNamespace(uniform=min))
    account, started_at = budget.CircuitBudget(circuits_per_s=2), trio.current_time()
    for guard in circuits:
        account.note(TorEvent("CIRC", f"1 EXTENDED ${guard} PURPOSE=GENERAL"))
    async with account.publication():
        assert trio.current_time() - started_at == wait_s
