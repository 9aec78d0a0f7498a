import random
from collections.abc import Sequence
from functools import cache
from statistics import median

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.ids import Millis, NodeId
from node.overlay.kademlia import lookup as module
from node.overlay.kademlia.lookup import Lookup, LookupLimits
from node.overlay.kademlia.routing import RoutingLimits, Table, key_position
from tests.examples import examples
from tests.node.overlay.kad_world import fill, follow, nodes_of, tor_ms, true_nearest
from tests.node.overlay.kademlia_package import crawl, table_of

ME = NodeId(bytes(32))
LIMITS = LookupLimits()
T0 = Millis(0)

Net = tuple[list[NodeId], dict[NodeId, Table]]


@cache
def network(seed: int, size: int, k: int) -> Net:
    """Return nodes and their routing tables, each with up to k contacts per bucket."""
    rng = random.Random(seed)
    nodes = nodes_of(rng, size)
    everybody = sorted((key_position(node), node) for node in nodes)
    tables = {}
    for node in nodes:
        tables[node] = Table(node, RoutingLimits(bucket=k, introduced=k))
        fill(tables[node], node, everybody, rng, k)
    return nodes, tables


def near(target: int, count: int, seed: int = 0) -> list[NodeId]:
    """Return random nodes sorted by distance from the target."""
    return sorted(nodes_of(random.Random(seed), count), key=lambda node: key_position(node) ^ target)


def start_lookup(seeds: Sequence[NodeId], limits: LookupLimits = LIMITS, target: int = 0) -> Lookup:
    return Lookup(T0, target, seeds, ME, limits)


def is_done(lookup: Lookup) -> bool:
    """Return `lookup.done` through a call, so that mypy does not narrow it after an assertion."""
    return lookup.done


@given(st.integers(0, 5), st.integers(0, 2**256 - 1), st.integers(0, 2**32), st.integers(1, 4), st.integers(1, 10))
def test_honest_network_yields_true_k_nearest_in_any_response_order(
    net: int, target: int, seed: int, paths: int, alpha: int
) -> None:
    nodes, tables = network(net, 150, 8)
    me = nodes[seed % len(nodes)]
    rng = random.Random(seed)
    lookup = Lookup(T0, target, tables[me].closest(target, 8), me, LookupLimits(k=8, alpha=alpha, paths=paths))
    follow(lookup, lambda node: (rng.randrange(4_000), tables[node].closest(target, 8)))
    assert lookup.nearest() == true_nearest([node for node in nodes if node != me], target, 8)
    assert lookup.queries <= 8 * paths + 40


@pytest.mark.component
def test_kademlia_package_crawl_finds_no_more_than_our_lookup() -> None:
    """Measured: with alpha 3 the package finds 95.2 % of the k nearest, including the nearest; our lookup finds all."""
    nodes, tables = network(3, 600, 20)
    theirs = {
        key_position(node): table_of(key_position(node), map(key_position, tables[node].closest(0, 10_000)), 20)
        for node in nodes
    }
    rng = random.Random(4)
    recall = []
    for _ in range(60):
        me, target = rng.choice(nodes), rng.getrandbits(256)
        others = [node for node in nodes if node != me]
        lookup = Lookup(T0, target, tables[me].closest(target, 20), me, LookupLimits(alpha=3, paths=1))
        follow(lookup, lambda node, target=target: (1000, tables[node].closest(target, 20)))  # type: ignore[misc]
        truth = true_nearest(others, target, 20)
        assert lookup.nearest() == truth
        crawled = crawl(theirs, key_position(me), target, 20, 3, lambda: 1000)
        assert {*crawled.positions} <= theirs.keys()
        assert crawled.positions[0] == key_position(truth[0]) or me in true_nearest(nodes, target, 20)
        recall.append(len({*crawled.positions} & {*map(key_position, truth)}) / 20)
    assert 0.9 < sum(recall) / len(recall) < 1


LIES = st.sampled_from(["honest", "silent", "fails", "itself", "asker", "far", "many", "invents", "ring", "nothing"])


@settings(max_examples=examples(60))
@given(st.lists(LIES, min_size=60, max_size=60), st.integers(0, 2**32), st.integers(1, 4))
def test_lookup_ends_within_bounds_with_lying_or_silent_peers(lies: list[str], seed: int, paths: int) -> None:
    nodes, tables = network(9, 60, 6)
    kinds = dict(zip(nodes, lies, strict=True))
    rng = random.Random(seed)
    me, target = nodes[0], rng.getrandbits(256)
    limits = LookupLimits(k=6, paths=paths, alpha=4, queries=50)
    asked: list[NodeId] = []

    def answer(node: NodeId) -> tuple[int, Sequence[NodeId] | None]:
        asked.append(node)
        match kinds.get(node, "fails"):
            case "silent":
                return 10**9, None
            case "fails":
                return 500, None
            case "itself":
                return 100, [node] * 6
            case "asker":
                return 100, [me]
            case "far":
                return 100, true_nearest(nodes, target ^ (1 << 255), 6)
            case "many":
                return 100, nodes_of(rng, 10_000)
            case "invents":
                return 100, nodes_of(rng, 6)
            case "ring":
                return 100, [other for other in nodes if kinds[other] == "ring"][:6]
            case "nothing":
                return 100, []
            case _:
                return tor_ms(rng), tables[node].closest(target, 6)

    lookup = Lookup(T0, target, tables[me].closest(target, 6), me, limits)
    ended, _ = follow(lookup, answer)
    assert ended <= limits.whole_ms
    assert lookup.queries == len(asked) <= 50
    assert len(set(asked)) == len(asked)
    assert me not in asked
    nearest = lookup.nearest()
    assert len(nearest) <= 6
    assert all(node in asked and kinds.get(node) not in {None, "silent", "fails"} for node in nearest)
    assert nearest == true_nearest(nearest, target, 6)
    assert len(lookup._candidates) <= 50 * 6 + 6
    assert all(len(path) <= limits.candidates for path in lookup._paths)


def test_lookup_without_seeds_finishes_immediately() -> None:
    lookup = start_lookup([])
    assert lookup.due(T0) == []
    assert (lookup.done, lookup.nearest(), lookup.hops(), lookup.rounds) == (True, [], 0, 0)


def test_slow_peer_does_not_block_lookup() -> None:
    nodes = near(0, 6)
    lookup = start_lookup(nodes, LookupLimits(k=4, alpha=2, paths=1))
    assert lookup.due(T0) == nodes[:2]
    lookup.on_response(nodes[1], [])
    assert lookup.due(T0) == [nodes[2]]  # does not wait for the first response
    lookup.on_response(nodes[2], [])
    assert lookup.due(T0) == [nodes[3]]
    lookup.on_response(nodes[3], [])
    assert lookup.due(T0) == []
    assert lookup.wake() == 4_000
    lookup.expire(Millis(3_999))
    assert lookup.due(Millis(3_999)) == []
    lookup.expire(Millis(4_000))
    assert lookup.due(Millis(4_000)) == [nodes[4]]  # replaces the slow peer
    lookup.on_response(nodes[4], [])
    assert lookup.due(Millis(4_000)) == []
    assert lookup.done
    assert lookup.nearest() == nodes[1:5]


def test_late_response_still_counts() -> None:
    nodes = near(0, 3)
    lookup = start_lookup(nodes[:2], LookupLimits(k=2, alpha=2, paths=1))
    lookup.due(T0)
    lookup.on_response(nodes[1], [])
    lookup.expire(Millis(4_000))
    assert lookup.due(Millis(4_000)) == []  # fewer than k results, so the timeout doubles
    assert not is_done(lookup)
    lookup.on_response(nodes[0], [nodes[2]])
    assert lookup.due(Millis(7_000)) == []
    assert lookup.done
    assert lookup.nearest() == nodes[:2]


def test_fewer_than_k_results_are_accepted_after_double_timeout() -> None:
    nodes = near(0, 2)
    lookup = start_lookup(nodes)
    lookup.due(T0)
    lookup.on_response(nodes[1], [])
    for at in (4_000, 8_000):
        assert not is_done(lookup)
        assert lookup.wake() == at
        lookup.expire(Millis(at))
        assert lookup.due(Millis(at)) == []
    assert lookup.done
    assert lookup.nearest() == [nodes[1]]


def test_lookup_without_any_response_waits_until_deadline() -> None:
    lookup = start_lookup(near(0, 2))
    lookup.due(T0)
    for at in (4_000, 8_000):
        lookup.expire(Millis(at))
        assert lookup.due(Millis(at)) == []
    assert not is_done(lookup)
    assert lookup.wake() == 60_000
    lookup.expire(Millis(60_000))
    assert lookup.done


def test_peers_in_response_with_more_than_k_are_ignored() -> None:
    nodes = near(0, 30)
    lookup = start_lookup([nodes[29]])
    lookup.due(T0)
    lookup.on_response(nodes[29], nodes[:21])
    assert lookup.due(T0) == []
    assert lookup.nearest() == [nodes[29]]


def test_self_references_and_duplicates_in_response_are_ignored() -> None:
    nodes = near(0, 3)
    lookup = start_lookup([nodes[2]])
    lookup.due(T0)
    lookup.on_response(nodes[2], [nodes[2], ME, nodes[0], nodes[0]])
    assert lookup.due(T0) == [nodes[0]]
    lookup.on_response(nodes[1], nodes)  # was not queried
    lookup.on_failure(nodes[1])
    lookup.on_response(nodes[2], nodes)  # has already responded
    assert lookup.due(T0) == []


def test_paths_are_disjoint_and_no_peer_is_queried_twice() -> None:
    nodes = near(0, 12)
    lookup = start_lookup([nodes[10], nodes[11]], LookupLimits(k=3, alpha=2, paths=2))
    assert lookup.due(T0) == [nodes[11], nodes[10]]
    lookup.on_response(nodes[10], nodes[:3])  # three fake nodes from an attacker, nearer than all others
    lookup.on_response(nodes[11], nodes[3:6])
    assert sorted(lookup.due(T0)) == sorted([nodes[0], nodes[3]])  # each path queries its own nearest
    lookup.on_response(nodes[3], [nodes[4], nodes[0]])
    for node in [nodes[0], *nodes[1:3]]:
        lookup.on_failure(node)
    assert nodes[0] not in lookup.due(T0)


def test_peer_is_distrusted_after_three_of_its_referrals_fail() -> None:
    nodes = near(0, 20)
    lookup = start_lookup([nodes[18], nodes[19]], LookupLimits(k=10, alpha=3, paths=1))
    lookup.due(T0)
    lookup.on_response(nodes[18], nodes[:8])
    lookup.on_response(nodes[19], nodes[7:10])
    assert lookup.due(T0) == nodes[:3]
    for node in nodes[:2]:
        lookup.on_failure(node)
    assert lookup.due(T0) == nodes[3:5]
    lookup.on_failure(nodes[2])
    assert lookup.due(T0) == [nodes[7]]  # also referred by another peer; 5 and 6 are skipped
    lookup.on_failure(nodes[4])
    for node in (nodes[3], nodes[7]):
        lookup.on_response(node, [])
    assert lookup.due(T0) == nodes[8:10]
    for node in nodes[8:10]:
        lookup.on_response(node, [])
    assert lookup.due(T0) == []
    assert lookup.done
    assert lookup.nearest() == [nodes[3], *nodes[7:10], *nodes[18:]]


def test_peer_with_as_many_good_as_bad_referrals_stays_trusted() -> None:
    nodes = near(0, 9)
    lookup = start_lookup([nodes[8]], LookupLimits(k=8, alpha=6, paths=1))
    lookup.due(T0)
    lookup.on_response(nodes[8], nodes[:7])
    assert lookup.due(T0) == nodes[:6]
    for node in nodes[:3]:
        lookup.on_response(node, [])
    for node in nodes[3:6]:
        lookup.on_failure(node)
    assert lookup.due(T0) == [nodes[6]]


def test_lookup_ends_as_soon_as_target_responds() -> None:
    nodes = near(0, 5)
    lookup = start_lookup(nodes[1:], target=key_position(nodes[0]))
    lookup.due(T0)
    lookup.on_response(nodes[1], [nodes[0]])
    assert lookup.due(T0) == [nodes[0]]
    lookup.on_response(nodes[0], nodes)
    assert lookup.done
    assert lookup.due(T0) == []
    assert lookup.nearest()[0] == nodes[0]
    assert (lookup.hops(), lookup.rounds, lookup.queries) == (2, 2, 5)
    assert lookup.introducer(nodes[0]) == nodes[1]
    assert lookup.introducer(nodes[1]) is None


def median_lookup_ms(limits: LookupLimits, seed: int) -> float:
    """Return the median lookup time in a network of 300 nodes, 5 % of them dead."""
    nodes, tables = network(4, 300, 20)
    rng = random.Random(seed)
    dead = set(rng.sample(nodes, 15))
    times = []
    for me in [node for node in nodes if node not in dead][:25]:
        target = rng.getrandbits(256)

        def answer(node: NodeId, target: int = target) -> tuple[int, Sequence[NodeId] | None]:
            return (15_000, None) if node in dead else (tor_ms(rng), tables[node].closest(target, 20))

        lookup = Lookup(T0, target, tables[me].closest(target, 20), me, limits)
        times.append(follow(lookup, answer)[0])
    return median(times)


def test_alpha_10_takes_under_two_thirds_the_time_of_alpha_3_over_tor() -> None:
    assert median_lookup_ms(LIMITS, 1) < 0.67 * median_lookup_ms(LookupLimits(alpha=3), 1)


@pytest.mark.parametrize("lie", ["ring", "invents", "close"])
def test_95_percent_of_honest_nearest_are_found_with_20_percent_attackers(
    lie: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes, tables = network(5, 200, 20)
    rng = random.Random(6)
    liars = dict.fromkeys(rng.sample(nodes, 40))
    invented: dict[NodeId, int] = {}
    monkeypatch.setattr(module, "key_position", lambda node: invented.get(node) or key_position(node))
    right = total = 0
    for me in [node for node in nodes if node not in liars][:30]:
        target = rng.getrandbits(256)

        def answer(node: NodeId, target: int = target) -> tuple[int, Sequence[NodeId] | None]:
            if node in invented:
                return (6_000 if rng.random() < 0.5 else 15_000), None
            if node not in liars:
                return tor_ms(rng), tables[node].closest(target, 20)
            match lie:
                case "ring":
                    return tor_ms(rng), true_nearest(list(liars), target, 20)
                case "invents":
                    fakes = nodes_of(rng, 20)  # unreachable, random
                    invented.update((fake, key_position(fake)) for fake in fakes)
                case _:
                    fakes = nodes_of(rng, 20)  # simulates ground IDs, nearer than any real node
                    invented.update((fake, target ^ rng.getrandbits(240)) for fake in fakes)
            return tor_ms(rng), fakes

        lookup = Lookup(T0, target, tables[me].closest(target, 20), me, LIMITS)
        ended, _ = follow(lookup, answer)
        assert ended <= LIMITS.whole_ms
        assert lookup.queries <= LIMITS.queries
        honest = [
            node for node in true_nearest([node for node in nodes if node != me], target, 20) if node not in liars
        ]
        right += len(set(honest) & set(lookup.nearest()))
        total += len(honest)
    assert right / total >= 0.95


def test_endless_chain_of_nearer_nodes_stops_at_query_limit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    nodes, tables = network(5, 200, 20)
    rng = random.Random(9)
    target = rng.getrandbits(256)
    invented: dict[NodeId, int] = {}
    monkeypatch.setattr(module, "key_position", lambda node: invented.get(node) or key_position(node))

    def answer(_node: NodeId) -> tuple[int, Sequence[NodeId]]:
        fakes = nodes_of(rng, 20)
        for fake in fakes:
            invented[fake] = target ^ ((1 << 200) - len(invented))
        return 100, fakes

    lookup = Lookup(T0, target, tables[nodes[0]].closest(target, 20), nodes[0], LIMITS)
    ended, _ = follow(lookup, answer)
    assert lookup.queries == LIMITS.queries
    assert ended < LIMITS.whole_ms


def test_ground_ids_eclipse_key_but_lookup_stays_within_bounds(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    nodes, tables = network(5, 200, 20)
    rng = random.Random(8)
    target = rng.getrandbits(256)
    ground = nodes_of(rng, 200)
    points = {node: target ^ (number + 1) for number, node in enumerate(ground)}
    monkeypatch.setattr(module, "key_position", lambda node: points.get(node) or key_position(node))
    traitor = true_nearest(nodes, target, 1)[0]
    lookup = Lookup(T0, target, tables[nodes[0]].closest(target, 20), nodes[0], LIMITS)

    def answer(node: NodeId) -> tuple[int, Sequence[NodeId] | None]:
        if node in points or node == traitor:
            return tor_ms(rng), rng.sample(ground, 20)  # they respond and refer to each other
        return tor_ms(rng), tables[node].closest(target, 20)

    ended, most = follow(lookup, answer)
    assert ended <= LIMITS.whole_ms
    assert lookup.queries <= LIMITS.queries
    assert most <= LIMITS.queries
    assert set(lookup.nearest()) <= points.keys()
