"""The payload tree index: block numbers follow the current head's branch, regardless of earlier heads."""

from hypothesis import given
from hypothesis import strategies as st

from consensus.ids import Address, Digest
from node.chain.execution.index import (
    HEAD,
    EmittedLog,
    TransactionLocation,
    TransactionReceipt,
    locations_key,
    number_key,
    numbers_to,
    read_locations,
    read_receipts,
    receipts_row,
    rows_of,
)
from node.chain.execution.rows import MemoryRows
from tests.consensus.worlds import named


@given(st.lists(st.integers(0, 30), max_size=30), st.lists(st.integers(0, 30), max_size=12))
def test_block_numbers_follow_current_head(parents: list[int], heads: list[int]) -> None:
    tree = {0: (0, 0)}  # block -> (parent, number)
    for block, parent in enumerate(parents, 1):
        tree[block] = parent % block, tree[parent % block][1] + 1
    rows = MemoryRows()
    for wanted in heads:
        head = wanted % len(tree)
        rows.commit(
            numbers_to(named(head), tree[head][1], lambda at: named(tree[int.from_bytes(at, "big")][0]), rows.get)
        )
        path, at = [], head
        while at:
            path.append(at)
            at = tree[at][0]
        kept = [rows.get(number_key(number)) for number in range(32)]
        assert kept == [*map(named, [0, *reversed(path)]), *[None] * (31 - len(path))]
        assert rows.get(HEAD) == named(head)


LOGS = st.builds(
    EmittedLog,
    st.binary(min_size=20, max_size=20).map(Address),
    st.lists(st.binary(min_size=32, max_size=32), max_size=4).map(tuple),
    st.binary(max_size=40),
)
RECEIPTS = st.lists(
    st.builds(TransactionReceipt, st.booleans(), st.integers(0, 2**63), st.lists(LOGS, max_size=3).map(tuple)),
    max_size=4,
).map(tuple)


@given(RECEIPTS)
def test_receipts_round_trip(receipts: tuple[TransactionReceipt, ...]) -> None:
    assert read_receipts(receipts_row(receipts)) == receipts


def test_transaction_is_indexed_once_per_branch() -> None:
    rows = MemoryRows()
    for name in (named(1), named(2), named(1)):
        rows.commit(rows_of(name, (), [b"a", b"b"], rows.get))
    assert read_locations(rows.get(locations_key(b"b"))) == [
        TransactionLocation(Digest(named(1)), 1),
        TransactionLocation(Digest(named(2)), 1),
    ]
    assert read_locations(rows.get(locations_key(b"c"))) == []
