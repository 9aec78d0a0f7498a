"""Serving methods and properties on D-Bus, with the errors that GLib gives for a wrong call."""

import math
from collections.abc import Awaitable, Callable
from typing import Any

import trio
from jeepney import (
    DBusAddress,
    HeaderFields,
    MatchRule,
    Message,
    message_bus,
    new_error,
    new_method_return,
    new_signal,
)

from tests.desktops.bus import Bus

Variants = dict[str, tuple[str, Any]]
FAILED = "org.freedesktop.DBus.Error.Failed"
ACCESS_DENIED = "org.freedesktop.DBus.Error.AccessDenied"
INVALID_ARGS = "org.freedesktop.DBus.Error.InvalidArgs"
UNKNOWN_METHOD = "org.freedesktop.DBus.Error.UnknownMethod"


class CallError(Exception):
    """An error reply: its name and its message."""


class Call:
    """A method call that is being answered."""

    def __init__(self, message: Message) -> None:
        self.sender: str = message.header.fields[HeaderFields.sender]
        self.path: str = message.header.fields[HeaderFields.path]
        self.afterwards = list[Callable[[], Awaitable[None]]]()
        """What to do once the reply is sent."""

    def close_afterwards(self, file: Any) -> Any:
        """Return a file or socket for the reply, and close it once that is sent."""

        async def close() -> None:
            file.close()

        self.afterwards.append(close)
        return file


class Service:
    """The objects of one connection."""

    def __init__(self, bus: Bus, nursery: trio.Nursery) -> None:
        self.bus, self.nursery = bus, nursery
        self.properties = dict[str, Variants]()
        self._methods = dict[str, tuple[str, str, Callable[..., Any], bool]]()
        self.offer("org.freedesktop.DBus.Peer.Ping", "", "", lambda _: None)
        self.offer("org.freedesktop.DBus.Properties.Get", "ss", "v", self._get)
        self.offer("org.freedesktop.DBus.Properties.GetAll", "s", "a{sv}", self._get_all)
        self._outbox, self._outgoing = trio.open_memory_channel[Message | Callable[[], Awaitable[None]]](math.inf)

    def offer(self, member: str, takes: str, gives: str, method: Callable[..., Any], *, waits: bool = False) -> None:
        """Serve `interface.Method`. Methods run in the order of their calls, except async ones, which set `waits`."""
        self._methods[member] = takes, gives, method, waits

    async def own(self, name: str) -> None:
        await self.bus.ask_daemon(message_bus.RequestName(name))

    def emit(self, path: str, member: str, signature: str, *body: Any, to: str | None = None) -> None:
        interface, _, name = member.rpartition(".")
        signal = new_signal(DBusAddress(path, interface=interface), name, signature, body)
        if to:
            signal.header.fields[HeaderFields.destination] = to
        self._outbox.send_nowait(signal)

    async def serve(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        self.nursery.start_soon(self._send)
        async with self.bus.router.filter(MatchRule(type="method_call"), bufsize=math.inf) as calls:
            task_status.started()
            async for message in calls:
                fields = message.header.fields
                member = f"{fields.get(HeaderFields.interface)}.{fields[HeaderFields.member]}"
                if member in self._methods and self._methods[member][3]:
                    self.nursery.start_soon(self._answer, member, message)
                else:
                    await self._answer(member, message)

    async def _send(self) -> None:
        async for item in self._outgoing:
            if isinstance(item, Message):
                await self.bus.router.send(item)
            else:
                self.nursery.start_soon(item)

    async def _answer(self, member: str, message: Message) -> None:
        call = Call(message)
        try:
            gives, method, waits = self._find(member, call.path, message.header.fields.get(HeaderFields.signature, ""))
            result = await method(call, *message.body) if waits else method(call, *message.body)
            body = () if not gives else result if isinstance(result, list) and gives != "as" else (result,)
            reply = new_method_return(message, gives or None, tuple(body))
        except CallError as error:
            reply = new_error(message, error.args[0], "s", error.args[1:])
        for item in (reply, *call.afterwards):
            self._outbox.send_nowait(item)

    def _find(self, member: str, path: str, given: str) -> tuple[str, Callable[..., Any], bool]:
        if member not in self._methods:
            raise CallError(UNKNOWN_METHOD, f"No such interface or method “{member}” on object at path {path}")
        takes, gives, method, waits = self._methods[member]
        if given != takes:
            raise CallError(INVALID_ARGS, f"Type of message, “({given})”, does not match expected type “({takes})”")
        return gives, method, waits

    def _get_all(self, _call: Call, interface: str) -> Variants:
        if interface not in self.properties:
            raise CallError(INVALID_ARGS, f"No such interface “{interface}”")
        return self.properties[interface]

    def _get(self, call: Call, interface: str, name: str) -> tuple[str, Any]:
        if name not in self._get_all(call, interface):
            raise CallError(INVALID_ARGS, f"No such property “{name}”")
        return self.properties[interface][name]
