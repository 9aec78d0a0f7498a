"""The sandbox responds to any input with a JSON object and keeps running."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st
from trio.testing import memory_stream_pair

from consensus.ids import Address
from node.testbed.sandbox.blocks import FAUCET, FAUCET_ADDRESS
from node.testbed.sandbox.server import SandboxServer
from node.testbed.sandbox.wallet_api import WalletApi
from node.tron.transactions import ContractCall, Deploy, FreezeTrx, Staked, TrxTransfer
from tests.node.sandbox.stage import PEOPLE, STORES, TRX, Stage, creation

ENDPOINTS = [name for name in vars(WalletApi) if not name.startswith("_")]
FIELDS = [
    "address",
    "value",
    "num",
    "id_or_num",
    "owner_address",
    "contract_address",
    "data",
    "raw_data",
    "transaction",
]
JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(max_size=70) | st.binary(max_size=40).map(bytes.hex),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(FIELDS) | st.text(), inner, max_size=4),
    max_leaves=8,
)


@pytest.fixture(scope="module")
def stage(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stage]:
    one = Stage(tmp_path_factory.mktemp("sandbox") / "blocks")
    yield one
    one.box.close()


def _response(stage: Stage, path: str, body: bytes) -> Any:
    status, told = SandboxServer(stage.box, 1_000)._answer(path, {}, body)
    assert status in {200, 404}
    json.dumps(told)
    return told


def test_deeply_nested_json_is_rejected(stage: Stage) -> None:
    for deep in (b"[" * 1_900_000, b'{"a":' * 380_000):
        assert "at most 20000 lists and objects" in _response(stage, "wallet/getnowblock", deep)["Error"]


async def test_response_is_delayed_as_requested(stage: Stage, autojump_clock: object) -> None:
    server = SandboxServer(stage.box, 1_000)
    server._answer("sandbox/fault", {}, b'{"path": "wallet/getnowblock", "late_ms": 40000}')
    ours, theirs = memory_stream_pair()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(server.serve, theirs)
        for late_s in (40, 0):
            began = trio.current_time()
            await ours.send_all(b"GET /wallet/getnowblock HTTP/1.1\r\nhost: sandbox\r\n\r\n")
            assert (await ours.receive_some(1 << 16)).startswith(b"HTTP/1.1 200")
            assert trio.current_time() - began == late_s
            while (await ours.receive_some(1 << 16))[-1:] != b"}":
                pass
        nursery.cancel_scope.cancel()


def test_events_are_served_over_ethereum_json_rpc(tmp_path: Path) -> None:
    stage = Stage(tmp_path / "blocks")

    def rpc(method: str, *params: Any) -> Any:
        call = {"jsonrpc": "2.0", "id": 7, "method": method, "params": params}
        told = _response(stage, "jsonrpc", json.dumps([call]).encode())[0]
        assert told.pop("id") == 7
        return told.get("result", told.get("error"))

    made = stage.done(Deploy(FAUCET_ADDRESS, creation(STORES)), FAUCET, fee_limit=100 * TRX)
    address = Address(bytes.fromhex(made["contract_address"])[1:])
    words = [bytes(31) + bytes([one]) for one in (5, 6, 0)]
    calls = [stage.done(ContractCall(FAUCET_ADDRESS, address, one + one), FAUCET, fee_limit=100 * TRX) for one in words]
    block, topic = rpc("eth_getBlockByNumber", "0x3", False), f"0x{words[1].hex()}"
    assert rpc("eth_getLogs", {"fromBlock": "0x1", "toBlock": "latest", "topics": [[topic]]}) == [
        {
            "address": f"0x{address.hex()}",
            "topics": [topic],
            "data": "0x",
            "blockHash": block["hash"],
            "blockNumber": "0x3",
            "transactionHash": f"0x{calls[1]['id']}",
            "transactionIndex": "0x0",
            "logIndex": "0x0",
            "removed": False,
        }
    ]
    assert block["transactions"] == [f"0x{calls[1]['id']}"]
    every = {"fromBlock": "0x0", "address": address.hex()}
    assert len(rpc("eth_getLogs", every)) == 3
    assert rpc("eth_getLogs", every | {"address": [PEOPLE[0].hex()]}) == []
    assert (rpc("eth_blockNumber"), rpc("eth_getBlockByNumber", "finalized", False)["number"]) == ("0x4", "0x2")
    assert rpc("eth_chainId") == f"0x{stage.box.blocks[0].id[-4:].hex()}"
    stage.box.skip(5_001)
    assert "max block range" in rpc("eth_getLogs", every)["message"]
    assert rpc("eth_sendTransaction")["code"] == -32601
    stage.box.close()


@given(name=st.sampled_from(ENDPOINTS), asked=JSON)
def test_arbitrary_json_gets_a_json_response(stage: Stage, name: str, asked: Any) -> None:
    assert isinstance(_response(stage, f"wallet/{name}", json.dumps(asked).encode()), dict | list)
    assert isinstance(_response(stage, "jsonrpc", json.dumps(asked).encode()), dict | list)


@given(body=st.binary(max_size=200))
def test_non_json_body_gets_a_json_response(stage: Stage, body: bytes) -> None:
    for path in ("wallet/getblock", "jsonrpc", "sandbox/mine/"):
        assert isinstance(_response(stage, path, body), dict | list)


@given(at=st.integers(0, 400), flips=st.binary(min_size=1, max_size=4), cut=st.integers(0, 40))
def test_damaged_transaction_changes_no_state(stage: Stage, at: int, flips: bytes, cut: int) -> None:
    before = stage.box.world.root
    for operation in (TrxTransfer(FAUCET_ADDRESS, PEOPLE[0], TRX), FreezeTrx(FAUCET_ADDRESS, TRX, Staked.ENERGY)):
        wire = stage.signed(operation, FAUCET).wire
        offset = at % len(wire)
        damaged = (wire[:offset] + flips + wire[offset + len(flips) :])[: len(wire) - cut]
        if damaged != wire:
            told = _response(stage, "wallet/broadcasthex", json.dumps({"transaction": damaged.hex()}).encode())
            assert not told.get("result"), told
    assert stage.box.mine().transactions == ()
    assert stage.box.world.root == before
