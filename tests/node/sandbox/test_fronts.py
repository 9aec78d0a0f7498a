"""The sandbox's fronts give the responses that we expect of java-tron 4.8.0 and TronGrid, gaps and refusals included.

The expected values are written out here. No real node or recorded response is compared, so these tests cannot detect a
misunderstanding that the sandbox shares.
"""

import json
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import httpx
import pytest
import trio

from consensus.ids import Address
from node.exits import UnavailableError
from node.testbed.sandbox.blocks import FAUCET, FAUCET_ADDRESS, MAINNET_HEIGHT
from node.testbed.sandbox.fronts import Front
from node.testbed.sandbox.process import sandbox
from node.testbed.sandbox.server import SandboxServer, serve_sandbox
from node.tron.transactions import ContractCall, Deploy, SignedTransaction, TrxTransfer, txid
from tests.node.sandbox.stage import KEYS, PEOPLE, STORES, TRX, Stage, creation


class AskedFront:
    """A front of an in-process sandbox, asked without HTTP."""

    def __init__(self, stage: Stage, kind: str, **settings: Any) -> None:
        self._server = SandboxServer(stage.box, 3_000)
        self.front = Front(stage.box, kind)
        self.front.change(settings)

    def ask(self, path: str, **fields: Any) -> Any:
        status, response = self._server._answer(path, {}, json.dumps(fields).encode(), self.front)
        assert status == 200
        return response

    def rpc(self, method: str, *params: Any) -> Any:
        response = self.ask("jsonrpc", method=method, params=params, id=1)
        return response.get("error") or response["result"]

    def broadcast(self, signed: SignedTransaction) -> tuple[bool, str, str]:
        response = self.ask("wallet/broadcasthex", transaction=signed.wire.hex())
        return response["result"], response["code"], response["message"]


@pytest.fixture
def stage(tmp_path: Path) -> Iterator[Stage]:
    one = Stage(tmp_path / "blocks", height=MAINNET_HEIGHT)
    yield one
    one.box.close()


def _log_events(stage: Stage, count: int) -> tuple[Address, list[dict[str, Any]]]:
    """Deploy a contract and emit one event in each of `count` blocks; return the contract and the receipts."""
    made = stage.done(Deploy(FAUCET_ADDRESS, creation(STORES)), FAUCET, fee_limit=100 * TRX)
    address = Address(bytes.fromhex(made["contract_address"])[1:])
    call = ContractCall(FAUCET_ADDRESS, address, bytes(64))
    return address, [stage.done(call, FAUCET, fee_limit=100 * TRX) for _ in range(count)]


def test_chain_parameters_include_a_negative_and_omitted_values(stage: Stage) -> None:
    rows = AskedFront(stage, "permissive").ask("wallet/getchainparameters")["chainParameter"]
    assert len(rows) == 73
    assert {"key": "getRemoveThePowerOfTheGr", "value": -1} in rows
    assert {"key": "getAllowPBFT"} in rows


def test_changed_price_is_listed_and_charged(stage: Stage) -> None:
    stage.box.set_parameter("getEnergyFee", 210)
    assert {"key": "getEnergyFee", "value": 210} in stage.wallet.getchainparameters({})["chainParameter"]
    receipt = _log_events(stage, 1)[1][0]["receipt"]
    assert receipt["energy_fee"] == 210 * receipt["energy_usage_total"]
    for name, value in (("getEnergyFee", 0), ("getNothing", 1)):
        with pytest.raises(ValueError, match=name):
            stage.box.set_parameter(name, value)


def test_lite_node_has_block_zero_without_a_time_and_only_recent_blocks(stage: Stage) -> None:
    lite = AskedFront(stage, "lite")
    first = MAINNET_HEIGHT - 65_535
    genesis, pruned, oldest = (lite.ask("wallet/getblock", id_or_num=str(at)) for at in (0, first - 1, first))
    assert not {"number", "timestamp"} & genesis["block_header"]["raw_data"].keys()
    assert pruned == {}
    assert oldest["block_header"]["raw_data"]["number"] == first
    assert lite.rpc("eth_getBlockByNumber", hex(first - 1), False) is None
    assert AskedFront(stage, "full").ask("wallet/getblock", id_or_num="1")["blockID"].startswith(f"{1:016x}")


def test_lite_node_closes_history_queries_but_not_json_rpc(stage: Stage) -> None:
    _, (info,) = _log_events(stage, 1)
    lite = AskedFront(stage, "lite")
    for path in ("wallet/gettransactioninfobyid", "walletsolidity/gettransactionbyid", "wallet/getblockbynum"):
        assert lite.ask(path, value=info["id"]) == "this API is closed because this node is a lite fullnode"
    receipt = lite.rpc("eth_getTransactionReceipt", f"0x{info['id']}")
    assert (receipt["status"], len(receipt["logs"])) == ("0x1", 1)
    assert int(receipt["gasUsed"], 16) == info["receipt"]["energy_usage_total"]
    (listed,) = lite.ask("wallet/getblock", detail=True)["transactions"]
    assert (listed["txID"], listed["ret"]) == (info["id"], [{"contractRet": "SUCCESS"}])
    lite.front.change({"history_queries": True})
    assert lite.ask("wallet/gettransactioninfobyid", value=info["id"]) == info
    assert lite.ask("wallet/gettransactioninfobyblocknum", num=info["blockNumber"]) == [info]


def test_event_queries_have_silent_gaps_and_loud_limits(stage: Stage) -> None:
    address, infos = _log_events(stage, 3)
    head = stage.box.head.number
    wanted = {"address": f"0x{address.hex()}", "fromBlock": hex(head - 5_000), "toBlock": hex(head + 10)}
    assert len(AskedFront(stage, "full").rpc("eth_getLogs", wanted)) == 3
    assert len(AskedFront(stage, "full", logs_from=infos[2]["blockNumber"]).rpc("eth_getLogs", wanted)) == 1
    older = f"0x{stage.box.block(head - 1).id.hex()}"
    assert [log["blockHash"] for log in AskedFront(stage, "full").rpc("eth_getLogs", {"blockHash": older})] == [older]
    assert AskedFront(stage, "full", log_blocks=4_999).rpc("eth_getLogs", wanted) == {
        "code": -32602,
        "message": "exceed max block range: 4999",
        "data": "{}",
    }
    assert AskedFront(stage, "full", log_results=2).rpc("eth_getLogs", wanted) == {
        "code": -32005,
        "message": "query returned more than 2 results",
        "data": "{}",
    }


def test_node_without_transaction_history_has_no_receipts_or_events(stage: Stage) -> None:
    _, (info,) = _log_events(stage, 1)
    node = AskedFront(stage, "full", transaction_history=False)
    assert node.ask("wallet/gettransactioninfobyid", value=info["id"]) == {}
    assert node.ask("wallet/gettransactioninfobyblocknum", num=info["blockNumber"]) == []
    assert node.rpc("eth_getTransactionReceipt", f"0x{info['id']}") is None
    assert node.rpc("eth_getLogs", {"fromBlock": hex(info["blockNumber"])}) == []
    assert node.ask("wallet/gettransactionbyid", value=info["id"])["txID"] == info["id"]
    transaction = node.rpc("eth_getTransactionByHash", f"0x{info['id']}")
    assert (transaction["hash"], transaction["blockNumber"], transaction["gas"]) == (
        f"0x{info['id']}",
        hex(info["blockNumber"]),
        "0x0",
    )


def test_simulation_can_be_off_and_never_reads_old_state(stage: Stage) -> None:
    address, _ = _log_events(stage, 0)
    call = {"to": f"0x{address.hex()}", "data": "0x"}
    node = AskedFront(stage, "full")
    assert node.rpc("eth_call", call, "latest") == "0x"
    assert "QUANTITY not supported" in node.rpc("eth_call", call, hex(stage.box.head.number))["message"]
    node.front.change({"constant_calls": False})
    response = node.ask("wallet/triggerconstantcontract", owner_address=PEOPLE[0].hex(), contract_address=address.hex())
    assert bytes.fromhex(response["result"]["message"]) == b"this node does not support constant"
    assert node.rpc("eth_call", call, "latest")["code"] == -32600


def test_cache_calls_a_refused_transaction_a_duplicate_for_an_hour(stage: Stage) -> None:
    provider, full = AskedFront(stage, "provider"), AskedFront(stage, "full")
    signed = stage.signed(TrxTransfer(PEOPLE[0], FAUCET_ADDRESS, TRX), KEYS[0], lives_ms=7_200_000)
    refusal = provider.broadcast(signed)
    assert refusal[:2] == (False, "CONTRACT_VALIDATE_ERROR")
    assert full.broadcast(signed) == full.broadcast(signed) == refusal
    stage.fund(PEOPLE[0])
    assert provider.broadcast(signed) == (False, "DUP_TRANSACTION_ERROR", "Transaction already exists.")
    stage.box.warp(3_600_000)
    assert provider.broadcast(signed) == (True, "SUCCESS", "")
    assert full.broadcast(signed) == (False, "DUP_TRANSACTION_ERROR", "Dup transaction.")


def test_newest_state_includes_pending_transactions(stage: Stage) -> None:
    signed = stage.signed(TrxTransfer(FAUCET_ADDRESS, PEOPLE[0], TRX), FAUCET)
    node = AskedFront(stage, "full")
    node.broadcast(signed)
    assert node.ask("wallet/getaccount", address=PEOPLE[0].hex())["balance"] == TRX
    assert node.ask("walletsolidity/getaccount", address=PEOPLE[0].hex()) == {}
    assert node.ask("wallet/gettransactioninfobyid", value=txid(signed.raw).hex()) == {}


@pytest.mark.parametrize(
    ("key", "status", "message"),
    [
        ("k", 403, "The key exceeds the frequency limit(3), and the query server is suspended for 25s"),
        ("", 429, "request rate exceeded the allowed_rps(3), and the query server is suspended for 25 s"),
    ],
)
def test_provider_bans_for_25_seconds(stage: Stage, key: str, status: int, message: str) -> None:
    front = AskedFront(stage, "provider", api_key=key).front
    answers = [front.admit("jsonrpc", key.encode(), at) for at in (0, 0.25, 0.5, 1, 1.125, 26, 26.125)]
    assert [answer is None for answer in answers] == [True, True, True, True, False, False, True]
    assert answers[4] == (status, {"Error": message})
    assert front.counts() == {"requests": 7, "refused": 2, "bans": 1, "paths": {"jsonrpc": 7}}


async def _post(url: str, key: str = "") -> httpx.Response:
    post = partial(httpx.post, url, json={}, headers={"TRON-PRO-API-KEY": key}, trust_env=False, timeout=60)
    return await trio.to_thread.run_sync(partial(post, verify=False))  # plain HTTP: loading certificates is wasted


async def test_fronts_serve_one_chain_on_their_own_ports(tmp_path: Path) -> None:
    async with sandbox(tmp_path, height=MAINNET_HEIGHT) as running:
        lite = await running.front("lite")
        provider = await running.front("provider", api_key="k", rate=2, window_ms=3_600_000, ban_ms=3_600_000)
        await running.skip(1_000)
        paths = {lite.url: "wallet/getblock", lite.solidity_url: "walletsolidity/getblock", lite.jsonrpc_url: "jsonrpc"}
        assert len(paths) == 3
        for url, own in paths.items():
            for path in (*paths.values(), "walletsolidity/getchainparameters", "sandbox/mine"):
                assert (await _post(f"{url}/{path}")).status_code == (200 if path == own else 405)
        closed = await _post(f"{lite.url}/wallet/getblockbynum")
        assert (closed.status_code, closed.text) == (200, "this API is closed because this node is a lite fullnode")
        await lite.change(jsonrpc=False)
        with pytest.raises(httpx.TransportError):
            await _post(f"{lite.jsonrpc_url}/jsonrpc")

        endpoint = f"{provider.url}/wallet/getblock"
        answers = [await _post(endpoint, key) for key in "xkkk"]
        assert [answer.status_code for answer in answers] == [401, 200, 200, 403]
        assert answers[1].json()["block_header"]["raw_data"]["number"] == MAINNET_HEIGHT + 1_000
        assert await provider.counts() == {"requests": 4, "refused": 2, "bans": 1, "paths": {"wallet/getblock": 4}}
        assert (await running.counts())["requests"] == 0
        for kind, settings in (("archive", {}), ("lite", {"rate": "3"}), ("lite", {"speed": 3})):
            with pytest.raises(UnavailableError, match=r"unknown|not a valid"):
                await running.front(kind, **settings)


async def test_front_on_a_busy_port_is_refused(tmp_path: Path) -> None:
    (busy,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with busy:
        port = busy.socket.getsockname()[1]
        with pytest.raises(UnavailableError, match=f"cannot listen on port {port}"):
            async with serve_sandbox(tmp_path, fronts=[("provider", {}, port)]):
                pass
