"""The anchoring level of a verified session, from the anchors in a proof bundle or in the local data directory.

none        nothing is anchored
unchecked   there is no genesis or trusted voter set to verify the anchors with
witnessed   the opening is in a final block
final       the close is in a final block too
"""

from collections.abc import Callable, Container
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from consensus.encoding import MalformedError
from consensus.history.checkpoint_sync import VerifiedCheckpoint, accept, read_sections
from consensus.history.proof import InvalidProofError, TrustPoint, checkpoint_trust, genesis_trust
from consensus.history.trusted_voters import is_shortened, start_at_trusted
from consensus.ids import Digest, Network, SessionId
from consensus.records import pack, unpack
from consensus.signing import verify_as_is
from node.exits import UsageError
from node.files.input_files import open_input
from node.network_spec.consensus_rules import chain_law_of, law_of
from node.network_spec.membership import (
    FORMER_NETWORK,
    former_network_file,
    former_network_ids,
    former_networks,
    terms_in,
)
from node.network_spec.network_file import NetworkTerms
from node.sessions.deletions.queries import DELETIONS
from node.sessions.local import LocalSessions
from node.sessions.onchain.former_rows import FORMER, FormerRows, evidence_key
from node.sessions.received.rows import FOREIGN_ANCHORS, RECEIVED
from node.sessions.records import RowSource
from node.store.chainrows import read_rows
from pipeline.proofs.bundle import Fault, Verdict
from pipeline.proofs.manifest import Opening, Signed

if TYPE_CHECKING:
    from node.chain.evidence import AnchorEvidence, AnchorVerdict

NO_TRUSTED_VOTERS: Final = (
    "its proof starts at recent voters instead of the genesis: get a recent checkpoint file from any member, run "
    "`lucid-node checkpoint show CHECKPOINT --network NETWORK --voters-out FILE` once, and add --trusted-voters FILE"
)
OTHER_VOTERS: Final = (
    "its proof passes through none of the voter sets that you trust: get a newer checkpoint file from any member, and "
    "distrust the bundle if that does not help"
)

NEVER_CLOSED: Final = "this node left that network before the close was final"


@dataclass(frozen=True, slots=True)
class AnchorLevel:
    """How firmly the chain confirms a session's times, as far as this verifier can establish it."""

    level: str
    why: str = ""
    """The reason why the level is not higher."""
    verdict: "AnchorVerdict | None" = None
    fault: Fault | None = None
    network: str | None = None
    is_untrusted: bool = False
    """Whether the proof starts at voters whom the verifier has no reason to trust."""

    def to_json(self) -> dict[str, object]:
        """Return the fields for machine-readable output. Byte strings are not converted."""
        at = self.verdict
        none: dict[str, object] = dict.fromkeys(
            ("trust_point", "opened", "closed", "heads_anchored", "longest_stretch_s")
        )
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
            "anchored_late": at is not None and at.is_late,
            "trust": "none" if at is None else at.trust,
            "fewest_liars": None if at is None else at.fewest_liars,
            **anchor_fields,
        }


def anchors_of(
    local: LocalSessions,
    session: SessionId,
    rows: RowSource,
    *,
    from_genesis: bool = False,
    obstacle: Callable[[], str | None] = lambda: None,
) -> tuple[bytes | None, str]:
    """Return a local session's anchors in the bundle encoding, or None and the reason why there are none.

    Unless `from_genesis` is set, a long proof starts at recent voters. `obstacle` is called if the anchors are not
    final yet, and returns the reason why waiting will not help, if there is one.
    """
    if rows.get(RECEIVED, (session,)) is not None:
        return b"".join(part for _, part in rows.scan(FOREIGN_ANCHORS, (session,))) or None, "none came with it"
    terms = terms_in(local.network_file)
    row = rows.get("sessions", (session,))
    recorded_in = None if row is None else unpack(Opening, unpack(Signed, row).body).network
    is_late = terms is not None and recorded_in not in (None, terms.network)
    former = _former_anchors(local, session, recorded_in, rows, from_genesis=from_genesis)
    if former is not None and (terms is None or is_late):
        return former
    anchors, missing = _current_anchors(local, terms, session, rows, obstacle, from_genesis=from_genesis)
    if anchors is None and terms is not None:
        anchors = _saved_anchors(terms, session, rows, from_genesis=from_genesis)
    if anchors is not None:
        return anchors, ""
    if not is_late:
        return former or (None, missing)
    if rows.get(DELETIONS, (session,)) is not None:
        return None, "it was recorded outside this network, and a deleted session is not anchored late"
    return None, f"{missing} (the session was recorded outside this network, so it gets only a late anchor)"


def _former_anchors(
    local: LocalSessions, session: SessionId, recorded_in: Network | None, rows: RowSource, *, from_genesis: bool
) -> tuple[bytes | None, str] | None:
    """Return the result of `anchors_of` if a former network has anchored the session, preferably its own network."""
    anchoring = (
        FORMER_NETWORK.read_strictly(former_network_file(local.former_networks, network))
        for network in former_network_ids(local.former_networks)
        if rows.get(FORMER, evidence_key(network, session)) is not None
    )
    for terms in sorted(
        filter(None, anchoring), key=lambda terms: (terms.network != recorded_in, terms.genesis.created)
    ):
        from node.sessions.onchain.anchor_evidence import NotAnchoredError, gather

        kept = FormerRows(rows, terms.network)
        trust = genesis_trust(law_of(terms))
        try:
            return pack(gather(session, kept, lambda _key: None, trust, from_genesis=from_genesis)), ""
        except NotAnchoredError as error:
            return None, f"its anchors from {terms.genesis.name} cannot be proved ({error.__cause__ or error})"
    return None


def _saved_anchors(terms: NetworkTerms, session: SessionId, rows: RowSource, *, from_genesis: bool) -> bytes | None:
    """Return the anchors that need no blocks, as in a directory that was restored from a backup, or None."""
    saved = FormerRows(rows, terms.network)
    source = next((each for each in (rows, saved) if each.get("evidence", (session,)) is not None), None)
    if source is None:
        return None
    from node.sessions.onchain.anchor_evidence import NotAnchoredError, complete, gather_without_hand_overs

    trust = genesis_trust(law_of(terms))
    for hand_overs in (saved, rows):
        with suppress(NotAnchoredError, MalformedError):  # the caller has the reason why the chain gives no anchors
            bare = gather_without_hand_overs(session, source, lambda _key: None, trust)
            return pack(complete(bare, hand_overs, trust, from_genesis=from_genesis))
    return None


def anchoring_network(local: LocalSessions, anchors: bytes, recorded_in: Network) -> NetworkTerms | None:
    """Return the known network with which to verify some anchors. The default is the current one."""
    current = terms_in(local.network_file)
    if not (former := former_networks(local.former_networks) + former_networks(local.source_networks)):
        return current
    from node.chain.evidence import is_from_network, read_evidence

    known = former if current is None else [current, *former]
    with suppress(MalformedError):  # `anchored_level` reports it
        chain = read_evidence(anchors).chain
        for terms in known:
            if is_from_network(chain, terms.network):
                return terms
    return next((terms for terms in known if terms.network == recorded_in), current)


def _current_anchors(
    local: LocalSessions,
    terms: NetworkTerms | None,
    session: SessionId,
    rows: RowSource,
    obstacle: Callable[[], str | None],
    *,
    from_genesis: bool,
) -> tuple[bytes | None, str]:
    alone = "no node has run in this data directory, so nothing is anchored: start one with `lucid-node run`"
    if terms is None:
        return None, "this node has joined no network, so nothing is anchored: `lucid-node network join FILE` joins one"
    if not local.chain.exists():
        return None, alone
    from node.sessions.onchain.anchor_evidence import (  # the Ethereum libraries take 0.3 s to import
        NOT_IN_BLOCK,
        NotAnchoredError,
        NotFinalError,
        NotInBlockError,
        gather,
    )

    try:
        with read_rows(local.chain) as chain:
            evidence = gather(session, rows, chain.get, genesis_trust(law_of(terms)), from_genesis=from_genesis)
            return pack(evidence), ""
    except NotInBlockError as error:
        advice = obstacle()
        return None, str(error) if advice is None else f"{NOT_IN_BLOCK}; {advice}"
    except NotFinalError as error:
        advice = obstacle()
        return None, str(error) if advice is None else f"{error.cause}; {advice}"
    except NotAnchoredError as error:
        return None, str(error)
    except OSError:
        return None, alone


def anchored_level(
    verdict: Verdict,
    terms: NetworkTerms | None,
    checkpoint: str | Path | None = None,
    missing: str = "",
    trusted: Container[Digest] | None = None,
) -> AnchorLevel:
    """Verify the anchors of an intact session against a network's genesis, a checkpoint file or voter sets.

    `missing` is the reason why there are no anchors, if there are none. `trusted` holds the fingerprints of voter sets.
    Raises UsageError for a checkpoint that cannot be trusted, and UnavailableError.
    """
    opening = verdict.opening
    if verdict.anchors is None or opening is None or not verdict.valid:
        return AnchorLevel("none", missing)
    if terms is None:
        return AnchorLevel(
            "unchecked",
            "verifying its anchors requires the network's genesis: name the network file with --network FILE",
        )
    from node.chain.evidence import judge, read_evidence

    name = terms.genesis.name
    try:
        whole = read_evidence(verdict.anchors)
        if _is_from_elsewhere(whole, terms.network, opening.network):
            why = f"it belongs to another network than {name}: name that network's file with --network FILE"
            return AnchorLevel("unchecked", why)
        started = _start(whole, terms, checkpoint, trusted)
        if started is None:
            why = NO_TRUSTED_VOTERS if trusted is None and checkpoint is None else OTHER_VOTERS
            return AnchorLevel("unchecked", why, is_untrusted=True)
        evidence, trust = started
        session = (opening, verdict.heads, verdict.manifest)
        anchored = judge(evidence, session, trust, chain_law_of(terms), verify_as_is)
    except (MalformedError, InvalidProofError) as error:
        return AnchorLevel("none", fault=Fault("anchors", f"the anchors are invalid: {error}"))
    if anchored.closed is None:
        return AnchorLevel("witnessed", "its close is not in a final block yet", anchored, network=name)
    return AnchorLevel("final", "", anchored, network=name)


def _is_from_elsewhere(evidence: "AnchorEvidence", network: Network, recorded_in: Network) -> bool:
    """Return whether anchors need another network's file. Damaged ones count as those of the session's network."""
    from node.chain.evidence import is_from_network

    chain = evidence.chain
    if is_from_network(chain, network):
        return False
    return network not in (recorded_in, chain.trust_block) or is_from_network(chain, chain.trust_block)


def _start(
    evidence: "AnchorEvidence", terms: NetworkTerms, checkpoint: str | Path | None, trusted: Container[Digest] | None
) -> "tuple[AnchorEvidence, TrustPoint] | None":
    """Return the part of the evidence to verify and its trust point, or None if it contains no trusted voters."""
    from node.chain.evidence import begun_at

    spec = law_of(terms)
    if checkpoint is not None:
        offered = _verify_checkpoint(terms, checkpoint)
        if not is_shortened(evidence.chain):
            trust = checkpoint_trust(spec, offered.state.checkpoint)
            if trust is None:
                raise UsageError(f"the voters were changing at the checkpoint in {checkpoint}: use another checkpoint")
            return begun_at(evidence, trust) if trust.hour else evidence, trust
        trusted = {fingerprint for _, fingerprint in offered.voter_sets}
    if trusted is None:
        return None if is_shortened(evidence.chain) else (evidence, genesis_trust(spec))
    started = start_at_trusted(evidence.chain, genesis_trust(spec), trusted)
    return None if started is None else (replace(evidence, chain=started[0]), started[1])


def _verify_checkpoint(terms: NetworkTerms, checkpoint: str | Path) -> VerifiedCheckpoint:
    try:
        with open_input(checkpoint, "checkpoint") as file:
            parts = read_sections(file.read)
            offered = accept(law_of(terms), parts, verify_as_is)
            for _ in parts:  # the accounts are not needed, but a truncated file is refused
                pass
            return offered
    except (MalformedError, InvalidProofError) as error:
        raise UsageError(f"{checkpoint} is not a valid checkpoint of {terms.genesis.name}: {error}") from error


def first_voters(anchors: bytes) -> Digest | None:
    """Return the fingerprint of the earliest voters in shortened evidence, or None if it starts at the genesis."""
    from node.chain.evidence import read_evidence

    chain = read_evidence(anchors).chain
    return chain.hand_overs[0].finality.justifies.successors if is_shortened(chain) else None
