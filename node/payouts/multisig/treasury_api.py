"""Handlers that compare the treasury's signers with the elected ones, and send externally signed TRON transactions."""

from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass
from typing import Final

from consensus.encoding import MalformedError
from consensus.ids import Address
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.exits import CheckFailedError, UnavailableError, UsageError
from node.network_spec.payout_config import Payouts
from node.payouts import calls
from node.payouts.multisig.treasury import missing_signers, succession
from node.payouts.transaction_review import transaction_problem_on_tron
from node.payouts.tron_account_api import require_tron
from node.store import Key
from node.tron.addresses import format_address
from node.tron.nodes.quorum import BroadcastRefusedError
from node.tron.outbox import TronOutbox, TronOutboxEntry
from node.tron.responses import OutcomeState
from node.tron.transactions import SignedTransaction, txid
from node.tron.worker_client import Tron

SIGNED: Final = "signed"
"""The prefix of the outbox keys of these transactions. The rest of the key is the transaction ID."""


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class TreasuryApi:
    """The daemon calls that change the treasury's signers. `signing` returns the accounts that should sign."""

    _payouts: Payouts | None
    _tron: Tron | None
    _outbox: TronOutbox | None
    _signing: Callable[[], Awaitable[Collection[Address]]]

    def register(self, control: ControlServer) -> None:
        control.register(calls.TREASURY_SIGNERS, self._signers)
        control.register(calls.SEND_SIGNED, self._send)

    async def _signers(self, _request: Request[NoFields]) -> calls.TreasurySigners:
        """Return the treasury's current signers, the elected ones, and the transaction that would replace them."""
        if self._payouts is None:
            raise UsageError("this network makes no payouts and has no treasury")
        tron, _ = require_tron(self._tron, self._outbox)
        change = await succession(self._payouts.treasury, tron, await self._signing())
        return {
            "present": [signer.hex() for signer in change.present],
            "voted": [signer.hex() for signer in change.voted],
            "raw": None if change.raw is None else change.raw.hex(),
        }

    async def _send(self, request: Request[calls.SendSignedArguments]) -> calls.SendSignedResult:
        """Send a signed transaction once, and wait until it is final or has failed permanently."""
        tron, outbox = require_tron(self._tron, self._outbox)
        encoded = request.args.get("signatures")
        try:
            signatures = tuple([bytes.fromhex(signature) for signature in encoded or ()])
            signed = SignedTransaction(bytes.fromhex(request.args["raw"]), signatures)
            key = (SIGNED, txid(signed.raw))
            lacking = () if outbox.status(key) else await missing_signers(tron, signed)
        except (MalformedError, TypeError, ValueError) as error:
            raise UsageError(f"not a valid signed TRON transaction ({error})") from error
        if lacking:  # the outbox would keep resending it with these incomplete signatures
            raise UnavailableError(
                f"this transaction needs more signatures, from {' or '.join(map(format_address, lacking))}"
            )
        if not outbox.status(key) and (problem := await transaction_problem_on_tron(tron, self._payouts, signed.raw)):
            raise CheckFailedError(f"{problem}: nothing was sent")
        await outbox.put({key: signed})
        await request.progress({"txid": key[1]})
        outcome = await wait_final(outbox, key)
        return {"txid": outcome.txid.hex(), "block": outcome.block, "fee": outcome.fee}


async def wait_final(outbox: TronOutbox, key: Key) -> TronOutboxEntry:
    """Wait until a transaction in the outbox has succeeded. Raises UnavailableError if it is rejected or fails."""
    try:
        outcome = await outbox.wait_settled(key)
    except BroadcastRefusedError as error:
        raise UnavailableError(f"TRON rejected the transaction: {error}") from error
    if outcome.state is not OutcomeState.SOLID:
        raise UnavailableError(
            f"TRON did not execute the transaction: {outcome.reason or 'it expired, so create a new one'}"
        )
    return outcome
