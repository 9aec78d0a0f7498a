"""The payouts page: batches that await this node's signature or KYC attestation, and its own USDT."""

import secrets
from argparse import ArgumentTypeError
from base64 import b64decode
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final, TypeVar

from fastapi import APIRouter, Request
from fastapi.responses import Response

from consensus.errors import LucidError
from consensus.ids import Address
from consensus.records import pack
from node.accounts.account_names import account_names, format_account
from node.control.client import ask, memory_file
from node.exits import CheckFailedError, CommandError, UsageError
from node.home.data_directory import Home
from node.network_spec.calls import EXPLAIN
from node.network_spec.membership import current_payouts, joined_network
from node.network_spec.payout_config import ledger_mode
from node.network_spec.stage_revisions import ledger_spans
from node.payouts.batches.batch import BatchFile, is_ready, net
from node.payouts.batches.batch_files import find_rivals
from node.payouts.batches.inbox import batch_id, is_paid, list_batches, newest_batches
from node.payouts.batches.send_problems import read_problems
from node.payouts.calls import (
    ATTEST_BATCH,
    PASS_BATCH,
    PAUSE_PAYOUTS,
    PAYOUT_DUTIES,
    PAYROLL,
    PREPARE_BATCH,
    REVIEW_BATCH,
    SEND_BATCH,
    SIGN_BATCH,
    TRON_ACCOUNT,
    TRON_ORDER,
    AttestBatchArguments,
    PausePayoutsArguments,
    PayoutDuties,
    PrepareBatchArguments,
    SendBatchArguments,
    TronOrderArguments,
    WaitArguments,
    accepted_fee,
)
from node.payouts.multisig.signer_advice import stored_removals
from node.payouts.multisig.signing import parse_accounts
from node.payouts.multisig.signing_rule import SigningRule
from node.payouts.multisig.treasury_view import read_view
from node.payouts.payrolls.due_file import read_due
from node.text.value_parsers import dollars, dollars_or_all
from node.tron.addresses import format_address, parse
from node.web.accounts import Scope
from node.web.auth import PAYS, Form, needs
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.forms.refusals import field_error, invalid_field
from node.web.pages.i18n import translatable
from node.web.rendering import page, see_other
from node.web.request_log import add_log_details, logs
from pipeline.clock import wall_ms

router: Final = APIRouter(prefix="/payouts")
_ON_PAGE: Final = forms_on("/payouts")
_Amount = TypeVar("_Amount")
SHOWN: Final = 500
"""The number of payments listed per batch. The total covers all of them."""


def payouts(home: Home) -> dict[str, Any]:
    """Return the pending payment batches and the account's balance. Blocks."""
    terms = joined_network(home)
    paying = current_payouts(terms)
    values: dict[str, Any] = {
        "ledger": ledger_mode(paying),
        "ledgers": ledger_spans(terms),
        "wallet": None,
        "unknown": "",
        "duties": None,
        "batches": [],
        "treasury": None,
        "unprepared": [],
        "own": None,
    }
    if terms is None or paying is None:
        return values
    names, view = account_names(home), read_view(home)
    values["treasury"] = {"address": format_address(paying.treasury), "tron": view and view["tron"]}
    values["removed"] = stored_removals(home, [*map(parse, view["elected"])], names) if view else ""
    values["own"] = view and view["tron"] and view["tron"]["own"][0]
    try:
        values["wallet"] = ask(home.path, TRON_ACCOUNT)
        values["duties"] = ask(home.path, PAYOUT_DUTIES)
        values["is_author"] = ask(home.path, EXPLAIN)["node"] == terms.genesis.author.hex()
        pauses = values["duties"]["pauses"]
        values["is_pauser"] = values["is_author"] if pauses is None else pauses
    except CommandError as error:  # usually because no TRON node is configured
        has_suggested_nodes = values["wallet"] is not None and not home.config().tron_nodes  # enough for a volunteer
        return values if has_suggested_nodes else values | {"unknown": str(error)}
    with suppress(CommandError):  # no payout period is closed yet
        values["last"] = ask(home.path, PAYROLL)["last"]
    problems = read_problems(home.payrolls)
    files = [file for path, file, _ in newest_batches(home.inbox) if not is_paid(path)]
    values["batches"] = [
        _describe_batch(home, file, values["duties"], names) | {"problem": problems.get(file.batch.month, "")}
        for file in files
    ]
    prepared = {file.batch.month for file in files}
    values["unprepared"] = [due for due in read_due(home.payrolls, wall_ms()) if due["period"] not in prepared]
    return values


def _describe_batch(
    home: Home, file: BatchFile, duties: PayoutDuties, names: Mapping[Address, str]
) -> dict[str, object]:
    """Describe a payment batch, including whether this node calculates the same payments."""
    batch = file.batch
    ready = [payment for payment in batch.payments if is_ready(payment)]
    rule = SigningRule()
    trouble = ""
    sent = {}
    try:
        with memory_file(pack(file)) as fd:
            review = ask(home.path, REVIEW_BATCH, fd=fd)
        sent, rule = review["sent"], SigningRule(elected=parse_accounts(review["signers"]))
    except CommandError as error:
        trouble = str(error)
    counted = rule.counted(file.approvals)
    return {
        "id": batch_id(file),
        "month": batch.month,
        "made": batch.made,
        "expires": batch.expires,
        "fee": batch.fee,
        "total": sum(net(batch, payment) for payment in ready),
        "count": len(ready),
        "payments": [
            {"member": names.get(payment.account, ""), "to": format_address(payment.to), "amount": net(batch, payment)}
            for payment in ready[:SHOWN]
        ],
        "lacking": [format_address(payment.account) for payment in batch.payments if not is_ready(payment)],
        "signers": [format_account(approval.signer, names) for approval in counted],
        "is_signed": rule.is_met(counted),
        "is_mine": any(approval.signer.hex() == duties["account"] for approval in counted),
        "trouble": trouble,
        "has_rival": bool(find_rivals(home, file)),
        "sent": sent,
    }


def _find_batch(home: Home, wanted: str) -> bytes:
    """Return the payment batch that the page showed, with any signatures that have arrived since. Blocks."""
    for waiting in list_batches(home.inbox):
        if batch_id(waiting.file) == wanted:
            return pack(waiting.file)
    raise CheckFailedError("these payments are no longer pending: reload the page")


def _read(reader: Callable[[str], _Amount], name: str, text: str) -> _Amount:
    try:
        return reader(text)
    except ArgumentTypeError as error:
        raise invalid_field(name, error) from error


@router.post("/prepare", dependencies=[needs(Scope.PAY), logs("prepare batch"), _ON_PAGE])
async def prepare_batch(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Prepare a payout period's batch and distribute it to the signers. Nothing is signed or paid."""
    if not sent["month"].isdecimal():
        raise field_error("month", translatable("Enter a number."))
    price = _read(dollars, "price", sent["price"])
    made = await ask(PREPARE_BATCH, PrepareBatchArguments(month=int(sent["month"]), trx_price=price, elsewhere=[]))
    await ask.with_file(b64decode(made["batch"]), PASS_BATCH, WaitArguments(wait=False))
    if made["held"]:
        return page(request, "held_payments.html", held=made["held"][:SHOWN], count=len(made["held"]))
    return see_other("/payouts")


@router.post("/attest", dependencies=[*PAYS, logs("attest batch"), _ON_PAGE])
async def attest_batch(ask: DaemonClientDep, sent: Form) -> Response:
    """Attest the recipients' identity checks (KYC) with the compliance key."""
    await ask.with_file(
        await ask.run_in_thread(_find_batch, sent["batch"]), ATTEST_BATCH, AttestBatchArguments(people=sent["people"])
    )
    return see_other("/payouts")


@router.post("/sign", dependencies=[*PAYS, logs("sign batch"), _ON_PAGE])
async def sign_batch(ask: DaemonClientDep, sent: Form) -> Response:
    """Sign the payment batch that the page showed."""
    await ask.with_file(await ask.run_in_thread(_find_batch, sent["batch"]), SIGN_BATCH)
    return see_other("/payouts")


@router.post("/send", dependencies=[*PAYS, logs("send batch"), _ON_PAGE])
async def send_batch(ask: DaemonClientDep, sent: Form) -> Response:
    """Start sending a batch that has two signatures. The page shows the progress."""
    await ask.with_file(await ask.run_in_thread(_find_batch, sent["batch"]), SEND_BATCH, SendBatchArguments(wait=False))
    return see_other("/payouts")


@router.post("/pause", dependencies=[*PAYS, logs("pause payouts", "stop"), _ON_PAGE])
async def pause_payouts(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Pause or resume all payouts."""
    add_log_details(request, choice="pause" if sent["do"] == "stop" else "resume")
    await ask(PAUSE_PAYOUTS, PausePayoutsArguments(pause=sent["do"] == "stop"))
    return see_other("/payouts")


@router.post("/withdraw", dependencies=[needs(Scope.PAY), logs("preview withdrawal"), _ON_PAGE])
async def preview_withdrawal(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Show the fee of a withdrawal and ask for confirmation."""
    order = TronOrderArguments(do="withdraw", to=sent["to"], look=True)
    if (amount := _read(dollars_or_all, "amount", sent["amount"] or "all")) is not None:
        order["amount"] = amount
    quote = await ask(TRON_ORDER, order)
    return page(request, "withdrawal.html", quote=quote, name=secrets.token_hex(16), most=accepted_fee(quote))


@router.post("/withdraw/yes", dependencies=[*PAYS, logs("withdraw")])
async def withdraw(ask: DaemonClientDep, sent: Form) -> Response:
    """Send a withdrawal, paying at most the fee that was shown. Resubmitting the form does not send it again."""
    if not (sent["amount"].isdecimal() and sent["most"].isdecimal() and sent["name"]):
        raise UsageError("this withdrawal form is incomplete: start again on the Payouts page")
    order = TronOrderArguments(
        do="withdraw", amount=int(sent["amount"]), most=int(sent["most"]), to=sent["to"], name=sent["name"]
    )
    await ask.run_in_thread(_submit_order, order)
    return see_other("/payouts")


class _SubmittedError(LucidError):
    """Ends the wait for a submitted transaction. The daemon completes it, and the page shows its state."""


def _submit_order(home: Home, order: TronOrderArguments) -> None:
    def stop_waiting(_update: object) -> None:
        raise _SubmittedError

    with suppress(_SubmittedError):
        ask(home.path, TRON_ORDER, order, progress=stop_waiting)
