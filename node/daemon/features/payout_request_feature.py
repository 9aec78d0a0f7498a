"""The wiring of recipients' payout addresses and fee shares. It needs the chain, but no TRON node."""

from node.chain.follower import Chain
from node.daemon.context import DaemonContext
from node.network_spec.network_file import payouts_of
from node.payouts.address_requests.request_api import RequestApi
from node.payouts.address_requests.requests import RequestBook
from node.payouts.payrolls.period_close import PayrollCalculator
from node.runtime.supervisor import SupervisedTasks
from node.sessions.onchain.anchoring import SessionAnchorer


class PayoutRequestFeature:
    """The requests of all recipients (`book`), and the calls and the task that maintain this node's own."""

    def __init__(
        self, context: DaemonContext, chain: Chain, anchoring: SessionAnchorer, payrolls: PayrollCalculator
    ) -> None:
        opened = context.opened
        now = context.host.clock.now
        self.book = RequestBook(context.network, payouts_of(context.terms), chain, opened.home.payout_requests, now)
        secret = opened.secrets.account_key
        self._own = RequestApi(self.book, chain, anchoring.outboxes, secret, payrolls, context.tron, now)
        self._own.register(context.control)

    async def start(self, tasks: SupervisedTasks) -> None:
        """Start recording this node's requests. The accounts' outboxes must be loaded."""
        tasks.keep("payout requests", self._own.run)
