"""A pruned node still proves its own sessions and earnings, and a new node starts from its checkpoint."""

import re
import shutil
import tempfile
from pathlib import Path

import pytest

from consensus.history.handover_log import HAND_OVERS
from node.home.data_directory import Home
from node.joining.link import read_link
from node.sessions.onchain.former_rows import FORMER
from node.sessions.storage.store_location import engine
from node.store import Delete, Put
from tests.system.crash import answer, lucid
from tests.system.homes import Homes, Reply, poll_until, typed
from tests.system.waiting import COMMAND_POLL_S, awaited

pytestmark = [pytest.mark.system, pytest.mark.wall_clock]


async def test_new_node_syncs_from_checkpoint_file() -> None:
    """With epochs of 3 s and eras of three epochs, several handovers have occurred before the file is saved."""
    with tempfile.TemporaryDirectory(prefix="cp") as name:
        homes = Homes(Path(name))
        timing = "slot_s=1", "hour_slots=3", "era_hours=3", "month_hours=3", "rank_ms=100", "vote_ms=650"
        homes.make(range(3), *timing)
        homes.set(1, "[chain]\nreplay_max = 0\n")
        first, newcomer, file = homes.path(0), homes.path(1), Path(name) / "file.checkpoint"
        settings = (first / "config.toml").read_text()
        # raised to the minimum of two payout periods: 18 blocks
        (first / "config.toml").write_text(f'{settings}[chain]\nkeep = "1 block"\n')
        async with homes.daemon(0):
            recorded = await typed(first, "record", "--input", str(first / "config.toml"))
            session = recorded["session"]
            closed = await poll_until(
                first, lambda reply: reply["sessions"].get(session, {}).get("state") == "final", "anchors"
            )
            last = closed[-1]["sessions"][session]["closed"]["block"]
            await awaited(
                "block that is gone after those of the session",
                lambda: any(
                    int(at) > last for at in re.findall(r"chain.cut .*first=(\d+)", (first / "log").read_text())
                ),
            )
            verified = await typed(first, "verify", session)
            assert (verified["anchored"], verified["closed"]["slot"] >= last) == ("final", True)
            earned = await typed(first, "earnings")
            assert (earned["begins_block"], sum(month["slots"] for month in earned["months"]) > last) == (0, True)
            async with homes.daemon(1):
                await homes.until(1, lambda reply: "peers have pruned" in str(reply["chain"]["finality"]))

        (first / "config.toml").write_text(settings)  # otherwise pruning could overtake a slow new node
        async with homes.daemon(0) as running:
            await homes.until(0, lambda _reply: True)  # it holds the store from here on
            tried = list[Reply]()

            def saves() -> bool:
                """Try to save a checkpoint. If an epoch missed its votes, a later one has a final checkpoint."""
                done = lucid(first, "checkpoint", "save", str(file))
                tried.append(answer(done))
                return done.returncode == 0

            await awaited("checkpoint", saves, pause_s=COMMAND_POLL_S)
            saved = tried[-1]
            assert saved["hour"] >= 6
            assert saved["bytes"] == file.stat().st_size
            await typed(first, "checkpoint", "load", str(file), "--json", expected=3)  # refused while the daemon runs
            assert running.process.poll() is None

            invitation = (await typed(first, "network", "invite"))["invitation"]
            assert read_link(invitation).final is not None
            await typed(homes.path(2), "network", "join", invitation)
            async with homes.daemon(2):  # it needs no file
                await homes.until(2, lambda reply: reply["chain"]["final_hour"] > saved["hour"])
                own = (await typed(homes.path(2), "record", "--input", str(first / "config.toml")))["session"]
                await poll_until(
                    homes.path(2), lambda reply: reply["sessions"].get(own, {}).get("state") == "final", "anchors"
                )
                later = (await homes.until(0, bool))[-1]["chain"]["final_hour"] + 8
            await homes.until(0, lambda reply: reply["chain"]["final_hour"] >= later)
            shutil.rmtree(homes.path(2) / "chain")
            async with engine(Home(homes.path(2))) as store:  # saved anchors would prove the session without a block
                await store.commit([Delete(FORMER, key) async for key, _ in store.scan(FORMER)])
            await typed(homes.path(2), "verify", own, "--require", "final", expected=1)
            async with homes.daemon(2):  # the next checkpoint is after its session, whose blocks it fetches again
                await awaited(
                    "proof",
                    lambda: lucid(homes.path(2), "verify", own, "--require", "final").returncode == 0,
                    pause_s=COMMAND_POLL_S,
                )
            assert (homes.path(2) / "log").read_text().count("checkpoint.installed") == 2

            voters = file.with_name("club.voters")
            shown = await typed(newcomer, "checkpoint", "show", str(file), "--voters-out", str(voters), "--json")
            assert f"{shown['voter_set']}  # from epoch" in voters.read_text()
            bundle = str(file.with_name("proof.tar"))
            await typed(first, "export", session, "--out", bundle, "--anchored", "--from-genesis")
            await typed(newcomer, "verify", bundle, "--trusted-voters", str(voters), "--require", "final")
            assert {**shown, "file": ""} == {**saved, "file": ""}
            assert (shown["trust"], shown["fewest_liars"]) == ("genesis", 1)  # a single-node network
            loaded = await typed(newcomer, "checkpoint", "load", str(file), "--json")
            assert loaded["block"] == saved["block"]
            await typed(newcomer, "checkpoint", "load", str(file), "--json", expected=1)
            shutil.rmtree(newcomer / "chain")
            await typed(newcomer, "checkpoint", "load", str(file), "--json")  # restores the lost account state
            async with homes.daemon(1):
                wanted = saved["hour"] + 6
                statuses = [
                    (await homes.until(number, lambda reply: reply["chain"]["final_hour"] >= wanted))[-1]
                    for number in (1, 0)
                ]
            assert statuses[0]["chain"]["height"] > saved["height"]
            log = (newcomer / "log").read_text()
            assert f"chain.final hour={saved['hour']} " not in log  # it was final before the node started

        await typed(first, "checkpoint", "load", str(file), "--json", expected=1)  # the node is ahead of the checkpoint
        async with engine(Home(first)) as store:
            steps = [row async for row in store.scan(HAND_OVERS)]
            await store.commit([Delete(HAND_OVERS, key) for key, _ in steps])
        await typed(first, "checkpoint", "load", str(file), "--json")  # restores the lost handovers
        async with engine(Home(first)) as store:
            back = [row async for row in store.scan(HAND_OVERS)]
        assert back
        assert back == steps[: len(back)]
        async with engine(Home(first)) as store:
            await store.commit([Put(HAND_OVERS, back[0][0], b"damaged")])
        await typed(first, "checkpoint", "load", str(file), "--json")
        async with engine(Home(first)) as store:
            assert [row async for row in store.scan(HAND_OVERS)] == back
        damaged = bytearray(file.read_bytes())
        damaged[len(damaged) // 2] ^= 1
        for other in (bytes(damaged), bytes(damaged[:-9]), b"something else"):
            file.write_bytes(other)
            await typed(newcomer, "checkpoint", "show", str(file), "--json", expected=1)
        await typed(newcomer, "checkpoint", "show", str(file.with_name("none")), "--json", expected=3)
