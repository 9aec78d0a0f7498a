"""The test tiers, and the tables that decide which process of a run takes which test."""

import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final

from tests.costs import ROOT, costly_files
from tests.deferred import deferred_files, is_deferred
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
_LONG_TIER: Final = re.compile(r"^pytestmark = .*mark\.long", re.MULTILINE)
_TEST_FUNCTION: Final = re.compile(r"^(?:async )?def (test_\w+)", re.MULTILINE)

ALL: Final = Tier("every test outside the long tier", "not long", has_coverage=True)
DEFAULT: Final = Tier(
    "the quick tests, which need only Python packages",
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
LONG: Final = Tier("the long tests", "long", lambda file, text: "mark.long" in text or file in deferred_files())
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
    "deferred: long only because of its cost, and part of any selection; set automatically (see tests/deferred.py)",
    "wall_clock: needs consensus votes to arrive within short real-time slots (see tests/scheduling.py)",
    "extended: left out of `./lucid test`; set automatically, and by hand on tests that need root",
    "needs(*signs): needs programs of which its code shows no sign (see tests/needs.txt)",
    "traced: runs under coverage; set automatically (see tests/selection.py)",
    "scaled: does less work when LUCID_EXAMPLES is lower; set automatically",
)

LINTED: Final = ("tests/test_shape.py", "tests/test_complexity.py")
"""`./lucid lint` runs these files, so the run of a whole tier does not."""

TIMES: Final = "times"
"""The file in a run's directory that lists each finished test: seconds, CPU seconds, ID."""

MEASURING: Final = (
    "tests/node/sessions/test_holder_audits.py",
    "tests/system/test_crash.py",
    "tests/system/test_day.py",
    "tests/system/test_demonstration.py",
    "tests/system/test_devnet.py",
    "tests/system/test_devnet_trial.py",
    "tests/system/test_input_methods.py",
    "tests/system/test_power_cuts.py",
    "tests/system/test_stalled_work.py",
    "tests/system/test_traffic.py",
    "tests/system/test_whole_machine.py",
    "tests/system/test_workday.py",
)
"""The files whose long tests measure delays or rates, or keep to a timetable. Each runs alone, after all the others.

An emulated machine is among them, because its clock keeps running while it waits for the CPU. So are the input
methods, which bring their own load. With more, Chromium draws nothing while it works through the waiting keys, and the
desktop rightly stops input that was typed at a picture over 40 seconds old.
"""

COVERED: Final = ("tests/consensus", "tests/vectors")
"""The tests that must reach every branch of `consensus`."""
COVERED_EXAMPLES: Final = "3"
"""Examples per property test under coverage, which makes Python three times slower."""
_UNTRACED_BY_FILE: Final = {
    "tests/consensus/test_admission.py": ("test_proof_of_work_is_bound_to_network_node_and_checkpoint",),
    "tests/consensus/test_checkpoint_sync.py": (
        "test_each_era_has_one_handover_across_restarts",
        "test_file_fits_seventy_years_of_handovers_at_maximum_voters",
        "test_node_started_from_checkpoint_reaches_canonical_chain",
        "test_recent_checkpoint_is_available_in_most_epochs",
        "test_restart_from_snapshot_during_handover_still_proves_finality",
    ),
    "tests/consensus/test_club.py": (
        "test_absent_voter_is_removed_and_returns_without_new_endorsements",
        "test_dismissed_voter_stays_out_although_it_works",
        "test_finality_continues_without_any_one_voter_and_never_on_a_minority",
        "test_founder_admits_two_friends_who_outlast_it_and_admit_a_fourth",
        "test_one_voter_alone_keeps_publishing_but_never_finalises",
        "test_restart_from_a_snapshot_keeps_the_roster",
        "test_restored_voter_does_not_finalise_a_second_history_with_a_stale_voter",
        "test_work_alone_makes_a_second_voter_only_if_a_third_follows",
    ),
    "tests/consensus/test_encoding.py": ("test_unsupported_and_non_canonical_encodings_are_malformed",),
    "tests/consensus/test_facts.py": ("test_proof_fails_for_other_entry_index_count_or_root",),
    "tests/consensus/test_final_chain.py": ("test_seeds_are_dropped_after_retention_period",),
    "tests/consensus/test_lineage.py": ("test_history_signed_with_former_keys_is_refused_with_and_without_headers",),
    "tests/consensus/test_long_halt.py": ("test_voters_and_a_late_follower_process_a_halt_once",),
    "tests/consensus/test_long_proofs.py": ("test_club_proves_year_30_from_the_genesis",),
    "tests/consensus/test_memory.py": ("test_participant_keeps_no_more_objects_after_sixteen_more_eras",),
    "tests/consensus/test_merkle.py": (
        "test_every_leaf_proof_verifies_and_matches_reference",
        "test_proof_fails_for_other_leaf_index_count_or_root",
    ),
    "tests/consensus/test_paged_tree.py": (
        "test_finality_returns_when_a_voter_does",
        "test_isolated_node_gives_up_its_pages_for_the_final_chain",
        "test_node_that_syncs_through_two_stalls_can_prove_the_handovers_between_them",
        "test_states_in_memory_and_blocks_replayed_at_startup_are_bounded",
    ),
    "tests/consensus/test_participant.py": (
        "test_branch_table_holds_only_unfinalised_blocks",
        "test_chain_continues_after_fallback_proposer_is_expelled",
        "test_double_voter_is_ignored_and_expelled_by_all_nodes",
        "test_epoch_is_justified_in_itself_and_finalised_in_the_next",
        "test_every_voter_votes_once_per_epoch_for_same_target",
        "test_fork_deeper_than_one_sync_response_heals",
        "test_invalid_block_flood_uses_bounded_memory",
        "test_node_recovers_from_corrupt_row_by_syncing[blocks]",
        "test_node_recovers_from_corrupt_row_by_syncing[chain]",
        "test_node_syncs_to_head_after_downtime",
        "test_nodes_reregister_in_every_era",
        "test_random_partitions_and_restarts_converge_without_violations",
        "test_restart_across_era_boundary_keeps_keys_without_equivocation",
        "test_restart_in_any_slot_restores_state_without_equivocation",
        "test_restart_resumes_from_last_snapshot",
        "test_tampered_record_does_not_change_state",
        "test_three_nodes_tolerate_one_failure_except_fallback_proposer",
    ),
    "tests/consensus/test_pool_signer.py": (
        "test_pool_outlasts_its_creator_and_a_restart_and_lapses_below_its_threshold",
        "test_single_signer_publishes_alone",
    ),
    "tests/consensus/test_proof.py": (
        "test_block_of_each_simulated_era_is_proved_from_genesis",
        "test_handover_size_is_bounded",
        "test_proof_with_any_byte_changed_is_rejected",
        "test_trusted_checkpoint_skips_earlier_handovers",
    ),
    "tests/consensus/test_records.py": (
        "test_corrupt_record_is_canonical_or_malformed",
        "test_record_round_trips",
    ),
    "tests/consensus/test_restore_wait.py": (
        "test_founder_under_rules_1_waits_for_each_voter_with_which_it_is_a_quorum",
        "test_founder_waits_on_a_chain_from_before_the_admissions_and_votes_on_the_current_one",
        "test_two_restored_voters_of_four_are_confirmed_by_the_others",
        "test_two_restored_voters_of_three_do_not_confirm_each_other",
        "test_voter_that_abandons_a_lost_source_at_once_is_not_expelled",
        "test_voter_that_is_a_quorum_alone_proposes_but_waits_for_its_operator",
    ),
    "tests/consensus/test_rules_3.py": (
        "test_adoption_completes_a_handover_that_is_under_way",
        "test_founder_and_friends_never_both_finalise_when_split_during_the_growth",
        "test_fourth_voter_is_removed_for_absence_and_returns",
        "test_friends_need_their_sponsor_only_until_the_second_handover",
        "test_holiday_leaves_three_voters_so_another_may_then_depart",
        "test_last_voter_stays_until_it_has_a_successor",
        "test_network_under_rules_1_adopts_rules_3_directly",
        "test_nominee_that_stays_online_without_voting_blocks_no_handover",
        "test_nominees_that_leave_before_their_vote_never_count",
        "test_one_of_two_friends_may_leave_at_any_time",
        "test_snapshots_and_checkpoint_files_hold_every_stage_of_the_growth",
        "test_voter_resigns_on_its_own_signature",
        "test_work_alone_makes_no_second_voter_if_the_third_misses_its_trial",
        "test_work_makes_three_voters_and_too_little_work_leaves_them",
    ),
    "tests/consensus/test_schedule.py": (
        "test_election_stops_only_when_no_skipped_candidate_can_win",
        "test_splitting_work_across_identities_gains_no_leadership",
    ),
    "tests/consensus/test_snapshot.py": ("test_state_round_trips",),
    "tests/consensus/test_voter_changes.py": ("test_a_set_of_any_size_can_gain_or_lose_one_voter",),
    "tests/vectors/test_golden.py": ("test_generator_reproduces_vectors_and_never_overwrites",),
}
UNTRACED: Final = (
    "tests/consensus/test_model.py",
    "tests/vectors/test_payloads.py",
    *(f"{file}::{test}" for file, tests in _UNTRACED_BY_FILE.items() for test in tests),
)
"""Slow tests in COVERED that reach no additional branch. They run in their own tier, without coverage."""


def is_traced(test_id: str) -> bool:
    """Return whether the test with this pytest node ID runs under coverage."""
    return test_id.startswith(COVERED) and not test_id.startswith(UNTRACED)


def is_extended(test_id: str, *, is_system: bool, has_needs: Callable[[], object] = lambda: False) -> bool:
    """Return whether the default run leaves out the test with this pytest node ID."""
    if is_feature_test(test_id):
        return False
    return is_system or test_id.partition("::")[0] in costly_files() or bool(has_needs())


def count_left_out(test_ids: Iterable[str]) -> int:
    """Count the test functions outside the long tier of which no case is among these. Collecting them would be slow."""
    functions = set[str]()
    for path in ROOT.joinpath("tests").rglob("test_*.py"):
        file, text = str(path.relative_to(ROOT)), path.read_text()
        if file not in LINTED and not _LONG_TIER.search(text):
            definitions = (block for block in text.split("\n\n\n") if "@pytest.mark.long" not in block)
            functions |= {f"{file}::{match[1]}" for block in definitions if (match := _TEST_FUNCTION.search(block))}
    functions = {function for function in functions if not is_deferred(function)}
    return len(functions - {test_id.partition("[")[0] for test_id in test_ids})
