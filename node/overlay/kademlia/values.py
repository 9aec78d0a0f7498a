"""Signed DHT values, which a node publishes under its own names with a sequence number and an expiry.

The key is "/signed/" ‖ author (32 B) ‖ name. The highest sequence wins, and ties go to the greater bytes, so that all
nodes agree. Correctness never depends on these values, because every lookup can fall back on the peer directory.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Annotated, ClassVar, Final

from consensus.encoding import MalformedError
from consensus.ids import Millis, Network, NodeId
from consensus.records import Most, Size, pack, unpack
from consensus.signing import KeyPair, domain
from node.overlay.kademlia.stored_values import Freshness, Validator
from node.overlay.machine import Verify

NAMESPACE: Final = "signed"
_DOMAIN: Final = "value"


@dataclass(frozen=True, slots=True)
class NamedValue:
    """The signed content of a value."""

    VERSION: ClassVar = 1
    author: Annotated[NodeId, Size(32)]
    name: Annotated[bytes, Most(64)]
    sequence: int
    expiry: Millis
    body: Annotated[bytes, Most(8192)]


@dataclass(frozen=True, slots=True)
class SignedValue:
    """A value with its signature, as sent on the wire."""

    VERSION: ClassVar = 1
    value: Annotated[bytes, Most(9000)]
    signature: Annotated[bytes, Size(64)]


def key_of(author: NodeId, name: bytes) -> bytes:
    """Return the DHT key for an author's named value."""
    return b"/signed/" + author + name


def write(keys: KeyPair, network: Network, value: NamedValue) -> bytes:
    """Sign and encode a value."""
    body = pack(value)
    return pack(SignedValue(body, keys.sign(_DOMAIN, network, body)))


def validators(network: Network, verify: Verify) -> Mapping[str, Validator]:
    """Return the validator for each DHT namespace."""
    prefix = domain(_DOMAIN, network)

    def judge(key: bytes, data: bytes, _now: Millis, /) -> Freshness | None:
        try:
            signed = unpack(SignedValue, data)
            value = unpack(NamedValue, signed.value)
        except MalformedError:
            return None
        if key != key_of(value.author, value.name):
            return None
        if not verify(value.author, signed.signature, prefix + signed.value):
            return None
        return Freshness(value.sequence, value.expiry)

    return {NAMESPACE: judge}
