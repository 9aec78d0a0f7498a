"""Repair among four nodes, where the node that lost a replica is the only one that can store it again."""

import random
from dataclasses import replace

import pytest

from node.overlay.replica_protocol.host_messages import AdoptReplicas, Place, RejectReplica, Untimely
from node.overlay.replica_protocol.replica_frames import OfferAnswer
from node.overlay.replicas.replicate import ROUND
from tests.node.overlay.replica_eras import run
from tests.node.overlay.replica_steps import DATA, OWNER, custody, settled
from tests.node.overlay.replica_world import FAST, World, seed_of

SHORT_ERAS = replace(FAST, era_hours=3, overlap_hours=3)
YEAR_HOURS = 8_766


def old_chunk():
    """Return a club with a chunk whose deposit is too old to be accepted without a holder's receipt."""
    world, chunk = settled(4, limits=SHORT_ERAS)
    run(world, 30)
    return world, chunk, [world.sites[node] for node in sorted(world.holders(chunk))]


def lose_disk(world, site):
    site.rows.clear()
    site.disk.clear()
    world.restart(site.node)


def run_with_clock_ahead(world, site):
    """Let a node renew its receipts with its clock a year ahead, and restart it with the right time."""
    epoch = world.now // FAST.epoch_ms + YEAR_HOURS
    world.step(site, "on_seed", epoch, seed_of(epoch))
    world.step(site, "on_timer", ROUND)
    world.restart(site.node)


def survey(world, owner):
    for site in world.sites.values():
        listed, _ = site.machine.inventory.held_for(owner.node, b"", 1_000)
        if site.alive and listed:
            world.step(owner, "on_command", 0, AdoptReplicas(site.node, tuple(listed)))


def place_again(world, owner, chunk):
    deposit = custody(owner, chunk).deposit
    opened = world.now // FAST.epoch_ms * FAST.hour_slots
    world.step(owner, "on_command", 0, Place(chunk, deposit.size, deposit.roots, opened, seed_of(opened + 2)))


def is_replicated(world, chunk, owner=OWNER):
    return len(world.holders(chunk)) == 3 == len(custody(world.sites[owner], chunk).ring)


def test_receipt_signed_with_a_clock_far_ahead_is_replaced():
    world, chunk, (early, emptied, _) = old_chunk()
    run_with_clock_ahead(world, early)
    assert custody(early, chunk).since > YEAR_HOURS * FAST.hour_slots
    lose_disk(world, world.sites[OWNER])
    survey(world, world.sites[OWNER])
    lose_disk(world, emptied)
    run(world, 14)
    assert is_replicated(world, chunk)
    assert custody(early, chunk).since <= world.now // FAST.epoch_ms * FAST.hour_slots


def test_postdated_receipt_of_an_earlier_release_does_not_void_offers():
    world, chunk, (early, emptied, _) = old_chunk()
    run_with_clock_ahead(world, early)
    early.machine._renewals._is_postdated = lambda _custody: False
    lose_disk(world, world.sites[OWNER])
    survey(world, world.sites[OWNER])
    lose_disk(world, emptied)
    run(world, 14)
    assert is_replicated(world, chunk)


def test_owner_that_missed_the_renewals_fetches_receipts_to_repair():
    limits = replace(FAST, era_hours=100, overlap_hours=2, challenge_hours=1_000, repair_ms=4_000 * FAST.epoch_ms)
    world, chunk = settled(4, limits=limits)
    run(world, 30)
    world.kill(OWNER)
    run(world, 73)  # past the daily exchange of receipts
    world.restart(OWNER)
    owner, emptied = world.sites[OWNER], world.sites[min(world.holders(chunk))]
    owner.machine._watch._sample = lambda *_: None  # as if the samples had drawn other chunks
    lose_disk(world, emptied)
    world.step(owner, "on_command", 0, RejectReplica(chunk, emptied.node, is_corrupt=False))
    run(world, 4)
    assert is_replicated(world, chunk)


def test_rejected_node_counts_again_with_a_replica_from_another_holder():
    world, chunk, (emptied, *others) = old_chunk()
    owner = world.sites[OWNER]
    lose_disk(world, emptied)
    world.kill(emptied.node)
    world.step(owner, "on_command", 0, RejectReplica(chunk, emptied.node, is_corrupt=False))
    run(world, 1)
    world.kill(OWNER)
    world.restart(emptied.node)
    run(world, 6)
    assert custody(emptied, chunk).mine in {custody(site, chunk).mine for site in others}
    world.restart(OWNER)
    run(world, 3)
    assert is_replicated(world, chunk)


def test_node_that_returns_without_its_disk_is_filled_again_at_once():
    world, chunk, (emptied, *_) = old_chunk()
    world.kill(emptied.node)
    run(world, 30 + -(world.now // FAST.epoch_ms + 30) % FAST.sync_hours + 1)
    lose_disk(world, emptied)
    world.step(world.sites[OWNER], "on_peer_up", emptied.node, True)
    run(world, 3)
    assert is_replicated(world, chunk)


def test_deposit_from_a_clock_far_ahead_is_replaced_while_jobs_wait():
    world = World(4, limits=SHORT_ERAS)
    owner, *others = world.sites.values()
    world.now += YEAR_HOURS * FAST.epoch_ms
    chunk = world.place(OWNER, DATA)
    world.now -= YEAR_HOURS * FAST.epoch_ms
    world.heap.clear()
    world.restart(OWNER)
    world.run(0.5)
    assert Untimely(chunk) in owner.events
    for site in others:
        site.machine._taking._answer = lambda *_: OfferAnswer.HELD
    world.strike()
    world.run(0.002)
    assert owner.machine.inventory.is_placing(chunk)
    for site in others:
        del site.machine._taking._answer
    place_again(world, owner, chunk)
    run(world, 1)
    assert is_replicated(world, chunk)
    assert {custody(site, chunk).deposit for site in others} == {custody(owner, chunk).deposit}


def reopen_untimely(world):
    """Sign new deposits for the chunks that no node accepts, as the daemon does."""
    for site in world.sites.values():
        for fact in dict.fromkeys(site.events_of(Untimely)):
            place_again(world, site, fact.chunk)
        site.events.clear()


def inject_fault(world, rng, chunks):
    site = rng.choice([*world.sites.values()])
    match rng.choice(["restore", "restore and survey", "clock", "away", "audit"]):
        case "clock":
            run_with_clock_ahead(world, site)
        case "away":
            world.kill(site.node)
            run(world, rng.choice([1, 8, 30]))
            world.restart(site.node)
        case "audit":
            for chunk, owner in chunks.items():
                if owner is not site and site.node not in world.holders(chunk):
                    world.step(owner, "on_command", 0, RejectReplica(chunk, site.node, is_corrupt=False))
        case fault:  # a backup contains the records of a node's own chunks, but no replicas
            kept = {key: row for key, row in site.rows.items() if key[0] == "at" and key[1] in site.own}
            site.rows, site.disk = kept, {}
            world.restart(site.node)
            if fault == "restore and survey":
                for chunk in site.own:
                    custody(site, chunk).holders.clear()
                    custody(site, chunk).update_ring(site.node)
                survey(world, site)


@pytest.mark.parametrize("seed", [0, 1, 3, 6, 11, 13])
def test_every_chunk_returns_to_three_copies_after_random_faults(seed):
    world, rng = World(4, limits=SHORT_ERAS, seed=seed), random.Random(seed)
    chunks = {}
    for count in range(24):
        if count % 2 == 0:
            owner = rng.choice([*world.sites.values()])
            chunks[world.place(owner.node, rng.randbytes(100))] = owner
        inject_fault(world, rng, chunks)
        run(world, rng.choice([1, 2, 5]))
        reopen_untimely(world)
    for _ in range(36):
        run(world, 1)
        reopen_untimely(world)
    assert [chunk for chunk, owner in chunks.items() if not is_replicated(world, chunk, owner.node)] == []
