"""Generator for `storage_v1.json`: session events as encoded at the start of a payload, and the resulting storage
state.
"""

from typing import Any, Final

from consensus.encoding import encode
from consensus.ids import Address, NodeId, SessionId
from consensus.members.registry import Member, registry_of
from consensus.replicas.session_events import (
    ChunkNamed,
    ChunksNamed,
    ReplicasHeld,
    ReplicaShown,
    SessionEnded,
    SessionEvent,
    encode_payload,
    roots_digest,
)
from consensus.replicas.storage import NOTHING, Storage, apply_events, apply_seed, settle_sessions, storage_value
from tests.consensus.worlds import NETWORK, named

ROOTS: Final = (named(1), named(2), named(3))
NODES: Final = [NodeId(named(10 + number)) for number in range(5)]
ACCOUNTS: Final = [Address(bytes([0xA0 + number]) * 20) for number in range(5)]
SESSION: Final = SessionId(named(20))
EVENTS: Final[tuple[tuple[int, tuple[SessionEvent, ...]], ...]] = (
    (
        5,
        (
            ChunksNamed(
                SESSION,
                ACCOUNTS[0],
                0,
                (
                    ChunkNamed(named(30), 8_000_116, roots_digest(ROOTS)),
                    ChunkNamed(named(31), 1 << 63, roots_digest(ROOTS[::-1])),
                ),
            ),
            SessionEnded(SessionId(named(21)), ACCOUNTS[1]),
        ),
    ),
    (
        9,
        (
            *(ReplicasHeld(SESSION, ACCOUNTS[who], who - 1, 0, 1 << 255 | 3) for who in (1, 2, 3)),
            ReplicaShown(SESSION, 0, 1, ACCOUNTS[2], ACCOUNTS[3]),
            SessionEnded(SESSION, ACCOUNTS[0]),
        ),
    ),
)
"""Session events by block slot."""


def stored() -> Storage:
    """Return the storage state after EVENTS, including one previously paid session."""
    members = [Member(node, node, b"", b"", account, 1 << 40, 0) for node, account in zip(NODES, ACCOUNTS, strict=True)]
    storage = Storage({}, ((1, NODES[4]),))
    for slot, events in EVENTS:
        storage = apply_events(
            settle_sessions(storage, slot, 30, ()), events, slot, registry_of(0, members, {}), NETWORK
        )
        storage = apply_seed(storage, slot + 2, named(40))
    assert storage != NOTHING
    return storage


def storage_v1() -> dict[str, Any]:
    """Return the encoded session events and storage state."""
    return {
        "origin": "News and storage as first released, made by paying.py.",
        "network": NETWORK.hex(),
        "payloads": [{"slot": slot, "payload": encode_payload(events, b"a block").hex()} for slot, events in EVENTS],
        "storage": encode(storage_value(stored())).hex(),
    }
