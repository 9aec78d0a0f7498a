"""The anchoring level of a verified session, from the anchors in a proof bundle or in the local data directory.

none        nothing is anchored
unchecked   there is no genesis to verify the anchors with
witnessed   the opening is in a final block
final       the close is in a final block too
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
from node.exits import UsageError
from node.input_files import open_input
from node.network_spec.consensus_rules import chain_law_of, law_of
from node.network_spec.membership import terms_in
from node.network_spec.network_file import NetworkTerms
from node.sessions.local import LocalSessions
from node.sessions.records import RowSource
from node.store.chainrows import read_rows
from pipeline.proofs.bundle import Fault, Verdict

if TYPE_CHECKING:
    from node.chain.evidence import AnchorVerdict


@dataclass(frozen=True, slots=True)
class AnchorLevel:
    """How firmly the chain confirms a session's times, as far as this verifier can establish it."""

    level: str
    why: str = ""
    """The reason why the level is not higher."""
    verdict: "AnchorVerdict | None" = None
    fault: Fault | None = None
    network: str | None = None

    def to_json(self) -> dict[str, Any]:
        """Return the fields for machine-readable output. Byte strings are not converted."""
        at = self.verdict
        none: dict[str, Any] = dict.fromkeys(("trust_point", "opened", "closed", "heads_anchored", "longest_stretch_s"))
        anchor_fields = (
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
        return {
            "anchored": self.level,
            "anchored_why": self.why,
            "trust": "none" if at is None else at.trust,
            "fewest_liars": None if at is None else at.fewest_liars,
            **anchor_fields,
        }


def anchors_of(local: LocalSessions, session: SessionId, rows: RowSource) -> tuple[bytes | None, str]:
    """Return a local session's anchors in the bundle encoding, or None and the reason why there are none."""
    alone = "no node has run in this data directory, so nothing is anchored: start one with `lucid-node run`"
    terms = terms_in(local.network_file)
    if terms is None or not local.chain.exists():
        return None, alone
    from node.sessions.onchain.anchor_evidence import (  # the Ethereum libraries take 0.3 s to import
        NotAnchoredError,
        gather,
    )

    try:
        with read_rows(local.chain) as chain:
            return pack(gather(session, rows, chain.get, genesis_trust(law_of(terms)))), ""
    except NotAnchoredError as error:
        return None, str(error)
    except OSError:
        return None, alone


def anchored_level(
    verdict: Verdict, terms: NetworkTerms | None, checkpoint: str | Path | None = None, missing: str = ""
) -> AnchorLevel:
    """Verify the anchors of an intact session against a network's genesis or a checkpoint file.

    `missing` is the reason why there are no anchors, if there are none. Raises UsageError for a checkpoint that cannot
    be trusted, and UnavailableError.
    """
    opening = verdict.opening
    if verdict.anchors is None or opening is None or not verdict.valid:
        return AnchorLevel("none", missing)
    if terms is None:
        return AnchorLevel(
            "unchecked",
            "verifying its anchors requires the network's genesis: name the network file with --network FILE",
        )
    if terms.network != opening.network:
        return AnchorLevel(
            "unchecked",
            f"it belongs to another network than {terms.genesis.name}: name that network's file with --network FILE",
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
        return AnchorLevel("none", fault=Fault("anchors", f"the anchors are invalid: {error}"))
    name = terms.genesis.name
    if found.closed is None:
        return AnchorLevel("witnessed", "its close is not in a final block yet", found, network=name)
    return AnchorLevel("final", "", found, network=name)


def _trust(terms: NetworkTerms, checkpoint: str | Path | None) -> TrustPoint:
    law = law_of(terms)
    if checkpoint is None:
        return genesis_trust(law)
    with open_input(checkpoint, "checkpoint") as file:
        data = file.read()
    try:
        offered = accept(law, split(data), verify_as_is)
    except (MalformedError, InvalidProofError) as error:
        raise UsageError(f"{checkpoint} is not a valid checkpoint of {terms.genesis.name}: {error}") from error
    trust = checkpoint_trust(law, offered.state.checkpoint)
    if trust is None:
        raise UsageError(f"the voters were changing at the checkpoint in {checkpoint}: use another checkpoint")
    return trust
