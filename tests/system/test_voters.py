"""Real daemons admit each other as voters, go on without their founder, survive a restore, and dismiss it."""

import shutil
import signal
import tempfile
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
import trio

from node.exits import NO, UNAVAILABLE, USAGE
from tests.system.devnets import TIMING, printed
from tests.system.homes import Homes, Reply, advises_resuming, poll_until, typed
from tests.system.waiting import within

pytestmark = [pytest.mark.system, pytest.mark.wall_clock]


def roles(status: Reply) -> dict[str, str]:
    return {row["node"]: row["role"] for row in status["members"]}


async def check_stall_and_resume(homes: Homes, ids: list[str]) -> None:
    """Check what node 1 says while node 0 is gone and the restored node 2 waits for it, then end that wait."""
    second, third = homes.path(1), homes.path(2)
    silent = {ids[0], ids[2]}
    await poll_until(second, lambda status: {*status["finality"]["missing"]} == silent, "members")
    session = (await typed(second, "record", "--input", str(homes.folder / "file")))["session"]
    export = ("export", session, "--out", str(homes.folder / "proof.tar"), "--anchored")
    with within(lambda: "the session's opening is in no block"):
        while "not in a block" in (await typed(second, *export, expected=UNAVAILABLE))["error"]:
            await trio.sleep(0.5)
    for words in (("status",), ("network", "members"), export):
        (line,) = (line for line in (await printed(second, *words)).splitlines() if "finality waits: " in line)
        assert [node[:12] in line for node in ids] == [True, False, True]
        assert "start or restore them" in line

    assert (await homes.until(2, advises_resuming))[-1]["chain"]["finality"]["unconfirmed"] == 1
    assert await typed(third, "network", "resume-voting", "--yes") == {"resumed": True}
    epoch = (await homes.until(1, bool))[-1]["hour"]
    await homes.until(1, lambda status: status["chain"]["final_hour"] > epoch)
    assert await typed(third, "network", "resume-voting") == {"resumed": False}
    with within(lambda: "the session's anchors are not final"):
        while (await typed(second, "verify", session))["anchored"] != "final":
            await trio.sleep(0.5)
    assert f"--network {second}/" in await printed(second, *export)
    assert f" {ids[1][:12]} " in await printed(second, "sessions", "--chain", "--hours", "1000")


async def test_admitted_voters_outlive_and_dismiss_their_founder() -> None:
    with tempfile.TemporaryDirectory(prefix="vo") as name:
        homes = Homes(Path(name))
        homes.make(range(3), *TIMING)
        founder, second, third = map(homes.path, range(3))
        async with AsyncExitStack() as until:
            running = [await until.enter_async_context(homes.daemon(number)) for number in range(3)]
            await homes.met(range(3))
            ids = [(await homes.until(number, bool))[-1]["node"] for number in range(3)]
            listed = await typed(founder, "network", "members")
            assert roles(listed) == dict(zip(ids, ("voter", "member", "member"), strict=True))

            assert "not a voter" in (await typed(second, "network", "admit", ids[2], expected=NO))["error"]
            assert "--yes" in (await typed(founder, "network", "admit", ids[1], expected=USAGE))["error"]
            sent = await typed(founder, "network", "admit", ids[1][:12], ids[2].upper())
            assert [(one["node"], one["needed"]) for one in sent["endorsements"]] == [(ids[1], 0), (ids[2], 0)]
            await poll_until(second, lambda status: status["finality"]["voters"] == 3, "members")

            running[0].signal(signal.SIGKILL)
            await running[0].wait()
            assert "lucid-node run" in (await typed(founder, "network", "members", expected=UNAVAILABLE))["error"]
            epoch = (await homes.until(1, bool))[-1]["hour"]
            await homes.until(1, lambda status: status["chain"]["final_hour"] > epoch)
            await poll_until(second, lambda status: status["finality"]["missing"] == [ids[0]], "members")

            running[2].signal(signal.SIGKILL)
            await running[2].wait()
            for lost in ("store", "chain", "redo"):  # only its keys remain, as after `keys import`
                shutil.rmtree(third / lost) if (third / lost).is_dir() else (third / lost).unlink(missing_ok=True)
            running[2] = await until.enter_async_context(homes.daemon(2))
            await check_stall_and_resume(homes, ids)

            for _ in range(2):  # repeating it changes nothing
                first = await typed(second, "network", "dismiss", ids[0], "--yes")
                assert first["endorsements"] == [{"node": ids[0], "state": "included", "needed": 1}]
            await typed(third, "network", "dismiss", ids[0], "--yes")
            after = (await poll_until(second, lambda status: status["finality"]["voters"] == 2, "members"))[-1]
            assert roles(after) == dict(zip(ids, ("member", "voter", "voter"), strict=True))
            gone = await poll_until(second, lambda status: status["members"][-1]["last_seen"] is not None, "members")
            assert gone[-1]["members"][-1]["node"] == ids[0]

            running[2].signal(signal.SIGKILL)
            await homes.until(1, lambda status: not status["peers"])
            for words in (("status",), ("network", "members"), ("doctor",)):
                assert "reaches no other member" in await printed(second, *words)
