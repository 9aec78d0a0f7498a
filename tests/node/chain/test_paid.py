"""From contract events to LUCID: stored and proven sessions are rewarded in their payout slot."""

from dataclasses import replace
from typing import Any

import pytest
from eth_abi.abi import decode

from consensus.blocks.block import Block, BlockBody, sign_header
from consensus.blocks.payload import PayloadAttributes, payload_attributes
from consensus.blocks.state import State
from consensus.blocks.transition import extend
from consensus.ids import Address, Digest, SessionId, session_id
from consensus.members.registry import Member, registry_of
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
    mint,
    open_session,
    show_replica,
)
from node.chain.engine import Engine
from node.chain.execution.evm import Evm, InvalidPayloadError
from node.chain.execution.genesis import ADDRESSES, ChainSpec
from node.chain.execution.rows import MemoryRows
from node.chain.execution.transactions import sign
from node.chain.execution.worker_protocol import encode_terms
from node.secp256k1 import address_of
from tests.consensus.worlds import NETWORK, ChainBuilder, named

pytestmark = pytest.mark.component

SECRETS = [bytes([number]) * 32 for number in range(1, 7)]
ACCOUNTS = [address_of(secret) for secret in SECRETS]
SPEC = ChainSpec(1_280, 1_800_000_000, ACCOUNTS, 5)
SIZE = 8_000_000
ROOTS = (named(81), named(82), named(83))
UUID, KEY = b"u" * 16, b"k" * 32
SESSIONS = [session_id(owner, UUID, KEY) for owner in ACCOUNTS[:2]]
CLOSED = 6


class RewardChain:
    """A chain with six founders registered with disk space and coins, using real execution and consensus state."""

    def __init__(self) -> None:
        self.builder = ChainBuilder(6)
        members = [
            Member(node, node, node, node, account, SIZE, 0)
            for node, account in zip(self.builder.nodes, ACCOUNTS, strict=True)
        ]
        first = self.builder.genesis
        self.state = replace(first, recent=(replace(first.checkpoint, registry=registry_of(0, members, {})),))
        self.engine = Engine(Evm(MemoryRows(), SPEC), SPEC)
        self.nonces = dict.fromkeys(ACCOUNTS, 0)
        self.slot = 0

    def signed(self, who: int, order: Order) -> bytes:
        nonce = self.nonces[ACCOUNTS[who]]
        self.nonces[ACCOUNTS[who]] += 1
        return sign(SECRETS[who], SPEC.chain_id, nonce, order.to, order.data, order.gas)

    def built(self, slot: int, *calls: tuple[int, Order]) -> tuple[PayloadAttributes, bytes, bytes, Block]:
        """Build a block for the slot: the previous block's mint call, then the given calls."""
        entity = self.builder.header(self.state, slot, BlockBody()).entity
        terms = payload_attributes(self.builder.at(self.state, slot), slot, entity)
        sent = []
        if terms.payout is not None:
            order = mint(terms.payout, SPEC.time_of(slot), terms.siblings)
            sent.append(self.signed(ACCOUNTS.index(terms.recipient), order))
        sent += [self.signed(*call) for call in calls]
        name, payload = self.engine.verbs["build"](encode_terms(terms), sent)
        body = BlockBody(payload=payload)
        header = replace(self.builder.header(self.state, slot, body), payload=Digest(name))
        return terms, name, payload, Block(sign_header(header, self.builder.keys[entity], NETWORK), body)

    def block(self, slot: int, *calls: tuple[int, Order]) -> State:
        """Build and validate such a block and return the new state."""
        return self.accept(*self.built(slot, *calls))

    def accept(self, terms: PayloadAttributes, name: bytes, payload: bytes, block: Block) -> State:
        """Validate a built block and return the new state."""
        self.engine.verbs["judge"](encode_terms(terms), name, payload)
        self.state = extend(self.builder.rules, self.state, block)
        return self.state

    def lucid(self, account: Address) -> int:
        asked = calldata("LucidToken", "balanceOf", account)
        ok, output, _ = self.engine.verbs["call"](self.state.payload, ACCOUNTS[0], ADDRESSES["LucidToken"], asked)
        assert ok
        amount: int = decode(["uint256"], output)[0]
        return amount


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
