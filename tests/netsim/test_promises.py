"""The promises of rules 4 in a club with random hours: each is broken under rules 3 and kept under rules 4."""

from dataclasses import replace
from functools import cache, partial

import pytest

from consensus.blocks import membership
from consensus.params import RULES_3, RULES_4
from netsim.consensus.promises import CreditFollowsWork, MissesDeserved, VotesEarned
from netsim.consensus.random_clubs import club_recipe
from netsim.consensus.scenarios import AgreementStage, own_faults, stage
from netsim.engine.checks import judge
from netsim.engine.fault_types import Admit, Cut, Join
from netsim.engine.faults import Plan
from netsim.engine.world import EPOCH
from netsim.fuzz import random_recipe
from netsim.network_rules import network_of
from netsim.scenarios import named, recipe

pytestmark = pytest.mark.component

PROMISES = (CreditFollowsWork, VotesEarned, MissesDeserved)
ONE_WEEK = {"nodes": 5, "minutes": 176 * 60, "founders": 5, "idle": 0}
"""The cheapest club whose credit can be judged: all are members from the start, and at night most witnesses sleep."""


def broken_promises(made: AgreementStage) -> dict[type, str]:
    """Return the first violation of each promise, where a run would name only one."""
    broken: dict[type, str] = {}

    def note(kind: type, _node: int, sentence: str) -> None:
        broken.setdefault(kind, sentence)

    for check in made.checks:
        if isinstance(check, PROMISES):
            check.end(made.world, partial(note, type(check)))
    return broken


def play(name: str, seed: int, nodes: int, minutes: int | None, *faults, **options: int) -> AgreementStage:
    what = recipe(named(name), nodes, seed, minutes, {key: str(value) for key, value in options.items()}, Plan(faults))
    made = stage(what)
    made.broken = judge(made.world, EPOCH + what.duration_ms, made.checks)
    return made


@cache
def week(rules: int) -> AgreementStage:
    return play("club-hours", 1, rules=rules, **ONE_WEEK)


def test_credit_follows_storage_and_hours_only_under_rules_4() -> None:
    assert "% of the work, but got" in broken_promises(week(RULES_3))[CreditFollowsWork]
    assert CreditFollowsWork not in broken_promises(week(RULES_4))
    assert [row["is_covered"] for row in week(RULES_4).credit_shares()] == [True] * 5


def test_obedient_leader_is_charged_only_under_rules_3() -> None:
    assert "had to leave to the fallback proposers" in broken_promises(week(RULES_3))[MissesDeserved]
    assert MissesDeserved not in broken_promises(week(RULES_4))
    assert next(check for check in week(RULES_4).checks if isinstance(check, MissesDeserved)).slots_left > 20


def test_idle_member_gets_a_vote_only_under_rules_3() -> None:
    short = {"era_hours": 3, "voter_hours": 0, "founders": 2, "idle": 3}
    old, new = (play("club-hours", 1, 6, 20 * 60, rules=rules, **short) for rules in (RULES_3, RULES_4))
    assert "became a voter without work or admission" in broken_promises(old)[VotesEarned]
    assert VotesEarned not in broken_promises(new)
    assert new.measures.numbers()["voters"] == {"first": 2, "least": 2, "last": 2}


def test_few_voters_gain_one_only_by_a_decision(monkeypatch) -> None:
    def grow(*faults) -> AgreementStage:
        return play("club-life", 2, 4, 120, Join(3, 0), *faults, founders=3, reports=1, rules=RULES_4)

    waiting, admitted = grow(), grow(Admit(3, 0))
    assert (waiting.broken, admitted.broken) == (None, None)
    assert [made.measures.numbers()["voters"]["last"] for made in (waiting, admitted)] == [3, 4]
    monkeypatch.setattr(membership, "takes_voters_by_work", lambda _at: True)
    assert "node 3 joined 3 voters without a decision" in grow().broken.sentence


def test_even_split_ends_after_a_partition_across_the_upgrade() -> None:
    """Each side has all the weight on its own branch, so both keep publishing at rank 0 and neither gets ahead."""
    cut = Cut("out", 990_143, (0,), (1, 2), 5_520_466)
    assert play("club-life", 34, 3, 186, cut, founders=2, reports=1, rules_4_era=2).broken is None


def test_random_hours_have_weekends_two_zones_and_short_days() -> None:
    what = recipe(named("club-hours"), 20, 1, None, {}, Plan())
    hours = own_faults(what)
    assert {fault.hours.split()[0] for fault in hours} == {"daily", "Mon-Fri"}
    assert len({fault.time_zone for fault in hours}) == 2
    assert hours == own_faults(what) != own_faults(replace(what, seed=2))


def test_searches_reach_rules_4_from_every_version_only_on_request() -> None:
    for draw in (
        lambda seed, rules: club_recipe(seed, newest_rules=rules),
        lambda n, rules: random_recipe(1, n, rules),
    ):
        old, new = ([network_of(draw(n, rules).option_values(), 9) for n in range(40)] for rules in (RULES_3, RULES_4))
        assert {network.rules_4_era for network in old} == {None}
        assert {network.rules for network in new if network.rules_4_era is not None} == {1, 2, 3, 4}
        assert any(network.rules_2_era == network.rules_4_era != 0 for network in new), "none skips from 1 to 4"


@pytest.mark.long
@pytest.mark.parametrize(("seed", "options"), [(1, {"nodes": 7}), (2, {"nodes": 5, "idle": 0}), (3, {"nodes": 7})])
def test_club_with_newcomers_breaks_rules_3_and_keeps_rules_4(seed: int, options: dict[str, int]) -> None:
    old, new = (play("club-hours", seed, minutes=None, rules=rules, **options) for rules in (RULES_3, RULES_4))
    assert broken_promises(old).keys() == {*PROMISES} - ({VotesEarned} if "idle" in options else set())
    assert new.broken is None
    assert [row["is_covered"] for row in new.credit_shares()] == [True] * 5
