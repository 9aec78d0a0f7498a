"""A client that openapi-python-client generates from /openapi.json calls every route of a real node.

The calls are derived from the document, so a new route is covered without a change here.
"""

import json
import tempfile
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from typing import Any, get_args, get_type_hints

import httpx
import pytest
import trio

from node.home.data_directory import Home
from node.web.accounts import Accounts, Scope
from tests.oracle.eels import PYTHON as SEPARATE_PYTHON  # the generator requires an older httpx than Lucid
from tests.reservations import free_port
from tests.system.homes import Homes, typed

pytestmark = pytest.mark.system

PACKAGE = "lucid_client"
GENERATOR_SETTINGS = {
    "post_hooks": [],  # they only format the code
    "content_type_overrides": {"application/x-tar": "application/octet-stream", "application/x-ndjson": "text/plain"},
}
LAST = ("delete", "leave", "restart")
"""Operations after which others could not succeed, in the order in which they are called."""
SEARCHES_NETWORK = {"restore"}
"""Operations that wait for peers for a minute and a half before they call a session unknown."""
REFUSED = {
    "desk": "no desktop is shared",
    "govern": "no proposal exists",
    "send_coins": "the recipient is not an account",
    **dict.fromkeys(("ping", "lookup"), "no member has the example name"),
    "treasury_view": "there is no treasury",
    **dict.fromkeys(("payroll", "payouts", "pause_payouts", "tron_account", "tron_order"), "there are no payouts"),
}
"""Operations that this node answers with an error, which the client must parse too, and why."""
EXAMPLES: Mapping[str, Any] = {"string": "x", "integer": 1, "number": 1.0, "boolean": True, "array": []}


@dataclass(frozen=True)
class Operation:
    """One route of the OpenAPI document."""

    name: str
    method: str
    path: str
    described: Mapping[str, Any]
    body: Mapping[str, Any] | None
    """The schema of the request body."""

    def arguments(self, session: str) -> tuple[dict[str, Any], dict[str, Any] | None]:
        """Return example parameters and an example body."""
        parameters = self.described.get("parameters", [])
        schemas = {parameter["name"]: parameter["schema"] for parameter in parameters}
        required = [parameter["name"] for parameter in parameters if parameter["required"]]
        body = None if self.body is None else _examples(self.body["properties"], self.body.get("required", []), session)
        return _examples(schemas, required, session), body


def _examples(schemas: Mapping[str, Any], required: list[str], session: str) -> dict[str, Any]:
    """Return a value for each required field, and for those that select the session or a dry run."""
    known = {"session": session, "look": True}
    values = {}
    for name, schema in schemas.items():
        if name in known:
            values[name] = known[name]
        elif name in required or _is_required(schema):
            values[name] = [session] if name == "sessions" else EXAMPLES[schema.get("anyOf", [schema])[0]["type"]]
    return values


def _is_required(described: Mapping[str, Any]) -> bool:
    """Return whether a parameter is required. For the arguments of a daemon call, only the description says so."""
    return described.get("required") is True or described.get("description", "").startswith("Required.")


def _operations(document: Mapping[str, Any]) -> Iterator[Operation]:
    for path, methods in document["paths"].items():
        for method, described in methods.items():
            body = described.get("requestBody", {}).get("content", {}).get("application/json", {}).get("schema")
            schema = None if body is None else document["components"]["schemas"][body["$ref"].rpartition("/")[2]]
            yield Operation(described["operationId"], method, path, described, schema)


def _call(url: str, accounts: Accounts, operation: Operation, session: str) -> Any:
    """Call an operation through the generated client, with a token that is revoked to end a streaming response."""
    client = import_module(PACKAGE).AuthenticatedClient(
        url,
        accounts.issue_token("generated", frozenset(Scope)),
        timeout=httpx.Timeout(120),
        verify_ssl=False,  # there is no TLS, and loading the certificates is slow
        httpx_args={"event_hooks": {"response": [lambda _response: accounts.revoke("generated")]}},
    )
    function = import_module(f"{PACKAGE}.api.default.{operation.name}").sync_detailed
    parameters, body = operation.arguments(session)
    if body is not None:
        annotation = get_type_hints(function)["body"]
        parameters["body"] = (get_args(annotation) or [annotation])[0].from_dict(body)
    with client:
        return function(client=client, **parameters)


def _check(url: str, accounts: Accounts, operation: Operation, session: str, plain: httpx.Client) -> int:
    """Check an operation's responses to invalid requests and to the generated client. Return the latter's status."""
    parameters, body = operation.arguments(session)
    path = operation.path.format(**parameters)
    query = {name: value for name, value in parameters.items() if f"{{{name}}}" not in operation.path}
    requests = [(query | {"colour": "red"}, body), *([] if body is None else [(query, body | {"colour": "red"})])]
    for sent_query, sent_body in requests:
        refused = plain.request(operation.method, path, params=sent_query, json=sent_body)
        assert (refused.status_code, "colour" in refused.text) == (400, True), operation.name
    schemas = {parameter["name"]: parameter for parameter in operation.described.get("parameters", [])}
    is_filter = "session" in query and not _is_required(schemas["session"])
    if session in json.dumps([parameters, body]) and not is_filter and operation.name not in SEARCHES_NETWORK:
        assert _call(url, accounts, operation, "f" * 64).status_code == 404, operation.name
    response = _call(url, accounts, operation, session)
    assert str(response.status_code.value) in operation.described["responses"], operation.name
    assert response.parsed is not None, operation.name
    if response.headers["content-type"] == "application/json":
        assert response.parsed.to_dict() == json.loads(response.content), operation.name
        assert not response.parsed.additional_properties, f"{operation.name} returns fields that it does not declare"
        assert "internal error" not in response.parsed.to_dict().get("error", ""), operation.name
    return int(response.status_code)


async def test_generated_client_calls_every_route(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with tempfile.TemporaryDirectory(prefix="lg-") as folder:  # short, because it holds sockets
        homes, port = Homes(Path(folder)), free_port()
        homes.make([0])
        home, url = Home(homes.path(0)), f"http://127.0.0.1:{port}"
        home.write_settings({"web_listen": f"127.0.0.1:{port}"})
        (tmp_path / "input").write_bytes(bytes(1000))
        (tmp_path / "settings.json").write_text(json.dumps(GENERATOR_SETTINGS))
        accounts = Accounts(home.web)
        headers = {"authorization": f"Bearer {accounts.issue_token('plain', frozenset(Scope))}"}
        async with homes.daemon(0):
            await homes.until(0, lambda status: status["chain"]["height"] > 0)
            session = (await typed(home.path, "record", "--input", str(tmp_path / "input")))["session"]
            with httpx.Client(base_url=url, headers=headers, timeout=120) as plain:
                document = plain.get("/openapi.json").json()
                (tmp_path / "openapi.json").write_text(json.dumps(document))
                options = ["--path", "openapi.json", "--config", "settings.json", "--output-path", PACKAGE]
                generate = [SEPARATE_PYTHON, "-m", "openapi_python_client", "generate", "--meta", "none", *options]
                await trio.run_process([*generate, "--fail-on-warning"], cwd=tmp_path)
                monkeypatch.syspath_prepend(tmp_path)
                operations = sorted(
                    _operations(document), key=lambda one: LAST.index(one.name) if one.name in LAST else -1
                )
                statuses = {one.name: _check(url, accounts, one, session, plain) for one in operations}
    assert {name for name, status in statuses.items() if status != 200} == REFUSED.keys(), statuses
    assert {"status", "sessions", "proof", "events", "metrics"} < statuses.keys()
