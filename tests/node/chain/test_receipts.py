"""Receipt proofs: the root matches py-evm's header, and only receipts under that root verify."""

import pytest
import rlp
from hypothesis import given
from hypothesis import strategies as st

from consensus.encoding import MalformedError
from consensus.ids import Address, Digest, SessionId
from node.chain.contract_calls import anchor_head, open_session
from node.chain.execution.evm import Attributes, Evm, Grant
from node.chain.execution.genesis import ChainSpec
from node.chain.execution.receipts import (
    NUMBER,
    RECEIPTS_ROOT,
    TIMESTAMP,
    encode_receipts,
    header_fields,
    kinds_of,
    proof,
    root,
    verify_receipt_proof,
)
from node.chain.execution.rows import MemoryRows
from node.chain.execution.transactions import sign
from node.ethereum.secp256k1 import address_of
from tests.consensus.worlds import named

SPEC = ChainSpec(1_280, 1_800_000_000, (), 5)
SECRET = b"\1" * 32
ME = address_of(SECRET)


def attributes(slot: int, *grants: Grant) -> Attributes:
    return Attributes(SPEC.began_s + 5 * slot, named(slot), Address(bytes(20)), named(slot), grants)


@pytest.fixture(scope="module")
def chain() -> tuple[Evm, Digest]:
    """A block of forty transactions, every third of which reverts."""
    evm = Evm(MemoryRows(), SPEC)
    first, payload = evm.build(evm.genesis, attributes(1, Grant(ME, 10**9)), [])
    evm.execute(evm.genesis, attributes(1, Grant(ME, 10**9)), payload)
    calls = [
        anchor_head(SessionId(named(nonce)), 1, named(2))
        if nonce % 3 == 2
        else open_session(nonce.to_bytes(16, "big"), bytes(32), bytes(32))
        for nonce in range(40)
    ]
    sent = [sign(SECRET, SPEC.chain_id, nonce, call.to, call.data, call.gas) for nonce, call in enumerate(calls)]
    name, payload = evm.build(first, attributes(2), sent)
    evm.execute(first, attributes(2), payload)
    return evm, name


def test_root_matches_header_and_every_receipt_verifies(chain: tuple[Evm, Digest]) -> None:
    evm, name = chain
    block, header = evm.payload(name), bytes(rlp.encode(evm.header(name)))
    assert block is not None
    fields = header_fields(header, name)
    receipts = encode_receipts(evm.receipts(name), kinds_of(block))
    assert root(receipts) == fields[RECEIPTS_ROOT]
    assert (int.from_bytes(fields[NUMBER], "big"), int.from_bytes(fields[TIMESTAMP], "big")) == (2, SPEC.began_s + 10)
    for at, one in enumerate(evm.receipts(name)):
        proven = verify_receipt_proof(fields[RECEIPTS_ROOT], at, proof(receipts, at))
        assert (proven.ok, proven.logs) == (one.ok, one.logs)
        assert proven.ok is (at % 3 != 2)


@given(st.data())
def test_tampered_proof_is_rejected(chain: tuple[Evm, Digest], data: st.DataObject) -> None:
    evm, name = chain
    block = evm.payload(name)
    assert block is not None
    receipts = encode_receipts(evm.receipts(name), kinds_of(block))
    at = data.draw(st.integers(0, 39))
    nodes = [bytearray(node) for node in proof(receipts, at)]
    wrong = data.draw(st.integers(0, len(nodes) - 1))
    match data.draw(st.sampled_from(["bit", "missing", "place", "junk"])):
        case "bit":
            bit = data.draw(st.integers(0, 8 * len(nodes[wrong]) - 1))
            nodes[wrong][bit // 8] ^= 1 << bit % 8
        case "missing":
            del nodes[wrong]
        case "place":
            at = 40 + at
        case _:
            nodes[wrong] = bytearray(data.draw(st.binary(max_size=40)))
    with pytest.raises(MalformedError):
        verify_receipt_proof(root(receipts), at, [bytes(node) for node in nodes])


@given(st.binary(max_size=100))
def test_header_with_wrong_hash_is_rejected(data: bytes) -> None:
    with pytest.raises(MalformedError):
        header_fields(data, named(1))
