"""Calls to the desktop's notification server. Source: the Desktop Notifications Specification 1.2."""

import html
from collections.abc import Callable, Sequence
from typing import Any, Final

import trio
from jeepney import DBusAddress, HeaderFields, MatchRule, MessageType, message_bus, new_method_call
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


async def call_bus(bus: Any, message: Any, on_other: Callable[[Any], None] = lambda _message: None) -> Any:
    """Return the reply to a call. Messages that precede it go to `on_other`. Raises one of BUS_FAILURES."""
    serial = next(bus.outgoing_serial)
    with trio.fail_after(REPLY_S):
        await bus.send(message, serial=serial)
        while (reply := await bus.receive()).header.fields.get(HeaderFields.reply_serial) != serial:
            on_other(reply)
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


class ClickableNotifications:
    """Notifications on one connection, and what a click on each does. Every method raises one of BUS_FAILURES."""

    def __init__(self, bus: Any, capabilities: list[str]) -> None:
        self._bus = bus
        self._capabilities = capabilities
        self._actions = dict[tuple[str, int], Callable[[], None]]()
        """By the server's unique name and its number for the notification, so that no other program can click."""

    @classmethod
    async def on(cls, bus: Any) -> "ClickableNotifications":
        """Subscribe to the server's signals."""
        await call_bus(bus, message_bus.AddMatch(MatchRule(type="signal", interface=SERVICE).serialise()))
        return cls(bus, await server_capabilities(bus))

    async def add(
        self, title: str, text: str, action: Callable[[], None] | None, *, is_urgent: bool, stays: bool
    ) -> None:
        """Show a notification. "default" is a click on the notification itself, which not every server offers."""
        actions = ("default", "Open Lucid", "open", "Show") if action else ()
        call = notify_call(title, text, self._capabilities, actions=actions, is_urgent=is_urgent, stays=stays)
        reply = await call_bus(self._bus, call, self._handle)
        if action and "actions" in self._capabilities:
            self._actions[reply.header.fields[HeaderFields.sender], reply.body[0]] = action

    async def wait(self) -> None:
        """Carry out clicks until each notification with an action has been clicked or closed."""
        while self._actions:
            self._handle(await self._bus.receive())

    def _handle(self, message: Any) -> None:
        for (server, number), action in list(self._actions.items()):
            if MatchRule(type="signal", sender=server, interface=SERVICE).matches(message) and message.body[:1] == (
                number,
            ):
                member = message.header.fields[HeaderFields.member]
                if member in {"ActionInvoked", "NotificationClosed"}:
                    del self._actions[server, number]
                if member == "ActionInvoked":
                    action()
