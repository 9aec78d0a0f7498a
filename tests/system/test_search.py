"""In a browser: turn the index of a standalone node on, search for a word that was on screen, and jump to it.

Then find in the administrative log who deleted its session.
"""

import json
import signal
import tempfile
from pathlib import Path

import pytest
import trio

from node.home.data_directory import Home
from node.web.accounts import Accounts
from pipeline.child import child
from tests.browser import Browser, browser, downloaded
from tests.node.search.recordings import add_session, video
from tests.reservations import free_port
from tests.system.accessibility import check_page
from tests.system.homes import TOGETHER_S, Homes, poll_until, typed, typed_here
from tests.system.waiting import awaited

pytestmark = pytest.mark.system

ENTER = "\ue007"


async def check_log(tab: Browser, folder: Path, session: str) -> None:
    """Filter the log for the deletion of a session, verify the log, and download it."""
    await tab.says("Who watched")
    assert "signed in" in await tab.text()
    await tab.send("/log", search=f"no longer needed {session}")
    await awaited("filtered log", lambda: tab.run("return location.search.includes('needed')"))
    await check_page(tab, "no longer needed")
    assert "signed in" not in await tab.text()

    async def is_signed() -> bool:
        await tab.press(label="Verify the log")
        await tab.says("The list below leaves out")
        return "No entry is signed yet" not in await tab.text()

    await awaited("signed entry", is_signed)
    await check_page(tab, "The log is intact")
    await tab.press(label="Download the signed log")
    lines = (await downloaded(folder, "*.jsonl")).read_text().splitlines()
    assert any("no longer needed" in str(json.loads(line)) for line in lines)


@pytest.mark.parametrize("kind", ["chromium", pytest.param("firefox", marks=pytest.mark.long)])
async def test_a_word_that_was_on_screen_leads_to_its_moment(kind: str, tmp_path: Path) -> None:
    with tempfile.TemporaryDirectory(prefix="ls-") as name:
        homes, port = Homes(Path(name)), free_port()
        home = Home(homes.path(0))
        typed_here(home.path, "init", "--insecure-plaintext-keys")
        home.write_settings({"web_listen": f"127.0.0.1:{port}"})
        made = await add_session(home, "one", video({0: "good morning", 12: "Invoice 4711 is overdue", 30: "goodbye"}))
        async with child([*homes.command(0), "--standalone"], ending=signal.SIGTERM), browser(kind, tmp_path) as tab:
            await poll_until(home.path, lambda status: status["web"] is not None)
            await tab.show(f"http://127.0.0.1:{port}/link/{Accounts(home.web).create_link('operator')}")
            await tab.press("main button")
            await tab.says("Sign out")
            await tab.show(f"http://127.0.0.1:{port}/search")
            await tab.press("button[value=on]")
            await tab.says("Text on screen is read in English")

            async def is_indexed() -> bool:
                await tab.show(f"http://127.0.0.1:{port}/search")
                await trio.sleep(1)
                return "covers 1 session" in await tab.run("return document.body.textContent")

            await awaited("the indexed session", is_indexed, TOGETHER_S)  # the indexer has a low priority
            await tab.press("input[name=q]")
            await tab.type(f"OVERDUE 471{ENTER}")
            await check_page(tab, "Invoice 4711 is overdue")
            await tab.press(".found li a")
            at_moment = (
                "const film = document.querySelector('video'); return film && Math.floor(film.currentTime) === 12"
            )
            await awaited("the player at the moment", lambda: tab.run(at_moment))

            assert len((await typed(home.path, "search", "goodbye"))["sessions"]) == 1
            await typed(home.path, "delete", made.opening.session.hex(), "--yes", "--reason", "no longer needed")
            assert (await typed(home.path, "search", "goodbye"))["sessions"] == []
            assert home.search.sessions() == set()

            await tab.show(f"http://127.0.0.1:{port}/log")
            await check_log(tab, tmp_path, made.opening.session.hex())
