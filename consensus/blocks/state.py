"""The state of one branch: its recent checkpoints and the changes made by the blocks of the current epoch.

A State is immutable, so an invalid block leaves no trace and branches share their common data. It is derived from the
branch's own blocks alone, and never from a clock, a peer or a node's local view of finality.

Source: docs/internals/protocol.md §2, §5, §6.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple, TypeAlias

from consensus.blocks.block import GENESIS_PAYLOAD, BlockHeader, skipped_seed
from consensus.blocks.checkpoint import (
    Checkpoint,
    ConsensusConfig,
    EpochChanges,
    digest_of_parts,
    genesis_checkpoint,
    part_digest,
    part_digests,
)
from consensus.blocks.epoch_transition import next_checkpoint
from consensus.blocks.finality import Point
from consensus.encoding import Value
from consensus.ids import Address, Digest, NodeId
from consensus.members.registry import Registry
from consensus.members.schedule import cooldown, ranks
from consensus.params import FALLBACKS, RULES_4, SERVER_RANK, STATE_EPOCHS, settled_epochs
from consensus.replicas.storage import NOTHING, Storage, apply_seed, storage_value
from consensus.rewards.facts import BlockReward
from consensus.rewards.governed import params_in_force
from consensus.signing import digest

Links: TypeAlias = Mapping[tuple[Point, Point], frozenset[NodeId]]

RECENT: Final = 4
"""The number of checkpoints retained in addition to those whose epochs still accept reports."""


class PublishedSlot(NamedTuple):
    """A slot with a block: its ranked leaders, the publishing rank, and the skipped ranks proven to have published."""

    slot: int
    drawn: tuple[bytes, ...]
    rank: int
    busy: bool
    """Whether the leaders had to publish, so that the slot counts for their liveScores."""
    before: Digest
    """The seed of the previous slot."""
    uncles: tuple[int, ...]

    @property
    def missed(self) -> tuple[bytes, ...]:
        """The leaders that had to publish, and are not proven to have done so."""
        skipped = self.drawn[: self.rank] if self.busy else ()
        return tuple(entity for rank, entity in enumerate(skipped) if rank not in self.uncles)


@dataclass(frozen=True, slots=True)
class State:
    """The state of one branch after a slot."""

    id: Digest
    """The ID of the last block. The genesis has the network ID."""
    state: Digest
    """The digest of the whole state at the start of the current epoch, which every header of the epoch contains."""
    slot: int
    height: int
    rank: int
    seed: Digest
    recent: tuple[Checkpoint, ...]
    """The retained checkpoints, ending with that of the current epoch."""
    names: tuple[Digest, ...]
    """The digests of the checkpoints in `recent`."""
    at_final: Checkpoint
    happened: EpochChanges
    """The changes made in the current epoch."""
    published: tuple[PublishedSlot, ...] = ()
    """The recent slots whose skipped leaders are not counted as missing yet, since they may still prove otherwise."""
    publishers: tuple[tuple[int, bytes], ...] = ()
    """The slot and proposer of each block within the longest cooldown, during which a proposer cannot lead again."""
    payload: Digest = GENESIS_PAYLOAD
    """The execution layer's hash of the last block's payload."""
    granted: tuple[Address, ...] = ()
    """The addresses that registered in the last block. The next block grants them coins."""
    payout: BlockReward | None = None
    """The last block's reward, which the next block mints."""
    minted: int = 0
    """The total reward of all blocks so far, in LUCID."""
    storage: Storage = NOTHING
    """The sessions that later slots will pay for, and their storage nodes."""
    links: Links = field(default_factory=dict)
    """For the last two target checkpoints on this branch, the voters that voted for each (source, target) pair."""

    @property
    def checkpoint(self) -> Checkpoint:
        """The checkpoint of the current epoch."""
        return self.recent[-1]

    @property
    def final(self) -> Point:
        """The last final checkpoint of this branch."""
        return self.happened.final

    @property
    def justified(self) -> Point:
        """The last checkpoint of this branch that a quorum has voted for. It may not be final yet."""
        return Point(epoch := max(self.happened.justified), self.happened.justified[epoch])


def genesis_state(spec: ConsensusConfig, registry: Registry) -> State:
    """Return the state before slot 1. Slot 0 is the genesis itself."""
    first = genesis_checkpoint(spec, registry)
    happened = EpochChanges(first.justified, first.final)
    parts = part_digests(spec, first)
    made = State(
        id=first.block,
        state=first.block,
        slot=0,
        height=0,
        rank=0,
        seed=first.seed,
        recent=(first,),
        names=(digest_of_parts(spec, parts),),
        at_final=first,
        happened=happened,
    )
    return replace(made, state=_digest(spec, made, parts))


def state_digest(spec: ConsensusConfig, state: State) -> Digest:
    """Return the digest of a whole state at the start of its epoch.

    A node can start from a state whose digest matches a header of that epoch.
    """
    return _digest(spec, state, part_digests(spec, state.checkpoint))


def _digest(spec: ConsensusConfig, state: State, parts: tuple[Digest, ...]) -> Digest:
    return digest("state", spec.network, b"".join(state_parts(spec, state, parts)))


def state_parts(spec: ConsensusConfig, state: State, parts: tuple[Digest, ...]) -> tuple[Digest, ...]:
    """Return the digests of a state's parts at the start of its epoch, so that one part can be proven on its own.

    The checkpoint's `parts` come first, then the earlier checkpoints, then the pending data of their blocks.
    """
    before = digest("recent", spec.network, b"".join(state.names[:-1]))
    return (*parts, before, part_digest(spec.network, len(parts), pending_state_value(state)))


def pending_state_value(state: State) -> Value:
    """Return the parts of an epoch's initial state that its checkpoint does not contain.

    These are the last payload, uncharged slots, proposers in cooldown, votes that may still reach a quorum and unpaid
    sessions.
    """
    return [
        [state.height, state.rank, state.payload, list(state.granted), list(state.payout or ()), state.minted],
        [
            [entry.slot, list(entry.drawn), entry.rank, entry.busy, entry.before, list(entry.uncles)]
            for entry in state.published
        ],
        [list(publisher) for publisher in state.publishers],
        [
            [list(source), list(target), [*map(bytes, sorted(who))]]
            for (source, target), who in sorted(state.links.items())
        ],
        [[epoch, node, list(source)] for (epoch, node), source in sorted(state.happened.votes.items())],
        storage_value(state.storage),
    ]


def at_slot(spec: ConsensusConfig, state: State, slot: int) -> State:
    """Return the state at the start of a later slot, advancing seeds and epochs as if the slots between were empty."""
    size = spec.params.hour_slots
    while state.slot < slot and (state.slot + 1 < slot or (state.slot + 1) // size > state.checkpoint.epoch):
        if (state.slot + 1) // size > state.checkpoint.epoch:
            state = _start_epoch(spec, state)
        state = _skip_slots(spec, state, min(slot, (state.checkpoint.epoch + 1) * size) - 1)
    return state


def _skip_slots(spec: ConsensusConfig, state: State, last: int) -> State:
    """Return the state after the empty slots up to and including `last`, all within one epoch."""
    seed = state.seed
    storage = state.storage
    for slot in range(state.slot + 1, last + 1):
        seed = skipped_seed(spec.network, seed, slot)
        storage = apply_seed(storage, slot, seed)
    return replace(state, slot=max(state.slot, last), seed=seed, storage=storage)


def _start_epoch(spec: ConsensusConfig, state: State) -> State:
    happened = state.happened
    made = next_checkpoint(spec, state.recent, state.at_final, happened, state.id, state.seed)
    kept = settled_epochs(spec.params) + RECENT
    parts = part_digests(spec, made)
    late = {link: who for link, who in state.links.items() if link[1].hour >= made.epoch - 1}
    begun = replace(
        state,
        recent=(*state.recent, made)[-kept:],
        names=(*state.names, digest_of_parts(spec, parts))[-kept:],
        happened=EpochChanges(
            made.justified,
            made.final,
            votes={key: one for key, one in happened.votes.items() if key[0] == made.epoch - 1},
        ),
        links=late,
    )
    return replace(begun, state=_digest(spec, begun, parts))


def leaders(spec: ConsensusConfig, state: State, slot: int) -> tuple[bytes, ...]:
    """Return the leaders of a slot (at most six, rank 0 first), given the state at the start of that slot."""
    past = weights_checkpoint(state)
    registry = state.checkpoint.registry
    weights = past.weights
    if past.registry is not registry:
        entities = {*registry.entities.values()}
        weights = {entity: weight for entity, weight in weights.items() if entity in entities}
    rest = cooldown(weights, params_in_force(spec.params, state.checkpoint.governed).cooldown_slots)
    resting = {entity for at, entity in state.publishers if at >= slot - rest}
    return ranks(spec.params.leader_rule, spec.network, state.seed, slot, weights, resting)


def fallback_proposers(spec: ConsensusConfig, at: Checkpoint, slot: int) -> tuple[bytes, ...]:
    """Return the nodes that publish in turn at the last rank, given the epoch's checkpoint.

    Under rules 2 the turns rotate among the voters and the admitted nodes, so any one of them keeps the chain going.
    """
    if at.roster is None:
        return (spec.server,)
    nodes = at.rotation
    first = int.from_bytes(at.seed[:8], "big") + slot
    return tuple(nodes[(first + turn) % len(nodes)] for turn in range(min(FALLBACKS, len(nodes))))


def must_publish(spec: ConsensusConfig, state: State, slot: int) -> bool:
    """Return whether a slot's leaders publish even without content, given the state at the start of that slot.

    Under rules 2 they do, because a later rank could take any slot that they leave. The exception is an epoch's first
    slot if its first fallback proposer cast no vote in the previous epoch. That node may have no weight, and a block is
    then its only way to show that it is online.
    """
    at = state.checkpoint
    if at.roster is None:
        return False
    if slot % spec.params.hour_slots:
        return True
    return all((at.epoch - 1, node) in state.happened.votes for node in fallback_proposers(spec, at, slot)[:1])


def counts_for_leaders(spec: ConsensusConfig, state: State, slot: int, *, has_content: bool) -> bool:
    """Return whether a slot with a block counts for the leaders' liveScores, given the state at the start of it.

    The block's content may have arrived after the earlier ranks' turns, when they were not allowed to publish. Only
    rules 1 to 3 hold it against them.
    """
    return must_publish(spec, state, slot) or (has_content and state.checkpoint.rules < RULES_4)


def weights_checkpoint(state: State) -> Checkpoint:
    """Return the checkpoint whose weights leader election uses (docs/internals/protocol.md §2).

    This is the latest one that is at least two epochs old, or else the oldest one retained.
    """
    latest = state.checkpoint.epoch - STATE_EPOCHS
    return next((checkpoint for checkpoint in reversed(state.recent) if checkpoint.epoch <= latest), state.recent[0])


def checkpoint_at_epoch(state: State, epoch: int) -> Checkpoint | None:
    """Return the checkpoint at the start of an epoch, or None if it is not retained."""
    return next((checkpoint for checkpoint in reversed(state.recent) if checkpoint.epoch == epoch), None)


class Proposer(NamedTuple):
    """The keys that must sign a header and produce its VRF proof."""

    keys: tuple[bytes, ...]
    threshold: int
    vrf_key: bytes


def proposer(spec: ConsensusConfig, state: State, header: BlockHeader) -> Proposer | None:
    """Return the keys that must sign a header, or None if its proposer (a node or pool) is unregistered or expelled."""
    at = checkpoint_at_epoch(state, header.slot // spec.params.hour_slots)
    if at is None or header.entity in state.checkpoint.expelled:
        return None
    if header.rank == SERVER_RANK and at.roster is None and header.entity != spec.server:
        return None
    pool = at.registry.pools.get(header.entity)
    if pool is not None:
        return Proposer(pool.keys, pool.threshold, pool.vrf_key)
    member = at.registry.members.get(NodeId(header.entity))
    return None if member is None else Proposer((member.era_key,), 1, member.vrf_key)
