"""A volunteer lists, limits and refuses an owner, with commands and in a browser."""

import os
import sys
from pathlib import Path

import pytest
import trio

from node.home.data_directory import Home
from node.web.accounts import Accounts
from tests.browser import browser
from tests.reservations import free_port
from tests.system.accessibility import check_page, submit
from tests.system.homes import Homes, typed

pytestmark = pytest.mark.system


async def output(home: Path, *words: str) -> str:
    command = [sys.executable, "-m", "node", "--home", str(home), *words]
    return (await trio.run_process(command, capture_stdout=True, check=False)).stdout.decode()


async def test_volunteer_refuses_an_owner_and_undoes_it(tmp_path: Path) -> None:
    homes, source = Homes(tmp_path), tmp_path / "source"
    source.write_bytes(os.urandom(50_000))
    homes.make(range(2))
    volunteer, address = Home(homes.path(0)), f"127.0.0.1:{free_port()}"
    volunteer.write_settings({"web_listen": address})
    async with homes.daemon(0), homes.daemon(1):
        owner = (await homes.until(1, lambda status: status["holders"] == 2))[-1]["node"]
        await typed(homes.path(1), "record", "--input", str(source))
        await homes.until(1, lambda status: status["sessions_replicated"] == 1)
        (row,) = (await typed(volunteer.path, "store", "owners"))["owners"]
        assert (row["node"], row["limit"], row["bytes"] > 50_000) == (owner, None, True)

        await typed(volunteer.path, "store", "refuse", owner[:12])
        await homes.until(0, lambda status: status["handover"]["reasons"] == ["no_successor"])
        assert "more members must offer disk space" in await output(volunteer.path, "status")
        await typed(homes.path(1), "record", "--input", str(source))
        await homes.until(1, lambda status: [*status["refusals"].values()] == ["limited"] and status["replicas_owed"])
        assert f"`lucid-node store allow {owner[:12]}`" in await output(homes.path(1), "status")

        async with browser("chromium") as tab:
            await tab.show(f"http://{address}/link/{Accounts(volunteer.web).create_link('operator')}")
            await tab.press("main button")
            await tab.says("Sign out")
            await tab.show(f"http://{address}/settings/owners")
            await tab.says("More members must offer disk space")
            await tab.press("td summary")
            await submit(tab, "td form", size="lots")
            await check_page(tab, "Enter a size such as")
            await submit(tab, "td form", size="2 kB")
            await tab.says("The change was saved")
            assert volunteer.config().owner_limits == f"{owner}=2000"
            await tab.press("td summary")
            await tab.press("[value=allow]")
            await tab.says("No limit")
        await homes.until(1, lambda status: status["sessions_replicated"] == 2 and not status["refusals"])

    volunteer.write_settings({"replicas_gb": 0})
    stopped = await typed(volunteer.path, "store", "owners")
    assert stopped["handover"]["bytes"] == stopped["owners"][0]["bytes"] > 100_000
    assert "stay until other members have them" in await output(volunteer.path, "status")
