"""What the owner does with unattended access. Each change has taken effect in a running listener when it returns."""

import os
import secrets
import shlex
from base64 import b32encode
from dataclasses import dataclass, field, replace
from math import ceil
from typing import Final, NamedTuple

from consensus.ids import Millis, NodeId
from node.access.calls import apply_changes
from node.access.desktops.control import apply_withdrawal
from node.access.desktops.prerequisites import check_programs
from node.access.desktops.sandbox import prepare_transfers
from node.access.devices import (
    AccessDevice,
    AccessEditor,
    AccessRecord,
    DesktopChoice,
    DeviceDesktop,
    DeviceState,
    Factor,
    device_state,
    editing,
    revocation_mark,
    set_mark,
)
from node.appliance.access_units import check_desktop_account
from node.exits import CheckFailedError, ErrorId, UsageError, explain_os_errors
from node.home.data_directory import Home
from node.sharing.links.link import DeviceLink
from node.sharing.links.sign_in_messages import DEVICE_SECRET_BYTES
from node.text import value_parsers
from node.text.request_fields import check_choices, check_field
from node.virtual_desktops.sandbox.contents import DesktopNetwork
from node.wallet.passphrases import PASSPHRASE_BYTES_MIN
from node.wallet.sign_in_factors import hash_passphrase, new_totp_secret
from pipeline.clock import wall_ms
from pipeline.proofs.policy import Policy
from pipeline.proofs.rights import CONTROL, Right, known_rights

DEVICES_MAX: Final = 100
PASSWORD_CHARACTERS_MAX: Final = 256


@dataclass(frozen=True, slots=True, kw_only=True)
class DeviceRequest:
    """A device to add. Without a second factor, a password is generated."""

    name: str
    password: str | None = field(default=None, repr=False)
    totp: bool = False
    node: NodeId | None = None
    rights: frozenset[Right] = frozenset(CONTROL)
    desktop: DeviceDesktop = field(default_factory=DeviceDesktop)
    policy: Policy | None = None
    lasts: float | None = None
    """The seconds until it expires. The default is never."""
    is_owner: bool = False
    needs_admission: bool = False
    idle: float | None = None
    """The seconds without input after which a visit ends. The default is never."""

    @property
    def idle_s(self) -> int | None:
        """The idle limit as it is stored."""
        return None if self.idle is None else ceil(self.idle)

    def check(self, recorder: int) -> None:
        """Raise CommandError unless the device can work here. `recorder` is the user ID of the data directory."""
        self.check_terms()
        self.check_desktop(recorder)

    def check_terms(self) -> None:
        """Raise UsageError for a mistake in the name, the second factor, the rights or the time limits."""
        check_field("idle", self.idle, float, value_parsers.duration)
        check_field("name", self.name, str, value_parsers.display_name)
        check_field("lasts", self.lasts, float, value_parsers.duration)
        if self.lasts is not None and self.lasts < 60:
            raise UsageError(f"the device would expire after {self.lasts:g} seconds: add a unit, as in 12h or 30d")
        if sum((self.password is not None, self.totp, self.node is not None)) > 1:
            raise UsageError("a device has one second factor: choose a password, a TOTP code or a node key")
        if self.password is not None:
            if len(value_parsers.line(self.password).encode()) < PASSPHRASE_BYTES_MIN:
                raise UsageError(f"the device's password is too short: use {PASSPHRASE_BYTES_MIN} characters or more")
            if len(self.password) > PASSWORD_CHARACTERS_MAX:
                raise UsageError(f"the password is too long: use at most {PASSWORD_CHARACTERS_MAX} characters")
        self._check_rights()

    def _check_rights(self) -> None:
        if self.policy and (beyond := sorted(self.rights - {*known_rights(self.policy.rights)})):
            raise UsageError(f"the policy never allows {', '.join(beyond)}: give the device fewer rights")
        if self.policy and self.policy.guests and self.node not in self.policy.guests:
            raise UsageError("the policy admits only the nodes that it lists: name one of them as the device's key")
        if Right.SOUND in self.rights and self.desktop.choice is DesktopChoice.VIRTUAL:
            raise UsageError("a virtual desktop has no sound: leave that right out")

    def check_desktop(self, recorder: int) -> None:
        """Raise CommandError unless the desktop can work here."""
        desktop = self.desktop
        if desktop.choice is DesktopChoice.LOGIN and desktop != DeviceDesktop(DesktopChoice.LOGIN):
            raise UsageError("an account, a command and the sandbox concern a virtual desktop: leave them out")
        if desktop.application and (desktop.session or desktop.choice is not DesktopChoice.VIRTUAL):
            raise UsageError("one application has a virtual desktop to itself: remove it, or the other desktop")
        if desktop.layout and not desktop.application:
            raise UsageError(
                "only a desktop with one application has a fixed layout: name one, or leave the layout out"
            )
        if desktop.storage_bytes is not None:
            if not desktop.is_sandboxed:
                raise UsageError("only a sandbox has a storage limit: leave the limit out")
            if not 10**6 <= desktop.storage_bytes <= 10**15:
                raise UsageError("the storage limit must be between 1 MB and 1000 TB: write it as in 500MB or 20GB")
        check_choices("network", [desktop.network], [*DesktopNetwork])
        if desktop.network != DesktopNetwork.HOST and not desktop.is_sandboxed:
            raise UsageError("only a sandbox has its own network: leave the network out")
        if desktop.account:
            check_desktop_account(desktop.account, recorder)
            if desktop.is_sandboxed:
                raise UsageError("another account's desktop has no sandbox: turn the sandbox off for it")
        try:
            shlex.split(desktop.application or desktop.session)
        except ValueError as error:
            raise UsageError(f"the desktop's command is malformed ({error}): check its quotation marks") from error
        check_programs(desktop)


@dataclass(frozen=True, slots=True)
class AddedDevice:
    """A new device, with what its user needs. The password and the TOTP secret are shown only this once."""

    device: AccessDevice
    link: DeviceLink
    password: str = field(default="", repr=False)
    """The password, if it was generated."""
    totp_secret: str = field(default="", repr=False)


class NewCredential(NamedTuple):
    """A second factor as it is stored, and what was generated for its user."""

    factor: Factor
    credential: str
    password: str = ""
    totp_secret: str = ""


def new_credential(request: DeviceRequest) -> NewCredential:
    """Create the second factor that a request asks for."""
    if request.node is not None:
        return NewCredential(Factor.NODE_KEY, request.node.hex())
    if request.totp:
        secret = new_totp_secret()
        return NewCredential(Factor.TOTP, secret, totp_secret=secret)
    generated = "" if request.password is not None else _new_password()
    hashed = hash_passphrase(value_parsers.line(request.password or generated).encode())
    return NewCredential(Factor.PASSWORD, hashed, generated)


def expiry_after(now: Millis, lasts: float | None) -> Millis | None:
    """Return the expiry of a device that lasts this many seconds."""
    return None if lasts is None else Millis(now + round(1000 * lasts))


def turn_on(home: Home) -> AccessRecord:
    """Turn access on, creating the address if there is none. Raises CommandError."""
    home.check()
    with editing(home) as editor:
        editor.save(editor.record)
        set_mark(home.access_on, is_set=True)
    apply_changes(home)
    return editor.record


def turn_off(home: Home) -> None:
    """Withdraw the address, and end all visits and virtual desktops. The devices stay. Raises CommandError."""
    home.check()
    if home.access_on.exists():  # without the lock and the record, so that nothing can prevent it
        set_mark(home.access_on, is_set=False)
    apply_withdrawal(home)


def add_device(home: Home, request: DeviceRequest) -> AddedDevice:
    """Add a device. Raises CommandError."""
    home.check()
    request.check(home.path.stat().st_uid)
    factor, credential, password, totp_secret = new_credential(request)
    now = wall_ms()
    device = AccessDevice(
        secrets.token_hex(8),
        value_parsers.display_name(request.name),
        os.urandom(DEVICE_SECRET_BYTES),
        factor,
        credential,
        tuple(sorted(right.value for right in request.rights)),
        request.desktop,
        request.policy,
        now,
        expiry_after(now, request.lasts),
        is_owner=request.is_owner,
        needs_admission=request.needs_admission,
        idle_s=request.idle_s,
    )
    with editing(home) as editor:
        _check_unused(editor, device)
        if len(editor.record.devices) >= DEVICES_MAX:
            raise CheckFailedError(f"there are {DEVICES_MAX} devices already: revoke one first")
        if device.desktop.application and device.desktop.is_sandboxed:
            prepare_transfers(home, device.id)  # the owner puts the application's files there before its first run
        set_mark(home.access_confirmed / device.id, is_set=True)
        editor.put(device)
    return AddedDevice(device, editor.record.link(device), password, totp_secret)


def rename_device(home: Home, name: str, new_name: str) -> AccessDevice:
    """Rename a device. Its link and its desktop stay. Raises CommandError."""
    home.check()
    check_field("name", new_name, str, value_parsers.display_name)
    with editing(home) as editor:
        device = replace(editor.record.find(name), name=value_parsers.display_name(new_name))
        _check_unused(editor, device)
        editor.put(device)
    return device


def revoke_device(home: Home, name: str) -> AccessDevice:
    """Remove a device, and end its visit and its virtual desktop. Its files stay. Raises CommandError."""
    home.check()
    try:
        with editing(home) as editor:
            device = editor.record.find(name)
            # This alone locks the device out, and works on a full disk.
            set_mark(home.access_confirmed / device.id, is_set=False)
            others = tuple(other for other in editor.record.devices if other != device)
            try:
                editor.save(replace(editor.record, devices=others))
            except OSError as error:
                locked_out = f"“{device.name}” is locked out, but stays in the list"
                with explain_os_errors(f"{locked_out} as suspended. Do not confirm it, but revoke it again later"):
                    set_mark(revocation_mark(home, device), is_set=True)  # an empty file needs no free block
                raise CheckFailedError(
                    f"{locked_out} ({error.strerror}): revoke it again once the disk can be written"
                ) from error
            set_mark(revocation_mark(home, device), is_set=False)
    finally:
        apply_withdrawal(home)
    return device


def confirm_device(home: Home, name: str) -> AccessDevice:
    """Let a device that a restore has suspended sign in again. Raises CommandError."""
    home.check()
    with editing(home) as editor:
        device = editor.record.find(name)
        if (state := device_state(home, device, wall_ms())) is DeviceState.REVOKED:
            raise CheckFailedError(f"“{device.name}” is revoked: revoke it again to remove it, then add a new device")
        if state is DeviceState.EXPIRED:
            raise CheckFailedError(
                f"“{device.name}” has expired: renew it with `lucid-node access change NAME --lasts TIME`"
            )
        set_mark(home.access_confirmed / device.id, is_set=True)
    return device


def change_address(home: Home, *, is_new: bool, client_auth: bool | None = None) -> AccessRecord:
    """Replace the address, or turn client authorisation on or off. A new address gets a new client key."""
    home.check()
    if (listener := apply_changes(home)) and listener["visits"]:
        raise CheckFailedError(
            "a device is visiting, and would be cut off before it has its new link or key: "
            "wait, or end the visit with `lucid-node shares stop`"
        )
    with editing(home) as editor:
        record = editor.record
        has_key = bool(record.client_key) if client_auth is None else client_auth
        key = (os.urandom(32) if is_new or not record.client_key else record.client_key) if has_key else b""
        editor.save(replace(record, seed=os.urandom(32) if is_new else record.seed, client_key=key))
    apply_changes(home)
    return editor.record


def _check_unused(editor: AccessEditor, device: AccessDevice) -> None:
    if any(
        other.id != device.id and other.name.casefold() == device.name.casefold() for other in editor.record.devices
    ):
        raise UsageError(
            f"a device is already called “{device.name}”: choose another name, "
            "or change that device with `lucid-node access change NAME`",
            ErrorId.NAME_TAKEN,
        )


def _new_password() -> str:
    """Generate 100 bits, in groups that are easy to type."""
    letters = b32encode(os.urandom(15)).decode().lower()
    return "-".join(letters[at : at + 5] for at in range(0, 20, 5))
