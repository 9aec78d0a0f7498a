import heapq
import random
from hashlib import sha256
from statistics import mean

import pytest
from hypothesis import given
from hypothesis import strategies as st
from kademlia.node import Node, NodeHeap  # type: ignore[import-untyped]
from kademlia.routing import KBucket  # type: ignore[import-untyped]

from consensus.ids import Millis, NodeId
from node.overlay.kademlia.routing import RoutingLimits, Table, UnknownPeers, key_position, point
from tests.node.overlay.kad_world import START, fill, nodes_of
from tests.node.overlay.kademlia_package import node_of, table_of

ME = NodeId(bytes(32))
LIMITS = RoutingLimits()
LATER = Millis(START + LIMITS.fresh_ms)


def far_nodes(count: int) -> list[NodeId]:
    """Return nodes that all fall into ME's farthest bucket."""
    side = key_position(ME) >> 255
    nodes: list[NodeId] = []
    number = 0
    while len(nodes) < count:
        number += 1
        node = NodeId(number.to_bytes(32, "big"))
        if key_position(node) >> 255 != side:
            nodes.append(node)
    return nodes


FAR = far_nodes(140)


def all_contacts(table: Table) -> list[NodeId]:
    return table.closest(0, 10_000)


def full_table(limits: RoutingLimits = LIMITS) -> Table:
    table = Table(ME, limits)
    for node in FAR[: limits.bucket]:
        assert table.on_response(START, node) is None
    return table


def test_position_is_sha256_of_libp2p_peer_id() -> None:
    peer = bytes.fromhex("002408011220") + FAR[0]
    assert key_position(FAR[0]).to_bytes(32, "big") == sha256(peer).digest()
    assert point(peer) == key_position(FAR[0])


@given(st.integers(0, 2**32), st.integers(1, 300), st.integers(1, 40), st.binary(min_size=32, max_size=32))
def test_closest_matches_sorting_all_contacts(seed: int, size: int, k: int, target: bytes) -> None:
    table = Table(ME, LIMITS)
    nodes = nodes_of(random.Random(seed), size)
    for node in nodes:
        table.on_response(START, node)
    contacts = [node for node in nodes if node in table]
    assert len(contacts) == len(table)
    for goal in (int.from_bytes(target, "big"), key_position(ME), key_position(nodes[0])):
        assert table.closest(goal, k) == heapq.nsmallest(k, contacts, key=lambda node: key_position(node) ^ goal)


@given(st.integers(0, 2**32), st.integers(1, 200), st.binary(min_size=32, max_size=32), st.integers(0, 256))
def test_closest_matches_kademlia_heap_and_is_no_worse_than_its_walk(
    seed: int, size: int, random_bits: bytes, far: int
) -> None:
    """The package's walk is inexact and may return fewer than k contacts (see the next test), none nearer than ours."""
    table = Table(ME, LIMITS)
    for node in nodes_of(random.Random(seed), size):
        table.on_response(START, node)
    contacts = [key_position(node) for node in all_contacts(table)]
    goal = key_position(ME) ^ (int.from_bytes(random_bits, "big") >> (256 - far))
    ours = [key_position(node) ^ goal for node in table.closest(goal, 20)]
    heap = NodeHeap(node_of(goal), 20)
    heap.push([node_of(contact) for contact in contacts])
    assert ours == [node.long_id ^ goal for node in heap]
    walked = table_of(key_position(ME), contacts, 20).nearest(goal, 20)
    assert {*walked} <= {*contacts}
    assert all(near <= their ^ goal for near, their in zip(ours, walked, strict=False))


def test_kademlia_package_walk_ends_early_at_upper_end() -> None:
    """The walk looks left once and stops because nothing is on the right, returning 21 of its 41 contacts."""
    me, target = 2**256 - 1, 2**256 - 2
    lower = [2**255 - 1 - number for number in range(20)]
    upper = [2**255 + number for number in range(20)]
    walked = table_of(me, [*lower, *upper, target - 1], 20)
    assert [len(bucket) for bucket in walked.buckets] == [20, 20, 1]
    assert walked.nearest(target, 41) == [target - 1, *sorted(upper, key=target.__xor__)]


@pytest.mark.component
def test_kademlia_package_returns_fewer_of_the_nearest_contacts() -> None:
    """Uses targets near the queried node, where a lookup ends. Measured recall: 82 % mean, 35 % worst; ours is
    exact.
    """
    rng = random.Random(1)
    recall: list[float] = []
    for size in (100, 300, 1000, 3000) * 5:
        nodes = nodes_of(rng, size)
        table = Table(nodes[0], LIMITS)
        fill(table, nodes[0], sorted((key_position(node), node) for node in nodes), rng, 20)
        contacts = [key_position(node) for node in all_contacts(table)]
        theirs = table_of(key_position(nodes[0]), contacts, 20)
        for _ in range(20):
            goal = key_position(nodes[0]) ^ rng.getrandbits(rng.randrange(240, 257))
            truth = sorted(contacts, key=goal.__xor__)[:20]
            assert [key_position(node) for node in table.closest(goal, 20)] == truth
            recall.append(len({*truth} & {*theirs.nearest(goal, 20)}) / len(truth))
    assert 0.75 < mean(recall) < 0.9
    assert min(recall) > 0


@given(st.lists(st.tuples(st.booleans(), st.integers(0, 39)), max_size=150))
def test_bucket_replacement_matches_kademlia_package(steps: list[tuple[bool, int]]) -> None:
    table = Table(ME, RoutingLimits(bucket=4, spare=20, introduced=4, strikes=1))
    theirs = KBucket(0, 2**256, 4, 5)
    for is_seen, choice in steps:
        node = FAR[choice]
        if is_seen:
            table.on_response(START, node)
            theirs.add_node(Node(key_position(node).to_bytes(32, "big")))
        elif theirs.nodes:
            head = theirs.head()
            theirs.remove_node(head)
            table.on_failure(next(node for node in FAR if key_position(node) == head.long_id))
        assert {key_position(node) for node in all_contacts(table)} == {node.long_id for node in theirs.get_nodes()}


def test_stale_head_of_full_bucket_is_pinged_once() -> None:
    table = full_table()
    assert table.on_response(START, FAR[20]) is None  # all contacts are fresh
    assert table.on_response(LATER, FAR[0]) is None  # makes the second contact the least recently seen
    assert table.on_response(LATER, FAR[21]) == FAR[1]
    assert table.on_response(LATER, FAR[22]) is None
    assert FAR[21] not in table


def test_head_that_answers_ping_stays_and_new_node_waits() -> None:
    table = full_table()
    head = table.on_response(LATER, FAR[20])
    assert head == FAR[0]
    assert table.on_response(LATER, head) is None
    assert all_contacts(table) == sorted(FAR[:20], key=key_position)
    assert table.on_response(LATER, FAR[21]) == FAR[1]  # the next least recently seen


def test_failed_head_is_replaced_by_newest_spare() -> None:
    table = full_table()
    assert table.on_response(LATER, FAR[20]) == FAR[0]
    table.on_response(LATER, FAR[21])
    table.on_failure(FAR[0])
    assert FAR[0] not in table
    assert FAR[21] in table
    assert FAR[20] not in table
    table.on_failure(FAR[20])  # a spare that fails is dropped
    for _ in range(LIMITS.strikes):
        table.on_failure(FAR[1])
    assert len(table) == 19


def test_unpinged_contact_is_evicted_after_three_consecutive_failures() -> None:
    table = full_table()
    table.on_failure(FAR[5])
    table.on_failure(FAR[5])
    table.on_response(START, FAR[5])
    table.on_failure(FAR[5])
    table.on_failure(FAR[5])
    assert FAR[5] in table
    table.on_failure(FAR[5])
    assert FAR[5] not in table


def test_unblamed_failure_keeps_head_and_allows_another_ping() -> None:
    table = full_table()
    assert table.on_response(LATER, FAR[20]) == FAR[0]
    for _ in range(10):
        table.on_failure(FAR[0], is_blamed=False)
    assert FAR[0] in table
    assert table.on_response(LATER, FAR[21]) == FAR[0]


def test_empty_bucket_is_skipped() -> None:
    table = Table(ME, RoutingLimits(strikes=1))
    table.on_response(START, FAR[0])
    table.on_failure(FAR[0])
    assert (all_contacts(table), table.stale(START)) == ([], [])


def test_one_introducer_fills_at_most_half_a_bucket() -> None:
    liar, other = FAR[100], FAR[101]
    table = Table(ME, LIMITS)
    for node in FAR[:30]:
        table.on_response(START, node, liar)
    assert all_contacts(table) == sorted(FAR[:10], key=key_position)
    table.on_response(START, FAR[10], other)  # introduced by another peer
    table.on_response(START, FAR[11])  # no introducer
    assert {FAR[10], FAR[11]} <= set(all_contacts(table))
    for node in FAR[40:48]:
        table.on_response(START, node)
    assert len(table) == 20
    for _ in range(LIMITS.strikes):
        table.on_failure(FAR[40])
    assert len(table) == 19  # all spares came from the same introducer


def test_contact_flood_is_bounded() -> None:
    table = Table(ME, RoutingLimits(bucket=3, spare=2))
    strangers = nodes_of(random.Random(1), 5_000)
    for node in strangers:
        table.on_response(START, node)
    assert len(table) <= 3 * 13  # 2¹³ > 5,000
    assert sum(len(bucket.spare) for bucket in table._buckets.values()) <= 2 * 13
    assert len(table._nodes) == len(table._heard) == len(table)


def test_own_node_is_never_a_contact() -> None:
    table = Table(ME, LIMITS)
    assert table.on_response(START, ME) is None
    assert not table.has_room(ME)
    assert len(table) == 0


def test_buckets_down_to_nearest_contact_are_stale_after_four_hours() -> None:
    table = Table(ME, LIMITS)
    nodes = nodes_of(random.Random(2), 40)
    for node in nodes:
        table.on_response(START, node)
    nearest = min((key_position(node) ^ key_position(ME)).bit_length() for node in nodes)
    assert table.stale(START) == list(range(256, nearest - 1, -1))
    table.touch(START, key_position(FAR[0]))
    assert table.stale(Millis(START + 14_399_999)) == list(range(255, nearest - 1, -1))
    assert table.stale(Millis(START + 14_400_000)) == list(range(256, nearest - 1, -1))


def test_contact_with_ground_nearby_id_does_not_inflate_refreshes() -> None:
    table = Table(ME, LIMITS)
    table._filled = 1  # a contact in the nearest of all buckets
    assert table.stale(START) == list(range(256, 246, -1))


@pytest.mark.parametrize("index", [256, 255, 250, 247])
def test_random_refresh_target_falls_into_its_bucket(index: int) -> None:
    node = Table(ME, LIMITS).random_node_in(index, random.Random(3))
    assert node is not None
    assert (key_position(node) ^ key_position(ME)).bit_length() == index
    assert node == Table(ME, LIMITS).random_node_in(index, random.Random(3))


def test_unknown_peer_pings_are_bounded_and_skip_silent_peers() -> None:
    strangers = UnknownPeers(Table(ME, LIMITS), RoutingLimits(pinged=2, silent=2))
    one, two, three, four = FAR[:4]
    assert [strangers.is_worth_a_ping(START, node) for node in (one, one, two, three)] == [True, False, True, False]
    strangers.on_failure(START, one)
    assert not strangers.is_worth_a_ping(Millis(START + 599_999), one)
    assert strangers.is_worth_a_ping(START, three)
    for node in (two, three):
        strangers.on_failure(START, node)
    assert strangers.is_worth_a_ping(START, one)  # two are remembered at most
    strangers.on_response(one)
    assert strangers.is_worth_a_ping(START, four)
    assert strangers.is_worth_a_ping(Millis(START + 600_000), two)


def test_unknown_peer_is_pinged_only_if_a_spare_slot_is_free() -> None:
    limits = RoutingLimits(bucket=2, spare=1)
    table = full_table(limits)
    assert not table.has_room(FAR[0])
    assert table.has_room(FAR[2])
    table.on_response(START, FAR[2])
    assert not table.has_room(FAR[2])
    assert not table.has_room(FAR[3])
