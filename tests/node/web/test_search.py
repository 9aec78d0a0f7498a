"""The search page and route: permissions, escaping, and the switch of the index."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import httpx
import pytest
import trio

from node.control.schema import mismatches
from node.control.server import ControlServer
from node.home.data_directory import Home
from node.search.api import SearchApi
from node.search.calls import SearchResults
from node.search.index_files import SearchIndexFiles
from node.search.index_switch import register_index_switch
from node.search.indexer import SearchIndexer
from node.sessions.index.annotations import Annotations
from node.sessions.open_home import open_for_writing
from node.wallet.passphrases import unlock
from node.web.accounts import Accounts, Scope
from node.web.session_pages.descriptions import Description
from tests.node.search.recordings import GUEST, add_session, event
from tests.node.web.application import new_app
from tests.node.web.clients import bearer, csrf_of
from tests.system.homes import typed_here

pytestmark = pytest.mark.component


@asynccontextmanager
async def indexed(path: Path) -> AsyncIterator[tuple[httpx.AsyncClient, Accounts]]:
    """Serve a data directory whose one session has "plan" in its label, a bookmark and the name of an upload."""
    typed_here(path, "init", "--insecure-plaintext-keys")
    home = Home(path)
    home.write_settings({"search_index": True})
    made = await add_session(home, "one", trail=[event(75, "upload", node=GUEST, name="<b>secret</b> plan.txt")])
    secrets = unlock(home, None)
    await SearchIndexer(home, secrets).run()
    app = new_app(home)
    # A process cannot have one store open for writing and for reading.
    app.app.state.descriptions = SimpleNamespace(of=lambda sessions, **_: dict.fromkeys(sessions, Description()))
    transport = httpx.ASGITransport(app)
    async with (
        open_for_writing(home, home.config(), secrets) as opened,
        trio.open_nursery() as nursery,
        httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1:8080") as client,
    ):
        annotations, control = Annotations(opened.store, opened.chunks, secrets), ControlServer(path)
        await annotations.edit(lambda index: index.label(made.opening.session, "the <i>plan"))
        await annotations.edit(
            lambda index: index.add_bookmark(made.opening.session, 9500, made.opening.started, "ann", "secret plan")
        )
        SearchApi(opened, annotations).register(control)
        register_index_switch(control, home, lambda: None)
        await nursery.start(control.serve)
        yield client, Accounts(home.web)
        nursery.cancel_scope.cancel()


async def test_only_watch_finds_decrypted_content(tmp_path: Path) -> None:
    async with indexed(tmp_path) as (client, accounts):
        lister, watcher = bearer(accounts, Scope.READ_SESSIONS), bearer(accounts, Scope.READ_SESSIONS, Scope.WATCH)
        for who, kinds in ((lister, ["label"]), (watcher, ["label", "bookmark", "file"])):
            results = (await client.get("/api/v1/search?q=plan", headers=who)).json()
            assert [hit["kind"] for hit in results["sessions"][0]["hits"]] == kinds
            assert results["content"] == (who is watcher)
            assert [*mismatches(SearchResults, results, "results", exact=True)] == []
        assert results["sessions"][0]["hits"][1]["url"].endswith("?t=9.5")
        assert (await client.get("/api/v1/search?q=secret", headers=lister)).json()["sessions"] == []
        for query, who, status in (
            ("q=plan", {}, 401),
            ("q=plan", bearer(accounts, Scope.WATCH), 403),
            ("q=plan&kind=file", lister, 403),
            ("q=plan&content=true", lister, 400),
            ("q=plan&kind=other", watcher, 400),
            ("q=plan&session=ffff", watcher, 404),
            (f"q={'x' * 501}", watcher, 400),
        ):
            assert (await client.get(f"/api/v1/search?{query}", headers=who)).status_code == status, query


async def test_opening_the_page_loads_what_the_first_search_needs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with indexed(tmp_path) as (client, accounts):
        await client.post(f"/link/{accounts.create_link('reviewer')}")
        await client.get("/search")
        monkeypatch.delattr(SearchIndexFiles, "summary")
        monkeypatch.delattr(Annotations, "open_row")
        page = await client.get("/search?q=plan")
        assert all(text in page.text for text in ("the &lt;i&gt;<mark>plan</mark>", "&lt;b&gt;secret"))


async def test_the_page_shows_hits_by_role_and_only_an_operator_switches_the_index(tmp_path: Path) -> None:
    home = Home(tmp_path)
    async with indexed(tmp_path) as (client, accounts):
        for role, may_watch in (("observer", False), ("auditor", False), ("reviewer", True), ("operator", True)):
            await client.post(f"/link/{accounts.create_link(role)}")
            page = await client.get("/search?q=PLAN")
            assert "the &lt;i&gt;<mark>plan</mark>" in page.text
            shown = {text in page.text for text in ("&lt;b&gt;secret", '?t=75.01"', "1:15", "not proof")}
            assert shown == {may_watch}
            assert home.search.sessions()
            answer = await client.post("/search", data={"csrf": csrf_of(page), "do": "off"})
            assert answer.status_code == (303 if role == "operator" else 403)
        assert not home.search.path.exists()
        page = await client.get("/search?q=plan.txt")
        assert all(text in page.text for text in ("Nothing was found", "turn on the search index", 'value="on"'))
        assert 'method="post" action="/search?q=plan.txt"' in page.text
        answer = await client.post("/search?q=plan.txt", data={"csrf": csrf_of(page), "do": "on"})
        assert answer.headers["location"] == "/search?q=plan.txt"
        assert "1 is being indexed" in (await client.get("/search")).text
        assert "Text on screen is read in English." in (await client.get("/search")).text
        for dates, hits in (("from=2023-11-01&to=2023-11-30", 1), ("from=2023-12-01", 0), ("to=2023-10-31", 0)):
            assert (await client.get(f"/search?q=plan&{dates}")).text.count("card found") == hits, dates
        while_running = "from=2023-11-14T22:13:20.5Z"
        assert (await client.get(f"/search?q=plan&{while_running}")).text.count("card found") == 1
        assert (await client.get("/search?q=+&from=2023-12-01&to=")).headers["location"] == "/sessions?from=2023-12-01"
        home.write_settings({"search_languages": "not_installed"})
        assert "tesseract-ocr-not-installed" in (await client.get("/search")).text
