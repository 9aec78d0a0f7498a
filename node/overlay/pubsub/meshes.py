"""Topic membership and our mesh for each subscribed topic: GRAFT, PRUNE, backoff and peer exchange.

    mesh < D_low → graft up to D        mesh > D_high → prune to D: the best scores, some outbound, the rest at random
    negative score → prune              fewer than D_out outbound, or fewer than D_low good peers → graft more

A pruned peer must wait for the backoff. A frame with GRAFTs before then counts as one offence, or two if it comes
immediately. The first GRAFT of a topic is free if its backoff is older than the connection, because a restarted peer
has forgotten it. Peer exchange carries only IDs, because an address from an untrusted peer proves nothing, and the
recipient looks them up.

Source: gossipsub-v1.0.md, "Router State", "Heartbeat"; gossipsub-v1.1.md, "Explicit Peering…" to "Opportunistic
Grafting".
"""

from collections import OrderedDict
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING

from consensus.encoding import MalformedError
from consensus.ids import Millis, NodeId
from node.overlay.machine import Action, Channel, Noted, Send
from node.overlay.pubsub.scoring import ScoreLimits, Scores
from node.overlay.pubsub.topics import GossipLimits, Introduced
from node.overlay.wire import Prune, Rpc, Subscription, encode_rpc, node_id, peer_id

if TYPE_CHECKING:
    import random


class _Member:
    """A connected peer."""

    __slots__ = ("dialled", "forgotten", "topics")

    def __init__(self, *, dialled: bool) -> None:
        self.dialled = dialled
        self.topics: dict[str, None] = {}
        self.forgotten: set[str] = set()
        """The topics whose backoffs date from an earlier connection."""


class Meshes:
    """The GossipSub topics of connected peers, and for each topic the mesh: the peers that get full messages.

    After each call, `unsettled` shows whether the next periodic heartbeat has to repair a mesh.
    """

    def __init__(
        self, me: NodeId, rng: "random.Random", limits: GossipLimits, scores: Scores, thresholds: ScoreLimits
    ) -> None:
        self._me = me
        self._rng = rng
        self._limits = limits
        self._scores = scores
        self._thresholds = thresholds
        self.peers: dict[NodeId, _Member] = {}
        self.members: dict[str, dict[NodeId, None]] = {}
        """The subscribers of each topic that has any."""
        self.of: dict[str, dict[NodeId, None]] = {}
        """Our mesh for each topic that we subscribe to."""
        self._backoff: OrderedDict[tuple[str, NodeId], Millis] = OrderedDict()
        self.unsettled = False

    def enter(self, peer: NodeId, *, dialled: bool) -> None:
        """Add a connected peer."""
        member = self.peers[peer] = _Member(dialled=dialled)
        member.forgotten = {topic for topic in self.of if (topic, peer) in self._backoff}

    def lose(self, peer: NodeId) -> None:
        """Remove a disconnected peer, keeping its backoffs."""
        for topic in self.peers.pop(peer).topics:
            self._leaves(peer, topic)

    def join(self, now: Millis, topic: str, known: Iterable[NodeId]) -> list[Action]:
        """Join a topic, grafting eligible `known` peers first and filling the mesh at random."""
        mesh = self.of[topic] = {}
        able = [peer for peer in known if self._may_graft(now, topic, peer)][: self._limits.degree]
        chosen = dict.fromkeys(able)
        chosen.update(dict.fromkeys(self._candidates(now, topic, self._limits.degree - len(chosen), chosen)))
        for peer in chosen:
            mesh[peer] = None
            self._scores.on_graft(now, peer)
        self.unsettled = True
        return _post(chosen, Rpc(graft=(topic,)))

    def leave(self, now: Millis, topic: str) -> list[Action]:
        """Leave a topic and send PRUNE to its mesh."""
        mesh = self.of.pop(topic)
        backoff = self._limits.unsubscribe_backoff_ms
        for peer in mesh:
            self._scores.on_prune(peer)
            self._back_off(topic, peer, Millis(now + backoff))
        return _post(mesh, Rpc(prune=(Prune(topic, (), backoff // 1000),)))

    def on_subscriptions(self, peer: NodeId, subscriptions: Sequence[Subscription], known: Container[str]) -> None:
        """Apply a peer's subscription changes. Beyond its limit, only the `known` topics are kept."""
        state = self.peers[peer]
        topics = dict(state.topics)
        for subscribe, topic in subscriptions:
            if not subscribe:
                topics.pop(topic, None)
            elif topic in known or len(topics) < self._limits.topics_per_peer_max:
                topics[topic] = None
        for topic in state.topics:
            if topic not in topics:
                self._leaves(peer, topic)
        for topic in topics:
            if topic not in state.topics:
                self._enters(peer, topic)
        state.topics = topics

    def on_grafts(self, now: Millis, peer: NodeId, topics: Sequence[str]) -> list[Action]:
        """Add the peer to the requested meshes, or refuse with PRUNE. Topics we do not subscribe to are ignored."""
        limits = self._limits
        state = self.peers[peer]
        refused: list[Prune] = []
        offences = 0
        for topic in dict.fromkeys(topics):
            mesh = self.of.get(topic)
            if mesh is None or peer in mesh:
                continue
            until = self._backoff.get((topic, peer), 0)
            others: tuple[bytes, ...] = ()
            if until > now and topic in state.forgotten:
                state.forgotten.remove(topic)
            elif until > now:
                early = until - limits.prune_backoff_ms + limits.graft_flood_ms > now
                offences = max(offences, 2 if early else 1)
            elif not self._scores.ok(now, peer, 0.0):
                pass  # no peer exchange for a peer with a negative score
            elif len(mesh) >= limits.degree_high and not state.dialled:
                others = self._others(now, topic, peer)
            else:
                if topic not in state.topics:  # a GRAFT implies a subscription
                    state.topics[topic] = None
                    self._enters(peer, topic)
                mesh[peer] = None
                self._scores.on_graft(now, peer)
                self.unsettled |= len(mesh) > limits.degree_high
                continue
            self._back_off(topic, peer, Millis(now + limits.prune_backoff_ms))
            refused.append(Prune(topic, others, limits.prune_backoff_ms // 1000))
        if offences:
            self._scores.on_offence(now, peer, offences)
        return _post((peer,), Rpc(prune=tuple(refused))) if refused else []

    def on_prunes(self, now: Millis, peer: NodeId, prunes: Sequence[Prune]) -> list[Action]:
        """Remove the peer from the named meshes, and back off for the time it requests, up to one hour."""
        limits = self._limits
        out: list[Action] = []
        for topic, peers, backoff_s in prunes:
            mesh = self.of.get(topic)
            if mesh is None:
                continue
            if peer in mesh:
                del mesh[peer]
                self._scores.on_prune(peer)
                self.unsettled = True
            backoff = min(backoff_s, limits.backoff_ms_max // 1000) * 1000 or limits.prune_backoff_ms
            self._back_off(topic, peer, Millis(now + backoff + limits.heartbeat_ms))
            if peers and self._scores.value(now, peer) >= self._thresholds.accept_exchange:
                named = dict.fromkeys(_node_ids(peers[: limits.exchanged]))
                known = tuple([node for node in named if node != self._me and node not in self.peers])
                if known:
                    out.append(Noted(Introduced(topic, peer, known)))
        return out

    def pick(self, peers: Sequence[NodeId], count: int) -> Sequence[NodeId]:
        """Return `count` random peers, or all of them if there are no more than that."""
        return peers if len(peers) <= count else self._rng.sample(peers, count)

    def expire(self, now: Millis) -> None:
        """Delete expired backoffs from the front of the queue. Few expire out of order."""
        while self._backoff and next(iter(self._backoff.values())) <= now:
            self._backoff.popitem(last=False)

    def maintain(self, now: Millis, *, mixing: bool, lively: bool = False) -> list[Action]:
        """Restore each mesh's size and quality. `unsettled` stays set if a mesh may gain missing peers just by waiting.

        `lively` means that enough messages have arrived since the last opportunistic grafting to rank peers by
        deliveries.
        """
        grafts: dict[NodeId, list[str]] = {}
        prunes: dict[NodeId, list[Prune]] = {}
        self.unsettled = False
        worth = (self._scores.merit if lively else self._scores.value) if mixing else None
        for topic, mesh in self.of.items():
            self._expel(now, topic, mesh, prunes)
            added: Sequence[NodeId] = ()
            if len(mesh) < self._limits.degree_low:
                added = self._candidates(now, topic, self._limits.degree - len(mesh), mesh)
            elif len(mesh) > self._limits.degree_high:
                self._cut(now, topic, mesh, prunes)
            for peer in (*added, *self._improve(now, topic, dict.fromkeys((*mesh, *added)), worth)):
                mesh[peer] = None
                self._scores.on_graft(now, peer)
                grafts.setdefault(peer, []).append(topic)
            self.unsettled |= len(mesh) < self._limits.degree_low and len(self.members.get(topic, ())) > len(mesh)
        frames: dict[tuple[str, ...], bytes] = {}
        out: list[Action] = []
        for peer, topics in grafts.items():
            key = tuple(topics)
            frame = frames.get(key) or encode_rpc(Rpc(graft=key))
            frames[key] = frame
            out.append(Send(peer, Channel.GOSSIP, frame))
        for peer, pruned in prunes.items():
            out.extend(_post((peer,), Rpc(prune=tuple(pruned))))
        return out

    def _enters(self, peer: NodeId, topic: str) -> None:
        self.members.setdefault(topic, {})[peer] = None
        self.unsettled |= topic in self.of

    def _leaves(self, peer: NodeId, topic: str) -> None:
        members = self.members[topic]
        del members[peer]
        if not members:
            del self.members[topic]
        if topic in self.of and peer in self.of[topic]:
            del self.of[topic][peer]
            self._scores.on_prune(peer)
            self.unsettled = True

    def _expel(self, now: Millis, topic: str, mesh: dict[NodeId, None], prunes: dict[NodeId, list[Prune]]) -> None:
        """Prune peers with a negative score, without peer exchange."""
        for peer in [peer for peer in self._scores.tainted if peer in mesh]:
            if self._scores.value(now, peer) < 0:
                self._prune(now, topic, mesh, peer, (), prunes)

    def _cut(self, now: Millis, topic: str, mesh: dict[NodeId, None], prunes: dict[NodeId, list[Prune]]) -> None:
        """Prune to D peers: the best by score, at least `degree_out` outbound ones, and the rest at random."""
        limits = self._limits
        order = self._rng.sample(list(mesh), len(mesh))
        order.sort(key=lambda peer: self._scores.value(now, peer), reverse=True)
        tail = order[limits.degree_score :]
        kept = [*order[: limits.degree_score], *self._rng.sample(tail, limits.degree - limits.degree_score)]
        ours = sum(self.peers[peer].dialled for peer in kept)
        spare = [peer for peer in order if peer not in kept and self.peers[peer].dialled]
        for peer in spare[: max(0, limits.degree_out - ours)]:
            given_up = next(each for each in reversed(kept) if not self.peers[each].dialled)
            kept[kept.index(given_up)] = peer
        for peer in order:
            if peer not in kept:
                self._prune(now, topic, mesh, peer, self._others(now, topic, peer), prunes)

    def _improve(
        self, now: Millis, topic: str, mesh: Mapping[NodeId, None], worth: Callable[[Millis, NodeId], float] | None
    ) -> list[NodeId]:
        """Return peers to add to a mesh of sufficient size, for the outbound quota and by opportunistic grafting."""
        limits = self._limits
        if len(mesh) < limits.degree_low:
            return []
        chosen: list[NodeId] = []
        missing = limits.degree_out - sum(self.peers[peer].dialled for peer in mesh)
        if missing > 0:
            able = self._candidates(now, topic, len(self.peers), mesh)
            chosen.extend(self.pick([peer for peer in able if self.peers[peer].dialled], missing))
        if worth is not None:
            values = sorted((worth(now, peer) for peer in mesh), reverse=True)
            low = values[min(len(values), limits.degree_low) - 1]
            if low < self._thresholds.opportunistic:
                able = self._candidates(now, topic, len(self.peers), dict.fromkeys((*mesh, *chosen)))
                better = [peer for peer in able if worth(now, peer) > low]
                chosen.extend(self.pick(better, limits.opportunistic_peers))
        return chosen

    def _prune(
        self,
        now: Millis,
        topic: str,
        mesh: dict[NodeId, None],
        peer: NodeId,
        others: tuple[bytes, ...],
        prunes: dict[NodeId, list[Prune]],
    ) -> None:
        del mesh[peer]
        self._scores.on_prune(peer)
        self._back_off(topic, peer, Millis(now + self._limits.prune_backoff_ms))
        prunes.setdefault(peer, []).append(Prune(topic, others, self._limits.prune_backoff_ms // 1000))

    def _back_off(self, topic: str, peer: NodeId, until: Millis) -> None:
        key = (topic, peer)
        self._backoff[key] = max(until, self._backoff.get(key, until))
        self._backoff.move_to_end(key)
        while len(self._backoff) > self._limits.backoffs_max:
            self._backoff.popitem(last=False)

    def _may_graft(self, now: Millis, topic: str, peer: NodeId) -> bool:
        return self._backoff.get((topic, peer), 0) <= now and self._scores.ok(now, peer, 0.0)

    def _candidates(self, now: Millis, topic: str, count: int, besides: Mapping[NodeId, None]) -> Sequence[NodeId]:
        """Return up to `count` random graftable subscribers of a topic that are not in `besides`."""
        members = self.members.get(topic, {})
        return self.pick([p for p in members if p not in besides and self._may_graft(now, topic, p)], count)

    def _others(self, now: Millis, topic: str, peer: NodeId) -> tuple[bytes, ...]:
        """Return the IDs of other subscribers, for peer exchange with a pruned peer."""
        members = [p for p in self.members.get(topic, ()) if p != peer and self._scores.ok(now, p, 0.0)]
        return tuple([peer_id(each) for each in self.pick(members, self._limits.exchanged)])


def _post(peers: Iterable[NodeId], rpc: Rpc) -> list[Action]:
    frame = encode_rpc(rpc)
    return [Send(peer, Channel.GOSSIP, frame) for peer in peers]


def _node_ids(peers: Iterable[bytes]) -> list[NodeId]:
    """Convert peer IDs to node IDs, skipping other key types."""
    nodes = []
    for peer in peers:
        try:
            nodes.append(node_id(peer))
        except MalformedError:
            continue
    return nodes
