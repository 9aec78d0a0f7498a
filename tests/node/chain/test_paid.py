"""From contract events to LUCID: stored and proven sessions are rewarded in their payout slot."""

from typing import Any

import pytest

from consensus.ids import Digest, SessionId, session_id
from consensus.replicas.session_events import (
    BUSY,
    IDLE,
    ChunkNamed,
    ChunksNamed,
    ReplicasHeld,
    ReplicaShown,
    SessionEnded,
    SessionEvent,
    encode_payload,
    roots_digest,
    split,
)
from consensus.rewards.facts import BlockReward
from consensus.rewards.reward import paid_slots
from node.chain.contract_calls import (
    Commitment,
    Order,
    calldata,
    close_session,
    commit_chunks,
    hold_chunks,
    open_session,
    show_replica,
)
from node.chain.execution.evm import InvalidPayloadError
from node.chain.execution.genesis import ADDRESSES
from node.chain.execution.worker_protocol import encode_terms
from tests.consensus.worlds import named
from tests.node.chain.reward_chain import ACCOUNTS, KEY, ROOTS, SIZE, UUID, RewardChain

pytestmark = pytest.mark.component

SESSIONS = [session_id(owner, UUID, KEY) for owner in ACCOUNTS[:2]]
CLOSED = 6


def opened(who: int) -> tuple[int, Order]:
    return who, open_session(UUID, KEY, bytes(32))


def committed(who: int, *names: Digest) -> tuple[int, Order]:
    return who, commit_chunks(SESSIONS[who], 0, [Commitment(name, SIZE, ROOTS) for name in names])


def closed(who: int) -> tuple[int, Order]:
    return who, close_session(SESSIONS[who], named(1), named(2), 1, 0)


def chain_with_closed_sessions() -> RewardChain:
    """Return a chain with two closed sessions, each stored by three other nodes and proven to one of them."""
    cluster = RewardChain()
    cluster.block(1, opened(0), opened(1))
    cluster.block(2, committed(0, named(70)), committed(1, named(71), named(72)))
    holding = [(who, hold_chunks(one, 0, 1, who - 2)) for one in SESSIONS for who in (2, 3, 4)]
    cluster.block(5, *holding)
    cluster.block(CLOSED, *[(2, show_replica(one, 0, 1, ACCOUNTS[3])) for one in SESSIONS], closed(0), closed(1))
    return cluster


def test_stored_and_proven_sessions_are_rewarded_in_payout_slot() -> None:
    cluster = chain_with_closed_sessions()
    assert {one.passed for one in cluster.state.storage.sessions.values()} == {1}
    pays = CLOSED + paid_slots(cluster.builder.spec.params.hour_slots)
    earlier = cluster.block(pays - 1).payout
    assert earlier is not None
    assert earlier.amount <= 2
    payout = cluster.block(pays).payout
    assert payout is not None
    # S = 2, W = ⌈16 MB ÷ 5 MB⌉ = 4; no node has credit yet, so N = 1 and the density is 1: 1 + 49 · 1 · 4 ÷ 36
    assert payout == BlockReward(pays, payout.payee, 1 + 49 * 4 // 36)
    had = cluster.lucid(payout.payee)
    assert cluster.block(pays + 1).storage.sessions == {}
    assert cluster.lucid(payout.payee) == had + payout.amount * 10**18


def test_payload_lists_contract_session_events_in_order() -> None:
    cluster = RewardChain()
    cluster.block(1, opened(0))
    calls = [
        committed(0, named(70), named(71)),
        (2, hold_chunks(SESSIONS[0], 0, 0b11, 1)),
        (3, hold_chunks(SESSIONS[0], 5, 1, 1)),  # reverts
        (4, show_replica(SESSIONS[0], 1, 1, ACCOUNTS[2])),
        (
            5,
            Order(
                ADDRESSES["LucidChunkStore"],
                calldata("LucidChunkStore", "probe", SESSIONS[0], 0, 0, bytes(20), False),
                45_000,
            ),
        ),
        closed(0),
    ]
    _, _, payload, _ = cluster.built(2, *calls)
    chunks = tuple(ChunkNamed(name, SIZE, roots_digest(ROOTS)) for name in (named(70), named(71)))
    assert split(payload)[0] == (
        ChunksNamed(SESSIONS[0], ACCOUNTS[0], 0, chunks),
        ReplicasHeld(SESSIONS[0], ACCOUNTS[2], 1, 0, 0b11),
        ReplicaShown(SESSIONS[0], 1, 1, ACCOUNTS[2], ACCOUNTS[4]),
        SessionEnded(SESSIONS[0], ACCOUNTS[0]),
    )


def test_payload_with_wrong_session_events_is_rejected() -> None:
    cluster = RewardChain()
    cluster.block(1, opened(0), opened(1))
    terms, name, payload, _ = cluster.built(2, committed(0, named(70)), closed(1))
    events, block = split(payload)
    lies: list[tuple[SessionEvent, ...]] = [
        events[:1],
        events[::-1],
        (*events, SessionEnded(SESSIONS[0], ACCOUNTS[0])),
        (events[0], SessionEnded(SESSIONS[1], ACCOUNTS[0])),
        (SessionEnded(SessionId(named(9)), ACCOUNTS[0]), events[1]),
    ]
    wrong: list[bytes] = [encode_payload(lie, block) for lie in lies]
    for data in wrong:
        with pytest.raises(InvalidPayloadError, match="session events differ"):
            cluster.engine.verbs["judge"](encode_terms(terms), name, data)
    for kind, reason in ((BUSY, "session events differ"), (IDLE, "idle or busy marker")):
        with pytest.raises(InvalidPayloadError, match=reason):
            cluster.engine.verbs["judge"](encode_terms(terms), name, kind + block)
    with pytest.raises(InvalidPayloadError, match="are truncated"):
        cluster.engine.verbs["judge"](encode_terms(terms), name, payload[:9])
    cluster.engine.verbs["judge"](encode_terms(terms), name, payload)


def test_oversized_payload_is_rebuilt_with_fewer_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = RewardChain()
    cluster.block(1, opened(0))
    calls: list[tuple[int, Order]] = [
        (0, commit_chunks(SESSIONS[0], at, [Commitment(named(at), 1, ROOTS)])) for at in range(8)
    ]
    monkeypatch.setattr("node.chain.engine.PAYLOAD_BYTES_MAX", 3_000)
    terms, name, payload, _ = cluster.built(2, *calls)
    assert 1_500 < len(payload) <= 3_000
    cluster.engine.verbs["judge"](encode_terms(terms), name, payload)
    told_chunks: Any = split(payload)[0]
    assert [one.first for one in told_chunks] == [0]
    assert 2 <= len(told_chunks[0].chunks) <= 4
