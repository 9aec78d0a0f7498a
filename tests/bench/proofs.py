"""Benchmark of the proof of finality in a bundle after 30 years of mainnet, with synthetic handovers.

The proof that `export` includes is built and verified in full. The figures for the path from the genesis are scaled
from that proof if it is shortened, because the cost of every handover is the same.
"""

import time
from pathlib import Path
from typing import Final

from consensus.history.proof import ChainProof, TrustPoint, check, read_proof
from consensus.history.trusted_voters import is_shortened, start_at_trusted, voter_sets
from consensus.params import RULES_1, RULES_2
from consensus.records import pack
from consensus.signing import verify_as_is
from node.sessions.onchain.anchor_evidence import add_hand_overs
from node.text.console import size
from tests.bench.measure import table
from tests.consensus.long_history import ERAS_PER_YEAR, LongHistory

ERAS: Final = round(30 * ERAS_PER_YEAR)
NETWORKS: Final = ((3, RULES_2), (128, RULES_2), (512, RULES_1))
SMALLEST: Final = {"eras": 3}


def main(_folder: Path, _rounds: int, *, eras: int = ERAS) -> None:
    """Run the benchmark once and print its table."""
    rows = [["voters", "rules", "first week", "year 30", "verified in", "from the genesis", "verified in"]]
    rows += [_measure(LongHistory(voters, rules, eras), eras) for voters, rules in NETWORKS]
    table(rows)


def _measure(history: LongHistory, eras: int) -> list[str]:
    old = add_hand_overs(history.bare_proof(0), history.log, from_genesis=False)
    data = pack(add_hand_overs(history.bare_proof(eras), history.log, from_genesis=False))
    began = time.process_time()
    proof = read_proof(data)
    reading_s = time.process_time() - began
    sets = [fingerprint for _, fingerprint in voter_sets(proof, history.genesis)]
    longest_s = reading_s + _time(start_at_trusted(proof, history.genesis, {sets[0]}))
    scale = eras / len(proof.hand_overs)
    usual_s = reading_s + _time(start_at_trusted(proof, history.genesis, sets)) if is_shortened(proof) else longest_s
    return [
        *(str(history.size), str(history.rules), size(len(pack(old))), size(len(data)), f"{usual_s:.2f} CPU-s"),
        *(size(round(len(data) * scale)), f"{longest_s * scale:.1f} CPU-s"),
    ]


def _time(started: tuple[ChainProof, TrustPoint] | None) -> float:
    assert started is not None
    began = time.process_time()
    check(*started, verify_as_is)
    return time.process_time() - began
