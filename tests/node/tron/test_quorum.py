"""Slow, busy, broken or dishonest TRON nodes: a result is trusted when two nodes agree on it."""

import json
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import httpx
import pytest
import trio
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import NameOID
from hypothesis import given
from hypothesis import strategies as st

from consensus.ids import Address, Digest
from node.exits import UnavailableError, UsageError
from node.tron import responses
from node.tron.nodes.client import TronNode, open_node
from node.tron.nodes.connection import PAUSES_S
from node.tron.nodes.quorum import BroadcastRefusedError
from node.tron.responses import BadTronResponseError, Outcome, OutcomeState
from node.tron.transactions import SignedTransaction
from node.tron.worker_client import check_urls
from tests.node.tor.socks_port import socks_port
from tests.node.tron.java_tron import quorum_of

BEGAN = 1_800_000_000_000
TOKEN, ME = Address(b"\x22" * 20), Address(b"\x11" * 20)
NAME = Digest(b"\x77" * 32)
SIGNED = SignedTransaction(b"raw", (bytes(65),))


class FakeTron:
    """A node of a chain with a block every three seconds, and a missed slot after every seventh block."""

    def __init__(self, solid: int = 20_000) -> None:
        self.solid, self.asked, self.logs = solid, [], []
        self.changed: dict[str, Any] = {}
        """Response overrides by path. A list gives successive responses."""

    def time(self, number: int) -> int:
        return BEGAN + 3_000 * (number + number // 7)

    def block(self, number: int) -> Any:
        name = number.to_bytes(8, "big").hex() + f"{number:048x}"
        return {"blockID": name, "block_header": {"raw_data": {"number": number, "timestamp": self.time(number)}}}

    def __call__(self, request: httpx.Request) -> httpx.Response:
        path, body = request.url.path.strip("/"), json.loads(request.content)
        self.asked.append(path)
        said = self.changed.get(path)
        if isinstance(said, list):
            said = said.pop(0) if said else None
        if isinstance(said, httpx.Response):
            return said
        return httpx.Response(200, json=self.answer(path, body) if said is None else said)

    def answer(self, path: str, body: Any) -> Any:
        match path:
            case "walletsolidity/getblock":
                return self.block(self.solid)
            case "wallet/getblock":
                return self.block(int(body["id_or_num"]))
            case "jsonrpc":
                (asked,) = body["params"]
                first, last = int(asked["fromBlock"], 16), int(asked["toBlock"], 16)
                matches = [log for log in self.logs if first <= int(log["blockNumber"], 16) <= last]
                return {"error": {"code": -32005}} if len(matches) > 3 or last - first > 5000 else {"result": matches}
            case "wallet/broadcasthex":
                return {"result": True}
            case _:
                return {}


def log(block: int, index: int = 0) -> Any:
    name = (1000 * block + index).to_bytes(32, "big").hex()
    at = {"blockNumber": hex(block), "logIndex": hex(index), "transactionHash": "0x" + name}
    return {"address": "0x" + TOKEN.hex(), "topics": ["0x" + "ab" * 32], "data": "0x", **at}


@pytest.mark.parametrize(
    "bad",
    [
        httpx.Response(502),
        httpx.Response(503),
        httpx.Response(200),
        httpx.Response(200, text="<html>"),
        httpx.Response(200, text="[" * 3_000),
        [],
        {"Error": "class java.lang.NullPointerException : null"},
        {"blockID": "00" * 32, "block_header": {"raw_data": {"number": 5}}},
    ],
    ids=range(8),
)
async def test_invalid_response_is_retried_and_then_reported(bad: Any, autojump_clock: Any) -> None:
    fake = FakeTron()
    async with quorum_of(fake) as nodes:
        fake.changed["walletsolidity/getblock"] = [bad] * len(PAUSES_S)
        assert (await nodes.head()).ref.number == 20_000
        fake.changed["walletsolidity/getblock"] = [bad] * 10
        with pytest.raises(
            UnavailableError, match=r"walletsolidity/getblock to the TRON node a\.example failed 5 times \(.+\)"
        ):
            await nodes.head()


async def test_unresponsive_node_times_out_within_two_minutes(autojump_clock: Any) -> None:
    async def silent(request: httpx.Request) -> httpx.Response:
        await trio.sleep_forever()

    async with quorum_of(silent) as nodes:
        with trio.fail_after(120), pytest.raises(UnavailableError, match="no response within 20 s"):
            await nodes.prices()


async def test_two_nodes_are_compared_at_the_lower_head(autojump_clock: Any) -> None:
    one, other = FakeTron(20_000), FakeTron(19_990)
    async with quorum_of(one, other) as nodes:
        assert (await nodes.head()).ref.number == 19_990
        other.changed["wallet/getblock"] = FakeTron().block(19_990) | {"blockID": f"{19_990:016x}" + "ee" * 24}
        with pytest.raises(UnavailableError, match=r"(?s)disagree .* block 19990: .*example reports .*example "):
            await nodes.head()


async def test_quorum_is_two_of_three_but_not_one_of_two(autojump_clock: Any) -> None:
    broken = FakeTron()
    broken.changed["wallet/getblock"] = httpx.Response(503)
    async with quorum_of(broken, FakeTron(), FakeTron()) as nodes:
        assert await nodes.genesis() == bytes(32)
    async with quorum_of(broken, FakeTron()) as nodes:
        with pytest.raises(UnavailableError, match=r"a\.example .*HTTP 503"):
            await nodes.genesis()


async def test_events_are_complete_despite_result_limits(autojump_clock: Any) -> None:
    fake = FakeTron()
    fake.logs = [log(block, index) for block in (99, 100, 101, 6_000, 13_999, 14_000) for index in range(3)]
    async with quorum_of(fake) as nodes:
        logs = await nodes.logs(TOKEN, [b"\xab" * 32], fake.time(100), fake.time(14_000))
        assert [(one.block, one.position) for one in logs] == [
            (block, index) for block in (100, 101, 6_000, 13_999) for index in range(3)
        ]
        assert fake.asked.count("wallet/getblock") < 40
        fake.logs += [log(7_000, index) for index in range(4)]
        with pytest.raises(UnavailableError, match="events of block 7000"):
            await nodes.logs(TOKEN, [], fake.time(100), fake.time(14_000))
        with pytest.raises(UnavailableError, match="final only up to"):
            await nodes.logs(TOKEN, [], fake.time(100), fake.time(20_001))


async def test_events_omitted_by_one_node_are_detected(autojump_clock: Any) -> None:
    honest, other = FakeTron(), FakeTron()
    honest.logs, other.logs = [log(5), log(6)], [log(5)]
    async with quorum_of(honest, other) as nodes:
        with pytest.raises(UnavailableError, match="disagree about events"):
            await nodes.logs(TOKEN, [], BEGAN, honest.time(100))


def info(**more: Any) -> Any:
    return {"id": NAME.hex(), "blockNumber": 9, "receipt": {"energy_usage_total": 7}, **more}


async def test_transaction_outcome_requires_both_nodes_to_agree(autojump_clock: Any) -> None:
    one, other = FakeTron(), FakeTron()
    path, before, after = "walletsolidity/gettransactioninfobyid", one.time(30_000), one.time(10)
    async with quorum_of(one, other) as nodes:
        assert (await nodes.outcome(NAME, before)).state is OutcomeState.WAITING
        assert (await nodes.outcome(NAME, after)).state is OutcomeState.EXPIRED
        other.solid = 5  # lagging: this node may still see the transaction
        assert (await nodes.outcome(NAME, after)).state is OutcomeState.WAITING
        other.solid = one.solid
        one.changed[path] = info()
        assert (await nodes.outcome(NAME, before)).state is OutcomeState.WAITING
        with pytest.raises(UnavailableError, match="disagree"):
            await nodes.outcome(NAME, after)
        other.changed[path] = info()
        assert await nodes.outcome(NAME, after) == Outcome(OutcomeState.SOLID, 9, 7)
        for fake in (one, other):
            fake.changed[path] = info(receipt={"result": "OUT_OF_ENERGY"}, result="FAILED", fee=5)
        failed = await nodes.outcome(NAME, after)
        assert (failed.state, failed.fee, failed.reason) == (OutcomeState.FAILED, 5, "OUT_OF_ENERGY")
        one.changed[path] = other.changed[path] = info(id="00" * 32)
        with pytest.raises(UnavailableError, match="a different transaction"):
            await nodes.outcome(NAME, after)


async def test_broadcast_succeeds_when_one_node_accepts_it(autojump_clock: Any) -> None:
    one, other = FakeTron(), FakeTron()
    path = "wallet/broadcasthex"
    async with quorum_of(one, other) as nodes:
        one.changed[path] = {"code": "SIGERROR", "message": b"validate \x1b[2Jsignature".hex()}
        await nodes.send(SIGNED)
        other.changed[path] = [{"code": "SERVER_BUSY"}, {"code": "DUP_TRANSACTION_ERROR"}]
        await nodes.send(SIGNED)
        other.changed[path] = httpx.Response(503)
        with pytest.raises(BroadcastRefusedError, match=r"^a\.example: SIGERROR: validate  \[2Jsignature$"):
            await nodes.send(SIGNED)
        one.changed[path] = httpx.Response(503)
        with pytest.raises(UnavailableError, match="HTTP 503"):
            await nodes.send(SIGNED)


def test_contract_revert_reason_is_reported() -> None:
    why = bytes.fromhex("08c379a0") + (32).to_bytes(32, "big") + (6).to_bytes(32, "big") + b"paused".ljust(32, b"\0")
    said = {"result": {"result": True, "message": b"REVERT opcode executed".hex()}, "constant_result": [why.hex()]}
    assert responses.view_in(said | {"energy_used": 5}) == (why, 5, "paused")


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=8) | st.sampled_from(["00" * 32, "41"]),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=8), inner, max_size=3),
    max_leaves=8,
)
KEYS = [
    "blockID",
    "block_header",
    "raw_data",
    "number",
    "timestamp",
    "balance",
    "frozenV2",
    "unfrozenV2",
    "type",
    "account_resource",
    "owner_permission",
    "active_permission",
    "keys",
    "address",
    "weight",
    "threshold",
    "chainParameter",
    "key",
    "value",
    "result",
    "message",
    "constant_result",
    "id",
    "receipt",
    "contractResult",
    "log",
    "topics",
    "data",
    "blockNumber",
    "logIndex",
    "transactionHash",
]
NODES_JSON = st.recursive(
    JSON, lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.sampled_from(KEYS), inner, max_size=6)
)


@given(NODES_JSON)
def test_any_response_parses_or_raises_bad_response(said: Any) -> None:
    readers = [responses.block_in, responses.prices_in, responses.view_in, responses.logs_in]
    readers += [lambda one: responses.account_in(one, one), lambda one: responses.outcome_in(one, NAME)]
    for read in readers:
        with suppress(BadTronResponseError):
            read(said)


@pytest.mark.parametrize(
    ("urls", "may_be_plain", "says"),
    [
        ([], True, "add two"),
        (["http://127.0.0.1:9090"], False, "would bypass Tor"),
        (["http://api.example.org"], True, "not a valid URL"),
        (["https://user:secret@api.example.org"], True, "not a valid URL"),
        (["https://api.example.org/a?b"], True, "not a valid URL"),
        (["ftp://api.example.org"], True, "not a valid URL"),
        (["https://api.example.org"] * 2, True, "twice"),
    ],
)
def test_invalid_url_or_one_that_bypasses_tor_is_rejected(urls: list[str], may_be_plain: bool, says: str) -> None:
    with pytest.raises(UsageError, match=says):
        check_urls(urls, may_be_plain)
    check_urls(["https://api.example.org", f"http://{'a' * 56}.onion/path"], may_be_plain=False)


async def test_onion_is_reached_through_tor_without_dns_lookup() -> None:
    heard: list[bytes] = []

    async def serve(stream: trio.SocketStream) -> None:
        await stream.receive_some(3)
        await stream.send_all(b"\x05\x02")
        heard.append(bytes(await stream.receive_some(1000)))
        await stream.send_all(b"\x01\x00\x05\x00\x00\x01" + bytes(6))
        heard.append(bytes(await stream.receive_some(10_000)))
        body = json.dumps(FakeTron().block(7)).encode()
        await stream.send_all(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%b" % (len(body), body))
        await stream.aclose()

    url = f"http://{'a' * 56}.onion"
    async with socks_port(serve) as socks, open_node(url, socks) as node:
        assert (await node.chain.solid()).ref.number == 7
    assert ("a" * 56 + ".onion").encode() + b"\0\x50" in heard[0]
    assert heard[1].startswith(b"POST /walletsolidity/getblock HTTP/1.1\r\n")
    assert b"python" not in heard[1]


def self_signed_certificate(host: str, folder: Path) -> ssl.SSLContext:
    key, name = ec.generate_private_key(ec.SECP256R1()), x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, host)])
    day = datetime(2026, 1, 1, tzinfo=UTC)
    made = x509.CertificateBuilder(name, name, key.public_key(), 5, day, day + timedelta(days=10_000))
    made = made.add_extension(x509.SubjectAlternativeName([x509.DNSName(host)]), critical=False)
    secret = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    folder.write_bytes(secret + made.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM))
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(folder)
    return context


async def test_man_in_the_middle_behind_tor_fails_certificate_check(tmp_path: Path, monkeypatch: Any) -> None:
    monkeypatch.setattr("node.tron.nodes.connection.PAUSES_S", ())
    context = self_signed_certificate("tron.example", tmp_path / "pem")
    asked_for: list[str | None] = []
    context.sni_callback = lambda _sock, name, _context: asked_for.append(name)

    async def serve(stream: trio.SocketStream) -> None:
        await stream.receive_some(3)
        await stream.send_all(b"\x05\x02")
        await stream.receive_some(1000)
        await stream.send_all(b"\x01\x00\x05\x00\x00\x01" + bytes(6))
        with pytest.raises(trio.BrokenResourceError):
            await trio.SSLStream(stream, context, server_side=True).do_handshake()
            await trio.sleep(0)

    async with socks_port(serve) as socks, open_node("https://tron.example", socks) as node:
        with pytest.raises(UnavailableError, match="certificate verify failed"):
            await node.chain.solid()
    assert asked_for == ["tron.example"] * 3, "other exits are tried"


async def test_missing_tor_is_reported(monkeypatch: Any) -> None:
    monkeypatch.setattr("node.tron.nodes.connection.PAUSES_S", ())
    async with open_node("https://api.example.org", Path("/nowhere/socks")) as node:
        with pytest.raises(UnavailableError, match="is tor running"):
            await node.chain.solid()


@asynccontextmanager
async def node_on_loopback(serve: Any) -> AsyncIterator[TronNode]:
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    url = f"http://127.0.0.1:{listener.socket.getsockname()[1]}"
    async with trio.open_nursery() as nursery, open_node(url, None) as node:
        nursery.start_soon(trio.serve_listeners, serve, [listener])
        yield node
        nursery.cancel_scope.cancel()


async def test_oversized_response_is_refused(monkeypatch: Any) -> None:
    monkeypatch.setattr("node.tron.nodes.connection.PAUSES_S", ())
    monkeypatch.setattr("node.tron.nodes.connection.ANSWER_BYTES_MAX", 10)

    async def serve(stream: trio.SocketStream) -> None:
        await stream.send_all(b"HTTP/1.1 200 OK\r\ncontent-length: 11\r\n\r\n" + bytes(11))
        await trio.sleep_forever()

    async with node_on_loopback(serve) as node:
        with pytest.raises(UnavailableError, match="larger than 10 bytes"):
            await node.prices()


async def test_cancelled_request_hangs_up_on_a_node_that_keeps_sending() -> None:
    request, hung_up = trio.CancelScope(), trio.Event()

    async def serve(stream: trio.SocketStream) -> None:
        await stream.receive_some()
        await stream.send_all(b"HTTP/1.1 200 OK\r\ncontent-length: 1000000\r\n\r\n")
        request.cancel()
        with suppress(trio.BrokenResourceError):
            while True:
                await stream.send_all(b" ")
                await trio.sleep(0.01)
        hung_up.set()

    async with node_on_loopback(serve) as node:
        with request:
            await node.prices()
        with trio.fail_after(60):
            await hung_up.wait()
    assert request.cancelled_caught
