"""Stored vectors of a node's snapshot rows and checkpoint files, which later releases must be able to start from."""

from dataclasses import replace

import pytest
from blake3 import blake3
from cbor2 import loads

from consensus.blocks.checkpoint import ConsensusConfig
from consensus.encoding import MalformedError
from consensus.history.checkpoint_sync import accept, encode_sections, split
from consensus.history.proof import read_proof
from consensus.history.snapshot import credits_row, read, rows_of
from consensus.ids import Network, NodeId
from consensus.params import DEVNET
from consensus.signing import verify_as_is
from tests.vectors.paying import ACCOUNTS, stored
from tests.vectors.stored import vector

STORED = vector("snapshot_v4")


def consensus_config() -> ConsensusConfig:
    founders = tuple(NodeId(bytes.fromhex(one)) for one in STORED["founders"])
    params = replace(DEVNET, window_hours=STORED["window_hours"])
    return ConsensusConfig(Network(bytes.fromhex(STORED["network"])), params, founders)


def test_current_snapshot_version_matches_stored_vector() -> None:
    rows = {bytes.fromhex(name): bytes.fromhex(row) for name, row in STORED["credits"].items()}
    state, final = read(consensus_config(), bytes.fromhex(STORED["snapshot"]), rows.get)
    said = STORED["state"]
    assert [final.hour, final.block.hex()] == STORED["final"]
    assert (state.id.hex(), state.state.hex(), state.seed.hex()) == (said["id"], said["checkpoint"], said["seed"])
    assert (state.slot, state.height, state.checkpoint.registry.era) == (said["slot"], said["height"], said["era"])
    assert [[entity.hex(), weight] for entity, weight in state.checkpoint.weights.items()] == said["weights"]
    assert state.storage == stored()
    assert state.checkpoint.electorate.voters == {ACCOUNTS[0]: True, ACCOUNTS[1]: False}
    again = rows_of(state)
    assert again.snapshot.hex() == STORED["snapshot"]
    assert {name: credits_row(epoch) for name, epoch in again.epochs.items()} == rows


@pytest.mark.parametrize("version", [1, 2, 3])
def test_older_snapshot_version_is_rejected(version: int) -> None:
    """These versions predate the work baseline, payloads in the state, and storage and voter tracking."""
    before = vector(f"snapshot_v{version}")
    rows = {bytes.fromhex(name): bytes.fromhex(row) for name, row in before["credits"].items()}
    with pytest.raises(MalformedError, match=f"version 0{version}; this program reads version 4"):
        read(consensus_config(), bytes.fromhex(before["snapshot"]), rows.get)


def test_row_layout_is_version_hash_and_cbor() -> None:
    row = bytes.fromhex(STORED["snapshot"])
    assert (row[0], row[1:33]) == (4, blake3(row[33:]).digest())
    name, registries, checkpoints, *_ = loads(row[33:])
    assert name.hex() == STORED["state"]["checkpoint"]
    (epoch, block, *_), *_ = checkpoints[-1]
    assert [epoch, block.hex()] == STORED["final"]
    assert len(registries) <= 2


@pytest.mark.parametrize("version", [1, 2])
def test_older_checkpoint_file_version_is_rejected(version: int) -> None:
    """These versions predate accounts in the file, and storage and voter tracking."""
    with pytest.raises(MalformedError, match="unsupported checkpoint file version"):
        split(bytes.fromhex(vector(f"checkpoint_v{version}")["file"]))


def test_current_checkpoint_file_version_is_accepted() -> None:
    made = vector("checkpoint_v3")
    assert (made["network"], made["founders"], made["window_hours"]) == (
        *(STORED["network"], STORED["founders"], STORED["window_hours"]),
    )
    data = bytes.fromhex(made["file"])
    parts = split(data)
    offered = accept(consensus_config(), parts, verify_as_is)
    assert [offered.point.hour, offered.point.block.hex()] == made["point"]
    assert len(read_proof(parts[0]).hand_overs) == 1
    assert b"".join(encode_sections(parts)) == data
