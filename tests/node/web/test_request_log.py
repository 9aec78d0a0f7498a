"""The requests in the administrative log, the reviewer role, and the log's page and API."""

import codecs
import csv
import io
import json
import re
from itertools import product
from pathlib import Path
from typing import Any

import httpx
import pytest
import trio
from fastapi.routing import APIRoute, iter_route_contexts

from consensus.signing import KeyPair
from node.admin_log.entries import REFUSED, AdminEvent
from node.admin_log.files import LogFiles
from node.admin_log.writer import AdminLog
from node.home.data_directory import Home
from node.wallet.sign_in_factors import STEP_S, code_at
from node.web.accounts import Scope
from node.web.auth import RequestRateLimiter
from node.web.pages.log import PAGE
from node.web.pages.log_actions import ACTIONS
from node.web.request_log import BURST, ESSENTIAL, INTERVAL_S, KINDS_LISTED, UNDECLARED, RefusalLog, declared_log
from node.web.setup.routes import router as setup_router
from tests.node.web.clients import Node, bearer, served, signed_in
from tests.node.web.feeds import logged
from tests.node.web.long_playback import part, recorded, store_records
from tests.system.homes import typed_here

SESSION = "ab" * 32
OWN_LOGIN = {"/login", "/link/{secret}", "/logout"} | {
    f"/settings/account/{part}" for part in ("passphrase", "authenticator", "recovery")
}
"""The routes that change nothing but the client's own login or credentials."""
REPORTS_FOCUS = "/remote/focus"
"""It is sent every two seconds, and changes only where a question appears."""


def changing_routes(client: httpx.AsyncClient) -> list[tuple[str, str]]:
    routes = iter_route_contexts(client.app.routes)
    endpoints = [(method, route.path) for route in routes for method in (route.methods or set()) - {"GET", "HEAD"}]
    endpoints.remove(("POST", REPORTS_FOCUS))
    assert len(endpoints) > 30
    client.app.state.pace = RequestRateLimiter(10_000, 10_000)
    return endpoints


async def test_every_route_declares_its_entry(tmp_path: Path) -> None:
    async with served(tmp_path) as (client, _, _):
        client.app.add_api_route("/forgotten", lambda: None, include_in_schema=False)  # other tests share the schema
        contexts = iter_route_contexts([*client.app.routes, *setup_router.routes])
    routes = [context.original_route for context in contexts if isinstance(context.original_route, APIRoute)]
    assert len(routes) > 130
    assert [route.path for route in routes if declared_log(route) is UNDECLARED] == ["/forgotten"]
    before_restore = {"/setup/restore", "/setup/restore/choose", "/setup/restore/leave"}  # there is no log yet
    unlogged = {*before_restore, REPORTS_FOCUS}
    changes = [declared_log(route) for route in routes if route.methods != {"GET"} and route.path not in unlogged]
    assert all(change.action and change.once_per is None for change in changes)
    assert {change.action_for(verb) for change in changes for verb in ("", *change.verbs)} >= ESSENTIAL


async def test_a_request_cannot_rename_its_entry(tmp_path: Path) -> None:
    async with served(tmp_path) as (client, accounts, _):
        headers = {"x-csrf": await signed_in(client, accounts), "authorization": "Basic cHJveHk6"}
        for path, verb, action in (
            (f"/sessions/{SESSION}/delete", "nothing", "delete"),
            (f"/sessions/{SESSION}", "delete", "annotate"),
            ("/remote", "deny", "desk deny"),
        ):
            await client.post(path, data={"do": verb}, headers=headers)
            entry = LogFiles(Home(tmp_path).admin_log).last()
            assert (entry["action"], entry["via"]) == (action, "web")


async def test_a_search_names_the_sessions_that_it_shows(tmp_path: Path) -> None:
    found = iter([[SESSION], [SESSION], [SESSION, "cd" * 32]])

    async def search(_request: object) -> dict[str, object]:
        return {"sessions": [{"session": session} for session in next(found)]}

    async with served(tmp_path) as (client, accounts, node):
        node.control.add("search", search)
        token = bearer(accounts, Scope.READ_SESSIONS)
        for _ in range(3):
            await client.get("/api/v1/search?q=salary", headers=token)
    assert [entry[3] for entry in logged(tmp_path)] == [{"session": SESSION}, {"session": f"{SESSION} {'cd' * 32}"}]


async def test_the_page_adds_labels_and_causes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def annotations(_node: Node, request: Any) -> dict[str, object]:
        return {"sessions": [{"session": session, "label": "<Monday>"} for session in request.args["sessions"]]}

    monkeypatch.setattr(Node, "annotations", annotations)
    async with served(tmp_path) as (client, accounts, _):
        await client.post(f"/sessions/{SESSION}", data={"do": "label", "csrf": await signed_in(client, accounts)})
        shown = (await client.get("/log")).text
    assert re.search("sign-in link</bdi></b> tried to label <a [^>]*>&lt;Monday&gt;</a>", shown)
    assert "The input was not valid." in shown


async def test_every_changing_route_refuses_a_reviewer_and_logs_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.web.request_log.BURST", 10_000)
    files = LogFiles(Home(tmp_path).admin_log)
    async with served(tmp_path) as (client, accounts, _):
        csrf = await signed_in(client, accounts, "reviewer")
        reviewer = files.last()["actor"]
        for method, path in changing_routes(client):
            if path not in OWN_LOGIN:
                before = files.last()["seq"]
                answer = await client.request(method, re.sub("{.*?}", SESSION, path), json={}, headers={"x-csrf": csrf})
                entry = files.last()
                assert (answer.status_code, "requires the scope" in answer.text) == (403, True), path
                assert (entry["seq"], entry["actor"], entry["outcome"]) == (before + 1, reviewer, "refused"), path


async def test_no_route_changes_anything_without_the_log_unless_it_is_essential(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    attempts = list[Any]()

    def fail(_log: AdminLog, event: AdminEvent) -> None:
        attempts.append(event)
        raise OSError(28, "full")

    async with served(tmp_path) as (client, accounts, node):
        csrf = await signed_in(client, accounts)
        monkeypatch.setattr(AdminLog, "append", fail)
        for method, path in changing_routes(client):
            if path not in OWN_LOGIN:
                attempts.clear()
                answer = await client.request(method, re.sub("{.*?}", SESSION, path), json={}, headers={"x-csrf": csrf})
                assert attempts[0].outcome == "started", path
                assert ("administrative log cannot be written" in answer.text) != (attempts[0].action in ESSENTIAL), (
                    path
                )
        assert node.asked == []
        denied = await client.post("/remote", data={"csrf": csrf, "do": "deny", "session": SESSION})
        assert (denied.status_code, node.asked[0]["do"]) == (303, "deny")
        withheld = await client.get("/log/export")
        assert (withheld.status_code, "seq" in withheld.text) == (503, False)


async def test_sign_ins_and_changes_name_their_actor_and_no_secret(tmp_path: Path) -> None:
    async with served(tmp_path) as (client, accounts, _):
        secret = accounts.add("ann", "operator", b"correct horse")
        code = code_at(secret, int(accounts._now()) // STEP_S)
        for name, phrase in (("correct horse", ""), ("Mallory", "correct horse"), ("ann", "correct horse")):
            await client.post("/login", data={"name": name, "passphrase": phrase, "code": code})
        token = bearer(accounts, Scope.OPERATE)
        await client.post("/api/v1/label", json={"session": "abcd", "text": "correct horse"}, headers=token)
        await client.post("/api/v1/label", json={"session": "abcd", "text": ""}, headers=token)
        await client.post(f"/sessions/{SESSION}", data={"do": "release", "csrf": "forged"})
        await client.get("/api/v1/status", headers={"authorization": "Bearer correct horse"})
        await client.get("/api/v1/status", headers=bearer(accounts, Scope.READ_SESSIONS))
    assert logged(tmp_path) == [
        ("anonymous", "sign in", "refused", {"status": "403"}),
        ("anonymous", "sign in", "refused", {"name": "mallory", "status": "403"}),
        ("account:ann", "sign in", "succeeded", {"name": "ann"}),
        ("token:operate", "label", "succeeded", {"session": "abcd"}),
        ("token:operate", "label", "failed", {"session": "abcd", "status": "400"}),
        ("account:ann", "release", "refused", {"session": SESSION, "status": "403"}),
        ("anonymous", "use token", "refused", {"status": "401"}),
    ]


@pytest.mark.component
async def test_a_viewing_is_one_entry_and_each_download_another(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    typed_here(tmp_path, "init", "--insecure-plaintext-keys")
    made = recorded(Home(tmp_path), "short", [part(0)], count=1)
    session = await store_records(Home(tmp_path), made)
    video = f"/play/{session}/video.mp4"
    async with served(tmp_path) as (client, accounts, node):
        node.secret = made.terms.secret
        watcher, auditor = bearer(accounts, Scope.WATCH), bearer(accounts, Scope.READ_PROOFS)

        async def fetch(at: int) -> None:
            assert (await client.get(video, headers=watcher | {"range": f"bytes={at}-{at + 9}"})).status_code == 206

        async with trio.open_nursery() as nursery:
            for at in range(5):
                nursery.start_soon(fetch, at)
        await client.get(video, headers=auditor)
        for _ in range(2):
            await client.get(f"/api/v1/sessions/{session}/proof?chunks=true", headers=auditor | {"range": "bytes=0-"})
            await client.get(f"/proof/{accounts.link_proof(session)}")
        exporter = {"authorization": f"Bearer {accounts.issue_token('all', frozenset(Scope))}", "range": "bytes=0-9"}
        await client.get(f"/sessions/{session[:8]}/video.mp4", headers=exporter)
        monkeypatch.setattr("node.web.request_log.VIEWING_S", 0)
        await fetch(0)
    viewing = ("token:watch", "watch", "succeeded", {"session": session})
    export = ("token:read_proofs", "export", "succeeded", {"session": session, "chunks": "yes"})
    assert logged(tmp_path)[1:] == [
        viewing,
        ("token:read_proofs", "watch", "refused", {"session": session, "status": "403"}),
        *[export, ("anonymous", "open proof link", "succeeded", {"session": session})] * 2,
        ("token:all", "export", "succeeded", {"session": session, "what": "video"}),
        viewing,
    ]


async def test_a_flood_of_failures_is_counted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    refusals = RefusalLog(AdminLog(Home(tmp_path).admin_log))
    refusals._pace = RequestRateLimiter(BURST, 1 / INTERVAL_S, lambda: 0)
    monkeypatch.setattr("node.web.request_log.INTERVAL_S", 0)
    for number in range(BURST + 1000):
        await refusals.add(AdminEvent("anonymous", "web", "sign in", REFUSED, {"name": f"guess{number}"}))
    await refusals.add(AdminEvent("anonymous", "web", "delete", REFUSED, {}))
    while len(logged(tmp_path)) < BURST + 2:
        await trio.sleep(0.01)
    entries = logged(tmp_path)
    entries.remove(("anonymous", "many requests", REFUSED, {"count": "1", "requests": "delete (1)"}))
    *single, (_, action, _, summary) = entries
    assert (len(single), action, summary["count"]) == (BURST, "many requests", "1000")
    assert summary["requests"].startswith(f"others ({1000 - KINDS_LISTED}), sign in as guess{BURST} (1)")


async def test_the_page_and_the_api_list_export_and_verify_the_log(tmp_path: Path) -> None:
    folder = Home(tmp_path).admin_log
    for number in range(PAGE + 1):
        details = {"session": SESSION, "reason": f"<b>case {number}."}
        AdminLog(folder).append(AdminEvent("account:ann", "web", "hold", "succeeded", details))
    async with served(tmp_path) as (client, accounts, _):
        for role in ("observer", "auditor"):
            await signed_in(client, accounts, role)
            for path in ("/log", "/log/export", "/api/v1/log", "/api/v1/log/export"):
                assert (await client.get(path)).status_code == 403
        await signed_in(client, accounts, "reviewer")
        AdminLog(folder, KeyPair.from_seed(bytes(32))).sign()
        first = (await client.get("/log?search=ann+hold&verify=true")).text
        assert (first.count("Reason: &lt;b&gt;case"), f"is intact: {PAGE + 7} entries" in first) == (PAGE, True)
        older = re.search(r'rel="next" href="(.*?)"', first)[1].replace("&amp;", "&")
        assert set(re.findall(r"case \d+", (await client.get(older)).text)) == {"case 0"}
        assert 'role="alert"' in (await client.get("/log?from=never")).text

        siem = bearer(accounts, Scope.READ_LOG)
        page = (await client.get("/api/v1/log", params={"session": "abab", "limit": 2}, headers=siem)).json()
        assert ([entry["seq"] for entry in page["entries"]], page["next"]) == ([PAGE + 1, PAGE], PAGE)
        whole = await client.get("/api/v1/log/export", headers=siem)
        assert (await client.get("/log/export")).text == whole.text
        rest = await client.get("/api/v1/log/export", params={"after": whole.headers["lucid-cursor"]}, headers=siem)
        assert json.loads(rest.text)["action"] == "download log"

        segment = LogFiles(folder).segment_for(1)
        segment.write_bytes(b"".join(segment.read_bytes().splitlines(keepends=True)[:20]))
        assert f"the signed entry {PAGE + 7} was removed" in (await client.get("/log?verify=true")).text
        gone = await client.get("/api/v1/log/export", params={"after": whole.headers["lucid-cursor"]}, headers=siem)
        assert gone.status_code == 409


async def test_the_spreadsheet_has_every_matching_entry_and_no_formula(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("node.web.pages.log._CSV_BATCH", 2)
    names = ["=SUM(A1)", "+1", "-1", "@x", " =1", "a;=1", "a\t=1", 'a;"=1', "\uff1d1", "Müller {name}"]
    for name in names:
        event = AdminEvent(f"user:{name}", "command", "hold", "succeeded", {"reason": name})
        AdminLog(Home(tmp_path).admin_log).append(event)
    async with served(tmp_path) as (client, accounts, _):
        await signed_in(client, accounts, "reviewer")
        table = (await client.get("/log/export.csv?search=hold", headers={"accept-language": "de"})).content
    header, *rows = csv.reader(io.StringIO(table.decode("utf-8-sig"), newline=""))
    assert (table[:3], header[0], len(rows)) == (codecs.BOM_UTF8, "Zeit", len(names))
    assert rows[0][2] == "Müller {name} hat für eine Sitzung eine Löschsperre gesetzt"
    pieces = [piece for row in rows for cell in row for piece in re.split("[;\t]", cell)]
    assert [piece for piece in pieces if piece.lstrip(' "').startswith(tuple("=+-@\uff1d"))] == []


@pytest.mark.parametrize("language", ["en", "de"])
async def test_every_known_action_reads_as_a_sentence(tmp_path: Path, language: str, monkeypatch) -> None:
    monkeypatch.setattr("node.web.pages.log.PAGE", 1_000)
    for action, outcome in product(ACTIONS, ("succeeded", "refused")):
        AdminLog(Home(tmp_path).admin_log).append(AdminEvent("account:ann", "web", action, outcome, {"name": "<x>"}))
    async with served(tmp_path) as (client, accounts, _):
        await signed_in(client, accounts, "reviewer")
        page = (await client.get("/log?search=ann", headers={"accept-language": language})).text
    assert (page.count("<b><bdi>ann</bdi></b> "), re.findall("[{}]|<x>", page)) == (2 * len(ACTIONS), [])
