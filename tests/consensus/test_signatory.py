"""A node's signing duties: on schedule, with the key known to its branch, and never conflicting with any of its
keys.
"""

from collections.abc import Collection
from dataclasses import replace

import pytest

from consensus.blocks.actions import ConsensusAction, DoubleHeard, DutyDone, Keep, Notify, Prove, Silent, Wake
from consensus.blocks.block import Block, BlockBody, sign_header
from consensus.blocks.finality import sign_vote
from consensus.blocks.inclusion import Rules
from consensus.blocks.state import State, leaders
from consensus.blocks.transition import extend
from consensus.ids import Digest, Millis
from consensus.machine.pools import RecordPools
from consensus.machine.signatory import IN_DOUBT, SILENCE, Signatory
from consensus.machine.signing_journal import FRESH, SigningJournal, journal_key
from consensus.params import SERVER_RANK
from consensus.records import pack, unpack
from consensus.signing import EraKeys
from tests.consensus.clusters import EMPTY, LASTING, Cluster
from tests.consensus.worlds import NETWORK, key, named

CLUSTER = Cluster(3)
V = CLUSTER.builder
V.rules = CLUSTER.rules
FIRST = V.after(V.genesis, 1)
STATE = V.at(FIRST, 6)


def signatory(
    number: int = 0, since: int = 0, rows: dict[tuple[str, tuple[str, Digest]], bytes] | None = None
) -> Signatory:
    return Signatory(CLUSTER.spec, CLUSTER.own(number), rows or {}, since)


def silent_until(keep: ConsensusAction) -> int:
    """Return the last epoch in which signing is suspended."""
    assert isinstance(keep, Keep)
    assert (keep.table, keep.key) == ("journal", SILENCE)
    assert keep.value is not None
    journal = unpack(SigningJournal, keep.value)
    assert journal.slot == journal.target_hour * 4 + 3
    return journal.target_hour


def pools_with_votes() -> RecordPools:
    made = RecordPools()
    for vote in V.votes(STATE):
        made.add_vote(vote)
    return made


def state_with_other_key(number: int, era: int = 1) -> State:
    """Return the same slot's state on a branch where a voter has a different era key."""
    at = STATE.checkpoint
    other = key(1_000 * era + number).public
    voters = tuple(voter._replace(key=other) if voter.node == V.nodes[number] else voter for voter in at.voters)
    members = {**at.registry.members}
    members[V.nodes[number]] = members[V.nodes[number]]._replace(era_key=other)
    registry = at.registry._replace(members=members)
    return replace(STATE, recent=(*STATE.recent[:-1], replace(at, voters=voters, registry=registry)))


def test_proposals_are_scheduled_by_rank_and_vote_from_assigned_slot() -> None:
    start = Millis(1_000)
    wakes: list[list[Wake]] = []
    for number in range(3):
        made = []
        for slot in range(4, 8):
            state = V.at(FIRST, slot)
            drawn = leaders(CLUSTER.spec, state, slot)
            due = [one for one in signatory(number).schedule_duties(state, slot, drawn, start) if isinstance(one, Wake)]
            ranks = [drawn.index(V.nodes[number]), *([SERVER_RANK] if number == 0 else [])]
            proposals = [Wake(("propose", slot, rank), Millis(start + rank * LASTING.rank_ms)) for rank in ranks]
            assert due[: len(ranks)] == proposals
            made += due[len(ranks) :]
        wakes.append(made)
    for made in wakes:
        assert all(one.at == start + LASTING.vote_ms for one in made)
        slots = [one.key[1] for one in made]
        # starts in neither the first nor the last slot, and repeats until the vote is cast
        assert slots in ([5, 6, 7], [6, 7])


def test_freshly_started_or_duplicated_node_signs_nothing() -> None:
    drawn = leaders(CLUSTER.spec, STATE, 6)
    for since in (5, 6, 9):
        assert signatory(since=since).schedule_duties(STATE, 6, drawn, Millis(0)) == []
        assert signatory(since=since).register(STATE, 6, 1) == []
    me = signatory()
    me.stop()
    assert me.schedule_duties(STATE, 6, drawn, Millis(0)) == []
    assert me.vote(STATE, FIRST.id) == (None, [])
    assert me.propose(CLUSTER.rules, RecordPools(), STATE, 6, SERVER_RANK, named(0), b"") == (None, [])


def test_vote_uses_highest_justified_source_and_is_cast_once() -> None:
    me = signatory(1)
    vote, (keep, reported) = me.vote(STATE, FIRST.id)
    assert vote == V.vote(STATE, 1, head=FIRST.id)
    assert isinstance(keep, Keep)
    assert (keep.table, keep.key) == ("journal", journal_key(V.nodes[1]))
    assert keep.value is not None
    assert unpack(SigningJournal, keep.value).target_hour == 1
    assert reported == Notify(DutyDone("vote", 1))
    assert me.vote(STATE, FIRST.id) == (None, [])
    assert not [one for one in me.schedule_duties(V.at(FIRST, 7), 7, (), Millis(0)) if isinstance(one, Wake)]
    row = {("journal", journal_key(V.nodes[1])): keep.value}
    assert signatory(1, rows=row).vote(STATE, named(1)) == (None, [])
    assert signatory(1, rows=row).vote(V.at(FIRST, 9), FIRST.id)[0] is not None


def test_no_conflict_with_messages_signed_by_another_key_of_the_node() -> None:
    """A node has different keys on branches with different registries, and evidence covers all of them."""
    other = state_with_other_key(1)
    assert CLUSTER.own(1).new_keys(1).signing == key(1_001)
    me = signatory(1)
    vote, (keep, _) = me.vote(STATE, FIRST.id)
    assert vote is not None
    assert me.vote(other, FIRST.id) == (None, [])
    assert isinstance(keep, Keep)
    assert keep.value is not None
    again = signatory(1, rows={("journal", journal_key(V.nodes[1])): keep.value})
    assert again.vote(other, FIRST.id) == (None, [])
    high = unpack(SigningJournal, keep.value)
    ahead = replace(high, source_hour=1, target_hour=0)
    assert signatory(1, rows={("journal", journal_key(V.nodes[1])): pack(ahead)}).vote(other, named(1)) == (None, [])
    assert signatory(1).vote(other, FIRST.id)[0] is not None
    block, _ = me.propose(CLUSTER.rules, pools_with_votes(), STATE, 6, 0, Digest(EMPTY), b"")
    assert block is not None
    assert me.propose(CLUSTER.rules, pools_with_votes(), other, 6, 0, Digest(EMPTY), b"") == (None, [])


def test_only_fallback_proposer_publishes_empty_block() -> None:
    for number in range(3):
        rank = leaders(CLUSTER.spec, STATE, 6).index(V.nodes[number])
        assert signatory(number).propose(CLUSTER.rules, RecordPools(), STATE, 6, rank, Digest(EMPTY), b"") == (None, [])
        block, (keep, reported) = signatory(number).propose(
            CLUSTER.rules, pools_with_votes(), STATE, 6, rank, Digest(EMPTY), b""
        )
        assert block is not None
        assert len(block.body.votes) == 3
        assert extend(CLUSTER.rules, FIRST, block).slot == 6
        assert isinstance(keep, Keep)
        assert reported == Notify(DutyDone("block", 6))
    block, _ = signatory(0).propose(CLUSTER.rules, RecordPools(), STATE, 6, SERVER_RANK, Digest(EMPTY), b"")
    assert block is not None
    assert extend(CLUSTER.rules, FIRST, block).rank == SERVER_RANK


def test_never_signs_two_blocks_in_one_slot_at_any_rank() -> None:
    me = signatory(0)
    assert me.propose(CLUSTER.rules, pools_with_votes(), STATE, 6, 0, Digest(EMPTY), b"")[0] is not None
    assert me.propose(CLUSTER.rules, RecordPools(), STATE, 6, SERVER_RANK, Digest(EMPTY), b"") == (None, [])
    assert me.propose(CLUSTER.rules, RecordPools(), V.at(FIRST, 5), 5, SERVER_RANK, Digest(EMPTY), b"") == (None, [])


def test_node_without_keys_or_registration_signs_nothing() -> None:
    stranger = signatory(7)
    assert stranger.vote(STATE, FIRST.id) == (None, [])
    assert stranger.propose(CLUSTER.rules, RecordPools(), STATE, 6, 0, named(0), b"") == (None, [])
    lost = Signatory(CLUSTER.spec, replace(CLUSTER.own(1), keys_of=lambda _: None), {}, 0)
    assert lost.vote(STATE, FIRST.id) == (None, [])
    assert lost.propose(CLUSTER.rules, RecordPools(), STATE, 6, 0, named(0), b"") == (None, [])


def test_registration_is_retried_each_epoch_until_included() -> None:
    me = signatory(1)
    (first,) = me.register(STATE, 6, 1)
    assert first == Prove(1, STATE.checkpoint.block, STATE.checkpoint.difficulty)
    assert me.register(STATE, 7, 2) == []
    (second,) = me.register(V.at(FIRST, 9), 9, 3)
    assert isinstance(second, Prove)
    assert me.finish_registration(1, bytes(16)) is None  # superseded
    signed = me.finish_registration(3, b"n" * 16)
    assert signed is not None
    assert (signed.registration.nonce, signed.registration.capacity) == (b"n" * 16, 7)
    assert me.finish_registration(3, bytes(16)) is None
    done = V.after(FIRST, 9, BlockBody(registrations=(signed,)))
    assert signatory(1).register(V.at(done, 10), 10, 1) == []
    assert signatory(1).register(V.at(done, 13), 13, 1) == []


def test_no_registration_in_last_two_epochs_of_era() -> None:
    spec = replace(CLUSTER.spec, params=replace(CLUSTER.spec.params, era_hours=5, month_hours=5))
    tried = []
    for epoch in range(12):
        me = Signatory(spec, CLUSTER.own(1), {}, 0)
        at = replace(STATE.checkpoint, epoch=epoch)
        if me.register(replace(STATE, recent=(*STATE.recent[:-1], at)), epoch * 4 + 9, 1):
            tried.append(epoch)
    assert tried == [0, 1, 2, 5, 6, 7, 10, 11]


def test_restored_keys_wait_a_full_epoch_before_signing_across_restarts() -> None:
    def after(slot: int, rows: dict[tuple[str, tuple[str, Digest]], bytes]) -> tuple[bool, bool]:
        """Return whether the node votes and whether it proposes in a slot."""
        me, state = restored(since=slot - 2, rows=rows), V.at(FIRST, slot)
        me.trusts_branch = True  # even that does not shorten the suspension
        vote, _ = me.vote(state, FIRST.id)
        block, _ = me.propose(CLUSTER.rules, pools_with_votes(), state, slot, SERVER_RANK, Digest(EMPTY), b"")
        return vote is not None, block is not None

    def restored(since: int, rows: dict[tuple[str, tuple[str, Digest]], bytes]) -> Signatory:
        return Signatory(CLUSTER.spec, replace(CLUSTER.own(0), has_signed=True), rows, since)

    for since in (4, 7):
        (silence,) = restored(since, {}).start()
        assert silent_until(silence) == 2
        assert isinstance(silence, Keep)
        assert silence.value is not None
        rows = {("journal", SILENCE): silence.value}
        assert restored(since + 3, rows).start() == []
        assert [after(slot, rows) for slot in (7, 8, 11, 12)] == [(False, False)] * 3 + [(True, True)]
    assert Signatory(CLUSTER.spec, CLUSTER.own(0), {}, 4).start() == []


def test_restored_node_reports_suspension_once_and_waits_for_a_block() -> None:
    me = Signatory(CLUSTER.spec, replace(CLUSTER.own(0), has_signed=True), {}, 4)
    me.start()
    alone = V.at(V.genesis, 40)
    assert me.schedule_duties(alone, 40, (), Millis(0)) == [Notify(Silent(0))]
    assert me.schedule_duties(alone, 41, (), Millis(0)) == []
    assert me.schedule_duties(V.at(FIRST, 40), 40, (), Millis(0)) != []
    again = Signatory(CLUSTER.spec, replace(CLUSTER.own(0), has_signed=True), {}, 4)
    again.start()
    assert again.schedule_duties(V.at(FIRST, 8), 8, (), Millis(0)) == [Notify(Silent(3))]


@pytest.mark.parametrize("is_restored", [False, True])
def test_restart_before_the_first_signature_is_no_restore(is_restored: bool) -> None:
    own = CLUSTER.own(1)
    me = Signatory(CLUSTER.spec, replace(own, has_signed=is_restored), {}, 0)
    out = me.start() + me.register(state_with_other_key(1, era=7), 6, 1)
    rows = {(one.table, one.key): one.value for one in out if isinstance(one, Keep) and one.value}
    assert [*rows] == [("journal", SILENCE if is_restored else journal_key(own.identity.public))]

    again = Signatory(CLUSTER.spec, replace(own, has_signed=True), rows, 4)
    assert again.start() == []
    assert (again.vote(STATE, FIRST.id)[0] is None) == is_restored
    without_chain = Signatory(CLUSTER.spec, replace(own, has_signed=True), rows, 4)
    assert without_chain.silence(V.at(V.genesis, 40)) == Silent(0)


@pytest.mark.parametrize(
    ("source", "is_in_doubt", "silence"), [(0, False, None), (1, False, Silent(0)), (0, True, Silent(0))]
)
def test_repaired_voter_without_blocks_starts_no_second_chain(source, is_in_doubt, silence):
    rows = {("journal", journal_key(V.nodes[0])): pack(replace(FRESH, source_hour=source, target_hour=2))}
    if is_in_doubt:
        rows["journal", SILENCE] = IN_DOUBT
    me = Signatory(CLUSTER.spec, replace(CLUSTER.own(0), has_signed=True), rows, 12)
    assert [silent_until(row) for row in me.start()] == ([4] if is_in_doubt else [])
    assert me.silence(V.at(V.genesis, 40)) == silence
    assert me.unconfirmed(V.at(V.genesis, 40)) == (silence is not None)
    assert me.silence(V.at(FIRST, 40)) is None


def test_unreferenced_era_keys_are_retired() -> None:
    reported: list[Collection[bytes]] = []
    me = Signatory(CLUSTER.spec, replace(CLUSTER.own(1), retire=reported.append), {}, 0)
    at = STATE.checkpoint
    other = replace(
        at,
        successors=tuple(one._replace(key=b"s" * 32) for one in at.voters),
        electors=tuple(one._replace(key=b"e" * 32) for one in at.voters),
    )
    me.register(replace(STATE, recent=(*STATE.recent[:-1], other)), 6, 1)
    assert reported == [{V.nodes[1], b"s" * 32, b"e" * 32}]


@pytest.mark.parametrize(("eras_since_final", "retires"), [(1, True), (2, False)])
def test_era_keys_are_kept_on_a_branch_without_recent_finality(eras_since_final: int, retires: bool) -> None:
    reported: list[Collection[bytes]] = []
    me = Signatory(CLUSTER.spec, replace(CLUSTER.own(1), retire=reported.append), {}, 0)
    at = STATE.checkpoint
    later = replace(at, registry=at.registry._replace(era=STATE.at_final.registry.era + eras_since_final))
    assert me.register(replace(STATE, recent=(*STATE.recent[:-1], later)), 6, 1)
    assert bool(reported) == retires


@pytest.mark.parametrize("has_key", [True, False])
def test_missing_era_key_extends_the_key_search_even_without_a_registration(has_key: bool) -> None:
    own = CLUSTER.own(1)
    asked: list[int] = []

    def new_keys(era: int) -> EraKeys:
        asked.append(era)
        return own.new_keys(era)

    listening = Signatory(CLUSTER.spec, replace(own, new_keys=new_keys), {}, 6)
    assert listening.register(STATE if has_key else state_with_other_key(1, era=7), 6, 1) == []
    assert asked == ([] if has_key else [STATE.checkpoint.registry.era + 1])


@pytest.mark.parametrize("since", [0, 4, 9])
def test_own_old_vote_is_journalled_and_new_one_reveals_duplicate(since: int) -> None:
    me = signatory(1, since=since)
    vote = V.vote(STATE, 1)
    doing = me.observe_vote(V.nodes[1], vote)
    if since == 0:  # started before epoch 1
        silence, reported = doing
        assert reported == Notify(DoubleHeard("vote"))
        assert silent_until(silence) == 2
        assert me.is_doubled
        assert me.observe_vote(V.nodes[1], V.vote(V.at(FIRST, 9), 1)) == []
    else:
        keep, silence = doing
        assert isinstance(keep, Keep)
        assert silent_until(silence) == since // 4 + 1, "the whole HOUR after the one in which it began"
        assert me.observe_vote(V.nodes[1], vote) == []
        assert me.vote(STATE, named(1)) == (None, [])
        assert not me.is_doubled
    assert me.observe_vote(V.nodes[2], V.vote(STATE, 2)) == []


@pytest.mark.parametrize("what", ["vote", "block"])
@pytest.mark.parametrize(("is_restored", "is_confirmed"), [(True, False), (True, True), (False, False)])
def test_restored_node_reports_a_duplicate_only_by_a_confirmed_clock(
    what: str, is_restored: bool, is_confirmed: bool
) -> None:
    me = Signatory(CLUSTER.spec, replace(CLUSTER.own(1), has_signed=is_restored), {}, 0)
    me.start()
    me.is_clock_confirmed = is_confirmed
    block = V.block(FIRST, 6, BlockBody(), leaders(CLUSTER.spec, STATE, 6).index(V.nodes[1]))
    doing = me.observe_vote(V.nodes[1], V.vote(STATE, 1)) if what == "vote" else me.observe_block(STATE, block)
    assert me.is_doubled == (is_confirmed or not is_restored)
    assert silent_until(doing[0 if me.is_doubled else 1]) == 2
    assert me.vote(STATE, named(1)) == (None, [])


def test_node_recognises_own_header_and_votes_in_blocks() -> None:
    rank = leaders(CLUSTER.spec, STATE, 6).index(V.nodes[1])
    block = V.block(FIRST, 6, BlockBody(votes=V.votes(STATE)), rank)
    after = extend(CLUSTER.rules, FIRST, block)
    old = signatory(1, since=8)
    header, _, vote, _ = old.observe_block(after, block)
    assert isinstance(header, Keep)
    assert isinstance(vote, Keep)
    assert vote.value is not None
    journal = unpack(SigningJournal, vote.value)
    assert (journal.slot, journal.target_hour) == (6, 1)
    assert old.propose(CLUSTER.rules, pools_with_votes(), STATE, 6, rank, named(0), b"") == (None, [])
    assert old.vote(STATE, named(1)) == (None, [])
    silence, reported = signatory(1, since=3).observe_block(after, block)
    assert (silent_until(silence), reported) == (2, Notify(DoubleHeard("block")))
    own_vote, _ = signatory(2, since=8).observe_block(after, block)
    assert isinstance(own_vote, Keep)
    stranger = replace(block.header, entity=bytes(32))
    assert signatory(7).observe_block(after, Block(sign_header(stranger, key(1), NETWORK), BlockBody())) == []


def test_new_journal_is_empty() -> None:
    assert SigningJournal(0, 0, None, 0, 0, None) == FRESH
    assert Rules(CLUSTER.spec, CLUSTER.rules.verify).shared is None
    assert sign_vote(V.vote(STATE, 1).vote, key(1), NETWORK) == V.vote(STATE, 1)
