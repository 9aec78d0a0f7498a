"""The commands that `what-if` prints for a club create the network that it recommends."""

import shlex
import tempfile
from contextlib import AsyncExitStack, chdir
from pathlib import Path
from string import Template

import pytest

from netsim.forecast.choices import creation_steps
from netsim.forecast.groups import read
from tests.reservations import free_port
from tests.system.homes import Homes, poll_until, typed, typed_here

pytestmark = [pytest.mark.long, pytest.mark.wall_clock]
# Slots this short make the printed network a devnet, which may use loopback.
CLUB = (
    "slot_s = 5\nhour_slots = 4\ndisk_gb = 1\n"
    '[groups.pis]\nnodes = 2\n[groups.laptops]\nnodes = 2\nhours = "8am-11pm"\n'
)


async def test_printed_commands_create_the_club() -> None:
    with tempfile.TemporaryDirectory(prefix="fc") as name:
        homes = Homes(Path(name), patience_s=400)
        founder = homes.path(0)
        (homes.folder / "club.toml").write_text(CLUB)
        create, invite, *joins, no_vote, admit = creation_steps(read(homes.folder / "club.toml"), [0, 1, 2], 3)
        values = {}

        def words(step: dict[str, str]) -> list[str]:
            return shlex.split(Template(step["command"]).substitute(values), comments=True)[1:]

        for number in range(4):
            typed_here(homes.path(number), "init", "--insecure-plaintext-keys")
            homes.set(number, f'[network]\ntransport = "loopback"\nlisten = "127.0.0.1:{free_port()}"\n')
        with chdir(homes.folder):
            typed_here(founder, *words(create), "--transport", "loopback")
        async with AsyncExitStack() as daemons:
            await daemons.enter_async_context(homes.daemon(0))
            values["ID1"] = (await homes.until(0, bool))[-1]["node"]
            values["LINK"] = (await typed(founder, *words(invite)))["invitation"]
            for number, join in enumerate((joins[0], joins[1], joins[1]), 1):
                await typed(homes.path(number), *words(join))
                await daemons.enter_async_context(homes.daemon(number))
                values[f"ID{number + 1}"] = (await homes.until(number, lambda status: status["peers"]))[-1]["node"]
            await typed(founder, *words(no_vote))
            await typed(founder, *words(admit))

            def is_as_recommended(members) -> bool:
                rows = {row["node"]: (row["role"], bool(row.get("no_vote"))) for row in members["members"]}
                return [rows[values[f"ID{number}"]] for number in (1, 2, 3, 4)] == [
                    *[("voter", False)] * 3,
                    ("member", True),
                ]

            await poll_until(founder, is_as_recommended, "members", seconds=400)
