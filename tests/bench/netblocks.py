"""Benchmark of how many copies of a 300 KB block each node receives, in netsim and in 20 processes on loopback.

Different nodes of an idle network publish blocks one after another. The idle traffic of an equally long interval is
subtracted from the bytes received. Between the processes every frame takes 250 ms (tests/bench/netlatency.py). netsim
uses either the same links or its Tor model, with 500 KB/s per circuit.
"""

import statistics
import time
from collections.abc import Mapping
from pathlib import Path
from random import Random
from typing import Any, Final, NamedTuple

from consensus.ids import NodeId
from netsim.engine.links import TOR, LinkModel
from netsim.engine.verify import CachedVerify
from netsim.engine.world import World
from node.overlay.machine import Machine
from node.overlay.peer import Peer, PeerLimits
from node.overlay.pubsub.topics import Delivered, GossipLimits, Publish, Subscribe
from tests.bench.measure import spread, table
from tests.bench.netagree import LINKS, SETTLE_S
from tests.bench.netcrowd import PYTHON, NodeGroup, wait_until
from tests.bench.netload import DEGREE_LOW, TOPIC, make_message
from tests.bench.netours import SEED_KEYS, keys_of, peer_of

BLOCK_BYTES: Final = 300_000
EVERY_S: Final = 20
SMALLEST: Final = {"nodes": 5, "many_nodes": 8, "block_count": 1, "settle_s": 10}
PLAIN: Final = GossipLimits(long_bytes=BLOCK_BYTES * 2, turns_bytes=BLOCK_BYTES * 2)
"""The behaviour of gossipsub 1.1: no IDONTWANT, and sending to the whole mesh at once."""


class Outcome(NamedTuple):
    """The delivery results of one run."""

    copies: float
    """The bytes that a node received per block, divided by the block size."""
    median_s: float
    last_s: float
    mesh: float


def simulated(seed: int, nodes: int, block_count: int, links: LinkModel, limits: GossipLimits | None = None) -> Outcome:
    """Publish the blocks in netsim. Raises RuntimeError if one does not reach every node."""
    verify, bounds = CachedVerify(), PeerLimits(gossip=limits or GossipLimits())
    numbers = {NodeId(keys_of(number).public): number for number in range(nodes)}

    def make(me: NodeId, rng: Random, records: Mapping[Any, bytes]) -> Machine:
        del records  # no node restarts
        return peer_of(numbers[me], rng, verify, lambda _node: (), bounds, SEED_KEYS)

    world, waits, began = World(seed, make, links), list[float](), 0
    for node in numbers:
        world.add(node)
    world.run(world.now + 1000 * SETTLE_S)
    for number in range(nodes):
        world.command(number, Subscribe(TOPIC))
    world.run(world.now + 5_000 * SETTLE_S)
    world.on_fact(Delivered, lambda now, _node, _fact: waits.append((now - began) / 1000))
    peers = [node.machine for node in world.nodes if isinstance(node.machine, Peer)]
    mesh = statistics.mean(len(peer.gossip.mesh(TOPIC)) for peer in peers)

    def received() -> int:
        before = sum(node.bytes_in for node in world.nodes)
        world.run(world.now + 1000 * EVERY_S)
        return sum(node.bytes_in for node in world.nodes) - before

    idle, came = received(), 0
    for block in range(block_count):
        began = world.now
        world.command(7 * block % nodes, Publish(TOPIC, make_message(block, BLOCK_BYTES)))
        came += received() - idle
    return _outcome(came, [wait for wait in waits if wait], block_count * (nodes - 1), mesh)


def real(nodes: int, block_count: int, settle_s: int) -> Outcome:
    """Publish the blocks between real processes."""
    with NodeGroup((*PYTHON, "tests.bench.netagree"), nodes) as crowd:
        crowd.ask({number: {"do": "meet", "all": crowd.addresses} for number in range(nodes)})
        crowd.ask_all("fill")  # the first attempt to join came before the addresses
        time.sleep(settle_s)
        if not wait_until(lambda: min(one["mesh"] for one in crowd.ask_all("state")) >= DEGREE_LOW, SETTLE_S):
            raise RuntimeError(f"a mesh still has fewer than {DEGREE_LOW} peers")

        def received() -> int:
            return sum(one["received"] for one in crowd.ask_all("state"))

        mesh = statistics.mean(one["mesh"] for one in crowd.ask_all("state"))
        start = received()
        time.sleep(EVERY_S)
        idle, came = received() - start, 0
        for block in range(block_count):
            start = received()
            plan = [(block, time.monotonic())]
            crowd.ask({7 * block % nodes: {"do": "publish", "plan": plan, "bytes": BLOCK_BYTES}})
            time.sleep(EVERY_S)
            came += received() - start - idle
        waits = [wait for got in crowd.ask_all("results") for _, wait, _ in got]
    return _outcome(came, waits, block_count * (nodes - 1), mesh)


def _outcome(came: int, waits: list[float], expected: int, mesh: float) -> Outcome:
    if len(waits) != expected:
        raise RuntimeError(f"{len(waits)} of {expected} deliveries within {EVERY_S} s")
    return Outcome(came / expected / BLOCK_BYTES, statistics.median(waits), max(waits), mesh)


def main(
    _: Path, rounds: int, *, nodes: int = 20, many_nodes: int = 100, block_count: int = 5, settle_s: int = SETTLE_S
) -> None:
    """Run the benchmark and print its table."""
    seeds = range(1, rounds + 1)
    sides = {
        f"netsim, Tor, {nodes} nodes": [simulated(seed, nodes, block_count, TOR) for seed in seeds],
        "the same with gossipsub 1.1": [simulated(seed, nodes, block_count, TOR, PLAIN) for seed in seeds],
        f"netsim, Tor, {many_nodes} nodes": [simulated(seed, many_nodes, block_count, TOR) for seed in seeds],
        "the same with gossipsub 1.1 ": [simulated(seed, many_nodes, block_count, TOR, PLAIN) for seed in seeds],
        f"netsim, 250 ms, {nodes} nodes": [simulated(seed, nodes, block_count, LINKS) for seed in seeds],
        f"processes, 250 ms, {nodes}": [real(nodes, block_count, settle_s) for _seed in seeds],
    }
    rows = [["", "block copies per node", "median delay, s", "longest delay, s", "peers in the mesh"]]
    rows += [[name, *map(spread, zip(*outcomes, strict=True))] for name, outcomes in sides.items()]
    table(rows)
