"""What the chain says of a session that is verified: judged from a bundle's anchors, or from those of this home.

none: nothing is anchored      unchecked: no genesis to check it with      witnessed: opened in a final block      final: closed, too
"""

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from consensus.encoding import MalformedError
from consensus.history.checkpoint_sync import accept, split
from consensus.history.proof import InvalidProofError, TrustPoint, checkpoint_trust, genesis_trust
from consensus.ids import SessionId
from consensus.records import pack
from consensus.signing import verify_as_is
from node.config import Home
from node.exits import UsageError
from node.input_files import opened
from node.network_spec.consensus_rules import chain_law_of, law_of
from node.network_spec.membership import joined
from node.network_spec.network_file import NetworkTerms
from node.sessions.records import Reading
from node.store.chainrows import read_rows
from pipeline.proofs.bundle import Fault, Verdict

if TYPE_CHECKING:
    from node.chain.evidence import AnchorVerdict


@dataclass(frozen=True, slots=True)
class Anchored:
    """How far a session is on the chain, as far as this verifier can tell."""

    level: str
    why: str = ""
    """Why it is not more than that."""
    verdict: "AnchorVerdict | None" = None
    fault: Fault | None = None
    network: str | None = None

    def facts(self) -> dict[str, Any]:
        """All of it for programs; bytes stay bytes."""
        at = self.verdict
        none: dict[str, Any] = dict.fromkeys(("trust_point", "opened", "closed", "heads_anchored", "longest_stretch_s"))
        told = (
            none
            if at is None
            else {
                "trust_point": at.trust_hour,
                "opened": at.opened._asdict(),
                "closed": None if at.closed is None else at.closed._asdict(),
                "heads_anchored": {str(number): where._asdict() for number, where in at.heads.items()},
                "longest_stretch_s": at.stretch_s,
            }
        )
        return {"anchored": self.level, "anchored_why": self.why, "trust": "none" if at is None else at.trust, **told}


def anchors_of(home: Home, session: SessionId, rows: Reading) -> tuple[bytes | None, str]:
    """The anchors of a session of this home, as a bundle holds them; or None, and why there are none."""
    alone = "no node has run in this home, and without one nothing is anchored: `lucid-node run`"
    terms = joined(home)
    if terms is None or not home.chain.exists():
        return None, alone
    from node.sessions.onchain.anchor_evidence import (  # Ethereum's libraries take a third of a second
        NotAnchoredError,
        gather,
    )

    try:
        with read_rows(home.chain) as chain:
            return pack(gather(session, rows, chain.get, genesis_trust(law_of(terms)))), ""
    except NotAnchoredError as error:
        return None, str(error)
    except OSError:
        return None, alone


def anchored_level(
    verdict: Verdict, terms: NetworkTerms | None, checkpoint: str | Path | None = None, missing: str = ""
) -> Anchored:
    """What the anchors of an intact session show to whoever trusts a network's genesis, or a checkpoint's file.

    `missing` says why there are no anchors, if there are none. Raises Usage for a checkpoint that cannot be trusted, Unavailable.
    """
    opening = verdict.opening
    if verdict.anchors is None or opening is None or not verdict.valid:
        return Anchored("none", missing)
    if terms is None:
        return Anchored(
            "unchecked", "its anchors take the network's genesis to check: name its file with --network FILE"
        )
    if terms.network != opening.network:
        return Anchored(
            "unchecked", f"it belongs to another network than {terms.genesis.name}: --network FILE names its file"
        )
    from node.chain.evidence import begun_at, judge, read_evidence

    try:
        evidence = read_evidence(verdict.anchors)
        trust = _trust(terms, checkpoint)
        if trust.hour:
            evidence = begun_at(evidence, trust)
        session = (opening, verdict.heads, verdict.manifest)
        found = judge(evidence, session, trust, chain_law_of(terms), verify_as_is)
    except (MalformedError, InvalidProofError) as error:
        return Anchored("none", fault=Fault("anchors", f"the anchors do not show what they claim: {error}"))
    name = terms.genesis.name
    if found.closed is None:
        return Anchored("witnessed", "its close is not in a final block yet", found, network=name)
    return Anchored("final", "", found, network=name)


def _trust(terms: NetworkTerms, checkpoint: str | Path | None) -> TrustPoint:
    law = law_of(terms)
    if checkpoint is None:
        return genesis_trust(law)
    with opened(checkpoint, "checkpoint") as file:
        data = file.read()
    try:
        offered = accept(law, split(data), verify_as_is)
    except (MalformedError, InvalidProofError) as error:
        raise UsageError(
            f"{checkpoint} is no checkpoint of {terms.genesis.name} that can be trusted: {error}"
        ) from error
    trust = checkpoint_trust(law, offered.state.checkpoint)
    if trust is None:
        raise UsageError(f"at the checkpoint in {checkpoint} those who vote were changing: take another one")
    return trust
