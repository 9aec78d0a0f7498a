"""The wiring of the features that store sessions: replicas, recording and replication, and deletion."""

from node.backup.restores.record_import import RecordImportApi
from node.daemon.context import DaemonContext
from node.daemon.features.local_features import register_local_calls
from node.daemon.features.store_jobs import StoreJobs
from node.sessions.deletions.api import DeletionApi
from node.sessions.deletions.deletion import SessionDeleter
from node.sessions.deletions.retention import Retention
from node.sessions.deletions.worker import DeletionWorker
from node.sessions.replicas.disk_upkeep import DiskUpkeep
from node.sessions.replicas.recount import follows_older_release, recount
from node.sessions.replicas.restore_api import RestoreApi
from node.sessions.storage.replica_disk import ReplicaDisk
from node.upkeep.supervisor import SupervisedTasks


class ReplicaFeature:
    """The replicas and index pages on this disk."""

    def __init__(self, context: DaemonContext) -> None:
        self._context = context
        self.recounted = 0
        """The number of batches of custody records recounted during this start."""

    async def start(self, tasks: SupervisedTasks) -> None:
        """Recount the custody records if needed, load the catalog, and start serving replicas."""
        context = self._context
        storage = context.storage
        is_stale = follows_older_release(context.peer.logs.directory.chain(context.me))
        storage.review.is_stale = is_stale
        await recount(context.staged_rows, context.me, context.network, is_stale=is_stale, on_progress=self._count)
        await storage.catalog.load()
        await tasks.nursery.start(storage.custodian.run)

    def _count(self) -> None:
        self.recounted += 1


class ReplicaDiskFeature:
    """The disk that holds the replicas."""

    def __init__(self, context: DaemonContext) -> None:
        disk = ReplicaDisk(context.opened.home, context.me, context.replicas)
        inventory = context.peer.replicate.inventory
        interval_s = context.peer.limits.upkeep_ms / 1000
        self._upkeep = DiskUpkeep(disk, context.host, inventory, context.storage.custodian, context.log, interval_s)
        self._upkeep.on_resumed = context.offering.wake

    async def start(self, tasks: SupervisedTasks) -> None:
        """Check the disk before any space is offered, and keep checking it. The host must be running."""
        tasks.keep("replica disk", self._upkeep.watch)
        await self._upkeep.has_verdict.wait()
        tasks.keep("replica files", self._upkeep.maintain)


class SessionFeature:
    """The recording, annotation, playback, replication and restore of the owner's sessions."""

    def __init__(self, context: DaemonContext) -> None:
        store = context.opened.store
        control = context.control
        self._storage = context.storage
        register_local_calls(
            control, context.opened, context.annotations, context.host.clock.now, context.sessions.notify_sealed
        )
        context.storage.received.register(control)
        restoration = context.storage.restoration
        RestoreApi(store, restoration, context.index, context.annotations, context.presence).register(control)

    async def start(self, tasks: SupervisedTasks) -> None:
        """Start the background tasks of session storage."""
        for name, task in self._storage.tasks().items():
            tasks.keep(name, task)


class DeletionFeature:
    """The deletion of sessions, on request and by retention policy."""

    def __init__(self, context: DaemonContext) -> None:
        now = context.host.clock.now
        self._hearing = context.storage.devices.hearing
        deletions = SessionDeleter(context.opened.library, context.annotations, now, self._hearing)
        retention = Retention(deletions, lambda: context.opened.config.retention_s, now, context.opened.home)
        self._worker = DeletionWorker(context.host, deletions, context.replication, context.log)
        self.jobs = StoreJobs(context.sessions.open, deletions, retention, context.log, self._worker.wake)
        DeletionApi(deletions, self._worker.wake).register(context.control)
        RecordImportApi(deletions, context.storage.restoration.on_restored).register(context.control)
        context.storage.review.on_retired = self._worker.wake

    async def start(self, tasks: SupervisedTasks) -> None:
        """Start the deletion worker."""
        tasks.keep("deletion", self._worker.run)
        tasks.keep("hearing", self._resume_after_hearings)

    async def _resume_after_hearings(self) -> None:
        while True:
            await self._hearing.wait_for_end()
            self._worker.recheck()
            await self.jobs.expire()
