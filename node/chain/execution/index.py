"""Database indexes for the payload tree: receipts, transaction positions and canonical block numbers.

    receipts ‖ hash  ──→ the payload's receipts         tx ‖ hash ──→ (payload, index) for each payload that includes it
    number ‖ u64     ──→ canonical payload hash         head      ──→ payload hash
    anchors ‖ hash   ──→ present if the payload opened, advanced or closed a session
    accounts         ──→ the first block number whose state is available, after pruning
    history          ──→ after starting from a checkpoint: the block number from which no payload is missing

Switching the head rewrites the numbers above the common ancestor. Receipts and positions are kept for every branch.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final, NamedTuple

from consensus.encoding import decode, encode
from consensus.ids import Address, Digest
from node.chain.execution.genesis import ADDRESSES

HEAD: Final = b"head"
ACCOUNTS: Final = b"accounts"
HISTORY: Final = b"history"
SIZE: Final = b"size"
"""The key that stores the database size after the last pruning or checkpoint."""
_LOCATION_BYTES: Final = 36


class EmittedLog(NamedTuple):
    """A log emitted by a contract."""

    address: Address
    topics: tuple[bytes, ...]
    data: bytes


class TransactionReceipt(NamedTuple):
    """The outcome of a transaction."""

    ok: bool
    gas_used: int
    logs: tuple[EmittedLog, ...]


class TransactionLocation(NamedTuple):
    """A transaction's payload hash and its index in that payload."""

    name: Digest
    at: int


Get = Callable[[bytes], bytes | None]


def receipts_row(receipts: Iterable[TransactionReceipt]) -> bytes:
    """Encode a payload's receipts for storage."""
    return encode(
        [
            [receipt.ok, receipt.gas_used, [[log.address, list(log.topics), log.data] for log in receipt.logs]]
            for receipt in receipts
        ]
    )


def read_receipts(row: bytes) -> tuple[TransactionReceipt, ...]:
    """Decode a trusted row written by `receipts_row`."""
    kept: Any = decode(row)
    return tuple(
        TransactionReceipt(ok, gas, tuple(EmittedLog(Address(at), tuple(topics), data) for at, topics, data in logs))
        for ok, gas, logs in kept
    )


def receipts_key(name: Digest) -> bytes:
    """Return the database key for the transaction receipts of the block with hash `name`."""
    return b"receipts" + name


def locations_key(transaction: bytes) -> bytes:
    """Return the database key that lists the blocks containing a transaction, with its index in each."""
    return b"tx" + transaction


def payload_key(name: Digest) -> bytes:
    """Return the database key for the bytes of the block with hash `name`. Its header is stored under the bare hash."""
    return b"payload" + name


def anchors_key(name: Digest) -> bytes:
    """Return the database key that marks a block as containing session anchors."""
    return b"anchors" + name


def number_key(number: int) -> bytes:
    """Return the database key that maps a block height to the block's hash on the current chain."""
    return b"number" + number.to_bytes(8, "big")


def read_locations(row: bytes | None) -> list[TransactionLocation]:
    """Decode the list of blocks, on any fork, that contain a transaction, with its index in each."""
    kept = row or b""
    parts = [kept[at : at + _LOCATION_BYTES] for at in range(0, len(kept), _LOCATION_BYTES)]
    return [TransactionLocation(Digest(part[:32]), int.from_bytes(part[32:], "big")) for part in parts]


def rows_of(
    name: Digest, receipts: Sequence[TransactionReceipt], transactions: Sequence[bytes], get: Get
) -> list[tuple[bytes, bytes]]:
    """Return the index rows for a new payload. `transactions` are its transaction hashes, in order."""
    rows = [(receipts_key(name), receipts_row(receipts))]
    if any(log.address == ADDRESSES["LucidAnchors"] for receipt in receipts for log in receipt.logs):
        rows.append((anchors_key(name), b""))
    for at, transaction in enumerate(transactions):
        key = locations_key(transaction)
        entry = name + at.to_bytes(4, "big")
        before = get(key) or b""
        if TransactionLocation(name, at) not in read_locations(before):
            rows.append((key, before + entry))
    return rows


def numbers_to(
    name: Digest, number: int, parent_of: Callable[[Digest], Digest], get: Get
) -> list[tuple[bytes, bytes | None]]:
    """Return the row changes that make a payload the head: number its branch and delete higher numbers."""
    rows: list[tuple[bytes, bytes | None]] = [(HEAD, name)]
    above = number + 1
    while get(number_key(above)) is not None:
        rows.append((number_key(above), None))
        above += 1
    at = name
    height = number
    while get(number_key(height)) != at:
        rows.append((number_key(height), at))
        if height == 0:
            break
        at = parent_of(at)
        height = height - 1
    return rows
