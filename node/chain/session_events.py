"""Converting contract logs into the consensus's session events (consensus/replicas/session_events).

    logs of LucidAnchors.close and LucidChunkStore.commit, hold and probe, in order ──→ SessionEvent
    logs of ParamRegistry.set, under rules 2 ──→ ParameterSet

Close and commit logs do not name the owner. It is the transaction's sender, because only the owner may make these calls
and no contract makes them on another's behalf.
"""

from collections.abc import Iterator
from typing import Final

from consensus.ids import Address, Digest, SessionId
from consensus.params import RULES_1
from consensus.replicas import session_events
from node.chain.contract_calls import SessionClosedLog, decode_anchor_event, topic
from node.chain.execution.evm import Executed
from node.chain.execution.genesis import ADDRESSES
from node.chain.execution.index import EmittedLog

_STORE: Final = "LucidChunkStore"


def events_of(executed: Executed, rules: int) -> tuple[session_events.PayloadEvent, ...]:
    """Return a payload's events under a version of the rules, merging consecutive chunk commitments into one event."""
    events: list[session_events.PayloadEvent] = []
    for receipt, sender in zip(executed.receipts, executed.senders, strict=True):
        for event in _of(receipt.logs, sender, rules):
            match events[-1:], event:
                case [session_events.ChunksNamed(chunks=chunks) as before], session_events.ChunksNamed(chunks=more) if (
                    event.session == before.session and event.first == before.first + len(chunks)
                ):
                    events[-1] = before._replace(chunks=(*chunks, *more))
                case _:
                    events.append(event)
    return tuple(events)


def _of(logs: tuple[EmittedLog, ...], sender: Address, rules: int) -> Iterator[session_events.PayloadEvent]:
    for log in logs:
        if log.address == ADDRESSES[_STORE]:
            event = _decode_store_log(log, sender)
            if event is not None:
                yield event
        elif log.address == ADDRESSES["ParamRegistry"]:
            if rules != RULES_1:  # its only log is ParamSet(key, before, value), for one of its own keys
                yield session_events.ParameterSet(
                    log.topics[1].rstrip(b"\0").decode(), int.from_bytes(log.data[32:], "big")
                )
        elif isinstance(closed := decode_anchor_event(log), SessionClosedLog):
            yield session_events.SessionEnded(closed.session, sender)


def _decode_store_log(log: EmittedLog, sender: Address) -> session_events.SessionEvent | None:
    """Convert a LucidChunkStore log to an event. A failed challenge gives None."""
    name, session, *topics = log.topics
    words = [log.data[at : at + 32] for at in range(0, len(log.data), 32)]
    numbers = [int.from_bytes(word, "big") for word in words]
    if name == topic(_STORE, "ChunkCommitted"):
        named = session_events.ChunkNamed(Digest(topics[0]), numbers[1], session_events.roots_digest(words[2:]))
        return session_events.ChunksNamed(SessionId(session), sender, numbers[0], (named,))
    accounts = [Address(topic[12:]) for topic in topics]
    if name == topic(_STORE, "ChunksHeld"):
        return session_events.ReplicasHeld(SessionId(session), accounts[0], *numbers)
    if name == topic(_STORE, "ChunkProbed") and numbers[2]:
        return session_events.ReplicaShown(SessionId(session), numbers[0], numbers[1], *accounts)
    return None
