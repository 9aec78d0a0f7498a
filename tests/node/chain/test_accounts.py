"""Account snapshots for a node that starts at a payload: complete, hash-verified and usable for the next payload."""

import pytest
import rlp
from hypothesis import given
from hypothesis import strategies as st

from consensus.encoding import MalformedError
from consensus.ids import Digest
from node.chain.execution.accounts import adopt, values
from node.chain.execution.evm import Evm, Grant
from node.chain.execution.genesis import ADDRESSES
from node.chain.execution.rows import MemoryRows
from node.chain.jsonrpc.methods import EthereumMethods
from node.chain.jsonrpc.views import RpcError
from node.ethereum.secp256k1 import address_of
from tests.node.chain.busy_blocks import SECRETS, SPEC, append_block, attributes


@pytest.fixture(scope="module")
def snapshot() -> tuple[MemoryRows, Evm, Digest, list[bytes]]:
    rows = MemoryRows()
    evm = Evm(rows, SPEC)
    name = append_block(evm, evm.genesis, 1, *(Grant(address_of(secret), 10**8) for secret in SECRETS))
    for slot in range(2, 5):
        name = append_block(evm, name, slot, calls=6)
    return rows, evm, name, [*values(header_of(evm, name), name, rows.get)]


def header_of(evm: Evm, name: Digest) -> bytes:
    return bytes(rlp.encode(evm.header(name)))


def test_node_started_from_snapshot_reaches_same_state(
    snapshot: tuple[MemoryRows, Evm, Digest, list[bytes]],
) -> None:
    _, evm, name, accounts = snapshot
    rows = MemoryRows()
    assert adopt(rows, header_of(evm, name), name, accounts) == len(accounts) > 90
    other = Evm(rows, SPEC)
    assert (other.head, other.canonical_hash(4)) == (name, name)
    for address in (*map(address_of, SECRETS), *ADDRESSES.values()):
        ours, theirs = evm.at(name), other.at(name)
        assert (ours.balance(address), ours.code(address)) == (theirs.balance(address), theirs.code(address))
    following, payload = evm.build(name, attributes(9), [])
    assert other.build(name, attributes(9), [])[0] == following
    other.execute(name, attributes(9), payload)
    last = append_block(evm, name, 10, calls=3)
    kept = evm.payload(last)
    assert kept is not None
    assert other.execute(name, attributes(10), kept).name == last
    other.follow(last)
    assert other.canonical_hash(5) == last


@given(st.data())
def test_tampered_snapshot_is_rejected(
    snapshot: tuple[MemoryRows, Evm, Digest, list[bytes]], data: st.DataObject
) -> None:
    _, evm, name, accounts = snapshot
    given_ = [*accounts]
    at = data.draw(st.integers(0, len(accounts) - 1))
    match data.draw(st.sampled_from(["bit", "missing", "twice", "more", "order", "junk"])):
        case "bit":
            changed = bytearray(accounts[at])
            bit = data.draw(st.integers(0, 8 * len(changed) - 1))
            changed[bit // 8] ^= 1 << bit % 8
            given_[at] = bytes(changed)
        case "missing":
            del given_[at]
        case "twice":
            given_.insert(at, accounts[at])
        case "more":
            given_.insert(at, b"more than there is")
        case "order":
            other = (at + 1) % len(accounts)
            given_[at], given_[other] = given_[other], given_[at]
        case _:
            given_[at] = data.draw(st.binary(max_size=50))
    rows = MemoryRows()
    with pytest.raises(MalformedError):
        adopt(rows, header_of(evm, name), name, given_)
    assert rows.rows == {}


def test_header_with_wrong_hash_is_rejected(snapshot: tuple[MemoryRows, Evm, Digest, list[bytes]]) -> None:
    _, evm, name, accounts = snapshot
    with pytest.raises(MalformedError, match="does not match its hash"):
        adopt(MemoryRows(), header_of(evm, evm.genesis), name, accounts)


def test_json_rpc_gives_no_partial_answer_about_blocks_up_to_the_snapshot(snapshot):
    _, evm, name, accounts = snapshot
    rows = MemoryRows()
    adopt(rows, header_of(evm, name), name, accounts)
    other = Evm(rows, SPEC)
    other.follow(append_block(other, name, 5, calls=1))
    answer = EthereumMethods(other, SPEC.chain_id, "").answer
    for method, parameter in [
        ("eth_getLogs", {"fromBlock": "earliest"}),
        ("eth_getLogs", {"fromBlock": "0x4"}),
        ("eth_getLogs", {"blockHash": "0x" + name.hex()}),
        ("lucid_since", "0x" + other.genesis.hex()),
        ("eth_getBlockReceipts", "0x4"),
        ("eth_getBlockTransactionCountByNumber", "0x4"),
        ("debug_getRawBlock", "0x4"),
    ]:
        with pytest.raises(RpcError, match="pruned history unavailable"):
            answer(method, [parameter])
    assert answer("eth_getBlockByNumber", ["0x4"]) is None
    assert answer("eth_capabilities", [])["logs"]["oldestBlock"] == "0x5"
    assert len(answer("eth_getLogs", [{"fromBlock": "0x5"}])) == len(SECRETS)
