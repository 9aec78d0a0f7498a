"""One copy of each chunk is on a member that stays on."""

from dataclasses import replace

import pytest

from consensus.members.registry import genesis_registry
from consensus.members.tally import Credit, EpochCredits, recompute
from consensus.replicas.terms import StorageTerms
from node.overlay.replica_protocol.host_messages import Fetch, StoragePolicy
from node.overlay.replicas import repair
from node.overlay.replicas.always_on import always_on_members
from tests.consensus.worlds import ChainBuilder
from tests.node.overlay.replica_eras import run
from tests.node.overlay.replica_steps import DATA, OWNER, announce, copies_of_each, events, set_quota
from tests.node.overlay.replica_world import FAST, World, node_id

PI, LAPTOP = node_id(1), node_id(2)
POLICY = StoragePolicy(always_on=frozenset([PI]), is_current=True)


def judged(epochs, reported, led=None, led_epochs=720):
    def settled(epoch):
        return EpochCredits.of(epoch, [(n, Credit(1, 0, 1, 1000)) for n in sorted(reported) if epoch in reported[n]])

    tally = recompute(map(settled, range(epochs)))
    final = replace(ChainBuilder(2).genesis.checkpoint, epoch=epochs, registry=genesis_registry([PI, LAPTOP], {}))
    return always_on_members(replace(final, tally=tally, led=led or {}), led_epochs)


def test_the_last_week_of_reports_decides():
    assert judged(0, {}) == judged(12, {PI: range(12)}) == set()
    assert judged(24, {PI: range(24), LAPTOP: range(15)}) == {PI}
    assert judged(720, {PI: range(560, 720), LAPTOP: range(690)}) == {PI}


def test_blocks_vouch_for_the_night_in_which_the_witnesses_sleep():
    day = [epoch for epoch in range(168) if 8 <= epoch % 24 < 23]
    assert judged(168, {PI: day, LAPTOP: day}, {PI: range(0, 168, 3), LAPTOP: day}) == {PI}
    assert judged(168, {}, {PI: range(156, 168)}, led_epochs=12) == {PI}


def club(number):
    world = World(12, limits=replace(FAST, era_hours=12, initial_terms=StorageTerms(copies=number)))
    world.strike()
    return world


def record(world):
    chunks = [world.place(OWNER, DATA + bytes([number])) for number in range(8)]
    run(world, 2)
    return chunks


def on_pi(world, chunks):
    return sum(PI in world.holders(chunk) for chunk in chunks)


@pytest.mark.parametrize("space", [0, 3, 8])
def test_new_chunks_get_all_copies_whether_the_pi_is_full_or_leaves(space):
    world = club(4)
    announce(world, POLICY)
    set_quota(world, PI, space * len(DATA) * 6 // 5)  # a part is reserved for other owners
    chunks = record(world)
    assert (on_pi(world, chunks), copies_of_each(world, chunks)) == (space, [4] * 8)
    world.kill(PI)
    run(world, 40)
    assert (on_pi(world, chunks), min(copies_of_each(world, chunks))) == (0, 4)


@pytest.mark.parametrize("number", [3, 5])
def test_existing_chunks_follow_slowly_and_the_surplus_goes_elsewhere(number, monkeypatch):
    monkeypatch.setattr(repair, "MOVED_CHUNKS", 1)
    world = club(number)
    chunks = record(world)
    before, fetched = on_pi(world, chunks), len(events(world, Fetch))
    assert before < 6
    announce(world, POLICY)
    for epoch in range(1, 50):
        run(world, 1)
        assert min(8, before + epoch - 1) <= on_pi(world, chunks) <= before + epoch + 1
        assert min(copies_of_each(world, chunks)) >= number
    assert len(events(world, Fetch)) == fetched + 8 - before
    assert sum(copies_of_each(world, chunks)) <= 8 * number + 4 * (number == 3)
