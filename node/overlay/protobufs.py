"""The protobuf messages of libp2p's gossipsub and DHT, as classes built from inline descriptors.

Their decoders share the size and count checks here, each of which raises MalformedError.

Source: libp2p/specs, pubsub/README.md, gossipsub-v1.1.md, gossipsub-v1.2.md, kad-dht/README.md ("RPC messages").
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.message import DecodeError

from consensus.encoding import MalformedError

_SPECS: Final = {
    # `publish` and all strings are declared as bytes, which is the same on the wire.
    "Subscription": "1 bool subscribe, 2 bytes topic",
    "Message": "1 bytes from, 2 bytes data, 3 bytes seqno, 4 bytes topic, 5 bytes signature, 6 bytes key",
    "Ihave": "1 bytes topic, 2* bytes ids",
    "Iwant": "1* bytes ids",
    "Graft": "1 bytes topic",
    "PeerInfo": "1 bytes id, 2 bytes record",
    "Prune": "1 bytes topic, 2* PeerInfo peers, 3 u64 backoff",
    "Idontwant": "1* bytes ids",
    "Control": "1* Ihave ihave, 2* Iwant iwant, 3* Graft graft, 4* Prune prune, 5* Idontwant idontwant",
    "Rpc": "1* Subscription subscriptions, 2* bytes publish, 3 Control control",
    "KadRecord": "1 bytes key, 2 bytes value, 5 bytes time",
    "KadPeer": "1 bytes id, 2* bytes addresses, 3 i32 connection",
    # Enums are declared as int32, so that unknown values can be detected and rejected.
    "Kad": "1 i32 type, 2 bytes key, 3 KadRecord record, 8* KadPeer closer, 9* KadPeer providers",
}


def message_classes(package: str, specs: Mapping[str, str], syntax: str = "proto2") -> Callable[[str], Any]:
    """Build message classes from field specifications like those above, and return a lookup by name.

    They use their own descriptor pool and need no generated file. In proto3, zero values are omitted when encoding.
    """
    field = descriptor_pb2.FieldDescriptorProto
    kinds = {
        "bytes": field.TYPE_BYTES,
        "bool": field.TYPE_BOOL,
        "u64": field.TYPE_UINT64,
        "i32": field.TYPE_INT32,
        "i64": field.TYPE_INT64,
        "text": field.TYPE_STRING,
    }
    file = descriptor_pb2.FileDescriptorProto(name=f"{package}.proto", package=package, syntax=syntax)
    for name, fields in specs.items():
        entry = file.message_type.add(name=name)
        for spec in fields.split(", "):
            number, kind, label = spec.split(" ")
            repeated = number.endswith("*")
            entry.field.add(
                name=label,
                number=int(number.rstrip("*")),
                label=field.LABEL_REPEATED if repeated else field.LABEL_OPTIONAL,
                type=kinds.get(kind, field.TYPE_MESSAGE),
                type_name=None if kind in kinds else f".{package}.{kind}",
            )
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return lambda name: message_factory.GetMessageClass(pool.FindMessageTypeByName(f"{package}.{name}"))


_class: Final = message_classes("lucid.libp2p", _SPECS)
RPC: Final = _class("Rpc")
MESSAGE: Final = _class("Message")
KAD: Final = _class("Kad")
KAD_PEER: Final = _class("KadPeer")


def parse_protobuf(kind: Any, data: bytes, most: int) -> Any:
    """Parse a protobuf message of at most `most` bytes."""
    if len(data) > most:
        raise MalformedError(f"a protobuf message of {len(data)} bytes exceeds the limit of {most}")
    try:
        return kind.FromString(data)
    except DecodeError as error:
        raise MalformedError("the data is not a valid protobuf message") from error


def check_size(what: str, value: bytes, most: int) -> bytes:
    """Return `value` if it has at most `most` bytes. `what` names it in the error."""
    if len(value) > most:
        raise MalformedError(f"{what} of {len(value)} bytes exceeds the limit of {most}")
    return value
