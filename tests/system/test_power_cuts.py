"""What a command has reported survives a power cut, and a recording that is cut off stays intact."""

import os

import pytest

from tests.system.crash import PROMISE_MS
from tests.system.power_cuts import cut_after_commands, cut_recordings, in_namespace

pytestmark = [pytest.mark.system, pytest.mark.skipif(os.geteuid() != 0, reason="a loop device needs root")]

COMMANDS = (
    "init --insecure-plaintext-keys --quota-gb 5",
    "timestamps --off",
    "record --input /etc/passwd",
    "label last Invoices",
    "export last --out {disk}/proof.tar",
    "backup --to {disk}/backup",
)
INTACT_AND_ENDED_EARLY = [0, [], False]


def test_finished_commands_lose_nothing(tmp_path):
    assert in_namespace(cut_after_commands, tmp_path, *COMMANDS) == {command: [] for command in COMMANDS}


def test_recording_that_is_cut_off_is_intact(tmp_path):
    results = in_namespace(cut_recordings, tmp_path, "ext4", 6)
    assert [result["verdict"] for result in results] == [INTACT_AND_ENDED_EARLY] * 6


@pytest.mark.long
def test_write_without_a_sync_is_lost(tmp_path):
    """This runs alone, because another test's `sync` would save the file."""
    assert in_namespace(cut_after_commands, tmp_path, "unsynced") == {"unsynced": ["canary"]}


@pytest.mark.long
@pytest.mark.parametrize(("kind", "cuts"), [("ext4", 200), ("xfs", 20), ("btrfs", 20)])
def test_recording_loses_at_most_two_seconds(kind, cuts, tmp_path):
    results = in_namespace(cut_recordings, tmp_path, kind, cuts)
    worst_ms, torn = max(result["lost_ms"] for result in results), sum(result["is_torn"] for result in results)
    print(f"{cuts} cuts on {kind}: {torn} left an unreadable end, and the worst lost {worst_ms} ms")
    assert [result["verdict"] for result in results] == [INTACT_AND_ENDED_EARLY] * cuts
    assert worst_ms <= PROMISE_MS
    assert torn or kind != "ext4"
