"""A node restored with its records but not its outbox finds its calls on a real chain and does not resend them."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
import trio

from consensus.calendar import Timeline
from consensus.ids import Millis, Network, session_id
from consensus.records import unpack
from node.chain.outbox import TRIES, Outbox
from node.runtime.log import EventLog
from node.sessions.deletions.queries import DELETIONS
from node.sessions.onchain.anchoring import HEAD_SLOTS, SessionAnchorer
from node.sessions.onchain.chunk_commitments import COMMITMENTS
from node.sessions.onchain.former_rows import FORMER, evidence_key
from node.sessions.records import StoreLedger
from node.store import Put
from node.testbed.doubles.memory_store import MemoryStore
from pipeline.proofs.manifest import Signed
from pipeline.stream import Stream
from tests.node.chain.branches import ME, SPEC, outbox
from tests.node.chain.governance_hall import Hall
from tests.node.payouts.periods import node_from_checkpoint
from tests.node.sessions.anchoring_doubles import SLOT_MS, FakeReplication, ManualClock, signed_records
from tests.pipeline.sessions import Made, retold, seal, terms

pytestmark = pytest.mark.component

_TERMS = terms()
SESSION = session_id(ME, _TERMS.opening.uuid, _TERMS.opening.ephemeral)
MADE = seal(
    replace(_TERMS, opening=replace(_TERMS.opening, owner=ME, session=SESSION)),
    {Stream.VIDEO: [b"a", b"b"], Stream.AUDIT: [b"c"]},
)
DAY_MS = 86_400_000


class NodeRun:
    """One run of a node, started `after_ms` after the session began."""

    def __init__(
        self, hall: Hall, after_ms: int, store: MemoryStore | None = None, network: Network = MADE.opening.network
    ) -> None:
        self.hall, self.store, self.clock, placed = hall, store or MemoryStore(), ManualClock(), FakeReplication()
        self.clock.ms, placed.files = MADE.opening.started + after_ms, {one.file for one in MADE.chunks}
        self.outbox, self.ledger = outbox(self.store, hall), StoreLedger(self.store, SESSION)
        hall.head_slot, calendar = self.clock.ms // SLOT_MS, Timeline(Millis(0), SLOT_MS, 4, 3)
        self.anchoring = SessionAnchorer(
            self.store, hall, [self.outbox], placed, calendar, network, self.clock, [MADE.opening.network]
        )

    async def blocks(self, count: int = 1) -> None:
        for _ in range(count):
            await self.anchoring._check(SESSION)
            self.hall.block()
            self.hall.finalise()
            await self.outbox.settle()

    async def store_records(self, made: Made = MADE, *, slowly: bool = False) -> "NodeRun":
        """Store the session's records, last stream first: at once, or `slowly` at a recorder's pace."""
        opening, heads = signed_records(made)
        await self.ledger.opened(opening)
        for head in heads:
            await self.ledger.headed(head)
        for chunk in (made.chunks[-1], *made.chunks[:-1]):
            await self.ledger.sealed(chunk, [])
            self.clock.ms += slowly * HEAD_SLOTS * SLOT_MS
            await self.blocks(slowly)
        await self.ledger.closed(unpack(Signed, made.signed_manifest()))
        return self

    async def known_state(self) -> object:
        return self.anchoring.status(SESSION), [row async for row in self.store.scan(COMMITMENTS)]

    @property
    def sent(self) -> int:
        return self.hall.evm.at(self.hall.head).nonce(ME)


@pytest.fixture
async def lost() -> NodeRun:
    life = await NodeRun(Hall(), 0).store_records(slowly=True)
    await life.blocks()
    assert (life.anchoring.status(SESSION)["state"], life.sent) == ("final", 6), "open, a head, three commits, close"
    return life


async def test_restored_node_waits_for_chain_sync_then_recovers_call_state(lost: NodeRun) -> None:
    new = await NodeRun(lost.hall, DAY_MS).store_records()
    slot, new.hall.head_slot = new.hall.head_slot, 0
    await new.blocks()
    assert new.anchoring.status(SESSION) is None
    new.hall.head_slot = slot
    await new.blocks()
    assert (await new.known_state(), new.sent) == (await lost.known_state(), 6)


async def test_resent_calls_are_found_on_chain_after_rejection(lost: NodeRun) -> None:
    new = await NodeRun(lost.hall, 0).store_records()  # by this node's clock the session is new
    await new.blocks(4)
    assert (await new.known_state(), new.sent) == (await lost.known_state(), 6 + 2 * 3)


async def test_permanently_rejected_calls_are_found_on_next_start(lost: NodeRun) -> None:
    new = await NodeRun(lost.hall, 0).store_records()
    new.outbox.on_refused = lambda _key: None
    await new.blocks(TRIES + 1)
    assert new.anchoring.status(SESSION)["state"] == "failed"
    again = NodeRun(lost.hall, DAY_MS, new.store)
    await again.outbox.load()
    await again.anchoring._find_unfinished()
    assert again.anchoring._new == {SESSION}
    await again.blocks()
    assert await again.known_state() == await lost.known_state()


@pytest.mark.parametrize(
    ("row", "calls"),
    [
        (None, 2),
        (Put(FORMER, evidence_key(MADE.opening.network, SESSION), b""), 0),
        (Put(DELETIONS, (SESSION,), b""), 0),
    ],
    ids=["without anchors", "anchored before", "deleted"],
)
async def test_session_from_another_network_is_anchored_late_once(row: Put | None, calls: int) -> None:
    hall = Hall()
    for _ in ("moved", "restored"):
        run = await NodeRun(hall, DAY_MS, network=Network(b"\1" * 32)).store_records()
        await run.store.commit([row] if row else [])
        await run.anchoring._find_unfinished()
        await run.anchoring._anchor_late()
        await run.blocks()
        assert (run.sent, (run.anchoring.status(SESSION) or {}).get("state")) == (calls, "final" if calls else None)


async def test_earlier_account_gets_coins_for_its_late_anchor() -> None:
    run = NodeRun(Hall(), DAY_MS, network=Network(b"\1" * 32))
    earlier = Outbox(run.store, run.hall, b"\x55" * 32, SPEC.chain_id, EventLog(level="error"))
    run.anchoring.outboxes[earlier.address] = earlier
    session = session_id(earlier.address, MADE.opening.uuid, MADE.opening.ephemeral)
    opening = replace(MADE.opening, owner=earlier.address, session=session)
    run.ledger = StoreLedger(run.store, session)
    await run.store_records(seal(replace(_TERMS, opening=opening), {Stream.VIDEO: [b"a"]}))
    await run.anchoring._find_unfinished()
    for _ in range(4):
        await run.anchoring._anchor_late()
        await run.blocks()
        await earlier.settle()
    assert (run.anchoring.status(session)["state"], run.sent) == ("final", 2), "one transfer, and the nonce it skips"


async def test_close_call_of_a_different_manifest_is_not_adopted(lost: NodeRun) -> None:
    new = await NodeRun(lost.hall, DAY_MS).store_records(retold(MADE, complete=False, reason="its recorder died"))
    await new.blocks(TRIES + 1)
    status = new.anchoring.status(SESSION)
    assert (status["opened"]["state"], status["closed"]["state"]) == ("final", "failed")


async def test_calls_before_local_chain_start_are_found_once_their_blocks_arrive(lost, nursery, autojump_clock):
    await lost.blocks(2)
    whole = lost.hall.executor
    lost.hall.executor = node_from_checkpoint(lost.hall, lost.hall.final_number - 1).executor
    new = await NodeRun(lost.hall, DAY_MS).store_records()
    new.anchoring.old_blocks = SimpleNamespace(is_pending=lambda _since_s: lost.hall.executor is not whole)
    nursery.start_soon(new.anchoring.run)
    await trio.sleep(2 * SLOT_MS / 1000)
    assert new.anchoring.status(SESSION) is None
    lost.hall.executor = whole
    await trio.sleep(2 * SLOT_MS / 1000)
    assert (await new.known_state(), new.sent) == (await lost.known_state(), 6)


async def test_nothing_is_sent_for_session_closed_before_local_chain_start(lost: NodeRun) -> None:
    await lost.blocks(2)
    lost.hall.executor = node_from_checkpoint(lost.hall, lost.hall.final_number - 1).executor
    new = await NodeRun(lost.hall, DAY_MS).store_records()
    await new.blocks(2)
    assert new.sent == 6
