"""How a network begins to pay: a treasury on TRON that two of three signers open, and the two routers that it pays by.

    author's account ── TRX ──→ treasury's first key ── its last act ──→ two of three signers
                     └─ creates ──→ PayoutRouterV0, PayoutRouterKYC        then the author signs a newer network file

Each transaction is in the outbox before it is sent. Asked again after a death, the founding goes on with the same ones, so nothing is
paid for twice. The treasury's first key follows from the author's, and has no say in it afterwards.
"""

from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

from consensus.ids import Address, Digest, Network
from node.exits import UnavailableError, UsageError
from node.network_spec.payout_config import Payouts
from node.payouts.treasury import ruled_by
from node.secp256k1 import address_of, sign_digest
from node.tron import routers
from node.tron.outbox import OPEN, TronOutbox
from node.tron.quorum import BroadcastRefusedError
from node.tron.responses import OutcomeState
from node.tron.transactions import (
    Deploy,
    Operation,
    SignedTransaction,
    TrxTransfer,
    deployed_at,
    draft,
    read,
    txid,
)
from node.tron.worker_client import Tron
from pipeline.sealing.seal import expand, extract

TRX: Final = 1_000_000
DEPLOY_MOST: Final = 500 * TRX
"""A router costs 60 to 160 TRX, by how dear energy is."""
TREASURY_SPARE: Final = 10 * TRX
"""Beside the fee for its permissions: bytes, and a first transfer."""
LASTS_MS: Final = 600_000
FOUNDING: Final = "founding"
"""What the outbox knows these transactions by."""


class PayoutsWanted(NamedTuple):
    """What the author decides."""

    usdt: Address
    signers: tuple[Address, Address, Address]
    compliance: Address
    caps: routers.Caps
    first_month: int


class Founding:
    """One network's founding by its author."""

    def __init__(
        self, tron: Tron, outbox: TronOutbox, network: Network, secret: bytes, tell: Callable[[str], Awaitable[None]]
    ) -> None:
        self._tron, self._outbox, self._secret, self._tell = tron, outbox, secret, tell
        self.author = address_of(secret)
        self._first_key = expand(extract(network, secret), b"lucid/treasury/v1", 32)
        self.treasury = address_of(self._first_key)

    async def costs(self) -> int:
        """Sun that the author's account needs at the most."""
        return (await self._tron.prices()).permissions + TREASURY_SPARE + 2 * DEPLOY_MOST

    async def found(self, genesis: Digest, wanted: PayoutsWanted) -> Payouts:
        """Do what is not done yet; raises Unavailable, Usage."""
        if (
            len({*wanted.signers, Address(bytes(20))}) != 4
        ):  # TRON would refuse them last, when the routers are paid for
            raise UsageError("payouts have three signers, each another one: nothing was sent")
        prices, author = await self._tron.prices(), await self._tron.account(self.author)
        if self._outbox.status((FOUNDING, "treasury")) is None and author.sun < (costs := await self.costs()):
            raise UnavailableError(
                f"this takes up to {costs // TRX} TRX, and {author.sun / TRX:.2f} are at this node's account: send it the rest"
            )
        await self._tell("the treasury comes to life")
        given = TrxTransfer(self.author, self.treasury, prices.permissions + TREASURY_SPARE)
        await self._done("treasury", given, self._secret)
        places = []
        for name, compliance in (("router", None), ("kyc_router", wanted.compliance)):
            await self._tell(f"creating the {name.replace('_', ' ')}")
            code = routers.router(wanted.usdt, self.treasury, self.author, wanted.caps, compliance)
            raw = await self._done(name, Deploy(self.author, code, name), self._secret, DEPLOY_MOST)
            places.append(deployed_at(raw, self.author))
        await self._tell("the signers take the treasury over")
        await self._done("signers", ruled_by(self.treasury, wanted.signers), self._first_key)
        router, kyc_router = places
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

    async def _done(self, name: str, operation: Operation, secret: bytes, fee_limit: int = 0) -> bytes:
        """Have a transaction happen once, whatever dies meanwhile; its raw data."""
        key = (FOUNDING, name)
        row = self._outbox.status(key)
        if row is None or row.state not in OPEN:
            newest = await self._tron.newest()
            raw = draft(operation, newest.ref, newest.time, newest.time + LASTS_MS, fee_limit)
            await self._outbox.put({key: SignedTransaction(raw, (sign_digest(secret, txid(raw)),))})
        elif read(row.raw).operation != operation:
            raise UsageError(
                f"the founding that was begun wanted something else of its step “{name}”: ask for the same"
            )
        try:
            row = await self._outbox.settled(key)
        except BroadcastRefusedError as error:
            raise UnavailableError(
                f"TRON refuses the step “{name}” ({error}): ask again once that is mended"
            ) from error
        if row.state is not OutcomeState.SOLID:
            raise UnavailableError(
                f"the step “{name}” came to nothing on TRON ({row.reason or 'it expired'}): ask again"
            )
        return row.raw
