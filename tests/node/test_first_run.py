"""A node started in a terminal prints a sign-in link for the web UI until the first sign-in."""

import re
from io import StringIO
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from node.commands.operation.run import _announce
from node.home.data_directory import Home
from node.home.settings import INITIAL_SETTINGS
from node.text.console import Console
from node.web.accounts import Accounts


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
    return SimpleNamespace(me=bytes(32), addresses=(), terms=terms, web=web, opened=SimpleNamespace(home=home))


def test_sign_in_link_is_printed_on_terminal_until_first_use(daemon: Any) -> None:
    accounts = Accounts(daemon.opened.home.web)
    output = Terminal()
    _announce(daemon, Console(out=output))
    links = re.findall(r"http://127\.0\.0\.1:8080/link/(\S+)", output.getvalue())
    assert len(links) == 1
    assert not accounts.was_used
    accounts.redeem_link(links[0])
    for out in (Terminal(), StringIO()):
        _announce(daemon, Console(out=out))
        assert "/link/" not in out.getvalue()
        assert "http://127.0.0.1:8080/" in out.getvalue()


def test_sign_in_link_is_not_written_to_logs(daemon: Any) -> None:
    for out in (StringIO(), Terminal()):
        _announce(daemon, Console(as_json=isinstance(out, Terminal), out=out))
        assert "/link/" not in out.getvalue()
