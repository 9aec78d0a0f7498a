"""The process that keeps one device's virtual desktop: an X server, and a session that restarts if it ends.

The X server belongs to the recorder's account. The session runs in a sandbox, under another account, or as the owner.
"""

import os
import shlex
import signal
from base64 import b64encode
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from node.runtime.startup import permanent_imports

with permanent_imports():
    import trio

    from consensus.records import unpack
    from node.access.children import Fields, ParentChannel, run_child
    from node.access.devices import DeviceDesktop
    from node.access.login_desktop import SESSION_VARIABLES
    from node.access.prerequisites import check_account, check_programs
    from node.access.sandbox import sandbox_command
    from node.appliance.access_units import account_socket
    from node.exits import UnavailableError
    from node.home.data_directory import Home, set_variables
    from node.net.nursery import bare_nursery
    from node.sharing.host import virtual_desktop
    from node.sharing.host.request import FRESH_SIZE
    from node.sharing.host.resizing import resizable_display
    from pipeline.child import child
    from pipeline.programs import enter
    from pipeline.sources.x11.display import NoDisplayError, authority

RESTART_S: Final = 1.0
_OF_THE_LISTENER: Final = ("LUCID_PASSPHRASE_FILE", "CREDENTIALS_DIRECTORY")
_ACCOUNT_SCRIPT: Final = """\
cd
XDG_RUNTIME_DIR=$(mktemp -d)
trap 'rm -rf "$XDG_RUNTIME_DIR"' EXIT
trap exit TERM
export XDG_RUNTIME_DIR DISPLAY={display} XAUTHORITY="$XDG_RUNTIME_DIR/xauthority"
echo {cookie} | base64 -d >"$XAUTHORITY"
{{ {session}; kill $$; }} </dev/null >/dev/null 2>&1 &
"""
"""The account's shell then waits for more input. When the socket is closed it exits, and systemd ends the rest."""


async def _keep(home: Home, channel: ParentChannel, order: Fields) -> None:
    desktop = unpack(DeviceDesktop, bytes.fromhex(order["desktop"]))
    check_programs(desktop)
    check_account(desktop)
    # The display's cookie file would otherwise include the cookies of the owner's own displays.
    set_variables(dict.fromkeys((*SESSION_VARIABLES, *_OF_THE_LISTENER)) | {"XAUTHORITY": os.devnull})
    try:
        with trio.open_signal_receiver(signal.SIGTERM) as signals:
            async with resizable_display(*FRESH_SIZE, lambda _warning: None) as resizer, bare_nursery() as nursery:
                display = resizer.display
                await trio.to_thread.run_sync(virtual_desktop.paint, display)
                nursery.start_soon(_restart, await _session(home, order, desktop, display))
                if not desktop.session:
                    nursery.start_soon(virtual_desktop.maximise_terminal, display)
                await channel.send(DISPLAY=display, XAUTHORITY=authority())
                await anext(signals)
                nursery.cancel_scope.cancel()
    except NoDisplayError as error:
        raise UnavailableError(str(error)) from error


async def _session(home: Home, order: Fields, desktop: DeviceDesktop, display: str) -> Callable[[], Awaitable[None]]:
    """Return the function that runs the session until it ends. Raises UnavailableError."""
    session = virtual_desktop.session_command(is_marked=desktop.is_sandboxed, own=desktop.session)
    if desktop.account:
        cookie = b64encode(Path(authority()).read_bytes()).decode()
        script = _ACCOUNT_SCRIPT.format(display=display, cookie=cookie, session=shlex.join(session))
        return partial(_run_as, desktop.account, script)
    if not desktop.is_sandboxed:
        own = ["env", "-C", os.path.expanduser("~"), f"DISPLAY={display}", *virtual_desktop.ADOPT_ORPHANS]
        return partial(_run, [*own, *session])
    sandbox = sandbox_command(home, order["device"], display, authority(), order["hidden"])
    if not await virtual_desktop.can_sandbox(sandbox):
        raise UnavailableError(f"the desktop cannot have its sandbox, because {virtual_desktop.FORBIDDEN}")
    return partial(_run, [*sandbox, *session])


async def _restart(run: Callable[[], Awaitable[None]]) -> None:
    while True:
        await run()
        await trio.sleep(RESTART_S)


async def _run(command: list[str]) -> None:
    async with child(command) as session:
        await session.wait()


async def _run_as(account: str, script: str) -> None:
    with suppress(OSError, trio.BrokenResourceError):  # the service is restarting
        async with await trio.open_unix_socket(account_socket(account)) as shell:
            await shell.send_all(script.encode())
            async for _ in shell:
                pass


if __name__ == "__main__":
    enter(run_child, _keep)
