"""Closing a payout period: nodes with the full chain agree, and a node without it verifies another node's payroll."""

import inspect
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock, patch

import pytest
import trio

from consensus.history.ancestry import key_of
from consensus.ids import Address, Digest, Millis
from consensus.records import pack
from consensus.replicas.session_events import BUSY
from consensus.rewards.revenue import USDT
from node.chain.contract_calls import calldata
from node.chain.engine import Engine
from node.chain.execution.evm import InvalidPayloadError
from node.chain.execution.genesis import ADDRESSES
from node.chain.old_blocks import export_receipts, import_payloads
from node.daemon.chain_retention import ChainRetention
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.home.data_directory import Home
from node.home.settings import Config
from node.payouts.books.received import STEP_MS, PaymentsSeen, SeenPayment, find_payments
from node.payouts.payrolls import period_close
from node.payouts.payrolls.payroll import Payroll, payment_id
from node.payouts.payrolls.period_close import ListVerdict, PayrollCalculator
from node.runtime.log import EventLog
from node.store import Put
from node.testbed.doubles.memory_store import MemoryStore
from node.tron.responses import TronLog
from tests.node.chain.branches import ME, SPEC
from tests.node.network_spec.networks import PAYOUTS
from tests.node.payouts.periods import (
    BOUGHT,
    CALENDAR,
    LATE,
    OTHER,
    SLOTS,
    TERMS,
    TRON,
    Paid,
    calculator_of,
    history,
    node_from_checkpoint,
    period_end,
)

pytestmark = pytest.mark.component


async def test_all_nodes_with_the_chain_compute_the_same_payroll(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    hall = history()
    one = calculator_of(hall, tmp_path / "one")
    told: list[str] = []

    async def on_progress(said: str) -> None:
        told.append(said)

    second = await one.closed(2, on_progress)
    first = await one.closed(1)
    assert told[0].startswith("payout period 1")
    assert first.income == 1_500 * USDT
    assert [(row.account, row.lucid // 10**18, row.due / USDT, row.is_worker) for row in first.rows()] == [
        (ME, 4, 60.0, False),
        (OTHER, 15, 225.0, True),
        (BOUGHT, 1, 15.0, False),
        (LATE, 20, 300.0, True),
    ]
    assert (second.income, second.close().books.rolled) == (100 * USDT, {ME: 2_666_666, BOUGHT: 666_666})
    assert [row.account for row in second.rows() if row.is_worker] == [ME]
    monkeypatch.setattr(period_close, "PAGE_BLOCKS", 2)
    monkeypatch.setattr(period_close, "PAGE_ACCOUNTS", 1)
    assert await calculator_of(hall, tmp_path / "two").closed(2) == second
    assert (
        (tmp_path / "two" / "2.payroll").read_bytes() == pack(second) == (tmp_path / "one" / "2.payroll").read_bytes()
    )
    (tmp_path / "two" / "1.payroll").write_bytes(b"damaged")
    assert await calculator_of(hall, tmp_path / "two").closed(1) == first


async def test_period_is_not_closed_if_unfinished_or_without_payouts(tmp_path: Path) -> None:
    hall = history()
    with pytest.raises(UsageError, match="they start with period 1"):
        await calculator_of(hall, tmp_path).closed(0)
    with pytest.raises(
        UnavailableError, match="not closed yet: that requires a final block after 2027-01-15 08:02:00 UTC"
    ):
        await calculator_of(hall, tmp_path, 7).closed(1)
    poor = PayrollCalculator(hall, replace(TERMS), CALENDAR, tmp_path, TRON)  # type: ignore[arg-type]
    poor._terms = SimpleNamespace()  # type: ignore[assignment]
    with pytest.raises(UnavailableError, match="names no treasury"):
        await poor.closed(1)
    calculator_of(hall, tmp_path)  # the period is now over
    with pytest.raises(UnavailableError, match="no TRON node is configured"):
        await PayrollCalculator(hall, TERMS, CALENDAR, tmp_path, None).closed(1)  # type: ignore[arg-type]
    assert not [*tmp_path.iterdir()]


async def test_checkpoint_synced_node_verifies_anothers_payroll_and_continues(tmp_path: Path) -> None:
    hall = history()
    whole = calculator_of(hall, tmp_path / "whole")
    first, second = await whole.closed(1), await whole.closed(2)
    for number, unseen in ((5, ("who worked",)), (9, ("who worked", "which block was its last"))):
        folder = tmp_path / str(number)
        young = calculator_of(node_from_checkpoint(hall, number), folder)
        with pytest.raises(UnavailableError, match="chain starts after"):
            await young.closed(1)
        assert await young.check(first) == ListVerdict(None, unseen)
        assert (await young.known(1), young.file_of(1)) == (first, (folder / "1.taken", False))
        with pytest.raises(UnavailableError, match="chain starts after"):
            await young.closed(1)  # it signs no payments for an imported payroll
        if number == 5:
            assert await young.closed(2) == second


async def test_checkpoint_synced_node_fetches_the_blocks_of_an_earlier_payroll(tmp_path: Path) -> None:
    hall = history()
    node = node_from_checkpoint(hall, 9)
    names = [hall.evm.canonical_hash(number) for number in range(9, 0, -1)]
    receipts = export_receipts(hall.evm, names, 1 << 20)
    store = partial(import_payloads, node.evm, node.evm._rows, [BUSY + hall.evm.payload(name) for name in names])
    for wrong in ([*receipts[1:], receipts[0]], [b"\xff"] * 9, [row.replace(ME, OTHER) for row in receipts]):
        with pytest.raises(InvalidPayloadError):
            store(wrong)
    young = calculator_of(node, tmp_path / "young")
    young._old_blocks = Mock(fetch=AsyncMock(side_effect=lambda since_s: since_s == 0 and store(receipts)))
    assert await young.closed(1) == await calculator_of(hall, tmp_path / "whole").closed(1)


async def test_wrong_payroll_is_reported_with_the_difference(tmp_path: Path) -> None:
    hall = history()
    first = await calculator_of(hall, tmp_path / "whole").closed(1)

    def without(account: Address) -> Payroll:
        rows = [first.holdings[at : at + 45] for at in range(0, len(first.holdings), 45)]
        return replace(first, holdings=b"".join([row for row in rows if row[:20] != account]))

    for node in (
        calculator_of(hall, tmp_path / "own"),
        calculator_of(node_from_checkpoint(hall, 5), tmp_path / "young"),
    ):
        result = await node.check(replace(first, income=first.income + 1))
        assert result.difference == "the income is 1500.000000 USDT on this node, but 1500.000001 USDT in the file"
    assert (await calculator_of(hall, tmp_path / "own").check(without(LATE))).difference == (
        f"0x{LATE.hex()} has LUCID: 20.000000 on this node, but 0.000000 in the file"
    )
    with pytest.raises(CheckFailedError, match="payout period 1 ended before block 999"):
        await calculator_of(node_from_checkpoint(hall, 9), tmp_path / "youngest").check(replace(first, block=999))
    with pytest.raises(UnavailableError, match=r"holders of 15 LUCID are unknown"):
        await calculator_of(node_from_checkpoint(hall, 5), tmp_path / "younger").check(without(OTHER))


async def test_payments_are_queried_once_and_only_those_on_tron_are_reported(tmp_path: Path) -> None:
    hall, tron = history(), Paid()
    calculator_of(hall, tmp_path)
    one = PayrollCalculator(hall, TERMS, CALENDAR, tmp_path, tron)  # type: ignore[arg-type]
    first, second, strange = (payment_id(TERMS.network, *of) for of in ((1, ME), (2, ME), (1, OTHER)))
    tron.payments = [
        (period_end(1) + 5, PAYOUTS.kyc_router, first, 59 * USDT),
        (period_end(1) + 6, PAYOUTS.router, strange, 7),
        (period_end(3) + 1, PAYOUTS.router, second, 7),
    ]
    received = await one.received([ME])
    assert received == PaymentsSeen(
        Millis(period_end(3)), (SeenPayment(first, 59 * USDT, first, Millis(period_end(1) + 5), to=ME),)
    )
    assert {*tron.asked} == {(period_end(1), period_end(3))}
    assert await one.received([ME]) == received
    assert len(tron.asked) == 2, "nothing was asked again"


async def test_interrupted_tron_scan_resumes(tmp_path: Path) -> None:
    class RateLimited(Paid):
        async def logs(self, *asked: Any) -> list[TronLog]:
            if len(self.asked) == 4:
                raise UnavailableError("too many questions")
            return await super().logs(*asked)

    look = (PAYOUTS, tmp_path / "received", (), Millis(0), Millis(3 * STEP_MS))
    with pytest.raises(UnavailableError):
        await find_payments(RateLimited(), *look)
    assert (await find_payments(again := RateLimited(), *look)).until == 3 * STEP_MS
    assert {*again.asked} == {(2 * STEP_MS, 3 * STEP_MS)}


async def test_period_closes_after_any_number_of_unclosed_periods(tmp_path: Path) -> None:
    """Each earlier period is calculated once and at the same depth of the stack, which therefore cannot overflow."""
    hall = history()
    hall.slot = 21 * SLOTS
    hall.grant()
    calculator = calculator_of(hall, tmp_path, epoch=4 * 21)
    calculate, depths = calculator._calculate, list[int]()

    async def note_depth(*arguments: Any) -> Any:
        depths.append(len(inspect.stack(0)))
        return await calculate(*arguments)

    with patch.object(calculator, "_calculate", note_depth):
        assert (await calculator.closed(20)).month == 20
    assert depths[1:] == [depths[1]] * 19


async def test_blocks_are_retained_until_their_periods_are_closed(tmp_path: Path) -> None:
    hall, store, tron = history(), MemoryStore(), Paid()
    calculator_of(hall, tmp_path)
    hall.participant.finalised = SimpleNamespace(past=SimpleNamespace(height=30), snapshots=SimpleNamespace(point=None))
    hall.participant.tree = Mock(**{"parent.return_value.checkpoint.rules": 2})
    chain = SimpleNamespace(participant=hall.participant, executor=AsyncMock())
    await store.commit([Put("chain", (key_of(height),), bytes([height])) for height in range(31)])
    opened = Mock(home=Home(tmp_path), store=store, config=Config(chain_keep="1 block"))
    with patch("node.daemon.chain_retention.RewardsApi", autospec=True):
        periods = PayrollCalculator(hall, TERMS, CALENDAR, tmp_path, tron)
        kept = ChainRetention(opened, TERMS, chain, periods, [ME], Mock(), int, EventLog("error"))
    with patch.object(tron, "logs", side_effect=UnavailableError("TRON is away")):
        await kept.prune()
    assert store.peek("chain", (key_of(0),)) is not None
    assert all(asked.args[1] == 0 for asked in chain.executor.ask.await_args_list), "nor does what they executed go"
    await kept.prune()
    assert store.peek("chain", (key_of(0),)) is None
    chain.executor.ask.assert_awaited_with("prune", 6, 6, False)
    assert sorted(file.name for file in tmp_path.iterdir()) == ["1.payroll", "2.payroll", "cashbook"]


def test_balances_match_the_token_contract() -> None:
    hall = history()
    for number in range(9):  # more entries than a linear search covers
        hall.earn(100 + number, OTHER, 1)
    engine = Engine(hall.evm, SPEC)
    height = int(hall.evm.header(hall.head).block_number)
    accounts = [OTHER, LATE, Address(b"\x99" * 20)]
    for block in range(height % 2, height + 1, 2):
        asked = [calldata("LucidToken", "balanceOfAt", one, block) for one in accounts]
        told = engine.verbs["calls"](hall.head, ADDRESSES["LucidToken"], asked)
        assert engine.verbs["balances"](hall.head, block, accounts) == told
    assert Digest(hall.head) == hall.evm.canonical_hash(height)


@pytest.mark.parametrize(
    ("settings", "rules", "asked"),
    [({}, 3, [("prune", 0, 24, True)]), ({}, 2, []), ({"chain_keep": ""}, 3, []), ({"rpc": "127.0.0.1:1"}, 3, [])],
)
async def test_node_with_all_blocks_prunes_only_unwanted_states(
    settings, rules, asked, autojump_clock, tmp_path
) -> None:
    chain = Mock(executor=AsyncMock())
    chain.participant.tree.parent.return_value.checkpoint.rules = rules
    chain.participant.finalised.past = SimpleNamespace(height=30, height_of=lambda _block: 24)
    opened = Mock(home=Home(tmp_path), store=MemoryStore(), config=Config(backup_chain=True, **settings))
    with patch("node.daemon.chain_retention.RewardsApi", autospec=True), trio.move_on_after(1):
        await ChainRetention(opened, TERMS, chain, Mock(), [ME], Mock(), int, EventLog("error")).run()
    assert [call.args for call in chain.executor.ask.await_args_list] == asked
