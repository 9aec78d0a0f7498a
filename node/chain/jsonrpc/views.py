"""JSON-RPC parameter parsing, and formatting of blocks, transactions, receipts and logs.

Source: the Ethereum execution APIs; EIP-1474.
"""

import re
from bisect import bisect_left
from collections.abc import Sequence
from itertools import accumulate
from typing import Any, Final

import rlp

from consensus.errors import LucidError
from consensus.ids import Address, Digest
from node.chain.execution.index import EmittedLog, TransactionReceipt
from node.chain.execution.receipts import bloom_of

NO_UNCLES: Final = bytes.fromhex("1dcc4de8dec75d7aab85b567b6ccd41ad312451b948a7413f0a142fd40d49347")


class RpcError(LucidError):
    """A JSON-RPC error with its code, message and optional data."""

    def __init__(self, code: int, message: str, given: str | None = None) -> None:
        super().__init__(message)
        self.code = code
        self.message = message
        self.data = given


# ------------------------------------------------------------------ params


def as_quantity(text: Any) -> int:
    """Parse a hex quantity. Raises RpcError."""
    if not isinstance(text, str) or re.fullmatch("0x[0-9a-fA-F]{1,64}", text) is None:
        raise RpcError(-32602, f"{str(text)[:40]!r} is not a quantity: use hex such as 0x1f")
    return int(text, 16)


def as_bytes(text: Any) -> bytes:
    """Parse hex data. Raises RpcError."""
    if not isinstance(text, str) or not text.startswith("0x"):
        raise RpcError(-32602, f"{str(text)[:40]!r} is not hex data: use whole bytes such as 0x00ff")
    try:
        return bytes.fromhex(text[2:])
    except ValueError:
        raise RpcError(-32602, f"{text[:40]!r} is not hex data: use whole bytes such as 0x00ff") from None


def as_address(text: Any) -> Address:
    """Parse a hex address. Raises RpcError."""
    decoded = as_bytes(text)
    if len(decoded) != 20:
        raise RpcError(-32602, f"{text[:60]!r} is not an address: expected 20 bytes")
    return Address(decoded)


def as_hash(text: Any) -> Digest:
    """Parse a hex hash. Raises RpcError."""
    decoded = as_bytes(text)
    if len(decoded) != 32:
        raise RpcError(-32602, f"{text[:80]!r} is not a hash: expected 32 bytes")
    return Digest(decoded)


# ------------------------------------------------------------------ results


def quantity(number: int) -> str:
    """Format a number as hex without leading zeros."""
    return hex(number)


def data(given: bytes) -> str:
    """Format bytes as hex."""
    return "0x" + given.hex()


def head_of(name: Digest, header: Any) -> dict[str, object]:
    """Format a payload's header."""
    return {
        "number": quantity(header.block_number),
        "hash": data(name),
        "parentHash": data(header.parent_hash),
        "nonce": data(header.nonce),
        "sha3Uncles": data(NO_UNCLES),
        "logsBloom": data(header.bloom.to_bytes(256, "big")),
        "transactionsRoot": data(header.transaction_root),
        "stateRoot": data(header.state_root),
        "receiptsRoot": data(header.receipt_root),
        "miner": data(header.coinbase),
        "difficulty": "0x0",
        "extraData": data(header.extra_data),
        "gasLimit": quantity(header.gas_limit),
        "gasUsed": quantity(header.gas_used),
        "timestamp": quantity(header.timestamp),
        "mixHash": data(header.mix_hash),
        "baseFeePerGas": quantity(header.base_fee_per_gas),
        "withdrawalsRoot": data(header.withdrawals_root),
        "blobGasUsed": quantity(header.blob_gas_used),
        "excessBlobGas": quantity(header.excess_blob_gas),
        "parentBeaconBlockRoot": data(header.parent_beacon_block_root),
        "requestsHash": data(header.requests_hash),
    }


def block_of(name: Digest, header: Any, block: Any, *, whole: bool) -> dict[str, object]:
    """Format a payload, with full transactions if `whole` and otherwise their hashes. The genesis has no `block`."""
    taken = () if block is None else block.transactions
    withdrawals = () if block is None else block.withdrawals
    return {
        **head_of(name, header),
        "totalDifficulty": "0x0",
        "size": quantity(len(raw_block(header, block))),
        "transactions": [
            transaction_of(transaction, name, header, at) if whole else data(transaction.hash)
            for at, transaction in enumerate(taken)
        ],
        "withdrawals": [
            {
                "index": quantity(withdrawal.index),
                "validatorIndex": quantity(withdrawal.validator_index),
                "address": data(withdrawal.address),
                "amount": quantity(withdrawal.amount),
            }
            for withdrawal in withdrawals
        ],
        "uncles": [],
    }


def raw_block(header: Any, block: Any) -> bytes:
    """Return a block's RLP. For the genesis, this is its header with an empty body."""
    return bytes(rlp.encode([header, [], [], []] if block is None else block))


def transaction_of(
    transaction: Any, name: Digest | None = None, header: Any = None, at: int | None = None
) -> dict[str, object]:
    """Format an included or pending transaction."""
    kind = getattr(transaction, "type_id", 0) or 0
    fields: dict[str, object] = {
        "blockHash": None if name is None else data(name),
        "blockNumber": None if header is None else quantity(header.block_number),
        "blockTimestamp": None if header is None else quantity(header.timestamp),
        "transactionIndex": None if at is None else quantity(at),
        "hash": data(transaction.hash),
        "type": quantity(kind),
        "nonce": quantity(transaction.nonce),
        "gas": quantity(transaction.gas),
        "from": data(transaction.sender),
        "to": data(transaction.to) if transaction.to else None,
        "value": quantity(transaction.value),
        "input": data(transaction.data),
        "gasPrice": quantity(transaction.max_fee_per_gas if header is None else price_of(transaction, header)),
        "r": quantity(transaction.r),
        "s": quantity(transaction.s),
        **({} if transaction.chain_id is None else {"chainId": quantity(transaction.chain_id)}),
    }
    if not kind:
        return {**fields, "v": quantity(transaction.v)}
    fields |= {
        "v": quantity(transaction.y_parity),
        "yParity": quantity(transaction.y_parity),
        "accessList": access_of(transaction.access_list),
    }
    if kind == 2:
        fees = {
            "maxFeePerGas": transaction.max_fee_per_gas,
            "maxPriorityFeePerGas": transaction.max_priority_fee_per_gas,
        }
        fields |= {key: quantity(fee) for key, fee in fees.items()}
    return fields


def access_of(lists: Sequence[tuple[Address, Sequence[int]]]) -> list[dict[str, object]]:
    """Format an access list."""
    return [
        {"address": data(address), "storageKeys": [data(slot.to_bytes(32, "big")) for slot in slots]}
        for address, slots in lists
    ]


def price_of(transaction: Any, header: Any) -> int:
    """Return a transaction's effective gas price."""
    return int(min(transaction.max_fee_per_gas, header.base_fee_per_gas + transaction.max_priority_fee_per_gas))


def rewards_of(
    header: Any, taken: Sequence[Any], receipts: Sequence[TransactionReceipt], percentiles: Sequence[float]
) -> list[str]:
    """Return a block's priority fees at the given percentiles of gas used."""
    paid = sorted(
        (price_of(transaction, header) - header.base_fee_per_gas, receipt.gas_used)
        for transaction, receipt in zip(taken, receipts, strict=True)
    )
    used = [*accumulate(gas for _, gas in paid)]
    indexes = [bisect_left(used, header.gas_used * share / 100) for share in percentiles]
    return [quantity(paid[min(at, len(paid) - 1)][0] if paid else 0) for at in indexes]


def receipt_of(
    name: Digest, header: Any, taken: Sequence[Any], receipts: Sequence[TransactionReceipt]
) -> list[dict[str, object]]:
    """Format a payload's receipts, in transaction order."""
    entries = list[dict[str, object]]()
    gas = 0
    logs = 0
    for at, (transaction, receipt) in enumerate(zip(taken, receipts, strict=True)):
        gas += receipt.gas_used
        formatted = [
            log_of(log, name, header, transaction, at, logs + number) for number, log in enumerate(receipt.logs)
        ]
        logs += len(formatted)
        entries.append(
            {
                "transactionHash": data(transaction.hash),
                "transactionIndex": quantity(at),
                "blockHash": data(name),
                "blockNumber": quantity(header.block_number),
                "from": data(transaction.sender),
                "to": data(transaction.to),
                "cumulativeGasUsed": quantity(gas),
                "gasUsed": quantity(receipt.gas_used),
                "effectiveGasPrice": quantity(price_of(transaction, header)),
                "contractAddress": None,
                "logs": formatted,
                "logsBloom": data(bloom_of(receipt.logs)),
                "type": quantity(getattr(transaction, "type_id", 0) or 0),
                "status": quantity(int(receipt.ok)),
            }
        )
    return entries


def log_of(log: EmittedLog, name: Digest, header: Any, transaction: Any, position: int, at: int) -> dict[str, object]:
    """Format a log. `position` is its transaction's index and `at` its own index in the payload."""
    return {
        "address": data(log.address),
        "topics": [data(topic) for topic in log.topics],
        "data": data(log.data),
        "blockHash": data(name),
        "blockNumber": quantity(header.block_number),
        "blockTimestamp": quantity(header.timestamp),
        "transactionHash": data(transaction.hash),
        "transactionIndex": quantity(position),
        "logIndex": quantity(at),
        "removed": False,
    }
