"""Sets up a network's payouts: a 2-of-3 multisig treasury on TRON, and the two routers that pay from it.

The founder's account funds the treasury and deploys the plain router and the KYC router. The treasury's initial key,
which is derived from the founder's, then hands control to the three signers and has no rights afterwards. Finally the
founder signs a new revision of the network file.

Each transaction is stored in the outbox before it is sent. If the set-up is repeated after a crash, it continues with
the same transactions, so nothing is paid twice.

The options are checked first, because a mistake that is found later has already cost the fees.
"""

from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Final, NamedTuple

from consensus.ids import Address, Digest, Network, keccak256
from node.ethereum.secp256k1 import address_of, sign_digest
from node.exits import UnavailableError, UsageError
from node.network_spec.payout_config import Payouts
from node.payouts.calls import FoundPayoutsArguments
from node.payouts.multisig.treasury import multisig_permissions
from node.payouts.recipients import code_at, recipient_problem, refuse_key
from node.store import Key
from node.text.amounts import TRX, format_amount
from node.tron import routers, transactions
from node.tron.addresses import format_address, parse
from node.tron.nodes.quorum import BroadcastRefusedError
from node.tron.outbox import OPEN, TronOutbox
from node.tron.reader import TronSimulator
from node.tron.responses import OutcomeState
from node.tron.router_state import direct_predecessors
from node.tron.worker_client import Tron
from pipeline.sealing.seal import expand, extract

DEPLOY_MOST: Final = 500 * TRX
"""The larger router takes 1.5 million energy to deploy (contracts/energy.json): 150 TRX at 100 sun per unit."""
BANDWIDTH_SPARE: Final = 20 * TRX
"""The part of that for a router's code and ABI, at 1,000 sun per byte. A fee limit covers only energy."""
TREASURY_SPARE: Final = 10 * TRX
"""The treasury's funds beyond the fee for changing its permissions: for bandwidth and a first transfer."""
LASTS_MS: Final = 600_000
FOUNDING: Final = "founding"
"""The outbox key prefix of these transactions."""
DECIMALS: Final = 6


class PayoutsWanted(NamedTuple):
    """The settings that the founder chooses when setting up payouts."""

    usdt: Address
    signers: tuple[Address, Address, Address]
    compliance: Address
    caps: routers.Caps
    first_month: int
    router_version: int = 2
    """Version 1 has keys and caps that can never change."""


def read_wanted(args: FoundPayoutsArguments) -> PayoutsWanted:
    """Parse the options of a set-up. Keys may be given as 0x…, like all accounts of nodes. Raises UsageError."""
    try:
        first, second, third = map(parse, args["signers"])
        payment_cap, day_cap = args["caps"]
    except ValueError as error:
        raise UsageError(
            "setting up payouts requires a token contract, three signers, a compliance key, "
            "two caps and a first payout period"
        ) from error
    if not all(0 < cap <= routers.UNLIMITED for cap in args["caps"]) or args["first_month"] < 0:
        raise UsageError("a cap or the first payout period is out of range: give caps above 0 and a period from 0")
    if len({first, second, third}) < 3:
        raise UsageError("payouts need three different signers: nothing was sent")
    return PayoutsWanted(
        parse(args["usdt"]),
        (first, second, third),
        parse(args["compliance"]),
        routers.Caps(payment_cap, day_cap),
        args["first_month"],
    )


async def check_wanted(tron: TronSimulator, wanted: PayoutsWanted, treasury: Address, caller: Address) -> None:
    """Raise UsageError unless the token counts like USDT, and the signers and the compliance key can be keys."""
    token = format_address(wanted.usdt)
    if not await code_at(tron, wanted.usdt, caller):
        raise UsageError(
            f"{token} is not a contract on the TRON network of tron.nodes: give the address of the USDT contract there"
        )
    decimals = await tron.view(wanted.usdt, routers.call("decimals()"), caller)
    if decimals.refusal is not None or decimals.output != DECIMALS.to_bytes(32):
        raise UsageError(
            f"{token} is not a token with {DECIMALS} decimal places: give the address of the USDT contract"
        )
    for key in dict.fromkeys((*wanted.signers, wanted.compliance)):
        await check_key(tron, key, treasury, caller)


async def check_key(tron: TronSimulator, key: Address, treasury: Address, caller: Address) -> None:
    """Raise UsageError if nobody can sign with an address that is to be a signer, compliance key or pauser."""
    problem = recipient_problem(key, {treasury: "the network's treasury"})
    if problem is None and await code_at(tron, key, caller):
        problem = "it is a contract"
    refuse_key(key, problem)


class PayoutSetup:
    """The set-up of one network's payouts by its founder."""

    def __init__(
        self,
        tron: Tron,
        outbox: TronOutbox,
        network: Network,
        secret: bytes,
        progress: Callable[[str], Awaitable[None]],
    ) -> None:
        self._tron = tron
        self._outbox = outbox
        self._secret = secret
        self._progress = progress
        self.author = address_of(secret)
        self._first_key = expand(extract(network, secret), b"lucid/treasury/v1", 32)
        self.treasury = address_of(self._first_key)

    async def costs(self) -> int:
        """Return the most that the remaining steps can cost the founder's account, in sun (millionths of a TRX)."""
        prices = await self._tron.prices()
        funding = prices.permissions + TREASURY_SPARE + prices.activation
        return await self._remaining(
            {("treasury",): funding, ("router",): DEPLOY_MOST - prices.activation, ("kyc_router",): DEPLOY_MOST}
        )

    async def _remaining(self, steps: Mapping[Key, int]) -> int:
        """Add up the costs of the steps that the account's balance does not show yet."""
        total = 0
        for step, sun in steps.items():
            row = self._outbox.status((FOUNDING, *step))
            if row is None or row.state not in OPEN:
                total += sun
            elif row.state is OutcomeState.WAITING:
                (outcome,) = await self._tron.locate([(row.txid, transactions.read(row.raw).expires_ms)])
                total += 0 if outcome.is_accepted else sun
        return total

    async def run(self, genesis: Digest, wanted: PayoutsWanted) -> Payouts:
        """Run the set-up steps that are not done yet, and return the payout settings for the network file.

        Raises UnavailableError or UsageError.
        """
        if (
            len({*wanted.signers, Address(bytes(20))}) != 4
        ):  # TRON would reject them only in the last step, after the routers were paid for
            raise UsageError("payouts need three different signers: nothing was sent")
        prices = await self._tron.prices()
        if self._outbox.status((FOUNDING, "treasury")) is None:
            await self._check_balance("setting up payouts", await self.costs())
        await self._progress("activating the treasury")
        given = transactions.TrxTransfer(self.author, self.treasury, prices.permissions + TREASURY_SPARE)
        await self._send_once("treasury", given, self._secret)
        router, kyc_router = await self._first_routers(wanted)
        await self._progress("handing the treasury to the signers")
        await self._send_once("signers", multisig_permissions(self.treasury, wanted.signers), self._first_key)
        return Payouts(
            genesis,
            wanted.usdt,
            self.treasury,
            router,
            kyc_router,
            wanted.compliance,
            wanted.signers,
            wanted.first_month,
        )

    async def replacement_costs(self, payouts: Payouts, settings: routers.RouterSettings) -> int:
        """Return the most that the remaining steps of `replace_routers` can cost the founder's account, in sun."""
        attempt = keccak256(await self._replacement(payouts, settings))
        return await self._remaining({("router", attempt): DEPLOY_MOST, ("kyc_router", attempt): DEPLOY_MOST})

    async def _replacement(self, payouts: Payouts, settings: routers.RouterSettings) -> bytes:
        pairs = list(zip(payouts.all_routers[::2], payouts.all_routers[1::2], strict=True))
        earlier = await direct_predecessors(self._tron, pairs)
        return routers.plain_router_2(payouts.usdt, payouts.treasury, settings, earlier)

    async def replace_routers(
        self, payouts: Payouts, compliance: Address, pauser: Address, caps: routers.Caps
    ) -> tuple[Address, Address]:
        """Deploy a plain and a KYC router that refuse every ID that the treasury's routers have paid or will pay.

        They do nothing until the treasury uses them. Repeating the call with the same values deploys nothing more.
        Raises UnavailableError or UsageError.
        """
        settings = routers.RouterSettings(compliance, pauser, caps)
        code = await self._replacement(payouts, settings)
        attempt = (keccak256(code),)
        if self._outbox.status((FOUNDING, "router", *attempt)) is None:
            await self._check_balance("replacing the routers", await self.replacement_costs(payouts, settings))
        router = await self._deploy("router", code, attempt)
        return router, await self._deploy("kyc_router", routers.kyc_router_2(router), attempt)

    async def _check_balance(self, action: str, cost: int) -> None:
        """Raise UnavailableError if the paying account has less than `cost` sun."""
        balance = (await self._tron.account(self.author)).sun
        if balance < cost:
            raise UnavailableError(
                f"{action} costs up to {format_amount(cost)} TRX, but this node's account has "
                f"{format_amount(balance)}: send {format_amount(cost - balance)} TRX to {format_address(self.author)}"
            )

    async def _first_routers(self, wanted: PayoutsWanted) -> tuple[Address, Address]:
        first = partial(routers.router, wanted.usdt, self.treasury, self.author, wanted.caps)
        begun = self._outbox.status((FOUNDING, "router"))
        # A set-up that was interrupted before an update of Lucid has already paid for a router of version 1.
        was_begun = begun is not None and begun.state in OPEN and first() in begun.raw
        if wanted.router_version == 1 or was_begun:
            return await self._deploy("router", first()), await self._deploy("kyc_router", first(wanted.compliance))
        settings = routers.RouterSettings(wanted.compliance, self.author, wanted.caps)
        router = await self._deploy("router", routers.plain_router_2(wanted.usdt, self.treasury, settings))
        return router, await self._deploy("kyc_router", routers.kyc_router_2(router))

    async def _deploy(self, name: str, code: bytes, attempt: Key = ()) -> Address:
        await self._progress(f"creating the {name.replace('_', ' ')}")
        operation = routers.deployment(self.author, code, name)
        raw = await self._send_once(name, operation, self._secret, DEPLOY_MOST - BANDWIDTH_SPARE, attempt)
        return transactions.deployed_at(raw, self.author)

    async def _send_once(
        self, name: str, operation: transactions.Operation, secret: bytes, fee_limit: int = 0, attempt: Key = ()
    ) -> bytes:
        """Send a transaction exactly once, even across crashes, and return its raw data."""
        key = (FOUNDING, name, *attempt)
        row = self._outbox.status(key)
        if row is None or row.state not in OPEN:
            newest = await self._tron.newest()
            raw = transactions.draft(operation, newest.ref, newest.time, newest.time + LASTS_MS, fee_limit)
            await self._outbox.put(
                {key: transactions.SignedTransaction(raw, (sign_digest(secret, transactions.txid(raw)),))}
            )
        elif _without_abi(transactions.read(row.raw).operation) != _without_abi(operation):
            raise UsageError(
                f"an unfinished set-up used different values for the step “{name}”: "
                "repeat the command with the same options"
            )
        else:
            self._outbox.retry([key])
        try:
            row = await self._outbox.wait_settled(key)
        except BroadcastRefusedError as error:
            raise UnavailableError(
                f"TRON rejected the step “{name}” ({error}): fix the cause and repeat the command"
            ) from error
        if row.state is not OutcomeState.SOLID:
            raise UnavailableError(
                f"the step “{name}” failed on TRON ({row.reason or 'it expired'}): repeat the command"
            )
        return row.raw


def _without_abi(operation: transactions.Operation) -> transactions.Operation:
    """Return what must match for a step to be continued. Releases up to 0.6.0 deploy routers without their ABI."""
    return operation._replace(abi=()) if isinstance(operation, transactions.Deploy) else operation
