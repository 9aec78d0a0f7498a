"""What this node's own accounts have on TRON, and have done there: USDT and TRX sent on, TRX staked for energy.

    `look`: what it would take ──→ the owner says yes to that ──→ signed ──→ outbox ──→ in a block that stays

Asked again by the same name it is the same transaction, whatever died meanwhile. Source: docs/protocol.md §8.
"""

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

from consensus.ids import Address, Digest, keccak256
from node.control.server import Control, Request
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.net.nursery import together
from node.network_spec.payout_config import Payouts
from node.payouts.prepare import balance
from node.secp256k1 import sign_digest
from node.tron import routers
from node.tron.addresses import parse, written
from node.tron.fees import TRX, TronFee, fee_of, limit_of
from node.tron.outbox import AlreadySentError, TronOutbox
from node.tron.responses import BlockAt, OutcomeState, Prices, TronAccount
from node.tron.transactions import (
    ContractCall,
    Delegate,
    FreezeTrx,
    Operation,
    SignedTransaction,
    Staked,
    TrxTransfer,
    Undelegate,
    UnfreezeTrx,
    WithdrawUnfrozen,
    draft,
    read,
    txid,
)
from node.tron.worker_client import Tron
from node.wallet.describe_transaction import USDT as TOKEN
from node.wallet.describe_transaction import meaning

WALLET: Final = "wallet"
"""What the outbox knows these transactions by, with a name that whoever asks has given."""
LIVES_MS: Final = 600_000
"""So long a transaction may wait for a block; until then nothing else is sent in its place."""
ORDERS_MAX: Final = 10
STRANGER: Final = Address(keccak256(b"has never had USDT")[12:])
USDT: Final = 1_000_000
_TRANSFER: Final = "transfer(address,uint256)"


class _Order(NamedTuple):
    """What is to be done, and what is said of it."""

    operation: Operation
    needs: int
    """Sun that the account has to have besides the fee."""
    amount: int
    energy: int = 0
    activates: bool = False
    """Whether it brings an account to life, which costs more."""


def asked(tron: Tron | None, outbox: TronOutbox | None) -> tuple[Tron, TronOutbox]:
    """What asks TRON and sends to it; raises Usage where the settings name no node of it."""
    if tron is None or outbox is None:
        raise UsageError(
            "this node asks no node of TRON: name two, of different operators, under [tron] in config.toml, and start it anew"
        )
    return tron, outbox


class TronPurse:
    """Accounts on TRON by their keys, that of now first; without TRON every call says what is missing."""

    def __init__(
        self, tron: Tron | None, outbox: TronOutbox | None, payouts: Payouts | None, keys: Mapping[Address, bytes]
    ) -> None:
        (self._me, self._secret), *former = keys.items()
        self._known = tron, outbox, payouts
        self._former = {one: TronPurse(tron, outbox, payouts, {one: key}) for one, key in former}
        orders = self._withdraw, self._send_trx, self._stake, self._unstake, self._claim, self._lend, self._take_back
        self._orders: Mapping[str, Callable[[TronAccount, int | None, Address | None], Awaitable[_Order]]] = {
            one.__name__.strip("_"): one for one in orders
        }

    def offer(self, control: Control) -> None:
        """Add the calls to the table."""
        control.add("tron_account", self._account)
        control.add("tron_order", self._order)

    def _parts(self) -> tuple[Tron, TronOutbox, Payouts]:
        tron, outbox, payouts = self._known
        if payouts is None:
            raise UsageError("this network pays nothing out: its file names no TRON")
        return *asked(tron, outbox), payouts

    # ------------------------------------------------------------------ looking

    async def _usdt(self, account: Address) -> int:
        tron, _, payouts = self._parts()
        return await balance(tron, payouts, account)

    async def _account(self, _request: Request) -> Mapping[str, Any]:
        """What the account has, and what sending USDT would cost it now."""
        me, (tron, outbox, payouts) = self._me, self._parts()
        (has, prices, newest), usdt = await together(partial(tron.standing, me), partial(self._usdt, me))
        payer = me if usdt else payouts.treasury
        costs = {}
        for whom, to in (("holder", payer), ("stranger", STRANGER)):
            data = routers.call(_TRANSFER, to, 1)
            tried = await tron.view(payouts.usdt, data, payer)
            call = _Order(ContractCall(self._me, payouts.usdt, data), 0, 1, tried.energy)
            costs[whom] = None if tried.refusal else self._drafted(call, has, prices, newest)[1]._asdict()
        return {
            "address": written(self._me),
            "account": me,
            "usdt": usdt,
            **has._asdict(),
            "owner_permission": None,
            "actives": len(has.actives),
            "energy_a_trx": has.energy_a_trx,
            "payment": costs,
            "unfreeze_days": prices.unfreeze_days,
            "waiting": _waiting(outbox),
            "orders": _orders(outbox, payouts),
            "former": [found for one in self._former.values() if (found := await one._left()) is not None],
            "alone": tron.alone,
        }

    async def _left(self) -> Mapping[str, Any] | None:
        """What an account that was replaced still has; None for nothing."""
        has, usdt = await together(partial(self._parts()[0].account, self._me), partial(self._usdt, self._me))
        staked = sum((*has.staked, *has.lent, *(sun for sun, _ in has.unfreezing)))
        found = {"address": written(self._me), "usdt": usdt, "sun": has.sun, "staked": staked}
        return found if usdt or has.sun or staked else None

    # ------------------------------------------------------------------ doing

    async def _order(self, request: Request) -> Mapping[str, Any]:
        """Have something done, and wait until it is for good; with `look` only what it would take."""
        tron, outbox, _ = self._parts()
        if (account := request.args.get("from")) is not None and (chosen := parse(str(account))) != self._me:
            if chosen not in self._former:
                raise UsageError(f"this node has no key of {written(chosen)}: `lucid-node wallet` shows its accounts")
            return await self._former[chosen]._order(request)
        does, amount, to = (request.args.get(name) for name in ("do", "amount", "to"))
        order = self._orders.get(str(does))
        if order is None or not (amount is None or (isinstance(amount, int) and amount > 0)):
            raise UsageError(f"an order does one of {', '.join(self._orders)}, with an amount above 0")
        whom = None if to is None else parse(request.text("to"))
        name = (WALLET, request.text("name", ""))
        if request.args.get("look") is not True and outbox.status(name) is not None:
            return await self._seen_to(request, name)
        has, prices, newest = await tron.standing(self._me)
        wanted = await order(has, amount, whom)
        raw, fee = self._drafted(wanted, has, prices, newest)
        told = {"do": does, "amount": wanted.amount, "from": written(self._me), **fee._asdict(), "alone": tron.alone}
        if whom is not None:
            told["to"] = written(whom)
        self._check_funds(wanted, has, fee)
        if request.args.get("look") is True:
            a_day = {"energy_a_trx": has.energy_a_trx, "energy_price": prices.energy}
            return {**told, **a_day, "waiting": _waiting(outbox), "unfreeze_days": prices.unfreeze_days}
        most = request.args.get("most")
        if not isinstance(most, int) or not name[1]:
            raise UsageError("an order has a name, and the most that it may cost, in sun")
        if fee.sun > most:
            raise CheckFailedError(
                f"it would cost {_trx(fee.sun)} TRX by now, and {_trx(most)} were agreed to: nothing was sent"
            )
        with suppress(AlreadySentError):  # somebody has asked for the same at the same time
            await outbox.put({name: SignedTransaction(raw, (sign_digest(self._secret, txid(raw)),))})
        return {**told, **await self._seen_to(request, name)}

    async def _seen_to(self, request: Request, name: tuple[str, str]) -> Mapping[str, Any]:
        """What has become of a transaction, once that is certain."""
        _, outbox, _ = self._parts()
        while (done := outbox.status(name)) is not None and done.state is OutcomeState.WAITING:
            await request.progress({"txid": done.txid, "refused": outbox.refusals.get(name)})
            await outbox.moved()
        assert done is not None
        match done.state:
            case OutcomeState.EXPIRED:
                why = outbox.refusals.get(name, "no block took it in time")
                raise UnavailableError(f"nothing was sent, and nothing will be ({why}): try again")
            case OutcomeState.FAILED:
                raise UnavailableError(
                    f"TRON changed nothing, and took {_trx(done.fee)} TRX for trying ({done.reason})"
                )
            case _:
                return {"txid": done.txid, "block": done.block, "sun": done.fee, "energy": done.energy}

    def _drafted(self, wanted: _Order, has: TronAccount, prices: Prices, newest: BlockAt) -> tuple[bytes, TronFee]:
        limit = limit_of(wanted.energy, prices)
        raw = draft(wanted.operation, newest.ref, newest.time, newest.time + LIVES_MS, limit)
        return raw, fee_of(raw, has, prices, energy=wanted.energy, activates=wanted.activates)

    def _check_funds(self, wanted: _Order, has: TronAccount, fee: TronFee) -> None:
        lacks = wanted.needs + fee.sun - has.sun
        if lacks > 0:
            raise UnavailableError(
                f"this takes {_trx(wanted.needs + fee.sun)} TRX, and the account has {_trx(has.sun)}: "
                f"send {_trx(-(-lacks // TRX) * TRX)} TRX to {written(self._me)} first"
            )

    # ------------------------------------------------------------------ orders

    async def _withdraw(self, _has: TronAccount, amount: int | None, to: Address | None) -> _Order:
        tron, _, payouts = self._parts()
        if to is None:
            raise UsageError("USDT go to an address: name one that is yours")
        if to in {self._me, payouts.usdt, payouts.router, payouts.kyc_router, payouts.treasury}:
            raise UsageError(
                f"{written(to)} is no place to send your USDT: it is the account itself, or a contract of the payouts"
            )
        usdt = await self._usdt(self._me)
        amount = usdt if amount is None else amount
        if not 0 < amount <= usdt:
            asked = "" if amount == usdt else f", and {amount / USDT:.6f} were asked for"
            raise UnavailableError(f"{written(self._me)} has {usdt / USDT:.6f} USDT{asked}")
        data = routers.call(_TRANSFER, to, amount)
        tried = await tron.view(payouts.usdt, data, self._me)
        if tried.refusal is not None:
            raise UnavailableError(f"the token refuses this transfer ({tried.refusal}): its issuer can freeze accounts")
        return _Order(ContractCall(self._me, payouts.usdt, data), 0, amount, tried.energy)

    async def _send_trx(self, has: TronAccount, amount: int | None, to: Address | None) -> _Order:
        """All of them are what is left once the fee is paid."""
        tron, _, _ = self._parts()
        to = _whom(to)
        if to == self._me:
            raise UsageError(f"{written(to)} is the account itself: name another one")
        whole = _Order(TrxTransfer(self._me, to, has.sun), 0, has.sun, activates=not (await tron.account(to)).exists)
        if amount is None:
            amount = has.sun - self._drafted(whole, has, await tron.prices(), await tron.newest())[1].sun
        if amount <= 0:
            raise UnavailableError(
                f"{written(self._me)} has {_trx(has.sun)} TRX: that is not more than sending them takes"
            )
        return whole._replace(operation=TrxTransfer(self._me, to, amount), needs=amount, amount=amount)

    async def _stake(self, _has: TronAccount, amount: int | None, _to: Address | None) -> _Order:
        amount = _given(amount)
        return _Order(FreezeTrx(self._me, amount, Staked.ENERGY), amount, amount)

    async def _unstake(self, has: TronAccount, amount: int | None, _to: Address | None) -> _Order:
        staked = has.staked[Staked.ENERGY]
        amount = staked if amount is None else amount
        if not 0 < amount <= staked:
            raise UnavailableError(f"{_trx(staked)} TRX are staked for energy, and not lent: that is the most")
        return _Order(UnfreezeTrx(self._me, amount, Staked.ENERGY), 0, amount)

    async def _claim(self, has: TronAccount, _amount: int | None, _to: Address | None) -> _Order:
        tron, _, _ = self._parts()
        now = (await tron.newest()).time
        if ready := sum(sun for sun, at in has.unfreezing if at <= now):
            return _Order(WithdrawUnfrozen(self._me), 0, ready)
        raise UnavailableError(
            f"no TRX are ready: {_trx(sum(sun for sun, _ in has.unfreezing))} are on their way back, as `lucid-node wallet` shows"
        )

    async def _lend(self, has: TronAccount, amount: int | None, to: Address | None) -> _Order:
        amount, to = _given(amount), _whom(to)
        if amount > has.staked[Staked.ENERGY]:
            raise UnavailableError(
                f"{_trx(has.staked[Staked.ENERGY])} TRX are staked for energy, and not lent: that is the most"
            )
        if not (await self._parts()[0].account(to)).exists:
            raise UnavailableError(
                f"{written(to)} can borrow nothing: an account begins on TRON when it first gets TRX"
            )
        return _Order(Delegate(self._me, Staked.ENERGY, amount, to), 0, amount)

    async def _take_back(self, has: TronAccount, amount: int | None, to: Address | None) -> _Order:
        amount, to = _given(amount), _whom(to)
        if amount > has.lent[Staked.ENERGY]:
            raise UnavailableError(f"{_trx(has.lent[Staked.ENERGY])} TRX of stakes are lent: that is the most")
        return _Order(Undelegate(self._me, Staked.ENERGY, amount, to), 0, amount)


def _waiting(outbox: TronOutbox) -> list[Digest]:
    """What the owner has asked for already, and may not have seen the end of."""
    return [one.txid for one in outbox.beginning((WALLET,)).values() if one.state is OutcomeState.WAITING]


def _orders(outbox: TronOutbox, payouts: Payouts) -> list[Mapping[str, Any]]:
    """What the owner asked for last, the youngest first, and what has become of it."""
    rows = sorted(outbox.beginning((WALLET,)).items(), key=lambda one: -read(one[1].raw).expires_ms)
    return [
        {
            "txid": row.txid,
            "at": read(row.raw).expires_ms - LIVES_MS,
            "does": meaning(row.raw, {payouts.usdt: TOKEN}).does,
            "state": row.state.name.lower(),
            "reason": outbox.refusals.get(key) or row.reason,
        }
        for key, row in rows[:ORDERS_MAX]
    ]


def _given(amount: int | None) -> int:
    if amount is None:
        raise UsageError("name an amount of TRX")
    return amount


def _whom(to: Address | None) -> Address:
    if to is None:
        raise UsageError("name the other account")
    return to


def _trx(sun: int) -> str:
    return f"{sun // TRX}.{sun % TRX:06}".rstrip("0").rstrip(".")
