"""Timing, slot and seed of a chunk's placement: based on its commitment if that arrives in time, otherwise without."""

from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import pytest
import trio
from blake3 import blake3

from consensus.calendar import Timeline
from consensus.ids import Digest, Millis, SessionId
from consensus.records import pack
from consensus.replicas.placement import REVEALED
from consensus.replicas.storage import StoredChunk
from consensus.replicas.terms import StorageTerms
from node.overlay.replica_protocol.host_messages import Place, Untimely
from node.sessions.replicas.placement import DOSSIERS, NO_SEED, Placement
from node.sessions.replicas.replication import COMMIT_WAIT_SLOTS, Replication
from node.store import Put
from node.store.chunks.files import ChunkFiles
from node.testbed.doubles.memory_store import MemoryStore
from node.wallet.vault import Secrets
from tests.consensus.worlds import named

pytestmark = pytest.mark.component

SESSION: Final = SessionId(named(3))
SLOT_MS: Final = 1_000
NOW: Final = 100
SECRETS: Final = Secrets.generate()
DATA: Final = b"sealed" * 5_000
CHUNK: Final = Digest(blake3(DATA).digest())


class Scene:
    """A scripted chain, a host that records orders, and a disk with one chunk."""

    def __init__(self, folder: Path) -> None:
        self.slot, self.follows_us = NOW, True
        self.forgotten: set[int] = set()
        self.chain: dict[Digest, StoredChunk] = {}
        self.submitted: list[Place] = []
        self.rooted: list[SessionId] = []
        self.clock, self.store, self.chunks = self, MemoryStore(), ChunkFiles(folder)
        self.chunks.put(CHUNK, memoryview(DATA))
        self.replication = self.new_replication()

    def new_replication(self) -> Replication:
        made = Replication(self, self, self.store, self.chunks, SECRETS, Timeline(Millis(0), SLOT_MS, 4, 3), self)  # type: ignore[arg-type]
        made.on_rooted = self.rooted.append
        return made

    # the host
    def now(self) -> Millis:
        return Millis(self.slot * SLOT_MS)

    def submit(self, order: Place) -> None:
        self.submitted.append(order)

    def on_fact(self, kind: type, hear: Callable[[Any], None]) -> None:
        assert kind is Untimely
        self.hear = hear

    # the inventory
    terms = StorageTerms()
    held: int | None = None
    offered: Place | None = None

    def copies(self, _chunk: Digest) -> int | None:
        return self.held

    def deposit(self, _chunk: Digest) -> Place | None:
        return self.offered

    async def wait_for_backlog(self) -> None:
        await trio.lowlevel.checkpoint()

    # the chain
    def seed_at(self, slot: int) -> Digest | None:
        return named(slot) if slot < self.slot and slot not in self.forgotten else None

    def committed(self, session: SessionId, chunk: Digest) -> StoredChunk | None:
        assert session == SESSION
        return self.chain.get(chunk)

    def commit(self, slot: int, seed: bytes = b"") -> None:
        self.chain[CHUNK] = StoredChunk(CHUNK, len(DATA), named(0), slot, seed, ())

    async def advance(self, slot: int) -> list[tuple[int, Digest]]:
        """Advance to `slot` and return the placements made so far."""
        self.slot = slot
        for chunk in [*self.replication._undrawn]:
            await self.replication._assign_seed(chunk)
        return [(one.opened, one.seed) for one in self.submitted]

    @property
    def placement(self) -> Placement:
        placement = self.replication.placement(CHUNK)
        assert placement is not None
        return placement


@pytest.fixture
def scene(tmp_path: Path) -> Scene:
    return Scene(tmp_path)


async def place_chunk(scene: Scene, patience: int = COMMIT_WAIT_SLOTS) -> None:
    await scene.replication.place(SESSION, 0, CHUNK, patience)


async def test_chunk_is_placed_by_commitment_slot_once_its_seed_is_settled(scene: Scene) -> None:
    await place_chunk(scene)
    assert scene.rooted == [SESSION]  # so that it can be committed
    assert (scene.placement.has_seed, scene.replication.seeded_placement(CHUNK), len(scene.placement.roots)) == (
        False,
        None,
        3,
    )
    scene.commit(NOW + 2)
    assert await scene.advance(NOW + 4) == []
    scene.commit(NOW + 2, named(55))
    assert await scene.advance(NOW + 2 + REVEALED) == []  # the block may still be replaced
    assert await scene.advance(NOW + 3 + REVEALED) == [(NOW + 2, named(55))]
    assert scene.replication.seeded_placement(CHUNK) == scene.placement
    assert await scene.advance(NOW + 30) == [(NOW + 2, named(55))]


async def test_uncommitted_chunk_is_placed_after_a_timeout(scene: Scene) -> None:
    await place_chunk(scene)
    assert await scene.advance(NOW + COMMIT_WAIT_SLOTS - 1) == []
    assert await scene.advance(NOW + COMMIT_WAIT_SLOTS) == [(NOW, named(NOW + REVEALED))]


@pytest.mark.parametrize("patience", [0, COMMIT_WAIT_SLOTS])
async def test_chunk_expecting_no_commitment_waits_only_for_its_seed(scene: Scene, patience: int) -> None:
    scene.follows_us = patience == 0
    await place_chunk(scene, patience)
    assert await scene.advance(NOW + REVEALED) == []
    assert await scene.advance(NOW + REVEALED + 1) == [(NOW, named(NOW + REVEALED))]


async def test_chunk_waits_for_a_new_seed_if_its_seed_was_pruned(scene: Scene) -> None:
    await place_chunk(scene, 0)
    scene.forgotten = {NOW + REVEALED}
    assert await scene.advance(NOW + 50) == []
    assert (scene.placement.opened, scene.placement.seed) == (NOW + 50, NO_SEED)
    assert await scene.advance(NOW + 51 + REVEALED) == [(NOW + 50, named(NOW + 50 + REVEALED))]


async def test_restart_resumes_waiting_and_resubmits_seeded_placements(scene: Scene) -> None:
    await place_chunk(scene)
    scene.replication = scene.new_replication()
    scene.replication.resume(SESSION, [CHUNK])
    assert scene.submitted == []
    scene.commit(NOW + 1, named(7))
    assert await scene.advance(NOW + 9) == [(NOW + 1, named(7))]
    scene.replication = scene.new_replication()
    scene.replication.resume(SESSION, [CHUNK])
    assert [*scene.replication._resumed] == [SESSION]
    await scene.store.commit([Put(DOSSIERS, (SESSION,), pack(scene.placement))])
    await scene.replication._place_again(SESSION)
    assert [one.seed for one in scene.submitted] == [named(7)] * 2
    assert scene.replication._undrawn == {}


async def test_reopened_placement_gets_new_seed_and_ignores_old_commitment(scene: Scene) -> None:
    await place_chunk(scene)
    scene.commit(NOW + 1, named(7))
    await scene.advance(NOW + 9)
    scene.slot = NOW + 99
    await scene.replication._reopen(CHUNK)
    assert not scene.placement.has_seed
    scene.slot += 1
    await scene.replication._reopen(CHUNK)  # another refusal of the old deposit
    assert (await scene.advance(NOW + 100 + REVEALED))[1:] == [(NOW + 99, named(NOW + 99 + REVEALED))]
    await scene.replication._reopen(Digest(named(1)))
    scene.chunks.path(CHUNK).unlink()
    scene.slot += 50
    await scene.replication._reopen(CHUNK)
    assert scene.placement.has_seed, "it may be held after all"


@pytest.mark.parametrize("has_seed", [False, True])
async def test_placement_from_a_clock_far_ahead_restarts_at_the_right_time(scene: Scene, has_seed: bool) -> None:
    scene.slot = ahead = NOW + 300_000
    await place_chunk(scene)
    if has_seed:
        await scene.advance(ahead + COMMIT_WAIT_SLOTS)
    scene.slot = NOW
    if has_seed:
        await scene.replication._reopen(CHUNK)
    await scene.advance(NOW)
    assert (await scene.advance(NOW + COMMIT_WAIT_SLOTS))[-1:] == [(NOW, named(NOW + REVEALED))]


async def test_missing_file_is_not_placed(scene: Scene) -> None:
    await scene.replication.place(SESSION, 0, Digest(named(5)))
    assert scene.replication.placement(Digest(named(5))) is None
    assert scene.rooted == []


async def test_pending_placements_are_rechecked_every_slot(scene: Scene) -> None:
    await place_chunk(scene, 0)
    scene.slot = NOW + 9
    with trio.fail_after(30):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(scene.replication.run)
            while not scene.submitted:
                await trio.sleep(0.01)
            nursery.cancel_scope.cancel()
    assert scene.submitted[0].seed == named(NOW + REVEALED)


async def reopen_offered_chunk(scene: Scene) -> None:
    await place_chunk(scene, 0)
    await scene.advance(NOW + 9)
    (scene.offered,) = scene.submitted
    await scene.replication._reopen(CHUNK)


async def test_old_deposit_that_is_accepted_after_all_can_be_fetched_and_is_kept(scene: Scene) -> None:
    await reopen_offered_chunk(scene)
    assert scene.replication.fetchable_placement(CHUNK) is None
    scene.held = 2
    assert scene.replication.fetchable_placement(CHUNK) == scene.placement
    await scene.advance(NOW + 10)
    assert scene.placement.order() == scene.offered


async def test_late_refusal_of_the_old_deposit_offers_the_new_one(scene: Scene) -> None:
    await reopen_offered_chunk(scene)
    await scene.advance(NOW + 20)
    reopened = scene.placement
    await scene.replication._reopen(CHUNK)
    assert (scene.placement, scene.submitted[1:]) == (reopened, [reopened.order()] * 2)
