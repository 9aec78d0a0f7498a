"""The calls that anchor a session, and their timing: open at once, a head every five slots, close and commit."""

from collections.abc import Sequence
from typing import Any

import trio

from consensus.calendar import Timeline
from consensus.ids import Address, Millis, SessionId
from consensus.records import unpack
from node.chain.contract_calls import Commitment, Order, anchor_head, close_session, commit_chunks, open_session
from node.chain.executor import AnchoredSession, PayloadAt
from node.chain.outbox import CallState, CallStatus
from node.sessions.onchain.anchoring import HEAD_SLOTS, SessionAnchorer, anchored_session_json
from node.sessions.records import StoreLedger
from node.store import Delete, Key, Put
from node.testbed.doubles.memory_store import MemoryStore
from pipeline.proofs.manifest import Signed, identity
from tests.node.sessions.anchoring_doubles import (
    MADE,
    NETWORK,
    OWNER,
    ROOTS,
    SLOT_MS,
    FakeReplication,
    ManualClock,
    signed_records,
)


class FakeOutbox:
    """A fake outbox that records the queued calls and holds their statuses."""

    def __init__(self, address: Address) -> None:
        self.address = address
        self.orders: dict[Key, Order] = {}
        self.at: dict[Key, CallStatus] = {}
        self.has_room = True
        self.interval: int | None = 0

    def has_room_for_claim(self) -> bool:
        return self.has_room

    def commitment_interval(self, _slot: int, _copies: int) -> int | None:
        return self.interval

    async def want(self, key: Key, order: Order, now: Millis) -> None:
        del now
        self.orders.setdefault(key, order)

    def wants(self, key: Key) -> bool:
        return key in self.orders

    def status(self, key: Key) -> CallStatus | None:
        return self.at.get(key)

    def statuses_with_prefix(self, prefix: Key) -> list[CallStatus]:
        return [one for key, one in self.at.items() if key[: len(prefix)] == prefix]

    def all_subjects(self) -> tuple[object, ...]:
        return tuple(dict.fromkeys(key[0] for key in self.at))


class Scene:
    def __init__(self, address: Address = OWNER, network: Any = NETWORK) -> None:
        self.store, self.outbox, self.placed, self.clock = (
            MemoryStore(),
            FakeOutbox(address),
            FakeReplication(),
            ManualClock(),
        )
        self.network = network
        self.anchoring = self.new_anchorer()
        self.ledger = StoreLedger(self.store, MADE.opening.session)

    def new_anchorer(self) -> SessionAnchorer:
        calendar = Timeline(Millis(0), SLOT_MS, 4, 3)
        return SessionAnchorer(self.store, None, [self.outbox], self.placed, calendar, self.network, self.clock)  # type: ignore[arg-type]

    async def unfinished_after_restart(self) -> set[SessionId]:
        """Return the sessions that a restarted anchorer checks individually."""
        begun = self.new_anchorer()
        await begun._find_unfinished()
        return begun._new

    async def check(self, slots: int = 0) -> list[tuple[Any, ...]]:
        """Advance by `slots`, run a check, and return the keys of the queued calls without the session ID."""
        self.clock.ms += slots * SLOT_MS
        await self.anchoring._check(MADE.opening.session)
        return [key[1:] for key in self.outbox.orders]


def test_session_is_opened_at_once_anchored_every_five_slots_and_closed() -> None:
    async def main() -> None:
        scene, (opening, heads) = Scene(), signed_records()
        assert await scene.check() == []
        await scene.ledger.opened(opening)
        assert await scene.check() == [("open", 0)]
        session, says = MADE.opening.session, MADE.opening
        assert scene.outbox.orders[session, "open", 0] == open_session(says.uuid, says.ephemeral, says.policy)
        await scene.ledger.headed(heads[0])
        assert await scene.check(HEAD_SLOTS - 1) == [("open", 0)]
        await scene.ledger.headed(heads[1])
        assert await scene.check(1) == [("open", 0), ("head", 1)]  # the newest head covers the earlier one
        assert scene.outbox.orders[session, "head", 1] == anchor_head(session, 1, identity(MADE.heads[1], NETWORK))
        assert await scene.check(1) == [("open", 0), ("head", 1)]
        for chunk in MADE.chunks:
            await scene.ledger.sealed(chunk, [])
        manifest = unpack(Signed, MADE.signed_manifest())
        await scene.ledger.closed(manifest)
        assert await scene.check() == [("open", 0), ("head", 1), ("close", 0)]
        of = MADE.manifest
        assert scene.outbox.orders[session, "close", 0] == close_session(
            session, identity(of, NETWORK), of.root, of.chunk_count, of.heads
        )
        assert await scene.check(HEAD_SLOTS) == [("open", 0), ("head", 1), ("close", 0)]
        files = [chunk.file for chunk in MADE.chunks]
        scene.placed.files = {*files}
        assert await scene.unfinished_after_restart() == {session}
        assert (await scene.check())[3:] == [("commit", 0)]
        chunks = [Commitment(file, 100, (ROOTS[0], ROOTS[1], ROOTS[2])) for file in files]
        assert scene.outbox.orders[session, "commit", 0] == commit_chunks(session, 0, chunks)
        assert await scene.unfinished_after_restart() == set()

    trio.run(main)


def test_chunks_of_open_session_are_committed_once_per_slot_in_order() -> None:
    async def main() -> None:
        scene, (opening, _) = Scene(), signed_records()
        session, files = MADE.opening.session, [chunk.file for chunk in MADE.chunks]
        await scene.ledger.opened(opening)
        await scene.ledger.sealed(MADE.chunks[-1], [])  # last stream: later chunks sort before it in the records
        assert await scene.check() == [("open", 0)]  # its replica roots are not known yet
        scene.placed.files = {*files}
        assert (await scene.check())[1:] == [("commit", 0)]
        await scene.ledger.sealed(MADE.chunks[0], [])
        assert (await scene.check())[1:] == [("commit", 0)]  # only one commit call per slot
        assert (await scene.check(1))[1:] == [("commit", 0), ("commit", 1)]
        scene.anchoring = scene.new_anchorer()  # restart
        for chunk in MADE.chunks[1:-1]:
            await scene.ledger.sealed(chunk, [])
        await scene.ledger.closed(unpack(Signed, MADE.signed_manifest()))
        assert (await scene.check())[3:] == [("commit", 2), ("close", 0)]
        order = [files[-1], *files[:-1]]
        for first, last in ((0, 1), (1, 2), (2, len(files))):
            chunks = [Commitment(file, 100, (ROOTS[0], ROOTS[1], ROOTS[2])) for file in order[first:last]]
            assert scene.outbox.orders[session, "commit", first] == commit_chunks(session, first, chunks)
        assert await scene.unfinished_after_restart() == set()

    trio.run(main)


def test_numbered_but_unqueued_call_is_queued_after_restart() -> None:
    async def main() -> None:
        scene, (opening, _) = Scene(), signed_records()
        await scene.ledger.opened(opening)
        await scene.ledger.sealed(MADE.chunks[0], [])
        scene.placed.files = {MADE.chunks[0].file}
        await scene.check()
        wanted = scene.outbox.orders.pop((MADE.opening.session, "commit", 0))
        scene.anchoring = scene.new_anchorer()
        await scene.check()
        assert scene.outbox.orders[MADE.opening.session, "commit", 0] == wanted

    trio.run(main)


def test_open_sessions_of_other_accounts_or_networks_are_ignored() -> None:
    async def main() -> None:
        for scene in (Scene(address=Address(bytes(20))), Scene(network=b"\1" * 32)):
            await scene.ledger.opened(signed_records()[0])
            assert await scene.check() == []
            assert scene.anchoring.statuses() == {}

    trio.run(main)


def test_on_chain_state_is_derived_from_call_statuses() -> None:
    scene, session = Scene(), MADE.opening.session

    def state(**calls: CallStatus) -> Any:
        scene.outbox.at = {(session, what, 0): one for what, one in calls.items()}
        status = scene.anchoring.status(session)
        return None if status is None else status["state"]

    waiting, sent = CallStatus(CallState.WAITING), CallStatus(CallState.SENT)
    included, final = CallStatus(CallState.INCLUDED, 5), CallStatus(CallState.FINAL, 5)
    failed = CallStatus(CallState.FAILED, 5)
    assert state() is None
    assert [state(open=one) for one in (waiting, sent, included, final)] == ["opening", "opening", "opened", "opened"]
    assert [state(open=final, close=one) for one in (sent, included, final)] == ["closing", "anchored", "final"]
    assert state(open=included, close=included) == "anchored"
    assert [state(open=failed), state(open=final, close=failed)] == ["failed", "failed"]
    state(open=final, head=CallStatus(CallState.INCLUDED, 9))
    scene.outbox.at[b"of somebody else's", "hold", 0] = final
    assert scene.anchoring.statuses() == {session.hex(): scene.anchoring.status(session)}
    assert scene.anchoring.statuses()[session.hex()] == {
        "state": "opened",
        "opened": {"state": "final", "block": 5, "time": None},
        "heads": 1,
        "last_head_block": 9,
        "closed": None,
    }


def test_open_session_without_activity_for_a_day_is_abandoned() -> None:
    session, owner = SessionId(bytes(32)), Address(bytes(20))
    running = AnchoredSession(session, owner, PayloadAt(3, 1_000), PayloadAt(9, 1_060), None)
    assert anchored_session_json(running, 1_160, 100)["state"] == "open"
    gone = anchored_session_json(running, 1_161, 100)
    assert (gone["state"], gone["opened_block"], gone["seen"], gone["closed"]) == ("abandoned", 3, 1_060_000, None)
    closed = anchored_session_json(running._replace(closed=PayloadAt(12, 1_070)), 9_999, 100)
    assert (closed["state"], closed["closed_block"], closed["closed"]) == ("closed", 12, 1_070_000)


def test_former_account_closes_the_sessions_it_opened() -> None:
    async def main() -> None:
        scene, (opening, _) = Scene(address=Address(b"\7" * 20)), signed_records()
        former = FakeOutbox(OWNER)
        scene.anchoring.outboxes[OWNER] = former  # type: ignore[assignment]
        await scene.ledger.opened(opening)
        for chunk in MADE.chunks:
            await scene.ledger.sealed(chunk, [])
        await scene.ledger.closed(unpack(Signed, MADE.signed_manifest()))
        assert await scene.check() == []
        assert [key[1] for key in former.orders] == ["open", "close"]
        session = MADE.opening.session
        former.at = {(session, "open", 0): CallStatus(CallState.FINAL, 5)}
        assert scene.anchoring.statuses()[session.hex()]["state"] == "opened"

    trio.run(main)


async def test_end_of_slot_does_not_cancel_a_running_check(autojump_clock: trio.testing.MockClock) -> None:
    scene, (opening, _) = Scene(), signed_records()
    await scene.ledger.opened(opening)
    for chunk in MADE.chunks:
        await scene.ledger.sealed(chunk, [])
    scene.placed.files = {chunk.file for chunk in MADE.chunks}
    commit = scene.store.commit

    async def slow(ops: Sequence[Put | Delete]) -> int:
        done = await commit(ops)
        await trio.sleep(3 * SLOT_MS / 1000)
        return done

    scene.store.commit = slow  # type: ignore[method-assign]
    with trio.move_on_after(20 * SLOT_MS / 1000):
        await scene.anchoring.run()
    assert (MADE.opening.session, "commit", 0) in scene.outbox.orders


async def closed_session() -> Scene:
    scene = Scene()
    await scene.ledger.opened(signed_records()[0])
    for chunk in MADE.chunks:
        await scene.ledger.sealed(chunk, [])
    await scene.ledger.closed(unpack(Signed, MADE.signed_manifest()))
    scene.placed.files = {chunk.file for chunk in MADE.chunks}
    return scene


async def test_commitments_without_room_follow_the_anchors() -> None:
    scene = await closed_session()
    scene.outbox.has_room = False
    assert await scene.check() == [("open", 0), ("close", 0)]
    assert await scene.unfinished_after_restart() == {MADE.opening.session}
    scene.outbox.has_room = True
    await scene.anchoring._check_held_back()
    assert await scene.unfinished_after_restart() == set()


async def test_chunks_left_out_on_a_busy_chain_are_placed_and_never_committed() -> None:
    scene = await closed_session()
    scene.outbox.interval = 1
    calls = await scene.check()
    assert len(scene.placed.uncommitted) == len(MADE.chunks) - 1
    scene.outbox.interval = 0
    assert await scene.unfinished_after_restart() == set()
    assert await scene.check(1) == calls == [("open", 0), ("commit", 0), ("close", 0)]
