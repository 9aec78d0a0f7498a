"""The observer of a consensus scenario, which records what the nodes report and computes the metrics.

Every delay is measured from the event that waits: a checkpoint from the start of its epoch, and a block from its first
appearance. Whatever is still overdue at the end is counted, and enters the percentiles with the time it has waited.
"""

from collections import Counter
from collections.abc import Sequence
from itertools import combinations, pairwise
from typing import Any, Final, NamedTuple

from consensus.blocks.actions import NewBlock, NewFinal
from consensus.blocks.block import read_block
from consensus.blocks.checkpoint import Checkpoint
from consensus.blocks.compression import expand
from consensus.blocks.finality import Point, Vote, votes_conflict
from consensus.ids import Digest, NodeId
from consensus.params import SERVER_RANK
from netsim.consensus.network import ConsensusOnlyNode, SharedConsensusSetup
from netsim.engine.world import World

USUAL_LAG: Final = 1
"""Without faults, a checkpoint becomes final in the epoch after its own."""
STALL_EPOCHS: Final = 4
"""Finality counts as stalled while the last final checkpoint is older than this."""


class EpochSample(NamedTuple):
    """The network half a slot after the end of an epoch. Lags are the epochs since the newest final checkpoint."""

    epoch: int
    lag: int
    slowest_lag: int
    """The lag on the running honest node that is furthest behind."""
    online: int
    signing: int
    """The running honest nodes whose clock check lets them sign."""
    voters: int
    """The number of voters, according to the node with the newest final checkpoint."""


class ConsensusObserver:
    """The blocks and final checkpoints that all nodes have reported, and which nodes are honest."""

    def __init__(self, world: World, society: SharedConsensusSetup, crooked: frozenset[int]) -> None:
        self.world = world
        self.society = society
        self.crooked = crooked
        self.begun = world.now
        self.slot_ms = society.spec.params.slot_ms
        self.epoch_ms = self.slot_ms * society.spec.params.hour_slots
        self.blocks: dict[Digest, NewBlock] = {}
        self.seen_ms: dict[Digest, int] = {}
        self._awaiting: dict[Digest, set[int]] = {}
        """For each block, the honest nodes that were running when it appeared and have not received it."""
        self._arrived_ms: list[int] = []
        self._final_lags: list[int] = []
        self._final_ms: list[int] = []
        self.last: NewFinal | None = None
        self.recoveries = 0
        """The number of stalls that have ended."""
        self.conflict: str | None = None
        self.handovers: dict[tuple[int, Digest], tuple[Checkpoint, Checkpoint]] = {}
        """The checkpoints before and after each change of the voters that an honest node has followed."""
        self.samples: list[EpochSample] = []
        self.weights: list[int] = []
        """The mean number of bytes that a running honest node stores, at the end of each epoch."""
        world.on_fact(NewBlock, self._on_block)
        world.on_fact(NewFinal, self._on_final)
        world.every(self.epoch_ms, self._weigh)
        # Nodes follow the finality of an epoch's last block when the next slot starts.
        world.every(self.epoch_ms, self._sample, start=self.begun + self.epoch_ms + self.slot_ms // 2)

    @property
    def epoch(self) -> int:
        """The current epoch."""
        return (self.world.now - self.begun) // self.epoch_ms

    @property
    def final_epoch(self) -> int:
        """The epoch of the newest checkpoint that any honest node has finalised."""
        return self.last.point.hour if self.last else 0

    def _weigh(self) -> None:
        honest = [node for node in self.world.nodes if node.index not in self.crooked and node.up]
        kept = sum(len(value) for node in honest for value in node.records.values())
        self.weights.append(kept // max(1, len(honest)))

    def _sample(self) -> None:
        ended = self.epoch - 1
        running = sorted((node.participant for node in self.honest), key=lambda participant: participant.final.hour)
        lag = ended - self.final_epoch
        voters = self.samples[-1].voters if self.samples else len(self.society.spec.founders)
        self.samples.append(
            EpochSample(
                ended,
                lag,
                ended - running[0].final.hour if running else lag,
                sum(node.up for node in self.world.nodes),
                sum(participant.is_on_time for participant in running),
                len(running[-1].next()[0].checkpoint.voters) if running else voters,
            )
        )

    def _on_block(self, now: int, index: int, fact: NewBlock) -> None:
        if fact.block not in self.blocks:
            self.blocks[fact.block] = fact
            self.seen_ms[fact.block] = now
            self._awaiting[fact.block] = {node.index for node in self.world.nodes if node.up} - {index} - self.crooked
        elif index in self._awaiting[fact.block]:
            self._awaiting[fact.block].remove(index)
            self._arrived_ms.append(now - self.seen_ms[fact.block])

    def _on_final(self, now: int, index: int, fact: NewFinal) -> None:
        if index in self.crooked:
            return
        self.compare(index, fact.point)
        final_at = now
        if isinstance(node := self.world.nodes[index].machine, ConsensusOnlyNode):
            # A node reports finality when the next slot starts, but its status shows it with the block that brings it.
            final_at = self.seen_ms.get(node.participant.next()[0].id, now)
            for before, after in pairwise(node.participant.next()[0].recent):
                if before.key_of.keys() != after.key_of.keys():
                    self.handovers[after.epoch, after.block] = before, after
        if fact.point.hour > self.final_epoch:
            self._final_lags += [self.epoch - epoch for epoch in range(self.final_epoch + 1, fact.point.hour + 1)]
            self._final_ms += [
                self._age_ms(final_at, epoch) for epoch in range(self.final_epoch + 1, fact.point.hour + 1)
            ]
            self.recoveries += fact.point.hour - self.final_epoch > STALL_EPOCHS
            self.last = fact

    def _age_ms(self, now: int, epoch: int) -> int:
        return now - self.begun - epoch * self.epoch_ms

    def is_on_final_branch(self, point: Point) -> bool:
        """Return whether a checkpoint and the newest final one of any node are on the same branch."""
        older, newer = sorted((point, self.last.point if self.last else self.society.genesis.final))
        block = newer.block
        while block in self.blocks and self.blocks[block].slot >= older.hour * self.society.spec.params.hour_slots:
            block = self.blocks[block].parent
        return block == older.block

    def compare(self, index: int, point: Point) -> None:
        """Set `conflict` unless a node's final checkpoint and the newest one of any node are on the same branch."""
        if self.last is not None and self.conflict is None and not self.is_on_final_branch(point):
            self.conflict = (
                f"node {index} finalised epoch {point.hour}, which conflicts with the final epoch {self.final_epoch}; "
                f"{self._evidence()}"
            )

    def _evidence(self) -> str:
        """Name the voters whose conflicting votes are in the blocks that the honest nodes store."""
        honest = (node for node in self.world.nodes if node.index not in self.crooked)
        stored = {row for node in honest for (table, _), row in node.records.items() if table == "blocks"}
        votes: dict[NodeId, set[Vote]] = {}
        for signed in (signed for row in stored for signed in read_block(expand(row)).body.votes):
            votes.setdefault(signed.vote.voter, set()).add(signed.vote)
        liars = [voter for voter, cast in votes.items() if any(votes_conflict(*pair) for pair in combinations(cast, 2))]
        names = " and ".join(f"node {number}" for number in sorted(map(self._number, liars)))
        return f"the blocks hold conflicting votes of {names or 'no node'}"

    @property
    def honest(self) -> list[ConsensusOnlyNode]:
        """The state machines of the running honest nodes."""
        nodes = (node for node in self.world.nodes if node.index not in self.crooked and node.machine is not None)
        return [node.machine for node in nodes if isinstance(node.machine, ConsensusOnlyNode)]

    def canonical(self) -> list[NewBlock]:
        """Return the blocks of the branch that most honest nodes follow, newest first."""
        heads = Counter(node.participant.head().id for node in self.honest)
        block = max(heads, key=lambda head: (heads[head], head), default=self.society.genesis.id)
        chain = []
        while block in self.blocks:
            chain.append(self.blocks[block])
            block = self.blocks[block].parent
        return chain

    def _overdue_checkpoints(self) -> list[int]:
        """Return the age in epochs of each checkpoint that should be final by now and is not."""
        return [self.epoch - epoch for epoch in range(self.final_epoch + 1, self.epoch - USUAL_LAG)]

    @property
    def final_lags(self) -> list[int]:
        """For each final checkpoint, the epochs until an honest node finalised it."""
        return self._final_lags

    @property
    def lags(self) -> list[int]:
        """For each checkpoint, the epochs until an honest node finalised it, or until now if it is overdue."""
        return self._final_lags + self._overdue_checkpoints()

    @property
    def waits_s(self) -> list[int]:
        """The same in seconds from the start of each checkpoint's epoch, shortest first."""
        overdue = [self._age_ms(self.world.now, self.epoch - age) for age in self._overdue_checkpoints()]
        return sorted(round(ms / 1000) for ms in self._final_ms + overdue)

    def _overdue_blocks(self) -> list[int]:
        """Return the age in ms of a canonical block for each running node that has lacked it for more than a slot."""
        ages = ((self.world.now - self.seen_ms[block.block], block.block) for block in self.canonical())
        nodes = self.world.nodes
        return [age for age, block in ages if age > self.slot_ms for index in self._awaiting[block] if nodes[index].up]

    @property
    def spread_ms(self) -> list[int]:
        """For each block and node that awaited it, the time until it arrived, or until now if it is overdue."""
        return self._arrived_ms + self._overdue_blocks()

    def expelled(self) -> list[int]:
        """Return the nodes that are expelled on any running honest node's branch."""
        heads = (node.participant.head() for node in self.honest)
        return sorted(
            {self._number(node) for head in heads for node in (*head.checkpoint.expelled, *head.happened.expelled)}
        )

    def numbers(self) -> dict[str, Any]:
        """Return the final metrics as JSON data."""
        # a slot that starts as the run ends does not count
        begins = (self.world.now - 1 - self.begun) // self.slot_ms
        chain = [block for block in self.canonical() if block.slot <= begins]
        slots = max(1, begins - 1)  # nodes do not sign in slot 1, the first after they start
        filled = [begins + 1, *(block.slot for block in chain), 1]
        server = self.society.spec.server
        spread = sorted(self.spread_ms)
        lags = sorted(self.lags)
        waits_s = self.waits_s
        half = len(self.weights) // 2
        grown = (self.weights[-1] - self.weights[half]) / max(1, len(self.weights) - 1 - half) if self.weights else 0.0
        voters = [len(self.society.spec.founders), *(sample.voters for sample in self.samples)]
        return {
            "slots": slots,
            "blocks": len(chain),
            "filled": round(len(chain) / slots, 4),
            "longest_gap_slots": max(0, *(later - earlier - 1 for later, earlier in pairwise(filled))),
            "forked": sum(block.slot <= begins for block in self.blocks.values()) - len(chain),
            "by_rank": {str(rank): count for rank, count in sorted(Counter(block.rank for block in chain).items())},
            "server_share_blocks": _share([block.entity == server for block in chain]),
            "fallback_share": _share([block.rank == SERVER_RANK for block in chain]),
            "final_hour": min((node.participant.final.hour for node in self.honest), default=0),
            "final_lag_hours": {"p50": _percentile(lags, 50), "max": _percentile(lags, 100)},
            "finality_s": {"p50": _percentile(waits_s, 50), "max": _percentile(waits_s, 100)},
            "checkpoints_final": self.final_epoch,
            "checkpoints_overdue": len(self._overdue_checkpoints()),
            "slowest_node_lag_hours": max((sample.slowest_lag for sample in self.samples), default=0),
            "spread_ms": {"p50": _percentile(spread, 50), "p99": _percentile(spread, 99)},
            "blocks_overdue": len(self._overdue_blocks()),
            "voters": {"first": voters[0], "least": min(voters), "last": voters[-1]},
            "registered": min(
                (len(node.participant.head().checkpoint.registry.members) for node in self.honest), default=0
            ),
            "bytes_per_node_s": round(self.world.rate(self.begun, lambda node: node.bytes_in), 1),
            "disk_bytes_per_hour": round(grown),
            "expelled": self.expelled(),
        }

    def _number(self, node: bytes) -> int:
        return self.society.ids.index(NodeId(node))


def _share(hits: Sequence[bool]) -> float | None:
    return round(sum(hits) / len(hits), 4) if hits else None


def _percentile(numbers: Sequence[int], percent: int) -> int | None:
    return numbers[(len(numbers) - 1) * percent // 100] if numbers else None
