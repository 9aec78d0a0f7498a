"""Finding the host of a shared session through the DHT, using a signed value that lasts one hour.

Anyone who knows both IDs learns the host's addresses, which the peer directory lists anyway, and nothing about the
session.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated, ClassVar, Final

from consensus.encoding import MalformedError
from consensus.ids import Millis, Network, NodeId, SessionId
from consensus.records import Most, pack, unpack
from consensus.signing import KeyPair
from consensus.time_units import HOUR_MS
from node.overlay.kademlia.queries import GetValue, PutValue, ValueFound
from node.overlay.kademlia.values import NamedValue, SignedValue, key_of, write

LIFE_MS: Final = HOUR_MS
REPUBLISH_CHECK_MS: Final = 15_000
"""How often a host checks whether it must republish."""
LOOKUP_INTERVAL_MS: Final = 30_000
"""The minimum time between a guest node's lookups. The viewer retries every second."""


@dataclass(frozen=True, slots=True)
class MeetingPlace:
    """The value that a host publishes for a shared session."""

    VERSION: ClassVar = 1
    addresses: Annotated[tuple[Annotated[bytes, Most(256)], ...], Most(4)]
    """The binary multiaddrs of the host's node."""


def _value_name(session: SessionId) -> bytes:
    return b"session" + session


def publish_command(
    keys: KeyPair, network: Network, session: SessionId, addresses: Sequence[bytes], now: Millis
) -> PutValue:
    """Return the command that publishes a host's addresses for a session."""
    name = _value_name(session)
    body = pack(MeetingPlace(tuple(addresses)))
    host = NodeId(keys.public)
    value = NamedValue(host, name, now, Millis(now + LIFE_MS), body)
    return PutValue(key_of(host, name), write(keys, network, value))


def is_due(announced: tuple[Sequence[bytes], Millis] | None, addresses: Sequence[bytes], now: Millis) -> bool:
    """Return whether to republish a shared session's addresses. `announced` holds the last ones and their time."""
    return announced is None or announced[0] != addresses or now - announced[1] >= LIFE_MS // 2


def lookup_command(host: NodeId, session: SessionId) -> GetValue:
    """Return the command that looks up a session's host."""
    return GetValue(key_of(host, _value_name(session)))


def addresses_in(answer: object) -> Sequence[bytes]:
    """Return the addresses in a lookup result, or () if there are none. The DHT has verified the signature."""
    if isinstance(answer, ValueFound) and answer.value is not None:
        try:
            return unpack(MeetingPlace, unpack(NamedValue, unpack(SignedValue, answer.value).value).body).addresses
        except MalformedError:  # written by a later release
            pass
    return ()
