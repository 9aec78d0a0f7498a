"""Handlers that build changes of the treasury's signers and transfers of its TRX, and review and send transactions."""

from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Final

import trio

from consensus.encoding import MalformedError
from consensus.ids import Address, Digest
from node.accounts.account_names import format_account
from node.control.server import ControlServer, Request
from node.ethereum.secp256k1 import sign_digest
from node.exits import CheckFailedError, CommandError, UnavailableError, UsageError
from node.network_spec.payout_config import Payouts
from node.payouts import calls
from node.payouts.batches.batch import NEEDED
from node.payouts.multisig.order_calls import PREPARE_TRX_MOVE, TrxMove, TrxMoveArguments
from node.payouts.multisig.removed_keys import Elections
from node.payouts.multisig.router_keys import PATIENCE_S
from node.payouts.multisig.shared_sending import send_shared
from node.payouts.multisig.signer_changes import (
    ElectionReader,
    SignerStanding,
    draft_replacement,
    draft_succession,
    read_standing,
)
from node.payouts.multisig.signing_rule import (
    SigningRule,
    approvals_of,
    attach,
    changed_keys,
    is_elected_change,
    permission_for,
)
from node.payouts.multisig.treasury import draft_trx_move, has_permissions
from node.payouts.transaction_review import transaction_problem_on_tron
from node.payouts.tron_account_api import require_tron
from node.tron.addresses import format_address, parse, parse_recipient
from node.tron.outbox import TronOutbox
from node.tron.responses import Outcome
from node.tron.transactions import Draft, Operation, SignedTransaction, TronPermission, UpdatePermissions, read, txid
from node.tron.worker_client import Tron
from node.wallet.signers import select_account

_NO_NOTES: Final = (
    "this change leaves no note on TRON of the keys that were removed outside a vote, so a later change could put one "
    "back without a warning: `lucid-node wallet signers` writes a change that does"
)


async def _no_elections() -> Elections:
    return Elections(())


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class TreasuryApi:
    """The daemon calls for the treasury's signers and TRX.

    `signing` returns the elected signers, `elections` the earlier ones too, and `keys` are the node's accounts.
    """

    _payouts: Payouts | None
    _tron: Tron | None
    _outbox: TronOutbox | None
    _signing: Callable[[], Awaitable[Collection[Address]]]
    _names: Callable[[], Mapping[Address, str]] = dict
    _elections: ElectionReader = _no_elections
    _keys: Mapping[Address, bytes] = field(default_factory=dict)
    _confirmed: dict[Digest, Collection[str]] = field(default_factory=dict, init=False)
    """The removed keys that the sender of each transaction has confirmed."""

    def register(self, control: ControlServer) -> None:
        control.register(calls.TREASURY_SIGNERS, self._signers)
        control.register(calls.REVIEW_SIGNING, self._review)
        control.register(calls.SEND_SIGNED, self._send)
        control.register(calls.SIGN_SIGNER_CHANGE, self._sign_change)
        control.register(PREPARE_TRX_MOVE, self._move_trx)
        if self._outbox is not None and self._tron is not None:
            self._outbox.objection = self._object_to_broadcast

    async def _signers(self, request: Request[calls.TreasurySignersArguments]) -> calls.TreasurySigners:
        """Return the treasury's current signers, the elected ones, and the change that is due or was asked for."""
        standing, asked = await self._standing(), request.args
        tron, _ = require_tron(self._tron, self._outbox)
        confirmed, names = asked.get("restore", ()), await trio.to_thread.run_sync(self._names)
        raw = None
        if (keys := asked.get("replace")) is not None:
            if len(keys) != 2:
                raise UsageError("a replacement needs two addresses: the stolen key's, then its successor's")
            raw = await draft_replacement(tron, standing, (parse(keys[0]), parse(keys[1])), confirmed, names)
        elif not (standing.follows_vote or asked.get("look")) and (
            confirmed or not standing.returning(standing.elected)
        ):
            raw = await draft_succession(tron, standing, confirmed, names)
        return {
            "present": [signer.hex() for signer in standing.present],
            "voted": [signer.hex() for signer in standing.elected],
            "raw": None if raw is None else raw.hex(),
            "removed": [*standing.removals],
        }

    async def _standing(self) -> SignerStanding:
        payouts = self._require_payouts()
        tron, _ = require_tron(self._tron, self._outbox)
        return await read_standing(tron, payouts.treasury, await self._signing(), self._elections)

    def _change_of_signers(self, operation: Operation) -> UpdatePermissions | None:
        is_ours = self._payouts is not None and operation.owner == self._payouts.treasury
        return operation if is_ours and isinstance(operation, UpdatePermissions) else None

    async def _restoring_problem(self, operation: Operation, confirmed: Collection[str]) -> str | None:
        if (change := self._change_of_signers(operation)) is None:
            return None
        names = await trio.to_thread.run_sync(self._names)
        return (await self._standing()).restoring_problem(change, confirmed, names)

    async def _object_to_broadcast(self, signed: SignedTransaction) -> str | None:
        """Hold back a change that has waited in the outbox while one of its keys was removed."""
        try:
            return await self._restoring_problem(read(signed.raw).operation, self._confirmed.get(txid(signed.raw), ()))
        except UsageError as error:  # the nodes belong to another TRON network
            raise UnavailableError(str(error)) from error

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
        return await self._terms(request.args)

    async def _terms(self, arguments: calls.SigningArguments) -> calls.SigningTerms:
        """Return whose signatures count for a transaction. Without TRON, compare it with the vote alone."""
        with _explain_malformed():
            transaction = read(bytes.fromhex(arguments["raw"]))
        elected, problem = await self._compare_with_vote(transaction.operation, arguments)
        permission, reason, loses_notes = None, "TRON did not answer in time", False
        try:
            with trio.move_on_after(PATIENCE_S):
                if (change := self._change_of_signers(transaction.operation)) is not None:
                    standing, names = await self._standing(), await trio.to_thread.run_sync(self._names)
                    problem = standing.restoring_problem(change, arguments.get("restore", ()), names) or problem
                    loses_notes = standing.loses_notes(change, is_emergency=arguments.get("emergency", False))
                permission = await self._permission(transaction)
        except CommandError as error:
            reason = str(error)
        terms: calls.SigningTerms = {
            "keys": None if permission is None else {key.hex(): weight for key, weight in permission.keys},
            "threshold": NEEDED if permission is None else permission.threshold,
            "elected": None if elected is None else [signer.hex() for signer in elected],
            "problem": problem,
            "unchecked": f"it was not compared with the signers on TRON ({reason})" if permission is None else None,
        }
        return terms | {"caution": _NO_NOTES} if loses_notes else terms

    async def _sign_change(self, request: Request[calls.SigningArguments]) -> calls.OwnSignature:
        """Sign a change of the treasury's signers, unless any check fails or cannot be made."""
        terms, raw = await self._terms(request.args), bytes.fromhex(request.args["raw"])
        if self._change_of_signers(read(raw).operation) is None:
            raise UsageError("this is no change of the treasury's signers: sign it with `lucid-node wallet sign FILE`")
        if terms["keys"] is None:
            raise UnavailableError(f"nothing was signed, because {terms['unchecked']}")
        tron, _ = require_tron(self._tron, self._outbox)
        if problem := terms["problem"] or await transaction_problem_on_tron(tron, self._payouts, raw):
            raise CheckFailedError(problem)
        signers = [Address(bytes.fromhex(key)) for key in terms["keys"]]
        if not any(signer in self._keys for signer in signers):
            raise CheckFailedError(
                "this node's account is not a signer on TRON: for a key in a token or a Ledger, save the change as a "
                "file and run `lucid-node wallet sign FILE --emergency --by SIGNER`"
            )
        return {"signature": sign_digest(self._keys[select_account(self._keys, signers)], txid(raw)).hex()}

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
        if confirmed := request.args.get("restore", ()):
            self._confirmed[name] = confirmed

        async def approve() -> SignedTransaction:
            if isinstance(operation, UpdatePermissions) and has_permissions(
                await tron.account(operation.owner), operation
            ):
                raise _UnneededError("Another transaction has made the same change, so this one was not sent.")
            elected, problem = await self._compare_with_vote(operation, request.args)
            if problem := await self._restoring_problem(operation, confirmed) or problem:
                raise CheckFailedError(problem)
            permission, is_emergency = await self._permission(transaction), request.args.get("emergency", False)
            rule = SigningRule(permission, elected, changed_keys(operation, permission)[0] if is_emergency else ())
            if (selected := rule.select(approvals)) is None:  # the outbox would keep resending it as it is
                names = await trio.to_thread.run_sync(self._names)
                command = "lucid-node wallet sign FILE" + " --emergency" * is_emergency
                raise UnavailableError(rule.shortfall(approvals, "transaction", command, names))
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
        if outcome.is_partial if isinstance(outcome, Outcome) else outcome.is_fee_unknown:
            result["fee_unknown"] = True
        return result


class _UnneededError(CheckFailedError):
    """A change of permissions that is in force already. TRON would charge its fee again."""


@contextmanager
def _explain_malformed() -> Iterator[None]:
    try:
        yield
    except (MalformedError, TypeError, ValueError) as error:
        raise UsageError(f"not a valid signed TRON transaction ({error})") from error
