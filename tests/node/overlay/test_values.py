"""A node's signed named values and directory adverts are accepted only in their exact original form."""

from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.encoding import MalformedError
from consensus.ids import NO_NETWORK, Millis, Network, NodeId
from consensus.records import pack, unpack
from consensus.signing import KeyPair
from netsim.engine.verify import CachedVerify
from node.overlay.feeds.advert import ADDRESSES_MAX, Advert, read_advert, registry, write_advert
from node.overlay.kademlia.stored_values import Freshness, StoredLimits, Values
from node.overlay.kademlia.values import NamedValue, SignedValue, key_of, validators, write
from tests.examples import examples

PAIR, OTHER = (KeyPair.from_seed(bytes([seed]) * 32) for seed in (1, 2))
ME, NOW = NodeId(PAIR.public), Millis(1_800_000_000_000)
VALUE = NamedValue(ME, b"met at", 7, Millis(NOW + 60_000), b"an onion")
KEY, DATA = key_of(ME, b"met at"), write(PAIR, NO_NETWORK, VALUE)
VERIFY = CachedVerify()
JUDGE = validators(NO_NETWORK, VERIFY)["signed"]


def test_valid_value_yields_its_sequence_and_expiry() -> None:
    assert JUDGE(KEY, DATA, NOW) == Freshness(7, VALUE.expiry)


def signed(value: NamedValue, pair: KeyPair = PAIR, name: str = "value", network: Network = NO_NETWORK) -> bytes:
    body = pack(value)
    return pack(SignedValue(body, pair.sign(name, network, body)))


WRONG = {
    "under another name": (key_of(ME, b"other"), DATA),
    "under another's key": (key_of(NodeId(OTHER.public), b"met at"), DATA),
    "signed by another": (KEY, signed(VALUE, OTHER)),
    "said of another": (KEY, signed(replace(VALUE, author=NodeId(OTHER.public)))),
    "of another network": (KEY, signed(VALUE, network=Network(b"n" * 32))),
    "signed as an entry": (KEY, signed(VALUE, name="entry")),
    "with a later sequence": (KEY, pack(replace(unpack(SignedValue, DATA), value=pack(replace(VALUE, sequence=8))))),
    "nothing": (KEY, b""),
    "not signed": (KEY, pack(VALUE)),
    "longer": (KEY, DATA + b"\x00"),
}


@pytest.mark.parametrize(("key", "data"), WRONG.values(), ids=WRONG)
def test_value_with_wrong_author_name_or_signature_is_rejected(key: bytes, data: bytes) -> None:
    values = Values(validators(NO_NETWORK, VERIFY), StoredLimits())
    assert JUDGE(key, data, NOW) is None
    assert values.validate(NOW, key, data) is None
    assert len(values) == 0


@settings(max_examples=examples(300))
@given(at=st.integers(0, len(DATA) - 1), bit=st.integers(0, 7), more=st.binary(max_size=2))
def test_mutated_value_is_rejected(at: int, bit: int, more: bytes) -> None:
    assert JUDGE(KEY, DATA[:at] + bytes((DATA[at] ^ 1 << bit,)) + DATA[at + 1 :], NOW) is None
    assert JUDGE(KEY, DATA[:at] + more + DATA[at:], NOW) is None or not more


@given(st.binary(max_size=200))
def test_random_bytes_are_no_valid_value_or_noncanonical_advert(data: bytes) -> None:
    assert JUDGE(KEY, data, NOW) is None
    advert = read_advert(data)
    assert advert is None or write_advert(advert) == data


ADVERT = Advert((b"\x01" * 39,), 5_000_000_000, "lucid 1")
adverts = st.builds(
    Advert, st.lists(st.binary(max_size=128), max_size=4).map(tuple), st.integers(0, (1 << 64) - 1), st.text(max_size=8)
)


@given(adverts)
def test_advert_round_trips(advert: Advert) -> None:
    assert read_advert(write_advert(advert)) == advert


@settings(max_examples=examples(300))
@given(adverts, st.integers(0, 1 << 16), st.binary(max_size=3))
def test_damaged_advert_is_rejected_unless_canonical(advert: Advert, at: int, more: bytes) -> None:
    body = write_advert(advert)
    at %= len(body)
    damaged = body[:at] + more + body[at + 1 :]
    read = read_advert(damaged)
    assert read is None or write_advert(read) == damaged


@pytest.mark.parametrize(
    "change",
    [
        {"addresses": (b"a",) * (ADDRESSES_MAX + 1)},
        {"addresses": (bytes(129),)},
        {"capacity": 1 << 64},
        {"program": "x" * 33},
    ],
)
def test_advert_exceeding_limits_cannot_be_written(change: dict[str, Any]) -> None:
    with pytest.raises(MalformedError):
        write_advert(replace(ADVERT, **change))


def test_node_without_capacity_is_left_out_of_registry() -> None:
    listed = registry([(ME, ADVERT), (NodeId(OTHER.public), replace(ADVERT, capacity=0))])
    assert [(one.node, one.entity, one.capacity) for one in listed] == [(ME, ME, ADVERT.capacity)]
