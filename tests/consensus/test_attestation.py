"""Rules 4: what the witnesses on duty attest, and the credit that follows."""

import pytest

from consensus.members.attestation import (
    Attestation,
    StorageLimits,
    attest,
    attested_credit,
    attested_mb,
    confirmations_needed,
)
from consensus.members.report import pack_statements, unpack_statements
from consensus.members.statements import statement_rule, statements_needed
from consensus.members.tally import Credit, Tally, Work
from consensus.params import RULES_4

NINE = [bytes([number]) * 32 for number in range(9)]
CAP = 10_000


def attested(amounts, witnesses=9, members=100, uptime=1_000):
    """Each amount is the statement of a witness on duty, or None if it is silent. The other witnesses sleep."""
    stated = {index: Work(mb, 0, uptime) for index, mb in enumerate(amounts) if mb is not None}
    return attest(NINE[:witnesses], stated, NINE[: len(amounts)], members, CAP)


def test_half_of_a_club_confirms_but_a_sample_takes_a_majority():
    assert [confirmations_needed(witnesses) for witnesses in range(10)] == [1, 1, 1, 1, 2, 2, 3, 3, 4, 5]


def test_sleeping_witnesses_do_not_count():
    assert attested([70]) == Attestation(1_000, 70, 0, 0, is_thin=True, is_sample=True)
    assert attested([10, 20, 30, 40, 50]) == Attestation(1_000, 30, 10, 0, is_thin=False, is_sample=True)
    assert attested([]) == Attestation(0, 0, 0, 0, is_thin=True, is_sample=True)


def test_silent_witnesses_on_duty_count_as_zero():
    assert attested([70, None])[:2] == (1_000, 70)
    assert attested([70, None, None])[:2] == (0, 0)
    assert attested([900] * 4 + [None] * 5)[:4] == (0, 0, 0, 0)


def test_confirmation_also_needs_half_of_those_on_duty():
    assert attested([900, 50, 50], witnesses=3, members=4)[1:4] == (50, 50, 50)


@pytest.mark.parametrize(("members", "amount"), [(9, 40), (10, 30), (14, 30), (15, 20), (24, 10), (25, 0)])
def test_a_fifth_of_the_members_cannot_attest_beyond_a_cartel(members, amount):
    amounts = [40, 30] if members < 15 else [30, 30, 20, 10]
    assert attested(amounts, members=members).beyond_cartel == amount


@pytest.mark.parametrize(("witnesses", "fewest"), [(1, 1), (2, 2), (3, 2), (5, 2), (6, 3), (9, 5)])
def test_epoch_is_thin_with_a_single_witness_on_duty_or_too_few_to_confirm(witnesses, fewest):
    assert [attested([5] * count, witnesses).is_thin for count in (fewest - 1, fewest)] == [True, False]


def test_relay_and_cap_apply_to_each_statement():
    assert attest(NINE[:1], {0: Work(100, 90, 500)}, NINE, 2, CAP)[:3] == (500, 125, 125)
    assert attested([10 * CAP]).agreed == CAP


@pytest.mark.parametrize(
    ("amounts", "witnesses", "members", "usual", "counted"),
    [
        pytest.param([5_000] * 5, 9, 100, 101, 151, id="a lucky majority gains half"),
        pytest.param([120] * 5, 9, 100, 100, 120, id="growth counts at once"),
        pytest.param([5_000] * 4, 9, 100, 100, 100, id="allies at night gain nothing"),
        pytest.param([60], 9, 100, 100, 60, id="a loss counts at once"),
        pytest.param([5_000] * 9, 9, 100, 0, 0, id="a new node in a large network waits"),
        pytest.param([5_000] * 2, 4, 5, 100, 5_000, id="half of a club needs no history"),
        pytest.param([5_000] * 2, 4, 5, 0, 5_000, id="nor does its new member"),
        pytest.param([5_000], 4, 5, 100, 100, id="two of five gain nothing at night"),
        pytest.param([200], 4, 5, 0, 200, id="a laptop that only the server sees"),
        pytest.param([5_000], 4, 5, 0, 800, id="never more than the largest member"),
    ],
)
def test_storage_that_counts(amounts, witnesses, members, usual, counted):
    assert attested_mb(attested(amounts, witnesses, members), StorageLimits(usual, 800)) == counted


def test_credit_is_storage_times_uptime_and_votes():
    limits = StorageLimits(1_000, 1_000)
    assert attested_credit(attested([1_000] * 9, uptime=500), limits, 500) == Credit(250, 0, 1, 500, 1_000)
    assert attested_credit(attested([0] * 9), limits, 1_000) == Credit(0, 1, 1, 1_000, 0)
    assert attested_credit(attested([None] * 9), limits, 1_000) == Credit(0, 0)


def test_thin_epoch_gives_a_floor_only_to_a_node_without_usual_work():
    assert attested_credit(attested([0]), StorageLimits(0, 5), 1_000) == Credit(0, 1, 1, 1_000, 0)
    assert attested_credit(attested([0]), StorageLimits(5, 5), 1_000) == Credit(0, 0, 1, 1_000, 0)


def test_blocks_count_only_where_witnesses_were_too_few():
    limits, shown = StorageLimits(100, 100), Work(100, 0, 800)
    assert attested_credit(attested([None]), limits, 1_000, shown) == Credit(80, 0, 1, 800, 0)
    assert attested_credit(attested([100]), limits, 1_000, shown) == Credit(100, 0, 1, 1_000, 0)
    assert attested_credit(attested([None] * 5), limits, 1_000, shown) == Credit(0, 0)


def test_one_statement_makes_a_report():
    combine = statement_rule(RULES_4, Tally(), NINE[0], 24)
    assert (statements_needed(RULES_4, 9), combine([], 9)) == (1, None)
    assert combine([Work(1, 9, 5), Work(3, 7, 6)], 9) == Work(3, 9, 6)
    assert combine([Work(1, 0, 0), Work(3, 0, 0), Work(2, 0, 0)], 9) == Work(2, 0, 0)


def test_retained_statements_have_a_fixed_encoding():
    stated = {8: Work(0x010203, 0x040506, 1_000), 0: Work(1, 0, 0)}
    assert pack_statements(stated).hex() == "000000010000000000" + "0801020304050603e8"
    assert unpack_statements(pack_statements(stated)) == stated
