"""Handlers that set up and pause payouts, and that prepare, review and send payout batches.

Batches are received as file descriptors and returned in base64. A batch of 10,000 payments exceeds a megabyte.
"""

import os
from base64 import b64encode
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import trio

from consensus.encoding import MalformedError
from consensus.ids import Address, Network
from consensus.records import pack
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.ethereum.secp256k1 import sign_digest
from node.exits import UnavailableError, UsageError
from node.network_spec.payout_config import Payouts, is_real_usdt
from node.payouts import calls
from node.payouts.batches.batch import BATCH_BYTES_MAX, BatchFile, PayoutAddress, read_address, read_batch
from node.payouts.batches.disburse import PayoutSender
from node.payouts.batches.prepare import BatchBuilder
from node.payouts.books.income import ignore_progress
from node.payouts.multisig.setup import PayoutSetup, check_wanted, read_wanted
from node.payouts.payrolls.payroll_api import progress_reporter
from node.store import Key
from node.tron import routers
from node.tron.addresses import format_address, parse
from node.tron.fees import check_balance, fee_of, limit_of, required_sun
from node.tron.nodes.quorum import BroadcastRefusedError
from node.tron.outbox import TronOutbox, TronOutboxEntry
from node.tron.responses import OutcomeState
from node.tron.transactions import ContractCall, SignedTransaction, draft, txid
from node.tron.worker_client import Tron
from node.wallet.signers import select_account

ELSEWHERE_MAX: Final = 1_000
_PAUSING: Final = "payout pause"
"""The outbox key prefix of the transactions that pause and resume a router."""


class PayoutSetupApi:
    """The daemon call that creates the treasury and the payout routers, using the account of the network's author."""

    def __init__(self, tron: Tron, outbox: TronOutbox, network: Network, secret: bytes) -> None:
        self._tron = tron
        self._outbox = outbox
        self._network = network
        self._secret = secret

    def register(self, control: ControlServer) -> None:
        control.register(calls.REVIEW_SETUP, self._review)
        control.register(calls.FOUND_PAYOUTS, self._set_up)

    async def _review(self, request: Request[calls.FoundPayoutsArguments]) -> calls.SetupReview:
        """Check a set-up without sending anything, and return how it is understood and what it costs."""
        wanted = read_wanted(request.args)
        founding = PayoutSetup(self._tron, self._outbox, self._network, self._secret, ignore_progress)
        await check_wanted(self._tron, wanted, founding.treasury, founding.author)
        return {
            "usdt": format_address(wanted.usdt),
            "real": is_real_usdt(await self._tron.genesis(), wanted.usdt),
            "treasury": format_address(founding.treasury),
            "signers": [*map(format_address, wanted.signers)],
            "compliance": format_address(wanted.compliance),
            "author": format_address(founding.author),
            "sun": (await self._tron.account(founding.author)).sun,
            "most": await founding.costs(),
        }

    async def _set_up(self, request: Request[calls.FoundPayoutsArguments]) -> calls.FoundPayoutsResult:
        """Perform the remaining set-up steps, and return the payout record for the network file."""
        wanted = read_wanted(request.args)
        founding = PayoutSetup(self._tron, self._outbox, self._network, self._secret, progress_reporter(request))
        await check_wanted(self._tron, wanted, founding.treasury, founding.author)
        return {"payouts": pack(await founding.run(await self._tron.genesis(), wanted)).hex()}


class PayoutPauseApi:
    """The daemon call that pauses and resumes the payout routers. Only their pauser may do so."""

    def __init__(self, payouts: Payouts, tron: Tron, outbox: TronOutbox, keys: Mapping[Address, bytes]) -> None:
        self._payouts = payouts
        self._tron = tron
        self._outbox = outbox
        self._keys = keys
        self._pausing = trio.Lock()

    def register(self, control: ControlServer) -> None:
        control.register(calls.PAUSE_PAYOUTS, self._pause)

    async def _pause(self, request: Request[calls.PausePayoutsArguments]) -> calls.PausePayoutsResult:
        """Pause or resume both routers, and return those whose state changed."""
        async with self._pausing:
            return await self._set_paused(pause=request.args.get("pause") is not False)

    async def _set_paused(self, *, pause: bool) -> calls.PausePayoutsResult:
        changed = []
        for router in (self._payouts.router, self._payouts.kyc_router):
            # A command that was interrupted has left its transaction. A second one would fail, and cost its fee.
            stored = self._outbox.with_prefix((_PAUSING, router))
            unfinished = [key for key, row in stored.items() if row.state is OutcomeState.WAITING]
            for key in unfinished:
                with suppress(UnavailableError):  # one that TRON rejects must not delay an emergency stop
                    await self._settled(key)
            data = routers.PAUSE if pause else routers.UNPAUSE
            pauser = (await self._tron.view(router, routers.call("pauser()"), self._payouts.treasury)).output[12:]
            own = select_account(self._keys, [Address(pauser)])
            tried = await self._tron.view(router, data, own)
            if await self._is_paused(router) is pause:  # asked second, in case another node has just done it
                changed += [router.hex()] * bool(unfinished)
                continue
            if tried.refusal is not None:
                raise UnavailableError(routers.refusal(tried.output))
            row = await self._send(ContractCall(own, router, data), tried.energy)
            if row.state is OutcomeState.SOLID:
                changed.append(router.hex())
            elif await self._is_paused(router) is not pause:
                raise UnavailableError(
                    f"the router {format_address(router)} is unchanged: {row.reason or 'the transaction expired'}"
                )
        return {"paused": pause, "changed": changed}

    async def _send(self, call: ContractCall, energy: int) -> TronOutboxEntry:
        account, prices, newest = await self._tron.fetch_context(call.owner)
        raw = draft(call, newest.ref, newest.time, newest.time + 600_000, limit_of(energy, prices))
        required = required_sun([fee_of(raw, account, prices, energy=energy)], account, prices)
        check_balance("pausing or resuming a router", call.owner, account, required)
        key = (_PAUSING, call.contract, txid(raw))
        await self._outbox.put({key: SignedTransaction(raw, (sign_digest(self._keys[call.owner], txid(raw)),))})
        return await self._settled(key)

    async def _settled(self, key: Key) -> TronOutboxEntry:
        try:
            return await self._outbox.wait_settled(key)
        except BroadcastRefusedError as error:
            raise UnavailableError(f"TRON rejected the transaction: {error}") from error

    async def _is_paused(self, router: Address) -> bool:
        return any((await self._tron.view(router, routers.call("paused()"), self._payouts.treasury)).output)


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class BatchApi:
    """The daemon calls that prepare, review and send batches. `signers` returns those whose signatures count."""

    _network: Network
    _preparing: BatchBuilder
    _disbursing: PayoutSender
    _signers: Callable[[], Awaitable[Collection[Address]]]

    def register(self, control: ControlServer) -> None:
        control.register(calls.PREPARE_BATCH, self._prepare)
        control.register(calls.REVIEW_BATCH, self._review)
        control.register(calls.SEND_BATCH, self._send)

    async def _prepare(self, request: Request[calls.PrepareBatchArguments]) -> calls.PrepareBatchResult:
        """Build a batch of a payout period's outstanding payments. Nothing is signed or sent."""
        period = request.args["month"]
        price = request.args["trx_price"]
        overrides = request.args["elsewhere"]
        if period < 0 or price < 1:
            raise UsageError(
                "a batch requires the number of a payout period and the price of one TRX in millionths of a USDT"
            )
        if len(overrides) > ELSEWHERE_MAX:
            raise UsageError(
                f"the argument elsewhere must be a list of at most {ELSEWHERE_MAX} payout address overrides"
            )
        skip = {*map(parse, request.args.get("skip") or ())}
        made = await self._preparing.prepare(period, price, self._address_overrides(overrides), skip)
        return {
            "batch": b64encode(pack(BatchFile(self._network, made.batch, ()))).decode(),
            "later": made.later,
            "too_large": [payment.account.hex() for payment in made.too_large],
            "frozen": [payment.account.hex() for payment in made.frozen],
            "held": [{"account": format_address(one.account), "reason": one.reason} for one in made.held],
            "sun": made.sun,
            "worst_sun": made.worst_sun,
        }

    def _address_overrides(self, encoded: list[str]) -> dict[Address, PayoutAddress]:
        """Decode signed requests to be paid at another address, and return the latest one of each account."""
        addresses = dict[Address, PayoutAddress]()
        try:
            for address in sorted((read_address(self._network, bytes.fromhex(text)) for text in encoded), key=_since):
                addresses[address.account] = address
        except (MalformedError, ValueError) as error:
            raise UsageError(
                f"a payout address override is damaged or was not signed by its account ({error})"
            ) from error
        return addresses

    async def _review(self, request: Request[NoFields]) -> calls.ReviewBatchResult:
        """Recompute a batch's payout period and summarise its transactions. Fail at the first discrepancy."""
        file = await trio.to_thread.run_sync(read_batch_fd, request.take_fd())
        review = await self._preparing.review(file)
        sent = self._disbursing.progress(file)
        return {
            "month": file.batch.month,
            "orders": len(review.orders),
            "waiting": [payment.account.hex() for payment in review.waiting],
            "signers": [signer.hex() for signer in await self._signers()],
            "sent": dict(sent),
        }

    async def _send(self, request: Request[calls.SendBatchArguments]) -> calls.SendBatchResult:
        """Send a batch that two signers have signed, and return the outcome of each payment."""
        file = await trio.to_thread.run_sync(read_batch_fd, request.take_fd())
        await self._preparing.review(file, is_approved=True)  # the sender verifies the signatures
        if request.args.get("look"):
            cost = await self._disbursing.cost(file)
            return {"month": file.batch.month, "transactions": [], "sun": cost.sun, "worst_sun": cost.worst_sun}
        if request.args.get("wait") is False:
            await self._disbursing.enqueue(file)
            return {"month": file.batch.month, "transactions": []}

        async def progress(done: int, of: int, problem: str) -> None:
            await request.progress({"done": done, "of": of, "problem": problem})

        results = await self._disbursing.send(file, progress)
        sent: calls.SendBatchResult = {
            "month": file.batch.month,
            "transactions": [
                {
                    "txid": result.sent.txid.hex(),
                    "account": None if result.order.payment is None else result.order.payment.account.hex(),
                    "to": result.order.to.hex(),
                    "amount": result.order.amount,
                    "state": result.sent.state.name.lower(),
                    "done": result.sent.state is OutcomeState.SOLID,
                    "fee": result.sent.fee,
                    "fee_unknown": result.sent.is_fee_unknown,
                    "reason": result.sent.reason,
                    "paid_by": result.paid_by,
                }
                for result in results
            ],
        }
        if (left := await self._disbursing.left_in_routers()) is not None:
            sent["left"] = [{"router": format_address(router), "amount": amount} for router, amount in left.items()]
        return sent


def _since(address: PayoutAddress) -> int:
    return address.since


def read_batch_fd(fd: int) -> BatchFile:
    """Read a batch from a file descriptor and close it. Raises UsageError or UnavailableError."""
    try:
        with os.fdopen(fd, "rb") as file:
            data = file.read(BATCH_BYTES_MAX + 1)
    except OSError as error:
        raise UnavailableError(f"cannot read the batch: {error.strerror}") from error
    try:
        return read_batch(data)
    except MalformedError as error:
        raise UsageError(
            f"the file is not a payout batch ({error}): create one with `lucid-node payout prepare MONTH --trx-price "
            "USDT`"
        ) from error
