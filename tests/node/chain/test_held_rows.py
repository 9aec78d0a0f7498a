"""Old blocks are stored together, and are on disk before the daemon can rely on that."""

from unittest.mock import Mock

import pytest

from consensus.blocks.block import GENESIS_PAYLOAD
from consensus.blocks.payload import PayloadAttributes
from consensus.ids import Address
from node.chain import worker
from node.chain.engine import Engine
from node.chain.execution import held_rows
from node.chain.execution.evm import Evm
from node.chain.execution.genesis import ChainSpec
from node.chain.execution.held_rows import HeldRows
from node.chain.execution.rows import MemoryRows
from node.chain.execution.worker_protocol import encode_terms
from node.chain.executor import OLD_S, Executor
from tests.consensus.worlds import named

SPEC = ChainSpec(1_280, 1_000_000, (), 5)


@pytest.mark.parametrize(("limit", "value"), [("HELD_ROWS", 3), ("HELD_BYTES", 12)])
def test_held_commits_are_written_whole_at_a_limit(monkeypatch, limit, value):
    monkeypatch.setattr(held_rows, limit, value)
    stored = MemoryRows()
    rows = HeldRows(stored)
    rows.commit([(b"a", b"gone")])
    rows.hold()
    rows.commit([(b"a", None), (b"b", b"held")])
    rows.commit([(b"c", b"held"), (b"d", b"held")])
    assert (rows.get(b"a"), rows.get(b"b"), [*stored.rows]) == (None, b"held", [b"a"])
    rows.commit([(b"e", b"held")])
    assert [*stored.rows] == [b"b", b"c", b"d"]


def test_full_disk_loses_no_held_commit():
    stored = MemoryRows()
    rows = HeldRows(stored)
    rows.hold()
    rows.commit([(b"a", b"held")])
    stored.commit = Mock(side_effect=OSError)
    with pytest.raises(OSError):
        rows.release()
    del stored.commit
    rows.release()
    assert stored.rows == {b"a": b"held"}


class InProcess(Executor):
    """An executor that passes its requests to the worker's handlers."""

    def __init__(self, rows, pruner):
        self.spec, self._held = SPEC, HeldRows(rows)
        self._engine = Engine(Evm(self._held, SPEC), SPEC)
        worker._add_storage_verbs(self._engine, self._held, pruner)

    async def put(self, verb, *arguments):
        return worker.answer(self._engine, self._held, (1, verb, arguments))[1:]


async def test_old_blocks_are_held_until_another_request_a_recent_block_or_pruning():
    builder, name, blocks = Engine(Evm(MemoryRows(), SPEC), SPEC).verbs, GENESIS_PAYLOAD, []
    for slot in range(1, 6):
        terms = PayloadAttributes(name, slot, named(slot), Address(bytes(20)), named(100 + slot), (), None, ())
        name, payload = builder["build"](encode_terms(terms), [])
        builder["judge"](encode_terms(terms), name, payload)
        blocks.append((terms, name, payload))
    rows, pruner = MemoryRows(), Mock(pause_s=None)
    executor = InProcess(rows, pruner)
    executor.now_ms = lambda: 1000 * (SPEC.time_of(5) + OLD_S)

    async def stored_after(number):
        await executor.validate(*blocks[number - 1])
        await executor.follow(blocks[number - 1][1])
        await executor.locations([bytes(32)])  # as the outbox does
        return sum(name in rows.rows for _, name, _ in blocks)

    assert [await stored_after(1), await stored_after(2)] == [0, 0]
    await executor.receipts(blocks[0][1])
    pruner.pause_s = 0.02
    assert await stored_after(3) == 3
    pruner.pause_s = None
    assert [await stored_after(4), await stored_after(5)] == [3, 5]


def test_block_is_stored_before_its_transaction_is_reported():
    held, engine = Mock(), Mock(verbs={"places": lambda: [None, [named(1), 1, 0, True]]})
    worker.answer(engine, held, (1, "places", []))
    held.release.assert_called_once()
