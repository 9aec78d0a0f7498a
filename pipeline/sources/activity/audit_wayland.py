"""The audit stream of a Wayland session, which tells no program about other programs' input, focus or clipboard."""

from typing import Final

import trio

from pipeline.sources.activity.audit_buffer import AuditBuffer
from pipeline.stream import Piece

UNOBSERVED: Final = {
    "keys": "the owner's keys and buttons",
    "focus": "changes of the focus",
    "clipboard": "the clipboard's owners",
}
"""The sources of the audit trail that Wayland hides, and what is missing without each."""
UNOBSERVED_IN_WINDOW: Final = (
    "the desktop does not report whether the picked window is visible: it is also recorded while it is minimised"
)


def note_unobserved(log: AuditBuffer, *, sees_x_windows: bool) -> None:
    """Add a `gap` line for each source that Wayland hides."""
    for source, what in UNOBSERVED.items():
        extent = "recorded only for X windows" if sees_x_windows else "not recorded"
        log.add("gap", source=source, reason=f"this is a Wayland session: {what} are {extent}")


async def audit_wayland(
    send: "trio.MemorySendChannel[Piece]",
    log: AuditBuffer,
    stop: trio.Event,
    task_status: "trio.TaskStatus[None]" = trio.TASK_STATUS_IGNORED,
    *,
    is_window: bool = False,
) -> None:
    """State what cannot be recorded, and then send the guests' input that is counted in `log` until `stop` is set."""
    note_unobserved(log, sees_x_windows=False)
    if is_window:
        log.add("gap", source="visibility", reason=UNOBSERVED_IN_WINDOW)
    task_status.started()
    while True:
        is_last = stop.is_set()
        if (fragment := log.take(everything=is_last)) is not None:
            await send.send(fragment)
        if is_last:
            return
        with trio.move_on_after(log.left_s()):
            await stop.wait()
