"""A node's TRON account on a sandbox."""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, NamedTuple

import trio

from consensus.ids import Address
from node.ethereum.secp256k1 import address_of, sign_digest
from node.network_spec.payout_config import Payouts
from node.payouts.tron_account_api import TronAccountApi
from node.runtime.log import EventLog
from node.testbed.doubles.memory_store import MemoryStore
from node.testbed.sandbox.process import RunningSandbox, sandbox
from node.tron import routers
from node.tron.outbox import TronOutbox
from node.tron.responses import OutcomeState
from node.tron.transactions import Deploy, Operation, SignedTransaction, deployed_at, draft, txid
from node.tron.worker_client import Tron, create_client
from tests.node.control.declared import checked_call, control_of
from tests.system.waiting import PATIENCE_S

SECRET = b"\x21" * 32
ME, PAYEE, OTHER = address_of(SECRET), address_of(b"\x22" * 32), address_of(b"\x23" * 32)
TRX, USDT, DAY = 1_000_000, 1_000_000, 86_400_000


class Bank(NamedTuple):
    """A sandbox with a token, and the account under test."""

    box: RunningSandbox
    tron: Tron
    outbox: TronOutbox
    payouts: Payouts
    purse: TronAccountApi

    async def done(self, operation: Operation) -> bytes:
        """Execute an operation from the faucet account and wait until it is solid."""
        newest = await self.tron.newest()
        raw = draft(operation, newest.ref, newest.time, newest.time + 600_000, 10_000 * TRX)
        await self.tron.send(SignedTransaction(raw, (sign_digest(self.box.faucet, txid(raw)),)))
        with trio.fail_after(PATIENCE_S):
            while (seen := await self.tron.outcome(txid(raw), newest.time + 600_000)).state is OutcomeState.WAITING:
                await trio.sleep(0.02)
        assert seen.state is OutcomeState.SOLID, seen
        return raw

    async def usdt(self, account: Address) -> int:
        asked = routers.call("balanceOf(address)", account)
        return int.from_bytes((await self.tron.view(self.payouts.usdt, asked, account)).output)

    async def order(self, does: str, **args: Any) -> Mapping[str, Any]:
        with trio.fail_after(PATIENCE_S):
            return await checked_call(control_of(self.purse), "tron_order", {"do": does, **args})

    async def paid(self, does: str, **args: Any) -> Mapping[str, Any]:
        """Get a quote, execute the order, and check that it cost exactly the quoted fee."""
        told = await self.order(does, look=True, **args)
        before = (await self.tron.account(ME)).sun
        made = await self.order(does, name=f"{does} {args}", most=told["sun"], **args)
        assert made["sun"] == told["sun"]
        moved = {"stake": -made["amount"], "claim": made["amount"]}.get(does, 0)
        assert (await self.tron.account(ME)).sun == before - told["sun"] + moved
        return made


@asynccontextmanager
async def bank(folder: Path) -> AsyncIterator[Bank]:
    async with sandbox(folder, lag=0) as box, trio.open_nursery() as nursery:
        tron = create_client([box.url], None, may_be_plain=True, genesis=box.genesis)
        outbox = TronOutbox(MemoryStore(), tron, EventLog(level="error"), look_s=0.03)
        nursery.start_soon(tron.run)
        nursery.start_soon(outbox.run)
        faucet = address_of(box.faucet)
        payouts = Payouts(box.genesis, OTHER, faucet, PAYEE, OTHER, OTHER, (ME, PAYEE, OTHER), 0)
        empty = Bank(box, tron, outbox, payouts, TronAccountApi(tron, outbox, payouts, {ME: SECRET}))
        token = deployed_at(await empty.done(Deploy(faucet, routers.worthless_usdt(10**12), "USDT")), faucet)
        payouts = Payouts(box.genesis, token, faucet, b"\1" * 20, b"\2" * 20, OTHER, (ME, PAYEE, OTHER), 0)
        yield empty._replace(payouts=payouts, purse=TronAccountApi(tron, outbox, payouts, {ME: SECRET}))
        nursery.cancel_scope.cancel()
