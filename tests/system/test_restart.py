"""A real daemon applies new settings: at once, by a restart, or not at all if it cannot start with them."""

import tempfile
from pathlib import Path

import pytest
import trio

from node.alerts import Alert, queue_alert
from node.backup_destinations.outcomes import load_backup_status
from node.control.client import ask
from node.exits import UsageError
from node.home.data_directory import Home
from node.home.settings_text import set_values
from tests.system.homes import Homes, poll_until
from tests.system.waiting import awaited

pytestmark = pytest.mark.system


async def test_restart_applies_settings_and_falls_back() -> None:
    with tempfile.TemporaryDirectory(prefix="lr-") as name:
        folder = Path(name)
        homes = Homes(folder)
        homes.make([0])
        home = Home(homes.path(0))
        async with homes.daemon(0):
            await homes.until(0, lambda reply: True)
            (folder / "disk").mkdir()
            home.write_settings({"backup_to": str(folder / "disk"), "alerts_file": str(folder / "alerts.jsonl")})
            assert ask(home.path, "pending_settings")["pending"] == []
            ask(home.path, "backups", {"do": "backup"})
            queue_alert(home, Alert("Test", "no restart is needed"))
            await awaited("a backup", lambda: load_backup_status(home.backups).made)
            await awaited("the alert", (folder / "alerts.jsonl").exists)

            home.settings.write_text(set_values({"stripes": 9}, home.settings.read_text()))
            assert "network.stripes" in ask(home.path, "pending_settings")["invalid"]
            with pytest.raises(UsageError, match="stripes"):
                ask(home.path, "restart")

            home.write_settings({"stripes": 3, "replicas_gb": 2})
            assert ask(home.path, "restart")["pending"] == ["store.replicas_gb"]
            await homes.until(0, lambda reply: reply["replica_bytes_most"] == 2 * 10**9)

            working = home.config()
            home.write_settings({"web_listen": f"unix:{folder}/missing/web"})
            ask(home.path, "restart")
            state = (await poll_until(home.path, lambda reply: reply["failure"], "pending_settings"))[-1]
            assert "the web UI cannot listen" in state["failure"]
            assert (state["pending"], home.config()) == ([], working)
            assert "missing/web" in await trio.Path(home.rejected_settings).read_text()
            await homes.until(0, lambda reply: reply["replica_bytes_most"] == 2 * 10**9)
