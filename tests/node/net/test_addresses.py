from hypothesis import given
from hypothesis import strategies as st

from consensus.ids import NodeId
from node.net.addresses import ADDRESSES_MAX, AddressBook

ME, SEED, OTHER = (NodeId(bytes([n]) * 32) for n in (1, 2, 3))


def test_address_order_is_signed_then_network_file_then_reported() -> None:
    book = AddressBook(ME, {SEED: [b"file"]})
    book.add_reported(SEED, [b"rumour", b"file"])
    assert book.locate(SEED) == (b"file", b"rumour")
    book.set_signed(SEED, [b"signed"])
    assert book.locate(SEED) == (b"signed", b"file", b"rumour")
    book.set_signed(SEED, [])
    assert book.locate(SEED) == (b"file", b"rumour")
    assert book.locate(OTHER) == ()


def test_reported_addresses_for_own_node_are_ignored() -> None:
    book = AddressBook(ME, {})
    book.add_reported(ME, [b"elsewhere"])
    book.set_own([b"here"])
    assert book.locate(ME) == (b"here",)


@given(st.lists(st.tuples(st.integers(0, 9), st.lists(st.binary(max_size=2), max_size=6)), max_size=60))
def test_reported_addresses_are_bounded_and_newest_are_kept(said: list[tuple[int, list[bytes]]]) -> None:
    book = AddressBook(ME, {}, heard_max=4)
    for number, where in said:
        node = NodeId(bytes([number + 10]) * 32)
        book.add_reported(node, where)
        told = tuple(dict.fromkeys(where))[:ADDRESSES_MAX]
        assert book.locate(node)[: len(told)] == told
        assert sum(bool(book.locate(NodeId(bytes([n + 10]) * 32))) for n in range(10)) <= 4
