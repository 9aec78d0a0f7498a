"""Benchmark of the execution layer: one node builds blocks of 300 transactions of one kind, and another executes them.

Rates are per second of CPU time on one core. The store is a dict, so disk I/O is not included.
"""

import time
from pathlib import Path
from typing import Final

from consensus.ids import Address, Digest, session_id
from node.chain.execution.evm import Evm
from node.chain.execution.genesis import ADDRESSES
from node.chain.execution.rows import MemoryRows
from tests.bench.measure import spread, table
from tests.contracts.world import ACCOUNTS, SPEC, encoded
from tests.node.chain.payloads import attributes, signed

WANTED: Final = 300
"""The required number of openings per second."""
SMALLEST: Final = {"count": 10}


def main(_folder: Path, rounds: int, *, count: int = 300) -> None:
    """Run the benchmark and print its results."""
    openings = [_opening(number) for number in range(count)]
    heads = [_head(number, count) for number in range(count)]
    measured: dict[str, list[float]] = {"open, built": [], "open": [], "head": [], "empty block, ms": []}
    gas = {}
    for _ in range(rounds):
        builder, node = Evm(MemoryRows(), SPEC), Evm(MemoryRows(), SPEC)
        parent = builder.genesis
        for slot, (name, transactions) in enumerate((("open", openings), ("head", heads), ("", [])), start=1):
            began = time.process_time()
            made, payload = builder.build(parent, attributes(slot), transactions)
            built = time.process_time() - began
            builder.execute(parent, attributes(slot), payload)
            began = time.process_time()
            done = node.execute(parent, attributes(slot), payload)
            took = time.process_time() - began
            if len(done.receipts) != len(transactions) or not all(receipt.ok for receipt in done.receipts):
                raise RuntimeError("not every transaction was executed")
            if name == "open":
                measured["open, built"].append(count / built)
            if name:
                measured[name].append(count / took)
                gas[name] = done.gas_used // count
            else:
                measured["empty block, ms"].append(1_000 * took)
            parent = made
    rows: list[tuple[str, ...]] = [("", "per second", "gas", "minimum")]
    for name, values in measured.items():
        rows.append(
            (name, spread(values), f"{gas[name]:,}" if name in gas else "", f"{WANTED}" if name == "open" else "")
        )
    table(rows)


def _opening(number: int) -> bytes:
    who = ACCOUNTS[number % len(ACCOUNTS)]
    data = encoded("LucidAnchors", "open", number.to_bytes(16, "big"), bytes(32), bytes(32))
    return signed(who, number // len(ACCOUNTS), ADDRESSES["LucidAnchors"], data)


def _head(number: int, count: int) -> bytes:
    """Return a transaction that anchors a head for the session of `_opening(number)`, from the same account."""
    who = ACCOUNTS[number % len(ACCOUNTS)]
    before = -(-(count - number % len(ACCOUNTS)) // len(ACCOUNTS))
    session = _session(who.address, number)
    data = encoded("LucidAnchors", "head", session, number, Digest(bytes(32)))
    return signed(who, before + number // len(ACCOUNTS), ADDRESSES["LucidAnchors"], data)


def _session(owner: bytes, number: int) -> bytes:
    return bytes(session_id(Address(owner), number.to_bytes(16, "big"), bytes(32)))
