"""The chain size estimates match what the real engine writes for minting blocks and complete sessions."""

from pathlib import Path

import pytest

from consensus.blocks.transition import extend
from consensus.ids import session_id
from netsim.blocks import BLOCK_BYTES, CALL_BYTES, PAYLOAD_BYTES, calls_of, chunks_of, gas_of, share_of_block
from netsim.replicas.loss import SESSION_CHUNKS
from node.chain.block_space import RECORDINGS_MAX
from node.chain.contract_calls import (
    Commitment,
    Order,
    anchor_head,
    close_session,
    commit_chunks,
    hold_chunks,
    open_session,
    show_replica,
)
from node.chain.engine import Engine
from node.chain.execution.evm import Evm
from node.chain.execution.genesis import ChainSpec
from node.chain.execution.worker_protocol import encode_terms
from node.ethereum.secp256k1 import address_of
from node.store.chainrows import open_rows
from tests.consensus.worlds import named
from tests.node.chain.reward_chain import ACCOUNTS, KEY, ROOTS, SIZE, SPEC, RewardChain

pytestmark = pytest.mark.component

FIRST, BLOCKS, CHUNKS, SESSIONS = 11, 60, 5, 6
STRANGERS = [address_of((1_000 + number).to_bytes(32, "big")) for number in range(100)]


def calls_by_slot(sessions: int) -> dict[int, list[tuple[int, Order]]]:
    """Return the calls of consecutive sessions, each with five chunks and about thirteen slots long."""
    calls: dict[int, list[tuple[int, Order]]] = {}
    for number in range(sessions):
        begin, owner, uuid = FIRST + 1 + 8 * number, number % 2, number.to_bytes(16, "big")
        session = session_id(ACCOUNTS[owner], uuid, KEY)
        said = [(0, owner, open_session(uuid, KEY, bytes(32)))]
        for chunk in range(CHUNKS):
            slot = 1 + 5 * chunk // 2
            said.append((slot, owner, commit_chunks(session, chunk, [Commitment(named(chunk), SIZE, ROOTS)])))
            said += [(slot + 2, 2 + j, hold_chunks(session, chunk, 1, j)) for j in range(3)]
        said += [(5, owner, anchor_head(session, 1, named(1))), (10, owner, anchor_head(session, 2, named(2)))]
        said += [
            (14, 2, show_replica(session, 0, 1, ACCOUNTS[3])),
            (14, owner, close_session(session, named(1), named(2), CHUNKS, 2)),
        ]
        for slot, who, order in said:
            calls.setdefault(begin + slot, []).append((who, order))
    return calls


def measure_blocks(folder: Path, sessions: int) -> tuple[int, int, int]:
    """Return the row bytes, payload bytes and number of calls of the built blocks."""
    calls, payloads, before = calls_by_slot(sessions), 0, 0
    spec = ChainSpec(SPEC.chain_id, SPEC.began_s, [*ACCOUNTS, *STRANGERS], SPEC.slot_s)
    with open_rows(folder) as rows:
        cluster = RewardChain()
        cluster.engine = Engine(Evm(rows, spec), spec)
        for slot in range(1, FIRST + BLOCKS):
            if slot == FIRST:
                before, payloads = rows.size(), 0
            terms, name, payload, block = cluster.built(slot, *calls.get(slot, ()))
            cluster.engine.verbs["judge"](encode_terms(terms), name, payload)
            cluster.state = extend(cluster.builder.rules, cluster.state, block)
            payloads += len(payload)
        return rows.size() - before, payloads, sum(map(len, calls.values()))


def test_block_and_call_sizes_match_estimates(tmp_path: Path) -> None:
    idle_rows, idle_payloads, _ = measure_blocks(tmp_path / "idle", 0)
    rows, payloads, calls = measure_blocks(tmp_path / "busy", SESSIONS)
    assert (idle_rows + idle_payloads) / BLOCKS == pytest.approx(BLOCK_BYTES, rel=0.15)
    assert (rows + payloads - idle_rows - idle_payloads) / calls == pytest.approx(CALL_BYTES, rel=0.2)
    assert (payloads - idle_payloads) / calls == pytest.approx(PAYLOAD_BYTES, rel=0.15)


def test_call_counts_and_gas_of_one_hour_session() -> None:
    assert (chunks_of(60) + 1, chunks_of(1_000)) == (SESSION_CHUNKS, 112)
    calls = calls_of(chunks_of(60), 120, 5)
    assert (calls["LucidAnchors.head"], calls["LucidChunkStore.commit, 1 chunk"]) == (6, 24)
    assert gas_of(calls) > 1.3 * gas_of(calls_of(24, 120, 3))
    assert int(30 / share_of_block(calls)) == RECORDINGS_MAX


@pytest.mark.parametrize("simultaneous", [1, 20, 50, 417, 800])
def test_thinned_sessions_stay_below_half_of_the_gas_limit(simultaneous: int) -> None:
    assert gas_of(calls_of(24, 120, 5, simultaneous)) * simultaneous / 30 < 7_500_000
