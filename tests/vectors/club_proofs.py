"""Builds chain_proof_v2.json: a network file under rules 2, and finality proofs from running participants."""

import json
from dataclasses import replace
from typing import Any

from consensus.history.proof import ChainProof, TrustPoint, check, genesis_trust
from consensus.params import DEVNET, RULES_2
from consensus.records import pack
from consensus.signing import KeyPair, verify_as_is
from node.network_spec.membership import load
from node.network_spec.network_file import seal_terms, write_file
from tests.consensus.clubs import Club
from tests.consensus.clusters import LASTING
from tests.consensus.worlds import FULL
from tests.vectors.stored import FOLDER


def describe_verdict(proof: ChainProof, trust: TrustPoint) -> dict[str, Any]:
    """Return the parts of a proof's verdict that the vector fixes."""
    verdict = check(proof, trust, verify_as_is)
    return {
        "trust": verdict.trust,
        "fewest_liars": verdict.fewest_liars,
        "proven": [*verdict.proven],
        "not_proven": [*verdict.not_proven],
    }


def proof_entry(name: str, club: Club) -> dict[str, Any]:
    """Return a club's newest proof with its trust point and verdict."""
    proof, trust = club.proof(1), genesis_trust(club.spec)
    verdict = describe_verdict(proof, trust)
    return {"name": name, "trust": pack(trust).hex(), "proof": pack(proof).hex(), "verdict": verdict}


def _network() -> dict[str, str]:
    author = KeyPair.from_seed(bytes(32))
    terms = load(FOLDER / "anchored_v1" / "network")[1]
    genesis = replace(terms.genesis, author=author.public, founders=(author.public,), rules=RULES_2)
    terms = replace(terms, genesis=genesis, bootstrap=())
    return {"file": write_file(seal_terms(terms, author), ()), "id": terms.network.hex()}


def build() -> dict[str, Any]:
    """Return the vector's content."""
    grown = Club(1, LASTING, FULL, rules_2_era=0, guests=3)
    grown.endorse(0, 1, 2, 3)
    grown.epochs(16)
    pair = Club(2, DEVNET, FULL, rules_2_era=0)
    pair.epochs(7)
    adopted = Club(3, DEVNET, FULL, rules_2_era=2)
    adopted.epochs(13)
    return {
        "origin": "Ours: tests/vectors/club_proofs.py.",
        "network": _network(),
        "proofs": [
            proof_entry("one to four voters", grown),
            proof_entry("two founders", pair),
            proof_entry("adoption", adopted),
        ],
    }


if __name__ == "__main__":
    (FOLDER / "chain_proof_v2.json").write_text(json.dumps(build(), indent=1) + "\n")
