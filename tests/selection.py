"""The test tiers, and the tables that decide which process of a run takes which test."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final


@dataclass(frozen=True, slots=True)
class Tier:
    """A set of tests selected by markers."""

    name: str
    marks: str
    """The expression for `pytest -m`."""
    may_have: Callable[[str], bool]
    """Whether a file with this text can contain tests of the tier. Other files are not imported."""


_OTHER_TIER: Final = re.compile(r"^pytestmark = .*mark\.(component|system)", re.MULTILINE)
_SYSTEM_TIER: Final = re.compile(r"^pytestmark = .*mark\.system", re.MULTILINE)

UNIT: Final = Tier("unit", "not component and not system and not long", lambda text: not _OTHER_TIER.search(text))
COMPONENT: Final = Tier(
    "component", "component and not system and not long", lambda text: not _SYSTEM_TIER.search(text)
)
SYSTEM: Final = Tier("system", "system and not long", lambda text: "mark.system" in text)
LONG: Final = Tier("long", "long", lambda text: "mark.long" in text)
TIERS: Final = (UNIT, COMPONENT, SYSTEM)
"""The tiers that `./lucid test` runs by default."""

MARKERS: Final = (
    "long: a long demonstration or exhaustive matrix, run only by `./lucid test long`",
    "wall_clock: needs consensus votes to arrive within short real-time slots (see tests/scheduling.py)",
    "traced: runs under coverage; set automatically (see tests/selection.py)",
    "scaled: does less work when LUCID_EXAMPLES is lower; set automatically",
)

TIMES: Final = "times"
"""The file in a run's directory that lists each finished test file: seconds, CPU seconds, path."""

COVERED: Final = ("tests/consensus", "tests/vectors")
"""The tests that must reach every branch of `consensus`."""
COVERED_EXAMPLES: Final = "3"
"""Examples per property test under coverage, which makes Python three times slower."""
UNTRACED: Final = (
    "tests/consensus/test_facts.py::test_a_proof_holds_for_no_other_entry_place_count_or_root",
    "tests/consensus/test_final_chain.py::test_seeds_are_forgotten_when_they_draw_nobody_any_more",
    "tests/consensus/test_merkle.py::test_a_proof_holds_for_no_other_leaf_place_count_or_root",
    "tests/consensus/test_participant.py::test_a_damaged_row_costs_time_and_not_the_chain[blocks]",
    "tests/consensus/test_participant.py::test_a_damaged_row_costs_time_and_not_the_chain[chain]",
    "tests/consensus/test_participant.py::test_a_flood_of_invalid_blocks_is_forgotten",
    "tests/consensus/test_participant.py::test_a_fork_deeper_than_any_answer_heals",
    "tests/consensus/test_participant.py::test_after_splits_and_restarts_at_any_time_all_agree_and_nobody_has_broken_a_rule",
    "tests/consensus/test_participant.py::test_an_hour_is_justified_in_itself_and_final_in_the_next",
    "tests/consensus/test_participant.py::test_eras_go_on_while_everybody_registers_anew",
    "tests/consensus/test_participant.py::test_who_restarts_anywhere_in_an_hour_knows_all_and_contradicts_nothing",
    "tests/consensus/test_participant.py::test_who_starts_again_begins_at_its_last_snapshot",
    "tests/consensus/test_participant.py::test_who_was_away_has_the_head_of_the_others_after_questions_and_answers",
    "tests/consensus/test_proof.py::test_a_block_of_each_era_of_a_lived_chain_is_shown_from_the_genesis",
    "tests/consensus/test_proof.py::test_a_change_of_any_byte_is_refused",
    "tests/consensus/test_records.py::test_of_five_thousand_damaged_packings_none_does_anything_but_unpack_or_be_malformed",
    "tests/consensus/test_schedule.py::test_a_draw_stops_only_where_nobody_it_left_out_can_be_ahead",
    "tests/consensus/test_schedule.py::test_splitting_work_among_identities_changes_no_share_of_the_draw",
    "tests/vectors/test_golden.py::test_the_maker_makes_what_is_stored_and_never_overwrites",
    "tests/vectors/test_payloads.py",
)
"""Slow tests in COVERED that reach no additional branch. They run in their own tier, without coverage."""


def is_traced(test_id: str) -> bool:
    """Return whether the test with this pytest node ID runs under coverage."""
    return test_id.startswith(COVERED) and not test_id.startswith(UNTRACED)
