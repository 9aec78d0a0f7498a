"""A node of mainnet's size that answers as java-tron 4.8.0 does, in simulated time and without a socket.

The sandbox cannot stand in here: it has no million busy blocks, and its bans take real seconds.
"""

import json
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import httpx
import trio

from consensus.ids import Address, Digest, Millis
from node.tor.http import HttpResponse
from node.tron.nodes.client import TronNode
from node.tron.nodes.quorum import TronNodes
from node.tron.nodes.scan_progress import ScanProgress

SOLID: Final = 88_000_000
DAY: Final = 28_800
USDT: Final = Address(b"\x22" * 20)
OURS: Final = b"\xab" * 32
"""The topic of the events in `JavaTron.ours`."""
CLOSED: Final = {"walletsolidity/gettransactioninfobyid", "walletsolidity/gettransactionbyid"}


def time_of(number: int) -> Millis:
    """Return a block's time. Two slots are skipped for maintenance every six hours."""
    return Millis(1_530_000_000_000 + 3_000 * (number + 2 * (number // 7_198)))


def transfer_in(number: int) -> Digest:
    """Return the ID of the USDT transfer that every block contains."""
    return Digest(number.to_bytes(32))


@dataclass
class JavaTron:
    solid: int = SOLID
    first_block: int = 1
    unindexed: range = range(0)
    is_lite: bool = False
    keeps_receipts: bool = True
    result: str = "SUCCESS"
    range_limit: int = 5_000
    range_error: str = "exceed max block range: {}"
    slow_above: int = 5_000
    down_from: int | None = None
    """The block from which event queries fail."""
    ours: tuple[int, ...] = ()
    asked: Counter[str] = field(default_factory=Counter)
    blocks_asked: list[int] = field(default_factory=list)
    ranges: list[range] = field(default_factory=list)
    """The ranges of the queries for our events, including refused ones."""

    async def __call__(self, request: httpx.Request) -> httpx.Response:
        path, body = request.url.path.strip("/"), json.loads(request.content)
        self.asked[body.get("method", path)] += 1
        if self.is_lite and path in CLOSED:
            return httpx.Response(200, text="this API is closed because this node is a lite fullnode")
        if body.get("method") == "eth_getLogs":
            return await self._logs(body["params"][0])
        if path == "jsonrpc":
            return httpx.Response(200, json={"result": self._rpc(body["method"], body["params"])})
        return httpx.Response(200, json=self._wallet(path, body))

    def _wallet(self, path: str, body: Any) -> Any:
        number = int(body.get("value", "0"), 16)
        is_solid = self.first_block <= number <= self.solid
        match path:
            case "walletsolidity/getblock":
                return self._block(self.solid, False)
            case "wallet/getblock":
                self.blocks_asked.append(int(body["id_or_num"]))
                return self._block(int(body["id_or_num"]), body["detail"])
            case "walletsolidity/gettransactionbyid" if is_solid:
                return self._transaction(number)
            case "walletsolidity/gettransactioninfobyid" if is_solid and self.keeps_receipts:
                receipt = {"energy_usage_total": 7, "result": self.result}
                log = {"address": USDT.hex()}
                return {"id": body["value"], "blockNumber": number, "fee": 345_000, "receipt": receipt, "log": [log]}
            case "wallet/getchainparameters":
                values = {"getEnergyFee": 100, "getRemoveThePowerOfTheGr": -1, "getTransactionFee": 1_000, "new": "x"}
                return {"chainParameter": [*({"key": key, "value": one} for key, one in values.items()), {"key": "z"}]}
            case "wallet/triggerconstantcontract" | "walletsolidity/triggerconstantcontract":
                return {"result": {"result": True}, "constant_result": ["06"]}
            case _:
                return {}

    def _rpc(self, method: str, params: Any) -> Any:
        if method == "eth_chainId":
            return "0xabababab"
        number = int(params[0], 16)
        if not self.first_block <= number <= self.solid + 19:
            return None
        if method == "eth_getTransactionByHash":
            return {"hash": params[0], "blockNumber": hex(number)}
        status = "0x1" if self.result == "SUCCESS" else "0x0"
        receipt = {"transactionHash": params[0], "blockNumber": hex(number), "status": status, "gasUsed": "0x7"}
        return receipt | {"logs": [self._log(number, bytes(32))]} if self.keeps_receipts else None

    def _block(self, number: int, detail: bool) -> Any:
        if 0 < number < self.first_block:
            return {}
        raw = {"number": number, "timestamp": time_of(number)} if number else {}
        block = {"blockID": f"{number:016x}" + "ab" * 24, "block_header": {"raw_data": raw}}
        return block | {"transactions": [self._transaction(number)]} if detail else block

    def _transaction(self, number: int) -> Any:
        call = {"contract_address": "41" + USDT.hex(), "data": "a9059cbb" + "00" * 64}
        raw = {"contract": [{"type": "TriggerSmartContract", "parameter": {"value": call}}]}
        return {"txID": transfer_in(number).hex(), "ret": [{"contractRet": self.result}], "raw_data": raw}

    def _log(self, number: int, topic: bytes) -> Any:
        at = {"blockNumber": hex(number), "logIndex": "0x0", "transactionHash": "0x" + transfer_in(number).hex()}
        return {"address": "0x" + USDT.hex(), "topics": ["0x" + topic.hex()], "data": "0x", **at}

    async def _logs(self, asked: Any) -> httpx.Response:
        blocks = range(int(asked["fromBlock"], 16), int(asked["toBlock"], 16) + 1)
        if asked["topics"]:
            self.ranges.append(blocks)
        if self.down_from is not None and blocks[-1] >= self.down_from:
            return httpx.Response(502, text="<html><h1>Bad Gateway</h1></html>")
        if len(blocks) - 1 > self.range_limit:
            error = {"code": -32602, "message": self.range_error.format(self.range_limit)}
            return httpx.Response(200, json={"error": error})
        if len(blocks) > self.slow_above:
            await trio.sleep_forever()
        numbers = [number for number in self.ours if number in blocks] if asked["topics"] else blocks
        indexed = [one for one in numbers if one >= self.first_block and one not in self.unindexed]
        return httpx.Response(200, json={"result": [self._log(one, OURS) for one in indexed if self.keeps_receipts]})


class FakeHttpClient:
    """Hands each request to a function instead of a socket."""

    def __init__(self, server: Any) -> None:
        self._transport = httpx.MockTransport(server)

    async def fetch(self, method: str, url: str, headers: Any, body: bytes, *, max_bytes: int) -> HttpResponse:
        response = await self._transport.handle_async_request(httpx.Request(method, url, headers=headers, content=body))
        assert len(response.content) <= max_bytes
        return HttpResponse(response.status_code, dict(response.headers), response.content)


@asynccontextmanager
async def quorum_of(*servers: Any, suffix: str = "", scans: Path | None = None) -> AsyncIterator[TronNodes]:
    """Yield a client for the nodes a.example, b.example …, whose entries end in `suffix`."""
    nodes = [
        TronNode(f"https://{name}.example{suffix}", lambda _url, server=server: FakeHttpClient(server))
        for name, server in zip("abc", servers, strict=False)
    ]
    yield TronNodes(nodes, ScanProgress(scans))
