"""Annotations: stored edits converge, foreign entries are ignored, and a failed commit has no effect."""

from collections.abc import Sequence

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.ids import Millis, SessionId
from node.sessions.index.annotations import OWED, ROWS_MAX, TABLE, Annotations
from node.sessions.records import held_files, held_sessions
from node.store import Delete, Key, LegalHoldError, Put, Store
from node.store.index import KIND, Index
from node.testbed.doubles.memory_store import MemoryStore
from node.wallet.vault import Secrets
from pipeline.stores import NoSpaceError
from tests.examples import examples
from tests.node.sessions.stored_sessions import SECRETS, annotations_on, store_session
from tests.node.store.index_edits import EDITS, Edit
from tests.node.store.memory_chunks import MemoryChunks
from tests.pipeline.sessions import small

STRANGER = Secrets(b"i" * 32, b"a" * 32, (b"x" * 32,))
ONE, NOW = SessionId(b"1" * 32), Millis(1_700_000_000_000)


async def rows(store: Store, table: str = TABLE) -> list[tuple[Key, bytes]]:
    return [row async for row in store.scan(table)]


class FullStore(MemoryStore):
    """A store that can simulate a full disk."""

    full = False

    async def commit(self, ops: Sequence[Put | Delete]) -> int:
        if self.full:
            raise NoSpaceError("the disk is full")
        return await super().commit(ops)


@settings(max_examples=examples(50))
@given(st.lists(st.tuples(st.booleans(), EDITS), max_size=12), st.randoms())
def test_edits_on_two_stores_converge_and_survive_restart(edits: list[tuple[bool, Edit]], rng: object) -> None:
    """Edit two stores independently, then merge each one's pending entries into the other: shuffled, duplicated and
    mixed with garbage.
    """

    async def check() -> None:
        stores = MemoryStore(), MemoryStore()
        both = annotations_on(stores[0]), annotations_on(stores[1])
        for first, edit in edits:
            await both[first].edit(edit)  # type: ignore[arg-type]
        said = [[body for _, body in await rows(store, OWED)] for store in stores]
        for mine, theirs in ((0, 1), (1, 0)):
            heard = [*said[theirs], *said[theirs], KIND, b"", b"\x01other", *(body[:-1] for body in said[theirs])]
            rng.shuffle(heard)  # type: ignore[attr-defined]
            assert await both[mine].merge(heard) == len(said[theirs])
            assert await both[mine].merge(heard) == 0
        entries = await both[0].entries()
        assert entries == await both[1].entries()
        assert entries == await annotations_on(stores[0]).entries() == await annotations_on(stores[1]).entries()
        held = {session for session, entry in entries.items() if entry.legal_hold}
        assert await held_sessions(stores[0]) == await held_sessions(stores[1]) == held

    trio.run(check)


@given(st.binary(max_size=80), st.booleans())
def test_garbage_and_foreign_entries_change_no_row(junk: bytes, kind: bool) -> None:
    async def check() -> None:
        store = MemoryStore()
        annotations = annotations_on(store)
        await annotations.edit(lambda index: index.label(ONE, "mine"))
        before, known = await rows(store), await annotations.entries()
        theirs = Index(STRANGER.masters).hold(ONE, NOW, "theirs")
        assert theirs is not None
        (_, mine), *_ = before
        wrong = [KIND * kind + junk, theirs, mine[:9] + theirs[9:], mine[:-1], mine[:9] + junk]
        assert await annotations.merge(wrong) == 0
        assert (await rows(store), await annotations.entries()) == (before, known)
        assert await held_sessions(store) == set()

    trio.run(check)


async def test_edit_that_fails_to_commit_has_no_effect() -> None:
    store = FullStore()
    annotations = annotations_on(store)
    await annotations.edit(lambda index: index.label(ONE, "kept"))
    store.full = True
    with pytest.raises(NoSpaceError):
        await annotations.edit(lambda index: index.label(ONE, "lost"), lambda index: index.hold(ONE, NOW, ""))
    store.full = False
    with pytest.raises(ValueError, match="2000 characters"):
        await annotations.edit(lambda index: index.label(ONE, "lost"), lambda index: index.note(ONE, NOW, "x" * 2001))
    assert (await annotations.entries())[ONE].label == "kept"
    assert not (await annotations.entries())[ONE].legal_hold
    await annotations.edit(lambda index: index.note(ONE, NOW, "later"))
    assert await annotations_on(store).entries() == await annotations.entries(), "nothing waits for what was never said"


async def test_local_edits_stay_pending_until_logged() -> None:
    store, other = MemoryStore(), MemoryStore()
    annotations = annotations_on(store)
    stirred = annotations.stirred
    assert await annotations.edit(lambda index: index.label(ONE, "a"))
    assert stirred.is_set()
    assert not await annotations.edit(lambda index: index.label(ONE, "a"))
    (body,) = await annotations.pending_bodies()
    assert await annotations_on(store).pending_bodies() == [body], "after a restart as well"
    assert await annotations_on(other).merge([body]) == 1
    assert await rows(other, OWED) == [], "what others said is theirs to send"
    await annotations.mark_logged(body)
    assert await annotations.pending_bodies() == []
    assert (await annotations_on(store).entries())[ONE].label == "a"


async def test_fold_merges_own_entries_and_keeps_unrelated_ones() -> None:
    annotations, other = annotations_on(MemoryStore()), annotations_on(MemoryStore())
    for number in range(20):
        await annotations.edit(lambda index, text=str(number): index.label(ONE, text))  # type: ignore[misc]
    bodies: list[bytes] = [b"\x01pointer", *await annotations.pending_bodies(), KIND + b"of a key that is not ours"]
    folded = annotations.fold(bodies)
    assert [*folded[:2]] == [bodies[0], bodies[-1]]
    assert len(folded) == 3
    assert await other.merge(folded) == 1
    assert await other.entries() == await annotations.entries()
    assert annotations_on(MemoryStore()).fold(bodies) == bodies, "who has merged nothing drops nothing"


async def test_fold_keeps_updates_until_the_one_that_they_follow_has_arrived() -> None:
    desk, laptop, restored = (annotations_on(MemoryStore()) for _ in range(3))
    await desk.edit(lambda index: index.hold(ONE, NOW, "old"))
    await laptop.merge(await desk.pending_bodies())
    await laptop.edit(lambda index: index.label(ONE, "a"), lambda index: index.note(ONE, NOW, "b"))
    bodies = await laptop.pending_bodies()
    await restored.merge(bodies)
    assert restored.fold(bodies) == bodies
    await restored.merge(await desk.pending_bodies())
    assert len(restored.fold(bodies)) == 1


async def test_many_entries_are_compacted_into_one_row() -> None:
    store = MemoryStore()
    writer = annotations_on(store)
    for number in range(ROWS_MAX + 1):
        await writer.edit(lambda index, text=str(number): index.note(ONE, NOW, text))  # type: ignore[misc]
    bodies = [body for _, body in await rows(store)]
    again = annotations_on(store)
    assert await again.entries() == await writer.entries()
    assert len(await rows(store)) == 1
    assert await again.merge(bodies) == 0, "they are known still"
    assert await again.edit(lambda index: index.hold(ONE, NOW, ""))
    assert (await annotations_on(store).entries())[ONE].legal_hold


async def test_legal_hold_survives_keys_that_cannot_read_it() -> None:
    store = MemoryStore()
    await annotations_on(store).edit(lambda index: index.hold(ONE, NOW, ""))
    await annotations_on(store, STRANGER).edit(lambda index: index.label(ONE, "x"), lambda index: index.release(ONE))
    assert await held_sessions(store) == {ONE}


async def test_legal_hold_protects_existing_and_later_chunks() -> None:
    store, chunks, made = MemoryStore(), MemoryChunks(), small()
    for chunk in made.chunks:
        chunks.put(chunk.file, memoryview(made.files[chunk.file]))
    annotations = Annotations(store, chunks, SECRETS)
    await annotations.edit(lambda index: index.hold(made.opening.session, NOW, "case 7"))
    assert await held_files(store) == set()
    await store_session(store, made)
    await annotations.hold()
    for chunk in made.chunks:
        with pytest.raises(LegalHoldError):
            chunks.delete(chunk.file)
    await annotations.edit(lambda index: index.release(made.opening.session))
    for chunk in made.chunks:
        chunks.delete(chunk.file)


async def test_other_tasks_run_while_a_whole_index_is_merged(monkeypatch: pytest.MonkeyPatch) -> None:
    other = Index(SECRETS.masters)
    for number in range(1_000):
        other.start(SessionId(number.to_bytes(32, "big")), NOW)
    entry, read_per_turn = Index.entry, [0]

    def counted(index: Index, session: SessionId) -> object:
        read_per_turn[-1] += 1
        return entry(index, session)

    async def take_turns() -> None:
        while True:
            read_per_turn.append(0)
            await trio.lowlevel.checkpoint()

    monkeypatch.setattr(Index, "entry", counted)
    annotations = annotations_on(MemoryStore())
    async with trio.open_nursery() as nursery:
        nursery.start_soon(take_turns)
        assert await annotations.merge([other.whole()]) == 1
        nursery.cancel_scope.cancel()
    assert sum(read_per_turn) == len(await annotations.entries()) == 1_000
    assert max(read_per_turn) < 600  # trio may run one task twice before another
