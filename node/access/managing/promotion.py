"""Turns a guest of a running session into a device for a while, so that a repair survives a reboot."""

from functools import partial
from typing import Final

import trio

from consensus.ids import NodeId
from consensus.time_units import DAY_S
from node.access.calls import apply_changes
from node.access.desktops.login_desktop import find_login
from node.access.devices import DesktopChoice, DeviceDesktop, load_record
from node.access.managing.actions import AddedDevice, DeviceRequest, add_device, revoke_device
from node.exits import CheckFailedError, CommandError, UnavailableError, UsageError
from node.home.data_directory import Home
from node.sharing.calls import DesktopRow, ListedGuestRow
from node.sharing.host.calls import DeviceOffer
from node.sharing.managing.running_share import RunningShare
from pipeline.proofs.rights import known_rights

PROMOTION_MAX_S: Final = DAY_S


async def promote_guest(home: Home, share: RunningShare, name: str, lasts_s: float) -> AddedDevice:
    """Give a connected guest their present rights on the logged-in desktop, and send them the link.

    `name` is the guest's name or the start of their ID, and may be empty if there is one guest. Raises CommandError.
    """
    if lasts_s > PROMOTION_MAX_S:
        raise UsageError("a guest can be promoted for at most a day: for longer, use `lucid-node access add NAME`")
    record = load_record(home)
    if record is None or not home.access_on.exists() or await trio.to_thread.run_sync(apply_changes, home) is None:
        raise UnavailableError(
            "unattended access is not running, so the guest could not return: run `sudo lucid-node access on`"
        )
    if record.client_key:
        raise CheckFailedError("the address needs a client key: add a device with `lucid-node access add NAME` instead")
    row = await share.describe()
    guest = _connected_guest(row, name)
    await _check_whole_login(row)
    request = DeviceRequest(
        name=f"{guest['name'][:30] or 'guest'} {guest['node'][:6]}",
        node=None if guest.get("by_link") else NodeId(bytes.fromhex(guest["node"])),
        rights=frozenset(known_rights({*guest["rights"]} - {*guest["once"]})),
        desktop=DeviceDesktop(DesktopChoice.LOGIN),
        lasts=lasts_s,
    )
    added = await trio.to_thread.run_sync(add_device, home, request)
    until = added.device.expires or 0
    try:
        await share.offer_device(
            DeviceOffer(node=guest["node"], link=added.link.text(), password=added.password, until=until)
        )
    except CommandError:
        await trio.to_thread.run_sync(partial(revoke_device, home, added.device.name))
        raise
    return added


def _connected_guest(row: DesktopRow, name: str) -> ListedGuestRow:
    wanted = name.casefold()
    guests = [guest for guest in row.get("guest_list", ()) if guest["state"] == "admitted"]
    matches = [guest for guest in guests if guest["node"].startswith(wanted) or guest["name"].casefold() == wanted]
    if len(matches) != 1:
        choices = ", ".join(f"{guest['node'][:6]} “{guest['name']}”" for guest in guests)
        raise UsageError(f"name one connected guest: {f'choose from {choices}' if choices else 'there is none now'}")
    return matches[0]


async def _check_whole_login(row: DesktopRow) -> None:
    """Refuse to give a guest more than the session shows."""
    login = await trio.to_thread.run_sync(find_login) or {}
    displays = {login.get(name, "").removesuffix(".0") for name in ("DISPLAY", "WAYLAND_DISPLAY")} - {""}
    if (row.get("display") or "").removesuffix(".0") not in displays or row.get("window") or row["policy"]:
        raise CheckFailedError(
            "a promoted guest gets the whole logged-in desktop, but this session shares another one, one window or has "
            "a policy: add a device with `lucid-node access add NAME`"
        )
