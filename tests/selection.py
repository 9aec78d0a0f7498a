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
FEATURE: Final = Tier("system", f"{SYSTEM.marks} and feature", SYSTEM.may_have)
"""The system tests that tests/features.py lists."""
EXTENDED: Final = Tier("extended", f"{SYSTEM.marks} and not feature", SYSTEM.may_have)
QUICK: Final = Tier("quick", "not system and not long and not costly", COMPONENT.may_have)
"""The unit and component tests of the default run, which one job collects together."""
COSTLY: Final = Tier("costly", "not system and not long and costly", COMPONENT.may_have)
"""The unit and component tests in the files that tests/features.py leaves to the extended run."""
LONG: Final = Tier("long", "long", lambda text: "mark.long" in text)
TIERS: Final = (UNIT, COMPONENT, SYSTEM)
"""The tiers of `./lucid test all`."""
DEFAULT: Final = (QUICK, FEATURE)
"""The tiers of `./lucid test` without arguments."""

MARKERS: Final = (
    "long: a long demonstration or exhaustive matrix, run only by `./lucid test long`",
    "wall_clock: needs consensus votes to arrive within short real-time slots (see tests/scheduling.py)",
    "feature: a system test that `./lucid test` runs; set automatically (see tests/features.py)",
    "costly: a test that `./lucid test extended` runs; set automatically (see tests/features.py)",
    "heavy: an extended test that `./lucid test ci` omits; set automatically (see tests/features.py)",
    "traced: runs under coverage; set automatically (see tests/selection.py)",
    "scaled: does less work when LUCID_EXAMPLES is lower; set automatically",
)

TIMES: Final = "times"
"""The file in a run's directory that lists each finished test file: seconds, CPU seconds, path."""

FILES: Final = "files"
"""The file in a run's directory in which each job lists the test files that it will run."""

FAILURES: Final = "failures"
"""The file in a run's directory that gets a summary of each failure as soon as it happens."""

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
