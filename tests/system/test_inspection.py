"""An operator finds out why a member, which runs release 0.6.0, is unreachable, and which slots it has missed."""

import json
import signal
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

import pytest
import trio

from node.exits import NO
from tests.released.archives import check_out_program, declare_version
from tests.system.devnets import TIMING, printed
from tests.system.homes import Homes, poll_until, typed
from tests.system.waiting import within

pytestmark = [pytest.mark.long, pytest.mark.wall_clock]


async def followed(home: Path) -> list[dict]:
    """Return the first two lines of `blocks --follow`, and end it as Ctrl-C does."""
    command = [sys.executable, "-P", "-m", "node", "--home", str(home), "network", "blocks", "--follow", "--json"]
    output = b""
    with within(lambda: f"it has printed only {output!r}"):
        async with trio.open_nursery() as nursery:
            process = await nursery.start(partial(trio.run_process, command, stdout=subprocess.PIPE))
            while output.count(b"\n") < 2:
                output += await process.stdout.receive_some()
            process.send_signal(signal.SIGINT)
    return [json.loads(line) for line in output.splitlines()[:2]]


async def test_absent_member_is_explained(tmp_path: Path) -> None:
    with tempfile.TemporaryDirectory(prefix="in") as name:
        homes = Homes(Path(name), programs={1: check_out_program("5c5cfbeb", tmp_path / "release")}, rules=3)
        declare_version(tmp_path / "release", "0.6.0")
        homes.make(range(2), *TIMING, "era_hours=6")
        home = homes.path(0)
        async with homes.daemon(0):
            async with homes.daemon(1):
                await homes.met(range(2))
                bob = (await homes.until(1, bool))[-1]["node"]
                await typed(home, "name", bob, "Bob")
                assert len((await typed(home, "network", "ping", "Bob"))["round_trips_ms"]) == 3
                assert "Found Bob" in await printed(home, "network", "lookup", "Bob")
                assert "has 1 contact" in await printed(home, "network", "lookup")
                await poll_until(home, lambda known: known["peers"][0]["release"] == "0.6.0", "peers")
                assert "ping: " in await printed(home, "network", "peers", "Bob")
                await typed(home, "record", "--input", str(homes.folder / "file"))
                for wanted in (
                    lambda block: block["anchors"] and block["gas_used"],
                    lambda block: block["leader"] == bob,
                ):
                    await poll_until(
                        home,
                        lambda listed, wanted=wanted: any(
                            row["block"] and wanted(row["block"]) for row in listed["slots"]
                        ),
                        "blocks",
                    )
            await poll_until(home, lambda listed: any(row["missed"] == [bob] for row in listed["slots"]), "blocks")
            assert f"Bob ({bob[:8]}) missed" in await printed(home, "network", "blocks", "--slots", "240")
            assert "connection refused" in (await typed(home, "network", "ping", "Bob", expected=NO))["reason"]
            for words in (("network", "peers"), ("network", "blocks", "--slots", "240"), ("status",), ("doctor",)):
                assert "connection refused" in await printed(home, *words)
            first, update = await followed(home)
            assert update["slots"]
            assert not any(row in first["slots"] for row in update["slots"])
        log = (home / "log").read_text()
        assert log.count("connection refused") == 1
        assert all(event in log for event in ("peer.lost", "block.proposed", "slot.missed"))
