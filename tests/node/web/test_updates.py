"""The updates page: its status display, and the fresh TOTP code required to change update preferences."""

import time
from dataclasses import replace
from pathlib import Path

import pytest

from consensus.ids import Millis
from node.appliance.installed_versions import Switch, Versions
from node.home.data_directory import Home
from node.updates.preferences import load_preferences
from node.wallet.sign_in_factors import code_at
from tests.node.web.clients import csrf_of, served, signed_in

pytestmark = pytest.mark.component


async def test_page_shows_update_status_and_changes_need_a_fresh_totp_code(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    versions = Versions(tmp_path / "opt")
    monkeypatch.setattr(Versions, "ours", lambda: versions)
    (tmp_path / "home").mkdir()
    async with served(tmp_path / "home") as (client, accounts, _):
        csrf = await signed_in(client, accounts)
        assert "update follow SOURCE" in (await client.get("/updates")).text
        versions.path.mkdir()
        versions.point(versions.current, "1.0")
        back = Switch(Millis(5), "1.0", "1.0", ("1.1",), "the node <ended>")
        versions.store_state(replace(versions.state(), source="/srv", newest="1.2", turn=Millis(9), history=(back,)))
        page = (await client.get("/updates")).text
        assert all(text in page for text in ("1.2 is available", "the node &lt;ended&gt;", "1.1"))
        assert (await client.post("/updates", data={"csrf": csrf, "do": "now", "code": "000000"})).status_code == 403

        secret, step = accounts.add("ann", "operator", b"correct horse"), int(time.time()) // 30
        sent = {"name": "ann", "passphrase": "correct horse", "code": code_at(secret, step)}
        assert (await client.post("/login", data=sent)).status_code == 303
        csrf, code = csrf_of(await client.get("/updates")), code_at(secret, step + 1)
        assert load_preferences(Home(tmp_path / "home").updates).pinned == ""
        assert (await client.post("/updates", data={"csrf": csrf, "do": "pin", "code": code})).status_code == 303
        assert load_preferences(Home(tmp_path / "home").updates).pinned == "1.0"
        assert "pinned to 1.0" in (await client.get("/updates")).text
