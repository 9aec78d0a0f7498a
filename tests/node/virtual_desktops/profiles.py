"""Opens a program on a guest's desktop while the owner is using it too."""

import os
import subprocess
from contextlib import AsyncExitStack

import trio

from node.virtual_desktops.desktop import fresh_desktop
from node.virtual_desktops.sandbox.contents import ISOLATED, WITH_OWNERS_FILES, DesktopNetwork
from node.virtual_desktops.sandbox.mounts import SandboxPlan
from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from tests.node.virtual_desktops.enclosures import enclosed_display, shell_in
from tests.node.virtual_desktops.own_machine import HOME, on_own_machine
from tests.system.waiting import awaited


async def has_window(display, name):
    search = ["xdotool", "search", "--onlyvisible", "--name", name]
    done = await trio.run_process(search, env={**os.environ, "DISPLAY": display}, capture_stdout=True, check=False)
    return bool(done.stdout)


def locks(name):
    found = subprocess.run(["find", HOME, "-name", name, "-printf", "%p %i %l %T@\n"], capture_output=True, check=False)
    return sorted(found.stdout.decode().splitlines())


async def open_beside_the_owner(command, lock, is_isolated):
    for name in ("owners-work", "guests-work"):
        for suffix in ("html", "txt"):
            (HOME / f"{name}.{suffix}").write_text(f"<title>{name}</title>")
    (own := HOME / "guest").mkdir()
    plan = SandboxPlan(
        ISOLATED if is_isolated else WITH_OWNERS_FILES, (), DesktopNetwork.NONE, own if is_isolated else None
    )
    async with AsyncExitStack() as stack:
        owners = await stack.enter_async_context(virtual_display(800, 600))
        await stack.enter_async_context(child(["env", f"DISPLAY={owners}", *command.format("owners-work").split()]))
        await awaited("owner's window", lambda: has_window(owners, "owners-work"))
        before = locks(lock)
        guests, enclosure = await stack.enter_async_context(enclosed_display(plan))
        await stack.enter_async_context(fresh_desktop(guests, enclosure, print))
        with shell_in(enclosure) as run:
            run("for suffix in html txt; do echo '<title>guests-work</title>' >guests-work.$suffix; done")
            run(f"{command.format('guests-work')} >/dev/null 2>&1 & true")
            await awaited("guest's window", lambda: has_window(guests, "guests-work"))
        after = [line for line in locks(lock) if not line.startswith(str(own))]
        return before, after, [await has_window(owners, name) for name in ("owners-work", "guests-work")]


def check_beside_the_owner(command, lock, is_isolated):
    """Check that a command with a `{}` for a file opens a window only for the guest, and leaves the owner's lock."""
    before, after, owners_windows = on_own_machine(open_beside_the_owner, command, lock, is_isolated)
    assert before == after != [], (before, after)
    assert owners_windows == [True, False], owners_windows
