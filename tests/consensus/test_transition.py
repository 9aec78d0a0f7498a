"""Block validation: breaking any single rule raises a specific error and leaves the state unchanged."""

from collections.abc import Callable
from copy import deepcopy
from dataclasses import replace
from typing import Any, NamedTuple

import pytest
from blake3 import blake3

from consensus.blocks.block import (
    Block,
    BlockBody,
    BlockHeader,
    DoubleProposal,
    SignedHeader,
    body_digest,
    header_signable,
    sign_header,
)
from consensus.blocks.finality import DoubleVote, Point, SignedVote, sign_vote
from consensus.blocks.inclusion import InvalidBlockError, Rules, check_registration
from consensus.blocks.state import State, leaders
from consensus.blocks.transition import extend
from consensus.ids import Digest, NodeId
from consensus.members.admission import SignatureList, is_proof, pool_id
from consensus.members.report import SignedReport, report_signable
from consensus.params import DEVNET, SERVER_RANK
from consensus.reasons import Reason
from tests.consensus.clusters import LASTING, verify, verify_proof
from tests.consensus.pool_registrations import pool, sign_pool
from tests.consensus.worlds import NETWORK, ChainBuilder, key, named, sign_registration

SLOT = 10


class BlockContext(NamedTuple):
    """The context of a test block: seven founders, two epochs of history, and the third slot of the third epoch."""

    builder: ChainBuilder
    rules: Rules
    fork: State
    """The parent's grandparent; rank 2 published slot 5 on top of it."""
    parent: State

    @property
    def now(self) -> State:
        return self.builder.at(self.parent, SLOT)

    def block(self, rank: int = 0, **body: Any) -> Block:
        return self.builder.block(self.parent, SLOT, BlockBody(**body), rank)

    def header(self, **changes: Any) -> Block:
        """Return a block with a modified header, signed by the legitimate proposer."""
        block = self.block()
        return resigned(replace(block.header, **changes), block.header.entity, block.body)


def resigned(header: BlockHeader, by: bytes, body: BlockBody) -> Block:
    pair = next(pair for number in range(7) if (pair := key(number)).public == by)
    return Block(sign_header(header, pair, NETWORK), body)


def make_context(founders: int = 7, difficulty: int = 1) -> BlockContext:
    builder = ChainBuilder(founders, LASTING, difficulty)
    builder.rules = rules = Rules(builder.spec, verify, verify_proof)
    fork = builder.after(builder.after(builder.genesis, 1), 2, rank=3)
    reports = (builder.report(builder.at(fork, 5), 0, 0), builder.report(builder.at(fork, 5), 0, 1))
    fifth = builder.after(fork, 5, BlockBody(votes=builder.votes(builder.at(fork, 5)), reports=reports), rank=2)
    votes = builder.votes(builder.at(fifth, 9))[:-1]
    return BlockContext(builder, rules, fork, builder.after(fifth, 9, BlockBody(votes=votes)))


@pytest.fixture(scope="module")
def context() -> BlockContext:
    return make_context()


@pytest.fixture(scope="module")
def after_expulsion(context: BlockContext) -> BlockContext:
    """The context after voter 6 has been expelled and a new epoch has started; the next slot is 13, not SLOT."""
    state = context.builder.after(context.parent, SLOT, BlockBody(double_votes=(double_vote(context, 6),)))
    return context._replace(parent=context.builder.after(state, 12))


def double_vote(context: BlockContext, voter: int) -> DoubleVote:
    return DoubleVote(context.builder.vote(context.now, voter), context.builder.vote(context.now, voter, head=named(1)))


def double_proposal(context: BlockContext, entity: bytes | None = None, slot: int = SLOT) -> DoubleProposal:
    header = context.builder.header(context.parent, SLOT, BlockBody())
    header = replace(header, slot=slot, entity=header.entity if entity is None else entity)
    return DoubleProposal(
        resigned(header, header.entity, BlockBody()).signed,
        resigned(replace(header, payload=named(1)), header.entity, BlockBody()).signed,
    )


def other(context: BlockContext) -> bytes:
    """Return a leader other than the slot's first rank."""
    return leaders(context.builder.spec, context.now, SLOT)[1]


def vote(context: BlockContext, **changes: Any) -> SignedVote:
    good = context.builder.vote(context.now, 6)
    return sign_vote(replace(good.vote, **changes), key(6), NETWORK)


def report(context: BlockContext, *, epoch: int = 1, number: int = 0, **changes: Any) -> SignedReport:
    made = replace(context.builder.report(context.now, epoch, number).report, **changes)
    return SignedReport(made, key(number).sign_as_is(report_signable(made, NETWORK)))


def registration_of(context: BlockContext, number: int = 20, by: int | None = None, **changes: Any) -> Any:
    made = replace(context.builder.registration(context.now, number).registration, **changes)
    return sign_registration(made, key(number if by is None else by))


def uncle_header(context: BlockContext, rank: int, slot: int = 5) -> SignedHeader:
    """Return the header of a skipped rank in `slot`, on top of the fork."""
    return context.builder.block(context.fork, slot, rank=rank).signed


def mask_of(context: BlockContext, mask: int, signatures: int) -> Block:
    block = context.block()
    signed = SignatureList(mask, block.signed.signatures.signatures * signatures)
    return Block(replace(block.signed, signatures=signed), block.body)


NO_KEY = bytes(32)
BROKEN: dict[str, tuple[str, Callable[[BlockContext], Block]]] = {
    # the header
    "slot of the parent": ("not after its parent's slot", lambda p: p.header(slot=9)),
    "slot before the parent": ("not after its parent's slot", lambda p: p.header(slot=1)),
    "another rank": ("rank 1 of slot 10 belongs to another proposer", lambda p: p.header(rank=1)),
    "another's rank": (
        "rank 0 of slot 10 belongs to another proposer",
        lambda p: resigned(replace(p.block().header, entity=other(p)), other(p), BlockBody()),
    ),
    "the Server's rank": (
        "proposer is not registered",
        lambda p: p.header(rank=SERVER_RANK, entity=p.builder.nodes[1]),
    ),
    "a proof of another slot": (
        "invalid VRF proof",
        lambda p: p.header(proof=p.builder.header(p.parent, 11, BlockBody(), SERVER_RANK).proof),
    ),
    "another's signature": (
        "invalid proposer signature",
        lambda p: resigned(p.block().header, other(p), BlockBody()),
    ),
    "no signature": ("invalid proposer signature", lambda p: mask_of(p, 0, 0)),
    "a signature by nobody": ("invalid proposer signature", lambda p: mask_of(p, 3, 2)),
    "a signature more": ("invalid proposer signature", lambda p: mask_of(p, 1, 2)),
    "another state": ("wrong state digest", lambda p: p.header(state=p.fork.state)),
    # votes
    "a vote twice": ("duplicate vote", lambda p: p.block(votes=(vote(p), vote(p)))),
    "two votes": ("duplicate vote", lambda p: p.block(votes=(vote(p), vote(p, head=named(1))))),
    "a vote that is on the chain": ("duplicate vote", lambda p: p.block(votes=(p.builder.vote(p.now, 0),))),
    "a vote for another block": ("another checkpoint", lambda p: p.block(votes=(vote(p, target=named(1)),))),
    "a vote for an HOUR to come": ("another checkpoint", lambda p: p.block(votes=(vote(p, target_hour=3),))),
    "a vote for an HOUR long past": (
        "another checkpoint",
        lambda p: p.builder.block(p.parent, 16, BlockBody(votes=(vote(p),))),
    ),
    "a vote from another source": ("not justified", lambda p: p.block(votes=(vote(p, source=named(1)),))),
    "a vote from a later source": (
        "not justified",
        lambda p: p.block(votes=(vote(p, source_hour=2, source=p.now.checkpoint.block),)),
    ),
    "a vote for other voters": ("successors do not match", lambda p: p.block(votes=(vote(p, successors=named(1)),))),
    "a vote by a stranger": (
        "vote from a node that is not a voter",
        lambda p: p.block(votes=(sign_vote(replace(vote(p).vote, voter=NodeId(key(9).public)), key(9), NETWORK),)),
    ),
    "a vote signed by another": (
        "vote has an invalid signature",
        lambda p: p.block(votes=(sign_vote(vote(p).vote, key(5), NETWORK),)),
    ),
    # reports
    "a report too early": ("report is outside its inclusion window", lambda p: p.block(reports=(report(p, epoch=2),))),
    "a report too late": (
        "report is outside its inclusion window",
        lambda p: p.builder.block(p.parent, 16, BlockBody(reports=(report(p),))),
    ),
    "a report twice": ("duplicate report", lambda p: p.block(reports=(report(p), report(p)))),
    "a report that is on the chain": ("duplicate report", lambda p: p.block(reports=(report(p, epoch=0),))),
    "a report by a stranger": (
        "report from an unregistered node",
        lambda p: p.block(reports=(report(p, node=NodeId(key(9).public)),)),
    ),
    "a report signed by another": (
        "report has an invalid signature",
        lambda p: p.block(reports=(replace(report(p), signature=report(p, number=1).signature),)),
    ),
    "a statement for another root": (
        "statement has an invalid signature",
        lambda p: p.block(reports=(report(p, next=named(1)),)),
    ),
    "a statement of nobody": (
        "statement from a witness that was not selected",
        lambda p: p.block(reports=(report(p, mask=(1 << 7) - 1, said=report(p).report.said + bytes(72)),)),
    ),
    "a report with three of six witnesses": (
        "too few witness statements",
        lambda p: p.block(reports=(p.builder.report(p.now, 1, 0, silent=(0, 2, 4)),)),
    ),
    # registrations
    "a registration for this ERA": (
        "not for the next era",
        lambda p: p.block(registrations=(registration_of(p, era=0),)),
    ),
    "a registration for a far ERA": (
        "not for the next era",
        lambda p: p.block(registrations=(registration_of(p, era=2),)),
    ),
    "a registration twice": (
        "duplicate registration",
        lambda p: p.block(registrations=(registration_of(p), registration_of(p))),
    ),
    "a registration with a checkpoint to come": (
        "too old or on another branch",
        lambda p: p.block(registrations=(registration_of(p, checkpoint_hour=3),)),
    ),
    "a registration with another's checkpoint": (
        "too old or on another branch",
        lambda p: p.block(registrations=(registration_of(p, checkpoint=named(1)),)),
    ),
    "a registration without a key": (
        "invalid VRF key",
        lambda p: p.block(registrations=(registration_of(p, vrf_key=NO_KEY),)),
    ),
    "a registration signed by another": (
        "registration has an invalid signature",
        lambda p: p.block(registrations=(registration_of(p, by=21),)),
    ),
    "a pool for this ERA": ("not for the next era", lambda p: p.block(pools=(sign_pool(pool(era=0)),))),
    "a pool twice": ("duplicate registration", lambda p: p.block(pools=(sign_pool(pool()), sign_pool(pool())))),
    "a pool without a key": ("invalid VRF key", lambda p: p.block(pools=(sign_pool(pool(vrf_key=NO_KEY)),))),
    "a pool signed by one of two": (
        "registration has an invalid signature",
        lambda p: p.block(pools=(sign_pool(pool(), 31),)),
    ),
    # evidence
    "one vote as two": (
        "no conflicting messages",
        lambda p: p.block(double_votes=(DoubleVote(vote(p), vote(p)),)),
    ),
    "votes of two voters": (
        "no conflicting messages",
        lambda p: p.block(double_votes=(DoubleVote(vote(p), p.builder.vote(p.now, 0, head=named(1))),)),
    ),
    "votes that somebody else signed": (
        "not signed by the accused",
        lambda p: p.block(double_votes=(DoubleVote(vote(p), sign_vote(vote(p, head=named(1)).vote, key(5), NETWORK)),)),
    ),
    "votes of a stranger": (
        "not signed by the accused",
        lambda p: p.block(
            double_votes=(
                DoubleVote(
                    *(
                        sign_vote(replace(vote(p, head=named(head)).vote, voter=NodeId(key(9).public)), key(9), NETWORK)
                        for head in (0, 1)
                    )
                ),
            )
        ),
    ),
    "evidence twice": ("already expelled", lambda p: p.block(double_votes=(double_vote(p, 6), double_vote(p, 6)))),
    "one header as two": (
        "no conflicting messages",
        lambda p: p.block(double_proposals=(DoubleProposal(p.block().signed, p.block().signed),)),
    ),
    "headers of two slots": (
        "no conflicting messages",
        lambda p: p.block(double_proposals=(DoubleProposal(p.header(slot=11).signed, p.block().signed),)),
    ),
    "headers that somebody else signed": (
        "not signed by the accused",
        lambda p: p.block(
            double_proposals=(
                DoubleProposal(
                    p.block().signed,
                    resigned(replace(p.block().header, payload=named(1)), other(p), BlockBody()).signed,
                ),
            )
        ),
    ),
    "headers of an HOUR that is not known": (
        "not signed by the accused",
        lambda p: p.block(double_proposals=(double_proposal(p, slot=1 << 60),)),
    ),
    "headers of one who has voted twice": (
        "already expelled",
        lambda p: p.block(
            double_votes=(double_vote(p, 6),), double_proposals=(double_proposal(p, p.builder.nodes[6]),)
        ),
    ),
    # uncles
    "an uncle of the rank that published": ("rank was skipped", lambda p: p.block(uncles=(uncle_header(p, 2),))),
    "an uncle of an empty slot": ("rank was skipped", lambda p: p.block(uncles=(uncle_header(p, 0, 6),))),
    "an uncle twice": ("duplicate uncle", lambda p: p.block(uncles=(uncle_header(p, 1), uncle_header(p, 1)))),
    "an uncle of another's rank": (
        "uncle has an invalid header",
        lambda p: p.block(
            uncles=(
                resigned(
                    replace(uncle_header(p, 0).header, rank=1), uncle_header(p, 0).header.entity, BlockBody()
                ).signed,
            )
        ),
    ),
    "an uncle after nine slots": (
        "rank was skipped",
        lambda p: p.builder.block(p.parent, 14, BlockBody(uncles=(uncle_header(p, 0),))),
    ),
}


@pytest.mark.parametrize("name", BROKEN)
def test_rule_violation_is_named_and_leaves_state_unchanged(context: BlockContext, name: str) -> None:
    sentence, made = BROKEN[name]
    block, before = made(context), deepcopy(context.parent)
    with pytest.raises(InvalidBlockError, match=sentence):
        extend(context.rules, context.parent, block)
    assert context.parent == before


def test_valid_block_with_every_record_type_is_applied(context: BlockContext) -> None:
    evidence = double_vote(context, 5)
    block = context.block(
        votes=(vote(context),),
        reports=(report(context), report(context, epoch=0, number=2)),
        registrations=(registration_of(context),),
        pools=(sign_pool(pool()),),
        double_votes=(evidence,),
        double_proposals=(double_proposal(context),),
        uncles=(uncle_header(context, 1), uncle_header(context, 0)),
        payload=b"anything",
    )
    before = deepcopy(context.parent)
    state = extend(context.rules, context.parent, block)
    assert context.parent == before
    assert (state.slot, state.height, state.rank) == (SLOT, context.parent.height + 1, 0)
    assert state.happened.votes[2, context.builder.nodes[6]] == Point(1, context.now.checkpoint.points[1])
    assert {context.builder.nodes[0], context.builder.nodes[2]} == {node for _, node in state.happened.reports}
    assert {one.includer for one in state.happened.reports.values()} == {block.header.entity}
    assert [*state.happened.registrations] == [key(20).public]
    assert [*state.happened.pools] == [pool_id(pool(), NETWORK)]
    assert state.happened.expelled == (context.builder.nodes[5], block.header.entity)
    assert next(one for one in state.published if one.slot == 5).uncles == (1, 0)
    with pytest.raises(InvalidBlockError, match="duplicate uncle"):
        extend(context.rules, state, context.builder.block(state, 11, BlockBody(uncles=(uncle_header(context, 1),))))
    for slot in (11, 13):  # in this epoch and in the next
        for body in (BlockBody(registrations=(registration_of(context),)), BlockBody(pools=(sign_pool(pool()),))):
            with pytest.raises(InvalidBlockError, match="duplicate registration"):
                extend(context.rules, state, context.builder.block(state, slot, body, SERVER_RANK))
        with pytest.raises(InvalidBlockError, match="duplicate report"):
            again = BlockBody(reports=(report(context),))
            extend(context.rules, state, context.builder.block(state, slot, again, SERVER_RANK))
        with pytest.raises(InvalidBlockError, match="already expelled"):
            again = BlockBody(double_votes=(evidence,))
            extend(context.rules, state, context.builder.block(state, slot, again, SERVER_RANK))


EXPELLED_CASES: dict[str, tuple[str, Callable[[BlockContext, State], BlockBody]]] = {
    "vote": ("not a voter", lambda p, state: BlockBody(votes=(p.builder.vote(state, 6),))),
    "report": (
        "report from an unregistered node",
        lambda p, state: BlockBody(reports=(p.builder.report(state, 2, 6),)),
    ),
    "registration": (
        "from an expelled node",
        lambda p, state: BlockBody(registrations=(p.builder.registration(state, 6),)),
    ),
    "evidence": ("already expelled", lambda p, _: BlockBody(double_votes=(double_vote(p, 6),))),
    "header": ("already expelled", lambda p, _: BlockBody(double_proposals=(double_proposal(p, p.builder.nodes[6]),))),
}


@pytest.mark.parametrize("what", EXPELLED_CASES)
def test_records_of_expelled_node_are_rejected(after_expulsion: BlockContext, what: str) -> None:
    sentence, body = EXPELLED_CASES[what]
    block = after_expulsion.builder.block(
        after_expulsion.parent,
        13,
        body(after_expulsion, after_expulsion.builder.at(after_expulsion.parent, 13)),
        SERVER_RANK,
    )
    with pytest.raises(InvalidBlockError, match=sentence):
        extend(after_expulsion.rules, after_expulsion.parent, block)


def test_expelled_node_cannot_propose_even_if_elected(after_expulsion: BlockContext) -> None:
    outcast = after_expulsion.builder.nodes[6]
    drawn = {
        slot: leaders(after_expulsion.builder.spec, after_expulsion.builder.at(after_expulsion.parent, slot), slot)
        for slot in range(13, 20)
    }
    slot = next(slot for slot, who in drawn.items() if outcast in who)
    with pytest.raises(InvalidBlockError, match="proposer is not registered"):
        after_expulsion.builder.after(after_expulsion.parent, slot, rank=drawn[slot].index(outcast))
    after = after_expulsion.builder.at(after_expulsion.parent, 24)
    assert outcast not in after.checkpoint.weights
    assert all(outcast not in leaders(after_expulsion.builder.spec, after, slot) for slot in range(24, 28))


def test_expelled_pool_cannot_register_again(context: BlockContext) -> None:
    at = replace(context.now.checkpoint, expelled={pool_id(pool(), NETWORK): 1})
    parent = replace(context.parent, recent=(*context.parent.recent[:-1], at))
    with pytest.raises(InvalidBlockError, match="from an expelled node"):
        extend(context.rules, parent, context.block(pools=(sign_pool(pool()),)))


def test_registration_without_enough_work_is_rejected() -> None:
    context = make_context(difficulty=1 << 30)
    with pytest.raises(InvalidBlockError, match="below the minimum difficulty"):
        extend(context.rules, context.parent, context.block(registrations=(registration_of(context),)))


def test_work_valid_in_another_era_is_not_blamed() -> None:
    context = make_context(difficulty=2)
    one = registration_of(context).registration
    enough = next(
        nonce
        for nonce in (number.to_bytes(16, "big") for number in range(99))
        if is_proof(NETWORK, one.node, one.checkpoint, nonce, 2)
    )
    signed = registration_of(context, nonce=enough)
    assert check_registration(context.rules, context.now, signed) is None
    harder = replace(context.now.checkpoint, difficulty=1 << 60)
    now = replace(context.now, recent=(*context.now.recent[:-1], harder))
    assert check_registration(context.rules, now, signed) is Reason.NO_WORK


def test_rank_beyond_number_of_founders_has_no_proposer() -> None:
    builder = ChainBuilder(3, LASTING)
    block = builder.block(builder.genesis, 1)
    header = replace(block.header, rank=3)
    with pytest.raises(InvalidBlockError, match="rank 3 of slot 1"):
        extend(builder.rules, builder.genesis, resigned(header, header.entity, block.body))


def test_signature_checks_are_bounded_by_block_content(context: BlockContext) -> None:
    asked: list[bytes] = []

    def counted(public: bytes, signature: bytes, message: bytes) -> bool:
        asked.append(signature)
        return verify(public, signature, message)

    rules = Rules(context.rules.spec, counted, verify_proof)
    costs: dict[str, tuple[Any, int]] = {
        "votes": ((vote(context),), 1),
        "reports": ((report(context),), 1 + 6),
        "registrations": ((registration_of(context),), 1),
        "pools": ((sign_pool(pool()),), 2),
        "double_votes": ((double_vote(context, 6),), 2),
        "double_proposals": ((double_proposal(context),), 2),
        "uncles": ((uncle_header(context, 0),), 1),
    }
    for name, (carried, cost) in costs.items():
        asked.clear()
        extend(rules, context.parent, context.block(0, **{name: carried}))
        assert len(asked) == 1 + cost, name
    spam = tuple(
        DoubleVote(vote(context), sign_vote(vote(context, head=named(n)).vote, key(5), NETWORK)) for n in range(9)
    )
    asked.clear()
    with pytest.raises(InvalidBlockError):
        extend(rules, context.parent, context.block(double_votes=spam))
    assert len(asked) == 3  # validation stops at the first invalid record


def test_miss_is_charged_after_busy_block_without_uncle_in_eight_slots(context: BlockContext) -> None:
    """Rank 3 published an empty block in slot 2, and rank 2 a busy block in slot 5."""
    builder = context.builder
    zero, one, *_ = next(published.drawn for published in context.parent.published if published.slot == 5)
    assert 2 in {published.slot for published in context.parent.published}
    at_13 = builder.after(context.parent, 13)
    assert (at_13.happened.misses, at_13.published[0].slot) == ({}, 5)
    assert builder.after(context.parent, 14).happened.misses == {zero: 1, one: 1}
    saved = builder.after(context.parent, 13, BlockBody(uncles=(uncle_header(context, 1),)))
    assert builder.after(saved, 14).happened.misses == {zero: 1}
    both = builder.after(context.parent, 13, BlockBody(uncles=(uncle_header(context, 1), uncle_header(context, 0))))
    assert builder.after(both, 14).happened.misses == {}
    charged = builder.at(builder.after(saved, 14), 16).checkpoint
    assert charged.misses == {zero: (3,)}


def finalised(founders: int, *sides: tuple[int, ...]) -> tuple[ChainBuilder, list[State]]:
    """Return one branch per side, each with that side's votes in the first two epochs."""
    builder = ChainBuilder(founders, LASTING)
    builder.rules = Rules(builder.spec, verify, verify_proof)
    made = []
    for rank, side in enumerate(sides):
        state = builder.after(builder.genesis, 1, rank=rank)
        for slot in (5, 9):
            votes = builder.votes(builder.at(state, slot))
            state = builder.after(state, slot, BlockBody(votes=tuple(votes[voter] for voter in side)))
        made.append(state)
    return builder, made


def test_conflicting_finality_needs_a_third_to_equivocate_and_expels_them() -> None:
    builder, (one, other) = finalised(7, (0, 1, 2, 3, 4), (2, 3, 4, 5, 6))
    assert one.final.hour == other.final.hour == 1
    assert one.final.block != other.final.block
    votes: dict[int, list[SignedVote]] = {voter: [] for voter in range(7)}
    for side in ((0, 1, 2, 3, 4), (2, 3, 4, 5, 6)):
        start = builder.after(builder.genesis, 1, rank=int(side[0] > 0))
        for voter in side:
            votes[voter].append(builder.vote(builder.at(start, 5), voter))
    evidence = tuple(DoubleVote(*both) for both in votes.values() if len(both) == 2)
    assert 3 * len(evidence) > 7
    for branch in (one, other):
        after = builder.at(builder.after(branch, 10, BlockBody(double_votes=evidence)), 12)
        assert {*after.checkpoint.expelled} == {*builder.nodes[2:5]}
        assert {*after.checkpoint.weights} == {*builder.nodes[:2], *builder.nodes[5:]}
        assert {*after.checkpoint.expelled.values()} == {2}


def test_with_fewer_equivocators_only_one_branch_finalises() -> None:
    _, (one, other) = finalised(7, (0, 1, 2, 3, 4), (3, 4, 5, 6))
    assert (one.final.hour, other.final.hour) == (1, 0)


def test_below_seven_voters_fallback_proposer_can_finalise_two_branches() -> None:
    builder, (one, other) = finalised(5, (0, 1, 2), (0, 3, 4))
    assert one.final.hour == other.final.hour == 1
    assert one.final.block != other.final.block
    _, (with_server, without) = finalised(5, (0, 1, 2), (1, 2, 3, 4))
    assert (with_server.final.hour, without.final.hour) == (1, 0)
    assert builder.spec.server == builder.nodes[0]


def test_source_is_finalised_only_by_justifying_the_next_epoch() -> None:
    builder = ChainBuilder(7, LASTING)
    builder.rules = Rules(builder.spec, verify, verify_proof)
    first = builder.after(builder.genesis, 1)
    state = builder.after(first, 5, BlockBody(votes=builder.votes(builder.at(first, 5))))
    assert (state.justified.hour, state.final.hour) == (1, 0)
    skipped = builder.after(state, 13, BlockBody(votes=builder.votes(builder.at(state, 13))))
    assert (skipped.justified.hour, skipped.final.hour) == (3, 0)
    assert sorted(skipped.happened.justified) == [0, 1, 3]
    joined = builder.after(skipped, 17, BlockBody(votes=builder.votes(builder.at(skipped, 17))))
    assert (joined.justified.hour, joined.final.hour) == (4, 3)
    assert sorted(joined.happened.justified) == [3, 4]
    assert joined.at_final.point == joined.final


def test_votes_of_previous_epoch_count_and_older_ones_are_rejected() -> None:
    builder = ChainBuilder(3, LASTING)
    builder.rules = Rules(builder.spec, verify, verify_proof)
    first = builder.after(builder.genesis, 1)
    votes = builder.votes(builder.at(first, 5))
    part = builder.after(first, 5, BlockBody(votes=votes[1:]))
    assert part.justified.hour == 0  # the fallback proposer has not voted
    late = builder.after(part, 9, BlockBody(votes=votes[:1]))
    assert late.justified.hour == 1
    assert late.links == {(Point(0, builder.genesis.id), Point(1, first.id)): frozenset(builder.nodes)}
    with pytest.raises(InvalidBlockError, match="another checkpoint"):
        builder.after(part, 12, BlockBody(votes=votes[:1]))


def test_pool_proposes_with_multisig_and_is_expelled_as_a_whole() -> None:
    builder = ChainBuilder(3, DEVNET)
    builder.rules = Rules(builder.spec, verify, verify_proof)
    name = pool_id(pool(), NETWORK)
    start = builder.at(builder.genesis, 1)
    registrations = (
        builder.registration(start, 0),
        builder.registration(start, 1, name),
        builder.registration(start, 2, name),
    )
    state = builder.after(builder.genesis, 1, BlockBody(registrations=registrations, pools=(sign_pool(pool()),)))
    builder.keys = {**builder.keys, name: key(30)}
    slot, rank = next(
        (slot, leaders(builder.spec, builder.at(state, slot), slot).index(name))
        for slot in range(20, 24)
        if name in leaders(builder.spec, builder.at(state, slot), slot)
    )
    assert builder.at(state, 20).checkpoint.registry.era == 1
    assert set(leaders(builder.spec, builder.at(state, slot), slot)) == {builder.nodes[0], name}
    header = builder.header(state, slot, BlockBody(), rank)

    def sign(one: BlockHeader, *numbers: int) -> SignedHeader:
        mask = sum(1 << (number - 30) for number in numbers)
        message = header_signable(one, NETWORK)
        return SignedHeader(one, SignatureList(mask, tuple(key(number).sign_as_is(message) for number in numbers)))

    with pytest.raises(InvalidBlockError, match="invalid proposer signature"):
        extend(builder.rules, state, Block(sign(header, 30), BlockBody()))
    led = extend(builder.rules, state, Block(sign(header, 30, 31), BlockBody()))
    assert led.publishers[-1] == (slot, name)
    second = replace(header, payload=Digest(blake3(b"x").digest()))
    body = BlockBody(double_proposals=(DoubleProposal(sign(header, 30, 31), sign(second, 30, 31)),))
    assert builder.after(led, slot + 1, body, SERVER_RANK).happened.expelled == (name,)
    half = BlockBody(double_proposals=(DoubleProposal(sign(header, 30, 31), sign(second, 31)),))
    with pytest.raises(InvalidBlockError, match="not signed by the accused"):
        builder.after(led, slot + 1, half, SERVER_RANK)


def test_header_commits_to_body_digest(context: BlockContext) -> None:
    block = context.block(votes=(vote(context),))
    assert block.header.body == body_digest(block.body) != body_digest(BlockBody())
