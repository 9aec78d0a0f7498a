"""Read-only JSON-RPC methods: block parameters, state overrides, gas estimates, logs and filters."""

from typing import Any

import pytest
from eth_account import Account

from consensus.ids import Address
from node.chain.contract_calls import open_session
from node.chain.execution.genesis import ADDRESSES
from node.chain.execution.transactions import read, sign
from node.chain.jsonrpc.views import RpcError
from tests.rpc.stage import ACCOUNTS, SECRETS, SPEC, Served, send_opening, send_raw

pytestmark = pytest.mark.component

ANCHORS = "0x" + ADDRESSES["LucidAnchors"].hex()
ME, OTHER = ("0x" + one.hex() for one in ACCOUNTS[:2])
STRANGE = "0x" + "aa" * 20
NUMBER, TIMESTAMP, SLOT_1 = ("0x" + code + "5f5260205ff3" for code in ("43", "42", "600154"))
"""Bytecode that returns the block number, the timestamp, or a storage word."""


def word(number: int) -> str:
    return "0x" + number.to_bytes(32, "big").hex()


def rpc(chain: Served, method: str, *params: Any) -> Any:
    return chain.engine._ethereum.answer(method, [*params])


def rpc_error(chain: Served, method: str, *params: Any) -> RpcError:
    with pytest.raises(RpcError) as caught:
        rpc(chain, method, *params)
    return caught.value


def opening(number: int) -> dict[str, str]:
    order = open_session(bytes([number]) * 16, bytes(32), bytes(32))
    return {"from": ME, "to": ANCHORS, "data": "0x" + order.data.hex()}


def chain_with_blocks(blocks: int) -> Served:
    chain = Served()
    for _ in range(blocks):
        chain.block()
    return chain


@pytest.mark.parametrize("at", [0, 1, 3])
def test_eth_call_uses_requested_block_and_pending_uses_next(at: int) -> None:
    chain = chain_with_blocks(2)
    block = rpc(chain, "eth_getBlockByNumber", hex(at))
    for code, field in ((NUMBER, "number"), (TIMESTAMP, "timestamp")):
        there = {STRANGE: {"code": code}}
        for named in (hex(at), block["hash"], {"blockHash": block["hash"], "requireCanonical": True}):
            assert int(rpc(chain, "eth_call", {"to": STRANGE}, named, there), 16) == int(block[field], 16)
    assert int(rpc(chain, "eth_call", {"to": STRANGE}, "pending", {STRANGE: {"code": NUMBER}}), 16) == 4


def test_overrides_are_applied_and_unsupported_ones_rejected() -> None:
    chain = Served()
    call = {"to": STRANGE}
    for override in ({"state": {word(1): word(9)}}, {"stateDiff": {word(1): word(9)}}):
        assert rpc(chain, "eth_call", call, "latest", {STRANGE: {"code": SLOT_1, **override}}) == word(9)
    assert rpc(chain, "eth_call", call, "latest", {STRANGE: {"code": NUMBER}}, {"number": "0x539"}) == word(1337)
    rich = {"from": STRANGE, "to": ME, "value": hex(10**20)}
    assert "insufficient funds" in rpc_error(chain, "eth_estimateGas", rich).message
    assert rpc(chain, "eth_estimateGas", rich, "latest", {STRANGE: {"balance": hex(10**20)}}) == hex(21_000)
    assert rpc(chain, "eth_getBalance", STRANGE) == "0x0"
    for accounts, block, word_ in (
        ({STRANGE: {"movePrecompileToAddress": ME}}, None, "movePrecompileToAddress"),
        ({STRANGE: {"state": {}, "stateDiff": {}}}, None, "both"),
        (None, {"withdrawals": []}, "withdrawals"),
    ):
        fault = rpc_error(chain, "eth_call", call, "latest", accounts, block)
        assert (fault.code, word_ in fault.message) == (-32602, True)


def test_revert_is_distinguished_from_other_failures() -> None:
    chain = Served()
    codes = {
        "0x5f5ffd": (3, "execution reverted"),
        "0xfe": (-32000, "invalid opcode"),
        "0x5b5f56": (-32000, "out of gas"),
    }
    for code, (number, words) in codes.items():
        call = {"to": STRANGE, "gas": hex(100_000)}  # the last one loops until it runs out of gas
        fault = rpc_error(chain, "eth_call", call, "latest", {STRANGE: {"code": code}})
        assert (fault.code, fault.message.startswith(words)) == (number, True)
    panic = "0x634e487b715f5260116020526024601cfd"
    fault = rpc_error(chain, "eth_call", {"to": STRANGE}, "latest", {STRANGE: {"code": panic}})
    assert fault.message == "execution reverted: arithmetic underflow or overflow (0x11)"


@pytest.mark.parametrize("listed", [[], [{"address": ANCHORS, "storageKeys": [word(0), word(7)]}]])
def test_gas_estimate_is_exact_minimum_including_access_list(listed: list[Any]) -> None:
    for spare, status in ((0, "0x1"), (-1, "0x0")):
        chain = Served()
        call = opening(1) | {"accessList": listed}
        gas = int(rpc(chain, "eth_estimateGas", call), 16) + spare
        fields = {"to": ANCHORS, "data": call["data"], "accessList": listed, "type": 2, "chainId": SPEC.chain_id}
        fees = {"nonce": 0, "gas": gas, "value": 0, "maxFeePerGas": 100, "maxPriorityFeePerGas": 1}
        raw = Account.sign_transaction(fields | fees, SECRETS[0]).raw_transaction
        assert rpc(chain, "eth_getTransactionReceipt", send_raw(chain, bytes(raw)))["status"] == status


def test_created_access_list_matches_touched_state_and_gas_used() -> None:
    chain = Served()
    made = rpc(chain, "eth_createAccessList", opening(1))
    assert {one["address"] for one in made["accessList"]} == {ANCHORS}
    assert made["accessList"][0]["storageKeys"]
    known = {"to": ANCHORS, "data": opening(1)["data"], "accessList": made["accessList"], "type": 2, "nonce": 0}
    fees = {"gas": 200_000, "value": 0, "maxFeePerGas": 100, "maxPriorityFeePerGas": 1, "chainId": SPEC.chain_id}
    name = send_raw(chain, bytes(Account.sign_transaction(known | fees, SECRETS[0]).raw_transaction))
    assert rpc(chain, "eth_getTransactionReceipt", name)["gasUsed"] == made["gasUsed"]
    assert rpc(chain, "eth_createAccessList", {"from": ME, "to": OTHER, "value": "0x1"}) == {
        "accessList": [],
        "gasUsed": hex(21_000),
    }
    assert rpc(chain, "eth_createAccessList", opening(1))["error"].startswith("execution reverted")


def test_invalid_log_queries_are_rejected() -> None:
    chain = Served()
    send_opening(chain, 1, 0)
    there = rpc(chain, "eth_getBlockByNumber", "latest")["hash"]
    assert len(rpc(chain, "eth_getLogs", {"fromBlock": "0x0", "toBlock": "latest", "address": [ANCHORS]})) == 1
    assert len(rpc(chain, "eth_getLogs", {"blockHash": there})) == 1
    for wanted, words in (
        ({"fromBlock": "0x0", "toBlock": "0x3"}, "beyond current head block"),
        ({"fromBlock": "0x2", "toBlock": "0x1"}, "invalid block range"),
        ({"blockHash": there, "fromBlock": "0x0"}, "cannot specify both"),
        ({"topics": [None] * 5}, "exceed max topics"),
    ):
        fault = rpc_error(chain, "eth_getLogs", wanted)
        assert (fault.code, words in fault.message) == (-32602, True)
    assert rpc_error(chain, "eth_getLogs", {"blockHash": word(5)}).message == "unknown block"


def test_filters_report_removed_and_new_entries_after_reorg() -> None:
    chain = Served()
    fork = chain.head
    logs, blocks = rpc(chain, "eth_newFilter", {"address": ANCHORS}), rpc(chain, "eth_newBlockFilter")
    first = send_opening(chain, 1, 0)
    (seen,) = rpc(chain, "eth_getFilterChanges", logs)
    assert (seen["transactionHash"], seen["removed"]) == (first, False)
    assert len(rpc(chain, "eth_getFilterChanges", blocks)) == 1
    chain.head = fork
    chain.block()
    second = send_opening(chain, 2, 0)
    gone, come = rpc(chain, "eth_getFilterChanges", logs)
    assert (gone["transactionHash"], gone["removed"], gone["blockHash"]) == (first, True, seen["blockHash"])
    assert (come["transactionHash"], come["removed"]) == (second, False)
    new = [rpc(chain, "eth_getBlockByNumber", hex(number))["hash"] for number in (2, 3)]
    assert rpc(chain, "eth_getFilterChanges", blocks) == new
    assert rpc(chain, "eth_getFilterChanges", logs) == []
    left = seen["blockHash"]
    assert rpc_error(chain, "eth_call", {"to": ME}, {"blockHash": left, "requireCanonical": True}).code == -32000
    assert rpc(chain, "eth_getBalance", ME, left) != rpc(chain, "eth_getBalance", ME, "earliest")


def test_failed_filter_poll_keeps_pending_changes(monkeypatch: pytest.MonkeyPatch) -> None:
    chain = Served()
    logs = rpc(chain, "eth_newFilter", {})
    send_opening(chain, 1, 0)
    with monkeypatch.context() as short:
        short.setattr("node.chain.jsonrpc.logs.LOGS_MAX", 0)
        assert rpc_error(chain, "eth_getFilterChanges", logs).code == -32005
    assert len(rpc(chain, "eth_getFilterChanges", logs)) == 1


def test_fee_history_reports_tip_percentiles() -> None:
    chain = Served()
    for nonce, (tip, number) in enumerate([(5, 1), (9, 2)]):
        order = open_session(bytes([number]) * 16, bytes(32), bytes(32))
        raw = sign(SECRETS[0], SPEC.chain_id, nonce, order.to, order.data, order.gas, tip=tip)
        one = read(raw, SPEC.chain_id)
        chain.mempool.learn(one.sender, *chain._account(one.sender))
        chain.mempool.add(one, raw)
    chain.block()
    history = rpc(chain, "eth_feeHistory", "0x2", "latest", [0, 40, 100])
    assert history["reward"] == [["0x0"] * 3, ["0x5", "0x5", "0x9"]]
    assert len(history["baseFeePerGas"]) == 3


def test_wrong_parameter_count_is_reported() -> None:
    chain = Served()
    assert rpc_error(chain, "eth_getBalance").message == "missing value for required argument 0"
    assert rpc_error(chain, "eth_chainId", 1).message == "too many arguments, want at most 0"
    assert "eth_sendRawTransaction" in rpc_error(chain, "eth_sendTransaction", {}).message
    assert Address(bytes.fromhex(ME[2:])) == ACCOUNTS[0]
