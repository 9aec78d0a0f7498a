"""Era registries: members, their entities and their registration dates."""

from dataclasses import replace

from hypothesis import given
from hypothesis import strategies as st

from consensus.ids import Address, NodeId
from consensus.members.admission import PoolRegistration, Registration
from consensus.members.registry import Member, Pool, Registry, genesis_registry, next_registry, registry_of
from tests.consensus.worlds import named

A, B, C, D = (NodeId(named(number)) for number in range(4))
POOL, OTHER_POOL = bytes(named(100)), bytes(named(101))
ADDRESS = Address(b"a" * 20)
SINCE = 504


def registration_of(node: NodeId, pool: bytes | None = None) -> Registration:
    return Registration(node, 3, 500, named(9), bytes(16), named(10), named(11), ADDRESS, pool, 77)


def pool_of(*members: NodeId) -> PoolRegistration:
    return PoolRegistration(3, (named(20), named(21)), 2, named(22), ADDRESS, members)


def member(node: NodeId, entity: bytes, since: int = SINCE) -> Member:
    return Member(node, entity, named(10), named(11), ADDRESS, 77, since)


BEFORE = registry_of(2, [Member(node, node, node, node, Address(bytes(20)), 5, 0) for node in (C, A, B)], {})


def test_founders_use_identity_keys_at_genesis() -> None:
    registry = genesis_registry([B, A], {B: ADDRESS})
    assert registry.era == 0
    assert registry.order == (A, B)
    assert registry.members[A] == Member(A, A, A, A, Address(bytes(20)), 0, 0)
    assert registry.members[B].address == ADDRESS
    assert registry.entities == {A: A, B: B}
    assert registry.pools == {}


def test_next_registry_contains_registered_nodes_with_new_keys() -> None:
    registry = next_registry(BEFORE, {B: registration_of(B), D: registration_of(D)}, {}, SINCE, B)
    assert registry == Registry(3, {B: member(B, B, 0), D: member(D, D)}, {B: B, D: D}, (B, D), {})


def test_fallback_proposer_stays_registered_with_its_keys() -> None:
    registry = next_registry(BEFORE, {D: registration_of(D)}, {}, SINCE, A)
    assert registry.members == {A: BEFORE.members[A], D: member(D, D)}
    assert next_registry(BEFORE, {D: registration_of(D)}, {}, SINCE, NodeId(named(50))).order == (D,)
    old = registry_of(2, [member(A, A, 0)._replace(era_key=b"\xff" * 32)], {})
    assert next_registry(old, {A: registration_of(A)}, {}, SINCE, A).members == {A: member(A, A, 0)}


def test_registry_carries_over_without_registrations() -> None:
    assert next_registry(BEFORE, {}, {}, SINCE, A) == BEFORE._replace(era=3)


def test_pool_membership_requires_mutual_registration() -> None:
    joining = {
        A: registration_of(A, POOL),
        B: registration_of(B, POOL),
        C: registration_of(C),
        D: registration_of(D, OTHER_POOL),
    }
    registry = next_registry(BEFORE, joining, {POOL: pool_of(A, C)}, SINCE, A)
    assert registry.entities == {A: POOL, B: B, C: C, D: D}
    assert registry.pools == {POOL: Pool((named(20), named(21)), 2, named(22), ADDRESS)}


def test_unregistered_fallback_proposer_stays_in_pool_only_if_listed() -> None:
    pooled = next_registry(BEFORE, {A: registration_of(A, POOL)}, {POOL: pool_of(A)}, SINCE, A)
    assert pooled.entities == {A: POOL}
    again = next_registry(pooled, {D: registration_of(D)}, {POOL: pool_of(A, D)}, SINCE, A)
    assert again.entities == {A: POOL, D: D}
    assert next_registry(pooled, {D: registration_of(D)}, {POOL: pool_of(D)}, SINCE, A).entities == {A: A, D: D}
    assert next_registry(pooled, {D: registration_of(D)}, {}, SINCE, A).entities == {A: A, D: D}


@given(st.permutations([A, B, C, D]), st.permutations([POOL, OTHER_POOL]))
def test_registry_is_independent_of_registration_order(nodes: list[NodeId], pools: list[bytes]) -> None:
    joining = {node: registration_of(node, POOL) for node in nodes}
    made = next_registry(BEFORE, joining, {name: pool_of(A, B) for name in pools}, SINCE, A)
    usual = next_registry(
        BEFORE,
        {node: registration_of(node, POOL) for node in (A, B, C, D)},
        {POOL: pool_of(A, B), OTHER_POOL: pool_of(A, B)},
        SINCE,
        A,
    )
    assert made == usual
    for one, other in ((made.members, usual.members), (made.entities, usual.entities), (made.pools, usual.pools)):
        assert [*one] == [*other] == sorted(one)


def test_skipping_an_era_resets_registration_age() -> None:
    without = next_registry(BEFORE, {A: registration_of(A)}, {}, SINCE, A)
    again = next_registry(without, {B: replace(registration_of(B), era=4), A: registration_of(A)}, {}, SINCE + 168, A)
    assert again.members[B].since == SINCE + 168
    assert again.members[A].since == 0
