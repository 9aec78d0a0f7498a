"""An only voter that loses its disk and follows docs/reference/recovery.md, with running daemons."""

import shutil
from pathlib import Path

import pytest

from tests.system.homes import Homes, advises_resuming, typed

pytestmark = [pytest.mark.system, pytest.mark.wall_clock, pytest.mark.long]

FOUNDER, CURRENT, STALE = range(3)


async def test_only_voter_waits_on_a_stale_chain_and_resumes_on_the_current_one(tmp_path: Path) -> None:
    homes = Homes(tmp_path)
    homes.make(range(3), "slot_s=2", "rank_ms=150", "vote_ms=1200", "hour_slots=3", "era_hours=100", "month_hours=100")
    home = homes.path(FOUNDER)
    (tmp_path / "phrase").write_text("correct horse battery\n")
    export = (str(tmp_path / "keys"), "--passphrase-file", str(tmp_path / "phrase"))
    await typed(home, "keys", "export", "--out", *export)

    async def final_after(number: int, epoch: int) -> int:
        seen = await homes.until(number, lambda status: status["chain"]["final_hour"] > epoch)
        return int(seen[-1]["chain"]["final_hour"])

    async with homes.daemon(FOUNDER), homes.daemon(CURRENT):
        async with homes.daemon(STALE):
            await homes.until(STALE, lambda status: status["chain"]["height"] > 0)
        final = await final_after(CURRENT, (await homes.until(CURRENT, bool))[-1]["hour"])

    settings = (home / "config.toml").read_text()
    shutil.rmtree(home)
    await typed(home, "keys", "import", *export)
    (home / "config.toml").write_text(settings)
    await typed(home, "network", "join", str(tmp_path / "file"))
    async with homes.daemon(FOUNDER, ["env", f"LUCID_PASSPHRASE_FILE={tmp_path / 'phrase'}"]), homes.daemon(STALE):
        epoch = (await homes.until(FOUNDER, lambda status: status["chain"]["silent_until_hour"] is None))[-1]["hour"]
        chain = (await homes.until(FOUNDER, lambda status: status["hour"] > epoch + 3))[-1]["chain"]
        assert chain["final_hour"] < final
        assert chain["finality"]["unconfirmed"]
        async with homes.daemon(CURRENT):
            await final_after(FOUNDER, final - 1)
            await homes.until(FOUNDER, advises_resuming)
            assert (await typed(home, "network", "resume-voting", "--yes"))["resumed"]
            for number in (CURRENT, STALE):
                await final_after(number, epoch)
