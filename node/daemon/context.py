"""The components that the daemon's features share: the peer, the chain, session storage and the control socket."""

import random
import time
from collections.abc import Callable, Mapping
from typing import Final

import trio

from consensus.calendar import Timeline
from consensus.ids import NodeId
from consensus.machine.participant import ConsensusParticipant
from consensus.machine.signatory import LocalKeys
from consensus.reasons import Acceptance
from consensus.replicas.terms import ORIGINAL_TERMS, StorageTerms
from consensus.signing import verify_as_is
from node.chain.executor import Executor
from node.chain.follower import TOPIC, Chain
from node.chain.outbox import Outbox
from node.control.server import ControlServer
from node.daemon.storage_services import StorageServices
from node.exits import UsageError
from node.net.addresses import AddressBook
from node.net.clock import SteadyClock
from node.net.contacts import read_contacts, with_invited
from node.net.host import Host
from node.net.presence import Presence
from node.net.staged_rows import StagedRows
from node.net.swarm import Swarm
from node.net.traffic import TrafficMeter
from node.network_spec.calls import OwnProblem
from node.network_spec.consensus_rules import chain_law_of, law_of, parameter_problem, rules_of
from node.network_spec.membership import former_network_ids
from node.network_spec.network_file import NetworkTerms, suggested_nodes
from node.network_spec.timeline import calendar_of, replication_limits
from node.overlay.consensus.agreement import participant_rows
from node.overlay.expected_traffic import NODES_MIN, monthly_bytes
from node.overlay.feeds.reconcile import ReconcileLimits
from node.overlay.peer import Peer, PeerDependencies, PeerLimits
from node.runtime.log import EventLog
from node.sessions.keys.key_restore_test import add_voting_key_fault, load_key_test, save_key_test
from node.sessions.onchain.anchoring import SessionAnchorer
from node.sessions.open_home import OpenHome
from node.sessions.replicas.placement_seed import ChainSeedSource, InterimSeedSource, SeedSource
from node.sessions.replicas.quota import StorageAdvertiser
from node.sessions.storage.disk_budget import budgeted_replicas
from node.store import Key
from node.tor.interface import Tor
from node.transport.setup import tron_of
from node.tron.worker_client import Tron
from node.upkeep.supervisor import TaskSupervisor
from node.wallet.eras import EraKeyFiles
from pipeline.clock import wall_ms

Rows = Mapping[tuple[str, Key], bytes]
SEED_CONTACTS: Final = 4
"""The number of recently connected members that are dialled at start-up, together with the bootstrap nodes."""


class DaemonContext:
    """The shared components of a node. They are built together because they refer to each other.

    `swarm` carries the node's network frames and must not be running yet.
    """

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
    ) -> None:
        self.opened = opened
        self.terms = terms
        self.swarm = swarm
        self.book = book
        self.tor = tor
        self.log = log
        self.parts = parts or TaskSupervisor(log, opened.home.path)
        self.me = NodeId(opened.secrets.identity.public)
        self.network = terms.network
        self.calendar = calendar_of(terms)
        self.capacity = opened.config.replicas_gb * 1_000_000_000
        self.addresses: tuple[bytes, ...] = ()
        """The addresses at which the node is reachable, once it is running."""
        self.replicas = budgeted_replicas(opened.home)
        self.staged_rows = StagedRows(opened.store)
        book.set_remembered(with_invited(read_contacts(opened.home.contacts), read_contacts(opened.home.invited)))
        self.peer = self._peer(rows)
        self.host = Host(self.peer, swarm, opened.store, SteadyClock(), self.staged_rows)
        self.lots = self._lots()
        self.chain = self._chain()
        self.sync_problem: Callable[[], OwnProblem | None] = lambda: None
        """Returns how far the node has caught up with the chain, or why it cannot."""
        self.has_chain: Callable[[], bool] = lambda: False
        """Returns whether the node has caught up, and has all the chain data that it needs."""
        self.newer_terms_peer: NodeId | None = None
        """A member whose network file has newer storage terms."""
        self.checkpoint_accepted = trio.Event()
        """Set when the next daemon has to install a fetched checkpoint."""
        self.on_checkpoint_installed: Callable[[], None] = lambda: None
        """Called before the start, if this daemon begins at a fetched checkpoint."""
        self.tron = tron_of(opened.home, opened.config, terms)
        """The TRON nodes that this node's operator has chosen. Whatever concerns the treasury's money uses these."""
        self.any_tron = self.tron or self._suggested_tron()
        """Those, or else the ones that the network's author suggests: for this node's own pay and account."""
        self.presence = Presence(self.host, self.peer, book, self.calendar, self.network)
        inventory = self.peer.replicate.inventory
        self.traffic = TrafficMeter(
            opened.home.traffic,
            opened.config.traffic_gb_per_month * 1_000_000_000,
            swarm.total_traffic,
            lambda: self.expected_traffic(inventory.totals.held_bytes)[1],
            self.host.clock.now,
            log,
        )
        self.offering = StorageAdvertiser(
            opened.home.leaving, self.capacity, self.replicas, self.host, inventory, self.presence, self.calendar, log
        )
        self.storage = StorageServices(
            opened,
            self.network,
            self.calendar,
            self.host,
            self.peer,
            swarm,
            self.presence,
            self.replicas,
            self.lots,
            log,
        )
        self.replication = self.storage.replication
        self.sessions = self.storage.sessions
        self.index = self.storage.index
        self.annotations = self.storage.annotations
        self.anchoring = self._anchoring()
        self.control = ControlServer(opened.home.path, log)

    def expected_traffic(self, stored: int) -> tuple[int, int]:
        """Return the monthly bytes in this network with `stored` bytes of replicas: in all, and without new ones."""
        nodes = max(NODES_MIN, len(self.peer.logs.directory.authors))
        return monthly_bytes(self.peer.limits.replicate, nodes, stored, self.peer.replicate.inventory.totals.owned)

    def _peer(self, rows: Rows) -> Peer:
        """Create the peer state machine. Its callbacks refer to components that are created after it."""
        seeds = [
            *list(self.book.remembered)[:SEED_CONTACTS],
            *(bootstrap.node for bootstrap in self.terms.bootstrap_nodes),
        ]
        dependencies = PeerDependencies(
            self.network,
            verify_as_is,
            tuple(node for node in dict.fromkeys(seeds) if node != self.me),
            remembered=lambda: self.book.remembered,
            keeps=lambda _owner: True,
            locate=self.book.locate,
            first_epoch=int(time.time()),
            seed_at=lambda slot: self.lots.seed_at(slot),  # noqa: PLW0108
            is_here=lambda chunk: self.storage.catalog.has(chunk) or self.opened.chunks.has(chunk),
            has_room=self.replicas.has_space,
            consensus=self._consensus() if parameter_problem(self.terms.genesis) is None else None,
            execution=None,
            rules={TOPIC: self._validate_transaction},
            rows=self.staged_rows,
            shedding=lambda: self.traffic.shedding,
            is_current=lambda node: self.presence.is_current(node),  # noqa: PLW0108
            expects_strangers=True,
        )
        limits = limits_of(self.calendar, self.capacity, self.terms.storage_terms)
        return Peer(self.opened.secrets.identity, random.SystemRandom(), dependencies, limits, rows)

    def _consensus(self) -> Callable[[Rows], ConsensusParticipant]:
        """Return the factory that restores this node's consensus participant from its stored rows."""
        spec = law_of(self.terms)
        secrets = self.opened.secrets
        rules, genesis = rules_of(spec)
        home = self.opened.home
        now = wall_ms()
        eras = EraKeyFiles(home.eras, secrets.identity, self.network, self.calendar.era(now))
        if eras.is_new and (tried := load_key_test(home.drill)) is not None:
            try:
                save_key_test(home.drill, add_voting_key_fault(tried))
            except OSError:  # the disk may be full, and the earlier success must not stand
                home.drill.unlink(missing_ok=True)
        own = LocalKeys(
            self.me,
            secrets.identity,
            eras.keys_of,
            eras.new_keys,
            secrets.address,
            capacity=self.capacity,
            retire=eras.retire,
            has_signed=eras.has_signed,
        )
        store = self.opened.store
        return lambda rows: ConsensusParticipant(
            rules,
            genesis,
            self.calendar.began,
            own,
            participant_rows(rows),
            lambda table, key: store.peek(table, (key,)),
        )

    def _suggested_tron(self) -> Tron | None:
        try:
            return tron_of(self.opened.home, self.opened.config, self.terms, suggested_nodes(self.terms))
        except UsageError as error:  # the author's mistake must not stop a member's node
            self.log.warning("tron.suggestion_refused", reason=str(error))
            return None

    def _lots(self) -> SeedSource:
        """Create the source of randomness that selects the storage nodes of each chunk."""
        if self.peer.agreement is None:
            return InterimSeedSource(self.network)
        return ChainSeedSource(
            self.peer.agreement.participant, self.me, lambda: self.calendar.slot(self.host.clock.now())
        )

    def _chain(self) -> Chain | None:
        """Create the execution layer, if the network has a chain."""
        if self.peer.agreement is None:
            return None
        executor = Executor(self.opened.home.chain, chain_law_of(self.terms))
        executor.on_full = lambda why: self.log.error("disk.full", reason=why, mend="free some disk space")
        executor.now_ms = self.host.clock.now
        keys = self.opened.secrets
        participant = self.peer.agreement.participant
        return Chain(self.host, participant, executor, keys.account_key, self.log, self.opened.home.path, keys.former)

    def _anchoring(self) -> SessionAnchorer | None:
        """Create the component that anchors this node's sessions on the chain."""
        if self.chain is None:
            return None
        opened = self.opened
        chain = self.chain
        chain_id = self.chain.executor.spec.chain_id
        secrets = (*opened.secrets.former, opened.secrets.account_key)
        outboxes = [Outbox(opened.store, chain, secret, chain_id, self.log) for secret in secrets]
        former = former_network_ids(opened.home.former_networks)
        return SessionAnchorer(
            opened.store, chain, outboxes, self.replication, self.calendar, self.network, self.host.clock, former
        )

    def _validate_transaction(self, topic: str, author: NodeId, data: bytes) -> Acceptance:
        return Acceptance.IGNORE if self.chain is None else self.chain.validate_gossip(topic, author, data)


def limits_of(calendar: Timeline, capacity: int, storage: StorageTerms = ORIGINAL_TERMS) -> PeerLimits:
    """Return the peer's resource limits for the network's slot and epoch lengths and the node's storage capacity."""
    epoch_ms = calendar.epoch_ms
    replicate = replication_limits(calendar, capacity, storage)
    reconcile = ReconcileLimits(interval_ms=min(60_000, epoch_ms // 4))
    return PeerLimits(upkeep_ms=min(30_000, epoch_ms // 4), replicate=replicate, reconcile=reconcile)
