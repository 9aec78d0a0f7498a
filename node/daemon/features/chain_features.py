"""The wiring of the features that need a chain: execution and accounts, JSON-RPC, and anchoring."""

from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from consensus.ids import NodeId
from node.accounts.owner_watch import watch_owners
from node.accounts.sweep_api import SweepApi
from node.accounts.transfer_api import TransferApi
from node.chain.follower import Chain
from node.chain.pool_api import PoolApi
from node.chain.registration_pow import RegistrationProver
from node.chain.voting.governance_api import GovernanceApi
from node.daemon.chain_retention import AnchorSaver, ChainRetention
from node.daemon.context import DaemonContext
from node.joining.sync.history import HistoryFetcher
from node.joining.sync.protocol import PROTOCOL
from node.joining.sync.server import SyncServer
from node.joining.sync.syncer import ChainSyncer
from node.net.endpoints import parse_endpoint
from node.payouts.books.statement_api import TreasuryBooks
from node.payouts.payrolls.payroll_api import PayrollApi
from node.payouts.payrolls.period_close import PayrollCalculator
from node.sessions.onchain.anchoring import SessionAnchorer
from node.sessions.onchain.storage_claims import StorageClaimer
from node.tor.interface import OnionService
from node.tor.onion import SUFFIX
from node.transport.setup import onion_seed
from node.upkeep.supervisor import SupervisedTasks

if TYPE_CHECKING:
    from node.chain.jsonrpc.server import RpcServer

RPC_PORT: Final = 8545
"""The port of the JSON-RPC onion service."""
RESTORE_EPOCHS: Final = 24
"""How long pruning waits for older blocks, from which it saves evidence and rewards."""


class SyncFeature:
    """Serving and fetching checkpoints and older blocks."""

    def __init__(self, context: DaemonContext, chain: Chain) -> None:
        home, store, config = context.opened.home, context.opened.store, context.opened.config
        swarm, log = context.swarm, context.log

        def peers() -> list[NodeId]:
            return [*context.peer.connected_members]

        self._server = SyncServer(home, store, chain, lambda: bool(context.traffic.shedding), log)
        swarm.serve_streams(PROTOCOL, self._server.serve, 3)
        self.history = HistoryFetcher(store, chain, self._server, swarm, peers, log)
        self.syncer = ChainSyncer(home, chain, context.host, swarm, peers, self._server.position, log)
        self.syncer.uses_checkpoints = config.chain_replay_max > 0
        is_bootstrap = any(bootstrap.node == context.me for bootstrap in context.terms.bootstrap_nodes)
        if config.chain_replay_max and config.chain_blocks(chain.executor.spec.slot_s, is_met_first=is_bootstrap):
            chain.replay_max = config.chain_replay_max
        context.sync_problem = self.syncer.problem
        context.checkpoint_accepted = self.syncer.accepted
        context.on_checkpoint_installed = self.syncer.prefer_replay
        participant = chain.participant
        first_epoch = participant.slot_at(context.host.clock.now()) // participant.params.hour_slots

        def has_chain() -> bool:
            is_pruning = config.chain_blocks(chain.executor.spec.slot_s, is_met_first=is_bootstrap) > 0
            is_current = participant.final.hour > first_epoch and self.syncer.problem() is None
            has_start = is_pruning or participant.finalised.past.at(1) is not None
            return self.history.restored.is_set() and is_current and has_start

        context.has_chain = has_chain

    async def start(self, tasks: SupervisedTasks) -> None:
        """Start the tasks, which wait until they are needed."""
        tasks.keep("checkpoint offer", self._server.run)
        tasks.keep("checkpoint fetch", self.syncer.run)
        tasks.keep("final block", self.syncer.track_finality)
        tasks.keep("older blocks", self.history.run)


class ChainFeature:
    """Block execution, registration and pruning, and the calls for accounts, governance and payrolls."""

    def __init__(self, context: DaemonContext, chain: Chain, anchoring: SessionAnchorer) -> None:
        opened = context.opened
        control = context.control
        now = context.host.clock.now
        accounts = anchoring.outboxes
        self._chain = chain
        self._watch_owners = partial(watch_owners, chain, accounts, opened.home.payrolls)
        self._admission = RegistrationProver(context.host, context.network, context.me, context.log)
        self._sync = SyncFeature(context, chain)
        history = anchoring.old_blocks = self._sync.history
        self.payrolls = PayrollCalculator(
            chain, context.terms, context.calendar, opened.home.payrolls, context.any_tron, history
        )
        self._pruner = ChainRetention(opened, context.terms, chain, self.payrolls, accounts, control, now, context.log)
        self._saver = AnchorSaver(opened.store, opened.home.chain, context.terms)
        self._sync.syncer.before_gap = self._pruner.archive_earnings
        self._restore_s = RESTORE_EPOCHS * context.calendar.epoch_ms / 1000
        TransferApi(chain, anchoring.outbox, now).register(control)
        GovernanceApi(chain, anchoring.outbox, now, history).register(control)
        PoolApi(context.host, chain.participant).register(control)
        PayrollApi(self.payrolls, accounts).register(control)
        TreasuryBooks(self.payrolls).register(control)
        SweepApi(chain, accounts, anchoring.outbox, now).register(control)

    async def start(self, tasks: SupervisedTasks) -> None:
        """Load the chain and start following it."""
        await tasks.nursery.start(self._chain.run)
        tasks.keep("admission", self._admission.run)
        tasks.keep("history", self._prune)
        tasks.keep("account owners", self._watch_owners)
        tasks.keep("saved anchors", self._saver.run)
        await self._sync.start(tasks)

    async def _prune(self) -> None:
        await self._chain.loaded.wait()
        with trio.move_on_after(self._restore_s):
            await self._sync.history.restored.wait()
        await self._pruner.run()


class RpcFeature:
    """The Ethereum JSON-RPC server."""

    def __init__(self, context: DaemonContext, chain: Chain) -> None:
        from node.chain.jsonrpc.server import RpcServer  # most nodes leave it off

        config = context.opened.config
        port = int(config.rpc.rpartition(":")[2])
        self._context = context
        self.server = RpcServer(chain, port, context.log, config.rpc_origins.split())

    async def start(self, tasks: SupervisedTasks) -> None:
        """Start listening, then publish the onion service in the background."""
        await tasks.nursery.start(self.server.run)
        self._context.log.info("rpc.up", address=self.server.address)
        tasks.keep("rpc onion", partial(publish_rpc, self._context, self.server))


async def publish_rpc(context: DaemonContext, rpc: "RpcServer") -> None:
    """Publish the JSON-RPC server as a separate onion service that only the authorised client can reach."""
    reader = context.opened.config.rpc_reader
    home = context.opened.home
    if reader and context.tor is not None and rpc.address is not None:
        seed = await trio.to_thread.run_sync(onion_seed, home.rpc_onion)
        ports = {RPC_PORT: parse_endpoint(rpc.address)}
        rpc.add_onion_host(f"{await context.tor.serve(OnionService(seed, ports, (reader,)))}{SUFFIX}")
        context.log.info("rpc.published", onion=rpc.onion)


class AnchoringFeature:
    """The transactions that anchor this node's sessions and confirm the replicas it stores."""

    def __init__(self, context: DaemonContext, chain: Chain, anchoring: SessionAnchorer) -> None:
        inventory = context.peer.replicate.inventory
        self._sessions = context.sessions
        self._anchoring = anchoring
        self._claims = StorageClaimer(context.me, context.host, chain, inventory, anchoring.outboxes.get)

    async def start(self, tasks: SupervisedTasks) -> None:
        """Load the outbox of each account and start sending."""
        for outbox in self._anchoring.outboxes.values():
            await outbox.load()
            tasks.keep("outbox", outbox.run)
        self._sessions.on_sealed = self._anchoring.mark_changed
        tasks.keep("anchoring", self._anchoring.run)
        tasks.keep("vouching", self._claims.run)
