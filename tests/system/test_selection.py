"""One selection: every command, route and page matches the same sessions, and a batch exports them with an index."""

import csv
import hashlib
import io
import re
import subprocess
import zipfile
from html import unescape

import pytest
import trio

from node import api
from node.exits import UNAVAILABLE, USAGE
from node.web.accounts import Accounts
from node.web.session_pages.sessions import PAGE
from node.web.session_sets import SETS_KEPT
from tests.browser import browser, downloaded
from tests.node.search.recordings import add_session
from tests.node.web.feeds import logged
from tests.showcase import guest_keys
from tests.system.firm import built_firm, firm
from tests.system.standalone_node import EXPORT_PHRASE, daemon, signed_in

__all__ = ["built_firm", "firm"]
pytestmark = pytest.mark.system

QUARTER = ("--since", "2025-04-01", "--until", "2025-06-30")
QUARTER_FIELDS = {"from": "2025-04-01T00:00:00+00:00", "to": "2025-06-30T23:59:59+00:00"}
ENTER, SHIFT, TAB = "\ue007", "\ue008", "\ue004"


def ids(result):
    return sorted(row["session"] for row in result["sessions"])


def cases(firm):
    """Yield the options, the same filter as query parameters, and the sessions that it must match."""
    with_chen = [each for each in firm.recordings if "Chen" in each.guests]
    yield ("--recorder", "ANN", *QUARTER), {"recorder": "ANN"} | QUARTER_FIELDS, firm.quarter_of("ann")
    yield QUARTER, QUARTER_FIELDS, [each.session for each in firm.recordings if each.is_in_quarter]
    yield ("--workstation", firm.keys["bob"][:8]), {"recorder": firm.keys["bob"][:8]}, firm.of("bob")
    yield ("--recorder", "this"), {"recorder": "this"}, firm.of("office")
    yield ("--guest", "chen"), {"guest": "chen"}, [each.session for each in with_chen]
    of_bob = [each.session for each in with_chen if each.workstation == "bob"]
    yield ("--guest", "Chen", "--recorder", "bob"), {"guest": "Chen", "recorder": "bob"}, of_bob


def searched(terminal, options):
    sessions, after = [], ""
    while after is not None:
        page = terminal("search", "shift", *options, "--after", after)
        sessions, after = sessions + ids(page), page["next"]
    return sorted(sessions)


async def from_api(client, path, fields, cursor):
    sessions, following = [], ""
    while following is not None:
        page = (await client.get(path, params=fields | {"limit": 7, cursor: following})).json()
        sessions, following = sessions + ids(page), page["next"]
    return sorted(sessions)


async def from_pages(client, path, fields):
    pages = [(await client.get(path, params=fields)).text]
    while following := re.search('rel="next" href="([^"]+)"', pages[-1]):
        pages.append((await client.get(unescape(following[1]))).text)
    return sorted(re.findall(r'name="session" value="(\w+)"', "".join(pages))), pages[0]


async def select_all(client, page, do):
    """Submit a page's form with "select all" ticked, and return the address of the chosen sessions and their IDs."""
    form = page.partition('id="selection"')[2].partition("</form>")[0]
    fields = {name: unescape(value) for name, value in re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', form)}
    shown = await client.get("/selection", params=fields | {"all": "1", "do": do}, follow_redirects=True)
    return shown.url.path.rpartition("/")[0], sorted({*re.findall(r'href="/sessions/(\w{64})"', shown.text)})


async def test_every_interface_matches_the_same_sessions(firm, capsys):
    assert len(firm.quarter_of("ann")) > PAGE
    terminal = firm.terminal(capsys)
    async with daemon(firm.home, ""), signed_in(firm.home, "operator") as owner:
        for options, fields, expected in cases(firm):
            library, first_page = await from_pages(owner, "/sessions", fields)
            results, first_results = await from_pages(owner, "/search", fields | {"q": "shift"})
            matched = {
                "sessions": ids(terminal("sessions", *options)),
                "search": searched(terminal, options),
                "export": ids(terminal("export", *options, "--dry-run")),
                "hold": ids(terminal("hold", *options)),
                "delete": sorted(terminal("delete", *options, "--yes", code=1)["skipped"]),
                "release": ids(terminal("hold", *options, "--containing", "shift", "--release", "--reason", "")),
                "API": await from_api(owner, "/api/v1/sessions", fields, "before"),
                "API, by words": await from_api(owner, "/api/v1/sessions", fields | {"containing": "shift"}, "before"),
                "API search": await from_api(owner, "/api/v1/search", fields | {"q": "shift"}, "after"),
                "library": library,
                "search page": results,
                "select all": (await select_all(owner, first_page, "hold"))[1],
                "select all results": (await select_all(owner, first_results, "delete"))[1],
            }
            assert expected
            assert matched == dict.fromkeys(matched, sorted(expected)), options


async def test_select_all_acts_on_what_its_page_showed(firm, capsys):
    terminal, quarter = firm.terminal(capsys), firm.quarter_of("ann")
    async with daemon(firm.home, ""), signed_in(firm.home, "operator") as owner:
        results = (await owner.get("/search", params={"q": "ANN shift"} | QUARTER_FIELDS)).text
        address, _ = await select_all(owner, results, "delete")
        terminal("label", firm.of("bob")[0], "ANN shift, labelled meanwhile")
        assert (await owner.post(f"{address}/delete", data={"reason": "expired", "confirmed": "1"})).status_code == 303
        assert ids(terminal("sessions", "--state", "deleted")) == sorted(quarter)
        (entry,) = [entry for entry in logged(firm.home.path) if entry[1] == "delete"]
        assert sorted(entry[3]["session"].split()) == sorted(quarter)

        nothing = await owner.get("/selection", params={"all": "1", "do": "hold", "recorder": "nobody"})
        assert (nothing.status_code, "No sessions match" in nothing.text) == (404, True)
        assert (
            await owner.get("/selection", params={"all": "1", "do": "delete", "guest": "\u0301"})
        ).status_code == 400
        assert "No sessions match" in (await owner.get("/sessions?guest=nobody")).text
        for number in range(SETS_KEPT):
            sessions = [each for at, each in enumerate([*firm.of("bob"), *firm.of("office")]) if number + 1 >> at & 1]
            terminal("label", *sessions, f"round{number}")
            await owner.get("/selection", params={"all": "1", "do": "hold", "q": f"round{number}"})
        assert "has expired" in (await owner.get(f"{address}/hold")).text


def test_a_selection_says_what_it_did_not_match(firm, capsys):
    terminal = firm.terminal(capsys)
    for command in (("hold",), ("delete", "--yes"), ("export", "--out", firm.home.path.parent / "none")):
        for options in (("--recorder", "an"), ("--guest", "Che"), ("--containing", "marmalade")):
            terminal(*command, *options, code=UNAVAILABLE)
            assert "no session matches" in terminal.errors
        for option in ("--recorder", "--guest", "--containing"):
            terminal(*command, option, "\u0301", code=USAGE)
    assert not (firm.home.path.parent / "none").exists()
    for word, workstation, is_unmatched in (("shift", "eve", True), ("marmalade", "bob", False)):
        assert terminal("search", word, "--recorder", workstation)["sessions"] == []
        assert ("no session matches the filters" in terminal.errors) == is_unmatched
    assert ids(terminal("hold", "--recorder", "bob", "--recorder", "eve")) == sorted(firm.of("bob"))
    assert "workstation 'eve': this library has ann, bob, cy, this" in terminal.errors
    terminal("hold", "--search", "bob")
    assert "use --recorder or --guest" in terminal.errors

    still_open = trio.run(lambda: add_session(firm.home, "open", close=False)).opening.session.hex()
    guest = guest_keys("Ann", "bob 0").public.hex()
    terminal("name", guest, "Joanna Lee")
    for name in ("lee", "joanna lee", guest[:8]):
        held = terminal("hold", "--guest", name)
        assert (ids(held), held["undecided"]) == (firm.of("bob")[:1], [still_open])
        assert f"1 session ({still_open[:12]}) may match too" in terminal.errors


def read_index(read):
    """Return the rows of a batch's index, after comparing them with its files."""
    rows = [*csv.DictReader(io.StringIO(read("index.csv").decode("utf-8-sig")))]
    for row in (row for row in rows if row["status"] == "exported"):
        content = read(row["file"])
        assert (row["sha256"], row["bytes"]) == (hashlib.sha256(content).hexdigest(), str(len(content)))
    return rows


def statuses(rows):
    return [(row["session"], row["status"]) for row in rows]


def test_a_batch_continues_past_a_failure_and_names_it(firm, capsys, tmp_path):
    terminal, sessions, out = firm.terminal(capsys), firm.of("cy"), tmp_path / "batch"
    firm.damage(sessions[1])
    terminal("label", sessions[0], '=HYPERLINK("x")')
    terminal("label", sessions[2], "007")
    (phrase := tmp_path / "phrase").write_text(EXPORT_PHRASE)
    options = ("--recorder", "cy", "--exhibit", "--playable-passphrase-file", phrase, "--remarks")
    assert terminal("export", *options, "--out", out, code=1)["failed"] == [sessions[1]]
    assert f"session {sessions[1][:12]} (cy, 2023-11-14T22:13:20Z) was not exported" in terminal.errors
    rows = read_index(lambda name: (out / name).read_bytes())
    assert statuses(rows) == [*zip(sessions, ("exported", "failed", "exported"), strict=True)]
    assert [row["label"] for row in rows] == ['\'=HYPERLINK("x")', "CY shift", "'007"]
    assert (rows[0]["workstation"], rows[0]["started"]) == ("cy", "2023-11-14T22:13:20Z")
    assert sessions[1][:12] in (out / "NOT EXPORTED.txt").read_text()
    assert len([*out.iterdir()]) == 2 + 3, "nothing is left of the session that failed"
    subprocess.run(["sha256sum", "--check", "--strict", "SHA256SUMS"], cwd=out, check=True)
    request = api.VerifyRequest(out / rows[2]["file"], firm.keys["cy"], excerpt=True, passphrase_file=str(phrase))
    assert api.verify(request, api.Home(tmp_path / "outsider")).ok
    terminal("export", *options, "--out", out, code=USAGE)
    assert "already exists" in terminal.errors


def test_a_batch_is_one_zip_file_on_request_and_has_no_labels_unless_asked(firm, capsys, tmp_path):
    terminal, sessions = firm.terminal(capsys), firm.of("bob")
    assert terminal("export", *sessions, "--page", "--out", tmp_path / "batch.zip")["failed"] == []
    assert [file.name for file in tmp_path.iterdir()] == ["batch.zip"]
    with zipfile.ZipFile(tmp_path / "batch.zip") as batch:
        rows = read_index(batch.read)
        assert sorted(batch.namelist()) == sorted([*(row["file"] for row in rows), "SHA256SUMS", "index.csv"])
    assert statuses(rows) == [(session, "exported") for session in sessions for _ in ("bundle", "page")]
    assert "shift" not in str(rows)
    assert (rows[0]["started"], rows[0]["ended"]) == ("2025-04-02T00:00:00Z", "2025-04-02T00:14:00Z")
    terminal("delete", sessions[0], "--yes")
    assert ids(terminal("export", "--recorder", "bob", "--out", tmp_path / "rest")) == sorted(sessions[1:])
    for refused in (("--include", "0:01-0:05"), ("--playable",)):
        terminal("export", "--recorder", "bob", *refused, "--out", tmp_path / "refused", code=USAGE)
    assert not (tmp_path / "refused").exists()


async def test_every_download_of_several_sessions_continues_past_a_failure(firm):
    sessions = firm.of("cy")
    firm.damage(sessions[0])
    address, form = f"/sessions/{','.join(sessions)}", dict.fromkeys(("passphrase", "again"), EXPORT_PHRASE)
    async with daemon(firm.home, ""), signed_in(firm.home, "operator") as owner:
        playable = await owner.post(f"{address}/export", data=form | {"exhibit": "1"})
        for answer in (playable, await owner.get(f"{address}/video.mp4")):
            batch = zipfile.ZipFile(io.BytesIO(answer.content))
            rows = read_index(batch.read)
            assert statuses(rows) == [*zip(sessions, ("failed", "exported", "exported"), strict=True)]
            assert sessions[0][:12] in batch.read("NOT EXPORTED.txt").decode()
            assert ("shift" in str(rows)) == (answer is not playable), "titles are included only on request"


@pytest.mark.wall_clock
async def test_an_officer_holds_and_exports_a_quarter_in_the_browser(firm, capsys, tmp_path):
    quarter = firm.quarter_of("ann")
    async with daemon(firm.home, ""), browser("chromium", tmp_path) as page:
        site = f"http://{firm.home.config().web_listen}"
        await page.show(f"{site}/link/{Accounts(firm.home.web).create_link('operator')}")
        await page.press("main button")
        await page.press("header a", label="Library")
        await page.press("[name=guest]")
        await page.shortcut(SHIFT, TAB)
        await page.type("ann")
        for name, day in (("from", "04012025"), ("to", "06302025")):
            await page.press(f"[name={name}]", across=0.1)
            await page.type(day)
        await page.type(ENTER)
        await page.says("June 18, 2025")
        await page.press("[name=all]")
        await page.press(".bar button", label="Legal hold")
        await page.says(f"{len(quarter)} sessions are selected.")
        await page.fill("main form", reason="case 17")
        await page.type(ENTER)
        await page.says("Select all")
        await page.press("[name=all]")
        await page.press(".bar button", label="Export")
        await page.press("#formats summary")
        await page.press("#formats button")
        with zipfile.ZipFile(await downloaded(tmp_path, "Lucid*.zip")) as batch:
            assert statuses(read_index(batch.read)) == [(session, "exported") for session in quarter]
        assert ids(firm.terminal(capsys)("sessions", "--held")) == sorted(quarter)
