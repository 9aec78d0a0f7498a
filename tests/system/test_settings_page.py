"""A node is set up with only a browser's mouse and keyboard: account, settings, backups, a network and its voters."""

import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.home.data_directory import Home
from node.wallet.sign_in_factors import STEP_S, code_at
from node.web.accounts import Accounts
from tests.browser import browser
from tests.node.web.clients import new_code
from tests.reservations import free_port
from tests.system.accessibility import check_page, submit
from tests.system.homes import Homes, poll_until, typed, typed_here
from tests.system.waiting import awaited

pytestmark = pytest.mark.system


class StandaloneHomes(Homes):
    def command(self, number: int) -> list[str]:
        return [*super().command(number), "--standalone"]


@pytest.fixture
def homes() -> Iterator[Homes]:
    with tempfile.TemporaryDirectory(prefix="ls-") as name:
        made = StandaloneHomes(Path(name))
        for number in (0, 1):
            typed_here(made.path(number), "init", "--insecure-plaintext-keys")
            made.set(number, f'[network]\ntransport = "loopback"\nlisten = "127.0.0.1:{free_port()}"\n')
        yield made


@pytest.mark.parametrize("kind", ["chromium", pytest.param("firefox", marks=pytest.mark.long)])
async def test_node_is_set_up_in_a_browser(kind: str, homes: Homes) -> None:
    home, port = Home(homes.path(0)), free_port()
    home.write_settings({"web_listen": f"127.0.0.1:{port}"})
    where = f"http://127.0.0.1:{port}"
    async with homes.daemon(0), browser(kind) as tab:
        await homes.until(0, lambda reply: True)
        await tab.show(f"{where}/link/{Accounts(home.web).create_link('operator')}")
        await tab.press("main button")
        await tab.says("Sign out")

        # An update that changes nothing must leave the page alone, or clicks are ignored as if the layout had moved.
        await tab.show(f"{where}/remote")
        has_updated = f"return performance.getEntriesByName('{where}/api/v1/desks').length"
        await awaited("update of the page", lambda: tab.run(has_updated))
        assert await tab.run("return document.querySelector('main noscript').childElementCount") == 0

        await tab.show(f"{where}/settings/accounts")
        secret = (await tab.run("return document.getElementById('key').textContent")).replace(" ", "")
        phrase = {"passphrase": "correct horse", "again": "correct horse"}
        await submit(tab, "#add", name="ann", **phrase, new_code=code_at(secret, int(time.time()) // STEP_S))
        await check_page(tab, "Recovery codes for ann")

        await tab.show(f"{where}/settings/account")
        await tab.press("details:has([action$=recovery]) summary")
        await tab.press("[action$=recovery] [name=code]")
        await tab.type(new_code(home, secret))
        await tab.press("[action$=recovery] button", times=2)
        await tab.says("Recovery codes for ann")

        await tab.show(f"{where}/settings")
        await submit(tab, "#keeping", quota_gb="20")
        await check_page(tab, "take effect after a restart: Disk space for your recordings")
        await tab.press("aside button")
        await tab.says("The node is restarting")
        await poll_until(home.path, lambda reply: not reply["pending"], "pending_settings")
        await tab.says("Keeping recordings")
        assert not await tab.run("return !!document.querySelector('aside')")

        await tab.show(f"{where}/settings/backups")
        await submit(tab, "#directory", to=str(homes.folder / "disk"), code=new_code(home, secret))
        await tab.says("is on the same disk as your recordings")

        await tab.show(f"{where}/network")
        await check_page(tab, "Create a network")
        await submit(tab, "[action$=create]", name="club", code=new_code(home, secret))
        await check_page(tab, "Members of club")
        assert (await typed(home.path, "network", "show"))["rules"] == 4
        await tab.press(".copy")
        assert (await tab.run("return String(getSelection())")).startswith("lucid-join:")
        await typed(homes.path(1), "network", "join", await tab.run("return invitation.textContent"))
        async with homes.daemon(1):
            other = (await homes.until(1, lambda reply: reply["peers"]))[-1]["node"]
            await poll_until(home.path, lambda reply: len(reply["members"]) == 2, "members")
            await tab.show(f"{where}/settings/network")
            await tab.press(f"[value='{other}']")
            await tab.press("[value=admit]")
            await check_page(tab, "Admit two nodes at once")
            await submit(tab, "main form", code=new_code(home, secret))
            await tab.says("Your endorsement was sent")
            await poll_until(
                home.path,
                lambda reply: any(
                    row["node"] == other and (row["admit"] or row["admitted"]) for row in reply["members"]
                ),
                "members",
            )
