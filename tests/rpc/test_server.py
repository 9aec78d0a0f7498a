"""The JSON-RPC server follows the protocol, enforces its limits and survives any input."""

import json
import socket
from typing import Any

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from node.chain.contract_calls import open_session
from node.chain.execution.transactions import sign
from node.chain.jsonrpc.server import BATCH_MAX, BODY_BYTES_MAX
from node.exits import UnavailableError
from tests.rpc.raw_http import call, exchange, http, post
from tests.rpc.stage import ACCOUNTS, SECRETS, SPEC, Served, served

pytestmark = pytest.mark.component


def post_all(*bodies: Any) -> list[Any]:
    return post_all_to(Served(), *bodies)


def post_all_to(chain: Served, *bodies: Any) -> list[Any]:
    async def main() -> list[Any]:
        async with served(chain) as url:
            return [await post(url, body) for body in bodies]

    return trio.run(main)


def test_responses_carry_request_ids_and_notifications_get_none() -> None:
    single, batch, note, notes = post_all(
        call("eth_chainId", number="a"),
        [call("eth_blockNumber", number=7), call("no_such", number=8), call("eth_getBalance", "0x12", number=9), 5],
        {"jsonrpc": "2.0", "method": "eth_chainId", "params": []},
        [{"method": "eth_chainId"}],
    )
    assert single == {"jsonrpc": "2.0", "id": "a", "result": hex(SPEC.chain_id)}
    assert batch[0] == {"jsonrpc": "2.0", "id": 7, "result": "0x1"}
    assert [one["error"]["code"] for one in batch[1:]] == [-32601, -32602, -32600]
    assert [one["id"] for one in batch] == [7, 8, 9, None]
    assert note is None
    assert notes is None


def test_oversized_or_malformed_requests_get_single_error() -> None:
    many, none, deep, junk, wrong = post_all(
        [call("eth_chainId")] * 10_000,
        [],
        b"[" * 100_000,
        b"\xff\xfe",
        call("eth_getLogs", {"fromBlock": "0x0", "toBlock": "0xffffff"}),
    )
    assert many["error"] == {
        "code": -32600,
        "message": f"a batch must have 1 to {BATCH_MAX} calls, but this one has 10000",
    }
    assert [one["error"]["code"] for one in (none, deep, junk)] == [-32600, -32700, -32700]
    assert wrong["error"]["code"] == -32602
    assert "beyond current head block" in wrong["error"]["message"]


def test_log_range_error_states_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.chain.jsonrpc.logs.BLOCKS_MAX", 3)
    chain = Served()
    for _ in range(5):
        chain.block()

    async def main() -> Any:
        async with served(chain) as url:
            return await post(url, call("eth_getLogs", {"fromBlock": "0x0", "toBlock": "latest"}))

    assert "request at most 3 at a time" in trio.run(main)["error"]["message"]


def test_too_many_logs_is_an_error_not_truncated(monkeypatch: pytest.MonkeyPatch) -> None:
    chain = Served()

    async def main() -> None:
        async with served(chain) as url:
            for nonce in range(3):  # one block each
                order = open_session(bytes([nonce]) * 16, bytes(32), bytes(32))
                raw = sign(SECRETS[0], SPEC.chain_id, nonce, order.to, order.data, order.gas)
                await post(url, call("eth_sendRawTransaction", "0x" + raw.hex()))
            every = call("eth_getLogs", {"fromBlock": "0x0", "toBlock": "latest"})
            monkeypatch.setattr("node.chain.jsonrpc.logs.LOGS_MAX", 3)
            assert len((await post(url, every))["result"]) == 3
            monkeypatch.setattr("node.chain.jsonrpc.logs.LOGS_MAX", 2)
            assert (await post(url, every))["error"]["code"] == -32005

    trio.run(main)


def test_foreign_origin_host_get_and_large_body_are_rejected() -> None:
    async def main() -> None:
        async with served(Served()) as url:
            host, body = url.removeprefix("http://"), json.dumps(call("eth_chainId")).encode()
            wanted = [
                (http(url, body, "Host: evil.example"), b"403"),
                (http(url, body, f"Host: {host}", "Origin: http://evil.example"), b"403"),
                (http(url, b"", method="GET"), b"405"),
                (http(url, bytes(BODY_BYTES_MAX + 1)), b"413"),
                (http(url, body, "Host: localhost"), b"200"),
                (http(url, body), b"200"),
            ]
            for raw, status in wanted:
                assert (await exchange(url, raw)).split(b" ")[1] == status
            assert (await post(url, call("eth_chainId")))["result"] == hex(SPEC.chain_id)

    trio.run(main)


@given(st.lists(st.binary(max_size=300), max_size=4))
def test_garbage_input_affects_only_its_connection(given_: list[bytes]) -> None:
    async def main() -> None:
        async with served(CHAIN) as url:
            for raw in given_:
                await exchange(url, raw)
                await exchange(url, http(url, raw))
            assert (await post(url, call("net_listening")))["result"] is True

    trio.run(main)


CHAIN = Served()
VALUES = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-5, 10**9)
    | st.text(max_size=8)
    | st.sampled_from(["0x", "0x0", "latest", "0x" + "11" * 20, "0x" + "22" * 32]),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.dictionaries(
            st.sampled_from(["to", "from", "data", "fromBlock", "topics", "address", "blockHash"]), inner, max_size=4
        )
    ),
    max_leaves=8,
)
METHODS = sorted(CHAIN.engine._ethereum._methods)


@given(st.sampled_from([*METHODS, "eth_sendRawTransaction"]), st.lists(VALUES, max_size=4))
def test_arbitrary_params_yield_result_or_known_error_code(method: str, params: list[Any]) -> None:
    async def main() -> Any:
        from node.chain.jsonrpc.server import RpcServer

        return json.loads(await RpcServer(CHAIN, 0).answer(json.dumps(call(method, *params)).encode()))

    result = trio.run(main)
    assert ("result" in result) != ("error" in result)
    if "error" in result:
        assert result["error"]["code"] in {-32602, -32601, -32000, -32001, -32005, 3}


def test_transaction_lifecycle_duplicates_and_sync_status() -> None:
    chain = Served()
    chain.makes_blocks = False
    order = open_session(bytes(16), bytes(32), bytes(32))
    raw = "0x" + sign(SECRETS[0], SPEC.chain_id, 0, order.to, order.data, order.gas).hex()
    foreign = "0x" + sign(SECRETS[0], 5, 0, order.to, order.data, order.gas).hex()
    who = "0x" + ACCOUNTS[0].hex()

    async def main() -> None:
        async with served(chain) as url:
            first = await post(url, call("eth_sendRawTransaction", raw))
            again = await post(url, call("eth_sendRawTransaction", raw))
            assert again["error"] == {"code": -32000, "message": "already known"}
            assert "for another chain" in (await post(url, call("eth_sendRawTransaction", foreign)))["error"]["message"]
            counts = [
                (await post(url, call("eth_getTransactionCount", who, tag)))["result"] for tag in ("pending", "latest")
            ]
            assert counts == ["0x1", "0x0"]
            assert (await post(url, call("eth_getTransactionReceipt", first["result"])))["result"] is None
            chain.block()
            receipt = (await post(url, call("eth_getTransactionReceipt", first["result"])))["result"]
            assert (receipt["status"], len(receipt["logs"])) == ("0x1", 1)
            assert (await post(url, call("eth_syncing")))["result"] is False
            chain.catching_up = 3, 17, 4_000
            heights = {"startingBlock": "0x3", "currentBlock": "0x11", "highestBlock": "0xfa0"}
            assert (await post(url, call("eth_syncing")))["result"] == heights

    trio.run(main)


def test_pending_transaction_is_visible_to_queries_and_filters() -> None:
    chain = Served()
    chain.makes_blocks = False
    order = open_session(bytes(16), bytes(32), bytes(32))
    raw = "0x" + sign(SECRETS[0], SPEC.chain_id, 0, order.to, order.data, order.gas).hex()

    async def main() -> None:
        async with served(chain) as url:
            number = (await post(url, call("eth_newPendingTransactionFilter")))["result"]
            name = (await post(url, call("eth_sendRawTransaction", raw)))["result"]
            waiting = (await post(url, call("eth_getTransactionByHash", name)))["result"]
            assert (waiting["hash"], waiting["blockHash"], waiting["from"]) == (name, None, "0x" + ACCOUNTS[0].hex())
            assert (await post(url, call("txpool_status")))["result"]["pending"] == "0x1"
            chain.block()
            mined = (await post(url, call("eth_getTransactionByHash", name)))["result"]
            assert (mined["blockNumber"], mined["blockTimestamp"]) == ("0x2", hex(SPEC.time_of(2)))
            changes = [(await post(url, call("eth_getFilterChanges", number)))["result"] for _ in range(2)]
            assert changes == [[name], []]
            assert (await post(url, call("eth_uninstallFilter", number)))["result"] is True
            assert (await post(url, call("eth_getFilterChanges", number)))["error"]["message"] == "filter not found"

    trio.run(main)


def test_rejections_use_messages_that_clients_match() -> None:
    def signed(secret: bytes, nonce: int, **options: int) -> str:
        order = open_session(bytes([nonce]) * 16, bytes(32), bytes(32))
        return "0x" + sign(secret, SPEC.chain_id, nonce, order.to, order.data, order.gas, **options).hex()

    chain = Served()
    first = signed(SECRETS[0], 0)
    chain_before = post_all_to(chain, call("eth_sendRawTransaction", first))
    assert "result" in chain_before[0]
    chain.makes_blocks = False
    answers = post_all_to(
        chain,
        *(
            call("eth_sendRawTransaction", raw)
            for raw in (
                signed(SECRETS[0], 0, fee=9_000),
                signed(b"\x77" * 32, 0),
                signed(SECRETS[0], 1, fee=9_000),
                signed(SECRETS[0], 1, fee=9_001),
                signed(SECRETS[0], 2, tip=9, fee=8),
                signed(SECRETS[0], 200),
            )
        ),
    )
    words = [
        "nonce too low: next nonce 1, tx nonce 0",
        "insufficient funds for gas * price + value",
        None,
        "replacement transaction underpriced",
        "max priority fee per gas higher than max fee per gas",
        "nonce too high",
    ]
    for answer, expected in zip(answers, words, strict=True):
        assert (answer.get("error") or {"code": None}).get("code") == (expected and -32000)
        assert expected is None or answer["error"]["message"].startswith(expected)


def test_cors_allows_only_configured_origins() -> None:
    wallet = "chrome-extension://nkbihfbeogaeaoehlefnkodbefgpgknn"

    async def main() -> None:
        async with served(Served(), wallet) as url:
            host, body = url.removeprefix("http://"), json.dumps(call("eth_chainId")).encode()
            listed = (f"Host: {host}", f"Origin: {wallet}", "Content-Type: application/json")
            for method, raw in (("OPTIONS", b""), ("POST", body)):
                answer = await exchange(url, http(url, raw, *listed, method=method))
                assert answer.startswith(b"HTTP/1.1 200")
                assert f"access-control-allow-origin: {wallet}\r\n".encode() in answer.lower()
            other = await exchange(url, http(url, body, f"Host: {host}", "Origin: https://other.example"))
            assert other.startswith(b"HTTP/1.1 403")
            assert b"network.rpc_origins" in other
            upgrade = (
                "Upgrade: websocket",
                "Connection: Upgrade",
                "Sec-WebSocket-Version: 13",
                "Sec-WebSocket-Key: eA==",
            )
            refused = await exchange(
                url, http(url, b"", f"Host: {host}", "Origin: https://other.example", *upgrade, method="GET")
            )
            assert refused.startswith(b"HTTP/1.1 403")

    trio.run(main)


def test_batch_of_1000_is_served_up_to_response_size_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    batch = [call("eth_getBlockByNumber", "latest", number=number) for number in range(1_000)]
    (answers,) = post_all(batch)
    assert [one["id"] for one in answers] == [*range(1_000)]
    assert all(one["result"]["number"] == "0x1" for one in answers)
    monkeypatch.setattr("node.chain.jsonrpc.server.ANSWER_BYTES_MAX", 5_000)
    (answers,) = post_all(batch)
    assert {one["error"]["code"] for one in answers if "error" in one} == {-32003}
    assert 2 <= sum("result" in one for one in answers) <= 5


def test_port_in_use_gives_actionable_error() -> None:
    from node.chain.jsonrpc.server import RpcServer

    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        with pytest.raises(UnavailableError, match=r"127\.0\.0\.1:\d+ .*or change network\.rpc"):
            trio.run(RpcServer(CHAIN, taken.getsockname()[1]).run)
