"""The directory for a device's uploads and downloads, which is the same in every visit and on every desktop."""

from pathlib import Path
from typing import Final

from node.access.calls import ListenerState
from node.access.desktops.sandbox import desktop_files, prepare_transfers
from node.access.devices import AccessDevice
from node.appliance.access_units import account_transfers
from node.exits import UnavailableError
from node.home.data_directory import TRANSFERS_ON_DESKTOP, Home, user_transfers

_ID_CHARACTERS: Final = 8


def transfer_directory(home: Home, device: AccessDevice, listener: ListenerState | None = None) -> Path:
    """Return a device's directory. Only the devices of one `--account` share theirs, and a new name changes nothing.

    A process that the listener has not started passes its state, because it may have another home directory.
    """
    if account := device.desktop.account:
        return account_transfers(account)
    if device.desktop.has_sandbox:
        return desktop_files(home, device.id) / "transfers"
    return Path((listener and listener.get("transfers")) or user_transfers()) / device.id[:_ID_CHARACTERS]


def open_transfers(home: Home, device: AccessDevice, *, is_virtual: bool) -> str:
    """Prepare that directory for a visit, and return its path on the desktop. Raises OSError or UnavailableError."""
    path, account = transfer_directory(home, device), device.desktop.account
    if account:
        if is_virtual and device.transfers_files and not path.is_dir():
            raise UnavailableError(
                f"file transfer is not set up for {account}: run `sudo lucid-node access on` on the machine"
            )
        return str(path)
    if device.desktop.has_sandbox:
        prepare_transfers(home, device.id)
        return TRANSFERS_ON_DESKTOP if is_virtual else str(path.absolute())
    return f"{TRANSFERS_ON_DESKTOP}/{path.name}"
