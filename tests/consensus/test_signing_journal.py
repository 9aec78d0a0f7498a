"""The signing journal: no sequence of requests, restarts and observed messages makes the signer equivocate."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.blocks.block import BlockHeader, header_signable, headers_conflict, sign_header
from consensus.blocks.finality import SignedVote, Vote, sign_vote, vote_signable, votes_conflict
from consensus.encoding import MalformedError
from consensus.ids import NodeId
from consensus.machine.signing_journal import FRESH, Signer, SigningJournal
from consensus.signing import verify_as_is
from tests.consensus.worlds import NETWORK, key, named

KEYS = key(1)
ME = NodeId(KEYS.public)


def vote(source: int, target: int, head: int = 0) -> Vote:
    return Vote(ME, source, named(source), target, named(target), named(0), named(head))


def header(slot: int, rank: int = 0, state: int = 0) -> BlockHeader:
    return BlockHeader(slot, rank, named(0), ME, bytes(80), named(0), named(0), named(state))


def own_signed_vote(one: Vote) -> SignedVote:
    return sign_vote(one, KEYS, NETWORK)


def make_signer(row: bytes | None = None) -> Signer:
    return Signer(KEYS, NETWORK, row)


votes = st.builds(vote, st.integers(0, 9), st.integers(0, 12), st.integers(0, 1))
headers = st.builds(header, st.integers(0, 9), st.integers(0, 6), st.integers(0, 1))


# ------------------------------------------------------------------ signing


def test_signatures_verify_and_are_journalled() -> None:
    signer = make_signer()
    assert signer.journal == FRESH
    assert signer.public == KEYS.public
    voted, proposed = signer.vote(vote(3, 4)), signer.propose(header(9, 2))
    assert voted == own_signed_vote(vote(3, 4))
    assert verify_as_is(KEYS.public, voted.signature, vote_signable(voted.vote, NETWORK))
    assert proposed == sign_header(header(9, 2), KEYS, NETWORK)
    signature = proposed.signatures.signatures[0]
    assert verify_as_is(KEYS.public, signature, header_signable(proposed.header, NETWORK))
    assert signer.journal == SigningJournal(3, 4, voted.signature, 9, 2, signature)
    assert make_signer(signer.row).journal == signer.journal
    assert verify_as_is(KEYS.public, signer.sign(b"statement"), b"statement")
    assert make_signer(signer.row).row == signer.row
    with pytest.raises(MalformedError):
        make_signer(b"no journal")


def test_lower_or_repeated_requests_are_refused_without_journal_change() -> None:
    signer = make_signer()
    assert signer.vote(vote(0, 0)) is None  # the genesis is justified without votes
    assert signer.propose(header(0)) is None
    assert signer.vote(vote(3, 4)) is not None
    assert signer.propose(header(9, 2)) is not None
    row = signer.row
    for refused in (vote(3, 4), vote(3, 4, head=1), vote(3, 3), vote(2, 5), vote(9, 4)):
        assert signer.vote(refused) is None
    for late in (header(9, 2), header(9, 3), header(8)):
        assert signer.propose(late) is None
    assert signer.row == row
    assert signer.vote(vote(3, 5)) is not None
    assert signer.propose(header(10)) is not None


@given(st.lists(st.one_of(votes, headers, st.just("restart")), max_size=40))
def test_signer_never_signs_conflicting_messages(asked: list[Vote | BlockHeader | str]) -> None:
    """A restart has only the journal row as of the last signature."""
    signer = make_signer()
    voted: list[Vote] = []
    proposed: list[BlockHeader] = []
    for one in asked:
        match one:
            case Vote():
                voted += [one] if signer.vote(one) is not None else []
            case BlockHeader():
                proposed += [one] if signer.propose(one) is not None else []
            case _:
                signer = make_signer(signer.row)
    assert not any(votes_conflict(one, other) for one in voted for other in voted)
    assert len({one.target_hour for one in voted}) == len(voted)
    assert len({one.slot for one in proposed}) == len(proposed)
    assert not any(headers_conflict(one, other) for one in proposed for other in proposed)


@given(st.lists(votes, max_size=20), st.lists(headers, max_size=20), st.data())
def test_stale_journal_that_observes_later_signatures_does_not_equivocate(
    wanted: list[Vote], blocks: list[BlockHeader], data: st.DataObject
) -> None:
    first = make_signer()
    rows, voted, proposed = [first.row], [], []
    for one in wanted:
        voted += [] if (made := first.vote(one)) is None else [made]
        rows.append(first.row)
    for block in blocks:
        proposed += [] if (done := first.propose(block)) is None else [done]
        rows.append(first.row)
    copy = make_signer(data.draw(st.sampled_from(rows)))
    for signed in data.draw(st.permutations(voted)):
        assert not copy.observe_vote(signed, since=12)
    for shown in data.draw(st.permutations(proposed)):
        assert not copy.observe_proposal(shown, since=9)
    everything = [signed.vote for signed in voted]
    for one in data.draw(st.lists(votes, max_size=10)):
        if (signed_later := copy.vote(one)) is not None:
            assert not any(votes_conflict(signed_later.vote, other) for other in everything)
    for block in data.draw(st.lists(headers, max_size=10)):
        if copy.propose(block) is not None:
            assert block.slot not in {shown.header.slot for shown in proposed}


# ------------------------------------------------------------------ duplicate instances


def test_unknown_own_vote_after_start_reveals_duplicate_instance() -> None:
    signer = make_signer()
    own = signer.vote(vote(7, 8))
    assert own is not None
    row = signer.row
    assert not signer.observe_vote(own, since=5)
    assert not signer.observe_vote(own_signed_vote(vote(6, 7)), since=5)  # below the last signed vote: harmless
    assert signer.observe_vote(own_signed_vote(vote(7, 8, head=1)), since=5)
    assert signer.observe_vote(own_signed_vote(vote(8, 9)), since=5)
    assert signer.row == row


def test_own_vote_from_before_start_is_journalled() -> None:
    signer = make_signer()
    earlier = own_signed_vote(vote(7, 8))
    assert not signer.observe_vote(earlier, since=8)
    assert signer.journal == replace(FRESH, source_hour=7, target_hour=8, vote=earlier.signature)
    assert signer.vote(vote(7, 8)) is None
    assert signer.vote(vote(6, 9)) is None
    assert not signer.observe_vote(own_signed_vote(vote(6, 8)), since=8)
    assert signer.journal.source_hour == 7  # never decreases
    assert signer.observe_vote(own_signed_vote(vote(8, 9)), since=8)
    assert signer.vote(vote(7, 9)) is not None


def test_own_header_reveals_duplicate_or_is_journalled() -> None:
    signer = make_signer()
    own = signer.propose(header(8, 1))
    assert own is not None
    row = signer.row
    assert not signer.observe_proposal(own, since=5)
    assert not signer.observe_proposal(sign_header(header(7), KEYS, NETWORK), since=5)
    assert signer.observe_proposal(sign_header(header(8, 1, state=1), KEYS, NETWORK), since=5)
    assert signer.observe_proposal(sign_header(header(9), KEYS, NETWORK), since=5)
    assert signer.row == row
    earlier = sign_header(header(12, 3), KEYS, NETWORK)
    assert not signer.observe_proposal(earlier, since=12)
    assert signer.journal == replace(
        make_signer(row).journal, slot=12, rank=3, proposal=earlier.signatures.signatures[0]
    )
    assert signer.propose(header(12, 3)) is None
    assert signer.propose(header(13)) is not None
