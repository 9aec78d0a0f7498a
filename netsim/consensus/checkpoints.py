"""Joining by checkpoint, with the daemon's code for writing, verifying, linking and installing one.

The transfer (node.joining.sync) is left out: a node reads the rows of a peer that it can reach, and restarts at once.
"""

from collections.abc import Iterator
from dataclasses import replace
from functools import cached_property
from typing import Final, NamedTuple

from consensus.blocks.actions import BeginsLater, NewFinal
from consensus.blocks.block import BlockHeader, read_block
from consensus.blocks.finality import Point
from consensus.history.checkpoint_sync import (
    UncoveredSnapshotError,
    VerifiedCheckpoint,
    accept,
    replaced_tables,
    sections,
)
from consensus.history.lineage import (
    ConflictingHistoryError,
    UnlinkedHistoryError,
    check_lineage,
    last_final,
)
from consensus.history.paged_tree import STALLED_EPOCHS
from consensus.history.snapshot import SNAPSHOT_EPOCHS
from consensus.history.trusted_block import TrustedBlock
from consensus.machine.participant import ConsensusParticipant
from netsim.consensus.network import ConsensusOnlyNode
from netsim.consensus.observer import ConsensusObserver
from netsim.engine.checks import Check, Report
from netsim.engine.fault_injection import DiskLost
from netsim.engine.fault_types import EVIDENCE, FetchCheckpoint, Join
from netsim.engine.world import EPOCH, World

FORGED_EPOCHS: Final = 22
"""The length at which a false history ends, because it costs as much to simulate as the true one."""


class CheckpointJudged(NamedTuple):
    """Event: a node accepted a checkpoint, or refused it as part of another history."""

    point: Point
    is_accepted: bool


class CheckpointFetcher:
    """Fetches a checkpoint for each node that the plan names, or whose peers lack the blocks that it needs."""

    def __init__(self, observer: ConsensusObserver) -> None:
        self._observer = observer
        self._society = observer.society
        self._world = world = observer.world
        self._requests: dict[int, FetchCheckpoint] = {}
        self._gaps: dict[int, int] = {}
        """For each node, the slot of the last block that a peer sent without being able to send its parent."""
        self._trusted: dict[int, TrustedBlock] = {}
        """The content of each node's HOME/sync/final."""
        self._offers: dict[tuple[bytes, ...], VerifiedCheckpoint | None] = {}
        self._installed: dict[int, VerifiedCheckpoint] = {}
        """The checkpoint from which each node started. It offers that one while its own snapshot has no proof."""
        self._refused = set[tuple[int, Point]]()
        self._founders = _position(ConsensusOnlyNode(self._society, 0, {}, None).participant).voters
        world.on_fact(FetchCheckpoint, self._on_request)
        world.on_fact(BeginsLater, self._on_gap)
        world.on_fact(NewFinal, self._on_final)
        world.on_fact(Join, self._invite)
        world.on_fact(DiskLost, self._on_disk_lost)
        world.every(observer.slot_ms, self._attempt_all, start=world.now + observer.slot_ms // 3)

    def _on_request(self, _now: int, index: int, request: FetchCheckpoint) -> None:
        self._world.counts[EVIDENCE[FetchCheckpoint]] += 1
        self._requests[index] = request
        self._attempt(index)

    def _on_gap(self, _now: int, index: int, gap: BeginsLater) -> None:
        self._gaps[index] = gap.slot

    def _on_final(self, _now: int, index: int, final: NewFinal) -> None:
        node = self._world.nodes[index].machine
        saved_epoch = self._trusted[index].epoch if index in self._trusted else 0
        if isinstance(node, ConsensusOnlyNode) and final.point.hour >= saved_epoch + SNAPSHOT_EPOCHS:
            self._trusted[index] = _position(node.participant)

    def _invite(self, _now: int, index: int, _join: Join) -> None:
        if peers := self._peers(index):
            self._trusted[index] = replace(_position(peers[min(peers)]), voters=b"")

    def _on_disk_lost(self, _now: int, index: int, _fact: DiskLost) -> None:
        self._trusted.pop(index, None)
        self._installed.pop(index, None)

    def _peers(self, index: int) -> dict[int, ConsensusParticipant]:
        blocked = self._world.circuits.blocked
        others = {self._world.by_id[node.me].index: node.participant for node in self._observer.honest}
        return {
            at: peer for at, peer in others.items() if at != index and not (blocked(at, index) or blocked(index, at))
        }

    def _attempt_all(self) -> None:
        for index in sorted({*self._requests, *self._gaps}):
            self._attempt(index)

    def _is_cut_off(self, index: int, node: ConsensusParticipant) -> bool:
        is_lagging = self._observer.epoch > node.final.hour + STALLED_EPOCHS
        return is_lagging and self._gaps.get(index, -1) >= node.final.hour * node.params.hour_slots

    def _attempt(self, index: int) -> None:
        """Install the first acceptable checkpoint. A planned one may be old, as after the loss of the account state."""
        node = self._world.nodes[index].machine
        request = self._requests.get(index)
        if not isinstance(node, ConsensusOnlyNode) or not (request or self._is_cut_off(index, node.participant)):
            return
        own = _position(node.participant)
        saved = self._trusted.get(index, own)
        trusted = [block for block in ([own, saved] if saved.height > own.height else [own]) if block.height]
        for peer, offered in self._sources(index, trusted):
            if offered is None or (index, offered.point) in self._refused:
                continue
            height = offered.state.height
            if height <= own.height and not (request and _has_blocks_above(node.participant, height)):
                continue
            if self._is_linked(index, offered, trusted, None if request and request.pruned else peer):
                self._install(index, offered, has_reached=height <= own.height)
                return

    def _sources(
        self, index: int, trusted: list[TrustedBlock]
    ) -> Iterator[tuple[ConsensusParticipant, VerifiedCheckpoint | None]]:
        """Yield each peer with its offer. A forger comes first, if the node trusts a block that it cannot forge."""
        request = self._requests.get(index)
        if request and request.forged and any(block.voters != self._founders for block in trusted):
            self._false_history.run(min(self._world.now, EPOCH + FORGED_EPOCHS * self._observer.epoch_ms))
            if isinstance(forger := self._false_history.nodes[0].machine, ConsensusOnlyNode):
                yield forger.participant, self._offer(forger.participant)
        for number, peer in self._peers(index).items():
            yield peer, self._offer(peer) or self._installed.get(number)

    @cached_property
    def _false_history(self) -> World:
        """A second network, in which the founders' first keys sign another chain from the same genesis."""
        society = self._society.with_other_era_keys()
        world = World(
            society.seed,
            lambda me, rng, records: ConsensusOnlyNode(society, society.ids.index(me), records, None),  # noqa: ARG005
            self._world.links,
        )
        for founder in society.spec.founders:
            world.add(founder)
        return world

    def _offer(self, peer: ConsensusParticipant) -> VerifiedCheckpoint | None:
        parts = tuple(sections(peer.stored_blocks.read) or ())
        if parts and parts not in self._offers:
            try:
                self._offers[parts] = accept(peer.spec, parts, self._society.rules.verify)
            except UncoveredSnapshotError:
                self._offers[parts] = None
        return self._offers.get(parts)

    def _is_linked(
        self, index: int, offered: VerifiedCheckpoint, trusted: list[TrustedBlock], peer: ConsensusParticipant | None
    ) -> bool:
        """Return whether a checkpoint shares its history with the trusted blocks. `peer` supplies the headers."""
        try:
            for block in trusted:
                headers = () if peer is None else _headers(peer, max(block.height, offered.state.height))
                check_lineage(self._society.spec.network, offered, block, headers)
        except UnlinkedHistoryError:
            return False
        except ConflictingHistoryError:
            self._refused.add((index, offered.point))
            self._world.counts["checkpoints of a false history refused"] += 1
            self._world.note(index, CheckpointJudged(offered.point, is_accepted=False))
            return False
        self._world.counts["checkpoints linked without headers"] += bool(trusted) and peer is None
        self._world.note(index, CheckpointJudged(offered.point, is_accepted=True))
        return True

    def _install(self, index: int, offered: VerifiedCheckpoint, *, has_reached: bool) -> None:
        world = self._world
        node = world.nodes[index]
        world.counts["checkpoints installed"] += 1
        world.counts["checkpoints that skipped blocks"] += not has_reached
        self._requests.pop(index, None)
        self._gaps.pop(index, None)
        self._installed[index] = offered
        world.stop_node(index, "it installs a checkpoint")
        replaced = replaced_tables(has_reached=has_reached)
        node.records = {key: row for key, row in node.records.items() if key[0] not in replaced}
        node.records.update(((row.table, row.key), row.value or b"") for row in offered.rows)
        world.start(node)


class KeepsHistory(Check):
    """Checks that a node accepts no checkpoint of another history, and takes none of its own for a conflict."""

    def __init__(self, observer: ConsensusObserver) -> None:
        self._observer = observer

    def watch(self, world: World, report: Report) -> None:
        """Compare each decision with the blocks that the observer has seen."""

        def compare(_now: int, index: int, decision: CheckpointJudged) -> None:
            checkpoint = f"a checkpoint of epoch {decision.point.hour}"
            is_true = self._observer.is_on_final_branch(decision.point)
            if decision.is_accepted and not is_true:
                report(index, f"it accepted {checkpoint} that does not descend from its last final block")
            elif is_true and not decision.is_accepted:
                report(index, f"it refused {checkpoint} of its own history as a conflict")

        world.on_fact(CheckpointJudged, compare)


def _position(node: ConsensusParticipant) -> TrustedBlock:
    return last_final(node.finalised)


def _final_block(node: ConsensusParticipant, height: int) -> bytes | None:
    name = node.finalised.past.at(height)
    return None if name is None else node.block(name)


def _has_blocks_above(node: ConsensusParticipant, height: int) -> bool:
    return all(_final_block(node, above) for above in range(height + 1, node.finalised.past.height + 1))


def _headers(node: ConsensusParticipant, height: int) -> Iterator[BlockHeader]:
    """Yield a node's final headers from a height downwards, as far as it has them."""
    while data := _final_block(node, height):
        yield read_block(data).header
        height -= 1
