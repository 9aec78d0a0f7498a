"""This node's own rewards are grouped by the month they arrived in, and the CSV opens in a spreadsheet unchanged."""

from io import StringIO
from pathlib import Path
from typing import Any

import pytest
import trio

from consensus.ids import Address, Millis
from node.accounts.rewards_api import RewardsApi
from node.chain.execution.index import number_key
from node.cli import parser
from node.commands.money import earnings
from node.control.server import ControlServer
from node.exits import UsageError
from node.home.data_directory import Home
from node.payouts.payrolls.payroll_api import PayrollApi
from node.payouts.payrolls.period_close import PayrollCalculator
from node.testbed.doubles.memory_store import MemoryStore
from node.text.console import Console
from tests.node.chain.branches import ME, SPEC
from tests.node.chain.governance_hall import Hall
from tests.node.control.declared import checked_call
from tests.node.network_spec.networks import TERMS
from tests.node.payouts.periods import CALENDAR

pytestmark = pytest.mark.component
OTHER = Address(b"\x55" * 20)
LATER = 20 * 86_400 // SPEC.slot_s
"""Twenty days in slots. The chain starts on 15 January 2027."""


def test_earnings_table_has_a_row_per_month_and_csv_a_row_per_reward(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    hall = Hall()
    hall.earn(1, ME, 5)
    hall.earn(2, OTHER, 3)
    hall.earn(3, ME, 2)
    hall.finalise()
    hall.slot += LATER
    hall.earn(hall.slot, ME, 1)
    hall.earn(hall.slot, OTHER, 9)
    now = Millis(1_000 * SPEC.time_of(hall.slot + 1))
    control = ControlServer(tmp_path)
    known = RewardsApi(hall, [ME], lambda: now, MemoryStore())  # type: ignore[arg-type]
    known.register(control)
    PayrollApi(PayrollCalculator(hall, TERMS, CALENDAR, tmp_path, None), [ME]).register(control)  # type: ignore[arg-type]
    monkeypatch.setattr("node.accounts.rewards_api.PAGE_BLOCKS", 2)
    monkeypatch.setattr(Home, "check", lambda _: None)

    def ask(_home: Path, call: Any, args: Any = None, *, progress: object = None) -> Any:
        del progress
        return trio.run(checked_call, control, call, args)

    monkeypatch.setattr("node.payouts.books.earnings.ask", ask)
    monkeypatch.setattr("node.accounts.monthly_earnings.ask", ask)
    out, file = StringIO(), tmp_path / "rewards.csv"
    said = parser().parse_args(["earnings", "--csv", str(file)])
    assert earnings.earnings(said, Home(tmp_path), Console(out=out)) == 0
    lines = out.getvalue().splitlines()
    assert [line.split() for line in lines[1:3]] == [
        ["2027-01", "2", "7", "7.00", "70.0000", "%"],
        ["2027-02", "1", "1", "8.00", "40.0000", "%", "still", "open", "1", "not", "final"],
    ]
    assert "USDT: this network has no payouts: its network file names no treasury." in lines
    first, *rows = file.read_bytes().decode().split("\r\n")
    assert first.startswith("time,month,month_closed,slot,block,transaction,account,lucid,")
    assert [row.split(",")[:4] + row.split(",")[6:8] for row in rows[:-1]] == [
        ["2027-01-15T08:00:15Z", "2027-01", "yes", "1", f"0x{ME.hex()}", "5"],
        ["2027-01-15T08:00:25Z", "2027-01", "yes", "3", f"0x{ME.hex()}", "2"],
        ["2027-02-04T08:00:30Z", "2027-02", "no", str(3 + LATER + 2), f"0x{ME.hex()}", "1"],
    ]
    assert [row.rpartition(",")[2] for row in (first, *rows[:-1])] == ["final", "yes", "yes", "no"]
    with pytest.raises(UsageError):
        earnings.earnings(said, Home(tmp_path), Console(out=out))  # the file already exists

    height = int(hall.evm.header(hall.head).block_number)
    for begin, end in ((0, 2), (2, height)):  # the archive of pruned blocks gives the same result
        trio.run(known.archive, begin, end)
        hall.evm._rows.commit((number_key(number), None) for number in range(1, end))
        again, said.csv = StringIO(), str(tmp_path / f"{end}.csv")
        assert earnings.earnings(said, Home(tmp_path), Console(out=again)) == 0
        assert again.getvalue().splitlines()[:-1] == lines[:-1]
        assert Path(said.csv).read_bytes() == file.read_bytes()

    for wrong, message in ((-1, "block number"), ("0", "first must be an integer"), (None, "first must be an integer")):
        with pytest.raises(UsageError, match=message):
            ask(tmp_path, "rewards", {"first": wrong})


async def test_gap_after_the_archive_is_reported_until_its_blocks_are_fetched(tmp_path):
    hall, control = Hall(), ControlServer(tmp_path)
    for slot in range(1, 7):
        hall.earn(slot, ME, slot)
    rewards = RewardsApi(hall, [ME], lambda: 0, MemoryStore())
    rewards.register(control)

    async def first_page():
        page = await checked_call(control, "rewards", {})
        return page["begins"], [reward["block"] for reward in page["rewards"]]

    await rewards.archive(0, 4)
    gap = {key: hall.evm.node(key) for key in map(number_key, range(1, 6))}
    read_rewards = rewards._read_rewards

    async def lose_blocks_then_read(first, last):
        rewards._read_rewards = read_rewards
        hall.evm._rows.commit(dict.fromkeys(gap).items())
        return await read_rewards(first, last)

    rewards._read_rewards = lose_blocks_then_read
    assert await first_page() == (6, [3])
    await rewards.archive(0, 7)
    assert await first_page() == (6, [3])
    hall.evm._rows.commit(gap.items())
    assert (await first_page())[0] == 0
