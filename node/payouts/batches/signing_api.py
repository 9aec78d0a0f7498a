"""Handlers that let the web UI attest and sign payout batches with the node's accounts.

They use the vault's keys, which the daemon holds, so an account can still sign or attest after it has been rotated.
Signers with a hardware token or a Ledger use the command line instead. The handlers do not wait for the other signers'
nodes: nodes that are offline receive the additions later.
"""

import time
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass
from typing import Final

import trio

from consensus.ids import Address, Digest, Network
from consensus.time_units import DAY_S
from node.accounts.account_names import THIS_NODE
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.exits import CheckFailedError, UsageError
from node.network_spec.payout_config import Payouts
from node.payouts import calls
from node.payouts.batches.batch import Approval, BatchFile, check_payable
from node.payouts.batches.batch_api import read_batch_fd
from node.payouts.batches.kyc import approved_in, attest_payments, check_not_withdrawn, conceal, kyc_hash
from node.payouts.batches.kyc_list import FORM, read_kyc_list
from node.payouts.batches.prepare import BatchBuilder
from node.payouts.batches.signature_exchange import SignatureExchange
from node.payouts.multisig.router_keys import RouterKeys, RouterKeyTracker
from node.payouts.multisig.signing_rule import SigningRule
from node.payouts.multisig.treasury import payment_rule
from node.tron.addresses import format_address
from node.tron.worker_client import Tron
from node.wallet.signers import VaultSigner, select_account, sign_all

LASTS_S: Final = 30 * DAY_S
"""How long a KYC attestation is valid."""


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class SigningApi:
    """The daemon calls that attest and sign payout batches.

    `keys` has the node's current account first; `signers` returns the elected signers. Without `tracker`, the
    compliance key is the one in the network file. Without `tron`, only the vote decides who may sign.
    """

    _payouts: Payouts
    _preparing: BatchBuilder
    _passing: SignatureExchange
    _signers: Callable[[], Awaitable[Collection[Address]]]
    _keys: Mapping[Address, bytes]
    _network: Network
    _kyc_secret: bytes
    _tracker: RouterKeyTracker | None = None
    _tron: Tron | None = None

    def register(self, control: ControlServer) -> None:
        control.register(calls.PAYOUT_DUTIES, self._duties)
        control.register(calls.ATTEST_BATCH, self._attest)
        control.register(calls.CONCEAL_KYC, self._conceal)
        control.register(calls.SIGN_BATCH, self._sign)

    async def _router_keys(self) -> RouterKeys:
        return RouterKeys(self._payouts.compliance) if self._tracker is None else await self._tracker.current()

    async def _duties(self, _request: Request[NoFields]) -> calls.PayoutDuties:
        """Return whether this node's account is a signer, the compliance key or the pauser."""
        signers = await self._signers()
        compliance, pauser = await self._router_keys()
        me = select_account(self._keys, signers)
        return {
            "account": me.hex(),
            "signs": me in signers,
            "attests": compliance in self._keys,
            "compliance": compliance.hex(),
            "pauses": None if pauser is None else pauser in self._keys,
            "signers": [signer.hex() for signer in signers],
        }

    async def _attest(self, request: Request[calls.AttestBatchArguments]) -> calls.StoredBatch:
        """Attest the KYC status of recipients, given as a list in the format of `lucid-node payout attest`."""
        kyc = await trio.to_thread.run_sync(read_kyc_list, request.args["people"], "the list")
        if not kyc.approved:
            raise UsageError(
                f"the list approves nobody ({next(iter(kyc.withheld.values()), 'it has no account')}): {FORM}"
            )
        compliance = (await self._router_keys()).compliance
        secret = self._keys.get(compliance)
        if secret is None:
            raise CheckFailedError(f"none of this node's accounts is the compliance key, {format_address(compliance)}")
        file = await trio.to_thread.run_sync(read_batch_fd, request.take_fd())
        check_not_withdrawn(file, kyc)
        hashes = {
            account: conceal(self._network, self._kyc_secret, kyc_hash(self._network, account, reference))
            for account, reference in approved_in(file, kyc).items()
        }
        return await self._passing.submit(
            attest_payments(file, self._payouts, hashes, secret, int(time.time()) + LASTS_S)
        )

    async def _conceal(self, request: Request[calls.KycHashes]) -> calls.KycHashes:
        """Mix the vault's secret into the hashes of KYC references."""
        try:
            plain = [Digest(bytes.fromhex(one)) for one in request.args["hashes"]]
        except ValueError as error:
            raise UsageError("the argument hashes must be a list of hex digits") from error
        return {"hashes": [conceal(self._network, self._kyc_secret, one).hex() for one in plain]}

    async def _sign(self, request: Request[NoFields]) -> calls.StoredBatch:
        """Sign a batch after checking that this node computes the same payments."""
        file = await trio.to_thread.run_sync(read_batch_fd, request.take_fd())
        orders = (await self._preparing.review(file)).orders
        check_payable(file.batch)
        rule = SigningRule(elected=await self._signers())
        if self._tron is not None:
            rule = await payment_rule(self._tron, self._payouts.treasury, rule.signers)
        me = select_account(self._keys, rule.signers)
        if (refusal := rule.refusal(me, {me: THIS_NODE})) is not None:
            raise CheckFailedError(refusal)
        raws = [order.raw for order in orders]
        signatures = await trio.to_thread.run_sync(sign_all, VaultSigner(self._keys[me]), raws, lambda _done: None)
        return await self._passing.submit(BatchFile(file.network, file.batch, (Approval(me, signatures),)))
