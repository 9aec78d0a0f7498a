"""The data for a report's animation (player.js): which node received what, when and from where, and each node's state.

Recording only observes and does not change the trace. The data stays small for any run: if there are too many messages
or nodes, every second one is dropped, and the output notes this.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final, NamedTuple

from netsim.engine.fault_injection import Crashed, ReachChanged
from netsim.engine.nodes import Node, Pipe
from netsim.engine.world import Started, Stopped, World
from node.overlay.machine import Received

HOPS_MAX: Final = 20_000
CHANGES_MAX: Final = 10_000
NODES_MAX: Final = 600
POLLS: Final = 300
"""The number of times that all nodes are polled for changes without an event: slow links and departures."""
AWAY, UP, FROZEN, CUT_OFF, SLOW = range(5)


class AnimatedItem(NamedTuple):
    """The kind of item that travels between nodes in one kind of simulation."""

    one: str
    many: str
    names: Mapping[type, Callable[[Any], bytes]]
    """For each event type that signals a received item, a function that returns the item's ID."""
    adversaries: Callable[[Any], Iterable[int]]
    """Returns the indexes of the adversarial nodes in a simulation."""


class Animation:
    """Records a simulation for playback."""

    def __init__(self, stage: Any, travels: AnimatedItem, duration_ms: int) -> None:
        self.stage = stage
        self.travels = travels
        self.world: World = stage.world
        self.begun = self.world.now
        self.messages: dict[bytes, int] = {}
        self.each_message, self.each_node = 1, -(-len(self.world.nodes) // NODES_MAX)
        self.hops: list[tuple[int, int, int, int, int]] = []
        """(time, message, receiver, sender, ms in transit). The sender is -1 for the origin or a hidden node."""
        self.changes: list[tuple[int, int, int]] = []
        """(time, node, new state)."""
        self._states: dict[int, int] = {}
        for kind, name in travels.names.items():
            self.world.on_fact(kind, lambda now, node, fact, name=name: self._has(now, node, name(fact)))
        for kind in (Started, Stopped, Crashed, ReachChanged):
            self.world.on_fact(kind, lambda _now, node, _fact: self._poll(node))
        self.world.every(max(1, duration_ms // POLLS), self._poll, self.begun)

    def _has(self, now: int, node: int, message: bytes) -> None:
        number = self.messages.setdefault(message, len(self.messages))
        if number % self.each_message or node % self.each_node:
            return
        source = -1
        took = 0
        to, event, pipe = self.world.handled
        if type(event) is Received and to is self.world.nodes[node] and type(pipe) is Pipe:
            source = pipe.src.index
            took = pipe.latency
        self.hops.append((now - self.begun, number, node, -1 if source % self.each_node else source, took))
        if len(self.hops) > HOPS_MAX:
            self.each_message *= 2
            self.hops = [hop for hop in self.hops if not hop[1] % self.each_message]

    def _poll(self, index: int = -1) -> None:
        """Record the state of one node, or of all nodes if `index` is -1."""
        nodes = self.world.nodes if index < 0 else self.world.nodes[index : index + 1]
        cuts = self.world.circuits.cuts.values()
        cut = {node for sides in cuts for node in min(sides, key=lambda side: (len(side), min(side)))}
        for node in nodes:
            state = _state(node, cut)
            if not node.index % self.each_node and self._states.get(node.index, AWAY) != state:
                self._states[node.index] = state
                self.changes.append((self.world.now - self.begun, node.index, state))
        if len(self.changes) > CHANGES_MAX:
            self.each_node *= 2
            self.changes = [change for change in self.changes if not change[1] % self.each_node]
            self.hops = [hop for hop in self.hops if not hop[2] % self.each_node]

    def to_json(self) -> dict[str, Any]:
        """Return the recording as JSON data, with delta-encoded times."""
        nodes = len(self.world.nodes)
        shown = range(0, len(self.world.nodes), self.each_node)
        kept = -(-len(self.messages) // self.each_message)
        thinned = [
            f"{few:,} of {many:,} {what} are shown"
            for few, many, what in ((len(shown), nodes, "nodes"), (kept, len(self.messages), self.travels.many))
            if few < many
        ]
        hops = [(*hop[:3], -1 if hop[3] % self.each_node else hop[3], hop[4]) for hop in self.hops]
        return {
            "one": self.travels.one,
            "many": self.travels.many,
            "ms": self.world.now - self.begun,
            "thinned": " and ".join(thinned),
            "nodes": list(shown),
            "adversaries": sorted({*self.travels.adversaries(self.stage)} & {*shown}),
            "hops": _since(hops),
            "changes": _since(self.changes),
        }


def _state(node: Node, cut: set[int]) -> int:
    if not node.up:
        return AWAY
    if node.frozen:
        return FROZEN
    if node.index in cut:
        return CUT_OFF
    return SLOW if node.lag_ms else UP


def _since(rows: Iterable[tuple[int, ...]]) -> list[int]:
    """Flatten the rows, replacing each time with its difference from the previous row."""
    flat = list[int]()
    before = 0
    for at, *rest in rows:
        flat += (at - before, *rest)
        before = at
    return flat
