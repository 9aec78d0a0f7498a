"""Block rewards: a payload is valid only if it starts by minting its parent's reward, and each is minted once."""

from dataclasses import dataclass
from typing import Any

import pytest
from eth_abi.abi import decode

from consensus.blocks.block import GENESIS_PAYLOAD
from consensus.blocks.payload import EMPTY_LIST, PayloadAttributes
from consensus.ids import Address, Digest
from consensus.replicas.session_events import BUSY, IDLE
from consensus.rewards.facts import NOBODY, REWARD, BlockReward, Facts, facts_proof, facts_root
from node.chain.contract_calls import calldata, mint, open_session
from node.chain.engine import Engine
from node.chain.execution.evm import Evm, InvalidPayloadError
from node.chain.execution.genesis import ADDRESSES, ChainSpec
from node.chain.execution.index import read_receipts
from node.chain.execution.rows import MemoryRows
from node.chain.execution.transactions import sign
from node.chain.execution.worker_protocol import encode_terms
from node.ethereum.secp256k1 import address_of
from tests.consensus.worlds import named

pytestmark = pytest.mark.component

SPEC = ChainSpec(1_280, 1_800_000_000, (), 5)
SECRET = b"\1" * 32
ME = address_of(SECRET)
PAYEE = Address(b"\x44" * 20)
POOR = Address(b"\x45" * 20)


def facts_with_reward(block: Digest, payout: BlockReward | None) -> Facts:
    return Facts(block, payout or BlockReward(0, NOBODY, 0), EMPTY_LIST, EMPTY_LIST)


def terms(
    parent: Digest, slot: int, payout: BlockReward | None = None, *grants: Address, recipient: Address = ME
) -> PayloadAttributes:
    told = facts_with_reward(named(100 + slot), payout)
    siblings = () if payout is None else facts_proof(told, REWARD)
    return PayloadAttributes(parent, slot, named(slot), recipient, facts_root(told), grants, payout, siblings)


def minting(of: PayloadAttributes, nonce: int, **changes: Any) -> bytes:
    assert of.payout is not None
    payout = changes.get("payout", of.payout)
    call = mint(payout, SPEC.began_s + of.slot * SPEC.slot_s, changes.get("siblings", of.siblings))
    return sign(SECRET, SPEC.chain_id, nonce, call.to, call.data, changes.get("gas", call.gas))


@dataclass
class FundedChain:
    """A chain on which the test account has coins."""

    engine: Engine
    head: Digest

    def judge(self, of: PayloadAttributes, *transactions: bytes) -> Digest:
        """Build and validate a payload with exactly these transactions."""
        name, payload = self.engine.verbs["build"](encode_terms(of), list(transactions))
        assert payload[:1] in (IDLE, BUSY)
        self.engine.verbs["judge"](encode_terms(of), name, payload)
        self.head = name
        return Digest(name)

    def asked(self, contract: str, function: str, *arguments: Any, kind: str = "uint256") -> Any:
        ok, output, _ = self.engine.verbs["call"](
            self.head, ME, ADDRESSES[contract], calldata(contract, function, *arguments)
        )
        assert ok
        return decode([kind], output)[0]


@pytest.fixture
def chain() -> FundedChain:
    made = FundedChain(Engine(Evm(MemoryRows(), SPEC), SPEC), GENESIS_PAYLOAD)
    made.judge(terms(GENESIS_PAYLOAD, 1, None, ME))
    return made


def test_block_reward_is_minted_by_next_block(chain: FundedChain) -> None:
    of = terms(chain.head, 2, BlockReward(1, PAYEE, 2))
    name, payload = chain.engine.verbs["build"](encode_terms(of), [minting(of, 0)])
    assert payload[:1] == IDLE  # minting alone does not make a payload busy
    chain.engine.verbs["judge"](encode_terms(of), name, payload)
    chain.head = Digest(name)
    assert chain.asked("LucidToken", "balanceOf", PAYEE) == 2 * 10**18
    assert chain.asked("LucidToken", "totalSupply") == 2 * 10**18
    assert chain.asked("RewardMinter", "minted", 1, kind="bool") is True
    of = terms(chain.head, 3, BlockReward(2, PAYEE, 1))
    call = open_session(b"u" * 16, bytes(32), bytes(32))
    other = sign(SECRET, SPEC.chain_id, 2, call.to, call.data, call.gas)
    name, payload = chain.engine.verbs["build"](encode_terms(of), [minting(of, 1), other])
    assert payload[:1] == BUSY
    chain.engine.verbs["judge"](encode_terms(of), name, payload)
    chain.head = Digest(name)
    assert chain.asked("LucidToken", "balanceOf", PAYEE) == 3 * 10**18


def test_payload_not_starting_with_mint_is_rejected(chain: FundedChain) -> None:
    before, of = chain.head, terms(chain.head, 2, BlockReward(1, PAYEE, 2))
    call = open_session(b"u" * 16, bytes(32), bytes(32))
    first, later = (sign(SECRET, SPEC.chain_id, nonce, call.to, call.data, call.gas) for nonce in (0, 1))
    for transactions in ((), (first,), (first, minting(of, 1)), (minting(of, 0, payout=BlockReward(1, PAYEE, 3)),)):
        with pytest.raises(InvalidPayloadError, match="does not begin with minting"):
            chain.judge(of, *transactions)
    for wrong in (minting(of, 0, siblings=of.siblings[::-1]), minting(of, 0, payout=BlockReward(2, PAYEE, 2))):
        with pytest.raises(InvalidPayloadError, match="does not begin with minting"):
            chain.judge(of, wrong)
    with pytest.raises(InvalidPayloadError, match="minting call fails"):
        chain.judge(of, minting(of, 0, gas=60_000))
    assert chain.head == before
    chain.judge(of, minting(of, 0), later)


def test_reward_not_committed_by_consensus_cannot_be_minted(chain: FundedChain) -> None:
    of = terms(chain.head, 2)
    lies = [
        (BlockReward(1, ME, 50), facts_proof(facts_with_reward(named(5), BlockReward(1, ME, 50)), REWARD)),
        (BlockReward(1, ME, 51), (bytes(32), bytes(32))),
        (BlockReward(1, Address(bytes(20)), 1), (bytes(32), bytes(32))),
        (BlockReward(1, ME, 0), (bytes(32), bytes(32))),
    ]
    orders = [mint(payout, SPEC.began_s + 10, siblings) for payout, siblings in lies]
    calls = [sign(SECRET, SPEC.chain_id, nonce, one.to, one.data, one.gas) for nonce, one in enumerate(orders)]
    chain.judge(of, *calls)
    receipts = read_receipts(chain.engine.verbs["receipts"](chain.head))
    assert [one.ok for one in receipts] == [False] * 4
    assert chain.asked("LucidToken", "totalSupply") == 0


def test_missed_reward_can_be_minted_later_once_with_proof(chain: FundedChain) -> None:
    of = terms(chain.head, 2, BlockReward(1, PAYEE, 2), recipient=POOR)  # the publisher cannot pay for the mint call
    chain.judge(of)
    assert chain.asked("LucidToken", "totalSupply") == 0
    late = mint(BlockReward(1, PAYEE, 2), SPEC.began_s + 10, of.siblings)
    twice = [sign(SECRET, SPEC.chain_id, nonce, late.to, late.data, late.gas) for nonce in (0, 1)]
    chain.judge(terms(chain.head, 3), *twice)
    assert [one.ok for one in read_receipts(chain.engine.verbs["receipts"](chain.head))] == [True, False]
    assert chain.asked("LucidToken", "balanceOf", PAYEE) == 2 * 10**18
