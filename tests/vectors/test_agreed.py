"""Consensus vectors: record encodings are stable, and replaying the stored blocks gives the stored states."""

import json

import cbor2
import pytest
from blake3 import blake3

from consensus.blocks.block import Block, read_block
from consensus.blocks.checkpoint import part_digests
from consensus.blocks.finality import SignedVote, read_vote
from consensus.blocks.transition import extend
from consensus.members.admission import PoolRegistration
from consensus.records import pack, unpack
from tests.consensus.worlds import NETWORK, ChainBuilder
from tests.vectors import agreed
from tests.vectors.spoken import Entry
from tests.vectors.stored import vector

STORED = vector("consensus_v1")
HISTORY = vector("history_v4")
BYTES = {entry["name"]: bytes.fromhex(entry["bytes"]) for entry in STORED["entries"]}


@pytest.mark.parametrize("entry", agreed.AGREED, ids=lambda entry: entry.name)
def test_consensus_record_matches_stored_encoding(entry: Entry) -> None:
    data = BYTES[entry.name]
    assert entry.read(data) == entry.thing
    assert entry.write(entry.thing) == data
    assert cbor2.dumps(cbor2.loads(data), canonical=True) == data


def test_every_record_has_one_vector_and_readers_accept_them() -> None:
    assert [*BYTES] == [entry.name for entry in agreed.AGREED]
    assert len(BYTES) == 18
    assert read_vote(BYTES["SignedVote"]) == unpack(SignedVote, BYTES["SignedVote"])
    assert read_block(BYTES["Block"]) == unpack(Block, BYTES["Block"])


def test_ids_and_digests_match_stored_values() -> None:
    assert json.loads(json.dumps(agreed.names())) == STORED["names"]


def test_ids_are_domain_separated_hashes() -> None:
    def by_hand(name: str, message: bytes) -> str:
        return blake3(b"lucid/" + name.encode() + b"/v1" + NETWORK + message).hexdigest()

    names, pool = STORED["names"], unpack(PoolRegistration, BYTES["PoolRegistration"])
    header = unpack(Block, BYTES["Block"]).header
    assert names["block_id"] == by_hand("block", BYTES["BlockHeader"])
    assert names["body_digest"] == header.body.hex() == blake3(BYTES["BlockBody"]).hexdigest()
    assert names["pool_id"] == by_hand("pool", b"\x02" + b"".join(pool.keys))
    assert names["vote_signable"] == (b"lucid/vote/v1" + NETWORK + BYTES["Vote"]).hex()
    assert names["header_signable"] == (b"lucid/header/v1" + NETWORK + BYTES["BlockHeader"]).hex()
    assert names["report_signable"] == (b"lucid/report/v1" + NETWORK + BYTES["HourReport"]).hex()


def test_replaying_stored_blocks_gives_stored_states() -> None:
    world = ChainBuilder(len(STORED["genesis"]["founders"]))
    state = world.genesis
    assert [node.hex() for node in world.nodes] == STORED["genesis"]["founders"]
    assert [part.hex() for part in part_digests(world.spec, state.checkpoint)] == STORED["genesis"]["parts"]
    assert agreed.state_summary(world, state) == HISTORY["genesis"]
    assert HISTORY["founders"] == STORED["genesis"]["founders"]
    for step in HISTORY["history"]:
        block = read_block(bytes.fromhex(step["block"]))
        assert pack(block).hex() == step["block"]
        state = extend(world.rules, state, block)
        assert agreed.state_summary(world, state) == {name: said for name, said in step.items() if name != "block"}
    assert (state.justified.hour, state.final.hour) == (9, 8)
    assert state.checkpoint.expelled == {world.nodes[3]: 5}
    assert len({*state.checkpoint.weights.values()}) > 1  # weights now depend on work


def test_blocks_of_earlier_histories_still_decode() -> None:
    steps = [*STORED["history"], *vector("history_v2")["history"], *vector("history_v3")["history"]]
    before = [bytes.fromhex(step["block"]) for step in steps]
    assert len(before) == 95
    assert [pack(read_block(block)) for block in before] == before
