"""Invitations and remembered addresses with real daemons, in a network whose founder never runs."""

import json
import subprocess
import sys
from pathlib import Path

import pytest
import trio

from node.home.data_directory import Home
from node.net.contacts import read_contacts
from node.network_spec.membership import joined_network
from node.web.pages.network import join as join_in_web_ui
from tests.reservations import free_port
from tests.system.homes import Homes, typed, typed_here
from tests.system.waiting import within

WITHOUT_CHAIN = ("slot_s=1", "rank_ms=100", "vote_ms=601", "hour_slots=4", "era_hours=2")


async def _wait_for_contacts(home: Path, count: int) -> None:
    with within(lambda: f"{home} does not remember {count} members"):
        while len([contact for contact in read_contacts(Home(home).contacts) if contact.signed]) < count:
            await trio.sleep(0.1)


@pytest.mark.system
@pytest.mark.trio
async def test_members_invite_and_find_each_other_without_the_founder(tmp_path: Path) -> None:
    homes = Homes(tmp_path)
    homes.make([0, 1], *WITHOUT_CHAIN)
    for number in range(1, 5):
        homes.path(number).mkdir(exist_ok=True)
        homes.set(number, f'[network]\ntransport = "loopback"\nlisten = "127.0.0.1:{free_port()}"\n')
    first = (await typed(homes.path(1), "network", "invite"))["invitation"]
    init = ("init", "--insecure-plaintext-keys")
    assert "no member" in (await typed(homes.path(2), *init, "--network", first, expected=3))["error"]

    async with homes.daemon(1):
        await homes.until(1, lambda _status: True)
        assert (await typed(homes.path(2), "network", "show", first))["name"] == "test"
        await typed(homes.path(2), *init, "--network", first)
        async with homes.daemon(2):
            await homes.met([1, 2])
            await _wait_for_contacts(homes.path(1), 1)
            second = await typed(homes.path(1), "network", "invite")
            assert len(second["addresses"]) == 2

    # The inviter is asleep, and the other member has a newer revision than the inviter had.
    typed_here(homes.path(0), "network", "revise", str(tmp_path / "file"), "--out", str(tmp_path / "newer"))
    typed_here(homes.path(2), "network", "update", str(tmp_path / "newer"))
    async with homes.daemon(2):
        await homes.until(2, lambda _status: True)
        for number in (3, 4):
            await typed(homes.path(number), *init)
        (tmp_path / "mail").write_text(f"> Join us: {second['invitation'][:30]}\n> {second['invitation'][30:]}\nBob")
        assert (await typed(homes.path(3), "network", "join", str(tmp_path / "mail")))["sequence"] == 2
        await trio.to_thread.run_sync(join_in_web_ui, Home(homes.path(4)), second["invitation"].encode(), 1)
        assert joined_network(Home(homes.path(4))) == joined_network(Home(homes.path(3)))

        # A running member that knows no address learns them from an invitation.
        Home(homes.path(3)).invited.unlink()
        async with homes.daemon(3):
            assert (await homes.until(3, lambda _status: True))[-1]["peers"] == []
            await typed(homes.path(3), "network", "join", second["invitation"])
            await homes.met([2, 3])

    # With no peer directory left, as after a long absence, only the contacts remain.
    for number in (2, 3):
        for name in ("store", "redo"):
            (homes.path(number) / name).rename(tmp_path / f"{name}-{number}")
    async with homes.daemon(2), homes.daemon(3):
        await homes.met([2, 3])


@pytest.mark.long
def test_club_outlives_its_founder(tmp_path: Path) -> None:
    words = ["devnet", "--club", "--once", "--transport", "loopback", "--dir", str(tmp_path / "club"), "--json"]
    done = subprocess.run(
        [sys.executable, "-P", "-m", "node", *words], capture_output=True, text=True, check=False, timeout=1800
    )
    assert done.returncode == 0, done.stderr
    result = json.loads(done.stdout.splitlines()[-1])
    assert [Path(node["home"]).name for node in result["nodes"]] == ["bob", "carol", "dave"]
    assert result["verified"] == "final"
    assert all(node["chain"]["final_hour"] > result["founder_left_epoch"] for node in result["nodes"])
