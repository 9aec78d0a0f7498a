"""The process that keeps one device's virtual desktop: an X server, and a session that restarts if it ends.

The session runs in a sandbox, under another account, or as the owner. In the first two cases the X server runs in an
enclosure, because it belongs to the recorder's account and acts for the session's programs.
This process outlives updates of the package, so it must import everything when it starts.
"""

import os
import pwd
import select
import signal
import socket
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, closing, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from node.runtime.startup import permanent_imports
from pipeline.linux_calls import pidfd_open

with permanent_imports():
    import trio

    from node.access.children import DesktopDescription, DesktopOrder, run_child
    from node.access.desktops.accounts import login_refusal, run_in_login
    from node.access.desktops.lifetime import DesktopLifetime, runtime_directory
    from node.access.desktops.login_desktop import SESSION_VARIABLES
    from node.access.desktops.prerequisites import check_account, check_programs, sandbox_refusal
    from node.access.desktops.sandbox import desktop_files, limit_storage, sandbox_plan
    from node.access.devices import DeviceDesktop, current_device, set_mark
    from node.access.machine.trial import trial_session
    from node.alerts import Alert, queue_alert
    from node.control.client import peer_pid
    from node.exits import CommandError, UnavailableError, explain_os_errors
    from node.home.data_directory import Home, set_variables
    from node.runtime.log import EventLog
    from node.runtime.nursery import bare_nursery
    from node.text.console import shell_word
    from node.virtual_desktops import desktop as virtual_desktop
    from node.virtual_desktops.application.command import application_session
    from node.virtual_desktops.application.runs import offer_runs
    from node.virtual_desktops.overfull import restart_when_overfull, run_within_limit
    from node.virtual_desktops.processes import owning_descendants, run_supervised
    from node.virtual_desktops.resizing import FRESH_SIZE, resizable_display
    from node.virtual_desktops.restarts import RunSession, keep_running, run_once
    from node.virtual_desktops.sandbox.enclosure import Enclosure, NoSandboxError, open_enclosure
    from node.virtual_desktops.sandbox.storage_limit import SandboxStorage
    from node.virtual_desktops.windows import has_focused_window
    from node.virtual_desktops.workspace.root_window import paint
    from pipeline.child_channel import ChildChannel
    from pipeline.clock import wall_ms
    from pipeline.programs import enter
    from pipeline.sources.x11.display import NoDisplayError, authority, open_display

OWNER_LOGIN_S: Final = 20.0
TERMINAL_S: Final = 10.0
"""A desktop whose terminal takes longer is shown without it."""
_TERMINAL_POLL_S: Final = 0.05
_OF_THE_LISTENER: Final = ("LUCID_PASSPHRASE_FILE", "CREDENTIALS_DIRECTORY")


async def _keep(home: Home, channel: ChildChannel, order: DesktopOrder) -> None:
    check_programs(order.desktop)
    check_account(order.desktop)
    # The display's cookie file would otherwise include the cookies of the owner's own displays.
    set_variables(dict.fromkeys((*SESSION_VARIABLES, *_OF_THE_LISTENER)) | {"XAUTHORITY": os.devnull})
    lifetime = DesktopLifetime(home, order)
    try:
        with trio.open_signal_receiver(signal.SIGTERM) as signals:
            async with lifetime.listening(), bare_nursery() as nursery:
                nursery.start_soon(_end_on_signal, signals, lifetime)
                with runtime_directory(), owning_descendants():
                    await _show(home, channel, order, lifetime)
                nursery.cancel_scope.cancel()
    except NoDisplayError as error:
        raise UnavailableError(str(error)) from error


async def _show(home: Home, channel: ChildChannel, order: DesktopOrder, lifetime: DesktopLifetime) -> None:
    """Run the display and its session until the desktop must end."""
    async with AsyncExitStack() as stack:
        display, enclosure = await _open_display(home, order, stack)
        nursery, desktop = await stack.enter_async_context(bare_nursery()), order.desktop
        session_for = partial(_session, home, order, display, enclosure)
        await trio.to_thread.run_sync(paint, display)
        nursery.start_soon(_end_with_display, display, lifetime)
        run = await session_for(desktop)
        cookies, application, failing = authority(), "", ""
        if order.trial:
            status, output = await run_once(run)
            if status:
                raise UnavailableError(" / ".join(output) or f"its session has ended with status {status}")
        elif desktop.application:
            application = await nursery.start(offer_runs, run)
        else:
            default = partial(session_for, replace(desktop, session="")) if desktop.session else None
            failing = os.path.join(tempfile.gettempdir(), "lucid-failing")
            nursery.start_soon(keep_session, home, order.device, display, run, default, Path(failing))
            if not desktop.session:
                nursery.start_soon(virtual_desktop.maximise_terminal, display)
                await _wait_for_terminal(display, failing)
        network = desktop.network if desktop.is_sandboxed else None
        description = DesktopDescription(display, cookies, wall_ms(), order.kind, application, failing, network)
        await lifetime.serve(channel, description)
        nursery.cancel_scope.cancel()


async def _wait_for_terminal(display: str, failing: str) -> None:
    """Wait until the terminal takes keys, or the session has failed.

    Earlier keys vanish. If the terminal appeared in the middle of a guest's first command, it would run the rest.
    """

    def is_settled() -> bool:
        return os.path.exists(failing) or has_focused_window(display)

    with trio.move_on_after(TERMINAL_S):
        while not await trio.to_thread.run_sync(is_settled):  # noqa: ASYNC110 - it polls X
            await trio.sleep(_TERMINAL_POLL_S)


async def _open_display(home: Home, order: DesktopOrder, stack: AsyncExitStack) -> tuple[str, Enclosure | None]:
    """Run a display until a stack closes, and return it with its enclosure. Raises CommandError or NoDisplayError."""
    if order.desktop.is_sandboxed or order.desktop.account:
        plan = await trio.to_thread.run_sync(sandbox_plan, home, order)
        try:
            enclosure = await stack.enter_async_context(open_enclosure(plan, _warn))
            return (
                await stack.enter_async_context(resizable_display(*FRESH_SIZE, _warn, enclosure))
            ).display, enclosure
        except (NoSandboxError, NoDisplayError) as error:
            if order.desktop.is_sandboxed:
                raise sandbox_refusal(str(error)) from error
            _warn(f"the X server of {order.desktop.account} runs as you, without a sandbox: {error}")
    return (await stack.enter_async_context(resizable_display(*FRESH_SIZE, _warn))).display, None


def _warn(message: str) -> None:
    EventLog().warning("device.desktop", warning=message)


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
        if device := await trio.to_thread.run_sync(current_device, home, device_id):
            message = (
                f"the desktop of “{device.name}” does not start. Correct the cause and run "
                f"`lucid-node access restart {shell_word(device.name)}`: {reason}"
            )
            await trio.to_thread.run_sync(queue_alert, home, Alert("DesktopFailing", message))

    async def repair() -> RunSession | None:
        # A guest who was given one program must not get a shell by making it fail.
        device = await trio.to_thread.run_sync(current_device, home, device_id)
        try:
            return await default() if default and device and device.is_owner else None
        except (CommandError, OSError):  # its programs are not installed, so it is not offered
            return None

    def on_failing(is_failing: bool) -> None:
        if mark:
            with suppress(OSError):  # the alert and the notice report the failure too
                set_mark(mark, is_set=is_failing)

    await keep_running(display, run, report, repair, on_failing)


async def _end_on_signal(signals: AsyncIterator[int], lifetime: DesktopLifetime) -> None:
    await anext(signals)
    lifetime.end()


async def _end_with_display(display: str, lifetime: DesktopLifetime) -> None:
    """End the desktop if its X server exits, so that the next visit starts a new one."""
    connection = await trio.to_thread.run_sync(open_display, display)
    with closing(connection), socket.socket(fileno=os.dup(connection.fileno())) as sock:
        server = pidfd_open(peer_pid(sock))
    try:
        await trio.lowlevel.wait_readable(server)
    finally:
        os.close(server)
    lifetime.end()


async def _session(
    home: Home, order: DesktopOrder, display: str, enclosure: Enclosure | None, desktop: DeviceDesktop
) -> RunSession:
    """Return the function that runs the session until it ends. Raises UnavailableError."""
    if order.trial:
        session = trial_session(desktop)
    elif desktop.application:
        session = application_session(desktop.application, is_marked=desktop.is_sandboxed)
    else:
        session = virtual_desktop.session_command(is_marked=desktop.is_sandboxed, own=desktop.session)
    if account := await _login_account(desktop):
        return partial(_run_as, account, display, session)
    if enclosure is None:
        return partial(run_supervised, [*virtual_desktop.on_display(display), *session])
    command = [*enclosure.program_command(), *session]
    if order.trial:
        return partial(run_supervised, command)
    storage = SandboxStorage(desktop_files(home, order.device), desktop.storage_bytes)
    with explain_os_errors("cannot prepare the sandbox"):
        run = partial(run_supervised, [*await trio.to_thread.run_sync(storage.command), *command])
    limited = partial(run_within_limit, partial(limit_storage, home, order.device, desktop.storage_bytes), run)
    return limited if desktop.application else partial(restart_when_overfull, display, limited)


async def _login_account(desktop: DeviceDesktop) -> str:
    """Return the account in whose login session the programs run, or an empty string if they run here."""
    if desktop.account or desktop.is_sandboxed:
        return desktop.account
    try:
        owner = pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:  # a container may run under any user ID
        return ""
    # An expired password or a hanging login must not lock out the owner, who alone could repair it.
    with trio.move_on_after(OWNER_LOGIN_S):
        if not await login_refusal(owner):
            return owner
    return ""


async def _run_as(account: str, display: str, session: list[str], output: int) -> int:
    try:
        status, text = await run_in_login(account, display, Path(authority()), session)
    except OSError:  # the socket is being installed again
        status, text = None, ""
    if status is None:
        status, text = 1, await login_refusal(account) or text or "the system has ended its login session"
    os.write(output, text.encode()[-select.PIPE_BUF :])  # more could block
    return status


if __name__ == "__main__":
    enter(run_child, DesktopOrder, _keep)
