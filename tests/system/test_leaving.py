"""A node leaves the network permanently without reducing any owner's replica count."""

import os
from pathlib import Path

import pytest

from tests.system.crash import answer, lucid
from tests.system.devnets import TIMING, printed
from tests.system.homes import Homes, poll_until, typed

pytestmark = pytest.mark.system


async def test_storage_node_leaves_after_transferring_replicas(tmp_path: Path) -> None:
    homes, source = Homes(tmp_path), tmp_path / "source"
    source.write_bytes(os.urandom(500_000))
    homes.make(range(5))
    async with homes.daemon(0), homes.daemon(1), homes.daemon(2), homes.daemon(3), homes.daemon(4):
        await homes.until(1, lambda status: status["holders"] == 5)
        made = await typed(homes.path(1), "record", "--input", str(source), "--chunk-bytes", "131072:262144")
        await homes.until(1, lambda status: status["sessions_replicated"] == 1)
        leaver = [one for one in (0, 2, 3, 4) if (await homes.until(one, lambda status: True))[-1]["replicas_held"]][-1]
        begun = await typed(homes.path(leaver), "leave", "--no-wait", expected=1)
        assert begun["replicas"] > 0
        assert begun["not_before"] > 0
        ended = await typed(homes.path(leaver), "leave")
        assert (ended["done"], ended["replicas"], ended["not_before"]) == (True, 0, None)
        assert not [*(homes.path(leaver) / "replicas").glob("*/*.replica")]
        assert (await homes.until(leaver, lambda status: status["leaving"]))[-1]["replicas_held"] == 0
        held = await homes.until(1, lambda status: status["newest"][0]["copies"] == 3 and not status["replicas_owed"])
        assert held
        assert not (await typed(homes.path(leaver), "leave", "--stay"))["leaving"]
        await homes.until(leaver, lambda status: not status["leaving"])
    assert answer(lucid(homes.path(1), "verify", made["session"]))["valid"]
    assert lucid(homes.path(leaver), "leave").returncode == 3, "it takes a running node"


@pytest.mark.long
@pytest.mark.wall_clock
async def test_founder_excludes_a_stranger_and_leaves_its_club(tmp_path: Path) -> None:
    homes, source = Homes(tmp_path), tmp_path / "source"
    source.write_bytes(os.urandom(10_000))
    homes.make(range(4), *TIMING)
    alice, bob = homes.path(0), homes.path(1)
    async with homes.daemon(1), homes.daemon(2), homes.daemon(3):
        async with homes.daemon(0):
            ids = [(await homes.until(one, lambda status: status["holders"] == 4))[-1]["node"] for one in range(4)]
            assert (await typed(alice, "leave", expected=1))["vote"]["state"] == "only_voter"
            await typed(alice, "leave", "--stay")
            await typed(bob, "record", "--input", str(source))
            await homes.until(1, lambda status: status["sessions_replicated"] == 1 and status["copies_wanted"] == 3)

            await typed(alice, "network", "exclude", ids[3])
            await typed(alice, "name", ids[1], "Bob")
            assert "Keep Bob (" in await printed(alice, "network", "admit", "Bob", ids[2])
            await homes.until(3, lambda status: status["excluded"] and not status["replicas_held"])
            assert f"exclude --undo {ids[3][:12]}`" in await printed(homes.path(3), "status")
            assert "excluded" not in await printed(bob, "status")
            await homes.until(1, lambda status: status["newest"][0]["copies"] == status["copies_wanted"] == 2)
            listed = (await poll_until(alice, lambda status: status["finality"]["voters"] == 3, "members"))[-1]
            assert {row["node"]: row["excluded"] for row in listed["members"]} == {node: node == ids[3] for node in ids}

            assert (await typed(alice, "leave"))["replicas"] == 0
        status = (await homes.until(1, lambda status: status["copies_wanted"] == 1))[-1]
        assert (status["sessions_replicated"], status["chain"]["voters"]) == (1, 2)
        await homes.until(1, lambda now: now["chain"]["final_hour"] > status["hour"])
