"""Builds chain_proof_v3.json: finality proofs under rules 3, forgeries of them, and the blocks of their chain."""

import json
from dataclasses import replace
from typing import Any

import pytest

from consensus.blocks.finality import voters_root
from consensus.history.proof import (
    SIGNATURE_BYTES,
    Certificate,
    ChainProof,
    Finality,
    InvalidProofError,
    check,
    genesis_trust,
    read_voters,
)
from consensus.ids import NodeId
from consensus.records import pack
from consensus.signing import verify_as_is
from tests.consensus.clubs import Club
from tests.consensus.clusters import LASTING
from tests.consensus.worlds import NETWORK
from tests.vectors.club_proofs import proof_entry
from tests.vectors.stored import FOLDER


def _with_sponsor(proof: ChainProof, sponsor: NodeId | None) -> ChainProof:
    """Change the sponsor in the first handover and in its votes."""
    first, *rest = proof.hand_overs
    root = voters_root(read_voters(first.successors), NETWORK, first.rules, sponsor)
    finality = Finality(
        *(replace(one, successors=root) for one in (first.finality.justifies, first.finality.finalises))
    )
    return replace(proof, hand_overs=(replace(first, sponsor=sponsor, finality=finality), *rest))


def _without_vote(votes: Certificate, index: int) -> Certificate:
    """Remove one vote from a certificate of all three voters."""
    kept = [at for at in range(3) if at != index]
    heads = [votes.heads[votes.head_of[at]] for at in kept]
    distinct = tuple(dict.fromkeys(heads))
    return replace(
        votes,
        voted=bytes([sum(1 << at for at in kept)]),
        heads=distinct,
        head_of=tuple(map(distinct.index, heads)),
        signatures=b"".join(votes.signatures[at * SIGNATURE_BYTES :][:SIGNATURE_BYTES] for at in kept),
    )


def _forgeries(club: Club) -> list[dict[str, str]]:
    proof, trust, nodes = club.proof(1), genesis_trust(club.spec), club.builder.nodes
    first, second, *rest = proof.hand_overs
    friends = _without_vote(second.finality.justifies, sorted(nodes).index(nodes[0]))
    unsponsored = replace(second, finality=replace(second.finality, justifies=friends))
    entries = []
    for name, forged in {
        "sponsor left out": replace(proof, hand_overs=(replace(first, sponsor=None), second, *rest)),
        "one to three voters without a sponsor": _with_sponsor(proof, None),
        "a new voter as the sponsor": _with_sponsor(proof, nodes[1]),
        "a quorum without the sponsor": replace(proof, hand_overs=(first, unsponsored, *rest)),
    }.items():
        with pytest.raises(InvalidProofError) as refusal:
            check(forged, trust, verify_as_is)
        entries.append(
            {"name": name, "trust": pack(trust).hex(), "proof": pack(forged).hex(), "error": str(refusal.value)}
        )
    return entries


def build() -> dict[str, Any]:
    """Return the vector's content."""
    club = Club(1, LASTING, rules_2_era=0, rules_3_era=0, guests=2)
    club.endorse(0, 1, 2)
    club.epochs(9)
    grown, forgeries = proof_entry("one to three voters", club), _forgeries(club)
    club.endorse(0, 0, admit=False)
    club.epochs(6)
    return {
        "origin": "Ours: tests/vectors/rules_3.py.",
        "proofs": [grown, proof_entry("the founder resigns", club)],
        "forgeries": forgeries,
        "blocks": [pack(block).hex() for block in club.blocks()],
    }


if __name__ == "__main__":
    (FOLDER / "chain_proof_v3.json").write_text(json.dumps(build(), indent=1) + "\n")
