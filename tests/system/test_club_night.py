"""Twelve daemons: the chain shows which one stays on, and with every laptop off a recording is restored from it."""

import random
import shutil
import signal
import tempfile
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from consensus.encoding import decode
from consensus.params import RULES_3
from node.overlay.replicas.always_on import LEAST_EPOCHS
from pipeline.child import child
from tests.system.homes import Homes, typed
from tests.system.waiting import awaited

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.wall_clock, pytest.mark.timeout(1500)]

PI, OWNER, LAPTOPS = 0, 11, range(1, 12)
TIMING = ("slot_s=3", "hour_slots=4", "era_hours=4", "miss_hours=720", "month_hours=100", "rank_ms=250", "vote_ms=1950")


def deposits_on(homes, numbers):
    """Return the deposits that some members hold, without the receipts, which differ between holders."""
    files = (file for number in numbers for file in homes.path(number).glob("replicas/??/*.deposit"))
    return {decode(file.read_bytes())[1] for file in files}


async def test_recording_is_restored_from_the_pi_at_night():
    with tempfile.TemporaryDirectory(prefix="cn") as name:
        homes = Homes(Path(name), rules=RULES_3, patience_s=600)
        home, folder = homes.path(OWNER), homes.folder
        (folder / "phrase").write_text("correct horse battery\n")
        (folder / "input").write_bytes(random.Random(1).randbytes(1_500_000))
        phrase = ("--passphrase-file", str(folder / "phrase"))
        homes.make([PI], *TIMING)
        async with homes.daemon(PI), AsyncExitStack() as day:
            homes.make(LAPTOPS)
            await typed(home, "keys", "export", "--out", str(folder / "keys"), *phrase)
            for number in LAPTOPS:
                await day.enter_async_context(homes.daemon(number))
            await homes.until(OWNER, lambda status: status["holders"] == 12)
            made = await typed(home, "record", "--input", str(folder / "input"), "--chunk-bytes", "65536:131072")
            await homes.until(
                OWNER, lambda status: (status["sessions_replicated"], status["index"]["copies"]) == (1, 5)
            )
            await day.aclose()
            everything = deposits_on(homes, LAPTOPS)
            assert everything - deposits_on(homes, [PI]), "without a day of reports, placement is random"

            await homes.until(PI, lambda status: status["chain"]["final_hour"] >= LEAST_EPOCHS)
            for number in LAPTOPS:
                await day.enter_async_context(homes.daemon(number))
            # Eleven daemons on one machine take minutes to catch up, and only then does the owner know who stays on.
            await homes.until(OWNER, lambda status: status["chain"]["final_hour"] >= LEAST_EPOCHS)
            await awaited("a copy of each file on the Pi", lambda: everything <= deposits_on(homes, [PI]), 300)
            await day.aclose()

            shutil.rmtree(home)
            await typed(home, "keys", "import", str(folder / "keys"), *phrase)
            await typed(home, "network", "join", str(folder / "file"), *phrase)
            async with child([*homes.command(OWNER), *phrase], ending=signal.SIGTERM):
                await homes.until(OWNER, lambda status: status["sessions"] == 1)
                assert (await typed(home, "restore", "--all"))["chunks_missing"] == 0
                await typed(home, "play", made["session"], "--out", str(folder / "restored"), *phrase)
            assert (folder / "restored").read_bytes() == (folder / "input").read_bytes()
