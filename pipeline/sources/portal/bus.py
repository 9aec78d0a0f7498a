"""A connection to the D-Bus session bus whose loss is an error of its calls, and never of the task that holds it."""

from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Any, Final, NamedTuple

import trio
from jeepney import DBusAddress, HeaderFields, MatchRule, MessageType, new_method_call
from jeepney.io.trio import open_dbus_connection

from pipeline.sources.x11.display import NoDisplayError

DAEMON: Final = "org.freedesktop.DBus"
REPLY_S: Final = 30.0
"""The timeout of a call. It exceeds the 25 s for which the bus waits for a service to start."""
_BROKEN: Final = (OSError, ValueError, RuntimeError, trio.BrokenResourceError, trio.EndOfChannel)
_LOST: Final = "the connection to the desktop's session bus was lost"


class PortalError(NoDisplayError):
    """The desktop portal is unavailable or refused a request."""

    def __init__(self, message: str, name: str = "") -> None:
        super().__init__(message)
        self.name = name
        """The name of the D-Bus error, if a call was answered with one."""


class Signal(NamedTuple):
    """A D-Bus signal."""

    path: str
    interface: str
    member: str
    body: tuple[Any, ...]


class Bus:
    """Sends calls and receives signals. Calls raise PortalError."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._replies = dict[int, trio.MemorySendChannel[Any]]()
        self._listeners = list[Callable[[Signal], None]]()
        self.name: str = connection.unique_name
        self.lost = trio.Event()

    async def call(self, service: str, path: str, member: str, signature: str = "", *body: Any) -> tuple[Any, ...]:
        """Call a method, named with its interface, and return the body of the reply."""
        interface, _, method = member.rpartition(".")
        message = new_method_call(DBusAddress(path, service, interface), method, signature or None, body)
        serial = next(self._connection.outgoing_serial)
        if self.lost.is_set():
            raise PortalError(_LOST)
        self._replies[serial], replies = trio.open_memory_channel[Any](1)
        try:
            with trio.fail_after(REPLY_S):
                await self._connection.send(message, serial=serial)
                reply = await replies.receive()
        except trio.TooSlowError as problem:
            raise PortalError(f"{service} did not answer {method} within {REPLY_S:g} s") from problem
        except (trio.BrokenResourceError, trio.ClosedResourceError, trio.EndOfChannel) as problem:
            raise PortalError(_LOST) from problem
        finally:
            self._replies.pop(serial, None)
        if reply.header.message_type is MessageType.error:
            name = reply.header.fields[HeaderFields.error_name]
            raise PortalError(f"{service} refused {method} ({reply.body[0] if reply.body else name})", name)
        return tuple(reply.body)

    async def is_running(self, service: str) -> bool:
        """Return whether a service is on the bus, without starting it."""
        return bool((await self.call(DAEMON, "/org/freedesktop/DBus", f"{DAEMON}.NameHasOwner", "s", service))[0])

    async def subscribe(self, *, first_argument_under: str = "", **fields: str) -> None:
        """Ask the bus for the broadcast signals that match, until the connection ends."""
        rule = MatchRule(type="signal", **fields)
        if first_argument_under:
            rule.add_arg_condition(0, first_argument_under, "namespace")
        await self.call(DAEMON, "/org/freedesktop/DBus", f"{DAEMON}.AddMatch", "s", rule.serialise())

    @contextmanager
    def listening(self, listener: Callable[[Signal], None]) -> Iterator[None]:
        """Call `listener` with every signal as soon as it arrives."""
        self._listeners.append(listener)
        try:
            yield
        finally:
            self._listeners.remove(listener)

    async def receive(self) -> None:
        """Dispatch messages until the connection is lost."""
        while True:
            try:
                message = await self._connection.receive()
            except _BROKEN:
                break
            fields = message.header.fields
            if message.header.message_type is MessageType.signal:
                names = (HeaderFields.path, HeaderFields.interface, HeaderFields.member)
                path, interface, member = (fields[name] for name in names)
                for listener in tuple(self._listeners):
                    listener(Signal(path, interface, member, tuple(message.body)))
            elif (waiting := self._replies.pop(fields.get(HeaderFields.reply_serial), None)) is not None:
                waiting.send_nowait(message)
        self.lost.set()
        for waiting in self._replies.values():
            waiting.close()


@asynccontextmanager
async def open_bus(address: str) -> AsyncIterator[Bus]:
    """Connect to the bus at a D-Bus address. Raises PortalError."""
    try:
        with trio.fail_after(REPLY_S):
            connection = await open_dbus_connection(address, enable_fds=True)
    except* (*_BROKEN, trio.TooSlowError) as problems:
        raise PortalError(
            f"the desktop's session bus does not answer at {address}: run this command in a terminal of the desktop, "
            "as the user who is logged in there, or set DBUS_SESSION_BUS_ADDRESS"
        ) from problems
    async with connection, trio.open_nursery() as nursery:
        bus = Bus(connection)
        nursery.start_soon(bus.receive)
        yield bus
        nursery.cancel_scope.cancel()
