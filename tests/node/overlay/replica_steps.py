"""Steps and observations that the replication tests apply to a simulated network."""

import random
from dataclasses import replace
from typing import Any

from blake3 import blake3

from consensus.ids import Digest, NodeId
from consensus.merkle import SEGMENT
from consensus.records import pack
from consensus.replicas.deposits import read_receipt
from node.overlay.machine import Finished, Noted, Persist, Rejected, Send
from node.overlay.replica_protocol import replica_frames as frames
from node.overlay.replica_protocol.host_messages import KeepAtMost, Place, StoragePolicy
from node.overlay.replica_protocol.replica_frames import OfferAnswer, ReplicaOffer, SignedReceipt
from node.overlay.replicas.custody import Custody, read_row
from tests.node.overlay.replica_world import FAST, NETWORK, FakeSigner, Site, World, node_id, seed_of

OWNER = node_id(0)
NOW = 1000 * FAST.hour_slots
"""The slot in which every simulation starts."""
DATA = blake3(b"a sealed chunk").digest(length=3 * SEGMENT + 5)


def state(thing: Any, seen: dict[int, int] | None = None) -> Any:
    """Return a comparable snapshot of a state machine, without its callbacks. A shared part is described only once."""
    seen = {} if seen is None else seen
    match thing:
        case int() | bytes() | str() | None:
            return thing
        case dict():
            return [(state(key, seen), state(value, seen)) for key, value in thing.items()]
        case list() | tuple():
            return [state(item, seen) for item in thing]
        case _ if callable(thing):
            return None
        case _ if id(thing) in seen:
            return "part", seen[id(thing)]
    seen[id(thing)] = len(seen)
    if isinstance(thing, random.Random):
        return thing.getstate()
    names = [*getattr(thing, "__slots__", ()), *getattr(thing, "__dict__", {})]
    return type(thing).__name__, [(name, state(getattr(thing, name), seen)) for name in names if hasattr(thing, name)]


def settled(size: int = 12, epochs: float = 2, **options: Any) -> tuple[World, Digest]:
    world = World(size, **options)
    world.strike()
    chunk = world.place(OWNER, DATA)
    world.run(epochs)
    return world, chunk


def custody(site: Site, chunk: Digest) -> Custody:
    return site.machine._custodies[chunk]


def events(world: World, kind: type) -> list[Any]:
    return [fact for site in world.sites.values() for fact in site.events_of(kind)]


def refused(site: Site, peer: NodeId, frame: bytes, exchange: int = 0) -> str:
    """Assert that the frame is rejected once without a state change, and return the reason."""
    before = state(site.machine)
    actions = site.machine.on_frame(site.world.now, peer, frame, exchange)
    assert state(site.machine) == before
    match actions:
        case [Noted(Rejected(told, reason))]:
            assert told == peer
            return reason
        case _:
            raise AssertionError(actions)


def receipt_of(site: Site, chunk: Digest, **change: Any) -> SignedReceipt:
    """Return a storage node's receipt with changed fields, re-signed by the node that it now names."""
    own = custody(site, chunk).signed
    assert own is not None
    receipt = replace(read_receipt(own.packed, NETWORK), **change)
    return SignedReceipt(pack(receipt), FakeSigner(receipt.holder).sign("receipt", receipt.network, pack(receipt)))


def offer_of(
    number: int, *, owner: NodeId = OWNER, size: int = 1000, opened: int = NOW, seed: int | None = None, j: int = 0
) -> ReplicaOffer:
    """Return an owner's offer for a chunk that has no data behind it."""
    world = World(1)
    site = Site(world, 0)
    site.node = owner
    site.machine = site.boot()
    chunk = Digest(blake3(b"offered" + number.to_bytes(4, "big")).digest())
    roots = tuple(Digest(bytes([part]) * 32) for part in range(3))
    drawn = seed_of(opened + 2 if seed is None else seed)
    (kept, *_) = site.machine.on_command(world.now, 1, Place(chunk, size, roots, opened, drawn))
    assert isinstance(kept, Persist)
    assert kept.value is not None
    row = read_row(kept.value, NETWORK)
    return ReplicaOffer(row.packed, row.signature, j, ())


def candidate(**limits: Any) -> Site:
    world = World(12, limits=replace(FAST, **limits))
    world.strike()
    return world.sites[node_id(3)]


def reply_to(site: Site, offer: ReplicaOffer, peer: NodeId = OWNER, exchange: int = -5) -> OfferAnswer:
    (send,) = [
        action
        for action in site.machine.on_frame(site.world.now, peer, frames.offer(offer), exchange)
        if isinstance(action, Send) and action.exchange
    ]
    assert (send.peer, send.exchange) == (peer, exchange)
    spoken = frames.read(send.frame)
    assert isinstance(spoken, frames.ReplicaReply)
    return spoken.answer


def set_quota(world: World, node: NodeId, size: int, *, at_once: bool = False) -> None:
    site = world.sites[node]
    world.step(site, "on_command", 55, KeepAtMost(size, at_once))
    assert site.finished[-1] == Finished(55, None)


def min_replicas(world: World, chunk: Digest, epochs: int) -> int:
    """Run for some hours and return the chunk's lowest replica count."""
    counts = []
    for _ in range(12 * epochs):
        world.run(1 / 12)
        counts.append(len(world.holders(chunk)))
    return min(counts)


def copies(world, chunks):
    return {len(world.holders(chunk)) for chunk in chunks}


def copies_of_each(world, chunks):
    return [len(world.holders(chunk)) for chunk in chunks]


def counted(world, chunks):
    return {world.sites[OWNER].machine.inventory.copies(chunk) for chunk in chunks}


def announce(world: World, policy: StoragePolicy) -> None:
    for site in world.sites.values():
        world.step(site, "on_command", 56, policy)


def club(size: int) -> tuple[World, Digest]:
    world = World(size)
    world.strike()
    chunk = world.place(OWNER, DATA)
    world.run(4)
    return world, chunk
