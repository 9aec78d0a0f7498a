"""Benchmark of the consensus: leader election and the credit window for 10,000 entities, a full block, and the VRF.

The block has 128 votes and 333 reports. Nothing is mocked: libsodium's signatures, the VRF and every rule are verified.
Times are CPU time on one core.
"""

import random
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Final

from consensus import vrf
from consensus.blocks import finality
from consensus.blocks.block import (
    REPORTS_MAX,
    VOTES_MAX,
    Block,
    BlockBody,
    BlockHeader,
    body_digest,
    read_block,
    sign_header,
    vrf_input,
)
from consensus.blocks.checkpoint import (
    Checkpoint,
    ConsensusConfig,
    IncludedReport,
    checkpoint_digest,
    compute_weights,
    genesis_checkpoint,
)
from consensus.blocks.finality import Vote, sign_vote, voters_root
from consensus.blocks.inclusion import Rules
from consensus.blocks.settlement import settle
from consensus.blocks.state import State, at_slot, leaders, state_digest
from consensus.blocks.transition import extend
from consensus.history.snapshot import credits_row, read, rows_of
from consensus.ids import Digest, Network, NodeId
from consensus.members import report
from consensus.members.registry import genesis_registry
from consensus.members.schedule import ranks
from consensus.members.tally import (
    Credit,
    EpochCredits,
    Tally,
    Work,
    advance,
    recompute,
    sum_credits,
    usual_work,
    weights,
)
from consensus.params import MAINNET, USUAL_EPOCHS, WITNESSES, LeaderRule
from consensus.records import pack
from consensus.signing import verify_as_is
from netsim.consensus.network import SharedConsensusSetup
from tests.bench.measure import spread, table

EPOCHS: Final = 168
SMALLEST: Final = {"nodes": 128}


def main(_folder: Path, rounds: int, *, nodes: int = 10_000) -> None:
    """Run the benchmark and print its results."""
    rng = random.Random(1)
    entities = [rng.randbytes(32) for _ in range(nodes)]
    heavy = {entity: rng.randrange(1, 1 << 50) for entity in entities}
    network, seed = Network(bytes(32)), Digest(bytes(32))
    epochs = [
        sum_credits(epoch, [(one, Credit(rng.randrange(1, 1 << 22), 0, 1, 1_000, 1 << 22)) for one in entities])
        for epoch in range(EPOCHS)
    ]
    whole = recompute(epochs)
    latest = replace(epochs[0], epoch=EPOCHS)
    live = dict.fromkeys(entities, 1_000_000)
    rules, parent, data = _full_block()
    secret = rng.randbytes(32)
    proof, public = vrf.prove(secret, b"alpha"), vrf.public_key(secret)
    measured = {
        f"a slot's ranks, {nodes:,} entities": (
            50,
            _times(rounds, lambda: ranks(LeaderRule.SORTITION, network, seed, rng.getrandbits(40), heavy)),
        ),
        f"a 7-day window of {nodes:,}, recomputed": (5_000, _times(rounds, lambda: recompute(epochs))),
        "advancing it by one epoch": (None, _times(rounds, lambda: advance(whole, latest, EPOCHS))),
        "their weights": (None, _times(rounds, lambda: weights(whole.sums, live))),
        "a block of 128 votes, 333 reports": (400, _times(rounds, lambda: _validate(rules, parent, data))),
        "VRF verify": (5, _times(max(rounds, 50), lambda: vrf.verify(public, b"alpha", proof))),
        "VRF prove": (None, _times(max(rounds, 50), lambda: vrf.prove(secret, b"alpha"))),
    }
    spec, state = _settled_state(epochs, nodes)
    snapshot = rows_of(state)
    rows_kept = {name: credits_row(epoch) for name, epoch in snapshot.epochs.items()}
    measured[f"usual work of {nodes:,} nodes"] = None, _times(rounds, lambda: usual_work(whole, USUAL_EPOCHS))
    measured[f"settling {nodes:,} reports by rules 4"] = None, _times(rounds, _settlement(whole))
    measured[f"a snapshot of {nodes:,} nodes"] = None, _times(rounds, lambda: rows_of(state))
    measured["loading that snapshot"] = (
        None,
        _times(min(rounds, 3), lambda: read(spec, snapshot.snapshot, rows_kept.get)),
    )
    rows: list[tuple[str, ...]] = [("", "ms", "limit")]
    rows += [(name, spread(spent), "" if most is None else f"{most:,}") for name, (most, spent) in measured.items()]
    table(rows)
    print(
        f"  sizes in bytes: block {len(data):,}, snapshot {len(snapshot.snapshot):,}, "
        f"credits of one epoch {len(credits_row(latest)):,}"
    )


def _times(rounds: int, what: Callable[[], object]) -> list[float]:
    spent = []
    for _ in range(rounds):
        began = time.process_time()
        what()
        spent.append(1_000 * (time.process_time() - began))
    return spent


def _settlement(whole: Tally) -> Callable[[], object]:
    """Return a function that settles an epoch in which all nodes of a credit window have reported."""
    nodes = tuple(map(NodeId, whole.sums))
    spec = ConsensusConfig(Network(bytes(32)), MAINNET, nodes, rules_2_era=0, rules_3_era=0, rules_4_era=0)
    at = replace(genesis_checkpoint(spec, genesis_registry(nodes, {})), epoch=EPOCHS, tally=whole)
    work = Work(1_000, 10, 1_000)
    included = IncludedReport(work, nodes[0], report.pack_statements(dict.fromkeys(range(WITNESSES), work)))
    return lambda: settle(spec, [at], dict.fromkeys(nodes, included), {}, EPOCHS)


def _full_block() -> tuple[Rules, State, bytes]:
    """Build a block in epoch 1 with the maximum number of votes and reports."""
    society = SharedConsensusSetup(1, 400, 400, replace(MAINNET, voter_hours=0))
    spec, network = society.spec, society.spec.network
    rules = Rules(spec, verify_as_is)
    slot = spec.params.hour_slots + 5
    parent = at_slot(spec, society.genesis, slot - 1)
    state = at_slot(spec, parent, slot)
    at = state.checkpoint
    votes = []
    for node, key in at.voters[:VOTES_MAX]:
        vote = Vote(node, 0, at.justified[0], at.epoch, at.block, voters_root(at.successors, network), state.id)
        votes.append(sign_vote(vote, society.keys[key].signing, network))
    reports = [
        made
        for node in society.ids[:REPORTS_MAX]
        if (made := society.report(state, 0, node, Work(1_000, 10, 1_000))) is not None
    ]
    body = BlockBody(votes=tuple(votes), reports=tuple(reports))
    leader = leaders(spec, state, slot)[0]
    keys = society.keys[leader]
    proof = vrf.prove(keys.vrf_secret, vrf_input(network, state.seed, slot))
    header = BlockHeader(slot, 0, state.id, leader, proof, body_digest(body), Digest(bytes(32)), state.state)
    return rules, parent, pack(Block(sign_header(header, keys.signing, network), body))


def _settled_state(epochs: list[EpochCredits], nodes: int) -> tuple[ConsensusConfig, State]:
    """Build a state with a full credit window and its eight retained checkpoints, one epoch apart."""
    society = SharedConsensusSetup(1, nodes, 128, MAINNET)
    whole = recompute(epochs)
    names = tuple(Digest(one.epoch.to_bytes(32, "big")) for one in epochs)
    checkpoints: list[Checkpoint] = []
    for at in range(8):
        made = replace(society.genesis.checkpoint, epoch=EPOCHS + at, tally=whole, credit_digests=names)
        checkpoints.append(replace(made, weights=compute_weights(made)))
        latest = replace(epochs[at], epoch=EPOCHS + at)
        whole = advance(whole, latest, EPOCHS)
        names = (*names[1:], Digest(latest.epoch.to_bytes(32, "big")))
    digests = tuple(checkpoint_digest(society.spec, one) for one in checkpoints)
    state = replace(society.genesis, recent=tuple(checkpoints), at_final=checkpoints[-2], names=digests)
    state = replace(state, slot=checkpoints[-1].epoch * MAINNET.hour_slots - 1)
    return society.spec, replace(state, state=state_digest(society.spec, state))


def _validate(rules: Rules, parent: State, data: bytes) -> None:
    """Validate a block with cold caches, as a node that sees it for the first time does."""
    for cached in (read_block, report.report_signable, finality.vote_signable):
        cached.cache_clear()
    block = read_block(data)
    if len(extend(rules, parent, block).happened.reports) != REPORTS_MAX:
        raise RuntimeError("not every report was accepted")
