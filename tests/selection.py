"""The test tiers, and the tables that decide which process of a run takes which test."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from tests.costs import costly_files
from tests.features import FEATURE_FILES, is_feature_test


@dataclass(frozen=True, slots=True)
class Tier:
    """A set of tests selected by markers."""

    description: str
    marks: str
    """The expression for `pytest -m`."""
    may_have: Callable[[str, str], bool] = lambda _file, _text: True
    """Whether the file with this name and text can contain tests of the tier. Other files are not imported."""
    has_coverage: bool = False


_OTHER_TIER: Final = re.compile(r"^pytestmark = .*mark\.(component|system)", re.MULTILINE)
_SYSTEM_TIER: Final = re.compile(r"^pytestmark = .*mark\.system", re.MULTILINE)

ALL: Final = Tier("every test outside the long tier", "not long", has_coverage=True)
DEFAULT: Final = Tier(
    "the cheap tests, and a system test of each feature",
    "not extended and not long",
    lambda file, text: file in FEATURE_FILES or not (file in costly_files() or _SYSTEM_TIER.search(text)),
)
EXTENDED: Final = Tier("the tests that ./lucid test leaves out", "extended and not long", has_coverage=True)
UNIT: Final = Tier(
    "the unit tests", "not component and not system and not long", lambda _, text: not _OTHER_TIER.search(text)
)
COMPONENT: Final = Tier(
    "the component tests",
    "component and not system and not long",
    lambda _, text: not _SYSTEM_TIER.search(text),
    has_coverage=True,
)
SYSTEM: Final = Tier("the system tests", "system and not long", lambda _, text: "mark.system" in text)
LONG: Final = Tier("the long tests", "long", lambda _, text: "mark.long" in text)
TIERS: Final = {
    "unit": UNIT,
    "component": COMPONENT,
    "system": SYSTEM,
    "extended": EXTENDED,
    "all": ALL,
    "ci": ALL,  # a released name
    "long": LONG,
}

MARKERS: Final = (
    "long: a long demonstration or exhaustive matrix, run only by `./lucid test long`",
    "wall_clock: needs consensus votes to arrive within short real-time slots (see tests/scheduling.py)",
    "extended: left out of `./lucid test`; set automatically, and by hand on tests that need more than it installs",
    "traced: runs under coverage; set automatically (see tests/selection.py)",
    "scaled: does less work when LUCID_EXAMPLES is lower; set automatically",
)

TIMES: Final = "times"
"""The file in a run's directory that lists each finished test: seconds, CPU seconds, ID."""

MEASURING: Final = (
    "tests/node/sessions/test_holder_audits.py",
    "tests/system/test_crash.py",
    "tests/system/test_day.py",
    "tests/system/test_devnet.py",
    "tests/system/test_devnet_trial.py",
    "tests/system/test_stalled_work.py",
    "tests/system/test_traffic.py",
    "tests/system/test_workday.py",
)
"""The files whose long tests measure delays or rates, or keep to a timetable. Each runs alone, after all the others."""

COVERED: Final = ("tests/consensus", "tests/vectors")
"""The tests that must reach every branch of `consensus`."""
COVERED_EXAMPLES: Final = "3"
"""Examples per property test under coverage, which makes Python three times slower."""
UNTRACED: Final = (
    "tests/consensus/test_facts.py::test_proof_fails_for_other_entry_index_count_or_root",
    "tests/consensus/test_final_chain.py::test_seeds_are_dropped_after_retention_period",
    "tests/consensus/test_merkle.py::test_proof_fails_for_other_leaf_index_count_or_root",
    "tests/consensus/test_participant.py::test_node_recovers_from_corrupt_row_by_syncing[blocks]",
    "tests/consensus/test_participant.py::test_node_recovers_from_corrupt_row_by_syncing[chain]",
    "tests/consensus/test_participant.py::test_invalid_block_flood_uses_bounded_memory",
    "tests/consensus/test_participant.py::test_fork_deeper_than_one_sync_response_heals",
    "tests/consensus/test_participant.py::test_random_partitions_and_restarts_converge_without_violations",
    "tests/consensus/test_participant.py::test_epoch_is_justified_in_itself_and_finalised_in_the_next",
    "tests/consensus/test_participant.py::test_nodes_reregister_in_every_era",
    "tests/consensus/test_participant.py::test_restart_in_any_slot_restores_state_without_equivocation",
    "tests/consensus/test_participant.py::test_restart_resumes_from_last_snapshot",
    "tests/consensus/test_participant.py::test_node_syncs_to_head_after_downtime",
    "tests/consensus/test_proof.py::test_block_of_each_simulated_era_is_proved_from_genesis",
    "tests/consensus/test_proof.py::test_proof_with_any_byte_changed_is_rejected",
    "tests/consensus/test_records.py::test_corrupt_record_is_canonical_or_malformed",
    "tests/consensus/test_schedule.py::test_election_stops_only_when_no_skipped_candidate_can_win",
    "tests/consensus/test_schedule.py::test_splitting_work_across_identities_gains_no_leadership",
    "tests/vectors/test_golden.py::test_generator_reproduces_vectors_and_never_overwrites",
    "tests/vectors/test_payloads.py",
)
"""Slow tests in COVERED that reach no additional branch. They run in their own tier, without coverage."""


def is_traced(test_id: str) -> bool:
    """Return whether the test with this pytest node ID runs under coverage."""
    return test_id.startswith(COVERED) and not test_id.startswith(UNTRACED)


def is_extended(test_id: str, *, is_system: bool) -> bool:
    """Return whether the default run leaves out the test with this pytest node ID."""
    return not is_feature_test(test_id) and (is_system or test_id.partition("::")[0] in costly_files())
