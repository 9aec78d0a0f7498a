"""The work that a few witnesses prove under rules 2, when one of them denies it, inflates it or is absent."""

import pytest

from consensus.blocks.checkpoint import IncludedReport
from consensus.blocks.inclusion import check_report
from consensus.ids import NodeId
from consensus.members.statements import statement_rule, statements_needed
from consensus.members.tally import Credit, EpochCredits, Tally, Work
from consensus.params import RULES_1, RULES_2, WITNESSES
from consensus.reasons import Reason
from tests.consensus.clusters import LASTING
from tests.consensus.worlds import FULL, ChainBuilder

NODE = NodeId(bytes(32))
TRUE, DENIED, INFLATED = Work(1_000, 10, 900), Work(0, 0, 0), Work(9_000, 90, 1_000)
SPAN = 24


def proven(stated: list[Work], witnesses: int, past: tuple[int, ...] = (1_000,), rules: int = RULES_2) -> Work | None:
    """Return the work of a node whose earlier epochs had `past` MB, where 0 stands for no report."""
    epochs = (
        EpochCredits.of(epoch, [(NODE, Credit(0, 0, witnessed=mb))] if mb else []) for epoch, mb in enumerate(past)
    )
    return statement_rule(rules, Tally(tuple(epochs)), NODE, SPAN)(stated, witnesses)


def test_statements_needed_for_each_number_of_witnesses():
    counts = range(WITNESSES + 1)
    assert [statements_needed(RULES_1, count) for count in counts] == [1, 1, 2, 2, 3, 3, 4, 4, 5, 5]
    assert [statements_needed(RULES_2, count) for count in counts] == [1, 1, 1, 1, 2, 3, 3, 4, 4, 5]
    assert proven([], 0) is proven([], 3) is proven([TRUE], 4) is None


@pytest.mark.parametrize("witnesses", range(4, WITNESSES + 1))
def test_one_denial_and_one_absence_change_nothing_from_four_witnesses_on(witnesses):
    assert proven([DENIED, *[TRUE] * (witnesses - 2)], witnesses) == TRUE


@pytest.mark.parametrize("witnesses", range(1, WITNESSES + 1))
def test_inflating_needs_a_majority_of_the_node_and_its_witnesses(witnesses):
    for allies in range(witnesses + 1):
        stated = [INFLATED] * allies + [TRUE] * (witnesses - allies)
        assert proven(stated, witnesses) == (INFLATED if 2 * (allies + 1) > witnesses + 1 else TRUE)


def test_either_of_two_witnesses_is_enough_only_under_rules_2():
    assert proven([TRUE], 2) == proven([TRUE, DENIED], 2) == TRUE
    assert proven([TRUE], 2, rules=RULES_1) is None
    assert proven([TRUE, DENIED], 2, rules=RULES_1) == proven([TRUE, TRUE, DENIED], 4, rules=RULES_1) == DENIED


def test_one_of_three_witnesses_proves_three_quarters_of_the_recent_work():
    assert proven([TRUE], 3) == proven([TRUE, DENIED], 3) == Work(750, 0, 900)
    assert proven([TRUE, TRUE._replace(uptime=0)], 3) == Work(750, 0, 900)
    assert proven([TRUE], 3, past=(9_000, 1_000, *[0] * (SPAN - 1))) == Work(750, 0, 900)
    assert proven([TRUE], 3, past=(9_000,)) == Work(1_000, 0, 900)


def test_one_ally_among_three_witnesses_cannot_raise_work():
    assert proven([INFLATED], 3) == Work(750, 0, 1_000)
    assert proven([INFLATED, DENIED, DENIED], 3, past=()).storage == 0


@pytest.mark.parametrize(("era", "expected"), [(None, Reason.FEW_WITNESSES), (0, IncludedReport(FULL, b""))])
def test_report_of_a_club_of_three_with_a_sleeper_follows_the_networks_rules(era, expected):
    three = ChainBuilder(3, LASTING, rules_2_era=era)
    slot = LASTING.hour_slots
    state = three.at(three.genesis, slot)
    assert check_report(three.rules, state, slot, three.report(state, 0, 0, silent=[1])) == expected
