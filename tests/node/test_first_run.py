"""A node started in a terminal prints a sign-in link for the web UI until the first sign-in."""

import re
from io import StringIO
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import httpx
import pytest
import trio

from node.commands.run import _announce, wait_for_network
from node.config import Home
from node.console import Console
from node.joining.link import JoinLink
from node.log import EventLog
from node.net import loopback
from node.network_spec.network_file import TIMINGS, Carrier, Mode
from node.settings import INITIAL_SETTINGS
from node.testbed.devnet import create_nodes
from node.web.accounts import Accounts
from tests.reservations import free_port
from tests.system.waiting import within


class Terminal(StringIO):
    def isatty(self) -> bool:
        return True


@pytest.fixture
def daemon(tmp_path: Path) -> Any:
    home = Home(tmp_path / "home")
    home.create(INITIAL_SETTINGS)
    web, terms = (
        SimpleNamespace(address="http://127.0.0.1:8080/"),
        SimpleNamespace(genesis=SimpleNamespace(name="club")),
    )
    return SimpleNamespace(me=bytes(32), terms=terms, web=web, opened=SimpleNamespace(home=home))


def test_sign_in_link_is_printed_on_terminal_until_first_use(daemon: Any) -> None:
    accounts = Accounts(daemon.opened.home.web)
    output = Terminal()
    _announce(daemon, (), Console(out=output))
    links = re.findall(r"http://127\.0\.0\.1:8080/link/(\S+)", output.getvalue())
    assert len(links) == 1
    assert not accounts.was_used
    accounts.redeem_link(links[0])
    for out in (Terminal(), StringIO()):
        _announce(daemon, (), Console(out=out))
        assert "/link/" not in out.getvalue()
        assert "http://127.0.0.1:8080/" in out.getvalue()


@pytest.mark.component
async def test_node_without_network_joins_one_in_web_ui(tmp_path: Path) -> None:
    home, file, output = Home(tmp_path / "home"), tmp_path / "net", Terminal()
    home.create({"web_listen": f"127.0.0.1:{free_port()}"})
    create_nodes(tmp_path / "other", 1, Carrier.LOOPBACK, TIMINGS[Mode.DEVNET])
    file.write_bytes((tmp_path / "other" / "devnet.network").read_bytes())
    async with trio.open_nursery() as nursery:

        async def run() -> None:
            terms = await wait_for_network(home, home.config(), Console(out=output), EventLog("error"))
            output.write("goes on" if terms else "stopped")

        nursery.start_soon(run)
        with within(lambda: f"no link in {output.getvalue()}", 60):
            while (found := re.search(r"(http://\S+?/)(link/\S+)", output.getvalue())) is None:
                await trio.sleep(0.05)
        async with httpx.AsyncClient(base_url=found[1], follow_redirects=True, timeout=60) as person:
            first = (await person.post(found[2])).text
            csrf = re.search(r'name="csrf" value="(\w+)"', first)
            assert csrf is not None
            assert "Welcome to your node" in first
            local = JoinLink(bytes(20), Carrier.LOOPBACK, (loopback.address(free_port()),)).text()
            for link, words in (("", "paste an invitation"), (local[:-3], "incomplete"), (local, "does not use Tor")):
                answer = await person.post("join", data={"csrf": csrf[1], "gb": "7", "invitation": link})
                assert (answer.status_code, words in answer.text) == (400, True)
            for data, status, words in (
                (b"rubbish", 400, "get a new copy"),
                (file.read_bytes(), 200, "You have joined devnet"),
            ):
                answer = await person.post("join", data={"csrf": csrf[1], "gb": "7"}, files={"network": ("net", data)})
                assert (answer.status_code, words in answer.text) == (status, True)
    assert "goes on" in output.getvalue()
    assert home.config().replicas_gb == 7


def test_sign_in_link_is_not_written_to_logs(daemon: Any) -> None:
    for out in (StringIO(), Terminal()):
        _announce(daemon, (), Console(as_json=isinstance(out, Terminal), out=out))
        assert "/link/" not in out.getvalue()
