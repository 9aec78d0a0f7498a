"""Handlers for this node's payout address and fee share, and the task that records them on the chain."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final

import trio

from consensus.ids import Address, Millis
from consensus.records import pack
from consensus.rewards.revenue import FEE_SHARE, FeeRule
from node.chain.contract_calls import approve
from node.chain.follower import Chain
from node.chain.outbox import IN_BLOCK, CallState, Outbox
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.ethereum.secp256k1 import address_of
from node.exits import UnavailableError, UsageError
from node.payouts.address_requests import request_calls
from node.payouts.address_requests import request_calls as calls
from node.payouts.address_requests.request_files import next_date
from node.payouts.address_requests.request_slots import address_orders, fee_share_spender, sign_address
from node.payouts.address_requests.requests import RequestBook
from node.payouts.batches.batch import PayoutAddress
from node.payouts.payrolls.period_close import PayrollCalculator
from node.payouts.recipients import check_on_tron, known_accounts, read_recipient
from node.tron.addresses import format_address
from node.tron.reader import TronSimulator

KEY: Final = "payout request"
RENEWAL: Final = "fee share renewal"
"""The first elements of the keys in the outbox: of the owner's changes, and of calls that only repeat a fee share."""
PATIENCE_SLOTS: Final = 10
PATIENCE_S: Final = 120
"""A call waits for a block for the longer of the two. The change stays queued after that."""


class RequestApi:
    """The requests of this node. `outboxes` includes its former accounts, and `secret` is the present one's key."""

    def __init__(
        self,
        book: RequestBook,
        chain: Chain,
        outboxes: Mapping[Address, Outbox],
        secret: bytes,
        payrolls: PayrollCalculator,
        tron: TronSimulator | None,
        now: Callable[[], Millis],
    ) -> None:
        self._book = book
        self._chain = chain
        self._outboxes = outboxes
        self._secret = secret
        self._account = address_of(secret)
        self._payrolls = payrolls
        self._tron = tron
        self._now = now
        self._one = trio.Lock()
        self._renewed = dict[Address, int]()
        """The last payout period in which each account's fee share was recorded."""

    def register(self, control: ControlServer) -> None:
        control.register(calls.PAYOUT_REQUESTS, self._show)
        control.register(calls.PERIOD_REQUESTS, self._list)
        control.register(calls.SET_PAYOUT_ADDRESS, self._set_address)
        control.register(calls.SET_FEE_SHARE, self._set_fee_share)

    async def run(self) -> None:
        """Keep this node's requests on the chain, until cancelled."""
        while True:
            await self._chain.moved()
            await self.record()

    async def record(self) -> None:
        """Queue an address that was set while the daemon was stopped, and the fee shares once per period."""
        if self._book.payouts is None:
            return
        if self._book.is_behind:
            return  # an old state would be taken for the present one, and overwrite it
        async with self._one:
            await self._publish_address()
            await self._renew_fee_shares()

    # ------------------------------------------------------------------ handlers

    async def _show(self, _request: Request[NoFields]) -> request_calls.OwnRequests:
        return await self._describe()

    async def _list(self, request: Request[request_calls.PeriodRequestsArguments]) -> request_calls.PeriodRequests:
        period = request.args["month"]
        accounts = [entitlement.account for entitlement in (await self._payrolls.known(period)).entitlements()]
        addresses = {
            one.account: one.to for one in (await self._book.addresses(accounts)).values() if one.to != one.account
        }
        shares = await self._book.fee_shares(accounts)
        return {
            "month": period,
            "requests": [
                {
                    "account": format_address(account),
                    "to": format_address(addresses[account]) if account in addresses else None,
                    "fee_share": shares.get(account, FEE_SHARE),
                }
                for account in sorted({*addresses, *shares})
            ],
        }

    async def _set_address(
        self, request: Request[request_calls.SetPayoutAddressArguments]
    ) -> request_calls.SetPayoutAddressResult:
        book = self._book
        account = self._account
        text = request.args["to"]
        to = account if text is None else read_recipient(text, known_accounts(book.payouts))
        if to != account and self._tron is not None and book.payouts is not None:
            with suppress(UnavailableError):  # the address is checked again before each payment
                await check_on_tron(self._tron, book.payouts, to)
        async with self._one:
            since = next_date(self._now(), *await self._own_addresses())
            signed = sign_address(self._secret, book.network, book.books, to, since)
            await book.store(signed)
            await self._publish_address()
        return {**await self._outcome(request), "request": pack(signed).hex()}

    async def _set_fee_share(self, request: Request[request_calls.SetFeeShareArguments]) -> request_calls.OwnRequests:
        percent = request.args["percent"]
        if percent is not None and not 1 <= percent <= 100:
            raise UsageError(f"{percent} is not a fee share: give a whole percentage from 1 to 100")
        async with self._one:
            for account in self._outboxes:  # a former account may still have an amount that is carried over
                self._renewed[account] = self._period()
                await self._send_fee_share(account, percent or 0, KEY)
        return await self._outcome(request)

    async def _outcome(self, request: Request[Any]) -> request_calls.OwnRequests:
        """Wait for the queued changes to be in a block, unless that cannot be expected soon."""
        if request.args.get("wait") is not False:
            await request.progress({"doing": "waiting for a block"})
            slot_s = self._chain.executor.spec.slot_s
            with trio.move_on_after(max(PATIENCE_SLOTS * slot_s, PATIENCE_S)):
                while (states := self._unfinished(self._account)) and CallState.WAITING not in states:
                    await self._chain.moved()
                    await self._outboxes[self._account].settle()
        return await self._describe()

    async def _describe(self) -> request_calls.OwnRequests:
        account = self._account
        stored, recorded = await self._own_addresses()
        is_unpublished = _is_newer(stored, recorded)
        latest = stored if is_unpublished else recorded
        rule = FeeRule(self._payrolls.reference_fee(self._period()), await self._book.fee_shares([account]))
        states = self._unfinished(account)
        return {
            "account": format_address(account),
            "to": None if latest is None or latest.to == account else format_address(latest.to),
            "fee_share": rule.fee_shares.get(account, FEE_SHARE),
            "pending": is_unpublished or bool(states),
            "lacks_coins": CallState.WAITING in states,
            "reference_fee": rule.fee or None,
            "minimum": rule.minimum(account),
        }

    # ------------------------------------------------------------------ the chain

    def _period(self) -> int:
        """Return the payout period of the chain's head, which is the earliest in which a new call can be included."""
        return self._payrolls.period_of(self._chain.participant.head().slot)

    def _unfinished(self, account: Address, kind: str = KEY) -> set[CallState]:
        """Return the states of an account's calls that are not in a block yet."""
        return {status.state for status in self._outboxes[account].statuses_with_prefix((kind,))} - {*IN_BLOCK}

    async def _own_addresses(self) -> tuple[PayoutAddress | None, PayoutAddress | None]:
        """Return this node's request in its own file, and the one on the chain."""
        own = [self._account]
        return (await self._book.stored(own)).get(self._account), (await self._book.on_chain(own)).get(self._account)

    async def _publish_address(self) -> None:
        stored = (await self._book.stored([self._account])).get(self._account)
        if stored is not None and _is_newer(stored, (await self._book.on_chain([self._account])).get(self._account)):
            outbox = self._outboxes[self._account]
            await outbox.delete_finished((KEY,))  # final calls may have been overwritten by a delayed older one
            for at, order in enumerate(address_orders(self._book.network, stored)):
                await outbox.want((KEY, stored.signature, at), order, self._now())

    async def _renew_fee_shares(self) -> None:
        """Record each chosen share again, because a payroll inherits only those of its predecessor's accounts.

        The first payroll of version 2 inherits none, and cannot search earlier periods, which nodes may have pruned.
        """
        period = self._period()
        for account in self._outboxes:
            is_busy = self._unfinished(account) or self._unfinished(account, RENEWAL)
            if self._renewed.get(account) != period and not is_busy:
                if share := (await self._book.fee_shares([account])).get(account):
                    await self._send_fee_share(account, share, RENEWAL)
                self._renewed[account] = period

    async def _send_fee_share(self, account: Address, percent: int, kind: str) -> None:
        outbox = self._outboxes[account]
        await outbox.delete_finished((kind,))
        number = 0
        while outbox.wants(key := (kind, account, number)):
            number += 1
        await outbox.want(key, approve(fee_share_spender(self._book.network), percent), self._now())


def _is_newer(stored: PayoutAddress | None, recorded: PayoutAddress | None) -> bool:
    return stored is not None and (recorded is None or stored.since > recorded.since)
