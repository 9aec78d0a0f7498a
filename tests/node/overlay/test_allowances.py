"""Limits for single owners, exclusions, and the allowances of owners that are neither admitted nor contributing."""

import random
from dataclasses import replace
from typing import Any

import pytest

from consensus.ids import Digest, NodeId
from node.overlay.replica_protocol.host_messages import StoragePolicy, WithdrawChunk
from node.overlay.replica_protocol.replica_frames import OfferAnswer
from node.overlay.replicas.allowances import OwnerAllowances, SpaceRequest
from node.overlay.replicas.excess import HandoverState
from node.overlay.replicas.register import PlacementRegistry
from node.overlay.rows import TransientRows
from node.volunteering.api import refusal_status, stalled_repairs
from node.volunteering.explanations import describe_stalled_repairs
from tests.node.overlay.replica_steps import OWNER, announce, club, min_replicas, set_quota
from tests.node.overlay.replica_world import FAST, NETWORK, World, node_id

SIZE = 100
SMALL = replace(FAST, quota_bytes=40 * SIZE)
"""The shared allowances hold four new replicas and twenty repaired ones."""


def policy_of(world: World, **fields: Any) -> StoragePolicy:
    return StoragePolicy(told_reasons=frozenset(world.sites), is_current=True)._replace(**fields)


def set_limits(world: World, node: NodeId, limits: dict[NodeId, int]) -> None:
    world.step(world.sites[node], "on_command", 56, policy_of(world, owner_limits=limits))


def record(world: World, owner: NodeId, count: int) -> list[Digest]:
    return [world.place(owner, world.rng.randbytes(SIZE)) for _ in range(count)]


def held(world: World, node: NodeId) -> dict[NodeId, int]:
    return world.sites[node].machine.inventory.owner_bytes()


@pytest.mark.parametrize(("watched_max", "limit"), [(2048, 0), (2048, 2 * SIZE), (8, 0)])
def test_only_the_limited_owners_excess_is_handed_over(watched_max: int, limit: int) -> None:
    world = World(6, limits=replace(FAST, watched_max=watched_max))
    other, volunteer = sorted(world.sites.keys() - {OWNER})[:2]
    chunks = record(world, OWNER, 12) + record(world, other, 12)
    world.run(4)
    before = held(world, volunteer)
    assert before[OWNER] > limit
    set_limits(world, volunteer, {OWNER: limit})
    set_quota(world, volunteer, 1 << 40, at_once=True)
    for _ in range(120):
        world.run(0.5)
        assert min(len(world.holders(chunk)) for chunk in chunks) >= 3
    assert {OWNER: 0} | held(world, volunteer) == {OWNER: limit, other: before[other]}
    assert world.sites[volunteer].machine.handover() == (0, [])


def test_refused_owner_learns_why_and_is_accepted_after_the_undo() -> None:
    world, old = club(4)
    volunteer = min(world.holders(old))
    set_limits(world, volunteer, {OWNER: 0})
    (new,) = record(world, OWNER, 1)
    assert min_replicas(world, old, 30) == 3
    assert volunteer not in world.holders(new)
    assert world.sites[volunteer].machine.handover()[1] == [HandoverState.NO_SUCCESSOR]
    assert world.sites[OWNER].machine.inventory.refusals() == {volunteer: OfferAnswer.LIMITED}
    set_limits(world, volunteer, {})
    world.run(2)
    assert volunteer in world.holders(new)
    assert world.sites[OWNER].machine.inventory.refusals() == {}


def test_refusal_outlasts_a_smaller_replica_and_ends_with_its_chunk() -> None:
    world = World(4, limits=FAST)
    volunteer, owner = min(world.sites.keys() - {OWNER}), world.sites[OWNER]
    set_limits(world, volunteer, {OWNER: SIZE - 1})
    (large,) = record(world, OWNER, 1)
    world.run(0.2)
    small = world.place(OWNER, b"an index page")
    world.run(0.2)
    assert volunteer in world.holders(small)
    assert refusal_status(owner.machine) == {volunteer.hex(): "limited"}
    world.step(owner, "on_command", 57, WithdrawChunk(large))
    assert refusal_status(owner.machine) == {}


def test_leaving_member_is_not_reported_as_full() -> None:
    world = World(4, limits=FAST)
    leaver = min(world.sites.keys() - {OWNER})
    set_quota(world, leaver, 0)
    record(world, OWNER, 1)
    world.run(0.2)
    assert refusal_status(world.sites[OWNER].machine) == {leaver.hex(): "full"}
    announce(world, policy_of(world, leaving=frozenset({leaver})))
    assert refusal_status(world.sites[OWNER].machine) == {leaver.hex(): "leaving"}


def test_repairs_beyond_the_allowance_are_reported_on_both_sides_until_the_remedy() -> None:
    world = World(5, limits=SMALL)
    spare, lost, *keepers = sorted(world.sites.keys() - {OWNER})
    world.kill(spare)
    chunks = record(world, OWNER, 24)
    world.run(4)
    world.kill(OWNER)
    world.kill(lost)
    world.restart(spare)
    policy = policy_of(world, contributors=frozenset({spare, *keepers}))
    announce(world, policy)
    world.run(40)
    assert held(world, spare) == {OWNER: 20 * SIZE}
    stalled = [{"owner": OWNER.hex(), "node": spare.hex()}]
    for node, start in ((spare, "this node refuses"), *((keeper, "other members") for keeper in keepers)):
        assert stalled_repairs(world.sites[node].machine) == stalled
        (line,) = describe_stalled_repairs(stalled, node.hex())
        assert line.startswith(start)
        assert f"`lucid-node store limit {OWNER.hex()} SIZE`" in line
    world.step(world.sites[spare], "on_command", 56, policy._replace(owner_limits={OWNER: 30 * SIZE}))
    assert stalled_repairs(world.sites[spare].machine) == []
    world.run(4)
    assert all(spare in world.holders(chunk) for chunk in chunks)
    assert [stalled_repairs(world.sites[keeper].machine) for keeper in keepers] == [[], []]


def test_withdrawn_offer_reports_each_stage_of_the_handover() -> None:
    world, chunk = club(5)
    volunteer = min(world.holders(chunk))
    (successor,) = world.sites.keys() - {OWNER, *world.holders(chunk)}
    world.kill(successor)
    set_quota(world, volunteer, 0)
    world.run(1.9)
    world.restart(successor)
    states = []
    for _ in range(4 * 360):
        states += world.sites[volunteer].machine.handover()[1]
        world.run(1 / 360)
    assert [*dict.fromkeys(states)] == ["not_accepted", "transferring", "confirming"]
    assert held(world, volunteer) == {}


@pytest.mark.parametrize("is_upgraded", [True, False])
def test_excluded_owner_stores_nothing_new_and_gets_an_answer_that_it_can_decode(is_upgraded: bool) -> None:
    world, old = club(6)
    policy = policy_of(world, excluded=frozenset({OWNER}))
    announce(world, policy if is_upgraded else policy._replace(told_reasons=frozenset()))
    (new,) = record(world, OWNER, 1)
    assert min_replicas(world, old, 4) == 3
    answers = {*world.sites[OWNER].machine.inventory.refusals().values()}
    assert answers == {OfferAnswer.EXCLUDED if is_upgraded else OfferAnswer.FULL}
    world.kill(min(world.holders(old)))
    world.run(48)
    assert (len(world.holders(old)), world.holders(new)) == (3, {})


@pytest.mark.parametrize("identities", [2, 3, 7])
def test_more_identities_get_no_more_space_even_by_repairing_for_each_other(identities: int) -> None:
    world = World(1 + identities, limits=SMALL)
    volunteer, *strangers = world.sites
    policy = policy_of(world, contributors=frozenset({volunteer}))
    for _ in range(2):
        world.restart(volunteer)
        world.step(world.sites[volunteer], "on_command", 56, policy)
        for stranger in strangers:
            record(world, stranger, 4)
        world.run(30)
        assert sum(held(world, volunteer).values()) == 4 * SIZE
    announce(world, policy._replace(admitted=frozenset(strangers)))
    record(world, strangers[0], 6)
    world.run(2)
    assert sum(held(world, volunteer).values()) > 4 * SIZE


def test_earlier_replicas_stay_are_repaired_and_leave_the_allowance_to_newcomers() -> None:
    world = World(5, limits=SMALL)
    chunks = record(world, OWNER, 20)
    world.run(4)
    newcomer, lost, *members = sorted(world.sites.keys() - {OWNER})
    world.kill(OWNER)
    announce(world, policy_of(world, contributors=frozenset(members)))
    world.run(4)
    assert {len(world.holders(chunk)) for chunk in chunks} == {3}
    world.kill(lost)
    world.run(60)
    assert {len(world.holders(chunk)) for chunk in chunks} == {3}
    record(world, newcomer, 6)
    world.run(2)
    assert [held(world, member)[newcomer] for member in members] == [4 * SIZE] * 2
    assert {*world.sites[newcomer].machine.inventory.refusals().values()} == {OfferAnswer.NOT_CONTRIBUTING}


@pytest.mark.parametrize(("vouchers", "most"), [(0, 10 * SIZE), (1, 60 * SIZE)])
def test_random_offers_and_deletions_fill_the_allowances_and_no_more(vouchers: int, most: int) -> None:
    rng, nodes = random.Random(1), [node_id(number) for number in range(30)]
    register = PlacementRegistry(NETWORK, FAST)
    register.policy = StoragePolicy(contributors=frozenset(nodes[:vouchers]))
    allowances = OwnerAllowances(TransientRows("replicas", ()), register)
    stored, totals = dict.fromkeys(nodes, 0), []
    for _ in range(1500):
        owner, holder = rng.choice(nodes[2:]), rng.choice(nodes[:2])
        request = SpaceRequest(owner, SIZE, rng.choice([owner, holder]), [holder], rng.random() < 0.5)
        if rng.random() < 0.03:
            stored[owner] = 0
        elif allowances.refusal(request, 100 * SIZE, stored) is None:
            allowances.draw(request, stored)
            stored[owner] += SIZE
        totals.append(sum(stored.values()))
    assert max(totals[:750]) == max(totals[750:]) == most
