"""Handlers that report the status of a daemon without a network, in the same form as node/daemon/status_api.py."""

from functools import partial
from typing import cast

from consensus.ids import NO_NETWORK
from consensus.replicas.placement import REPLICAS
from node.alerts.state import load_health_state
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.daemon.status_api import (
    ServiceEndpoint,
    count_failures,
    list_leaks,
    list_sessions,
    service_addresses,
    tor_summary,
)
from node.health.calls import LEAKS, STATUS, DaemonStatus, DiskSpace
from node.health.metrics import format_metrics
from node.sessions import summaries
from node.sessions.calls import ANCHORS, SESSIONS, AnchorList, AnchorsArguments
from node.sessions.open_home import OpenHome
from node.sessions.progress import SessionProgress
from node.sessions.replication_status import ReplicationTally
from node.store.replicas import ReplicaFiles
from node.supervisor import TaskSupervisor
from node.tor.interface import Tor


class StandaloneStatusApi:
    """The handlers of the status calls and of the `/metrics` page. All figures about other nodes are zero."""

    def __init__(
        self,
        opened: OpenHome,
        progress: SessionProgress,
        web: ServiceEndpoint | None,
        tor: Tor | None,
        parts: TaskSupervisor,
    ) -> None:
        self._opened = opened
        self._progress = progress
        self._web = web
        self._tor = tor
        self._parts = parts
        self._replicas = ReplicaFiles(opened.home.replicas)

    def register(self, control: ControlServer) -> None:
        """Register the handlers."""

        async def status(_request: Request[NoFields]) -> DaemonStatus:
            return await self._collect_status(control)

        async def metrics() -> str:
            return format_metrics(await self._collect_status(control), load_health_state(self._opened.home))

        control.register(STATUS, status)
        control.register(LEAKS, list_leaks)
        control.register(SESSIONS, partial(list_sessions, self._progress))
        control.register(ANCHORS, _no_anchors)
        control.add_page("/metrics", metrics)

    async def _collect_status(self, control: ControlServer) -> DaemonStatus:
        tally = ReplicationTally(sessions=self._opened.store.count(summaries.TABLE))
        return {
            "node": self._opened.secrets.identity.public.hex(),
            "network": "",
            "network_id": NO_NETWORK.hex(),
            "mode": "standalone",
            "web": service_addresses(self._web),
            "tor": tor_summary(self._tor),
            **cast(DiskSpace, self._replicas.disk()),
            **tally.to_json(0),  # type: ignore[typeddict-item]  # mypy wants the optional `traffic` after a `**`
            "newest": await self._progress.newest(),
            "failures": count_failures(self._parts, [control.serving]),
            "hour": 0,
            "addresses": [],
            "chain": None,
            "account": None,
            "transactions_waiting": 0,
            "rpc": None,
            "peers": [],
            "bytes_in": 0,
            "bytes_out": 0,
            "contacts": 0,
            "mesh": 0,
            "directory": 0,
            "holders": 0,
            "holders_current": 0,
            "holders_outdated": 0,
            "replicas_held": 0,
            "replica_bytes": 0,
            "replica_bytes_most": 0,
            "index_pages_held": 0,
            "index_page_bytes": 0,
            "leaving": False,
            "replicas_leaving": 0,
            "sessions_missing": 0,
            "index": {"pages": 0, "bytes": 0, "copies": 0, "durable_copies": 0, "copies_wanted": REPLICAS},
            "queues": {
                "disk": 0,
                "gossip_ours": 0,
                "gossip_others": 0,
                "sought": 0,
                "waiting": 0,
                "arriving": 0,
                "leaving": 0,
            },
            "offsets": {},
            "steps": 0,
            "identity_twice": False,
        }


async def _no_anchors(_request: Request[AnchorsArguments]) -> AnchorList:
    return {"sessions": {}, "account": None, "wei": None}
