"""The handler that sends coins or LUCID from the node's account.

A transfer goes through the durable outbox, which assigns the account's next nonce and signs again if another
transaction has used it. So a transfer is neither lost nor made twice, whatever else the node sends meanwhile.
"""

from collections.abc import Callable
from typing import Final

from consensus.ids import Address, Millis
from node.accounts import calls
from node.chain.contract_calls import pay, pay_lucid
from node.chain.execution.transactions import FEE_WEI
from node.chain.follower import Chain
from node.chain.outbox import IN_BLOCK, CallState, Outbox
from node.control.server import ControlServer, Request
from node.exits import UnavailableError, UsageError
from node.text.amounts import format_coins

COINS: Final = "coins"
"""The key prefix of transfers in the outbox, the account's durable transaction queue. The caller chooses the rest."""
OUTCOME_UNKNOWN: Final = (
    "the transfer may have been made, because this node skipped the blocks of that time for a checkpoint: "
    "ask the recipient whether it arrived before you make a new one"
)


class TransferApi:
    """The handler of `send_coins` for one account."""

    def __init__(self, chain: Chain, outbox: Outbox, now: Callable[[], Millis]) -> None:
        self._chain = chain
        self._outbox = outbox
        self._now = now

    def register(self, control: ControlServer) -> None:
        """Register the `send_coins` call with the control socket."""
        control.register(calls.SEND_COINS, self._send)

    async def _send(self, request: Request[calls.SendCoinsArguments]) -> calls.SendCoinsResult:
        """Make a transfer and wait until it is in a block. Repeating a request with the same name sends nothing new."""
        try:
            to = Address(bytes.fromhex(request.args["to"]))
            amount = int(request.args["amount"])
            name = bytes.fromhex(request.args["name"])
        except ValueError:
            raise UsageError("a transfer requires a name and an address in hex, and a decimal amount") from None
        is_lucid = request.args.get("lucid") is True
        if len(to) != 20 or not 0 < amount < 1 << (256 if is_lucid else 64) or not 0 < len(name) <= 32:
            raise UsageError("a transfer requires a 20-byte address and an amount above 0 (at most 18 coins)")
        order, value = (pay_lucid(to, amount), 0) if is_lucid else (pay(to), amount)
        key = (COINS, name)
        if not self._outbox.wants(key):
            _, wei = await self._chain.account_of(self._outbox.address)
            if value + order.gas * FEE_WEI > wei:
                takes = format_coins(value + order.gas * FEE_WEI)
                raise UnavailableError(
                    f"the account 0x{self._outbox.address.hex()} has {format_coins(wei)} coins, "
                    f"but this costs up to {takes}: a node receives coins for each era in which it registers"
                )
            if is_lucid and amount > (has := await self._chain.executor.lucid(self._chain.head, self._outbox.address)):
                raise UnavailableError(
                    f"the account has {format_coins(has)} LUCID, but this transfer requires {format_coins(amount)}"
                )
            await self._outbox.want(key, order, self._now(), value)
        status = await self._outbox.reach(key, IN_BLOCK)
        if status.is_unknown:
            raise UnavailableError(OUTCOME_UNKNOWN)
        if status.state is CallState.FAILED:
            raise UnavailableError("the chain rejected the transfer: nothing was sent")
        return {"from": self._outbox.address.hex(), "to": to.hex(), "amount": str(amount), "block": status.block}
