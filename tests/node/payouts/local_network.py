"""A network with payouts on a local chain, and a node that can be stopped at any moment."""

from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import cached_property

import trio

from consensus.ids import Address
from consensus.rewards.revenue import USDT
from node.ethereum.secp256k1 import address_of
from node.payouts.books.income import ignore_progress
from node.payouts.multisig.setup import PayoutSetup, PayoutsWanted
from node.runtime.log import EventLog
from node.testbed.doubles.memory_store import MemoryStore
from node.testbed.faucet import Faucet
from node.testbed.sandbox.blocks import FAUCET
from node.text.amounts import TRX
from node.tron import routers
from node.tron.outbox import TronOutbox
from node.tron.transactions import TrxTransfer
from tests.node.payouts.payer import AUTHOR, COMPLIANCE, INCOME, NETWORK, SIGNERS
from tests.node.tron.local_tron import LocalChain, LocalTron

CAPS = routers.Caps(10_000 * USDT, 10_000 * USDT)


@dataclass
class LocalNode:
    chain: LocalChain
    tron: LocalTron
    outbox: TronOutbox

    @cached_property
    def faucet(self):
        return Faucet(self.tron, self.outbox, FAUCET)

    def setup(self):
        return PayoutSetup(self.tron, self.outbox, NETWORK, AUTHOR, ignore_progress)

    async def found(self, usdt: Address):
        wanted = PayoutsWanted(usdt, tuple(map(address_of, SIGNERS)), address_of(COMPLIANCE), CAPS, 0)
        return await self.setup().run(await self.tron.genesis(), wanted)


@asynccontextmanager
async def local_node(chain, store=None, *, prepare=None):
    """Run a node, and the chain meanwhile. `prepare` gets the node before its outbox starts."""
    tron = LocalTron(chain)
    node = LocalNode(chain, tron, TronOutbox(store or MemoryStore(), tron, EventLog("error"), chain.block_ms / 1000))
    await node.outbox.load()
    if prepare is not None:
        prepare(node)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(chain.run)
        nursery.start_soon(node.outbox.run)
        yield node
        nursery.cancel_scope.cancel()


async def chain_with_token(path, lag=2):
    """Return a chain on which the author has the 1,110 TRX that the manual asks for, and its token."""
    async with local_node(chain := LocalChain(path, lag)) as node:
        usdt = await node.faucet.usdt()
        await node.faucet.execute(TrxTransfer(node.faucet.address, address_of(AUTHOR), 1_110_000_000))
    return chain, usdt


async def chain_with_payouts(path):
    """Return a chain with a funded treasury, and the payout settings."""
    chain, usdt = await chain_with_token(path)
    async with local_node(chain) as node:
        payouts = await node.found(usdt)
        await node.faucet.execute(TrxTransfer(node.faucet.address, payouts.treasury, 2_000 * TRX))
        for account in (payouts.treasury, address_of(AUTHOR)):
            await node.faucet.pay(usdt, account, INCOME)
    return chain, payouts
