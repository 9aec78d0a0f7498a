"""The source of test money on a TRON sandbox."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

import trio

from consensus.ids import Address
from node.ethereum.secp256k1 import address_of, sign_digest
from node.exits import UnavailableError
from node.runtime.log import EventLog
from node.store import Key
from node.testbed.doubles.memory_store import MemoryStore
from node.text.amounts import TRX
from node.tron import routers, transactions
from node.tron.outbox import TronOutbox
from node.tron.responses import OutcomeState
from node.tron.worker_client import Tron, tron

POLL_S: Final = 0.2


class Faucet:
    """The sandbox account that holds all TRX and issues the test token."""

    def __init__(self, asked: Tron, outbox: TronOutbox, secret: bytes) -> None:
        self._tron = asked
        self.outbox = outbox
        self._secret = secret
        self.address = address_of(secret)
        self._count = 0

    async def execute(self, operation: transactions.Operation, fee_limit: int = 1_000 * TRX) -> bytes:
        """Send a TRON operation from the faucet account, wait until it is final, and return the raw transaction."""
        self._count += 1
        key: Key = ("faucet", self._count)
        newest = await self._tron.newest()
        raw = transactions.draft(operation, newest.ref, newest.time, newest.time + 600_000, fee_limit)
        await self.outbox.put(
            {key: transactions.SignedTransaction(raw, (sign_digest(self._secret, transactions.txid(raw)),))}
        )
        (row,) = await self.outbox.wait_all([key])
        if row.state is not OutcomeState.SOLID:
            raise UnavailableError(f"the sandbox rejected {operation}: {row.reason}")
        return raw

    async def usdt(self) -> Address:
        """Deploy a test token, whose whole supply belongs to the faucet."""
        return transactions.deployed_at(
            await self.execute(routers.deployment(self.address, routers.worthless_usdt(10**15), "USDT")), self.address
        )

    async def pay(self, usdt: Address, to: Address, amount: int) -> None:
        """Transfer test tokens to an account."""
        await self.execute(
            transactions.ContractCall(self.address, usdt, routers.call("transfer(address,uint256)", to, amount))
        )

    async def fund(self, to: Address, sun: int, token: Address | None, amount: int) -> None:
        """Send an account TRX, test tokens or both."""
        if sun:
            await self.execute(transactions.TrxTransfer(self.address, to, sun))
        if token is not None:
            await self.pay(token, to, amount)


@asynccontextmanager
async def open_faucet(url: str, secret: bytes) -> AsyncIterator[Faucet]:
    """Connect to the faucet of the sandbox at a loopback URL."""
    async with tron([url], None, may_be_plain=True) as asked, trio.open_nursery() as nursery:
        outbox = TronOutbox(MemoryStore(), asked, EventLog("warning"), POLL_S)
        nursery.start_soon(outbox.run)
        yield Faucet(asked, outbox, secret)
        nursery.cancel_scope.cancel()
