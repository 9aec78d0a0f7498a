"""Turns a treasury request into contract calls. The preparing node and each signer's node do this independently.

Money leaves only through a router, under an ID that no router pays twice. The IDs of a purpose are numbered in order,
so two orders that were checked against the same books share an ID, and only one of them can take effect.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from itertools import count
from typing import Final, NamedTuple, cast

from consensus.encoding import MalformedError
from consensus.ids import Address, Digest, Network
from consensus.signing import digest
from consensus.time_units import DAY_S, HOUR_S
from node.ethereum.secp256k1 import sign_digest, signer_of_digest
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.network_spec.payout_config import Payouts
from node.payouts.batches.chain_state import read_holders
from node.payouts.books.statement_api import FinalBooks
from node.payouts.multisig.order_calls import RouterKeysAndCaps, TreasuryRequest
from node.payouts.multisig.purposes import Purpose
from node.payouts.multisig.reclaiming import advise_reclaim
from node.payouts.multisig.setup import check_key
from node.payouts.payrolls.payroll import Payroll, part_id, payment_id
from node.payouts.recipients import check_on_tron
from node.text.amounts import format_amount
from node.text.console import format_time
from node.tron import routers
from node.tron.addresses import format_address, parse, parse_recipient
from node.tron.reader import read_balance
from node.tron.router_state import address_at, pending_change, read_router, settings_of, version_of
from node.tron.transactions import ContractCall
from node.tron.worker_client import Tron

PARTS_MAX: Final = 20
"""The most payments in one order. Each is sent only when the previous one is final, which takes a minute."""
ATTESTED_S: Final = 2 * DAY_S
"""How long the KYC attestations of an order are valid, which is longer than the order."""
TRANSFER: Final = "transfer(address,uint256)"


class OrderPlan(NamedTuple):
    """The calls that carry out a request."""

    request: TreasuryRequest
    """The request with its defaults filled in, so that every node plans the same calls."""
    calls: Sequence[ContractCall]
    summary: Sequence[str]
    warnings: Sequence[str] = ()
    recipient: Address | None = None
    """Set if the first call funds a router and the others pay this address."""


def move_id(network: Network, purpose: Purpose, number: int) -> Digest:
    """Return the ID of a purpose's payment with the given number, counted from 0."""
    return digest("treasury move", network, number.to_bytes(8, "big") + purpose.encode())


def describe_change(old: routers.RouterSettings, new: routers.RouterSettings) -> list[str]:
    """Return one sentence for each key or cap that differs."""
    names = ("compliance key", "pauser", "cap per payment", "daily cap", "daily cap per recipient")

    def shown(settings: routers.RouterSettings) -> list[str]:
        keys = map(format_address, (settings.compliance, settings.pauser))
        return [*keys, *(f"{format_amount(cap)} USDT" for cap in settings.caps)]

    pairs = zip(names, shown(old), shown(new), strict=True)
    return [f"The {name} changes from {was} to {now}." for name, was, now in pairs if was != now]


def keys_and_caps(settings: routers.RouterSettings) -> RouterKeysAndCaps:
    """Return the routers' settings as requests and results name them."""
    return {
        "compliance": format_address(settings.compliance),
        "pauser": format_address(settings.pauser),
        "payment_cap": settings.caps.payment,
        "daily_cap": settings.caps.day,
    }


def names_change(request: TreasuryRequest, settings: routers.RouterSettings) -> bool:
    """Return whether a request to cancel a change is meant for these settings. One that names none is for any."""
    return all(request.get(name, value) == value for name, value in keys_and_caps(settings).items())


class OrderPlanner:
    """Plans treasury orders.

    `address_of` returns where a holder wants to be paid, `check_routers` raises CommandError while former routers could
    repeat a payment, and `keys` are the node's accounts.
    """

    def __init__(
        self,
        network: Network,
        payouts: Payouts,
        tron: Tron,
        *,
        books: Callable[[], Awaitable[FinalBooks]],
        payroll: Callable[[int], Awaitable[Payroll]],
        address_of: Callable[[Address], Awaitable[Address]],
        check_routers: Callable[[], Awaitable[None]],
        keys: Mapping[Address, bytes],
    ) -> None:
        self._network = network
        self._payouts = payouts
        self._tron = tron
        self.books = books
        self._payroll = payroll
        self._address_of = address_of
        self._check_routers = check_routers
        self._keys = keys

    async def plan(self, request: TreasuryRequest) -> OrderPlan:
        """Check a request against the books and TRON, and return its calls. Raises CommandError."""
        if (amount := request.get("amount")) is not None and amount <= 0:
            raise UsageError("the amount must be above 0")
        match request:
            case {"action": "move", "purpose": str(purpose), "to": str(to)} if purpose in list(Purpose):
                return await self._move(request, Purpose(purpose), parse_recipient(to))
            case {"action": "pay", "month": int(period), "account": str(account)} if period >= 0:
                return await self._pay(request, period, parse(account))
            case {"action": "reclaim", "router": str(router)}:
                return await self._reclaim(request, parse(router))
            case {"action": "propose"}:
                return await self._propose(request)
            case {"action": "apply" | "cancel"}:
                return await self._conclude(request)
            case _:
                raise UsageError("this request lacks a valid argument for its action: see `lucid-node treasury --help`")

    def _call(self, contract: Address, data: bytes) -> ContractCall:
        return ContractCall(self._payouts.treasury, contract, data)

    # ------------------------------------------------------------------ payments

    async def _move(self, request: TreasuryRequest, purpose: Purpose, to: Address) -> OrderPlan:
        await check_on_tron(self._tron, self._payouts, to)
        await self._check_routers()
        books = await self.books()
        available = books.available[purpose]
        amount = request.get("amount") or available
        reason = routers.PayoutReason[purpose.name]
        router = self._payouts.router
        cap, room = await self._limits(router, to)
        warnings = []
        # Only the first part is compared, because an interrupted order may have paid no other.
        if (to, min(amount, cap), reason) in {payment[1:] for payment in books.payments.values()}:
            repeated = f"{format_address(to)} has already received {format_amount(min(amount, cap))} USDT for {purpose}"
            if request.get("amount") and not request.get("again"):
                raise CheckFailedError(f"{repeated}: see `lucid-node treasury statement`; to pay again, add --again")
            warnings.append(repeated)
        if not 0 < amount <= available:
            raise CheckFailedError(
                f"the books allow {format_amount(available)} USDT for {purpose}: see `lucid-node treasury statement`"
            )
        if amount > room:
            raise UnavailableError(
                f"the router's caps allow one order of {format_amount(room)} USDT today: move the rest later, "
                "or raise the caps with `lucid-node treasury propose`"
            )
        first = next(number for number in count() if move_id(self._network, purpose, number) not in books.payments)
        payments = [
            routers.Disbursement(move_id(self._network, purpose, number), to, part, reason)
            for number, part in enumerate(_parts(amount, cap), first)
        ]
        if await self._is_paid(payments[0].id):
            raise UnavailableError(f"another payment for {purpose} is not final yet: try again in a minute")
        summary = [
            f"The treasury pays {format_amount(amount)} USDT for {purpose} to {format_address(to)}.",
            f"The books allow {format_amount(available)} USDT; {format_amount(available - amount)} remain.",
        ]
        calls = [await self._funding(router, amount), *(self._call(router, routers.disburse(one)) for one in payments)]
        return OrderPlan(request | {"amount": amount, "again": bool(warnings)}, calls, summary, warnings, to)

    async def _pay(self, request: TreasuryRequest, period: int, account: Address) -> OrderPlan:
        who = format_address(account)
        due = next((one for one in (await self._payroll(period)).entitlements() if one.account == account), None)
        if due is None:
            raise CheckFailedError(
                f"{who} is due no payment for period {period}: see `lucid-node payroll show {period}`"
            )
        name = payment_id(self._network, period, account)
        made = (await self.books()).payments
        first = next(number for number in count() if part_id(name, number) not in made)
        rest = due.gross - sum(made[part_id(name, number)].amount for number in range(first))
        if rest <= 0 or await self._is_paid(part_id(name, first)):
            raise CheckFailedError(
                f"{who} has been paid for period {period}, or a payment is under way: "
                "see `lucid-node treasury statement`"
            )
        to = await self._address_of(account)
        await check_on_tron(self._tron, self._payouts, to)
        router = self._payouts.kyc_router if due.is_worker else self._payouts.router
        cap, room = await self._limits(router, to)
        amount = request.get("amount") or min(rest, room)
        if amount > rest:
            raise CheckFailedError(f"{who} is due only {format_amount(rest)} USDT for period {period}")
        if not 0 < amount <= room:
            raise UnavailableError(
                f"the router's caps allow {format_amount(room)} USDT today: create the order again after midnight UTC"
            )
        payments = [
            routers.Disbursement(part_id(name, number), to, part, routers.PayoutReason.MANUAL)
            for number, part in enumerate(_parts(amount, cap), first)
        ]
        request = request | {"amount": amount}
        if due.is_worker:
            request, data = await self._attested(request, payments)
        else:
            data = [routers.disburse(payment) for payment in payments]
        summary = [f"The treasury pays {format_amount(amount)} USDT that {who} is due for payout period {period}."]
        if to != account:
            summary.append(f"That account has asked to be paid at {format_address(to)}.")
        later = f"{format_amount(rest - amount)} USDT remain due, which no batch will pay: create another order later"
        calls = [await self._funding(router, amount), *(self._call(router, one) for one in data)]
        return OrderPlan(request, calls, summary, [later] if amount < rest else [], to)

    async def _attested(
        self, request: TreasuryRequest, payments: Sequence[routers.Disbursement]
    ) -> tuple[TreasuryRequest, list[bytes]]:
        """Return the request with the compliance key's attestations, and the calls to the KYC router."""
        router = self._payouts.kyc_router
        key = await address_at(self._tron, router, "compliance()")
        try:
            kyc = Digest(bytes.fromhex(request.get("kyc", "")))
            signatures = [bytes.fromhex(signature) for signature in request.get("attestations", ())]
        except ValueError as error:
            raise UsageError("this order's KYC attestation is damaged: create a new order") from error
        if len(kyc) != 32 or not (signatures or key in self._keys):
            raise CheckFailedError(
                "a payment to a node operator needs a KYC attestation: create it with --kyc REFERENCE, "
                f"on the node that has the compliance key {format_address(key)}"
            )
        now_s = (await self._tron.newest()).time // 1000
        until_s = request.get("attested_until_s", now_s + ATTESTED_S)
        if not now_s < until_s <= routers.UNLIMITED:
            raise CheckFailedError("the KYC attestation has expired: create a new order")
        digests = [routers.attestation(self._payouts.tron, router, payment, kyc, until_s) for payment in payments]
        signatures = signatures or [sign_digest(self._keys[key], one) for one in digests]
        try:
            signers = {signer_of_digest(*pair) for pair in zip(digests, signatures, strict=True)}
        except (MalformedError, ValueError):
            signers = set()
        if signers != {key}:
            raise CheckFailedError(
                f"the compliance key {format_address(key)} has not attested these payments: create a new order"
            )
        data = [
            routers.disburse_kyc(payment, routers.Attestation(kyc, until_s, signature))
            for payment, signature in zip(payments, signatures, strict=True)
        ]
        return request | {"attested_until_s": until_s, "attestations": [one.hex() for one in signatures]}, data

    async def _limits(self, router: Address, to: Address) -> tuple[int, int]:
        """Return a router's cap per payment, and the most that one order can pay an address today."""
        if (await read_router(self._tron, router, "paused()", ["bool"]))[0]:
            raise UnavailableError("the router is paused: its pauser can run `lucid-node payout pause --resume`")
        (cap,) = await read_router(self._tron, router, "paymentCap()", ["uint64"])
        left = await read_router(self._tron, router, "leftToday(address)", ["uint256", "uint256"], to)
        return cap, min(PARTS_MAX * cap, *left)

    async def _is_paid(self, name: Digest) -> bool:
        """Return whether a router has paid an ID, even in a block that is not solid and so not in the books."""
        both = (self._payouts.router, self._payouts.kyc_router)
        return any([(await read_router(self._tron, one, "paid(bytes32)", ["bool"], name))[0] for one in both])

    async def _funding(self, router: Address, amount: int) -> ContractCall:
        """Return the transfer of the whole amount to the router, whose own balance may belong to a batch."""
        has = (await read_holders(self._tron, self._payouts, []))[self._payouts.treasury].balance
        if has < amount:
            held = {one: await read_balance(self._tron, self._payouts.usdt, one) for one in self._payouts.all_routers}
            advice = "; ".join(advise_reclaim(held)) or "see `lucid-node treasury statement`"
            raise UnavailableError(f"the treasury itself holds only {format_amount(has)} USDT: {advice}")
        return self._call(self._payouts.usdt, routers.call(TRANSFER, router, amount))

    # ------------------------------------------------------------------ routers

    async def _reclaim(self, request: TreasuryRequest, router: Address) -> OrderPlan:
        name = format_address(router)
        if router not in self._payouts.all_routers:
            raise UsageError(f"{name} is not a router of this treasury: `lucid-node treasury routers` lists them")
        has = await read_balance(self._tron, self._payouts.usdt, router)
        amount = request.get("amount") or has
        if not 0 < amount <= has:
            raise CheckFailedError(
                f"the router {name} holds {format_amount(has)} USDT: `lucid-node treasury routers` shows all balances"
            )
        summary = [f"The router {name} returns {format_amount(amount)} of its {format_amount(has)} USDT."]
        in_use = [] if router in self._payouts.former_routers else ["payments that count on these funds will fail"]
        return OrderPlan(request | {"amount": amount}, [self._call(router, routers.reclaim(amount))], summary, in_use)

    async def _changeable(self) -> routers.RouterSettings:
        """Return the settings in force. Raises CheckFailedError if they can never change."""
        if await version_of(self._tron, self._payouts.router) == 1:
            raise CheckFailedError(
                "these routers are of version 1, whose keys and caps cannot change: "
                "the network's author can replace them with `lucid-node payout migrate`"
            )
        return await settings_of(self._tron, self._payouts.kyc_router)

    async def _propose(self, request: TreasuryRequest) -> OrderPlan:
        old = await self._changeable()
        if await pending_change(self._tron, self._payouts.router) is not None:
            raise CheckFailedError("a change is already pending: `lucid-node treasury routers` shows it")
        compliance, pauser = (
            present if text is None else parse(text)
            for text, present in ((request.get("compliance"), old.compliance), (request.get("pauser"), old.pauser))
        )
        payment, day = (
            present if cap is None else cap
            for cap, present in (
                (request.get("payment_cap"), old.caps.payment),
                (request.get("daily_cap"), old.caps.day),
            )
        )
        if not 0 < min(payment, day) <= max(payment, day) <= routers.UNLIMITED:
            raise UsageError(f"a cap must be above 0 and at most {format_amount(routers.UNLIMITED)} USDT")
        new = routers.RouterSettings(compliance, pauser, old.caps._replace(payment=payment, day=day))
        if new == old:
            raise UsageError(
                "this would change nothing: give a new --compliance, --pauser, --max-payment or --max-daily"
            )
        for key in sorted({compliance, pauser} - {old.compliance, old.pauser}):
            await check_key(self._tron, key, self._payouts.treasury, self._payouts.treasury)
        summary = [
            f"The treasury proposes a change, which it can apply after {routers.CHANGE_DELAY_S // HOUR_S} hours."
        ]
        call = self._call(self._payouts.router, routers.call(routers.PROPOSE_CHANGE, *new.words))
        return OrderPlan(request, [call], summary + describe_change(old, new))

    async def _conclude(self, request: TreasuryRequest) -> OrderPlan:
        """Plan to apply or cancel the pending change."""
        old = await self._changeable()
        router = self._payouts.router
        pending = await pending_change(self._tron, router)
        if pending is None:
            raise CheckFailedError("no change of the routers is pending: see `lucid-node treasury routers`")
        changes = describe_change(old, pending.settings)
        if request["action"] == "cancel":
            # The call names no change, so a second order for an earlier change would cancel this one.
            if not names_change(request, pending.settings):
                raise CheckFailedError("this order is for an earlier change: see `lucid-node treasury routers`")
            request = cast(TreasuryRequest, {**request, **keys_and_caps(pending.settings)})
            summary = ["The treasury cancels the pending change, so that none of this happens:", *changes]
            return OrderPlan(request, [self._call(router, routers.CANCEL_CHANGE)], summary)
        if (await self._tron.newest()).time < pending.due_s * 1000:
            raise UnavailableError(f"the change is not due yet: apply it after {format_time(pending.due_s * 1000)}")
        call = self._call(router, routers.call(routers.APPLY_CHANGE, *pending.settings.words))
        is_new_key = pending.settings.compliance != old.compliance
        warnings = ["batches that the old compliance key has attested must be prepared again"] if is_new_key else []
        return OrderPlan(request, [call], ["The treasury applies the pending change.", *changes], warnings)


def _parts(amount: int, cap: int) -> list[int]:
    return [min(cap, amount - done) for done in range(0, amount, cap)]
