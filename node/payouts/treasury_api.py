"""The treasury's signers compared with the vote, and transactions of TRON sent that their owners have signed elsewhere."""

from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import Any, Final

from consensus.encoding import MalformedError
from consensus.ids import Address
from node.control.server import Control, Request
from node.exits import UnavailableError, UsageError
from node.network_spec.payout_config import Payouts
from node.payouts.treasury import lacks, succession
from node.payouts.tron_account_api import asked
from node.tron.addresses import written
from node.tron.outbox import TronOutbox
from node.tron.quorum import BroadcastRefusedError
from node.tron.responses import OutcomeState
from node.tron.transactions import SignedTransaction, txid
from node.tron.worker_client import Tron

SIGNED: Final = "signed"
"""What the outbox knows these transactions by, with their txid."""


class TreasuryCalls:
    """Answers by TRON, where it is asked; `signing` tells who shall sign."""

    def __init__(
        self,
        payouts: Payouts | None,
        tron: Tron | None,
        outbox: TronOutbox | None,
        signing: Callable[[], Awaitable[Collection[Address]]],
    ) -> None:
        self._payouts, self._tron, self._outbox, self._signing = payouts, tron, outbox, signing

    def offer(self, control: Control) -> None:
        """Add the calls to the table."""
        control.add("treasury_signers", self._signers)
        control.add("send_signed", self._send)

    async def _signers(self, _request: Request) -> Mapping[str, Any]:
        """Who opens the treasury, who was voted for, and what would bring the one to the other."""
        if self._payouts is None:
            raise UsageError("this network pays nothing out, and has no treasury")
        tron, _ = asked(self._tron, self._outbox)
        return (await succession(self._payouts.treasury, tron, await self._signing()))._asdict()

    async def _send(self, request: Request) -> Mapping[str, Any]:
        """Send a signed transaction, and wait until it counts for good or never can; the same one is sent once."""
        tron, outbox = asked(self._tron, self._outbox)
        said = request.args.get("signatures")
        try:
            signatures = tuple([bytes.fromhex(one) for one in said or ()])
            signed = SignedTransaction(bytes.fromhex(request.text("raw")), signatures)
            key = (SIGNED, txid(signed.raw))
            lacking = () if outbox.status(key) else await lacks(tron, signed)
        except (MalformedError, TypeError, ValueError) as error:
            raise UsageError(f"this is no signed transaction of TRON ({error})") from error
        if lacking:  # its first signatures would be those that are sent for ever
            raise UnavailableError(f"this transaction needs more signatures, of {' or '.join(map(written, lacking))}")
        await outbox.put({key: signed})
        await request.progress({"txid": key[1]})
        try:
            found = await outbox.settled(key)
        except BroadcastRefusedError as error:
            raise UnavailableError(f"TRON does not take it: {error}") from error
        if found.state is not OutcomeState.SOLID:
            raise UnavailableError(f"TRON did not do it: {found.reason or 'it came too late, so make it anew'}")
        return {"txid": found.txid, "block": found.block, "fee": found.fee}
