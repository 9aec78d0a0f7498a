"""A small D-Bus client for the test desktops. It shares no code with Lucid's own."""

import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import trio
from jeepney import DBusAddress, MatchRule, Message, message_bus, new_method_call
from jeepney.io.trio import DBusRouter, open_dbus_connection
from jeepney.wrappers import unwrap_msg

PORTAL_NAME = "org.freedesktop.portal.Desktop"
PORTAL_PATH = "/org/freedesktop/portal/desktop"
PORTAL = "org.freedesktop.portal."
BACKEND_NAME = "org.freedesktop.impl.portal.desktop.gnome"

PRIVATE_BUS = """<busconfig>
  <listen>unix:path={socket}</listen>
  <auth>EXTERNAL</auth>
  <policy context="default"><allow send_destination="*"/><allow receive_sender="*"/><allow own="*"/></policy>
  <limit name="max_message_size">134217728</limit>
  <limit name="max_replies_per_connection">50000</limit>
</busconfig>"""
"""The configuration of a bus that starts no services."""


class Bus:
    """A connection to a message bus."""

    def __init__(self, router: DBusRouter) -> None:
        self.router = router

    async def call(self, name: str, path: str, member: str, signature: str | None = None, *body: Any) -> Any:
        """Call `interface.Method`, and return the body of the reply. Raises DBusErrorResponse."""
        interface, _, method = member.rpartition(".")
        message = new_method_call(DBusAddress(path, name, interface), method, signature, body)
        return unwrap_msg(await self.router.send_and_get_reply(message))

    async def ask_daemon(self, message: Message) -> Any:
        return unwrap_msg(await self.router.send_and_get_reply(message))

    async def has(self, name: str) -> bool:
        return (await self.ask_daemon(message_bus.NameHasOwner(name)))[0]

    @asynccontextmanager
    async def signals(self, **match: str) -> AsyncIterator[trio.MemoryReceiveChannel[Message]]:
        rule = MatchRule(type="signal", **match)
        async with self.router.filter(rule, bufsize=math.inf) as received:
            await self.ask_daemon(message_bus.AddMatch(rule))
            yield received


@asynccontextmanager
async def open_bus(address: str) -> AsyncIterator[Bus]:
    async with await open_dbus_connection(address, enable_fds=True) as connection, connection.router() as router:
        yield Bus(router)


def path_of(name: str) -> str:
    """Return the object path that by convention belongs to a bus name."""
    return "/" + name.replace(".", "/")
