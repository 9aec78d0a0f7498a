"""The daemon of a data directory without a network, as a real process."""

import re
import signal
import sys
from pathlib import Path
from typing import Any

import httpx
import pytest
import trio

from node.control.client import ask
from node.exits import CommandError, UnavailableError
from node.home.data_directory import Home
from node.home.settings import Config
from node.joining.link import JoinLink
from node.net import loopback
from node.network_spec.network_file import TIMINGS, Carrier, Mode
from node.runtime.log import EventLog
from node.testbed.devnet import create_nodes
from node.transport.setup import open_standalone_tor
from node.web.accounts import Accounts
from node.web.call_catalog import CALLS
from pipeline.child import child
from tests.reservations import free_port
from tests.system.homes import typed, typed_here
from tests.system.waiting import awaited

pytestmark = pytest.mark.component


def _status(home: Home) -> dict[str, Any]:
    try:
        return ask(home.path, "status")
    except CommandError:
        return {}


async def test_standalone_node_serves_every_page_restarts_and_joins_a_network(tmp_path: Path) -> None:
    home = Home(tmp_path / "home")
    typed_here(home.path, "init", "--insecure-plaintext-keys")
    home.write_settings({"web_listen": f"127.0.0.1:{free_port()}"})
    (tmp_path / "input").write_bytes(bytes(1000))
    command = [sys.executable, "-m", "node", "run", "--standalone", "--home", str(home.path)]
    async with child(command, stderr=2, ending=signal.SIGTERM) as daemon:
        status = await awaited("status", lambda: _status(home))
        assert (status["network"], status["mode"], status["tor"]) == ("", "standalone", None)
        kept = (await typed(home.path, "record", "--input", str(tmp_path / "input")))["session"]
        gone = (await typed(home.path, "record", "--input", str(tmp_path / "input")))["session"]
        ask(home.path, "hold", {"session": kept})
        ask(home.path, "delete", {"session": gone})
        with pytest.raises(CommandError, match="legal hold"):
            ask(home.path, "delete", {"session": kept})
        assert [row["state"] for row in ask(home.path, "sessions")["sessions"]] == ["sealed", "deleted"]
        shown = await typed(home.path, "status")
        assert (shown["running"], shown["network"], shown["sessions"]) == (True, None, 2)
        for name in ("restore", "governance", "visit", "payouts"):
            with pytest.raises(UnavailableError, match=r"requires a network.*network join"):
                ask(home.path, CALLS[name])

        home.write_settings({"quota_gb": 3})
        assert ask(home.path, "restart")["pending"] == ["store.quota_gb"]
        await awaited("restart", lambda: _has_no_pending_settings(home))

        async with httpx.AsyncClient(base_url=status["web"]["address"], follow_redirects=True, timeout=60) as person:
            await person.post(f"link/{Accounts(home.web).create_link('operator')}")
            for page in ("", "sessions", f"sessions/{kept}", "remote", "network", "keys", "backups", "updates"):
                answer = await person.get(page)
                assert (answer.status_code, "no daemon" in answer.text) == (200, False), page
            for page in ("earnings", "payouts", "governance"):
                answer = await person.get(page)
                assert (answer.status_code, "This page needs a network" in answer.text) == (200, True), page
            await _join(person, tmp_path)
        await awaited("network", lambda: _status(home).get("network") == "devnet")
        joined = _status(home)
        assert (joined["sessions"], joined["replica_bytes_most"]) == (2, 7 * 10**9)
        assert (joined["web"], joined["failures"]) == (status["web"], {})
        assert ask(home.path, "annotations", {"sessions": [kept]})["sessions"][0]["legal_hold"]
        daemon.signal(signal.SIGTERM)
        with trio.fail_after(60):
            assert await daemon.wait() == 0


def _has_no_pending_settings(home: Home) -> bool:
    try:
        return not ask(home.path, "pending_settings")["pending"]
    except CommandError:
        return False


async def _join(person: httpx.AsyncClient, folder: Path) -> None:
    create_nodes(folder / "other", 1, Carrier.LOOPBACK, TIMINGS[Mode.DEVNET])
    csrf = re.search(r'name="csrf" value="(\w+)"', (await person.get("")).text)
    assert csrf is not None
    form = {"csrf": csrf[1], "gb": "7"}
    local = JoinLink(bytes(20), Carrier.LOOPBACK, (loopback.address(free_port()),)).text()
    for link, words in (("", "Paste an invitation"), (local[:-3], "not a complete"), (local, "does not use Tor")):
        answer = await person.post("join", data=form | {"invitation": link})
        assert (answer.status_code, words in answer.text) == (400, True)
    for data, status, words in (
        (b"rubbish", 400, "get a new copy"),
        ((folder / "other" / "devnet.network").read_bytes(), 200, "You have joined devnet"),
    ):
        answer = await person.post("join", data=form, files={"network": ("net", data)})
        assert (answer.status_code, words in answer.text) == (status, True)


@pytest.mark.parametrize(
    ("address", "needs_tor"),
    [("", False), ("/mnt/backup", False), ("http://127.0.0.1:9000/b", False), ("https://s3.invalid/b", True)],
)
async def test_tor_is_opened_only_for_a_destination_elsewhere(tmp_path: Path, address: str, needs_tor: bool) -> None:
    config = Config(backup_to=address, tor_mode="system", tor_control=f"unix:{tmp_path}/absent")
    async with open_standalone_tor(Home(tmp_path), config, EventLog("error")) as tor:
        assert (tor is not None) == needs_tor
