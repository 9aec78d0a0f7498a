"""Handlers that report the status of the daemon and its sessions.

They keep no state of their own, and read the daemon through the `DaemonView` protocol.
"""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Protocol, cast

from consensus.calendar import Timeline
from consensus.ids import Network, NodeId
from node.alerts.state import load_health_state
from node.chain.follower import Chain
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.daemon import local_status
from node.daemon.chain_status import account_nodes, chain_status, credit_breakdown, session_storage
from node.daemon.inspection_api import InspectionFeature, parse_node
from node.daemon.local_status import RELEASE
from node.daemon.storage_services import StorageServices
from node.exits import UnavailableError, UsageError
from node.health import calls
from node.health.growth import growth_limits
from node.health.metrics import format_metrics
from node.home.data_directory import Home, is_supervised
from node.net.host import Host
from node.net.multiaddrs import format_multiaddr
from node.net.presence import Presence
from node.net.swarm import Swarm
from node.net.traffic import TrafficMeter
from node.network_spec.calls import EXPLAIN, CreditBreakdown, ExplainArguments, OwnProblem, OwnStorage
from node.network_spec.network_file import NetworkTerms
from node.network_spec.storage_exclusion import is_excluded
from node.overlay.feeds.entries import LogName
from node.overlay.peer import Peer
from node.overlay.replica_protocol.limits import Shedding
from node.overlay.wire import format_peer_id
from node.sessions.calls import (
    ANCHORS,
    CHAIN_SESSIONS,
    SESSIONS,
    AnchorList,
    AnchorsArguments,
    ChainSession,
    ChainSessionList,
    ChainSessionsArguments,
)
from node.sessions.onchain.anchoring import ABANDONED_EPOCHS, SessionAnchorer, anchored_session_json
from node.sessions.open_home import OpenHome
from node.sessions.recording.lifecycle import SessionLifecycle
from node.sessions.replicas.quota import StorageAdvertiser
from node.store.chunks.replicas import ReplicaFiles
from node.tor.interface import Tor
from node.upkeep.supervisor import TaskSupervisor
from node.volunteering.api import handover_status, refusal_status, stalled_repairs

if TYPE_CHECKING:
    from node.chain.jsonrpc.server import RpcServer


class DaemonView(Protocol):
    """The parts of the daemon that the status handlers read."""

    opened: OpenHome
    me: NodeId
    network: Network
    terms: NetworkTerms
    calendar: Timeline
    capacity: int
    addresses: tuple[bytes, ...]
    host: Host
    peer: Peer
    swarm: Swarm
    is_reachable: Callable[[], bool]
    presence: Presence
    inspection: InspectionFeature
    traffic: TrafficMeter
    offering: StorageAdvertiser
    sessions: SessionLifecycle
    storage: StorageServices
    replicas: ReplicaFiles
    tor: Tor | None
    chain: Chain | None
    anchoring: SessionAnchorer | None
    rpc: "RpcServer | None"
    control: ControlServer
    parts: TaskSupervisor
    sync_problem: Callable[[], OwnProblem | None]
    newer_terms_peer: NodeId | None

    @property
    def web(self) -> local_status.ServiceEndpoint | None:
        """The web UI, if it is enabled."""

    def expected_traffic(self, stored: int) -> tuple[int, int]:
        """Return the monthly bytes with `stored` bytes of replicas: in all, and without new ones."""


class StatusApi:
    """The handlers of the status calls and of the `/metrics` page."""

    def __init__(self, daemon: DaemonView) -> None:
        self._daemon = daemon

    def register(self, control: ControlServer) -> None:
        """Register the handlers."""
        control.register(calls.STATUS, self._status)
        control.register(calls.LEAKS, local_status.list_leaks)
        control.register(EXPLAIN, self._explain)
        control.register(SESSIONS, partial(local_status.list_sessions, self._daemon.sessions.listing))
        control.register(ANCHORS, self._anchors)
        control.register(CHAIN_SESSIONS, self._chain_sessions)
        control.add_page("/metrics", partial(self._metrics, Home(control.home)))

    async def _status(self, _request: Request[NoFields]) -> calls.DaemonStatus:
        return await self._collect_status()

    async def _collect_status(self) -> calls.DaemonStatus:
        daemon = self._daemon
        agreement = self._daemon.peer.agreement
        current, outdated = daemon.presence.holder_versions()
        traffic = daemon.swarm.traffic()
        addresses = [format_multiaddr(address) for address in daemon.addresses]
        peer_id = format_peer_id(daemon.me)
        return {
            "node": daemon.me.hex(),
            "network": daemon.terms.genesis.name,
            "network_id": daemon.network.hex(),
            "mode": daemon.terms.genesis.mode.name.lower(),
            "hour": daemon.calendar.epoch(daemon.host.clock.now()),
            "addresses": addresses,
            "peer_id": peer_id,
            "libp2p_addresses": [f"{address}/p2p/{peer_id}" for address in addresses],
            "chain": None
            if agreement is None
            else chain_status(
                agreement.participant,
                daemon.calendar,
                daemon.host.clock.now(),
                daemon.peer.clocks,
                Home(daemon.control.home),
                daemon.sync_problem(),
                deniers=() if daemon.peer.witnessing is None else daemon.peer.witnessing.denials.deniers,
            ),
            "account": _account(daemon.chain),
            "release": RELEASE,
            "growth": _growth(daemon),
            "transactions_waiting": 0 if daemon.chain is None else len(daemon.chain.mempool),
            "rpc": local_status.service_addresses(daemon.rpc),
            "web": local_status.service_addresses(daemon.web),
            "tor": local_status.tor_summary(daemon.tor, is_reachable=daemon.is_reachable()),
            "peers": [node.hex() for node in daemon.peer.connected_members],
            "dial_errors": daemon.inspection.dial_errors(),
            "activity": daemon.inspection.activity(),
            "bytes_in": sum(received for received, _ in traffic.values()),
            "bytes_out": sum(sent for _, sent in traffic.values()),
            "traffic": _traffic(daemon),
            "contacts": len(daemon.peer.dht.table),
            "mesh": len(daemon.peer.gossip.mesh("directory")),
            "directory": len(daemon.peer.logs.directory.authors),
            "unlisted": daemon.presence.is_unlisted(),
            "holders": sum(advert.capacity > 0 for _, advert in daemon.presence.adverts()),
            "holders_current": len(current),
            "holders_outdated": len(outdated),
            **cast(calls.ReplicaCounts, daemon.peer.replicate.inventory.totals.holding_json()),
            "replica_bytes_most": daemon.capacity,
            **cast(calls.DiskSpace, daemon.replicas.disk(daemon.control.home)),
            "leaving": daemon.offering.is_leaving,
            "departure_waits": daemon.offering.waits(),
            "excluded": agreement is not None
            and is_excluded(agreement.participant.next()[0].checkpoint.roster, daemon.me),
            "handover": handover_status(daemon.peer.replicate),
            "refusals": refusal_status(daemon.peer.replicate),
            "stalled_repairs": stalled_repairs(daemon.peer.replicate),
            "newer_terms_peer": None if daemon.newer_terms_peer is None else daemon.newer_terms_peer.hex(),
            "replicas_leaving": daemon.peer.replicate.withdrawals.waiting(),
            **await daemon.storage.review.totals(),
            "sessions_missing": daemon.storage.restoration.unrestored,
            "index": daemon.storage.catalog.status(daemon.storage.replication.copies_wanted()),
            "newest": await daemon.sessions.listing.newest(),
            "queues": _queues(daemon),
            "offsets": {log.name.lower(): _offset(daemon, log) for log in LogName},
            "steps": daemon.host.steps,
            "supervised": is_supervised(),
            "failures": local_status.count_failures(
                daemon.parts, [server.serving for server in (daemon.control, daemon.rpc) if server is not None]
            ),
            "identity_twice": daemon.presence.has_twin or (agreement is not None and agreement.participant.is_doubled),
        }

    async def _explain(self, request: Request[ExplainArguments]) -> CreditBreakdown:
        """Return the breakdown of the credits of this node, or of the given one."""
        daemon = self._daemon
        if daemon.peer.agreement is None:
            raise UnavailableError("this network has no chain")
        participant = daemon.peer.agreement.participant
        node = parse_node(request.args["node"]) if "node" in request.args else daemon.me
        if node == daemon.me:
            return credit_breakdown(participant, node, offers_space=daemon.capacity > 0, own=_own_storage(daemon))
        offers = (advert.capacity > 0 for listed, advert in daemon.presence.adverts() if listed == node)
        return credit_breakdown(participant, node, offers_space=next(offers, None))

    async def _metrics(self, home: Home) -> str:
        return format_metrics(await self._collect_status(), load_health_state(home))

    async def _anchors(self, request: Request[AnchorsArguments]) -> AnchorList:
        """Return the anchoring state of all sessions or of the given ones, and the balance that pays for anchoring."""
        anchoring = self._daemon.anchoring
        if anchoring is None:
            return {"sessions": {}, "account": None, "wei": None}
        named = request.args.get("sessions")
        try:
            sessions = None if named is None else [bytes.fromhex(session) for session in named]
        except ValueError as error:
            raise UsageError("the argument sessions must be a list of session IDs of 64 hex digits each") from error
        statuses = anchoring.statuses(sessions)
        return {"sessions": statuses, "account": anchoring.outbox.address.hex(), "wei": str(anchoring.outbox.wei)}

    async def _chain_sessions(self, request: Request[ChainSessionsArguments]) -> ChainSessionList:
        """Return the sessions that any node opened on the chain in the last `hours` epochs, marking abandoned ones."""
        daemon = self._daemon
        hours = request.args["hours"]
        if daemon.chain is None:
            raise UnavailableError("this network has no chain")
        if hours < 1:
            raise UsageError("the argument hours must be an integer of at least 1")
        now_s = daemon.host.clock.now() // 1_000
        epoch_s = daemon.calendar.epoch_ms // 1_000
        height = daemon.chain.participant.head().height
        first = max(0, height - hours * daemon.calendar.hour_slots)
        oldest = await daemon.chain.executor.oldest_block()
        listed = await daemon.chain.executor.list_anchored(max(first, oldest), height)
        rows = list[ChainSession]()
        for anchored in listed:
            storage = session_storage(daemon.chain.participant, anchored.session)
            rows.append(anchored_session_json(anchored, now_s, ABANDONED_EPOCHS * epoch_s, storage))
        nodes = account_nodes(daemon.chain.participant)
        for row in rows:
            row["node"] = nodes.get(row["owner"])
        result: ChainSessionList = {"sessions": rows, "height": height}
        if oldest > first:
            result["begins_block"] = oldest
        return result


def _own_storage(daemon: DaemonView) -> OwnStorage:
    return {
        "stored_bytes": daemon.peer.replicate.inventory.totals.holding_json()["replica_bytes"],
        "replica_room": daemon.replicas.available_space(),
        "is_disk_paused": daemon.replicas.is_paused,
        "is_traffic_used_up": daemon.traffic.shedding is Shedding.PROOFS,
        "is_leaving": daemon.offering.is_leaving,
        "is_current": daemon.inspection.is_current(),
    }


def _traffic(daemon: DaemonView) -> calls.TrafficStatus:
    used = daemon.traffic.poll()
    return {
        "month": used.month,
        "received": used.received,
        "sent": used.sent,
        "limit": daemon.traffic.limit,
        "expected": daemon.expected_traffic(daemon.peer.replicate.inventory.totals.held_bytes)[0],
        "expected_when_full": daemon.expected_traffic(daemon.capacity)[0],
        "shedding": daemon.traffic.shedding.name.lower(),
        "replica_mbit_per_s": daemon.opened.config.replica_mbit_per_s,
    }


def _queues(daemon: DaemonView) -> calls.QueueLengths:
    """Return the lengths of the daemon's queues."""
    ours, others = daemon.peer.gossip.waiting()
    moves = daemon.peer.replicate.inventory.moves()
    return {
        "disk": daemon.host.waiting,
        "gossip_ours": ours,
        "gossip_others": others,
        "sought": moves.sought,
        "waiting": moves.waiting,
        "arriving": moves.arriving,
        "leaving": moves.leaving,
    }


def _offset(daemon: DaemonView, log: LogName) -> calls.LogOffset:
    """Return a log's local progress: its authors and size, and the generation and length of this node's own log."""
    shelf = daemon.peer.logs.shelf(log)
    own = shelf.chain(daemon.me)
    return {
        "authors": len(shelf.authors),
        "bytes": shelf.size,
        "epoch": own[-1].epoch if own else 0,
        "entries": own[-1].seq + 1 if own else 0,
    }


def _growth(daemon: DaemonView) -> list[calls.GrowthLimit]:
    if daemon.chain is None:
        return []
    anchor_gas = daemon.chain.mempool.recent.anchor_gas(daemon.calendar.slot(daemon.host.clock.now()))
    return growth_limits(daemon.chain.participant.head(), anchor_gas, daemon.calendar.hour_slots)


def _account(chain: Chain | None) -> calls.OwnBalances | None:
    """Return the balances of the node's account, as strings because they can overflow other languages' numbers."""
    if chain is None or chain.balance is None:
        return None
    return {"address": chain.balance.address.hex(), "wei": str(chain.balance.wei), "lucid": str(chain.balance.lucid)}
