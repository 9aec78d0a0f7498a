"""Random sessions: no byte moves without a right, and the trail and the manifest account for every byte and guest.

guest_world.py has the steps and the checks, and guest_model.py the rules.
"""

import tempfile
from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest
import trio
from hypothesis import Phase, given, note, seed, settings
from hypothesis import strategies as st

from node.runtime.nursery import bare_nursery
from node.sharing.connections import entrance, guest_list
from node.sharing.connections.guest_list import GuestList, ListedGuest
from node.sharing.files import file_transfer
from node.sharing.files.transfer_account import AuditedTransfer
from node.sharing.host.desktop import SharedDesktop
from node.sharing.policies.policy import UNRESTRICTED
from pipeline.proofs.policy import Hours
from pipeline.proofs.rights import RIGHT_NAMES
from tests.examples import EXAMPLES
from tests.node.sharing.desktop_harness import KEYS
from tests.node.sharing.guest_world import FILES, STEPS, World
from tests.repeatable import FUZZING, seed_scheduler

SESSION_STEPS = 150
POLICIES = {
    "none": UNRESTRICTED,
    "files": replace(UNRESTRICTED, no_files=("*.exe",), rights=tuple(set(RIGHT_NAMES) - {"mouse", "copy"})),
    "visit": replace(UNRESTRICTED, visit_s=70),
    "hours": replace(UNRESTRICTED, hours=(Hours(0b1111111, 0, 6),), guests=(KEYS[0].public, KEYS[2].public)),
}


@pytest.fixture(autouse=True)
def _without_threads(monkeypatch):
    """Do blocking work inline, so that a step has had its whole effect once all tasks wait."""

    async def run_inline(work, *arguments, **_options):
        await trio.lowlevel.checkpoint()
        return work(*arguments)

    monkeypatch.setattr(trio.to_thread, "run_sync", run_inline)


async def play(draw, clock, folder, moved):
    policy, asks = POLICIES[draw.choice(["none", *POLICIES])], draw.random() < 0.5
    note(f"{policy}, {asks=}")
    grants = [("allow", right, draw.choice(["yes", "once", "no"]), None) for right in RIGHT_NAMES]
    async with bare_nursery() as nursery:
        world = World(nursery, clock, folder, policy, moved, asks=asks)
        for name, *arguments in grants + draw.choices([*STEPS], [*STEPS.values()], k=SESSION_STEPS):
            note(f"{name} {arguments}")
            await getattr(world, name)(*arguments)
            await world.settle()
        await world.close()
        nursery.cancel_scope.cancel()


def explore(tmp_path, sessions):
    """Play random sessions, and return how often each channel was used. A failure lists its session's steps.

    Hypothesis draws only each session's seed. Its own lists are near copies of each other, in which few guests get far
    enough to move a byte.
    """
    moved = Counter()

    @settings(max_examples=sessions, phases=[Phase.generate], report_multiple_bugs=False)
    @given(st.randoms(use_true_random=True))
    def run(draw):
        seed_scheduler()
        clock = trio.testing.MockClock()
        with tempfile.TemporaryDirectory(dir=tmp_path) as folder:
            for name, content in FILES.items():
                Path(folder, name).write_bytes(content)
            trio.run(play, draw, clock, Path(folder), moved, clock=clock)

    (run if FUZZING else seed(50)(run))()
    return moved


def test_no_byte_moves_without_a_right_and_the_proof_accounts_for_all(tmp_path):
    assert explore(tmp_path, max(20, EXAMPLES)).keys() >= {"video", "chat", "pointer", *RIGHT_NAMES}


def admit_on_consent(_guest_list, guest, signature):
    guest.signature, guest.is_approved = signature, True


async def end_only_if_connected(desktop, node, end=SharedDesktop.end):
    if any(guest.node == node for guest in desktop.connections):
        await end(desktop, node)


@property
def refusal_without_consent(guest, refusal=ListedGuest.refusal):
    return refusal.fget(guest) if guest.signature else guest.ending


def move_without_spending(transfer, count):
    transfer.check()
    transfer.passed += count


def move_without_counting(transfer, count, move=AuditedTransfer.move):
    move(transfer, count * (transfer.right != "download"))


async def close_trail_at_once(_streams):
    pass


FAULTS = {
    "the first to open a link is in": (GuestList, "agree", admit_on_consent, "passed: not admitted"),
    "a second use is not reported": (guest_list, "REUSES_NOTED_MAX", 0, "trail is wrong.*second uses"),
    "an absent guest cannot be ended": (SharedDesktop, "end", end_only_if_connected, "guest list is wrong"),
    "transfers need no consent": (ListedGuest, "refusal", refusal_without_consent, "passed: no consent"),
    "once covers many files": (AuditedTransfer, "move", move_without_spending, "passed: no right"),
    "sent bytes are not counted": (AuditedTransfer, "move", move_without_counting, "trail is wrong.*bytes of download"),
    "a dialog expires after a minute": (entrance, "DIALOG_S", 60, "dialog expired early"),
    "a broken circuit is a cancellation": (file_transfer, "LOST", file_transfer.CANCELLED, "invents a cancellation"),
    "the trail closes before the streams": (entrance.OpenStreams, "drain", close_trail_at_once, "trail is wrong"),
    "a pause stops nothing": (SharedDesktop, "set_recording_state", lambda *_, **__: None, "passed: (paused|no video)"),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_random_sessions_find_a_reverted_fix(fault, tmp_path, monkeypatch):
    *patch, message = FAULTS[fault]
    monkeypatch.setattr(*patch)
    with pytest.raises(AssertionError, match=message):
        explore(tmp_path, 200)
