"""A backlog that takes longer than a slot to execute is spread over several blocks, each of which is ready in time."""

from io import StringIO
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from consensus.blocks.actions import BuildPayload
from consensus.blocks.block import GENESIS_PAYLOAD
from consensus.params import DEVNET, MAINNET
from node.chain import engine, oracle_updates
from node.chain.contract_calls import Order
from node.chain.execution.evm import Evm
from node.chain.execution.rows import MemoryRows
from node.chain.execution.transactions import read, sign
from node.chain.follower import Chain
from node.ethereum.secp256k1 import address_of
from node.runtime.log import EventLog
from tests.node.chain.branches import terms
from tests.node.chain.governance_hall import SPEC, Direct

PROPOSER, SENDER = b"\1" * 32, b"\2" * 32
PAYEE = address_of(b"\3" * 32)
BACKLOG, OWN_CALLS = 12, 2


class SlowEvm(Evm):
    """An EVM with its own clock, on which each transaction of a new block takes `cost_ms`."""

    cost_ms = now_ms = 0

    def build(self, parent, attributes, transactions):
        def timed():
            for transaction in transactions:
                self.now_ms += self.cost_ms
                yield transaction

        return super().build(parent, attributes, timed())


async def drain(params, cost_ms, folder, monkeypatch):
    """Propose blocks until the backlog is gone. Return the pending transactions in each, and its time to build."""
    evm, host = SlowEvm(MemoryRows(), SPEC), Mock()
    evm.cost_ms = cost_ms
    monkeypatch.setattr(engine, "time", SimpleNamespace(monotonic=lambda: evm.now_ms / 1000))
    monkeypatch.setattr(oracle_updates, "orders", AsyncMock(return_value=[Order(PAYEE, b"", 21_000)] * OWN_CALLS))
    executor, sender = Direct(engine.Engine(evm, SPEC)), address_of(SENDER)
    chain = Chain(host, SimpleNamespace(params=params), executor, PROPOSER, EventLog(out=StringIO()), folder)
    funding = terms(GENESIS_PAYLOAD, 1, address_of(PROPOSER), sender)
    head, payload = await executor.build(funding, [])
    await executor.validate(funding, head, payload)
    chain.mempool.learn(sender, *await executor.account(head, sender))
    for nonce in range(BACKLOG):
        data = sign(SENDER, SPEC.chain_id, nonce, PAYEE, b"", 21_000)
        chain.mempool.add(read(data, SPEC.chain_id), data)
    blocks = []
    while waiting := len(chain.mempool):
        assert len(blocks) < BACKLOG, "the backlog does not shrink"
        asked, began_ms = terms(head, 2 + len(blocks), recipient=address_of(PROPOSER)), evm.now_ms
        await chain._build(BuildPayload(7, asked, None))
        _, head, payload = host.submit.call_args.args[0]
        await executor.validate(asked, head, payload)
        chain.mempool.settle({sender: await executor.account(head, sender)})
        blocks.append((waiting - len(chain.mempool), evm.now_ms - began_ms))
    assert (await executor.account(head, address_of(PROPOSER))).nonce == OWN_CALLS * len(blocks)
    return blocks


@pytest.mark.parametrize(("params", "cost_ms"), [(DEVNET, 125), (DEVNET, 500), (MAINNET, 4_000)])
async def test_every_block_is_ready_well_before_the_vote(params, cost_ms, tmp_path, monkeypatch):
    blocks = await drain(params, cost_ms, tmp_path, monkeypatch)
    assert max(took_ms for _, took_ms in blocks) <= params.vote_ms // 2


async def test_backlog_shrinks_even_if_the_proposers_own_calls_take_all_the_time(tmp_path, monkeypatch):
    blocks = await drain(DEVNET, DEVNET.vote_ms // 2, tmp_path, monkeypatch)
    assert [taken for taken, _ in blocks] == [1] * BACKLOG


async def test_machine_that_is_fast_enough_takes_the_whole_backlog(tmp_path, monkeypatch):
    assert [taken for taken, _ in await drain(MAINNET, 500, tmp_path, monkeypatch)] == [BACKLOG]
