"""The actions and events that the consensus state machine returns to its host."""

from enum import StrEnum
from typing import NamedTuple, TypeAlias

from consensus.blocks.block import Block
from consensus.blocks.finality import Point
from consensus.blocks.payload import PayloadAttributes
from consensus.blocks.state import State
from consensus.ids import Address, Digest, Millis, NodeId


class Topic(StrEnum):
    """The gossip topics, one for each kind of record."""

    BLOCKS = "blocks"
    VOTES = "votes"
    REPORTS = "beacons"
    ADMISSIONS = "admissions"
    POOLS = "pools"
    ENDORSEMENTS = "endorsements"


class Spread(NamedTuple):
    """Action: broadcast a record to the network."""

    topic: Topic
    data: bytes


class Wake(NamedTuple):
    """Action: call `wake` with `key` at the given time."""

    key: tuple[str | int, ...]
    at: Millis


class Keep(NamedTuple):
    """Action: persist a row (or delete it, if `value` is None) before any message of the same step is sent."""

    table: str
    key: tuple[str | bytes, ...]
    value: bytes | None


class FetchBlocks(NamedTuple):
    """Action: request blocks from a peer. `question` is a block locator: the IDs of blocks that this node has."""

    peer: NodeId
    question: bytes


class SendToSigner(NamedTuple):
    """Action: send a message to another signer of this node's pool, over a direct connection."""

    peer: NodeId
    data: bytes


class ExecutePayload(NamedTuple):
    """Action: have the execution layer (the EVM) validate a block's transactions on top of the parent block's.

    The host passes the result to `ConsensusParticipant.on_payload_executed`.
    """

    call: int
    block: Block
    terms: PayloadAttributes


class BuildPayload(NamedTuple):
    """Action: have the execution layer (the EVM) build the payload, the transactions of a new block.

    The host passes the result to `ConsensusParticipant.on_payload_built`.
    """

    call: int
    terms: PayloadAttributes
    state: State
    """The state at the start of the slot. It determines which proofs can be submitted to the contracts."""


class Prove(NamedTuple):
    """Action: compute the proof of work that this node needs to register for the next era.

    The work is bound to a checkpoint. The host passes the result to `ConsensusParticipant.on_work_proven`.
    """

    call: int
    checkpoint: Digest
    difficulty: int


class Notify(NamedTuple):
    """Action: report an event to logs, counters and checks."""

    fact: object


class RecordRefused(NamedTuple):
    """Event: an invalid record was rejected and had no effect."""

    topic: Topic
    reason: str


class NewBlock(NamedTuple):
    """Event: a block was added to the block tree."""

    block: Digest
    parent: Digest
    slot: int
    rank: int
    entity: bytes


class NewFinal(NamedTuple):
    """Event: a checkpoint was finalised on the branch that this node follows."""

    point: Point


class BeginsLater(NamedTuple):
    """Event: a peer stores no blocks before `slot`, and this node's chain does not reach that slot.

    The daemon is notified once no connected peer has older blocks.
    """

    peer: NodeId
    slot: int


class EmptyEpochs(NamedTuple):
    """Event: this node has processed the empty epochs after the block of slot `since` up to `reached`, of `goal`."""

    since: int
    reached: int
    goal: int


class DutyDone(NamedTuple):
    """Event: this node proposed a block or voted."""

    what: str
    at: int


class DoubleHeard(NamedTuple):
    """Event: another process is signing with this node's key, so this process has stopped signing."""

    what: str


class PoolLeft(NamedTuple):
    """Event: this node left its pool, whose signers registered an account that the operator had not accepted."""

    pool: bytes
    address: Address


class Silent(NamedTuple):
    """Event, emitted once: this node has suspended signing because its keys may be in use elsewhere."""

    until: int
    """The epoch in which signing resumes. 0 means that the node has no blocks yet and resumes once it has synced."""


ConsensusAction: TypeAlias = (
    Spread | Wake | Keep | FetchBlocks | SendToSigner | ExecutePayload | BuildPayload | Prove | Notify
)
