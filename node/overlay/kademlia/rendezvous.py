"""Where a shared session is met, as its host says in the DHT and as a guest's node asks: a named value of an hour.

Whoever knows both ids learns an address of the host, as all nodes do from the directory, and nothing of the session.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated, ClassVar, Final

from consensus.encoding import MalformedError
from consensus.ids import Millis, Network, NodeId, SessionId
from consensus.records import Most, pack, unpack
from consensus.signing import KeyPair
from node.overlay.kademlia.queries import GetValue, PutValue, ValueFound
from node.overlay.kademlia.values import NamedValue, SignedValue, key_of, write

LIFE_MS: Final = 3_600_000
LOOK_MS: Final = 15_000
"""How often a host looks whether it has to say it anew."""
SOUGHT_MS: Final = 30_000
"""So long does a guest's node not look again: a page tries every second."""


@dataclass(frozen=True, slots=True)
class MeetingPlace:
    """What a host says of a session that it shares."""

    VERSION: ClassVar = 1
    addresses: Annotated[tuple[Annotated[bytes, Most(256)], ...], Most(4)]
    """Binary multiaddrs of its node."""


def _named(session: SessionId) -> bytes:
    return b"session" + session


def told(keys: KeyPair, network: Network, session: SessionId, addresses: Sequence[bytes], now: Millis) -> PutValue:
    """What a host puts into the DHT."""
    name, body = _named(session), pack(MeetingPlace(tuple(addresses)))
    host = NodeId(keys.public)
    value = NamedValue(host, name, now, Millis(now + LIFE_MS), body)
    return PutValue(key_of(host, name), write(keys, network, value))


def is_due(said: tuple[Sequence[bytes], Millis] | None, addresses: Sequence[bytes], now: Millis) -> bool:
    """Whether a host has to say it anew that said these addresses then."""
    return said is None or said[0] != addresses or now - said[1] >= LIFE_MS // 2


def sought(host: NodeId, session: SessionId) -> GetValue:
    """What a guest's node asks."""
    return GetValue(key_of(host, _named(session)))


def found(answer: object) -> Sequence[bytes]:
    """The addresses that came of it, which the DHT's validator has found to be signed; none where nobody has said any."""
    if isinstance(answer, ValueFound) and answer.value is not None:
        try:
            return unpack(MeetingPlace, unpack(NamedValue, unpack(SignedValue, answer.value).value).body).addresses
        except MalformedError:  # a later release's
            pass
    return ()
