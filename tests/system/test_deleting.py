"""With real daemons, a deleted session is removed from the storage nodes and stays provable."""

import os
from pathlib import Path

import pytest

from node.network_spec.network_file import Carrier
from node.testbed.devnet import devnet
from tests.system.homes import connected, poll_until, typed
from tests.system.waiting import awaited

pytestmark = pytest.mark.system


def replica_files(folder: Path) -> set[Path]:
    """Return all nodes' replica files. They include pages of the session index, which come and go."""
    return {*folder.glob("net/*/replicas/??/*.replica")}


async def test_deleted_session_is_removed_from_replicas_and_not_restored(folder: Path) -> None:
    source = folder / "input"
    source.write_bytes(os.urandom(3_000_000))
    async with devnet(folder / "net", 4, Carrier.LOOPBACK) as net:
        await connected(net)
        home = net.nodes[1].home.path
        record = ("record", "--input", str(source))
        going, staying = (await typed(home, *record))["session"], (await typed(home, *record))["session"]
        await poll_until(home, lambda status: status["sessions_replicated"] == 2)
        before = replica_files(folder)
        assert len(before) >= 12  # one chunk and one metadata archive per session, with three replicas each
        done = await typed(home, "delete", going, "--yes", "--reason", "asked for")
        assert [one["session"] for one in done["deleted"]] == [going]
        for node in net.nodes:
            if node.home.path != home:
                await poll_until(node.home.path, lambda status: status["replicas_held"] == 2)
        await awaited("removal of six replica files", lambda: len(before - replica_files(folder)) >= 6)
        status = (await poll_until(home, lambda status: status["replicas_leaving"] == 0))[-1]
        assert {row["session"]: row["state"] for row in status["newest"]} == {going: "deleted", staying: "replicated"}
        verdict = await typed(home, "verify", going)
        assert (verdict["valid"], verdict["deletion"]["reason"]) == (True, "asked for")
        restored = await typed(home, "restore", "--all")
        assert (restored["chunks"], restored["deleted"]) == (0, 1)
        assert (await typed(home, "verify", staying))["with_chunks"]
