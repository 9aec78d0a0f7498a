"""The operator's view of the network: the calls about peers, the DHT and recent slots, and the log of connections."""

import math
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from typing import Final

import trio

from consensus.ids import NodeId
from node.chain.follower import Chain
from node.control.declaration import NoFields
from node.control.server import Request
from node.daemon.context import DaemonContext
from node.daemon.recent_slots import RecentSlots
from node.exits import UnavailableError, UsageError
from node.home.peer_names import PeerNames
from node.libp2p.ping import ping
from node.net.link_history import LinkFailure, LinkStatus, ProtocolTraffic, merge_traffic
from node.net.multiaddrs import format_multiaddr
from node.net.swarm import PeerRejectedError, PeerUnreachableError
from node.network_spec import inspection_calls as calls
from node.overlay.kademlia.lookup import ANSWERED, FAILED
from node.overlay.kademlia.queries import Declined, FindNode, NodesFound
from node.overlay.machine import PeerUp
from node.overlay.wire import format_peer_id
from node.text.console import format_time
from node.upkeep.supervisor import SupervisedTasks

_STATES: Final = ("connected", "banned", "unreachable", "disconnected", "untried")
_PROTOCOL_NAMES: Final = {
    "meshsub": "gossip",
    "compressed-gossip": "gossip",
    "kad": "dht",
    "replica": "transfers",
    "desk": "desktops",
    "again": "desktops",
}


def parse_node(text: str) -> NodeId:
    """Return the node ID in a call's argument, or raise UsageError."""
    with suppress(ValueError):
        if len(node := bytes.fromhex(text)) == 32:
            return NodeId(node)
    raise UsageError("a node ID must be 64 hex digits")


class InspectionFeature:
    """Reports what the swarm, the peer and the chain know. Only `ping` and `lookup` send anything."""

    def __init__(self, context: DaemonContext, always_on: Callable[[], Collection[NodeId]]) -> None:
        self._context = context
        self._always_on = always_on
        self._slots: RecentSlots | None = None
        if (chain := context.chain) is not None:
            now = context.host.clock.now()
            self._slots = RecentSlots(chain.participant, chain.executor.spec.chain_id, context.log, now)
        context.control.register(calls.PEERS, self._peers)
        context.control.register(calls.PING, self._ping)
        context.control.register(calls.LOOKUP, self._lookup)
        context.control.register(calls.ROUTING_TABLE, self._routing_table)
        context.control.register(calls.BLOCKS, self._blocks)
        context.host.on_fact(PeerUp, lambda up: self._log_peer("peer.up", up.peer, dialled=up.dialled))
        context.swarm.history.on_change = self._log_failure
        context.swarm.history.on_refusal = lambda reason: context.log.debug("peer.refused", reason=reason)

    async def start(self, tasks: SupervisedTasks) -> None:
        """Start following the chain, if there is one."""
        chain, slots = self._context.chain, self._slots
        if chain is not None and slots is not None:
            tasks.keep("slots", lambda: self._follow(chain, slots))

    async def _follow(self, chain: Chain, slots: RecentSlots) -> None:
        while True:
            if not chain.participant.is_syncing:
                await slots.update(self._context.host.clock.now())
            with trio.move_on_after(self._context.calendar.slot_ms / 1000):
                await chain.moved()

    def _members(self) -> set[NodeId]:
        """Return the other nodes that the network file, the contacts, the peer directory or the chain lists."""
        context = self._context
        nodes = {*context.book.signed, *context.book.remembered, *(one.node for one in context.terms.bootstrap_nodes)}
        if context.chain is not None:
            at = context.chain.participant.head().checkpoint
            nodes.update(at.key_of, at.registry.members, at.joining)
        return nodes - {context.me}

    def _log_peer(self, event: str, peer: NodeId, **fields: object) -> None:
        """Log an event of a connection. Anyone can invent strangers, so theirs are only logged for debugging."""
        context = self._context
        is_known = peer in context.book.signed or peer in context.book.remembered
        is_known |= any(one.node == peer for one in context.terms.bootstrap_nodes)
        is_banned = peer in context.peer.bans(context.host.clock.now())
        (context.log.info if is_known and not is_banned else context.log.debug)(event, peer=peer, **fields)

    def _log_failure(self, peer: NodeId, failure: LinkFailure) -> None:
        self._log_peer("peer.unreachable" if failure.dials else "peer.lost", peer, reason=failure.reason)

    def dial_errors(self) -> dict[str, str]:
        """Return why the last dial of each unreachable member failed."""
        failures = self._context.swarm.history.failures
        absent = sorted(self._members() & failures.keys())
        return {node.hex(): failures[node].reason for node in absent if failures[node].dials}

    def activity(self) -> calls.NetworkActivity:
        """Return the figures for the metrics. Turns come from the chain, which also counts those of a stopped node."""
        context = self._context
        activity = calls.NetworkActivity(
            failed_dials=context.swarm.history.failed_dials, traffic=_by_name(context.swarm.protocol_traffic())
        )
        if context.chain is not None:
            at = context.chain.participant.next()[0].checkpoint
            entity = at.registry.entities.get(context.me, context.me)
            activity["slots_led"] = len(at.led.get(entity, ()))
            activity["slots_missed"] = len(at.misses.get(entity, ()))
            activity["slots_missed_by_all"] = sum(map(len, at.misses.values()))
        if self._slots is not None and (block := self._slots.newest_block()):
            activity["fullness"] = block["fullness"]
        return activity

    async def _peers(self, _request: Request[NoFields]) -> calls.PeerList:
        context = self._context
        names = await trio.to_thread.run_sync(PeerNames(context.opened.home.names).all)
        now = context.host.clock.now()
        links, bans = context.swarm.connections(), context.peer.bans(now)
        releases = {node: advert.release for node, advert in context.presence.adverts()}
        rows = list[calls.PeerRow]()
        members = self._members()
        for node in {*members, *links, *bans}:
            link, failure = links.get(node), context.swarm.history.failures.get(node)
            next_dial = None if link else context.swarm.next_dial(node)
            rows.append(
                calls.PeerRow(
                    node=node.hex(),
                    name=names.get(node.hex(), ""),
                    addresses=_readable(context.book.locate(node)),
                    release=releases.get(node),
                    peer_id=format_peer_id(node),
                    stranger=not (node in members or context.peer.is_member(node)),
                    always_on=node in self._always_on(),
                    state="banned" if node in bans else _state(link, failure),
                    connection=None if link is None else self._connection(node, link),
                    banned_until=bans.get(node),
                    last_error=None if failure is None else self._failure(failure),
                    next_attempt=None if next_dial is None else max(self._time(next_dial), bans.get(node, 0)),
                )
            )
        rows.sort(key=lambda row: (_STATES.index(row["state"]), not row["name"], row["name"].casefold(), row["node"]))
        traffic = _by_name(context.swarm.protocol_traffic())
        return {"node": context.me.hex(), "time": now, "peers": rows, "traffic": traffic}

    def _time(self, trio_time: float) -> int:
        return self._context.host.clock.now() + round(1000 * (trio_time - trio.current_time()))

    def _connection(self, node: NodeId, link: LinkStatus) -> calls.PeerConnection:
        gossip = self._context.peer.gossip
        return calls.PeerConnection(
            since=self._time(link.since),
            dialled=link.dialled,
            round_trip_ms=None if link.round_trip is None else round(1000 * link.round_trip, 1),
            meshes=gossip.meshes_of(node),
            score=round(float(gossip.score(self._context.host.clock.now(), node)), 1),
            traffic=_by_name(link.traffic),
        )

    def _failure(self, failure: LinkFailure) -> calls.PeerFailure:
        address = next(iter(_readable([failure.address or b""])), None)
        return {"reason": failure.reason, "time": self._time(failure.at), "address": address, "dials": failure.dials}

    def _other_node(self, request: Request[calls.PeerArguments]) -> NodeId:
        node = parse_node(request.args["node"])
        if node == self._context.me:
            raise UsageError("that is this node: choose another one from `lucid-node network peers`")
        return node

    def _last_reason(self, node: NodeId, since: float = -math.inf) -> str | None:
        failure = self._context.swarm.history.failures.get(node)
        return None if failure is None or failure.at < since else failure.reason

    async def _ping(self, request: Request[calls.PeerArguments]) -> calls.PingResult:
        context = self._context
        node = self._other_node(request)
        result = calls.PingResult(node=node.hex(), round_trip_ms=None, reason=None)
        if until := context.peer.bans(context.host.clock.now()).get(node):
            result["reason"] = f"this node has banned it until {format_time(until)}"
            return result
        began = trio.current_time()
        try:
            result["round_trip_ms"] = round(1000 * await ping(context.swarm, node), 1)
        except (PeerUnreachableError, PeerRejectedError) as error:
            result["reason"] = self._last_reason(node, began) or str(error)
        return result

    async def _lookup(self, request: Request[calls.PeerArguments]) -> calls.LookupResult:
        context = self._context
        node = self._other_node(request)
        context.swarm.allow_dial(node)
        result: NodesFound | Declined = await context.host.request(FindNode(node))
        if isinstance(result, Declined):
            raise UnavailableError(result.reason)
        queries = [
            calls.LookupQuery(
                hop=step.hop,
                node=step.node.hex(),
                via=None if step.introducer is None else step.introducer.hex(),
                distance=step.distance.bit_length(),
                outcome={ANSWERED: "answered", FAILED: "failed"}.get(step.state, "pending"),
                reason=self._last_reason(step.node) if step.state == FAILED else None,
            )
            for step in result.steps
        ]
        return calls.LookupResult(
            node=node.hex(),
            found=result.found,
            addresses=_readable(context.book.locate(node)),
            hops=result.effort.hops,
            ms=result.effort.ms,
            queries=queries,
        )

    async def _routing_table(self, _request: Request[NoFields]) -> calls.RoutingTable:
        contacts = self._context.peer.dht.table.listing()
        return {
            "contacts": [{"bucket": bucket, "node": node.hex(), "last_answer": at} for bucket, node, at in contacts]
        }

    async def _blocks(self, request: Request[calls.BlocksArguments]) -> calls.SlotList:
        context = self._context
        count = request.args.get("slots", calls.DEFAULT_SLOTS)
        if not 1 <= count <= calls.SLOTS_MAX:
            raise UsageError(f"the number of slots must be from 1 to {calls.SLOTS_MAX}")
        if self._slots is None or context.chain is None:
            raise UnavailableError("this network has no chain")
        await self._slots.update(context.host.clock.now())
        return {"node": context.me.hex(), "slots": self._slots.rows(count), "is_current": self.is_current()}

    def is_current(self) -> bool:
        """Return whether this node follows the chain that the other members see, as far as it can tell."""
        context = self._context
        if context.chain is None or (not context.peer.connected_members and self._members()):
            return False
        participant = context.chain.participant
        return not (participant.is_behind or participant.is_syncing or context.sync_problem())


def _state(link: LinkStatus | None, failure: LinkFailure | None) -> str:
    if link is not None:
        return "connected"
    if failure is None:
        return "untried"
    return "unreachable" if failure.dials else "disconnected"


def _readable(addresses: Iterable[bytes]) -> list[str]:
    texts = []
    for address in addresses:
        with suppress(ValueError):  # a peer can advertise any bytes, which are never dialled
            texts.append(format_multiaddr(address))
    return texts


def _protocol_name(protocol: str) -> str:
    name = protocol.removeprefix("/lucid").removeprefix("/ipfs").split("/")[1]
    return _PROTOCOL_NAMES.get(name, name)


def _by_name(traffic: ProtocolTraffic) -> dict[str, calls.ByteCounts]:
    """Add up the versions and directions of each protocol."""
    named = merge_traffic(*({_protocol_name(protocol): counts} for protocol, counts in traffic.items()))
    return {name: {"received": received, "sent": sent} for name, (received, sent) in sorted(named.items())}
