"""Calls to the desktop's notification server. Source: the Desktop Notifications Specification 1.2."""

import html
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

import trio
from jeepney import DBusAddress, HeaderFields, MatchRule, MessageType, message_bus, new_method_call
from jeepney.io.trio import open_dbus_connection

from consensus.errors import LucidError
from node.alerts.notifications import Notification, merge_unread, most_important

SERVICE: Final = "org.freedesktop.Notifications"
SERVER: Final = DBusAddress("/org/freedesktop/Notifications", SERVICE, SERVICE)
NORMAL: Final = 1
CRITICAL: Final = 2
"""The urgency at which a notification stays open and is shown under Do Not Disturb."""
REPLY_S: Final = 10.0
SERVER_START_S: Final = 0.5
"""How long a server that has just started gets to register with the accessibility bus, which takes two round trips.

It accepts notifications before that, but a screen reader never learns of them. MATE's server exits whenever it is idle.
"""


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


async def reach_server(bus: Any, on_other: Callable[[Any], None] = lambda _message: None) -> Any:
    """Have the server started if necessary, and return its reply to GetCapabilities. Raises one of BUS_FAILURES."""
    (was_running,) = (await call_bus(bus, message_bus.NameHasOwner(SERVICE), on_other)).body
    reply = await call_bus(bus, new_method_call(SERVER, "GetCapabilities"), on_other)
    if not was_running:
        await trio.sleep(SERVER_START_S)
    return reply


async def server_capabilities(bus: Any, on_other: Callable[[Any], None] = lambda _message: None) -> list[str]:
    """Return the optional features of the notification server, once it is ready. Raises one of BUS_FAILURES."""
    return list((await reach_server(bus, on_other)).body[0])


async def listen_to_server(bus: Any) -> None:
    """Ask the bus for the signals of notification servers. Raises one of BUS_FAILURES."""
    await call_bus(bus, message_bus.AddMatch(MatchRule(type="signal", interface=SERVICE)))


def server_signal(reply: Any, member: str | None = None) -> MatchRule:
    """Match a signal of the server that sent a reply, so that no other program can press a button."""
    return MatchRule(type="signal", sender=reply.header.fields[HeaderFields.sender], interface=SERVICE, member=member)


def notify_call(
    title: str,
    text: str,
    capabilities: list[str],
    *,
    application: str = "Lucid",
    actions: Sequence[str] = (),
    is_urgent: bool = False,
    stays: bool = False,
) -> Any:
    """Return the call that shows one line of text. Unless it is urgent or `stays`, the server decides for how long."""
    arguments = (
        application,
        0,
        "video-display",
        title if "body" in capabilities else text,
        html.escape(text, quote=False) if "body-markup" in capabilities else text,
        list(actions) if "actions" in capabilities else [],
        {"urgency": ("y", CRITICAL if is_urgent else NORMAL)},
        0 if is_urgent or stays else -1,
    )
    return new_method_call(SERVER, "Notify", "susssasa{sv}i", arguments)


async def close_notification(bus: Any, reply: Any, on_other: Callable[[Any], None] = lambda _message: None) -> None:
    """Close the notification that this reply to Notify names, unless it is gone. Raises one of BUS_FAILURES."""
    # Address the server by its unique name: a replacement server would use the number for something else.
    owner = DBusAddress(SERVER.object_path, reply.header.fields[HeaderFields.sender], SERVICE)
    with suppress(_BusCallError):
        await call_bus(bus, new_method_call(owner, "CloseNotification", "u", reply.body), on_other)


class NotificationTray:
    """The alerts that this process has on the desktop. One connection holds them, as GNOME lets no other close them."""

    def __init__(self) -> None:
        self._bus: Any = None
        self._address = ""
        self._unread = list[Notification]()
        self._open = dict[Notification, tuple[Any, Callable[[str], None] | None]]()
        """The server's reply for each open notification, and the function that opens its page."""

    async def show(self, address: str, new: Sequence[Notification], on_click: Callable[[str], None] | None) -> bool:
        """Add notifications, close those that they solve or displace, and return whether a server took them."""
        try:
            if self._bus is None or address != self._address:
                await self._disconnect()
                self._bus, self._address = await connect_bus(address), address
                if self._bus is None:
                    return False
                await listen_to_server(self._bus)
            await self._update(new, on_click)
        except BUS_FAILURES:
            return False
        return True

    async def listen(self) -> None:
        """Carry out clicks until cancelled, or until the bus is gone."""
        with suppress(*BUS_FAILURES):
            while self._bus is not None:
                self._handle(await self._bus.receive())
        await self._disconnect()

    async def _disconnect(self) -> None:
        bus, self._bus, self._unread, self._open = self._bus, None, [], {}
        if bus is not None:
            await bus.aclose()

    async def _update(self, new: Sequence[Notification], on_click: Callable[[str], None] | None) -> None:
        features = await reach_server(self._bus, self._handle)
        self._unread = merge_unread(self._unread, new)
        wanted = most_important(self._unread, new)
        for each, (reply, _) in list(self._open.items()):
            is_lost = reply.header.fields[HeaderFields.sender] != features.header.fields[HeaderFields.sender]
            if is_lost or each in new or each not in wanted:
                self._open.pop(each, None)
                await close_notification(self._bus, reply, self._handle)
        for each in [each for each in wanted if each not in self._open]:
            # "default" is a click on the notification itself, which not every server offers.
            actions = ("default", "Open Lucid", "open", "Show") if on_click and each.page else ()
            call = notify_call(
                each.title, each.text, features.body[0], actions=actions, is_urgent=each.is_urgent, stays=each.stays
            )
            self._open[each] = await call_bus(self._bus, call, self._handle), on_click if actions else None
        if any(reply.body == (0,) for reply, _ in self._open.values()):  # Notify OSD's dialogs never report their end
            self._unread, self._open = [], {}

    def _handle(self, message: Any) -> None:
        member = message.header.fields.get(HeaderFields.member)
        for each, (reply, on_click) in list(self._open.items()):
            if not server_signal(reply).matches(message) or message.body[:1] != reply.body:
                continue
            if member == "ActionInvoked" and on_click:
                on_click(each.page)
            elif member == "NotificationClosed":
                if each in self._unread:
                    self._unread.remove(each)
                else:  # the count of the rest
                    self._unread = [other for other in self._unread if other in self._open]
                del self._open[each]
