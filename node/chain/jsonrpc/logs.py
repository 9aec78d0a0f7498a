"""Log queries and filters for the JSON-RPC API: by block range, or since the last poll.

    filter ── `read_filter` ──→ criteria ──→ matching logs
    old head, new head ── `ChainLogs.since` ──→ the old branch's logs marked as removed, then the new branch's

After a reorganisation, a poll reports both branches. Source: the Ethereum execution APIs; go-ethereum's limits.
"""

import secrets
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, Final, NamedTuple

from consensus.ids import Address, Digest
from node.chain.execution import index
from node.chain.execution.evm import Evm
from node.chain.jsonrpc.views import RpcError, as_address, as_hash, as_quantity, data, log_of, quantity

BLOCKS_MAX: Final = 300_000
"""The maximum block range per query, which is more than a year of slots."""
LOGS_MAX: Final = 10_000
FILTERS_MAX: Final = 1_024
ALTERNATIVES_MAX: Final = 1_000
"""The maximum number of addresses, or of topics in one position."""
INVALID = -32602
REFUSED = -32000
TOO_MUCH = -32005
PRUNED = 4444
NO_HISTORY: Final = (
    "pruned history unavailable: start at the oldest block that eth_capabilities reports, "
    'or use a node with `keep = ""` under [chain]'
)


def has_body(evm: Evm, name: Digest | None) -> bool:
    """Return whether a block's transactions and receipts are stored. A checkpoint brings only its block's header."""
    return name is not None and (name == evm.genesis or evm.payload(name) is not None)


class EthLogFilter(NamedTuple):
    """Log filter criteria: a set of addresses and a set of topics for each position. None matches anything."""

    addresses: Collection[Address] | None
    topics: tuple[Collection[Digest] | None, ...]
    first: int
    last: int | None

    def may_be_in(self, row: bytes) -> bool:
        """Return whether an encoded receipts row may match. This avoids decoding most rows."""
        groups: tuple[Collection[bytes] | None, ...] = (self.addresses, *self.topics)
        return all(group is None or any(value in row for value in group) for group in groups)

    def matches(self, log: index.EmittedLog) -> bool:
        """Return whether a log matches."""
        return (
            (self.addresses is None or log.address in self.addresses)
            and len(self.topics) <= len(log.topics)
            and all(group is None or at in group for group, at in zip(self.topics, log.topics, strict=False))
        )


def read_filter(criteria: Any) -> EthLogFilter:
    """Parse a filter object. Raises RpcError."""
    if not isinstance(criteria, Mapping):
        raise RpcError(INVALID, "a filter must be an object with fromBlock, toBlock or blockHash, address and topics")
    topics = criteria.get("topics") or []
    if len(topics) > 4:
        raise RpcError(INVALID, "exceed max topics: a log has at most four")
    return EthLogFilter(
        _alternatives(criteria.get("address"), as_address),
        tuple(_alternatives(group, as_hash) for group in topics),
        _number(criteria.get("fromBlock")) or 0,
        _number(criteria.get("toBlock")),
    )


def _number(at: Any) -> int | None:
    return as_quantity(at) if isinstance(at, str) and at.startswith("0x") and len(at) < 66 else None


def _alternatives(value: Any, read: Callable[[Any], Any]) -> frozenset[Any] | None:
    if value is None or value == []:
        return None
    group = value if isinstance(value, list) else [value]
    if len(group) > ALTERNATIVES_MAX:
        raise RpcError(INVALID, f"exceed max addresses or topics per search position: {ALTERNATIVES_MAX}")
    return frozenset(map(read, group))


class ChainLogs:
    """Log queries on one block tree, and the positions of installed filters."""

    def __init__(self, evm: Evm, there: Callable[[Any], Digest]) -> None:
        self._evm = evm
        self._there = there
        self._filters: dict[int, tuple[Any, Digest]] = {}
        """By filter ID: its criteria (None for a block filter) and the head at its last poll."""

    def get_logs(self, criteria: Any) -> list[Any]:
        """Implement eth_getLogs. Raises RpcError instead of returning a partial result."""
        wanted = read_filter(criteria)
        if criteria.get("blockHash") is None:
            return self._find_logs(self._range(criteria), wanted)
        if criteria.get("fromBlock") is not None or criteria.get("toBlock") is not None:
            raise RpcError(INVALID, "cannot specify both BlockHash and FromBlock/ToBlock, choose one or the other")
        name = as_hash(criteria["blockHash"])
        if name not in self._evm:
            raise RpcError(REFUSED, "unknown block")
        if not has_body(self._evm, name):
            raise RpcError(PRUNED, NO_HISTORY)
        return self._find_logs([name], wanted)

    def _range(self, criteria: Mapping[str, object]) -> Sequence[Digest]:
        first, last = (self._height_of(criteria.get(end)) for end in ("fromBlock", "toBlock"))
        if first > last:
            raise RpcError(INVALID, "invalid block range params: fromBlock is above toBlock")
        head = self._height_of("latest")
        if last > head:
            raise RpcError(INVALID, f"block range extends beyond current head block: the head is {head}")
        return self._numbered(first, last)

    def _height_of(self, at: Any) -> int:
        number = _number(at)
        return int(self._evm.header(self._there(at)).block_number) if number is None else number

    def _numbered(self, first: int, last: int) -> list[Digest]:
        if last - first >= BLOCKS_MAX:
            raise RpcError(TOO_MUCH, f"{last - first + 1} blocks are too many: request at most {BLOCKS_MAX} at a time")
        oldest = max(1, first)  # the genesis is always stored, and no block is missing above a stored one
        if oldest <= last and not has_body(self._evm, self._evm.canonical_hash(oldest)):
            raise RpcError(PRUNED, NO_HISTORY)
        return [name for number in range(first, last + 1) if (name := self._evm.canonical_hash(number)) is not None]

    def _find_logs(self, names: Sequence[Digest], wanted: EthLogFilter, *, removed: bool = False) -> list[Any]:
        logs: list[Any] = []
        for name in names:
            row = self._evm.node(index.receipts_key(name))
            if row is not None and wanted.may_be_in(row):
                logs += self._of(name, row, wanted, removed=removed)
            if len(logs) > LOGS_MAX:
                raise RpcError(TOO_MUCH, f"query returned more than {LOGS_MAX} results: request fewer blocks")
        return logs

    def _of(self, name: Digest, row: bytes, wanted: EthLogFilter, *, removed: bool) -> list[Any]:
        numbered = [(order, log) for order, receipt in enumerate(index.read_receipts(row)) for log in receipt.logs]
        taken = [(at, order, log) for at, (order, log) in enumerate(numbered) if wanted.matches(log)]
        if not taken:
            return []
        header = self._evm.header(name)
        sent = self._evm.block(name).transactions
        return [log_of(log, name, header, sent[order], order, at) | {"removed": removed} for at, order, log in taken]

    # ------------------------------------------------------------------ filters

    def since(self, before: Digest, criteria: Any) -> tuple[list[Any], list[Digest]]:
        """Return the logs since the head `before`, removed ones first, and the hashes of the new payloads.

        If `criteria` is None (a block filter), no logs are returned.
        """
        gone = []
        at = before
        while self._evm.canonical_hash(number := int(self._evm.header(at).block_number)) != at:
            gone.append(at)
            at = Digest(self._evm.header(at).parent_hash)
        come = self._numbered(number + 1, self._height_of("latest"))
        if criteria is None:
            return [], come
        wanted = read_filter(criteria)
        within = [name for name in come if self._is_within(name, wanted)]
        back = [name for name in gone if self._is_within(name, wanted)]
        return self._find_logs(back, wanted, removed=True) + self._find_logs(within, wanted), come

    def _is_within(self, name: Digest, wanted: EthLogFilter) -> bool:
        number = self._evm.header(name).block_number
        return bool(wanted.first <= number and (wanted.last is None or number <= wanted.last))

    def new_filter(self, criteria: Any) -> str:
        """Install a filter and return its ID, evicting the least recently polled one if necessary. Raises RpcError."""
        if criteria is not None:
            wanted = read_filter(criteria)
            if wanted.last is not None and wanted.first > wanted.last:
                raise RpcError(INVALID, "invalid block range params: fromBlock is above toBlock")
        number = secrets.randbits(64)  # random, so that an ID from before a restart is not reused
        self._filters[number] = criteria, self._evm.head
        while len(self._filters) > FILTERS_MAX:
            del self._filters[next(iter(self._filters))]
        return quantity(number)

    def _filter(self, number: Any) -> tuple[int, Any, Digest]:
        key = as_quantity(number)
        if key not in self._filters:
            raise RpcError(REFUSED, "filter not found")
        return key, *self._filters[key]

    def changes(self, number: Any) -> list[Any]:
        """Implement eth_getFilterChanges. If it raises RpcError, the filter's position is unchanged."""
        key, criteria, before = self._filter(number)
        logs, come = self.since(before, criteria)
        del self._filters[key]
        self._filters[key] = criteria, self._evm.head
        return [data(name) for name in come] if criteria is None else logs

    def get_filter_logs(self, number: Any) -> list[Any]:
        """Implement eth_getFilterLogs. Raises RpcError."""
        _, criteria, _ = self._filter(number)
        if criteria is None:
            raise RpcError(REFUSED, "filter not found: this is a block filter")
        return self.get_logs(criteria)

    def forget(self, number: Any) -> bool:
        """Implement eth_uninstallFilter, returning whether the filter existed."""
        return self._filters.pop(as_quantity(number), None) is not None
