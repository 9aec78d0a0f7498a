"""Receipts, challenges and placement: valid and invalid cases, and independent recomputation of the stored vectors."""

import struct
from dataclasses import replace
from typing import Any

import cbor2
import pytest
from blake3 import blake3
from hypothesis import given
from hypothesis import strategies as st

from consensus.encoding import MalformedError
from consensus.ids import Digest, Network, NodeId
from consensus.merkle import SEGMENT, segment_root
from consensus.records import pack
from consensus.replicas.deposits import (
    CHALLENGED,
    REPLICA_BYTES_MAX,
    Deposit,
    Receipt,
    Segment,
    challenge,
    discrepancy,
    prove_segments,
    read_deposit,
    read_receipt,
    receipt_id,
    replica_key,
    segment_count,
    signable,
    term,
    verify_segment,
)
from consensus.replicas.placement import (
    MEMBERS_MAX,
    REPLICAS,
    Registrant,
    lots,
    next_holder,
    order,
    placement_key,
    repairer,
    watcher,
)
from consensus.signing import verify
from tests.consensus.reference import first_holders
from tests.vectors import beacon as made
from tests.vectors.stored import vector

STORED: dict[str, Any] = vector("beacon_v1")
NETWORK, CHUNK, SEED, DEPOSIT, RECEIPT = made.NETWORK, made.CHUNK, made.SEED, made.DEPOSIT, made.RECEIPT
OTHER = Network(b"o" * 32)
digests = st.binary(min_size=32, max_size=32).map(Digest)
epochs = st.integers(0, (1 << 64) - 1)


def domain_hash(name: bytes, message: bytes) -> bytes:
    return blake3(b"lucid/" + name + b"/v1" + NETWORK + message).digest()


def test_replica_key_vectors_are_keyed_hashes_of_chunk_and_index() -> None:
    for j, stored in enumerate(STORED["replica_keys"]):
        assert replica_key(made.SECRET, CHUNK, j).hex() == stored
        assert blake3(b"lucid/replica/v1" + CHUNK + bytes([j]), key=made.SECRET).hexdigest() == stored


@pytest.mark.parametrize("size", [0, 31, 33, 64])
def test_replica_secret_of_wrong_size_is_rejected(size: int) -> None:
    with pytest.raises(ValueError, match="32 bytes"):
        replica_key(bytes(size), CHUNK, 0)


def test_deposit_and_receipt_match_stored_vectors() -> None:
    deposit, receipt = bytes.fromhex(STORED["deposit"]), bytes.fromhex(STORED["receipt"])
    assert (read_deposit(deposit, NETWORK), pack(DEPOSIT)) == (DEPOSIT, deposit)
    assert (read_receipt(receipt, NETWORK), pack(RECEIPT)) == (RECEIPT, receipt)
    fields = cbor2.loads(receipt)
    assert fields == {
        "v": 1,
        "network": NETWORK,
        "chunk": CHUNK,
        "j": 1,
        "root": segment_root(made.REPLICA),
        "size": made.SIZE,
        "holder": made.HOLDER.public,
        "owner": made.OWNER.public,
        "since": 1 << 33,
        "until": (1 << 33) + 9,
    }
    assert cbor2.loads(deposit)["roots"] == list(made.ROOTS)
    assert signable(RECEIPT) == b"lucid/receipt/v1" + NETWORK + receipt == bytes.fromhex(STORED["receipt_signable"])
    assert receipt_id(RECEIPT) == domain_hash(b"receipt", receipt) == bytes.fromhex(STORED["receipt_id"])
    for key, name, record in ((made.OWNER, "deposit", deposit), (made.HOLDER, "receipt", receipt)):
        assert verify(key.public, bytes.fromhex(STORED[f"{name}_signature"]), name, NETWORK, record)
    assert signable(DEPOSIT) == b"lucid/deposit/v1" + NETWORK + deposit


@pytest.mark.parametrize(
    ("change", "sentence"),
    [
        ({"network": OTHER}, "another network"),
        ({"roots": made.ROOTS[:2]}, "3 different roots"),
        ({"roots": (made.ROOTS[0], made.ROOTS[0], made.ROOTS[1])}, "3 different roots"),
    ],
)
def test_deposit_with_wrong_network_or_too_few_roots_is_malformed(change: dict[str, Any], sentence: str) -> None:
    with pytest.raises(MalformedError, match=sentence):
        read_deposit(pack(replace(DEPOSIT, **change)), NETWORK)


@pytest.mark.parametrize(
    ("change", "sentence"),
    [({"network": OTHER}, "another network"), ({"until": RECEIPT.since}, "no time"), ({"until": 0}, "no time")],
)
def test_receipt_with_wrong_network_or_empty_term_is_malformed(change: dict[str, Any], sentence: str) -> None:
    with pytest.raises(MalformedError, match=sentence):
        read_receipt(pack(replace(RECEIPT, **change)), NETWORK)


@pytest.mark.parametrize("size", [0, REPLICA_BYTES_MAX + 1])
def test_empty_or_oversized_replica_cannot_be_encoded(size: int) -> None:
    for record in (DEPOSIT, RECEIPT):
        with pytest.raises(MalformedError):
            pack(replace(record, size=size))


def test_largest_records_fit_size_limit_and_longer_input_is_rejected() -> None:
    most = (1 << 64) - 1
    large = replace(DEPOSIT, opened=most, size=REPLICA_BYTES_MAX)
    assert read_deposit(pack(large), NETWORK) == large
    long = replace(RECEIPT, j=2, since=most - 1, until=most, size=REPLICA_BYTES_MAX)
    assert read_receipt(pack(long), NETWORK) == long
    for read in (read_deposit, read_receipt):
        with pytest.raises(MalformedError, match="too long"):
            read(bytes(513), NETWORK)


@given(st.data())
def test_corrupt_record_is_malformed_or_decodes_differently(data: st.DataObject) -> None:
    for record, read in ((DEPOSIT, read_deposit), (RECEIPT, read_receipt)):
        packed = bytearray(pack(record))
        packed[data.draw(st.integers(0, len(packed) - 1))] ^= 1 << data.draw(st.integers(0, 7))
        try:
            decoded: Deposit | Receipt = read(bytes(packed), NETWORK)
        except MalformedError:
            continue
        assert pack(decoded) == packed
        assert decoded != record


SLOT = RECEIPT.since


@pytest.mark.parametrize(
    ("change", "slot", "sentence"),
    [
        ({}, SLOT, None),
        ({}, SLOT + 8, None),
        ({}, SLOT - 1, "not valid at this time"),
        ({}, SLOT + 9, "not valid at this time"),
        ({"until": SLOT + 11}, SLOT, "not valid at this time"),
        ({"network": OTHER}, SLOT, "another chunk"),
        ({"chunk": Digest(bytes(32))}, SLOT, "another chunk"),
        ({"owner": NodeId(bytes(32))}, SLOT, "another chunk"),
        ({"j": 0}, SLOT, "does not match the size and root"),
        ({"size": made.SIZE + 1}, SLOT, "does not match the size and root"),
        ({"root": made.ROOTS[2]}, SLOT, "does not match the size and root"),
        ({"holder": made.DEPOSIT.owner}, SLOT, "signed by the chunk's owner"),
    ],
)
def test_receipt_mismatch_with_deposit_or_time_is_reported(
    change: dict[str, Any], slot: int, sentence: str | None
) -> None:
    fault = discrepancy(replace(RECEIPT, **change), DEPOSIT, slot, 10)
    assert (fault is None) if sentence is None else (fault is not None and sentence in fault)


@given(st.integers(0, 1 << 40), st.integers(1, 100), st.integers(1, 400), st.integers(0, 50))
def test_term_covers_its_epoch_and_ends_at_era_end_plus_overlap(
    epoch: int, epoch_slots: int, era_epochs: int, overlap: int
) -> None:
    since, until = term(epoch, epoch_slots, era_epochs, overlap)
    assert since == epoch * epoch_slots < until
    assert (until // epoch_slots - overlap) % era_epochs == 0
    assert until - since <= (era_epochs + overlap) * epoch_slots


def test_challenges_match_stored_vectors() -> None:
    for case in STORED["challenges"]:
        assert list(challenge(NETWORK, SEED, receipt_id(RECEIPT), case["hour"], case["size"])) == case["segments"]


def test_challenge_is_a_shuffle_driven_by_hash_stream() -> None:
    """Compare with an independent implementation: a Fisher-Yates shuffle of the full list."""
    epoch, size = 1 << 33, 16_000_000
    cards = list(range(segment_count(size)))
    message = b"lucid/challenge/v1" + NETWORK + SEED + receipt_id(RECEIPT) + struct.pack(">Q", epoch)
    for turn, word in enumerate(struct.unpack(">32Q", blake3(message).digest(length=256))):
        at = turn + word % (len(cards) - turn)
        cards[turn], cards[at] = cards[at], cards[turn]
    assert challenge(NETWORK, SEED, receipt_id(RECEIPT), epoch, size) == tuple(sorted(cards[:32]))


@given(digests, digests, epochs, st.integers(1, REPLICA_BYTES_MAX))
def test_challenge_selects_distinct_existing_segments(seed: Digest, receipt: Digest, epoch: int, size: int) -> None:
    drawn = challenge(NETWORK, seed, receipt, epoch, size)
    count = -(-size // SEGMENT)
    assert segment_count(size) == count
    assert len(drawn) == min(CHALLENGED, count)
    assert list(drawn) == sorted(set(drawn))
    assert 0 <= drawn[0] <= drawn[-1] < count


def test_challenge_depends_on_epoch_seed_receipt_and_network() -> None:
    size = 16_000_000
    same = (NETWORK, SEED, CHUNK, 7)
    others: list[tuple[Network, Digest, Digest, int]] = [
        same,
        (OTHER, SEED, CHUNK, 7),
        (NETWORK, CHUNK, CHUNK, 7),
        (NETWORK, SEED, SEED, 7),
        (NETWORK, SEED, CHUNK, 8),
    ]
    assert len({challenge(*each, size) for each in others}) == len(others)


def test_segments_are_challenged_uniformly() -> None:
    counts = [0] * 50
    for epoch in range(1000):
        for index in challenge(NETWORK, SEED, CHUNK, epoch, 50 * SEGMENT):
            counts[index] += 1
    assert 560 < min(counts) <= max(counts) < 720  # 640 expected, standard deviation 15


def test_response_matches_stored_vector_and_verifies() -> None:
    parts = prove_segments(memoryview(made.REPLICA), [0, 2, 3])
    for part, stored in zip(parts, STORED["answer"], strict=True):
        assert (part.number, blake3(part.data).hexdigest()) == (stored["number"], stored["bytes"])
        assert [one.hex() for one in part.proof] == stored["proof"]
        assert verify_segment(RECEIPT.root, RECEIPT.size, part)


@pytest.mark.parametrize("number", [-1, 4, 1 << 40])
def test_out_of_range_segment_cannot_be_proved(number: int) -> None:
    with pytest.raises(IndexError):
        prove_segments(made.REPLICA, [number])
    assert not verify_segment(RECEIPT.root, made.SIZE, Segment(number, b"", ()))


@given(st.data())
def test_modified_segment_fails_verification(data: st.DataObject) -> None:
    number = data.draw(st.integers(0, 3))
    (part,) = prove_segments(made.REPLICA, [number])
    at, bit = data.draw(st.integers(0, len(part.data) - 1)), data.draw(st.integers(0, 7))
    flipped = bytearray(part.data)
    flipped[at] ^= 1 << bit
    wrong = [
        part._replace(data=bytes(flipped)),
        part._replace(data=part.data[:-1]),
        part._replace(data=part.data + b"\0"),
        part._replace(data=b""),
        part._replace(proof=part.proof[::-1]) if part.proof[::-1] != part.proof else part._replace(proof=()),
        part._replace(proof=(*part.proof, bytes(32))),
        *[part._replace(number=other) for other in range(-1, 6) if other != number],
    ]
    for one in wrong:
        assert not verify_segment(RECEIPT.root, made.SIZE, one)
    assert not verify_segment(made.ROOTS[0], made.SIZE, part)
    # the exact size binds only the last segment
    assert not verify_segment(RECEIPT.root, made.SIZE + 1, part) or number < 3
    assert not verify_segment(RECEIPT.root, made.SIZE + SEGMENT, part)  # the segment count binds every segment


def test_response_proves_the_challenged_segments_of_its_own_replica() -> None:
    asked = challenge(NETWORK, SEED, receipt_id(RECEIPT), 5, made.SIZE)
    answer = prove_segments(made.REPLICA, asked)
    assert [segment.number for segment in answer] == list(asked)
    assert all(verify_segment(RECEIPT.root, made.SIZE, segment) for segment in answer)
    assert not any(verify_segment(made.ROOTS[2], made.SIZE, segment) for segment in answer)


REGISTRY = made.REGISTRY
ENTITIES = {one.node: one.entity for one in REGISTRY}


def test_placement_vectors_sort_nodes_with_capacity_by_keyed_hash() -> None:
    for j in range(REPLICAS):
        key = placement_key(NETWORK, SEED, CHUNK, j)
        assert key == domain_hash(b"place", SEED + CHUNK + bytes([j])) == bytes.fromhex(STORED["placement_keys"][j])
        room = [one.node for one in REGISTRY if one.capacity >= 20_000]
        expected = sorted(room, key=lambda node: blake3(node, key=key).digest())[:10]
        assert order(key, REGISTRY, 20_000, 10) == tuple(expected)
        assert [node.hex() for node in expected] == STORED["orders"][j]


def test_watcher_and_repairer_selection_matches_stored_vectors() -> None:
    holders = tuple(one.node for one in REGISTRY[:MEMBERS_MAX])
    owner = NodeId(made.OWNER.public)
    drawn = lots(NETWORK, SEED, CHUNK, 1 << 33)
    assert drawn == domain_hash(b"watch", SEED + CHUNK + struct.pack(">Q", 1 << 33)) == bytes.fromhex(STORED["lots"])
    words = struct.unpack(">8I", drawn)
    for at, stored in enumerate(STORED["watchers"]):
        pool = [*holders[:at], *holders[at + 1 :], owner]
        assert watcher(drawn, holders, at, owner) == pool[words[at] % len(pool)] == bytes.fromhex(stored)
    assert repairer(drawn, holders) == holders[words[7] % len(holders)] == bytes.fromhex(STORED["leader"])


def test_first_holder_vectors_have_distinct_entities_excluding_owner() -> None:
    chosen = first_holders(NETWORK, SEED, CHUNK, 20_000, b"entity 20", REGISTRY)
    assert [node and node.hex() for node in chosen] == STORED["first_holders"]
    entities = [ENTITIES[node] for node in chosen if node is not None]
    assert len(set(entities)) == REPLICAS
    assert b"entity 20" not in entities


@given(st.lists(st.integers(0, 5), min_size=0, max_size=12), digests, st.integers(0, 5))
def test_replicas_go_to_distinct_entities_while_enough_exist(entities: list[int], chunk: Digest, owner: int) -> None:
    registry = [Registrant(NodeId(bytes([at]) * 32), bytes([entity]), 10) for at, entity in enumerate(entities)]
    chosen = first_holders(NETWORK, SEED, chunk, 10, bytes([owner]), registry)
    holders = [registry[node[0]].entity for node in chosen if node is not None]
    assert len(set(holders)) == len(holders) == min(REPLICAS, len(set(entities) - {owner}))
    assert bytes([owner]) not in holders
    assert first_holders(NETWORK, SEED, chunk, 11, bytes([owner]), registry) == (None,) * REPLICAS


@given(digests, st.integers(0, 255), st.integers(0, 59))
def test_removing_a_node_preserves_order_of_the_others(chunk: Digest, j: int, gone: int) -> None:
    key = placement_key(NETWORK, SEED, chunk, j)
    whole = order(key, REGISTRY, 0, 60)
    left = [one for at, one in enumerate(REGISTRY) if at != gone]
    assert order(key, left[::-1], 0, 60) == tuple(node for node in whole if node != REGISTRY[gone].node)


def test_placement_and_watching_are_evenly_distributed() -> None:
    nodes = [Registrant(NodeId(bytes([at]) * 32), bytes([at]), 1) for at in range(10)]  # deliberately non-uniform IDs
    firsts = dict.fromkeys((one.node for one in nodes), 0)
    holders = tuple(one.node for one in nodes[:3])
    watched = dict.fromkeys((*holders[1:], nodes[9].node), 0)
    led = dict.fromkeys(holders, 0)
    for turn in range(3000):
        chunk = Digest(blake3(turn.to_bytes(4, "big")).digest())
        firsts[order(placement_key(NETWORK, SEED, chunk, 0), nodes, 1, 1)[0]] += 1
        drawn = lots(NETWORK, SEED, chunk, turn)
        watched[watcher(drawn, holders, 0, nodes[9].node)] += 1
        led[repairer(drawn, holders)] += 1
    assert all(240 < times < 360 for times in firsts.values())
    assert all(900 < times < 1100 for times in [*watched.values(), *led.values()])


def test_next_holder_skips_unknown_taken_and_excluded_nodes() -> None:
    nodes = [one.node for one in REGISTRY[:4]]
    entities = {node: bytes([at]) for at, node in enumerate(nodes) if at != 0}
    assert next_holder(nodes, entities, {b"\x01"}, {nodes[2]: None}) == nodes[3]
    assert next_holder(nodes, entities, {b"\x01"}, ()) == nodes[2]
    assert next_holder(nodes, entities, set(entities.values()), ()) is None
    assert next_holder((), entities, (), ()) is None
