"""The node survives operator mistakes, and reports each with a fix."""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from node.control.client import answers
from node.net.presence import TWIN_MS
from tests.node.recorders import Recorder
from tests.system.crash import answer, lucid
from tests.system.homes import Homes
from tests.system.waiting import awaited

pytestmark = pytest.mark.system


async def test_frozen_daemon_blocks_neither_status_nor_recording(tmp_path: Path) -> None:
    homes = Homes(tmp_path)
    homes.make([0])
    home, source = homes.path(0), tmp_path / "source"
    source.write_bytes(os.urandom(300_000))
    async with homes.daemon(0) as running:
        await homes.until(0, lambda reply: True)
        running.signal(signal.SIGSTOP)
        try:
            asleep = lucid(home, "status")
            assert asleep.returncode == 3
            status = answer(asleep)
            assert (status["running"], status["daemon"]) == (False, "frozen")
            assert f"`kill -KILL {running.pid}`" in str(status["reason"])
            done = lucid(home, "record", "--input", str(source), "--chunk-bytes", "65536:131072")
            assert done.returncode == 0, done.stderr
            assert "recording continues without the node" in done.stderr
            assert lucid(home, "sessions").returncode == 0
        finally:
            running.signal(signal.SIGCONT)
        await homes.until(0, lambda reply: reply["sessions"] == 1)
        made = answer(done)
        assert made["complete"]
        assert answer(lucid(home, "verify", str(made["session"])))["valid"]


async def test_offline_node_records_and_reports_bootstrap_state(tmp_path: Path, no_network: str) -> None:
    homes = Homes(tmp_path, torrc=no_network)
    homes.make([0])
    home, source = homes.path(0), tmp_path / "source"
    source.write_bytes(os.urandom(300_000))
    async with homes.daemon(0):
        await awaited("daemon", lambda: answers(home))
        asleep = lucid(home, "status")
        status: Any = answer(asleep)
        if asleep.returncode:  # during its first second or two
            assert (asleep.returncode, status["running"], status["daemon"]) == (3, False, "starting")
        else:
            assert (status["running"], status["tor"]["state"]) == (True, "bootstrapping")
        made = answer(lucid(home, "record", "--input", str(source)))
        assert made["complete"]
        assert answer(lucid(home, "label", str(made["session"]), "without a network"))["label"] == "without a network"
        assert answer(lucid(home, "verify", str(made["session"])))["valid"]


FAILING = """
import sys
from dataclasses import replace
from pathlib import Path
from node.cli import main
from node.overlay.pubsub.gossip import Gossip
from node.overlay.peer import Drop, Peer
from node.net import presence

def failing(real, wanted):
    def call(*args, **keywords):
        if wanted.exists():
            wanted.unlink()
            raise ZeroDivisionError(wanted.name)
        return real(*args, **keywords)
    return call

def poisoned(real, file):
    def call(part, now, peer, *frame):
        if file.exists() and peer.hex() == file.read_text():
            raise IndexError("a frame of a kind that nobody foresaw")
        return real(part, now, peer, *frame)
    return call

def noting_drops(real, file):
    def call(*args):
        actions = real(*args)
        if any(isinstance(action, Drop) for action in actions):
            file.touch()
        return actions
    return call

def with_quick_upkeep(real):
    def call(peer, now):
        peer.limits = replace(peer.limits, upkeep_ms=1000)
        return real(peer, now)
    return call

Peer.handle = noting_drops(Peer.handle, Path(sys.argv[1], "dropped"))
Peer.start = with_quick_upkeep(Peer.start)
Gossip.on_frame = poisoned(Gossip.on_frame, Path(sys.argv[1], "poison"))
Peer._upkeep = failing(Peer._upkeep, Path(sys.argv[1], "node"))
presence.wait_for_moment = failing(presence.wait_for_moment, Path(sys.argv[1], "presence"))
sys.exit(main(sys.argv[2:]))
"""


async def test_unexpected_exception_restarts_component_and_recording_survives(tmp_path: Path) -> None:
    (unharmed := tmp_path / "unharmed").mkdir()
    program = (sys.executable, "-P", "-c", FAILING)
    homes = Homes(tmp_path, programs={0: (*program, str(tmp_path)), 1: (*program, str(unharmed))})
    homes.make([0, 1])
    async with homes.daemon(0) as running, homes.daemon(1):
        (other,) = (await homes.until(0, lambda status: status["peers"]))[-1]["peers"]
        with Recorder(homes.path(0)) as recorder:
            recorder.give(200_000)
            for part in ("presence", "node"):
                (tmp_path / part).touch()
                await homes.until(0, lambda status, part=part: status["failures"].get(part) == 1)  # type: ignore[misc]
                recorder.give(200_000)
            assert recorder.end() == 0
        await homes.until(0, lambda status: status["peers"] == [other])
        (tmp_path / "dropped").unlink(missing_ok=True)
        (tmp_path / "poison.new").write_text(other)
        (tmp_path / "poison.new").rename(tmp_path / "poison")
        await homes.until(0, lambda status: status["failures"].get("node") == 2)
        await awaited("refusal of the peer that reconnects", (tmp_path / "dropped").exists)
        status = (await homes.until(0, lambda status: True))[-1]
        assert (status["failures"]["node"], status["peers"]) == (2, []), "who sent it is refused from then on"
        assert running.process.poll() is None
        await homes.until(0, lambda status: status["sessions"] == 1)
        assert answer(lucid(homes.path(0), "verify", recorder.session))["complete"]
    log = (homes.path(0) / "log").read_text()
    assert "part.failed part=presence" in log
    assert log.count("node.up") == 3


async def test_copy_that_starts_later_and_the_original_both_notice_through_a_third_node(tmp_path: Path) -> None:
    homes = Homes(tmp_path)
    homes.make([0, 1], "slot_s=1", "rank_ms=100", "vote_ms=601", "hour_slots=4")
    shutil.copytree(homes.path(1), homes.path(2))
    async with homes.daemon(0), homes.daemon(1):
        await homes.met([0, 1])
        first = (await homes.until(1, lambda reply: True))[-1]["chain"]["slot"]
        await homes.until(1, lambda reply: reply["chain"]["slot"] > first + TWIN_MS // 1000)
        async with homes.daemon(2):
            for number in (1, 2):
                status = (await homes.until(number, lambda reply: reply["identity_twice"]))[-1]
                assert status["chain"]["voters"] == 1


async def test_duplicate_identity_is_reported_by_both_nodes(tmp_path: Path) -> None:
    homes = Homes(tmp_path)
    homes.make([0, 1])
    shutil.copytree(homes.path(1), homes.path(2))
    async with homes.daemon(0), homes.daemon(1), homes.daemon(2):
        for number in (1, 2):
            await homes.until(number, lambda status: status["identity_twice"])
            words = [sys.executable, "-m", "node", "status", "--home", str(homes.path(number))]
            result = subprocess.run(words, capture_output=True, text=True, check=False)
            assert "another process is running with this node's keys" in result.stdout
            assert (await homes.until(number, lambda status: True))[-1]["chain"]["doubled"]
            findings = answer(lucid(homes.path(number), "doctor"))["findings"]
            assert "identity.twice" in [one["code"] for one in findings]  # type: ignore[attr-defined]
            assert "identity.twice" in (homes.path(number) / "log").read_text()
