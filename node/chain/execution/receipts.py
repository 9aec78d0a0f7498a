"""Receipts in Ethereum's consensus encoding, their trie root, and Merkle proofs of inclusion.

    receipts, types ──→ encoded receipts ── `proof` ──→ nodes         root, nodes ──→ verified receipt

The libraries are imported on first use, because an idle daemon does not need them.

Source: EIP-2718, EIP-658; the Merkle Patricia trie (yellow paper, appendix D), as implemented by the `trie` library.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final

from consensus.encoding import MalformedError
from consensus.ids import Address, keccak256
from node.chain.execution.index import (
    EmittedLog,
    Get,
    TransactionLocation,
    TransactionReceipt,
    locations_key,
    number_key,
    read_locations,
)
from node.chain.execution.rlp_limits import decode_rlp, encode_rlp

RECEIPTS_ROOT = 5
NUMBER = 8
TIMESTAMP = 11
"""Field indexes in an RLP header."""
HEADER_BYTES_MAX: Final = 1_024


def encode_receipts(receipts: Iterable[TransactionReceipt], kinds: Sequence[int]) -> list[bytes]:
    """Encode a block's receipts. `kinds` are the transaction types, with 0 for legacy (before EIP-2718)."""
    gas = 0
    made = []
    for receipt, kind in zip(receipts, kinds, strict=True):
        gas += receipt.gas_used
        logs = [[log.address, list(log.topics), log.data] for log in receipt.logs]
        body = encode_rlp([int(receipt.ok), gas, bloom_of(receipt.logs), logs])
        made.append((bytes([kind]) if kind else b"") + body)
    return made


def bloom_of(logs: Iterable[EmittedLog]) -> bytes:
    """Return the 256-byte bloom filter of the logs."""
    from eth_bloom.bloom import BloomFilter

    bloom = BloomFilter()
    for log in logs:
        bloom.add(log.address)
        bloom.extend(log.topics)
    return int(bloom).to_bytes(256, "big")


def kinds_of(block: bytes) -> list[int]:
    """Return the type of each transaction in an RLP block."""
    return [transaction[0] if isinstance(transaction, bytes) else 0 for transaction in decode_rlp(block)[1]]


def _trie(receipts: Sequence[bytes]) -> Any:  # the library is untyped
    from trie.hexary import HexaryTrie

    made: Any = HexaryTrie({})
    for at, receipt in enumerate(receipts):
        made[encode_rlp(at)] = receipt
    return made


def root(receipts: Sequence[bytes]) -> bytes:
    """Return the root of a block's encoded receipts, transactions or withdrawals."""
    if len(receipts) == 1:  # as in most blocks: the trie is one leaf, and building it takes ten times as long
        return keccak256(encode_rlp([b"\x20\x80", receipts[0]]))
    digest: bytes = _trie(receipts).root_hash
    return digest


def proof(receipts: Sequence[bytes], at: int) -> tuple[bytes, ...]:
    """Return the trie nodes from the root to receipt `at`."""
    return tuple(encode_rlp(node) for node in _trie(receipts).get_proof(encode_rlp(at)))


def verify_receipt_proof(named: bytes, at: int, nodes: Sequence[bytes]) -> TransactionReceipt:
    """Verify a proof and return receipt `at`, whose gas is cumulative. Raises MalformedError for an invalid proof."""
    from rlp.exceptions import RLPException
    from trie.exceptions import BadTrieProof, ValidationError
    from trie.hexary import HexaryTrie

    try:
        given: Any = tuple(decode_rlp(node) for node in nodes)
        tries: Any = HexaryTrie  # the library is untyped
        return decode_receipt(tries.get_from_proof(named, encode_rlp(at), given))
    except (
        BadTrieProof,
        ValidationError,
        RLPException,
        ValueError,
        TypeError,
        IndexError,
        KeyError,
        RecursionError,
    ) as error:
        raise MalformedError(f"the proof nodes do not lead to a receipt: {type(error).__name__}") from error


def decode_receipt(data: bytes) -> TransactionReceipt:
    """Decode a verified receipt, whose gas is cumulative."""
    kind = data[0] if data and data[0] < 0x7F else 0
    ok, gas, _bloom, logs = decode_rlp(data[1:] if kind else data)
    events = tuple(EmittedLog(Address(address), tuple(topics), log_data) for address, topics, log_data in logs)
    return TransactionReceipt(ok == b"\1", int.from_bytes(gas, "big"), events)


def number_of(header: bytes) -> int:
    """Return the block number from a trusted RLP header."""
    return int.from_bytes(decode_rlp(header)[NUMBER], "big")


def on_branch(transaction: bytes, get: Get) -> Iterator[tuple[TransactionLocation, int]]:
    """Yield a transaction's position on the canonical branch, with its block number.

    Payloads on other branches are eventually pruned without updating the position index, so stale entries are skipped.
    """
    for location in read_locations(get(locations_key(transaction))):
        if (header := get(location.name)) is not None and get(number_key(number := number_of(header))) == location.name:
            yield location, number


def header_fields(header: bytes, name: bytes) -> list[bytes]:
    """Decode a header's fields. Raises MalformedError unless its hash is `name`."""
    if len(header) > HEADER_BYTES_MAX or keccak256(header) != name:
        raise MalformedError("the header does not match its hash")
    fields: list[bytes] = decode_rlp(header)
    if len(fields) <= TIMESTAMP or not all(isinstance(field, bytes) for field in fields):
        raise MalformedError("the header is missing fields")
    return fields
