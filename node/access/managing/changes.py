"""Changes a device. It keeps its ID, and with that its link, its desktop and its files."""

from dataclasses import dataclass, field, replace
from math import inf
from typing import Literal, TypeVar

from consensus.ids import NodeId
from node.access.actions import AddedDevice, DeviceRequest, expiry_after, new_credential
from node.access.calls import apply_changes
from node.access.devices import AccessDevice, DeviceDesktop, Factor, editing
from node.access.managing.presets import usual_rights
from node.access.sandbox import prepare_transfers
from node.exits import UnavailableError, UsageError
from node.home.data_directory import Home
from node.sharing.connections.guest_rights import Level
from pipeline.clock import wall_ms
from pipeline.proofs.rights import Right, known_rights

_Value = TypeVar("_Value")


@dataclass(frozen=True, slots=True, kw_only=True)
class DeviceChange:
    """What to change about a device. A field that is None keeps its value."""

    level: Level | None = None
    allow: frozenset[Right] = frozenset()
    deny: frozenset[Right] = frozenset()
    password: str | None = field(default=None, repr=False)
    new_password: bool = False
    """Whether to generate a password."""
    totp: bool = False
    node: NodeId | None = None
    lasts: float | None = None
    """The seconds from now until it expires. Infinity removes this limit, and likewise `idle`."""
    idle: float | None = None
    is_owner: bool | None = None
    needs_admission: bool | None = None
    session: str | None = None
    application: str | None = None
    layout: str | None = None
    storage_bytes: int | Literal["default"] | None = None

    @property
    def has_factor(self) -> bool:
        """Whether it replaces the second factor."""
        return self.password is not None or self.new_password or self.totp or self.node is not None

    def checked(self, device: AccessDevice, recorder: int) -> DeviceRequest:
        """Describe the changed device. Raises CommandError as `DeviceRequest.check` does."""
        if both := sorted(self.allow & self.deny):
            raise UsageError(f"{', '.join(both)} cannot be both allowed and denied: choose one")
        rights = usual_rights(None, device.policy, self.level) if self.level else frozenset(known_rights(device.rights))
        keeps_key = device.factor is Factor.NODE_KEY and not self.has_factor
        request = DeviceRequest(
            name=device.name,
            password=self.password,
            totp=self.totp,
            node=NodeId(bytes.fromhex(device.credential)) if keeps_key else self.node,
            rights=(rights | self.allow) - self.deny,
            desktop=self._desktop(device.desktop),
            policy=device.policy,
            lasts=None if self.lasts == inf else self.lasts,
            is_owner=_or_else(self.is_owner, device.is_owner),
            needs_admission=_or_else(self.needs_admission, device.needs_admission),
            idle=None if self.idle == inf else _or_else(self.idle, device.idle_s),
        )
        request.check_terms()
        if request.desktop != device.desktop:  # a missing program must not prevent taking a right away
            request.check_desktop(recorder)
        return request

    def _desktop(self, desktop: DeviceDesktop) -> DeviceDesktop:
        application, storage = _or_else(self.application, desktop.application), self.storage_bytes
        return replace(
            desktop,
            session=_or_else(self.session, "" if application else desktop.session),
            application=application,
            layout=_or_else(self.layout, desktop.layout if application else ""),
            storage_bytes=None if isinstance(storage, str) else _or_else(storage, desktop.storage_bytes),
        )


@dataclass(frozen=True, slots=True)
class ChangedDevice(AddedDevice):
    """A changed device, with its new password or TOTP secret."""

    needs_restart: bool = False
    """Whether its desktop is still running with the former settings."""
    problem: str = ""
    """Why the change may not have reached a running visit. It is not raised, because a new password would be lost."""


def change_device(home: Home, name: str, change: DeviceChange) -> ChangedDevice:
    """Change a device, and end its visit if that has more than the device may now have. Raises CommandError."""
    home.check()
    password = totp_secret = ""
    with editing(home) as editor:
        before = editor.record.find(name)
        request = change.checked(before, home.path.stat().st_uid)
        device = replace(
            before,
            rights=tuple(sorted(right.value for right in request.rights)),
            desktop=request.desktop,
            is_owner=request.is_owner,
            needs_admission=request.needs_admission,
            idle_s=request.idle_s,
        )
        if change.lasts is not None:
            device = replace(device, expires=expiry_after(wall_ms(), request.lasts), has_expired=False)
        if change.has_factor:
            factor, credential, password, totp_secret = new_credential(request)
            device = replace(device, factor=factor, credential=credential, last_step=0)
        if change.application and device.desktop.is_sandboxed:
            prepare_transfers(home, device.id)
        editor.put(device)
    changed = ChangedDevice(device, editor.record.link(device), password, totp_secret)
    try:
        listener = apply_changes(home)
    except UnavailableError as error:
        return replace(changed, problem=f"the change is stored, but may not have reached a running visit: {error}")
    is_running = listener is not None and device.id in listener["desktops"]
    return replace(changed, needs_restart=is_running and device.desktop != before.desktop)


def _or_else(new: _Value | None, kept: _Value) -> _Value:
    return kept if new is None else new
