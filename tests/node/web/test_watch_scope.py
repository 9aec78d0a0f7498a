"""Decrypted content requires the scope `watch`, and no token can obtain more than it was given."""

import time
from pathlib import Path

import pytest

from node.commands.operation.web import SCOPES
from node.home.data_directory import Home
from node.wallet.sign_in_factors import STEP_S, code_at
from node.web.accounts import Scope
from tests.node.web.clients import bearer, served, signed_in
from tests.node.web.long_playback import part, recorded, store_records
from tests.system.homes import typed_here

pytestmark = pytest.mark.component
OTHERS = frozenset(Scope) - {Scope.WATCH}


def test_the_command_line_offers_every_scope() -> None:
    assert tuple(Scope) == SCOPES


async def test_only_watch_opens_a_recording(tmp_path: Path) -> None:
    typed_here(tmp_path, "init", "--insecure-plaintext-keys")
    made = recorded(Home(tmp_path), "short", [part(0)], count=1)
    session = await store_records(Home(tmp_path), made)
    async with served(tmp_path) as (client, accounts, node):
        node.secret = made.terms.secret
        others = {"authorization": f"Bearer {accounts.issue_token('others', OTHERS)}"}
        watcher = bearer(accounts, Scope.WATCH)
        for path in (f"/play/{session}", f"/play/{session}/video.mp4", f"/play/{session}/tiles"):
            assert (await client.get(path, headers=others)).status_code == 403
            assert (await client.get(path, headers=watcher)).status_code == 200
            for role, status in (("operator", 200), ("auditor", 403)):
                await signed_in(client, accounts, role)
                assert (await client.get(path)).status_code == status


async def test_only_watch_opens_the_live_desktop(tmp_path: Path) -> None:
    async with served(tmp_path) as (client, accounts, _):
        others = {"authorization": f"Bearer {accounts.issue_token('others', OTHERS)}"}
        watcher = bearer(accounts, Scope.READ_SESSIONS, Scope.WATCH)
        film = "/remote/no-such-session/film.mp4"
        assert [(await client.get(film, headers=who)).status_code for who in (others, watcher)] == [403, 400]


@pytest.mark.parametrize("path", ["/keys/export", "/keys/rotate", "/updates"])
async def test_a_token_cannot_pass_for_the_account_of_the_same_name(path: str, tmp_path: Path) -> None:
    async with served(tmp_path) as (client, accounts, _):
        secret = accounts.add("ann", "observer", b"correct horse")
        token = {"authorization": f"Bearer {accounts.issue_token('ann', frozenset(Scope))}"}
        form = dict.fromkeys(("passphrase", "again"), "a phrase of its own")
        answer = await client.post(
            path, headers=token, data=form | {"code": code_at(secret, int(time.time()) // STEP_S)}
        )
        assert (answer.status_code, "not an API token" in answer.text) == (403, True)
