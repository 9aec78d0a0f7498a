"""Shows questions and news as desktop notifications. Source: the Desktop Notifications Specification 1.2."""

from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

import trio
from jeepney import HeaderFields, MatchRule, message_bus

from node.alerts.notification_bus import (
    BUS_FAILURES,
    SERVICE,
    call_bus,
    close_notification,
    connect_bus,
    notify_call,
    server_capabilities,
)
from node.sharing.indicator import view as rules
from node.sharing.indicator.view import DELIBERATE, Choices, Decision, Question, plain_text

APPLICATION: Final = "Lucid session"
"""Servers limit the notifications of each name, and these must not displace an alert."""
TITLE: Final = "Lucid: screen sharing"
RECORDING_TITLE: Final = "Lucid: screen recording"
DISMISSED: Final = 2
"""The reason for which a notification closes when the user dismisses it."""
CLEANUP_S: Final = 2.0


class Announcements:
    """Notifications without buttons. Each topic has one, so that a guest cannot flood the desktop."""

    def __init__(self) -> None:
        self._waiting = dict[str, tuple[str, str]]()
        self._added = trio.Event()

    def add(self, topic: str, title: str, text: str) -> None:
        """Set the text of a topic, which `show` then displays."""
        self._waiting[topic] = title, text
        self._added.set()

    async def show(self) -> None:
        """Show the announcements until cancelled, and then close them. Without a server they are dropped."""
        while True:
            await self._wait()
            if (bus := await connect_bus()) is not None:
                async with bus:  # GNOME can remove notifications when their sender disconnects
                    with suppress(*BUS_FAILURES):
                        await self._show_on(bus)
            self._waiting.clear()

    async def _show_on(self, bus: Any) -> None:
        capabilities = await server_capabilities(bus)
        shown = dict[str, Any]()
        try:
            while True:
                await self._wait()
                topic = next(iter(self._waiting))
                title, text = self._waiting.pop(topic)
                replaces = shown[topic].body[0] if topic in shown else 0
                with trio.CancelScope(shield=True):
                    shown[topic] = await call_bus(bus, _notification(title, text, capabilities, (), replaces))
        finally:
            for reply in shown.values():
                await _close(bus, reply)

    async def _wait(self) -> None:
        while not self._waiting:
            self._added = trio.Event()
            await self._added.wait()
        await trio.lowlevel.checkpoint()


async def notify(question: Question, on_decision: Callable[[Decision], None], title: str = TITLE) -> None:
    """Show a question until it is answered or the task is cancelled. Do nothing without a session bus or a server."""
    if (bus := await connect_bus()) is None:
        return
    decision = None
    async with bus:
        with suppress(*BUS_FAILURES):
            await call_bus(bus, message_bus.AddMatch(MatchRule(type="signal", interface=SERVICE).serialise()))
            capabilities = await server_capabilities(bus)
            while decision is None:
                decision = await _ask(bus, question, capabilities, title)
    if decision is not None:
        on_decision(decision)


async def _ask(bus: Any, question: Question, capabilities: list[str], title: str) -> Decision | None:
    """Show one notification. Return None if the owner's answer came too early to count, which also closes it."""
    with trio.CancelScope(shield=True):  # a cancellation before the reply would leave the notification open
        reply = await call_bus(bus, _notification(title, question.text, capabilities, question.choices))
    (number,), server = reply.body, reply.header.fields[HeaderFields.sender]
    arms_at = trio.current_time() + rules.ARMING_S
    invoked = MatchRule(type="signal", sender=server, interface=SERVICE, member="ActionInvoked")
    closed = MatchRule(type="signal", sender=server, interface=SERVICE, member="NotificationClosed")
    try:
        while True:
            message = await bus.receive()
            if question.blocks_input and closed.matches(message) and message.body == (number, DISMISSED):
                return "deny"
            for decision, _ in question.choices:
                if invoked.matches(message) and message.body == (number, decision):
                    return decision if decision not in DELIBERATE or trio.current_time() >= arms_at else None
    finally:
        await _close(bus, reply)


async def _close(bus: Any, reply: Any) -> None:
    with trio.move_on_after(CLEANUP_S, shield=True), suppress(*BUS_FAILURES):
        await close_notification(bus, reply)


def _notification(title: str, text: str, capabilities: list[str], choices: Choices, replaces: int = 0) -> Any:
    # Many servers show only three buttons, and the last choice, which declines, must be among them.
    granting = choices[:-1]
    actions = [word for choice in (*granting[:2], *choices[-1:], *granting[2:]) for word in choice]
    return notify_call(
        title,
        plain_text(text),
        capabilities,
        application=APPLICATION,
        actions=actions,
        replaces=replaces,
        is_urgent=bool(choices),
    )
