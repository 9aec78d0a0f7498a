"""Coins and LUCID of the node's account, sent where its owner says.

    account send ──→ outbox: durable, with the account's next number, signed anew where something else took it ──→ a block

So a transfer neither vanishes nor happens twice, whatever else the node has to say on the chain meanwhile.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

from consensus.ids import Address, Millis
from node.chain.contract_calls import pay, pay_lucid
from node.chain.execution.transactions import FEE_WEI
from node.chain.follower import Chain
from node.chain.outbox import IN_BLOCK, CallState, Outbox
from node.control.server import Control, Request
from node.exits import UnavailableError, UsageError

COINS: Final = "coins"
"""What the outbox knows transfers by, with a name that whoever asks has given."""


class Paying:
    """Transfers from one account."""

    def __init__(self, chain: Chain, outbox: Outbox, now: Callable[[], Millis]) -> None:
        self._chain, self._outbox, self._now = chain, outbox, now

    def offer(self, control: Control) -> None:
        """Add the call to the table."""
        control.add("send_coins", self._send)

    async def _send(self, request: Request) -> Mapping[str, Any]:
        """Have a transfer made, and wait until it is in a block; asked again by the same name it is the same one."""
        try:
            to, amount = Address(bytes.fromhex(request.text("to"))), int(request.text("amount"))
            name = bytes.fromhex(request.text("name"))
        except ValueError:
            raise UsageError("a transfer has a name, an address and an amount") from None
        is_lucid = request.args.get("lucid") is True
        if len(to) != 20 or not 0 < amount < 1 << (256 if is_lucid else 64) or not 0 < len(name) <= 32:
            raise UsageError("a transfer has an address of 20 bytes and an amount above 0, of coins 18 at the most")
        order, value = (pay_lucid(to, amount), 0) if is_lucid else (pay(to), amount)
        key = (COINS, name)
        if not self._outbox.wants(key):
            _, wei = await self._chain.account_of(self._outbox.address)
            if value + order.gas * FEE_WEI > wei:
                takes = _spelled(value + order.gas * FEE_WEI)
                raise UnavailableError(
                    f"the account 0x{self._outbox.address.hex()} has {_spelled(wei)} coins, and this takes {takes} at the most: "
                    "a node is given some with each ERA for which it registers"
                )
            if is_lucid and amount > (has := await self._chain.executor.lucid(self._chain.head, self._outbox.address)):
                raise UnavailableError(f"the account has {_spelled(has)} LUCID, and this takes {_spelled(amount)}")
            await self._outbox.want(key, order, self._now(), value)
        status = await self._outbox.reach(key, IN_BLOCK)
        if status.state is CallState.FAILED:
            raise UnavailableError("the chain refused the transfer: nothing was sent")
        return {"from": self._outbox.address, "to": to, "amount": str(amount), "block": status.block}


def _spelled(amount: int) -> str:
    return f"{amount / 10**18:.6g}"
