"""Replication: chunks reach three entities and stay there despite lying, flooding or dropping peers."""

import random
from dataclasses import replace
from typing import Any

import pytest
from blake3 import blake3
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.encoding import MalformedError, encode
from consensus.ids import Digest, Millis, Network, NodeId
from consensus.merkle import SEGMENT, segment_root
from consensus.replicas.deposits import Receipt, Segment, challenge, discrepancy, prove_segments, read_receipt, signable
from consensus.replicas.placement import MEMBERS_MAX, Registrant
from consensus.time_units import HOUR_MS
from node.overlay.machine import Action, Channel, Noted, Persist, Rejected, Send, SetTimer, Unreadable
from node.overlay.replica_protocol import replica_frames as frames
from node.overlay.replica_protocol.host_messages import (
    Challenged,
    Discard,
    Fetch,
    Fetched,
    Lost,
    Place,
    Placed,
    ReadSegments,
    Repaired,
    RepairStarted,
    ReplicaDamaged,
    SegmentsRead,
    Serve,
    Stored,
    Uncounted,
    Unplaced,
)
from node.overlay.replica_protocol.replica_frames import (
    OfferAnswer,
    ReplicaFrame,
    ReplicaOffer,
    SampleRequest,
    SegmentsAsked,
    SignedReceipt,
)
from node.overlay.replicas.custody import live_holders, read_incoming, read_row
from node.overlay.replicas.register import ERAS_KEPT, PlacementRegistry
from node.overlay.replicas.replicate import ROUND
from node.overlay.replicas.self_check import FIRST_REF
from tests.examples import examples
from tests.node.overlay.replica_steps import (
    DATA,
    NOW,
    OWNER,
    candidate,
    custody,
    events,
    offer_of,
    receipt_of,
    refused,
    reply_to,
    settled,
    state,
)
from tests.node.overlay.replica_world import FAST, NETWORK, Site, World, encoded, node_id, seed_of, verify

NONCE = Digest(b"n" * 32)


def test_silence_of_storage_node_is_remembered_across_restart() -> None:
    world, chunk = settled()
    kept = custody(world.sites[OWNER], chunk)
    silent, heard = list(kept.holders.values())[:2]
    silent.passed, silent.silent, silent.misses = Millis(100), Millis(200), 5
    heard.passed, heard.silent, heard.misses = Millis(300), None, 0
    row = kept.persist().value
    assert row is not None
    later = Millis(10**12)
    again = [read_row(row, NETWORK).restore(OWNER, later).holders[one] for one in list(kept.holders)[:2]]
    assert [(one.passed, one.silent, one.misses, one.watched) for one in again] == [
        (100, 200, 1, later),
        (later, None, 0, later),
    ]
    assert live_holders(row) == len(kept.ring)


def test_live_replica_count_is_read_from_row_without_restoring() -> None:
    world, chunk = settled()
    for site in world.sites.values():
        for one in site.machine._custodies.values():
            for holding in list(one.holders.values())[:1]:
                holding.live = False
            one.update_ring(site.node)
            row = one.persist().value
            assert row is not None
            assert live_holders(row) == len(one.ring)
    assert live_holders(custody(world.sites[OWNER], chunk).persist().value or b"") == 2
    for broken in (
        b"",
        b"\x80",
        encode([1, b"", b"", True, None, [], [], []]),
        encode([2, b"", b"", True, None, [], []]),
    ):
        with pytest.raises(MalformedError):
            live_holders(broken)


def ignored_reason(site: Site, peer: NodeId, signed: SignedReceipt) -> str:
    """Assert that a receipt is ignored without a penalty, and return the reason."""
    receipt = read_receipt(signed.packed, NETWORK)
    known, spent = state(custody(site, receipt.chunk)), site.machine._frames.get(peer, 0)
    actions = site.machine.on_frame(site.world.now, peer, frames.encode_receipts_notice((signed,)))
    assert state(custody(site, receipt.chunk)) == known
    assert site.machine._frames[peer] == spent + 2  # one for the frame and one for the cost of validating it
    match actions:
        case [Noted(Uncounted(chunk, holder, told, reason))]:
            assert (chunk, holder, told) == (receipt.chunk, receipt.holder, peer)
            return reason
        case _:
            raise AssertionError(actions)


def test_chunk_is_placed_on_three_entities_with_verifiable_receipts() -> None:
    world, chunk = settled()
    held = world.holders(chunk)
    assert sorted(held.values()) == [0, 1, 2]
    assert OWNER not in held
    ((call, placed),) = world.sites[OWNER].finished
    assert call == 7
    assert isinstance(placed, Placed)
    assert {node: j for j, node in enumerate(placed.holders)} == held
    deposit = custody(world.sites[OWNER], chunk).deposit
    for node, signed in zip(placed.holders, placed.receipts, strict=True):
        receipt = read_receipt(signed.packed, NETWORK)
        assert receipt.holder == node
        assert discrepancy(receipt, deposit, 1001 * 30, 192 * 30) is None
        assert verify(node, signed.signature, signable(receipt))
    assert sorted(fact.holder for fact in events(world, Stored)) == sorted(held)
    for node in held:  # every storage node knows all the others
        assert custody(world.sites[node], chunk).ring == tuple(sorted(held))
    assert world.rejections() == []


def test_healthy_network_challenges_each_node_every_sixth_epoch() -> None:
    world, _chunk = settled()
    for site in world.sites.values():
        site.events.clear()
    sets = world.events
    world.run(100)
    passes = events(world, Challenged)
    assert all(fact.passed for fact in passes)
    # each of three storage nodes, by the three other members
    assert 9 * 16 <= len(passes) <= 9 * 17
    assert events(world, RepairStarted) == world.rejections() == []
    # One seed per node, one round for each of the four members, three events and a deadline per challenge,
    # and one read for each check of a node's own disk.
    assert world.events - sets < (12 + 4) * 100 + 4 * 9 * 17 + 100


def test_a_node_without_chunks_has_no_timers() -> None:
    world = World(4)
    world.run(5)
    assert all(site.timers == {} and site.rows == {} for site in world.sites.values())


def test_owner_reencodes_two_lost_replicas_within_a_day() -> None:
    world, chunk = settled(epochs=30)
    for node in list(world.holders(chunk))[:2]:
        world.kill(node)
    world.run(28)
    assert sorted(world.holders(chunk).values()) == [0, 1, 2]
    assert len(events(world, Repaired)) == len(events(world, RepairStarted)) == 2
    assert events(world, Lost) == world.rejections() == []


@pytest.mark.parametrize("killed", [1, 2])
def test_without_owner_surviving_replica_is_copied_to_next_nodes(killed: int) -> None:
    world, chunk = settled(epochs=30)
    gone = list(world.holders(chunk))[:killed]
    for node in [*gone, OWNER]:
        world.kill(node)
    left = world.holders(chunk)
    world.run(30)
    held = world.holders(chunk)
    assert len(held) == 3
    assert set(held.values()) == set(left.values())  # no new encoding
    repairs = events(world, Repaired)
    assert {fact.old for fact in repairs} == set(gone)
    assert {fact.new for fact in repairs} == set(held) - set(left)
    assert world.rejections() == []


@pytest.mark.parametrize("killed", [1, 2])
def test_storage_nodes_repair_if_owner_lost_the_chunk(killed: int) -> None:
    world, chunk = settled(epochs=30)
    owner, gone = world.sites[OWNER], list(world.holders(chunk))[:killed]
    kept = owner.own.pop(chunk)
    for node in gone:
        world.kill(node)
    left = world.holders(chunk)
    world.run(30)
    assert len(world.holders(chunk)) == 3
    assert set(world.holders(chunk).values()) == set(left.values())  # no new encoding
    # Once the chunk is back, the owner encodes the missing replicas.
    owner.own[chunk] = kept
    world.run(6)
    assert set(world.holders(chunk).values()) == {0, 1, 2}
    assert world.rejections() == []


def test_last_storage_node_restores_all_chunks_to_three_replicas() -> None:
    world = World(12, seed=4)
    world.strike()
    chunks = [world.place(node_id(number), DATA + bytes([number]), 1) for number in range(12)]
    world.run(30)
    assert all(len(world.holders(chunk)) == 3 for chunk in chunks)
    for node in list(world.holders(chunks[0]))[:2]:
        world.kill(node)
    world.run(32)
    assert all(len(world.holders(chunk)) == 3 for chunk in chunks)
    assert world.rejections() == []


def test_returning_nodes_are_rechallenged_and_era_change_trims_to_three() -> None:
    world, chunk = settled(epochs=30)
    gone = [*list(world.holders(chunk))[:2], OWNER]
    for node in gone:
        world.kill(node)
    world.run(60)
    assert len(set(world.holders(chunk).values())) == 1
    for node in gone:
        world.restart(node)
    world.run(8)
    assert set(world.holders(chunk).values()) == {0, 1, 2}
    assert len(world.holders(chunk)) > 3
    world.run(2 * 168)
    held = world.holders(chunk)
    assert sorted(held.values()) == [0, 1, 2]
    for node in held:
        assert custody(world.sites[node], chunk).ring == tuple(sorted(held))
    assert world.rejections() == []


def test_node_that_signed_without_the_data_is_detected_and_replaced() -> None:
    world, chunk = settled()
    liar = min(world.holders(chunk))
    world.sites[liar].spoil = lambda data: bytes(len(data))
    world.run(40)
    assert liar not in world.holders(chunk)
    assert sorted(world.holders(chunk).values()) == [0, 1, 2]
    assert {(fact.peer, fact.reason) for fact in world.rejections()} == {
        (liar, "a segment that does not match the replica")
    }
    assert not any(fact.passed for fact in events(world, Challenged)[-1:] if fact.holder == liar)


def test_silent_node_is_replaced_after_a_day_and_not_before() -> None:
    world, chunk = settled()
    silent = min(world.holders(chunk))
    world.sites[silent].mute = True
    world.run(9)
    assert events(world, RepairStarted) == []
    world.run(20)
    ((_, _, old, new),) = events(world, Repaired)
    assert old == silent
    assert new in world.holders(chunk)


def test_node_with_failed_disk_reports_it_and_is_replaced_at_once() -> None:
    world, chunk = settled()
    unlucky = min(world.holders(chunk))
    j = world.holders(chunk)[unlucky]
    world.sites[unlucky].disk.clear()
    world.run(3)
    assert events(world, ReplicaDamaged) == [ReplicaDamaged(chunk, j)]
    assert [fact.old for fact in events(world, Repaired)] == [unlucky]
    assert sorted(world.holders(chunk).values()) == [0, 1, 2]
    assert chunk not in world.sites[unlucky].machine._custodies or unlucky in world.holders(chunk)


def test_lost_replica_read_in_several_parts_is_reported_once() -> None:
    """A challenge of 32 segments requires four reads, each of which finds nothing."""
    world = World(12)
    world.strike()
    chunk = world.place(OWNER, random.Random(8).randbytes(40 * SEGMENT))
    world.run(2)
    unlucky = min(world.holders(chunk))
    world.sites[unlucky].disk.clear()
    world.run(4)
    assert [fact.chunk for fact in events(world, ReplicaDamaged)] == [chunk]
    assert sorted(world.holders(chunk).values()) == [0, 1, 2]


def test_owner_reports_chunk_lost_until_a_storage_node_returns() -> None:
    world, chunk = settled(4, epochs=30)
    held = world.holders(chunk)
    for node in held:
        world.kill(node)
    world.run(30)
    assert events(world, Lost) == [Lost(chunk)]
    for node in held:
        world.restart(node)
    world.run(26)
    assert world.holders(chunk) == held
    assert custody(world.sites[OWNER], chunk).ring == tuple(sorted(held))


def test_isolated_node_starts_no_repair() -> None:
    world, chunk = settled(epochs=30)
    alone = min(world.holders(chunk))
    site = world.sites[alone]
    site.machine.on_peer_lost(world.now, node_id(999))
    others = [node for node in world.sites if node != alone]
    for node in others:
        world.kill(node)
    world.run(72)
    assert site.events_of(RepairStarted) == []
    assert len([fact for fact in site.events_of(Challenged) if not fact.passed]) == 2 * 72 // FAST.challenge_hours
    for node in others:
        world.sites[node].alive = True
    world.run(3)
    assert site.events_of(RepairStarted) == []


def test_three_identities_of_one_entity_get_one_replica() -> None:
    world, chunk = settled(16, entities=lambda number: b"entity %d" % (number // 4))
    entities = {one.node: one.entity for one in world.registry}
    held = {entities[node] for node in world.holders(chunk)}
    assert len(held) == 3
    assert b"entity 0" not in held


def test_with_two_entities_third_replica_is_retried_every_epoch() -> None:
    world, chunk = settled(12, epochs=5, entities=lambda number: b"entity %d" % (number % 3))
    assert len(world.holders(chunk)) == 2
    assert world.sites[OWNER].finished == []
    assert 5 <= len(events(world, Unplaced)) <= 9  # once per epoch, and whenever another replica is placed


def test_owner_sending_data_that_differs_from_commitment_gets_no_receipt() -> None:
    world = World(12)
    world.strike()
    world.sites[OWNER].spoil = lambda data: data + b"more than was stated"
    chunk = world.place(OWNER, DATA)
    world.run(1)
    assert world.holders(chunk) == {}
    assert events(world, Stored) == []
    assert {(fact.peer, fact.reason) for fact in world.rejections()} == {
        (OWNER, "a replica that does not match its owner's commitment")
    }
    for site in world.sites.values():
        assert site.disk == {}
        assert site.machine._taking._bytes == 0


def test_receipts_are_renewed_and_distributed_each_era_before_expiry() -> None:
    world, chunk = settled()
    world.run(168 + 30)
    slot = world.now // HOUR_MS * 30
    for node in [*world.holders(chunk), OWNER]:
        known = custody(world.sites[node], chunk)
        assert all(holding.until > slot for holding in known.holders.values())
        assert known.until > slot or node == OWNER
    assert world.rejections() == []


# Restarts.


def test_restarted_storage_node_resumes_transfer() -> None:
    world = World(12)
    world.strike()
    chunk = world.place(OWNER, DATA)
    world.run(0.004)
    (node, *_) = [node for node, site in world.sites.items() if site.events_of(Fetch)]
    world.kill(node)
    world.run(0.01)
    world.restart(node)
    world.run(0.1)
    assert node in world.holders(chunk)
    assert world.rejections() == []


def test_placement_and_challenges_continue_after_restarts() -> None:
    world = World(12)
    world.strike()
    chunk = world.place(OWNER, DATA)
    world.run(0.004)
    world.restart(OWNER)
    world.run(3)
    held = world.holders(chunk)
    assert sorted(held.values()) == [0, 1, 2]
    for node in held:
        world.restart(node)
    for site in world.sites.values():
        site.events.clear()
    world.run(40)
    assert world.holders(chunk) == held
    assert len([fact for fact in events(world, Challenged) if fact.passed]) >= 40
    assert events(world, RepairStarted) == world.rejections() == []


def test_persisted_state_matches_memory() -> None:
    world, _chunk = settled(epochs=30)
    for site in world.sites.values():
        again = site.boot()
        again.start(world.now)
        assert again._custodies.keys() == site.machine._custodies.keys()
        for kept, known in zip(again._custodies.values(), site.machine._custodies.values(), strict=True):
            assert kept.persist() == known.persist()
            assert (kept.ring, kept.mine, kept.name) == (known.ring, known.mine, known.name)
        assert again._taking._bytes == site.machine._taking._bytes


def test_torn_row_affects_only_its_own_chunk() -> None:
    world, chunk = settled(epochs=2)
    site = next(site for site in world.sites.values() if any(key[0] == "at" for key in site.rows))
    (key,) = [key for key in site.rows if key[0] == "at"]
    whole = site.rows[key]
    for size in (0, 1, len(whole) // 2, len(whole) - 1):
        site.rows[key] = whole[:size]
        site.rows["at", b"another"] = whole
        again = site.boot()
        assert Noted(Unreadable(1)) in again.start(world.now)
        assert list(again._custodies.watched) == [chunk]
    site.rows = {("in", chunk): whole[:40]}
    assert site.boot().start(world.now) == [Noted(Unreadable(1))]


@given(st.data())
def test_damaged_row_parses_or_raises_malformed_error(data: st.DataObject) -> None:
    rows = [row for site in SETTLED.sites.values() for row in site.rows.values()]
    row = bytearray(data.draw(st.sampled_from(rows)))
    row[data.draw(st.integers(0, len(row) - 1))] ^= 1 << data.draw(st.integers(0, 7))
    for read in (read_row, read_incoming):
        try:
            read(bytes(row), NETWORK)
        except MalformedError:
            continue
    with pytest.raises(MalformedError):
        read_row(bytes(row[:-1]), NETWORK)


# A single state machine, frame by frame.

SETTLED, CHUNK = settled()


def fresh() -> tuple[World, Digest, Site, Site, Site]:
    """Return a settled simulation, its chunk and the storage nodes of replicas 0, 1 and 2."""
    world, chunk = settled()
    by_number = {j: world.sites[node] for node, j in world.holders(chunk).items()}
    return world, chunk, by_number[0], by_number[1], by_number[2]


def next_round(site: Site) -> list[Action]:
    """Advance to the site's next round and return its actions without executing them."""
    epoch = site.world.now // HOUR_MS + 1
    site.world.now = type(site.world.now)(epoch * HOUR_MS)
    for other in site.world.sites.values():
        other.machine.on_seed(site.world.now, epoch, seed_of(epoch))
    return site.machine.on_timer(site.world.now, ROUND)


def challenged(one: Site, chunk: Digest) -> tuple[NodeId, SampleRequest]:
    """Return the site's next challenge, advancing by as many epochs as needed."""
    for _ in range(20):
        for action in next_round(one):
            if isinstance(action, Send):
                asked = frames.read(action.frame)
                if isinstance(asked, SampleRequest):
                    return action.peer, asked
    raise AssertionError("not drawn in twenty HOURs")


def answer(one: Site, peer: NodeId, asked: SampleRequest) -> bytes:
    """Return the correct response from the challenged site's own state machine."""
    site = one.world.sites[peer]
    sent = site.machine.on_frame(one.world.now, one.node, frames.encode_sample_request(asked))
    (order,) = [a.fact for a in sent if isinstance(a, Noted) and isinstance(a.fact, ReadSegments)]
    segments = tuple(prove_segments(site.disk[want.root], want.indexes) for want in order.wants)
    (send,) = site.machine.on_command(one.world.now, 0, SegmentsRead(order.ref, segments))
    assert isinstance(send, Send)
    assert (send.peer, send.channel, send.exchange) == (one.node, Channel.REPLICAS, 0)
    return send.frame


def test_response_passes_once_and_not_when_replayed_or_in_other_epoch() -> None:
    world, chunk, one, *_ = fresh()
    peer, asked = challenged(one, chunk)
    frame = answer(one, peer, asked)
    j = custody(one, chunk).holders[peer].j
    assert one.machine.on_frame(world.now, peer, frame) == [Noted(Challenged(chunk, j, peer, passed=True))]
    assert refused(one, peer, frame) == "a response to no open challenge"
    while True:
        again, later = challenged(one, chunk)
        if again == peer:
            break
    assert later.epoch > asked.epoch
    assert refused(one, peer, frame) == "a response to no open challenge"
    assert refused(one, OWNER, answer(one, peer, later)) == "a response to no open challenge"


def test_response_after_deadline_is_rejected() -> None:
    world, chunk, one, *_ = fresh()
    peer, asked = challenged(one, chunk)
    frame = answer(one, peer, asked)
    world.now = type(world.now)(world.now + FAST.answer_ms)
    assert refused(one, peer, frame) == "a response to no open challenge"
    missed = one.machine.on_timer(world.now, ("replicate", "asks"))
    assert Noted(Challenged(chunk, custody(one, chunk).holders[peer].j, peer, passed=False)) in missed
    assert refused(one, peer, frame) == "a response to no open challenge"


def test_wrong_or_unrequested_segments_are_rejected_and_challenge_stays_open() -> None:
    world, chunk, one, *_ = fresh()
    peer, asked = challenged(one, chunk)
    right = frames.read(answer(one, peer, asked))
    assert isinstance(right, frames.SegmentsShown)
    ((_, parts),) = right.items
    first = parts[0]
    for wrong, reason in [
        (first._replace(data=bytes(SEGMENT)), "does not match the replica"),
        (first._replace(proof=first.proof[::-1]), "does not match the replica"),
        (first._replace(proof=()), "does not match the replica"),
        (first._replace(number=1), "not requested|does not match the replica"),
        (first._replace(number=99), "not requested"),
    ]:
        frame = frames.encode_segments(right.epoch, [(chunk, (wrong, *parts[1:]))])
        assert any(each in refused(one, peer, frame) for each in reason.split("|"))
    twice = frames.encode_segments(right.epoch, [(chunk, (first, first))])
    assert refused(one, peer, twice) == "a segment that was not requested"
    assert (
        refused(one, peer, frames.encode_segments(right.epoch + 1, [(chunk, parts)]))
        == "a response to no open challenge"
    )
    half = one.machine.on_frame(world.now, peer, frames.encode_segments(right.epoch, [(chunk, parts[:2])]))
    assert half == []  # a response may span several frames, each segment once
    assert (
        refused(one, peer, frames.encode_segments(right.epoch, [(chunk, parts[1:])]))
        == "a segment that was not requested"
    )
    (passed,) = one.machine.on_frame(world.now, peer, frames.encode_segments(right.epoch, [(chunk, parts[2:])]))
    assert isinstance(passed, Noted)
    assert passed.fact.passed  # type: ignore[attr-defined]


def test_challenge_of_earlier_release_is_unpredictable_from_epoch_or_other_challenges() -> None:
    big = blake3(b"big").digest(length=64 * SEGMENT)
    world = World(6, seed=5)
    world.strike()
    chunks = [world.place(OWNER, big + bytes([number]), number) for number in range(2)]
    world.run(2)
    world.outdated = set(world.sites)
    site = world.sites[OWNER]
    seen: dict[Digest, list[tuple[int, ...]]] = {chunk: [] for chunk in chunks}
    nonces = []
    for _ in range(36):
        site.machine._watch.forget(chunks[0])
        site.machine._watch.forget(chunks[1])
        for action in next_round(site):
            if isinstance(action, Send) and isinstance(asked := frames.read(action.frame), SegmentsAsked):
                nonces.append(asked.nonce)
                for chunk, name in asked.items:
                    drawn = tuple(site.machine._watch._asks[action.peer, chunk].left)
                    assert asked.nonce is not None
                    assert drawn == challenge(NETWORK, asked.nonce, name, asked.epoch, len(big) + 1)
                    assert drawn != challenge(NETWORK, seed_of(asked.epoch), name, asked.epoch, len(big) + 1)
                    seen[chunk].append(drawn)
    assert len(nonces) == len(set(nonces)) >= 6
    for draws in seen.values():
        assert len(draws) == len(set(draws)) >= 3


def test_legacy_challenge_without_nonce_is_answered() -> None:
    _, chunk, one, *_ = fresh()
    epoch, name = one.world.now // HOUR_MS, custody(one, chunk).name
    frame = encode([1, 5, epoch, [[chunk, name]]])
    asked = frames.read(frame)
    assert asked == SegmentsAsked(epoch, ((chunk, name),), None)
    (order,) = [one.fact for one in one.machine.on_frame(one.world.now, OWNER, frame) if isinstance(one, Noted)]
    assert isinstance(order, ReadSegments)
    drawn = challenge(NETWORK, seed_of(epoch), name, epoch, len(DATA))
    assert tuple(index for want in order.wants for index in want.indexes) == drawn


@pytest.mark.parametrize("seed", range(4))
def test_new_nodes_pass_within_two_epochs_and_false_reports_replace_none(seed: int) -> None:
    world = World(12, seed=seed)
    world.strike()
    chunks = [world.place(OWNER, DATA + bytes([number]), number) for number in range(12)]
    world.run(2.5)  # a session is paid sixty slots (two epochs) after it closes
    passed = {(fact.chunk, fact.holder) for fact in events(world, Challenged) if fact.passed}
    assert passed == {(chunk, node) for chunk in chunks for node in world.holders(chunk)}
    world.run(40)
    for _ in range(13):
        world.run(1)
        for chunk in chunks:
            held = world.holders(chunk)
            liar, victim, *_ = held
            owner = world.sites[OWNER]
            (said,) = owner.machine.on_frame(world.now, liar, frames.encode_holder_missing(chunk, victim), -7)
            assert said == Send(liar, Channel.REPLICAS, frames.reply(OfferAnswer.HELD), -7)
    assert events(world, RepairStarted) == world.rejections() == []


@pytest.mark.parametrize("epochs", [12, 16])
def test_node_offline_for_a_night_is_not_replaced(epochs: int) -> None:
    for seed in range(2):
        world = World(16, seed=seed)
        world.strike()
        chunks = [world.place(OWNER, DATA + bytes([number]), number) for number in range(12)]
        world.run(30 + seed)
        held = [world.holders(chunk) for chunk in chunks]
        off = max(world.sites, key=lambda node: sum(node in one for one in held))
        world.kill(off)
        world.run(epochs)
        world.restart(off)
        world.run(3)
        assert events(world, RepairStarted) == world.rejections() == []
        assert [world.holders(chunk) for chunk in chunks] == held


def test_only_members_may_challenge_and_once_per_current_epoch() -> None:
    _, chunk, one, two, _ = fresh()
    epoch = one.world.now // HOUR_MS
    name = custody(one, chunk).name
    stranger = next(node for node in one.world.sites if node not in {*one.world.holders(chunk), OWNER})
    assert one.machine.on_frame(one.world.now, stranger, frames.encode_challenge(epoch, NONCE, [(chunk, name)])) == []
    for other in (epoch + 1, epoch - 10, 0, (1 << 64) - 1):
        assert "not current" in refused(one, two.node, frames.encode_challenge(other, NONCE, [(chunk, name)]))
    assert one.machine.on_frame(one.world.now, OWNER, frames.encode_challenge(epoch, NONCE, [(chunk, name)]))
    assert (
        refused(one, OWNER, frames.encode_challenge(epoch, NONCE, [(chunk, name)])) == "a second challenge in one epoch"
    )
    assert (
        refused(one, OWNER, frames.encode_challenge(epoch - 1, NONCE, [(chunk, name)]))
        == "a second challenge in one epoch"
    )


def test_unknown_receipt_gets_current_one_and_unknown_chunk_gets_release() -> None:
    _, chunk, one, *_ = fresh()
    epoch = one.world.now // HOUR_MS
    other = Digest(b"o" * 32)
    actions = one.machine.on_frame(
        one.world.now, OWNER, frames.encode_challenge(epoch, NONCE, [(chunk, other), (other, other)])
    )
    own = custody(one, chunk).signed
    assert own is not None
    assert actions == [
        Send(OWNER, Channel.REPLICAS, frames.encode_released(other)),
        Send(OWNER, Channel.REPLICAS, frames.encode_receipts_notice((own,))),
    ]


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"network": Network(b"x" * 32)}, "another network"),
        ({"since": 0, "until": 30}, "not valid at this time"),
        ({"since": 1 << 40, "until": 1 << 41}, "not valid at this time"),
        ({"until": 1 << 40}, "not valid at this time"),
        ({"root": Digest(bytes(32))}, "does not match the size and root"),
        ({"size": 5}, "does not match the size and root"),
        ({"j": 2}, "does not match the size and root"),
        ({"owner": node_id(5)}, "another chunk"),
        ({"holder": OWNER}, "signed by the chunk's owner"),
    ],
)
def test_mismatched_receipt_is_rejected(change: dict[str, Any], reason: str) -> None:
    _, chunk, one, two, _ = fresh()
    signed = receipt_of(two, chunk, **change)
    teller = NodeId(change.get("holder", two.node))
    assert reason in refused(one, teller, frames.encode_receipts_notice((signed,)))
    if teller != two.node:
        assert reason in refused(one, two.node, frames.encode_receipts_notice((signed,)))


def test_receipt_with_bad_signature_or_from_non_member_is_rejected() -> None:
    world, chunk, one, two, three = fresh()
    outside = [node for node in world.sites if node not in {*world.holders(chunk), OWNER}]
    until = custody(two, chunk).until + 168 * 30
    soon = {"since": (until - 192 * 30), "until": until}
    world.now = type(world.now)(world.now + 168 * HOUR_MS)
    for site in (one, two, three):
        site.machine.on_seed(world.now, world.now // HOUR_MS, seed_of(1))
    good = receipt_of(two, chunk, **soon)
    assert refused(one, two.node, frames.encode_receipts_notice((SignedReceipt(good.packed, bytes(64)),))).endswith(
        "invalid signature"
    )
    new = receipt_of(two, chunk, holder=outside[0], **soon)
    assert (
        refused(one, outside[1], frames.encode_receipts_notice((new,)))
        == "a receipt from a node that is not a member of the chunk"
    )
    forged = SignedReceipt(new.packed, good.signature)
    assert refused(one, outside[0], frames.encode_receipts_notice((forged,))).endswith("invalid signature")
    assert one.machine.on_frame(world.now, two.node, frames.encode_receipts_notice((good,))) != []
    assert (
        one.machine.on_frame(world.now, two.node, frames.encode_receipts_notice((good,))) == []
    )  # a duplicate has no effect


def test_later_receipt_for_other_replica_supersedes_earlier_one() -> None:
    world, chunk = settled(16)
    held = world.holders(chunk)
    one, two = (world.sites[node] for node in list(held)[:2])
    known, other = custody(one, chunk).holders[two.node], (held[two.node] + 1) % 3
    former, until = known.signed, known.until + 1
    later = receipt_of(two, chunk, j=other, root=custody(one, chunk).deposit.roots[other], until=until)
    for told in (later, former):  # other nodes may still forward the earlier receipt
        actions = one.machine.on_frame(world.now, two.node, frames.encode_receipts_notice((told,)))
        assert not [action for action in actions if isinstance(action, Noted)]
        assert (known.j, known.until, known.live) == (other, until, True)


def test_second_replica_is_ignored_per_entity_and_rejected_per_node() -> None:
    world, chunk = settled(16, entities=lambda number: b"entity %d" % (number // 4))
    entities = {one.node: one.entity for one in world.registry}
    held = world.holders(chunk)
    one, two = (world.sites[node] for node in list(held)[:2])
    twin = next(node for node in world.sites if node not in held and entities[node] == entities[two.node])
    assert "one entity" in ignored_reason(one, twin, receipt_of(two, chunk, holder=twin))
    own = next(node for node in world.sites if node not in held and entities[node] == entities[one.node])
    assert "one entity" in ignored_reason(one, own, receipt_of(two, chunk, holder=own))
    deposit = custody(one, chunk).deposit
    other = (held[two.node] + 1) % 3
    second = receipt_of(two, chunk, j=other, root=deposit.roots[other])
    assert "one holder" in refused(one, two.node, frames.encode_receipts_notice((second,)))


def test_two_nodes_of_one_entity_in_one_notice_count_once() -> None:
    world, chunk = settled(16, entities=lambda number: b"entity %d" % (number // 2))
    entities = {one.node: one.entity for one in world.registry}
    held = world.holders(chunk)
    one, two = (world.sites[node] for node in list(held)[:2])
    used = {entities[node] for node in [*held, OWNER]}
    pair = [node for node in world.sites if entities[node] not in used]
    pair = [node for node in pair if entities[node] == entities[pair[0]]]
    assert len(pair) == 2
    one.machine.on_frame(
        world.now, OWNER, frames.encode_receipts_notice(tuple(receipt_of(two, chunk, holder=node) for node in pair))
    )
    assert pair[0] in custody(one, chunk).ring
    assert pair[1] not in custody(one, chunk).holders


def test_self_declared_nodes_need_a_challenge_and_are_bounded() -> None:
    world, chunk, one, two, _ = fresh()
    outside = [node for node in world.sites if node not in {*world.holders(chunk), OWNER}]
    ring = custody(one, chunk).ring
    for node in outside:
        one.machine.on_frame(world.now, node, frames.encode_receipts_notice((receipt_of(two, chunk, holder=node),)))
        assert custody(one, chunk).ring == ring
        assert len(custody(one, chunk).holders) < MEMBERS_MAX
    for node in outside:  # also bounded when a member forwards the receipts
        one.machine.on_frame(world.now, two.node, frames.encode_receipts_notice((receipt_of(two, chunk, holder=node),)))
        assert len(custody(one, chunk).holders) < MEMBERS_MAX


# Differing registries.


def registry_of(numbers: range) -> tuple[Registrant, ...]:
    return tuple(sorted(Registrant(node_id(number), b"entity %d" % number, 1 << 40) for number in numbers))


def test_nodes_an_era_apart_reject_nothing_and_keep_three_replicas() -> None:
    world = World(24, limits=replace(FAST, ranks_max=5))
    before, after = registry_of(range(16)), registry_of(range(6, 24))
    for site in world.sites.values():
        for era in (4, 5):
            site.machine.on_registry(world.now, era, before)
    world.strike()
    world.run(7.9)  # into the last epoch of era 5
    chunks = [world.place(node_id(number), DATA + bytes([number]), 1) for number in range(6)]
    world.run(0.1)
    sites = list(world.sites.values())
    for site in sites[::2]:
        site.machine.on_registry(world.now, 6, after)
    for number in range(6, 12):  # only some of these owners know the new registry
        chunks.append(world.place(node_id(number), DATA + bytes([number]), 1))
    world.run(20)
    for number in range(6):  # deregistered nodes leave, and their chunks lose their owner
        world.kill(node_id(number))
    world.run(20)
    for site in sites[1::2]:
        site.machine.on_registry(world.now, 6, after)
    world.run(30)
    assert all(len(world.holders(chunk)) == 3 for chunk in chunks)
    for chunk in chunks:
        for node in world.holders(chunk):
            assert set(custody(world.sites[node], chunk).ring) == set(world.holders(chunk))
    assert world.rejections() == []
    assert events(world, Repaired)


def test_receipt_of_unknown_era_counts_only_after_registry_and_challenge() -> None:
    world, chunk, one, two, _ = fresh()
    outside = [node for node in world.sites if node not in {*world.holders(chunk), OWNER}]
    placed, stray = outside[0], outside[1]
    world.now = type(world.now)(1007 * HOUR_MS)
    one.machine.on_seed(world.now, 1007, seed_of(1007))
    one.machine._register._registries = {}  # neither era is known
    ahead = {"since": 1008 * 30, "until": (1008 + 192) * 30}
    for node in (placed, stray):
        one.machine.on_frame(
            world.now, two.node, frames.encode_receipts_notice((receipt_of(two, chunk, holder=node, **ahead),))
        )
        assert not custody(one, chunk).holders[node].judged
        assert node not in custody(one, chunk).ring
    registry = tuple(each for each in world.registry if each.node != stray)
    one.machine.on_registry(world.now, 5, registry)
    # the registry of the receipts' own era may still select them
    assert {placed, stray} <= custody(one, chunk).holders.keys()
    one.machine.on_registry(world.now, 6, registry)
    assert stray not in custody(one, chunk).holders
    assert custody(one, chunk).holders[placed].judged
    assert not custody(one, chunk).holders[placed].live


def test_receipt_of_unselected_node_is_ignored_from_any_sender() -> None:
    _, chunk, one, two, _ = fresh()
    stranger = node_id(77)
    for teller in (stranger, two.node, OWNER):
        assert "not placed" in ignored_reason(one, teller, receipt_of(two, chunk, holder=stranger))


def test_ignored_receipts_consume_senders_frame_quota() -> None:
    world, chunk, one, two, _ = fresh()
    signed = receipt_of(two, chunk, holder=node_id(77))
    limit = FAST.frames_peer_max
    spent = one.machine._frames.get(two.node, 0)
    told = 0
    while True:
        match one.machine.on_frame(world.now, two.node, frames.encode_receipts_notice((signed,))):
            case [Noted(Rejected(_, reason))]:
                assert reason == "too many frames in one epoch"
                break
            case _:
                told += 1
    assert told <= (limit - spent) // 2 + 1


@given(st.permutations(range(8)), st.lists(st.sets(st.integers(0, 40), min_size=1), min_size=8, max_size=8), st.data())
def test_receipt_validity_depends_only_on_its_era_and_the_previous_one(
    entered: list[int], members: list[set[int]], data: st.DataObject
) -> None:
    limits = replace(FAST, ranks_max=3)
    deposit = custody(SETTLED.sites[OWNER], CHUNK).deposit
    signed = custody(SETTLED.sites[OWNER], CHUNK).holders[min(SETTLED.holders(CHUNK))].signed
    holder, era = data.draw(st.integers(0, 40)), data.draw(st.integers(1, 7))
    slots = limits.era_hours * limits.hour_slots
    receipt = read_receipt(signed.packed, NETWORK)
    receipt = replace(receipt, holder=node_id(holder), since=era * slots, until=era * slots + 9)
    whole, part = PlacementRegistry(NETWORK, limits), PlacementRegistry(NETWORK, limits)
    registries = [tuple(Registrant(node_id(n), b"%d" % n, 1 << 40) for n in sorted(some)) for some in members]
    for each in entered:
        whole.enter(each, registries[each])
        assert len(whole._registries) <= ERAS_KEPT
    for each in (era, era - 1):
        part.enter(each, registries[each])
    said = part.was_placed(deposit, receipt)
    first = (PlacementRegistry(NETWORK, limits), PlacementRegistry(NETWORK, limits))
    for register, each in zip(first, (era, era - 1), strict=True):
        register.enter(each, registries[each])
    assert said is any(node_id(holder) in register.ranks(deposit, receipt.j) for register in first)
    assert whole.was_placed(deposit, receipt) in ({said} if era >= 6 else {said, None})
    assert PlacementRegistry(NETWORK, limits).was_placed(deposit, receipt) is None


# Offers.


def test_accepted_offer_is_persisted_and_fetched_from_sender() -> None:
    site = candidate()
    offer = offer_of(1)
    chunk, now = Digest(blake3(b"offered\0\0\0\1").digest()), site.world.now
    persist, send, fetch, timer = site.machine.on_frame(now, OWNER, frames.offer(offer), -5)
    assert persist == Persist("replicas", ("in", chunk), persist.value)  # type: ignore[union-attr]
    assert send == Send(OWNER, Channel.REPLICAS, frames.reply(OfferAnswer.YES), -5)
    until = now + FAST.transfer_ms
    assert fetch == Noted(Fetch(1, OWNER, chunk, 0, Digest(bytes(32)), 1000, until))  # type: ignore[arg-type]
    assert timer == SetTimer(("replicate", "jobs"), until)  # type: ignore[arg-type]
    assert site.machine.on_frame(now, OWNER, frames.offer(offer), -6) == [
        Send(OWNER, Channel.REPLICAS, frames.reply(OfferAnswer.YES), -6)
    ]
    assert reply_to(site, offer._replace(j=1)) is OfferAnswer.BUSY
    assert site.machine.on_command(now, 0, Fetched(1, None, 0)) == [
        Persist("replicas", ("unfetched", chunk), OWNER),
        Persist("replicas", ("in", chunk), None),
        Send(OWNER, Channel.REPLICAS, frames.encode_transfer_failed(chunk, 0)),
    ]
    assert site.machine._taking._bytes == 0


def test_slow_transfer_times_out_and_late_data_is_discarded() -> None:
    site = candidate()
    assert reply_to(site, offer_of(1)) is OfferAnswer.YES
    late = type(site.world.now)(site.world.now + FAST.transfer_ms)
    actions = site.machine.on_timer(late, ("replicate", "jobs"))
    assert [type(action) for action in actions] == [Persist, Persist, Send]
    assert site.machine._taking._bytes == 0
    root = Digest(bytes(32))
    assert site.machine.on_command(late, 0, Fetched(1, root, 1000)) == [Noted(Discard(Digest(b""), root))]
    assert site.machine._custodies == {}


def test_offers_over_quota_or_concurrency_limit_are_refused_with_reason() -> None:
    assert reply_to(candidate(quota_bytes=999), offer_of(1)) is OfferAnswer.FULL
    site = candidate(quota_bytes=2500)
    answers = [reply_to(site, offer_of(number)) for number in range(4)]
    assert answers == [OfferAnswer.YES, OfferAnswer.YES, OfferAnswer.FULL, OfferAnswer.FULL]
    site = candidate(quota_bytes=10_000, owner_bytes=0)  # one of eleven owners may fill three elevenths
    answers = [reply_to(site, offer_of(number)) for number in range(3)]
    assert answers == [OfferAnswer.YES, OfferAnswer.YES, OfferAnswer.FULL]
    assert reply_to(site, offer_of(4, owner=node_id(8)), node_id(8)) is OfferAnswer.YES
    site = candidate()
    answers = [reply_to(site, offer_of(number)) for number in range(6)]
    assert answers == [OfferAnswer.YES] * 4 + [OfferAnswer.BUSY] * 2
    site = candidate(incoming_max=2)
    answers = [reply_to(site, offer_of(number, owner=node_id(number)), node_id(number)) for number in (5, 6, 7)]
    assert answers == [OfferAnswer.YES, OfferAnswer.YES, OfferAnswer.BUSY]


def test_unselected_node_or_node_of_owners_entity_refuses_offer() -> None:
    site = candidate(ranks_max=1)
    answers = {reply_to(site, offer_of(number, size=number + 1)) for number in range(9)}
    assert OfferAnswer.NOT_PLACED in answers
    world = World(12, entities=lambda number: b"one")
    assert reply_to(world.sites[node_id(3)], offer_of(1)) is OfferAnswer.SAME_ENTITY


def test_offer_not_authorised_by_owner_is_rejected_without_reply() -> None:
    site = candidate()
    good = offer_of(1)
    assert "invalid signature" in refused(site, OWNER, frames.offer(good._replace(signature=bytes(64))), -1)
    assert "neither owns nor holds" in refused(site, node_id(4), frames.offer(good), -1)
    assert "this node's own chunk" in refused(site, node_id(3), frames.offer(offer_of(1, owner=node_id(3))), -1)
    for exchange in (0, 5):
        assert "kind of stream" in refused(site, OWNER, frames.offer(good), exchange)
    forged = SignedReceipt(b"", bytes(64))
    refused(site, OWNER, frames.offer(good._replace(holders=(forged,))), -1)


def test_each_receipt_in_offer_is_validated() -> None:
    world, chunk, one, two, _ = fresh()
    new = next(site for node, site in world.sites.items() if node not in {*world.holders(chunk), OWNER})
    known = custody(one, chunk)

    def offering(*receipts: SignedReceipt) -> bytes:
        return frames.offer(ReplicaOffer(known.packed, known.signature, 0, receipts))

    first, second = receipt_of(one, chunk), receipt_of(two, chunk)
    assert "twice" in refused(new, one.node, offering(first, first), -1)
    assert "lists this node" in refused(new, one.node, offering(first, receipt_of(two, chunk, holder=new.node)), -1)
    assert "invalid signature" in refused(new, one.node, offering(first, SignedReceipt(second.packed, bytes(64))), -1)
    assert "not valid at this time" in refused(
        new, one.node, offering(first, receipt_of(two, chunk, since=0, until=9)), -1
    )
    assert "neither owns nor holds" in refused(new, one.node, offering(second), -1)
    assert new.machine.on_frame(world.now, one.node, offering(first, second), -1)[1] == Send(
        one.node, Channel.REPLICAS, frames.reply(OfferAnswer.YES), -1
    )


def test_repeated_offer_gets_existing_receipt() -> None:
    world, chunk, one, *_ = fresh()
    known = custody(one, chunk)
    assert known.signed is not None
    frame = frames.offer(ReplicaOffer(known.packed, known.signature, 0, ()))
    assert one.machine.on_frame(world.now, OWNER, frame, -9) == [
        Send(OWNER, Channel.REPLICAS, frames.reply(OfferAnswer.HELD), -9),
        Send(OWNER, Channel.REPLICAS, frames.encode_receipts_notice((known.signed,))),
    ]


def test_placement_tries_next_candidate_on_refusal_failure_or_timeout() -> None:
    world = World(12)
    world.strike()
    site, chunk = world.sites[OWNER], Digest(b"c" * 32)
    site.own[chunk] = DATA, bytes(32)
    roots = tuple(segment_root(encoded(DATA, bytes(32), chunk, j)) for j in range(3))
    actions = site.machine.on_command(world.now, 3, Place(chunk, len(DATA), roots, NOW, seed_of(NOW + 2)))
    offers = [action for action in actions if isinstance(action, Send)]
    assert len({send.peer for send in offers}) == len(offers) == 3
    tried = [send.peer for send in offers]

    def candidate_after(actions: list[Action]) -> Send:
        (send,) = [action for action in actions if isinstance(action, Send)]
        assert send.peer not in tried
        tried.append(send.peer)
        return send

    first = candidate_after(
        site.machine.on_frame(world.now, offers[0].peer, frames.reply(OfferAnswer.FULL), offers[0].exchange)
    )
    second = candidate_after(site.machine.on_failed(world.now, first.peer, first.exchange))
    assert "unsolicited reply" in refused(site, second.peer, frames.reply(OfferAnswer.YES), first.exchange)
    assert "unsolicited reply" in refused(site, first.peer, frames.reply(OfferAnswer.YES), second.exchange)
    kept, serve = site.machine.on_frame(world.now, second.peer, frames.reply(OfferAnswer.YES), second.exchange)
    assert isinstance(kept, Persist)
    assert isinstance(serve, Noted)
    assert isinstance(serve.fact, Serve)
    assert (serve.fact.peer, serve.fact.root) == (second.peer, roots[serve.fact.j])
    candidate_after(
        site.machine.on_frame(world.now, second.peer, frames.encode_transfer_failed(Digest(b"c" * 32), serve.fact.j))
    )
    assert "unknown transfer" in refused(
        site, second.peer, frames.encode_transfer_failed(Digest(b"c" * 32), serve.fact.j)
    )
    late = type(world.now)(world.now + FAST.accept_ms)
    resent = [send for send in site.machine.on_timer(late, ("replicate", "jobs")) if isinstance(send, Send)]
    assert len({send.peer for send in resent}) == len(resent) == 3


def test_missing_node_report_needs_live_sender_and_yields_to_own_checks() -> None:
    world, chunk, one, two, three = fresh()
    owner = world.sites[OWNER]
    stranger = next(node for node in world.sites if node not in {*world.holders(chunk), OWNER})
    frame = frames.encode_holder_missing(chunk, two.node)
    assert "not a live holder" in refused(owner, stranger, frame, -1)
    assert "not a live holder" in refused(one, three.node, frame, -1)
    assert "kind of stream" in refused(owner, one.node, frame)
    world.run(24)
    assert owner.machine.on_frame(world.now, one.node, frame, -2) == [
        Send(one.node, Channel.REPLICAS, frames.reply(OfferAnswer.HELD), -2)
    ]


# Floods, pacing, caps.


def test_flood_is_rejected_after_epoch_quota_without_state_growth() -> None:
    site = candidate(frames_peer_max=50)
    peer = node_id(9)
    sizes = []
    for number in range(200):
        frame = frames.encode_released(Digest(number.to_bytes(32, "big")))
        match site.machine.on_frame(site.world.now, peer, frame):
            case []:
                assert number < 50
            case [Noted(Rejected(_, reason))]:
                assert number >= 50
                assert reason == "too many frames in one epoch"
            case other:
                raise AssertionError(other)
        sizes.append(len(repr(state(site.machine))))
    assert max(sizes) - sizes[0] < 200
    site.machine.on_seed(site.world.now, 1001, seed_of(1001))
    assert site.machine.on_frame(site.world.now, peer, frames.encode_released(Digest(bytes(32)))) == []


def test_number_of_tracked_peers_is_bounded() -> None:
    site = candidate(peers_max=10)
    frame = frames.encode_released(Digest(bytes(32)))
    answers = [site.machine.on_frame(site.world.now, node_id(number), frame) for number in range(100)]
    assert answers[:10] == [[]] * 10
    assert all(answers[10:])
    assert len(site.machine._frames) == 10


def test_challenges_per_peer_and_epoch_are_bounded() -> None:
    site = candidate(items_peer_max=64)
    many = [(Digest(bytes([number]) * 32), Digest(bytes(32))) for number in range(64)]
    assert len(site.machine.on_frame(site.world.now, OWNER, frames.encode_challenge(1000, NONCE, many))) == 64
    assert refused(site, OWNER, frames.encode_challenge(1000, NONCE, many)) == "too many challenges in one epoch"


@pytest.mark.component
def test_large_replicas_are_challenged_a_few_at_a_time_and_read_in_parts() -> None:
    big = blake3(b"big").digest(length=40 * SEGMENT)
    world = World(6, limits=replace(FAST, asked_bytes=600_000), seed=3)
    world.strike()
    chunks = [world.place(OWNER, big + bytes([number]), number) for number in range(6)]
    world.run(1.5)
    assert all(len(world.holders(chunk)) == 3 for chunk in chunks)
    most = 0
    world.run(0.5)
    for _ in range(200):
        world.run(1 / 3600)
        for site in world.sites.values():
            watch = site.machine._watch
            most = max(most, watch._asked_bytes)
            assert watch._asked_bytes == sum(ask.weight for ask in watch._asks.values())
            assert len(watch._reads) <= FAST.reads_max
    assert 32 * SEGMENT <= most < 600_000 + 32 * SEGMENT
    reads = [read for read in events(world, ReadSegments) if read.ref < FIRST_REF]
    assert reads
    assert max(sum(len(want.indexes) for want in read.wants) for read in reads) == 8
    assert all(fact.passed for fact in events(world, Challenged))
    assert len(events(world, Challenged)) >= 36
    assert world.rejections() == []


def test_missing_large_replica_is_released_only_once() -> None:
    world = World(12, limits=FAST, seed=3)
    world.strike()
    chunk = world.place(OWNER, blake3(b"big").digest(length=40 * SEGMENT), 0)
    world.run(2)
    unlucky = min(world.holders(chunk))
    j = world.holders(chunk)[unlucky]
    world.sites[unlucky].disk.clear()
    world.run(3)
    assert events(world, ReplicaDamaged) == [ReplicaDamaged(chunk, j)]
    assert [fact.old for fact in events(world, Repaired)] == [unlucky]


def test_every_frame_kind_round_trips() -> None:
    digest = Digest(b"d" * 32)
    signed = SignedReceipt(b"packed", b"s" * 64)
    segment = Segment(3, b"data", (b"p" * 32,) * 11)
    offer = ReplicaOffer(b"deposit", b"s" * 64, 2, (signed,) * MEMBERS_MAX)
    written: list[tuple[bytes, ReplicaFrame]] = [
        (frames.offer(offer), offer),
        (frames.encode_receipts_notice((signed,) * 64), frames.ReceiptsNotice((signed,) * 64)),
        (frames.encode_transfer_failed(digest, 2), frames.CopyUndone(digest, 2)),
        (frames.encode_challenge(9, NONCE, [(digest, digest)]), SegmentsAsked(9, ((digest, digest),), NONCE)),
        (frames.encode_segments(9, [(digest, (segment,))]), frames.SegmentsShown(9, ((digest, (segment,)),))),
        (frames.encode_holder_missing(digest, OWNER), frames.HolderMissing(digest, OWNER)),
        (frames.encode_released(digest), frames.ReplicaReleased(digest)),
        *[(frames.reply(answer), frames.ReplicaReply(answer)) for answer in OfferAnswer],
    ]
    for data, spoken in written:
        assert frames.read(data) == spoken
        with pytest.raises(MalformedError):
            frames.read(data[:-1])
        with pytest.raises(MalformedError):
            frames.read(data + b"\0")


@given(
    st.integers(0, (1 << 64) - 1), st.integers(1, 64), st.integers(1, 32), st.integers(0, 12), st.binary(max_size=300)
)
def test_manual_encoders_match_canonical_encoding(
    epoch: int, count: int, segments: int, siblings: int, data: bytes
) -> None:
    chunks = [Digest(bytes([number]) * 32) for number in range(count)]
    asked = [(chunk, Digest(bytes(32))) for chunk in chunks]
    assert frames.encode_challenge(epoch, NONCE, asked) == encode([1, 9, epoch, NONCE, list(asked)])
    parts = tuple(Segment(number, data, (bytes(32),) * siblings) for number in range(segments))
    expected = encode([1, 6, epoch, [[chunk, list(parts)] for chunk in chunks]])
    assert frames.encode_segments(epoch, [(chunk, parts) for chunk in chunks]) == expected


@pytest.mark.parametrize(
    "value",
    [
        [],
        [1],
        {},
        [2, 8, bytes(32)],
        [True, 8, bytes(32)],
        [1, True, bytes(32)],
        [1, 0],
        [1, 9],
        [1, 8],
        [1, 8, bytes(31)],
        [1, 8, bytes(32), 0],
        [1, 7, bytes(32), "x" * 32],
        [1, 1, bytes(513), bytes(64), 0, []],
        [1, 1, b"", bytes(63), 0, []],
        [1, 1, b"", bytes(64), 3, []],
        [1, 1, b"", bytes(64), -1, []],
        [1, 1, b"", bytes(64), 0, [[b"", bytes(64)]] * (MEMBERS_MAX + 1)],
        [1, 1, b"", bytes(64), 0, [[b""]]],
        [1, 1, b"", bytes(64), 0, [[bytes(385), bytes(64)]]],
        [1, 2, 7],
        [1, 3, []],
        [1, 3, [[b"", bytes(64)]] * 65],
        [1, 4, bytes(32), 3],
        [1, 5, 0, []],
        [1, 9, 0, bytes(32), []],
        [1, 9, 0, bytes(31), [[bytes(32), bytes(32)]]],
        [1, 9, 0, [[bytes(32), bytes(32)]]],
        [1, 5, -1, [[bytes(32), bytes(32)]]],
        [1, 5, 0, [[bytes(32), bytes(32)]] * 2],
        [1, 5, 0, [[bytes([at]) * 32, bytes(32)] for at in range(65)]],
        [1, 6, 0, []],
        [1, 6, 0, [[bytes(32), []]]],
        [1, 6, 0, [[bytes(32), [[0, b"", []]]]] * 2],
        [1, 6, 0, [[bytes(32), [[0, b"", []]] * 33]]],
        [1, 6, 0, [[bytes(32), [[0, bytes(SEGMENT + 1), []]]]]],
        [1, 6, 0, [[bytes(32), [[0, b"", [bytes(31)]]]]]],
        [1, 6, 0, [[bytes(32), [[0, b"", [bytes(32)] * 13]]]]],
        [1, 6, 0, [[bytes(32), [[1 << 32, b"", []]]]]],
        [1, 6, 0, [[bytes(32), [[0, b"", None]]]]],
        [1, 6, 0, [[bytes(32), [[0, b"", [], 0]]]]],
        [1, 6, 0, [bytes(32)]],
    ],
)
def test_frame_exceeding_a_limit_is_rejected(value: Any) -> None:
    refused(candidate(), OWNER, encode(value))


def test_an_oversized_frame_is_not_decoded() -> None:
    assert "exceeds the limit" in refused(candidate(), OWNER, bytes(frames.FRAME_BYTES_MAX + 1))


def sample_frames(chunk: Digest) -> list[bytes]:
    """Return sample frames as exchanged by the members of the settled simulation."""
    held = SETTLED.holders(chunk)
    known = custody(SETTLED.sites[min(held)], chunk)
    assert known.signed is not None
    epoch = SETTLED.now // HOUR_MS
    receipts = tuple(holding.signed for holding in known.holders.values())
    return [
        frames.offer(ReplicaOffer(known.packed, known.signature, 1, (*receipts, known.signed))),
        frames.encode_receipts_notice((*receipts, known.signed)),
        frames.encode_challenge(epoch, NONCE, [(chunk, known.name)]),
        frames.encode_segments(epoch, [(chunk, prove_segments(DATA, [0, 3]))]),
        frames.encode_holder_missing(chunk, min(held)),
        frames.encode_released(chunk),
        frames.encode_transfer_failed(chunk, 1),
        frames.reply(OfferAnswer.YES),
    ]


@settings(max_examples=examples(300))
@given(st.data())
def test_fuzzed_frames_never_raise_and_rejected_ones_change_nothing(data: st.DataObject) -> None:
    site = data.draw(st.sampled_from([SETTLED.sites[node_id(number)] for number in range(12)]))
    peer = data.draw(st.sampled_from([*list(SETTLED.sites), node_id(500)]))
    frame = bytearray(data.draw(st.sampled_from(sample_frames(CHUNK)) | st.binary(max_size=60)))
    for _ in range(data.draw(st.integers(0, 3))):
        if frame:
            at = data.draw(st.integers(0, len(frame) - 1))
            frame[at] = data.draw(st.integers(0, 255))
    exchange = data.draw(st.sampled_from([0, 1, -1]))
    rows = dict(site.rows)
    machine = site.boot()  # a fresh state machine keeps the examples independent
    machine.start(SETTLED.now)
    machine.on_registry(SETTLED.now, 5, SETTLED.registry)
    machine.on_seed(SETTLED.now, SETTLED.now // HOUR_MS, seed_of(SETTLED.now // HOUR_MS))
    before = state(machine)
    actions = machine.on_frame(SETTLED.now, peer, bytes(frame), exchange)
    if any(isinstance(action, Noted) and isinstance(action.fact, Rejected) for action in actions):
        assert len(actions) == 1
        assert state(machine) == before
    assert rows == site.rows


def test_foreign_command_raises_type_error() -> None:
    with pytest.raises(TypeError, match="not a replication command"):
        candidate().machine.on_command(candidate().world.now, 1, "place")


def test_placing_chunk_again_finishes_second_call_too() -> None:
    world, _chunk = settled()
    world.place(OWNER, DATA, 8)
    assert [one.call for one in world.sites[OWNER].finished] == [7, 8]
    assert type(world.sites[OWNER].finished[1].result) is Placed


def test_run_is_determined_by_seed() -> None:
    def digest() -> str:
        world, chunk = settled(epochs=10)
        world.kill(min(world.holders(chunk)))
        world.run(40)
        return repr([(site.events, state(site.machine)) for site in world.sites.values()])

    assert digest() == digest()


def test_a_receipt_record_is_signed_in_its_own_domain() -> None:
    _, chunk, one, *_ = fresh()
    own = custody(one, chunk).signed
    assert own is not None
    receipt: Receipt = read_receipt(own.packed, NETWORK)
    assert verify(one.node, own.signature, signable(receipt))
    assert not verify(one.node, own.signature, signable(replace(receipt, network=Network(b"x" * 32))))
