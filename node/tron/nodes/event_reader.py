"""Reads a contract's events from one TRON node, and checks that the node has them.

`eth_getLogs` returns an empty list, not an error, for blocks that the node received while JSON-RPC or its transaction
history was off, such as those of a snapshot. So sample blocks are compared with the token transfers that they contain.

Source: java-tron 4.8.0 (Manager.java `processBlock`, LogBlockQuery.java, LogMatch.java, LogFilterWrapper.java).
"""

import re
from collections import Counter
from collections.abc import Sequence
from typing import Any, Final

import trio

from consensus.ids import Address
from node.exits import UnavailableError
from node.tron import responses
from node.tron.nodes.chain_reader import ChainReader
from node.tron.nodes.connection import QueryTooLargeError, TronConnection
from node.tron.nodes.receipts import ReceiptReader
from node.tron.responses import BadTronResponseError, TronLog

LOG_BLOCKS_MAX: Final = 5000
"""The largest block range that java-tron accepts in one event query by default."""
TIMEOUTS_MAX: Final = 5
"""How many queries in a row may time out, each a quarter as large as the one before."""
GROW_AFTER: Final = 8
"""The successful queries after which a reduced range is first doubled."""
EDGE_BLOCKS: Final = 4
"""How many blocks at each end of a scan are searched for a transfer."""
QUIET_BLOCKS: Final = 50_000
"""The distance to the next sample after one without transfers. Only a test network has such blocks."""
SAMPLES_MAX: Final = 4096
"""How many samples are cached."""
TRANSFER_CALL: Final = bytes.fromhex("a9059cbb")
"""The selector of `transfer(address,uint256)`."""
_STATED_RANGE: Final = re.compile(r"(?i)range\D{0,30}?([1-9][\d,]{1,8})\b|\b([1-9][\d,]{1,8})[ -](?:block|range)")


class QueryRange:
    """The number of blocks to request at once. Each failed attempt to grow makes the next one four times as rare."""

    def __init__(self) -> None:
        self.size = LOG_BLOCKS_MAX
        self._ceiling = LOG_BLOCKS_MAX
        self._successes = 0
        self._patience = GROW_AFTER
        self._is_trial = False

    def note_success(self) -> None:
        """Record a query that the node completed."""
        self._successes += 1
        self._is_trial &= self._successes < GROW_AFTER
        if self._successes >= self._patience and self.size < self._ceiling:
            self.size = min(self._ceiling, 2 * self.size)
            self._successes = 0
            self._is_trial = True

    def note_failure(self, tried: int, error: QueryTooLargeError) -> None:
        """Record that a query of `tried` blocks failed."""
        stated = _STATED_RANGE.search(error.said)
        if stated is not None and (limit := int((stated[1] or stated[2]).replace(",", ""))) < tried:
            self.size = self._ceiling = limit
        else:
            self.size = max(1, tried // (4 if error.is_slow and not self._is_trial else 2))
        if self._is_trial:
            self._patience *= 4
        self._successes = 0
        self._is_trial = False


class EventReader:
    """Reads events in ranges that one node can serve. Every method can raise UnavailableError."""

    def __init__(self, connection: TronConnection, chain: ChainReader, receipts: ReceiptReader) -> None:
        self._connection = connection
        self._chain = chain
        self._receipts = receipts
        self._range = QueryRange()
        self._token: Address | None = None
        """A token that had events in the last sample. Its events are much smaller than a whole block."""
        self._empty: set[int] = set()
        """The sampled blocks that have no transfers."""
        self._quiet_since: int | None = None
        self._sampling = trio.Lock()
        self._confirmed = (0, -1)
        """The number of samples that have confirmed the index, and the block of the last one."""

    async def logs(self, contract: Address, topics: Sequence[bytes | None], first: int, last: int) -> list[TronLog]:
        """Return the events that the node's index lists for a range of solid blocks."""
        if last > self._chain.solid_number and last > (await self._chain.solid()).ref.number:
            raise UnavailableError(
                f"block {last} is not final yet on the TRON node {self._connection.name}: wait until it has caught up"
            )
        logs: list[TronLog] = []
        timeouts = 0
        while first <= last:
            end = min(last, first + self._range.size - 1)
            try:
                logs += await self._query(contract, topics, first, end, can_split=True)
            except QueryTooLargeError as error:
                timeouts += error.is_slow
                if first == end or timeouts >= TIMEOUTS_MAX:
                    self._range = QueryRange()  # the size was not the cause
                    raise UnavailableError(
                        f"the TRON node {self._connection.name} does not return the events of block {first} "
                        f"({error.said}): try again later, or use another node"
                    ) from error
                self._range.note_failure(end - first + 1, error)
                continue
            self._range.note_success()
            timeouts = 0
            first = end + 1
        return logs

    async def _query(
        self, contract: Address, topics: Sequence[bytes | None], first: int, last: int, *, can_split: bool = False
    ) -> list[TronLog]:
        wanted = [None if topic is None else "0x" + topic.hex() for topic in topics]
        asked = {"address": "0x" + contract.hex(), "topics": wanted, "fromBlock": hex(first), "toBlock": hex(last)}

        def is_wanted(log: TronLog) -> bool:
            fits = all(topic is None or log.topics[at : at + 1] == (topic,) for at, topic in enumerate(topics))
            return fits and log.contract == contract and first <= log.block <= last

        def read(result: Any) -> list[TronLog]:
            logs = responses.logs_in(result)
            if not all(map(is_wanted, logs)):
                raise BadTronResponseError("it contains events that were not requested")
            if len(set(logs)) < len(logs):
                raise BadTronResponseError("it lists an event twice")
            return logs

        return await self._connection.call("eth_getLogs", [asked], read, can_split=can_split)

    async def check_edge(self, blocks: range) -> None:
        """Check the index at the first of the given blocks that has a transfer."""
        for number in blocks[:EDGE_BLOCKS]:
            if await self._sample(number):
                return

    async def check_inside(self, number: int) -> None:
        """Check the index at a block, unless a nearby sample had no transfers."""
        if self._quiet_since is None or not 0 <= number - self._quiet_since < QUIET_BLOCKS:
            self._quiet_since = None if await self._sample(number) else number

    async def _sample(self, number: int) -> bool:
        """Return True if the index covers a block, or False if the block cannot show that. Raises if it does not.

        Concurrent scans share a sample. Later ones take their own, because a provider may have changed its server.
        """
        before, _ = self._confirmed
        async with self._sampling:
            count, block = self._confirmed
            if count > before and block == number:
                return True
            is_covered = await self._compare(number)
            if is_covered:
                self._confirmed = count + 1, number
            return is_covered

    async def _compare(self, number: int) -> bool:
        if number in self._empty:
            return False
        if self._token is not None and await self._query(self._token, [], number, number):
            return True
        self._token = None
        transfers = [
            (transaction.callee, transaction.txid)
            for transaction in await self._chain.transactions(number)
            if transaction.callee and transaction.selector == TRANSFER_CALL and transaction.result == "SUCCESS"
        ]
        if not transfers:
            if len(self._empty) >= SAMPLES_MAX:
                self._empty.clear()
            self._empty.add(number)
            return False
        ((token, _),) = Counter(callee for callee, _ in transfers).most_common(1)
        if await self._query(token, [], number, number):
            self._token = token
            return True
        receipt = await self._receipts.receipt(dict(transfers)[token])
        if receipt is not None and all(log.contract != token for log in receipt.logs):
            return False  # this contract's `transfer` emits nothing
        fix = 'storage.transHistory.switch = "on"' if receipt is None else "node.jsonrpc.httpFullNodeEnable = true"
        raise UnavailableError(
            f"the TRON node {self._connection.name} has no log index for block {number}, so it would omit events: "
            f"use a node that was already running with {fix} at that time"
        )
