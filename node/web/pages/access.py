"""The page of unattended access: its state, the devices and the address.

Only ending access needs no TOTP code, because it may be urgent. A link, a password or a TOTP secret appears only in the
response to the form that asked for it.

The forms that add and change a device are checked first, so that a mistake uses up no TOTP code.
"""

from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from math import inf
from typing import Final, TypeVar

from fastapi import APIRouter, Request
from fastapi.responses import Response

from consensus.ids import NodeId
from node.access.desktops.control import restart_desktop
from node.access.devices import AccessDevice, AccessRecord, DesktopChoice, DeviceDesktop, Factor, load_record
from node.access.managing import actions
from node.access.managing.actions import DeviceRequest
from node.access.managing.changes import DeviceChange, change_device, parse_idle_limit
from node.access.managing.grants import given_grants, revoke_given_grant
from node.access.managing.overview import access_overview, client_key_text, saving_command, separation_warning
from node.access.managing.presets import DeviceUser, is_usually_sandboxed, usual_rights
from node.access.managing.promotion import promote_guest
from node.access.managing.revocation import remaining_account
from node.exits import CommandError, NotFoundError, UsageError
from node.home.data_directory import Home
from node.sharing.calls import DESKS
from node.sharing.links.link import DeviceLink
from node.sharing.managing.running_share import RunningShare
from node.sharing.policies.policy_file import read_policy
from node.text import value_parsers
from node.text.console import shell_word
from node.virtual_desktops.application.command import application_name
from node.wallet.sign_in_factors import otpauth
from node.web.accounts import Scope
from node.web.auth import OPERATOR, Authenticated, Form, check_totp, needs
from node.web.daemon_client import DaemonClient, DaemonClientDep
from node.web.errors import forms_on
from node.web.forms.refusals import about_field
from node.web.pages.policies import policy_names, policy_path
from node.web.rendering import page, see_other
from node.web.request_log import NOT_LOGGED, add_log_details, logs
from pipeline.proofs.policy import Policy
from pipeline.proofs.rights import Right

router: Final = APIRouter(prefix="/access", dependencies=[*OPERATOR, needs(Scope.WATCH), forms_on("/access")])
_Value = TypeVar("_Value")


@router.get("", dependencies=[NOT_LOGGED])
async def show_access(request: Request, ask: DaemonClientDep) -> Response:
    """Show the state and the devices."""
    return await _page(request, ask, has_revoked="revoked" in request.query_params)


@router.post("/on", dependencies=[logs("turn access on")])
async def turn_on(request: Request, ask: DaemonClientDep, who: Authenticated, sent: Form) -> Response:
    """Turn access on. Installing the listener's unit needs root, so the page says how if nothing is waiting."""
    await check_totp(request, who, sent)
    await ask.run_in_thread(actions.turn_on)
    return see_other("/access")


@router.post("/off", dependencies=[logs("turn access off")])
async def turn_off(ask: DaemonClientDep) -> Response:
    """Turn access off."""
    await ask.run_in_thread(actions.turn_off)
    return see_other("/access")


@router.post("/add", dependencies=[logs("add device")])
async def add_device(request: Request, ask: DaemonClientDep, who: Authenticated, sent: Form) -> Response:
    """Add a device, and show its link and its second factor."""
    wanted = await ask.run_in_thread(_device_request, sent)
    add_log_details(request, rights=" ".join(sorted(wanted.rights)), desktop=sent["desktop"])
    if wanted.is_owner:
        add_log_details(request, user="owner")
    await check_totp(request, who, sent)
    added = await ask.run_in_thread(actions.add_device, wanted)
    return await _page(request, ask, handouts=[_with_secrets(added)], warning=separation_warning(added.device))


@router.post("/change", dependencies=[logs("change device")])
async def change(request: Request, ask: DaemonClientDep, who: Authenticated, sent: Form) -> Response:
    """Change a device, and show its second factor if that is new."""
    wanted = await ask.run_in_thread(_read_change, sent, (await _record(ask)).find(sent["name"]))
    terms = ("user", "factor", "visit", "lasts", "no_expiry", "ask", "idle", "storage")
    add_log_details(
        request, rights=" ".join(sorted(wanted.allow)), **{name: sent[name] for name in terms if sent[name]}
    )
    await check_totp(request, who, sent)
    changed = await ask.run_in_thread(change_device, sent["name"], wanted)
    handouts = [_with_secrets(changed)] if wanted.has_factor else []
    warning = changed.problem or separation_warning(changed.device)
    return await _page(request, ask, changed=changed, handouts=handouts, warning=warning)


@router.post("/restart", dependencies=[logs("restart desktop")])
async def restart(request: Request, ask: DaemonClientDep, who: Authenticated, sent: Form) -> Response:
    """End a device's virtual desktop, so that its next visit starts a new one."""
    await check_totp(request, who, sent)
    await ask.run_in_thread(restart_desktop, sent["name"])
    return see_other("/access")


@router.post("/link", dependencies=[logs("show device link")])
async def show_link(request: Request, ask: DaemonClientDep, who: Authenticated, sent: Form) -> Response:
    """Show a device's link again."""
    await check_totp(request, who, sent)
    record = await _record(ask)
    device = record.find(sent["name"])
    return await _page(request, ask, handouts=[_handout(device, record.link(device))])


@router.post("/rename", dependencies=[logs("rename device")])
async def rename_device(request: Request, ask: DaemonClientDep, who: Authenticated, sent: Form) -> Response:
    """Rename a device. Alerts and recordings identify it by its name."""
    await check_totp(request, who, sent)
    device = await ask.run_in_thread(actions.rename_device, sent["name"], sent["new_name"])
    add_log_details(request, new_name=device.name)
    return see_other("/access")


@router.post("/confirm", dependencies=[logs("confirm device")])
async def confirm_device(request: Request, ask: DaemonClientDep, who: Authenticated, sent: Form) -> Response:
    """Let a suspended device sign in again."""
    await check_totp(request, who, sent)
    await ask.run_in_thread(actions.confirm_device, sent["name"])
    return see_other("/access")


@router.post("/revoke", dependencies=[logs("revoke device")])
async def revoke_device(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Revoke a device, say what its account can still run, and offer a new address."""
    device = await ask.run_in_thread(actions.revoke_device, sent["name"])
    if account := await ask.run_in_thread(remaining_account, device):
        return await _page(request, ask, has_revoked=True, remaining=account)
    return see_other("/access?revoked")


@router.post("/revoke-grant", dependencies=[logs("revoke grant")])
async def revoke_grant(request: Request, ask: DaemonClientDep, sent: Form) -> Response:
    """Revoke a guest's grant."""
    add_log_details(request, node=await ask.run_in_thread(revoke_given_grant, sent["agreement"]))
    return see_other("/access")


_ADDRESS_CHANGES: Final[Mapping[str, Callable[[Home], AccessRecord]]] = {
    "new": partial(actions.change_address, is_new=True),
    "client-auth on": partial(actions.change_address, is_new=False, client_auth=True),
    "client-auth off": partial(actions.change_address, is_new=False, client_auth=False),
}


@router.post("/address", dependencies=[logs("change access address", *_ADDRESS_CHANGES)])
async def change_address(request: Request, ask: DaemonClientDep, who: Authenticated, sent: Form) -> Response:
    """Replace the address or switch its client authorisation, and show what each device then needs."""
    if (change := _ADDRESS_CHANGES.get(sent["do"])) is None:
        raise UsageError(f"the field `do` must be one of {', '.join(_ADDRESS_CHANGES)}")
    await check_totp(request, who, sent)
    record = await ask.run_in_thread(change)
    if sent["do"] == "client-auth off":
        return see_other("/access")
    return await _page(request, ask, handouts=[_handout(device, record.link(device)) for device in record.devices])


@router.post("/promote", dependencies=[logs("promote guest"), forms_on("/remote")])
async def promote(request: Request, ask: DaemonClientDep, who: Authenticated, sent: Form) -> Response:
    """Promote a guest of a running session. The link and the password go to the guest alone."""
    lasts = _parse_field(sent, "lasts", value_parsers.duration)
    guest = _parse_field(sent, "node", value_parsers.key)
    await check_totp(request, who, sent)
    added = await promote_guest(ask.home, await RunningShare.find(ask.home, sent["session"]), guest, lasts)
    add_log_details(request, name=added.device.name, rights=" ".join(added.device.rights))
    return await _page(request, ask, promoted=added.device.name, warning=separation_warning(added.device))


async def _record(ask: DaemonClient) -> AccessRecord:
    if (record := await ask.run_in_thread(load_record)) is None:
        raise NotFoundError("unattended access is not set up: add a device first")
    return record


def _device_request(home: Home, sent: Mapping[str, str]) -> actions.DeviceRequest:
    policy = read_policy(str(policy_path(home, sent["policy"])), lambda _warning: None) if sent["policy"] else None
    return _read_new_device(home, sent, policy)


def _with_secrets(added: actions.AddedDevice) -> dict[str, object]:
    uri = otpauth(added.device.name, added.totp_secret) if added.totp_secret else ""
    secrets = {"password": added.password, "totp_secret": added.totp_secret, "otpauth": uri}
    return _handout(added.device, added.link) | secrets


def _handout(device: AccessDevice, link: DeviceLink) -> dict[str, object]:
    command = saving_command(link) if device.factor is Factor.NODE_KEY else ""
    key = client_key_text(link.client_key)
    return {"name": device.name, "link": link.text(), "client_key": key, "command": command}


async def _page(request: Request, ask: DaemonClient, **shown: object) -> Response:
    """Render the page even if the state cannot be read, because a new password is shown only once."""
    values: dict[str, object] = {"overview": None, "grants": [], "problem": None, "has_guests": False}
    try:
        values["overview"] = await ask.run_in_thread(access_overview)
        values["grants"] = await ask.run_in_thread(given_grants)
        values["has_guests"] = any(desk.get("guests") for desk in (await ask(DESKS))["desks"])
    except CommandError as problem:
        values["problem"] = problem
    values |= {"policies": await ask.run_in_thread(policy_names), "home": shell_word(ask.home.path)}
    return page(request, "access.html", values | shown)


def _parse_field(sent: Mapping[str, str], name: str, parse: Callable[[str], _Value]) -> _Value:
    """Return a field's value. Raises UsageError, which the page shows at that field."""
    with about_field(name):
        try:
            return parse(sent[name].strip())
        except value_parsers.InvalidValueError as error:
            raise UsageError(f"{name}: {error}") from error


def _read_new_device(home: Home, sent: Mapping[str, str], policy: Policy | None) -> DeviceRequest:
    """Return the checked request for a new device. Raises CommandError."""
    if (choice := DesktopChoice.__members__.get(sent["desktop"].upper())) is None:
        raise UsageError("the field `desktop` must be one of virtual, login, either")
    user, node = _user(sent), _optional(sent, "node", value_parsers.key)
    desktop = DeviceDesktop(
        choice,
        sent["start"].strip(),
        sent["account"].strip(),
        application=sent["app"].strip(),
        layout=sent["layout"].strip(),
        storage_bytes=_optional(sent, "storage", value_parsers.size),
    )
    if user is None or sent["custom"]:
        rights, is_sandboxed = _ticked_rights(sent), not (sent["no_sandbox"] or desktop.account)
    else:
        rights, is_sandboxed = usual_rights(user, policy), is_usually_sandboxed(user, desktop)
    desktop = replace(desktop, is_sandboxed=is_sandboxed)
    wanted = DeviceRequest(
        name=sent["name"],
        totp=sent["factor"] == "totp",
        node=NodeId(bytes.fromhex(node)) if node else None,
        rights=rights,
        desktop=replace(desktop, network=sent["network"]) if desktop.has_sandbox and sent["network"] else desktop,
        policy=policy,
        lasts=_optional(sent, "lasts", value_parsers.duration),
        is_owner=user is DeviceUser.OWNER,
        needs_admission=bool(sent["ask"]),
        idle=_optional(sent, "idle", parse_idle_limit),
    )
    wanted.check(home.path.stat().st_uid)
    return wanted


def _read_change(home: Home, sent: Mapping[str, str], device: AccessDevice) -> DeviceChange:
    """Return the checked change to a device. Raises CommandError."""
    lasts, storage = _optional(sent, "lasts", value_parsers.duration), _optional(sent, "storage", value_parsers.size)
    if lasts and sent["no_expiry"]:
        with about_field("lasts"):
            raise UsageError("enter a new expiry or remove the expiry, but not both")
    # The form shows only the application's name, which therefore stands for the whole stored command.
    application, stored = sent["app"].strip(), device.desktop.application
    change = DeviceChange(
        allow=_ticked_rights(sent),
        deny=frozenset(Right) - _ticked_rights(sent),
        new_password=sent["factor"] == "password",
        totp=sent["factor"] == "totp",
        keeps_visit=sent["visit"] == "keep" if sent["visit"] else None,
        lasts=inf if sent["no_expiry"] else lasts,
        idle=_optional(sent, "idle", parse_idle_limit) or inf,
        is_owner=_user(sent) is DeviceUser.OWNER,
        needs_admission=bool(sent["ask"]),
        session=sent["start"].strip(),
        application=None if stored and application == application_name(stored) else application,
        layout=sent["layout"].strip(),
        storage_bytes="default" if storage is None else storage,
        network=sent["network"] or None,
    )
    change.checked(device, home.path.stat().st_uid)
    if change.has_factor:
        with about_field("visit"):
            change.check_visit(home, device)
    return change


def _optional(sent: Mapping[str, str], name: str, parse: Callable[[str], _Value]) -> _Value | None:
    return _parse_field(sent, name, parse) if sent[name].strip() else None


def _ticked_rights(sent: Mapping[str, str]) -> frozenset[Right]:
    return frozenset(right for right in Right if sent[f"right {right}"])


def _user(sent: Mapping[str, str]) -> DeviceUser | None:
    if sent["user"] not in {"", *DeviceUser}:
        raise UsageError("the field `user` must be one of owner, guest")
    return DeviceUser(sent["user"]) if sent["user"] else None
