"""A chain with paid work in several payout periods, and nodes that calculate its payrolls."""

import re
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from eth_abi.abi import encode

from consensus.calendar import Timeline
from consensus.ids import Address, Digest, Millis, keccak256
from consensus.rewards.revenue import USDT
from node.chain.contract_calls import pay_lucid
from node.chain.engine import Engine
from node.chain.execution.accounts import adopt, values
from node.chain.execution.evm import Evm, Grant
from node.chain.execution.rows import MemoryRows
from node.chain.execution.transactions import sign
from node.network_spec.network_file import PayingTerms, Timing
from node.payouts.books.income import TRANSFER
from node.payouts.payrolls.period_close import PayrollCalculator
from node.tron.responses import BlockAt, SolidView, TronLog
from node.tron.transactions import BlockRef
from tests.node.chain.branches import ME, SECRET, SPEC
from tests.node.chain.governance_hall import Direct, Hall
from tests.node.network_spec.networks import DEVNET, PAYOUTS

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
