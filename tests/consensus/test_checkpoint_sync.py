"""Checkpoint sync: a node that starts from an untrusted snapshot reaches the canonical chain, and invalid snapshots are
rejected.
"""

from dataclasses import replace
from typing import Any

import pytest
from blake3 import blake3
from hypothesis import given
from hypothesis import strategies as st

from consensus.blocks.actions import FetchBlocks, Keep
from consensus.blocks.block import read_block
from consensus.blocks.checkpoint import ConsensusConfig
from consensus.encoding import MalformedError, decode, encode
from consensus.history.ancestry import key_of
from consensus.history.checkpoint_sync import (
    MAGIC,
    SECTION_BYTES_MAX,
    VerifiedCheckpoint,
    accept,
    encode_sections,
    replaced_tables,
    sections,
    split,
)
from consensus.history.handover_log import HandOverLog
from consensus.history.proof import (
    PROOF_BYTES_MAX,
    Finality,
    HandOver,
    InvalidProofError,
    check,
    genesis_trust,
    read_proof,
)
from consensus.history.snapshot import SNAPSHOT_EPOCHS, VERSION, credits_row
from consensus.history.succession import NEWEST, Succession, with_hand_overs
from consensus.ids import Network
from consensus.machine.participant import ConsensusParticipant
from consensus.members.tally import EpochCredits
from consensus.params import DEVNET, ERA_LOT
from consensus.records import pack, unpack
from tests.consensus.clusters import BEGAN, STRANGER, Cluster, ClusterNode, execute_payloads, restart_from, verify
from tests.consensus.worlds import FULL

pytestmark = pytest.mark.component

ERAS = replace(DEVNET, hour_slots=4, era_hours=6, month_hours=60)
EPOCHS = 24


class SyncSource:
    """A seven-node network run for several eras, with the checkpoint file its first node could offer in each epoch."""

    def __init__(self) -> None:
        self.cluster = Cluster(7, ERAS, work=FULL)
        self.offers: dict[int, list[bytes]] = {}
        for epoch in range(1, EPOCHS):
            self.cluster.run(epoch * ERAS.hour_slots)
            if (parts := sections(self.me.stored)) is not None:
                self.offers[epoch] = [*parts]
        self.last = self.offers[max(self.offers)]

    @property
    def me(self) -> ClusterNode:
        return self.cluster.up[0]

    @property
    def spec(self) -> ConsensusConfig:
        return self.cluster.spec


@pytest.fixture(scope="module")
def source() -> SyncSource:
    return SyncSource()


def rows_of(offered: VerifiedCheckpoint) -> dict[Any, bytes]:
    return {(one.table, one.key): one.value or b"" for one in offered.rows}


def caught_up(source: SyncSource, rows: dict[Any, bytes]) -> ConsensusParticipant:
    """Return a new node started from `rows` after it has fetched the missing blocks from the first node."""
    made = restart_from(source.cluster, rows)
    questions = [made.block_locator()]
    while questions:
        doing = made.on_sync_response(
            source.cluster.now, STRANGER, source.me.participant.serve_blocks(questions.pop())
        )[1]
        questions += [
            one.question for one in execute_payloads(source.cluster, made, doing) if isinstance(one, FetchBlocks)
        ][:1]
    return made


# ------------------------------------------------------------------ valid checkpoints


def test_node_started_from_checkpoint_reaches_canonical_chain(source: SyncSource) -> None:
    offered = accept(source.spec, source.last, verify)
    assert offered.verdict.trust == "genesis"
    assert offered.point.hour > 2 * ERAS.era_hours
    begun = restart_from(source.cluster, rows_of(offered))
    assert begun.tree.root == offered.point.block
    assert (begun.final, begun.head()) == (offered.point, offered.state)
    made = caught_up(source, rows_of(offered))
    assert made.head().id == source.me.participant.head().id
    assert made.head().state == source.me.participant.head().state
    assert made.head().final == source.me.participant.head().final
    assert made.next()[0].checkpoint.weights == source.me.participant.next()[0].checkpoint.weights


def test_node_started_from_checkpoint_votes_and_offers_checkpoints() -> None:
    """The fallback proposer restarts with only its keys and a checkpoint file; with three voters the quorum needs
    it.
    """
    cluster = Cluster(3, ERAS, work=FULL)
    cluster.run(10 * ERAS.hour_slots + 2)
    parts = sections(cluster.up[1].stored)
    assert parts is not None
    rows = rows_of(accept(cluster.spec, parts, verify))
    cluster.stop(0)
    journal = {key: row for key, row in cluster.down.pop(0).items() if key[0] == "journal"}
    cluster.start(0, rows | journal)
    cluster.run(19 * ERAS.hour_slots + 2)
    assert len(cluster.heads()) == 1
    assert min(cluster.finals()) >= 16
    offers = [sections(cluster.up[number].stored) for number in (0, 1)]
    assert [None if one is None else [*one] for one in offers] == [[*(sections(cluster.up[0].stored) or ())]] * 2
    assert accept(cluster.spec, sections(cluster.up[0].stored) or (), verify).point.hour >= 12


def test_recent_checkpoint_is_available_in_most_epochs(source: SyncSource) -> None:
    late = range(3 + SNAPSHOT_EPOCHS, EPOCHS)
    assert sum(epoch in source.offers for epoch in late) >= len(late) * 4 // 6
    for epoch, parts in source.offers.items():
        assert epoch - accept(source.spec, parts, verify).point.hour <= SNAPSHOT_EPOCHS + 3


def test_each_era_has_one_handover_across_restarts(source: SyncSource) -> None:
    def kept(rows: dict[Any, bytes]) -> list[bytes]:
        names = sorted(name for name in rows if name[0] == "handovers")
        return [rows[name] for name in names]

    steps = [unpack(HandOver, row) for row in kept(source.me.rows)]
    assert [one.finality.point.hour // ERAS.era_hours for one in steps] == [1, 2, 3]
    cluster = Cluster(3, ERAS, work=FULL)
    for epoch in range(2, 16):  # restart one node in every epoch
        cluster.run(epoch * ERAS.hour_slots + 2)
        cluster.stop(1)
        cluster.start(1)
    assert kept(cluster.up[1].rows) == kept(cluster.up[0].rows)
    assert len(kept(cluster.up[1].rows)) == 2


def test_restart_from_snapshot_during_handover_still_proves_finality() -> None:
    """Voters are named in epoch 5 and hand over in epochs 5 and 6, so the first votes precede the epoch 6 snapshot."""
    cluster = Cluster(3, replace(ERAS, era_hours=5), work=FULL)
    cluster.run(8 * ERAS.hour_slots + 2)
    assert unpack(HandOver, cluster.up[1].rows["handovers", (key_of(0),)]).finality.point.hour == 5
    cluster.stop(1)
    cluster.start(1)
    assert cluster.up[1].participant.finalised.snapshots.point.hour == 6
    cluster.run(14 * ERAS.hour_slots + 2)
    steady, restarted = (cluster.up[number].rows["proof", (NEWEST,)] for number in (0, 1))
    assert read_proof(restarted).finality.point.hour == 12
    assert restarted == steady


def test_node_without_handovers_follows_chain_but_offers_no_checkpoint() -> None:
    cluster = Cluster(3, ERAS, work=FULL)
    cluster.run(16 * ERAS.hour_slots + 2)
    cluster.stop(1)
    damaged = {key: row for key, row in cluster.down.pop(1).items() if key[0] != "handovers"}
    cluster.start(1, damaged)
    cluster.run(23 * ERAS.hour_slots)
    assert len(cluster.heads()) == 1
    assert sections(cluster.up[1].stored) is None
    assert sections(cluster.up[0].stored) is not None


@pytest.mark.parametrize("table", ["snapshot", "credits", "handovers", "proof"])
def test_corrupt_rows_yield_no_valid_checkpoint(source: SyncSource, table: str) -> None:
    names = [name for name in source.me.rows if name[0] == table]
    state = accept(source.spec, source.last, verify).state
    for name in names[-1:]:
        for damaged in (None, b"\0" + source.me.rows[name][1:]):
            rows = dict(source.me.rows)
            del rows[name]
            rows |= {} if damaged is None else {name: damaged}

            def stored(table: str, key: bytes, rows: dict[Any, bytes] = rows) -> bytes | None:
                return rows.get((table, (key,)))

            if table == "handovers":
                path = [*source.me.participant.tree.ancestors(source.me.participant.head().id)][::-1]
                assert [
                    *Succession(source.spec, state, stored).follow(
                        path, state.checkpoint.point, source.me.participant.tree.block
                    )
                ] == []
            elif (parts := sections(stored)) is not None:
                with pytest.raises((MalformedError, InvalidProofError)):
                    accept(source.spec, parts, verify)


def test_startup_reads_few_of_many_handovers(source: SyncSource) -> None:
    state = accept(source.spec, source.last, verify).state
    row = pack(read_proof(source.last[0]).hand_overs[-1])
    asked = list[bytes]()

    def stored(_table: str, key: bytes) -> bytes | None:
        asked.append(key)
        return row if key < key_of(1_000) else None

    late = replace(state, recent=(replace(state.checkpoint, epoch=100_000),))
    assert Succession(source.spec, late, stored)._count == 1_000
    assert len(asked) < 25


def test_snapshot_of_empty_epoch_gets_no_proof_of_another_epoch(source: SyncSource) -> None:
    """The previous snapshot had no finality proof yet and has been replaced."""
    path = [*source.me.participant.tree.ancestors(source.me.participant.head().id)][::-1]
    root = path[0]
    first = path[1].checkpoint.point
    assert first.block == root.id
    made = Succession(source.spec, path[-1], source.me.stored)
    [*_] = made.follow(path, first, source.me.participant.tree.block)
    made._wanted = path[1].id
    empty = first._replace(hour=first.hour - 1)
    emitted = [*made.follow(path, empty, source.me.participant.tree.block)]
    assert [one.key for one in emitted] == [(NEWEST,)]
    assert made._wanted is None


# ------------------------------------------------------------------ invalid checkpoints


def test_file_splits_into_sections_and_rejects_bad_framing(source: SyncSource) -> None:
    data = b"".join(encode_sections(source.last))
    assert split(data) == source.last
    assert data.startswith(b"lucid-checkpoint\x03")
    for cut in (len(MAGIC), len(MAGIC) + 3, len(data) // 2, len(data) - 1):
        with pytest.raises(MalformedError, match="truncated"):
            split(data[:cut])
    with pytest.raises(MalformedError, match="not a checkpoint file"):
        split(b"lucid-something\x02")
    with pytest.raises(MalformedError, match="unsupported checkpoint file version"):
        split(b"lucid-checkpoint\x01" + data[len(MAGIC) :])
    with pytest.raises(MalformedError, match="too long"):
        split(MAGIC + b"\xff\xff\xff\xff")
    with pytest.raises(MalformedError, match="too long"):
        split(MAGIC + bytes(4) * 70_000)


def test_snapshot_of_other_epoch_or_network_is_rejected(source: SyncSource) -> None:
    epochs = sorted(source.offers)
    early, late = source.offers[epochs[0]], source.last
    with pytest.raises(InvalidProofError, match="does not match the state digest in the header"):
        accept(source.spec, [late[0], *early[1:]], verify)
    with pytest.raises(InvalidProofError, match="does not match the state digest in the header"):
        accept(source.spec, [early[0], *late[1:]], verify)
    with pytest.raises(InvalidProofError, match="does not start at the trust point"):
        accept(replace(source.spec, network=Network(bytes(32))), late, verify)
    with pytest.raises(MalformedError, match=r"credits .* are missing"):
        accept(source.spec, late[:-1], verify)
    with pytest.raises(MalformedError, match=r"credits .* are missing"):
        accept(source.spec, [*late[:-1], credits_row(EpochCredits(9_999))], verify)
    body: Any = decode(late[1][33:])
    wordy = rehashed(encode([body[0], [*body[1], body[1][0]], *body[2:]]))  # the same state with a redundant registry
    with pytest.raises(MalformedError, match="not canonically encoded"):
        accept(source.spec, [late[0], wordy, *late[2:]], verify)
    remaining = iter([*late, b"the execution layer's"])
    accept(source.spec, remaining, verify)
    assert [*remaining] == [b"the execution layer's"]
    proof = read_proof(late[0])
    with pytest.raises(InvalidProofError):
        accept(source.spec, [pack(replace(proof, headers=proof.headers[1:])), *late[1:]], verify)


def rehashed(data: bytes) -> bytes:
    """Return a forged row that carries the correct hash of its content."""
    return bytes((VERSION,)) + blake3(data).digest() + data


@given(st.data())
def test_mutated_file_is_rejected(source: SyncSource, data: st.DataObject) -> None:
    """Mutate bytes and fix the row hash: the file is either unchanged or rejected with a proper error."""
    parts = [*source.last]
    index = data.draw(st.integers(0, len(parts) - 1))
    part = bytearray(parts[index] if index == 0 else parts[index][33:])
    for _ in range(data.draw(st.integers(1, 3))):
        part[data.draw(st.integers(0, len(part) - 1))] = data.draw(st.integers(0, 255))
    parts[index] = bytes(part) if index == 0 else rehashed(bytes(part))
    if parts == source.last:
        return
    with pytest.raises((MalformedError, InvalidProofError)):
        accept(source.spec, parts, verify)


@given(st.data())
def test_snapshot_with_substituted_value_is_rejected(source: SyncSource, data: st.DataObject) -> None:
    """Replace any value in the snapshot with a number, text, null or a list of the wrong length."""
    body: Any = decode(source.last[1][33:])
    before, at = encode(body), body
    for _ in range(data.draw(st.integers(0, 6))):
        lists = [one for one in at if isinstance(one, list) and one]
        if not lists:
            break
        at = data.draw(st.sampled_from(lists))
    others: list[Any] = [0, -1, 1 << 60, b"", bytes(32), "", [], [[]], None, True, {}, [1, 2, 3]]
    at[data.draw(st.integers(0, len(at) - 1))] = data.draw(st.sampled_from(others))
    if encode(body) == before:
        return
    with pytest.raises((MalformedError, InvalidProofError)):
        accept(source.spec, [source.last[0], rehashed(encode(body)), *source.last[2:]], verify)


def test_snapshot_too_far_behind_header_is_rejected(source: SyncSource) -> None:
    body: Any = decode(source.last[1][33:])
    body[3][1] = 0  # claim that the oldest checkpoint is the final one
    with pytest.raises(InvalidProofError, match="older than the header's state covers"):
        accept(source.spec, [source.last[0], rehashed(encode(body)), *source.last[2:]], verify)


def test_first_header_belongs_to_child_of_checkpoint_block(source: SyncSource) -> None:
    offered = accept(source.spec, source.last, verify)
    header = read_proof(source.last[0]).headers[0]
    block = source.me.rows["blocks", (offered.verdict.block,)]
    assert read_block(block).header == header
    assert header.parent == offered.point.block
    assert isinstance(offered.rows[0], Keep)
    assert source.cluster.now > BEGAN


def test_file_fits_seventy_years_of_handovers_at_maximum_voters(source: SyncSource) -> None:
    """Each vote that the prover retains names a different head, which gives the largest possible certificate."""
    proof, votes = read_proof(source.last[0]), 2 * ERA_LOT // 3 + 1
    assert proof.finality is not None
    largest = replace(
        proof.finality.justifies,
        voted=bytes(ERA_LOT // 8),
        heads=(proof.trust_block,) * votes,
        head_of=tuple(range(votes)),
        signatures=bytes(64 * votes),
    )
    step = HandOver(Finality(largest, largest), bytes(64 * ERA_LOT))
    assert 70 * 53 * len(pack(step)) + (1 << 20) < min(PROOF_BYTES_MAX, SECTION_BYTES_MAX)
    five_years = replace(proof, hand_overs=(step,) * 5 * 52)
    assert read_proof(split(b"".join(encode_sections([pack(five_years), *source.last[1:]])))[0]) == five_years


def test_proof_is_stored_without_handovers_and_served_complete(source: SyncSource) -> None:
    assert read_proof(source.last[0]).hand_overs
    newest = read_proof(source.me.stored("proof", NEWEST) or b"")
    assert newest.hand_overs == ()
    whole = with_hand_overs(newest, HandOverLog(source.me.stored))
    assert check(whole, genesis_trust(source.spec), verify).final == source.me.participant.final
    assert with_hand_overs(whole, HandOverLog(lambda _table, _key: None)) == whole  # as earlier releases stored it
    rows = rows_of(accept(source.spec, source.last, verify))
    assert read_proof(rows["proof", (b"last",)]).hand_overs == ()
    assert sections(lambda table, key: rows.get((table, (key,)))) == source.last


def test_branches_are_replaced_only_on_a_node_behind_the_checkpoint() -> None:
    assert replaced_tables(has_reached=True) == ("credits",)
    assert {"credits", "branches"} <= {*replaced_tables(has_reached=False)}
