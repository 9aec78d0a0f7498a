"""How long placement, repair, deletion and leaving take despite failures, with mainnet's epochs of an hour."""

import pytest

from consensus.time_units import HOUR_MS
from node.overlay.machine import Noted, Persist
from node.overlay.replica_protocol import replica_frames as frames
from node.overlay.replica_protocol.host_messages import (
    Fetch,
    Fetched,
    KeepAtMost,
    Serve,
    StoragePolicy,
    WithdrawChunk,
)
from node.overlay.replicas.allowances import SharedAllowance
from node.overlay.replicas.custody import ReplicateLimits
from tests.node.overlay.replica_steps import OWNER, announce, counted, custody
from tests.node.overlay.replica_world import World, node_id

HOLDER = node_id(1)
SEEDS = range(5)
COMMIT_MS = 10_000


class Club(World):
    """Connected members with slow disks. A share of the transfers fails, and a share of the frames is lost."""

    def __init__(self, size, seed=1):
        self.failing = self.lossy = 0
        self.lossy_kinds = object
        self.fetch_ms = 2000
        self.sent = []
        self.refused_fetches = 0
        super().__init__(size, limits=ReplicateLimits(), seed=seed)
        for node in self.sites:
            for other in self.others(node):
                self.step(other, "on_peer_up", node, True)

    def others(self, node):
        return [site for site in self.sites.values() if site.node != node and site.alive]

    def sleep(self, node):
        self.kill(node)
        for other in self.others(node):
            self.step(other, "on_peer_lost", node)

    def wake(self, node):
        self.restart(node)
        for other in self.others(node):
            self.step(other, "on_peer_up", node, True)
            self.step(self.sites[node], "on_peer_up", other.node, True)

    def do(self, site, actions):
        grants = [action for action in actions if isinstance(action, Noted) and isinstance(action.fact, Serve)]
        if grants and [type(action) for action in actions] == [Persist, Noted]:  # the answer to an acceptance
            self.later(COMMIT_MS, lambda: World.do(self, site, grants))
            actions = actions[:1]
        super().do(site, actions)

    def post(self, site, peer, frame, exchange):
        self.sent.append((site.node, peer, type(frames.read(frame))))
        if not isinstance(frames.read(frame), self.lossy_kinds) or self.rng.random() >= self.lossy:
            super().post(site, peer, frame, exchange)
        elif exchange > 0:
            self.later(self.latency(), lambda: self.step(site, "on_failed", peer, exchange))

    def host(self, site, fact):
        if not isinstance(fact, Fetch):
            super().host(site, fact)
            return
        is_granted = (site.node, fact.root) in self.sites[fact.peer].serving
        self.refused_fetches += not is_granted
        if not is_granted or self.rng.random() < self.failing:
            self.later(1, lambda: self.step(site, "on_command", 0, Fetched(fact.ref, None, 0)))
        else:
            self.later(self.fetch_ms, lambda: self.fetch(site, *fact[:5]))

    def record(self, count):
        return [self.place(OWNER, b"chunk %d" % number, number) for number in range(count)]

    def set_room(self, node, room):
        """Change a member's free disk space, but not the offer that it advertises."""
        self.sites[node].machine._taking._has_room = lambda size: size < room

    def delete(self, chunks):
        for chunk in chunks:
            del self.sites[OWNER].own[chunk]
            self.step(self.sites[OWNER], "on_command", 77, WithdrawChunk(chunk))

    def leave(self, node):
        announce(self, StoragePolicy(leaving=frozenset({node})))

        def poll():
            self.step(self.sites[node], "on_command", 55, KeepAtMost(0))
            self.later(60_000, poll)

        poll()

    def wait(self, seconds):
        self.run(seconds * 1000 / HOUR_MS)

    def seconds_until(self, condition):
        began = self.now
        while not condition() and self.now - began < 4 * HOUR_MS:
            self.wait(5)
        return (self.now - began) / 1000

    def count(self, kind, receiver):
        return sum((peer, sent) == (receiver, kind) for _, peer, sent in self.sent)

    def unconfirmed(self):
        return self.sites[OWNER].machine.withdrawals.waiting()


def replicated_club(size, chunks, seed=1):
    club = Club(size, seed)
    recorded = club.record(chunks)
    assert club.seconds_until(lambda: counted(club, recorded) == {min(3, size - 1)}) <= 300
    club.wait(10)
    return club, recorded


def test_holder_that_fetches_at_once_is_not_refused():
    club = Club(2)
    chunks = club.record(4)
    assert club.seconds_until(lambda: counted(club, chunks) == {1}) <= 15
    assert club.refused_fetches == 0


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("size", [2, 4])
def test_placement_takes_minutes_if_a_third_of_the_transfers_fail(size, seed):
    club = Club(size, seed)
    club.failing = 1 / 3
    chunks = club.record(12)
    assert club.seconds_until(lambda: counted(club, chunks) == {size - 1}) <= 600


def test_backlog_beyond_the_retried_chunks_follows_their_success(monkeypatch):
    monkeypatch.setattr("node.overlay.replicas.retries.RETRIED_MAX", 4)
    club = Club(2)
    club.failing = 1
    chunks = club.record(12)
    club.wait(100)
    club.failing = 0
    assert club.seconds_until(lambda: counted(club, chunks) == {1}) <= 200


def test_failed_dial_is_repeated_within_seconds():
    club = Club(2)
    club.lossy = 1
    chunks = club.record(8)
    club.wait(4)
    club.lossy = 0
    assert club.seconds_until(lambda: counted(club, chunks) == {1}) <= 60


def test_holder_that_sleeps_during_a_transfer_is_replaced_within_two_minutes():
    club = Club(5)
    club.fetch_ms = 30_000
    (chunk,) = club.record(1)
    club.wait(20)
    club.sleep(custody(club.sites[OWNER], chunk).copying[0])
    assert club.seconds_until(lambda: counted(club, [chunk]) == {3}) <= 120 + 30


@pytest.mark.parametrize("sleeper", [OWNER, HOLDER], ids=["owner", "holder"])
def test_transfer_continues_within_a_minute_of_waking(sleeper):
    club = Club(2)
    club.fetch_ms = 20_000
    chunks = club.record(4)
    club.wait(10)
    club.sleep(sleeper)
    club.wait(5.2 * 3600)
    club.wake(sleeper)
    assert club.seconds_until(lambda: counted(club, chunks) == {1}) <= 60


def test_receipt_counts_at_once_although_the_acceptance_was_lost():
    club = Club(2)
    club.fetch_ms = 600_000
    chunks = club.record(1)
    club.lossy = 1
    club.wait(500)
    club.lossy = 0
    assert club.seconds_until(lambda: counted(club, chunks) == {1}) <= 110


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("is_owner_away", [False, True])
def test_repair_takes_minutes_once_the_loss_is_known(is_owner_away, seed):
    club, chunks = replicated_club(4, 8, seed)
    club.wait(2 * 3600 - club.now % HOUR_MS / 1000)
    if is_owner_away:
        club.sleep(OWNER)
    club.failing = 1 / 3
    site = club.sites[HOLDER]
    for chunk in chunks:
        club.do(site, site.machine._release(custody(site, chunk)))
    assert club.seconds_until(lambda: len(site.disk) == 8) <= 600


def test_holder_that_keeps_dropping_a_replica_gets_it_once_in_an_epoch():
    club, (chunk,) = replicated_club(2, 1)
    site = club.sites[HOLDER]
    for least, most in ((0, 20), (3000, 3600)):
        club.do(site, site.machine._release(custody(site, chunk)))
        assert least < club.seconds_until(lambda: site.disk) <= most
        club.wait(10)


@pytest.mark.parametrize("seed", SEEDS)
def test_deletion_takes_minutes_if_a_tenth_of_the_notices_are_lost(seed):
    club, chunks = replicated_club(4, 12, seed)
    club.lossy, club.lossy_kinds = 1 / 10, frames.ReplicaReleased
    club.delete(chunks)
    assert club.seconds_until(lambda: not club.unconfirmed()) <= 120
    assert not any(site.disk for site in club.sites.values())


def confirm_deletion(club, within):
    """Wait for the last confirmation. No member may have a replica then, or get one later."""
    assert club.seconds_until(lambda: not club.unconfirmed()) <= within
    assert not any(site.disk for site in club.sites.values())
    club.wait(1800)
    assert not any(site.disk for site in club.sites.values())


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("size", [4, 6])
def test_deletion_leaves_no_replica_if_a_third_of_all_frames_are_lost(size, seed):
    club, chunks = replicated_club(size, 12, seed)
    club.lossy = 1 / 3
    club.delete(chunks)
    confirm_deletion(club, 900)


@pytest.mark.parametrize("size", [4, 6])
def test_deletion_covers_the_repairs_of_a_holder_that_slept_through_it(size):
    club, (chunk,) = replicated_club(size, 1)
    late, *others = club.holders(chunk)
    club.sleep(late)
    club.delete([chunk])
    club.wait(60)
    club.sleep(OWNER)
    club.wake(late)
    club.wait(8 * 3600)
    heirs = [node for node in club.holders(chunk) if node != late]
    assert len(heirs) == size - 4
    assert set(heirs).isdisjoint(others)
    for heir in heirs:
        club.sleep(heir)
    club.wake(OWNER)
    club.wait(60)
    assert not club.sites[late].disk
    for heir in heirs:
        assert club.unconfirmed()
        club.wake(heir)
        assert club.seconds_until(lambda heir=heir: not club.sites[heir].disk) <= 15
    confirm_deletion(club, 30)


@pytest.mark.parametrize("is_fetched", [False, True])
def test_deletion_covers_a_handover_that_the_owner_missed(is_fetched):
    club, (chunk,) = replicated_club(5, 1)
    leaver = min(club.holders(chunk))
    (heir,) = club.sites.keys() - {OWNER, *club.holders(chunk)}
    club.sleep(OWNER)
    club.fetch_ms = 60_000
    club.leave(leaver)
    club.seconds_until(lambda: club.sites[heir].events_of(Fetch))
    club.wait(70 if is_fetched else 10)
    assert bool(club.sites[heir].disk) == is_fetched
    club.sleep(heir)
    club.wake(OWNER)
    club.delete([chunk])
    club.wait(600)
    assert club.unconfirmed() == 1
    club.wake(heir)
    confirm_deletion(club, 120)


def test_holder_deletes_within_seconds_of_waking():
    club, chunks = replicated_club(2, 4)
    club.sleep(HOLDER)
    club.delete(chunks)
    club.wait(3 * 3600)
    assert club.count(frames.ReplicaReleased, HOLDER) == 4 + 10
    club.wake(HOLDER)
    assert club.seconds_until(lambda: not club.unconfirmed()) <= 15


def test_deletion_ends_if_the_holder_never_got_the_replica():
    club = Club(2)
    club.fetch_ms = 30_000
    chunks = club.record(1)
    club.wait(10)
    club.delete(chunks)
    assert club.unconfirmed() == 1
    assert club.seconds_until(lambda: not club.unconfirmed()) <= 30


def test_repeated_deletion_notices_are_limited_in_each_epoch(monkeypatch):
    monkeypatch.setattr("node.overlay.replicas.withdrawal.REPEATED_MAX", 20)
    club, chunks = replicated_club(2, 8)
    club.lossy = 1
    club.delete(chunks)
    club.wait(3000)
    assert club.count(frames.ReplicaReleased, HOLDER) == 8 + 20


@pytest.mark.parametrize("seed", SEEDS)
def test_leaving_waits_only_for_the_announcement_and_the_proofs(seed):
    club, chunks = replicated_club(5, 12, seed)
    club.failing = 1 / 3
    club.leave(HOLDER)
    assert club.seconds_until(lambda: all(len(club.holders(chunk).keys() - {HOLDER}) == 3 for chunk in chunks)) <= 600
    assert club.seconds_until(lambda: not club.sites[HOLDER].disk) <= 90 * 60


@pytest.mark.parametrize("full_s", [30, 700, 4000])
@pytest.mark.parametrize("size", [2, 4])
def test_refused_replicas_follow_within_minutes_of_the_disk_being_freed(size, full_s):
    club = Club(size)
    club.set_room(HOLDER, 0)
    chunks = club.record(40)
    club.wait(full_s)
    assert not club.sites[HOLDER].disk
    club.set_room(HOLDER, 1000)
    assert club.seconds_until(lambda: counted(club, chunks) == {size - 1}) <= 300


def test_member_that_stays_full_does_not_hide_one_that_was_freed():
    club = Club(3)
    club.set_room(node_id(2), 0)
    club.place(OWNER, b"tiny")
    club.wait(30)
    club.set_room(HOLDER, 0)
    chunks = club.record(6)
    club.wait(30)
    club.set_room(HOLDER, 1000)
    assert club.seconds_until(lambda: counted(club, chunks) == {1}) <= 300


def test_chunk_that_fits_does_not_wait_behind_one_that_does_not():
    club = Club(2)
    club.set_room(HOLDER, 0)
    large = club.place(OWNER, bytes(2000))
    small = club.record(3)
    club.wait(30)
    club.set_room(HOLDER, 1000)
    assert club.seconds_until(lambda: counted(club, small) == {1}) <= 300
    assert counted(club, [large]) == {0}


def test_deleted_chunks_do_not_delay_the_question_to_a_full_member():
    club = Club(2)
    club.set_room(HOLDER, 0)
    *deleted, kept = club.record(8)
    club.wait(30)
    club.delete(deleted)
    club.set_room(HOLDER, 1000)
    assert club.seconds_until(lambda: counted(club, [kept]) == {1}) <= 300


def test_member_that_stays_full_gets_one_offer_every_four_minutes():
    club = Club(2)
    club.set_room(HOLDER, 0)
    club.record(40)
    club.wait(60)
    club.sent.clear()
    club.wait(40 * 60)
    assert club.count(frames.ReplicaOffer, HOLDER) == 10


def test_leaving_node_asks_full_members_rarely_and_notices_free_space():
    club, chunks = replicated_club(5, 12)
    for node in club.sites:
        club.set_room(node, 0)
    club.sent.clear()
    club.leave(HOLDER)
    club.wait(1800)
    offers = sum(club.count(frames.ReplicaOffer, node) for node in club.sites)
    assert 0 < offers <= len(club.sites[HOLDER].disk) + 3 * 1800 // 240
    for node in club.sites:
        club.set_room(node, 1000)
    assert club.seconds_until(lambda: all(len(club.holders(chunk).keys() - {HOLDER}) == 3 for chunk in chunks)) <= 300


def test_leaving_node_names_the_holder_that_does_not_answer():
    club, _ = replicated_club(3, 2)
    club.sleep(node_id(2))
    club.leave(HOLDER)
    club.wait(2 * 3600)
    assert club.sites[HOLDER].machine.inventory.handover_conditions().silent_holders == [node_id(2)]


def test_dead_member_is_tried_by_one_chunk_and_then_only_in_each_epoch():
    club = Club(2)
    club.sleep(HOLDER)
    club.record(40)
    club.wait(3500)
    assert club.count(frames.ReplicaOffer, HOLDER) <= 40 + 10
    club.wait(2 * 3600)
    club.sent.clear()
    club.wait(3600)
    assert club.count(frames.ReplicaOffer, HOLDER) <= 40


def test_failed_transfers_use_up_no_allowance():
    club, _ = replicated_club(2, 8)  # while the owner was contributing
    announce(club, StoragePolicy(contributors=frozenset()))
    club.failing = 1
    chunk = club.place(OWNER, b"later")
    club.wait(300)
    club.failing = 0
    club.wait(900)
    assert counted(club, [chunk]) == {1}
    machine = club.sites[HOLDER].machine
    assert machine._taking.allowances.used(SharedAllowance.NEW, machine.inventory.owner_bytes()) == len(b"later")
