"""Eight daemons keep five copies, so a recording survives the loss of its owner and any four other machines at once."""

import os
import shutil
import signal
import tempfile
from collections.abc import Iterator
from contextlib import AsyncExitStack, suppress
from itertools import combinations
from pathlib import Path

import pytest

from consensus.encoding import decode
from consensus.params import RULES_3
from pipeline.child import child
from tests.system.homes import Homes, typed
from tests.system.waiting import awaited

pytestmark = [pytest.mark.system, pytest.mark.long]

FOUNDER, OWNER = 0, 7
HOLDERS = range(7)


@pytest.fixture
def homes() -> Iterator[Homes]:
    with tempfile.TemporaryDirectory(prefix="fc") as name:  # short, because socket paths are limited to 107 bytes
        yield Homes(Path(name), rules=RULES_3)


def holders_on_disk(homes: Homes) -> list[set[int]]:
    """Return the holders of each chunk, metadata archive and index page, according to their files."""
    holders: dict[bytes, set[int]] = {}
    for number in HOLDERS:
        for file in homes.path(number).glob("replicas/??/*.deposit"):
            with suppress(FileNotFoundError):  # a superseded index page
                holders.setdefault(decode(file.read_bytes())[1], set()).add(number)
    return [*holders.values()]


def worst_four(homes: Homes, page_holders: set[int]) -> set[int]:
    """Return the nodes whose loss leaves one copy of the index, and then of the most files."""
    files = holders_on_disk(homes)

    def damage(lost: set[int]) -> tuple[int, bool, int]:
        return len(lost & page_holders), FOUNDER in lost, sum(len(holders - lost) == 1 for holders in files)

    return max(map(set, combinations(HOLDERS, 4)), key=damage)


async def test_key_export_restores_everything_after_five_of_eight_machines_are_lost(homes: Homes) -> None:
    homes.make(range(8))
    home, folder = homes.path(OWNER), homes.folder
    (folder / "phrase").write_text("correct horse battery\n")
    phrase = ("--passphrase-file", str(folder / "phrase"))
    await typed(home, "keys", "export", "--out", str(folder / "keys"), *phrase)
    async with AsyncExitStack() as running:
        daemons = [await running.enter_async_context(homes.daemon(number)) for number in range(8)]
        await homes.until(OWNER, lambda status: status["holders"] == 8)
        recordings = {}
        for _ in range(3):
            (folder / "input").write_bytes(data := os.urandom(1_000_000))
            recordings[data] = await typed(
                home, "record", "--input", str(folder / "input"), "--chunk-bytes", "65536:131072"
            )
        await homes.until(
            OWNER,
            lambda status: (
                (status["sessions_replicated"], status["copies_wanted"], status["index"]["copies"]) == (3, 5, 5)
            ),
        )
        await awaited("five files of each chunk", lambda: min(map(len, holders_on_disk(homes))) == 5)

        statuses = [(await homes.until(number, lambda status: True))[-1] for number in HOLDERS]
        lost = worst_four(homes, {number for number in HOLDERS if statuses[number]["index_pages_held"]})
        for number in (OWNER, *lost):
            daemons[number].signal(signal.SIGKILL)
        for number in (OWNER, *lost):
            await daemons[number].wait()
            shutil.rmtree(homes.path(number))
        assert min(map(len, holders_on_disk(homes))) == 1

        # The network file names only the founder, who may be among the lost.
        invitation = await typed(homes.path(min({*HOLDERS} - lost)), "network", "invite")
        await typed(home, "keys", "import", str(folder / "keys"), *phrase)
        homes.set(OWNER, '[network]\ntransport = "loopback"\n')
        await typed(home, "network", "join", invitation["invitation"], *phrase)
        await running.enter_async_context(child([*homes.command(OWNER), *phrase], ending=signal.SIGTERM))
        await homes.until(OWNER, lambda status: status["sessions"] == 3)
        assert (await typed(home, "restore", "--all"))["chunks_missing"] == 0
        for data, made in recordings.items():
            verdict = await typed(home, "verify", made["session"], "--signer", made["signer"], "--require", "signer")
            await typed(home, "play", made["session"], "--out", str(folder / made["session"]), *phrase)
            assert (verdict["root"], (folder / made["session"]).read_bytes()) == (made["root"], data)
