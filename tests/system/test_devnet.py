"""Real daemons over loopback and a private Tor network: recovery after a machine is lost, and daemon shutdown."""

import os
import shutil
import signal
import sys
from pathlib import Path

import pytest
import trio

from node.network_spec.network_file import Carrier
from node.testbed.devnet import devnet
from pipeline.child import child
from tests.system.homes import connected, poll_until, typed
from tests.system.waiting import PATIENCE_S

pytestmark = pytest.mark.system


async def test_recording_plays_from_replicas_after_machine_is_lost(folder: Path) -> None:
    source = folder / "input"
    source.write_bytes(os.urandom(9_000_000))
    async with devnet(folder / "net", 5, Carrier.LOOPBACK) as net:
        await connected(net)
        lost = net.nodes[1]
        home = lost.home.path
        made = await typed(home, "record", "--input", str(source), "--chunk-bytes", "2000000:4000000")
        await poll_until(home, lambda status: status["sessions_replicated"] == 1)

        # Only the key export and the network configuration survive.
        lost.running.signal(signal.SIGKILL)
        await lost.running.wait()
        (folder / "phrase").write_text("correct horse battery\n")
        phrase = ("--passphrase-file", str(folder / "phrase"))
        await typed(home, "keys", "export", "--out", str(folder / "keys"), *phrase)
        kept = {
            name: (home / name).read_bytes() for name in ("network", "config.toml", "torrc") if (home / name).exists()
        }
        shutil.rmtree(home)
        await typed(home, "keys", "import", str(folder / "keys"), *phrase)
        for name, data in kept.items():
            (home / name).write_bytes(data)

        command = [sys.executable, "-P", "-m", "node", "run", "--home", str(home), *phrase]
        async with child(command, ending=signal.SIGTERM):
            await poll_until(home, lambda status: status["sessions"] == 1)
            assert (await typed(home, "verify", made["session"], expected=1))["faults"], "its chunks are not here yet"
            trusted = ("--signer", made["signer"], "--require", "signer")
            verdict = await typed(home, "verify", made["session"], *trusted, "--from-network")
            assert (verdict["valid"], verdict["root"]) == (True, made["root"])
            for file in (home / "chunks").rglob("*"):
                if file.is_file():
                    file.unlink()
            await typed(home, "play", made["session"], "--out", str(folder / "back"), "--from-network", *phrase)
            assert (folder / "back").read_bytes() == source.read_bytes()
            for file in (home / "chunks").rglob("*"):
                if file.is_file():
                    file.unlink()
            assert (await typed(home, "restore", "--all"))["chunks"] >= made["chunks"]
            figures = (await typed(home, "metrics"))["metrics"].splitlines()
            assert [line.split()[-1] for line in figures if line.startswith("lucid_sessions{")] == ["1"]


@pytest.mark.long
async def test_loss_drill_passes_over_private_tor_network(folder: Path) -> None:
    result = await typed(folder, "devnet", "--nodes", "5", "--dir", str(folder / "net"), "--drill", seconds=420)
    assert result["same"]
    assert all(node["addresses"][0].startswith("/onion3/") for node in result["nodes"])
    assert result["recorded_s"] < result["replicated_s"] < result["lost_s"] < result["found_s"] < result["played_s"]


async def test_loss_drill_requires_four_nodes(folder: Path) -> None:
    few = await typed(folder, "devnet", "--nodes", "3", "--drill", expected=2)
    assert "4 nodes" in few["error"]


async def test_sigterm_stops_daemon_and_removes_control_socket(folder: Path) -> None:
    async with devnet(folder, 2, Carrier.LOOPBACK) as net:
        await connected(net)
        one = net.nodes[0]
        assert (one.home.path / "control").exists()
        with trio.fail_after(PATIENCE_S):
            one.running.signal(signal.SIGTERM)
            assert await one.running.wait() == 0
        assert not (one.home.path / "control").exists()
        result = await typed(one.home.path, "status", expected=3)
        assert not result["running"]
        assert "lucid-node run" in result["reason"]


async def test_second_daemon_in_data_directory_is_refused(folder: Path) -> None:
    async with devnet(folder, 2, Carrier.LOOPBACK) as net:
        await connected(net)
        result = await typed(net.nodes[0].home.path, "run", expected=3)
        assert "only one daemon can run per data directory" in result["error"]
        await poll_until(net.nodes[0].home.path, lambda status: len(status["peers"]) == 1)


async def test_run_without_network_suggests_network_join(folder: Path) -> None:
    await typed(folder / "home", "init", "--insecure-plaintext-keys")
    result = await typed(folder / "home", "run", expected=2)
    assert "network join" in result["error"]
