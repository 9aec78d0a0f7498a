"""Credits, the sliding window and weights: the invariants that make identities without work worthless."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.encoding import MalformedError
from consensus.ids import NodeId
from consensus.members.tally import (
    LIVE_MIN_PPM,
    Credit,
    EpochCredits,
    Tally,
    Work,
    advance,
    credit,
    decode_credits,
    encode_credits,
    live_ppm,
    mean_storage,
    median,
    quorum,
    recompute,
    sum_by_entity,
    sum_credits,
    usual_work,
    weights,
)
from consensus.params import PPM

CAP = 4_000_000
A, B, C = b"a" * 32, b"b" * 32, b"c" * 32

works = st.builds(Work, st.integers(0, 2 * CAP), st.integers(0, 2 * CAP), st.integers(0, 1_000))
credits_ = st.builds(credit, works, st.integers(0, 1_000), st.just(CAP), st.just(CAP))
epochs = st.lists(st.dictionaries(st.sampled_from([A, B, C]), credits_), max_size=12)


def test_median_requires_five_of_nine_witnesses() -> None:
    said = [Work(10, 1, 1_000), Work(20, 2, 900), Work(30, 3, 800), Work(40, 4, 700), Work(1 << 60, 1 << 60, 0)]
    assert median(said, 5) == Work(30, 3, 800)
    assert median(said, 9) == Work(10, 1, 0)  # the four missing statements count as zero
    assert median(said[:4], 9) is None
    assert median([], 0) is None
    assert [quorum(count) for count in (1, 2, 3, 4, 8, 9)] == [1, 2, 2, 3, 5, 5]


@given(st.lists(works, min_size=5, max_size=9), st.data())
def test_lying_minority_cannot_move_median_outside_honest_range(said: list[Work], data: st.DataObject) -> None:
    liars = (len(said) - 1) // 2
    lied = [*data.draw(st.lists(works, min_size=liars, max_size=liars)), *said[liars:]]
    middle = median(lied, len(lied))
    assert middle is not None
    for index in range(3):
        honest = [one[index] for one in said[liars:]]
        assert min(honest) <= middle[index] <= max(honest)


@given(works, st.integers(0, 1_000), st.integers(0, CAP))
def test_credit_is_bounded_and_monotonic(work: Work, votes: int, used_to: int) -> None:
    made = credit(work, votes, CAP, used_to)
    assert 0 <= made.work <= min(CAP, 3 * used_to // 2)
    assert made.work <= made.witnessed <= CAP
    assert made.floors == (made.work == 0)
    for more in (
        work._replace(storage=work.storage + 1),
        work._replace(relay=work.relay + 1),
        work._replace(uptime=min(1_000, work.uptime + 1)),
    ):
        assert credit(more, votes, CAP, used_to).work >= made.work
    assert credit(work, votes, CAP, used_to + 1).work >= made.work
    assert credit(work, 0, CAP, used_to) == Credit(0, 1, 1, work.uptime, made.witnessed)
    assert credit(work._replace(uptime=0), votes, CAP, used_to) == Credit(0, 1, 1, 0, made.witnessed)


def test_relay_is_capped_at_quarter_of_storage_and_factors_multiply() -> None:
    assert credit(Work(1_000, 10_000, 1_000), 1_000, CAP, CAP) == Credit(1_250, 0, 1, 1_000, 1_250)
    assert credit(Work(0, 10_000, 1_000), 1_000, CAP, CAP) == Credit(0, 1, 1, 1_000, 0)
    assert credit(Work(1_000, 0, 500), 500, CAP, CAP) == Credit(250, 0, 1, 500, 1_000)
    assert credit(Work(CAP, CAP, 1_000), 1_000, CAP, CAP) == Credit(CAP, 0, 1, 1_000, CAP)


def test_credit_is_capped_at_one_and_a_half_times_baseline() -> None:
    assert credit(Work(100_000, 0, 1_000), 1_000, CAP, 1_001) == Credit(1_501, 0, 1, 1_000, 100_000)
    assert credit(Work(1_400, 0, 500), 1_000, CAP, 1_001) == Credit(700, 0, 1, 500, 1_400)
    assert credit(Work(100_000, 0, 1_000), 1_000, CAP, 0) == Credit(0, 1, 1, 1_000, 100_000)


@given(epochs, st.integers(-9, 1 << 40))
def test_epoch_credits_round_trip(made: list[dict[bytes, Credit]], epoch: int) -> None:
    for one in made:
        credits_of = sum_credits(epoch, one.items())
        data = encode_credits(credits_of)
        assert decode_credits(data) == credits_of
        assert len(data) == 8 + 60 * len(one)


def test_invalid_credits_encoding_is_rejected() -> None:
    data = encode_credits(sum_credits(7, [(A, Credit(1, 0)), (B, Credit(2, 0))]))
    assert data == bytes(7) + b"\7" + A + bytes(7) + b"\1" + bytes(20) + B + bytes(7) + b"\2" + bytes(20)
    for wrong in (b"", data[:-1], data[:7], data + b"\0"):
        with pytest.raises(MalformedError, match="not a whole number"):
            decode_credits(wrong)
    for names in ((B, A), (A, A)):
        with pytest.raises(MalformedError, match="not in ascending order"):
            decode_credits(data[:8] + b"".join(name + bytes(28) for name in names))


def test_baseline_is_median_of_recent_epochs_with_missing_as_zero() -> None:
    def named(name: str) -> bytes:
        return name.encode().rjust(32)

    def epoch(at: int, **seen: int) -> EpochCredits:
        return sum_credits(at, [(named(name), Credit(0, 1, 1, 1_000, mb)) for name, mb in seen.items()])

    tally = recompute(
        [epoch(0, a=9, b=9, c=9), epoch(1, a=10, b=1), epoch(2, a=900), epoch(3, a=30, b=70), epoch(4, c=8)]
    )
    assert usual_work(tally, 4) == {named("a"): 10}  # b has 0, 0, 1, 70
    assert usual_work(tally, 3) == {named("a"): 30}
    assert usual_work(tally, 1) == {named("c"): 8}
    assert usual_work(tally, 9) == usual_work(Tally(), 24) == {}


def test_credits_are_summed_by_entity_and_unassigned_nodes_ignored() -> None:
    sums = {A: Credit(5, 1, 2, 3), B: Credit(7, 0, 1, 1), C: Credit(9, 0)}
    assert sum_by_entity(sums, {NodeId(A): C, NodeId(B): C, NodeId(b"d" * 32): A}) == {C: Credit(12, 1, 3, 4)}
    made = sum_credits(7, [(B, Credit(5, 0)), (A, Credit(0, 1)), (B, Credit(6, 0))])
    assert made == EpochCredits.of(7, ((A, Credit(0, 1)), (B, Credit(11, 0))))


@given(
    st.dictionaries(
        st.binary(min_size=32, max_size=32), st.builds(Credit, *[st.integers(0, 2**32 - 1)] * 5), max_size=20
    )
)
def test_packed_credits_return_their_entries(plan: dict[bytes, Credit]) -> None:
    made = EpochCredits.of(7, sorted(plan.items()))
    assert dict(made.entries()) == {name: made.get(name) for name in plan} == plan
    assert dict(made.witnessed()) == {name: one.witnessed for name, one in plan.items()}
    assert [name for name, _ in made.entries()] == sorted(plan)
    assert made.count == len(plan)
    assert made.get(bytes(32)) == plan.get(bytes(32))
    assert made.get(b"\xff" * 32) == plan.get(b"\xff" * 32)
    assert made.get(b"\x80" * 32) == plan.get(b"\x80" * 32)


@given(epochs, st.integers(1, 6))
def test_incremental_window_matches_recomputed_window(plan: list[dict[bytes, Credit]], window_epochs: int) -> None:
    tally, made = Tally(), []
    for epoch, entries in enumerate(plan):
        made.append(sum_credits(epoch, entries.items()))
        tally = advance(tally, made[-1], window_epochs)
        assert tally == recompute(made[-window_epochs:])


def test_first_miss_is_free_and_liveness_score_has_a_floor() -> None:
    assert [live_ppm(0, misses) for misses in (0, 1, 2)] == [PPM, PPM, 950_000]
    assert live_ppm(0, 1_000) == LIVE_MIN_PPM


@given(st.integers(0, 10_000), st.integers(0, 10_000))
def test_liveness_score_approximates_share_of_slots_led(led: int, misses: int) -> None:
    assert LIVE_MIN_PPM <= live_ppm(led, misses) <= PPM
    assert live_ppm(led + 1, misses) >= live_ppm(led, misses) >= live_ppm(led, misses + 1)
    if led + misses > 1_000 and misses < led:
        assert abs(live_ppm(led, misses) - PPM * led // (led + misses)) < 20_000


def test_weights_are_equal_while_no_work_exists() -> None:
    assert weights({}, {A: PPM, B: 500_000}) == {A: PPM, B: 500_000}
    assert weights({A: Credit(0, 1)}, {A: PPM, B: PPM}) == {A: PPM, B: PPM}


@given(
    st.dictionaries(
        st.binary(min_size=1, max_size=2), st.builds(Credit, st.integers(0, CAP), st.integers(0, 720)), max_size=60
    )
)
def test_identities_without_work_have_at_most_a_twentieth_of_weight(sums: dict[bytes, Credit]) -> None:
    made = weights(sums, dict.fromkeys(sums, PPM))
    work = sum(one.work for one in sums.values())
    if work:
        assert sum(made.values()) - work * PPM <= sum(made.values()) // 20 + 1
        assert all(made[entity] >= one.work * PPM for entity, one in sums.items())


def test_unregistered_entity_has_no_weight_and_liveness_scales_weight() -> None:
    assert weights({A: Credit(100, 0), B: Credit(100, 0)}, {A: 900_000}) == {A: 90_000_000}


def test_nights_with_few_witnesses_do_not_dilute_the_mean_storage_under_rules_4() -> None:
    server, idle_proposer = Credit(2_400, 0, 24, 24_000, 800), Credit(2_400, 24, 24, 24_000, 0)
    assert [mean_storage(server, rules) for rules in (3, 4)] == [33, 100]
    assert [mean_storage(summed, 4) for summed in (idle_proposer, Credit(0, 0), server._replace(work=0))] == [0, 0, 33]
