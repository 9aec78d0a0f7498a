"""The wiring of the daemon components that store and restore recordings; it has no logic of its own."""

from collections.abc import Awaitable, Callable, Sequence

from consensus.calendar import Timeline
from consensus.ids import Digest, Network, SessionId
from node.net.host import Host
from node.net.presence import Presence
from node.net.swarm import Swarm
from node.net.transfer import Readable
from node.overlay.peer import Peer
from node.runtime.log import EventLog
from node.sessions.devices.beacon import with_newest_beacon
from node.sessions.devices.exchange import DeviceExchange
from node.sessions.devices.holds import HoldWatch
from node.sessions.devices.rescue import HeldReplicas
from node.sessions.index.annotations import Annotations
from node.sessions.index.catalog import Catalog
from node.sessions.index.catalog_reader import CatalogReader
from node.sessions.index.index_log import IndexLog
from node.sessions.index.sync import IndexSync
from node.sessions.open_home import OpenHome
from node.sessions.received.keeping import ReceivedSessions
from node.sessions.recording.lifecycle import SessionLifecycle
from node.sessions.replicas.custodian import Custodian
from node.sessions.replicas.download_audit import DownloadAudit
from node.sessions.replicas.placement_seed import SeedSource
from node.sessions.replicas.replication import Replication
from node.sessions.replicas.restoration import RETRY_S, Restoration
from node.sessions.replicas.restore import ReplicaFetcher
from node.sessions.replicas.review import SessionReview
from node.sessions.replicas.survey import Survey
from node.store.chunks.replicas import ReplicaFiles


class StorageServices:
    """Replication, the session index and restoration of one node."""

    def __init__(
        self,
        opened: OpenHome,
        network: Network,
        calendar: Timeline,
        host: Host,
        peer: Peer,
        swarm: Swarm,
        presence: Presence,
        replicas: ReplicaFiles,
        lots: SeedSource,
        log: EventLog,
    ) -> None:
        me = peer.me
        inventory = peer.replicate.inventory
        epoch_s = calendar.epoch_ms / 1000
        library = opened.library
        store = opened.store
        chunks = opened.chunks
        secrets = opened.secrets
        connected = lambda: peer.connected_members  # noqa: E731
        self.replication = Replication(host, inventory, store, chunks, secrets, calendar, lots)
        self.index = IndexLog(host, peer)
        self.annotations = Annotations(store, chunks, secrets)
        self.catalog = Catalog(
            me,
            host,
            inventory,
            store,
            secrets,
            calendar,
            lots,
            self.index,
            presence.is_current,
            self.annotations.catalog_lock,
        )
        self.custodian = Custodian(
            host,
            inventory,
            swarm,
            replicas,
            self._encoded,
            self.catalog.encode_replica_by_root,
            opened.config.replica_mbit_per_s,
        )
        survey = Survey(network, host, swarm, store, presence)
        restore = ReplicaFetcher(
            me, host, inventory, survey, swarm, store, chunks, secrets, connected, opened.config.stripes
        )
        reader = CatalogReader(store, secrets, inventory, restore, self.index, self.catalog, self.annotations, log)
        self.review = SessionReview(library, host, inventory, self.replication, self.catalog, epoch_s)
        self.sessions = SessionLifecycle(
            library, host, self.replication, self.review, self.index, self.annotations, log
        )
        sources = (survey, restore, reader, self.annotations, self.replication)
        self.restoration = Restoration(library, host, inventory, *sources, connected, log, min(RETRY_S, epoch_s / 4))
        self.devices = DeviceExchange(library, self.annotations, host.clock.now)
        self.received = ReceivedSessions(library, self.annotations, host.clock.now, self._on_received)
        rescue = HeldReplicas(library, self.devices.roster, self.received, replicas, inventory.is_erased)
        self._holds = HoldWatch(library, self.annotations, self.devices.roster, rescue)
        self._sharing = IndexSync(
            me, host, store, self.index, self.annotations, reader, self.devices, log, opened.home.path
        )
        self._audit = DownloadAudit(me, host, inventory, swarm, epoch_s, log, peer.shedding)
        self.index.fold = self._fold
        self.index.is_cataloged = self.catalog.is_safe
        self.index.before_snapshot = reader.read_own_log
        self.annotations.on_spooled = self.catalog.wake
        self.restoration.on_restored = self._on_restored
        self.custodian.before_discard = rescue.keep
        self.devices.on_observed = self._holds.wake

    def _fold(self, bodies: Sequence[bytes]) -> list[bytes]:
        return with_newest_beacon(self.catalog.without_stale_pointers(self.annotations.fold(bodies)))

    def _encoded(self, chunk: Digest, j: int) -> Readable | None:
        return self.catalog.encode_replica(chunk, j) or self.replication.encode_replica(chunk, j)

    def _on_received(self, session: SessionId) -> None:
        self.review.note(session)
        self._holds.note(session)

    def _on_restored(self, session: SessionId) -> None:
        self.review.note(session, resume=True)
        self.replication.on_rooted(session)

    def tasks(self) -> dict[str, Callable[[], Awaitable[None]]]:
        """Return the background tasks by the names under which their failures are counted."""
        return {
            "replication": self.replication.run,
            "sessions": self.sessions.run,
            "review": self.review.run,
            "sharing": self._sharing.run,
            "holds": self._holds.run,
            "catalog": self.catalog.run,
            "restoration": self.restoration.run,
            "download audit": self._audit.run,
        }
