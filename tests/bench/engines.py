"""Benchmark of the simulator's overhead, compared with a bare event heap on the same toy protocol.

Both engines run the same state machines (tests/netsim/toys.py): one tick per second, a request to another node and its
response, and ten rumours that each node forwards to three others. Frames take 100 ms. The simulator delivers them in
order over dialled connections, hashes every event into the trace and stores every write. The heap only delivers each
event after its delay and stores the writes. The difference is therefore the cost of the simulator's guarantees.
"""

import json
import sys
import time
from collections.abc import Callable, Sequence
from heapq import heappop, heappush
from itertools import count
from pathlib import Path
from random import Random
from typing import Any, Final

from consensus.ids import Millis
from netsim.engine.checks import judge
from netsim.engine.replay import Recipe
from node.overlay.machine import Command, Event, Persist, Received, Send, SetTimer, TimerFired
from tests.bench.measure import run_json, spread, table
from tests.netsim.toys import STEADY, Gossiper, Publish, gossip_world, gossipers, node_id

SEED: Final = 7
SMALLEST: Final = {"node_counts": (15,), "node_seconds": 600}
RUMOURS: Final = 10
Schedule = Callable[[int, int, Event], None]
"""Schedules an event, given a delay in ms, a node index and the event."""


class Toys:
    """The toy state machines of one run, for an engine that only dispatches events to them."""

    def __init__(self, nodes: int) -> None:
        make = gossipers(nodes)
        self.numbers = {node_id(index): index for index in range(nodes)}
        self.machines: list[Gossiper] = []
        for index in range(nodes):
            made = make(node_id(index), Random(SEED * nodes + index), {})
            assert isinstance(made, Gossiper)
            self.machines.append(made)
        self.kept: list[dict[Any, bytes]] = [{} for _ in range(nodes)]
        self.events = 0

    def begin(self, schedule: Schedule) -> None:
        """Start all nodes and schedule the rumours."""
        for index, one in enumerate(self.machines):
            self._do(index, 0, one.start(Millis(0)), schedule)
        for number in range(RUMOURS):
            schedule(1_000 * number, number % len(self.machines), Command(0, Publish(number.to_bytes(8))))

    def handle(self, now: int, index: int, event: Event, schedule: Schedule) -> None:
        """Dispatch an event and schedule the resulting ones."""
        self.events += 1
        self._do(index, now, self.machines[index].handle(Millis(now), event), schedule)

    def _do(self, index: int, now: int, actions: Any, schedule: Schedule) -> None:
        me = self.machines[index].me
        for action in actions:
            match action:
                case Send(peer, channel, frame, exchange):
                    schedule(STEADY.latency_ms, self.numbers[peer], Received(me, channel, frame, -exchange))
                case SetTimer(key, at):
                    schedule(at - now, index, TimerFired(key))
                case Persist(name, key, value):
                    assert value is not None
                    self.kept[index][name, key] = value
                case _:
                    pass

    def known(self) -> int:
        """Return the number of rumours known, summed over all nodes."""
        return sum(len(one.known) for one in self.machines)


def on_heap(nodes: int, ms: int) -> Toys:
    """Run on a bare heap of tuples."""
    toys, agenda, order = Toys(nodes), list[tuple[int, int, int, Event]](), count()
    now = 0

    def schedule(delay: int, index: int, event: Event) -> None:
        heappush(agenda, (now + delay, next(order), index, event))

    toys.begin(schedule)
    while agenda and agenda[0][0] < ms:
        now, _, index, event = heappop(agenda)
        toys.handle(now, index, event, schedule)
    return toys


def in_world(nodes: int, ms: int) -> tuple[int, int]:
    """Run in Lucid's simulator, and return the event count and the total number of rumours known."""
    world, _ = gossip_world(Recipe("gossip", SEED, nodes, ms), links=STEADY)
    judge(world, world.now + ms, ())
    return world.events, sum(len(node.machine.known) for node in world.nodes if isinstance(node.machine, Gossiper))


HEAP: Final = "a bare heap"
OURS: Final = "our world"


def measured(engine: str, nodes: int, node_seconds: int) -> dict[str, float]:
    """Measure one run in this process. `node_seconds` is the virtual time, summed over all nodes."""
    ms = max(30, node_seconds // nodes) * 1_000
    began = time.process_time()
    if engine == OURS:
        events, known = in_world(nodes, ms)
    else:
        toys = on_heap(nodes, ms)
        events, known = toys.events, toys.known()
    spent = time.process_time() - began
    return {"events": events, "known": known, "rate": events / spent}


def main(folder: Path, rounds: int, *, node_counts: Sequence[int] = (100, 1_000), node_seconds: int = 120_000) -> None:
    """Run the engines in turn in each round, and print the table. Raises RuntimeError if a rumour was not delivered."""
    rows = [("nodes", "engine", "events", "events/CPU-s", "relative to ours")]
    for nodes in node_counts:
        runs: dict[str, list[dict[str, float]]] = {name: [] for name in (OURS, HEAP)}
        for _ in range(rounds):
            for name, done in runs.items():
                command = [sys.executable, "-P", "-m", "tests.bench.engines", name, str(nodes), str(node_seconds)]
                done.append(run_json(command, cwd=folder))
        if {run["known"] for done in runs.values() for run in done} != {RUMOURS * nodes}:
            raise RuntimeError(f"{nodes} nodes: not every node received every message on every engine")
        ours = [run["rate"] for run in runs[OURS]]
        for name, done in runs.items():
            rates = [run["rate"] for run in done]
            ratio = spread([one / own for one, own in zip(rates, ours, strict=True)])
            rows.append((f"{nodes:,}", name, f"{done[0]['events']:,.0f}", spread(rates, "{:,.0f}"), ratio))
    table(rows)


if __name__ == "__main__":
    print(json.dumps(measured(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]))))
