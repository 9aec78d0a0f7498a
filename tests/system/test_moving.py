"""Members of a dead network take their recordings and proofs to a new one, to standalone use, and back."""

import os
import shutil
from pathlib import Path

import pytest
import trio

from node.health.finality import is_waiting
from tests.reservations import free_port
from tests.system.devnets import TIMING
from tests.system.homes import TOGETHER_S, Homes, Reply, poll_until, typed
from tests.system.waiting import within

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.wall_clock]


async def record(home: Path) -> str:
    (source := home.with_name("source")).write_bytes(os.urandom(2_000))
    return str((await typed(home, "record", "--input", str(source)))["session"])


async def final_verdict(home: Path, session: str) -> Reply:
    await poll_until(home, lambda reply: reply["sessions"].get(session, {}).get("state") == "final", "anchors")
    with within(lambda: f"{session} has no proof", TOGETHER_S):
        while (verdict := await typed(home, "verify", session))["anchored"] != "final":
            await trio.sleep(1)
    return verdict


async def test_members_leave_a_dead_network_with_their_recordings(tmp_path: Path) -> None:
    homes = Homes(tmp_path, patience_s=120)
    homes.make(range(3), *TIMING)
    homes.set(1, f'[network]\nlisten = "127.0.0.1:{free_port()}"\n')
    alice, bob, carol = map(homes.path, range(3))
    old, new, keys = (str(tmp_path / name) for name in ("file", "new.network", "keys"))
    async with homes.daemon(1):
        async with homes.daemon(2):
            async with homes.daemon(0):
                await homes.met(range(3))
                anchored = await record(carol)
                await record(bob)
                before = await final_verdict(carol, anchored)
                await homes.until(2, lambda status: status["sessions_replicated"] == 1 and status["replicas_held"])
                refused = await typed(alice, "network", "move", "--standalone", "--yes", expected=1)
                assert "only voter" in refused["error"]
            for folder in (carol / "chunks").glob("??"):
                shutil.rmtree(folder)
            stranded = await record(carol)
        await typed(carol, "keys", "rotate", "--account")  # the new network grants the earlier account no coins
        async with homes.daemon(2):
            await homes.met((1, 2))
            settings = [word for setting in TIMING for word in ("--set", setting)]
            await poll_until(carol, lambda reply: is_waiting(reply["finality"]), "members")
            await typed(
                bob, "network", "create", "new", "--mode", "devnet", "--transport", "loopback", "--out", new, *settings
            )
            for home in (carol, bob):
                assert (await typed(home, "network", "move", new, "--yes"))["missing"] == 0

            assert (await final_verdict(carol, stranded))["anchored_late"]
            await typed(carol, "export", stranded, "--anchored", "--out", str(tmp_path / "late.tar"))
            await homes.until(2, lambda status: status["sessions_replicated"] == 2 and status["index"]["copies"])
            await typed(carol, "export", anchored, "--anchored", "--with-chunks", "--out", str(tmp_path / "old.tar"))
            after = await typed(alice, "verify", str(tmp_path / "old.tar"), "--require", "final")
            assert (after["closed"], after["anchored_late"]) == (before["closed"], False)

        (phrase := tmp_path / "phrase").write_text("only for this test\n")
        await typed(carol, "keys", "export", "--out", keys, "--passphrase-file", str(phrase))
        await typed(homes.path(3), "keys", "import", keys, "--passphrase-file", str(phrase))
        await typed(homes.path(3), "network", "join", new)
        homes.set(3, "")
        async with homes.daemon(3, ("env", f"LUCID_PASSPHRASE_FILE={phrase}")):
            await homes.met((1, 3))
            await typed(homes.path(3), "restore", "--all")
            for session in (anchored, stranded):
                assert (await typed(homes.path(3), "verify", session))["valid"]

        await typed(bob, "network", "move", "--standalone", "--yes", "--force")
        await homes.until(1, lambda status: status["mode"] == "standalone")
        alone = await record(bob)
        async with homes.daemon(0):
            await typed(bob, "network", "join", old)
            assert (await final_verdict(bob, alone))["anchored_late"]
            status = (await homes.until(1, lambda status: all(row["copies"] for row in status["newest"])))[-1]
            assert status["replicas_held"]
            assert not status["failures"]
