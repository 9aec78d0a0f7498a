"""Fault injection, with one function per fault. netsim.engine.faults schedules them from a plan.

Each function increments a counter in `World.counts`, so that a run can prove that its faults happened. A fault without
effect, such as crashing a stopped node, is not counted. Some have an effect only if their node runs afterwards, or
writes to its full disk: `World.affect` records that condition.

* A crash loses everything that was not persisted. The store commits whole transactions, so writes are atomic. `torn`
  models a faulty disk: "lost" undoes the last write although the messages after it were sent, and "half" truncates its
  value.
* A frozen node handles nothing, and then handles its backlog. If it is frozen for longer than the keepalive timeout,
  its peers close their connections.
* A clock step is reported to the state machine, whose `now` is slewed. Drift is not reported.
* Chunk disks exist only in the durability simulation, which handles and counts their faults.
"""

from collections.abc import Iterable
from functools import partial
from math import inf
from typing import NamedTuple

from netsim.engine.clocks import Clock
from netsim.engine.nodes import Node
from netsim.engine.world import World
from node.overlay.machine import ClockStepped


class Crashed(NamedTuple):
    """Event: a node was killed."""


class DiskLost(NamedTuple):
    """Event: a node's records were erased."""


class ReachChanged(NamedTuple):
    """Event: a node was suspended or resumed. For node -1, a network partition began or ended."""


class DiskMissing(NamedTuple):
    """Event: a node's chunk disk went missing or returned. `is_lost` means that it will never return."""

    is_missing: bool
    is_lost: bool = False


class DiskRots(NamedTuple):
    """Event: `share` per 1,000 replicas on a node's disk were damaged."""

    share: int


def crash(world: World, index: int, torn: str = "") -> None:
    """Kill a node, keeping only its persisted records. `torn` undoes ("lost") or truncates ("half") its last write."""
    node = world.nodes[index]
    if node.is_asleep and node.resumes and not node.up:
        node.resumes = False
        _count_crash(world, index)
    if not node.up:
        return
    world.end(node)
    if torn and node.last_write is not None:
        _tear(node, torn)
        world.counts["torn writes"] += 1
    _count_crash(world, index)
    world.note(index, Crashed())


def _count_crash(world: World, index: int) -> None:
    world.counts["crashes"] += 1
    world.affect("crashes", index)


def switch_off(world: World, index: int) -> None:
    """Kill a node at the end of its hours, and hold back whatever would start it."""
    node = world.nodes[index]
    node.is_asleep = True
    if node.up:
        node.resumes = True
        crash(world, index)
    elif not node.life and not node.gone:  # its first start has to wait
        _count_crash(world, index)


def switch_on(world: World, index: int) -> None:
    """Start a node at the beginning of its hours, unless another fault keeps it down."""
    node = world.nodes[index]
    node.is_asleep = False
    if node.resumes:
        restart(world, index)


def depart(world: World, index: int) -> None:
    """Kill a node if it is running, and keep anything from starting it again."""
    crash(world, index)
    world.nodes[index].gone = True


def restart(world: World, index: int) -> None:
    """Start a stopped node from its records, with a new random generator."""
    if not world.nodes[index].up and not world.nodes[index].gone:
        world.counts["restarts"] += 1
        world.start(world.nodes[index])


def lose_disk(world: World, index: int) -> None:
    """Kill a node and erase its records, so that it restarts as if its keys had been restored on a new computer."""
    crash(world, index)
    world.nodes[index].records.clear()
    world.counts["restores"] += 1
    world.note(index, DiskLost())


def boot_with_clock_error(world: World, index: int, delta: int) -> None:
    """Step a node's wall clock by `delta` milliseconds, and restart the node with that time if it is running."""
    node = world.nodes[index]
    was_up = node.up
    world.stop_node(index, "it reboots")
    step_clock(world, index, delta)
    if was_up:
        world.counts["starts with a wrong clock"] += 1
        world.start(node)


def freeze(world: World, index: int, duration: int) -> None:
    """Suspend a node for `duration` milliseconds."""
    node = world.nodes[index]
    if not node.up or node.frozen:
        return
    world.counts["freezes"] += 1
    world.affect("freezes", index)
    node.frozen = True
    node.handle = None
    world.at(world.now + duration, partial(_thaw, world, node, node.life))
    dead_after = world.links.dead_after_ms
    if duration >= dead_after:
        world.at(world.now + dead_after, partial(world.circuits.break_all, node, node.life))
    world.note(index, ReachChanged())


def fill_disk(world: World, index: int, *, full: bool) -> None:
    """Make a node's disk full, so that its writes fail, or give it space again."""
    world.nodes[index].disk_full = full
    world.counts["full disks"] += full
    world.affect("full disks", index, inf)


def step_clock(world: World, index: int, delta: int) -> None:
    """Step a node's wall clock by `delta` milliseconds."""
    node = world.nodes[index]
    clock = _clock(world, index)
    world.counts["clock steps"] += 1
    world.affect("clock steps", index, node.events)
    _slew(world, node, clock, clock.step(world.now, delta))
    if node.up:
        world.agenda.push(world.now, (node, ClockStepped(delta), node.life))


def drift_clock(world: World, index: int, ppm: int) -> None:
    """Make a node's clock drift by `ppm` from now on."""
    clock = _clock(world, index)
    world.counts["clock drifts"] += 1
    world.affect("clock drifts", index, inf if ppm == clock.drift_ppm else world.nodes[index].events)
    _slew(world, world.nodes[index], clock, clock.drift(world.now, ppm))


def slow(world: World, nodes: Iterable[int], more_ms: int) -> None:
    """Add `more_ms`, which may be negative, to the one-way latency of the nodes' connections."""
    world.counts["slow links"] += more_ms > 0
    for index in nodes:
        if more_ms > 0:
            world.affect("slow links", index, world.nodes[index].events)
        world.circuits.slow(world.nodes[index], more_ms)


def cut(world: World, name: str, sources: Iterable[int], targets: Iterable[int]) -> None:
    """Block traffic from `sources` to `targets` until `heal` is called with the same name."""
    world.counts["cuts"] += 1
    near, far = frozenset(sources), frozenset(targets)
    for index in near | far:
        world.affect("cuts", index, world.nodes[index].events if len(near | far) > 1 else inf)
    world.circuits.cut(name, near, far, world.nodes)
    world.note(-1, ReachChanged())


def heal(world: World, name: str) -> None:
    """End the network partition that `cut` started under this name."""
    world.counts["heals"] += 1
    world.circuits.heal(name, world.nodes)
    world.note(-1, ReachChanged())


def _tear(node: Node, how: str) -> None:
    assert node.last_write is not None
    key, before = node.last_write
    node.last_write = None
    if how == "half" and (value := node.records.get(key)):
        node.records[key] = value[: len(value) // 2]
    elif before is None:
        node.records.pop(key, None)
    else:
        node.records[key] = before


def _thaw(world: World, node: Node, life: int) -> None:
    if node.frozen and node.life == life:
        node.frozen = False
        world.attach(node)
        backlog = node.backlog
        node.backlog = []
        for entry in backlog:
            world.agenda.push(world.now, entry)
        world.note(node.index, ReachChanged())


def _clock(world: World, index: int) -> Clock:
    node = world.nodes[index]
    if node.clock is None:
        node.clock = Clock(world.now)
    return node.clock


def _slew(world: World, node: Node, clock: Clock, left: int) -> None:
    """Reschedule a node's timers for its changed clock, and again when the slewing ends."""
    for key, (_, event, at) in list(node.armed.items()):
        entry = (node, event, at)
        node.armed[key] = entry
        world.stale += 1
        world.agenda.push(clock.when(at), entry)
    if left:
        world.at(world.now + left, lambda: _slew(world, node, clock, clock.settle(world.now)))
