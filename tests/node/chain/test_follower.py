"""Requests from consensus: a lost parent payload is re-executed; without its block, the request stays unanswered."""

import json
from io import StringIO
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest
import trio

from consensus.blocks.actions import BuildPayload, ExecutePayload
from consensus.blocks.block import Block, BlockBody, block_id
from consensus.blocks.payload import PayloadAttributes
from consensus.ids import Digest
from consensus.params import DEVNET
from consensus.records import pack
from consensus.replicas.session_events import BUSY
from node.chain import oracle_updates
from node.chain.contract_calls import Order
from node.chain.execution.genesis import ChainSpec
from node.chain.execution.transactions import hash_of, read, sign
from node.chain.executor import ChainAccount, PayloadRefusedError, WorkerCrashedError
from node.chain.follower import TOPIC, Chain
from node.ethereum.secp256k1 import address_of
from node.files.failures import load_failures
from node.overlay.consensus.agreement import MempoolChanged, PayloadJudged
from node.overlay.pubsub.topics import Delivered, Publish
from node.runtime.log import EventLog
from tests.consensus.worlds import NETWORK, ChainBuilder, named

BUILDER = ChainBuilder(2)
SECRET = b"\1" * 32


class FollowerHarness:
    """Two blocks and a fake that acts as executor, host and consensus participant and records the calls it gets."""

    def __init__(self, root) -> None:
        self.root = root
        self.told: list[Any] = []
        self.known: set[bytes] = set()
        self.replayed: list[bytes] = []
        self.kept: dict[Digest, bytes] = {}
        self.spec = ChainSpec(1, 0, (), 5)
        self.params = DEVNET
        self.refuses = False
        first = BUILDER.genesis
        self.blocks: list[Block] = []
        for slot in (1, 2):
            body = BlockBody(payload=BUSY + bytes([slot]))
            block = BUILDER.block(first, slot, body)
            first = BUILDER.after(first, slot, body)
            self.blocks.append(block)
        self.finalised = SimpleNamespace(past=SimpleNamespace(genesis=BUILDER.genesis.id))
        self.out = StringIO()
        self.chain = Chain(self, self, self, SECRET, EventLog(out=self.out, as_json=True), root)  # type: ignore[arg-type]

    def on_fact(self, *_: object) -> None:
        pass

    def submit(self, order: object) -> None:
        self.told.append(order)

    def block(self, name: Digest) -> bytes | None:
        return self.kept.get(name)

    async def knows(self, name: Digest) -> bool:
        return name in self.known

    async def replay(self, payload: bytes) -> None:
        self.replayed.append(payload)
        self.known.add(b"parent")

    async def validate(self, terms: PayloadAttributes, name: Digest, payload: bytes) -> None:
        assert payload == self.blocks[1].body.payload
        if self.refuses:
            raise PayloadRefusedError("no")
        if b"parent" not in self.known:
            raise KeyError(terms.parent)

    async def account(self, _payload: Digest, _address: bytes) -> Any:
        return SimpleNamespace(nonce=0, wei=10**18)

    async def build(self, _terms: PayloadAttributes, transactions: list[bytes], *_optional) -> tuple[Digest, bytes]:
        self.built = transactions
        return named(9), b""

    async def asked(self) -> list[Any]:
        terms = PayloadAttributes(named(1), 2, named(2), BUILDER.genesis.payload, named(3), (), None, ())  # type: ignore[arg-type]
        await self.chain._validate_payload(ExecutePayload(7, self.blocks[1], terms))
        return self.told


def name_of(block: Block) -> Digest:
    return block_id(block.header, NETWORK)


@pytest.fixture
def harness(tmp_path) -> FollowerHarness:
    return FollowerHarness(tmp_path)


async def test_payload_with_known_parent_is_accepted_or_rejected_at_once(harness: FollowerHarness) -> None:
    harness.known = {b"parent"}
    assert await harness.asked() == [PayloadJudged(7, True)]
    harness.refuses = True
    assert (await harness.asked())[1:] == [PayloadJudged(7, False)]
    assert harness.replayed == []


async def test_crashing_worker_gives_no_verdict(harness):
    async def crash(*_):
        raise WorkerCrashedError("killed")

    harness.validate = crash
    assert await harness.asked() == [PayloadJudged(7, None)]


async def test_lasting_failures_of_the_executor_are_reported_and_invalid_blocks_are_not(harness, monkeypatch):
    terms = PayloadAttributes(named(1), 2, named(2), address_of(SECRET), named(3), (), None, ())
    monkeypatch.setattr(oracle_updates, "orders", AsyncMock(return_value=[]))

    async def reported_after(attempts):
        for _ in range(attempts):
            await harness.asked()
            await harness.chain._build(BuildPayload(7, terms, None))
        return set(load_failures(harness.root))

    harness.known, harness.refuses = {b"parent"}, True
    assert await reported_after(3) == set()
    harness.validate = harness.build = AsyncMock(side_effect=WorkerCrashedError("killed"))
    assert await reported_after(2) == set()
    assert await reported_after(1) == {"payloads.check", "payloads.build"}
    harness.validate = harness.build = AsyncMock(return_value=(named(9), b""))
    assert await reported_after(1) == set()


async def test_lost_parent_is_reexecuted_from_stored_blocks(harness: FollowerHarness) -> None:
    harness.kept = {name_of(harness.blocks[0]): pack(harness.blocks[0])}
    assert await harness.asked() == [PayloadJudged(7, True)]
    assert harness.replayed == [harness.blocks[0].body.payload]


async def test_unavailable_parent_leaves_request_open_without_crash(harness: FollowerHarness) -> None:
    assert await harness.asked() == []
    said = json.loads(harness.out.getvalue().splitlines()[-1])
    assert (said["event"], said["slot"]) == ("payload.parent_unknown", 2)
    assert "restart" in said["mend"]


def test_mempool_state_is_notified_only_on_change(harness: FollowerHarness) -> None:
    sent = [sign(SECRET, harness.spec.chain_id, nonce, address_of(SECRET), b"", 21_000) for nonce in (0, 1)]
    for data in (*sent, sent[0]):
        harness.chain._on_delivered(Delivered(TOPIC, BUILDER.nodes[0], b"", BUILDER.nodes[0], data))
    assert harness.told == [MempoolChanged(is_empty=False)]
    harness.chain.mempool.settle({address_of(SECRET): (2, 0)})
    for _ in range(2):
        harness.chain._notify_mempool_state()
    assert harness.told[1:] == [MempoolChanged(is_empty=True)]


async def test_minting_is_signed_by_registered_account(
    harness: FollowerHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def orders(*_: object) -> list[Order]:
        return [Order(address_of(SECRET), b"mint", 100_000)]

    monkeypatch.setattr(oracle_updates, "orders", orders)
    former = b"\2" * 32
    harness.chain = Chain(harness, harness, harness, SECRET, EventLog(out=harness.out), harness.root, [former])  # type: ignore[arg-type]
    for recipient, payer in ((former, former), (SECRET, SECRET), (b"\3" * 32, SECRET)):
        terms = PayloadAttributes(named(1), 2, named(2), address_of(recipient), named(3), (), None, ())  # type: ignore[arg-type]
        await harness.chain._build(BuildPayload(7, terms, None))  # type: ignore[arg-type]
        assert [read(one, harness.spec.chain_id).sender for one in harness.built] == [address_of(payer)]


async def test_local_transaction_is_rebroadcast_with_backoff_until_included(harness, autojump_clock, nursery):
    ours, theirs = (sign(SECRET, harness.spec.chain_id, nonce, address_of(SECRET), b"", 21_000) for nonce in (0, 1))
    harness.chain.mempool.learn(address_of(SECRET), 0, 10**18)
    harness.submit = lambda order: (
        isinstance(order, Publish) and harness.told.append((trio.current_time() / 5, order.data))
    )
    await harness.chain.submit(ours)
    harness.chain._on_delivered(Delivered(TOPIC, BUILDER.nodes[0], b"", BUILDER.nodes[0], theirs))
    nursery.start_soon(harness.chain._rebroadcast)
    await trio.sleep(500)
    harness.chain.mempool.settle({address_of(SECRET): (1, 10**18)})
    await trio.sleep(500)
    assert harness.told == [(slot, ours) for slot in (0, 2, 4, 8, 16, 32, 64, 96)]


async def test_transaction_is_pending_again_when_a_block_without_it_wins(harness, monkeypatch):
    sender, nonces = b"\2" * 32, {named(1): 1, named(2): 0}
    data = sign(sender, harness.spec.chain_id, 0, address_of(SECRET), b"", 21_000)
    harness.chain._on_delivered(Delivered(TOPIC, BUILDER.nodes[0], b"", BUILDER.nodes[0], data))
    harness.follow, harness.lucid = AsyncMock(), AsyncMock(return_value=0)
    harness.accounts = AsyncMock(side_effect=lambda name, whose: [ChainAccount(nonces[name], 10**18)] * len(whose))
    monkeypatch.setattr(harness.chain, "_last_final", lambda: (0, named(0)))
    for payload in nonces:
        harness.head = lambda payload=payload: SimpleNamespace(payload=payload, slot=3, height=3)
        await harness.chain._settle()
    assert harness.chain.mempool.best(7) == [data]
    assert harness.told == [MempoolChanged(is_empty=is_empty) for is_empty in (False, True, False)]
    # A peer of an earlier release has dropped it for good, so the outbox must be able to gossip it again.
    assert not harness.chain.waits(hash_of(data))
    await harness.chain.submit(data)
    assert harness.told[-1] == Publish(TOPIC, data)
    assert harness.chain.waits(hash_of(data))
