"""On-chain record of session storage: which nodes count as holders, and in which slot a session is paid."""

from dataclasses import replace
from typing import Final

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.blocks.block import BlockBody
from consensus.blocks.payload import payout_of
from consensus.blocks.state import State, at_slot, pending_state_value
from consensus.encoding import decode, encode
from consensus.ids import Address, NodeId, SessionId
from consensus.members.registry import Member, Registry, registry_of
from consensus.members.tally import Credit, EpochCredits, Tally
from consensus.replicas.deposits import REPLICA_BYTES_MAX
from consensus.replicas.placement import REVEALED, is_selected, order, placement_key
from consensus.replicas.placement import Registrant as Offering
from consensus.replicas.session_events import (
    ChunkNamed,
    ChunksNamed,
    ReplicasHeld,
    ReplicaShown,
    SessionEnded,
    SessionEvent,
    encode_payload,
)
from consensus.replicas.storage import (
    CHUNKS_MAX,
    FOLLOWED_EPOCHS,
    NOTHING,
    OWNED_MAX,
    PAID_RANKS,
    Storage,
    apply_events,
    apply_seed,
    payable_sessions,
    read_storage,
    settle_sessions,
    storage_value,
)
from consensus.rewards.reward import OWNER_EPOCHS, PAID_SLOTS_MIN, ChainReceipt, ClosedSession, paid_slots
from tests.consensus.worlds import NETWORK, ChainBuilder, named

EPOCH_SLOTS: Final = 4
SIZE: Final = 8_000_000
OWNER: Final = 0


def account(number: int) -> Address:
    return Address(number.to_bytes(20, "big"))


def node(number: int) -> NodeId:
    return NodeId(named(1_000 + number))


def member(number: int, *, entity: bytes | None = None, capacity: int = SIZE, address: int | None = None) -> Member:
    where = account(100 + (number if address is None else address))
    return Member(node(number), entity or node(number), b"", b"", where, capacity, 0)


def registry(*members: Member) -> Registry:
    return registry_of(1, members or [member(number) for number in range(6)], {})


SESSION: Final = SessionId(named(7))
SEED: Final = named(8)
ENDED: Final = SessionEnded(SESSION, account(100 + OWNER))
CHUNKS: Final = (ChunkNamed(named(21), SIZE, named(31)), ChunkNamed(named(22), 5, named(32)))
NAMED: Final = ChunksNamed(SESSION, account(100 + OWNER), 0, CHUNKS)


def held(holder: int, bits: int = 0b11, first: int = 0, replica: int = 0) -> ReplicasHeld:
    return ReplicasHeld(SESSION, account(100 + holder), replica, first, bits)


def challenged(holder: int, prober: int, number: int = 0) -> ReplicaShown:
    return ReplicaShown(SESSION, number, 0, account(100 + holder), account(100 + prober))


def with_events(storage: Storage, slot: int, *events: SessionEvent, among: Registry | None = None) -> Storage:
    return apply_events(storage, events, slot, among or registry(), NETWORK)


def committed(slot: int = 10, among: Registry | None = None) -> Storage:
    """Return the storage state of a session closed and committed in `slot`, after its seed is revealed."""
    return apply_seed(with_events(NOTHING, slot, ENDED, NAMED, among=among), slot + REVEALED, SEED)


def holders(storage: Storage, number: int = 0) -> set[NodeId]:
    return {one for one, _ in storage.sessions[SESSION].chunks[number].holders}


def test_session_with_three_holders_and_passed_challenge_is_paid_once() -> None:
    storage = committed(10)
    pays = 10 + PAID_SLOTS_MIN
    storage = with_events(storage, 13, held(1), held(2, replica=1), held(3, replica=2), challenged(1, 2))
    assert holders(storage) == {node(1), node(2), node(3)}
    (paid,) = payable_sessions(storage, pays, EPOCH_SLOTS)
    receipts = tuple(
        ChainReceipt(chunk.chunk, chunk.size, node(number), placed=True) for chunk in CHUNKS for number in (1, 2, 3)
    )
    assert paid == ClosedSession(SESSION, node(OWNER), receipts, 1)
    assert payable_sessions(storage, pays - 1, EPOCH_SLOTS) == payable_sessions(storage, pays + 1, EPOCH_SLOTS) == ()
    after = settle_sessions(storage, pays, EPOCH_SLOTS, [paid])
    assert after == Storage({}, ((10, node(OWNER)),))
    assert settle_sessions(storage, pays - 1, EPOCH_SLOTS, []).sessions == storage.sessions


@pytest.mark.parametrize(
    "events",
    [
        [held(1), held(2), held(3)],  # no challenge
        [held(1), held(2), challenged(1, 2)],  # only two holders
        [held(1), held(2), held(OWNER), challenged(1, 2)],  # one holder is the owner
        [held(1), held(2), held(3), challenged(1, 1)],  # a holder challenged itself
        [held(1), held(2), held(3), challenged(1, 4)],  # the challenger holds nothing
        [held(1), held(2), held(3), challenged(4, 1)],  # the challenged node holds nothing
        [held(1), held(2), held(3), challenged(1, 2, 2)],  # the challenged chunk does not exist
        [held(1, 0b10), held(2, 0b01), held(3), challenged(3, 1, 1)],  # no chunk has three holders
        [held(1), held(2), held(9), challenged(1, 2)],  # one holder is not registered
        [held(1), held(2), held(3, replica=3), challenged(1, 2)],  # the replica does not exist
        [held(1), held(2), held(3, first=2), challenged(1, 2)],  # the chunks do not exist
    ],
)
def test_session_without_three_holders_and_challenge_is_not_paid(events: list[SessionEvent]) -> None:
    assert payable_sessions(with_events(committed(10), 13, *events), 10 + PAID_SLOTS_MIN, EPOCH_SLOTS) == ()


def test_chunk_can_be_committed_before_or_after_session_closes() -> None:
    more = NAMED._replace(first=2, chunks=(ChunkNamed(named(23), SIZE, named(33)),))
    storage = with_events(NOTHING, 5, NAMED)
    assert storage.sessions[SESSION].closed == 0
    storage = with_events(apply_seed(storage, 7, SEED), 8, held(1), held(2), ENDED, held(3), challenged(2, 3), more)
    assert [one.slot for one in storage.sessions[SESSION].chunks] == [5, 5, 8]
    assert [bool(one.seed) for one in storage.sessions[SESSION].chunks] == [True, True, False]
    storage = apply_seed(apply_seed(storage, 9, named(50)), 10, named(51))
    assert [one.seed for one in storage.sessions[SESSION].chunks] == [SEED, SEED, named(51)]
    assert len(payable_sessions(storage, 8 + PAID_SLOTS_MIN, EPOCH_SLOTS)) == 1


def test_holder_needs_revealed_seed_and_enough_capacity() -> None:
    early = with_events(NOTHING, 10, ENDED, NAMED, held(1))
    assert holders(early) == holders(with_events(early, 11, held(2))) == set()
    among = registry(*[member(number, capacity=SIZE - (number == 1)) for number in range(6)])
    storage = with_events(committed(10, among), 13, held(1), held(2), among=among)
    assert (holders(storage, 0), holders(storage, 1)) == ({node(2)}, {node(1), node(2)})


def test_holder_counts_once_and_account_covers_all_its_nodes() -> None:
    pool = bytes(32)
    two = registry(
        member(OWNER), member(1), member(2, address=1), member(3, entity=pool), member(4, entity=pool), member(5)
    )
    storage = with_events(committed(10, two), 13, held(1), held(1), held(3), held(4), challenged(3, 4), among=two)
    assert dict(storage.sessions[SESSION].chunks[0].holders) == {
        node(1): node(1),
        node(2): node(2),
        node(3): pool,
        node(4): pool,
    }
    assert storage.sessions[SESSION].passed == 0  # both belong to the same pool
    assert with_events(storage, 14, challenged(3, 1), among=two).sessions[SESSION].passed == 1
    of_owner = registry(*[member(number, entity=node(OWNER) if number == 1 else None) for number in range(6)])
    assert holders(with_events(committed(10, of_owner), 13, held(1), among=of_owner)) == set()


def test_chunks_are_committed_in_order_and_count_for_one_session() -> None:
    storage = committed(10)
    assert with_events(storage, 11, NAMED).sessions[SESSION].chunks == storage.sessions[SESSION].chunks
    other = SessionId(named(9))
    again = NAMED._replace(session=other, chunks=(*CHUNKS, ChunkNamed(named(40), REPLICA_BYTES_MAX + 1, named(0))))
    storage = with_events(storage, 12, again)
    assert [one.size for one in storage.sessions[other].chunks] == [0, 0, 0]
    storage = with_events(apply_seed(storage, 14, SEED), 15, held(1)._replace(session=other))
    assert not any(one.holders for one in storage.sessions[other].chunks)
    many = tuple(ChunkNamed(named(1_000 + number), 1, named(0)) for number in range(CHUNKS_MAX))
    storage = with_events(storage, 16, NAMED._replace(first=2, chunks=many))
    assert len(storage.sessions[SESSION].chunks) == CHUNKS_MAX
    assert storage.sessions[SESSION].heard == 16


def test_only_registered_owners_are_tracked_with_up_to_eight_sessions() -> None:
    ends = [SessionEnded(SessionId(named(number)), account(100)) for number in range(OWNED_MAX + 1)]
    storage = with_events(NOTHING, 10, *ends)
    assert [*storage.sessions] == [one.session for one in ends[:-1]]
    assert with_events(NOTHING, 10, SessionEnded(SESSION, account(99)), held(1), challenged(1, 2)) is NOTHING
    other = SessionId(named(99))
    assert with_events(storage, 11, SessionEnded(other, account(101))).sessions[other].owner == node(1)


def test_owner_is_paid_for_two_sessions_per_day() -> None:
    pays, storage = 10 + PAID_SLOTS_MIN, committed(10)
    storage = with_events(storage, 13, held(1), held(2), held(3), challenged(1, 2))
    day = OWNER_EPOCHS * EPOCH_SLOTS
    for history, count in (
        (((9, node(OWNER)), (10 - day + 1, node(OWNER))), 0),
        (((9, node(OWNER)), (10 - day, node(OWNER))), 1),
        (((9, node(OWNER)), (9, node(1))), 1),
    ):
        known = Storage(storage.sessions, history)
        assert len(payable_sessions(known, pays, EPOCH_SLOTS)) == count
    assert settle_sessions(
        Storage(storage.sessions, ((10 - day, node(1)), (10 - day + 1, node(2)))), pays, EPOCH_SLOTS, []
    ) == (Storage({}, ((10 - day + 1, node(2)),)))


def test_open_session_is_tracked_for_a_day_after_last_event() -> None:
    storage = with_events(NOTHING, 10, NAMED)
    last = 10 + FOLLOWED_EPOCHS * EPOCH_SLOTS - 1
    assert settle_sessions(storage, last, EPOCH_SLOTS, []).sessions == storage.sessions
    assert settle_sessions(storage, last + 1, EPOCH_SLOTS, []) is NOTHING
    assert settle_sessions(NOTHING, 5, EPOCH_SLOTS, []) is NOTHING
    # pays for slot 0, which also marks an open session
    assert payable_sessions(storage, PAID_SLOTS_MIN, EPOCH_SLOTS) == ()
    assert payable_sessions(storage, 3, EPOCH_SLOTS) == ()


@given(st.integers(0, 2**31), st.integers(1, 60))
def test_selection_is_prefix_of_order_and_includes_all_of_few_nodes(start: int, count: int) -> None:
    key = placement_key(NETWORK, named(start), named(1), 0)
    nodes = [node(start + number) for number in range(count)]
    chosen = {one for one in nodes if is_selected(key, one, count, PAID_RANKS)}
    ranked = order(key, [Offering(one, one, SIZE) for one in nodes], SIZE, count)
    assert chosen == {*ranked[: len(chosen)]}
    assert count > PAID_RANKS or chosen == {*nodes}


def test_selection_has_expected_size_and_nearly_always_first_eight() -> None:
    nodes, chosen, first = [node(number) for number in range(1_000)], 0, 0
    for round_ in range(50):
        key = placement_key(NETWORK, named(round_), named(1), 0)
        chosen += sum(is_selected(key, one, len(nodes), PAID_RANKS) for one in nodes)
        ranked = order(key, [Offering(one, one, SIZE) for one in nodes], SIZE, 8)
        first += is_selected(key, ranked[-1], len(nodes), PAID_RANKS)
    assert 13 * 50 < chosen < 19 * 50
    assert first >= 48


def test_storage_round_trips_as_part_of_pending_state() -> None:
    storage = with_events(committed(10), 13, held(1), challenged(1, 2))
    storage = Storage(storage.sessions, ((9, node(1)),))
    assert read_storage(decode(encode(storage_value(storage)))) == storage
    assert read_storage(decode(encode(storage_value(NOTHING)))) == NOTHING
    state = ChainBuilder(2).genesis
    before, after = pending_state_value(state), pending_state_value(replace(state, storage=storage))
    assert isinstance(before, list)
    assert isinstance(after, list)
    assert after == [*before[:-1], storage_value(storage)]


# ---------------------------------------------------------------------- in blocks


def registered_founders() -> tuple[ChainBuilder, State]:
    """Return founders that are all registered with capacity, and the state after the first block."""
    builder = ChainBuilder(6)
    members = [Member(one, one, one, one, account(100 + number), SIZE, 0) for number, one in enumerate(builder.nodes)]
    first = builder.after(builder.genesis, 1)
    checkpoint = replace(first.checkpoint, registry=registry_of(1, members, {}))
    return builder, replace(first, recent=(checkpoint,))


def test_session_events_in_blocks_determine_reward_of_paying_slot() -> None:
    builder, first = registered_founders()
    spec, others = builder.spec, [SessionId(named(number)) for number in (60, 61)]

    def events(kind: int) -> list[SessionEvent]:
        made: list[SessionEvent] = []
        for number, one in enumerate(others):
            chunks = (ChunkNamed(named(70 + number), SIZE, named(0)),)
            if kind == 0:
                made += [SessionEnded(one, account(100 + number))]
                made += [ChunksNamed(one, account(100 + number), 0, chunks)]
            else:
                made += [ReplicasHeld(one, account(100 + holder), 0, 0, 1) for holder in (2, 3, 4)]
                made += [ReplicaShown(one, 0, 0, account(102), account(103))]
        return made

    def after(state: State, slot: int, *said: SessionEvent) -> State:
        return builder.after(state, slot, BlockBody(payload=encode_payload(said, b"block")))

    state = after(first, 2, *events(0))
    assert {one.closed for one in state.storage.sessions.values()} == {2}
    skipped = at_slot(spec, state, 6)
    seed = at_slot(spec, state, 5).seed  # the seed of slot 4, which is empty
    assert {chunk.seed for one in skipped.storage.sessions.values() for chunk in one.chunks} == {seed}
    state = after(state, 6, *events(1))
    assert {one.passed for one in state.storage.sessions.values()} == {1}
    pays = 2 + paid_slots(spec.params.hour_slots)
    at = at_slot(spec, state, pays)
    sessions = payable_sessions(at.storage, pays, spec.params.hour_slots)
    assert [one.session for one in sessions] == others
    credited = EpochCredits.of(11, sorted((one, Credit(9 * (one != builder.nodes[5]), 0)) for one in builder.nodes))
    at = replace(at, recent=(replace(at.checkpoint, tally=Tally((credited,), {})),))
    payout = payout_of(at, pays, builder.nodes[1], spec.server, sessions)
    assert payout is not None
    # S = 2, B = 16 MB, so W = 4; N = 5 (the sixth had no credit): 1 + 49 · 1 · min(20 − 5, 20) ÷ (36 · 5)
    assert payout.amount == 1 + 49 * 15 // 180 == 5
    empty = payout_of(at, pays, builder.nodes[1], spec.server, ())
    assert empty is not None
    assert empty.amount == 1


def test_block_seed_selects_holders_for_commitments_two_slots_earlier() -> None:
    builder, first = registered_founders()
    state = builder.after(first, 2, BlockBody(payload=encode_payload([ENDED, NAMED], b"")))
    state = builder.after(state, 4)
    assert state.storage.sessions[SESSION].chunks[0].seed == state.seed
    assert builder.after(state, 5).storage.sessions[SESSION].chunks[0].seed == state.seed
