"""Block sync: responses start after the newest common block, are bounded, and bring a lagging node to the head."""

from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.blocks.block import BLOCK_BYTES_MAX
from consensus.encoding import MalformedError
from consensus.history.ancestry import CACHED_BLOCKS_MAX, Ancestry, key_of
from consensus.history.catchup import (
    ANSWER_BLOCKS,
    ANSWER_BYTES,
    QUESTION_IDS,
    BlockAnswer,
    BlockQuestion,
    blocks_after_locator,
    build_locator,
)
from consensus.ids import Digest
from consensus.records import pack, unpack
from tests.consensus.worlds import named

OURS = [named(number) for number in range(3_000)]


def fork_id(number: int) -> Digest:
    """Return the ID of a block on another branch."""
    return named(1 << 20 | number)


def ancestry_of(chain: list[Digest]) -> Ancestry:
    """Return a finalised chain that is mostly read from storage rows."""
    rows: dict[tuple[str, bytes], bytes] = {("chain", key_of(height)): name for height, name in enumerate(chain)}
    rows |= {("heights", name): key_of(height) for height, name in enumerate(chain)}
    return Ancestry(chain[0], chain[-1], len(chain) - 1, lambda *row: rows.get(row))


def reply(asked: bytes, branch: list[Digest], stored: Callable[[Digest], bytes | None]) -> list[bytes]:
    """Return the response of a node whose branch is finalised up to its midpoint."""
    final = len(branch) // 2
    return [
        *unpack(
            BlockAnswer, blocks_after_locator(asked, ancestry_of(branch[: final + 1]), branch[final:], stored)
        ).blocks
    ]


def response_ids(asked: bytes, branch: list[Digest]) -> list[Digest]:
    """Return the IDs in the response, using each block's ID as its bytes."""
    return [Digest(data) for data in reply(asked, branch, lambda name: name)]


def test_response_starts_after_newest_common_block() -> None:
    asked = pack(BlockQuestion((fork_id(9), OURS[7], OURS[3], OURS[0])))
    assert response_ids(asked, OURS[:12]) == OURS[8:12]
    assert response_ids(asked, OURS[:8]) == []
    assert response_ids(asked, OURS[:5]) == [OURS[4]]


def test_locator_without_common_block_gets_empty_response() -> None:
    assert response_ids(pack(BlockQuestion(())), OURS) == []
    assert response_ids(pack(BlockQuestion((fork_id(0),))), OURS) == []
    with pytest.raises(MalformedError):
        reply(b"\xff", OURS, lambda name: name)


def test_response_is_bounded_in_blocks_and_bytes() -> None:
    asked = pack(BlockQuestion((OURS[0],)))
    assert response_ids(asked, OURS) == OURS[1 : 1 + ANSWER_BLOCKS]
    third = bytes(ANSWER_BYTES // 3)
    assert len(reply(asked, OURS, lambda _: third)) == 3
    assert len(reply(asked, OURS, lambda _: third + b"\0")) == 2
    half = bytes(ANSWER_BYTES // 2)
    assert len(reply(asked, OURS, lambda _: half)) == 2
    largest = bytes(BLOCK_BYTES_MAX)
    assert reply(asked, OURS, lambda _: largest) == [largest]


def test_pruned_node_responds_with_its_oldest_stored_block() -> None:
    kept = {*OURS[40:]}
    asked = pack(BlockQuestion((OURS[7], OURS[0])))
    for final in (OURS[:60], OURS[:90]):
        assert reply(asked, final + OURS[90:120], lambda name: name if name in kept else None) == [OURS[40]]
    assert reply(asked, OURS[:30], lambda name: None) == []


def test_response_ends_before_missing_block() -> None:
    asked = pack(BlockQuestion((OURS[0],)))
    kept = reply(asked, OURS, lambda name: None if name == OURS[4] else name)
    assert kept == OURS[1:4]


def test_locator_lists_recent_then_even_then_doubling_steps_and_genesis() -> None:
    recent = list(reversed(OURS[1_000:1_100]))
    asked = unpack(BlockQuestion, build_locator(recent, ancestry_of(OURS[:1_001]))).known
    indexes = [OURS.index(name) for name in asked]
    nearest, even, chain = indexes[:8], indexes[8:21], indexes[21:]
    assert nearest == [*range(1_099, 1_091, -1)]
    assert even == [*range(1_085, 1_000, -7)]
    assert chain == [1_000, 999, 997, 993, 985, 969, 937, 873, 745, 489, 0]
    assert unpack(BlockQuestion, build_locator([OURS[0]], ancestry_of(OURS[:1]))).known == (OURS[0],)


@given(st.integers(1, 2_000), st.integers(0, 2_500))
def test_locator_is_bounded_unique_and_includes_head_root_and_genesis(final: int, more: int) -> None:
    have = OURS[:1] + [named(number) for number in range(1, final + more)]
    asked = unpack(BlockQuestion, build_locator(reversed(have[final - 1 :]), ancestry_of(have[:final]))).known
    assert len(asked) <= QUESTION_IDS
    assert len({*asked}) == len(asked)
    assert asked[0] == have[-1]
    assert asked[-1] == have[0]
    assert have[final - 1] in asked


@given(st.integers(1, 400), st.integers(0, 400), st.integers(0, 568), st.data())
def test_lagging_or_forked_node_catches_up_in_bounded_rounds(
    final: int, common: int, forked: int, data: st.DataObject
) -> None:
    """The requester has `final` finalised, `common` shared and `forked` forked blocks.

    It stops when a response contains no new block.
    """
    ahead = data.draw(st.integers(0, 700))
    branch = OURS[: final + common + ahead]
    recent = OURS[final - 1 : final + common] + [fork_id(number) for number in range(forked)]
    known = {*OURS[: final + common]}
    rounds = 0
    while sent := response_ids(build_locator(reversed(recent), ancestry_of(OURS[:final])), branch):
        rounds += 1
        assert branch.index(sent[0]) == 0 or branch[branch.index(sent[0]) - 1] in known
        if not ({*sent} - known):
            break
        known |= {*sent}
        recent = branch[final - 1 : branch.index(sent[-1]) + 1]
    assert known >= {*branch}
    assert rounds <= 2 + ahead // ANSWER_BLOCKS


def test_ancestry_caches_recent_heights_and_reads_older_ones_from_rows() -> None:
    rows: dict[tuple[str, bytes], bytes] = {}
    asked: list[tuple[str, bytes]] = []

    def stored(*row: Any) -> bytes | None:
        asked.append(row)
        return rows.get(row)

    made = Ancestry(OURS[0], OURS[0], 0, stored)
    kept = [*made.extend(OURS[1:])]
    assert made.height == len(OURS) - 1
    assert [made.at(height) for height in range(len(OURS) - CACHED_BLOCKS_MAX, len(OURS))] == OURS[-CACHED_BLOCKS_MAX:]
    assert [made.height_of(name) for name in OURS[-CACHED_BLOCKS_MAX:]] == [
        *range(len(OURS) - CACHED_BLOCKS_MAX, len(OURS))
    ]
    assert (made.at(0), made.height_of(OURS[0]), asked) == (OURS[0], 0, [])
    assert (made.at(5), made.height_of(OURS[5])) == (None, None), "its rows are lost"
    rows |= {(one.table, bytes(one.key[0])): one.value or b"" for one in kept if isinstance(one.key[0], bytes)}
    assert (made.at(5), made.height_of(OURS[5])) == (OURS[5], 5)
    assert (made.at(len(OURS)), made.height_of(fork_id(1))) == (None, None)
    again = Ancestry(OURS[0], OURS[7], 7, stored)
    assert [*again._above()] == OURS[8:]
    assert again.at(8) is None, "not final in this life as yet"
