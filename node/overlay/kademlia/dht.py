"""The kad-dht component: serves peers' requests, runs lookups for the host, and maintains the routing table.

routing.py describes admission to the table. An unknown peer that connects or sends a request is pinged if there is
space for it, so a new node becomes known through its own first lookup. The number of concurrent pings is bounded. A
failure counts against a contact only if some peer has responded since the request was sent, so that our own outage is
not blamed on others.

An exchange ends with a response, a failure, or a timeout from a single sweep timer that runs only while something is
open. A second timer drives maintenance: expiry, republishing our values and provider records, and refreshing stale
buckets, one task at a time.

Source: libp2p specs, kad-dht; Kademlia §2.3, §2.5; docs/internals/architecture.md.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, NamedTuple

from consensus.encoding import MalformedError
from consensus.ids import Millis, NodeId
from node.overlay.kademlia import queries
from node.overlay.kademlia.answers import PING_FRAME, DhtServer, Quota, QuotaLimits
from node.overlay.kademlia.lookup import Lookup, LookupLimits
from node.overlay.kademlia.published import PublishedRecords, PublishLimits
from node.overlay.kademlia.routing import RoutingLimits, Table, UnknownPeers, key_position, point
from node.overlay.kademlia.stored_values import (
    ProviderRecords,
    StoredLimits,
    ValidatedValue,
    Validator,
    Values,
    ValueStoreResult,
)
from node.overlay.kademlia.wire import KAD_LIMITS, KadMessage, KadRecord, KadType, decode_kad, encode_kad
from node.overlay.machine import Action, Channel, Finished, Noted, Persist, Rejected, Send, SetTimer, TimerKey
from node.overlay.wire import peer_id

if TYPE_CHECKING:
    import random

SWEEP: Final = ("dht", "sweep")
UPKEEP: Final = ("dht", "upkeep")

_KINDS: Final[dict[type[queries.Order], tuple[str, str, KadType]]] = {
    # The LookedUp kind for a host command, the kind for a maintenance task, and the request type of the lookup.
    queries.FindNode: ("find_node", "refresh", KadType.FIND_NODE),
    queries.PutValue: ("put_value", "republish", KadType.FIND_NODE),
    queries.GetValue: ("get_value", "get_value", KadType.GET_VALUE),
    queries.Provide: ("provide", "republish", KadType.FIND_NODE),
    queries.FindProviders: ("find_providers", "find_providers", KadType.GET_PROVIDERS),
    queries.Bootstrap: ("join", "join", KadType.FIND_NODE),
}
_INVALID_VALUE: Final = "a response with a value that no validator accepts"
_PING: Final = KadMessage(KadType.PING)


@dataclass(frozen=True, slots=True)
class DhtLimits:
    """Limits for the DHT, including its table, lookups and storage."""

    routing: RoutingLimits = field(default_factory=RoutingLimits)
    lookup: LookupLimits = field(default_factory=LookupLimits)
    stored: StoredLimits = field(default_factory=StoredLimits)
    quota: QuotaLimits = field(default_factory=QuotaLimits)
    ours: PublishLimits = field(default_factory=PublishLimits)
    timeout_ms: int = 20_000  # per exchange; covers a circuit and a round trip in 99 % of cases
    calls: int = 32  # concurrent host commands, each with tens of open exchanges
    seeds: int = 64  # peers taken from one Bootstrap
    quorum: int = 5  # valid responses that a GET waits for; with 20 % liars, 3 in 10,000 see only old values
    repairs: int = 8  # outdated peers corrected after one GET
    providers: int = 20  # a provider lookup ends after finding this many
    upkeep_ms: int = 600_000


class _Question(NamedTuple):
    """A DHT request awaiting its response. `call` is None for a ping, or for an update of a peer's stale value."""

    peer: NodeId
    kind: KadType
    key: bytes
    call: queries.DhtCall | None
    sent: Millis


class Dht:
    """One node's DHT. `locate` returns the known binary multiaddrs of any node, including this one."""

    def __init__(
        self,
        me: NodeId,
        rng: "random.Random",
        limits: DhtLimits,
        validators: Mapping[str, Validator],
        next_exchange: Callable[[], int],
        locate: Callable[[NodeId], Sequence[bytes]],
        kept: Iterable[Persist] = (),
        seeds: Sequence[NodeId] = (),
    ) -> None:
        self._me = me
        self._rng = rng
        self._limits = limits
        self._next_exchange = next_exchange
        self._locate = locate
        self._seeds = tuple(seeds)
        self.table = Table(me, limits.routing)
        self._values = Values(validators, limits.stored)
        self._provisions = ProviderRecords(limits.stored)
        self._ours = PublishedRecords(rng, limits.ours, kept)
        self._open: dict[int, _Question] = {}  # by exchange, oldest first
        self._calls: dict[queries.DhtCall, None] = {}
        self._routines: dict[tuple[str, bytes], queries.Order] = {}  # maintenance tasks, run one at a time
        self._strangers = UnknownPeers(self.table, limits.routing)
        self._up: dict[NodeId, None] = {}
        self._quota = Quota(limits.quota)
        self._answers = DhtServer(
            me, self.table, self._values, self._provisions, self._ours.provided, locate, limits.lookup.k
        )
        self._armed: Millis | None = None  # when the sweep is due
        self._answered_at = Millis(0)  # time of the last response from any peer
        self._is_running = False

    # ---- events ----

    def start(self, now: Millis) -> list[Action]:
        """Schedule maintenance, and look up our own ID through the seed nodes, if there are any."""
        self._ours.start(now)
        actions: list[Action] = [SetTimer(UPKEEP, Millis(now + self._rng.randrange(1, self._limits.upkeep_ms)))]
        if self._seeds:
            self._routines["join", b""] = queries.Bootstrap(self._seeds)
            self._run_routines(now, actions)
        return actions

    def on_frame(self, now: Millis, peer: NodeId, frame: bytes, exchange: int) -> list[Action]:
        """Handle a response to one of our exchanges, or a request."""
        if exchange > 0:
            return self._on_answer(now, peer, frame, exchange)
        if not self._quota.allows(now, peer):
            return [Noted(Rejected(peer, "request rate limit exceeded"))]
        try:
            message = decode_kad(frame)
        except MalformedError as error:
            return [Noted(Rejected(peer, str(error)))]
        if not exchange and message.type != KadType.ADD_PROVIDER:
            return [Noted(Rejected(peer, "a request on a one-way stream"))]
        answer = self._answers.answer(now, peer, message)
        if isinstance(answer, str):
            return [Noted(Rejected(peer, answer))]
        self._quota.charge(now, peer)
        actions: list[Action] = []
        if answer is not None and exchange:
            actions.append(Send(peer, Channel.DHT, answer, exchange))
        self._ping_if_new(now, peer, actions)
        return actions

    def on_failed(self, now: Millis, peer: NodeId, exchange: int) -> list[Action]:
        """Handle the failure of one of our exchanges."""
        waiting = self._open.get(exchange)
        if waiting is None or waiting.peer != peer:
            return []
        del self._open[exchange]
        actions: list[Action] = []
        self._lose(now, exchange, waiting, actions)
        return actions

    def on_timer(self, now: Millis, key: TimerKey) -> list[Action]:
        """Time out overdue exchanges, or run maintenance."""
        actions: list[Action] = []
        if key == UPKEEP:
            self._upkeep(now, actions)
        elif key == SWEEP:
            self._armed = None
            self._sweep(now, actions)
        return actions

    def on_peer_up(self, now: Millis, peer: NodeId, _dialled: bool) -> list[Action]:
        """Ping a newly connected peer if the table has space for it."""
        self._up[peer] = None
        actions: list[Action] = []
        self._ping_if_new(now, peer, actions)
        return actions

    def on_peer_lost(self, _now: Millis, peer: NodeId) -> list[Action]:
        """Record a disconnection. Its exchanges fail separately, and it stays in the table until unresponsive."""
        self._up.pop(peer, None)
        return []

    def on_command(self, now: Millis, call: int, order: queries.Order) -> list[Action]:
        """Handle one of the commands in queries.py."""
        most = self._limits.calls
        if len(self._calls) >= most:
            return [
                Finished(call, queries.Declined(f"{most} lookups are already in progress: retry when one has finished"))
            ]
        if not isinstance(order, queries.Bootstrap):
            key = order.target if isinstance(order, queries.FindNode) else order.key
            if not 0 < len(key) <= KAD_LIMITS.key_bytes_max:
                return [Finished(call, queries.Declined(f"a key must have 1 to {KAD_LIMITS.key_bytes_max} bytes"))]
        return self._carry_out(now, call, order)

    # ---- results of our own exchanges ----

    def _on_answer(self, now: Millis, peer: NodeId, frame: bytes, exchange: int) -> list[Action]:
        waiting = self._open.get(exchange)
        if waiting is None or waiting.peer != peer:
            return [Noted(Rejected(peer, "a response to no open exchange"))]
        try:
            message = decode_kad(frame)
        except MalformedError as error:
            return [Noted(Rejected(peer, str(error)))]
        record = message.record
        value = None
        if message.type != waiting.kind:
            return [Noted(Rejected(peer, "the response does not match the request"))]
        if record is not None and waiting.call is not None:
            value = self._validate_record(now, waiting, record)
            if value is None:  # rust-libp2p stores and returns values unchecked, so this ends the wait too
                return [Noted(Rejected(peer, _INVALID_VALUE)), *self.on_failed(now, peer, exchange)]
        del self._open[exchange]
        self._answered_at = now
        self._strangers.on_response(peer)
        actions: list[Action] = []
        call = waiting.call
        head = self.table.on_response(now, peer, call.lookup.introducer(peer) if call is not None else None)
        if head is not None:
            self._ping(now, head, actions)
        if call is None or call not in self._calls:
            return actions
        if call.pending is None:
            self._take(call, peer, message, value)
            self._ask(now, call, actions)
        else:
            call.pending.pop(exchange, None)
            if call.value is not None and value is not None:
                call.stored += value == call.value
                if value > call.value and (call.newer is None or value > call.newer):
                    call.newer = value
            self._finish_if_stored(now, call, actions)
        return actions

    def _validate_record(self, now: Millis, waiting: _Question, record: KadRecord) -> ValidatedValue | None:
        """Return a response's value if it is valid. Twenty peers return the same value, so it is validated once."""
        if waiting.call is not None:
            for known in (waiting.call.value, waiting.call.shown):
                if known is not None and record.value == known.value and known.freshness.expires > now:
                    return known if record.key == waiting.key else None
        return self._values.validate(now, waiting.key, record.value) if record.key == waiting.key else None

    def _take(self, call: queries.DhtCall, peer: NodeId, message: KadMessage, value: ValidatedValue | None) -> None:
        closer = message.closer
        if len(closer) > (k := self._limits.lookup.k):  # go-libp2p adds the target itself to its k nearest
            closer = tuple(sorted(closer, key=lambda named: point(named.id) ^ point(call.key))[:k])
        call.lookup.on_response(peer, call.learn(closer))
        match call.order:
            case queries.GetValue():
                if value is not None:
                    call.held[peer] = call.shown = value
                    call.lookup.done = call.lookup.done or len(call.held) >= self._limits.quorum
            case queries.FindProviders():
                for node in call.learn(message.providers):
                    if len(call.providers) < self._limits.providers:
                        call.providers[node] = call.addresses.get(node, ())
                call.lookup.done = call.lookup.done or len(call.providers) >= self._limits.providers
            case _:
                pass

    def _lose(self, now: Millis, exchange: int, waiting: _Question, actions: list[Action]) -> None:
        self._strangers.on_failure(now, waiting.peer)
        self.table.on_failure(waiting.peer, is_blamed=self._answered_at >= waiting.sent)
        call = waiting.call
        if call is None or call not in self._calls:
            return
        if call.pending is None:
            call.lookup.on_failure(waiting.peer)
            self._ask(now, call, actions)
        else:
            call.pending.pop(exchange, None)
            self._finish_if_stored(now, call, actions)

    def _sweep(self, now: Millis, actions: list[Action]) -> None:
        late = now - self._limits.timeout_ms
        while self._open:
            exchange = next(iter(self._open))
            waiting = self._open[exchange]
            if waiting.sent > late:
                break
            del self._open[exchange]
            self._lose(now, exchange, waiting, actions)
        for call in list(self._calls):
            if call.pending is None and call.lookup.wake() <= now:
                call.lookup.expire(now)
                self._ask(now, call, actions)
        for waiting in self._open.values():
            self._arm(Millis(waiting.sent + self._limits.timeout_ms), actions)
            break
        for call in self._calls:
            if call.pending is None:
                self._arm(call.lookup.wake(), actions)

    def _arm(self, at: Millis, actions: list[Action]) -> None:
        if self._armed is None or at < self._armed:
            self._armed = at
            actions.append(SetTimer(SWEEP, at))

    # ---- sending requests ----

    def _send(self, now: Millis, peer: NodeId, asked: KadMessage, frame: bytes, call: queries.DhtCall | None) -> Send:
        exchange = self._next_exchange()
        self._open[exchange] = _Question(peer, asked.type, asked.key, call, now)
        return Send(peer, Channel.DHT, frame, exchange)

    def _ping_if_new(self, now: Millis, peer: NodeId, actions: list[Action]) -> None:
        """Ping an unknown peer if the table has space for it."""
        if self._strangers.is_worth_a_ping(now, peer):
            self._ping(now, peer, actions)

    def _ping(self, now: Millis, peer: NodeId, actions: list[Action]) -> None:
        actions.append(self._send(now, peer, _PING, PING_FRAME, None))
        self._arm(Millis(now + self._limits.timeout_ms), actions)

    def _begin(
        self,
        now: Millis,
        call: int | None,
        order: queries.Order,
        key: bytes,
        seeds: Sequence[NodeId] = (),
        value: ValidatedValue | None = None,
    ) -> list[Action]:
        kind, routine, asks = _KINDS[type(order)]
        target = point(key)
        self.table.touch(now, target)
        seeds = seeds or self.table.closest(target, self._limits.lookup.k) or self._seeds
        lookup = Lookup(now, target, seeds[: self._limits.seeds], self._me, self._limits.lookup)
        begun = queries.DhtCall(now, call, order, kind if call is not None else routine, key, asks, lookup)
        begun.value = value
        self._calls[begun] = None
        if asks is KadType.GET_VALUE and (held := self._values.get(now, key)) is not None:
            begun.held[self._me] = held
        actions: list[Action] = []
        self._ask(now, begun, actions)
        return actions

    def _ask(self, now: Millis, call: queries.DhtCall, actions: list[Action]) -> None:
        """Send a lookup's due requests, or start the command's next stage if the lookup has finished."""
        lookup = call.lookup
        asked = KadMessage(call.request, call.key)
        for node in lookup.due(now):
            where = call.addresses.get(node)
            if where and node not in self._up:
                actions.append(Noted(queries.Located(node, where)))
            actions.append(self._send(now, node, asked, call.frame, call))
        if lookup.done:
            self._on_lookup_done(now, call, actions)
        else:
            self._arm(lookup.wake(), actions)

    def _on_lookup_done(self, now: Millis, call: queries.DhtCall, actions: list[Action]) -> None:
        """Complete a DHT command using the nearest peers that its lookup found."""
        nearest = call.lookup.nearest()
        effort = call.effort(now)
        match call.order:
            case queries.FindNode(target, is_key):
                is_found = bool(nearest) and (is_key or nearest[0] == target)
                steps = () if call.number is None else call.lookup.steps()
                self._finish(now, call, queries.NodesFound(tuple(nearest), is_found, effort, steps), is_found, actions)
            case queries.PutValue() if call.value is not None:
                self._store_on_nearest(now, call, call.value, nearest, actions)
            case queries.GetValue():
                self._finish(now, call, self._repair(now, call, actions), bool(call.held), actions)
            case queries.Provide(key):
                frame = encode_kad(queries.provide_message(key, self._me, self._locate(self._me)))
                actions += [Send(node, Channel.DHT, frame) for node in nearest]
                self._finish(now, call, queries.ProvisionTold(len(nearest), effort), bool(nearest), actions)
            case queries.FindProviders():
                for node, where in self._provisions.of(now, call.key):
                    call.providers.setdefault(node, where)
                found_all = tuple(call.providers.items())[: self._limits.providers]
                self._finish(now, call, queries.ProvidersFound(found_all, effort), bool(found_all), actions)
            case _:
                self._refresh_stale(now)
                self._finish(now, call, queries.TableFilled(len(self.table), effort), bool(nearest), actions)

    def _repair(self, now: Millis, call: queries.DhtCall, actions: list[Action]) -> queries.ValueFound:
        """Send the newest value to a bounded number of the peers that returned an older one."""
        best = call.best()
        if best is None:
            return call.value_found(now, 0)
        outdated = call.outdated(self._limits.repairs)
        message = queries.put_message(call.key, best)
        frame = encode_kad(message)
        for node in outdated:
            if node == self._me:
                self._values.put(now, call.key, best, self._me)
            else:
                actions.append(self._send(now, node, message, frame, None))
                self._arm(Millis(now + self._limits.timeout_ms), actions)
        return call.value_found(now, len(outdated))

    def _store_on_nearest(
        self, now: Millis, call: queries.DhtCall, value: ValidatedValue, nearest: list[NodeId], actions: list[Action]
    ) -> None:
        """Store a value on the k nearest nodes, including this one if it is among them."""
        target = point(call.key)
        k = self._limits.lookup.k
        if len(nearest) < k or key_position(self._me) ^ target < key_position(nearest[-1]) ^ target:
            kept = self._values.put(now, call.key, value, self._me)
            call.stored += kept is ValueStoreResult.YES
            call.newer = self._values.get(now, call.key) if kept is ValueStoreResult.OLDER else None
            call.contacted += 1
        message = queries.put_message(call.key, value)
        frame = encode_kad(message)
        call.pending = {}
        for node in nearest:
            sent = self._send(now, node, message, frame, call)
            call.pending[sent.exchange] = None
            actions.append(sent)
        call.contacted += len(nearest)
        if nearest:
            self._arm(Millis(now + self._limits.timeout_ms), actions)
        self._finish_if_stored(now, call, actions)

    def _finish_if_stored(self, now: Millis, call: queries.DhtCall, actions: list[Action]) -> None:
        if not call.pending:
            self._finish(now, call, call.value_put(now), call.stored > 0, actions)

    def _finish(self, now: Millis, call: queries.DhtCall, result: object, ok: bool, actions: list[Action]) -> None:
        del self._calls[call]
        lookup = call.lookup
        actions.append(
            Noted(queries.LookedUp(call.routine, call.key, ok, lookup.hops(), lookup.queries, now - call.started))
        )
        if call.number is not None:
            actions.append(Finished(call.number, result))
        self._run_routines(now, actions)

    # ---- commands ----

    def _carry_out(self, now: Millis, call: int | None, order: queries.Order) -> list[Action]:
        match order:
            case queries.FindNode(target, is_key):
                return self._begin(now, call, order, target if is_key else peer_id(NodeId(target)))
            case queries.Bootstrap(peers):
                return self._begin(now, call, order, peer_id(self._me), seeds=peers)
            case queries.GetValue(key) | queries.FindProviders(key):
                return self._begin(now, call, order, key)
            case queries.Provide(key):
                noted = self._ours.provide(now, key)
                return self._full(call) if noted is None else noted + self._begin(now, call, order, key)
            case queries.PutValue(key, content):
                value = self._values.validate(now, key, content)
                if value is not None:
                    noted = self._ours.put(now, key, content)
                    return (
                        self._full(call) if noted is None else noted + self._begin(now, call, order, key, value=value)
                    )
                if call is not None:
                    return [Finished(call, queries.Declined("no validator currently accepts this value for this key"))]
                return self._ours.withdraw(key)  # it has expired in the meantime
            case queries.Withdraw(key):
                for kind in ("PutValue", "Provide"):
                    self._routines.pop((kind, key), None)
                actions = self._ours.withdraw(key)
                return actions if call is None else [*actions, Finished(call, None)]

    def _full(self, call: int | None) -> list[Action]:
        most = self._limits.ours.entries
        return (
            []
            if call is None
            else [Finished(call, queries.Declined(f"{most} keys are already being republished: withdraw one"))]
        )

    # ---- maintenance ----

    def _upkeep(self, now: Millis, actions: list[Action]) -> None:
        self._values.sweep(now)
        self._provisions.sweep(now)
        for order in self._ours.due(now):
            self._routines[type(order).__name__, order.key] = order
        self._refresh_stale(now)
        if not len(self.table) and self._seeds:
            self._routines["join", b""] = queries.Bootstrap(self._seeds)
        self._run_routines(now, actions)
        jitter = self._rng.randrange(self._limits.upkeep_ms // 8)
        actions.append(SetTimer(UPKEEP, Millis(now + self._limits.upkeep_ms - jitter)))

    def _refresh_stale(self, now: Millis) -> None:
        for index in self.table.stale(now):
            node = self.table.random_node_in(index, self._rng)
            if node is not None:
                self._routines["refresh", index.to_bytes(2, "big")] = queries.FindNode(node)

    def _run_routines(self, now: Millis, actions: list[Action]) -> None:
        """Start the next maintenance task unless one is running. A task may finish immediately, hence the loop."""
        if self._is_running:
            return
        self._is_running = True
        while self._routines and all(call.number is not None for call in self._calls):
            name = next(iter(self._routines))
            order = self._routines.pop(name)
            actions += self._carry_out(now, None, order)
        self._is_running = False
