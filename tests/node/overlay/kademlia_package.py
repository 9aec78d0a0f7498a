"""The routing table and crawl of PyPI's kademlia, adapted to our key space as a baseline and test oracle.

The package uses 160-bit IDs, UDP and asyncio. Its table accepts 256-bit positions once `flush` is overridden. Its crawl
waits only in gather_dict, which is replaced here by a function that answers a round's queries sequentially.
"""

from collections.abc import Callable, Iterable, Mapping
from functools import lru_cache
from typing import Any, NamedTuple
from unittest.mock import patch

from kademlia.crawling import NodeSpiderCrawl  # type: ignore[import-untyped]
from kademlia.node import Node  # type: ignore[import-untyped]
from kademlia.routing import KBucket, RoutingTable  # type: ignore[import-untyped]


class WideTable(RoutingTable):  # type: ignore[misc]
    """A routing table for 256-bit positions."""

    def flush(self) -> None:
        self.buckets = [KBucket(0, 2**256, self.ksize)]

    def nearest(self, target: int, count: int) -> list[int]:
        """Return the positions that the package considers nearest to the target, nearest first."""
        return [node.long_id for node in self.find_neighbors(node_of(target), count)]


class CrawlResult(NamedTuple):
    """The result of a crawl: positions found, number of queries and rounds, and duration."""

    positions: list[int]
    queries: int
    rounds: int
    ms: int


@lru_cache(maxsize=1 << 16)
def node_of(position: int) -> Node:
    """Return the package's node for a position, with a dummy address. Cached, like our own positions."""
    return Node(position.to_bytes(32, "big"), "host", 1)


def table_of(me: int, contacts: Iterable[int], k: int) -> WideTable:
    """Build a node's table. It holds all the contacts if at most k share each distance (by highest bit).

    In that case no unsplittable bucket overflows, so the table sends no ping, which would raise without a protocol.
    """
    table = WideTable(None, k, node_of(me))
    for contact in contacts:
        table.add_contact(node_of(contact))
    return table


class _FakeProtocol:
    """A fake of the package's protocol that answers each query immediately from the queried node's table."""

    def __init__(self, tables: Mapping[int, WideTable], k: int) -> None:
        self.tables, self.k = tables, k

    async def call_find_node(self, peer: Node, target: Node) -> tuple[bool, list[tuple[Any, ...]]]:
        return True, [tuple(node) for node in self.tables[peer.long_id].find_neighbors(target, self.k)]


def crawl(
    tables: Mapping[int, WideTable], me: int, target: int, k: int, alpha: int, ms: Callable[[], int]
) -> CrawlResult:
    """Look up a target with the package's crawl. `ms` samples a round trip; a round lasts as long as its slowest
    query.
    """
    queries = rounds = took = 0

    async def gather(questions: Mapping[bytes, Any]) -> dict[bytes, Any]:
        nonlocal queries, rounds, took
        queries += len(questions)
        rounds += 1
        took += max((ms() for _ in questions), default=0)
        return {peer: await answer for peer, answer in questions.items()}

    goal = node_of(target)
    crawler = NodeSpiderCrawl(_FakeProtocol(tables, k), goal, tables[me].find_neighbors(goal, k), k, alpha)
    with patch("kademlia.crawling.gather_dict", gather):
        try:
            crawler.find().send(None)
        except StopIteration as ended:
            return CrawlResult([node.long_id for node in ended.value], queries, rounds, took)
    raise AssertionError("the crawl waits for something that is not ours")
