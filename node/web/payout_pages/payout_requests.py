"""The page on which a recipient chooses where to be paid, and how much fees may take."""

from argparse import ArgumentTypeError
from typing import Final

from fastapi import APIRouter, Request
from fastapi.responses import Response

from consensus.rewards.revenue import FEE_SHARE
from node.network_spec.membership import ledger_mode_of
from node.network_spec.payout_config import LedgerMode
from node.payouts.address_requests.request_calls import (
    PAYOUT_REQUESTS,
    SET_FEE_SHARE,
    SET_PAYOUT_ADDRESS,
    SetFeeShareArguments,
    SetPayoutAddressArguments,
)
from node.text.value_parsers import integer
from node.web.accounts import Scope
from node.web.auth import PAYS, Form, needs
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.forms.refusals import about_field, invalid_field
from node.web.rendering import page, see_other
from node.web.request_log import NOT_LOGGED, logs

PATH: Final = "/payouts/requests"
router: Final = APIRouter(prefix=PATH, dependencies=[forms_on(PATH)])


@router.get("", dependencies=[needs(Scope.READ_PROOFS), NOT_LOGGED])
async def show_requests(request: Request, ask: DaemonClientDep) -> Response:
    """Show this node's payout address and fee share."""
    ledger = await ask.run_in_thread(ledger_mode_of)
    own = None if ledger is LedgerMode.NONE else await ask(PAYOUT_REQUESTS)
    return page(request, "payout_requests.html", ledger=ledger, own=own, default_share=FEE_SHARE)


@router.post("/address", dependencies=[*PAYS, logs("set address")])
async def set_address(ask: DaemonClientDep, sent: Form) -> Response:
    """Request payment at another address."""
    with about_field("to"):
        await ask(SET_PAYOUT_ADDRESS, SetPayoutAddressArguments(to=sent["to"], wait=False))
    return see_other(PATH)


@router.post("/withdraw", dependencies=[*PAYS, logs("withdraw request")])
async def withdraw_request(ask: DaemonClientDep) -> Response:
    """Withdraw the request, so that the node's own account is paid."""
    await ask(SET_PAYOUT_ADDRESS, SetPayoutAddressArguments(to=None, wait=False))
    return see_other(PATH)


@router.post("/fee-share", dependencies=[*PAYS, logs("set fee share")])
async def set_fee_share(ask: DaemonClientDep, sent: Form) -> Response:
    """Choose how much of a payment fees may take."""
    try:
        percent = integer(sent["percent"], 1, 100, "a percentage", "%")
    except ArgumentTypeError as error:
        raise invalid_field("percent", error) from error
    await ask(SET_FEE_SHARE, SetFeeShareArguments(percent=percent, wait=False))
    return see_other(PATH)
