"""Handlers that build changes of the treasury's signers and transfers of its TRX, and send signed transactions."""

from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from consensus.encoding import MalformedError
from consensus.ids import Address
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.network_spec.payout_config import Payouts
from node.payouts import calls
from node.payouts.multisig.order_calls import PREPARE_TRX_MOVE, TrxMove, TrxMoveArguments
from node.payouts.multisig.shared_sending import send_shared
from node.payouts.multisig.treasury import draft_trx_move, has_permissions, missing_signers, succession
from node.payouts.transaction_review import transaction_problem_on_tron
from node.payouts.tron_account_api import require_tron
from node.tron.addresses import format_address, parse_recipient
from node.tron.outbox import TronOutbox
from node.tron.responses import Outcome
from node.tron.transactions import SignedTransaction, UpdatePermissions, read, txid
from node.tron.worker_client import Tron


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class TreasuryApi:
    """The daemon calls for the treasury's signers and TRX. `signing` returns the accounts that should sign."""

    _payouts: Payouts | None
    _tron: Tron | None
    _outbox: TronOutbox | None
    _signing: Callable[[], Awaitable[Collection[Address]]]

    def register(self, control: ControlServer) -> None:
        control.register(calls.TREASURY_SIGNERS, self._signers)
        control.register(calls.SEND_SIGNED, self._send)
        control.register(PREPARE_TRX_MOVE, self._move_trx)

    async def _signers(self, _request: Request[NoFields]) -> calls.TreasurySigners:
        """Return the treasury's current signers, the elected ones, and the transaction that would replace them."""
        payouts = self._require_payouts()
        tron, _ = require_tron(self._tron, self._outbox)
        change = await succession(payouts.treasury, tron, await self._signing())
        return {
            "present": [signer.hex() for signer in change.present],
            "voted": [signer.hex() for signer in change.voted],
            "raw": None if change.raw is None else change.raw.hex(),
        }

    async def _move_trx(self, request: Request[TrxMoveArguments]) -> TrxMove:
        """Build a transfer of the treasury's TRX."""
        payouts = self._require_payouts()
        tron, _ = require_tron(self._tron, self._outbox)
        return await draft_trx_move(tron, payouts, parse_recipient(request.args["to"]), request.args["amount"])

    def _require_payouts(self) -> Payouts:
        if self._payouts is None:
            raise UsageError("this network makes no payouts and has no treasury")
        return self._payouts

    async def _send(self, request: Request[calls.SendSignedArguments]) -> calls.SendSignedResult:
        """Send a signed transaction once, and wait until it is final or has failed permanently."""
        tron, outbox = require_tron(self._tron, self._outbox)
        with _explain_malformed():
            signatures = tuple([bytes.fromhex(signature) for signature in request.args.get("signatures") or ()])
            signed = SignedTransaction(bytes.fromhex(request.args["raw"]), signatures)
            operation = read(signed.raw).operation
        name = txid(signed.raw)

        async def approve() -> SignedTransaction:
            if isinstance(operation, UpdatePermissions) and has_permissions(
                await tron.account(operation.owner), operation
            ):
                raise _UnneededError("Another transaction has made the same change, so this one was not sent.")
            with _explain_malformed():
                lacking = await missing_signers(tron, signed)
            if lacking:  # the outbox would keep resending it with these incomplete signatures
                raise UnavailableError(
                    f"this transaction needs more signatures, from {' or '.join(map(format_address, lacking))}"
                )
            if problem := await transaction_problem_on_tron(tron, self._payouts, signed.raw):
                raise CheckFailedError(f"{problem}: nothing was sent")
            await request.progress({"txid": name})
            return signed

        try:
            outcome = await send_shared(tron, outbox, signed.raw, approve)
        except _UnneededError as error:
            return {"txid": name.hex(), "block": 0, "fee": 0, "unneeded": str(error)}
        result: calls.SendSignedResult = {"txid": name.hex(), "block": outcome.block, "fee": outcome.fee}
        if isinstance(outcome, Outcome):
            result["elsewhere"] = True
        return result


class _UnneededError(CheckFailedError):
    """A change of permissions that is in force already. TRON would charge its fee again."""


@contextmanager
def _explain_malformed() -> Iterator[None]:
    try:
        yield
    except (MalformedError, TypeError, ValueError) as error:
        raise UsageError(f"not a valid signed TRON transaction ({error})") from error
