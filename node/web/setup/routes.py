"""The routes of the set-up. Each form works only at its own step."""

import time
from collections.abc import AsyncIterator
from dataclasses import replace
from functools import partial
from typing import Any, Final

import trio
from fastapi import APIRouter, Depends, Request
from fastapi.responses import Response

from node.exits import CheckFailedError, CommandError
from node.jobs.start_at_login import login_start
from node.wallet.sign_in_factors import otpauth
from node.web.auth import Form, visitor
from node.web.errors import status_of_error
from node.web.folders import restore_picker
from node.web.forms.refusals import refusals_of
from node.web.forms.state import RefusedForm
from node.web.rendering import page, see_other
from node.web.request_log import NOT_LOGGED, add_log_details, logs
from node.web.settings.timestamps import hosts_to_ask_about
from node.web.setup.restoring import RestoreSource
from node.web.setup.steps import SetupStep, SetupSteps

router: Final = APIRouter(dependencies=[Depends(visitor)])
_SECRET_FIELDS: Final = frozenset({"passphrase", "again", "secret", "export"})


class OtherStepError(CheckFailedError):
    """A form was sent twice, or from a page that the set-up has left."""


def _steps(request: Request) -> SetupSteps:
    steps: SetupSteps = request.app.state.steps
    return steps


def _at(*allowed: SetupStep) -> Any:
    """Return a dependency that runs one form at a time, and refuses the form of another step."""

    async def check(request: Request, sent: Form) -> AsyncIterator[None]:
        async with request.app.state.one_form:
            request.app.state.on_activity()
            if _steps(request).step not in allowed:
                raise OtherStepError("that form belongs to another step: continue on this page")
            shown = {name: text for name, text in sent.items() if name not in _SECRET_FIELDS}
            request.app.state.last_form = RefusedForm(request.url.path, shown, ())
            yield

    return Depends(check)


def _remembers(request: Request, sent: Form) -> bool:
    """Return whether the owner wants the keyring to remember the passphrase, and note that in the log."""
    if is_ticked := "remember" in sent:
        add_log_details(request, remember="true")
    return is_ticked


async def step_page(request: Request, error: CommandError | None = None, link: str = "") -> Response:
    """Render the current step, without the navigation of the web UI. `error` concerns the form that was sent last."""
    steps = _steps(request)
    values: dict[str, object] = {
        "visitor": None,
        "step": steps.step,
        "folder": steps.home.path,
        "totp_secret": steps.totp_secret,
        "totp_uri": otpauth("operator", steps.totp_secret),
        "recovery_codes": steps.recovery_codes,
        "has_key_backup": steps.has_key_backup,
        "restoration": steps.restoration,
        "is_interrupted": steps.home.interrupted_restore() is not None,
        "link": link,
    }
    if steps.step in {SetupStep.CREATE, SetupStep.UNLOCK}:
        values["may_restore"] = await trio.to_thread.run_sync(steps.may_restore)
    if steps.step in {SetupStep.TIMESTAMPS, SetupStep.CODES}:
        values["timestamp_hosts"] = await trio.to_thread.run_sync(hosts_to_ask_about, steps.home)
    if steps.step is SetupStep.RESTORE:
        values |= await trio.to_thread.run_sync(restore_picker, request.query_params.get("folder"))
    if steps.step is SetupStep.RESTORING and steps.restoration and steps.restoration.result:
        values["login"] = await trio.to_thread.run_sync(login_start, steps.home)
    if error is None:
        return page(request, "setup.html", values)
    refused = replace(request.app.state.last_form, refusals=refusals_of(error))
    return page(request, "setup.html", values, status=status_of_error(error), refused=refused)


@router.get("/", dependencies=[NOT_LOGGED])
async def show_first_page() -> Response:
    """Lead to the set-up."""
    return see_other("/setup")


@router.get("/setup", dependencies=[NOT_LOGGED])
async def show_step(request: Request) -> Response:
    """Show the current step. The last one reloads until the daemon is up, and then leads to its web UI."""
    steps = _steps(request)
    request.app.state.on_activity()
    if steps.step is SetupStep.RESTORING:
        await trio.to_thread.run_sync(steps.check_restore)
    if steps.step is not SetupStep.STARTING:
        is_restoring = steps.step is SetupStep.RESTORING and steps.restoration and steps.restoration.result is None
        answer = await step_page(request)
        answer.headers.update({"refresh": "0"} if is_restoring else {})
        return answer
    link = await request.app.state.wait_for_link()
    answer = await step_page(request, link=link or "")
    answer.headers["refresh"] = "1" if link is None else f"0; url={link}"
    return answer


@router.post("/setup/create", dependencies=[_at(SetupStep.CREATE), logs("create keys")])
async def create_keys(request: Request, sent: Form) -> Response:
    """Create the data directory and its keys."""
    create = partial(_steps(request).create_keys, remember=_remembers(request, sent))
    await trio.to_thread.run_sync(create, sent["passphrase"], sent["again"])
    return see_other("/setup")


@router.post("/setup/export", dependencies=[_at(SetupStep.BACKUP), logs("export keys")])
async def export_keys(request: Request) -> Response:
    """Download the new keys."""
    data = await trio.to_thread.run_sync(_steps(request).export_keys)
    headers = {"content-disposition": f'attachment; filename="lucid-keys-{time.strftime("%Y-%m-%d")}.backup"'}
    return Response(data, media_type="application/octet-stream", headers=headers)


@router.post("/setup/check", dependencies=[_at(SetupStep.BACKUP), logs("check key backup")])
async def check_key_backup(request: Request, sent: Form) -> Response:
    """Check the saved backup."""
    data = sent["export"].encode("latin-1", "replace")
    await trio.to_thread.run_sync(_steps(request).check_backup, data, sent["passphrase"])
    return see_other("/setup")


@router.post("/setup/account", dependencies=[_at(SetupStep.TIMESTAMPS), logs("create account")])
async def create_account(request: Request, sent: Form) -> Response:
    """Create the operator account."""
    create = _steps(request).create_account
    await trio.to_thread.run_sync(create, sent["name"], sent["passphrase"], sent["again"], sent["code"])
    return see_other("/setup")


@router.post("/setup/skip/backup", dependencies=[_at(SetupStep.BACKUP), logs("skip key backup")])
async def skip_key_backup(request: Request) -> Response:
    """Continue without a checked backup. The Keys page asks for one later."""
    _steps(request).step = SetupStep.TIMESTAMPS
    return see_other("/setup")


@router.post("/setup/finish", dependencies=[_at(SetupStep.TIMESTAMPS, SetupStep.CODES), logs("finish setup")])
async def finish_setup(request: Request, sent: Form) -> Response:
    """Start the daemon, with or without an account."""
    await trio.to_thread.run_sync(_steps(request).finish, sent["timestamps"])
    return see_other("/setup")


@router.post("/setup/unlock", dependencies=[_at(SetupStep.UNLOCK), logs("unlock vault")])
async def unlock_vault(request: Request, sent: Form) -> Response:
    """Start the daemon with the vault's passphrase."""
    request.app.state.attempts.take("vault")
    unlock = partial(_steps(request).unlock, remember=_remembers(request, sent))
    await trio.to_thread.run_sync(unlock, sent["passphrase"])
    return see_other("/setup")


# The restore replaces the log, and then writes its own entry.
@router.post("/setup/restore/choose", dependencies=[_at(SetupStep.CREATE, SetupStep.UNLOCK), NOT_LOGGED])
async def choose_restore(request: Request) -> Response:
    """Show the form that restores a backup."""
    _steps(request).step = SetupStep.RESTORE
    return see_other("/setup")


@router.post("/setup/restore/leave", dependencies=[_at(SetupStep.RESTORE), NOT_LOGGED])
async def leave_restore(request: Request) -> Response:
    """Return to the first step."""
    _steps(request).leave_restore()
    return see_other("/setup")


@router.post("/setup/restore", dependencies=[_at(SetupStep.RESTORE), NOT_LOGGED])
async def start_restore(request: Request, sent: Form) -> Response:
    """Start restoring a backup."""
    if sent["node"]:
        _steps(request).restore_listed(sent["listed"], sent["node"])
        return see_other("/setup")
    source = RestoreSource.from_form(sent)
    request.app.state.attempts.take("restore")
    _steps(request).restore(source)
    return see_other("/setup")


@router.post("/setup/restore/finish", dependencies=[_at(SetupStep.RESTORING), logs("finish setup")])
async def finish_restore(request: Request, sent: Form) -> Response:
    """Start the restored node."""
    answer = {"yes": True, "no": False}.get(sent["replaces"])
    add_log_details(request, replaces_original=str(answer is True).lower())
    remember = answer is not False and _remembers(request, sent)
    await trio.to_thread.run_sync(
        lambda: _steps(request).finish_restore(replaces_original=answer, at_login="at_login" in sent, remember=remember)
    )
    return see_other("/setup")
