"""A club's volunteer reads its node's state, loses its replica disk, and moves to a new machine as the manual says."""

import os
import re
import shlex
import sys
from pathlib import Path

import pytest
import trio

from node.home.data_directory import Home
from node.web.accounts import Accounts
from tests.browser import browser
from tests.reservations import free_port
from tests.system.accessibility import check_page
from tests.system.devnets import printed
from tests.system.homes import Homes, poll_until, typed
from tests.system.manual import recipe
from tests.system.waiting import within

pytestmark = [pytest.mark.long, pytest.mark.wall_clock]

*ON_OLD_MACHINE, ON_NEW_MACHINE = recipe("docs/reference/volunteer.md", "Move a node to a new machine", __file__)
TIMING = "slot_s=1", "hour_slots=4", "era_hours=4", "month_hours=100", "rank_ms=100", "vote_ms=650"
JARGON = re.compile(r"\b(slot|height|checkpoint|era|rules|gas|quorum)\b")


class Machines(Homes):
    """Homes of which each is `.lucid` in a user's directory. Machine 2 replaces machine 0."""

    def path(self, number: int) -> Path:
        (user := self.folder / str(number)).mkdir(exist_ok=True)
        return user / ".lucid"

    async def shell(self, number: int, command: str) -> None:
        program = f"{shlex.quote(sys.executable)} -P -m node --home ~/.lucid "
        environment = {**os.environ, "HOME": str(self.path(number).parent)}
        line = ["bash", "-ec", re.sub("^lucid-node ", program, command)]
        await trio.run_process(line, env=environment, capture_stdout=True, capture_stderr=True)


async def status_with(home: Path, words: str) -> str:
    text = ""
    with within(lambda: f"`status` does not say {words!r}: {text}", 240):
        while words not in (text := await printed(home, "status")):
            await trio.sleep(3)
    return text


async def test_volunteer_reads_its_node_and_moves_it(tmp_path: Path) -> None:
    machines, source, disk = Machines(tmp_path), tmp_path / "source", tmp_path / "disk"
    source.write_bytes(os.urandom(3_000_000))
    disk.mkdir()
    machines.make(range(2), *TIMING)
    old, address = Home(machines.path(0)), f"127.0.0.1:{free_port()}"
    old.write_settings({"web_listen": address, "replicas_at": str(disk)})
    async with machines.daemon(1):
        async with machines.daemon(0) as daemon:
            bob = (await machines.until(1, lambda status: status["holders"] == 2))[-1]["node"]
            await typed(old.path, "name", bob, "Bob")
            await typed(machines.path(1), "record", "--input", str(source))
            await poll_until(old.path, lambda work: any(one["storage"] for one in work["not_settled"]), "explain")
            plain = await status_with(old.path, "checks     passed")
            assert f"members    2 including this node, all connected\n           Bob ({bob[:12]})  connected\n" in plain
            assert not JARGON.search(plain), plain
            verbose = await printed(old.path, "status", "--verbose")
            assert len({*JARGON.findall(verbose)}) == 7

            old.write_settings({"replicas_gb": 2})
            for command in ("status", "doctor"):
                assert "has not applied the changed store.replicas_gb" in await printed(old.path, command)
            old.write_settings({"replicas_gb": 1})

            async with browser("chromium") as tab:
                await tab.show(f"http://{address}/link/{Accounts(old.web).create_link('operator')}")
                await tab.press("main button")
                await tab.says("Sign out")
                await tab.show(f"http://{address}/network")
                await check_page(tab, "2 including this node, all connected")
                assert ("Bob" in (page := await tab.text()), bob in page, "Blocks" in page) == (True, False, False)
                await tab.press("#details summary")
                await check_page(tab, "Next block proposer")

                disk = disk.rename(tmp_path / "disk on the new machine")
                assert "free on the replica disk" not in await status_with(old.path, "missing or failing")
                for path in ("/", "/network"):
                    await tab.show(f"http://{address}{path}")
                    await check_page(tab, "is unplugged or not working")
                    assert "free on the replica disk" not in (await tab.text()).lower()
            before = await typed(old.path, "status")
            for command in ON_OLD_MACHINE:
                await machines.shell(0, command)
            assert await daemon.wait() == 0
        assert "2 including this node; 1 is not connected" in await printed(machines.path(1), "status")

        (tmp_path / "0" / "lucid-node.tar").rename(machines.path(2).parent / "lucid-node.tar")
        await machines.shell(2, ON_NEW_MACHINE)
        Home(machines.path(2)).write_settings({"replicas_at": str(disk)})
        async with machines.daemon(2):
            final = before["chain"]["final_hour"]
            await machines.until(2, lambda status: status["peers"] and status["chain"]["final_hour"] > final + 2)
            await status_with(machines.path(2), "checks     passed")
            after = await typed(machines.path(2), "status")
    assert (after["node"], after["replicas_held"]) == (before["node"], before["replicas_held"])
    assert (after["failed_work"], after["identity_twice"]) == ({}, False)
