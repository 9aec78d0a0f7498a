"""Several nodes of TRON as one that is believed: what two of them say, run by different people, is compared.

One that answers is enough only where one alone is configured; who signs is told so.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Any, Final, TypeVar

import trio

from consensus.errors import LucidError
from consensus.ids import Address, Digest, Millis
from node.exits import UnavailableError
from node.tron.responses import BlockAt, Outcome, OutcomeState, Prices, TronAccount, TronLog, Viewed
from node.tron.transactions import SignedTransaction

if TYPE_CHECKING:
    from node.tron.client import TronNode  # brings httpx, which the daemon has no use for

COMPARED: Final = 2
TRIES: Final = 4
"""How often two nodes may differ in what moves: one has heard of a block that the other has not."""
AGAIN_S: Final = 1.0
SPREAD_S: Final = 5.0
"""How long the other nodes may still take a transaction, after the first one."""
SHOWN_MAX: Final = 120
Found = TypeVar("Found")


class BroadcastRefusedError(LucidError):
    """No node takes a transaction; the message says why."""


class TronNodes:
    """Questions to all nodes that are configured, answered by the first two."""

    def __init__(self, nodes: "Sequence[TronNode]") -> None:
        self._nodes = nodes

    async def _asked(self, ask: "Callable[[TronNode], Awaitable[Found]]") -> "list[tuple[TronNode, Found]]":
        """The first answers, as many as are compared; raises Unavailable with what the others said."""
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

    async def _agreed(
        self,
        what: str,
        ask: "Callable[[TronNode], Awaitable[Found]]",
        compared: Callable[[Found], Any] = lambda found: found,
        tries: int = TRIES,
    ) -> Found:
        """What two nodes say alike; raises Unavailable, which names both where they differ."""
        while True:
            (first, one), *others = await self._asked(ask)
            differing = [(node, other) for node, other in others if compared(other) != compared(one)]
            if not differing:
                return one
            tries -= 1
            if not tries:
                second, other = differing[0]
                raise UnavailableError(
                    f"two TRON nodes contradict one another about {what}: {first.name} says {_shown(compared(one))}, and "
                    f"{second.name} {_shown(compared(other))}. Nothing is signed on that: name another node in tron.nodes"
                )
            await trio.sleep(AGAIN_S)

    async def head(self) -> BlockAt:
        """The newest block that stays, by both."""
        solid = [found for _, found in await self._asked(lambda node: node.solid())]
        if len(solid) == 1:
            return solid[0]
        number = min(one.ref.number for one in solid)
        return await self.block(number)

    async def block(self, number: int) -> BlockAt:
        """A block by its number."""
        return await self._agreed(f"block {number}", lambda node: node.block(number), tries=1)

    async def genesis(self) -> Digest:
        """The id of the first block, which names the network."""
        return (await self.block(0)).ref.id

    async def account(self, address: Address) -> TronAccount:
        """What an account has; what its resources have left moves by the second, and is one node's."""
        return await self._agreed(
            "an account",
            lambda node: node.account(address),
            lambda one: (one.sun, one.staked, one.lent, one.unfreezing, one.owner_permission, one.actives),
        )

    async def view(self, contract: Address | None, data: bytes, caller: Address, value: int = 0) -> Viewed:
        """What would come of a call."""
        return await self._agreed("a contract", lambda node: node.view(contract, data, caller, value))

    async def prices(self) -> Prices:
        """What TRON takes."""
        return await self._agreed("prices", lambda node: node.prices())

    async def logs(
        self, contract: Address, topics: Sequence[bytes | None], since: Millis, until: Millis
    ) -> list[TronLog]:
        """A contract's events from one time up to another, all of them, and solid."""

        async def ask(node: "TronNode") -> list[TronLog]:
            solid = await node.solid()
            first, end = await node.first_since(since, solid), await node.first_since(until, solid)
            return await node.logs(contract, topics, first, end - 1)

        return await self._agreed("events", ask, tries=1)

    async def send(self, signed: SignedTransaction) -> None:
        """Hand a transaction to all; raises BroadcastRefused, Unavailable where none took it."""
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
        """What has become of a transaction: waiting, unless both have seen its end."""
        found = [one for _, one in await self._asked(lambda node: node.outcome(name, expires_ms))]
        if any(one.state is OutcomeState.WAITING for one in found):
            return Outcome(OutcomeState.WAITING)
        return await self._agreed("a transaction", lambda node: node.outcome(name, expires_ms), tries=1)


def _shown(what: Any) -> str:
    text = str(
        [bytes(one).hex() if isinstance(one, bytes) else one for one in what] if isinstance(what, tuple) else what
    )
    return text if len(text) <= SHOWN_MAX else text[:SHOWN_MAX] + "…"
