"""A club with a member on release 0.5.0 admits a laptop without a vote, and installs new terms in a browser."""

import sys
import tempfile
from pathlib import Path

import pytest

from node.home.data_directory import Home
from node.web.accounts import Accounts
from tests.browser import browser
from tests.node.web.clients import PHRASE, new_code
from tests.released.archives import check_out_program
from tests.reservations import free_port
from tests.system.accessibility import check_page, submit
from tests.system.devnets import TIMING, printed
from tests.system.homes import Homes, Reply, poll_until, typed

pytestmark = [pytest.mark.long, pytest.mark.wall_clock]
IMPATIENT = (
    "import runpy; from node.daemon.features import network_features as features; "
    "features.FILE_CHECK_DELAY_S = features.FILE_CHECK_INTERVAL_S = 1; "
    "runpy.run_module('node', run_name='__main__')"
)


def row_of(members: Reply, node: str) -> Reply:
    return next((row for row in members["members"] if row["node"] == node), {})


async def test_laptop_gets_space_without_a_vote_until_it_is_dismissed(tmp_path: Path) -> None:
    with tempfile.TemporaryDirectory(prefix="cd") as name:
        homes = Homes(Path(name), programs={2: check_out_program("b153a452", tmp_path / "release")}, rules=3)
        homes.make(range(3), *TIMING, "era_hours=3")
        founder, laptop, released = map(homes.path, range(3))
        async with homes.daemon(0), homes.daemon(1), homes.daemon(2):
            await homes.met(range(3))
            node = (await homes.until(1, bool))[-1]["node"]
            await typed(laptop, "record", "--input", str(homes.folder / "file"))

            async def becomes(standing: str) -> None:
                await poll_until(
                    founder, lambda held: [row["standing"] for row in held["owners"]] == [standing], "owners"
                )

            await becomes("other")
            await typed(founder, "network", "admit", "--no-vote", node[:12])
            await becomes("admitted")
            assert "member, admitted without a vote" in await printed(founder, "network", "members")
            seen = await poll_until(released, lambda members: row_of(members, node).get("admitted") is False, "members")
            assert len(seen[-1]["members"]) == 3, "it lists no marker"

            measured = await poll_until(
                founder, lambda members: row_of(members, node)["uptime"] is not None, "members", seconds=300
            )
            assert (row_of(measured[-1], node)["role"], row_of(measured[-1], node)["uptime"] > 0) == ("member", True)
            await typed(founder, "network", "dismiss", node[:12])
            await becomes("other")
            epoch = (await homes.until(0, bool))[-1]["hour"]
            await homes.until(2, lambda status: status["chain"]["final_hour"] >= epoch)


async def test_fetched_network_file_is_installed_in_a_browser() -> None:
    with tempfile.TemporaryDirectory(prefix="cd") as name:
        homes = Homes(Path(name), programs={1: (sys.executable, "-c", IMPATIENT)}, rules=3)
        homes.make(range(2))
        home, port, upgraded = Home(homes.path(1)), free_port(), homes.folder / "upgraded"
        home.write_settings({"web_listen": f"127.0.0.1:{port}"})
        secret = Accounts(home.web).add("ann", "operator", PHRASE.encode())
        await typed(
            homes.path(0), "network", "upgrade", "--copies", "4", "--lease", "3y", "--yes", "--out", str(upgraded)
        )
        async with homes.daemon(0), homes.daemon(1), browser("chromium") as tab:
            await homes.until(1, lambda status: status["newer_terms_peer"])
            await tab.show(f"http://127.0.0.1:{port}/login")
            await submit(tab, "main form", name="ann", passphrase=PHRASE, code=new_code(home, secret))
            await tab.says("Sign out")
            await tab.show(f"http://127.0.0.1:{port}/network")
            await tab.press("#network-update a")
            await check_page(tab, "3 years")
            await tab.fill("main form", code=new_code(home, secret))
            await tab.press("main form button")
            await homes.until(1, lambda status: status["newer_terms_peer"] is None)
            assert home.network.read_text() == upgraded.read_text()
            await tab.show(f"http://127.0.0.1:{port}/settings/network")
            await tab.press("[href$=update]")
            await check_page(tab, "is up to date")
