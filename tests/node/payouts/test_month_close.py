"""Closing a payout period: nodes with the full chain agree, and a node without it verifies another node's payroll."""

import re
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, Mock, patch

import pytest
import trio
from eth_abi.abi import encode

from consensus.calendar import Timeline
from consensus.history.ancestry import key_of
from consensus.ids import Address, Digest, Millis, keccak256
from consensus.records import pack
from consensus.replicas.session_events import BUSY
from consensus.rewards.revenue import USDT
from node.chain.contract_calls import calldata, pay_lucid
from node.chain.engine import Engine
from node.chain.execution.accounts import adopt, values
from node.chain.execution.evm import Evm, Grant, InvalidPayloadError
from node.chain.execution.genesis import ADDRESSES
from node.chain.execution.rows import MemoryRows
from node.chain.execution.transactions import sign
from node.chain.old_blocks import export_receipts, import_payloads
from node.daemon.chain_retention import ChainRetention
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.home.settings import Config
from node.log import EventLog
from node.network_spec.network_file import PayingTerms, Timing
from node.payouts.books.income import TRANSFER
from node.payouts.books.received import STEP_MS, PaymentsSeen, SeenPayment, find_payments
from node.payouts.payrolls import period_close
from node.payouts.payrolls.payroll import Payroll, payment_id
from node.payouts.payrolls.period_close import ListVerdict, PayrollCalculator
from node.store import Put
from node.testbed.doubles.memory_store import MemoryStore
from node.tron.responses import BlockAt, SolidView, TronLog
from node.tron.transactions import BlockRef
from tests.node.chain.test_governance_api import Direct, Hall
from tests.node.chain.test_outbox import ME, SECRET, SPEC
from tests.node.network_spec.test_network_file import DEVNET, PAYOUTS

pytestmark = pytest.mark.component
PAID = Digest(keccak256(b"Paid(bytes32,address,uint256,uint16)"))
SLOTS = 12
"""Slots per payout period: four epochs of three slots."""
OTHER, BOUGHT, LATE = (Address(bytes([at]) * 20) for at in (0x55, 0x66, 0x77))
GENESIS = replace(DEVNET, created=Millis(1_000 * SPEC.began_s), timing=Timing(SPEC.slot_s, 3, 3, 4, 300, 3_000, 30))
TERMS = PayingTerms(GENESIS, 1, Millis(0), (), replace(PAYOUTS, first_month=1))
CALENDAR = Timeline(Millis(GENESIS.created), 1_000 * SPEC.slot_s, 3, 3)


class Paid:
    """A fake TRON with the given payments into the treasury, as (time, payer, amount). A block's number is its time."""

    def __init__(self, *paid: tuple[int, bytes, int], now: int | None = None) -> None:
        self.paid = paid
        self.now = period_end(3) if now is None else now
        self.payments: list[tuple[int, Address, Digest, int]] = []
        """Outgoing payments, as (time, router, payment ID, amount received)."""
        self.others: list[tuple[int, bytes, bytes, int]] = []
        """Further transfers, as (time, sender, recipient, amount)."""
        self.unindexed = range(0)
        """The times whose events are omitted."""
        self.asked: list[tuple[int, int]] = []
        """The time ranges for which outgoing payments were queried."""

    def transfers(self) -> list[tuple[int, bytes, bytes, int, Digest]]:
        """Return all transfers with their transaction IDs. A router gets what it sends just in time."""
        treasury = PAYOUTS.treasury
        plain = [
            *((at, payer, treasury, amount) for at, payer, amount in self.paid),
            *((at, OTHER, payer, amount) for at, payer, amount in self.paid if payer in PAYOUTS.all_routers),
            *((at, treasury, router, amount) for at, router, _, amount in self.payments),
            *self.others,
        ]
        return [
            *((*transfer, Digest(keccak256(repr(transfer).encode()))) for transfer in plain),
            *((at, router, ME, amount, name) for at, router, name, amount in self.payments),
        ]

    def balance(self, account: bytes, block: int) -> int:
        moved = [transfer for transfer in self.transfers() if transfer[0] <= block]
        return sum(((to == account) - (sender == account)) * amount for _, sender, to, amount, _ in moved)

    async def newest(self) -> BlockAt:
        return await self.block(self.now)

    async def block(self, number: int) -> BlockAt:
        return BlockAt(BlockRef(number, PAYOUTS.tron), Millis(number))

    async def account(self, _address: Address) -> Any:
        return SimpleNamespace(created=GENESIS.created, last_used=0)

    async def view(self, contract: Address | None, data: bytes, _caller: Address) -> Any:
        """Answer `deprecated()` of the token, and the chain reader's `paid(id)` of the routers."""
        reads = [] if contract else re.findall(re.escape(keccak256(b"paid(bytes32)")[:4]) + b"(.{32})", data, re.DOTALL)
        done = {name for _, _, name, _ in self.payments}
        return SimpleNamespace(refusal=None, output=b"".join(b"\1" + bytes(31) + bytes([one in done]) for one in reads))

    async def solid_views(self, _contract: Address, data: bytes, _caller: Address) -> list[SolidView]:
        solid = await self.newest()
        return [SolidView(self.balance(data[-20:], self.now).to_bytes(32, "big"), solid, solid)]

    async def logs(self, contract: Address, topics: Any, since_ms: int, until_ms: int) -> list[TronLog]:
        if contract == PAYOUTS.usdt:
            logs = [
                TronLog(contract, (TRANSFER, word(sender), word(to)), amount.to_bytes(32, "big"), name, at, 0)
                for at, sender, to, amount, name in self.transfers()
            ]
        else:
            self.asked.append((since_ms, until_ms))
            logs = [
                TronLog(contract, (PAID, name, word(ME)), encode(["uint256", "uint16"], [amount, 1]), name, at, 1)
                for at, router, name, amount in self.payments
                if router == contract
            ]
        return [
            log
            for log in logs
            if since_ms <= log.block < until_ms
            and log.block not in self.unindexed
            and all(wanted in (None, topic) for wanted, topic in zip(topics, log.topics, strict=False))
        ]


def word(address: bytes) -> bytes:
    return address.rjust(32, b"\0")


def period_end(period: int) -> int:
    """Return the first millisecond after a payout period."""
    return GENESIS.created + (period + 1) * SLOTS * 1_000 * SPEC.slot_s


TRON = Paid(
    (period_end(0) - 1, OTHER, 7 * USDT),
    (period_end(0), OTHER, 1_000 * USDT),
    (period_end(1) - 1, BOUGHT, 500 * USDT),
    (period_end(1) - 1, PAYOUTS.treasury, 9 * USDT),
    (period_end(1) - 1, PAYOUTS.kyc_router, 9 * USDT),
    (period_end(1), OTHER, 100 * USDT),
)


def history() -> Hall:
    """Build payout periods 0 to 2 and one block of period 3. Every slot has a block except the last two of period 1."""
    hall = Hall()
    hall.earn(1, ME, 5)
    hall.earn(2, OTHER, 15)
    hall.slot = SLOTS
    hall.grant(Grant(OTHER, 1), Grant(LATE, 1))
    order = pay_lucid(BOUGHT, 10**18)
    hall.block(
        sign(SECRET, SPEC.chain_id, hall.evm.at(hall.head).nonce(ME), order.to, order.data, order.gas), empty=True
    )
    hall.slot = 2 * SLOTS - 4
    hall.earn(hall.slot, LATE, 20)
    hall.slot = 2 * SLOTS - 1
    hall.earn(hall.slot, LATE, 20)
    hall.grant(Grant(ME, 1))
    hall.slot = 3 * SLOTS
    hall.grant()
    return hall


def calculator_of(hall: Any, folder: Path, epoch: int = 12) -> PayrollCalculator:
    hall.participant = SimpleNamespace(
        final=SimpleNamespace(hour=epoch), head=lambda: SimpleNamespace(payload=hall.head)
    )
    return PayrollCalculator(hall, TERMS, CALENDAR, folder, Paid(*TRON.paid, now=period_end(epoch // 4)))


def node_from_checkpoint(hall: Hall, number: int) -> Any:
    """Return a node that started from the state after payload `number` and has executed all later payloads."""
    rows = MemoryRows()
    evm, name = Evm(rows, SPEC), hall.evm.canonical_hash(number)
    assert name is not None
    header = hall.evm.node(name) or b""
    adopt(rows, header, name, values(header, name, hall.evm.node))
    while (name := hall.evm.canonical_hash(number := number + 1)) is not None:
        payload = hall.evm.payload(name) or b""
        evm.execute(*evm.attributes_of(payload), payload)
        evm.follow(name)
    return SimpleNamespace(executor=Direct(Engine(evm, SPEC)), head=hall.head, evm=evm)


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
        Millis(period_end(3)), (SeenPayment(first, 59 * USDT, first, Millis(period_end(1) + 5)),)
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
    hall = history()
    hall.slot = 301 * SLOTS
    hall.grant()
    assert (await calculator_of(hall, tmp_path, epoch=4 * 301).closed(300)).month == 300


async def test_blocks_are_retained_until_their_periods_are_closed(tmp_path: Path) -> None:
    hall, store, tron = history(), MemoryStore(), Paid()
    calculator_of(hall, tmp_path)
    hall.participant.finalised = SimpleNamespace(past=SimpleNamespace(height=30), snapshots=SimpleNamespace(point=None))
    hall.participant.tree = Mock(**{"parent.return_value.checkpoint.rules": 2})
    chain = SimpleNamespace(participant=hall.participant, executor=AsyncMock())
    await store.commit([Put("chain", (key_of(height),), bytes([height])) for height in range(31)])
    opened = Mock(store=store, config=Config(chain_keep="1 block"))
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
async def test_node_with_all_blocks_prunes_only_unwanted_states(settings, rules, asked, autojump_clock) -> None:
    chain = Mock(executor=AsyncMock())
    chain.participant.tree.parent.return_value.checkpoint.rules = rules
    chain.participant.finalised.past = SimpleNamespace(height=30, height_of=lambda _block: 24)
    opened = Mock(store=MemoryStore(), config=Config(backup_chain=True, **settings))
    with patch("node.daemon.chain_retention.RewardsApi", autospec=True), trio.move_on_after(1):
        await ChainRetention(opened, TERMS, chain, Mock(), [ME], Mock(), int, EventLog("error")).run()
    assert [call.args for call in chain.executor.ask.await_args_list] == asked
