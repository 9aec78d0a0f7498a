"""The calls of a running daemon beside a recorder's ledger: what it is, and how its sessions are.

`Shown` is the part of the daemon that they look at; they hold nothing of their own.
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
    """Something that people and programs open, and where."""

    address: str | None
    onion: str | None


class Shown(Protocol):
    """What the calls see of a daemon."""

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
        """The page, where the node has one."""


class Calls:
    """Answers about one daemon."""

    def __init__(self, daemon: Shown) -> None:
        self._daemon = daemon

    def offer(self, control: Control) -> None:
        """Add the calls to the table."""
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
        """Why the credits of this node, or of a named one, are what they are."""
        if self._daemon.peer.agreement is None:
            raise UnavailableError("this network has no chain")
        try:
            node = NodeId(bytes.fromhex(request.text("node"))) if "node" in request.args else self._daemon.me
        except ValueError:
            node = NodeId(b"")
        if len(node) != 32:
            raise UsageError("a node is named by 64 hex digits")
        return account(self._daemon.peer.agreement.participant, node)

    async def _metrics(self, home: Home) -> str:
        return exposition(await self._facts(), watched(home))

    async def _sessions(self, request: Request) -> Mapping[str, Any]:
        """All sessions, or the youngest so many of those `before` one."""
        before, limit = request.args.get("before"), request.args.get("limit")
        if limit is not None and (not isinstance(limit, int) or limit < 1):
            raise UsageError("the argument limit is a whole number, 1 or more")
        try:
            session = None if before is None else SessionId(bytes.fromhex(request.text("before")))
            return {"sessions": await self._daemon.sessions.progress(session, limit)}
        except (KeyError, ValueError):
            raise UsageError("there is no such session: before is the id of the last one that you have") from None

    async def _anchors(self, request: Request) -> Mapping[str, Any]:
        """How far each session is on the chain, or each of those that are named, and what the account has to pay for it."""
        anchoring = self._daemon.anchoring
        if anchoring is None:
            return {"sessions": {}, "account": None, "wei": None}
        named = request.args.get("sessions")
        found = anchoring.told([bytes.fromhex(str(one)) for one in named] if isinstance(named, list) else None)
        return {"sessions": found, "account": anchoring.outbox.address, "wei": str(anchoring.outbox.wei)}

    async def _chain_sessions(self, request: Request) -> Mapping[str, Any]:
        """Every session of the last so many HOURs that was opened on the chain, by anybody, and whether it was abandoned."""
        daemon, hours = self._daemon, request.args.get("hours")
        if daemon.chain is None:
            raise UnavailableError("this network has no chain")
        if not isinstance(hours, int) or hours < 1:
            raise UsageError("the argument hours is a whole number, 1 or more")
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
    """Unforeseen errors since the program was started, by the part that they ended."""
    asked = [daemon.control.serving, *([] if daemon.rpc is None else [daemon.rpc.serving])]
    requests = sum(one.failures for one in asked)
    return {**daemon.parts.failures, **({"requests": requests} if requests else {})}


def _queues(daemon: Shown) -> Mapping[str, int]:
    """What waits, and for what."""
    ours, others = daemon.peer.gossip.waiting()
    return {
        "disk": daemon.host.waiting,
        "gossip_ours": ours,
        "gossip_others": others,
        **daemon.peer.replicate.inventory.moves()._asdict(),
    }


def _offset(daemon: Shown, log: LogName) -> Mapping[str, int]:
    """How far a log has come here: entries of all authors, and of our own the last one's epoch and number, from 0."""
    shelf = daemon.peer.logs.shelf(log)
    own = shelf.chain(daemon.me)
    return {
        "authors": len(shelf.authors),
        "bytes": shelf.size,
        "epoch": own[-1].epoch if own else 0,
        "entries": own[-1].seq + 1 if own else 0,
    }


def _account(chain: Chain | None) -> Mapping[str, Any] | None:
    """What this node's account has: wei and base units of LUCID as texts, which may not fit other languages' numbers."""
    if chain is None or chain.balance is None:
        return None
    return {"address": chain.balance.address, "wei": str(chain.balance.wei), "lucid": str(chain.balance.lucid)}


def _tor(tor: Tor | None) -> Mapping[str, Any] | None:
    if tor is None:
        return None
    now = tor.status()
    facts = {"state": now.state.value, "reason": now.reason, "progress": now.progress, "version": now.version}
    return {**facts, "onions": len(now.onions)}
