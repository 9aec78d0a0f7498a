"""An account or token that is limited to some workstations learns nothing of the others, on any route."""

import json
import re
import sys
from contextlib import asynccontextmanager

import pytest
import trio
from fastapi.routing import APIRoute, iter_route_contexts

from node.exits import USAGE
from node.web.accounts import Accounts, Scope
from node.web.call_catalog import CALLS
from node.web.workstation_limit import APPLIES_LIMIT, OWN_LOGIN, SESSIONS_IN_PATH, declared_rule
from tests.node.web.application import new_app
from tests.node.web.clients import PHRASE, csrf_of, new_code
from tests.released.archives import check_out_program
from tests.system.firm import built_firm, firm
from tests.system.standalone_node import daemon
from tests.system.waiting import within

__all__ = ["built_firm", "firm"]
pytestmark = pytest.mark.system

ABSENT = "f" * 64
PUBLIC = {"/login", "/link/{secret}", "/proof/{secret}"}
"""The routes that need no login or token, and so have no client to limit."""
OWN = {"/logout", "/settings/account"} | {
    f"/settings/account/{part}" for part in ("passphrase", "authenticator", "recovery")
}
LISTS = {
    "/": [""],
    "/sessions": ["", "?recorder=bob", "?guest=Chen", "?search=shift", "?held=1", "?from=never"],
    "/search": ["?q=shift", "?q=chen", "?q=shift&from=2025-01-01", "?q=shift&recorder=bob", "?q=shift&from=never"],
    "/selection": ["?all=1&do=hold", "?all=1&do=export&q=shift", "?all=1&do=delete&recorder=bob"],
    "/log": ["", "?verify=true", "?search=case"],
    "/log/export.csv": [""],
    "/api/v1/sessions": ["", "?recorder=bob&recorder=this", "?containing=shift", "?guest=chen"],
    "/api/v1/search": ["?q=shift&limit=100", "?q=shift&recorder=bob", "?q=chen&to=2030-01-01"],
    "/api/v1/annotations": [""],
    "/api/v1/log": [""],
}
"""The routes that filter by themselves, with queries to try. A new one must be added here, or to NAMING."""
NAMING = {
    "/api/v1/label": {"text": "x"},
    "/api/v1/note": {"text": "x"},
    "/api/v1/remove_note": {"text": "x"},
    "/api/v1/hold": {},
    "/api/v1/release": {},
    "/api/v1/delete": {},
}
"""The calls with the argument `session`, and their other arguments."""
TESTED_APART = {"/api/v1/events", "/api/v1/deletion_plan"}


def routes(firm, rule):
    """Return the method and path of each route with a declaration, or without any."""
    contexts = iter_route_contexts(new_app(firm.home).app.routes)
    return [
        (method, route.path)
        for route in contexts
        if isinstance(route.original_route, APIRoute)
        and declared_rule(route.original_route) == (rule and rule.dependency)
        for method in route.methods
    ]


def hidden_texts(firm):
    ids = [
        text[:12] for text in (*firm.of("bob"), *firm.of("cy"), *firm.of("office"), firm.keys["bob"], firm.keys["cy"])
    ]
    # Pages hold random base64, in which a short word appears by chance, but never with the space of a label.
    return re.compile("|".join([*ids, "BOB ", "OFFICE ", "by bob", ">cy<", "case of bob"]))


async def send(client, method, path, **options):
    """Send a request, and wait whenever the rate limit asks for it."""
    while (answer := await client.request(method, path, **options)).status_code == 429:
        await trio.sleep(1)
    return answer


@asynccontextmanager
async def signed_in_as(firm, name, workstation=""):
    accounts = Accounts(firm.home.web)
    limit = frozenset({firm.keys[workstation]}) if workstation else None
    secret = accounts.add(name, "operator", PHRASE.encode(), recorders=limit)
    async with firm.client() as client:
        await client.post("/login", data={"name": name, "passphrase": PHRASE, "code": new_code(firm.home, secret)})
        client.headers["x-csrf"] = csrf_of(await client.get("/settings/account"))
        client.secret = secret
        yield client


def test_every_route_and_call_is_covered_by_a_test_below(firm):
    assert {path for _, path in routes(firm, APPLIES_LIMIT)} == {*LISTS, *NAMING, *TESTED_APART}
    assert {path for _, path in routes(firm, OWN_LOGIN)} == OWN
    known = {path for rule in (None, APPLIES_LIMIT) for _, path in routes(firm, rule)}
    assert {f"/api/v1/{call.name}" for call in CALLS.values() if call.http is not None} <= known
    others = iter_route_contexts(new_app(firm.home).app.routes)
    plain = {route.path for route in others if not isinstance(route.original_route, APIRoute)}
    assert plain == {"/openapi.json", "/static", "/manual", "/player"}, "they are the same on every node"


async def test_a_route_without_a_declaration_is_refused(firm):
    undeclared = [(method, path) for method, path in routes(firm, None) if path not in PUBLIC]
    assert len(undeclared) > 100
    async with (
        daemon(firm.home, ""),
        signed_in_as(firm, "rita", "ann") as person,
        firm.program("robot", "ann") as program,
    ):
        for method, path in undeclared:
            address = re.sub(r"\{\w+\}", firm.of("ann")[0], path)
            for client in (person, program):
                answer = await send(client, method, address, json={})
                is_explained = "workstations_limited" in answer.text or "of its workstations" in answer.text
                assert (answer.status_code, is_explained) == (403, True), (method, path)


async def test_a_hidden_session_is_answered_like_an_absent_one(firm, capsys):
    own, hidden, terminal = firm.of("ann")[0], firm.of("bob")[0], firm.terminal(capsys)
    in_path = [
        (method, re.sub(r"\{\w+\}", "{}", path.replace("{at}", "1"))) for method, path in routes(firm, SESSIONS_IN_PATH)
    ]
    assert len(in_path) > 25
    in_query = ["/api/v1/deletion_plan?sessions={}", "/api/v1/sessions?before={}", "/api/v1/search?q=shift&session={}"]
    form = {"do": "label", "text": "changed", "reason": "x", "confirmed": "1"}
    async with daemon(firm.home, ""), signed_in_as(firm, "rita", "ann") as person:
        before = terminal.rows()
        for method, path in [*in_path, *(("GET", path) for path in (*in_query, "/search?q=shift&session={}"))]:
            absent = await send(person, method, path.format(ABSENT), data=form)
            answer = await send(person, method, path.format(hidden), data=form)
            status = absent.status_code
            assert status in {404, 409}, "a refused form has the latter"
            assert (answer.status_code, answer.text.replace(hidden, ABSENT)) == (status, absent.text), (method, path)
            for name in (hidden[:6], hidden.upper(), f"{own},{hidden}", firm.of("office")[0], "last"):
                assert (await send(person, method, path.format(name), data=form)).status_code == status, (path, name)
        for path, arguments in NAMING.items():
            absent = await send(person, "POST", path, json=arguments | {"session": ABSENT})
            answer = await send(person, "POST", path, json=arguments | {"session": hidden})
            assert (answer.status_code, answer.text.replace(hidden, ABSENT)) == (404, absent.text), path
        assert terminal.rows() == before

        for path in [*(path for method, path in in_path if method == "GET"), *in_query]:
            answer = await send(
                person, "GET", path.format(own), params={"include": "1:00-9:00"} if "excerpt" in path else None
            )
            assert answer.status_code not in {403, 404}, path
            assert not hidden_texts(firm).search(answer.text), path
        for path, arguments in NAMING.items():
            assert (await send(person, "POST", path, json=arguments | {"session": own})).status_code == 200, path


async def test_lists_have_only_the_own_workstations(firm, capsys):
    terminal, hidden = firm.terminal(capsys), hidden_texts(firm)
    async with (
        daemon(firm.home, ""),
        signed_in_as(firm, "rita", "ann") as person,
        firm.program("robot", "ann") as program,
        signed_in_as(firm, "owner") as owner,
    ):
        terminal("hold", "--all", "--reason", "case of bob and all others")
        terminal("hold", "--all", "--release", "--reason", "")
        terminal("hold", "--recorder", "bob", "--reason", "case of bob")
        terminal("hold", "--recorder", "ann", "--reason", "case of ann")
        hidden = re.compile(f"{hidden.pattern}(?! and)")  # the released hold is one of ann's sessions too
        for path, queries in LISTS.items():
            for client in (owner, person, program):
                texts = [(await send(client, "GET", path + query, follow_redirects=True)).text for query in queries]
                if client is owner:
                    assert path == "/" or hidden.search("".join(texts)), f"{path} would show what is hidden"
                else:
                    assert (hidden.findall("".join(texts)), bool(re.search("ANN |of ann", texts[0]))) == (
                        [],
                        path != "/api/v1/sessions",
                    ), path
        listed = (await program.get("/api/v1/sessions")).json()["sessions"]
        assert sorted(row["session"] for row in listed) == sorted(firm.of("ann"))
        assert (await program.get("/api/v1/search")).json()["index"]["unindexed"] == len(firm.of("ann"))
        assert "all others" not in (await program.get("/api/v1/log")).text


async def test_events_have_only_the_own_workstations_and_end_when_the_limit_changes(firm, capsys):
    terminal, last = firm.terminal(capsys), firm.of("ann")[0]
    async with daemon(firm.home, ""), signed_in_as(firm, "rita", "ann") as person:
        events = []
        with within(lambda: f"the stream has not ended after {events}"):
            async with person.stream("GET", "/api/v1/events") as stream:
                async for line in stream.aiter_lines():
                    if line.startswith("data: "):
                        events.append(json.loads(line.removeprefix("data: ")))
                        if len(events) == len(firm.of("ann")):
                            terminal("delete", firm.of("bob")[0], last, "--yes")
                        elif events[-1].get("state") == "deleted":
                            terminal("web", "account", "limit", "rita", "--recorder", "bob")
        assert {event.get("session") for event in events} == {*firm.of("ann")}
        assert (await person.get(f"/sessions/{last}")).status_code == 404
        assert (await person.get(f"/sessions/{firm.of('bob')[1]}")).status_code == 200


async def test_limits_are_set_in_a_terminal_and_on_the_pages(firm, capsys, tmp_path):
    terminal, accounts, ann = firm.terminal(capsys), Accounts(firm.home.web), firm.keys["ann"]
    (tmp_path / "phrase").write_text(PHRASE)
    adding = ("web", "account", "add", "rita", "--role", "operator", "--account-passphrase-file", tmp_path / "phrase")
    terminal(*adding, "--recorder", "eve", code=USAGE)
    assert ("choose from ann, bob, cy, this" in terminal.errors, accounts.all()) == (True, [])
    terminal(*adding, "--recorder", "ann")
    assert terminal("web", "account", "list")["accounts"] == [{"name": "rita", "role": "operator", "recorders": [ann]}]
    assert accounts.operators() == [], "a limited operator cannot manage accounts"
    token = terminal("web", "token", "add", "robot", "--scope", "watch", "--recorder", "ann")["token"]
    terminal("name", firm.keys["bob"], "ann")
    assert (accounts.program(token).scopes, accounts.program(token).recorders) == ({Scope.WATCH}, {ann})
    terminal("web", "account", "limit", "rita", "--all")
    assert accounts.all() == [{"name": "rita", "role": "operator"}]
    async with daemon(firm.home, ""), signed_in_as(firm, "owner") as owner:
        for path, name in (("/settings/accounts/limit", "rita"), ("/settings/tokens", "second")):
            form = {"name": name, f"recorder {ann}": "1", "scope watch": "1", "code": new_code(firm.home, owner.secret)}
            assert "only ann" in (await owner.post(path, data=form, follow_redirects=True)).text
        assert [each.get("recorders") for each in (*accounts.all(), *accounts.tokens())].count([ann]) == 3
        last = {"name": "owner", f"recorder {ann}": "1", "code": new_code(firm.home, owner.secret)}
        assert "last operator" in (await owner.post("/settings/accounts/limit", data=last)).text


def limited_credentials(folder):
    accounts, limit = Accounts(folder), frozenset({ABSENT})
    accounts.add("rita", "reviewer", PHRASE.encode(), recorders=limit)
    return accounts.login_for("rita"), accounts.issue_token("robot", frozenset({Scope.WATCH}), limit)


def test_a_credential_that_has_lost_its_limit_admits_nobody(tmp_path):
    login, token = limited_credentials(tmp_path)
    for file in (*tmp_path.glob("accounts/*"), *tmp_path.glob("tokens/*")):
        file.write_text(file.read_text().replace('"recorders"', '"recordess"'))
    assert (Accounts(tmp_path).visitor(login), Accounts(tmp_path).program(token)) == (None, None)


@pytest.mark.long  # it needs the repository's history
async def test_the_previous_release_refuses_a_limited_credential(tmp_path):
    login, token = limited_credentials(tmp_path / "web")
    plain = Accounts(tmp_path / "web").issue_token("plain", frozenset({Scope.WATCH}))
    check_out_program("684557a2", tmp_path / "old")
    script = (
        "import pathlib; from node.web import accounts; known = accounts.Accounts(pathlib.Path('../web'));"
        f"print('/old/' in accounts.__file__, known.visitor({login!r}), known.program({token!r}),"
        f"known.program({plain!r}).name)"
    )
    done = await trio.run_process([sys.executable, "-c", script], cwd=tmp_path / "old", capture_stdout=True)
    assert done.stdout.split() == [b"True", b"None", b"None", b"plain"]
