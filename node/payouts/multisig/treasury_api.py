"""Handlers that build changes of the treasury's signers and transfers of its TRX, and review and send transactions."""

from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass

import trio

from consensus.encoding import MalformedError
from consensus.ids import Address
from node.accounts.account_names import format_account
from node.control.declaration import NoFields
from node.control.server import ControlServer, Request
from node.exits import CheckFailedError, CommandError, UnavailableError, UsageError
from node.network_spec.payout_config import Payouts
from node.payouts import calls
from node.payouts.batches.batch import NEEDED
from node.payouts.multisig.order_calls import PREPARE_TRX_MOVE, TrxMove, TrxMoveArguments
from node.payouts.multisig.router_keys import PATIENCE_S
from node.payouts.multisig.shared_sending import send_shared
from node.payouts.multisig.signing_rule import SigningRule, approvals_of, attach, is_elected_change, permission_for
from node.payouts.multisig.treasury import draft_trx_move, has_permissions, succession
from node.payouts.transaction_review import transaction_problem_on_tron
from node.payouts.tron_account_api import require_tron
from node.tron.addresses import format_address, parse_recipient
from node.tron.outbox import TronOutbox
from node.tron.responses import Outcome
from node.tron.transactions import Draft, Operation, SignedTransaction, TronPermission, UpdatePermissions, read, txid
from node.tron.worker_client import Tron


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class TreasuryApi:
    """The daemon calls for the treasury's signers and TRX. `signing` returns the elected signers."""

    _payouts: Payouts | None
    _tron: Tron | None
    _outbox: TronOutbox | None
    _signing: Callable[[], Awaitable[Collection[Address]]]
    _names: Callable[[], Mapping[Address, str]] = dict

    def register(self, control: ControlServer) -> None:
        control.register(calls.TREASURY_SIGNERS, self._signers)
        control.register(calls.REVIEW_SIGNING, self._review)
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

    async def _review(self, request: Request[calls.SigningArguments]) -> calls.SigningTerms:
        """Return whose signatures count for a transaction. Without TRON, compare it with the vote alone."""
        with _explain_malformed():
            transaction = read(bytes.fromhex(request.args["raw"]))
        elected, problem = await self._compare_with_vote(transaction.operation, request.args)
        permission, reason = None, "TRON did not answer in time"
        try:
            with trio.move_on_after(PATIENCE_S):
                permission = await self._permission(transaction)
        except CommandError as error:
            reason = str(error)
        return {
            "keys": None if permission is None else {key.hex(): weight for key, weight in permission.keys},
            "threshold": NEEDED if permission is None else permission.threshold,
            "elected": None if elected is None else [signer.hex() for signer in elected],
            "problem": problem,
            "unchecked": f"it was not compared with the signers on TRON ({reason})" if permission is None else None,
        }

    async def _permission(self, transaction: Draft) -> TronPermission:
        tron, _ = require_tron(self._tron, self._outbox)
        owner = transaction.operation.owner
        if not (account := await tron.account(owner)).exists:  # it may be for another TRON network
            raise UnavailableError(f"this node's TRON network has no account {format_address(owner)}")
        return permission_for(account, owner, transaction.permission, type(transaction.operation))

    async def _compare_with_vote(
        self, operation: Operation, arguments: calls.SigningArguments
    ) -> tuple[Collection[Address] | None, str | None]:
        """Return the accounts to which the vote limits the signers, and why it forbids the operation."""
        if self._payouts is None or operation.owner != self._payouts.treasury or arguments.get("emergency"):
            return None, None
        elected = await self._signing()
        if not isinstance(operation, UpdatePermissions):
            return elected, None
        if is_elected_change(operation, elected):
            return None, None
        names = await trio.to_thread.run_sync(self._names)
        return None, (
            "the members have not voted for this change: the treasury belongs to two of "
            f"{', '.join(format_account(signer, names) for signer in elected)}. `lucid-node governance list` shows "
            "whether a proposal still has to pass or be executed. If a stolen key leaves no time for a vote, "
            "add --emergency"
        )

    async def _send(self, request: Request[calls.SendSignedArguments]) -> calls.SendSignedResult:
        """Send a signed transaction once, and wait until it is final or has failed permanently."""
        tron, outbox = require_tron(self._tron, self._outbox)
        with _explain_malformed():
            signatures = tuple([bytes.fromhex(signature) for signature in request.args.get("signatures") or ()])
            signed = SignedTransaction(bytes.fromhex(request.args["raw"]), signatures)
            transaction, approvals = read(signed.raw), approvals_of([signed])
        operation = transaction.operation
        name = txid(signed.raw)

        async def approve() -> SignedTransaction:
            if isinstance(operation, UpdatePermissions) and has_permissions(
                await tron.account(operation.owner), operation
            ):
                raise _UnneededError("Another transaction has made the same change, so this one was not sent.")
            elected, problem = await self._compare_with_vote(operation, request.args)
            if problem is not None:
                raise CheckFailedError(problem)
            rule = SigningRule(await self._permission(transaction), elected)
            if (selected := rule.select(approvals)) is None:  # the outbox would keep resending it as it is
                names = await trio.to_thread.run_sync(self._names)
                raise UnavailableError(rule.shortfall(approvals, "transaction", "lucid-node wallet sign FILE", names))
            if problem := await transaction_problem_on_tron(tron, self._payouts, signed.raw):
                raise CheckFailedError(f"{problem}: nothing was sent")
            await request.progress({"txid": name})
            return attach([signed.raw], selected)[0]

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
