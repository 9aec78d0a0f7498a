"""The stored vector of session events and the resulting storage state stays readable and encodes identically."""

from blake3 import blake3
from cbor2 import loads

from consensus.encoding import decode, encode
from consensus.replicas.session_events import encode_payload, split
from consensus.replicas.storage import read_storage, storage_value
from tests.vectors.paying import EVENTS, ROOTS, stored
from tests.vectors.stored import vector

STORED = vector("storage_v1")


def test_session_events_match_stored_encoding() -> None:
    for one, (slot, events) in zip(STORED["payloads"], EVENTS, strict=True):
        payload = bytes.fromhex(one["payload"])
        assert (one["slot"], split(payload)) == (slot, (events, b"a block"))
        assert encode_payload(events, b"a block") == payload


def test_event_layout_is_tag_length_and_cbor() -> None:
    payload = bytes.fromhex(STORED["payloads"][0]["payload"])
    size = int.from_bytes(payload[1:5], "big")
    (kind, _, _, first, chunks), (ended, *_) = loads(payload[5 : 5 + size])
    assert (payload[0], kind, first, ended, len(chunks)) == (2, 1, 0, 0, 2)
    assert chunks[0][2] == blake3(b"".join(ROOTS)).digest()
    assert payload[5 + size :] == b"a block"


def test_events_produce_stored_storage_state() -> None:
    storage = bytes.fromhex(STORED["storage"])
    assert encode(storage_value(stored())) == storage
    assert read_storage(decode(storage)) == stored()
