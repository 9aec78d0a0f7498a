"""Replication in networks that keep more copies than there are encodings."""

from collections import Counter
from dataclasses import replace
from random import Random

import pytest

from consensus.merkle import segment_root
from consensus.replicas.placement import MEMBERS_MAX
from consensus.replicas.terms import StorageTerms
from consensus.rewards.reward import ChainReceipt, ClosedSession, receipted_bytes
from node.overlay.consensus.claims import Claims
from node.overlay.replica_protocol import replica_frames as frames
from node.overlay.replica_protocol.host_messages import (
    Challenged,
    Fetch,
    KeepAtMost,
    StoragePolicy,
    Unplaced,
    WithdrawChunk,
)
from node.overlay.replicas.custody_index import HOLDINGS
from node.overlay.replicas.download_schedule import (
    CONCLUSIVE,
    EPOCH_BYTES,
    AuditDownload,
    DownloadOutcome,
    DownloadSchedule,
)
from node.overlay.replicas.offers import PAUSES_REPAIRS, CorruptSenders
from node.overlay.rows import walk
from tests.node.overlay.replica_steps import copies, counted
from tests.node.overlay.replica_world import FAST, NETWORK, World, node_id

OWNER = node_id(0)


def filled(size, wanted=5, count=3, seed=1, **limits):
    limits = replace(FAST, era_hours=24, overlap_hours=6, initial_terms=StorageTerms(wanted), **limits)
    world = World(size, limits=limits, seed=seed)
    chunks = [world.place(OWNER, b"chunk %d" % number) for number in range(count)]
    world.run(0.5)
    return world, chunks


def run(world, epochs):
    for _ in range(epochs):
        for site in world.sites.values():
            world.step(site, "on_registry", world.now // FAST.epoch_ms // world.limits.era_hours, world.registry)
        world.run(1)


def adopt(world, wanted):
    """Restart the running nodes with other terms, as the installation of a network file does."""
    world.limits = replace(world.limits, initial_terms=StorageTerms(wanted))
    for node in [node for node, site in world.sites.items() if site.alive]:
        world.restart(node)


def events(world, kind):
    return [event for site in world.sites.values() for event in site.events_of(kind)]


def record_frames(world):
    """Return a counter of the kinds of frames that are sent from now on."""
    sent, post = Counter(), world.post

    def count(site, peer, frame, exchange):
        sent[type(frames.read(frame))] += 1
        post(site, peer, frame, exchange)

    world.post = count
    return sent


@pytest.mark.parametrize(("wanted", "spread"), [(3, [1, 1, 1]), (4, [1, 1, 2]), (5, [1, 2, 2]), (7, [2, 2, 3])])
def test_owner_places_all_copies_at_once_and_none_moves_afterwards(wanted, spread):
    world, chunks = filled(10, wanted)
    for chunk in chunks:
        holders = world.holders(chunk)
        assert sorted(Counter(holders.values()).values()) == spread
        assert {world.sites[node].machine.inventory.copies(chunk) for node in (OWNER, *holders)} == {wanted}
    run(world, 50)
    assert (len(events(world, Fetch)), copies(world, chunks), world.rejections()) == (3 * wanted, {wanted}, [])


@pytest.mark.parametrize("members", [4, 5, 6])
def test_small_club_keeps_what_it_can_and_stops_searching(members):
    world, chunks = filled(members)
    sent = record_frames(world)
    run(world, 30)
    assert copies(world, chunks) == {members - 1} == {world.sites[OWNER].machine.inventory.copies_possible()}
    assert (sent[frames.ReplicaOffer], events(world, Unplaced)) == (0, [])


def test_new_member_of_a_small_club_gets_a_copy_at_once():
    world, _ = filled(5, count=0)
    everyone, world.registry = world.registry, tuple(one for one in world.registry if one.node != node_id(4))
    run(world, 1)
    chunk = world.place(OWNER, b"chunk")
    run(world, 1)
    assert copies(world, [chunk]) == {3}
    for site in world.sites.values():
        world.step(site, "on_registry", world.now // FAST.epoch_ms // 24, everyone)
    world.run(0.1)
    assert copies(world, [chunk]) == {4}


def test_full_member_is_not_offered_every_further_copy_in_every_epoch():
    world, _ = filled(5, count=0)
    full = world.sites[node_id(4)]
    world.step(full, "on_command", 0, KeepAtMost(0))
    chunks = [world.place(OWNER, b"chunk %02d" % number) for number in range(40)]
    run(world, 1)
    sent = record_frames(world)
    run(world, 3)
    probes = 3_600_000 // FAST.space_retry_ms
    assert 0 < sent[frames.ReplicaOffer] <= 3 * (FAST.incoming_peer_max + probes) < 3 * len(chunks)
    world.step(full, "on_command", 0, KeepAtMost(FAST.quota_bytes))
    run(world, 2)
    assert copies(world, chunks) == {4}


@pytest.mark.parametrize(("members", "full", "wanted"), [(4, 1, 3), (5, 1, 3), (6, 1, 4), (6, 3, 3), (7, 1, 5)])
def test_full_members_lower_the_wanted_copies_to_three_at_least_until_they_have_space(members, full, wanted):
    world, _ = filled(members, count=0)
    sites = [world.sites[node_id(1 + number)] for number in range(full)]
    for site in sites:
        world.step(site, "on_command", 0, KeepAtMost(0))
    chunk = world.place(OWNER, b"chunk")
    run(world, world.limits.era_hours + 2)
    world.restart(OWNER)
    inventory = world.sites[OWNER].machine.inventory
    assert inventory.copies_possible() == wanted
    for site in sites:
        world.step(site, "on_command", 0, KeepAtMost(FAST.quota_bytes))
    run(world, world.limits.era_hours + 2)
    assert inventory.copies_possible() == inventory.copies(chunk) == min(5, members - 1)


def test_owner_may_fill_the_disks_of_a_club_in_which_everyone_stores_everything():
    world, _ = filled(6, count=0, quota_bytes=1000, owner_bytes=0)
    chunks = [world.place(OWNER, bytes([number]) * 100) for number in range(9)]
    world.run(0.4)
    assert copies(world, chunks) == {5}


@pytest.mark.parametrize("seed", range(2))
def test_any_single_holder_restores_all_copies_without_the_owner(seed):
    world, (chunk,) = filled(14, count=1, seed=seed)
    world.kill(OWNER)
    for _ in range(2):
        holders = sorted(world.holders(chunk))
        for node in Random(seed).sample(holders, len(holders) - 1):
            world.kill(node)
        run(world, 80)
        assert copies(world, [chunk]) == {5}


def test_surplus_beyond_what_an_offer_lists_is_released_down_to_five():
    world, (chunk,) = filled(12, count=1)
    away = [*world.holders(chunk)][:4]
    for node in away:
        world.kill(node)
    run(world, 30)
    for node in away:
        world.restart(node)
    history = [len(world.holders(chunk))]
    for _ in range(100):
        run(world, 1)
        history.append(len(world.holders(chunk)))
    assert history[0] > MEMBERS_MAX
    assert min(history) == history[-1] == 5


@pytest.mark.parametrize("has_owner", [True, False])
@pytest.mark.parametrize("watched_max", [4, 2048])
def test_stored_chunks_follow_adopted_terms_in_both_directions(has_owner, watched_max):
    world, chunks = filled(7, 3, count=10, watched_max=watched_max)
    if not has_owner:
        world.kill(OWNER)
    for wanted in (5, 3):
        adopt(world, wanted)
        run(world, 100)
        assert copies(world, chunks) == {wanted}
        for site in world.sites.values():
            short = [*walk(site.machine._custodies.rows, HOLDINGS, ("short",))]
            assert site.machine.inventory.totals.short == len(short) == 0


@pytest.mark.parametrize("is_leaving", [True, False])
@pytest.mark.parametrize(("members", "remaining"), [(5, 3), (6, 4), (7, 5)])
def test_holder_hands_over_as_far_as_the_members_allow(members, remaining, is_leaving):
    world, (chunk,) = filled(members, count=1)
    world.kill(OWNER)
    holder = world.sites[next(iter(world.holders(chunk)))]
    for site in world.sites.values() if is_leaving else ():
        world.step(site, "on_command", 0, StoragePolicy(leaving=frozenset({holder.node})))
    world.step(holder, "on_command", 0, KeepAtMost(0))
    for _ in range(500):
        world.run(0.01)
        assert len(world.holders(chunk)) >= remaining
    assert not holder.disk


def test_deletion_reaches_copies_that_were_made_while_the_owner_was_away():
    world, chunks = filled(9, 3)
    world.kill(OWNER)
    adopt(world, 5)
    run(world, 12)
    world.restart(OWNER)
    assert (min(copies(world, chunks)), counted(world, chunks)) == (5, {3})
    for chunk in chunks:
        world.step(world.sites[OWNER], "on_command", 0, WithdrawChunk(chunk))
    run(world, 30)
    assert not any(site.disk for site in world.sites.values())


def test_each_claimed_byte_is_on_its_own_disk_and_a_block_counts_the_chunk_once():
    world, (chunk,) = filled(8, count=1)
    for site in world.sites.values():
        claims = Claims(NETWORK, site.machine.inventory, {})
        claims.fix(0)
        assert claims.of(0).entries == [*site.disk]
        assert len(site.disk) <= 1
    receipts = tuple(ChainReceipt(chunk, 7, node, placed=True) for node in world.holders(chunk))
    assert [receipted_bytes(ClosedSession(b"s", OWNER, receipts[:count], 1)) for count in (3, 5)] == [7, 7]


def run_audits(world, epochs, outcome_of, size=EPOCH_BYTES):
    """Run the nodes with download audits, and return the number of downloads by auditor and holder."""
    sites = [site for site in world.sites.values() if site.alive]
    schedules = {site: DownloadSchedule(site.node, site.machine.inventory, lambda _deposit: size) for site in sites}
    downloads = Counter()
    for _ in range(epochs):
        run(world, 1)
        for site, schedule in schedules.items():
            for event in site.events_of(Challenged):
                schedule.on_challenged(event)
            site.events.clear()
            for step in schedule.run_epoch():
                if isinstance(step, AuditDownload):
                    assert segment_root(world.sites[step.holder].disk[step.root]) == step.root
                    downloads[site.node, step.holder] += 1
                    schedule.report(outcome_of(step.holder))
                else:
                    world.step(site, "on_command", 0, step)
    return downloads


@pytest.mark.parametrize("failure", [DownloadOutcome.REFUSED, DownloadOutcome.CORRUPT, DownloadOutcome.TIMED_OUT])
def test_holders_replace_a_withholder_without_the_owner(failure):
    world, chunks = filled(7, count=12)
    world.kill(OWNER)
    withholder = next(iter(world.holders(chunks[0])))
    downloads = run_audits(world, 90, lambda node: failure if node == withholder else DownloadOutcome.INTACT)
    assert {len(world.holders(chunk).keys() - {withholder}) for chunk in chunks} == {5}
    assert max(count for (_, node), count in downloads.items() if node == withholder) <= 5 * CONCLUSIVE


def test_corrupt_holder_that_a_club_cannot_replace_costs_two_downloads_a_day():
    world, _ = filled(5, count=6)
    world.kill(OWNER)
    liar = node_id(1)
    downloads = run_audits(world, 48, lambda node: DownloadOutcome.CORRUPT if node == liar else DownloadOutcome.INTACT)
    assert 0 < max(count for (_, node), count in downloads.items() if node == liar) <= 2 * CONCLUSIVE + 2 * 2


@pytest.mark.parametrize("has_pauses", [True, False])
def test_corrupt_repairs_cost_a_candidate_few_downloads_and_resume_when_intact(has_pauses, monkeypatch):
    if not has_pauses:
        monkeypatch.setattr(CorruptSenders, "is_paused", lambda *_: False)
    world, _ = filled(3, count=0)
    sender, candidate = world.sites[node_id(1)], world.sites[node_id(2)]
    world.kill(candidate.node)
    chunks = [world.place(OWNER, b"chunk %02d" % number) for number in range(20)]
    run(world, 1)
    world.kill(OWNER)
    sender.bytes_of = lambda *_: b"corrupt!"
    world.restart(candidate.node)
    run(world, 48)
    candidate.events.clear()
    run(world, world.limits.era_hours)
    assert (0 < len(candidate.events_of(Fetch)) < PAUSES_REPAIRS + FAST.incoming_peer_max) == has_pauses
    del sender.bytes_of
    run(world, world.limits.era_hours + 1)
    assert copies(world, chunks) == {2}


def test_damaged_chunks_do_not_delay_the_owners_other_chunks():
    world, _ = filled(4, count=0)
    own = world.sites[OWNER].own
    for number in range(2 * PAUSES_REPAIRS):
        damaged = world.place(OWNER, b"chunk %d" % number)
        own[damaged] = (b"damaged", own[damaged][1])
    run(world, 10)
    assert len(events(world, Fetch)) <= 3 * 2 * len(own)
    intact = world.place(OWNER, b"intact")
    world.run(0.5)
    assert copies(world, [intact]) == {3}


def test_audits_of_honest_holders_keep_to_the_budget():
    world, chunks = filled(6, count=10)
    world.kill(OWNER)
    downloads = run_audits(world, 48, lambda _node: DownloadOutcome.INTACT, size=24 * EPOCH_BYTES)
    assert (downloads.total(), copies(world, chunks)) == (5 * 2, {5})


def test_only_the_owner_audits_in_a_network_without_storage_terms():
    world, _ = filled(6, 3)
    assert {auditor for auditor, _ in run_audits(world, 8, lambda _node: DownloadOutcome.INTACT)} == {OWNER}
