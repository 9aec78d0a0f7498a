"""Calls to the desktop's notification server. Source: the Desktop Notifications Specification 1.2."""

import html
from collections.abc import Sequence
from typing import Any, Final

import trio
from jeepney import DBusAddress, HeaderFields, MessageType, new_method_call
from jeepney.io.trio import open_dbus_connection

from consensus.errors import LucidError

SERVICE: Final = "org.freedesktop.Notifications"
SERVER: Final = DBusAddress("/org/freedesktop/Notifications", SERVICE, SERVICE)
NORMAL: Final = 1
CRITICAL: Final = 2
"""The urgency at which a notification stays open and is shown under Do Not Disturb."""
REPLY_S: Final = 10.0


class _BusCallError(LucidError):
    """D-Bus or the notification server answered a call with an error."""


BUS_FAILURES: Final = (
    _BusCallError,
    OSError,
    ValueError,
    trio.TooSlowError,
    trio.BrokenResourceError,
    trio.EndOfChannel,
)


async def connect_bus(address: str = "SESSION") -> Any:
    """Return a connection to the session bus, or None if there is none."""
    try:
        with trio.fail_after(REPLY_S):
            return await open_dbus_connection(address)
    except (KeyError, RuntimeError, *BUS_FAILURES):  # the first two: the address is unset, or is not a Unix socket
        return None


async def call_bus(bus: Any, message: Any) -> Any:
    """Return the reply to a call. Raises one of BUS_FAILURES."""
    serial = next(bus.outgoing_serial)
    with trio.fail_after(REPLY_S):
        await bus.send(message, serial=serial)
        while (reply := await bus.receive()).header.fields.get(HeaderFields.reply_serial) != serial:
            pass
    if reply.header.message_type == MessageType.error:
        raise _BusCallError(reply.body)
    return reply


async def server_capabilities(bus: Any) -> list[str]:
    """Return the optional features of the notification server. Raises one of BUS_FAILURES."""
    return list((await call_bus(bus, new_method_call(SERVER, "GetCapabilities"))).body[0])


def notify_call(
    title: str,
    text: str,
    capabilities: list[str],
    *,
    actions: Sequence[str] = (),
    replaces: int = 0,
    is_urgent: bool = False,
    stays: bool = False,
) -> Any:
    """Return the call that shows one line of text. Unless it is urgent or `stays`, the server decides for how long."""
    arguments = (
        "Lucid",
        replaces,
        "video-display",
        title if "body" in capabilities else text,
        html.escape(text, quote=False) if "body-markup" in capabilities else text,
        list(actions) if "actions" in capabilities else [],
        {"urgency": ("y", CRITICAL if is_urgent else NORMAL)},
        0 if is_urgent or stays else -1,
    )
    return new_method_call(SERVER, "Notify", "susssasa{sv}i", arguments)
