"""In a browser: turn the index of a standalone node on, search for a word that was on screen, and jump to it."""

import signal
import tempfile
from pathlib import Path

import pytest
import trio

from node.config import Home
from node.web.accounts import Accounts
from pipeline.child import child
from tests.browser import Browser, browser
from tests.node.search.recordings import add_session, video
from tests.reservations import free_port
from tests.system.homes import TOGETHER_S, Homes, poll_until, typed, typed_here
from tests.system.test_pages import AXE, AXE_VIOLATIONS
from tests.system.waiting import awaited

pytestmark = pytest.mark.system

ENTER = "\ue007"


async def click(tab: Browser, selector: str) -> None:
    middle = f"""const box = document.querySelector("{selector}")?.getBoundingClientRect()
    return box && document.readyState === "complete" && [box.x + box.width / 2, box.y + box.height / 2]"""
    await awaited(selector, lambda: tab.run(middle))
    await tab.click(*map(round, await tab.run(middle)))


async def test_a_word_that_was_on_screen_leads_to_its_moment() -> None:
    with tempfile.TemporaryDirectory(prefix="ls-") as name:
        homes, port = Homes(Path(name)), free_port()
        home = Home(homes.path(0))
        typed_here(home.path, "init", "--insecure-plaintext-keys")
        home.write_settings({"web_listen": f"127.0.0.1:{port}"})
        made = await add_session(home, "one", video({0: "good morning", 12: "Invoice 4711 is overdue", 30: "goodbye"}))
        async with child([*homes.command(0), "--standalone"], ending=signal.SIGTERM), browser("chromium") as tab:
            await poll_until(home.path, lambda facts: facts["web"] is not None)
            await tab.show(f"http://127.0.0.1:{port}/link/{Accounts(home.web).create_link('operator')}")
            await click(tab, "main button")
            await tab.says("Sign out")
            await tab.show(f"http://127.0.0.1:{port}/search")
            await click(tab, "button[value=on]")
            await tab.says("The index is on")

            async def is_indexed() -> bool:
                await tab.show(f"http://127.0.0.1:{port}/search")
                await trio.sleep(1)
                return "covers 1 session" in await tab.run("return document.body.innerText")

            await awaited("the indexed session", is_indexed, TOGETHER_S)  # the indexer has a low priority
            await click(tab, "input[name=q]")
            await tab.type(f"OVERDUE 471{ENTER}")
            await tab.says("Invoice 4711 is overdue")
            assert await tab.run(f"{await trio.Path(AXE).read_text()}; {AXE_VIOLATIONS}") == []
            await click(tab, ".found li a")
            at_moment = (
                "const film = document.querySelector('video'); return film && Math.floor(film.currentTime) === 12"
            )
            await awaited("the player at the moment", lambda: tab.run(at_moment))

            assert len((await typed(home.path, "search", "goodbye"))["sessions"]) == 1
            await typed(home.path, "delete", made.opening.session.hex(), "--yes")
            assert (await typed(home.path, "search", "goodbye"))["sessions"] == []
            assert home.search.sessions() == set()
