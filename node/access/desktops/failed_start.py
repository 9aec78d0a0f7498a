"""What a device's desktop does about a session that fails to start: it alerts the owner, who may repair it."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

import trio

from node.access.devices import AccessDevice, load_record, set_mark
from node.alerts import Alert, queue_alert
from node.exits import CommandError
from node.home.data_directory import Home
from node.text.console import shell_word
from node.virtual_desktops.restarts import RunSession, keep_running


async def keep_session(
    home: Home,
    device_id: str,
    display: str,
    run: RunSession,
    default: Callable[[], Awaitable[RunSession]] | None,
    mark: Path | None = None,
) -> None:
    """Run a device's session until cancelled. `default` prepares the default session, if `run` is another.

    The file `mark` exists while a failed session waits for its next attempt.
    """

    async def report(reason: str) -> None:
        if device := await trio.to_thread.run_sync(_current_device, home, device_id):
            message = (
                f"the desktop of “{device.name}” does not start. Correct the cause and run "
                f"`lucid-node access restart {shell_word(device.name)}`: {reason}"
            )
            await trio.to_thread.run_sync(queue_alert, home, Alert("DesktopFailing", message))

    async def repair() -> RunSession | None:
        # A guest who was given one program must not get a shell by making it fail.
        device = await trio.to_thread.run_sync(_current_device, home, device_id)
        try:
            return await default() if default and device and device.is_owner else None
        except (CommandError, OSError):  # its programs are not installed, so it is not offered
            return None

    def on_failing(is_failing: bool) -> None:
        if mark:
            with suppress(OSError):  # the alert and the notice report the failure too
                set_mark(mark, is_set=is_failing)

    await keep_running(display, run, report, repair, on_failing)


def _current_device(home: Home, device_id: str) -> AccessDevice | None:
    try:
        record = load_record(home)
    except (CommandError, OSError):  # the listener reports a damaged device list
        return None
    return record.get(device_id) if record else None
