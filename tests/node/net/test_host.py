"""The host's guarantees on which actions take effect, when and in what order, tested on virtual time."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

import pytest
import trio
import trio.testing

from consensus.history.ancestry import key_of
from consensus.ids import Millis, NodeId
from node.net.clock import SteadyClock
from node.net.host import Host, WriteBacklogError, load
from node.net.swarm import Deliver
from node.overlay.machine import (
    Action,
    CancelTimer,
    Channel,
    ClockStepped,
    Command,
    Drop,
    Event,
    Finished,
    Noted,
    Persist,
    Received,
    Send,
    SetTimer,
    TimerFired,
)
from node.store import Delete, Put
from node.testbed.doubles.memory_store import MemoryStore

PEER = NodeId(bytes(32))
START = 1_700_000_000_000


class Fact(NamedTuple):
    name: str


def send(word: str) -> Send:
    return Send(PEER, Channel.LOGS, word.encode())


class Script:
    """A state machine that returns a command's actions, with its call number filled in, and logs all other events."""

    def __init__(self, begin: Sequence[Action] = ()) -> None:
        self.begin = begin
        self.log: list[tuple[int, Event]] = []
        self.then: Callable[[Event], Sequence[Action]] = lambda _event: ()

    def start(self, now: Millis) -> Sequence[Action]:
        del now
        return self.begin

    def handle(self, now: Millis, event: Event) -> Sequence[Action]:
        if isinstance(event, Command):
            return [Finished(event.call, one.result) if isinstance(one, Finished) else one for one in event.order]  # type: ignore[attr-defined]
        self.log.append((now - START, event))
        return self.then(event)


class Sink:
    """A fake swarm that only records its calls."""

    def __init__(self, journal: list[str]) -> None:
        self.journal = journal
        self.deliver: Deliver | None = None

    async def run(self, deliver: Deliver, *, task_status: trio.TaskStatus[tuple[bytes, ...]]) -> None:
        self.deliver = deliver
        task_status.started((b"here",))
        await trio.sleep_forever()

    def post(self, one: Send) -> None:
        self.journal.append("send " + one.frame.decode())

    def decline(self, request, *, is_refused) -> None:
        pass

    def drop(self, peer: NodeId, reason: str) -> None:
        del peer
        self.journal.append("drop " + reason)


class SlowStore(MemoryStore):
    """A store whose commits can be held back and that records when each becomes durable."""

    def __init__(self, journal: list[str]) -> None:
        super().__init__()
        self.journal = journal
        self.gate: trio.Semaphore | None = None
        self.fails: Exception | None = None

    async def commit(self, ops: Sequence[Put | Delete]) -> int:
        if self.gate is not None:
            await self.gate.acquire()
        if self.fails is not None:
            raise self.fails
        number = await super().commit(ops)
        self.journal.append("durable " + " ".join(str(one.key[0]) for one in ops))
        return number


class Rig:
    def __init__(self, begin: Sequence[Action] = ()) -> None:
        self.journal: list[str] = []
        self.machine, self.sink, self.store = Script(begin), Sink(self.journal), SlowStore(self.journal)
        began = trio.current_time()
        self.wall = 0

        def passed() -> int:
            return round((trio.current_time() - began) * 1000)

        clock = SteadyClock(passed, lambda: START + passed() + self.wall)
        self.host = Host(self.machine, self.sink, self.store, clock)  # type: ignore[arg-type]
        self.host.on_fact(Fact, lambda fact: self.journal.append("fact " + fact.name))


async def test_actions_wait_until_their_steps_writes_are_durable(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    rig = Rig()
    assert await nursery.start(rig.host.run) == (b"here",)
    rig.store.gate = trio.Semaphore(0)
    rig.host.submit([send("a"), Persist("logs", (1,), b"x"), Noted(Fact("b")), Drop(PEER, "c")])
    await trio.testing.wait_all_tasks_blocked()
    assert rig.journal == []
    rig.store.gate.release()
    await trio.testing.wait_all_tasks_blocked()
    assert rig.journal == ["durable 1", "send a", "fact b", "drop c"]
    assert await load(rig.store) == {("logs", (1,)): b"x"}


async def test_steps_take_effect_in_order_and_waiting_ones_share_a_commit(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    rig = Rig()
    await nursery.start(rig.host.run)
    rig.store.gate = trio.Semaphore(0)
    rig.host.submit([Persist("logs", (1,), b"x"), send("first")])
    await trio.testing.wait_all_tasks_blocked()
    rig.host.submit([send("second")])
    rig.host.submit([Persist("logs", (2,), b"x"), Persist("dht", (3,), b"x"), send("third")])
    rig.host.submit([Persist("logs", (2,), None), send("fourth")])
    rig.store.gate.release()
    rig.store.gate.release()
    await trio.testing.wait_all_tasks_blocked()
    assert rig.journal == ["durable 1", "send first", "durable 2 3", "send second", "send third", "send fourth"]
    assert await load(rig.store) == {("logs", (1,)): b"x", ("dht", (3,)): b"x"}
    rig.host.submit([send("fifth")])
    assert rig.journal[-1] == "send fifth", "with nothing to persist and nothing waiting it leaves at once"


async def test_blocks_are_loaded_at_start_only_if_not_indexed() -> None:
    store = MemoryStore()
    block = ("blocks", (b"a",))
    await store.commit([Put(*block, b"x"), Put("journal", ("signed",), b"j")])
    assert await load(store) == {block: b"x", ("journal", ("signed",)): b"j"}
    await store.commit([Put("branches", (b"a",), b"")])
    assert block not in await load(store)
    await store.commit(
        [Delete("branches", (b"a",)), Put("chain", (key_of(1),), b"a"), Put("snapshot", (b"last",), b"s")]
    )
    assert await load(store) == {("journal", ("signed",)): b"j"}


async def test_actions_from_event_handler_follow_rest_of_step(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    rig = Rig()
    rig.host.on_fact(Fact, lambda fact: rig.host.submit([send("reply")]) if fact.name == "ask" else None)
    await nursery.start(rig.host.run)
    rig.host.submit([Noted(Fact("ask")), send("rest")])
    await trio.testing.wait_all_tasks_blocked()
    assert rig.journal == ["fact ask", "send rest", "send reply"]


async def test_request_returns_when_durable_and_can_be_cancelled(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    rig = Rig()
    await nursery.start(rig.host.run)
    assert await rig.host.request([Finished(0, "now")]) == "now"
    rig.store.gate = trio.Semaphore(0)
    with trio.move_on_after(1) as scope:
        await rig.host.request([Persist("logs", (1,), b"x"), Finished(0, "late")])
    assert scope.cancelled_caught
    rig.store.gate.release()
    await trio.testing.wait_all_tasks_blocked()
    assert rig.journal == ["durable 1"]


async def test_timers_fire_when_due_and_same_key_replaces_earlier_one(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    rig = Rig([SetTimer(("a",), Millis(START + 700)), SetTimer(("b",), Millis(START + 800))])
    await nursery.start(rig.host.run)
    rig.host.submit(
        [SetTimer(("a",), Millis(START + 300)), SetTimer(("c",), Millis(START + 25_000)), CancelTimer(("b",))]
    )
    rig.host.submit([SetTimer(("past",), Millis(5))])
    await trio.sleep(40)
    assert [(at, event.key) for at, event in rig.machine.log if isinstance(event, TimerFired)] == [
        (0, ("past",)),
        (300, ("a",)),
        (25_000, ("c",)),
    ]


async def test_clock_step_is_reported_and_moves_no_timer(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    rig = Rig([SetTimer(("a",), Millis(START + 60_000))])
    await nursery.start(rig.host.run)
    rig.wall = -3_600_000
    await trio.sleep(61)
    assert [event for _, event in rig.machine.log] == [ClockStepped(-3_600_000), TimerFired(("a",))]


async def test_events_reach_state_machine_only_while_host_runs(autojump_clock: trio.testing.MockClock) -> None:
    rig = Rig()
    event = Received(PEER, Channel.LOGS, b"hello")
    rig.host.deliver(event)
    async with trio.open_nursery() as nursery:
        await nursery.start(rig.host.run)
        assert rig.sink.deliver is not None
        rig.sink.deliver(event)
        nursery.cancel_scope.cancel()
    rig.host.deliver(event)
    assert [event for _, event in rig.machine.log] == [event]
    with pytest.raises(trio.ClosedResourceError):
        await rig.host.request([Finished(0, None)])


async def test_pending_writes_are_committed_on_shutdown(autojump_clock: trio.testing.MockClock) -> None:
    rig = Rig()
    async with trio.open_nursery() as nursery:
        await nursery.start(rig.host.run)
        rig.host.submit([Persist("logs", (1,), b"x")])
        nursery.cancel_scope.cancel()
    assert rig.journal == ["durable 1"]


@pytest.mark.parametrize("failure", [OSError("the disk is gone"), KeyError("a bug")])
async def test_disk_or_state_machine_failure_stops_host_without_sending(
    failure: Exception, autojump_clock: trio.testing.MockClock
) -> None:
    rig = Rig()

    def raises(_event: Event) -> Sequence[Action]:
        raise failure

    rig.machine.then = raises
    with pytest.RaisesGroup(type(failure), flatten_subgroups=True):
        async with trio.open_nursery() as nursery:
            await nursery.start(rig.host.run)
            if isinstance(failure, OSError):
                rig.store.fails = failure
                rig.host.submit([Persist("logs", (1,), b"x"), send("never")])
            else:
                rig.host.submit([SetTimer(("bad",), Millis(0))])
    assert rig.journal == []


async def test_stalled_disk_raises_before_backlog_exhausts_memory(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.net.host.WAITING_MAX", 100)
    rig = Rig()
    await nursery.start(rig.host.run)
    rig.store.gate = trio.Semaphore(0)
    rig.host.submit([Persist("logs", (1,), b"x")])
    await trio.testing.wait_all_tasks_blocked()
    with pytest.raises(WriteBacklogError):
        for _ in range(101):
            rig.host.submit([send("more")])
    rig.store.gate = None
    nursery.cancel_scope.cancel()


async def test_one_step_with_many_writes_is_no_backlog(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.net.host.WAITING_MAX", 100)
    rig = Rig()
    await nursery.start(rig.host.run)
    gate = rig.store.gate = trio.Semaphore(0)
    rig.host.submit([Persist("chain", (height,), b"x") for height in range(500)])
    await trio.testing.wait_all_tasks_blocked()
    rig.host.submit([send("more")])
    gate.release()
    await trio.testing.wait_all_tasks_blocked()
    assert rig.store.peek("chain", (499,)) == b"x"
