"""Benchmark of calculating and checking the payroll of a mainnet payout period: 10,000 token holders and 21,600 blocks.

The balances are written directly into the token's storage, because py-evm would need minutes to transfer LUCID to each
holder. Everything else uses the node's own code in one process, with the chain in memory and the payrolls on disk.
"""

import tempfile
import time
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final

import rlp
import trio

from consensus.ids import Address, Digest, keccak256
from node.chain.contract_calls import topic
from node.chain.execution import index
from node.chain.execution.genesis import ADDRESSES
from node.chain.execution.index import EmittedLog, TransactionReceipt
from node.chain.execution.rows import UncommittedRows
from node.network_spec.network_file import Timing
from node.payouts.payrolls.payroll import read_payroll
from node.payouts.payrolls.period_close import PayrollCalculator
from tests.bench.measure import spread, table
from tests.node.chain.branches import ME, SPEC
from tests.node.chain.governance_hall import Hall
from tests.node.payouts.periods import CALENDAR, GENESIS, TERMS, Paid

SLOTS: Final = 21_600
WANTED_S: Final = 10
_TOKEN: Final = ADDRESSES["LucidToken"]
SMALLEST: Final = {"holder_count": 10}


def main(folder: Path, rounds: int, *, holder_count: int = 10_000) -> None:
    """Run the benchmark and print its results."""
    hall = _ended_period(holder_count)
    measured: dict[str, list[float]] = {"computed": [], "checked": []}
    for _ in range(rounds):
        with tempfile.TemporaryDirectory(dir=folder) as made:
            began = time.process_time()
            payroll = trio.run(_node(hall, Path(made) / "one").closed, 0)
            measured["computed"].append(time.process_time() - began)
            data = (Path(made) / "one" / "0.payroll").read_bytes()
            began = time.process_time()
            result = trio.run(_node(hall, Path(made) / "two").check, read_payroll(data))
            measured["checked"].append(time.process_time() - began)
            if result != (None, ()) or len(payroll.rows()) != holder_count + 1:
                raise RuntimeError(f"unexpected payroll: {result}")
    rows = [(name, spread(values), f"{WANTED_S}") for name, values in measured.items()]
    table([(f"{holder_count:,} holders, {SLOTS:,} blocks", "CPU s", "limit"), *rows])


def _node(hall: Any, folder: Path) -> PayrollCalculator:
    genesis = replace(GENESIS, timing=Timing(SPEC.slot_s, 30, 168, 720, 300, 3_000, 30))
    terms = replace(TERMS, genesis=genesis, payouts=replace(TERMS.payouts, first_month=0))
    hall.participant = SimpleNamespace(final=SimpleNamespace(hour=720), head=lambda: SimpleNamespace(payload=hall.head))
    paid = Paid((GENESIS.created, b"\x55" * 20, 10**12), now=GENESIS.created + 720 * 30 * SPEC.slot_s * 1_000)
    return PayrollCalculator(hall, terms, replace(CALENDAR, hour_slots=30), folder, paid)


def _ended_period(holder_count: int) -> Hall:
    """Build a chain whose payout period 0 has ended, with a reward in every slot and a last block that funds all
    holders.
    """
    hall = Hall()
    hall.earn(1, ME, 50)
    usual = hall.head
    hall.evm._rows = hall.evm._rows._rows  # the made-up rows below do not match their headers
    layer = UncommittedRows(hall.evm._rows)
    vm: Any = hall.evm._child_vm(
        layer, usual, timestamp=SPEC.began_s + SPEC.slot_s * (SLOTS - 1), parent_beacon_block_root=bytes(32)
    )
    holders = [Address(keccak256(b"holder %d" % number)[:20]) for number in range(holder_count)]
    for number, holder in enumerate(holders):
        _write(vm, keccak256(holder.rjust(32, b"\0") + (5).to_bytes(32, "big")), 10**18 + number)
    _write(vm, (6).to_bytes(32, "big"), sum(range(holder_count)) + (holder_count + 50) * 10**18)
    root = vm.state.make_state_root()
    vm.state.persist()
    header = vm.get_header().copy(state_root=root, block_number=SLOTS)
    transfer = topic("LucidToken", "Transfer")
    logs = tuple(EmittedLog(_TOKEN, (transfer, bytes(32), one.rjust(32, b"\0")), bytes(32)) for one in holders)
    name = Digest(header.hash)
    layer[name] = rlp.encode(header)
    layer[index.payload_key(name)] = hall.evm.payload(usual) or b""
    layer[index.receipts_key(name)] = index.receipts_row([TransactionReceipt(True, 0, logs)])
    for number in range(3, SLOTS):
        layer[index.number_key(number)] = usual
    layer[index.number_key(SLOTS)] = name
    hall.evm._rows.commit(layer.changes.items())
    hall.head, hall.slot = name, SLOTS
    hall.grant()
    return hall


def _write(vm: Any, address: bytes, amount: int) -> None:
    """Append an entry to a balance history in the token's storage, and increment its length."""
    at = int.from_bytes(address, "big")
    before = vm.state.get_storage(_TOKEN, at)
    vm.state.set_storage(_TOKEN, at, before + 1)
    first = int.from_bytes(keccak256(address), "big")
    vm.state.set_storage(_TOKEN, first + before, amount << 48 | 3)
