"""Shows a question as a desktop notification. Source: the Desktop Notifications Specification 1.2."""

import html
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

import trio
from jeepney import DBusAddress, HeaderFields, MatchRule, MessageType, message_bus, new_method_call
from jeepney.io.trio import open_dbus_connection

from consensus.errors import LucidError
from node.sharing.indicator import view as rules
from node.sharing.indicator.view import Decision, Question, plain_text

SERVICE: Final = "org.freedesktop.Notifications"
SERVER: Final = DBusAddress("/org/freedesktop/Notifications", SERVICE, SERVICE)
TITLE: Final = "Lucid: screen sharing"
CRITICAL: Final = 2
"""The urgency at which a notification stays open and is shown under Do Not Disturb."""
DISMISSED: Final = 2
"""The reason for which a notification closes when the user dismisses it."""
REPLY_S: Final = 10.0
CLEANUP_S: Final = 2.0


class _BusCallError(LucidError):
    """D-Bus or the notification server answered a call with an error."""


_FAILURES: Final = (_BusCallError, OSError, ValueError, trio.TooSlowError, trio.BrokenResourceError, trio.EndOfChannel)


async def notify(question: Question, on_decision: Callable[[Decision], None]) -> None:
    """Show a question until it is answered or the task is cancelled. Do nothing without a session bus or a server."""
    try:
        with trio.fail_after(REPLY_S):
            bus = await open_dbus_connection("SESSION")
    except (KeyError, RuntimeError, *_FAILURES):  # the first two: the address is unset, or is not a Unix socket
        return
    decision = None
    async with bus:
        with suppress(*_FAILURES):
            await _call(bus, message_bus.AddMatch(MatchRule(type="signal", interface=SERVICE).serialise()))
            (capabilities,) = (await _call(bus, new_method_call(SERVER, "GetCapabilities"))).body
            while decision is None:
                decision = await _ask(bus, question, capabilities)
    if decision is not None:
        on_decision(decision)


async def _ask(bus: Any, question: Question, capabilities: list[str]) -> Decision | None:
    """Show one notification. Return None if the owner's approval came too early to count, which also closes it."""
    with trio.CancelScope(shield=True):  # a cancellation before the reply would leave the notification open
        reply = await _call(bus, _notification(question, capabilities))
    (number,), server = reply.body, reply.header.fields[HeaderFields.sender]
    arms_at = trio.current_time() + rules.ARMING_S
    invoked = MatchRule(type="signal", sender=server, interface=SERVICE, member="ActionInvoked")
    closed = MatchRule(type="signal", sender=server, interface=SERVICE, member="NotificationClosed")
    try:
        while True:
            message = await bus.receive()
            if question.blocks_input and closed.matches(message) and message.body == (number, DISMISSED):
                return "deny"
            for decision in question.decisions:
                if invoked.matches(message) and message.body == (number, decision):
                    return decision if decision == "deny" or trio.current_time() >= arms_at else None
    finally:
        # Address the server by its unique name: a replacement server would use the number for something else.
        owner = DBusAddress(SERVER.object_path, server, SERVICE)
        with trio.move_on_after(CLEANUP_S, shield=True), suppress(*_FAILURES):
            await _call(bus, new_method_call(owner, "CloseNotification", "u", (number,)))


def _notification(question: Question, capabilities: list[str]) -> Any:
    text = plain_text(question.text)
    body = html.escape(text, quote=False) if "body-markup" in capabilities else text
    actions = [word for decision in question.decisions for word in (decision, decision.capitalize())]
    arguments = (
        "Lucid",
        0,  # replaces no other notification
        "video-display",
        TITLE if "body" in capabilities else text,
        body,
        actions if "actions" in capabilities else [],
        {"urgency": ("y", CRITICAL)},
        0,  # never expires
    )
    return new_method_call(SERVER, "Notify", "susssasa{sv}i", arguments)


async def _call(bus: Any, message: Any) -> Any:
    serial = next(bus.outgoing_serial)
    with trio.fail_after(REPLY_S):
        await bus.send(message, serial=serial)
        while (reply := await bus.receive()).header.fields.get(HeaderFields.reply_serial) != serial:
            pass
    if reply.header.message_type == MessageType.error:
        raise _BusCallError(reply.body)
    return reply
