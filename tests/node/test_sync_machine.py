"""The sync state machine under seeded random events."""

import math
from random import Random

import pytest

from node.joining.sync.sync_machine import AttemptResult, SyncMachine, SyncPhase

FAILURES = [AttemptResult.REPLAY, AttemptResult.UNSAFE, AttemptResult.CONFLICT]


class Driver:
    """A node that is behind, with a block that waits for its turn. It checks the invariants at each step."""

    def __init__(self, random, slot_s):
        self.random, self.slot_s = random, slot_s
        self.machine = SyncMachine(slot_s)
        self.now, self.ended = 0.0, -math.inf
        self.is_behind = True
        self.attempts = 0

    def disturb(self):
        """Deliver an event that can come at any moment."""
        machine = self.machine
        machine.on_peer_connected() if self.random.random() < 0.5 else machine.on_enough_peers()
        if self.is_behind and self.random.random() < 0.5:
            self.random.choice([machine.on_gap, machine.on_old_block])(self.now)

    def step(self, results):
        machine = self.machine
        if self.is_behind:
            machine.on_old_block(self.now)
        if machine.phase is SyncPhase.COMPARING:
            self.attempt(self.random.choice(results))
        elif machine.phase is not SyncPhase.FOLLOWING:
            assert machine.deadline <= self.now + max(2 * self.slot_s, min(60, 5 * self.slot_s))
            self.now += self.random.choice([0, 0.01, self.slot_s, 30 * 86_400])  # the last is a suspension
            self.disturb()
            if machine.deadline < math.inf:
                self.now = max(self.now, machine.deadline)
                machine.on_timer(is_behind=self.is_behind)

    def attempt(self, result):
        machine = self.machine
        assert self.now >= self.ended + min(5, self.slot_s), "a busy loop"
        self.attempts += 1
        if result is AttemptResult.ACCEPTED or self.random.random() < 0.3:
            machine.on_offer()
            self.disturb()
            assert (machine.phase, machine.may_replay) == (SyncPhase.FETCHING, False)
        machine.on_result(self.now, result)
        self.ended = self.now
        self.disturb()
        assert machine.may_replay == (result is AttemptResult.REPLAY)


@pytest.mark.parametrize("honest", [AttemptResult.ACCEPTED, AttemptResult.REPLAY])
def test_any_history_of_failures_ends_once_an_honest_peer_serves(honest):
    for seed in range(300):
        random = Random(seed)
        node = Driver(random, random.choice([1, 4, 120]))
        for _ in range(random.randrange(60)):
            node.is_behind = not node.machine.may_replay or random.random() < 0.8
            node.step(FAILURES)
        node.is_behind, before = True, node.attempts
        for _ in range(2):
            if node.attempts == before:
                node.step([honest])
        assert node.attempts == before + 1, seed
        if honest is AttemptResult.ACCEPTED:
            assert (node.machine.phase, node.machine.deadline) == (SyncPhase.INSTALLING, math.inf), seed
        else:
            assert node.machine.may_replay, seed
            node.is_behind = False
            node.step([])
            assert (node.machine.phase, node.machine.deadline) == (SyncPhase.FOLLOWING, math.inf), seed


def test_waiting_block_is_never_forgotten_and_a_new_peer_shortens_the_pause():
    machine = SyncMachine(120)
    machine.on_old_block(0)
    pauses = []
    for _ in range(8):
        machine.on_timer(is_behind=False)
        assert machine.phase is SyncPhase.COMPARING
        machine.on_result(0, AttemptResult.CONFLICT)
        pauses.append(machine.deadline)
    machine.on_peer_connected()
    assert [*pauses, machine.deadline] == [5, 10, 20, 40, 80, 160, 240, 240, 5]
