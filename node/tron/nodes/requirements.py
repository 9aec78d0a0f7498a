"""Checks a TRON node against what payouts need from it. It spends nothing.

Source: docs/reference/payouts.md, "Requirements".
"""

import time
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final, NamedTuple

import trio

from consensus.ids import Address, Digest, Millis
from consensus.time_units import DAY_MS
from node.exits import UnavailableError
from node.tron.responses import BUSY, BlockAt, broadcast_in, quantity
from node.tron.transactions import SignedTransaction, TrxTransfer, draft

if TYPE_CHECKING:
    from node.tron.nodes.client import TronNode  # imports httpcore, which the daemon does not need

CHECK_S: Final = 90.0
"""The time for all checks of one node, which allows for two bans."""
BEHIND_S: Final = 600
"""The age at which a node's solid block shows that it is not in sync. Normally the age is about a minute."""
HISTORY_DAYS: Final = 60
"""The last finished payout period of 30 days began at most this long ago."""
_DECIMALS: Final = bytes.fromhex("313ce567")
"""The selector of `decimals()`."""
_NOBODY: Final = Address(bytes(20))


class TronProblem(NamedTuple):
    """A requirement that a node does not meet."""

    requirement: str
    """One of `REQUIREMENTS`."""
    message: str


REQUIREMENTS: Final = ("reach", "network", "sync", "sending", "calls", "receipts", "history", "events")


class NodeCheck:
    """One run of the checks on one node. `genesis` and `token` are those of the network's payouts, if it has any."""

    def __init__(self, node: "TronNode", genesis: Digest | None, token: Address | None) -> None:
        self._node = node
        self._genesis = genesis
        self._token = token
        self._problems: list[TronProblem] = []
        self._solid: BlockAt
        self._oldest: int
        """The first block of the history that payouts need, or the node's first if that is later."""

    async def run(self) -> list[TronProblem]:
        """Return the node's problems. After a failure of the first checks, the others would only repeat it."""
        with trio.move_on_after(CHECK_S) as scope:
            if await self._passes("reach", self._reach) and await self._passes("network", self._network):
                await self._passes("sync", self._sync)
                await self._passes("sending", self._sending)
                await self._passes("calls", self._calls)
                await self._passes("receipts", self._receipts)
                await self._passes("history", self._history)
                await self._passes("events", self._events)
        if scope.cancelled_caught:
            why = f"the TRON node {self._node.name} did not complete the checks within {CHECK_S:g} s"
            self._problems.append(TronProblem("reach", f"{why}: try again later, or use another node"))
        return self._problems

    async def _passes(self, requirement: str, check: Callable[[], Awaitable[None]]) -> bool:
        try:
            await check()
        except UnavailableError as error:
            self._problems.append(TronProblem(requirement, str(error)))
            return False
        return True

    async def _reach(self) -> None:
        await self._node.prices()
        self._solid = await self._node.chain.solid()
        self._oldest = self._solid.ref.number

    async def _network(self) -> None:
        node = self._node
        actual = (await node.chain.block(0)).ref.id
        if self._genesis not in {None, actual}:
            raise UnavailableError(
                f"the TRON node {node.name} belongs to another TRON network, whose genesis block is "
                f"{actual.hex()}: replace it in tron.nodes"
            )
        if await node.chain.block(self._solid.ref.number) != self._solid:
            raise UnavailableError(
                f"the TRON node {node.name} reports different blocks on /wallet and /walletsolidity: check the "
                "option solidity in tron.nodes"
            )

    async def _sync(self) -> None:
        if (age_s := int(time.time()) - self._solid.time // 1000) > BEHIND_S:
            raise UnavailableError(
                f"the newest final block of the TRON node {self._node.name} is {age_s // 60:,} minutes old: wait "
                "until it has caught up, or use another node"
            )

    async def _sending(self) -> None:
        """Broadcast an unsigned transaction that has expired. java-tron looks at its own state before it refuses it."""
        node, solid = self._node, self._solid
        await node.account(_NOBODY)
        raw = draft(TrxTransfer(_NOBODY, _NOBODY, 0), solid.ref, solid.time, solid.time)
        body = {"transaction": SignedTransaction(raw, ()).wire.hex()}
        refusal = await node.connection.ask("wallet/broadcasthex", body, broadcast_in)
        code, message = refusal or ("", "")
        if code in BUSY:
            raise UnavailableError(
                f"the TRON node {node.name} accepts no transactions ({node.connection.quote(f'{code}: {message}')}), "
                "because it has too few peers or is overloaded: check its connection to TRON, or use another node"
            )

    async def _calls(self) -> None:
        # Without a token, the call deploys an empty contract.
        data = b"\0" if self._token is None else _DECIMALS
        await self._node.view(self._token, data, _NOBODY)
        await self._node.solid_view(self._token, data, _NOBODY)

    async def _receipts(self) -> None:
        transactions = await self._node.chain.transactions(self._solid.ref.number) if self._solid.ref.number else []
        name = transactions[0].txid if transactions else Digest(bytes(32))
        if await self._node.receipts.receipt(name) is None and transactions:
            raise UnavailableError(
                f"the TRON node {self._node.name} keeps no receipts, and therefore no events: set "
                'storage.transHistory.switch = "on" in java-tron, or use another node'
            )
        await self._node.receipts.find_transaction(name, self._solid)

    async def _history(self) -> None:
        since = Millis(self._solid.time - HISTORY_DAYS * DAY_MS)
        self._oldest, is_complete = await self._node.chain.oldest_since(since, self._solid)
        if not is_complete:
            days = (self._solid.time - (await self._node.chain.block(self._oldest)).time) // DAY_MS
            raise UnavailableError(
                f"the TRON node {self._node.name} has the blocks of only {days} of the last {HISTORY_DAYS} days, so "
                "it cannot report the income of a period that began earlier: keep it running, or use a full node"
            )

    async def _events(self) -> None:
        node = self._node
        chain = await node.connection.call("eth_chainId", [], lambda result: quantity({"result": result}, "result"))
        if chain != int.from_bytes((await node.chain.block(0)).ref.id[-4:]):
            raise UnavailableError(
                f"the JSON-RPC API of the TRON node {node.name} belongs to another chain: check the option jsonrpc in "
                "tron.nodes"
            )
        newest = self._solid.ref.number
        blocks = range(max(1, self._oldest), newest + 1)
        await node.events.logs(self._token or _NOBODY, [bytes(32)], newest, newest)
        await node.events.check_edge(blocks[::-1])
        await node.events.check_edge(blocks)
