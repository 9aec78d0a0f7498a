"""Leader election: stored vectors, fairness, and agreement of the optimised algorithm with the definition."""

import json
import math
from collections import Counter
from decimal import Decimal, localcontext
from pathlib import Path
from unittest.mock import Mock

import pytest
from blake3 import blake3
from hypothesis import given
from hypothesis import strategies as st

from consensus.ids import Digest, Network
from consensus.members import schedule
from consensus.members.schedule import cooldown, draw_key, election_prefix, log2fix, ranks, uniform
from consensus.params import RANKS, LeaderRule
from tests.consensus.reference import sortition_exact
from tests.examples import EXAMPLES, examples

NETWORK = Network(bytes(range(32)))
SEED = Digest(bytes(32))
VECTORS = json.loads((Path(__file__).parents[1] / "vectors" / "schedule_v1.json").read_text())

weights = st.dictionaries(st.binary(min_size=32, max_size=32), st.integers(0, 1 << 60), max_size=40)


def entities(count: int) -> list[bytes]:
    return [number.to_bytes(32, "big") for number in range(count)]


@pytest.mark.parametrize("vector", VECTORS["log2fix"], ids=lambda vector: f"{vector[0]}")
def test_logarithms_match_stored_vectors(vector: tuple[str, int]) -> None:
    assert log2fix(int(vector[0])) == vector[1]


@pytest.mark.parametrize("vector", VECTORS["draws"], ids=lambda vector: f"slot {vector['slot']}, {vector['rule']}")
def test_elections_match_stored_vectors(vector: dict[str, object]) -> None:
    given_weights = {bytes.fromhex(entity): weight for entity, weight in vector["weights"].items()}  # type: ignore[attr-defined]
    resting = {bytes.fromhex(entity) for entity in vector["resting"]}  # type: ignore[attr-defined]
    seed, rule = Digest(bytes.fromhex(str(vector["seed"]))), LeaderRule[str(vector["rule"]).upper()]
    drawn = ranks(rule, NETWORK, seed, int(str(vector["slot"])), given_weights, resting)
    assert [entity.hex() for entity in drawn] == vector["ranks"]


@given(st.integers(1, 1 << 64))
def test_logarithm_underestimates_by_less_than_two_to_minus_thirty(number: int) -> None:
    with localcontext() as context:
        context.prec = 40
        true = Decimal(number).ln() / Decimal(2).ln() * (1 << 32)
    rounding = Decimal("1e-20")  # at 40 digits, a power of two comes out slightly too low
    assert -rounding <= true - log2fix(number) < 4


@given(st.integers(0, 64))
def test_logarithm_of_power_of_two_is_exact(power: int) -> None:
    assert log2fix(1 << power) == power << 32
    assert draw_key(1 << power, 1) == (64 - power) << 96


def test_uniform_is_first_eight_hash_bytes_plus_one() -> None:
    start, entity = election_prefix(NETWORK, SEED, 7), entities(1)[0]
    hashed = blake3(b"lucid/draw/v1" + NETWORK + SEED + (7).to_bytes(8, "big") + entity).digest()
    assert uniform(start, entity) == 1 + int.from_bytes(hashed[:8], "big")


@given(weights, st.integers(0, 1 << 63))
def test_fast_election_matches_definition(able: dict[bytes, int], slot: int) -> None:
    drawn = ranks(LeaderRule.SORTITION, NETWORK, SEED, slot, able)
    positive = {entity: weight for entity, weight in able.items() if weight}
    assert drawn == sortition_exact(election_prefix(NETWORK, SEED, slot), positive)
    assert len(drawn) == min(RANKS, len(positive)) == len(set(drawn))


@pytest.mark.parametrize(("weight", "leaders"), [(0, 0), ((1 << 64) - 1, RANKS)])
def test_election_ends_with_extreme_weights(weight, leaders):
    assert len(ranks(LeaderRule.SORTITION, NETWORK, SEED, 1, dict.fromkeys(entities(30), weight))) == leaders


@pytest.mark.parametrize(("largest", "hashes_max"), [(1, 1_100), (1 << 40, 2_100)])
def test_election_hashes_each_candidate_once_or_twice_if_one_dominates(monkeypatch, largest, hashes_max):
    counted = Mock(wraps=blake3)
    monkeypatch.setattr(schedule, "blake3", counted)
    ranks(LeaderRule.SORTITION, NETWORK, SEED, 1, dict.fromkeys(entities(1_000), 1) | {bytes(32): largest})
    assert 1_000 <= counted.call_count <= hashes_max


def test_fast_election_matches_definition_with_thousands_of_equal_weights() -> None:
    able = dict.fromkeys(entities(3_000), 7)
    for slot in range(examples(25)):
        assert ranks(LeaderRule.SORTITION, NETWORK, SEED, slot, able) == sortition_exact(
            election_prefix(NETWORK, SEED, slot), able
        )


@given(weights, st.integers(0, 1 << 63), st.sets(st.integers(0, 40)))
def test_election_restarts_when_too_few_candidates_were_examined(
    able: dict[bytes, int], slot: int, tired: set[int]
) -> None:
    resting = {entity for number, entity in enumerate(able) if number in tired}
    awake = {entity: weight for entity, weight in able.items() if weight and entity not in resting}
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr("consensus.members.schedule._NEAR", 2)
        drawn = ranks(LeaderRule.SORTITION, NETWORK, SEED, slot, able, resting)
    assert drawn == sortition_exact(election_prefix(NETWORK, SEED, slot), awake)


@pytest.mark.parametrize("near", [1, 3, 6, 9])
def test_election_stops_only_when_no_skipped_candidate_can_win(near: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("consensus.members.schedule._NEAR", near)
    # A few heavy entities, whose keys are far above the linear bound, among light ones that the bound excludes.
    able = {entity: 40 if number < 7 else 1 for number, entity in enumerate(entities(200))}
    for slot in range(5 * EXAMPLES):
        assert ranks(LeaderRule.SORTITION, NETWORK, SEED, slot, able) == sortition_exact(
            election_prefix(NETWORK, SEED, slot), able
        )


def test_key_lower_bound_constant_is_rounded_down() -> None:
    with localcontext() as context:
        context.prec = 40
        assert int(2**32 / Decimal(2).ln()) == schedule._PER_LN2


@pytest.mark.parametrize("rule", LeaderRule)
def test_weightless_or_resting_entity_gets_no_rank(rule: LeaderRule) -> None:
    first, second, third, fourth = entities(4)
    able = {first: 0, second: 1, third: 1, fourth: 1}
    assert {*ranks(rule, NETWORK, SEED, 5, able)} == {second, third, fourth}
    assert {*ranks(rule, NETWORK, SEED, 5, able, {third})} == {second, fourth}
    assert ranks(rule, NETWORK, SEED, 5, {first: 0}) == ranks(rule, NETWORK, SEED, 5, {}) == ()


def test_smallest_integer_weight_advantage_wins() -> None:
    for slot in range(20, 20 + EXAMPLES // 2):
        start = election_prefix(NETWORK, SEED, slot)
        costs = {entity: draw_key(uniform(start, entity), 1) >> 64 for entity in entities(40)}
        alike = {entity: cost << 20 for entity, cost in costs.items()}  # makes all keys equal
        assert ranks(LeaderRule.SORTITION, NETWORK, SEED, slot, alike) == tuple(entities(RANKS))
        for entity, weight in alike.items():
            ahead = alike | {entity: weight + 1}
            assert ranks(LeaderRule.SORTITION, NETWORK, SEED, slot, ahead)[0] == entity


def test_keys_are_computed_only_for_the_best_candidates(monkeypatch: pytest.MonkeyPatch) -> None:
    computed = []

    def noted(number: int, weight: int) -> int:
        computed.append(number)
        return draw_key(number, weight)

    monkeypatch.setattr(schedule, "draw_key", noted)
    able = dict.fromkeys(entities(3_000), 1 << 40)
    for slot in range(10):
        ranks(LeaderRule.SORTITION, NETWORK, SEED, slot, able)
    assert 10 * RANKS <= len(computed) <= 10 * 48  # twice the expected 24 candidates


@given(weights, st.randoms(use_true_random=False), st.sampled_from(LeaderRule))
def test_ranks_are_stable_under_reordering_and_resting_entities(
    able: dict[bytes, int], rng: "object", rule: LeaderRule
) -> None:
    drawn = ranks(rule, NETWORK, SEED, 5, able)
    shuffled = list(able.items())
    rng.shuffle(shuffled)  # type: ignore[attr-defined]
    assert ranks(rule, NETWORK, SEED, 5, dict(shuffled)) == drawn
    if drawn:
        without = ranks(rule, NETWORK, SEED, 5, able, resting={drawn[0]})
        assert drawn[0] not in without
        if rule is not LeaderRule.BANDS:  # bands are relative to the largest non-resting weight
            assert without[: len(drawn) - 1] == drawn[1:]


def test_leadership_is_proportional_to_weight() -> None:
    able = dict(zip(entities(5), (1, 2, 3, 4, 10), strict=True))
    slots = 500 * EXAMPLES
    led = Counter(ranks(LeaderRule.SORTITION, NETWORK, SEED, slot, able)[0] for slot in range(slots))
    for entity, weight in able.items():
        share = weight / 20
        assert abs(led[entity] / slots - share) < 5 * math.sqrt(share * (1 - share) / slots)


def test_splitting_work_across_identities_gains_no_leadership() -> None:
    honest = dict.fromkeys(entities(8), 100)
    split = {b"\xff" + number.to_bytes(31, "big"): 10 for number in range(10)}
    slots = 500 * EXAMPLES
    led = Counter(ranks(LeaderRule.SORTITION, NETWORK, SEED, slot, honest | split)[0] in split for slot in range(slots))
    assert abs(led[True] / slots - 1 / 9) < 5 * math.sqrt(8 / 81 / slots)


def test_rank_rule_orders_by_work_and_bands_rule_shuffles_similar_weights() -> None:
    able = dict(zip(entities(20), range(1_000, 1_020), strict=True))
    assert ranks(LeaderRule.RANK, NETWORK, SEED, 1, able) == tuple(reversed(entities(20)[-RANKS:]))
    first = {ranks(LeaderRule.BANDS, NETWORK, SEED, slot, able)[0] for slot in range(400)}
    assert first == {*entities(20)}


def test_band_width_is_a_sixteenth_of_maximum_weight_plus_one() -> None:
    able = dict(zip(entities(5), (31, 30, 17, 16, 15), strict=True))
    best, second, below, lower, last = entities(5)
    drawn = {ranks(LeaderRule.BANDS, NETWORK, SEED, slot, able) for slot in range(60)}
    assert drawn == {
        (*upper, *middle, last)
        for upper in ((best, second), (second, best))
        for middle in ((below, lower), (lower, below))
    }


def test_cooldown_is_an_eighth_of_equally_weighted_entity_count() -> None:
    assert [cooldown(dict.fromkeys(entities(count), 5), 64) for count in (0, 7, 8, 15, 16, 511, 512, 999)] == [
        *(0, 0, 1, 1, 2, 63, 64, 64)
    ]
    assert cooldown(dict.fromkeys(entities(9), 0), 64) == 0


@given(st.lists(st.integers(0, 1 << 50), max_size=30), st.integers(0, 64))
def test_cooldown_rests_at_most_an_eighth_of_total_weight(shares: list[int], slots: int) -> None:
    able = dict(zip(entities(len(shares)), shares, strict=True))
    resting = cooldown(able, slots)
    assert 0 <= resting <= slots
    assert 8 * resting * max(shares, default=0) <= sum(shares)
