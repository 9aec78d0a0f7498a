"""Dishonest voters: one that signs everything twice, and one that takes part in both sides of a partition.

The second runs two unmodified copies of a node with the same keys (Bano et al., "Twins: BFT Systems Made Robust",
2020), so each side receives valid blocks and votes that build on its own branch.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final, NamedTuple

from consensus.blocks.actions import Topic
from consensus.blocks.block import BlockBody, body_digest, read_block, sign_header
from consensus.blocks.finality import read_vote, sign_vote
from consensus.ids import Digest, Millis, NodeId
from consensus.params import RULES_2
from consensus.records import pack
from netsim.consensus.network import TOPICS, ConsensusOnlyNode
from node.overlay import machine
from node.overlay.feeds.logs import Announce, Out

REVIEW: Final[machine.TimerKey] = ("two-faced", "review")
EXCHANGES: Final = 1 << 20
"""The range of request numbers reserved for each copy, so that no copy accepts a response meant for another."""


class Equivocator(ConsensusOnlyNode):
    """A node that signs two conflicting versions of each vote and block, and sends each to half of its peers."""

    def to_actions(self, out: Iterable[Out]) -> list[machine.Action]:
        """Convert consensus output to actions, sending two versions of each of this node's own votes and blocks."""
        done: list[machine.Action] = []
        for action in out:
            other = conflicting_record(self, action) if isinstance(action, Announce) else None
            if other is None or not isinstance(action, Announce):
                done += super().to_actions([action])
                continue
            tag = bytes((TOPICS.index(Topic(action.topic)),))
            for index, peer in enumerate(self.others):
                done.append(machine.Send(peer, machine.Channel.GOSSIP, tag + (action.data if index % 2 else other)))
        return done


def conflicting_record(node: ConsensusOnlyNode, one: Announce) -> bytes | None:
    """Return a record that conflicts with a node's own announcement, or None if there is no such record."""
    network = node.society.spec.network
    if one.topic == Topic.VOTES:
        vote = read_vote(one.data).vote
        keys = node.society.keys.get(node.participant.next()[0].checkpoint.key_of.get(vote.voter, b""))
        if vote.voter != node.me or keys is None:
            return None
        return pack(
            sign_vote(
                replace(vote, head=vote.target if vote.head != vote.target else Digest(bytes(32))),
                keys.signing,
                network,
            )
        )
    if one.topic == Topic.BLOCKS:
        block = read_block(one.data)
        member = node.participant.next()[0].checkpoint.registry.members.get(node.me)
        if block.header.entity != node.me or member is None:
            return None
        body = BlockBody() if block.body != BlockBody() else replace(block.body, uncles=())
        header = replace(block.header, body=body_digest(body))
        if header == block.header:
            return None
        return pack(
            replace(block, signed=sign_header(header, node.society.keys[member.era_key].signing, network), body=body)
        )
    return None


class PartitionSpan(NamedTuple):
    """A partition: its start and end in Unix milliseconds, and the nodes on its far side."""

    begins: int
    ends: int
    far: frozenset[NodeId]


class Doubled(NamedTuple):
    """Event: a two-faced voter started its second copy."""


class TwoFacedVoter:
    """A voter that reaches both sides of each partition, and runs a separate copy of itself for the far side.

    `build` makes a copy from stored records. The voter lies only while there are at least `least_voters` voters, and
    not while the quorum rule changes. After a partition it restarts from the near side's records.
    """

    def __init__(
        self,
        build: Callable[[Mapping[Any, bytes]], ConsensusOnlyNode],
        records: Mapping[Any, bytes],
        splits: Sequence[PartitionSpan],
        least_voters: int,
    ) -> None:
        self._build = build
        self._records = dict(records)
        self._splits = splits
        self._least_voters = least_voters
        self._up: dict[NodeId, machine.PeerUp] = {}
        self._far: frozenset[NodeId] = frozenset()
        self._copies: dict[int, ConsensusOnlyNode] = {}
        """The running copies by serial number. The first serves the near side and is the one whose records are kept."""

    def start(self, now: Millis) -> Sequence[machine.Action]:
        """Start with a single copy."""
        return [*self._restart(now), *self._review(now)]

    def handle(self, now: Millis, event: machine.Event) -> Sequence[machine.Action]:
        """Pass an event to the copy that it concerns."""
        match event:
            case machine.TimerFired(key) if key == REVIEW:
                return self._review(now)
            case machine.TimerFired((int(serial), *rest)) if serial in self._copies:
                return self._step(now, serial, machine.TimerFired(tuple(rest)))
            case machine.PeerUp(peer, _):
                self._up[peer] = event
            case machine.PeerLost(peer):
                self._up.pop(peer, None)
            case machine.Received(peer, _, _, _) | machine.Failed(peer, _, _):
                pass
            case _:
                return []
        return self._step(now, self._serving(peer), event)

    def _serving(self, peer: NodeId) -> int:
        return max(self._copies) if peer in self._far else min(self._copies)

    def _review(self, now: Millis) -> list[machine.Action]:
        """Start or stop the second copy as the partitions require. This runs in the middle of every slot."""
        participant = self._copies[min(self._copies)].participant
        again = participant.start_of(participant.slot_at(now) + 1) + participant.params.slot_ms // 2
        out: list[machine.Action] = [machine.SetTimer(REVIEW, Millis(again))]
        split = next((split for split in self._splits if split.begins <= now < split.ends), None)
        far = split.far if split and all(map(self._may_lie, self._copies.values())) else frozenset()
        if far == self._far:
            return out
        if self._far:
            out += self._restart(now)
        if far:
            near = min(self._copies)
            for peer in sorted(far & self._up.keys()):
                out += self._step(now, near, machine.PeerLost(peer))
            self._far = far
            out += [machine.Noted(Doubled()), *self._add_copy(now, near + 1)]
        return out

    def _may_lie(self, copy: ConsensusOnlyNode) -> bool:
        state = copy.participant.next()[0]
        return all(
            min(at.rules, RULES_2) == at.voters_rules and min(len(at.voters), len(at.successors)) >= self._least_voters
            for at in (state.at_final, state.checkpoint)
        )

    def _restart(self, now: Millis) -> list[machine.Action]:
        """Replace all copies by one. A copy that kept running would notice the other's signatures and stop signing."""
        serial = max(self._copies, default=0) + 1
        self._copies = {}
        self._far = frozenset()
        return self._add_copy(now, serial)

    def _add_copy(self, now: Millis, serial: int) -> list[machine.Action]:
        copy = self._copies[serial] = self._build(dict(self._records))
        copy.exchange = serial * EXCHANGES
        out = self._filter(serial, copy.start(now))
        for peer, event in self._up.items():
            if self._serving(peer) == serial:
                out += self._step(now, serial, event)
        return out

    def _step(self, now: Millis, serial: int, event: machine.Event) -> list[machine.Action]:
        return self._filter(serial, self._copies[serial].handle(now, event))

    def _filter(self, serial: int, actions: Iterable[machine.Action]) -> list[machine.Action]:
        """Restrict a copy's actions to its own peers and timers."""
        out: list[machine.Action] = []
        for action in actions:
            match action:
                case machine.SetTimer(key, at):
                    out.append(machine.SetTimer((serial, *key), at))
                case machine.Send(peer) if self._serving(peer) == serial:
                    out.append(action)
                case machine.Persist(table, key, value) if serial == min(self._copies):
                    out.append(action)
                    self._records.pop((table, key), None)
                    if value is not None:
                        self._records[table, key] = value
        return out
