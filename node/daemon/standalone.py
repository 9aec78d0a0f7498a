"""The daemon of a data directory that has joined no network: the same calls and web UI, without a peer or a chain.

Sessions stay on this disk. Once the node joins a network, node/daemon/runner.py replaces this daemon with the one in
node/daemon/wiring.py, which finds the sessions in the store and replicates them.
"""

from functools import partial
from typing import Any, NoReturn, cast

import trio

from consensus.ids import NO_NETWORK, NodeId, SessionId
from consensus.replicas.placement import REPLICAS
from node.alerts.state import load_health_state
from node.backup.calls import BACKUPS
from node.backup.restores.record_import import RecordImportApi
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.daemon import local_status
from node.daemon.features.local_features import register_local_calls
from node.daemon.features.store_jobs import StoreJobs
from node.daemon.local_status import RELEASE
from node.health.calls import LEAKS, STATUS, DaemonStatus, DiskSpace
from node.health.metrics import format_metrics
from node.home.data_directory import is_supervised
from node.network_spec.membership import no_network_error
from node.runtime.log import EventLog
from node.sessions import summaries
from node.sessions.calls import ANCHORS, SESSIONS, AnchorList, AnchorsArguments
from node.sessions.deletions.api import DeletionApi
from node.sessions.deletions.deletion import SessionDeleter
from node.sessions.deletions.retention import Retention
from node.sessions.index.annotations import Annotations
from node.sessions.open_home import OpenHome
from node.sessions.received.keeping import ReceivedSessions
from node.sessions.recording.open_sessions import OpenSessions
from node.sessions.records import HOLDS, load_open
from node.sessions.replicas.progress import SessionProgress
from node.sessions.replicas.replication_status import ReplicationTally
from node.sessions.storage.disk_budget import budgeted_replicas
from node.sharing.links.link_onion import LinkApi
from node.sharing.managing.desktop_api import DesktopApi
from node.tor.interface import Tor
from node.upkeep.supervisor import SupervisedTasks, TaskSupervisor
from node.web.call_catalog import CALLS
from node.web.process import WebProcess
from pipeline.clock import wall_ms


class StandaloneStatusApi:
    """The handlers of the status calls and of the `/metrics` page. All figures about other nodes are zero."""

    def __init__(
        self,
        opened: OpenHome,
        progress: SessionProgress,
        web: local_status.ServiceEndpoint | None,
        tor: Tor | None,
        parts: TaskSupervisor,
    ) -> None:
        self._opened = opened
        self._progress = progress
        self._web = web
        self._tor = tor
        self._parts = parts
        self._replicas = budgeted_replicas(opened.home)

    def register(self, control: ControlServer) -> None:
        """Register the handlers."""

        async def status(_request: Request[NoFields]) -> DaemonStatus:
            return await self._collect_status(control)

        async def metrics() -> str:
            return format_metrics(await self._collect_status(control), load_health_state(self._opened.home))

        control.register(STATUS, status)
        control.register(LEAKS, local_status.list_leaks)
        control.register(SESSIONS, partial(local_status.list_sessions, self._progress))
        control.register(ANCHORS, _no_anchors)
        control.add_page("/metrics", metrics)

    async def _collect_status(self, control: ControlServer) -> DaemonStatus:
        tally = ReplicationTally(sessions=self._opened.store.count(summaries.TABLE))
        return {
            "node": self._opened.secrets.identity.public.hex(),
            "network": "",
            "network_id": NO_NETWORK.hex(),
            "mode": "standalone",
            "web": local_status.service_addresses(self._web),
            "tor": local_status.tor_summary(self._tor),
            **cast(DiskSpace, self._replicas.disk(self._opened.home.path)),
            **tally.to_json(0),  # type: ignore[typeddict-item]  # mypy wants the optional `traffic` after a `**`
            "newest": await self._progress.newest(),
            "failures": local_status.count_failures(self._parts, [control.serving]),
            "hour": 0,
            "addresses": [],
            "chain": None,
            "account": None,
            "release": RELEASE,
            "growth": [],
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
            "supervised": is_supervised(),
            "identity_twice": False,
        }


async def _no_anchors(_request: Request[AnchorsArguments]) -> AnchorList:
    return {"sessions": {}, "account": None, "wei": None}


class StandaloneDaemon:
    """A node without a network. `tor` is set only if one of the settings needs it."""

    def __init__(self, opened: OpenHome, tor: Tor | None, log: EventLog, parts: TaskSupervisor) -> None:
        self.opened = opened
        self.me = NodeId(opened.secrets.identity.public)
        self.now = wall_ms
        self.control = ControlServer(opened.home.path, log)
        self.web = WebProcess(opened.home, opened.config, tor, log, parts) if opened.config.web_listen else None
        """The web UI, if it is enabled."""
        self._log = log
        self._parts = parts
        self.annotations = Annotations(opened.store, opened.chunks, opened.secrets)
        self._deletions = SessionDeleter(opened.library, self.annotations, wall_ms)
        self._open = OpenSessions(opened.library, wall_ms, self._on_record, log)
        retention = Retention(self._deletions, lambda: opened.config.retention_s, wall_ms, opened.home)
        self.store_jobs = StoreJobs(self._open, self._deletions, retention, log)
        self._held_changed = trio.Event()
        register_local_calls(self.control, opened, self.annotations, wall_ms, self._on_record)
        DeletionApi(self._deletions).register(self.control)
        RecordImportApi(self._deletions, self._open.resume).register(self.control)
        ReceivedSessions(opened.library, self.annotations, wall_ms).register(self.control)
        DesktopApi(opened.home).register(self.control)
        LinkApi(tor).register(self.control)
        progress = SessionProgress(opened.library, lambda _file: 0, lambda: REPLICAS)
        StandaloneStatusApi(opened, progress, self.web, tor, parts).register(self.control)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run until cancelled. Report to `task_status` once the control socket and the web UI listen."""
        self._refuse_network_calls()
        async with trio.open_nursery() as nursery:
            if self.web is not None:
                await nursery.start(self.web.run)
            await nursery.start(self.control.serve)
            tasks = SupervisedTasks(nursery, self._parts)
            tasks.keep("sessions", self._close_abandoned)
            tasks.keep("holds", self._protect_held_chunks)
            tasks.keep("deletion", self._finish_deletions)
            self._log.info("node.up", node=self.me, network="none")
            task_status.started()

    def _refuse_network_calls(self) -> None:
        """Answer the remaining calls with their fix. The restart loop registers `backups` afterwards."""
        for name in CALLS.keys() - self.control.calls.keys() - {BACKUPS.name}:
            self.control.add(name, _refuse)

    def _on_record(self, session: SessionId) -> None:
        self._open.watch(session)
        if self.opened.store.peek(HOLDS, (session,)) is not None:
            self._held_changed.set()

    async def _close_abandoned(self) -> None:
        for kept in await load_open(self.opened.store):
            self._open.resume(kept.opening.session)
        await self._open.run()

    async def _protect_held_chunks(self) -> None:
        """Extend a legal hold to the chunks that its session records afterwards."""
        while True:
            self._held_changed = trio.Event()
            await self.annotations.hold()
            await self._held_changed.wait()

    async def _finish_deletions(self) -> None:
        await self._deletions.finish()


async def _refuse(_request: Request[Any]) -> NoReturn:
    raise no_network_error("this")
