"""A deposit is bound to its slot's seed: offers that are late, early or use another seed are refused with the
reason.
"""

from dataclasses import replace

import pytest
from blake3 import blake3
from hypothesis import given
from hypothesis import strategies as st

from consensus.ids import Digest, NodeId
from consensus.merkle import segment_root
from consensus.records import pack
from consensus.replicas.deposits import read_deposit
from consensus.replicas.placement import (
    PLACING_EPOCHS,
    REVEALED,
    SKEW_EPOCHS,
    accepted_opening_range,
    opening_range,
    order,
    placement_key,
)
from consensus.time_units import HOUR_MS
from node.overlay.machine import Channel, Noted, Persist, Rejected, Send, SetTimer
from node.overlay.replica_protocol import replica_frames as frames
from node.overlay.replica_protocol.host_messages import DepositRefused, Fetch, Fetched, Place, Serve, Unplaced, Untimely
from node.overlay.replica_protocol.replica_frames import OfferAnswer, ReplicaOffer
from tests.node.overlay.replica_steps import (
    DATA,
    NOW,
    OWNER,
    candidate,
    custody,
    events,
    offer_of,
    receipt_of,
    reply_to,
    settled,
    state,
)
from tests.node.overlay.replica_world import FAST, NETWORK, FakeSigner, Site, World, node_id, seed_of

EPOCH_SLOTS = FAST.hour_slots
FIRST, END = NOW - (PLACING_EPOCHS + SKEW_EPOCHS) * EPOCH_SLOTS, NOW + (1 + SKEW_EPOCHS) * EPOCH_SLOTS


def assert_refused(site: Site, offer: ReplicaOffer, answer: OfferAnswer) -> None:
    """Assert that an offer gets only this refusal, with no penalty and no state change."""
    before = state(site.machine._custodies), state(site.machine._taking), state(site.machine._placing)
    assert site.machine.on_frame(site.world.now, OWNER, frames.offer(offer), -5) == [
        Send(OWNER, Channel.REPLICAS, frames.reply(answer), -5)
    ]
    assert before == (state(site.machine._custodies), state(site.machine._taking), state(site.machine._placing))


@pytest.mark.parametrize(
    ("opened", "answer"),
    [
        (0, OfferAnswer.LATE),
        (FIRST - 1, OfferAnswer.LATE),
        (FIRST, OfferAnswer.YES),
        (NOW, OfferAnswer.YES),
        (END - 1, OfferAnswer.YES),
        (END, OfferAnswer.EARLY),
        ((1 << 40) - REVEALED - 1, OfferAnswer.EARLY),
        ((1 << 40) - REVEALED, OfferAnswer.EARLY),  # the seed of this slot is unknown
    ],
)
def test_first_offer_is_accepted_or_refused_at_each_window_edge(opened: int, answer: OfferAnswer) -> None:
    site, offer = candidate(), offer_of(1, opened=opened)
    if answer is not OfferAnswer.YES:
        assert_refused(site, offer, answer)
        return
    deposit = read_deposit(offer.deposit, NETWORK)
    until = site.world.now + FAST.transfer_ms
    persist, *actions = site.machine.on_frame(site.world.now, OWNER, frames.offer(offer), -5)
    assert isinstance(persist, Persist)
    assert (persist.table, persist.key) == ("replicas", ("in", deposit.chunk))
    assert actions == [
        Send(OWNER, Channel.REPLICAS, frames.reply(OfferAnswer.YES), -5),
        Noted(Fetch(1, OWNER, deposit.chunk, 0, deposit.roots[0], 1000, until)),  # type: ignore[arg-type]
        SetTimer(("replicate", "jobs"), until),  # type: ignore[arg-type]
    ]


def test_wrong_seed_is_refused_and_unknown_seed_is_deferred() -> None:
    assert_refused(candidate(), offer_of(1, seed=NOW + REVEALED + 1), OfferAnswer.OTHER_SEED)
    assert_refused(candidate(), offer_of(1, opened=9, seed=1), OfferAnswer.OTHER_SEED)
    site = candidate()
    site.machine._taking._seed_at = lambda slot: seed_of(slot) if slot <= NOW else None
    assert_refused(site, offer_of(1, opened=NOW - REVEALED + 1), OfferAnswer.UNKNOWN)
    assert reply_to(site, offer_of(1, opened=NOW - REVEALED)) is OfferAnswer.YES


def test_unselected_node_answers_not_placed_for_any_slot() -> None:
    site = candidate(ranks_max=1)
    deposits = [offer_of(number) for number in range(9)]
    for offer in deposits:
        deposit = read_deposit(offer.deposit, NETWORK)
        key = placement_key(NETWORK, deposit.seed, deposit.chunk, 0)
        placed = order(key, site.world.registry, deposit.size, 1) == (site.node,)
        if not placed:
            assert_refused(site, offer, OfferAnswer.NOT_PLACED)
    late = [offer_of(number, opened=5) for number in range(40)]
    assert {reply_to(site, offer) for offer in late} == {OfferAnswer.NOT_PLACED, OfferAnswer.LATE}


@given(
    st.integers(PLACING_EPOCHS + SKEW_EPOCHS, 1 << 40),
    st.integers(-SKEW_EPOCHS, SKEW_EPOCHS),
    st.integers(1, 60),
    st.data(),
)
def test_locally_timely_slot_is_accepted_by_any_clock_within_skew(
    epoch: int, skew: int, epoch_slots: int, data: st.DataObject
) -> None:
    first, end = opening_range(epoch + skew, epoch_slots)
    opened = data.draw(st.sampled_from([first, end - 1]) | st.integers(first, end - 1))
    low, high = accepted_opening_range(epoch, epoch_slots)
    assert low <= opened < high
    assert (low, high) == (
        opening_range(epoch - SKEW_EPOCHS, epoch_slots)[0],
        opening_range(epoch + SKEW_EPOCHS, epoch_slots)[1],
    )


@given(st.integers(-SKEW_EPOCHS, SKEW_EPOCHS), st.integers(0, PLACING_EPOCHS), st.integers(0, EPOCH_SLOTS - 1))
def test_honest_deposit_is_accepted_by_every_node_within_clock_skew(skew: int, waited: int, at: int) -> None:
    site = candidate()
    opened = NOW + (skew - waited) * EPOCH_SLOTS + at
    assert reply_to(site, offer_of(1, opened=opened)) is OfferAnswer.YES


def test_repair_of_old_chunk_requires_receipt_of_selected_storage_node() -> None:
    world, chunk = settled(epochs=40)
    one = world.sites[min(world.holders(chunk))]
    new = next(site for node, site in world.sites.items() if node not in {*world.holders(chunk), OWNER})
    known, own = custody(one, chunk), receipt_of(one, chunk)
    liar = node_id(700)  # in no registry
    forged = ReplicaOffer(known.packed, known.signature, 0, (receipt_of(one, chunk, holder=liar),))
    era = world.now // HOUR_MS // FAST.era_hours
    assert era == NOW // EPOCH_SLOTS // FAST.era_hours + 1, "the receipts were renewed"
    assert reply_to(new, forged, liar) is OfferAnswer.UNKNOWN
    world.step(new, "on_registry", era, world.registry)
    assert reply_to(new, forged, liar) is OfferAnswer.LATE
    assert reply_to(new, forged._replace(holders=()), OWNER) is OfferAnswer.LATE
    assert state(new.machine._taking._transfers) == []
    assert reply_to(new, forged._replace(holders=(own,)), one.node) is OfferAnswer.YES


def late_owner() -> tuple[World, Site, Place]:
    """Create an owner whose chunk was not placed in time because all other nodes were offline."""
    world = World(12)
    world.strike()
    others = [node for node in world.sites if node != OWNER]
    for node in others:
        world.sites[node].alive = False
    chunk = world.place(OWNER, DATA)
    world.run(PLACING_EPOCHS + 0.5)
    site = world.sites[OWNER]
    assert len(site.events_of(Unplaced)) > PLACING_EPOCHS
    world.run(1 + SKEW_EPOCHS)
    assert site.events_of(Untimely) == []  # a new deposit would find no node either
    deposit = custody(site, chunk).deposit
    for node in others:
        world.restart(node)
    return world, site, Place(chunk, deposit.size, deposit.roots, deposit.opened, deposit.seed)


def reopened(command: Place, opened: int) -> Place:
    return command._replace(opened=opened, seed=seed_of(opened + REVEALED))


def test_late_deposit_is_refused_and_new_deposit_gets_three_replicas() -> None:
    world, site, command = late_owner()
    world.run(4)
    answers = [fact.answer for fact in site.events_of(DepositRefused)]
    assert answers
    assert set(answers) == {OfferAnswer.LATE}
    assert len(site.events_of(Untimely)) == 4  # once per epoch, until the host reopens the deposit
    assert world.holders(command.chunk) == {}
    later = reopened(command, world.now // HOUR_MS * EPOCH_SLOTS)
    world.step(site, "on_command", 8, later)
    world.run(1)
    assert sorted(world.holders(command.chunk).values()) == [0, 1, 2]
    assert {one.call: one.result is not None for one in site.finished} == {7: False, 8: True}
    for node in world.holders(command.chunk):
        assert custody(world.sites[node], command.chunk).deposit == later.deposit(NETWORK, OWNER)
    assert events(world, Rejected) == []


def test_new_deposit_applies_only_without_replicas_or_pending_offers() -> None:
    world, chunk = settled()
    site = world.sites[OWNER]
    deposit = custody(site, chunk).deposit
    command = Place(chunk, deposit.size, deposit.roots, deposit.opened, deposit.seed)
    world.step(site, "on_command", 9, reopened(command, deposit.opened + 60))
    assert custody(site, chunk).deposit == deposit
    world, site, command = late_owner()
    world.strike()  # the owner sends offers again
    deposit = custody(site, command.chunk).deposit
    later = reopened(command, deposit.opened + 900)
    world.step(site, "on_command", 8, later)
    assert custody(site, command.chunk).deposit == deposit
    while site.machine._placing.under_way(command.chunk):
        world.run(0.01)
    for other in (reopened(command, deposit.opened - 1), later._replace(size=command.size + 1), command):
        world.step(site, "on_command", 9, other)
        assert custody(site, command.chunk).deposit == deposit
        while site.machine._placing.under_way(command.chunk):
            world.run(0.01)
    world.step(site, "on_command", 10, later)
    assert custody(site, command.chunk).deposit == later.deposit(NETWORK, OWNER)


@pytest.mark.parametrize(("epochs", "answer"), [(-40, OfferAnswer.LATE), (40, OfferAnswer.EARLY)])
def test_owner_with_wrong_clock_is_refused_by_all_and_does_not_redeposit(epochs: int, answer: OfferAnswer) -> None:
    world = World(12)
    world.strike()
    site = world.sites[OWNER]
    epoch = world.now // HOUR_MS + epochs
    site.machine.on_seed(world.now, epoch, seed_of(epoch))
    opened = epoch * EPOCH_SLOTS
    roots = tuple(Digest(bytes([j]) * 32) for j in range(3))
    site.own[Digest(bytes(32))] = b"bytes", bytes(32)
    world.step(site, "on_command", 7, Place(Digest(bytes(32)), 5, roots, opened, seed_of(opened + REVEALED)))
    world.run(0.3)
    assert {fact.candidate for fact in site.events_of(DepositRefused)} == {*world.sites} - {OWNER}
    assert {fact.answer for fact in site.events_of(DepositRefused)} == {answer}
    assert site.events_of(Untimely) == events(world, Rejected) == []


def test_seed_reverted_by_reorg_makes_deposit_untimely_immediately() -> None:
    world = World(12)
    world.strike()
    site = world.sites[OWNER]
    roots = tuple(Digest(bytes([j]) * 32) for j in range(3))
    site.own[Digest(bytes(32))] = b"bytes", bytes(32)
    world.step(site, "on_command", 7, Place(Digest(bytes(32)), 5, roots, NOW, seed_of(1)))
    world.run(0.3)
    assert {fact.answer for fact in site.events_of(DepositRefused)} == {OfferAnswer.OTHER_SEED}
    assert site.events_of(Untimely) == [Untimely(Digest(bytes(32)))]
    assert events(world, Rejected) == []


def test_reorg_after_the_first_copies_does_not_delay_the_last() -> None:
    world = World(4)
    world.strike()
    absent = max(world.sites.keys() - {OWNER})
    world.kill(absent)
    chunk = world.place(OWNER, DATA)
    world.run(0.5)
    assert len(world.holders(chunk)) == 2
    world.restart(absent)
    for site in world.sites.values():
        site.machine._taking._seed_at = site.machine._placing._seed_at = lambda slot: seed_of(slot + 1)
    world.run(1.5)
    assert len(world.holders(chunk)) == 3
    assert events(world, DepositRefused) == events(world, Rejected) == []


def test_nodes_that_keep_dropping_replica_are_skipped_if_others_exist() -> None:
    world, chunk = settled()
    owner, first = world.sites[OWNER], world.holders(chunk)
    thrashers = [min(first)]
    for _ in range(6):
        for node in thrashers:
            held = world.sites[node].machine._custodies.get(chunk)
            if held is not None:
                world.do(world.sites[node], world.sites[node].machine._release(held))
        world.run(1)
        thrashers = (thrashers + [node for node in world.holders(chunk) if node not in first])[:2]
    assert len(thrashers) == 2
    grants = [fact.peer for fact in owner.events_of(Serve)]
    assert [grants.count(node) for node in thrashers] == [2, 2], "one for the offer, and one for its acceptance"
    assert len(world.holders(chunk)) == 3


def test_last_candidate_is_asked_again_after_dropping_replica() -> None:
    world, chunk = settled(4)
    site = world.sites[min(world.holders(chunk))]
    world.do(site, site.machine._release(custody(site, chunk)))
    world.run(2)
    assert len(world.holders(chunk)) == 3


def squatted(world: World) -> tuple[Digest, ReplicaOffer, NodeId]:
    """Return the digest of a chunk that OWNER will place, and another node's deposit of different bytes under it."""
    chunk, thief = Digest(blake3(DATA).digest()), node_id(5)
    roots = tuple(segment_root(bytes([j]) * 1000) for j in range(3))
    deposit = Place(chunk, 1000, roots, NOW, seed_of(NOW + REVEALED)).deposit(NETWORK, thief)
    return chunk, ReplicaOffer(pack(deposit), FakeSigner(thief).sign("deposit", NETWORK, pack(deposit)), 0, ()), thief


def squat(site: Site, offer: ReplicaOffer, thief: NodeId, *, done: bool) -> None:
    assert reply_to(site, offer, thief) is OfferAnswer.YES
    if done:
        root = read_deposit(offer.deposit, NETWORK).roots[0]
        world, ref = site.world, site.machine._taking._ref
        world.do(site, site.machine.on_command(world.now, 0, Fetched(ref, root, 1000)))


def test_node_with_conflicting_deposit_answers_busy_without_penalty() -> None:
    world = World(12)
    world.strike()
    chunk, offer, thief = squatted(world)
    for number in range(6, 12):
        squat(world.sites[node_id(number)], offer, thief, done=True)
    assert world.place(OWNER, DATA) == chunk
    world.run(2)
    assert events(world, Rejected) == []
    held = [holding.j for holding in custody(world.sites[OWNER], chunk).holders.values() if holding.live]
    assert sorted(held) == [0, 1, 2]


@pytest.mark.parametrize("done", [False, True])
def test_owner_keeps_chunk_despite_earlier_deposit_under_same_digest(done: bool) -> None:
    world = World(12)
    world.strike()
    chunk, offer, thief = squatted(world)
    site = world.sites[OWNER]
    squat(site, offer, thief, done=done)
    ref = site.machine._taking._ref
    assert world.place(OWNER, DATA) == chunk
    assert site.machine._taking._bytes == 0
    root = read_deposit(offer.deposit, NETWORK).roots[0]
    world.step(site, "on_command", 0, Fetched(ref, root, 1000))
    world.run(2)
    assert custody(site, chunk).owned
    assert sorted(world.holders(chunk).values()) == [0, 1, 2]
    assert len(site.finished) == 1


def backlog(size: int, chunks: int) -> tuple[World, list[Digest]]:
    world = World(size)
    world.strike()
    return world, [world.place(OWNER, b"chunk %d" % number, number) for number in range(chunks)]


def wipe(world: World, node: NodeId) -> None:
    """Restart the node as if restored from a backup, with only its own chunks and their placements."""
    site = world.sites[node]
    deposits = [custody(site, chunk).deposit for chunk in site.own]
    site.rows, site.disk = {}, {}
    world.restart(node)
    for one in deposits:
        world.step(site, "on_command", 7, Place(one.chunk, one.size, one.roots, one.opened, one.seed))


def copies(world: World, chunks: list[Digest]) -> set[tuple[int, int]]:
    """Return the pairs (actual replica count, count known to the owner) over all chunks."""
    return {(len(world.holders(one)), len(custody(world.sites[OWNER], one).ring)) for one in chunks}


@pytest.mark.parametrize("away", [0, 1])
def test_few_storage_nodes_absorb_backlog_at_transfer_speed(away: int) -> None:
    world, chunks = backlog(4 + away, 100)
    if away:
        world.kill(node_id(4))
    world.run(0.5)  # four transfers at a time, 30 s each
    assert copies(world, chunks) == {(3, 3)}
    assert world.rejections() == []


@pytest.mark.parametrize("size", [4, 12])
def test_restored_owner_finds_old_replicas_without_placing_again(size: int) -> None:
    world, chunks = backlog(size, 4)
    world.run(PLACING_EPOCHS + SKEW_EPOCHS + 2.5)
    wipe(world, OWNER)
    world.run(2)
    assert world.sites[OWNER].events_of(Untimely) == []
    assert copies(world, chunks) == {(3, 3)}


def test_unproven_claim_to_hold_chunk_delays_new_deposit_by_a_day() -> None:
    world, _, (chunk, *_) = late_owner()
    world.sites[node_id(1)].machine._taking._answer = lambda *_: OfferAnswer.HELD
    world.run(23)
    assert world.sites[OWNER].events_of(Untimely) == []
    world.run(3)
    assert {*world.sites[OWNER].events_of(Untimely)} == {Untimely(chunk)}


def test_node_that_lost_disk_is_reused_if_there_is_no_other() -> None:
    world, chunks = backlog(4, 4)
    world.run(3)
    wipe(world, node_id(1))
    world.run(30)
    assert copies(world, chunks) == {(3, 3)}


def test_no_new_deposit_is_made_if_all_nodes_are_full() -> None:
    world = World(4, limits=replace(FAST, quota_bytes=0))
    world.place(OWNER, DATA)
    world.run(2 * PLACING_EPOCHS)
    assert world.sites[OWNER].events_of(Untimely) == []


def test_transfer_ended_by_disk_loss_restarts_when_node_returns() -> None:
    world, chunks = backlog(4, 1)
    world.run(0.003)
    world.kill(node_id(1))
    world.run(0.02)
    wipe(world, node_id(1))
    world.step(world.sites[OWNER], "on_peer_up", node_id(1), True)
    world.run(0.02)
    assert copies(world, chunks) == {(3, 3)}
