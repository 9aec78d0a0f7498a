"""Each command, page of the web UI and finding leads to a section of the manual, which comes with the product."""

import json
import os
import re
import subprocess
import sys
import webbrowser
from html import unescape
from pathlib import Path
from zipfile import ZipFile

import httpx
import pytest
from fastapi.routing import iter_route_contexts

from node.alerts.advice import ADVICE
from node.alerts.rules import RULES
from node.cli import main, parser
from node.commands.getting_started.manual_topics import topic_url
from node.files.failures import report_failure
from node.home.data_directory import Home
from node.home.settings import Config
from node.manual import location
from node.manual.sections import COMMANDS, FINDINGS, PAGES, section_of_command, section_of_finding, section_of_page
from node.sessions.storage.replica_disk import DISK_FAILURE
from node.updates.build import own_wheel
from node.wallet.new_home import create_home
from node.web.accounts import Accounts
from node.web.manual import finding_link
from node.web.middleware import POLICY
from node.web.rendering import HERE
from tests.browser import browser
from tests.node.web.application import new_app
from tests.node.web.clients import new_code
from tests.node.web.processes import make_web_process
from tests.reservations import free_port
from tests.system.accessibility import check_page, submit, zoomed
from tests.system.waiting import awaited
from tools.manual import backend
from tools.manual.build import OUTPUT, ROOT, build_manual, source_files

SECTIONS = sorted({*COMMANDS.values(), *PAGES.values(), *FINDINGS.values()})
VERDICTS = {"excluded", "full", "leaving", "locked", "unattended", "unchecked", "uncopied"}
"""The codes of the problems that the home page shows without a finding."""


def client_of(folder):
    return httpx.AsyncClient(transport=httpx.ASGITransport(new_app(Home(folder))), base_url="http://127.0.0.1:8080")


async def missing_sections(client):
    missing = []
    for section in SECTIONS:
        page, _, anchor = location.page_of(section).partition("#")
        response = await client.get(f"/manual/{page}")
        assert response.headers["content-security-policy"] == POLICY
        if response.status_code != 200 or (anchor and f'id="{anchor}"' not in response.text):
            missing.append(section)
    return missing


def test_each_command_has_a_section_to_which_its_help_leads():
    commands = {command.prog.partition(" ")[2]: command for command in parser().walk()}
    assert [name for name in commands if name and section_of_command(name) is None] == []
    assert COMMANDS.keys() <= commands.keys()
    for name, command in commands.items():
        assert f"lucid-node open --manual {name}".rstrip() + "\n" in command.format_help()


def test_each_finding_has_a_section():
    assert [code for code in (*ADVICE, *VERDICTS) if section_of_finding(code) is None] == []
    assert FINDINGS.keys() <= {*ADVICE, *VERDICTS, *(code.partition(".")[0] for code in ADVICE)}
    assert finding_link("from.later_release") is None


def test_each_page_in_the_navigation_has_a_section_of_its_own(tmp_path):
    listed = re.findall(r'\("(/[\w/]+)", ', (HERE / "pages/templates/navigation.html").read_text())
    assert len(listed) > 20
    assert [path for path in listed if section_of_page(path) == PAGES["/"]] == []
    routes = {route.path for route in iter_route_contexts(new_app(Home(tmp_path)).app.routes)}
    assert [path for path in listed if path not in PAGES and path in routes and path.count("/") == 1] == []


async def test_checkout_shows_the_markdown_until_the_manual_is_built(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(location, "BUILT", (tmp_path / "unbuilt",))
    async with client_of(tmp_path) as client:
        assert await missing_sections(client) == []
        first = await client.get("/manual/", follow_redirects=True)
        assert (ROOT / "docs/README.md").read_text().splitlines()[-1] in unescape(first.text)
        for path in ("docs/none.html", "docs/%2e%2e/README.html", "pyproject.toml"):
            assert (await client.get(f"/manual/{path}")).status_code == 404
    assert main(["--home", str(tmp_path / "none"), "open", "--no-browser", "--manual", "keys", "rotat"]) == 0
    assert f"{ROOT.as_uri()}/docs/{section_of_command('keys')}" in capsys.readouterr().out
    assert not (tmp_path / "none").exists()


def test_alert_opens_its_section_and_other_words_a_search(tmp_path, monkeypatch):
    (tmp_path / "index.html").touch()
    monkeypatch.setattr(location, "BUILT", (tmp_path,))
    assert topic_url("DiskFull") == topic_url("disk.full") == location.file_url(section_of_finding("disk.full"))
    assert [rule.alert for rule in RULES if rule.codes and "search.html" in topic_url(rule.alert)] == []
    assert topic_url("upgrade") == f"{tmp_path.as_uri()}/search.html?q=upgrade"
    assert topic_url("") == f"{tmp_path.as_uri()}/docs/README.html"


def test_manual_is_built_from_the_pages_that_its_links_reach(tmp_path):
    assert {*ROOT.glob("docs/**/*.md")} <= {*source_files()}
    pages = {"docs/README.md": "[a](a.md#b)", "docs/a.md": "![](b.png) [up](../C.md)", "docs/b.png": "", "C.md": ""}
    (tmp_path / "docs").mkdir()
    for name, text in (pages | {"NOTES.md": "[broken](x.md)", "docs/draft.md": ""}).items():
        (tmp_path / name).write_text(text)
    assert source_files(tmp_path) == sorted(tmp_path / name for name in pages)


def test_only_a_wheel_needs_sphinx(monkeypatch):
    monkeypatch.chdir(ROOT)
    assert "sphinx" in " ".join(backend.get_requires_for_build_wheel())
    assert "sphinx" not in " ".join(backend.get_requires_for_build_editable())


@pytest.mark.system
async def test_built_manual_has_every_section_and_needs_nothing_that_the_web_ui_forbids(tmp_path):
    build_manual()
    async with client_of(tmp_path) as client:
        assert await missing_sections(client) == []
    for page in OUTPUT.rglob("*.html"):
        text = page.read_text()
        assert not re.search(r"<style|<[^<>]* style=|<script(?! src=)|<(link|img|script)[^>]*=\"(https?:)?//", text), (
            page
        )
        assert "<script" not in text or page.name == "search.html"


@pytest.mark.system
def test_wheel_has_the_manual_and_opens_it_without_a_node(tmp_path):
    with ZipFile(own_wheel(ROOT, tmp_path)) as wheel:
        wheel.extractall(package := tmp_path / "package")
    assert (package / "node/manual/CHANGELOG.md").read_text() == (ROOT / "CHANGELOG.md").read_text()
    command = [sys.executable, "-P", "-m", "node", "open", "--no-browser", "--manual", "backup.late", "--json"]
    environment = {"PATH": os.environ["PATH"], "HOME": str(tmp_path / "user"), "PYTHONPATH": str(package)}
    shown = json.loads(
        subprocess.run(command, env=environment, capture_output=True, check=True).stdout.splitlines()[-1]
    )
    assert shown["url"] == f"{package.as_uri()}/node/manual/html/{location.page_of(section_of_finding('backup.late'))}"
    assert Path(shown["url"].removeprefix("file://").partition("#")[0]).exists()
    assert not (tmp_path / "user").exists()


@pytest.mark.system
async def test_user_follows_a_warning_to_its_section_and_finds_a_lost_disk_by_searching(tmp_path, nursery):
    build_manual()
    home = Home(tmp_path / "home")
    create_home(home, None)
    report_failure(home.path, DISK_FAILURE, "/mnt/usb is missing")
    secret = Accounts(home.web).add("ann", "operator", b"correct horse")
    web = make_web_process(home.path, Config(web_listen=f"127.0.0.1:{free_port()}"))
    await nursery.start(web.run)
    link = finding_link("replicas.disk")
    async with browser("chromium") as tab:
        await tab.show(f"{web.address}login")
        await tab.send("/login", name="ann", passphrase="correct horse", code=new_code(home, secret))
        await tab.says("Read in the manual")
        await tab.press(f'a[href="{link}"]')
        await check_page(tab, "On this page")
        async with zoomed(tab):
            await check_page(tab, "Lucid")
        assert await tab.run("return location.pathname + location.hash") == link
        assert await tab.run("return !location.hash || !!document.querySelector(':target')")

        async def first_results():
            return await tab.run(
                "return [...document.querySelectorAll('ul.search a')].slice(0, 3).map(a => a.innerText)"
            )

        for start in (None, OUTPUT / "docs/README.html"):  # from the web UI, and from the files alone
            if start is not None:
                await tab.show(start)
            assert await tab.run("return document.querySelector('.to-web-ui').checkVisibility()") is (start is None)
            await submit(tab, "header form", q="lost disk")
            await tab.says("Search finished")
            assert "Recover from a lost disk" in " ".join(await awaited("results", first_results))
    nursery.cancel_scope.cancel()


@pytest.mark.system
async def test_topics_reach_their_sections_although_the_desktop_passes_on_only_a_file_name(tmp_path, monkeypatch):
    build_manual()
    opened = []
    monkeypatch.setenv("DISPLAY", ":0")
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    monkeypatch.setattr(webbrowser, "open", lambda url: not opened.append(re.split("[#?]", url)[0]))
    async with browser("chromium") as tab:

        async def show(topic, text):
            assert main(["open", "--manual", *topic.split()]) == 0
            await tab.show(opened.pop())
            await tab.says(text)

        await show("drill.due", "On this page")
        assert await tab.run("return location.hash") == "#export-and-test"
        for words, heading in {
            "forgot password": "I forgot my passphrase",
            "hacked": "I was hacked",
            "cant connect": "My guest can't connect",
            "computer died": "My computer died",
            "black screen": "The screen is black",
            "port in use": "its port is in use",
            "uninstall": "Uninstall or remove Lucid",
        }.items():
            await show(words, heading)
            assert heading in await tab.run("return document.querySelector('#sections').innerText")
