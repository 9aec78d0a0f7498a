"""Access control and responses of the web UI and API, tested over HTTP with a real control socket."""

import json
import random
import sys
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import httpx
import pytest
import trio
from fastapi import Depends
from hypothesis import given
from hypothesis import strategies as st

from node.health.metrics import format_metrics
from node.home.data_directory import Home
from node.wallet.sign_in_factors import code_at
from node.web.accounts import Scope
from node.web.app import make_app
from node.web.auth import BOUNDARY, _parts, needs, requires_totp, visitor
from node.web.daemon_client import DaemonClient
from node.web.events import STREAMS_MAX, ChangeFeed
from tests.node.health.daemon_status import DAEMON_STATUS
from tests.node.web.clients import ROWS, STATUS, bearer, csrf_of, served, signed_in
from tests.node.web.feeds import events
from tests.system.waiting import PATIENCE_S


async def test_a_browser_signs_in_reads_and_signs_out(tmp_path: Path) -> None:
    home = tmp_path / "<b>club"
    home.mkdir()
    async with served(home) as (client, accounts, _):
        away = await client.get("/")
        assert (away.status_code, away.headers["location"]) == (303, "/login")
        secret = accounts.add("ann", "operator", b"correct horse")
        for step_off, status in ((3, 403), (0, 303)):
            code = code_at(secret, int(time.time()) // 30 + step_off)
            sent = {"name": "Ann", "passphrase": " correct horse ", "code": f"{code[:3]} {code[3:]}"}
            done = await client.post("/login", data=sent)
            assert done.status_code == status
        assert {"HttpOnly", "SameSite=strict"} <= set(done.headers["set-cookie"].split("; "))
        page = await client.get("/")
        assert page.status_code == 503
        assert "&lt;b&gt;club is not a data directory yet" in page.text
        assert "<b>club" not in page.text
        assert (await client.post("/logout")).status_code == 403
        assert (await client.post("/logout", data={"csrf": csrf_of(page)})).status_code == 303
        assert (await client.get("/")).status_code == 303


async def test_failed_sign_ins_are_rate_limited(tmp_path: Path) -> None:
    async with served(tmp_path) as (client, accounts, _):
        accounts.add("ann", "operator", b"correct horse")
        guess = {"name": "ann", "passphrase": "x", "code": "000000"}
        answers = [await client.post("/login", data=guess) for _ in range(6)]
        assert [one.status_code for one in answers] == [403] * 5 + [429]
        assert 0 < int(answers[-1].headers["retry-after"]) <= 30
        wrong = await client.post("/login", data={**guess, "name": "bob"})
        assert (wrong.status_code, 'name="name" value="bob"' in wrong.text) == (403, True)


async def test_security_headers_host_check_and_request_limits(tmp_path: Path) -> None:
    async with served(tmp_path) as (client, _, _):
        for path in ("/login", "/static/style.css", "/nowhere", "/api/v1/status", "/openapi.json"):
            answer = await client.get(path)
            policy = answer.headers["content-security-policy"]
            assert "default-src 'none'; script-src 'self';" in policy
            assert "unsafe" not in policy
            assert answer.headers["x-content-type-options"] == "nosniff"
        for host, status in (
            ("localhost", 200),
            ("127.0.0.1:8080", 200),
            ("a" * 56 + ".onion", 200),
            ("[::1]:8080", 200),
            ("[::1]", 200),
            ("localhost:65536", 403),
            ("evil.example", 403),
            ("127.0.0.1.evil.example:8080", 403),
            ("", 403),
        ):
            assert (await client.get("/login", headers={"host": host})).status_code == status, host
        assert (await client.post("/login", content=b"x" * 70_000)).status_code == 413
        assert (await client.post("/login", content=b"&a=1" * 200)).status_code == 400
        assert (await client.post("/login", content=b"name=\xff")).status_code in {400, 403}


async def test_answer_that_precedes_the_body_announces_the_end_of_the_connection(tmp_path: Path) -> None:
    async with served(tmp_path) as (client, _, _):
        unread = await client.request("GET", "/login", data={"text": "no route reads this"})
        read = await client.post("/login", data={"name": "nobody", "passphrase": "wrong", "code": "1"})
        without_body = await client.get("/login")
    assert unread.headers.get("connection") == "close"
    assert "connection" not in read.headers
    assert "connection" not in without_body.headers


async def test_token_grants_only_its_scopes(tmp_path: Path) -> None:
    async with served(tmp_path) as (client, accounts, node):
        reads, operates, pays = (bearer(accounts, scope) for scope in (Scope.READ_SESSIONS, Scope.OPERATE, Scope.PAY))
        label, coins = {"session": "ab", "text": "<img src=x>"}, {"to": "00", "amount": "1", "name": "ab"}
        for headers, statuses in (
            (reads, (200, 403, 403)),
            (operates, (403, 200, 403)),
            (pays, (403, 403, 200)),
            ({"authorization": "Bearer x"}, (401, 401, 401)),
            ({}, (401, 401, 401)),
        ):
            responses = (
                await client.get("/api/v1/status", headers=headers),
                await client.post("/api/v1/label", headers=headers, json=label),
                await client.post("/api/v1/send_coins", headers=headers, json=coins),
            )
            assert tuple(one.status_code for one in responses) == statuses
            assert all(one.status_code == 200 or one.json()["error"] for one in responses)
        assert node.asked == [label, coins]
        for page in ("/", "/sessions", "/remote", "/keys"):
            assert (await client.get(page, headers=pays)).status_code == 403, "a page shows no more than the API"
        assert (await client.post("/sessions/ab/link", headers=reads)).status_code == 403
        for sent, said in (({"text": ""}, "a label has a letter"), ({"txt": "a"}, "txt: "), ({"text": 1}, "text: ")):
            answer = await client.post("/api/v1/label", headers=operates, json=sent)
            assert (answer.status_code, said in answer.json()["error"]) == (400, True)
        accounts.revoke("operate")
        assert (await client.post("/api/v1/label", headers=operates, json=label)).status_code == 401


@pytest.fixture
def default_recursion_limit():
    """Use the web process's limit. py-evm, which other tests import, raises it beyond what the C stack holds."""
    before = sys.getrecursionlimit()
    sys.setrecursionlimit(1000)
    yield
    sys.setrecursionlimit(before)


@pytest.mark.usefixtures("default_recursion_limit")
async def test_garbage_gets_an_error_message_and_never_reaches_the_daemon(tmp_path: Path) -> None:
    async with served(tmp_path) as (client, accounts, node):
        headers, draw = bearer(accounts, Scope.OPERATE), random.Random(23)
        whole = json.dumps({"session": "ab", "text": "a"}).encode()
        wrong = [
            b"",
            b"[]",
            b"null",
            b'"a"',
            b"[" * 60_000,
            b'{"text":' + b"9" * 6_000 + b"}",
            b'{"text":NaN}',
            whole[:-1],
            b"\xff" + whole,
        ]
        wrong += [draw.randbytes(draw.randrange(1, 200)) for _ in range(50)]
        for body in wrong:
            answer = await client.post("/api/v1/label", headers=headers, content=body)
            assert (answer.status_code, bool(answer.json()["error"])) == (400, True), body[:40]
        for path in (
            "/api/v1/nothing",
            "/api/v1/label",
            "/nothing",
            "/static/../app.py",
            "/static/%2e%2e/%2e%2e/app.py",
            "/%00",
            "/link/",
        ):
            assert (await client.get(path, headers=headers)).status_code in {404, 405}, path
        assert node.asked == []


async def test_browser_needs_csrf_token_and_cannot_move_money_via_the_api(tmp_path: Path) -> None:
    async with served(tmp_path) as (client, accounts, node):
        csrf = await signed_in(client, accounts)
        label = {"session": "ab", "text": "a"}
        assert (await client.post("/api/v1/label", json=label)).status_code == 403
        assert (await client.post("/api/v1/label", json=label, headers={"x-csrf": csrf})).status_code == 200
        refused = await client.post("/api/v1/send_coins", json={"to": "00"}, headers={"x-csrf": csrf})
        assert (refused.status_code, "money" in refused.json()["error"]) == (403, True)
        assert node.asked == [label]


async def test_irreversible_action_requires_a_fresh_totp_code(tmp_path: Path) -> None:
    async with served(tmp_path) as (client, accounts, _):
        done = list[str]()

        @client.app.post("/pay", dependencies=[Depends(visitor), needs(Scope.PAY), requires_totp])
        async def pay() -> None:
            done.append("paid")

        csrf = await signed_in(client, accounts)
        refused = await client.post("/pay", data={"csrf": csrf, "code": "000000"})
        assert (refused.status_code, "and therefore an account" in refused.text) == (403, True)
        secret, step = accounts.add("ann", "operator", b"correct horse"), int(time.time()) // 30
        sent = {"name": "ann", "passphrase": "correct horse", "code": code_at(secret, step)}
        assert (await client.post("/login", data=sent)).status_code == 303
        csrf = csrf_of(await client.get("/"))
        for code, status in ((step, 403), (step + 1, 200), (step + 1, 403), (step + 9, 403)):
            answer = await client.post("/pay", data={"csrf": csrf, "code": code_at(secret, code)})
            assert answer.status_code == status
        assert (await client.post("/pay", data={"code": code_at(secret, step + 1)})).status_code == 403
        assert done == ["paid"]


async def test_internal_error_and_offline_daemon_give_error_messages(tmp_path: Path) -> None:
    async with served(tmp_path) as (client, accounts, node):
        headers = bearer(accounts, Scope.READ_SESSIONS, Scope.OPERATE)
        node.rows = [{}, {}]
        answer = await client.get("/api/v1/sessions?limit=1", headers=headers)
        assert (answer.status_code, "report" in answer.json()["error"]) == (503, True)
    async with httpx.AsyncClient(
        transport=httpx.ASGITransport(make_app(Home(tmp_path))), base_url="http://127.0.0.1"
    ) as client:
        answer = await client.get("/api/v1/status", headers=headers)
        assert (answer.status_code, "lucid-node run" in answer.json()["error"]) == (503, True)


async def test_prometheus_metrics_require_a_token(tmp_path: Path) -> None:
    async with served(tmp_path) as (client, accounts, node):
        assert (await client.get("/api/v1/metrics")).status_code == 401
        node.reply = {**DAEMON_STATUS, "failures": {}}
        answer = await client.get("/api/v1/metrics", headers=bearer(accounts, Scope.READ_SESSIONS))
        assert answer.text == format_metrics(node.reply)
        assert answer.headers["content-type"] == "text/plain; version=0.0.4; charset=utf-8"


async def test_session_pages_are_newest_first_and_complete(tmp_path: Path) -> None:
    async with served(tmp_path) as (client, accounts, _):
        headers, seen, before = bearer(accounts, Scope.READ_SESSIONS), list[Any](), ""
        for count in (2, 2, 1):
            page = (await client.get("/api/v1/sessions", params={"limit": 2, "before": before}, headers=headers)).json()
            assert len(page["sessions"]) == count
            seen += page["sessions"]
            before = page["next"]
        assert before is None
        assert seen == [row | {"protection": {"level": "replicated", "backups": [], "copies": 3}} for row in ROWS[::-1]]
        for wrong in ({"limit": 0}, {"limit": 1001}, {"limit": "x"}, {"before": "x"}):
            assert (await client.get("/api/v1/sessions", params=wrong, headers=headers)).status_code == 400


async def test_openapi_lists_each_call_with_its_arguments(tmp_path: Path) -> None:
    async with served(tmp_path) as (client, _, _):
        described = (await client.get("/openapi.json")).json()
        assert described["openapi"].startswith("3.1")
        paths = described["paths"]
        assert [path for path in paths if not path.startswith("/api/v1/")] == []
        assert {
            "/api/v1/status",
            "/api/v1/send_coins",
            "/api/v1/events",
            "/api/v1/sessions/{session}/proof",
        } <= paths.keys()
        assert "text" in json.dumps(described["components"]["schemas"]["label_arguments"])
        assert paths["/api/v1/status"]["get"]["security"] == [{"HTTPBearer": []}]


async def test_events_resume_after_a_lost_connection(tmp_path: Path) -> None:
    async with served(tmp_path) as (_, _, node):
        changes = ChangeFeed(DaemonClient(Home(tmp_path)), look_s=0.01)
        first = await events(changes, "", 6)
        assert [data for _, kind, data in first if kind == "session"] == ROWS
        lost = first[2][0]
        assert await events(changes, lost, 3) == first[3:]
        node.rows = [ROWS[0] | {"state": "open"}, *ROWS[1:4]]
        after = await events(changes, first[-1][0], 2)
        assert [data for _, _, data in after] == [node.rows[0], {"session": ROWS[4]["session"], "state": "gone"}]
        assert [data for _, _, data in await events(changes, "another-3", 6)] == [
            *(data for _, _, data in first[:1]),
            *ROWS[1:4],
            *(data for _, _, data in after),
        ]


async def test_polling_uses_at_most_a_tenth_of_the_daemons_time(autojump_clock: trio.testing.MockClock) -> None:
    asked = list[str]()

    async def ask(call: Any, _arguments: Any = None) -> Mapping[str, Any]:
        asked.append(call.name)
        await trio.sleep(1)
        return STATUS if call.name == "status" else {"sessions": ROWS, "desks": []}

    changes = ChangeFeed(ask)  # type: ignore[arg-type]

    async def watch() -> None:
        async for _ in changes.stream("", lambda: True):
            pass

    with trio.move_on_after(200):
        async with trio.open_nursery() as nursery:
            for _ in range(10):
                nursery.start_soon(watch)
    assert 8 <= asked.count("sessions") <= 10


async def test_streams_per_token_are_limited_and_end_on_revocation(tmp_path: Path) -> None:
    async with served(tmp_path) as (client, accounts, _):
        headers = bearer(accounts, Scope.READ_SESSIONS)
        with trio.fail_after(PATIENCE_S):
            async with trio.open_nursery() as nursery:
                got, refused = list[httpx.Response](), trio.Event()

                async def watch() -> None:
                    got.append(await client.get("/api/v1/events", headers=headers))
                    refused.set()

                for _ in range(STREAMS_MAX + 1):
                    nursery.start_soon(watch)
                await refused.wait()
                accounts.revoke("read_sessions")
        assert (got[0].status_code, "close one first" in got[0].json()["error"]) == (429, True)
        assert {one.headers["content-type"].partition(";")[0] for one in got[1:]} == {"text/event-stream"}
        assert not any(client.app.state.changes.watching.values())


@given(st.binary(max_size=300), st.text(max_size=50), st.binary(max_size=99))
def test_multipart_form_with_a_file_round_trips(data: bytes, text: str, garbage: bytes) -> None:
    sent = httpx.Request("POST", "http://a", data={"text": text}, files={"file": ("a b.backup", data)})
    boundary = BOUNDARY.match(sent.headers["content-type"])
    assert boundary is not None
    fields = dict(_parts(sent.read(), boundary[1].encode()))
    assert (fields["text"], fields["file"].encode("latin-1")) == (text, data)
    with suppress(ValueError):  # the application turns this into an error message
        list(_parts(garbage, b"-"))
