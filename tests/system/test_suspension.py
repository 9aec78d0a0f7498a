"""A daemon that wakes after a holiday, on a network with mainnet's epoch length."""

import pytest

from tests.system.homes import Homes
from tests.system.machine_clocks import MachineClocks, frozen

pytestmark = pytest.mark.long
TIMING = ("slot_s=3", "hour_slots=1200", "era_hours=168", "month_hours=720", "rank_ms=100", "vote_ms=650")


async def test_laptop_is_a_storage_node_again_after_eight_days_asleep(tmp_path):
    homes, clocks = Homes(tmp_path), MachineClocks(tmp_path / "clocks")
    homes.make([0, 1], *TIMING)
    homes.set(1, "")
    async with homes.daemon(1, clocks.prefix) as laptop:
        async with homes.daemon(0, clocks.prefix):
            await homes.until(0, lambda status: status["holders"] == 2)
        with frozen([laptop.process.pid]):
            clocks.skip(8 * 86_400)
        async with homes.daemon(0, clocks.prefix):
            await homes.until(0, lambda status: status["holders"] == 2)
            await homes.until(1, lambda status: status["holders"] == 2 and not status["unlisted"])
    assert (homes.path(1) / "log").read_text().count("node.up") == 1
