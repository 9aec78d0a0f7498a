"""The daemon: builds the features from a data directory and runs them in one nursery. It has no logic of its own.

    data directory ── store, chunks, keys ─┐
    network file ── seeds, calendar ───────┼─→ DaemonContext ─→ features, in the order in which they start
    transport ── tor or loopback ──────────┘

A feature's constructor builds its components and registers its calls, and its `start` starts its tasks. All features
are built before any starts, so that the control socket knows every call from the beginning. The features that need the
restart loop, or that outlive one daemon, are started by node/daemon/runner.py.

The daemon stops within seconds with all data durable. Work interrupted by a crash resumes at the next start.

Source: docs/internals/architecture.md.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Protocol

import trio

from node.appliance.notify import extend_once
from node.daemon import host_events
from node.daemon.context import DaemonContext, Rows
from node.daemon.features.chain_features import AnchoringFeature, ChainFeature, RpcFeature
from node.daemon.features.network_features import (
    ContactsFeature,
    OnionFeature,
    PeerFeature,
    PresenceFeature,
    RevisionFeature,
    WebFeature,
)
from node.daemon.features.payout_features import (
    PayoutFeature,
    PayoutRequestFeature,
    TreasuryWatchFeature,
    TronFeature,
    refuse_treasury_calls,
    register_tron_calls,
)
from node.daemon.features.session_features import DeletionFeature, ReplicaDiskFeature, ReplicaFeature, SessionFeature
from node.daemon.inspection_api import InspectionFeature
from node.daemon.status_api import StatusApi
from node.daemon.waiting_api import WaitingApi
from node.joining.sync.install import install_fetched
from node.net.addresses import AddressBook
from node.net.host import TABLES, load
from node.net.swarm import Swarm
from node.network_spec.adoption import StoredChain
from node.network_spec.network_file import NetworkTerms, payouts_of
from node.payouts.stages.stage_change import apply_stages, track_suggested_nodes
from node.runtime.log import EventLog
from node.sessions.open_home import OpenHome
from node.tor.interface import Tor
from node.tor.rotation import RotatingOnion
from node.upkeep.supervisor import SupervisedTasks, TaskSupervisor
from node.web.process import WebProcess
from pipeline.clock import wall_ms

if TYPE_CHECKING:
    from node.chain.jsonrpc.server import RpcServer


class DaemonFeature(Protocol):
    """A part of the daemon that has tasks."""

    async def start(self, tasks: SupervisedTasks) -> None:
        """Start the tasks. Return as soon as the next feature may start."""


class Daemon(DaemonContext):
    """A node with all its features. `onion` is set if the node holds the key of its onion service."""

    def __init__(
        self,
        opened: OpenHome,
        terms: NetworkTerms,
        swarm: Swarm,
        book: AddressBook,
        tor: Tor | None,
        rows: Rows,
        log: EventLog,
        parts: TaskSupervisor | None = None,
        onion: RotatingOnion | None = None,
    ) -> None:
        super().__init__(opened, terms, swarm, book, tor, rows, log, parts)
        self.rpc: RpcServer | None = None
        """The JSON-RPC server, if it is enabled."""
        self.web: WebProcess | None = None
        """The web UI, if it is enabled."""
        self.is_reachable: Callable[[], bool] = lambda: False
        """Returns whether a connection has arrived through tor."""
        self._replica_feature = ReplicaFeature(self)
        self._features: list[DaemonFeature] = [self._replica_feature, PeerFeature(self), ContactsFeature(self)]
        self._features.append(ReplicaDiskFeature(self))
        self._add_chain_features()
        presence = PresenceFeature(self)
        self.inspection = InspectionFeature(self, presence.always_on)
        self._features += [presence, self.inspection]
        revisions = RevisionFeature(self)
        self._features.append(revisions)
        if self.chain is not None and self.anchoring is not None:
            WaitingApi(self, self.chain, self.anchoring.outbox, lambda: revisions.fetched_terms)
        if onion is not None:
            self._features.append(OnionFeature(self, onion))
        deletion = DeletionFeature(self)
        self.store_jobs = deletion.jobs
        self._features.append(deletion)
        self._features.append(SessionFeature(self))
        if opened.config.web_listen:
            web = WebFeature(self)
            self.web = web.process
            self._features.append(web)
        StatusApi(self).register(self.control)
        host_events.subscribe(self)

    def _add_chain_features(self) -> None:
        """Add the features that need a chain, if the network has one."""
        if self.chain is None or self.anchoring is None:
            register_tron_calls(self, None)
            return
        chain = ChainFeature(self, self.chain, self.anchoring)
        self._features.append(chain)
        if self.opened.config.rpc:
            rpc = RpcFeature(self, self.chain)
            self.rpc = rpc.server
            self._features.append(rpc)
        requests = PayoutRequestFeature(self, self.chain, self.anchoring, chain.payrolls)
        tron = None if self.any_tron is None else TronFeature(self, self.any_tron)
        register_tron_calls(self, None if tron is None else tron.outbox)
        if tron is not None:
            self._features.append(tron)
        if (payouts := payouts_of(self.terms)) is not None:
            self._features.append(TreasuryWatchFeature(self, payouts, chain.payrolls, tron, requests.book))
            if tron is not None and self.tron is not None:
                self._features.append(PayoutFeature(self, payouts, chain.payrolls, tron, requests.book))
        if self.tron is None or payouts is None:
            refuse_treasury_calls(self.control, has_tron_nodes=self.tron is not None)
        self._features.append(AnchoringFeature(self, self.chain, self.anchoring))
        self._features.append(requests)

    def start_progress(self) -> int:
        """Return a number that grows while start-up is recounting replicas, or loading or executing blocks."""
        chain = self.chain
        return self._replica_feature.recounted + (0 if chain is None else chain.load_steps + chain.executor.answered)

    async def run(self, *, task_status: trio.TaskStatus[tuple[bytes, ...]] = trio.TASK_STATUS_IGNORED) -> None:
        """Run until cancelled. Report the node's addresses to `task_status` once it is up."""
        async with trio.open_nursery() as nursery:
            self.control.starting = True  # serve recorders now, without waiting for the chain to load
            await nursery.start(self.control.serve)
            if self.chain is not None:
                await self.chain.load()
            tasks = SupervisedTasks(nursery, self.parts)
            for feature in self._features:
                await feature.start(tasks)
            self.control.starting = False
            self.log.info("node.up", node=self.me, network=self.terms.genesis.name)
            task_status.started(self.addresses)


async def build(
    opened: OpenHome,
    terms: NetworkTerms,
    swarm: Swarm,
    book: AddressBook,
    tor: Tor | None,
    log: EventLog,
    parts: TaskSupervisor | None = None,
    onion: RotatingOnion | None = None,
) -> Daemon:
    """Build a daemon without starting it. `parts` carries over the failure counts of this process's earlier daemons."""
    is_installed = await install_fetched(opened.home, opened.store, log, extend_once)
    rows = await load(opened.store, TABLES)
    followed = await trio.to_thread.run_sync(StoredChain(rows, opened.store.peek).followed_terms, terms)
    if followed != terms:
        log.error(
            "upgrade.missed",
            reason="the chain continued under its rules after the date in the network file, so this node keeps them",
            mend="ask the founder or the voters to set a new date with `lucid-node network upgrade`",
        )
    now = wall_ms()
    followed = await trio.to_thread.run_sync(apply_stages, opened.home.payrolls, followed, now)
    daemon = Daemon(opened, followed, swarm, book, tor, rows, log, parts, onion)
    if payouts_of(followed) is not None and daemon.any_tron is not None:
        await trio.to_thread.run_sync(track_suggested_nodes, opened.home.payrolls, daemon.tron is None)
    if is_installed:
        daemon.on_checkpoint_installed()
    return daemon
