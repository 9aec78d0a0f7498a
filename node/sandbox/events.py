"""Serves contract events: in Ethereum's format at java-tron's /jsonrpc, and decoded at TronGrid's /v1.

Source: java-tron, TronJsonRpcImpl and LogFilterWrapper; TronGrid's "Get events by transaction ID".
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from eth_abi.abi import decode

from consensus.ids import keccak256
from node.sandbox.blocks import Sandbox, SandboxBlock, txid
from node.tron.addresses import format_address, parse

BLOCKS_MAX = 5_000
LOGS_MAX = 10_000
INVALID_PARAMS = -32602
NO_METHOD = -32601
_EVENT: Final = 3
"""The type of an ABI entry that describes an event."""


class EventApi:
    """The endpoints for contract events."""

    def __init__(self, sandbox: Sandbox) -> None:
        self._sandbox = sandbox

    # ------------------------------------------------------------------ /jsonrpc

    def answer(self, asked: Any) -> dict[str, Any]:
        """Handle one JSON-RPC request."""
        envelope = {"jsonrpc": "2.0", "id": asked.get("id") if isinstance(asked, dict) else None}
        try:
            return envelope | {"result": self._result(asked["method"], asked.get("params") or [])}
        except NotImplementedError as error:
            return envelope | {"error": {"code": NO_METHOD, "message": str(error)}}
        except (KeyError, TypeError, ValueError, IndexError, AttributeError) as error:
            return envelope | {"error": {"code": INVALID_PARAMS, "message": f"{error} ({type(error).__name__})"}}

    def _result(self, method: str, params: list[Any]) -> Any:
        match method:
            case "eth_blockNumber":
                return hex(self._sandbox.head.number)
            case "eth_chainId":
                return hex(self._sandbox.moment().chain)
            case "eth_getBlockByNumber":
                number = self._number(params[0])
                return None if number > self._sandbox.head.number else _block(self._sandbox.blocks[number])
            case "eth_getLogs":
                return self._logs(params[0])
            case _:
                raise NotImplementedError(f"this sandbox does not support {method}")

    def _number(self, which: str) -> int:
        named = {"earliest": 0, "latest": self._sandbox.head.number, "finalized": self._sandbox.solid.number}
        return named[which] if which in named else int(which, 16)

    def _logs(self, asked: Mapping[str, Any]) -> list[dict[str, Any]]:
        head = self._sandbox.head.number
        begin, end = (self._number(asked.get(name) or "latest") for name in ("fromBlock", "toBlock"))
        if begin > end:
            raise ValueError("please verify: fromBlock <= toBlock")
        if min(end, head) - begin > BLOCKS_MAX:
            raise ValueError(f"exceed max block range: {BLOCKS_MAX}")
        places = _options(asked.get("address"))
        topics = [_options(topic) for topic in asked.get("topics") or ()]
        found = [
            log
            for block in self._sandbox.blocks[begin : end + 1]
            for log in _logs_of(block)
            if (not places or log["address"] in places) and _fits(topics, log["topics"])
        ]
        if len(found) > LOGS_MAX:
            raise ValueError(f"query returned more than {LOGS_MAX} results")
        return found

    # ------------------------------------------------------------------ /v1

    def of_transaction(self, name: str) -> dict[str, Any]:
        """Return the decoded contract events of the transaction with the hexadecimal ID `name`."""
        number, _ = self._sandbox.places.get(bytes.fromhex(name), (0, 0))
        found = [event for event in self._decoded(self._sandbox.blocks[number]) if event["transaction_id"] == name]
        return {"data": found, "success": True, "meta": {"at": self._sandbox.ms, "page_size": len(found)}}

    def _decoded(self, block: SandboxBlock) -> Iterator[dict[str, Any]]:
        """Yield the decoded events of contracts that were deployed with their ABI."""
        for log in _logs_of(block):
            place = parse(log["address"])
            for entry in self._sandbox.world.contracts[place].abi.entrys:
                kinds = ",".join(parameter.type for parameter in entry.inputs)
                if entry.type != _EVENT or keccak256(f"{entry.name}({kinds})".encode()).hex() != log["topics"][0][2:]:
                    continue
                yield {
                    "block_number": block.number,
                    "block_timestamp": block.ms,
                    "contract_address": format_address(place),
                    "event_index": int(log["logIndex"], 16),
                    "event_name": entry.name,
                    "result": _values(entry, log),
                    "result_type": {parameter.name: parameter.type for parameter in entry.inputs},
                    "transaction_id": log["transactionHash"][2:],
                }


def _options(asked: Any) -> set[str]:
    """Normalise a filter of one or several values to a set; an empty set matches everything."""
    found = [asked] if isinstance(asked, str) else asked or []
    return {f"0x{value.lower().removeprefix('0x')}" for value in found}


def _fits(asked: list[set[str]], topics: list[str]) -> bool:
    return len(asked) <= len(topics) and all(
        not some or topic in some for some, topic in zip(asked, topics, strict=False)
    )


def _logs_of(block: SandboxBlock) -> Iterator[dict[str, Any]]:
    index = 0
    for at, receipt in enumerate(block.receipts):
        for log in receipt.get("log", ()):
            yield {
                "address": f"0x{log['address']}",
                "topics": [f"0x{topic}" for topic in log["topics"]],
                "data": f"0x{log['data']}",
                "blockHash": f"0x{block.id.hex()}",
                "blockNumber": hex(block.number),
                "transactionHash": f"0x{receipt['id']}",
                "transactionIndex": hex(at),
                "logIndex": hex(index),
                "removed": False,
            }
            index += 1


def _block(block: SandboxBlock) -> dict[str, Any]:
    """Format a block, without the fields that java-tron fills with zeros."""
    return {
        "number": hex(block.number),
        "hash": f"0x{block.id.hex()}",
        "parentHash": f"0x{block.parent.hex()}",
        "transactionsRoot": f"0x{block.trie_root.hex()}",
        "timestamp": hex(block.ms // 1000),
        "transactions": [f"0x{txid(transaction).hex()}" for transaction in block.transactions],
    }


def _values(entry: Any, log: Mapping[str, Any]) -> dict[str, str]:
    """Decode an event's arguments to strings, by name."""
    plain = [parameter for parameter in entry.inputs if not parameter.indexed]
    found = dict(
        zip(
            [parameter.name for parameter in plain],
            decode([parameter.type for parameter in plain], _bytes(log["data"])),
            strict=True,
        )
    )
    for one, topic in zip(
        [parameter for parameter in entry.inputs if parameter.indexed], log["topics"][1:], strict=True
    ):
        is_whole = one.type in {"address", "bool"} or one.type.startswith(("uint", "int", "bytes32"))
        found[one.name] = decode([one.type], _bytes(topic))[0] if is_whole else _bytes(topic)
    return {name: value.hex() if isinstance(value, bytes) else str(value) for name, value in found.items()}


def _bytes(text: str) -> bytes:
    return bytes.fromhex(text.removeprefix("0x"))
