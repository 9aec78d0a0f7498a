"""Shows questions and news as desktop notifications. Source: the Desktop Notifications Specification 1.2."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

import trio

from node.alerts.notification_bus import (
    BUS_FAILURES,
    SERVER_START_S,
    call_bus,
    close_notification,
    connect_bus,
    listen_to_server,
    notify_call,
    server_capabilities,
    server_signal,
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
STOP: Final = ("stop", "Stop recording")


class Announcements:
    """Notifications of news, with a Stop button. Each topic has one, so that a guest cannot flood the desktop.

    They are shown beside the indicator too, because a screen reader cannot read that.
    """

    def __init__(self, on_stop: Callable[[], None]) -> None:
        self._on_stop = on_stop
        self._waiting = dict[str, tuple[str, str]]()
        self._idle = trio.CancelScope()
        self._shown = dict[str, Any]()
        """The server's reply for each topic."""

    def add(self, topic: str, title: str, text: str) -> None:
        """Set the text of a topic, which `show` then displays."""
        self._waiting[topic] = title, text
        self._idle.cancel()

    async def show(self) -> None:
        """Show the announcements until cancelled, and then close them. Without a server they are dropped."""
        while True:
            if not self._waiting:
                with trio.CancelScope() as self._idle:
                    await trio.sleep_forever()
            if (bus := await connect_bus()) is not None:
                async with bus:  # GNOME can remove notifications when their sender disconnects
                    with suppress(*BUS_FAILURES):
                        await self._show_on(bus)
            self._waiting.clear()

    async def _show_on(self, bus: Any) -> None:
        await listen_to_server(bus)
        try:
            while True:
                if not self._waiting:
                    with trio.CancelScope() as self._idle:
                        while True:
                            self._on_signal(await bus.receive())
                capabilities = await server_capabilities(bus, self._on_signal)  # it may have exited since the last
                topic = next(iter(self._waiting))
                title, text = self._waiting.pop(topic)
                if topic in self._shown:  # Orca reads a new notification, but not one whose text is replaced
                    await _close(bus, self._shown.pop(topic), self._on_signal)
                call = _news(title, text, capabilities, STOP)
                with trio.CancelScope(shield=True):
                    self._shown[topic] = await call_bus(bus, call, self._on_signal)
        finally:
            while self._shown:
                await _close(bus, self._shown.popitem()[1])

    def _on_signal(self, message: Any) -> None:
        for reply in self._shown.values():
            if server_signal(reply, "ActionInvoked").matches(message) and message.body == (reply.body[0], STOP[0]):
                self._on_stop()


async def announce_end(title: str, text: str) -> None:
    """Show a notification that outlasts the session. It works while the task is cancelled, and gives up soon."""
    with trio.move_on_after(SERVER_START_S + CLEANUP_S, shield=True), suppress(*BUS_FAILURES):
        if (bus := await connect_bus()) is not None:
            async with bus:
                await call_bus(bus, _news(title, text, await server_capabilities(bus)))


async def notify(
    question: Question,
    on_decision: Callable[[Decision], None],
    title: str = TITLE,
    on_unanswerable: Callable[[], None] = lambda: None,
) -> None:
    """Show a question until it is answered or the task is cancelled.

    `on_unanswerable` is called if there is no server, if it has no buttons, or if the notification is closed.
    """
    if (bus := await connect_bus()) is None:
        on_unanswerable()
        return
    decision = None
    async with bus:
        with suppress(*BUS_FAILURES):
            await listen_to_server(bus)
            capabilities = await server_capabilities(bus)
            if "actions" not in capabilities:
                on_unanswerable()
            while decision is None:
                decision = await _ask(bus, question, capabilities, title, on_unanswerable)
    if decision is None:
        on_unanswerable()
    else:
        on_decision(decision)


async def _ask(
    bus: Any, question: Question, capabilities: list[str], title: str, on_closed: Callable[[], None]
) -> Decision | None:
    """Show one notification. Return None if the owner's answer came too early to count, which also closes it."""
    with trio.CancelScope(shield=True):  # a cancellation before the reply would leave the notification open
        reply = await call_bus(bus, _question(title, question.text, capabilities, question.choices))
    (number,) = reply.body
    arms_at = trio.current_time() + rules.ARMING_S
    invoked, closed = server_signal(reply, "ActionInvoked"), server_signal(reply, "NotificationClosed")
    try:
        while True:
            message = await bus.receive()
            if question.blocks_input and closed.matches(message) and message.body == (number, DISMISSED):
                return "deny"
            if closed.matches(message) and message.body[0] == number:
                on_closed()
            for decision, _ in question.choices:
                if invoked.matches(message) and message.body == (number, decision):
                    return decision if decision not in DELIBERATE or trio.current_time() >= arms_at else None
    finally:
        await _close(bus, reply)


async def _close(bus: Any, reply: Any, on_other: Callable[[Any], None] = lambda _message: None) -> None:
    with trio.move_on_after(CLEANUP_S, shield=True), suppress(*BUS_FAILURES):
        await close_notification(bus, reply, on_other)


def _news(title: str, text: str, capabilities: list[str], actions: Sequence[str] = ()) -> Any:
    return notify_call(title, plain_text(text), capabilities, application=APPLICATION, actions=actions)


def _question(title: str, text: str, capabilities: list[str], choices: Choices) -> Any:
    # Many servers show only three buttons, and the last choice, which declines, must be among them.
    granting = choices[:-1]
    actions = [word for choice in (*granting[:2], *choices[-1:], *granting[2:]) for word in choice]
    return notify_call(
        title,
        plain_text(text),
        capabilities,
        application=APPLICATION,
        actions=actions,
        is_urgent=True,
    )
