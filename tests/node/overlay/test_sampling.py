"""Challenges by sampling: their cost, what they find, and how they treat sleeping and outdated storage nodes."""

from dataclasses import replace
from random import Random

import pytest

from consensus.encoding import MalformedError, encode
from consensus.merkle import SEGMENT
from consensus.time_units import HOUR_MS
from node.overlay.expected_traffic import audit_traffic, challenge_bytes
from node.overlay.machine import Noted
from node.overlay.replica_protocol import replica_frames as frames
from node.overlay.replica_protocol.host_messages import Challenged, ReadSegments, RepairStarted, ReplicaDamaged
from node.overlay.replica_protocol.limits import ReplicateLimits, Shedding
from node.overlay.replicas import sampling
from node.overlay.replicas.self_check import FIRST_REF
from tests.node.overlay.replica_steps import DATA, OWNER, custody, events, refused, settled
from tests.node.overlay.replica_world import FAST, World

pytestmark = pytest.mark.component
MAINNET = ReplicateLimits()


class Metered(World):
    """A world that counts its challenges, and in which a cheater can leave requests for missing segments unanswered."""

    def __init__(self, size, chunks, segments=1, **options):
        self.bytes, self.kinds, self.dropped = 0, set(), {}
        super().__init__(size, **options)
        self.strike()
        self.chunks = [self.place(OWNER, Random(number).randbytes(segments * SEGMENT)) for number in range(chunks)]
        self.run(3)
        self.bytes = 0

    def post(self, site, peer, frame, exchange):
        kind = type(frames.read(frame))
        self.bytes += len(frame) if kind in {frames.SampleRequest, frames.SegmentsShown} else 0
        self.kinds.add((peer, kind))
        super().post(site, peer, frame, exchange)

    def host(self, site, fact):
        dropped = self.dropped.get(site.node, set())
        if isinstance(fact, ReadSegments) and any(
            (want.chunk, index) in dropped for want in fact.wants for index in want.indexes
        ):
            return
        super().host(site, fact)

    def counted(self):
        return {self.sites[OWNER].machine.inventory.copies(chunk) for chunk in self.chunks}


def test_traffic_is_the_same_for_ten_times_the_data_and_matches_the_estimate():
    limits = replace(FAST, holder_segments=4)
    for chunks in (6, 60):
        world = Metered(3, chunks, segments=2, limits=limits)
        world.run(8)  # until the storage nodes know each other and have challenged each new replica
        world.bytes = 0
        world.run(2 * limits.challenge_hours)
        pairs = 4  # two storage nodes, each challenged by the owner and the other
        expected = 2 * pairs * limits.holder_segments * challenge_bytes(2 * SEGMENT)
        assert 0.9 * expected < world.bytes < 1.05 * expected
        assert world.rejections() == []


@pytest.mark.parametrize("nodes", [2, 3, 9, 100])
def test_budget_finds_one_per_cent_within_a_week(nodes):
    """The worst case: one owner has all the data, and a third member watches it only if there is one."""
    draws = sampling.segments_per_holder(MAINNET, nodes - 1) * 168 // MAINNET.challenge_hours
    by_size = min(2, nodes - 1) * draws * (sampling.EVEN_SHARE - 1) / sampling.EVEN_SHARE
    assert 0.99**by_size < 0.01


def test_yearly_budget_holds_for_the_default_forecast_and_for_ten_times_the_data():
    once, tenfold = (8760 * sum(audit_traffic(MAINNET, 100, 3240 * n, 2.5 * n)) for n in (1, 10))
    assert once < 80e9
    assert tenfold < 2 * once


def test_deadline_allows_a_slow_dial_and_a_slow_line():
    segments = MAINNET.asked_bytes // SEGMENT + 32
    assert 45 + segments * challenge_bytes(16_000_000) / 50_000 < MAINNET.answer_ms / 1000


@pytest.mark.parametrize("whole", [True, False], ids=["one replica", "scattered segments"])
def test_holder_in_a_club_of_three_that_hides_a_loss_of_one_per_cent_is_given_up_for_it(whole):
    world = Metered(3, 100 if whole else 10, segments=1 if whole else 10)
    cheater, victim = min(world.holders(world.chunks[0])), world.chunks[7]
    world.dropped[cheater] = {(victim, 0 if whole else 6)}
    for _ in range(7):
        world.run(24)
        if cheater not in world.sites[OWNER].machine.inventory.holders(victim):
            break
    assert cheater not in world.sites[OWNER].machine.inventory.holders(victim)
    assert world.counted() == {1, 2}


def test_missed_challenge_is_repeated_with_the_same_segments():
    world = Metered(2, 1, segments=40)
    (holder,) = world.holders(world.chunks[0])
    site = world.sites[holder]
    site.mute = True
    site.events.clear()
    world.run(9)
    reads = [read for read in site.events_of(ReadSegments) if read.ref < FIRST_REF]
    assert len(reads) >= 3 * 4
    assert len({index for read in reads for want in read.wants for index in want.indexes}) == 32


def test_members_that_sleep_eight_hours_at_different_times_are_never_given_up():
    world = Metered(3, 20, limits=replace(FAST, holder_segments=4))
    for _ in range(3):
        for node in world.sites:
            world.kill(node)
            world.run(8)
            world.restart(node)
            assert world.counted() == {2}
    assert [fact for fact in events(world, RepairStarted) if fact.old] == world.rejections() == []


def test_night_asleep_is_no_day_of_silence_for_chunks_that_were_never_sampled():
    world = Metered(5, 30, limits=replace(FAST, holder_segments=1))
    world.restart(OWNER)
    world.run(30)
    sleeper = max(world.holders(world.chunks[0]))
    world.kill(sleeper)
    world.run(12)
    assert any(not fact.passed for fact in world.sites[OWNER].events_of(Challenged))
    assert events(world, RepairStarted) == []


def test_departed_holder_is_replaced_for_chunks_that_were_never_sampled():
    world = Metered(5, 30, limits=replace(FAST, holder_segments=2))
    gone = min(world.holders(world.chunks[0]))
    world.kill(gone)
    world.kill(OWNER)
    world.run(26)
    assert {len(world.holders(chunk)) for chunk in world.chunks} == {3}


def test_earlier_release_gets_one_challenge_of_its_own_kind_per_turn():
    world = Metered(2, 10)
    (holder,) = world.holders(world.chunks[0])
    world.outdated.add(holder)
    world.kinds.clear()
    world.sites[OWNER].events.clear()
    world.run(30)
    assert [fact.passed for fact in world.sites[OWNER].events_of(Challenged)] == [True] * 5
    assert (holder, frames.SampleRequest) not in world.kinds


def test_holder_finds_a_lost_replica_without_any_challenge():
    world = Metered(2, 30)
    (holder,) = world.holders(world.chunks[0])
    world.kill(OWNER)
    world.sites[holder].disk.popitem()
    world.run(5)
    assert len(world.sites[holder].events_of(ReplicaDamaged)) == 1


def test_node_at_its_traffic_limit_accepts_nothing_but_answers_and_places_its_own():
    world = Metered(2, 10)
    (holder,) = world.holders(world.chunks[0])
    world.sites[holder].shedding = Shedding.PROOFS
    world.run(30)
    theirs, own = world.place(OWNER, b"refused"), world.place(holder, b"placed")
    world.run(2)
    assert (len(world.holders(theirs)), len(world.holders(own)), world.counted()) == (0, 1, {1})
    world.sites[holder].shedding = Shedding.NONE
    world.run(2)
    assert len(world.holders(theirs)) == 1


def test_request_beyond_the_replica_is_rejected_before_the_disk_is_read():
    world, chunk = settled()
    site = world.sites[min(world.holders(chunk))]
    epoch = world.now // HOUR_MS + 1
    site.machine.on_seed(world.now, epoch, chunk)

    def request(index):
        return frames.encode_sample_request(
            frames.SampleRequest(epoch, ((chunk, custody(site, chunk).name, (index,)),))
        )

    last = len(DATA) // SEGMENT
    assert refused(site, OWNER, request(last + 1)) == "a challenge for a segment that does not exist"
    (action,) = site.machine.on_frame(world.now, OWNER, request(last))
    assert isinstance(action, Noted)
    assert action.fact.wants[0].indexes == (last,)


@pytest.mark.parametrize("indexes", [[], [1, 1], [2, 1], [-1], [b""], 3, [*range(33)]])
def test_malformed_segment_list_is_rejected(indexes):
    with pytest.raises(MalformedError):
        frames.read(encode([1, 11, 0, [[bytes(32), bytes(32), indexes]]]))
