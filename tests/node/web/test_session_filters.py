"""The filters of the sessions page and of the API, and their responses to what they do not know."""

import re
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from html import unescape
from pathlib import Path
from typing import Any

import httpx
import pytest
import trio

from node.control.server import ControlServer, Request
from node.exits import NotFoundError
from node.home.data_directory import Home
from node.sessions.calls import SessionRow
from node.sessions.read_home import open_for_reading
from node.web.accounts import Accounts, Scope
from node.web.session_pages.sessions import PAGE
from tests.bench.sessions import BEGAN_MS, EVERY_MS, fill
from tests.node.web.application import new_app
from tests.system.homes import typed_here

pytestmark = pytest.mark.component

CARD = '<li class="session"'
COUNT = 60
"""More than one page. The sessions start at 6 min 40 s past each hour, and last 40 minutes."""


@pytest.fixture
def half_hour_zone(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Use UTC+5:30, in which a session is running at every midnight."""
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "IST-5:30")
        time.tzset()
        yield
    time.tzset()


@asynccontextmanager
async def node_with_sessions(path: Path) -> AsyncIterator[httpx.AsyncClient]:
    """Yield a client with every scope, for a real store behind a daemon that knows no labels and no chain."""
    typed_here(path, "init", "--insecure-plaintext-keys")
    home, control = Home(path), ControlServer(path)
    await fill(home, COUNT)

    async def nothing(_request: Request) -> dict[str, Any]:
        return {"sessions": {}, "desks": []}

    async def unknown(_request: Request) -> dict[str, Any]:
        raise NotFoundError("no such session")

    for name, call in {"annotations": nothing, "anchors": nothing, "desks": nothing, "label": unknown}.items():
        control.add(name, call)
    token = Accounts(home.web).issue_token("all", frozenset(Scope))
    transport, headers = httpx.ASGITransport(new_app(home)), {"authorization": f"Bearer {token}"}
    async with (
        trio.open_nursery() as nursery,
        httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1", headers=headers) as client,
    ):
        await nursery.start(control.serve)
        yield client
        nursery.cancel_scope.cancel()


async def numbers(client: httpx.AsyncClient, **query: Any) -> list[int]:
    """Follow the API's pages, and return the position of each listed session in the store."""
    numbers, before = list[int](), ""
    while before is not None:
        page = (await client.get("/api/v1/sessions", params={**query, "limit": 7, "before": before})).json()
        assert all(row.keys() == {*SessionRow.__annotations__, "protection"} for row in page["sessions"])
        numbers += [(row["started"] - BEGAN_MS) // EVERY_MS for row in page["sessions"]]
        before = page["next"]
    return numbers


@pytest.mark.usefixtures("half_hour_zone")
async def test_filters_find_the_sessions_that_were_running(tmp_path: Path) -> None:
    async with node_with_sessions(tmp_path) as client:
        day = {"from": "2025-06-16", "to": "2025-06-16"}
        assert await numbers(client, **day) == [*range(27, 2, -1)], "the first and the last run over midnight"
        assert (await client.get("/sessions", params=day)).text.count(CARD) == PAGE
        minute = f"{datetime.fromtimestamp((BEGAN_MS + 9 * EVERY_MS) / 1000 + 600, UTC):%Y-%m-%dT%H:%M}+00:00"
        assert await numbers(client, **{"from": minute, "to": minute}) == [9]
        assert await numbers(client, state=["sealed", "open"]) == [*reversed(range(COUNT))]
        for query in ({"state": "replicated"}, {"held": True}, {"search": "no such label"}):
            assert await numbers(client, **query) == []
        pages = [(await client.get("/sessions?state=sealed")).text]
        while older := re.search('rel="next" href="([^"]+)"', pages[-1]):
            pages.append((await client.get(unescape(older[1]))).text)
        assert [page.count(CARD) for page in pages] == [PAGE, PAGE, COUNT - 2 * PAGE]
        assert re.findall("<h2>(.*)</h2>", pages[-1]) == ["Monday, June 16, 2025", "Sunday, June 15, 2025"]


async def test_unknown_parameters_and_sessions_are_refused(tmp_path: Path) -> None:
    async with node_with_sessions(tmp_path) as client:
        for query in ("label=x", "state=gone", "from=soon", "to=9999-12-31", "limit=1&limit=2", "held=1&before=ab"):
            assert (await client.get(f"/api/v1/sessions?{query}")).status_code == 400, query
        for query in ("state=gone", "from=soon", "from=2025-06-17&to=2025-06-16"):
            page = (await client.get(f"/sessions?{query}")).text
            assert ('role="alert"' in page, CARD in page) == (True, False), query
        absent = "f" * 64
        for path in (
            "/sessions/{}",
            "/play/{}",
            "/play/{}/video.mp4",
            "/remote/{}/film.mp4",
            "/api/v1/sessions/{}/proof",
        ):
            assert (await client.get(path.format(absent))).status_code == 404, path
        label = {"session": absent, "text": "a"}
        assert (await client.post("/api/v1/label", json=label)).status_code == 404
        assert (await client.post("/api/v1/label?text=b", json=label)).status_code == 400


async def test_pages_load_while_another_request_reads_the_store(tmp_path: Path) -> None:
    async with node_with_sessions(tmp_path) as client:
        with open_for_reading(Home(tmp_path).records) as reader:
            assert len(await numbers(client, state="sealed")) == reader.count("sessions") == COUNT
