"""Names of nodes and guests: the command, the form, and the places that show them."""

from pathlib import Path

import pytest

from node.commands.desktop.share_terminal import describe_event
from node.home.data_directory import Home
from node.home.peer_names import NAME_MAX, PeerNames
from node.web.accounts import ROLES
from tests.node.command_line import Typed
from tests.node.web.clients import served, signed_in
from tests.node.web.shared_desktops import DESK

pytestmark = pytest.mark.component

ANN, BOB = "ab" * 32, "ab" * 31 + "cd"


def test_command_sets_lists_and_removes_names(home: Path, typed: Typed) -> None:
    assert typed("name")[:2] == (0, {"names": []})
    assert typed("name", ANN.upper(), " Zoë\u00a0(office) ")[:2] == (0, {"node": ANN, "name": "Zoë (office)"})
    assert typed("name", ANN[:8], "Ann")[1] == typed("name", ANN[:8])[1] == {"node": ANN, "name": "Ann"}
    assert describe_event("left", {"node": ANN}, PeerNames(Home(home).names)) == f"Ann ({ANN[:12]}) has disconnected."
    assert typed("name", BOB, "b" * NAME_MAX)[0] == 0
    assert [row["node"] for row in typed("name")[1]["names"]] == [ANN, BOB]
    for words, error in (
        ((ANN[:8], "x"), "give more digits"),
        (("12345678", "x"), "give all 64 digits"),
        ((ANN, "a" * (NAME_MAX + 1)), "at most 64 characters"),
        ((ANN, "a\x1b[2Jb"), "one line"),
    ):
        code, _, stderr = typed("name", *words)
        assert (code, error in stderr) == (2, True), stderr
    assert typed("name", BOB, "")[0] == 0
    assert typed("name")[1] == {"names": [{"node": ANN, "name": "Ann"}]}


@pytest.mark.parametrize("role", ROLES)
async def test_only_an_operator_names_a_guest_and_both_names_are_shown(tmp_path: Path, role: str) -> None:
    async with served(tmp_path) as (client, accounts, node):
        node.shared = [DESK | {"guests": [{"node": ANN, "name": "The boss", "watches": False, "since": 0, "ms": 0}]}]
        form = {"csrf": await signed_in(client, accounts, role), "node": ANN, "name": "<i>Ann", "back": "/remote"}
        answer = await client.post("/names", data=form)
        page = (await client.get("/remote")).text
        assert "“<bdi>The boss</bdi>” <small>unverified name</small>" in page
        if role != "operator":
            assert (answer.status_code, "Ann" in page, "/names" in page) == (403, False, False)
            return
        assert (answer.headers["location"], "<b><bdi>&lt;i&gt;Ann</bdi></b>" in page) == ("/remote", True)
        assert (await client.post("/names", data=form | {"back": "//example.org"})).headers["location"] == "/"
        assert (await client.post("/names", data=form | {"node": "../vault"})).status_code == 400
