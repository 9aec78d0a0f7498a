"""The sandbox of a device's virtual desktop, whose directories last from one visit to the next."""

from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import trio

from node.access.children import DesktopOrder
from node.access.devices import load_record
from node.alerts import Alert, queue_alert
from node.exits import CommandError, UnavailableError, explain_os_errors
from node.home.data_directory import Home
from node.virtual_desktops.sandbox.contents import ISOLATED, DesktopNetwork
from node.virtual_desktops.sandbox.mounts import SandboxPlan, create_guest_home, private_paths
from node.virtual_desktops.sandbox.storage_limit import SandboxStorage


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


def sandbox_plan(home: Home, order: DesktopOrder) -> SandboxPlan:
    """Return the sandbox of a device, which in a trial has none of its files. Blocks. Raises UnavailableError."""
    plan = SandboxPlan(ISOLATED, private_paths(home.path, order.hidden), DesktopNetwork(order.desktop.network))
    if order.desktop.account:  # it holds only the X server
        return replace(plan, network=DesktopNetwork.NONE)
    if order.trial:
        return plan
    with explain_os_errors("cannot prepare the sandbox"):
        transfers = prepare_transfers(home, order.device)
    return replace(plan, home=transfers.with_name("home"), transfers=transfers)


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
