"""The page on which a network's author changes its payouts, and on which members install the revised network file."""

from argparse import ArgumentTypeError
from contextlib import suppress
from typing import Any, Final, cast

from fastapi import APIRouter, Request
from fastapi.responses import Response

from node.control.client import NoDaemonError, ask
from node.exits import CommandError, UsageError
from node.home.data_directory import Home
from node.joining.enrolment import FetchedNetwork
from node.joining.revisions import install_revision
from node.network_spec.calls import EXPLAIN, RELOAD_NETWORK
from node.network_spec.description import text_of
from node.network_spec.membership import (
    current_payouts,
    joined_network,
    load,
    no_network_error,
    parse_network_file,
)
from node.network_spec.network_file import NetworkTerms, combine, newer, qr_text, stages_of
from node.network_spec.payout_config import ledger_mode
from node.network_spec.stage_revisions import advise_on_nodes, check_keeps_stages, describe_stages, ledger_spans
from node.payouts.stages.income_example import PAYROLL_2_RELEASE, REFERENCE_FEE, income_example
from node.payouts.stages.stage_calls import ADD_STAGE, REVIEW_STAGE, STAGE_PROGRESS, UPGRADE, StageArguments
from node.text.amounts import format_amount
from node.text.value_parsers import dollars, payout_period
from node.web.accounts import Scope
from node.web.auth import PAYS, Form, needs, requires_totp
from node.web.daemon_client import DaemonClientDep
from node.web.errors import forms_on
from node.web.forms.refusals import about_field, field_error, invalid_field
from node.web.pages.i18n import translatable
from node.web.rendering import download_headers, page, restart_page, see_other
from node.web.request_log import NOT_LOGGED, logs
from pipeline.proofs.manifest import Signed

router: Final = APIRouter(prefix="/payouts/stages")
_TEXTS: Final = ("change", "usdt", "tron", "compliance", "pauser")
_AMOUNTS: Final = ("payment_cap", "daily_cap", "reference_fee")
_SIGNERS: Final = ("signer_1", "signer_2", "signer_3")


def _terms(home: Home) -> NetworkTerms:
    if (terms := joined_network(home)) is None:
        raise no_network_error("changing payouts")
    return terms


def _page_values(home: Home) -> dict[str, Any]:
    """Return the stages so far, and the state of a change in progress. Blocks."""
    terms = _terms(home)
    values: dict[str, Any] = {
        "ledger": ledger_mode(current_payouts(terms)),
        "ledgers": ledger_spans(terms),
        "stages": list(describe_stages(terms)),
        "advice": list(advise_on_nodes(terms, 1)),
        "has_payroll_2": any(stage.reference_fee for stage in stages_of(terms)),
        "release": PAYROLL_2_RELEASE,
        "is_author": False,
        "progress": None,
        "unknown": "",
    }
    if stages_of(terms):
        try:
            values["is_author"] = ask(home.path, EXPLAIN)["node"] == terms.genesis.author.hex()
            values["progress"] = ask(home.path, STAGE_PROGRESS)
        except CommandError as error:  # no TRON node is configured, or the daemon is restarting
            values["unknown"] = str(error)
    return values


def _read_change(sent: Form) -> StageArguments:
    """Return the change that a form describes, without its empty fields. Raises UsageError."""
    asked: dict[str, object] = {name: sent[name].strip() for name in _TEXTS if sent[name].strip()}
    if sent["payroll_2"]:
        asked["reference_fee"] = REFERENCE_FEE
    for name, parse in {**dict.fromkeys(_AMOUNTS, dollars), "period": payout_period, "sequence": payout_period}.items():
        try:
            asked |= {name: parse(sent[name])} if sent[name].strip() else {}
        except ArgumentTypeError as error:
            raise invalid_field(name, error) from error
    if signers := [sent[name].strip() for name in _SIGNERS if sent[name].strip()]:
        if len(signers) < len(_SIGNERS):
            raise field_error("signer_1", translatable("Name all three signers, or none to keep the current ones."))
        asked["signers"] = signers
    return cast(StageArguments, asked)


def _write_change(understood: StageArguments) -> dict[str, object]:
    """Return the form fields from which `_read_change` reads the same change."""
    fields: dict[str, Any] = {**understood, **dict(zip(_SIGNERS, understood.get("signers", ()), strict=False))}
    fields.pop("signers", None)
    return {name: format_amount(value) if name in _AMOUNTS else value for name, value in fields.items()}


def _read_revision(home: Home, text: str) -> tuple[NetworkTerms, Signed, NetworkTerms]:
    """Return the installed terms and an uploaded revision that may replace them. Blocks; raises CommandError."""
    held = _terms(home)
    signed, terms = parse_network_file(text.encode("latin-1", "replace"), "this file")
    if not newer(terms, held):
        raise UsageError("this file is not a newer revision of this node's network file: nothing was changed")
    check_keeps_stages(held, terms, "this file")
    if combine([load(home.network)[0], signed])[1].adoptions != held.adoptions:
        raise UsageError("this file also changes the consensus rules: install it with `lucid-node network update FILE`")
    return held, signed, terms


def _install(home: Home, text: str) -> None:
    _, signed, terms = _read_revision(home, text)
    install_revision(home, FetchedNetwork(signed, terms), "this file")
    with suppress(NoDaemonError):  # it reads the file when it starts
        ask(home.path, RELOAD_NETWORK)


@router.get("", dependencies=[needs(Scope.READ_PROOFS), NOT_LOGGED])
async def show_stages(request: Request, ask: DaemonClientDep) -> Response:
    """Show the payout stages, and the forms that add or install one."""
    return page(request, "payout_stages.html", **await ask.run_in_thread(_page_values))


@router.get("/file", dependencies=[needs(Scope.OPERATE), logs("download network file")])
async def download_network_file(ask: DaemonClientDep) -> Response:
    """Download the installed network file, to give it to the members."""
    signed, terms = await ask.run_in_thread(lambda home: load(home.network))
    headers = download_headers(f"{terms.genesis.name}-{terms.sequence}.network")
    return Response(text_of(signed, terms), media_type="text/plain", headers=headers)


@router.post("/review", dependencies=[needs(Scope.PAY), logs("review payout stage"), forms_on("/payouts/stages")])
async def review_payout_stage(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Show how a change is understood and what it costs, and ask for confirmation."""
    review = await ask(REVIEW_STAGE, _read_change(sent))
    understood = review["understood"]
    example = income_example(understood.get("reference_fee", 0))
    fields = _write_change(understood)
    return page(
        request, "payout_stage_review.html", review=review, fields=fields, example=example, release=PAYROLL_2_RELEASE
    )


@router.post("/add", dependencies=[*PAYS, logs("add payout stage")])
async def add_payout_stage(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Start the change that the page showed. Resubmitting the form does not make it again."""
    asked = _read_change(sent)
    if "sequence" not in asked:
        raise UsageError("this form is incomplete: start again on the Payouts page")
    asked["wait"] = False
    await ask(ADD_STAGE, asked)
    is_instant = asked["change"] == UPGRADE  # the daemon restarts as soon as the change is signed
    return restart_page(request, "/payouts/stages", is_revised=True) if is_instant else see_other("/payouts/stages")


@router.post("/read", dependencies=[needs(Scope.OPERATE), logs("review network file"), forms_on("/payouts/stages")])
async def review_network_file(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Show what an uploaded revision of the network file changes, and ask for confirmation."""
    with about_field("network"):
        held, signed, terms = await ask.run_in_thread(_read_revision, sent["network"])
    first = max(1, len(stages_of(held)))
    stages = list(describe_stages(terms, first))
    advice = list(advise_on_nodes(terms, first))
    return page(
        request,
        "payout_stage_install.html",
        text=qr_text(signed),
        sequence=terms.sequence,
        stages=stages,
        advice=advice,
    )


@router.post("/install", dependencies=[needs(Scope.OPERATE), requires_totp, logs("install network file")])
async def install_network_file(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Install the revision that the page showed."""
    await ask.run_in_thread(_install, sent["network"])
    return restart_page(request, "/payouts/stages", is_revised=True)
