"""Decides when the application runs: once when a guest comes in, and again only when a guest asks.

Each start of an RDP, VNC or SSH client is a logon attempt, and repeated failures lock the account.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final, Protocol

import trio

from node.runtime.nursery import bare_nursery
from node.virtual_desktops.application.notice import forget_windows, offer_restart, show_until_window
from node.virtual_desktops.application.runs import OVERFULL, OnRunning
from node.virtual_desktops.application.window_list import show_window_list
from pipeline.sources.x11.display import NoDisplayError

RETURN_S: Final = 120.0
"""How long the application waits for a guest who has lost the connection."""


@dataclass(frozen=True, slots=True)
class SoleApplication:
    """The only application of a desktop."""

    name: str
    display: str
    run: Callable[[OnRunning], Awaitable[int]]
    """Runs it until it ends or is cancelled, and returns its exit status."""
    layout: str = ""
    """The desktop's keyboard layout, if that is fixed."""
    handover: trio.Event = field(default_factory=trio.Event)
    """Set if it keeps running for the device's next visit."""


class AttendedDesktop(Protocol):
    """The part of a shared desktop that decides when its application runs."""

    audit: Callable[..., None]

    def has_working_guest(self) -> bool: ...
    def may_guest_return(self) -> bool: ...
    def is_recorded(self) -> bool: ...
    async def wait_changed(self) -> None: ...


async def supervise(application: SoleApplication, desktop: AttendedDesktop, on_failure: Callable[[str], None]) -> None:
    """Run the application for a desktop's guests until cancelled."""
    while not (desktop.has_working_guest() and desktop.is_recorded()):
        await desktop.wait_changed()
    with suppress(NoDisplayError):  # the recorder reports the loss of the display
        while True:
            status = await _run_once(application, desktop)
            if status is None and application.handover.is_set():
                return
            desktop.audit("application_end", name=application.name, status=status)
            outcome = f"{application.name} {_describe(status)}."
            if status:
                on_failure(outcome)
            await trio.to_thread.run_sync(forget_windows, application.display)
            await offer_restart(application.display, outcome)


async def _run_once(application: SoleApplication, desktop: AttendedDesktop) -> int | None:
    """Return the exit status, or None if the application was stopped because its guests had gone."""

    def on_running(was_kept: bool) -> None:
        desktop.audit("application_kept" if was_kept else "application", name=application.name)
        # Only from here on, or the trail of a short visit could report the end of a run that it never mentioned.
        nursery.start_soon(_cancel_when_alone, desktop, nursery.cancel_scope)

    async def note_handover() -> None:
        await application.handover.wait()
        desktop.audit("application_kept", name=application.name)  # at once, because the audit trail is about to close

    status = None
    async with bare_nursery() as nursery:
        nursery.start_soon(show_until_window, application.display, f"Starting {application.name}…")
        nursery.start_soon(show_window_list, application.display)
        nursery.start_soon(note_handover)
        status = await application.run(on_running)
        nursery.cancel_scope.cancel()
    return status


async def _cancel_when_alone(desktop: AttendedDesktop, running: trio.CancelScope) -> None:
    while True:
        with trio.move_on_after(RETURN_S):
            while not desktop.has_working_guest() and desktop.may_guest_return():
                await desktop.wait_changed()
        if not desktop.has_working_guest():
            break
        await desktop.wait_changed()
    running.cancel()


def _describe(status: int | None) -> str:
    if status is None:
        return "was stopped, because no guest was connected"
    if status == OVERFULL:
        return "was stopped, because it exceeded the storage limit"
    return f"has failed with exit status {status}" if status else "has ended"
