"""The three changes that a network's author can make to its payouts: each is reviewed first, and then made."""

from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

import trio

from consensus.encoding import MalformedError
from consensus.ids import Address, Digest, Millis, Network
from consensus.rewards.revenue import USDT
from consensus.signing import digest
from node.exits import CheckFailedError, UsageError
from node.network_spec.network_file import NetworkTerms, period_start, stages_of
from node.network_spec.payout_config import TETHER, LedgerMode, Payouts, is_real_usdt, ledger_mode
from node.network_spec.stages import REFERENCE_FEE_MAX, REFERENCE_FEE_MIN, PayoutStage, check_successor, last_fee_change
from node.payouts.calls import FoundPayoutsArguments
from node.payouts.multisig.setup import PayoutSetup, PayoutsWanted, check_key, check_wanted, read_wanted
from node.payouts.payrolls.period_close import PayrollCalculator
from node.payouts.stages.double_payment import first_paid_otherwise
from node.payouts.stages.income_example import REFERENCE_FEE
from node.payouts.stages.stage_calls import GO_LIVE, MIGRATE, UPGRADE, StageArguments, StageReview
from node.runtime.nursery import bare_nursery
from node.tron import routers
from node.tron.addresses import format_address, parse
from node.tron.outbox import TronOutbox
from node.tron.router_state import settings_of, version_of
from node.tron.worker_client import Tron

REAL_CAPS: Final = routers.Caps(100_000 * USDT, 1_000_000 * USDT)
"""The default limits of a new treasury. Those of a rehearsal are unlikely to suit real income."""

StageSteps = Callable[[str], Awaitable[None]]
"""A callback for progress messages."""


@dataclass(frozen=True, slots=True)
class StageTools:
    """The parts of the daemon that a change needs."""

    tron: Tron
    outbox: TronOutbox
    payrolls: PayrollCalculator
    secret: bytes
    """The key of the account that pays."""
    accounts: Collection[Address]
    """This node's current and former accounts."""
    signers: Callable[[], Awaitable[Collection[Address]]]
    elected: Callable[[], Awaitable[Collection[Address]]]
    """Returns the signers that a vote has chosen, if any."""
    any_chain: Callable[[], Tron]
    """Creates a client of `tron.nodes`, not yet running, that accepts any genesis block."""
    outbox_for: Callable[[Tron, bytes], TronOutbox]
    """Creates an outbox, not yet loaded, whose transactions are stored apart under a name."""
    pause: Callable[[], Awaitable[object]]
    """Pauses the current routers."""
    removed: Callable[[Collection[Address]], str]
    """Says which of some keys were taken off the present treasury outside a vote. Blocks."""


class StagePlan(NamedTuple):
    """A reviewed change."""

    review: StageReview
    make: Callable[[], Awaitable[PayoutStage]]
    """Creates what the stage needs on TRON. Repeating it creates nothing more."""


class _Cost(NamedTuple):
    """The most that a change costs, and the balance of the account that pays, both in sun."""

    most: int
    balance: int
    account: Address


def check_elected(signers: Collection[Address], elected: Collection[Address]) -> None:
    """Refuse a new treasury that nobody could sign for: nodes follow a vote, whatever the network file says."""
    if elected and {*signers} != {*elected}:
        raise CheckFailedError(
            f"a vote has made {', '.join(map(format_address, elected))} the signers, also of a new treasury: "
            "name no others, or vote on new signers first"
        )


class StagePlanner:
    """Plans a stage that follows the last one of `terms`, and starts in `period`. Methods raise CommandError."""

    def __init__(self, terms: NetworkTerms, period: int, now: Millis, tools: StageTools, steps: StageSteps) -> None:
        self._terms = terms
        self._tools = tools
        self._steps = steps
        self._stage = replace(stages_of(terms)[-1], period=period, signed=now, postpones=False)
        """The new stage, before it changes anything."""

    @asynccontextmanager
    async def plan(self, asked: StageArguments) -> AsyncIterator[StagePlan]:
        """Check a change without sending anything. The plan is valid within the block."""
        if asked["change"] == GO_LIVE:
            self._check_test_money()
            async with bare_nursery() as nursery:
                tron = self._tools.any_chain()
                await nursery.start(tron.run)
                yield await self._new_books(asked, tron, nursery)
                nursery.cancel_scope.cancel()
        elif asked["change"] == MIGRATE:
            yield await self._new_routers(asked)
        elif asked["change"] == UPGRADE:
            yield await self._new_fee(asked)
        else:
            raise UsageError(f"the change must be {GO_LIVE}, {MIGRATE} or {UPGRADE}")

    # ------------------------------------------------------------------ new books

    def _check_test_money(self) -> None:
        if ledger_mode(self._stage.payouts) is LedgerMode.MAINNET:
            raise CheckFailedError(
                f"this network pays real USDT from period {self._stage.payouts.first_month}, which is final: "
                "to rehearse again, create another network"
            )

    async def _new_books(self, asked: StageArguments, tron: Tron, nursery: trio.Nursery) -> StagePlan:
        old = self._stage.payouts
        fee = _chosen_fee(asked, self._stage.reference_fee)
        genesis = await tron.genesis()
        wanted = await self._wanted(asked, genesis)
        # Each chain and token gets its own treasury and transactions, so an abandoned attempt is not in the way.
        name = digest("books", self._terms.network, old.books.to_bytes(8, "big") + genesis + wanted.usdt)
        outbox = self._tools.outbox_for(tron, name)
        await outbox.load()
        setup = PayoutSetup(tron, outbox, Network(name), self._tools.secret, self._steps)
        await check_wanted(tron, wanted, setup.treasury, setup.author)

        async def make() -> PayoutStage:
            nursery.start_soon(outbox.run)
            payouts = replace(await setup.run(genesis, wanted), books=old.books + 1)
            return replace(self._stage, payouts=payouts, reference_fee=fee)

        understood = self._understood(asked, routers.RouterSettings(wanted.compliance, setup.author, wanted.caps))
        understood["usdt"] = format_address(wanted.usdt)
        understood["tron"] = genesis.hex()
        understood["signers"] = [*map(format_address, wanted.signers)]
        if fee:
            understood["reference_fee"] = fee
        cost = _Cost(await setup.costs(), (await tron.account(setup.author)).sun, setup.author)
        review = self._review(understood, cost)
        review["real"] = is_real_usdt(genesis, wanted.usdt)
        review["treasury"] = format_address(setup.treasury)
        return StagePlan(review, make)

    async def _wanted(self, asked: StageArguments, genesis: Digest) -> PayoutsWanted:
        old = self._stage.payouts
        if asked.get("tron", genesis.hex()) != genesis.hex():
            raise CheckFailedError("tron.nodes names another chain than when the change was reviewed: start again")
        wanted = read_wanted(
            FoundPayoutsArguments(
                usdt=asked.get("usdt", format_address(TETHER)),
                signers=asked.get("signers") or [*map(format_address, await self._tools.signers())],
                compliance=asked.get("compliance", format_address(old.compliance)),
                caps=[asked.get("payment_cap", REAL_CAPS.payment), asked.get("daily_cap", REAL_CAPS.day)],
                first_month=self._stage.period,
            )
        )
        check_elected(wanted.signers, await self._tools.elected())
        if removed := await trio.to_thread.run_sync(self._tools.removed, wanted.signers):
            raise CheckFailedError(f"{removed}: have other signers elected before you create a treasury")
        if wanted.usdt == TETHER and not is_real_usdt(genesis, wanted.usdt):
            raise UsageError(
                "real USDT is on TRON's mainnet, but tron.nodes names nodes of another chain: set it to mainnet nodes "
                "in config.toml, restart the node and try again"
            )
        if (genesis, wanted.usdt) == (old.tron, old.usdt):
            raise UsageError("the network already uses this token on this chain: change tron.nodes or the token")
        return wanted

    # ------------------------------------------------------------------ new routers

    async def _new_routers(self, asked: StageArguments) -> StagePlan:
        tools = self._tools
        old = self._stage.payouts
        if old != tools.payrolls.payouts:
            raise CheckFailedError(
                f"a new treasury with new routers starts in period {old.first_month}: there is nothing to migrate"
            )
        if await version_of(tools.tron, old.router) > 1:
            raise CheckFailedError(
                "the routers have version 2 already: replace their keys or limits with `lucid-node treasury propose`"
            )
        setup = PayoutSetup(tools.tron, tools.outbox, self._terms.network, tools.secret, self._steps)
        current = await settings_of(tools.tron, old.kyc_router)
        settings = _chosen_settings(asked, current, setup.author)
        for key in (settings.compliance, settings.pauser):
            await check_key(tools.tron, key, old.treasury, old.treasury)
        pauses = current.pauser in tools.accounts

        async def make() -> PayoutStage:
            router, kyc_router = await setup.replace_routers(old, *settings)
            if pauses:
                await self._steps("pausing the old routers")
                await tools.pause()
            new = replace(
                old,
                router=router,
                kyc_router=kyc_router,
                compliance=settings.compliance,
                former_routers=old.all_routers,
            )
            return replace(self._stage, payouts=new)

        most = await setup.replacement_costs(old, settings)
        cost = _Cost(most, (await tools.tron.account(setup.author)).sun, setup.author)
        review = self._review(self._understood(asked, settings), cost)
        review["pauses"] = pauses
        return StagePlan(review, make)

    # ------------------------------------------------------------------ payroll version 2

    async def _new_fee(self, asked: StageArguments) -> StagePlan:
        fee = _chosen_fee(asked, self._stage.reference_fee or REFERENCE_FEE)
        stage = replace(self._stage, reference_fee=fee, postpones=await self._was_missed(self._stage.payouts))
        try:
            check_successor(stages_of(self._terms), stage)
        except MalformedError as error:
            raise CheckFailedError(
                "this network has adopted payroll version 2 with this reference fee already: give another fee"
            ) from error

        async def make() -> PayoutStage:
            return stage

        understood = self._understood(asked, None)
        understood["reference_fee"] = fee
        review = self._review(understood)
        review["postpones"] = stage.postpones
        return StagePlan(review, make)

    async def _was_missed(self, payouts: Payouts) -> bool:
        """Return whether the signers have paid a period as if the last change of the reference fee did not exist."""
        stages = stages_of(self._terms)
        payrolls = self._tools.payrolls
        if not stages[-1].reference_fee or payouts != payrolls.payouts:
            return False
        first = max(stages[last_fee_change(stages)].period, payouts.first_month)
        return await first_paid_otherwise(payrolls, range(first, payrolls.last + 1)) is not None

    # ------------------------------------------------------------------ the review

    def _understood(self, asked: StageArguments, settings: routers.RouterSettings | None) -> StageArguments:
        stage = StageArguments(change=asked["change"], period=self._stage.period, sequence=self._terms.sequence)
        if settings is not None:
            stage["compliance"] = format_address(settings.compliance)
            stage["pauser"] = format_address(settings.pauser)
            stage["payment_cap"] = settings.caps.payment
            stage["daily_cap"] = settings.caps.day
        return stage

    def _review(self, understood: StageArguments, cost: _Cost | None = None) -> StageReview:
        payouts = self._stage.payouts
        return {
            "understood": understood,
            "begins": period_start(self._terms, self._stage.period),
            "real": ledger_mode(payouts) is LedgerMode.MAINNET,
            "treasury": format_address(payouts.treasury),
            "most": cost.most if cost else 0,
            "sun": cost.balance if cost else 0,
            "author": format_address(cost.account) if cost else "",
            "pauses": False,
            "postpones": False,
        }


def _chosen_fee(asked: StageArguments, default: int) -> int:
    if "reference_fee" in asked and not REFERENCE_FEE_MIN <= asked["reference_fee"] <= REFERENCE_FEE_MAX:
        raise UsageError(
            f"the reference fee is out of range: give one from {REFERENCE_FEE_MIN // USDT} to "
            f"{REFERENCE_FEE_MAX // USDT} USDT"
        )
    return asked.get("reference_fee", default)


def _chosen_settings(asked: StageArguments, current: routers.RouterSettings, own: Address) -> routers.RouterSettings:
    """Return the settings of new routers. The pause key defaults to this node's, because the old one may be lost."""
    caps = current.caps._replace(
        payment=asked.get("payment_cap", current.caps.payment), day=asked.get("daily_cap", current.caps.day)
    )
    if not all(0 < cap <= routers.UNLIMITED for cap in caps):
        raise UsageError("a limit of the routers is out of range: give an amount above 0")
    compliance = parse(asked["compliance"]) if "compliance" in asked else current.compliance
    return routers.RouterSettings(compliance, parse(asked["pauser"]) if "pauser" in asked else own, caps)
