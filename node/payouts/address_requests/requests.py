"""What recipients have requested, a payout address and a fee share.

    the chain's state (request_slots.py) ─────────────────────────────┬─→ the later request applies
    `--address-file`, reviewed batches ──→ HOME/payrolls/requests ────┘

An account without coins, or on a release that only writes files, cannot use the chain. Its request is stored by the
node that prepares a batch with it, and by every node that reviews that batch.
"""

from collections.abc import Callable, Collection, Iterable, Sequence
from pathlib import Path
from typing import Final

import trio

from consensus.ids import Address, Millis, Network
from node.chain.execution.worker_protocol import Verbs, number_of
from node.chain.follower import Chain
from node.exits import CheckFailedError, UnavailableError
from node.network_spec.payout_config import Payouts
from node.payouts.address_requests.request_files import load_request, request_file, store_request
from node.payouts.address_requests.request_slots import (
    address_spender,
    decode_address,
    fee_share_spender,
    signature_spenders,
)
from node.payouts.batches.batch import PayoutAddress
from node.payouts.batches.inbox import AHEAD_MS
from node.payouts.recipients import known_accounts, recipient_problem
from node.tron.addresses import format_address

PAGE_SLOTS: Final = 2_000
"""The number of allowances per query, kept small so that new blocks are delayed only briefly."""
BEHIND_SLOTS: Final = 30
BEHIND_S: Final = 3_600
"""A chain whose newest block is older than both is not in sync."""


class RequestBook:
    """The requests of all recipients, as this node knows them."""

    def __init__(
        self, network: Network, payouts: Payouts | None, chain: Chain, folder: Path, now: Callable[[], Millis]
    ) -> None:
        self.network = network
        self.payouts = payouts
        self.books = 0 if payouts is None else payouts.books
        self._chain = chain
        self._folder = folder
        self._now = now
        self._one = trio.Lock()

    @property
    def is_behind(self) -> bool:
        """Whether this node's chain is too old to show the present requests."""
        age_slots = self._chain.participant.slot_at(self._now()) - self._chain.participant.head().slot
        return age_slots > BEHIND_SLOTS and age_slots * self._chain.executor.spec.slot_s > BEHIND_S

    async def fee_shares(self, accounts: Sequence[Address]) -> dict[Address, int]:
        """Return the fee shares, in percent, of those accounts that have chosen one."""
        spender = fee_share_spender(self.network)
        shares = map(number_of, await self._allowances([(account, spender) for account in accounts]))
        return {account: share for account, share in zip(accounts, shares, strict=True) if 1 <= share <= 100}

    async def on_chain(self, accounts: Sequence[Address]) -> dict[Address, PayoutAddress]:
        """Return the accounts' address requests in the chain's state."""
        spender = address_spender(self.network, self.books)
        slots = await self._allowances([(account, spender) for account in accounts])
        words = {account: word for account, word in zip(accounts, slots, strict=True) if any(word)}
        halves = await self._allowances(
            [(account, half) for account, word in words.items() for half in signature_spenders(self.network, word)]
        )
        requests = (
            decode_address(self.network, self.books, account, word, first + second)
            for (account, word), first, second in zip(words.items(), halves[::2], halves[1::2], strict=True)
        )
        return {request.account: request for request in requests if request is not None}

    async def stored(self, accounts: Collection[Address]) -> dict[Address, PayoutAddress]:
        """Return the accounts' address requests in this node's files."""

        def load() -> dict[Address, PayoutAddress]:
            requests = (load_request(self._folder, self.network, self.books, account) for account in accounts)
            return {request.account: request for request in requests if request is not None}

        return await trio.to_thread.run_sync(load)

    async def store(self, request: PayoutAddress) -> None:
        """Store a request that this node has just signed."""
        async with self._one:
            await trio.to_thread.run_sync(store_request, self._folder, request)

    async def addresses(
        self, accounts: Sequence[Address], offered: Iterable[PayoutAddress] = ()
    ) -> dict[Address, PayoutAddress]:
        """Return the address requests in force. A withdrawn one names the account's own address.

        `offered` are requests of these accounts whose signatures were verified. Those that are news are stored.
        Raises CheckFailedError or UnavailableError.
        """
        if self.is_behind:
            raise UnavailableError(
                "this node's newest block is over an hour old, so it may not know every recipient's request: "
                "try again when `lucid-node status` shows that it is in sync"
            )
        latest = await self.on_chain(accounts)

        def is_news(request: PayoutAddress) -> bool:
            return request.account not in latest or request.since > latest[request.account].since

        async with self._one:
            for request in (await self.stored(accounts)).values():
                if is_news(request) and request.since <= self._now() + AHEAD_MS:
                    latest[request.account] = request
            for request in offered:
                if request != latest.get(request.account) and (objection := self._objection(request)) is not None:
                    raise CheckFailedError(
                        f"the payout address request of {format_address(request.account)} {objection}: "
                        "ask its owner to run `lucid-node payout set-address ADDRESS` again"
                    )
                if is_news(request):
                    await trio.to_thread.run_sync(store_request, self._folder, request)
                    latest[request.account] = request
        return latest

    async def file_only(self, request: PayoutAddress) -> Path | None:
        """Return the file of a request in force that is not on the chain, and that other nodes may therefore lack."""
        is_recorded = request == (await self.on_chain([request.account])).get(request.account)
        return None if is_recorded else request_file(self._folder, request.account)

    def _objection(self, request: PayoutAddress) -> str | None:
        """Return why a request from a file does not count. Dated in the future, it would outrank its successors."""
        if request.books != self.books:
            return "was made for another treasury of this network"
        if request.since > self._now() + AHEAD_MS:
            return "is dated in the future"
        problem = recipient_problem(request.to, known_accounts(self.payouts))
        return None if problem is None else f"names {format_address(request.to)}, but {problem}"

    async def _allowances(self, pairs: Sequence[tuple[Address, Address]]) -> list[bytes]:
        head = self._chain.head
        words = list[bytes]()
        for at in range(0, len(pairs), PAGE_SLOTS):
            words += await self._chain.executor.ask(Verbs.ALLOWANCES, head, pairs[at : at + PAGE_SLOTS])
        return words
