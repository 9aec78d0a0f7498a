"""Light-client proofs that a block is an ancestor of a final checkpoint, verified from a single trust point.

    trust point (network, fallback proposer, final checkpoint, voters) ── handover ── handover ──→ current voters
    block ── header ── header ──→ c, finalised by the votes s→c and c→c+1

A `Certificate` holds the votes of one voter set on one link, and each vote also commits to `successors`. The two
certificates that finalise a checkpoint therefore hand over to the voters that both list, at the same moment as the
chain itself does (see `checkpoint`).

Under rules 2, a verifier requires the chain's own quorum, two thirds of all voters, and accepts only handovers whose
quorums overlap (`is_safe_change`). The verdict states how many voters would have to lie (see `assumptions`).
Rules 3 add one kind of handover: from one voter to three, whose quorums must all include that voter, their sponsor.

Under rules 1, it does not know which voters were active or expelled, so it counts against all of them. With seven or
more voters it requires more than half, which every quorum on the chain satisfies. With fewer it requires the fallback
proposer plus half of the others, which amounts to trusting the fallback proposer. The verdict states the counts. More
than two thirds of all voters are also more than two thirds of the active ones, so a prover omits votes beyond that.

The source s need not be proven justified. An honest voter signs s→c only if s is justified and not older than the last
final checkpoint of its branch, and any two quorums of one set share a voter. Suppose that one set finalises conflicting
checkpoints c and d, with h(c) ≤ h(d) and d justified by s→d. If h(d) ≤ h(c) + 1 (two votes for one epoch) or h(s) <
h(c) (s→d surrounds c→c+1), the shared voter's two votes prove its misbehaviour. Otherwise s does not descend from c
either. The voters of s→d must then produce the certificate of s, and the argument repeats at least one epoch earlier.
The same rules apply within one proof: no source may be older than a checkpoint already proven final, and a source in
that epoch or the next must be the checkpoint already proven.

Across two voter sets rules 1 guarantee less. One eighth of the voters may differ, so only quorums of more than two
thirds are sure to share a voter. Under both rules, former voters lose nothing by signing again. The defences against
them are the erasure of era keys and a more recent trust point.

The auditor's page (pipeline/proofs/page/anchors.mjs) reports the same errors and verdicts in the same words, and
tests/vectors/chain_proof_v1.json and chain_proof_v2.json fix the wording of the verdicts.

Source: docs/internals/protocol.md §7, §9.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Annotated, ClassVar, Final, Literal, NamedTuple, TypeAlias

from consensus.blocks.block import BlockHeader, block_id
from consensus.blocks.checkpoint import Checkpoint, ConsensusConfig
from consensus.blocks.finality import Point, Vote, Voter, is_quorum, vote_signable, voters_root
from consensus.blocks.voter_changes import is_safe_change, sponsor_of
from consensus.encoding import MalformedError, Value, decode
from consensus.errors import LucidError
from consensus.history.assumptions import Term, assumptions, fewest_liars, liars_needed
from consensus.history.statements import FinalityClaim
from consensus.ids import Digest, Network, NodeId
from consensus.params import ERA_LOT, RULES_1, RULES_2, SMALL
from consensus.records import Added, Between, Most, Size, unpack
from consensus.signing import digest

Verify: TypeAlias = Callable[[bytes, bytes, bytes], bool]
"""Verifies a signature, given (public key, signature, message with its domain prefix)."""

PROOF_BYTES_MAX: Final = 512 << 20
"""Enough for 70 years of mainnet with 512 voters, at one handover per era."""
HAND_OVERS_MAX: Final = 1 << 18
"""A handover takes at least two epochs, so this lasts 59 years of mainnet even if the voters never stop changing."""
HEADERS_MAX: Final = 1 << 19
"""Two years of mainnet, measured from a session's first anchor to a final checkpoint after its last."""
VOTER_BYTES: Final = 64
SIGNATURE_BYTES: Final = 64

HEADER_ALONE: Final = FinalityClaim.HEADER_ALONE.state()
FROM_GENESIS: Final = FinalityClaim.FROM_GENESIS.state()
"""The guarantee of a proof that starts at the genesis (docs/internals/protocol.md §9)."""
FROM_FOUNDERS: Final = FinalityClaim.FROM_FOUNDERS.state()
"""The same for a proof that reaches rules 2, under which the first founder has no special role."""


class InvalidProofError(LucidError):
    """A proof failed verification. The message names the first fault."""


@dataclass(frozen=True, slots=True)
class Certificate:
    """The aggregated votes for one pair of checkpoints, source and target.

    Voters are given by their index in the voter set, which the verifier already knows and orders by node ID.
    """

    VERSION: ClassVar = 1
    source_hour: int
    source: Annotated[Digest, Size(32)]
    target_hour: int
    target: Annotated[Digest, Size(32)]
    successors: Annotated[Digest, Size(32)]
    voted: Annotated[bytes, Most(ERA_LOT // 8)]
    """A zero-padded bitmap: bit i % 8 of byte i // 8 is set if the voter at index i voted."""
    heads: Annotated[tuple[Annotated[Digest, Size(32)], ...], Most(ERA_LOT)]
    """The distinct head blocks (the block that each voter builds on) in the votes, in order of first appearance."""
    head_of: Annotated[tuple[Annotated[int, Between(0, ERA_LOT - 1)], ...], Most(ERA_LOT)]
    """For each vote, the index of its head in `heads`."""
    signatures: Annotated[bytes, Most(ERA_LOT * SIGNATURE_BYTES)]
    """The concatenated 64-byte signatures of the votes."""

    @property
    def origin(self) -> Point:
        """The source checkpoint."""
        return Point(self.source_hour, self.source)

    @property
    def point(self) -> Point:
        """The target checkpoint."""
        return Point(self.target_hour, self.target)


@dataclass(frozen=True, slots=True)
class Finality:
    """The two quorums of votes that finalise a checkpoint c: from an earlier one to c, and from c to the next.

    Both are by the same voter set.
    """

    VERSION: ClassVar = 1
    justifies: Certificate
    finalises: Certificate

    @property
    def point(self) -> Point:
        """The finalised checkpoint."""
        return self.justifies.point


@dataclass(frozen=True, slots=True)
class HandOver:
    """A change of voters: finality signed by the old set, and the new set that its votes commit to."""

    VERSION: ClassVar = 1
    finality: Finality
    successors: Annotated[bytes, Most(ERA_LOT * VOTER_BYTES)]
    """The node ID and era key of each new voter (64 bytes), concatenated in order of node ID."""
    rules: Annotated[int, Between(RULES_1, RULES_2), Added()] = RULES_1
    """The version of the quorum rule for the new voters. The votes commit to it."""
    sponsor: Annotated[NodeId | None, Size(32), Added()] = None
    """The new voter that every quorum must include, if one voter becomes three. The votes commit to it."""


@dataclass(frozen=True, slots=True)
class TrustPoint:
    """A verifier's starting point: a checkpoint that was itself finalised, with no change of voters in progress.

    An ancestor of a final checkpoint is not enough. The genesis is a trust point, with the founders as voters. A signed
    release can carry a later one.
    """

    VERSION: ClassVar = 1
    network: Annotated[Network, Size(32)]
    server: Annotated[NodeId, Size(32)]
    hour: int
    block: Annotated[Digest, Size(32)]
    voters: Annotated[bytes, Most(ERA_LOT * VOTER_BYTES)]
    rules: Annotated[int, Between(RULES_1, RULES_2), Added()] = RULES_1
    """The version of the quorum rule for these voters."""
    sponsor: Annotated[NodeId | None, Size(32), Added()] = None
    """The voter that every quorum must include, if any."""

    @property
    def point(self) -> Point:
        """The trusted checkpoint."""
        return Point(self.hour, self.block)


@dataclass(frozen=True, slots=True)
class ChainProof:
    """A proof that the first header's block is an ancestor of a final checkpoint, which is the last header's block."""

    VERSION: ClassVar = 1
    trust_hour: int
    trust_block: Annotated[Digest, Size(32)]
    hand_overs: Annotated[tuple[HandOver, ...], Most(HAND_OVERS_MAX)]
    headers: Annotated[tuple[BlockHeader, ...], Most(HEADERS_MAX)]
    finality: Finality | None
    """None if the headers lead to the trust point itself."""


@dataclass(frozen=True, slots=True)
class ChainVerdict:
    """The result of verifying a proof, with readable statements of what it does and does not prove."""

    trust: Literal["genesis", "checkpoint", "server"]
    """The basis of trust. It is "server" (the fallback proposer) if a set under rules 1 had fewer than seven."""
    trust_point: Point
    proven: tuple[str, ...]
    not_proven: tuple[str, ...]
    final: Point
    block: Digest
    header: BlockHeader
    fewest_liars: int | None = None
    """The fewest voters who could together finalise a second history. None unless all voted under rules 2."""


class _Count(NamedTuple):
    votes: int
    of: int
    rules: int


class _Verified(NamedTuple):
    """Verification progress: the current voters, the last final checkpoint and, once justified, the next one."""

    voters: tuple[Voter, ...]
    points: tuple[Point, ...]
    rules: int
    sponsor: NodeId | None

    def term(self, finality: Finality, successors: Sequence[Voter]) -> Term:
        """Return the part that these voters play by finalising a checkpoint."""
        liars = liars_needed(_nodes(self.voters), _nodes(successors))
        return Term(len(self.voters), self.rules, finality.point.hour, liars)


def _nodes(voters: Iterable[Voter]) -> set[NodeId]:
    return {voter.node for voter in voters}


# Trust points


def spell_voters(voters: Iterable[Voter]) -> bytes:
    """Encode a voter set as in records: node ID ‖ era key of each voter, ordered by ID."""
    return b"".join(node + key for node, key in sorted(voters))


def genesis_trust(law: ConsensusConfig) -> TrustPoint:
    """Return the default starting point for verifying proofs: the genesis, where founders vote with identity keys."""
    return TrustPoint(
        law.network,
        law.server,
        0,
        Digest(law.network),
        spell_voters(Voter(founder, founder) for founder in law.founders),
        RULES_2 if law.rules_2_era == 0 else RULES_1,
    )


def checkpoint_trust(law: ConsensusConfig, at: Checkpoint) -> TrustPoint | None:
    """Return a starting point for proofs at a checkpoint known to be final, or None while the voters change."""
    if at.is_handing_over:
        return None
    return TrustPoint(law.network, law.server, at.epoch, at.block, spell_voters(at.voters), at.voters_rules)


# Verification


def read_proof(data: bytes) -> ChainProof:
    """Decode a proof without verifying it. Raise MalformedError if it cannot be decoded."""
    if len(data) > PROOF_BYTES_MAX:
        raise MalformedError(f"the chain proof is too long: the limit is {PROOF_BYTES_MAX} bytes")
    return unpack(ChainProof, data)


def check(proof: ChainProof, trust: TrustPoint, verify: Verify) -> ChainVerdict:
    """Verify a proof from a trust point and return the verdict. Raise InvalidProofError for the first fault.

    The caller must check that the proven block is the one it asked about. Costs one signature check per valid vote plus
    one, at most 2 × 512 per era.
    """
    if (proof.trust_hour, proof.trust_block) != trust.point:
        raise InvalidProofError("the proof does not start at the trust point")
    if proof.finality is None and proof.hand_overs:
        raise InvalidProofError("the hand-overs lead to no final checkpoint")
    final = trust.point if proof.finality is None else proof.finality.point
    block = _check_headers(proof.headers, final, trust.network)
    shown = _Verified(read_voters(trust.voters), (trust.point,), trust.rules, trust.sponsor)
    counts: list[_Count] = []
    terms: list[Term] = []
    for number, hand_over in enumerate(proof.hand_overs, 1):
        where = f"hand-over {number}"
        successors = _check_successors(hand_over, shown, trust, where)
        counts += _check_finality(hand_over.finality, shown, trust, verify, where)
        terms.append(shown.term(hand_over.finality, successors))
        points = hand_over.finality.point, hand_over.finality.finalises.point
        shown = _Verified(successors, points, hand_over.rules, hand_over.sponsor)
    if proof.finality is not None:
        counts += _check_finality(proof.finality, shown, trust, verify, "the final checkpoint")
        terms.append(shown.term(proof.finality, shown.voters))
    return _verdict(proof, trust, counts, terms, final, block)


def mask_bytes(voters: int) -> int:
    """Return the length of a certificate's `voted` bitmap, in bytes."""
    return -(-voters // 8)


def read_voters(data: bytes) -> tuple[Voter, ...]:
    """Decode a voter set. Raise InvalidProofError if it is empty, truncated or not sorted."""
    size, rest = divmod(len(data), VOTER_BYTES)
    pairs = [data[at * VOTER_BYTES : (at + 1) * VOTER_BYTES] for at in range(size)]
    voters = tuple(Voter(NodeId(pair[:32]), pair[32:]) for pair in pairs)
    if rest or not voters or any(voter.node >= other.node for voter, other in pairwise(voters)):
        raise InvalidProofError("a voter list is empty, truncated or not sorted")
    return voters


def _check_successors(one: HandOver, shown: _Verified, trust: TrustPoint, where: str) -> tuple[Voter, ...]:
    """Return the new voters of a handover, after checking that both certificates commit to them."""
    successors = read_voters(one.successors)
    if one.rules < shown.rules:
        raise InvalidProofError(f"{where}: it returns to an earlier version of the rules")
    root = voters_root(successors, trust.network, one.rules, one.sponsor)
    if {one.finality.justifies.successors, one.finality.finalises.successors} != {root}:
        raise InvalidProofError(f"{where}: its list of successors does not match the votes")
    if successors == shown.voters and shown.sponsor is None:
        raise InvalidProofError(f"{where}: it does not change the voters")
    if one.rules > shown.rules and _nodes(successors) != _nodes(shown.voters):
        raise InvalidProofError(f"{where}: it changes the rules and the voting nodes at once")
    if one.sponsor is not None:
        if shown.rules == RULES_1 or one.sponsor != sponsor_of(_nodes(shown.voters), _nodes(successors)):
            raise InvalidProofError(f"{where}: its sponsor is not an only voter that two others join")
    elif shown.rules != RULES_1 and not is_safe_change(_nodes(shown.voters), _nodes(successors)):
        raise InvalidProofError(f"{where}: it changes so many voters that old and new quorums need not overlap")
    return successors


def _check_finality(
    finality: Finality, shown: _Verified, trust: TrustPoint, verify: Verify, where: str
) -> tuple[_Count, _Count]:
    """Verify the two quorums that finalise a checkpoint and return their vote counts.

    Raise InvalidProofError if they are invalid or conflict with `shown`, the part of the proof verified so far.
    """
    first = finality.justifies
    second = finality.finalises
    if second.origin != first.point:
        raise InvalidProofError(f"{where}: the second certificate does not start at the target of the first")
    if second.target_hour != first.target_hour + 1:
        raise InvalidProofError(f"{where}: the second certificate is not for the epoch after the first")
    if first.source_hour >= first.target_hour:
        raise InvalidProofError(f"{where}: the source epoch is not before the target")
    if first.target_hour <= shown.points[-1].hour:
        raise InvalidProofError(f"{where}: its epoch is not after the last proven checkpoint")
    if first.source_hour < shown.points[0].hour:
        raise InvalidProofError(f"{where}: its votes surround those for the previous final checkpoint")
    if any(first.source_hour == epoch and first.source != block for epoch, block in shown.points):
        raise InvalidProofError(f"{where}: its votes do not start at the justified checkpoint")
    return _check_votes(first, shown, trust, verify, where), _check_votes(second, shown, trust, verify, where)


def _check_votes(one: Certificate, shown: _Verified, trust: TrustPoint, verify: Verify, where: str) -> _Count:
    """Return a certificate's vote count. Raise InvalidProofError unless it is a quorum with valid signatures."""
    where = f"{where}, the votes for epoch {one.target_hour}"
    voters = shown.voters
    mask = int.from_bytes(one.voted, "little")
    if len(one.voted) != mask_bytes(len(voters)) or mask >> len(voters):
        raise InvalidProofError(f"{where}: the bitmap does not match the number of voters")
    agreed = [voter for index, voter in enumerate(voters) if mask >> index & 1]
    if len(one.head_of) != len(agreed) or len(one.signatures) != SIGNATURE_BYTES * len(agreed):
        raise InvalidProofError(f"{where}: the numbers of heads, signatures and votes differ")
    if [*dict.fromkeys(one.head_of)] != [*range(len(one.heads))] or len({*one.heads}) != len(one.heads):
        raise InvalidProofError(f"{where}: the heads are not listed once each and in order")
    if not is_quorum(voters, trust.server, {voter.node for voter in agreed}, (), shown.rules, shown.sponsor):
        raise InvalidProofError(f"{where}: {len(agreed)} of {len(voters)} are not a quorum")
    for at, voter in enumerate(agreed):
        head = one.heads[one.head_of[at]]
        vote = Vote(voter.node, one.source_hour, one.source, one.target_hour, one.target, one.successors, head)
        signature = one.signatures[at * SIGNATURE_BYTES : (at + 1) * SIGNATURE_BYTES]
        if not verify(voter.key, signature, vote_signable(vote, trust.network)):
            raise InvalidProofError(f"{where}: the vote of {voter.node.hex()[:8]} is not signed with its key")
    return _Count(len(agreed), len(voters), shown.rules)


def _check_headers(headers: Sequence[BlockHeader], final: Point, network: Network) -> Digest:
    """Check that headers form a chain ending at `final`, or raise InvalidProofError. Return the first block's ID."""
    names = [block_id(header, network) for header in headers]
    for parent, header in zip(names, headers[1:], strict=False):
        if header.parent != parent:
            raise InvalidProofError(f"the header of slot {header.slot} does not follow the previous header")
    if not names or names[-1] != final.block:
        raise InvalidProofError("the headers do not lead to the final checkpoint")
    return names[0]


def _verdict(
    proof: ChainProof, trust: TrustPoint, counts: Sequence[_Count], terms: Sequence[Term], final: Point, block: Digest
) -> ChainVerdict:
    header = proof.headers[0]
    is_genesis = trust.point == Point(0, Digest(trust.network))
    assumed = assumptions(terms, from_genesis=is_genesis)
    if is_genesis:
        proven = [FROM_FOUNDERS if assumed else FROM_GENESIS]
    elif not counts:
        proven = [FinalityClaim.TRUSTED_HISTORY.state(trust.hour)]
    else:
        proven = [FinalityClaim.FROM_CHECKPOINT.state(trust.hour)]
    not_proven = [HEADER_ALONE]
    if counts:
        (first, of, _), (second, _, _) = counts[-2:]
        proven += [
            FinalityClaim.HAND_OVERS.state(len(proof.hand_overs)),
            FinalityClaim.FINAL.state(final.hour, first, second, of),
        ]
        not_proven.append(FinalityClaim.KEYS_ERASED.state())
    proven.append(FinalityClaim.HEADERS.state(header.slot, len(proof.headers)))
    earlier = [count for count in counts if count.rules == RULES_1]
    large = [count for count in earlier if count.of >= SMALL]
    if large:
        votes, of, _ = min(large, key=lambda one: one.votes * ERA_LOT * ERA_LOT // one.of)
        not_proven.append(FinalityClaim.ACTIVE_VOTERS.state(votes, of))
        if all(3 * count.votes > 2 * count.of for count in counts):
            proven.append(FinalityClaim.TWO_THIRDS.state())
    is_small = len(large) < len(earlier)
    if is_small:
        not_proven.append(FinalityClaim.SERVER_DECIDES.state())
    kind: Literal["genesis", "checkpoint", "server"] = "genesis" if is_genesis else "checkpoint"
    return ChainVerdict(
        trust="server" if is_small else kind,
        trust_point=trust.point,
        proven=tuple(proven),
        not_proven=(*not_proven, *assumed),
        final=final,
        block=block,
        header=header,
        fewest_liars=fewest_liars(terms),
    )


def part_of(state: Digest, network: Network, parts: Sequence[Digest], place: int, part: bytes) -> Value:
    """Verify and decode one part of a header's state, such as the registry, given the digests of all parts.

    The parts are ordered as in `checkpoint.part_digests`. Raise InvalidProofError if a digest does not match, and
    MalformedError if the bytes match but cannot be decoded.
    """
    if any(len(part) != 32 for part in parts) or digest("state", network, b"".join(parts)) != state:
        raise InvalidProofError("the hashes of the state's parts do not match the state digest in the block header")
    if not 0 <= place < len(parts) or digest("part", network, part) != parts[place]:
        raise InvalidProofError(f"the bytes do not match the digest of part {place}")
    return decode(part)


# Names of earlier releases.
ProofWrong = InvalidProofError
