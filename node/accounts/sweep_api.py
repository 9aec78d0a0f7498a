"""What is left at accounts that were rotated away, and its way to the account of now.

    former account ── LUCID, then coins but for RESERVE_WEI ──→ account of now
                   ←── the fee for it, where a former one has no coins left ──

Each former account has an outbox of its own, which still closes what the account opened on the chain; RESERVE_WEI pays for that.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

from consensus.ids import Address, Millis
from node.chain.contract_calls import Order, pay, pay_lucid
from node.chain.execution.transactions import FEE_WEI
from node.chain.follower import Chain
from node.chain.outbox import IN_BLOCK, CallState, Outbox
from node.control.server import Control, Request
from node.exits import UnavailableError

COLLECT: Final = "collect"
"""What an outbox knows these transfers by."""
RESERVE_WEI: Final = 10**12
"""A millionth of a coin: some hundred calls."""


class Collecting:
    """Moves what former accounts have to the present one; `outboxes` are those of all accounts, by address."""

    def __init__(
        self, chain: Chain, outboxes: Mapping[Address, Outbox], present: Outbox, now: Callable[[], Millis]
    ) -> None:
        self._chain, self._present, self._now = chain, present, now
        self._former = [one for one in outboxes.values() if one is not present]

    def offer(self, control: Control) -> None:
        """Add the call to the table."""
        control.add("collect", self._collect)

    async def _collect(self, request: Request) -> Mapping[str, Any]:
        """Say what is left where, and move it; with `look` say it only."""
        before = [await self._left(one.address) for one in self._former]
        found: dict[str, Any] = {"to": self._present.address, "accounts": [*map(_told, before)], "block": None}
        await request.progress(found)
        if request.args.get("look") is True:
            return found
        for one in self._former:
            found["block"] = await self._move(one) or found["block"]
        left = [await self._left(one.address) for one in self._former]
        return found | {"left": [*map(_told, left)]}

    async def _left(self, account: Address) -> tuple[Address, int, int]:
        """An account's coins and LUCID, in base units."""
        _, wei = await self._chain.account_of(account)
        return account, wei, await self._chain.executor.lucid(self._chain.head, account)

    async def _move(self, former: Outbox) -> int | None:
        """Have all of an account moved; the block in which the last of it was, if there was any."""
        to, block = self._present.address, None
        _, wei, lucid = await self._left(former.address)
        if lucid:
            order = pay_lucid(to, lucid)
            if wei < order.gas * FEE_WEI:
                await self._made(self._present, (former.address, "fee"), pay(former.address), order.gas * FEE_WEI)
            block = await self._made(former, (former.address, "lucid"), order)
            _, wei, _ = await self._left(former.address)
        coins = pay(to)
        if (value := wei - RESERVE_WEI - coins.gas * FEE_WEI) > 0:
            block = await self._made(former, (former.address, "coins"), coins, value)
        return block

    async def _made(self, outbox: Outbox, what: tuple[Address, str], order: Order, value: int = 0) -> int | None:
        """Have a transfer made once, and wait for its block; one that is on its way since an earlier command is followed."""
        key = (COLLECT, *what)
        await outbox.let_go(key)
        await outbox.want(key, order, self._now(), value)
        status = await outbox.reach(key, IN_BLOCK)
        if status.state is CallState.FAILED:
            raise UnavailableError(f"the chain refused a transfer of 0x{outbox.address.hex()}: ask again")
        return status.block


def _told(left: tuple[Address, int, int]) -> Mapping[str, Any]:
    """Base units as texts, which may not fit other languages' numbers."""
    account, wei, lucid = left
    return {"account": account, "wei": str(wei), "lucid": str(lucid)}
