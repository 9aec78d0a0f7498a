"""The message in which a paired device tells the others which master keys it has, and asks for or gives an answer.

    body = 07 ‖ key id 8 ‖ nonce 24 ‖ XChaCha20-Poly1305(key, nonce, Beacon, ad = label ‖ head)

It is sealed under the first master key, which no rotation removes, so devices with different newer keys still read it.
So does a thief. It therefore has no key, only proofs of keys, which are worthless in the log of any other node.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Annotated, ClassVar, Final

from consensus.encoding import MalformedError
from consensus.ids import Millis, NodeId
from consensus.records import Most, Size, pack, unpack
from node.store.index_entry import key_id
from pipeline.sealing.seal import ChunkAuthenticationError, RecordKey, expand, extract

KIND: Final = b"\x07"
LABEL: Final = b"lucid/beacon/v1"


@dataclass(frozen=True, slots=True)
class DeviceMention:
    """Another device, and 8 bytes about it."""

    VERSION: ClassVar = 1
    node: Annotated[NodeId, Size(32)]
    value: Annotated[bytes, Size(8)]


@dataclass(frozen=True, slots=True)
class Beacon:
    """What a device says about itself."""

    VERSION: ClassVar = 1
    node: Annotated[NodeId, Size(32)]
    proofs: Annotated[tuple[Annotated[bytes, Size(16)], ...], Most(1000)]
    """The `key_proof` of each of its master keys, the newest last."""
    question: Annotated[bytes, Most(8)]
    """A random number that the others are to repeat once their logs have all their edits. Empty if there is none."""
    answers: Annotated[tuple[DeviceMention, ...], Most(1000)]
    """The question of each other device."""
    removed: Annotated[tuple[DeviceMention, ...], Most(1000)]
    """Each removed device, with the ID of the newest master key at its removal."""
    at: Millis


def key_proof(master: bytes, node: NodeId) -> bytes:
    """Return the proof that a node has a master key."""
    return expand(extract(node, master), b"lucid/key-proof/v1", 16)


def seal_beacon(beacon: Beacon, first_master: bytes) -> bytes:
    """Return a beacon as a message of the index log."""
    head = KIND + key_id(first_master)
    return head + RecordKey.derive(LABEL, first_master, LABEL).seal(pack(beacon), LABEL + head)


def read_beacon(author: NodeId, bodies: Sequence[bytes], first_master: bytes) -> Beacon | None:
    """Return the newest beacon in a node's index log, unless it is forged or another node's."""
    head = KIND + key_id(first_master)
    body = next((body for body in reversed(bodies) if body.startswith(head)), b"")
    if len(body) >= len(head) + RecordKey.OVERHEAD:
        with suppress(ChunkAuthenticationError, MalformedError):
            beacon = unpack(Beacon, RecordKey.derive(LABEL, first_master, LABEL).open(body[len(head) :], LABEL + head))
            return beacon if beacon.node == author and beacon.proofs else None
    return None


def with_newest_beacon(bodies: Iterable[bytes]) -> list[bytes]:
    """Return the messages of a log without its outdated beacons. The newest comes last, where a snapshot keeps it."""
    beacons, others = list[bytes](), list[bytes]()
    for body in bodies:
        (beacons if body.startswith(KIND) else others).append(body)
    return others + beacons[-1:]
