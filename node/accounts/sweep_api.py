"""The handler that sweeps the balances of former accounts to the current account after a key rotation.

    former account ── LUCID, then all coins except RESERVE_WEI ──→ current account
                   ←── the fee, if the former account has too few coins ──

Each former account has its own outbox, which still closes the sessions that the account opened on the chain.
RESERVE_WEI pays for that.
"""

from collections.abc import Callable, Mapping
from typing import Final

from consensus.ids import Address, Millis
from node.accounts import calls
from node.chain.contract_calls import Order, pay, pay_lucid
from node.chain.execution.transactions import FEE_WEI
from node.chain.follower import Chain
from node.chain.outbox import IN_BLOCK, CallState, Outbox
from node.control.server import ControlServer, Request
from node.exits import UnavailableError

COLLECT: Final = "collect"
"""The key prefix of these transfers in the outbox, the durable queue of an account's transactions."""
RESERVE_WEI: Final = 10**12
"""One millionth of a coin, enough for a few hundred transactions."""


class SweepApi:
    """The handler of the `collect` call, which moves funds from rotated-out accounts to the current one.

    `outboxes` holds each account's durable transaction queue, by address.
    """

    def __init__(
        self, chain: Chain, outboxes: Mapping[Address, Outbox], present: Outbox, now: Callable[[], Millis]
    ) -> None:
        self._chain = chain
        self._present = present
        self._now = now
        self._former = [outbox for outbox in outboxes.values() if outbox is not present]

    def register(self, control: ControlServer) -> None:
        """Register the `collect` call with the control socket."""
        control.register(calls.COLLECT, self._collect)

    async def _collect(self, request: Request[calls.CollectArguments]) -> calls.CollectResult:
        """Report the balances of the former accounts and sweep them. With `look`, only report them."""
        before = [await self._balances(outbox.address) for outbox in self._former]
        result: calls.CollectResult = {
            "to": self._present.address.hex(),
            "accounts": [*map(_format_balances, before)],
            "block": None,
        }
        await request.progress(result)
        if request.args.get("look") is True:
            return result
        for outbox in self._former:
            result["block"] = await self._sweep(outbox) or result["block"]
        left = [await self._balances(outbox.address) for outbox in self._former]
        return {**result, "left": [*map(_format_balances, left)]}

    async def _balances(self, account: Address) -> tuple[Address, int, int]:
        """Return an account with its balances of coins and LUCID, in base units."""
        _, wei = await self._chain.account_of(account)
        return account, wei, await self._chain.executor.lucid(self._chain.head, account)

    async def _sweep(self, former: Outbox) -> int | None:
        """Move a former account's funds to the current one. Return the last transfer's block, if any."""
        to = self._present.address
        block = None
        _, wei, lucid = await self._balances(former.address)
        if lucid:
            order = pay_lucid(to, lucid)
            if wei < order.gas * FEE_WEI:
                await self._transfer(self._present, (former.address, "fee"), pay(former.address), order.gas * FEE_WEI)
            block = await self._transfer(former, (former.address, "lucid"), order)
            _, wei, _ = await self._balances(former.address)
        coins = pay(to)
        if (value := wei - RESERVE_WEI - coins.gas * FEE_WEI) > 0:
            block = await self._transfer(former, (former.address, "coins"), coins, value)
        return block

    async def _transfer(self, outbox: Outbox, what: tuple[Address, str], order: Order, value: int = 0) -> int | None:
        """Make a transfer once and wait for its block. If an earlier request already sent it, wait for that one."""
        key = (COLLECT, *what)
        await outbox.delete_finished(key)
        await outbox.want(key, order, self._now(), value)
        status = await outbox.reach(key, IN_BLOCK)
        if status.state is CallState.FAILED:
            raise UnavailableError(f"a transfer from 0x{outbox.address.hex()} was not confirmed: try again")
        return status.block


def _format_balances(left: tuple[Address, int, int]) -> calls.FormerBalance:
    """Format balances as strings, because base units can overflow other languages' numbers."""
    account, wei, lucid = left
    return {"account": account.hex(), "wei": str(wei), "lucid": str(lucid)}
