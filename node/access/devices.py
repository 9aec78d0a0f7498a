"""The address and the devices as they are stored, and the one decision whether a device may come in.

A backup holds HOME/access, but not the marks in HOME/access.local that access is on and that a device is confirmed.
After a restore, access is therefore off and every device is suspended. Removing a mark also needs no free space.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from enum import IntEnum, StrEnum
from functools import partial
from pathlib import Path
from typing import Annotated, ClassVar, Final

from consensus.ids import Millis
from consensus.records import Added, pack, unpack
from node.exits import CommandError, NotFoundError, UnavailableError, explain_os_errors
from node.files.file_lock import file_lock
from node.files.state_file import OnDamage, StateFile
from node.home.data_directory import Home
from node.home.loss_check import LossCheck
from node.sharing.links.link import DeviceLink
from node.text.console import shell_word
from node.text.value_parsers import line
from node.tor.onion import SUFFIX, onion_of
from node.virtual_desktops.sandbox.contents import DesktopNetwork
from pipeline import durable
from pipeline.proofs.policy import Policy
from pipeline.proofs.rights import Right

CLOCK_TOLERANCE_MS: Final = 600_000
"""How far the clock may be behind a device's last use before its expiry can no longer be judged."""


class Factor(IntEnum):
    """What a device presents besides its link."""

    PASSWORD = 1
    TOTP = 2
    NODE_KEY = 3


class DesktopChoice(IntEnum):
    """The desktop that a device opens."""

    VIRTUAL = 1
    LOGIN = 2
    EITHER = 3
    """The logged-in desktop, or the virtual one if that cannot be recorded."""


class DeviceState(StrEnum):
    """Whether a device may sign in."""

    ACTIVE = "active"
    SUSPENDED = "suspended"
    EXPIRED = "expired"
    CLOCK_WRONG = "clock wrong"
    REVOKED = "revoked"
    """It is still listed only because the list could not be written."""


@dataclass(frozen=True, slots=True)
class DeviceDesktop:
    """A device's desktop, and how the programs of its virtual one run."""

    VERSION: ClassVar = 1
    choice: DesktopChoice = DesktopChoice.VIRTUAL
    session: str = ""
    """The shell command that starts a desktop environment. The default is a window manager with a terminal."""
    account: str = ""
    """Another account under which they run, without a sandbox."""
    is_sandboxed: bool = True
    application: Annotated[str, Added()] = ""
    """The command of the only program on the desktop, which runs only during a visit. It excludes `session`."""
    layout: Annotated[str, Added()] = ""
    """The fixed XKB layout of that application's desktop. By default, any character can be typed."""
    storage_bytes: Annotated[int | None, Added()] = None
    """How much the sandbox may store, or None for the default limit."""
    network: Annotated[str, Added()] = DesktopNetwork.HOST.value
    """The value of the sandbox's DesktopNetwork."""

    @property
    def has_sandbox(self) -> bool:
        """Whether there is a virtual desktop, and it runs in a sandbox."""
        return self.is_sandboxed and self.choice is not DesktopChoice.LOGIN

    def forbids(self, network: str | None) -> bool:
        """Return whether a desktop that runs with a network reaches more than this one may. None stands for `host`."""
        return DesktopNetwork(self.network).is_narrower_than(DesktopNetwork(network or DesktopNetwork.HOST))


@dataclass(frozen=True, slots=True)
class AccessDevice:
    """A browser or a node that may come in while nobody is there."""

    VERSION: ClassVar = 1
    id: str
    name: str
    secret: bytes = field(repr=False)
    factor: Factor
    credential: str = field(repr=False)
    """The password's hash, the TOTP secret or the node ID."""
    rights: tuple[str, ...]
    desktop: DeviceDesktop
    policy: Policy | None
    added: Millis
    expires: Millis | None
    last_used: Millis | None = None
    last_step: int = 0
    """The step of the last TOTP code that was accepted. No code works twice."""
    has_expired: bool = False
    """Whether the expiry has been seen, so that setting the clock back does not undo it."""
    is_owner: Annotated[bool, Added()] = False
    """Whether it is marked as the owner's, and may therefore make a rescue visit."""
    needs_admission: Annotated[bool, Added()] = False
    """Whether each visit waits until the owner admits it."""
    idle_s: Annotated[int | None, Added()] = None
    """The seconds without input after which a visit ends, or None for no limit."""

    @property
    def transfers_files(self) -> bool:
        """Whether it may upload or download."""
        return bool({Right.UPLOAD, Right.DOWNLOAD} & {*self.rights})


@dataclass(frozen=True, slots=True)
class AccessRecord:
    """The content of HOME/access."""

    VERSION: ClassVar = 1
    seed: bytes = field(repr=False)
    client_key: bytes = field(repr=False)
    """The secret for onion client authorisation, or nothing if anyone can reach the address."""
    devices: tuple[AccessDevice, ...]

    @property
    def address(self) -> str:
        """The permanent onion address."""
        return onion_of(self.seed) + SUFFIX

    def link(self, device: AccessDevice) -> DeviceLink:
        """Return a device's link."""
        return DeviceLink(self.address, device.secret, self.client_key)

    def get(self, wanted: str) -> AccessDevice | None:
        """Return the device with an ID."""
        return next((device for device in self.devices if device.id == wanted), None)

    def find(self, name: str) -> AccessDevice:
        """Return the device with a name, whatever its case. Raises NotFoundError."""
        for device in self.devices:
            if device.name.casefold() == line(name).casefold():
                return device
        names = ", ".join(device.name for device in self.devices)
        fix = f"choose from {names}" if names else "add one with `lucid-node access add NAME`"
        raise NotFoundError(f"there is no device “{name[:64]}”: {fix}")


RESTORE_REMEDY: Final = (
    "restore a backup into a new directory, suspend every device here with `rm -rf {file}.local/confirmed`, "
    "and copy the file from there"
)
"""How to get the record back. The marks would outlast a plain copy, and admit passwords that were replaced since."""
CONFIRM_REMEDY: Final = (
    "repeat any later change of a password, a right or the address, "
    "and run `lucid-node access confirm NAME` or `lucid-node access revoke NAME` for each"
)
"""What to do about suspended devices."""
ACCESS_RECORD: Final[StateFile[AccessRecord]] = StateFile(
    "access",
    partial(unpack, AccessRecord),
    OnDamage.REFUSE,
    "no device can sign in",
    RESTORE_REMEDY + "; or run `rm {file}` and `lucid-node access off`, and set up access again",
)


def _find_lost_record(home: Home) -> Iterator[str]:
    if not home.access.exists() and os.listdir(home.access_confirmed):
        yield (
            f"{home.access} is missing, so the address and the devices of unattended access are lost: "
            f"{RESTORE_REMEDY.format(file=shell_word(home.access))}; that command alone accepts the loss"
        )


LOST_ACCESS_RECORD: Final = LossCheck(_find_lost_record)


class AccessEditor:
    """The record while it is locked. Each change is stored at once."""

    def __init__(self, home: Home) -> None:
        self._home = home
        self.record = load_record(home) or AccessRecord(os.urandom(32), b"", ())

    def save(self, record: AccessRecord) -> None:
        """Store a changed record."""
        durable.replace(self._home.access, pack(record))
        self.record = record

    def put(self, device: AccessDevice) -> None:
        """Store a new or changed device."""
        devices = {known.id: known for known in self.record.devices} | {device.id: device}
        self.save(replace(self.record, devices=tuple(devices.values())))


def load_record(home: Home) -> AccessRecord | None:
    """Return the address and the devices, or None if access was never set up. Raises UnavailableError."""
    return ACCESS_RECORD.read(home.access)


@contextmanager
def editing(home: Home) -> Iterator[AccessEditor]:
    """Lock the record against other processes. Raises UnavailableError, also for an OSError in the block."""
    with explain_os_errors(f"{home.access} cannot be changed"):
        for folder in (home.access_local, home.access_confirmed):
            folder.mkdir(mode=0o700, exist_ok=True)
        with file_lock(home.access_confirmed):
            yield AccessEditor(home)


def set_mark(path: Path, *, is_set: bool) -> None:
    """Create or remove an empty file durably. Raises OSError."""
    if is_set:
        durable.touch(path)
    else:
        durable.remove(path)


def revocation_mark(home: Home, device: AccessDevice) -> Path:
    """Return the mark of a revoked device that could not be removed from the list."""
    return home.access_confirmed / f"{device.id}.revoked"


def device_state(home: Home, device: AccessDevice, now: Millis) -> DeviceState:
    """Decide whether a device may sign in, or stay."""
    if revocation_mark(home, device).exists():
        return DeviceState.REVOKED
    if device.has_expired or (device.expires is not None and now >= device.expires):
        return DeviceState.EXPIRED
    if not (home.access_confirmed / device.id).exists():
        return DeviceState.SUSPENDED
    if device.expires is not None and now < max(device.added, device.last_used or 0) - CLOCK_TOLERANCE_MS:
        return DeviceState.CLOCK_WRONG
    return DeviceState.ACTIVE


def change_refusal(signed_in: AccessDevice, current: AccessDevice) -> str:
    """Return why a visit cannot go on after its device was changed, or nothing if it has lost no permission."""
    if current.credential != signed_in.credential:
        return "the machine's owner has replaced this device's password or key: sign in with the new one"
    is_restricted = (
        not {*signed_in.rights} <= {*current.rights}
        or (signed_in.is_owner and not current.is_owner)
        or (current.needs_admission and not signed_in.needs_admission)
        or current.desktop.application != signed_in.desktop.application
        or current.desktop.forbids(signed_in.desktop.network)
    )
    return "the machine's owner has changed what this device may do: sign in again" if is_restricted else ""


def keeps_former_desktop(device: AccessDevice) -> bool:
    """Return whether a desktop with an earlier command may stay. A guest's new one may be meant to remove a shell."""
    return not device.desktop.application and (device.is_owner or not device.desktop.session)


def note_expiries(home: Home, record: AccessRecord, now: Millis) -> None:
    """Store which devices have expired. A failure changes nothing while the clock is right."""
    for device in record.devices:
        if not device.has_expired and device_state(home, device, now) is DeviceState.EXPIRED:
            with suppress(UnavailableError), editing(home) as editor:
                if current := editor.record.get(device.id):
                    editor.put(replace(current, has_expired=True))


REVOKED: Final = "the machine's owner has revoked this device"
REFUSALS: Final = {
    DeviceState.REVOKED: REVOKED,
    DeviceState.SUSPENDED: "this device is suspended: ask the owner to run `lucid-node access confirm NAME`",
    DeviceState.EXPIRED: "this device's access has expired: ask the machine's owner to renew it",
    DeviceState.CLOCK_WRONG: "the machine's clock is behind, so it cannot check this device's expiry: tell its owner",
}
"""What a device that has proven its second factor is told."""


def current_device(home: Home, device_id: str) -> AccessDevice | None:
    """Return a device as it is stored now, or None if it is revoked or the list cannot be read."""
    try:
        record = load_record(home)
    except (CommandError, OSError):  # the listener reports a damaged device list
        return None
    return record.get(device_id) if record else None
