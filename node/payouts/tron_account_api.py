"""Handlers for the node's own TRON accounts: balances, USDT and TRX transfers, and staking TRX for energy.

    `look` reports the cost ──→ the owner confirms ──→ signed ──→ outbox ──→ in a solidified block

Repeating an order with the same name refers to the same transaction, even after a crash.

Source: docs/internals/protocol.md §8.
"""

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from consensus.encoding import MalformedError
from consensus.ids import Address, keccak256
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.ethereum.secp256k1 import sign_digest
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.network_spec.payout_config import Payouts
from node.payouts import calls
from node.payouts.calls import (
    CheckTransactionArguments,
    CheckTransactionResult,
    FeeEstimate,
    FormerTronAccount,
    RecentOrder,
    TronAccountSummary,
    TronOrderArguments,
    TronOrderResult,
)
from node.payouts.recipients import check_on_tron, check_recipient, code_at, known_accounts
from node.payouts.transaction_review import transaction_problem_on_tron
from node.runtime.nursery import run_concurrently
from node.text.amounts import TRX, format_amount
from node.tron import routers
from node.tron.addresses import format_address, parse, parse_recipient
from node.tron.fees import TronFee, check_balance, fee_of, limit_of, out_of_time, required_sun
from node.tron.outbox import AlreadySentError, TronOutbox
from node.tron.reader import energy_to_empty, read_balance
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
from node.wallet.describe_transaction import describe_transaction

WALLET: Final = "wallet"
"""The prefix of the outbox keys of these transactions. The rest of the key is the name chosen by the caller."""
LIVES_MS: Final = 600_000
"""The lifetime of a transaction. No replacement is sent before it expires."""
ORDERS_MAX: Final = 10
UNSTAKINGS_MAX: Final = 32
"""The most unstakings in progress that TRON allows (java-tron 4.8.0, UnfreezeBalanceV2Actuator)."""
STRANGER: Final = Address(keccak256(b"has never had USDT")[12:])
NO_NODES: Final = (
    "no TRON node is configured: ask the network's author to run `lucid-node payout suggest-nodes URL`, or list two, "
    "from different operators, under [tron] in config.toml, then restart the node"
)
NO_OWN_NODES: Final = (
    "no TRON node is configured, and any that the network's author suggests serve only this node's own pay: list two, "
    "from different operators, under [tron] in config.toml, then restart the node"
)
_TRANSFER: Final = "transfer(address,uint256)"


class _Order(NamedTuple):
    """A TRON operation, with the figures needed to estimate and report its cost."""

    operation: Operation
    needs: int
    """The balance in sun that the operation requires in addition to the fee."""
    amount: int
    energy: int = 0
    activates: bool = False
    """Whether the operation activates a new account, which costs extra."""
    emptied: int = 0
    """The extra energy if the recipient empties its account first."""


def require_tron(tron: Tron | None, outbox: TronOutbox | None) -> tuple[Tron, TronOutbox]:
    """Return the TRON client and outbox. Raises UsageError if no TRON node is configured."""
    if tron is None or outbox is None:
        raise UsageError(NO_OWN_NODES)
    return tron, outbox


class TronAccountApi:
    """The handlers for the node's TRON accounts. `keys` has the current account first.

    If TRON or payouts are not configured, every call fails with a message that says so. With `is_suggested`, the
    network's author has chosen the TRON nodes, so they vouch for nothing that a signer is about to sign.
    """

    def __init__(
        self,
        tron: Tron | None,
        outbox: TronOutbox | None,
        payouts: Payouts | None,
        keys: Mapping[Address, bytes],
        *,
        is_suggested: bool = False,
    ) -> None:
        self._is_suggested = is_suggested
        (self._me, self._secret), *former = keys.items()
        self._known = tron, outbox, payouts
        self._former = {address: TronAccountApi(tron, outbox, payouts, {address: key}) for address, key in former}
        orders = self._withdraw, self._send_trx, self._stake, self._unstake, self._claim, self._lend, self._take_back
        self._orders: Mapping[str, Callable[[TronAccount, int | None, Address | None], Awaitable[_Order]]] = {
            order.__name__.strip("_"): order for order in orders
        }

    def register(self, control: ControlServer) -> None:
        control.register(calls.TRON_ACCOUNT, self._account)
        control.register(calls.TRON_ORDER, self._order)
        control.register(calls.CHECK_TRANSACTION, self._check_transaction)

    def _parts(self) -> tuple[Tron, TronOutbox, Payouts]:
        tron, outbox, payouts = self._known
        if payouts is None:
            raise UsageError("this network makes no payouts: its network file has no TRON settings")
        if tron is None or outbox is None:
            raise UsageError(NO_NODES)
        return tron, outbox, payouts

    # ------------------------------------------------------------------ queries

    async def _usdt(self, account: Address) -> int:
        tron, _, payouts = self._parts()
        return await read_balance(tron, payouts.usdt, account)

    async def _account(self, _request: Request[NoFields]) -> TronAccountSummary:
        """Return the account's balances and the current cost of sending USDT."""
        me, (tron, outbox, payouts) = self._me, self._parts()
        (has, prices, newest), usdt = await run_concurrently(partial(tron.fetch_context, me), partial(self._usdt, me))
        payer = me if usdt else payouts.treasury
        costs = dict[str, FeeEstimate | None]()
        for whom, to in (("holder", payer), ("stranger", STRANGER)):
            data = routers.call(_TRANSFER, to, 1)
            tried = await tron.view(payouts.usdt, data, payer)
            call = _Order(ContractCall(self._me, payouts.usdt, data), 0, 1, tried.energy)
            costs[whom] = None if tried.refusal else _estimate(self._draft(call, has, prices, newest)[1])
        return {
            "address": format_address(self._me),
            "account": me.hex(),
            "usdt": usdt,
            "exists": has.exists,
            "sun": has.sun,
            "energy": has.energy,
            "bandwidth": has.bandwidth,
            "free_bandwidth": has.free_bandwidth,
            "staked": list(has.staked),
            "lent": list(has.lent),
            "unfreezing": [list(pair) for pair in has.unfreezing],
            "total_energy": has.total_energy,
            "total_staked": has.total_staked,
            "owner_permission": None,
            "actives": len(has.actives),
            "energy_a_trx": has.energy_a_trx,
            "payment": costs,
            "unfreeze_days": prices.unfreeze_days,
            "waiting": _waiting(outbox),
            "orders": _orders(outbox, payouts),
            "orders_total": len(outbox.with_prefix((WALLET,))),
            "former": [
                left for former in self._former.values() if (left := await former._remaining_balances()) is not None
            ],
            "alone": tron.alone,
        }

    async def _check_transaction(self, request: Request[CheckTransactionArguments]) -> CheckTransactionResult:
        """Check the addresses in a transaction that someone is about to sign."""
        tron, _, payouts = self._parts()
        if self._is_suggested:
            raise UsageError(NO_OWN_NODES)
        try:
            raw = bytes.fromhex(request.args["raw"])
            read(raw)
        except (MalformedError, ValueError) as error:
            raise UsageError(f"not a valid TRON transaction ({error})") from error
        return {"problem": await transaction_problem_on_tron(tron, payouts, raw)}

    async def _remaining_balances(self) -> FormerTronAccount | None:
        """Return the balances left in an account that this node used before a key rotation, or None if it is empty."""
        has, usdt = await run_concurrently(partial(self._parts()[0].account, self._me), partial(self._usdt, self._me))
        staked = sum((*has.staked, *has.lent, *(sun for sun, _ in has.unfreezing)))
        left: FormerTronAccount = {"address": format_address(self._me), "usdt": usdt, "sun": has.sun, "staked": staked}
        return left if usdt or has.sun or staked else None

    # ------------------------------------------------------------------ sending

    async def _order(self, request: Request[TronOrderArguments]) -> TronOrderResult:
        """Execute a wallet operation, such as a withdrawal, and wait until it is final.

        With the argument `look`, only report the cost.
        """
        tron, outbox, _ = self._parts()
        if (account := request.args.get("from")) is not None and (chosen := parse(account)) != self._me:
            if chosen not in self._former:
                raise UsageError(
                    f"this node has no key for {format_address(chosen)}: run `lucid-node wallet` to list its accounts"
                )
            return await self._former[chosen]._order(request)
        does = request.args["do"]
        amount = request.args.get("amount")
        to = request.args.get("to")
        order = self._orders.get(does)
        if order is None or (amount is not None and amount <= 0):
            raise UsageError(f"an order must be one of {', '.join(self._orders)}, with an amount above 0")
        # Energy must be recoverable from any account that has it.
        whom = None if to is None else parse(to) if does == "take_back" else parse_recipient(to)
        name = (WALLET, request.args.get("name", ""))
        if request.args.get("look") is not True and outbox.status(name) is not None:
            return await self._await_outcome(request, name)
        has, prices, newest = await tron.fetch_context(self._me)
        wanted = await order(has, amount, whom)
        raw, fee = self._draft(wanted, has, prices, newest)
        result: TronOrderResult = {
            "do": does,
            "amount": wanted.amount,
            "from": format_address(self._me),
            "energy": fee.energy,
            "bytes": fee.bytes,
            "sun": fee.sun,
            "full": fee.full,
            "alone": tron.alone,
        }
        if whom is not None:
            result["to"] = format_address(whom)
        required = required_sun([fee], has, prices, emptied=wanted.emptied)
        check_balance("this transaction", self._me, has, wanted.needs + required, reserve=required - fee.sun)
        if request.args.get("look") is True:
            return {
                **result,
                "energy_a_trx": has.energy_a_trx,
                "energy_price": prices.energy,
                "worst_sun": out_of_time(fee, read(raw).fee_limit, has, prices).sun,
                "waiting": _waiting(outbox),
                "unfreeze_days": prices.unfreeze_days,
                "contract": whom is not None and bool(await code_at(tron, whom, self._me)),
            }
        most = request.args.get("most")
        if most is None or not name[1]:
            raise UsageError(
                "an order requires a name and a maximum fee: pass an idempotency key as `name`, "
                "and the fee in millionths of a TRX as `most`"
            )
        if fee.sun > most:
            raise CheckFailedError(
                f"the fee has risen to {format_amount(fee.sun)} TRX, above the {format_amount(most)} you agreed to: "
                "nothing was sent"
            )
        with suppress(AlreadySentError):  # a concurrent request placed the same order
            await outbox.put({name: SignedTransaction(raw, (sign_digest(self._secret, txid(raw)),))})
        result.update(await self._await_outcome(request, name))
        return result

    async def _await_outcome(self, request: Request[TronOrderArguments], name: tuple[str, str]) -> TronOrderResult:
        """Wait for the final outcome of a transaction and return it."""
        _, outbox, _ = self._parts()
        refusal = None
        # A refused transaction stays valid until it expires. Failing earlier would invite a second payment.
        while (done := outbox.status(name)) is not None and done.state is OutcomeState.WAITING:
            refusal = outbox.refusals.get(name, refusal)
            if refusal is not None and isinstance(read(done.raw).operation, Undelegate):  # repeating it pays nobody
                raise UnavailableError(f"TRON rejects this ({refusal}): give the account that you lent this energy to")
            await request.progress({"txid": done.txid, "refused": outbox.refusals.get(name)})
            await outbox.wait_changed()
        assert done is not None
        match done.state:
            case OutcomeState.EXPIRED:
                why = done.reason or refusal or "the transaction expired"
                raise UnavailableError(f"nothing was sent, and nothing will be ({why}): try again")
            case OutcomeState.FAILED:
                cost = f"cost {format_amount(done.fee)} TRX in fees"
                if done.is_fee_unknown:
                    cost = "may have cost a fee, which the TRON nodes do not report"
                raise UnavailableError(f"the transaction failed on TRON and {cost} ({done.reason})")
            case _:
                result = TronOrderResult(txid=done.txid.hex(), block=done.block, sun=done.fee, energy=done.energy)
                return result | {"fee_unknown": True} if done.is_fee_unknown else result

    def _draft(self, wanted: _Order, has: TronAccount, prices: Prices, newest: BlockAt) -> tuple[bytes, TronFee]:
        limit = limit_of(wanted.energy + wanted.emptied, prices)
        raw = draft(wanted.operation, newest.ref, newest.time, newest.time + LIVES_MS, limit)
        return raw, fee_of(raw, has, prices, energy=wanted.energy, activates=wanted.activates)

    # ------------------------------------------------------------------ orders

    def _refuse_self(self, to: Address) -> None:
        if to == self._me:
            raise UsageError(
                f"cannot use {format_address(to)}, because it is the sending account: give another address"
            )

    async def _withdraw(self, _has: TronAccount, amount: int | None, to: Address | None) -> _Order:
        tron, _, payouts = self._parts()
        if to is None:
            raise UsageError("a withdrawal requires a destination: give an address that you control")
        self._refuse_self(to)
        await check_on_tron(tron, payouts, to)
        usdt = await self._usdt(self._me)
        amount = usdt if amount is None else amount
        if not 0 < amount <= usdt:
            asked = "" if amount == usdt else f", but you requested {format_amount(amount)}"
            raise UnavailableError(f"{format_address(self._me)} has {format_amount(usdt)} USDT{asked}")
        data = routers.call(_TRANSFER, to, amount)
        tried = await tron.view(payouts.usdt, data, self._me)
        if tried.refusal is not None:
            raise UnavailableError(
                f"the USDT contract rejects this transfer ({tried.refusal}): its issuer may have frozen an account"
            )
        emptied = max(0, await energy_to_empty(tron, payouts.usdt, self._me) - tried.energy)
        return _Order(ContractCall(self._me, payouts.usdt, data), 0, amount, tried.energy, emptied=emptied)

    async def _send_trx(self, has: TronAccount, amount: int | None, to: Address | None) -> _Order:
        """Build a TRX transfer. Without an amount, send the whole balance minus the fee."""
        tron, _, payouts = self._parts()
        to = _require_address(to)
        self._refuse_self(to)
        await check_on_tron(tron, payouts, to, allow=[payouts.treasury], is_usdt=False)  # the treasury pays fees
        whole = _Order(TrxTransfer(self._me, to, has.sun), 0, has.sun, activates=not (await tron.account(to)).exists)
        if amount is None:
            amount = has.sun - self._draft(whole, has, await tron.prices(), await tron.newest())[1].sun
        if amount <= 0:
            raise UnavailableError(
                f"{format_address(self._me)} has {format_amount(has.sun)} TRX, which does not exceed the transfer fee"
            )
        return whole._replace(operation=TrxTransfer(self._me, to, amount), needs=amount, amount=amount)

    async def _stake(self, _has: TronAccount, amount: int | None, _to: Address | None) -> _Order:
        amount = _require_stake(amount)
        return _Order(FreezeTrx(self._me, amount, Staked.ENERGY), amount, amount)

    async def _unstake(self, has: TronAccount, amount: int | None, _to: Address | None) -> _Order:
        staked = has.staked[Staked.ENERGY]
        amount = staked if amount is None else amount
        if not 0 < amount <= staked:
            raise UnavailableError(
                f"you can unstake at most {format_amount(staked)} TRX, the amount staked for energy and not lent"
            )
        if len(has.unfreezing) >= UNSTAKINGS_MAX:
            now = (await self._parts()[0].newest()).time
            if sum(at > now for _, at in has.unfreezing) >= UNSTAKINGS_MAX:
                raise UnavailableError(
                    f"TRON allows {UNSTAKINGS_MAX} unstakings at a time: wait until the first has ended, "
                    "as `lucid-node wallet` shows"
                )
        return _Order(UnfreezeTrx(self._me, amount, Staked.ENERGY), 0, amount)

    async def _claim(self, has: TronAccount, _amount: int | None, _to: Address | None) -> _Order:
        tron, _, _ = self._parts()
        now = (await tron.newest()).time
        if ready := sum(sun for sun, at in has.unfreezing if at <= now):
            return _Order(WithdrawUnfrozen(self._me), 0, ready)
        raise UnavailableError(
            f"no TRX are ready to claim: {format_amount(sum(sun for sun, _ in has.unfreezing))} are still being "
            "unstaked, "
            "see `lucid-node wallet`"
        )

    async def _lend(self, has: TronAccount, amount: int | None, to: Address | None) -> _Order:
        tron, _, payouts = self._parts()
        amount = _require_stake(amount)
        to = _require_address(to)
        self._refuse_self(to)
        check_recipient(to, known_accounts(payouts), allow=[payouts.treasury])
        if await code_at(tron, to, self._me):
            raise UsageError(f"TRON lends no energy to a contract, and {format_address(to)} is one: give an account")
        if amount > has.staked[Staked.ENERGY]:
            raise UnavailableError(
                f"you can lend at most {format_amount(has.staked[Staked.ENERGY])} TRX, "
                "the amount staked for energy and not lent"
            )
        if amount > (unused := _unused_stake(has)):
            raise UnavailableError(
                f"you can lend at most {format_amount(unused)} TRX now, because the energy of the rest has been used: "
                "lend less, or wait up to 24 hours until it has recovered"
            )
        if not (await tron.account(to)).exists:
            raise UnavailableError(
                f"cannot lend to {format_address(to)}, which is not activated on TRON: send it some TRX first"
            )
        return _Order(Delegate(self._me, Staked.ENERGY, amount, to), 0, amount)

    async def _take_back(self, has: TronAccount, amount: int | None, to: Address | None) -> _Order:
        amount = _require_amount(amount)
        to = _require_address(to)
        if amount > has.lent[Staked.ENERGY]:
            raise UnavailableError(
                f"you can take back at most {format_amount(has.lent[Staked.ENERGY])} TRX, the amount that is lent"
            )
        return _Order(Undelegate(self._me, Staked.ENERGY, amount, to), 0, amount)


def _estimate(fee: TronFee) -> FeeEstimate:
    return {"energy": fee.energy, "bytes": fee.bytes, "sun": fee.sun, "full": fee.full}


def _waiting(outbox: TronOutbox) -> list[str]:
    """Return the IDs of the owner's pending transactions."""
    return [sent.txid.hex() for sent in outbox.with_prefix((WALLET,)).values() if sent.state is OutcomeState.WAITING]


def _orders(outbox: TronOutbox, payouts: Payouts) -> list[RecentOrder]:
    """Return the owner's latest wallet transactions with their outcomes, newest first."""
    rows = sorted(outbox.with_prefix((WALLET,)).items(), key=lambda item: -read(item[1].raw).expires_ms)
    return [
        {
            "txid": row.txid.hex(),
            "at": read(row.raw).expires_ms - LIVES_MS,
            "does": describe_transaction(row.raw, {payouts.usdt: TOKEN}).does,
            "state": row.state.name.lower(),
            "reason": outbox.refusals.get(key) or row.reason,
        }
        for key, row in rows[:ORDERS_MAX]
    ]


def _require_amount(amount: int | None) -> int:
    if amount is None:
        raise UsageError("this order requires an amount of TRX")
    return amount


def _require_stake(amount: int | None) -> int:
    """Apply TRON's minimum (java-tron 4.8.0, FreezeBalanceV2Actuator and DelegateResourceActuator)."""
    if (amount := _require_amount(amount)) < TRX:
        raise UsageError(f"TRON stakes and lends no less than 1 TRX: give 1 or more instead of {format_amount(amount)}")
    return amount


def _unused_stake(has: TronAccount) -> int:
    """Return the staked sun whose energy is unused. TRON lends no more (java-tron 4.8.0, DelegateResourceActuator)."""
    staked = has.staked[Staked.ENERGY]
    if not has.total_staked or has.energy >= staked // TRX * has.total_energy // has.total_staked:
        return staked
    return has.energy * has.total_staked * TRX // has.total_energy


def _require_address(to: Address | None) -> Address:
    if to is None:
        raise UsageError("this order requires the other account's address")
    return to
