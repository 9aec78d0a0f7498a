"""libp2p wire messages: compatibility with js-libp2p, size limits, and only MalformedError for arbitrary bytes."""

import contextlib
from collections.abc import Callable
from typing import Any, Final

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from nacl.bindings import crypto_sign

from consensus.encoding import MalformedError
from consensus.ids import NodeId
from consensus.signing import KeyPair
from node.overlay.kademlia.wire import (
    KAD_LIMITS,
    KadLimits,
    KadMessage,
    KadPeer,
    KadRecord,
    KadType,
    decode_kad,
    encode_kad,
)
from node.overlay.wire import (
    RPC_LIMITS,
    Ihave,
    Message,
    Prune,
    Rpc,
    RpcLimits,
    Subscription,
    compact,
    decode_message,
    decode_rpc,
    encode_publish,
    encode_rpc,
    node_id,
    peer_id,
    public_key_pb,
    sign_message,
    signed_bytes,
)
from tests.vectors.stored import vector

VECTORS: Final[dict[str, Any]] = vector("gossip_rpc_v1")
KEY: Final = KeyPair.from_seed(bytes.fromhex(VECTORS["seed"]))
ME: Final = NodeId(KEY.public)
U64_MAX: Final = (1 << 64) - 1
FRAMES: Final = [bytes.fromhex(each["frame"]) for each in VECTORS["frames"]]
KADS: Final = [bytes.fromhex(each["frame"]) for each in VECTORS["kad"]]
USUAL: Final = [
    encode_kad(KadMessage(KadType.FIND_NODE, peer_id(ME), closer=(KadPeer(peer_id(ME), where, kind),) * 3))
    for where in ((), (bytes(39),))
    for kind in (0, 1)
]
MESSAGES: Final = [
    bytes.fromhex(each[form]) for each in VECTORS["messages"][:3] for form in ("with_key", "without_key")
]


def sign(data: bytes) -> bytes:
    return bytes(crypto_sign(data, KEY.secret)[:64])


def signed(data: bytes = b"data", topic: str = "beacons", seqno: int = 7) -> Message:
    return sign_message(ME, seqno, topic, data, sign)


def varint(value: int) -> bytes:
    out = b""
    while value >= 0x80:
        out += bytes((value & 0x7F | 0x80,))
        value >>= 7
    return out + bytes((value,))


def field(number: int, content: bytes | int) -> bytes:
    """Encode one protobuf field manually."""
    if isinstance(content, int):
        return varint(number << 3) + varint(content)
    return varint(number << 3 | 2) + varint(len(content)) + content


@pytest.mark.parametrize("each", VECTORS["messages"], ids=lambda each: each["what"])
def test_signed_message_is_byte_identical_to_js_libp2p(each: dict[str, str]) -> None:
    seqno, data = int(each["seqno"], 16), bytes.fromhex(each["data"])
    message = sign_message(ME, seqno, each["topic"], data, sign)
    assert message.raw.hex() == each["without_key"]
    assert decode_message(message.raw) == message
    theirs = decode_message(bytes.fromhex(each["with_key"]))
    assert theirs == message._replace(raw=theirs.raw)
    assert sign(signed_bytes(theirs)).hex() == each["signature"]
    assert compact(theirs, signed_bytes(theirs)) is theirs


@pytest.mark.parametrize("each", VECTORS["frames"], ids=lambda each: each["what"])
def test_js_gossipsub_frames_are_decoded(each: dict[str, Any]) -> None:
    frame, expected = bytes.fromhex(each["frame"]), each["fields"]
    messages = [decode_message(bytes.fromhex(one["with_key"])) for one in VECTORS["messages"]]
    rpc = Rpc(
        tuple(Subscription(*one) for one in expected.get("subscriptions", ())),
        tuple(messages[index] for index in expected.get("publish", ())),
        tuple(Ihave(topic, tuple(map(bytes.fromhex, ids))) for topic, ids in expected.get("ihave", ())),
        tuple(map(bytes.fromhex, expected.get("iwant", ()))),
        tuple(expected.get("graft", ())),
        tuple(Prune(topic, tuple(map(bytes.fromhex, ids)), wait) for topic, ids, wait in expected.get("prune", ())),
    )
    if each["what"].startswith("IDONTWANT"):
        rpc = rpc._replace(idontwant=(frame[-46:],))
    assert decode_rpc(frame) == rpc
    assert decode_rpc(encode_rpc(rpc)) == rpc


@pytest.mark.parametrize("each", VECTORS["kad"], ids=lambda each: each["what"])
def test_js_kad_dht_frames_are_decoded(each: dict[str, Any]) -> None:
    expected = each["fields"]

    def peers(name: str) -> tuple[KadPeer, ...]:
        return tuple(
            KadPeer(bytes.fromhex(id_), tuple(map(bytes.fromhex, addresses)), connection)
            for id_, addresses, connection in expected.get(name, ())
        )

    record = None
    if "record" in expected:
        key, value, time = expected["record"]
        record = KadRecord(bytes.fromhex(key), bytes.fromhex(value), time)
    key = bytes.fromhex(expected.get("key", ""))
    message = KadMessage(KadType(expected["type"]), key, record, peers("closer"), peers("providers"))
    assert decode_kad(bytes.fromhex(each["frame"])) == message
    assert decode_kad(encode_kad(message)) == message


def test_peer_id_embeds_key_and_other_key_types_are_rejected() -> None:
    assert peer_id(ME).hex() == VECTORS["peer_id"]
    assert public_key_pb(ME).hex() == VECTORS["public_key_pb"]
    assert node_id(peer_id(ME)) == ME
    others = (
        b"",
        bytes(38),
        peer_id(ME)[:-1],
        peer_id(ME) + b"\0",
        bytes.fromhex("1220") + bytes(32),  # an RSA key, hashed
        bytes.fromhex("002508021221") + bytes(33),  # secp256k1
        bytes.fromhex("002408021220") + bytes(32),
    )
    for other in others:
        with pytest.raises(MalformedError):
            node_id(other)


topics = st.text(min_size=1, max_size=12)
ids = st.binary(max_size=64)
messages = st.builds(signed, st.binary(max_size=300), topics, st.integers(0, U64_MAX))
rpcs = st.builds(
    Rpc,
    st.lists(st.builds(Subscription, st.booleans(), topics), max_size=3).map(tuple),
    st.lists(messages, max_size=3).map(tuple),
    st.lists(st.builds(Ihave, topics, st.lists(ids, max_size=3).map(tuple)), max_size=3).map(tuple),
    st.lists(ids, max_size=3).map(tuple),
    st.lists(topics, max_size=3).map(tuple),
    st.lists(st.builds(Prune, topics, st.lists(ids, max_size=3).map(tuple), st.integers(0, U64_MAX)), max_size=3).map(
        tuple
    ),
)
kad_peers = st.lists(
    st.builds(KadPeer, ids, st.lists(st.binary(max_size=80), max_size=3).map(tuple), st.integers(0, 3)), max_size=3
).map(tuple)
kads = st.builds(
    KadMessage,
    st.sampled_from(KadType),
    st.binary(max_size=128),
    st.none() | st.builds(KadRecord, st.binary(max_size=40), st.binary(max_size=300), st.text(max_size=16)),
    kad_peers,
    kad_peers,
)


@given(rpcs)
@example(Rpc(prune=(Prune("t", (), U64_MAX),)))
def test_gossip_frame_round_trips(rpc: Rpc) -> None:
    assert decode_rpc(encode_rpc(rpc)) == rpc
    assert decode_rpc(encode_publish(rpc.publish)) == Rpc(publish=rpc.publish)


@given(kads)
def test_dht_frame_round_trips(message: KadMessage) -> None:
    assert decode_kad(encode_kad(message)) == message


def mutated(samples: list[bytes]) -> st.SearchStrategy[bytes]:
    """Return a strategy that truncates, splices and overwrites real frames."""

    def damage(base: bytes, other: bytes, cut: int, edits: list[tuple[int, int]]) -> bytes:
        data = bytearray(base[: cut % (len(base) + 1)] + other if cut % 3 == 0 else base)
        for at, value in edits:
            if data:
                data[at % len(data)] = value
        return bytes(data)

    edits = st.lists(st.tuples(st.integers(0, 1 << 16), st.integers(0, 255)), max_size=4)
    return st.builds(damage, st.sampled_from(samples), st.sampled_from(samples), st.integers(0, 1 << 16), edits)


def only_malformed(decoder: Callable[[bytes], object], data: bytes) -> None:
    with contextlib.suppress(MalformedError):
        decoder(data)


@given(st.binary(max_size=400) | mutated(FRAMES))
@example(field(1, b"\x10\x00" * 9) * 3)
@example(b"\x0b" * 5000)  # groups nested deeply enough to overflow a stack
@example(field(2, field(4, b"\xff\xfe")))
def test_gossip_decoder_raises_only_malformed_error(data: bytes) -> None:
    only_malformed(decode_rpc, data)


@given(st.binary(max_size=400) | mutated(KADS))
@example(field(1, U64_MAX))
@example(field(3, field(5, b"\xff")))
def test_dht_decoder_raises_only_malformed_error(data: bytes) -> None:
    only_malformed(decode_kad, data)


def outcome(decoder: Callable[[bytes], object], data: bytes) -> object:
    try:
        return decoder(data)
    except MalformedError:
        return MalformedError


@given(mutated(USUAL) | mutated(KADS))
@example(b"\x08\x04\x12\x00" + b"\x42\x00" * KAD_LIMITS.peers_max)
@example(b"\x08\x04\x12\x00" + b"\x42\x00" * (KAD_LIMITS.peers_max + 1))
@example(b"\x08\x04\x12\x01k\x42\x02\x18\x04")  # unknown connection type
@example(b"\x08\x04\x12\x01k\x42\x7f\x18\x01")  # a peer field that extends past the end of the frame
def test_dht_fast_path_matches_full_decoder(data: bytes) -> None:
    """Passing an equal but distinct limits object forces protobuf to parse the whole frame."""
    assert outcome(decode_kad, data) == outcome(lambda each: decode_kad(each, KadLimits()), data)


@given(st.binary(max_size=200) | mutated(MESSAGES))
def test_decoded_message_is_bound_to_its_signature(raw: bytes) -> None:
    """A modified message is malformed, has different signed bytes, or equals the original."""
    try:
        message = decode_message(raw)
    except MalformedError:
        return
    signed_part = signed_bytes(message)
    for original in map(decode_message, MESSAGES):
        if signed_part == signed_bytes(original) and message.signature == original.signature:
            assert message._replace(raw=original.raw) == original
            assert len(compact(message, signed_part).raw) in {len(each) for each in MESSAGES}


def rebuilt(**changed: bytes | None) -> bytes:
    """Encode a message manually, with some fields changed or omitted (None)."""
    parts: dict[str, bytes | None] = {
        "sender": peer_id(ME),
        "data": b"data",
        "seqno": bytes(8),
        "topic": b"beacons",
        "signature": bytes(64),
        "key": None,
    } | changed
    return b"".join(field(number, part) for number, part in enumerate(parts.values(), 1) if part is not None)


@pytest.mark.parametrize(
    ("changed", "reason"),
    [
        ({"sender": None}, "not the peer id of an Ed25519 key"),
        ({"sender": bytes.fromhex("1220") + bytes(32)}, "not the peer id of an Ed25519 key"),
        ({"seqno": None}, "a gossip message needs a sequence number of 8 bytes and a signature of 64"),
        ({"seqno": bytes(7)}, "a gossip message needs a sequence number of 8 bytes and a signature of 64"),
        ({"signature": None}, "a gossip message needs a sequence number of 8 bytes and a signature of 64"),
        ({"signature": bytes(63)}, "a gossip message needs a sequence number of 8 bytes and a signature of 64"),
        ({"topic": None}, "a gossip topic name has 0 bytes, but must have 1 to 128"),
        ({"topic": b""}, "a gossip topic name has 0 bytes, but must have 1 to 128"),
        ({"topic": b"\xff"}, "a gossip topic name is not UTF-8"),
        ({"topic": b"t" * 129}, "a gossip topic name has 129 bytes, but must have 1 to 128"),
        ({"key": public_key_pb(NodeId(bytes(32)))}, "a gossip message contains a public key that is not its author's"),
        ({"data": bytes(1_000_001)}, "data of 1000001 bytes exceeds the limit of 1000000"),
    ],
    ids=str,
)
def test_message_violating_strict_sign_is_malformed(changed: dict[str, bytes | None], reason: str) -> None:
    assert decode_message(rebuilt()).author == ME
    assert refusal(decode_message, rebuilt(**changed)) == reason


def refusal(read: Callable[..., object], *said: object) -> str:
    """Return the message of the MalformedError that the call raises."""
    with pytest.raises(MalformedError) as caught:
        read(*said)
    return str(caught.value)


CONTROL: Final = Rpc(
    (Subscription(subscribe=True, topic="topic"),),
    (signed(), signed()),
    (Ihave("topic", (b"1" * 40,)),),
    (b"2" * 40,),
    ("topic",),
    (Prune("topic", (b"3" * 40,), 9),),
    (b"4" * 40,),
)


@pytest.mark.parametrize(
    ("limits", "kept"),
    [
        (RpcLimits(data_bytes_max=3), {"publish": ()}),
        (RpcLimits(messages_max=1), {"publish": CONTROL.publish[:1]}),
        (RpcLimits(subscriptions_max=0), {"subscriptions": ()}),
        (RpcLimits(topics_max=0), dict.fromkeys(("ihave", "iwant", "graft", "prune", "idontwant"), ())),
        (RpcLimits(topic_bytes_max=4), dict.fromkeys(("subscriptions", "publish", "ihave", "graft", "prune"), ())),
        (RpcLimits(ids_max=1), {"iwant": (), "idontwant": ()}),
        (RpcLimits(ids_max=2), {"idontwant": ()}),
        (
            RpcLimits(id_bytes_max=39),
            {"ihave": (Ihave("topic", ()),), "iwant": (), "idontwant": (), "prune": (Prune("topic", (), 9),)},
        ),
        (RpcLimits(exchanged_max=0), {"prune": (Prune("topic", (), 9),)}),
    ],
    ids=range(9),
)
def test_what_exceeds_a_limit_of_a_gossip_frame_is_skipped(limits: RpcLimits, kept: dict[str, object]) -> None:
    frame = encode_rpc(CONTROL)
    assert (decode_rpc(frame), decode_rpc(frame, limits)) == (CONTROL, CONTROL._replace(**kept))
    too_long = refusal(decode_rpc, frame, RpcLimits(frame_bytes_max=len(frame) - 1))
    assert too_long == "a protobuf message of 485 bytes exceeds the limit of 484"


def test_surplus_contacts_and_addresses_are_skipped() -> None:
    many = (KadPeer(b"", (bytes(257), *(b"a",) * 17)),) * 65
    decoded = decode_kad(encode_kad(KadMessage(KadType.PING, closer=many, providers=many)))
    assert decoded.closer == decoded.providers == (KadPeer(b"", (b"a",) * 16),) * 64


@pytest.mark.parametrize(
    ("message", "reason"),
    [
        (KadMessage(KadType.PING, bytes(129)), "a key of 129 bytes exceeds the limit of 128"),
        (
            KadMessage(KadType.PING, b"", KadRecord(bytes(129), b"")),
            "a record's key of 129 bytes exceeds the limit of 128",
        ),
        (
            KadMessage(KadType.PING, b"", KadRecord(b"", bytes(32_769))),
            "a value of 32769 bytes exceeds the limit of 32768",
        ),
        (KadMessage(KadType.PING, b"", KadRecord(b"", b"", "0" * 65)), "a time of 65 bytes exceeds the limit of 64"),
        (KadMessage(KadType.PING, closer=(KadPeer(bytes(65)),)), "a peer id of 65 bytes exceeds the limit of 64"),
        (
            KadMessage(KadType.PING, closer=(KadPeer(b"", (), 4),)),
            "a peer in a DHT message has the unknown connection type 4",
        ),
    ],
)
def test_every_dht_frame_limit_is_enforced(message: KadMessage, reason: str) -> None:
    assert refusal(decode_kad, encode_kad(message)) == reason


def test_oversized_dht_frame_is_neither_encoded_nor_decoded() -> None:
    long = KadMessage(KadType.PING, b"", KadRecord(b"", bytes(KAD_LIMITS.frame_bytes_max)))
    with pytest.raises(MalformedError):
        encode_kad(long)
    with pytest.raises(MalformedError):
        decode_kad(field(7, bytes(KAD_LIMITS.frame_bytes_max)))


def test_unknown_dht_message_type_is_malformed() -> None:
    for kind in (6, 255, U64_MAX):
        with pytest.raises(MalformedError):
            decode_kad(field(1, kind))


def test_data_added_by_relay_is_not_forwarded() -> None:
    message = signed()
    for junk in (field(2, b"other data") + message.raw, field(6, b"") + message.raw):
        swollen = decode_message(junk)
        assert swollen == message._replace(raw=junk)
        assert signed_bytes(swollen) == signed_bytes(message)
        assert compact(swollen, signed_bytes(swollen)).raw == message.raw


def test_unknown_fields_are_covered_by_signature() -> None:
    message = signed()
    assert signed_bytes(decode_message(message.raw + field(9, b"junk"))) != signed_bytes(message)


def test_message_exceeding_limits_is_not_signed() -> None:
    for topic, data in (("", b""), ("t" * 200, b""), ("\ud800", b""), ("t", bytes(RPC_LIMITS.data_bytes_max + 1))):
        with pytest.raises(MalformedError):
            signed(data, topic)
