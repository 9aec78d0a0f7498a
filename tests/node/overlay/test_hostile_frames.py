"""Hostile frames on each channel of a complete peer cause one rejection and no state change.

The comparison excludes per-sender accounting (score and quota use).
"""

from collections.abc import Sequence
from random import Random
from typing import Any, Final, NamedTuple

import pytest
from blake3 import blake3
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus import vrf
from consensus.blocks.actions import NewBlock, RecordRefused
from consensus.blocks.block import Block, BlockBody, BlockHeader, body_digest, sign_header, vrf_input
from consensus.blocks.checkpoint import ConsensusConfig
from consensus.blocks.inclusion import Rules
from consensus.blocks.state import at_slot, genesis_state, leaders
from consensus.history.catchup import BlockAnswer
from consensus.ids import NO_NETWORK, Address, Digest, Millis, NodeId
from consensus.machine.participant import ConsensusParticipant
from consensus.machine.pool_messages import POOL_MESSAGE_BYTES_MAX, Standby, write_pool_message
from consensus.machine.pool_terms import new_terms
from consensus.machine.signatory import LocalKeys
from consensus.members.admission import pool_id
from consensus.members.registry import genesis_registry
from consensus.members.report import sign_statement, statement_signable, witnesses
from consensus.members.tally import Work
from consensus.params import DEVNET
from consensus.records import pack
from consensus.replicas.deposits import Deposit
from consensus.signing import EraKeys, KeyPair
from consensus.time_units import HOUR_MS
from node.overlay import wire
from node.overlay.consensus import agreement, clocks, witness_frames
from node.overlay.consensus.witness_frames import (
    Claim,
    ClaimAsked,
    NextAsked,
    SampleAsked,
    Stated,
    Taken,
    write_witness,
)
from node.overlay.feeds.entries import LogEntry, LogName, sign_entry
from node.overlay.feeds.logs import Learned
from node.overlay.feeds.reconcile_frames import FRAME_BYTES_MAX, PushEntries, TookEntries, write_frame
from node.overlay.kademlia import values
from node.overlay.kademlia import wire as kad_wire
from node.overlay.machine import Action, Channel, Command, Noted, PeerUp, Persist, Received, Rejected, Send
from node.overlay.peer import DIRECTORY, Peer
from node.overlay.pubsub.topics import Delivered
from node.overlay.replica_protocol import replica_frames
from node.overlay.replica_protocol.host_messages import Fetch
from node.overlay.replica_protocol.replica_frames import OfferAnswer, ReplicaOffer
from tests.examples import examples
from tests.node.overlay.gossip_world import START
from tests.node.overlay.peer_world import IDS, KEYS, REGISTRY, VERIFY, peer, seed_of

THEIRS, FORGER, SENDER = KEYS[4], KEYS[5], IDS[4]
WORK: Final = {"_opening", "_whole", "_root", "_known", "_head"}  # caches
ACCOUNTS: Final = {"_scores", "_quota", "_frames", "requests", "bytes", "minute", "heard", "_now", "_served"}
EPOCH: Final = START // HOUR_MS
FOUNDERS: Final = tuple(IDS[:5])
SPEC: Final = ConsensusConfig(NO_NETWORK, DEVNET, FOUNDERS)
GENESIS: Final = genesis_state(SPEC, genesis_registry(FOUNDERS, {}))
EMPTY: Final = Digest(blake3(b"").digest())
SLOT: Final = 2
"""The chain's current slot, in epoch 0."""
POOL: Final = new_terms(KEYS[0], NO_NETWORK, (IDS[0], SENDER), 2, (), Address(b"p" * 20))
STANDBY: Final = write_pool_message(Standby(pool_id(POOL, NO_NETWORK), SLOT, can_build=True))


def state(thing: Any, seen: dict[int, None] | None = None) -> Any:
    """Return a comparable snapshot of a peer's state, without per-peer accounting."""
    seen = {} if seen is None else seen
    if isinstance(thing, bytes | str | int | float | None):
        return thing
    if isinstance(thing, Random):
        return thing.getstate()
    if id(thing) in seen or callable(thing):
        return None
    seen[id(thing)] = None
    if isinstance(thing, dict):
        return [(state(key, seen), state(value, seen)) for key, value in thing.items()]
    if isinstance(thing, list | tuple | set | frozenset) or type(thing).__name__ == "deque":
        return [state(item, seen) for item in thing]
    names = dict.fromkeys(
        [*getattr(thing, "__dict__", ()), *(n for kind in type(thing).__mro__ for n in getattr(kind, "__slots__", ()))]
    )
    return [(name, state(getattr(thing, name, None), seen)) for name in names if name not in ACCOUNTS | WORK]


def founder(_rows: object) -> ConsensusParticipant:
    """Create the consensus participant of the peer under attack."""
    keys = EraKeys(KEYS[0], KEYS[0].secret[:32])
    own = LocalKeys(IDS[0], KEYS[0], {KEYS[0].public: keys}.get, lambda _era: keys)
    return ConsensusParticipant(Rules(SPEC, VERIFY), GENESIS, Millis(START - SLOT * DEVNET.slot_ms), own, {})


def target_peer() -> Peer:
    """Create a peer connected to the sender and two other nodes, in a network with replication and a chain.

    The peer has requested blocks from each, and has told the sender, a witness, which replicas it will answer for.
    """
    machine = peer(0, 1, {}, consensus=founder)
    machine.start(START)
    machine.on_registry(START, EPOCH // 168, REGISTRY)
    machine.on_seed(START, EPOCH, seed_of(EPOCH * 30))
    for node in (IDS[1], SENDER, IDS[2]):
        machine.handle(START, PeerUp(node, dialled=False))
    give(machine, Channel.WITNESS, write_witness(NextAsked(0)), -3)
    machine.handle(START, Command(1, agreement.SetPool(POOL)))
    return machine


def request_exchange(channel: Channel) -> int:
    """Return the ID of the exchange in which the peer asks the sender for blocks or for its time."""
    machine = peer(0, 1, {}, consensus=founder)
    machine.start(START)
    machine.on_registry(START, EPOCH // 168, REGISTRY)
    machine.on_seed(START, EPOCH, seed_of(EPOCH * 30))
    machine.handle(START, PeerUp(IDS[1], dialled=False))
    out = machine.handle(START, PeerUp(SENDER, dialled=False))
    return next(one.exchange for one in out if isinstance(one, Send) and one.channel is channel)


def blocks_frame(signer: KeyPair | None = None) -> bytes:
    """Return a response with a block for slot 1 from the first leader other than the peer."""
    state = at_slot(SPEC, GENESIS, 1)
    rank, entity = next((at, one) for at, one in enumerate(leaders(SPEC, state, 1)) if one != IDS[0])
    keys = KEYS[IDS.index(NodeId(entity))]
    proof = vrf.prove(keys.secret[:32], vrf_input(NO_NETWORK, state.seed, 1))
    header = BlockHeader(1, rank, GENESIS.id, entity, proof, body_digest(BlockBody()), EMPTY, GENESIS.state)
    return pack(BlockAnswer((pack(Block(sign_header(header, signer or keys, NO_NETWORK), BlockBody())),)))


def statement_frame(signer: KeyPair = THEIRS, uptime: int = 1_000, beside: int = 0) -> bytes:
    """Return the sender's statement about the peer for epoch 0, with its witness position shifted by `beside`."""
    entities = dict(zip(FOUNDERS, FOUNDERS, strict=True))
    drawn = witnesses(NO_NETWORK, GENESIS.seed, 0, IDS[0], entities, GENESIS.checkpoint.registry.order)
    root = witness_frames.claim_root(Claim(b"", ()), NO_NETWORK)
    statement = sign_statement(signer, NO_NETWORK, IDS[0], 0, root, Work(0, 0, min(1_000, uptime)))
    if uptime > 1_000:
        said = statement[:6] + uptime.to_bytes(2, "big")
        statement = said + signer.sign_as_is(statement_signable(NO_NETWORK, IDS[0], 0, root, said))
    return write_witness(Stated(0, (drawn.index(SENDER) + beside) % len(drawn), statement))


def entry(signer: KeyPair = THEIRS, sequence: int = 1) -> bytes:
    expiry = Millis(START + 86_400_000)
    return sign_entry(
        LogEntry(SENDER, LogName.DIRECTORY, 0, sequence, sequence, 0, 0, Digest(bytes(32)), expiry, b"here"),
        signer,
        NO_NETWORK,
    )


def gossip_frame(signer: KeyPair = THEIRS, data: bytes = b"") -> bytes:
    message = wire.sign_message(SENDER, START * 1_000_000, DIRECTORY, data or entry(), signer.sign_as_is)
    return wire.encode_publish([message])


def put_value_frame(signer: KeyPair = THEIRS, sequence: int = 1) -> bytes:
    value = values.NamedValue(SENDER, b"name", sequence, Millis(START + 86_400_000), b"body")
    key = values.key_of(SENDER, b"name")
    record = kad_wire.KadRecord(key, values.write(signer, NO_NETWORK, value))
    return kad_wire.encode_kad(kad_wire.KadMessage(kad_wire.KadType.PUT_VALUE, key, record))


def offer_frame(signer: KeyPair = THEIRS) -> bytes:
    opened = EPOCH * 30
    roots = (Digest(b"a" * 32), Digest(b"b" * 32), Digest(b"c" * 32))
    deposit = pack(Deposit(NO_NETWORK, Digest(b"d" * 32), 1000, SENDER, opened, seed_of(opened + 2), roots))
    signature = signer.sign("deposit", NO_NETWORK, deposit)
    return replica_frames.offer(ReplicaOffer(deposit, signature, 1, ()))


class ChannelFrames(NamedTuple):
    """A valid frame and invalid variants for one channel."""

    right: bytes
    exchange: int
    taken: type
    """The event or action which shows that the peer accepted the frame."""
    most: int
    """Maximum frame size in bytes."""
    unsigned: Sequence[bytes]
    early: Sequence[tuple[bytes, int]]
    """(frame, exchange) pairs that are unsolicited or on the wrong kind of stream."""


ANSWER = kad_wire.encode_kad(kad_wire.KadMessage(kad_wire.KadType.FIND_NODE, b"key"))
CHANNEL_FRAMES: Final = {
    Channel.GOSSIP: ChannelFrames(
        gossip_frame(),
        0,
        Delivered,
        wire.RPC_LIMITS.frame_bytes_max,
        [gossip_frame(FORGER), gossip_frame(data=entry(FORGER))],
        [(gossip_frame(), -9), (gossip_frame(), 9)],
    ),
    Channel.DHT: ChannelFrames(
        put_value_frame(),
        -9,
        Peer,
        kad_wire.KAD_LIMITS.frame_bytes_max,
        [put_value_frame(FORGER)],
        [(ANSWER, 999), (put_value_frame(), 0)],
    ),
    Channel.LOGS: ChannelFrames(
        write_frame(PushEntries((entry(),))),
        -9,
        Learned,
        FRAME_BYTES_MAX,
        [write_frame(PushEntries((entry(FORGER),)))],
        [
            (write_frame(TookEntries(1)), 999),
            (write_frame(TookEntries(1)), -9),
            (write_frame(PushEntries((entry(),))), 0),
        ],
    ),
    Channel.REPLICAS: ChannelFrames(
        offer_frame(),
        -9,
        Fetch,
        replica_frames.FRAME_BYTES_MAX,
        [offer_frame(FORGER)],
        [
            (replica_frames.reply(OfferAnswer.YES), 999),
            (offer_frame(), 0),
            (replica_frames.encode_transfer_failed(Digest(b"d" * 32), 1), 0),
            (replica_frames.encode_segments(EPOCH, []), 0),
        ],
    ),
    Channel.BLOCKS: ChannelFrames(
        blocks_frame(),
        request_exchange(Channel.BLOCKS),
        NewBlock,
        agreement.FRAME_BYTES_MAX,
        [blocks_frame(FORGER)],
        [(blocks_frame(), 999), (blocks_frame(), 0), (blocks_frame(), -9)],
    ),
    Channel.WITNESS: ChannelFrames(
        statement_frame(),
        -9,
        Peer,
        witness_frames.FRAME_BYTES_MAX,
        [statement_frame(FORGER)],
        [
            (write_witness(Taken()), 999),
            (write_witness(Taken()), -9),
            (write_witness(ClaimAsked(1)), -9),
            (write_witness(SampleAsked(0, (Digest(b"b" * 32), Digest(b"a" * 32)))), -9),
            (statement_frame(), 0),
            (statement_frame(uptime=1_001), -9),
            (statement_frame(beside=1), -9),
        ],
    ),
    Channel.CLOCK: ChannelFrames(
        START.to_bytes(8, "big"),
        request_exchange(Channel.CLOCK),
        Peer,
        clocks.FRAME_BYTES,
        [],
        [(bytes(8), 999), (bytes(8), 0), (bytes(8), -9), (bytes(7), request_exchange(Channel.CLOCK))],
    ),
    Channel.POOL: ChannelFrames(STANDBY, 0, Peer, POOL_MESSAGE_BYTES_MAX, [], [(STANDBY, -9), (STANDBY, 999)]),
}


ANSWERED = {Channel.BLOCKS, Channel.CLOCK}


def give(machine: Peer, channel: Channel, frame: bytes, exchange: int) -> Sequence[Action]:
    return machine.handle(START, Received(SENDER, channel, frame, exchange))


def events(actions: Sequence[Action]) -> list[type]:
    return [type(action.fact) for action in actions if isinstance(action, Noted)]


def refused(channel: Channel, frame: bytes, exchange: int) -> str:
    """Assert that the peer rejects a frame without changing state, and return the reason."""
    machine = target_peer()
    before = state(close_request(target_peer(), channel, exchange))
    (action,) = without_record_refused(give(machine, channel, frame, exchange))
    assert isinstance(action, Noted)
    fact = action.fact
    assert isinstance(fact, Rejected)
    assert fact.peer == SENDER
    assert state(close_request(machine, channel, exchange)) == before
    return fact.reason


def close_request(machine: Peer, channel: Channel, exchange: int) -> Peer:
    """Close the peer's block request, regardless of the response, and return the peer."""
    if channel is Channel.BLOCKS and machine.agreement is not None:
        machine.agreement._asked.pop(exchange, None)
    return machine


def without_record_refused(actions: Sequence[Action]) -> list[Action]:
    """Return the actions without the chain's own RecordRefused events."""
    return [one for one in actions if not (isinstance(one, Noted) and isinstance(one.fact, RecordRefused))]


@pytest.mark.parametrize("channel", Channel)
def test_valid_frame_is_accepted_and_its_replay_is_not(channel: Channel) -> None:
    sample, machine = CHANNEL_FRAMES[channel], target_peer()
    fresh = state(machine)
    first = give(machine, channel, sample.right, sample.exchange)
    assert Rejected not in events(first)
    before = state(machine)
    assert before != fresh
    assert sample.taken in [Peer, *events(first)]
    again = give(machine, channel, sample.right, sample.exchange - 1 if sample.exchange else 0)
    assert events(again) == ([Rejected] if channel in ANSWERED else [])  # a second response is unsolicited
    assert not [action for action in again if isinstance(action, Persist) and channel is not Channel.REPLICAS]
    assert state(machine) == before


@pytest.mark.parametrize("channel", Channel)
def test_oversized_frame_is_rejected_without_parsing(channel: Channel) -> None:
    sample = CHANNEL_FRAMES[channel]
    reason = refused(channel, sample.right + bytes(sample.most + 1 - len(sample.right)), sample.exchange)
    assert "the limit of" in reason or channel in ANSWERED  # the host checks the size on these channels


@pytest.mark.parametrize(
    ("channel", "at"),
    [(channel, at) for channel, sample in CHANNEL_FRAMES.items() for at in range(len(sample.unsigned))],
)
def test_frame_not_signed_by_author_is_rejected(channel: Channel, at: int) -> None:
    refused(channel, CHANNEL_FRAMES[channel].unsigned[at], CHANNEL_FRAMES[channel].exchange)


@pytest.mark.parametrize(
    ("channel", "at"), [(channel, at) for channel, sample in CHANNEL_FRAMES.items() for at in range(len(sample.early))]
)
def test_out_of_order_frame_is_rejected(channel: Channel, at: int) -> None:
    refused(channel, *CHANNEL_FRAMES[channel].early[at])


@settings(max_examples=examples(150), deadline=None)
@given(
    st.sampled_from(Channel),
    st.floats(0, 1),
    st.binary(max_size=3),
    st.sampled_from([0, -9, 999, CHANNEL_FRAMES[Channel.BLOCKS].exchange]),
)
def test_rejected_corrupt_frame_changes_no_state(channel: Channel, where: float, more: bytes, exchange: int) -> None:
    frame, machine = CHANNEL_FRAMES[channel].right, target_peer()
    at = int(where * len(frame))
    before = state(close_request(target_peer(), channel, exchange))
    actions = without_record_refused(give(machine, channel, frame[:at] + more + frame[at + 1 :], exchange))
    if Rejected in events(actions):
        assert len(actions) == 1
        assert state(close_request(machine, channel, exchange)) == before
