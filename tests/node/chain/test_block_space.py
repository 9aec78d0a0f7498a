"""Full blocks: anchors come first, no account starves, and claims are thinned out only on a busy chain."""

import random
from collections import Counter
from dataclasses import replace

import pytest

from consensus.members.roster import Roster
from node.chain import block_space, mempool
from node.chain.block_space import HEAD_SLOTS, SUSTAINED_GAS
from node.chain.contract_calls import anchor_head, hold_chunks, pay
from node.chain.execution.transactions import Transaction
from node.chain.mempool import ACCOUNT_MOST, MOST, Mempool
from node.health.growth import growth_findings, growth_limits
from tests.consensus.worlds import ChainBuilder
from tests.node.chain.crowd import Crowd, UnthinnedOutbox

ANCHOR, CLAIM, TRANSFER = anchor_head(bytes(32), 0, bytes(32)), hold_chunks(bytes(32), 0, 1, 0), pay(bytes(20))


class Blocks:
    """A mempool whose accounts are numbers, and whose blocks all succeed."""

    def __init__(self):
        self.pool, self.nonces, self.sent = Mempool(), Counter(), {}

    def send(self, sender, order):
        nonce = self.pool.next_nonce(sender, self.nonces[sender])
        name = b"%d/%d" % (sender, nonce)
        self.sent[name] = Transaction(sender, nonce, 1, 7_000, order.gas, order.to, 0, b"", name, 100)
        self.pool.learn(sender, self.nonces[sender], 10**18)
        self.pool.add(self.sent[name], name)
        return name

    def add(self):
        chosen = self.pool.best(7)
        self.nonces.update(self.sent[name].sender for name in chosen)
        self.pool.settle({sender: (self.nonces[sender], 10**18) for sender in self.pool.watched})
        return chosen


def test_anchor_passes_older_claims_and_takes_its_own_along():
    blocks, senders = Blocks(), random.Random(1).sample(range(600), 600)
    claims = [blocks.send(sender, CLAIM) for sender in senders]
    anchors = [blocks.send(sender, ANCHOR) for sender in (999, senders[-1])]
    chosen = blocks.add()
    assert chosen == [anchors[0], claims[-1], anchors[1], *claims[: SUSTAINED_GAS // CLAIM.gas - 3]]
    assert [blocks.pool.has_room_for_claim(sender) for sender in (senders[0], senders[-2])] == [True, False]


@pytest.mark.parametrize("flood", [ANCHOR, CLAIM, ANCHOR._replace(gas=15_000_000)])
def test_accounts_that_flood_do_not_starve_another(flood):
    blocks = Blocks()
    for sender in range(8):
        for _ in range(ACCOUNT_MOST):
            blocks.send(sender, flood)
    modest = {blocks.send(sender, order) for sender, order in enumerate((ANCHOR, CLAIM, TRANSFER), 100)}
    assert modest <= {*blocks.add()}


def test_one_account_cannot_fill_block_after_block():
    blocks = Blocks()
    for _ in range(ACCOUNT_MOST):
        blocks.send(0, TRANSFER._replace(gas=15_000_000))
    assert blocks.send(1, TRANSFER) in blocks.add() + blocks.add()


def test_full_pool_evicts_from_the_longest_queues():
    blocks = Blocks()
    anchors = [blocks.send(sender, ANCHOR) for sender in range(100, 200)]
    for number in range(MOST + 200):
        blocks.send(number % 100, CLAIM)
    assert all(anchor in blocks.pool for anchor in anchors)


@pytest.mark.component
async def test_quiet_chain_gets_the_same_blocks_as_without_thinning():
    crowds = Crowd(100), Crowd(100, outbox_type=UnthinnedOutbox)
    for crowd in crowds:
        await crowd.run(32)
    assert crowds[0].counts["committed"] > 10
    assert crowds[0].head == crowds[1].head


@pytest.mark.component
async def test_a_tenth_of_the_block_carries_a_tenth_of_the_capacity(monkeypatch):
    for module, name in ((block_space, "SUSTAINED_GAS"), (mempool, "SUSTAINED_GAS"), (mempool, "GAS_LIMIT")):
        monkeypatch.setattr(module, name, getattr(module, name) // 10)
    crowd = Crowd(1_000)
    await crowd.run(50)
    assert max(crowd.anchor_delays()) <= 2
    assert 0 < crowd.counts["committed"] < crowd.counts["chunks"] // 5
    assert len(crowd.mempool) < 50


def test_doctor_warns_before_each_limit_of_growth():
    state = ChainBuilder(2).genesis
    assert [*growth_findings(growth_limits(state, HEAD_SLOTS * SUSTAINED_GAS // 2, 30))] == []
    checkpoint = replace(
        state.checkpoint,
        roster=Roster(2, 2, decisions=dict.fromkeys(range(820))),
        registry=state.checkpoint.registry._replace(members=dict.fromkeys(range(8_000))),
    )
    limits = growth_limits(replace(state, recent=(checkpoint,)), HEAD_SLOTS * SUSTAINED_GAS * 9 // 10, 30)
    for finding, words in zip(growth_findings(limits), ("820 of 1,024", "about 765", "8,000 members"), strict=True):
        assert words in str(finding)
