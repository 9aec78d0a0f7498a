"""Rules 4 on real daemons: a club whose laptops sleep, and an upgrade that leaves release 0.7.0 behind."""

import random
import signal
import tempfile
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
import trio

from consensus.params import RULES_3, RULES_4
from node.exits import USAGE
from tests.released.archives import check_out_program
from tests.system.homes import Homes, poll_until, typed, verified_as_final

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.wall_clock, pytest.mark.timeout(1500)]

SERVERS, LAPTOPS = (0, 1), (2, 3, 4)
TIMING = ("slot_s=3", "hour_slots=4", "era_hours=6", "miss_hours=720", "month_hours=100", "rank_ms=250", "vote_ms=1950")


async def credited_from(homes, number, first, *, is_confirmed):
    """Wait until a node has been credited for its storage in two epochs from `first` on."""

    def is_credited(reply):
        epochs = [epoch for epoch in reply["hours"] if epoch["hour"] >= first and epoch["work"]]
        return sum(bool(epoch["witnessed"]) == is_confirmed for epoch in epochs) >= 2

    await poll_until(homes.path(number), is_credited, "explain", seconds=600)


async def test_servers_earn_while_the_laptops_sleep_and_nobody_gets_a_vote():
    with tempfile.TemporaryDirectory(prefix="r4") as name:
        homes = Homes(Path(name), rules=RULES_4, patience_s=600)
        homes.make([0], *TIMING)
        homes.make(range(1, 5))
        async with homes.daemon(0), AsyncExitStack() as night, AsyncExitStack() as day:
            await night.enter_async_context(homes.daemon(1))
            for number in LAPTOPS:
                await day.enter_async_context(homes.daemon(number))
            for number in LAPTOPS[:2]:
                await homes.until(number, lambda status: status["holders"] == 5)
                (homes.folder / "input").write_bytes(random.Random(number).randbytes(4_000_000))
                await typed(homes.path(number), "record", "--input", str(homes.folder / "input"))
            for number in (*SERVERS, *LAPTOPS):
                await credited_from(homes, number, 0, is_confirmed=True)

            await day.aclose()
            evening = (await homes.until(0, bool))[-1]["hour"] + 1
            for number in SERVERS:
                await credited_from(homes, number, evening, is_confirmed=False)
            await night.aclose()
            await credited_from(homes, 0, (await homes.until(0, bool))[-1]["hour"] + 1, is_confirmed=False)
            assert (await homes.until(0, bool))[-1]["chain"]["voters"] == 1


async def test_idle_members_are_announced_and_an_upgrade_keeps_them_from_voting(folder):
    released = check_out_program("684557a2", folder / "release")
    homes = Homes(folder, programs={2: released}, rules=RULES_3, patience_s=600)
    homes.make([0], "slot_s=3", "hour_slots=3", "era_hours=3", "voter_hours=24")
    homes.make([1, 2])
    founder, member, late = map(homes.path, range(3))
    first, upgraded = str(folder / "file"), str(folder / "upgraded")

    async def run_release(*words):
        done = await trio.run_process([*released, "--home", str(late), *words], capture_stderr=True, check=False)
        return done.returncode, done.stderr.decode()

    async with homes.daemon(0), homes.daemon(1), AsyncExitStack() as stack:
        old = await stack.enter_async_context(homes.daemon(2))
        await homes.until(0, lambda status: len(status["chain"]["finality"]["coming"]) == 2)
        findings = (await typed(founder, "doctor"))["findings"]
        assert "network admit --no-vote" in str(next(one for one in findings if one["code"] == "finality.coming"))

        await typed(founder, "network", "upgrade", "--rules", "4", "--yes", "--out", upgraded)
        await typed(member, "network", "update", upgraded)
        code, complaint = await run_release("network", "update", upgraded)
        assert (code, "needs a later release" in complaint) == (USAGE, True)
        await homes.until(1, lambda status: status["chain"]["finality"]["rules"] == RULES_4)

        old.signal(signal.SIGTERM)
        await old.wait()
        homes.programs = {}
        await typed(late, "network", "update", upgraded)
        await stack.enter_async_context(homes.daemon(2))
        status = (await homes.until(2, lambda status: status["chain"]["final_hour"] > 33))[-1]
        assert [status["chain"]["finality"][field] for field in ("rules", "voters", "coming")] == [RULES_4, 1, []]

        (folder / "input").write_bytes(bytes(10_000))
        session = (await typed(late, "record", "--input", str(folder / "input")))["session"]
        await verified_as_final(late, session)
        await typed(late, "export", session, "--anchored", "--out", str(folder / "new.tar"))
    assert (await typed(folder / "nobody", "verify", str(folder / "new.tar"), "--network", upgraded))[
        "anchored"
    ] == "final"
    assert (await run_release("verify", str(folder / "new.tar"), "--network", first))[0] == 0
