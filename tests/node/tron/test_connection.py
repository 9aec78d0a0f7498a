"""Rate limits, bans, API keys and error messages of TRON nodes, in simulated time."""

import math
import random
from collections.abc import Callable
from pathlib import Path

import httpx
import pytest
import trio
from trio.testing import MockClock

from node.exits import UnavailableError, UsageError
from node.home.data_directory import Home
from node.home.settings_file import parse_setting
from node.runtime.nursery import run_concurrently
from node.tron.node_settings import parse_node
from node.tron.nodes.connection import _ALLOWED
from node.tron.nodes.pacing import RequestPacer
from node.tron.transactions import SignedTransaction
from tests.node.tron.java_tron import USDT, JavaTron, quorum_of

KEY = "0f8e3c1a-7b52-4d96-a0c4-5e1d2b9f6a73"
SUSPENDED = "request rate exceeded the allowed_rps(3), and the query server is suspended for 25 s"


class Provider:
    """Bans for 25 seconds when a second has more than three requests."""

    def __init__(self, refusal: Callable[[], httpx.Response]) -> None:
        self.refusal, self.node = refusal, JavaTron()
        self.served: list[float] = []
        self.bans, self.refused, self.banned_until = 0, 0, -1.0

    async def __call__(self, request: httpx.Request) -> httpx.Response:
        await trio.sleep(0.2)
        now = trio.current_time()
        if now >= self.banned_until and sum(now - 1 < one for one in self.served[-3:]) == 3:
            self.bans, self.banned_until = self.bans + 1, now + 25
        if now < self.banned_until:
            self.refused += 1
            return self.refusal()
        self.served.append(now)
        return await self.node(request)


@pytest.mark.parametrize(
    ("refusal", "suffix", "bans"),
    [
        (lambda: httpx.Response(429), ",rate=3", 0),
        (lambda: httpx.Response(403, json={"Error": SUSPENDED}), "", 1),
        (lambda: httpx.Response(200, json={"Error": SUSPENDED}), "", 1),
        (lambda: httpx.Response(503, headers={"Retry-After": "25"}), "", 2),
        (lambda: httpx.Response(429), "", 2),
        (lambda: httpx.Response(403), "", 2),
    ],
    ids=range(6),
)
async def test_concurrent_calls_get_through_a_rate_limit(
    refusal: Callable[[], httpx.Response], suffix: str, bans: int, autojump_clock: MockClock
) -> None:
    provider, began = Provider(refusal), trio.current_time()
    async with quorum_of(provider, suffix=suffix) as nodes:
        await run_concurrently(*[nodes.prices] * 200)
    assert min(bans, 1) <= provider.bans <= bans
    assert provider.refused <= 8 * bans
    assert trio.current_time() - began < 200 / 2 + 35 * bans


async def test_broadcast_overtakes_queued_queries(autojump_clock: MockClock) -> None:
    node, began = JavaTron(), trio.current_time()

    async def serve(request: httpx.Request) -> httpx.Response:
        return httpx.Response(200, json={"result": True}) if "broadcast" in request.url.path else await node(request)

    async with quorum_of(serve, suffix=",rate=1") as nodes, trio.open_nursery() as nursery:
        for _ in range(100):
            nursery.start_soon(nodes.prices)
        await trio.sleep(1)
        await nodes.send(SignedTransaction(b"raw", (bytes(65),)))
        assert trio.current_time() - began < 15
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("headers", "seconds"),
    [
        ({}, 200),
        ({"Retry-After": "3600"}, 1),
        ({"Retry-After": "Fri, 01 Jan 2027 01:00:00 GMT", "Date": "Fri, 01 Jan 2027 00:00:00 GMT"}, 1),
    ],
)
async def test_endless_ban_is_reported_and_later_forgotten(
    headers: dict[str, str], seconds: int, autojump_clock: MockClock
) -> None:
    node, began = JavaTron(), trio.current_time()

    async def serve(request: httpx.Request) -> httpx.Response:
        is_over = trio.current_time() > began + 3_600
        return await node(request) if is_over else httpx.Response(429, headers=headers, text="buy a plan")

    async with quorum_of(serve) as nodes:
        with pytest.raises(UnavailableError, match=r"keeps refusing requests \(HTTP 429: buy a plan\)"):
            await nodes.prices()
        assert trio.current_time() - began < seconds
        await trio.sleep(3_602)
        assert (await nodes.prices()).energy == 100


@pytest.mark.parametrize(
    ("response", "says"),
    [
        (httpx.Response(401, json={"Error": "ApiKey not exists"}), "ApiKey not exists.*key-file=FILE"),
        (httpx.Response(405), "HTTP 405.*,solidity=8091"),
        (httpx.Response(200, text="out of order"), "out of order"),
        (httpx.Response(404, json={"Error": "this API is unavailable due to config"}), "disabledApi"),
        (
            httpx.Response(200, json={"result": {"message": b"this node does not support constant".hex()}}),
            "supportConstant",
        ),
    ],
    ids=range(5),
)
async def test_error_has_the_nodes_words_and_the_fix(
    response: httpx.Response, says: str, autojump_clock: MockClock
) -> None:
    async with quorum_of(lambda _request: response) as nodes:
        with pytest.raises(UnavailableError, match=says):
            await (nodes.view(USDT, b"", USDT) if "Constant" in says else nodes.head())


@pytest.mark.parametrize("suffix", [f",key={KEY}", f"/v1/{KEY}"])
@pytest.mark.parametrize(
    "response",
    [
        httpx.Response(401, text=f"unknown key {KEY}"),
        httpx.Response(200, json={"Error": "x" * 180 + KEY}),
        httpx.Response(200, json={"blockID": "z" * 20 + KEY}),
        httpx.Response(429, text=f"slow down, {KEY}"),
    ],
    ids=range(4),
)
async def test_no_part_of_a_key_is_shown_even_if_the_node_repeats_it(
    suffix: str, response: httpx.Response, autojump_clock: MockClock
) -> None:
    async with quorum_of(lambda _request: response, suffix=suffix) as nodes:
        with pytest.raises(UnavailableError, match=r"a\.example") as raised:
            await nodes.head()
    assert KEY[:8] not in str(raised.value)


async def test_key_file_is_read_for_each_request(tmp_path: Path, autojump_clock: MockClock) -> None:
    node, file, sent = JavaTron(), tmp_path / "key", []

    async def serve(request: httpx.Request) -> httpx.Response:
        sent.append(request.headers["TRON-PRO-API-KEY"])
        return await node(request)

    async with quorum_of(serve, suffix=f",key-file={file}") as nodes:
        with pytest.raises(UnavailableError, match=r"key-file .* is missing"):
            await nodes.prices()
        for key in ("one", "two"):
            file.write_text(f"{key}\r\n")
            await nodes.prices()
        file.write_text("two\nlines")
        with pytest.raises(UnavailableError, match="does not hold an API key"):
            await nodes.prices()
    assert sent == ["one", "two"]


def test_ports_and_urls_of_an_entry() -> None:
    entry = "http://localhost:8090/,solidity=8091,jsonrpc=https://b.example/jsonrpc,rate=2.5"
    node = parse_node(parse_setting("tron_nodes", entry))
    assert node.urls == ("http://127.0.0.1:8090", "http://127.0.0.1:8091", "https://b.example")
    assert (node.rate, node.needs_tor) == (2.5, True)
    assert not parse_node("http://[::1]:8090,solidity=8091").needs_tor


@pytest.mark.parametrize(
    ("entry", "says"),
    [
        (f"http://192.168.1.5:8090,key={KEY}", "onion service"),
        (f"https://10.0.0.5/{KEY}", "onion service"),
        ("http://127.0.0.1:8090,jsonrpc=http://tron.local:8545", "onion service"),
        (f"http://127.0.0.1.example.org/{KEY}", "not a valid URL"),
        (f"https://a.example/?key={KEY}", "not a valid URL"),
        (f"https://me:{KEY}@a.example", "not a valid URL"),
        ("http://127.0.0.1:8090,solidity=99999", "not a valid URL"),
        (f"https://a.example,apikey={KEY}", "unknown, empty or repeated option"),
        (f"https://a.example,key={KEY},key-file=x", "or two"),
        ("https://a.example,rate=0", "invalid rate"),
        (f"https://a.example,{KEY}", "must be URLs"),
    ],
)
def test_invalid_entry_is_refused_without_its_key(entry: str, says: str) -> None:
    with pytest.raises(UsageError, match=says) as raised:
        parse_node(parse_setting("tron_nodes", entry))
    assert KEY[:8] not in str(raised.value)


def test_syntax_error_in_the_settings_does_not_show_a_key(tmp_path: Path) -> None:
    home = Home(tmp_path)
    home.settings.write_text(f'[tron]\nnodes = [\n  "https://a.example/{KEY}"\n  "https://b.example"\n]\n')
    with pytest.raises(UsageError, match="line 3 is invalid") as raised:
        home.config()
    assert KEY[:8] not in str(raised.value)


async def test_uneven_delays_never_put_too_many_requests_into_one_second(autojump_clock) -> None:
    pacer, draw, arrivals = RequestPacer(3), random.Random(38), []

    async def request() -> None:
        async with pacer.turn():
            await trio.sleep(draw.uniform(0, 0.6))
            arrivals.append(trio.current_time())
            await trio.sleep(draw.uniform(0, 0.2))

    async with trio.open_nursery() as nursery:
        for _ in range(600):
            nursery.start_soon(request)
    assert min(fourth - first for first, fourth in zip(arrivals, arrivals[3:], strict=False)) >= 1
    assert len(arrivals) / trio.current_time() > 1.8


async def test_rate_returns_to_the_stated_limit_after_bans_that_others_caused(autojump_clock) -> None:
    said = "The key exceeds the frequency limit(15), and the query server is suspended for 25s"
    pacer = RequestPacer(math.inf)
    for _ in range(5):
        async with pacer.turn() as started:
            pacer.note_ban(started, said, 25, float(_ALLOWED.search(said)[1]))
        async with pacer.turn() as started:
            pacer.note_answer(started)
    assert pacer.rate < 7
    until = trio.current_time() + 180
    while trio.current_time() < until:
        async with pacer.turn() as started:
            pacer.note_answer(started)
    assert pacer.rate == 15
