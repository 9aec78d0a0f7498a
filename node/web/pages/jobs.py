"""The forms that start a recording, share a desktop or connect to one, and the buttons that control them."""

from collections.abc import Mapping
from typing import Final

import trio
from fastapi import APIRouter, Request
from fastapi.responses import Response

from node.exits import CheckFailedError, ErrorId, UsageError
from node.home.data_directory import Home, display
from node.jobs.calls import START_JOB
from node.jobs.directory import dismiss_job, stop_job
from node.jobs.options import CONNECT, RECORD, SHARE, JobOption, options_of
from node.jobs.requests import VIRTUAL_AREAS, is_headless_service
from node.sessions.recording.pause_control import PAUSE, RESUME, request_end, request_state
from node.sessions.recording.request import FROM_ADMISSION
from node.sharing.calls import DESKS
from node.web.accounts import Scope
from node.web.auth import Form, check_totp_if_remote, may_be_remote, needs, requires_login
from node.web.daemon_client import DaemonClient, DaemonClientDep
from node.web.errors import forms_on
from node.web.pages.policies import policy_names, policy_path
from node.web.pages.remote import listed_guests
from node.web.rendering import page, see_other
from node.web.request_log import NOT_LOGGED, add_log_details, logs
from node.web.settings.timestamps import hosts_to_ask_about, save_answer
from pipeline.proofs.rights import CONTROL

router: Final = APIRouter(prefix="/remote", dependencies=[needs(Scope.OPERATE), requires_login])


@router.get("/record", dependencies=[NOT_LOGGED])
async def show_record_form(request: Request, ask: DaemonClientDep) -> Response:
    """Show the form that starts a recording."""
    return await _render_form(request, ask, RECORD)


@router.get("/share", dependencies=[NOT_LOGGED])
async def show_share_form(request: Request, ask: DaemonClientDep) -> Response:
    """Show the form that shares a desktop."""
    return await _render_form(request, ask, SHARE)


@router.get("/connect", dependencies=[NOT_LOGGED])
async def show_connect_form(request: Request, ask: DaemonClientDep) -> Response:
    """Show the form that connects to another desktop."""
    return await _render_form(request, ask, CONNECT)


@router.post("/record", dependencies=[logs("start recording"), forms_on("/remote/record", 409)])
async def start_recording(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Start recording the node's display."""
    return await _start(request, ask, RECORD, sent)


@router.post("/share", dependencies=[logs("start sharing"), forms_on("/remote/share", 409)])
async def start_sharing(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Start sharing the node's display or a fresh desktop."""
    return await _start(request, ask, SHARE, sent)


@router.post("/connect", dependencies=[logs("connect to desktop"), forms_on("/remote/connect", 409)])
async def connect_to_desktop(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Connect to the desktop of a link or an invitation."""
    return await _start(request, ask, CONNECT, sent)


@router.post("/recording", dependencies=[logs("control recording", PAUSE, RESUME, "stop"), forms_on("/remote", 409)])
async def control_recording(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Pause, resume or stop a recording, even one that was started in a terminal."""
    journals = ask.home.journals
    if sent["do"] == RESUME:
        await check_totp_if_remote(request)
    if sent["do"] in {PAUSE, RESUME}:
        await trio.to_thread.run_sync(request_state, journals, sent["do"], sent["session"])
    elif sent["do"] == "stop":
        await trio.to_thread.run_sync(request_end, journals, sent["session"])
    else:
        raise UsageError("the field `do` must be one of pause, resume, stop")
    return see_other("/remote")


@router.post("/job", dependencies=[logs("end job", "stop", "dismiss"), forms_on("/remote", 409)])
async def end_job(ask: DaemonClientDep, sent: Form) -> Response:
    """Stop a job, or remove the notice of one that has ended."""
    if (action := {"stop": stop_job, "dismiss": dismiss_job}.get(sent["do"])) is None:
        raise UsageError("the field `do` must be stop or dismiss")
    await trio.to_thread.run_sync(action, ask.home.jobs, sent["job"])
    return see_other("/remote")


async def _start(request: Request, ask: DaemonClient, command: str, sent: Mapping[str, str]) -> Response:
    """Start a job."""
    await check_totp_if_remote(request)
    if command == SHARE:
        await _refuse_if_guests_have_control(ask)
    await ask.run_in_thread(save_answer, sent["timestamps"])
    started = await ask(START_JOB, await ask.run_in_thread(_arguments, command, sent))
    add_log_details(request, job=started["job"])
    return see_other("/remote")


async def _refuse_if_guests_have_control(ask: DaemonClient) -> None:
    """Keep a guest who operates this browser from starting a session with more rights or without the policy."""
    for desk in (await ask(DESKS))["desks"]:
        if desk.get("display") == display() and any(CONTROL & {*guest["rights"]} for guest in listed_guests(desk)):
            raise CheckFailedError(
                "a guest can use your keyboard or mouse, and could have sent this form: revoke these permissions first",
                ErrorId.GUEST_HAS_CONTROL,
            )


def _form_options(command: str) -> list[JobOption]:
    return [option for option in options_of(command) if option.label]


def _arguments(home: Home, command: str, sent: Mapping[str, str]) -> Mapping[str, object]:
    """Return the arguments of `start_job` for a submitted form."""
    return {
        "command": command,
        "area": sent["area"] or "screen",
        "area_name": sent["area_name"],
        "network": sent["network"] if sent["area"] in VIRTUAL_AREAS else "",
        "link": sent["way"] != "invitation",
        "admit": "ask",
        "record_from": sent["record_from"] or FROM_ADMISSION,
        "policy": str(policy_path(home, sent["policy"])) if sent["policy"] else "",
        "invitation": sent["invitation"],
        "label": sent["label"],
        **{
            option.name: bool(sent[option.name]) if option.is_switch else sent[option.name]
            for option in _form_options(command)
        },
    }


async def _render_form(request: Request, ask: DaemonClient, command: str) -> Response:
    context = await ask.run_in_thread(_form_context)
    context |= {"options": _form_options(command), "needs_code": may_be_remote(request)}
    return page(request, f"{command}.html", context)


def _form_context(home: Home) -> dict[str, object]:
    return {
        "display": display(),
        "is_service": is_headless_service(),
        "usual": {"sound": home.config().sound},
        "policies": policy_names(home),
        "timestamp_hosts": hosts_to_ask_about(home),
    }
