"""Serves java-tron's /jsonrpc, with events and receipts in Ethereum's format, and TronGrid's decoded events at /v1.

Source: java-tron 4.8.0, services/jsonrpc (TronJsonRpcImpl, LogFilterWrapper, LogMatch, types/); TronGrid's
"Get events by transaction ID".
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final, TypedDict

from eth_abi.abi import decode

from consensus.errors import LucidError
from consensus.ids import keccak256
from node.testbed.sandbox.blocks import Sandbox, SandboxBlock, txid
from node.testbed.sandbox.fronts import Front
from node.testbed.sandbox.ledger import TransactionRefusedError
from node.testbed.sandbox.wire import TYPES, operation
from node.tron.addresses import format_address, parse

INTERNAL = -32000
TOO_MANY_RESULTS = -32005
INVALID_REQUEST = -32600
INVALID_PARAMS = -32602
NO_METHOD = -32601
_ERROR: Final = keccak256(b"Error(string)")[:4]
_EVENT: Final = 3
"""The type of an ABI entry that describes an event."""


class _RpcLog(TypedDict):
    """An event in Ethereum's format."""

    address: str
    topics: list[str]
    data: str
    blockHash: str
    blockNumber: str
    transactionHash: str
    transactionIndex: str
    logIndex: str
    removed: bool


class _RpcRefusalError(LucidError):
    """A JSON-RPC request that java-tron refuses, with its code."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(message)
        self.code = code


class EventApi:
    """The endpoints for JSON-RPC and contract events."""

    def __init__(self, sandbox: Sandbox, front: Front | None = None) -> None:
        self._sandbox = sandbox
        self._front = front or Front(sandbox)

    # ------------------------------------------------------------------ /jsonrpc

    def answer(self, asked: Any) -> dict[str, object]:
        """Handle one JSON-RPC request."""
        envelope: dict[str, object] = {"jsonrpc": "2.0", "id": asked.get("id") if isinstance(asked, dict) else None}
        try:
            return envelope | {"result": self._result(asked["method"], asked.get("params") or [])}
        except _RpcRefusalError as error:
            return envelope | {"error": {"code": error.code, "message": str(error), "data": "{}"}}
        except (KeyError, TypeError, ValueError, IndexError, AttributeError, LucidError):
            return envelope | {"error": {"code": INVALID_PARAMS, "message": "method parameters invalid"}}

    def _result(self, method: str, params: list[Any]) -> Any:
        match method:
            case "eth_blockNumber":
                return hex(self._sandbox.head.number)
            case "eth_chainId":
                return f"0x{self._sandbox.moment().chain:08x}"
            case "eth_getBlockByNumber":
                block = self._front.block(self._number(params[0]))
                return None if block is None else _block(block)
            case "eth_getLogs":
                return self._logs(params[0])
            case "eth_getTransactionReceipt":
                receipt = self._front.receipt(_bytes(params[0]))
                return None if receipt is None else _receipt(*receipt)
            case "eth_getTransactionByHash":
                if self._front.pending(_bytes(params[0])) is not None:
                    return {"blockHash": "0x", "blockNumber": "0x", "hash": params[0], "transactionIndex": "0x"}
                receipt = self._front.transaction(_bytes(params[0]))
                return None if receipt is None else self._transaction(*receipt)
            case "eth_call":
                return self._call(*params)
            case _:
                raise _RpcRefusalError(NO_METHOD, "method not found")

    def _number(self, which: str) -> int:
        if which == "pending":
            raise _RpcRefusalError(INVALID_PARAMS, "TAG pending not supported")
        named = {"earliest": 0, "latest": self._sandbox.head.number, "finalized": self._sandbox.solid.number}
        return named[which] if which in named else int(which, 16)

    def _logs(self, asked: Mapping[str, Any]) -> list[_RpcLog]:
        """Return the matching events. Blocks that the node lacks, old or new, are left out without an error."""
        settings = self._front.settings
        if "blockHash" in asked:
            block = self._front.block(int.from_bytes(_bytes(asked["blockHash"])[:8]))
            if block is None or block.id != _bytes(asked["blockHash"]):
                raise _RpcRefusalError(INVALID_PARAMS, "invalid blockHash")
            asked = {**asked, "fromBlock": hex(block.number), "toBlock": hex(block.number)}
        last = asked.get("toBlock") or "latest"
        end = self._number(last)
        begin = self._number(asked["fromBlock"]) if asked.get("fromBlock") else min(end, self._sandbox.head.number)
        if begin > end and last != "latest":
            raise _RpcRefusalError(INVALID_PARAMS, "please verify: fromBlock <= toBlock")
        if 0 < settings.log_blocks < min(end, self._sandbox.head.number) - begin:
            raise _RpcRefusalError(INVALID_PARAMS, f"exceed max block range: {settings.log_blocks}")
        addresses = _options(asked.get("address"))
        for address in addresses:
            if len(_bytes(address)) != 20:
                raise _RpcRefusalError(INVALID_PARAMS, f"invalid address: {address}")
        topics = [_options(topic) for topic in asked.get("topics") or ()]
        logs = [
            log
            for block in self._front.indexed(begin, end)
            for log in _logs_of(block)
            if (not addresses or log["address"] in addresses) and _fits(topics, log["topics"])
        ]
        if len(logs) > settings.log_results:
            raise _RpcRefusalError(TOO_MANY_RESULTS, f"query returned more than {settings.log_results} results")
        return logs

    def _transaction(self, block: SandboxBlock, at: int) -> dict[str, object]:
        """Format a transaction, without its value and signature. A node without receipts still has it."""
        info = block.receipts[at]
        does = operation(block.transactions[at].raw_data.contract[0])
        energy = info["receipt"].get("energy_usage_total", 0) if self._front.settings.transaction_history else 0
        return _placed(block, at) | {
            "gas": hex(energy),
            "gasPrice": hex(block.energy_price),
            "hash": f"0x{info['id']}",
            "input": f"0x{getattr(does, 'data', b'').hex()}",
        }

    def _call(self, call: Mapping[str, Any], when: Any) -> str:
        """Simulate a call on the newest state. java-tron has no other, and ignores a block given as an object."""
        if when in ("earliest", "pending", "finalized"):
            raise _RpcRefusalError(INVALID_PARAMS, "TAG [earliest | pending | finalized] not supported")
        if when != "latest" and not isinstance(when, dict):
            raise _RpcRefusalError(INVALID_PARAMS, "QUANTITY not supported, just support TAG as latest")
        owner = parse(call.get("from") or bytes(20).hex())
        data = _bytes(call.get("data") or "")
        try:
            ran = self._front.simulate(
                self._front.world, owner, parse(call["to"]), data, int(call.get("value", "0"), 16)
            )
        except TransactionRefusedError as error:
            raise _RpcRefusalError(INTERNAL if error.code == "OTHER_ERROR" else INVALID_REQUEST, str(error)) from error
        if ran.result == "REVERT":
            size = int.from_bytes(ran.output[36:68])
            why = f": {ran.output[68 : 68 + size].decode(errors='replace')}" if ran.output[:4] == _ERROR else ""
            raise _RpcRefusalError(INTERNAL, f"REVERT opcode executed{why}")
        return f"0x{ran.output.hex()}"

    # ------------------------------------------------------------------ /v1

    def of_transaction(self, name: str) -> dict[str, object]:
        """Return the decoded contract events of the transaction with the hexadecimal ID `name`."""
        number, _ = self._sandbox.locations.get(bytes.fromhex(name), (0, 0))
        events = [event for event in self._decoded(self._sandbox.block(number)) if event["transaction_id"] == name]
        return {"data": events, "success": True, "meta": {"at": self._sandbox.ms, "page_size": len(events)}}

    def _decoded(self, block: SandboxBlock) -> Iterator[dict[str, object]]:
        """Yield the decoded events of contracts that were deployed with their ABI."""
        for log in _logs_of(block):
            address = parse(log["address"])
            for entry in self._sandbox.world.contracts[address].abi.entrys:
                kinds = ",".join(parameter.type for parameter in entry.inputs)
                if entry.type != _EVENT or keccak256(f"{entry.name}({kinds})".encode()).hex() != log["topics"][0][2:]:
                    continue
                yield {
                    "block_number": block.number,
                    "block_timestamp": block.ms,
                    "contract_address": format_address(address),
                    "event_index": int(log["logIndex"], 16),
                    "event_name": entry.name,
                    "result": _values(entry, log),
                    "result_type": {parameter.name: parameter.type for parameter in entry.inputs},
                    "transaction_id": log["transactionHash"][2:],
                }


def _options(asked: Any) -> set[str]:
    """Normalise a filter of one or several values to a set; an empty set matches everything."""
    options = [asked] if isinstance(asked, str) else asked or []
    return {f"0x{value.lower().removeprefix('0x')}" for value in options}


def _fits(asked: list[set[str]], topics: list[str]) -> bool:
    return len(asked) <= len(topics) and all(
        not some or topic in some for some, topic in zip(asked, topics, strict=False)
    )


def _logs_of(block: SandboxBlock) -> Iterator[_RpcLog]:
    index = 0
    for at, receipt in enumerate(block.receipts):
        for log in receipt.get("log", ()):
            yield {
                "address": f"0x{log['address']}",
                "topics": [f"0x{topic}" for topic in log.get("topics", ())],
                "data": f"0x{log.get('data', '')}",
                "blockHash": f"0x{block.id.hex()}",
                "blockNumber": hex(block.number),
                "transactionHash": f"0x{receipt['id']}",
                "transactionIndex": hex(at),
                "logIndex": hex(index),
                "removed": False,
            }
            index += 1


def _block(block: SandboxBlock) -> dict[str, object]:
    """Format a block, without the fields that java-tron fills with zeros."""
    return {
        "number": hex(block.number),
        "hash": f"0x{block.id.hex()}",
        "parentHash": f"0x{block.parent.hex()}",
        "transactionsRoot": f"0x{block.trie_root.hex()}",
        "timestamp": hex(block.ms // 1000),
        "transactions": [f"0x{txid(transaction).hex()}" for transaction in block.transactions],
    }


def _placed(block: SandboxBlock, at: int) -> dict[str, object]:
    """Return the fields that a transaction and its receipt share."""
    does = operation(block.transactions[at].raw_data.contract[0])
    targets = [getattr(does, name, b"") for name in ("contract_address", "to_address", "receiver_address")]
    return {
        "blockHash": f"0x{block.id.hex()}",
        "blockNumber": hex(block.number),
        "from": f"0x{does.owner_address[1:].hex()}",
        "to": next((f"0x{target[1:].hex()}" for target in targets if target), None),
        "transactionIndex": hex(at),
        "type": "0x0",
    }


def _receipt(block: SandboxBlock, at: int) -> dict[str, object]:
    """Format a receipt. It tells neither the fee nor why the transaction failed."""
    info = block.receipts[at]
    is_deployment = TYPES[block.transactions[at].raw_data.contract[0].type] == "CreateSmartContract"
    energy = [one["receipt"].get("energy_usage_total", 0) for one in block.receipts[: at + 1]]
    return _placed(block, at) | {
        "contractAddress": f"0x{info['contract_address'][2:]}" if is_deployment else None,
        "cumulativeGasUsed": hex(sum(energy)),
        "effectiveGasPrice": hex(block.energy_price),
        "gasUsed": hex(energy[-1]),
        "logs": [log for log in _logs_of(block) if log["transactionIndex"] == hex(at)],
        "logsBloom": f"0x{bytes(256).hex()}",
        "status": "0x0" if info.get("result") == "FAILED" else "0x1",
        "transactionHash": f"0x{info['id']}",
    }


def _values(entry: Any, log: _RpcLog) -> dict[str, str]:
    """Decode an event's arguments to strings, by name."""
    plain = [parameter for parameter in entry.inputs if not parameter.indexed]
    values = dict(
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
        values[one.name] = decode([one.type], _bytes(topic))[0] if is_whole else _bytes(topic)
    return {name: value.hex() if isinstance(value, bytes) else str(value) for name, value in values.items()}


def _bytes(text: str) -> bytes:
    return bytes.fromhex(text.removeprefix("0x"))
