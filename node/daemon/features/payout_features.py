"""The wiring of the TRON client, of payouts, and of recipients' payout addresses and fee shares."""

from collections.abc import Awaitable, Callable, Collection
from functools import partial
from typing import Any, Final, NoReturn

import trio

from consensus.ids import Address, NodeId
from consensus.rewards.revenue import FeeRule
from node.accounts.account_names import account_names
from node.chain.follower import Chain
from node.chain.voting.governance import elections, signers_of
from node.control.client import ask
from node.control.declaration import DaemonCall
from node.control.server import ControlServer, Request
from node.daemon.context import DaemonContext
from node.exits import UsageError
from node.network_spec.calls import RELOAD_NETWORK
from node.network_spec.network_file import Carrier, NetworkTerms, payouts_of
from node.network_spec.payout_config import Payouts
from node.payouts import calls
from node.payouts.address_requests.request_api import RequestApi
from node.payouts.address_requests.request_rules import RequestRules
from node.payouts.address_requests.requests import RequestBook
from node.payouts.batches.batch_api import BatchApi, PayoutPauseApi, PayoutSetupApi
from node.payouts.batches.disburse import PayoutSender
from node.payouts.batches.inbox import BatchInbox
from node.payouts.batches.preflight import BatchChecker
from node.payouts.batches.prepare import BatchBuilder
from node.payouts.batches.signature_exchange import SignatureExchange
from node.payouts.batches.signing_api import SigningApi
from node.payouts.books.statement_api import TreasuryBooks
from node.payouts.calls import PAUSE_PAYOUTS
from node.payouts.multisig import order_calls, view_calls
from node.payouts.multisig.order_api import TreasuryOrderApi
from node.payouts.multisig.order_plans import OrderPlanner
from node.payouts.multisig.removed_keys import Elections
from node.payouts.multisig.router_keys import RouterKeyTracker
from node.payouts.multisig.signer_advice import stored_removals
from node.payouts.multisig.treasury import accepted_signers
from node.payouts.multisig.treasury_api import TreasuryApi
from node.payouts.multisig.treasury_watch import TreasuryWatcher
from node.payouts.payrolls.due_watch import DueWatcher
from node.payouts.payrolls.period_close import PayrollCalculator
from node.payouts.stages import stage_calls
from node.payouts.stages.double_payment import StageHandover
from node.payouts.stages.stage_api import StageApi
from node.payouts.stages.stage_plans import StageTools
from node.payouts.tron_account_api import NO_OWN_NODES, TronAccountApi
from node.payouts.tron_check_api import register_tron_check
from node.sessions.onchain.anchoring import SessionAnchorer
from node.transport.setup import tron_of
from node.tron.outbox import POLL_S as TRON_POLL_S
from node.tron.outbox import TronOutbox
from node.tron.worker_client import Tron
from node.upkeep.supervisor import SupervisedTasks

SANDBOX_POLL_S: Final = 0.5
"""The interval at which a devnet polls its TRON transactions. It is short because a devnet uses a local sandbox."""
_NO_PAYOUTS: Final = (
    "this node's network file has no payouts: once the network's author has set them up, install the new file with "
    "`lucid-node network update FILE`"
)


class TronFeature:
    """The TRON client and its outbox of transactions."""

    def __init__(self, context: DaemonContext, client: Tron) -> None:
        interval_s = SANDBOX_POLL_S if context.terms.genesis.carrier is Carrier.LOOPBACK else TRON_POLL_S
        self.client = client
        self.interval_s = interval_s
        payouts = payouts_of(context.terms)
        books = 0 if payouts is None else payouts.books
        self.outbox = TronOutbox(context.opened.store, client, context.log, interval_s, books=books)
        if payouts is None:
            secret = context.opened.secrets.account_key
            PayoutSetupApi(client, self.outbox, context.network, secret).register(context.control)

    async def start(self, tasks: SupervisedTasks) -> None:
        """Load the outbox, and start the client and the sender."""
        await self.outbox.load()
        tasks.keep("tron", self.client.run)
        tasks.keep("sendings", self.outbox.run)


class PayoutFeature:
    """The preparation, signing and sending of payout batches."""

    def __init__(
        self,
        context: DaemonContext,
        payouts: Payouts,
        payrolls: PayrollCalculator,
        tron: TronFeature,
        requests: RequestBook,
    ) -> None:
        control = context.control
        keys = context.opened.secrets.accounts
        signers = partial(_signers, context)
        rules = RequestRules(requests, payouts, tron.client, context.host.clock.now)
        payable = StageHandover(payrolls, payouts, tron.client, context.opened.home.payrolls, context.host.clock.now)
        builder = BatchBuilder(context.network, payouts, payable, tron.client, context.host.clock.now, rules)
        checker = BatchChecker(payouts, tron.client, context.host.clock.now)
        names = partial(account_names, context.opened.home)
        self._sender = PayoutSender(
            payouts, tron.outbox, context.opened.home.payrolls, signers, context.log, checker, names
        )
        tracker = RouterKeyTracker(payouts, tron.client)
        accepted = partial(accepted_signers, tron.client, payouts.treasury, signers)
        self._exchange = _signature_exchange(context, payouts, tracker, accepted)
        BatchApi(context.network, builder, self._sender, accepted).register(control)
        PayoutPauseApi(payouts, tron.client, tron.outbox, keys).register(control)
        self._exchange.register(control)
        self._stages = _stage_api(context, payrolls, tron)
        self._stages.register(control)
        kyc_secret = context.opened.secrets.kyc_secret
        SigningApi(
            payouts, builder, self._exchange, signers, keys, context.network, kyc_secret, tracker, tron.client
        ).register(control)
        planner = OrderPlanner(
            context.network,
            payouts,
            tron.client,
            books=TreasuryBooks(payrolls).final,
            payroll=payable.closed,
            address_of=partial(_payout_address, requests),
            check_routers=payable.check_routers,
            keys=keys,
        )
        TreasuryOrderApi(payouts, planner, tron.client, tron.outbox, signers, names).register(control)

    async def start(self, tasks: SupervisedTasks) -> None:
        """Start sending batches and exchanging signatures."""
        tasks.keep("payouts", self._sender.run)
        tasks.keep("payouts to sign", self._exchange.run)
        tasks.keep("payout stages", self._stages.run)


class TreasuryWatchFeature:
    """The watch over what is due and who has which role. It signs nothing, so suggested TRON nodes serve it too."""

    def __init__(
        self,
        context: DaemonContext,
        payouts: Payouts,
        payrolls: PayrollCalculator,
        tron: TronFeature | None,
        requests: RequestBook,
    ) -> None:
        home, now, accounts = context.opened.home, context.host.clock.now, [*context.opened.secrets.accounts]
        self._epoch_s = context.calendar.epoch_ms / 1000
        self._outbox = None if tron is None else tron.outbox
        client = None if tron is None else tron.client
        self._due = None
        if client is not None:
            rules = RequestRules(requests, payouts, client, now)
            self._due = DueWatcher(payrolls, home.inbox, rules, now, context.log, accounts)
        elected, payout_address = partial(_signers, context), partial(_payout_address, requests)

        async def fee_rule(account: Address) -> FeeRule:
            return FeeRule(payrolls.reference_fee(payrolls.last + 1), await requests.fee_shares([account]))

        self._treasury = TreasuryWatcher(
            home,
            payouts,
            accounts,
            elected,
            partial(_elections, context),
            payout_address,
            fee_rule,
            now,
            client,
            self._due,
            lambda: requests.is_behind,
        )
        self._treasury.register(context.control)

    async def start(self, tasks: SupervisedTasks) -> None:
        """Start watching."""
        tasks.keep("treasury", partial(self._treasury.run, self._outbox, self._epoch_s))
        if self._due is not None and self._outbox is not None:
            tasks.keep("payouts due", partial(self._due.run, self._outbox, self._epoch_s))


def refuse_treasury_calls(control: ControlServer, *, has_tron_nodes: bool) -> None:
    """Answer the calls that need payouts and own TRON nodes by saying what is missing. Register all others first."""

    async def refuse(_request: Request[Any]) -> NoReturn:
        raise UsageError(_NO_PAYOUTS if has_tron_nodes else NO_OWN_NODES)

    for module in (calls, order_calls, stage_calls, view_calls):
        for call in vars(module).values():
            if isinstance(call, DaemonCall) and call.name not in control.calls:
                control.add(call.name, refuse)


def register_tron_calls(context: DaemonContext, outbox: TronOutbox | None) -> None:
    """Register the account and treasury calls, which also exist without TRON in order to say what is missing."""
    payouts = payouts_of(context.terms)
    register_tron_check(context.control, None if outbox is None else context.tron, payouts)
    keys = context.opened.secrets.accounts
    TronAccountApi(context.any_tron, outbox, payouts, keys, is_suggested=context.tron is None).register(context.control)
    names = partial(account_names, context.opened.home)
    signers, earlier = partial(_signers, context), partial(_elections, context)
    TreasuryApi(payouts, context.tron, outbox, signers, names, earlier, keys).register(context.control)


async def _signers(context: DaemonContext) -> Collection[Address]:
    """Return the payout signers: those elected by vote, or else those in the network file."""
    payouts = payouts_of(context.terms)
    return await _elected(context) or (() if payouts is None else payouts.signers)


async def _elected(context: DaemonContext) -> Collection[Address]:
    return [] if context.chain is None else await signers_of(context.chain.executor, context.chain.head)


async def _elections(context: DaemonContext) -> Elections:
    payouts, chain = payouts_of(context.terms), context.chain
    first = [] if payouts is None else [payouts.signers]
    if chain is None:
        return Elections(first)
    voted, is_complete = await elections(chain.executor, chain, chain.head, await chain.executor.oldest_block())
    return Elections([*first, *voted], is_complete)


async def _payout_address(requests: RequestBook, account: Address) -> Address:
    address = (await requests.addresses([account])).get(account)
    return account if address is None else address.to


def _stage_api(context: DaemonContext, payrolls: PayrollCalculator, tron: TronFeature) -> StageApi:
    """Create the calls with which the network's author changes the payouts."""
    opened = context.opened
    terms = context.terms

    def any_chain() -> Tron:
        client = tron_of(opened.home, opened.config, NetworkTerms(terms.genesis, terms.sequence, terms.issued, ()))
        assert client is not None, "payouts require TRON nodes"
        return client

    def outbox_for(client: Tron, name: bytes) -> TronOutbox:
        return TronOutbox(opened.store, client, context.log, tron.interval_s, books=name)

    def own_call(call: DaemonCall[Any, Any]) -> Callable[[], Awaitable[object]]:
        return partial(trio.to_thread.run_sync, ask, opened.home.path, call, abandon_on_cancel=True)

    secrets = opened.secrets
    signers = partial(_signers, context)
    tools = StageTools(
        tron.client,
        tron.outbox,
        payrolls,
        secrets.account_key,
        secrets.accounts,
        signers,
        partial(_elected, context),
        any_chain,
        outbox_for,
        own_call(PAUSE_PAYOUTS),
        lambda keys: stored_removals(opened.home, keys, account_names(opened.home)),
    )
    return StageApi(opened.home, secrets.identity, tools, context.host.clock.now, own_call(RELOAD_NETWORK))


def _signature_exchange(
    context: DaemonContext,
    payouts: Payouts,
    tracker: RouterKeyTracker,
    accepted: Callable[[], Awaitable[Collection[Address]]],
) -> SignatureExchange:
    """Create the exchange with the nodes of the signers and of the compliance key."""
    opened = context.opened
    signers = partial(_signers, context)

    def registered() -> list[tuple[NodeId, Address]]:
        if context.chain is None:
            return []
        members = context.chain.participant.next()[0].checkpoint.registry.members.values()
        return [(member.node, member.address) for member in sorted(members, key=lambda member: member.since)]

    async def participants() -> Collection[Address]:
        return {*await signers(), (await tracker.recent()).compliance}

    inbox = BatchInbox(opened.home.inbox, context.network, payouts, accepted, context.host.clock.now)
    partners = [NodeId(bytes.fromhex(node)) for node in opened.config.payouts_partners.split()]
    return SignatureExchange(
        context.me,
        opened.secrets.accounts,
        context.network,
        context.swarm,
        inbox,
        registered,
        participants,
        partners,
        context.log,
    )


class PayoutRequestFeature:
    """The requests of all recipients (`book`), and the calls and the task that maintain this node's own."""

    def __init__(
        self, context: DaemonContext, chain: Chain, anchoring: SessionAnchorer, payrolls: PayrollCalculator
    ) -> None:
        opened = context.opened
        now = context.host.clock.now
        self.book = RequestBook(context.network, payouts_of(context.terms), chain, opened.home.payout_requests, now)
        secret = opened.secrets.account_key
        self._own = RequestApi(self.book, chain, anchoring.outboxes, secret, payrolls, context.any_tron, now)
        self._own.register(context.control)

    async def start(self, tasks: SupervisedTasks) -> None:
        """Start recording this node's requests. The accounts' outboxes must be loaded."""
        tasks.keep("payout requests", self._own.run)
