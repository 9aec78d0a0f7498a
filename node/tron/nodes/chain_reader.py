"""Reads the blocks of one TRON node, which may be a lite node that has only the recent ones.

Source: java-tron 4.8.0, GetBlockServlet.java. `getblock` is the only block query that a lite node keeps open, and it
answers `{}` for a block that the node does not have.
"""

from datetime import UTC, datetime
from typing import Any, Final

import trio

from consensus.ids import Millis
from node.exits import UnavailableError
from node.tron import responses
from node.tron.nodes.connection import TronConnection
from node.tron.responses import BadTronResponseError, BlockAt, BlockTransaction, as_object

BLOCK_MS: Final = 3_000
CACHED_MAX: Final = 64
"""How many results of `first_since` are cached."""


class BlocksPrunedError(UnavailableError):
    """A TRON node does not have the blocks that a query needs. `oldest` is its first block, if that is known."""

    def __init__(self, name: str, what: str, oldest: BlockAt | None = None) -> None:
        kept = "" if oldest is None else f" before block {oldest.ref.number} of {_date(oldest.time)}"
        super().__init__(
            f"the TRON node {name} does not have {what}, because it has pruned the blocks{kept or ' of that time'}: "
            "use a full node, or a lite node that was already running then"
        )
        self.oldest = oldest


class ChainReader:
    """Finds one node's blocks by number or by time. Every method can raise UnavailableError."""

    def __init__(self, connection: TronConnection) -> None:
        self._connection = connection
        self._by_time: dict[Millis, int] = {}
        self._searching = trio.Lock()
        self.solid_number = -1
        """The number of the solid block that the node last reported."""

    async def solid(self) -> BlockAt:
        """Return the newest solid (final) block."""
        response = await self._connection.ask("walletsolidity/getblock", {"detail": False}, responses.block_in)
        self.solid_number = response.ref.number
        return response

    async def block(self, number: int) -> BlockAt:
        """Return the block at a height."""
        return (await self._require(number, detail=False))[0]

    async def transactions(self, number: int) -> list[BlockTransaction]:
        """Return the transactions of the block at a height. On mainnet they take several hundred kilobytes."""
        return (await self._require(number, detail=True))[1]

    async def _require(self, number: int, *, detail: bool) -> tuple[BlockAt, list[BlockTransaction]]:
        block = await self._fetch(number, detail=detail)
        if block is not None:
            return block
        if number > (await self.solid()).ref.number:
            raise UnavailableError(
                f"the TRON node {self._connection.name} does not have block {number} yet: wait until it has caught up"
            )
        raise BlocksPrunedError(self._connection.name, f"block {number}")

    async def _fetch(self, number: int, *, detail: bool = False) -> tuple[BlockAt, list[BlockTransaction]] | None:
        def read(response: Any) -> tuple[BlockAt, list[BlockTransaction]] | None:
            if not as_object(response):
                return None
            block = responses.block_in(response)
            if block.ref.number != number:
                raise BadTronResponseError(f"got block {block.ref.number} instead of {number}")
            return block, responses.transactions_in(response) if detail else []

        return await self._connection.ask("wallet/getblock", {"id_or_num": str(number), "detail": detail}, read)

    async def first_since(self, time: Millis, solid: BlockAt) -> int:
        """Return the number of the first block at or after a time, not counting block 0, which has no time.

        Raises BlocksPrunedError, or UnavailableError if a block before that time may still follow `solid`.
        """
        if time > solid.time + 1:
            raise UnavailableError(
                f"TRON's blocks are final only up to Unix time {solid.time} ms, but {time} is needed: "
                "try again in a minute"
            )
        if time > solid.time:
            return solid.ref.number + 1
        async with self._searching:  # concurrent scans ask for the same times
            if time not in self._by_time:
                if len(self._by_time) >= CACHED_MAX:
                    self._by_time.clear()
                self._by_time[time] = await self._search(time, solid)
            return self._by_time[time]

    async def oldest_since(self, time: Millis, solid: BlockAt) -> tuple[int, bool]:
        """Return the node's first block since a time, and whether no block since then is pruned."""
        try:
            return await self.first_since(time, solid), True
        except BlocksPrunedError as error:
            return (error.oldest or solid).ref.number, False

    async def _search(self, time: Millis, solid: BlockAt) -> int:
        """Approach a time from the newest block, so that no block much older than needed is requested.

        The first block at or after `time` is always above `below` and at most `high`, and each step narrows that.
        Blocks come at nearly equal intervals, so interpolation needs a few requests where bisection would need 25.
        There are two phases:

        Until a block is too early, the search steps back by the spacing seen so far. From the sixth step on, the least
        step doubles, so that an irregular chain cannot make it creep. Afterwards it interpolates between the two
        bounds. Every third step bisects, which bounds the worst case, and so does every step while the lower bound is
        pruned and has no time.
        """
        high = solid
        low: BlockAt | None = None
        below = 0  # the highest block that is known to be too early, or to be pruned
        steps = 0
        while high.ref.number - below > 1:
            between = high.ref.number - below
            if not below:
                # Stop 2 % short, because missed slots make the block later than the time suggests.
                behind = solid.ref.number - high.ref.number
                spacing = max(1, (solid.time - high.time) // behind) if behind else BLOCK_MS
                back = max((high.time - time) * 98 // (100 * spacing), 1 << max(0, steps - 5))
            elif low is None or steps % 3 == 0:
                back = between // 2
            else:
                back = between * (high.time - time) // max(1, high.time - low.time)
            steps += 1
            number = high.ref.number - min(max(back, 1), between - 1)
            block = await self._fetch(number)
            if block is None:
                below, low = number, None
            elif block[0].time < time:
                below, low = number, block[0]
            elif block[0].time == time:
                return number
            else:
                high = block[0]
        if below and low is None and high.time > time:
            raise BlocksPrunedError(self._connection.name, f"the blocks since {_date(time)}", high)
        return max(1, high.ref.number)


def _date(time: Millis) -> str:
    try:
        return f"{datetime.fromtimestamp(time // 1000, UTC):%Y-%m-%d %H:%M} UTC"
    except (ValueError, OverflowError, OSError):
        return f"Unix time {time} ms"
