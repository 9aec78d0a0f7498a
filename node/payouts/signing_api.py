"""What this node's accounts do for the payouts of its network, for the node's page: they attest, and sign.

The keys are the vault's, which the daemon has: who signs or attests by an account goes on doing so after its rotation. Whoever signs with a token or a Ledger does it by the command line. Nobody waits here until
the others have what was added: nodes that are away get it later.
"""

import time
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import Any, Final

import trio

from consensus.ids import Address
from node.control.server import Control, Request
from node.exits import CheckFailedError
from node.network_spec.payout_config import Payouts
from node.payouts.batch import Approval, BatchFile, check_payable
from node.payouts.batch_api import read_handed
from node.payouts.kyc import people, vouched
from node.payouts.prepare import Preparing
from node.payouts.signature_exchange import Passing
from node.tron.addresses import written
from node.wallet.signers import VaultSigner, sign_all, suited

LASTS_S: Final = 30 * 86_400
"""So long an attestation holds."""


class Approving:
    """Answers of a node with the keys of its accounts, that of now first; `signers` tells who signs now."""

    def __init__(
        self,
        payouts: Payouts,
        preparing: Preparing,
        passing: Passing,
        signers: Callable[[], Awaitable[Collection[Address]]],
        keys: Mapping[Address, bytes],
    ) -> None:
        self._payouts, self._preparing, self._passing = payouts, preparing, passing
        self._signers, self._keys = signers, keys

    def offer(self, control: Control) -> None:
        """Add the calls to the table."""
        control.add("payout_duties", self._duties)
        control.add("attest_batch", self._attest)
        control.add("sign_batch", self._sign)

    async def _duties(self, _request: Request) -> Mapping[str, Any]:
        """What is this account's to do."""
        signers, attests = await self._signers(), self._payouts.compliance in self._keys
        me = suited(self._keys, signers)
        return {"account": me, "signs": me in signers, "attests": attests, "signers": list(signers)}

    async def _attest(self, request: Request) -> Mapping[str, Any]:
        """Say of whom papers were seen, by a list as `lucid-node payout attest` takes it."""
        seen = people(request.text("people"), "the list")
        secret = self._keys.get(self._payouts.compliance)
        if secret is None:
            raise CheckFailedError(
                f"the compliance key is {written(self._payouts.compliance)}, and not this node's account"
            )
        file = await trio.to_thread.run_sync(read_handed, request.take_fd())
        return await self._passing.keep(vouched(file, self._payouts, seen, secret, int(time.time()) + LASTS_S))

    async def _sign(self, request: Request) -> Mapping[str, Any]:
        """Sign a batch, once this node has come to the same payments."""
        file = await trio.to_thread.run_sync(read_handed, request.take_fd())
        orders = (await self._preparing.review(file)).orders
        check_payable(file.batch)
        signers = await self._signers()
        me = suited(self._keys, signers)
        if me not in signers:
            raise CheckFailedError(f"{written(me)}, this node's account, is none of the three signers")
        raws = [one.raw for one in orders]
        signatures = await trio.to_thread.run_sync(sign_all, VaultSigner(self._keys[me]), raws, lambda _done: None)
        return await self._passing.keep(BatchFile(file.network, file.batch, (Approval(me, signatures),)))
