"""Session records have one canonical encoding and are bound to their network and kind."""

import json
from dataclasses import fields, replace

import pytest

from consensus.encoding import MalformedError, Value, decode
from consensus.ids import Network
from consensus.records import pack, unpack
from pipeline.proofs.manifest import (
    Chunk,
    Head,
    Listing,
    Manifest,
    Opening,
    Signed,
    identity,
    open_opening,
    order,
    pack_heads,
    public_reason,
    render,
    sign,
    signed_by,
    unpack_heads,
)
from pipeline.stream import Stream
from tests.pipeline.sessions import small

MADE = small()


@pytest.mark.parametrize("record", [MADE.opening, MADE.heads[0], MADE.manifest, Listing(MADE.chunks), MADE.chunks[0]])
def test_records_round_trip_and_reject_truncation_or_trailing_data(
    record: Opening | Head | Manifest | Listing | Chunk,
) -> None:
    kind, data = type(record), pack(record)
    assert unpack(kind, data) == record
    for cut in range(len(data)):
        with pytest.raises(MalformedError):
            unpack(kind, data[:cut])
    with pytest.raises(MalformedError):
        unpack(kind, data + b"\0")


def test_signature_is_bound_to_record_kind_network_and_key() -> None:
    key, network = MADE.terms.ephemeral, MADE.opening.network
    signed = sign(MADE.heads[0], key, network)
    assert signed_by(signed, Head, key.public, network)
    assert not signed_by(signed, Manifest, key.public, network)
    assert not signed_by(signed, Head, key.public, Network(bytes(31) + b"\1"))
    assert not signed_by(signed, Head, MADE.terms.identity.public, network)
    assert not signed_by(replace(signed, body=pack(MADE.heads[1])), Head, key.public, network)
    for at in range(64):
        wrong = signed.signature[:at] + bytes([signed.signature[at] ^ 1]) + signed.signature[at + 1 :]
        assert not signed_by(replace(signed, signature=wrong), Head, key.public, network)


def test_identities_differ_by_record_kind_and_network() -> None:
    network, other = MADE.opening.network, Network(bytes(31) + b"\1")
    listings = [Listing(MADE.chunks), Listing(MADE.chunks[1:])]
    records: list[Opening | Head | Manifest | Listing] = [MADE.opening, *MADE.heads, MADE.manifest, *listings]
    assert len({identity(record, of) for record in records for of in (network, other)}) == 2 * len(records)


def test_leaf_binds_chunk_position_and_content() -> None:
    chunk, digest = MADE.chunks[0], MADE.chunks[1].file
    changed = {"stream": Stream.AUDIT, "index": 9, "file": digest, "commitment": digest, "segments": digest, "size": 1}
    leaves = {chunk.leaf()} | {replace(chunk, **{name: value}).leaf() for name, value in changed.items()}  # type: ignore[arg-type]
    assert len(leaves) == 1 + len(changed)
    bound_by_the_file = {"plain", "flags", "gaps", "first", "last"}
    assert {field.name for field in fields(Chunk)} == changed.keys() | bound_by_the_file


def test_chunks_sort_by_stream_and_index_and_heads_pack_as_array() -> None:
    assert order(MADE.chunks[::-1]) == MADE.chunks
    signed = [sign(head, MADE.terms.ephemeral, MADE.opening.network) for head in MADE.heads]
    assert unpack_heads([]) == ()
    values: list[Value] = [None, 1, b"", {}, [1], [None], [pack_heads(signed)]]
    for value in values:
        with pytest.raises(MalformedError):
            unpack_heads(value)
    assert unpack_heads(decode(pack_heads(signed))) == tuple(signed)


def test_rendering_is_json_with_all_fields_and_hex_bytes() -> None:
    parsed = json.loads(render(MADE.opening, MADE.manifest))
    assert parsed["opening"]["session"] == MADE.opening.session.hex()
    assert parsed["manifest"]["gaps"][0]["reason"] == "it died"
    assert parsed["opening"].keys() == {field.name for field in fields(Opening)} | {"v"}
    assert parsed["manifest"].keys() == {field.name for field in fields(Manifest)} | {"v"}


def test_open_opening_accepts_only_a_signed_opening() -> None:
    signed = sign(MADE.opening, MADE.terms.identity, MADE.opening.network)
    assert open_opening(unpack(Signed, pack(signed))) == MADE.opening
    with pytest.raises(MalformedError):
        open_opening(replace(signed, body=pack(MADE.manifest)))


@pytest.mark.parametrize("path", ["/data", "/srv/ann/.lucid/chunks", "/media/Ann's disk/this is it/my files"])
@pytest.mark.parametrize(
    "message",
    [
        "the disk that holds {} is full: free some space on it",
        "the disk that holds {} has 5 bytes free, of which 9 are reserved",
        "the store in {} cannot be written: Input/output error",
        "[Errno 5] Input/output error: '{}'",
        "video/3 was lost",
    ],
)
def test_signed_reason_names_no_path(message: str, path: str) -> None:
    assert public_reason(OSError(message.format(path))) == message.format("[path]")
