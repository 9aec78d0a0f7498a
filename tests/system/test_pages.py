"""The web UI of a real daemon: view every page, annotate a session and download its proof, all without JavaScript."""

import re
import time
from html import unescape
from pathlib import Path

import httpx
import pytest
import trio

from consensus.ids import Millis
from node.health.monitor import check_once
from node.home.data_directory import Home
from node.virtual_desktops.x_server import virtual_display
from node.web.accounts import Accounts
from tests.browser import SIZE as DESKTOP
from tests.browser import Browser, Firefox, browser, downloaded
from tests.node.web.clients import new_code
from tests.reservations import free_port
from tests.system.accessibility import AXE, AXE_VIOLATIONS, _until
from tests.system.cards import card
from tests.system.homes import Homes, typed

pytestmark = pytest.mark.system

LABEL = "<img src=x onerror=alert(1)>"
AXE_COLOURS = AXE_VIOLATIONS.replace("run({", "run({runOnly: ['color-contrast', 'link-in-text-block'], ")
"""Only the rules whose result depends on the colour scheme."""
LOADED_MAX = 12, 150_000
"""The limits on requests and bytes for an uncached page, because both are slow over Tor."""
SIZE = """const loaded = [...performance.getEntriesByType("navigation"), ...performance.getEntriesByType("resource")]
return [loaded.length, loaded.reduce((sum, one) => sum + one.transferSize, 0)]"""
PHONE = 360, 740
PAGE_FIT = """const root = document.documentElement
const status = performance.getEntriesByType("navigation")[0].responseStatus
return [location.pathname, status, !!document.querySelector("h1"), root.scrollWidth - root.clientWidth]"""
PAGES = (
    "/",
    "/history",
    "/sessions",
    "/search",
    "/remote",
    "/remote/record",
    "/remote/share",
    "/remote/connect",
    "/access",
    "/policies",
    "/earnings",
    "/payouts",
    "/payouts/stages",
    "/network",
    "/governance",
    "/keys",
    "/backups",
    "/updates",
    "/settings",
    "/settings/advanced",
    "/import",
    "/settings/archive",
    "/settings/alerts",
    "/settings/connection",
    "/settings/network",
    "/settings/owners",
    "/settings/accounts",
    "/settings/tokens",
    "/settings/account",
    "/log",
)


async def test_every_page_loads_is_accessible_and_its_forms_work(folder: Path) -> None:
    homes, port = Homes(folder), free_port()
    homes.make([0])
    settings = (homes.path(0) / "config.toml").read_text()
    (homes.path(0) / "config.toml").write_text(f'{settings}\n[web]\nlisten = "127.0.0.1:{port}"\n')
    (folder / "input").write_bytes(bytes(1000))
    async with homes.daemon(0):
        made_by = (await homes.until(0, lambda status: status["chain"]["height"] > 0))[-1]["account"]["address"]
        made = await typed(homes.path(0), "record", "--input", str(folder / "input"))
        await _take_sample(Home(homes.path(0)))
        path, where = f"/sessions/{made['session']}", f"http://127.0.0.1:{port}"
        link = Accounts(Home(homes.path(0)).web).create_link("operator")
        async with httpx.AsyncClient(base_url=where, follow_redirects=True, timeout=60) as person:
            assert "No recordings yet" not in (await person.post(f"/link/{link}")).text
            shown = {page: await person.get(page) for page in (*PAGES, path)}
            assert {page: answer.status_code for page, answer in shown.items()} == dict.fromkeys(shown, 200)
            assert re.findall(r'id="chart-(\w+)"', shown["/history"].text) == [
                "storage",
                "traffic",
                "earnings",
                "finality",
            ]
            csrf = re.search(r'name="csrf" value="([^"]+)"', shown[path].text)
            assert csrf is not None
            for do, text in (("label", LABEL), ("note", "as agreed"), ("hold", "case 7")):
                sent = {"csrf": csrf[1], "do": do, "text": text}
                answer = await person.post(path, data=sent)
                assert answer.status_code == 200
                assert text in unescape(answer.text)
            assert LABEL not in answer.text
            for query, is_there in (
                ("search=IMG", True),
                ("held=1", True),
                ("search=other", False),
                ("to=2020-01-01", False),
            ):
                listed = await person.get(f"/sessions?{query}")
                assert (path in listed.text) == is_there, query
            (folder / "proof.tar").write_bytes((await person.get(f"/api/v1{path}/proof?chunks=true")).content)
            assert (await typed(homes.path(0), "verify", str(folder / "proof.tar")))["valid"]
            assert (await person.post(path, data={"do": "label", "text": "of another page"})).status_code == 403
            await _check_in_browser(where, [*PAGES, path], Home(homes.path(0)), folder)
        await homes.until(0, lambda status: status["account"]["address"] != made_by)


async def test_recording_plays_and_seeks_in_browser(folder: Path) -> None:
    homes, port = Homes(folder), free_port()
    homes.make([0])
    settings = (homes.path(0) / "config.toml").read_text()
    (homes.path(0) / "config.toml").write_text(f'{settings}\n[web]\nlisten = "127.0.0.1:{port}"\n')
    async with homes.daemon(0), virtual_display(640, 480) as display:
        await homes.until(0, lambda status: status["chain"] is not None)
        async with card(display):
            made = await typed(homes.path(0), "record", "--display", display, "--duration", "6s")
        where = f"http://127.0.0.1:{port}"
        await _take_sample(Home(homes.path(0)))
        async with browser("firefox") as tab:
            await _sign_in(tab, where, Home(homes.path(0)))
            await _check_on_phone(tab, where, [*PAGES, f"/sessions/{made['session']}", f"/play/{made['session']}"])
            await _check_player(tab, f"{where}/play/{made['session']}")
        async with httpx.AsyncClient(base_url=where, follow_redirects=True, timeout=60) as person:
            await person.post(f"/link/{Accounts(Home(homes.path(0)).web).create_link('operator')}")
            video = f"/play/{made['session']}/video.mp4"
            whole = (await person.get(video)).content
            part = await person.get(video, headers={"range": "bytes=100-299"})
            assert (part.status_code, part.content) == (206, whole[100:300])
            assert (await person.get(video, headers={"range": f"bytes={len(whole)}-"})).status_code == 416
            await person.post(f"/link/{Accounts(Home(homes.path(0)).web).create_link('observer')}")
            assert (await person.get(video)).status_code == 403
    async with browser("chromium") as tab:
        async with homes.daemon(0):
            await homes.until(0, lambda status: status["web"] is not None)
            await _sign_in(tab, where, Home(homes.path(0)))
            await _check_player(tab, f"{where}/play/{made['session']}")
        await tab.run("video.dispatchEvent(new Event('error'))")  # as when loading a long video fails midway
        await _until(tab, "return lost.textContent === lost.dataset.says")
        async with homes.daemon(0):
            await _until(tab, "return !lost.textContent && video.readyState > 1 && video.currentTime > 4")
            for login in (homes.path(0) / "web" / "logins").iterdir():
                login.unlink()
            await tab.run("video.dispatchEvent(new Event('error'))")
            await _until(tab, "return lost.textContent === lost.dataset.out")


async def _take_sample(home: Home) -> None:
    """Run the health monitor's check now instead of in five minutes, so that there are charts."""
    await trio.to_thread.run_sync(check_once, home, Millis(time.time_ns() // 1_000_000))


async def _check_on_phone(tab: Browser, where: str, pages: list[str]) -> None:
    """Check that each page loads, and needs no horizontal scrolling at the width of a small phone."""
    assert isinstance(tab, Firefox)
    await tab.resize(*PHONE)
    shown = {}
    for page in pages:
        await tab.show(where + page)
        shown[page] = await tab.run(PAGE_FIT)
    assert shown == {page: [page, 200, True, 0] for page in pages}
    await tab.resize(*DESKTOP)


async def _sign_in(tab: Browser, where: str, home: Home) -> None:
    await tab.show(f"{where}/link/{Accounts(home.web).create_link('operator')}")
    await tab.press(label="Sign in")
    await _until(tab, "return location.pathname === '/' && document.readyState === 'complete'")


async def _check_player(tab: Browser, page: str) -> None:
    """Play a recording, seek to its last event, and search its audit trail."""
    await tab.show(f"{page}?t=1.5")
    await _until(tab, "return video.readyState > 1 && video.videoWidth === 640 && video.currentTime === 1.5")
    await tab.press("#events li:last-child time")
    await _until(tab, "return !video.seeking && video.readyState > 1 && video.currentTime > 4")
    await tab.type("/recording started")
    await _until(tab, "return document.querySelectorAll('#events li').length === 1")
    assert await tab.run(f"{await trio.Path(AXE).read_text()}; {AXE_VIOLATIONS}") == []


async def _check_auditor_link(tab: Browser, where: str, path: str) -> None:
    """Check that an auditor link opens a self-verifying proof without sign-in, until the link is revoked."""
    await tab.show(f"{where}{path}/export")
    await tab.press(label="Other formats")
    await tab.send(f"{path}/link")
    await tab.says("Copy it now")
    link = await tab.run("return document.querySelector('main a').href")
    await tab.show(link)
    await tab.says("Intact")
    assert path.removeprefix("/sessions/") in await tab.run("return document.querySelector('main').textContent")
    async with httpx.AsyncClient(base_url=where, timeout=60) as auditor:
        assert [(await auditor.get(one)).status_code for one in (link, link[:-1], path)] == [200, 403, 303]
        assert (await auditor.post(link.replace("/proof/", "/link/"))).status_code == 403
        await tab.show(f"{where}{path}/export")
        await tab.says("Revoke 1 link")
        await tab.press(label="Revoke 1 link")
        await _until(tab, "return !document.querySelector('button[formaction]')")
        assert (await auditor.get(link)).status_code == 403


async def _check_in_browser(where: str, pages: list[str], home: Home, folder: Path) -> None:
    """Check each page's size and accessibility in a browser, then export, test and rotate the keys."""
    axe, secret = await trio.Path(AXE).read_text(), Accounts(home.web).add("ann", "operator", b"correct horse")
    async with browser("chromium", folder) as tab:
        await tab.show(f"{where}/login")
        await tab.send("/login", name="ann", passphrase="correct horse", code=new_code(home, secret))
        await tab.says("Sign out")
        for page in pages:
            await tab.show(where + page)
            assert await tab.run("return location.pathname") == page
            loaded = await tab.run(SIZE)
            assert [*map(min, loaded, LOADED_MAX)] == loaded, page
            assert await tab.run(f"{axe}; {AXE_VIOLATIONS}") == [], page
            await tab.emulate("dark")
            assert await tab.run("return matchMedia('(prefers-color-scheme: dark)').matches")
            assert await tab.run(AXE_COLOURS) == [], f"{page} in dark mode"
            await tab.emulate("light")
        await _check_auditor_link(tab, where, pages[-1])
        await tab.show(f"{where}/policies")
        await tab.press(label="Create a policy")
        await tab.send("/policies#new", name="office", cover=LABEL)
        await tab.says(f'Windows that are covered with stripes: "{LABEL}".')
        await tab.show(f"{where}/keys")
        phrase = {"passphrase": "a phrase of its own"}
        await tab.send("/keys/export", **phrase, again="a phrase of its own", code=new_code(home, secret))
        export = await downloaded(folder, "lucid-keys-*.backup")
        await tab.choose("form[action='/keys/drill'] input[type=file]", export)
        await tab.send("/keys/drill", **phrase)
        await tab.says("it works, and opens 1 session")
        await tab.press(label="Key rotation")
        await tab.send("/keys/rotate", what="account", code=new_code(home, secret))
        await tab.says("The keys were rotated")
