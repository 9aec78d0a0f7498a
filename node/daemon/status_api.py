"""Handlers that report the status of the daemon and its sessions.

They keep no state of their own, and read the daemon through the `DaemonView` protocol.
"""

import os
from collections.abc import Mapping
from dataclasses import asdict
from functools import partial
from typing import Any, Protocol

from consensus.calendar import Timeline
from consensus.ids import Network, NodeId, SessionId
from node.alerts.state import watched
from node.chain.follower import Chain
from node.chain.jsonrpc.server import RpcServer
from node.config import Home
from node.control.server import Control, Request
from node.daemon.chain_status import account, chain_status, storage
from node.exits import UnavailableError, UsageError
from node.health import check_exposure
from node.health.metrics import exposition
from node.net.host import Host
from node.net.multiaddrs import written_out
from node.net.presence import Presence
from node.net.swarm import Swarm
from node.network_spec.network_file import NetworkTerms
from node.overlay.feeds.entries import LogName
from node.overlay.peer import Peer
from node.sessions.lifecycle import Sessions
from node.sessions.onchain.anchoring import ABANDONED_HOURS, Anchoring, told
from node.sessions.replicas.placement import NEWEST
from node.sessions.replicas.quota import Offering
from node.sessions.services import StorageServices
from node.store.replicas import ReplicaFiles
from node.supervisor import Supervision
from node.tor.interface import Tor


class Met(Protocol):
    """The local address and onion address of a service."""

    address: str | None
    onion: str | None


class Shown(Protocol):
    """The parts of the daemon that the status handlers read."""

    me: NodeId
    network: Network
    terms: NetworkTerms
    calendar: Timeline
    capacity: int
    addresses: tuple[bytes, ...]
    host: Host
    peer: Peer
    swarm: Swarm
    presence: Presence
    offering: Offering
    sessions: Sessions
    storage: StorageServices
    replicas: ReplicaFiles
    tor: Tor | None
    chain: Chain | None
    anchoring: Anchoring | None
    rpc: RpcServer | None
    control: Control
    parts: Supervision

    @property
    def web(self) -> Met | None:
        """The web UI, if it is enabled."""


class Calls:
    """The handlers of the status calls and of the `/metrics` page."""

    def __init__(self, daemon: Shown) -> None:
        self._daemon = daemon

    def offer(self, control: Control) -> None:
        """Register the handlers."""
        control.add("status", self._status)
        control.add("leaks", self._leaks)
        control.add("explain", self._explain)
        control.add("sessions", self._sessions)
        control.add("anchors", self._anchors)
        control.add("chain_sessions", self._chain_sessions)
        control.add_page("/metrics", partial(self._metrics, Home(control.home)))

    async def _status(self, _request: Request) -> Mapping[str, Any]:
        return await self._facts()

    async def _leaks(self, _request: Request) -> Mapping[str, Any]:
        return {"findings": [asdict(one) for one in check_exposure.leaks(os.getpid())]}

    async def _facts(self) -> Mapping[str, Any]:
        daemon, agreement = self._daemon, self._daemon.peer.agreement
        current, outdated = daemon.presence.holder_versions()
        traffic = daemon.swarm.traffic()
        return {
            "node": daemon.me,
            "network": daemon.terms.genesis.name,
            "network_id": daemon.network,
            "mode": daemon.terms.genesis.mode.name.lower(),
            "hour": daemon.calendar.hour(daemon.host.clock.now()),
            "addresses": [written_out(address) for address in daemon.addresses],
            "chain": None
            if agreement is None
            else chain_status(agreement.participant, daemon.host.clock.now(), daemon.peer.clocks),
            "account": _account(daemon.chain),
            "transactions_waiting": 0 if daemon.chain is None else len(daemon.chain.mempool),
            "rpc": _met(daemon.rpc),
            "web": _met(daemon.web),
            "tor": _tor(daemon.tor),
            "peers": [node.hex() for node in daemon.peer.connected],
            "bytes_in": sum(received for received, _ in traffic.values()),
            "bytes_out": sum(sent for _, sent in traffic.values()),
            "contacts": len(daemon.peer.dht.table),
            "mesh": len(daemon.peer.gossip.mesh("directory")),
            "directory": len(daemon.peer.logs.directory.authors),
            "holders": sum(advert.capacity > 0 for _, advert in daemon.presence.adverts()),
            "holders_current": len(current),
            "holders_outdated": len(outdated),
            **daemon.peer.replicate.inventory.totals.holding_json(),
            "replica_bytes_most": daemon.capacity,
            **daemon.replicas.disk(),
            "leaving": daemon.offering.is_leaving,
            "replicas_leaving": daemon.peer.replicate.withdrawals.waiting(),
            **await daemon.storage.review.totals(),
            "sessions_missing": daemon.storage.restoration.unrestored,
            "index": daemon.storage.catalog.status(),
            "newest": (await daemon.sessions.progress(most=NEWEST))[::-1],
            "queues": _queues(daemon),
            "offsets": {log.name.lower(): _offset(daemon, log) for log in LogName},
            "steps": daemon.host.steps,
            "failures": _failures(daemon),
            "identity_twice": daemon.presence.has_twin or (agreement is not None and agreement.participant.is_doubled),
        }

    async def _explain(self, request: Request) -> Mapping[str, Any]:
        """Return the breakdown of the credits of this node, or of the given one."""
        if self._daemon.peer.agreement is None:
            raise UnavailableError("this network has no chain")
        try:
            node = NodeId(bytes.fromhex(request.text("node"))) if "node" in request.args else self._daemon.me
        except ValueError:
            node = NodeId(b"")
        if len(node) != 32:
            raise UsageError("a node ID must be 64 hex digits")
        return account(self._daemon.peer.agreement.participant, node)

    async def _metrics(self, home: Home) -> str:
        return exposition(await self._facts(), watched(home))

    async def _sessions(self, request: Request) -> Mapping[str, Any]:
        """Return all sessions, or the newest `limit` sessions that precede `before`."""
        before, limit = request.args.get("before"), request.args.get("limit")
        if limit is not None and (not isinstance(limit, int) or limit < 1):
            raise UsageError("the argument limit must be an integer of at least 1")
        try:
            session = None if before is None else SessionId(bytes.fromhex(request.text("before")))
            return {"sessions": await self._daemon.sessions.progress(session, limit)}
        except (KeyError, ValueError):
            raise UsageError("no such session: set before to the ID of the last session you received") from None

    async def _anchors(self, request: Request) -> Mapping[str, Any]:
        """Return the anchoring state of all sessions or of the given ones, and the balance that pays for anchoring."""
        anchoring = self._daemon.anchoring
        if anchoring is None:
            return {"sessions": {}, "account": None, "wei": None}
        named = request.args.get("sessions")
        found = anchoring.told([bytes.fromhex(str(one)) for one in named] if isinstance(named, list) else None)
        return {"sessions": found, "account": anchoring.outbox.address, "wei": str(anchoring.outbox.wei)}

    async def _chain_sessions(self, request: Request) -> Mapping[str, Any]:
        """Return the sessions that any node opened on the chain in the last `hours` epochs, marking abandoned ones."""
        daemon, hours = self._daemon, request.args.get("hours")
        if daemon.chain is None:
            raise UnavailableError("this network has no chain")
        if not isinstance(hours, int) or hours < 1:
            raise UsageError("the argument hours must be an integer of at least 1")
        now_s, hour_s = daemon.host.clock.now() // 1_000, daemon.calendar.hour_ms // 1_000
        height = daemon.chain.participant.head().height
        first = max(0, height - hours * daemon.calendar.hour_slots)
        found = await daemon.chain.executor.anchored(first, height)
        rows = [
            {**told(one, now_s, ABANDONED_HOURS * hour_s), "storage": storage(daemon.chain.participant, one.session)}
            for one in found
        ]
        return {"sessions": rows, "height": height}


def _met(served: Met | None) -> Mapping[str, str | None] | None:
    return None if served is None else {"address": served.address, "onion": served.onion}


def _failures(daemon: Shown) -> Mapping[str, int]:
    """Count the unexpected errors since the process started, by component."""
    asked = [daemon.control.serving, *([] if daemon.rpc is None else [daemon.rpc.serving])]
    requests = sum(one.failures for one in asked)
    return {**daemon.parts.failures, **({"requests": requests} if requests else {})}


def _queues(daemon: Shown) -> Mapping[str, int]:
    """Return the lengths of the daemon's queues."""
    ours, others = daemon.peer.gossip.waiting()
    return {
        "disk": daemon.host.waiting,
        "gossip_ours": ours,
        "gossip_others": others,
        **daemon.peer.replicate.inventory.moves()._asdict(),
    }


def _offset(daemon: Shown, log: LogName) -> Mapping[str, int]:
    """Return a log's local progress: its authors and size, and the generation and length of this node's own log."""
    shelf = daemon.peer.logs.shelf(log)
    own = shelf.chain(daemon.me)
    return {
        "authors": len(shelf.authors),
        "bytes": shelf.size,
        "epoch": own[-1].epoch if own else 0,
        "entries": own[-1].seq + 1 if own else 0,
    }


def _account(chain: Chain | None) -> Mapping[str, Any] | None:
    """Return the balances of the node's account, as strings because they can overflow other languages' numbers."""
    if chain is None or chain.balance is None:
        return None
    return {"address": chain.balance.address, "wei": str(chain.balance.wei), "lucid": str(chain.balance.lucid)}


def _tor(tor: Tor | None) -> Mapping[str, Any] | None:
    if tor is None:
        return None
    now = tor.status()
    facts = {"state": now.state.value, "reason": now.reason, "progress": now.progress, "version": now.version}
    return {**facts, "onions": len(now.onions)}
