"""The signers' page: who controls the treasury, and the replacement of a stolen key without a vote.

The change is not stored. It passes between the two signers as text, which is also a file for `lucid-node wallet sign`.
"""

from typing import Any, Final

from fastapi import APIRouter, Request
from fastapi.responses import Response

from node.accounts.account_names import account_names, format_account
from node.control.client import ask
from node.exits import CommandError
from node.home.data_directory import Home
from node.payouts.calls import (
    SEND_SIGNED,
    SIGN_SIGNER_CHANGE,
    TREASURY_SIGNERS,
    SendSignedArguments,
    SigningArguments,
    TreasurySignersArguments,
)
from node.payouts.multisig.signer_advice import advise, signer_rows
from node.tron.transactions import SignedTransaction, UpdatePermissions, read
from node.web.accounts import Scope
from node.web.auth import PAYS, Form, needs
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.forms.refusals import about_field, field_error
from node.web.pages.i18n import translatable
from node.web.rendering import page, see_other
from node.web.request_log import NOT_LOGGED, logs

PATH: Final = "/payouts/signers"
router: Final = APIRouter(prefix=PATH, dependencies=[forms_on(PATH)])


def _page_values(home: Home) -> dict[str, Any]:
    try:
        signers = ask(home.path, TREASURY_SIGNERS, TreasurySignersArguments(look=True))
    except CommandError as error:
        return {"rows": [], "advice": str(error)}
    names = account_names(home)
    return {"rows": signer_rows(signers, names), "advice": advise(signers, names)}


@router.get("", dependencies=[needs(Scope.READ_PROOFS), NOT_LOGGED])
async def show_signers(request: Request, ask: DaemonClientDep) -> Response:
    """Show the signers on TRON and the elected ones, and what to do if they differ."""
    return page(request, "payout_signers.html", **await ask.run_in_thread(_page_values))


def _read_change(home: Home, text: str) -> SignedTransaction:
    from node.payouts.multisig.transaction_files import known_payouts, parse_transaction  # slow to import

    with about_field("change"):
        signed = parse_transaction("the text", text.encode()).signed
    operation, payouts = read(signed.raw).operation, known_payouts(home)
    if not isinstance(operation, UpdatePermissions) or payouts is None or operation.owner != payouts.treasury:
        raise field_error("change", translatable("This is not a change of the treasury's signers."))
    return signed


def _review_values(home: Home, signed: SignedTransaction) -> dict[str, Any]:
    from node.payouts.multisig.transaction_files import check_signable, encode_transaction, review_transaction
    from node.wallet.describe_transaction import describe_transaction

    warnings = list[str]()
    check_signable(home, signed.raw, warnings.append)
    review = review_transaction(home, signed, is_emergency=True)
    counted = review.rule.counted(review.approvals)
    return {
        "described": describe_transaction(signed.raw, review.names),
        "warnings": [*warnings, *filter(None, (review.unchecked, review.caution))],
        "key_changes": review.key_changes,
        "problem": review.problem,
        "signers": [format_account(approval.signer, review.names) for approval in counted],
        "is_signed": review.rule.is_met(counted),
        "change": encode_transaction(signed).decode(),
    }


async def _review_page(
    request: Request, ask: DaemonClientDep, signed: SignedTransaction, *, has_signed: bool = False
) -> Response:
    values = await ask.run_in_thread(_review_values, signed)
    return page(request, "payout_signer_change.html", has_signed=has_signed, **values)


@router.post("/replace", dependencies=[needs(Scope.PAY), logs("write emergency change")])
async def write_change(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Write the change that replaces a stolen key, and show it. Nothing is signed."""
    if not sent["stolen"]:
        raise field_error("stolen", translatable("Choose the key that was stolen."))
    with about_field("new"):
        made = await ask(TREASURY_SIGNERS, TreasurySignersArguments(replace=[sent["stolen"], sent["new"]]))
    return await _review_page(request, ask, SignedTransaction(bytes.fromhex(made["raw"] or ""), ()))


@router.post("/review", dependencies=[needs(Scope.PAY), logs("review emergency change")])
async def review_change(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Show a change that another signer has sent."""
    return await _review_page(request, ask, await ask.run_in_thread(_read_change, sent["change"]))


@router.post("/sign", dependencies=[*PAYS, logs("sign emergency change")])
async def sign_change(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Add this node's signature to the change that the page showed."""
    raw, signatures = await ask.run_in_thread(_read_change, sent["change"])
    made = await ask(SIGN_SIGNER_CHANGE, SigningArguments(raw=raw.hex(), emergency=True))
    signatures = tuple(dict.fromkeys([*signatures, bytes.fromhex(made["signature"])]))
    return await _review_page(request, ask, SignedTransaction(raw, signatures), has_signed=True)


@router.post("/send", dependencies=[*PAYS, logs("send emergency change")])
async def send_change(ask: DaemonClientDep, sent: Form) -> Response:
    """Send a change that two signers have signed, and wait until it is final."""
    raw, signatures = await ask.run_in_thread(_read_change, sent["change"])
    asked = SendSignedArguments(raw=raw.hex(), signatures=[one.hex() for one in signatures], emergency=True)
    await ask(SEND_SIGNED, asked)
    return see_other(PATH)
