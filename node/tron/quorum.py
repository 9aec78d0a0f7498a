"""Queries several independently operated TRON nodes, and trusts a result only if two agree.

A single response is enough only if a single node is configured; signers are warned of that.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Any, Final, TypeVar

import trio

from consensus.errors import LucidError
from consensus.ids import Address, Digest, Millis
from node.exits import UnavailableError
from node.tron.responses import BlockAt, Outcome, OutcomeState, Prices, SimulationResult, TronAccount, TronLog
from node.tron.transactions import SignedTransaction

if TYPE_CHECKING:
    from node.tron.client import TronNode  # imports httpx, which the daemon does not need

COMPARED: Final = 2
TRIES: Final = 4
"""How often to query a changing value before reporting a disagreement. One node may be a block ahead."""
AGAIN_S: Final = 1.0
SPREAD_S: Final = 5.0
"""How long the other nodes get to accept a transaction after the first one has."""
SHOWN_MAX: Final = 120
Found = TypeVar("Found")


class BroadcastRefusedError(LucidError):
    """Every node rejected a transaction; the message gives the reasons."""


class TronNodes:
    """Sends each query to all configured nodes and compares the first two responses."""

    def __init__(self, nodes: "Sequence[TronNode]") -> None:
        self._nodes = nodes

    async def _collect(self, ask: "Callable[[TronNode], Awaitable[Found]]") -> "list[tuple[TronNode, Found]]":
        """Return the first responses, as many as are compared. Raises UnavailableError with the other nodes' errors."""
        found: list[tuple[TronNode, Found]] = []
        failed: list[str] = []
        wanted = min(COMPARED, len(self._nodes))
        async with trio.open_nursery() as nursery:

            async def one(node: "TronNode") -> None:
                try:
                    found.append((node, await ask(node)))
                except UnavailableError as error:
                    failed.append(str(error))
                if len(found) == wanted or len(failed) > len(self._nodes) - wanted:
                    nursery.cancel_scope.cancel()

            for node in self._nodes:
                nursery.start_soon(one, node)
        if len(found) < wanted:
            raise UnavailableError("; ".join(failed))
        return found[:wanted]

    async def _require_agreement(
        self,
        what: str,
        ask: "Callable[[TronNode], Awaitable[Found]]",
        compared: Callable[[Found], Any] = lambda found: found,
        tries: int = TRIES,
    ) -> Found:
        """Return the result on which two nodes agree. Raises UnavailableError, naming both, if they keep
        disagreeing.
        """
        while True:
            (first, one), *others = await self._collect(ask)
            differing = [(node, other) for node, other in others if compared(other) != compared(one)]
            if not differing:
                return one
            tries -= 1
            if not tries:
                second, other = differing[0]
                raise UnavailableError(
                    f"two TRON nodes disagree about {what}: {first.name} reports {_abbreviate(compared(one))}, but "
                    f"{second.name} reports {_abbreviate(compared(other))}. Nothing is signed until they agree: "
                    "choose another node in tron.nodes"
                )
            await trio.sleep(AGAIN_S)

    async def head(self) -> BlockAt:
        """Return the newest block that both TRON nodes consider solid (final)."""
        solid = [found for _, found in await self._collect(lambda node: node.solid())]
        if len(solid) == 1:
            return solid[0]
        number = min(block.ref.number for block in solid)
        return await self.block(number)

    async def block(self, number: int) -> BlockAt:
        """Return the TRON block at the given height, once two nodes agree on it."""
        return await self._require_agreement(f"block {number}", lambda node: node.block(number), tries=1)

    async def genesis(self) -> Digest:
        """Return the ID of the first block, which identifies the TRON network."""
        return (await self.block(0)).ref.id

    async def account(self, address: Address) -> TronAccount:
        """Return an account's state. Remaining resources change every second, so they come from one node only."""
        return await self._require_agreement(
            "an account",
            lambda node: node.account(address),
            lambda account: (
                account.sun,
                account.staked,
                account.lent,
                account.unfreezing,
                account.owner_permission,
                account.actives,
            ),
        )

    async def view(self, contract: Address | None, data: bytes, caller: Address, value: int = 0) -> SimulationResult:
        """Simulate a contract call without sending a transaction, and return the result on which two nodes agree."""
        return await self._require_agreement("a contract", lambda node: node.view(contract, data, caller, value))

    async def prices(self) -> Prices:
        """Return TRON's current fee rates, such as the prices of energy and bandwidth."""
        return await self._require_agreement("prices", lambda node: node.prices())

    async def logs(
        self, contract: Address, topics: Sequence[bytes | None], since: Millis, until: Millis
    ) -> list[TronLog]:
        """Return all of a contract's events in final blocks between two times."""

        async def ask(node: "TronNode") -> list[TronLog]:
            solid = await node.solid()
            first, end = await node.first_since(since, solid), await node.first_since(until, solid)
            return await node.logs(contract, topics, first, end - 1)

        return await self._require_agreement("events", ask, tries=1)

    async def send(self, signed: SignedTransaction) -> None:
        """Broadcast to all nodes. Raises BroadcastRefusedError or UnavailableError if none accepts the transaction."""
        refused: list[str] = []
        failed: list[str] = []
        taken = 0
        async with trio.open_nursery() as nursery:

            async def one(node: "TronNode") -> None:
                nonlocal taken
                try:
                    why = await node.send(signed)
                except UnavailableError as error:
                    failed.append(str(error))
                    return
                if why is None:
                    taken += 1
                    nursery.cancel_scope.deadline = min(nursery.cancel_scope.deadline, trio.current_time() + SPREAD_S)
                else:
                    refused.append(f"{node.name}: {why}")

            for node in self._nodes:
                nursery.start_soon(one, node)
        if not taken:
            if refused:
                raise BroadcastRefusedError("; ".join(refused))
            raise UnavailableError("; ".join(failed))

    async def outcome(self, name: Digest, expires_ms: int) -> Outcome:
        """Return a transaction's outcome, which is WAITING until both nodes report a final one."""
        found = [outcome for _, outcome in await self._collect(lambda node: node.outcome(name, expires_ms))]
        if any(outcome.state is OutcomeState.WAITING for outcome in found):
            return Outcome(OutcomeState.WAITING)
        return await self._require_agreement("a transaction", lambda node: node.outcome(name, expires_ms), tries=1)


def _abbreviate(what: Any) -> str:
    text = str(
        [bytes(part).hex() if isinstance(part, bytes) else part for part in what] if isinstance(what, tuple) else what
    )
    return text if len(text) <= SHOWN_MAX else text[:SHOWN_MAX] + "…"
