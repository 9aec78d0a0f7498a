"""The daemon: builds the components from a data directory and runs them in one nursery. It has no logic of its own.

    data directory ── store, chunks, keys ─┐
    network file ── seeds, calendar ───────┼─→ swarm ─ host(peer) ─ custodian, replication, presence, control
    transport ── tor or loopback ──────────┘

The daemon stops within seconds with all data durable. Work interrupted by a crash resumes at the next start.

Source: docs/architecture.md.
"""

import random
import time
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from functools import partial
from typing import Final

import trio

from consensus.blocks.actions import DoubleHeard, NewFinal, RecordRefused, Silent
from consensus.calendar import Timeline
from consensus.ids import Address, Millis, NodeId
from consensus.machine.participant import ConsensusParticipant
from consensus.machine.signatory import Own
from consensus.reasons import Acceptance
from consensus.signing import verify_as_is
from node.accounts.sweep_api import Collecting
from node.accounts.transfer_api import Paying
from node.chain.executor import Executor
from node.chain.follower import TOPIC, Chain
from node.chain.governance import signers_of
from node.chain.governance_api import Governing
from node.chain.jsonrpc.server import RpcServer
from node.chain.outbox import Outbox
from node.chain.registration_pow import Admitting
from node.control.server import Control
from node.daemon.chain_retention import History
from node.daemon.onion_api import Moving
from node.daemon.status_api import Calls
from node.log import EventLog
from node.net.addresses import AddressBook
from node.net.clock import SteadyClock
from node.net.endpoints import parse_endpoint
from node.net.host import TABLES, Host, load
from node.net.presence import Presence
from node.net.staged_rows import StagedRows
from node.net.swarm import Swarm
from node.network_spec.consensus_rules import chain_law_of, law_of, obstacle, rules_of
from node.network_spec.network_file import Carrier, NetworkTerms, payouts_of
from node.network_spec.payout_config import Payouts
from node.overlay.consensus.agreement import TwinSeen, kept
from node.overlay.consensus.clocks import OFFSET_MS_MAX, ClockOffset
from node.overlay.feeds.logs import Outrun
from node.overlay.feeds.reconcile import ReconcileLimits
from node.overlay.machine import Rejected
from node.overlay.peer import Peer, PeerLimits, Surroundings
from node.overlay.replicas.custody import ReplicateLimits
from node.overlay.replicas.inventory import Inventory
from node.payouts.batch_api import Batches, FoundingCalls, PausingCalls
from node.payouts.disburse import Disbursing
from node.payouts.inbox import BatchInbox
from node.payouts.month_close import Closing
from node.payouts.payroll_api import Payrolls
from node.payouts.prepare import Preparing
from node.payouts.signature_exchange import Passing
from node.payouts.signing_api import Approving
from node.payouts.treasury_api import TreasuryCalls
from node.payouts.tron_account_api import TronPurse
from node.sessions.deletions.api import Deleting
from node.sessions.deletions.deletion import Deletions
from node.sessions.deletions.retention import Retention
from node.sessions.deletions.worker import Releasing
from node.sessions.index.annotation_api import Annotating
from node.sessions.key_restore_test import keep, last, voteless
from node.sessions.onchain.anchoring import Anchoring
from node.sessions.onchain.storage_claims import Vouching
from node.sessions.open_home import OpenHome
from node.sessions.playback_api import Watching
from node.sessions.recorder_api import Keeping
from node.sessions.replicas.leave_api import Leaving
from node.sessions.replicas.placement_seed import ChainLots, InterimLots, Lots
from node.sessions.replicas.quota import Offering
from node.sessions.replicas.recount import follows_older_release, recount
from node.sessions.restore_api import RestoreApi
from node.sessions.services import StorageServices
from node.sharing.rendezvous import Rendezvous
from node.sharing.tunnel_api import Visiting
from node.store import Key
from node.store.replicas import ReplicaFiles
from node.supervisor import Supervision
from node.tor.interface import OnionService, Tor
from node.tor.onion import SUFFIX, Onion
from node.tor.rotation import RotatingOnion
from node.tor.transport import multiaddr
from node.transport_setup import onion_seed, onion_since, tron_of
from node.tron.outbox import LOOK_S as TRON_LOOK_S
from node.tron.outbox import TronOutbox
from node.tron.worker_client import Tron
from node.wallet.eras import EraKeyFiles
from node.web.process import PageProcess

RPC_PORT: Final = 8545
"""The port of the JSON-RPC onion service."""
SANDBOX_LOOK_S: Final = 0.5
"""The interval at which a devnet polls its TRON transactions. It is short because a devnet uses a local sandbox."""
Rows = Mapping[tuple[str, Key], bytes]


class Daemon:
    """All components of a running node. `swarm` carries its network frames and must not be running yet."""

    moving: Moving | None = None
    """Set if the node holds the key of its onion service."""
    sendings: TronOutbox | None = None
    """Set if TRON nodes are configured."""
    web: PageProcess | None = None
    """Set if the web UI is enabled."""
    disbursing: Disbursing | None = None
    passing: Passing | None = None
    """Set, like `disbursing`, if TRON nodes are configured and the network makes payouts."""

    def __init__(
        self,
        desk: OpenHome,
        terms: NetworkTerms,
        swarm: Swarm,
        book: AddressBook,
        tor: Tor | None,
        rows: Rows,
        log: EventLog,
        parts: Supervision | None = None,
    ) -> None:
        self.desk, self.terms, self.swarm, self.book, self.tor, self.log = desk, terms, swarm, book, tor, log
        self.parts = parts or Supervision(log, desk.home.path)
        keys = desk.secrets.identity
        self.me = NodeId(keys.public)
        self.network = network = terms.network
        self.calendar = calendar = calendar_of(terms)
        self.capacity = desk.config.replicas_gb * 1_000_000_000
        self.replicas = ReplicaFiles(desk.home.replicas)
        self._rows = StagedRows(desk.store)
        self.recounted = 0
        """The number of batches of custody records recounted during this start."""
        around = Surroundings(
            network,
            verify_as_is,
            tuple(one.node for one in terms.bootstrap if one.node != self.me),
            keeps=lambda _owner: True,
            locate=book.locate,
            first_epoch=int(time.time()),
            seed_at=lambda slot: self.lots.seed_at(slot),  # noqa: PLW0108
            is_here=lambda chunk: self.storage.catalog.has(chunk) or desk.chunks.has(chunk),
            has_room=self.replicas.has_room,
            consensus=self._consensus() if obstacle(terms.genesis) is None else None,
            execution=None,
            rules={TOPIC: self._judge_transaction},
            rows=self._rows,
            is_current=lambda node: self.presence.is_current(node),  # noqa: PLW0108
        )
        self.peer = Peer(keys, random.SystemRandom(), around, limits_of(calendar, self.capacity), rows)
        self.host = Host(self.peer, swarm, desk.store, SteadyClock(), self._rows)
        self.lots = self._lots()
        self.chain = self._chain()
        self.rpc = self._rpc()
        self.tron = tron_of(desk.home, desk.config, terms)
        self.admitting = Admitting(self.host, network, self.me, log)
        inventory = self.peer.replicate.inventory
        self.presence = Presence(self.host, self.peer, book, calendar, network)
        ours = (self.replicas, self.host, inventory, self.presence, calendar, log)
        self.offering = Offering(desk.home, self.capacity, *ours)
        network_parts = (self.host, self.peer, swarm, self.presence)
        self.storage = storage = StorageServices(desk, network, calendar, *network_parts, self.replicas, self.lots, log)
        self.replication, self.sessions, self.index = storage.replication, storage.sessions, storage.index
        self.annotations = storage.annotations
        self.anchoring = self._anchoring()
        self.vouching = self._vouching(inventory)
        self.control = self._control()
        self.releasing = self._releasing()
        self.host.on_fact(Rejected, lambda fact: log.debug("frame.rejected", peer=fact.peer, reason=fact.reason))
        self._tell_of_chain()
        self.addresses: tuple[bytes, ...] = ()

    def _consensus(self) -> Callable[[Rows], ConsensusParticipant]:
        """Return the factory that restores this node's consensus participant from its stored rows."""
        law, secrets = law_of(self.terms), self.desk.secrets
        rules, genesis = rules_of(law)
        home, now = self.desk.home, Millis(time.time_ns() // 1_000_000)
        eras = EraKeyFiles(home.eras, secrets.identity, self.network, self.calendar.era(now))
        if eras.is_new and (tried := last(home.drill)) is not None:
            with suppress(OSError):  # the disk may be full
                keep(home.drill, voteless(tried))
        own = Own(
            self.me,
            secrets.identity,
            eras.keys_of,
            eras.new_keys,
            secrets.address,
            capacity=self.capacity,
            retire=eras.retire,
            has_signed=eras.has_signed,
        )
        store = self.desk.store
        return lambda rows: ConsensusParticipant(
            rules, genesis, self.calendar.began, own, kept(rows), lambda table, key: store.peek(table, (key,))
        )

    def _chain(self) -> Chain | None:
        """Create the execution layer, if the network has a chain."""
        if self.peer.agreement is None:
            return None
        executor = Executor(self.desk.home.chain, chain_law_of(self.terms))
        executor.on_full = lambda why: self.log.error("disk.full", reason=why, mend="free some disk space")
        keys, participant = self.desk.secrets, self.peer.agreement.participant
        return Chain(self.host, participant, executor, keys.account_key, self.log, keys.former)

    def _rpc(self) -> RpcServer | None:
        """Create the Ethereum JSON-RPC server, if it is enabled."""
        config = self.desk.config
        if not config.rpc or self.chain is None:
            return None
        port = int(config.rpc.rpartition(":")[2])
        return RpcServer(self.chain, port, self.log, config.rpc_origins.split())

    def _anchoring(self) -> Anchoring | None:
        """Create the component that anchors this node's sessions on the chain."""
        if self.chain is None:
            return None
        desk, chain, chain_id = self.desk, self.chain, self.chain.executor.law.chain_id
        secrets = (*desk.secrets.former, desk.secrets.account_key)
        outboxes = [Outbox(desk.store, chain, secret, chain_id, self.log) for secret in secrets]
        return Anchoring(desk.store, chain, outboxes, self.replication, self.calendar, self.network, self.host.clock)

    def _lots(self) -> Lots:
        """Create the source of randomness that selects the storage nodes of each chunk."""
        if self.peer.agreement is None:
            return InterimLots(self.network)
        return ChainLots(self.peer.agreement.participant, self.me, lambda: self.calendar.slot(self.host.clock.now()))

    def move(self, onion: RotatingOnion) -> None:
        """Enable rotation of this onion address, on request and on a schedule."""
        is_named = any(one.node == self.me for one in self.terms.bootstrap)
        since, days = lambda: onion_since(self.desk.home, onion.keys), self.desk.config.tor_rotate_days
        keys = self.desk.secrets.identity
        self.moving = Moving(onion, keys, self.network, since, self._met_at, self.log, days=days, is_named=is_named)
        self.moving.offer(self.control)

    def _met_at(self, onions: tuple[Onion, ...]) -> None:
        """Publish the node's addresses in the peer directory if they have changed."""
        if (addresses := tuple(map(multiaddr, onions))) != self.addresses:
            self.addresses = self.offering.addresses = addresses
            self.presence.met_at(addresses)

    def _control(self) -> Control:
        """Create the control socket and register its handlers."""
        control, store, now = Control(self.desk.home.path, self.log), self.desk.store, self.host.clock.now
        Keeping(store, self.sessions.sealed).offer(control)
        Calls(self).offer(control)
        Leaving(self.offering, self.storage.review).offer(control)
        RestoreApi(store, self.storage.restoration, self.index, self.annotations, self.presence).register(control)
        if self.chain is not None and self.anchoring is not None:
            outbox, accounts = self.anchoring.outbox, self.anchoring.outboxes
            closing = Closing(self.chain, self.terms, self.calendar, self.desk.home.payrolls, self.tron)
            self.history = History(self.desk, self.terms, self.chain, closing, accounts, control, now, self.log)
            Paying(self.chain, outbox, now).offer(control)
            Governing(self.chain, outbox, now).offer(control)
            Payrolls(closing, accounts).offer(control)
            Collecting(self.chain, accounts, outbox, now).offer(control)
            if self.tron is not None:
                look_s = SANDBOX_LOOK_S if self.terms.genesis.carrier is Carrier.LOOPBACK else TRON_LOOK_S
                self.sendings = TronOutbox(store, self.tron, self.log, look_s)
                self.disbursing = self._disbursing(control, closing, self.tron, self.sendings)
        keys, payouts = self.desk.secrets, payouts_of(self.terms)
        TronPurse(self.tron, self.sendings, payouts, keys.accounts).offer(control)
        Annotating(store, self.annotations, now).offer(control)
        Watching(store, self.desk.secrets).offer(control)
        rendezvous = Rendezvous(self.host, keys.identity, self.network, self.book)
        rendezvous.offer(control)
        Visiting(self.desk.home, keys.identity, self.swarm, self.book, rendezvous).offer(control)
        TreasuryCalls(payouts, self.tron, self.sendings, self._signers).offer(control)
        return control

    def _disbursing(self, control: Control, lists: Closing, tron: Tron, sendings: TronOutbox) -> Disbursing | None:
        """Create the payout sender. On a network without payouts, register the call that sets them up instead."""
        payouts = payouts_of(self.terms)
        if payouts is None:
            FoundingCalls(tron, sendings, self.network, self.desk.secrets.account_key).offer(control)
            return None
        preparing = Preparing(self.network, payouts, lists, tron, self.host.clock.now)
        disbursing = Disbursing(payouts, sendings, self.desk.home.payrolls, self._signers, self.log)
        Batches(self.network, preparing, disbursing, self._signers).offer(control)
        keys, self.passing = self.desk.secrets.accounts, self._passing(payouts)
        PausingCalls(payouts, tron, sendings, keys).offer(control)
        self.passing.offer(control)
        Approving(payouts, preparing, self.passing, self._signers, keys).offer(control)
        return disbursing

    async def _signers(self) -> Collection[Address]:
        """Return the payout signers: those elected by vote, or else those in the network file."""
        voted = [] if self.chain is None else await signers_of(self.chain.executor, self.chain.head)
        payouts = payouts_of(self.terms)
        return voted or (() if payouts is None else payouts.signers)

    def _passing(self, payouts: Payouts) -> Passing:
        """Create the exchange of payout signatures with the nodes of the signers and the compliance key, oldest
        first.
        """
        desk, now = self.desk, self.host.clock.now

        def registered() -> list[tuple[NodeId, Address]]:
            if self.chain is None:
                return []
            members = self.chain.participant.next()[0].checkpoint.registry.members.values()
            return [(one.node, one.address) for one in sorted(members, key=lambda one: one.since)]

        async def taking_part() -> Collection[Address]:
            return {*await self._signers(), payouts.compliance}

        inbox = BatchInbox(desk.home.inbox, self.network, payouts, self._signers, now)
        partners = [NodeId(bytes.fromhex(one)) for one in desk.config.payouts_partners.split()]
        ours = (self.me, desk.secrets.accounts, self.network, self.swarm)
        return Passing(*ours, inbox, registered, taking_part, partners, self.log)

    def _releasing(self) -> Releasing:
        """Create the worker that deletes sessions, on request and by retention policy."""
        deletions = Deletions(self.desk, self.annotations, self.host.clock.now)
        retention = Retention(deletions, lambda: self.desk.config.retention_s, self.host.clock.now)
        releasing = Releasing(self.host, deletions, self.replication, retention, self.log)
        Deleting(deletions, releasing.stir).offer(self.control)
        self.storage.review.on_retired = releasing.stir
        return releasing

    def _vouching(self, inventory: Inventory) -> Vouching | None:
        """Create the component that confirms this node's replicas on the chain."""
        if self.chain is None or self.anchoring is None:
            return None
        return Vouching(self.me, self.host, self.chain, inventory, self.anchoring.outboxes.get)

    def _judge_transaction(self, topic: str, author: NodeId, data: bytes) -> Acceptance:
        return Acceptance.IGNORE if self.chain is None else self.chain.judge(topic, author, data)

    def _turn_clock(self, fact: ClockOffset) -> None:
        """Adopt the peers' time, and warn if the offset is too large for the node to perform its duties."""
        if fact.offset is None:
            self.log.debug("clock.unknown", peers=fact.samples)
            return
        self.host.clock.correct(fact.offset)
        if abs(fact.offset) > OFFSET_MS_MAX:
            self.log.warning("clock.off", ms=fact.offset, peers=fact.samples, mend="correct this machine's clock")

    def _tell_of_twin(self, _fact: object) -> None:
        if not self.presence.has_twin:
            return
        if self.peer.agreement is not None:
            self.host.tell(TwinSeen())
        self.log.error(
            "identity.twice", mend="stop the other process that uses this node's keys, then restart this node"
        )

    def _tell_silence(self, fact: Silent) -> None:
        """Log why the node is not signing at the moment."""
        if fact.until:
            reason, mend = (
                "the node's keys were restored from a backup or are signing elsewhere",
                "if another node is using these keys, stop it",
            )
        else:
            reason, mend = (
                "the node's keys have signed on a chain of which it has no blocks",
                "let the node connect to a peer that has the chain",
            )
        self.log.warning("chain.silent", until_hour=fact.until or None, reason=reason, mend=mend)

    def _tell_of_chain(self) -> None:
        """Subscribe to the chain events that are logged."""
        log, host = self.log, self.host
        if reason := obstacle(self.terms.genesis):
            log.warning("chain.none", reason=reason)
        host.on_fact(ClockOffset, self._turn_clock)
        host.on_fact(Outrun, self._tell_of_twin)
        host.on_fact(NewFinal, lambda fact: log.info("chain.final", hour=fact.point.hour, block=fact.point.block))
        host.on_fact(RecordRefused, lambda fact: log.debug("chain.refused", topic=fact.topic.value, reason=fact.reason))
        host.on_fact(Silent, self._tell_silence)
        host.on_fact(
            DoubleHeard,
            lambda fact: log.error(
                "chain.double", what=fact.what, mend="stop the other node that uses this key, then restart this node"
            ),
        )

    async def _publish_rpc(self, rpc: RpcServer) -> None:
        """Publish the JSON-RPC server as a separate onion service that only the authorised client can reach."""
        reader, home = self.desk.config.rpc_reader, self.desk.home
        if reader and self.tor is not None and rpc.address is not None:
            seed = await trio.to_thread.run_sync(onion_seed, home.rpc_onion)
            ports = {RPC_PORT: parse_endpoint(rpc.address)}
            rpc.met_at(f"{await self.tor.serve(OnionService(seed, ports, (reader,)))}{SUFFIX}")
            self.log.info("rpc.published", onion=rpc.onion)

    async def _load_storage(self) -> None:
        def count_batch() -> None:
            self.recounted += 1

        is_stale = self.storage.review.is_stale = follows_older_release(self.peer.logs.directory.chain(self.me))
        await recount(self._rows, self.me, self.network, is_stale=is_stale, on_progress=count_batch)
        await self.storage.catalog.load()

    async def run(self, *, task_status: trio.TaskStatus[tuple[bytes, ...]] = trio.TASK_STATUS_IGNORED) -> None:
        """Run until cancelled. Report the node's addresses to `task_status` once it is up."""
        async with trio.open_nursery() as nursery:

            def keep(part: str, run: Callable[[], Awaitable[None]]) -> None:
                nursery.start_soon(self.parts.keep, part, run)

            self.control.starting = True  # serve recorders now, without waiting for the chain to load
            await nursery.start(self.control.serve)
            await self._load_storage()
            await nursery.start(self.storage.custodian.run)
            self.addresses = await nursery.start(self.host.run)
            if self.chain is not None:
                await nursery.start(self.chain.run)
                keep("admission", self.admitting.run)
                keep("history", self.history.run)
            if self.rpc is not None:
                await nursery.start(self.rpc.run)
                self.log.info("rpc.up", address=self.rpc.address)
                keep("rpc onion", partial(self._publish_rpc, self.rpc))
            if self.tron is not None and self.sendings is not None:
                await self.sendings.load()
                keep("tron", self.tron.run)
                keep("sendings", self.sendings.run)
            if self.disbursing is not None and self.passing is not None:
                keep("payouts", self.disbursing.run)
                keep("payouts to sign", self.passing.run)
            if self.anchoring is not None:
                for outbox in self.anchoring.outboxes.values():
                    await outbox.load()
                    keep("outbox", outbox.run)
                self.sessions.on_sealed = self.anchoring.stir
                keep("anchoring", self.anchoring.run)
            if self.vouching is not None:
                keep("vouching", self.vouching.run)
            await self.storage.custodian.sweep()
            self.offering.addresses = self.addresses
            keep("offering", self.offering.run)
            keep("presence", self.presence.run)
            if self.moving is not None:
                keep("onion", self.moving.run)
            keep("deletion", self.releasing.run)
            for name, task in self.storage.tasks().items():
                keep(name, task)
            if self.web is not None:
                await nursery.start(self.web.run)
            self.control.starting = False
            self.log.info("node.up", node=self.me, network=self.terms.genesis.name)
            task_status.started(self.addresses)


def calendar_of(terms: NetworkTerms) -> Timeline:
    """Return the network's calendar."""
    timing = terms.genesis.timing
    return Timeline(Millis(terms.genesis.created), timing.slot_s * 1000, timing.hour_slots, timing.era_hours)


def limits_of(calendar: Timeline, capacity: int) -> PeerLimits:
    """Return the peer limits that follow from the network's calendar and the node's storage capacity."""
    hour = calendar.hour_ms
    replicate = ReplicateLimits(
        hour_ms=hour,
        hour_slots=calendar.hour_slots,
        era_hours=calendar.era_hours,
        overlap_hours=min(24, calendar.era_hours),
        repair_ms=24 * hour,
        answer_ms=min(60_000, hour // 2),
        jitter_ms=hour // 3,
        quota_bytes=capacity,
    )
    reconcile = ReconcileLimits(interval_ms=min(60_000, hour // 4))
    return PeerLimits(upkeep_ms=min(30_000, hour // 4), replicate=replicate, reconcile=reconcile)


async def build(
    desk: OpenHome,
    terms: NetworkTerms,
    swarm: Swarm,
    book: AddressBook,
    tor: Tor | None,
    log: EventLog,
    parts: Supervision | None = None,
    onion: RotatingOnion | None = None,
) -> Daemon:
    """Build a daemon without starting it. `parts` carries over the failure counts of earlier daemons in this
    process.
    """
    daemon = Daemon(desk, terms, swarm, book, tor, await load(desk.store, TABLES), log, parts)
    if onion is not None:
        daemon.move(onion)
    if desk.config.web_listen:
        daemon.web = PageProcess(desk.home, desk.config, tor, log, daemon.parts)
    return daemon
