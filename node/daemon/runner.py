"""The restart loop around the daemon, and the features that depend on it or outlive a single daemon.

process ── upkeep, with its alerts and health checks
  └─ store and tor ── reopened if either fails, after a repair, and by `restart` with new settings
       └─ daemon, key calls, chunk offloading ── rebuilt after a failure or a key rotation

Without a network the daemon is a standalone one, and joining a network is a restart. The network stack, the chain
and the payouts are imported only then.
"""

import math
import os
import random
import signal
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from consensus.encoding import MalformedError
from consensus.ids import NodeId
from node.admin_log.signing import keep_signed
from node.appliance.notify import extend, extend_while_busy, ping_watchdog, send
from node.backup.api import BackupApi
from node.backup.upkeep import BACKUP, READ_BACK
from node.backup_destinations.paths import BackupPaths
from node.control.declaration import NoFields
from node.control.server import Request
from node.daemon.features.local_features import SearchFeature
from node.daemon.features.store_jobs import StoreJobs
from node.daemon.reloading import ANSWER_S, SettingsReloader
from node.daemon.self_repair import SelfRepair
from node.daemon.standalone import StandaloneDaemon
from node.exits import UNAVAILABLE, CommandError
from node.files.failures import reporting_failure
from node.health.upkeep_catalog import UPKEEP
from node.home.data_directory import Home
from node.home.settings import Config
from node.joining.founding import FoundingApi
from node.moving.switching import finish_move, settle_voting_keys
from node.net.addresses import AddressBook
from node.net.multiaddrs import encode_multiaddr
from node.network_spec.calls import RELOAD_NETWORK, ReloadResult
from node.network_spec.membership import joined_network
from node.network_spec.network_file import NetworkTerms, newer, period_start, stages_of
from node.overlay.machine import Received
from node.runtime.calendar_waits import wait_for_moment
from node.runtime.log import EventLog
from node.runtime.startup import permanent_imports
from node.search.upkeep import INDEX
from node.sessions.archive.links import ArchiveLinks
from node.sessions.deletions.deletion import wait_for_deletion
from node.sessions.deletions.queries import needs_cleanup
from node.sessions.keys.key_api import KeyApi
from node.sessions.library import CLEANUP, CLEANUP_FAILED, reclaim
from node.sessions.open_home import OpenHome, open_for_writing
from node.sessions.storage.offload import ChunkOffloader, clear_offload_failures
from node.sessions.storage.tiers import offload_settings
from node.sessions.upkeep import RECOVERY, RETENTION, count_sessions
from node.sharing.policies.policy_file import enclose_saved_policies
from node.tor.interface import Tor
from node.transport.setup import OpenTransport, exit_socks_endpoint, open_standalone_tor, open_transport
from node.upkeep.declaration import SessionCounts, UpkeepJob
from node.upkeep.schedule import UpkeepHost
from node.upkeep.scheduler import OwnStore, UpkeepScheduler
from node.upkeep.supervisor import SupervisedTasks, TaskSupervisor
from node.wallet.vault import Secrets

if TYPE_CHECKING:
    from node.daemon.wiring import Daemon

REFUSED_MAX: Final = 1000
"""The maximum number of peers that are refused because their frames crashed a daemon."""
GRACE_S: Final = 4
"""The shutdown timeout, which keeps a stop under 5 s. Unfinished work resumes at the next start."""
JOIN_POLL_S: Final = 0.5
"""The interval at which a node without a network checks whether it has joined one."""

Announce = Callable[["Daemon | StandaloneDaemon"], None]
"""Called with the first daemon that is up, and again with the first one that has a network."""


async def run_node(
    home: Home, config: Config, terms: NetworkTerms | None, secrets: Secrets, log: EventLog, announce: Announce
) -> None:
    """Run a node until SIGTERM or SIGINT. Errors that prevent the first start are raised, later ones are retried."""
    await trio.to_thread.run_sync(enclose_saved_policies, home.policies)
    async with trio.open_nursery() as nursery:
        tasks = SupervisedTasks(nursery, TaskSupervisor(log, home.path))
        reloader = SettingsReloader(home, config, log)
        loop = _RestartLoop(home, reloader, terms, secrets, log, announce, tasks)
        nursery.start_soon(loop.upkeep.run, tasks.supervision)
        tasks.keep("admin log", partial(keep_signed, home.admin_log, secrets.identity, log))
        await reloader.run(loop.run_with)
        nursery.cancel_scope.cancel()
    log.info("node.stopped")


def _count_sessions(opened: OpenHome) -> SessionCounts:
    return {**count_sessions(opened.store.count), "is_deleting": needs_cleanup(opened.store)}


class _RestartLoop:
    """Rebuilds the daemon from disk after a failure, a key rotation or a clock step, while tor keeps running."""

    def __init__(
        self,
        home: Home,
        reloader: SettingsReloader,
        terms: NetworkTerms | None,
        secrets: Secrets,
        log: EventLog,
        announce: Announce,
        tasks: SupervisedTasks,
    ) -> None:
        self._home = home
        self._reloader = reloader
        self._config = reloader.config
        self._terms = terms
        self._secrets = secrets
        self._log = log
        self._announce = announce
        self._nursery = tasks.nursery
        self._supervision = tasks.supervision
        self._announced = set[type]()
        """The kinds of daemon that have been up."""
        self._renewed = trio.Event()
        """Set when the daemon must restart with new keys or a new network file."""
        self._search: SearchFeature
        """The search of the current daemon."""
        self._refused = dict[NodeId, None]()
        """Peers whose frames crashed a daemon. The next daemon refuses them for a while."""
        self._shutdown = trio.CancelScope()
        """Gets a deadline when a signal arrives."""
        self._is_ready = False
        self._repair = SelfRepair(home, log, self._supervision, self._pause, lambda: self._shutdown.deadline < math.inf)
        self.upkeep = UpkeepScheduler(
            home, UPKEEP, UpkeepHost.DAEMON, self._current_keys, log, lambda: exit_socks_endpoint(home, reloader.config)
        )
        self._store: OwnStore
        """The open store, as upkeep uses it."""

    async def _current_keys(self) -> Secrets:
        return self._secrets

    async def run_with(self, config: Config) -> None:
        """Run with these settings until a signal or a restart, and reopen the store and tor if either fails."""
        self._config = config
        await self._supervision.supervise(
            "store or tor", partial(self._repair.run, self._run), self._reloader.may_retry
        )

    async def _pause(self, is_over: Callable[[], bool]) -> None:
        """Wait without a daemon, but with tor if the alerts need it."""
        self._notify_ready()
        self._shutdown = trio.CancelScope()
        async with open_standalone_tor(self._home, self._config, self._log), trio.open_nursery() as nursery:
            nursery.start_soon(stop_on_signal, nursery.cancel_scope, self._shutdown, self._log)
            while not is_over():  # noqa: ASYNC110 - it depends on files and on the wall clock
                await trio.sleep(JOIN_POLL_S)
            nursery.cancel_scope.cancel()

    async def _run(self) -> None:
        """Run until a signal or a restart. Raise failures of the store or tor, and errors that stop the first start."""
        async with AsyncExitStack() as stack:
            with extend_while_busy(self._nursery):
                opened = await stack.enter_async_context(
                    open_for_writing(self._home, self._config, self._secrets, stays=True, on_full=self._on_full)
                )
                await self._load_network(opened)
                run_daemons = await self._open_transport(stack, opened)
                with reporting_failure(self._home.path, CLEANUP, CLEANUP_FAILED):
                    await self._reclaim(opened)
            self._store = OwnStore(partial(_count_sessions, opened), self._may_start_job)
            await stack.enter_async_context(self.upkeep.using(self._store))
            self._shutdown = trio.CancelScope()
            with self._shutdown as scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(stop_on_signal, nursery.cancel_scope, scope, self._log)
                    nursery.start_soon(self._reloader.cancel_on_restart, nursery.cancel_scope)
                    await self._supervision.supervise("node", run_daemons, self._reloader.may_retry)

    async def _reclaim(self, opened: OpenHome) -> None:
        back, left = await reclaim(opened.library)
        if opened.restored or back:
            self._log.warning("store.restored", rows=sum(opened.restored.values()), sessions=len(back))
        if left:
            remedy = "the files are kept: run `lucid-node recover` for details"
            self._log.warning("store.unknown", files=len(left), mend=remedy)

    async def _load_network(self, opened: OpenHome) -> None:
        """Apply `network move` and `network update`."""
        home = self._home
        if home.next_network.exists():
            self._log.info("network.moving")
            await finish_move(home, opened.store)
        self._terms = joined_network(home) or (None if home.former_networks.exists() else self._terms)
        if self._terms is not None:
            settle_voting_keys(home, self._secrets.identity, self._terms)

    async def _open_transport(self, stack: AsyncExitStack, opened: OpenHome) -> Callable[[], Awaitable[None]]:
        """Open the network's transport, or the tor of a standalone node. Return the loop that runs daemons on it."""
        if self._terms is None:
            drops = [link.location for link in ArchiveLinks(self._home.archive).all()]
            tor = await stack.enter_async_context(open_standalone_tor(self._home, self._config, self._log, drops))
            return partial(self._run_standalone, opened, tor)
        carried = await stack.enter_async_context(open_transport(self._home, self._config, self._terms, self._log))
        return partial(self._run_daemons, opened, carried)

    async def _run_standalone(self, opened: OpenHome, tor: Tor | None) -> None:
        """Run a daemon without a network, and replace it whenever the keys change."""
        while True:
            self._renewed = trio.Event()
            daemon = StandaloneDaemon(replace(opened, secrets=self._secrets), tor, self._log, self._supervision)
            self._register_calls(daemon)
            async with trio.open_nursery() as nursery:
                await nursery.start(daemon.run)
                SupervisedTasks(nursery, self._supervision).keep("joining", self._restart_once_joined)
                await self._serve_until_renewed(daemon, nursery)

    async def _restart_once_joined(self) -> None:
        while not self._home.network.exists():  # noqa: ASYNC110 - another process writes it
            await trio.sleep(JOIN_POLL_S)
        self._log.info("network.joined")
        await self._reloader.restart(may_fall_back=False)

    async def _run_daemons(self, opened: OpenHome, carried: OpenTransport) -> None:
        """Run a daemon built from the store, and replace it whenever the keys, network file or clock change."""
        while True:
            self._renewed = trio.Event()
            await self._run_daemon(await self._build(replace(opened, secrets=self._secrets), carried))

    async def _run_daemon(self, daemon: "Daemon") -> None:
        try:
            async with trio.open_nursery() as nursery:
                daemon.host.on_clock_jump = partial(self._on_clock_jump, nursery.cancel_scope)
                starting = trio.CancelScope()
                nursery.start_soon(_extend_start_timeout, starting, daemon)
                await nursery.start(daemon.run)
                starting.cancel()
                self._repair.has_chain = daemon.has_chain
                with suppress(CommandError):  # a daemon that is starting cannot be notified of a revision
                    await self._renew_for_new_revision()
                nursery.start_soon(self._renew_for_next_books, daemon)
                nursery.start_soon(self._renew_for_checkpoint, daemon)
                await self._serve_until_renewed(daemon, nursery)
        except* MalformedError:
            if not isinstance(daemon.host.handling, Received):  # no peer may cause a repair
                self._repair.suspect_row()
            raise
        finally:
            self._repair.has_chain = lambda: False
            if self._repair.damage:  # it may also have caused the earlier failures
                self._refused.clear()
            elif isinstance(daemon.host.handling, Received):
                self._refused = {daemon.host.handling.peer: None, **self._refused}
                while len(self._refused) > REFUSED_MAX:
                    self._refused.popitem()

    async def _renew_for_checkpoint(self, daemon: "Daemon") -> None:
        await daemon.checkpoint_accepted.wait()
        self._renewed.set()

    async def _renew_for_next_books(self, daemon: "Daemon") -> None:
        """Replace the daemon when the network file's next books open, which may be on another TRON chain."""
        assert self._terms is not None, "a move restarts the node"
        if waiting := stages_of(self._terms)[len(stages_of(daemon.terms)) :]:
            opens = period_start(self._terms, waiting[0].period)
            await wait_for_moment(opens, daemon.host.clock.now)
            self._log.info("payout.switched", period=waiting[0].period)
            self._renewed.set()

    async def _serve_until_renewed(self, daemon: "Daemon | StandaloneDaemon", nursery: trio.Nursery) -> None:
        """Run upkeep, offloading and search beside a daemon, and cancel its nursery once it must be replaced."""
        self._on_up(daemon)
        tasks = SupervisedTasks(nursery, self._supervision)
        BackupApi(BackupPaths.of(self._home), self.upkeep, self._reloader.has_backups).register(daemon.control)
        tasks.keep("upkeep", partial(self._provide_store_jobs, daemon.store_jobs))
        self._start_offloading(daemon.opened, tasks)
        self._search.start(tasks)
        await self._renewed.wait()
        await trio.sleep(ANSWER_S)
        nursery.cancel_scope.cancel()

    def _may_start_job(self, job: UpkeepJob) -> bool:
        return job not in {BACKUP, READ_BACK} or self._reloader.has_backups()

    async def _provide_store_jobs(self, jobs: StoreJobs) -> None:
        """Let upkeep use a daemon's components, and tell it of each deletion, until that daemon ends."""
        self._store.jobs = {RECOVERY: jobs.recover, RETENTION: jobs.expire}
        self.upkeep.request(RETENTION)  # the daemon may have started with another setting
        try:
            while True:
                await wait_for_deletion()
                await trio.sleep(ANSWER_S)  # deletions come in series
                self.upkeep.wake()
        finally:
            self._store.jobs = {}
            await self.upkeep.interrupt(RECOVERY, RETENTION)

    def _start_offloading(self, opened: OpenHome, tasks: SupervisedTasks) -> None:
        if self._config.store_chunks_to:
            settings = offload_settings(self._home)
            offloader = ChunkOffloader(settings, self._secrets.identity_seed, opened.store, opened.chunks)
            tasks.keep("chunks", partial(offloader.run, self._log))
        else:
            clear_offload_failures(self._home.path)

    async def _build(self, opened: OpenHome, carried: OpenTransport) -> "Daemon":
        with permanent_imports():
            from node.daemon.wiring import build
            from node.libp2p.swarm import Libp2pSwarm
        assert self._terms is not None, "a move restarts the node"
        identity = self._secrets.identity
        nodes = {
            bootstrap.node: [encode_multiaddr(text) for text in bootstrap.addresses]
            for bootstrap in self._terms.bootstrap_nodes
        }
        book = AddressBook(NodeId(identity.public), nodes)
        jitter = random.Random(os.urandom(16))  # noqa: S311
        swarm = Libp2pSwarm(identity, carried.transport, book.locate, jitter, network=self._terms.network)
        try:
            daemon = await build(
                opened, self._terms, swarm, book, carried.tor, self._log, self._supervision, carried.onion
            )
        except MalformedError:  # nothing but the store's rows has been decoded
            self._repair.suspect_row()
            raise
        daemon.is_reachable = carried.is_reachable
        self._register_calls(daemon)
        self._repair.blocks = None if daemon.chain is None else daemon.chain.participant.stored_blocks
        for peer in self._refused:
            daemon.peer.refuse(daemon.host.clock.now(), peer)
        return daemon

    def _register_calls(self, daemon: "Daemon | StandaloneDaemon") -> None:
        """Register the calls that replace the daemon, and those whose tasks start once it is up."""
        KeyApi(daemon.opened, self._on_new_keys).register(daemon.control)
        daemon.control.register(RELOAD_NETWORK, self._reload_network)
        FoundingApi(self._home, self._secrets.identity).register(daemon.control)
        self._reloader.register(daemon.control)
        self._search = SearchFeature(
            daemon.opened, daemon.annotations, daemon.control, partial(self.upkeep.request, INDEX)
        )

    def _on_new_keys(self, secrets: Secrets) -> None:
        self._secrets = secrets
        self._log.info("keys.renewed")
        self._renewed.set()

    def _on_clock_jump(self, running: trio.CancelScope, ms: int) -> None:
        """Stop the daemon, whose deadlines refer to the old time. The next one starts with the new time."""
        self._log.warning("clock.set", ms=ms, next="restarting with the new time; recordings continue")
        running.cancel()

    async def _reload_network(self, _request: Request[NoFields]) -> ReloadResult:
        if self._home.next_network.exists():
            await self._reloader.restart(may_fall_back=False)
            return {"restarting": True}
        await self._renew_for_new_revision()
        return {"restarting": self._renewed.is_set()}

    async def _renew_for_new_revision(self) -> None:
        """Replace the daemon if the installed network file is newer than its own. Raises CommandError."""
        terms = await trio.to_thread.run_sync(joined_network, self._home)
        if terms is not None and self._terms is not None and newer(terms, self._terms):
            self._terms = terms
            self._log.info("network.reloaded", sequence=terms.sequence)
            self._renewed.set()

    def _on_up(self, daemon: "Daemon | StandaloneDaemon") -> None:
        self._reloader.on_up()
        if type(daemon) not in self._announced:
            self._announce(daemon)
        self._notify_ready()
        self._announced.add(type(daemon))

    def _notify_ready(self) -> None:
        if not self._is_ready:
            self._is_ready = True
            send("READY=1")
            self._nursery.start_soon(ping_watchdog)

    def _on_full(self, why: str) -> None:
        self._log.error(
            "disk.full", reason=why, mend="free some disk space: until then the node writes and sends nothing"
        )


async def _extend_start_timeout(starting: trio.CancelScope, daemon: "Daemon") -> None:
    """Extend systemd's start timeout while start-up makes progress. Re-executing a lost chain can take hours."""
    with starting:
        await extend(daemon.start_progress)


async def stop_on_signal(work: trio.CancelScope, everything: trio.CancelScope, log: EventLog) -> None:
    """Cancel `work` on the first signal, and cancel `everything` after the grace period.

    A signal that arrives after `work` was cancelled exits the process immediately.
    """
    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
        async for _ in signals:
            if work.cancel_called:
                os._exit(UNAVAILABLE)
            log.info("node.shutdown")
            send("STOPPING=1")
            work.cancel()
            everything.deadline = trio.current_time() + GRACE_S
            return
