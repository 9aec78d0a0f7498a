"""Real daemons admit each other as voters, go on without their founder, and dismiss it."""

import signal
import tempfile
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from node.exits import NO, UNAVAILABLE, USAGE
from tests.system.homes import Facts, Homes, poll_until, typed

pytestmark = [pytest.mark.system, pytest.mark.wall_clock]

TIMING = ("slot_s=1", "hour_slots=4", "era_hours=100", "month_hours=100", "rank_ms=100", "vote_ms=650")
"""Epochs of 4 s. An era is so long that no voter is removed for absence."""


def roles(facts: Facts) -> dict[str, str]:
    return {row["node"]: row["role"] for row in facts["members"]}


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
            await poll_until(second, lambda facts: facts["finality"]["voters"] == 3, "members")

            running[0].signal(signal.SIGKILL)
            await running[0].wait()
            assert "lucid-node run" in (await typed(founder, "network", "members", expected=UNAVAILABLE))["error"]
            hour = (await homes.until(1, bool))[-1]["hour"]
            await homes.until(1, lambda facts: facts["chain"]["final_hour"] > hour)
            await poll_until(second, lambda facts: facts["finality"]["missing"] == [ids[0]], "members")

            for _ in range(2):  # repeating it changes nothing
                first = await typed(second, "network", "dismiss", ids[0], "--yes")
                assert first["endorsements"] == [{"node": ids[0], "state": "included", "needed": 1}]
            await typed(third, "network", "dismiss", ids[0], "--yes")
            after = (await poll_until(second, lambda facts: facts["finality"]["voters"] == 2, "members"))[-1]
            assert roles(after) == dict(zip(ids, ("member", "voter", "voter"), strict=True))
