"""What a command has reported survives a power cut, and a recording that is cut off stays intact."""

import os

import pytest

from tests.system.command_cuts import cut_script, cut_without_a_sync
from tests.system.crash import PROMISE_MS
from tests.system.cut_commands import SCRIPTS
from tests.system.network_cuts import cut_network_commands, cut_payouts, cut_restored_voter, cut_voter
from tests.system.power_cuts import cut_recordings, in_namespace
from tests.system.stage_cuts import cut_decisions, cut_stages
from tests.system.tor_cuts import cut_over_tor

pytestmark = [pytest.mark.system, pytest.mark.skipif(os.geteuid() != 0, reason="a loop device needs root")]

INTACT_AND_ENDED_EARLY = [0, [], False]


def test_finished_commands_lose_nothing(tmp_path):
    assert in_namespace(cut_script, tmp_path, "first steps", "exit") == [[], 6]


@pytest.mark.wall_clock
@pytest.mark.parametrize("cuts", [1, pytest.param(5, marks=pytest.mark.long)])
def test_voter_keeps_its_votes_and_finality_resumes(cuts, tmp_path):
    assert in_namespace(cut_voter, tmp_path, cuts) == {"lost_votes": 0, "contradictions": 0}


def test_recording_that_is_cut_off_is_intact(tmp_path):
    results = in_namespace(cut_recordings, tmp_path, "ext4", 6)
    assert [result["verdict"] for result in results] == [INTACT_AND_ENDED_EARLY] * 6


@pytest.mark.long
def test_removed_sync_is_noticed(tmp_path):
    """This runs alone, because another test's `sync` would save the file."""
    assert in_namespace(cut_without_a_sync, tmp_path) == ["log export --out unsynced, cut at exit: lost user/unsynced"]
    assert in_namespace(cut_voter, tmp_path, 1, "without syncs") == {"lost_votes": 1}


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("script", SCRIPTS)
def test_commands_survive_a_cut_at_each_sync(script, tmp_path):
    faults, cuts = in_namespace(cut_script, tmp_path, script, "syncs")
    print(f"{cuts} cuts")
    assert faults == []
    assert cuts > len(SCRIPTS[script])


@pytest.mark.long
@pytest.mark.wall_clock
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    "scenario", [cut_network_commands, cut_payouts, cut_stages, cut_decisions, cut_restored_voter, cut_over_tor]
)
def test_commands_of_a_running_network_survive_cuts(scenario, tmp_path):
    faults, cuts = in_namespace(scenario, tmp_path)
    print(f"{cuts} cuts")
    assert faults == []


@pytest.mark.long
@pytest.mark.parametrize(("kind", "cuts"), [("ext4", 200), ("xfs", 20), ("btrfs", 20)])
def test_recording_loses_at_most_two_seconds(kind, cuts, tmp_path):
    results = in_namespace(cut_recordings, tmp_path, kind, cuts)
    worst_ms, torn = max(result["lost_ms"] for result in results), sum(result["is_torn"] for result in results)
    print(f"{cuts} cuts on {kind}: {torn} left an unreadable end, and the worst lost {worst_ms} ms")
    assert [result["verdict"] for result in results] == [INTACT_AND_ENDED_EARLY] * cuts
    assert worst_ms <= PROMISE_MS
    assert torn or kind != "ext4"
