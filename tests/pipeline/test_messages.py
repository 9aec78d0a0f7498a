from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pipeline.sources.messages import Flag, MessageKind, ScreenMessage, ScreenMessageParser
from pipeline.video.fmp4 import MalformedVideoError

messages = st.lists(
    st.builds(
        ScreenMessage,
        st.sampled_from(MessageKind),
        st.integers(0, 2**63 - 1),
        st.binary(max_size=40),
        st.integers(0, 7).map(Flag),
        detail=st.just(b""),  # a detail travels as a message of its own
    ),
    max_size=5,
)


@given(st.data(), messages)
def test_messages_round_trip_with_any_fragmentation(data: st.DataObject, sent: list[ScreenMessage]) -> None:
    stream = b"".join(message.pack() for message in sent)
    cuts = [0, *sorted(data.draw(st.lists(st.integers(0, len(stream)), max_size=9))), len(stream)]
    inbox, messages = ScreenMessageParser(), list[ScreenMessage]()
    for begin, end in pairwise(cuts):
        messages += inbox.feed(stream[begin:end])
    assert messages == sent


@given(st.lists(st.binary(max_size=60), max_size=6))
def test_arbitrary_bytes_raise_only_malformed_error(portions: list[bytes]) -> None:
    inbox = ScreenMessageParser()
    for portion in portions:
        try:
            list(inbox.feed(portion))
        except MalformedVideoError:
            return


def test_huge_declared_length_is_rejected_immediately() -> None:
    with pytest.raises(MalformedVideoError):
        list(ScreenMessageParser().feed(b"\2\0" + bytes(8) + b"\xff\xff\xff\xff"))
