"""The sandbox of a device's virtual desktop, whose directories last from one visit to the next."""

from contextlib import suppress
from pathlib import Path

import trio

from node.access.devices import load_record
from node.alerts import Alert, queue_alert
from node.exits import CommandError, UnavailableError, explain_os_errors
from node.home.data_directory import Home
from node.virtual_desktops.sandbox.bubblewrap import create_guest_home, private_folders, sandbox_problem, wrap_command
from node.virtual_desktops.sandbox.storage_limit import SandboxStorage
from pipeline.sources.x11.display import authority


def desktop_files(home: Home, device: str) -> Path:
    """Return the directory with a device's home directory and its transfers."""
    return home.access_desktops / device


def prepare_transfers(home: Home, device: str) -> Path:
    """Create a device's directories, and return the one for uploads and downloads. Raises OSError."""
    root = desktop_files(home, device)
    (root / "transfers").mkdir(mode=0o700, parents=True, exist_ok=True)
    with suppress(FileExistsError):
        create_guest_home(root / "home")
    return root / "transfers"


async def sandbox_command(home: Home, device: str | None, display: str, limit: int | None, hidden: str) -> list[str]:
    """Return the command prefix of a device's sandbox, or of an empty one. Raises UnavailableError if it fails.

    `limit` is the device's storage limit, and `hidden` a passphrase file.
    """
    with explain_os_errors("cannot prepare the sandbox"):
        command = await trio.to_thread.run_sync(_command, home, device, display, limit, hidden)
    if problem := await sandbox_problem(command):
        raise UnavailableError(f"the sandbox does not start, because {problem}. A device with --account needs none")
    return command


def _command(home: Home, device: str | None, display: str, limit: int | None, hidden: str) -> list[str]:
    secrets = [*private_folders(home.path), *([Path(hidden).resolve()] if hidden else ())]
    if device is None:
        return wrap_command(display, Path(authority()), None, None, secrets)
    transfers = prepare_transfers(home, device)
    sandbox = wrap_command(display, Path(authority()), transfers.with_name("home"), transfers, secrets)
    return [*SandboxStorage(transfers.parent, limit).command(), *sandbox]


async def limit_storage(home: Home, device_id: str, limit: int | None) -> None:
    """Keep a running sandbox within its device's current limit, and alert the owner. Return if it must end."""
    storage, name = SandboxStorage(desktop_files(home, device_id), limit), device_id

    def warn(message: str) -> None:
        queue_alert(home, Alert("SandboxFull", f"“{name}”: {message}"))

    def enforce() -> int:
        nonlocal name
        with suppress(CommandError, OSError):  # the listener reports a damaged device list
            if (record := load_record(home)) and (device := record.get(device_id)):
                name = device.name
                storage.set_limit(device.desktop.storage_bytes)
        return storage.enforce(warn)

    try:
        await storage.watch(enforce)
    except UnavailableError as error:
        await trio.to_thread.run_sync(warn, str(error))
