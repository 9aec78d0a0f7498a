"""The web application with a fake daemon behind it, and clients that are signed in to it."""

import re
import time
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from html import unescape
from pathlib import Path
from typing import Any

import httpx
import pytest
import trio

from node.control.server import ControlServer, Request
from node.exits import UsageError
from node.home.data_directory import Home
from node.home.settings_file import settings_version
from node.wallet.sign_in_factors import STEP_S, code_at
from node.web.accounts import Accounts, Scope
from node.web.auth import RequestRateLimiter
from node.web.events import NODE_FIELDS
from tests.node.web.application import new_app

PHRASE = "correct horse"
ROWS = [{"session": f"{number:064x}", "state": "replicated", "started": 1, "copies": 3} for number in range(5)]
STATUS = {**dict.fromkeys(NODE_FIELDS, 1), "node": "ab" * 32, "network": "<b>club</b>", "peers": []}


class Node:
    """A fake daemon with a few calls. `asked` records the arguments of those that change state."""

    control: ControlServer

    def __init__(self) -> None:
        self.rows = [*ROWS]
        self.shared = list[dict[str, Any]]()
        self.coming: Iterator[list[dict[str, Any]]] = iter(())
        """Successive values of `shared`, one per poll."""
        self.asked: list[Mapping[str, Any]] = []
        self.secret = b""
        """The session secret that it returns."""
        self.reply: Mapping[str, Any] = STATUS

    async def sessions(self, request: Request) -> Mapping[str, Any]:
        ids = [row.get("session") for row in self.rows]
        before, limit = request.args.get("before"), request.args.get("limit")
        if before is not None and before not in ids:
            raise UsageError("no such session")
        rows = self.rows[: None if before is None else ids.index(before)]
        return {"sessions": rows if limit is None else rows[-limit:]}

    async def status(self, _request: Request) -> Mapping[str, Any]:
        return self.reply

    async def desks(self, _request: Request) -> Mapping[str, Any]:
        self.shared = next(self.coming, self.shared)
        return {"desks": self.shared}

    async def desk(self, request: Request) -> Mapping[str, Any]:
        if request.args["do"] == "end":
            raise UsageError("nobody is here whose id begins with <b>")
        self.asked.append(request.args)
        return {"invitation": "lucid-visit:abc"} if request.args["do"] == "invite" else {}

    async def key(self, _request: Request) -> Mapping[str, Any]:
        return {"secret": self.secret}

    async def bookmarks(self, request: Request) -> Mapping[str, Any]:
        return {"session": request.args["session"], "bookmarks": []}

    async def annotations(self, _request: Request) -> Mapping[str, Any]:
        return {"sessions": []}

    async def backups(self, request: Request) -> Mapping[str, Any]:
        self.asked += [request.args] if request.args else []
        return {"doing": None}

    async def take(self, request: Request) -> Mapping[str, Any]:
        if request.args.get("text") == "":
            raise UsageError("a label has a letter")
        self.asked.append(request.args)
        return {"changed": True}


@asynccontextmanager
async def served(path: Path) -> AsyncIterator[tuple[httpx.AsyncClient, Accounts, Node]]:
    """Yield a client of the application, the accounts, and the fake daemon behind it."""
    home, node = Home(path), Node()
    control = node.control = ControlServer(path)
    for name, call in {
        "sessions": node.sessions,
        "status": node.status,
        "desks": node.desks,
        "desk": node.desk,
        "backups": node.backups,
        "label": node.take,
        "send_coins": node.take,
        "session_key": node.key,
        "bookmarks": node.bookmarks,
        "annotations": node.annotations,
    }.items():
        control.add(name, call)
    app = new_app(home)
    transport = httpx.ASGITransport(app, raise_app_exceptions=False)
    async with (
        trio.open_nursery() as nursery,
        httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1:8080") as client,
    ):
        await nursery.start(control.serve)
        client.app = app.app
        yield client, Accounts(home.web), node
        nursery.cancel_scope.cancel()


def bearer(accounts: Accounts, *scopes: Scope) -> dict[str, str]:
    name = "x".join(scope.name.lower() for scope in scopes)
    return {"authorization": f"Bearer {accounts.issue_token(name, frozenset(scopes))}"}


async def signed_in(client: httpx.AsyncClient, accounts: Accounts, role: str = "operator") -> str:
    """Sign the client in with a link and return its CSRF token."""
    secret = accounts.create_link(role)
    assert (await client.get(f"/link/{secret}")).status_code == 200
    assert (await client.post(f"/link/{secret}")).status_code == 303
    return csrf_of(await client.get("/"))


def csrf_of(page: httpx.Response) -> str:
    match = re.search(r'name="csrf" value="(\w+)"', page.text)
    assert match is not None
    return match[1]


def new_code(home: Home, secret: str) -> str:
    """Return a currently valid TOTP code, as if 30 seconds had passed since the last one was used."""
    for used in home.web.glob("codes*/*"):
        used.unlink()
    return code_at(secret, int(time.time()) // STEP_S)


@dataclass
class Operator:
    """A browser that is signed in to the operator account ann."""

    home: Home
    client: httpx.AsyncClient
    accounts: Accounts
    node: Node
    secret: str
    _csrf_tokens: dict[str, str] = field(default_factory=dict, init=False)
    """The token of each login. The page that has it is slow, because it draws a QR code."""

    async def sign_in(self, code: str, passphrase: str = PHRASE) -> int:
        sent = {"name": "ann", "passphrase": passphrase, "code": code}
        return (await self.client.post("/login", data=sent)).status_code

    async def post(self, path: str, fields: dict[str, str]) -> tuple[int, str]:
        """Submit a form with a valid TOTP code, unless `fields` has another, and return the status and the text."""
        login = str(self.client.cookies)
        if login not in self._csrf_tokens:
            self._csrf_tokens[login] = csrf_of(await self.client.get("/settings/account"))
        csrf = self._csrf_tokens[login]
        given = {"csrf": csrf, "code": new_code(self.home, self.secret), "version": settings_version(self.home)}
        answer = await self.client.post(path, data=given | fields)
        return answer.status_code, unescape(answer.text)


@pytest.fixture
async def ann(tmp_path: Path) -> AsyncIterator[Operator]:
    home = Home(tmp_path / "home")
    home.create({"web_listen": "127.0.0.1:8080"})
    async with served(home.path) as (client, accounts, node):
        client.app.state.attempts = RequestRateLimiter(1_000, 1_000)
        operator = Operator(home, client, accounts, node, accounts.add("ann", "operator", PHRASE.encode()))
        assert await operator.sign_in(new_code(home, operator.secret)) == 303
        yield operator
