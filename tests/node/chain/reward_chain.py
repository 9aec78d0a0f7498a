"""A chain on which sessions are stored, proven and rewarded."""

from dataclasses import replace

from eth_abi.abi import decode

from consensus.blocks.block import Block, BlockBody, sign_header
from consensus.blocks.payload import PayloadAttributes, payload_attributes
from consensus.blocks.state import State
from consensus.blocks.transition import extend
from consensus.ids import Address, Digest
from consensus.members.registry import Member, registry_of
from node.chain.contract_calls import Order, calldata, mint
from node.chain.engine import Engine
from node.chain.execution.evm import Evm
from node.chain.execution.genesis import ADDRESSES, ChainSpec
from node.chain.execution.rows import MemoryRows
from node.chain.execution.transactions import sign
from node.chain.execution.worker_protocol import encode_terms
from node.ethereum.secp256k1 import address_of
from tests.consensus.worlds import NETWORK, ChainBuilder, named

SECRETS = [bytes([number]) * 32 for number in range(1, 7)]
ACCOUNTS = [address_of(secret) for secret in SECRETS]
SPEC = ChainSpec(1_280, 1_800_000_000, ACCOUNTS, 5)
SIZE = 8_000_000
ROOTS = (named(81), named(82), named(83))
UUID, KEY = b"u" * 16, b"k" * 32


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
