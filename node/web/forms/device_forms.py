"""Reads the forms that add and change a device. They are checked here, so that a mistake uses up no TOTP code."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from math import inf
from typing import TypeVar

from consensus.ids import NodeId
from node.access.devices import AccessDevice, DesktopChoice, DeviceDesktop
from node.access.managing.actions import DeviceRequest
from node.access.managing.changes import DeviceChange, parse_idle_limit
from node.access.managing.presets import DeviceUser, is_usually_sandboxed, usual_rights
from node.exits import UsageError
from node.home.data_directory import Home
from node.text import value_parsers
from node.virtual_desktops.application.command import application_name
from node.web.forms.refusals import about_field
from pipeline.proofs.policy import Policy
from pipeline.proofs.rights import Right

_Value = TypeVar("_Value")


def parse_field(sent: Mapping[str, str], name: str, parse: Callable[[str], _Value]) -> _Value:
    """Return a field's value. Raises UsageError, which the page shows at that field."""
    with about_field(name):
        try:
            return parse(sent[name].strip())
        except value_parsers.InvalidValueError as error:
            raise UsageError(f"{name}: {error}") from error


def read_new_device(home: Home, sent: Mapping[str, str], policy: Policy | None) -> DeviceRequest:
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
    wanted = DeviceRequest(
        name=sent["name"],
        totp=sent["factor"] == "totp",
        node=NodeId(bytes.fromhex(node)) if node else None,
        rights=rights,
        desktop=replace(desktop, is_sandboxed=is_sandboxed),
        policy=policy,
        lasts=_optional(sent, "lasts", value_parsers.duration),
        is_owner=user is DeviceUser.OWNER,
        needs_admission=bool(sent["ask"]),
        idle=_optional(sent, "idle", parse_idle_limit),
    )
    wanted.check(home.path.stat().st_uid)
    return wanted


def read_change(home: Home, sent: Mapping[str, str], device: AccessDevice) -> DeviceChange:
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
    )
    change.checked(device, home.path.stat().st_uid)
    if change.has_factor:
        with about_field("visit"):
            change.check_visit(home, device)
    return change


def _optional(sent: Mapping[str, str], name: str, parse: Callable[[str], _Value]) -> _Value | None:
    return parse_field(sent, name, parse) if sent[name].strip() else None


def _ticked_rights(sent: Mapping[str, str]) -> frozenset[Right]:
    return frozenset(right for right in Right if sent[f"right {right}"])


def _user(sent: Mapping[str, str]) -> DeviceUser | None:
    if sent["user"] not in {"", *DeviceUser}:
        raise UsageError("the field `user` must be one of owner, guest")
    return DeviceUser(sent["user"]) if sent["user"] else None
