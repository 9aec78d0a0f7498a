"""The call declarations: argument validation, the typed client, and the routes that are generated from them."""

import subprocess
import sys
from pathlib import Path
from typing import Any, TypedDict

import pytest
import trio
from fastapi import FastAPI

from node.control.client import DaemonStartingError, ask
from node.control.schema import check_arguments, fields_of, mismatches
from node.control.server import ControlServer, Request
from node.exits import UsageError
from node.home.data_directory import Home
from node.sessions.calls import KEEP_HEAD, SESSIONS, KeepArguments, SessionsArguments
from node.sessions.open_home import open_store
from node.store import Put
from node.web import openapi
from node.web.accounts import Scope
from node.web.call_catalog import BY_FEATURE, CALLS
from tests.node.web.clients import bearer, served

RELEASED_ROUTES = """
GET read:proofs treasury_view
GET read:sessions waiting
GET read:sessions status
GET read:sessions explain node
GET read:sessions annotations
GET read:sessions governance
GET read:sessions members
GET read:sessions peers
GET read:sessions routing_table
GET read:sessions blocks slots
GET operate ping node
GET operate lookup node
GET read:sessions pools
GET read:sessions desks
GET read:proofs anchors sessions
GET read:proofs chain_sessions hours
GET read:proofs rewards first
GET read:proofs payroll month
GET read:proofs payouts
GET read:proofs tron_account
GET operate devices
GET operate deletion_plan sessions
POST operate label session text
POST operate note session text
POST operate remove_note session text at
POST operate hold session reason
POST operate release session reason
POST operate restore session
POST operate delete session reason
POST operate leave for_good
POST operate desk session do rights once watch level node only days text
POST operate govern do parameter value signers description proposal support look
POST pay send_coins name to amount lucid
POST pay collect look
POST pay tron_order do amount to name most look
POST pay pause_payouts pause
"""


def test_no_two_calls_have_the_same_name() -> None:
    assert len(CALLS) == sum(map(len, BY_FEATURE.values()))


def test_declarations_import_nothing_heavy() -> None:
    script = "import sys, node.web.call_catalog; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", script], check=True, capture_output=True, text=True).stdout.split()
    assert "node.payouts.calls" in loaded
    assert not {"trio", "pydantic", "nacl", "lmdb", "eth", "node.home.data_directory"} & {*loaded}


@pytest.mark.parametrize(
    ("call", "arguments", "message"),
    [
        ("label", {"session": "abcd"}, "text is required"),
        ("label", {"session": "abcd", "text": None}, "text must be a string"),
        ("sessions", {"limit": "1"}, "limit must be an integer"),
        ("sessions", {"limit": True}, "limit must be an integer"),
        ("sessions", {"limit": 1.0}, "limit must be an integer"),
        ("collect", {"look": 1}, "look must be true or false"),
        ("deletion_plan", {"sessions": "abcd"}, "sessions must be a list"),
        ("deletion_plan", {"sessions": ["abcd", 1]}, "sessions[1] must be a string"),
        ("delete_unknown", {"confirmed": {"files": 1, "sessions": []}}, "confirmed.bytes is required"),
    ],
)
def test_a_wrong_argument_is_named(call: str, arguments: dict[str, Any], message: str) -> None:
    with pytest.raises(UsageError) as raised:
        check_arguments(CALLS[call].arguments, arguments)
    assert str(raised.value) == f"the argument {message}"


def test_an_exact_check_reports_undeclared_fields_and_the_values_of_maps() -> None:
    result = {"month": 1, "orders": 2, "waiting": [], "signers": [], "sent": {"solid": "2"}, "extra": 0}
    faults = list(mismatches(CALLS["review_batch"].result, result, "it", exact=True))
    assert faults == ["it.sent.solid must be an integer", "it.extra is not declared"]


async def test_a_registered_call_is_validated_and_answers_by_declaration_or_name(tmp_path: Path) -> None:
    received = list[Any]()

    async def handler(request: Request[Any]) -> Any:
        received.append(request.args)
        return {"sessions": []}

    control = ControlServer(tmp_path)
    control.register(SESSIONS, handler)
    control.register(KEEP_HEAD, handler)
    async with trio.open_nursery() as nursery:
        await nursery.start(control.serve)
        newer = {"limit": None, "added_later": 1}
        assert await trio.to_thread.run_sync(ask, tmp_path, SESSIONS, SessionsArguments(limit=2)) == {"sessions": []}
        assert await trio.to_thread.run_sync(ask, tmp_path, "sessions", newer) == {"sessions": []}
        with pytest.raises(UsageError, match="limit must be an integer"):
            await trio.to_thread.run_sync(ask, tmp_path, "sessions", {"limit": "2"})
        assert received == [{"limit": 2}, newer]
        control.starting = True
        await trio.to_thread.run_sync(ask, tmp_path, KEEP_HEAD, KeepArguments(session="", record=""))
        with pytest.raises(DaemonStartingError):
            await trio.to_thread.run_sync(ask, tmp_path, SESSIONS)
        nursery.cancel_scope.cancel()


async def test_the_generated_routes_are_the_released_ones(tmp_path: Path) -> None:
    async with served(tmp_path) as (client, accounts, _):
        document = (await client.get("/openapi.json")).json()
        all_but = {
            scope.value: {
                "authorization": f"Bearer {accounts.issue_token(scope.name.lower(), frozenset(Scope) - {scope})}"
            }
            for scope in Scope
        }
        routes = set()
        for call in CALLS.values():
            if call.http is None:
                continue
            path = f"/api/v1/{call.name}"
            operation = document["paths"][path][call.http.method.lower()]
            names = [parameter["name"] for parameter in operation.get("parameters", [])]
            if "requestBody" in operation:
                names = document["components"]["schemas"][f"{call.name}_arguments"]["properties"]
            routes.add(" ".join([call.http.method, call.http.scope, call.name, *names]))
            refused = await client.request(call.http.method, path, json={}, headers=all_but[call.http.scope])
            assert (refused.status_code, call.http.scope in refused.json()["error"]) == (403, True)
        assert routes == {*RELEASED_ROUTES.strip().splitlines()}


async def test_the_document_types_every_response(tmp_path: Path) -> None:
    async with served(tmp_path) as (client, _, _):
        document = (await client.get("/openapi.json")).json()
    other = {}
    for methods in document["paths"].values():
        for operation in methods.values():
            responses = operation["responses"]
            assert {"400", "401", "403", "429", "503"} <= responses.keys()
            assert "422" not in responses
            if [*responses["200"]["content"]] != ["application/json"]:
                other[operation["operationId"]] = [*responses["200"]["content"]]
                continue
            for response in responses.values():
                name = response["content"]["application/json"]["schema"]["$ref"].rpartition("/")[2]
                assert document["components"]["schemas"][name]["properties"]
    assert other == {
        "metrics": ["text/plain"],
        "proof": ["application/x-tar", "text/html"],
        "events": ["text/event-stream"],
        "log_export": ["application/x-ndjson"],
    }


async def test_a_result_that_differs_from_its_declaration_is_passed_on_unchanged(tmp_path: Path) -> None:
    async with served(tmp_path) as (client, accounts, node):
        node.reply = {"node": 7, "added_later": {"wei": 1 << 200}, "chain": None}
        answer = await client.get("/api/v1/status", headers=bearer(accounts, Scope.READ_SESSIONS))
        assert (answer.status_code, answer.json()) == (200, node.reply)


async def test_the_proof_of_an_unknown_session_is_not_found_unless_the_store_is_lost(tmp_path: Path) -> None:
    home = Home(tmp_path / "home")
    home.create()
    async with served(home.path) as (client, accounts, _):
        headers = bearer(accounts, Scope.READ_PROOFS)

        async def status(session: str) -> int:
            return (await client.get(f"/api/v1/sessions/{session}/proof", headers=headers)).status_code

        assert await status("ffff0000") == 404
        home.redo.mkdir()
        assert await status("ffff0000") == 503
        home.redo.rmdir()
        async with open_store(home) as store:
            await store.commit([Put("sessions", (b"\xab" * 32,), b"")])
        assert await status("ffff0000") == 404
        assert await status("zz") == 400


def test_a_result_is_described_only_for_the_openapi_document(monkeypatch):
    class Result(TypedDict):
        count: int

    built = []
    monkeypatch.setattr(openapi, "fields_of", lambda record: built.append(record) or fields_of(record))
    app = FastAPI()
    app.add_api_route("/", lambda: None, responses={200: {"model": openapi.result_model(Result)}})
    assert not built
    assert app.openapi()["components"]["schemas"]["Result"]["required"] == ["count"]
