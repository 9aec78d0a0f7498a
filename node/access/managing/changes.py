"""Changes a device. It keeps its ID, and with that its link, its desktop and its files."""

from dataclasses import dataclass, field, replace
from math import inf
from typing import Literal, TypeVar

from consensus.ids import NodeId
from node.access.calls import KEEP_VISIT, KeepVisitArguments, apply_changes, listener_state
from node.access.desktops.sandbox import prepare_transfers
from node.access.devices import AccessDevice, DeviceDesktop, Factor, change_refusal, editing, keeps_former_desktop
from node.access.managing.actions import AddedDevice, DeviceRequest, expiry_after, new_credential
from node.access.managing.overview import admission_warning
from node.access.managing.presets import usual_rights
from node.control.client import ask
from node.exits import UnavailableError, UsageError
from node.home.data_directory import Home
from node.sharing.connections.guest_rights import Level
from node.text import value_parsers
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
    keeps_visit: bool | None = None
    """Whether a running visit outlasts the new second factor. For a generated one, that must be stated."""
    lasts: float | None = None
    """The seconds from now until it expires. Infinity removes this limit, and likewise `idle`."""
    idle: float | None = None
    is_owner: bool | None = None
    needs_admission: bool | None = None
    session: str | None = None
    application: str | None = None
    layout: str | None = None
    storage_bytes: int | Literal["default"] | None = None
    network: str | None = None

    @property
    def has_factor(self) -> bool:
        """Whether it replaces the second factor."""
        return self.password is not None or self.new_password or self.totp or self.node is not None

    def checked(self, device: AccessDevice, recorder: int) -> DeviceRequest:
        """Describe the changed device. Raises CommandError as `DeviceRequest.check` does."""
        if self.keeps_visit is not None and not self.has_factor:
            raise UsageError(
                "keeping or ending the visit is a choice for a new second factor: add one, or leave it out"
            )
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
        if self.keeps_visit and change_refusal(device, _with_terms(device, request)):
            raise UsageError("the other changes would end the visit: replace the second factor first, and by itself")
        return request

    def check_visit(self, home: Home, device: AccessDevice) -> bool:
        """Return whether the device is visiting. Raises UsageError if its user might never see the new secret."""
        listener = listener_state(home)  # one that does not respond relays no visit, and `change_device` reports it
        is_visiting = listener is not None and device.id in listener["visits"]
        if is_visiting and self.keeps_visit is None and (self.new_password or self.totp):
            raise UsageError(
                f"nothing was changed, because “{device.name}” is visiting: keep that visit if you are working in it "
                "(--visit keep), or end it if it may be a stranger's (--visit end)"
            )
        return is_visiting

    def new_admission_warning(self, device: AccessDevice, recorder: int) -> str:
        """Return the warning that this change would shut the owner out, if it would. Raises CommandError."""
        changed = _with_terms(device, self.checked(device, recorder))
        return "" if admission_warning(device) else admission_warning(changed)

    def _desktop(self, desktop: DeviceDesktop) -> DeviceDesktop:
        application, storage = _or_else(self.application, desktop.application), self.storage_bytes
        return replace(
            desktop,
            session=_or_else(self.session, "" if application else desktop.session),
            application=application,
            layout=_or_else(self.layout, desktop.layout if application else ""),
            storage_bytes=None if isinstance(storage, str) else _or_else(storage, desktop.storage_bytes),
            network=_or_else(self.network, desktop.network),
        )


@dataclass(frozen=True, slots=True)
class ChangedDevice(AddedDevice):
    """A changed device, with its new password or TOTP secret."""

    needs_restart: bool = False
    """Whether its desktop is still running with the former settings."""
    loses_desktop: bool = False
    """Whether its next visit replaces that desktop."""
    ends_desktop: bool = False
    """Whether it has lost a part of its network, which closes the programs of a running desktop."""
    visit: Literal["ended", "continues"] | None = None
    """What has become of its running visit, if it had one."""
    problem: str = ""
    """Why the change may not have reached a running visit. It is not raised, because a new password would be lost."""


def change_device(home: Home, name: str, change: DeviceChange) -> ChangedDevice:
    """Change a device, and end its visit if that has more than the device may now have. Raises CommandError."""
    home.check()
    recorder = home.path.stat().st_uid
    with editing(home) as editor:
        before = editor.record.find(name)
    # The listener takes the lock too, so it is asked without it.
    request = change.checked(before, recorder)
    was_visiting = change.check_visit(home, before)
    new = new_credential(request) if change.has_factor else None
    if new and was_visiting and change.keeps_visit:
        ask(home.access_local, KEEP_VISIT, KeepVisitArguments(device=before.id, credential=new.credential))
    with editing(home) as editor:
        if (current := editor.record.find(name)) != before:
            before, request = current, change.checked(current, recorder)
        device = _with_terms(before, request)
        if change.lasts is not None:
            device = replace(device, expires=expiry_after(wall_ms(), request.lasts), has_expired=False)
        if new:
            device = replace(device, factor=new.factor, credential=new.credential, last_step=0)
        if change.application and device.desktop.is_sandboxed:
            prepare_transfers(home, device.id)
        editor.put(device)
    password, totp_secret = (new.password, new.totp_secret) if new else ("", "")
    changed = ChangedDevice(device, editor.record.link(device), password, totp_secret)
    changed = replace(changed, ends_desktop=device.desktop.forbids(before.desktop.network))
    try:
        listener = apply_changes(home)
    except UnavailableError as error:
        return replace(changed, problem=f"the change is stored, but may not have reached a running visit: {error}")
    if listener is None:
        return changed
    if was_visiting:
        changed = replace(changed, visit="continues" if device.id in listener["visits"] else "ended")
    if changed.ends_desktop or device.id not in listener["desktops"] or device.id in listener.get("failing", ()):
        return changed
    has_new_command = bool(device.desktop.application) or device.desktop.session != before.desktop.session
    loses_desktop = has_new_command and not keeps_former_desktop(device)
    return replace(changed, needs_restart=device.desktop != before.desktop, loses_desktop=loses_desktop)


def parse_idle_limit(text: str) -> float:
    """Parse an idle limit into seconds. A bare number is refused, because most people would mean minutes."""
    seconds = value_parsers.duration(text)
    if value_parsers.line(text).replace(".", "").isdigit():
        raise value_parsers.InvalidValueError(f"{text!r} is ambiguous: add a unit, as in 15m or 8h")
    return seconds


def _with_terms(device: AccessDevice, request: DeviceRequest) -> AccessDevice:
    return replace(
        device,
        rights=tuple(sorted(right.value for right in request.rights)),
        desktop=request.desktop,
        is_owner=request.is_owner,
        needs_admission=request.needs_admission,
        idle_s=request.idle_s,
    )


def _or_else(new: _Value | None, kept: _Value) -> _Value:
    return kept if new is None else new
