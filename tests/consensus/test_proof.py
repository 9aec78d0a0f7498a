"""Light-client proofs: what they prove, from which trust point, and rejection of forgeries."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cache
from typing import Any

import cbor2
import pytest
from hypothesis import given
from hypothesis import strategies as st
from nacl.signing import VerifyKey

from consensus.blocks.block import Block, BlockBody, BlockHeader, SignedHeader, block_id, read_block
from consensus.blocks.checkpoint import Checkpoint, ConsensusConfig, part_digests
from consensus.blocks.finality import Point, SignedVote, Vote, Voter, sign_vote, voters_root
from consensus.blocks.state import State, at_slot, genesis_state, state_parts
from consensus.blocks.transition import extend
from consensus.encoding import MalformedError, encode
from consensus.history.ancestry import key_of
from consensus.history.handover_log import HandOverLog
from consensus.history.proof import (
    FROM_GENESIS,
    PROOF_BYTES_MAX,
    Certificate,
    ChainProof,
    ChainVerdict,
    Finality,
    HandOver,
    InvalidProofError,
    TrustPoint,
    check,
    checkpoint_trust,
    genesis_trust,
    part_of,
    read_proof,
    spell_voters,
)
from consensus.history.prover import certify, prove, prove_old
from consensus.history.succession import with_hand_overs
from consensus.ids import Digest, Network, NodeId
from consensus.members.admission import SignatureList
from consensus.members.registry import genesis_registry
from consensus.members.tally import Work
from consensus.params import DEVNET, MAINNET
from consensus.records import pack, unpack
from consensus.signing import KeyPair, verify_as_is
from netsim.consensus.network import ConsensusOnlyNode, SharedConsensusSetup
from netsim.consensus.scenarios import LINKS
from netsim.engine.verify import CachedVerify
from netsim.engine.world import World
from tests.vectors.stored import vector

NETWORK = Network(bytes(range(32)))
OTHER = Digest(b"\x07" * 32)
"""The ID of an unknown block."""
verify = CachedVerify()
Chain = list[tuple[Block, State]]


@cache
def key(number: int) -> KeyPair:
    """Return the key pair derived from `number`."""
    return KeyPair.from_seed(number.to_bytes(32, "big"))


class SyntheticChain:
    """A synthetic chain with two blocks per epoch, three epochs per era and new voter keys in each era.

    In each era one node joins and one leaves; node 0, the fallback proposer, always stays. All voters vote, except in
    `quiet` epochs (no votes) and `weak` epochs (too few votes).
    """

    def __init__(
        self,
        size: int,
        epochs: int = 10,
        quiet: Sequence[int] = (),
        weak: Sequence[int] = (),
        network: Network = NETWORK,
    ) -> None:
        self.size, self.network = size, network
        founders = tuple(NodeId(key(number).public) for number in range(size))
        self.spec = ConsensusConfig(network, DEVNET, founders)
        self.genesis = genesis_state(self.spec, genesis_registry(founders, {}))
        self.points = [self.genesis.checkpoint.point]
        self.chain: Chain = []
        self.checkpoints: list[Checkpoint] = []
        self.final = self.source = self.points[0]
        self.era = self.following = self.named = 0
        for epoch in range(epochs):
            self._add_epoch(epoch, quiet, weak)

    def keys(self, era: int) -> dict[NodeId, KeyPair]:
        """Return the voters of an era with their era keys."""
        numbers = [0, *range(era + 1, era + self.size)]
        return {NodeId(key(number).public): key(number + 1_000 * era) for number in numbers}

    def voters(self, era: int) -> tuple[Voter, ...]:
        """Return the voters of an era as recorded on the chain."""
        return tuple(sorted(Voter(node, pair.public) for node, pair in self.keys(era).items()))

    def votes(
        self, era: int, source: Point, target: Point, successors: Digest, heads: Sequence[Digest]
    ) -> list[SignedVote]:
        """Return the votes of all voters of an era, cycling through `heads`."""
        return [
            sign_vote(Vote(node, *source, *target, successors, heads[at % len(heads)]), pair, self.network)
            for at, (node, pair) in enumerate(self.keys(era).items())
        ]

    def certificate(
        self, era: int, source: Point, target: Point, to: int | None = None, who: slice = slice(None)
    ) -> Certificate:
        """Return a certificate for any link, signed by voters of `era` and naming those of era `to` as successors."""
        root = voters_root(self.voters(era if to is None else to), self.network)
        return certify(self.votes(era, source, target, root, [target.block])[who], self.voters(era))

    def _add_epoch(self, epoch: int, quiet: Sequence[int], weak: Sequence[int]) -> None:
        if self.final.hour >= self.named:
            self.era = self.following
        if epoch and epoch % 3 == 0 and self.era == self.following:
            self.following, self.named = self.era + 1, epoch
        at = replace(
            self.genesis.checkpoint,
            epoch=epoch,
            block=self.points[-1].block,
            voters=self.voters(self.era),
            successors=self.voters(self.following),
        )
        self.checkpoints.append(at)
        self._add(at, 1, ())
        if not epoch or epoch in quiet:
            self._add(at, 2, ())
        else:
            heads = at.block, self.chain[-1][1].id
            root = voters_root(at.successors, self.network)
            cast = self.votes(self.era, self.source, at.point, root, heads)
            if epoch in weak:
                cast = cast[: self.size // 2]
            else:
                self.final = self.source if epoch == self.source.hour + 1 else self.final
                self.source = at.point
            self._add(at, 2, tuple(cast))
        self.points.append(Point(epoch + 1, self.chain[-1][1].id))

    def _add(self, at: Checkpoint, index: int, votes: tuple[SignedVote, ...]) -> None:
        parent = self.chain[-1][1].id if self.chain else self.genesis.id
        nothing = Digest(bytes(32))
        header = BlockHeader(4 * at.epoch + index, 0, parent, self.spec.server, bytes(80), nothing, nothing, nothing)
        block = Block(SignedHeader(header, SignatureList(1, (bytes(64),))), BlockBody(votes))
        self.chain.append(
            (
                block,
                replace(
                    self.genesis,
                    id=block_id(header, self.network),
                    slot=header.slot,
                    recent=(*self.checkpoints[-2:],),
                    happened=replace(self.genesis.happened, final=self.final),
                ),
            )
        )

    @property
    def trust(self) -> TrustPoint:
        """The trust point at the chain's genesis."""
        return genesis_trust(self.spec)

    def proof(self, index: int, trust: TrustPoint | None = None) -> ChainProof:
        """Return the proof of the block at index `index`."""
        made = prove(trust or self.trust, self.chain, self.chain[index][1].id)
        assert made is not None
        return made


@cache
def synthetic_chain(size: int = 9) -> SyntheticChain:
    """Return a cached synthetic chain of ten epochs."""
    return SyntheticChain(size)


@cache
def simulated_chain() -> tuple[SharedConsensusSetup, Chain]:
    """Simulate seven nodes for ten epochs (six slots each, three per era) and return the first node's chain."""
    society = SharedConsensusSetup(1, 7, 7, replace(MAINNET, era_hours=3, hour_slots=6, report_slots=12, voter_hours=0))
    number = {node: index for index, node in enumerate(society.ids)}
    world = World(1, lambda me, _rng, rows: ConsensusOnlyNode(society, number[me], rows, Work(1_000, 0, 1_000)), LINKS)
    for node in society.ids:
        world.add(node)
    world.run(world.now + 10 * 6 * MAINNET.slot_ms)
    citizen = world.nodes[0].machine
    assert isinstance(citizen, ConsensusOnlyNode)
    blocks, name = [], citizen.participant.head().id
    while name != society.genesis.id:
        blocks.append(read_block(citizen._disk["blocks", name]))
        name = blocks[-1].header.parent
    chain, state = [], society.genesis
    for block in reversed(blocks):
        state = extend(society.rules, state, block)
        chain.append((block, state))
    return society, chain


def parts_at(society: SharedConsensusSetup, chain: Chain, block: Block) -> tuple[Digest, ...]:
    """Return the state's part digests at the start of the block's epoch."""
    first = block.header.slot - block.header.slot % society.spec.params.hour_slots
    before = [state for one, state in chain if one.header.slot < first]
    state = at_slot(society.spec, before[-1], first)
    return state_parts(society.spec, state, part_digests(society.spec, state.checkpoint))


def rejection_message(proof: ChainProof, trust: TrustPoint) -> str:
    """Return the error message with which a proof is rejected."""
    with pytest.raises(InvalidProofError) as caught:
        check(proof, trust, verify)
    return str(caught.value)


# ------------------------------------------------------------------ verification


def test_block_of_each_simulated_era_is_proved_from_genesis() -> None:
    society, chain = simulated_chain()
    trust = genesis_trust(society.spec)
    keys = set()
    for era in range(3):
        block, state = next(one for one in chain if one[1].checkpoint.registry.era == era)
        proof = prove(trust, chain, state.id)
        assert proof is not None
        assert read_proof(pack(proof)) == proof
        verdict = check(proof, trust, society.rules.verify)
        assert (verdict.trust, verdict.trust_point, verdict.block) == (
            "genesis",
            Point(0, society.genesis.id),
            state.id,
        )
        assert verdict.header == block.header
        assert verdict.final.hour > state.checkpoint.epoch
        assert verdict.final in [later.checkpoint.point for _, later in chain]
        assert verdict.proven[0] == FROM_GENESIS
        assert len(proof.hand_overs) == era
        keys |= {one.successors for one in proof.hand_overs}
    assert len(keys) == 2


def test_trusted_checkpoint_skips_earlier_handovers() -> None:
    society, chain = simulated_chain()
    at = next(
        state.at_final
        for _, state in chain
        if state.at_final.epoch > 3 and checkpoint_trust(society.spec, state.at_final)
    )
    trust = checkpoint_trust(society.spec, at)
    assert trust is not None
    assert unpack(TrustPoint, pack(trust)) == trust
    wanted = next(state for _, state in chain if state.checkpoint.epoch == 7)
    proof = prove(trust, chain, wanted.id)
    assert proof is not None
    assert len(proof.hand_overs) == 1
    verdict = check(proof, trust, society.rules.verify)
    assert (verdict.trust, verdict.trust_point) == ("checkpoint", at.point)
    assert verdict.proven[0] == (
        f"a history in which the voters of the checkpoint of HOUR {at.epoch} and their successors were honest"
        " contains this anchor"
    )
    assert rejection_message(proof, genesis_trust(society.spec)) == "the proof does not start at the trust point"


def test_checkpoint_during_handover_is_not_a_trust_point() -> None:
    synthetic = synthetic_chain()
    trusted = [checkpoint_trust(synthetic.spec, at) is not None for at in synthetic.checkpoints]
    assert trusted == [True, True, True, False, False, True, False, False, True, False]
    assert checkpoint_trust(synthetic.spec, synthetic.checkpoints[0]) == synthetic.trust


def test_block_before_trust_point_is_proved_by_headers_only() -> None:
    synthetic = synthetic_chain()
    trust = checkpoint_trust(synthetic.spec, synthetic.checkpoints[5])
    assert trust is not None
    proof = synthetic.proof(4, trust)
    assert (proof.finality, proof.hand_overs, len(proof.headers)) == (None, (), 6)
    verdict = check(proof, trust, verify)
    assert verdict.trust == "checkpoint"
    assert verdict.proven == (
        "the history of the checkpoint of HOUR 5 that is trusted contains this anchor",
        "headers from the block of slot 9 to that checkpoint: 6",
    )
    assert verdict.not_proven == ("what the block carries: its header alone was looked at",)
    assert prove(trust, synthetic.chain[:9], synthetic.chain[4][1].id) is None
    surplus = replace(proof, hand_overs=synthetic.proof(10).hand_overs)
    assert rejection_message(surplus, trust) == "the hand-overs lead to no final checkpoint"


def test_verdict_states_vote_counts_and_that_activity_is_unproven() -> None:
    verdict = check(synthetic_chain().proof(10), synthetic_chain().trust, verify)
    assert verdict.proven == (
        FROM_GENESIS,
        "hand-overs from the voters of the trust point to those who voted: 1",
        "the checkpoint of HOUR 6 is final: 7 and 7 of 9 voters agreed",
        "headers from the block of slot 21 to that checkpoint: 2",
        "over two thirds of all voters agreed each time, and so of the active, whoever they were",
    )
    assert verdict.not_proven == (
        "what the block carries: its header alone was looked at",
        "that era keys were erased: who holds those of a past quorum can make another history",
        "who of the voters was active, or expelled: at the least 7 of all 9 agreed",
    )


def test_simple_majority_is_accepted_without_claiming_two_thirds() -> None:
    synthetic = synthetic_chain()
    few = Finality(
        synthetic.certificate(0, synthetic.points[0], synthetic.points[1], who=slice(5)),
        synthetic.certificate(0, synthetic.points[1], synthetic.points[2], who=slice(5)),
    )
    verdict = check(replace(synthetic.proof(0), finality=few), synthetic.trust, verify)
    assert "the checkpoint of HOUR 1 is final: 5 and 5 of 9 voters agreed" in verdict.proven
    assert not any("two thirds" in sentence for sentence in verdict.proven)
    assert verdict.not_proven[-1] == "who of the voters was active, or expelled: at the least 5 of all 9 agreed"
    fewer = replace(few, finalises=synthetic.certificate(0, synthetic.points[1], synthetic.points[2], who=slice(4)))
    assert rejection_message(replace(synthetic.proof(0), finality=fewer), synthetic.trust) == (
        "the final checkpoint, the votes for epoch 2: 4 of 9 are not a quorum"
    )


def test_below_seven_voters_fallback_proposer_is_trusted_and_required() -> None:
    synthetic = synthetic_chain(5)
    proof = synthetic.proof(10)
    verdict = check(proof, synthetic.trust, verify)
    assert (verdict.trust, verdict.trust_point) == ("server", synthetic.points[0])
    assert verdict.proven[0] == FROM_GENESIS
    assert "the checkpoint of HOUR 6 is final: 5 and 5 of 5 voters agreed" in verdict.proven
    assert verdict.not_proven[-1] == (
        "that the Server signed no second history: among fewer than seven voters its vote decides"
    )
    assert not any("active" in sentence for sentence in verdict.not_proven)
    second = synthetic.certificate(0, synthetic.points[1], synthetic.points[2])
    start = synthetic.proof(0)
    for who, count in ((slice(1, None), 4), (slice(2), 2)):
        first = synthetic.certificate(0, synthetic.points[0], synthetic.points[1], who=who)
        wrong = replace(start, finality=Finality(first, second))
        assert (
            rejection_message(wrong, synthetic.trust)
            == f"the final checkpoint, the votes for epoch 1: {count} of 5 are not a quorum"
        )
    least = synthetic.certificate(0, synthetic.points[0], synthetic.points[1], who=slice(3))
    assert check(replace(start, finality=Finality(least, second)), synthetic.trust, verify).trust == "server"


def test_handover_to_fewer_than_seven_voters_trusts_fallback_proposer() -> None:
    synthetic, few = synthetic_chain(9), synthetic_chain(5)
    header = synthetic.chain[0][0].header
    point = Point(4, block_id(header, NETWORK))
    root = voters_root(few.voters(1), NETWORK)
    first, second = (
        certify(synthetic.votes(0, synthetic.points[at], synthetic.points[at + 1], root, [OTHER]), synthetic.voters(0))
        for at in (0, 1)
    )
    over = HandOver(Finality(first, second), spell_voters(few.voters(1)))
    for who, is_claimed in ((slice(None), True), (slice(3), False)):
        finality = Finality(
            few.certificate(1, synthetic.points[2], point, who=who), few.certificate(1, point, Point(5, OTHER))
        )
        verdict = check(ChainProof(0, synthetic.trust.block, (over,), (header,), finality), synthetic.trust, verify)
        assert verdict.trust == "server"
        assert any("at the least 7 of all 9 agreed" in sentence for sentence in verdict.not_proven)
        assert any("no second history" in sentence for sentence in verdict.not_proven)
        assert any("two thirds of all" in sentence for sentence in verdict.proven) == is_claimed


# ------------------------------------------------------------------ proof generation


def test_no_proof_for_unknown_or_unfinalised_block() -> None:
    synthetic = synthetic_chain()
    assert prove(synthetic.trust, synthetic.chain, Digest(bytes(32))) is None
    assert prove(synthetic.trust, synthetic.chain, synthetic.chain[-1][1].id) is None
    assert prove(synthetic.trust, synthetic.chain[:-4], synthetic.chain[12][1].id) is None


def test_known_handovers_replace_the_blocks_that_proved_them() -> None:
    synthetic = synthetic_chain()
    whole, known = synthetic.proof(14), synthetic.proof(10).hand_overs
    assert (len(whole.hand_overs), len(known)) == (2, 1)
    assert prove(synthetic.trust, synthetic.chain[10:], synthetic.chain[14][1].id, known) == whole
    assert prove(synthetic.trust, synthetic.chain[10:], synthetic.chain[14][1].id) is None


@pytest.mark.parametrize("quiet", [(), (4, 5)])
def test_old_blocks_are_proved_without_their_states(quiet: tuple[int, ...]) -> None:
    synthetic = SyntheticChain(7, quiet=quiet)
    trust, names = genesis_trust(synthetic.spec), [state.id for _, state in synthetic.chain]
    blocks = [block for block, _ in synthetic.chain]
    shown = [prove(trust, synthetic.chain, name) for name in names]
    known = next(one.hand_overs for one in reversed(shown) if one is not None)
    assert known
    rows = {key_of(number): pack(hand_over) for number, hand_over in enumerate(known)}
    log = HandOverLog(lambda _table, key: rows.get(key))
    for at, proof in enumerate(shown):
        old = prove_old(trust, blocks[at:], names[at], log)
        assert (old and with_hand_overs(old, log)) == proof
    later = prove_old(trust, blocks[2:], names[9], log)
    assert later is not None
    assert names[9] in {block_id(header, NETWORK) for header in later.headers}
    assert check(with_hand_overs(later, log), trust, verify).block == names[2]
    assert prove_old(trust, blocks[2:], OTHER, log) is None


def test_epochs_without_quorum_are_skipped() -> None:
    synthetic = SyntheticChain(9, 14, quiet=(4,), weak=(7,))
    for index in range(24):
        proof = synthetic.proof(index)
        verdict = check(proof, synthetic.trust, verify)
        assert verdict.block == synthetic.chain[index][1].id
        assert verdict.final.hour not in {3, 4, 6, 7, 10}
    assert [one.finality.point.hour for one in synthetic.proof(18).hand_overs] == [5, 9]


def test_certificate_requires_one_link_and_one_voter_set() -> None:
    synthetic = synthetic_chain()
    root = voters_root(synthetic.voters(0), NETWORK)
    one, other = (synthetic.votes(0, synthetic.points[0], synthetic.points[to], root, [root]) for to in (1, 2))
    for votes in (
        [],
        [*one[:4], *other[4:]],
        synthetic.votes(1, synthetic.points[0], synthetic.points[1], root, [root]),
    ):
        with pytest.raises(ValueError, match="same source and target, by members of one voter set"):
            certify(votes, synthetic.voters(0))


def test_certificate_drops_surplus_votes_rarest_heads_first() -> None:
    synthetic = synthetic_chain()
    root, rare, common = voters_root(synthetic.voters(0), NETWORK), Digest(bytes(32)), Digest(b"\xff" * 32)
    votes = synthetic.votes(0, synthetic.points[0], synthetic.points[1], root, [common, common, rare])
    made = certify(votes, synthetic.voters(0))
    assert {len(made.head_of), len(made.signatures) // 64, made.voted[0].bit_count() + made.voted[1].bit_count()} == {7}
    assert sorted(made.heads) == [rare, common]
    assert made.head_of.count(made.heads.index(common)) == 6
    assert certify(reversed(votes), synthetic.voters(0)[::-1]) == made


@pytest.mark.parametrize(("size", "most"), [(5, 1_900), (100, 17_000), (512, 82_000)])
def test_handover_size_is_bounded(size: int, most: int) -> None:
    synthetic = SyntheticChain(size, 7)
    (hand_over,) = synthetic.proof(8).hand_overs
    assert most * 0.8 < len(pack(hand_over)) < most
    assert check(synthetic.proof(8), synthetic.trust, verify).final.hour == 5


# ------------------------------------------------------------------ rejection


def finality_of(proof: ChainProof) -> Finality:
    """Return the certificates that finalise the proof's final checkpoint."""
    assert proof.finality is not None
    return proof.finality


def with_first(proof: ChainProof, **changes: Any) -> ChainProof:
    """Return the proof with changes to the justifying certificate of its final checkpoint."""
    finality = finality_of(proof)
    return replace(proof, finality=replace(finality, justifies=replace(finality.justifies, **changes)))


def with_hand_over(proof: ChainProof, index: int, **changes: Any) -> ChainProof:
    """Return the proof with changes to one handover."""
    made = [*proof.hand_overs]
    made[index] = replace(made[index], **changes)
    return replace(proof, hand_overs=tuple(made))


def with_header(proof: ChainProof, index: int, **changes: Any) -> ChainProof:
    """Return the proof with changes to one header."""
    made = [*proof.headers]
    made[index] = replace(made[index], **changes)
    return replace(proof, headers=tuple(made))


def with_finality(synthetic: SyntheticChain, proof: ChainProof, era: int, *hops: Point) -> ChainProof:
    """Return the proof with finality links between the given points, signed by the voters of `era`."""
    first, second = hops[:2], hops[-2:]
    return replace(
        proof,
        finality=Finality(
            synthetic.certificate(era, first[0], first[1]), synthetic.certificate(era, second[0], second[1])
        ),
    )


Mutation = Callable[[ChainProof, SyntheticChain], ChainProof]
FINAL = "the final checkpoint"
MUTATIONS: list[tuple[str, Mutation, str]] = [
    ("another HOUR of trust", lambda p, _: replace(p, trust_hour=1), "does not start at the trust point"),
    ("another block of trust", lambda p, _: replace(p, trust_block=OTHER), "does not start at the trust point"),
    (
        "hand-overs in another order",
        lambda p, _: replace(p, hand_overs=p.hand_overs[::-1]),
        "hand-over 1, the votes for epoch 6: the vote of ",
    ),
    (
        "no first hand-over",
        lambda p, _: replace(p, hand_overs=p.hand_overs[1:]),
        "hand-over 1, the votes for epoch 6: the vote of ",
    ),
    (
        "no last hand-over",
        lambda p, _: replace(p, hand_overs=p.hand_overs[:1]),
        f"{FINAL}, the votes for epoch 8: the vote of ",
    ),
    (
        "a hand-over twice",
        lambda p, _: replace(p, hand_overs=p.hand_overs[:1] * 2),
        "hand-over 2: it does not change the voters",
    ),
    (
        "hand-overs that lead nowhere",
        lambda p, _: replace(p, finality=None),
        "the hand-overs lead to no final checkpoint",
    ),
    (
        "successors exchanged",
        lambda p, _: with_hand_over(p, 0, successors=p.hand_overs[1].successors),
        "hand-over 1: its list of successors does not match the votes",
    ),
    (
        "successors of whom only the first votes know",
        lambda p, t: with_hand_over(
            p, 0, finality=Finality(p.hand_overs[0].finality.justifies, t.certificate(0, t.points[3], t.points[4], 2))
        ),
        "hand-over 1: its list of successors does not match the votes",
    ),
    (
        "nobody to hand over to",
        lambda p, _: with_hand_over(p, 0, successors=b""),
        "a voter list is empty, truncated or not sorted",
    ),
    (
        "a successor cut off",
        lambda p, _: with_hand_over(p, 0, successors=p.hand_overs[0].successors[:-1]),
        "a voter list is empty, truncated or not sorted",
    ),
    (
        "successors in another order",
        lambda p, _: with_hand_over(p, 0, successors=p.hand_overs[0].successors[64:] + p.hand_overs[0].successors[:64]),
        "a voter list is empty, truncated or not sorted",
    ),
    (
        "a successor twice",
        lambda p, _: with_hand_over(p, 0, successors=p.hand_overs[0].successors[:64] + p.hand_overs[0].successors),
        "a voter list is empty, truncated or not sorted",
    ),
    (
        "certificates of two checkpoints",
        lambda p, t: with_finality(t, p, 2, t.points[7], t.points[8], Point(8, OTHER), t.points[9]),
        f"{FINAL}: the second certificate does not start at the target of the first",
    ),
    (
        "certificates exchanged",
        lambda p, _: replace(p, finality=Finality(finality_of(p).finalises, finality_of(p).justifies)),
        "the headers do not lead to the final checkpoint",
    ),
    (
        "a link over two HOURs",
        lambda p, t: with_finality(t, p, 2, t.points[7], t.points[8], Point(10, OTHER)),
        f"{FINAL}: the second certificate is not for the epoch after the first",
    ),
    (
        "a link to itself",
        lambda p, t: with_finality(t, p, 2, t.points[8], t.points[8], t.points[9]),
        f"{FINAL}: the source epoch is not before the target",
    ),
    (
        "the HOUR that the hand-over was justified in",
        lambda p, t: with_finality(t, p, 2, t.points[6], t.points[8]._replace(hour=7), Point(8, OTHER)),
        f"{FINAL}: its epoch is not after the last proven checkpoint",
    ),
    (
        "votes that surround the hand-over",
        lambda p, t: with_finality(t, p, 2, t.points[5], t.points[8], t.points[9]),
        f"{FINAL}: its votes surround those for the previous final checkpoint",
    ),
    (
        "a source that contradicts the hand-over",
        lambda p, t: with_finality(t, p, 2, Point(6, OTHER), t.points[8], t.points[9]),
        f"{FINAL}: its votes do not start at the justified checkpoint",
    ),
    (
        "a source that contradicts what the hand-over justified",
        lambda p, t: with_finality(t, p, 2, Point(7, OTHER), t.points[8], t.points[9]),
        f"{FINAL}: its votes do not start at the justified checkpoint",
    ),
    (
        "votes by another set",
        lambda p, t: with_finality(t, p, 1, t.points[7], t.points[8], t.points[9]),
        f"{FINAL}, the votes for epoch 8: the vote of ",
    ),
    ("a longer mask", lambda p, _: with_first(p, voted=bytes(3)), "the bitmap does not match the number of voters"),
    (
        "a voter who is none",
        lambda p, _: with_first(p, voted=b"\xff\xff"),
        "the bitmap does not match the number of voters",
    ),
    ("one more voter", lambda p, _: with_first(p, voted=b"\xff\x01"), "numbers of heads, signatures and votes differ"),
    (
        "a head too few",
        lambda p, _: with_first(p, head_of=finality_of(p).justifies.head_of[1:]),
        "numbers of heads, signatures and votes differ",
    ),
    (
        "a signature too few",
        lambda p, _: with_first(p, signatures=finality_of(p).justifies.signatures[64:]),
        "numbers of heads, signatures and votes differ",
    ),
    (
        "a head that nobody named",
        lambda p, _: with_first(p, heads=(*finality_of(p).justifies.heads, OTHER)),
        "heads are not listed once each and in order",
    ),
    (
        "heads in another order",
        lambda p, _: with_first(
            p,
            heads=finality_of(p).justifies.heads[::-1],
            head_of=tuple(1 - at for at in finality_of(p).justifies.head_of),
        ),
        "heads are not listed once each and in order",
    ),
    (
        "a head twice",
        lambda p, _: with_first(p, heads=finality_of(p).justifies.heads[:1] * 2),
        "heads are not listed once each and in order",
    ),
    (
        "heads exchanged",
        lambda p, _: with_first(p, heads=finality_of(p).justifies.heads[::-1]),
        "is not signed with its key",
    ),
    ("another target", lambda p, _: with_first(p, target=OTHER), "do not lead to the final checkpoint"),
    (
        "another source",
        lambda p, _: with_first(p, source_hour=6, source=p.trust_block),
        "do not start at the justified checkpoint",
    ),
    ("other successors", lambda p, _: with_first(p, successors=OTHER), "is not signed with its key"),
    ("no headers", lambda p, _: replace(p, headers=()), "the headers do not lead to the final checkpoint"),
    (
        "no last header",
        lambda p, _: replace(p, headers=p.headers[:-1]),
        "the headers do not lead to the final checkpoint",
    ),
    ("another first header", lambda p, _: with_header(p, 0, slot=3), "does not follow the previous header"),
    ("another parent", lambda p, _: with_header(p, 1, parent=OTHER), "does not follow the previous header"),
    ("another last header", lambda p, _: with_header(p, 1, slot=3), "do not lead to the final checkpoint"),
]


@pytest.mark.parametrize(
    ("mutate", "sentence"), [one[1:] for one in MUTATIONS], ids=[one[0].replace(" ", "-") for one in MUTATIONS]
)
def test_mutated_proof_is_rejected_with_specific_message(mutate: Mutation, sentence: str) -> None:
    synthetic = synthetic_chain()
    proof = synthetic.proof(14)
    assert len(proof.hand_overs) == len(proof.headers) == 2
    assert sentence in rejection_message(mutate(proof, synthetic), synthetic.trust)


def test_every_vote_count_below_quorum_is_rejected() -> None:
    synthetic = synthetic_chain()
    for count in range(1, 10):
        finality = Finality(
            synthetic.certificate(0, synthetic.points[0], synthetic.points[1], who=slice(count)),
            synthetic.certificate(0, synthetic.points[1], synthetic.points[2]),
        )
        proof = replace(synthetic.proof(0), finality=finality)
        if count < 5:
            assert (
                rejection_message(proof, synthetic.trust)
                == f"{FINAL}, the votes for epoch 1: {count} of 9 are not a quorum"
            )
        else:
            assert check(proof, synthetic.trust, verify).final.hour == 1


def test_minority_cannot_prove_another_chain() -> None:
    """Four of nine voters finalise their own block, name themselves as successors and continue alone."""
    synthetic = synthetic_chain()
    mine = synthetic.voters(0)[:4]
    header = replace(synthetic.chain[0][0].header, slot=3)
    point = Point(1, block_id(header, NETWORK))
    beyond = Point(2, OTHER)
    root = voters_root(mine, NETWORK)
    pairs = {voter.node: synthetic.keys(0)[voter.node] for voter in mine}

    def forged(source: Point, target: Point) -> list[SignedVote]:
        return [sign_vote(Vote(node, *source, *target, root, OTHER), pair, NETWORK) for node, pair in pairs.items()]

    first, second = forged(synthetic.points[0], point), forged(point, beyond)
    finality = Finality(certify(first, synthetic.voters(0)), certify(second, synthetic.voters(0)))
    hand_over = HandOver(finality, spell_voters(mine))
    alone = Finality(certify(first, mine), certify(second, mine))
    for proof in (
        ChainProof(0, synthetic.trust.block, (), (header,), finality),
        ChainProof(0, synthetic.trust.block, (hand_over,), (header,), alone),
    ):
        assert "4 of 9 are not a quorum" in rejection_message(proof, synthetic.trust)
    by_themselves = ChainProof(0, synthetic.trust.block, (), (header,), alone)
    assert "the bitmap does not match the number of voters" in rejection_message(by_themselves, synthetic.trust)
    stolen = replace(finality.justifies, voted=b"\xff\x01", head_of=(0,) * 9, signatures=bytes(64 * 9))
    padded = replace(by_themselves, finality=Finality(stolen, finality.finalises))
    assert "is not signed with its key" in rejection_message(padded, synthetic.trust)


def test_proof_is_invalid_on_another_network() -> None:
    other = Network(bytes(32))
    synthetic, there = synthetic_chain(), SyntheticChain(9, network=other)
    assert there.trust == replace(synthetic.trust, network=other, block=Digest(other))
    assert "does not start at the trust point" in rejection_message(synthetic.proof(14), there.trust)
    assert "does not follow the previous header" in rejection_message(
        replace(synthetic.proof(14), trust_block=there.trust.block), there.trust
    )
    one, ours = there.proof(0), finality_of(synthetic.proof(0))
    assert check(one, there.trust, verify).final.hour == 1
    signed = with_first(one, signatures=ours.justifies.signatures)
    assert "is not signed with its key" in rejection_message(signed, there.trust)
    assert "the headers do not lead" in rejection_message(replace(one, finality=ours), there.trust)
    elsewhere = with_first(one, source=synthetic.trust.block)
    assert "do not start at the justified checkpoint" in rejection_message(elsewhere, there.trust)


def test_trust_point_without_voters_is_rejected() -> None:
    synthetic = synthetic_chain()
    assert "a voter list" in rejection_message(synthetic.proof(0), replace(synthetic.trust, voters=b""))


@pytest.mark.component
def test_proof_with_any_byte_changed_is_rejected() -> None:
    synthetic = synthetic_chain(3)
    proof = synthetic.proof(9)
    assert len(proof.hand_overs) == 1
    data = pack(proof)
    for at in range(len(data)):
        flipped = bytes((data[at] ^ 1 << at % 8,))
        assert verdict_of(data[:at] + flipped + data[at + 1 :], synthetic) is None


def verdict_of(data: bytes, synthetic: SyntheticChain) -> ChainVerdict | None:
    """Return the verdict for an encoded proof, or None if it is rejected."""
    try:
        return check(read_proof(data), synthetic.trust, verify)
    except (MalformedError, InvalidProofError):
        return None


@given(st.binary(max_size=200))
def test_random_bytes_are_rejected(data: bytes) -> None:
    assert verdict_of(data, synthetic_chain(5)) is None


@given(st.data())
def test_spliced_proof_is_rejected(data: st.DataObject) -> None:
    synthetic = synthetic_chain(5)
    spelled = pack(synthetic.proof(6))
    offsets = st.integers(0, len(spelled))
    start, end, into = (data.draw(offsets) for _ in range(3))
    made = spelled[:into] + data.draw(st.one_of(st.just(spelled[start:end]), st.binary(max_size=8))) + spelled[into:]
    cut = data.draw(st.integers(0, 70))
    made = made[:into] + made[into + cut :]
    assert made == spelled or verdict_of(made, synthetic) is None


def test_oversized_proof_is_malformed() -> None:
    with pytest.raises(MalformedError, match="too long"):
        read_proof(bytes(PROOF_BYTES_MAX + 1))


# ------------------------------------------------------------------ state parts


def test_state_part_is_proved_against_header() -> None:
    society, chain = simulated_chain()
    block, state = chain[20]
    at, network = state.checkpoint, society.spec.network
    parts = parts_at(society, chain, block)
    voters = [at.named, [list(one) for one in at.voters], [list(one) for one in at.successors]]
    assert part_of(block.header.state, network, parts, 2, encode(voters)) == voters  # type: ignore[arg-type]
    credits_ = [bytes(one) for one in at.credit_digests]
    assert part_of(block.header.state, network, parts, 6, encode(credits_)) == credits_  # type: ignore[arg-type]


def test_part_of_other_state_or_index_is_rejected() -> None:
    society, chain = simulated_chain()
    block, state = chain[20]
    header, network = block.header, society.spec.network
    parts = parts_at(society, chain, block)
    part = encode([bytes(one) for one in state.checkpoint.credit_digests])
    joined = Digest(parts[0] + parts[1])
    for others in (parts[:-1], (*parts, parts[0]), (joined, *parts[2:]), parts[::-1]):
        with pytest.raises(InvalidProofError, match="do not match the state"):
            part_of(header.state, network, others, 6, part)
    with pytest.raises(InvalidProofError, match="do not match the state"):
        part_of(header.body, network, parts, 6, part)
    for index, data in ((5, part), (-6, part), (12, part), (6, part + b"\0")):
        with pytest.raises(InvalidProofError, match=f"do not match the digest of part {index}"):
            part_of(header.state, network, parts, index, data)


# ------------------------------------------------------------------ independent checks


def test_certificate_signatures_verify_over_original_vote_bytes() -> None:
    synthetic = synthetic_chain()
    one = finality_of(synthetic.proof(0)).justifies
    voted = [voter for index, voter in enumerate(synthetic.voters(0)) if one.voted[index // 8] >> index % 8 & 1]
    assert len(voted) == 7
    for at, voter in enumerate(voted):
        vote = {
            "v": 1,
            "voter": voter.node,
            "source_hour": 0,
            "source": NETWORK,
            "target_hour": 1,
            "target": synthetic.points[1].block,
            "successors": one.successors,
            "head": one.heads[one.head_of[at]],
        }
        message = b"lucid/vote/v1" + NETWORK + cbor2.dumps(vote, canonical=True)
        VerifyKey(voter.key).verify(message, one.signatures[64 * at : 64 * at + 64])


def test_version_1_proof_vectors_still_verify() -> None:
    for stored, synthetic in zip(
        vector("chain_proof_v1")["proofs"], (synthetic_chain(9), synthetic_chain(5)), strict=True
    ):
        trust = unpack(TrustPoint, bytes.fromhex(stored["trust"]))
        proof = read_proof(bytes.fromhex(stored["proof"]))
        assert (trust, proof) == (synthetic.trust, synthetic.proof(stored["place"]))
        verdict = check(proof, trust, verify_as_is)
        assert {
            "trust": verdict.trust,
            "final_hour": verdict.final.hour,
            "final": verdict.final.block.hex(),
            "block": verdict.block.hex(),
            "proven": [*verdict.proven],
            "not_proven": [*verdict.not_proven],
        } == stored["verdict"]
