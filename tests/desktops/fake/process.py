"""The process of the fake desktop. It is separate from the test's, so that a test may block."""

import ast
import os
import pickle
import sys
from collections.abc import Collection, Sequence
from pathlib import Path

import trio

from tests.desktops.bus import PORTAL_NAME, open_bus
from tests.desktops.desktop import Size
from tests.desktops.fake import CONTROL, notifications
from tests.desktops.fake.clipboard import Clipboard
from tests.desktops.fake.input import Input
from tests.desktops.fake.owner import FakeOwner
from tests.desktops.fake.portal import Portal
from tests.desktops.fake.shell import Shell
from tests.desktops.fake.wayland import serve_wayland
from tests.desktops.service import FAILED, Call, CallError, Service
from tests.desktops.versions import VERSIONS


async def serve(folder: str, monitors: Sequence[Size], lacking: Collection[str], version: str) -> None:
    address = os.environ["DBUS_SESSION_BUS_ADDRESS"]
    async with (
        open_bus(address) as shell_bus,
        open_bus(address) as portal_bus,
        open_bus(address) as backend_bus,
        trio.open_nursery() as nursery,
    ):
        services = [Service(bus, nursery) for bus in (shell_bus, portal_bus, backend_bus)]
        shell_service, portal_service, backend = services
        banners = notifications.Notifications(shell_service, has_actions="actions" not in lacking)
        shell = Shell(Path(folder), monitors, banners)
        portal = Portal(portal_service, backend, shell, lacking, VERSIONS[version])
        Clipboard(portal)
        owner = FakeOwner(portal, Input(portal), shell_service)

        async def act(_call: Call, request: bytes) -> bytes:
            name, arguments, keywords = pickle.loads(request)
            try:
                return pickle.dumps(await getattr(owner, name)(*arguments, **keywords))
            except (AssertionError, AttributeError, LookupError, TypeError) as error:
                raise CallError(FAILED, repr(error)) from error

        shell_service.offer(f"{CONTROL}.Call", "ay", "ay", act, waits=True)
        for service in services:
            await nursery.start(service.serve)
        await nursery.start(portal.watch_callers)
        await nursery.start(serve_wayland, shell, portal.version.wl_output)
        nursery.start_soon(shell.run_application)
        for part, service, name in (
            ("portal", backend, portal.version.bus_name),
            ("portal", portal_service, PORTAL_NAME),
            ("ScreenSaver", shell_service, portal.version.screen_saver),
            ("notifications", shell_service, notifications.NAME),
        ):
            if part not in lacking:
                await service.own(name)
        await shell_service.own(CONTROL)


if __name__ == "__main__":
    trio.run(serve, *ast.literal_eval(sys.argv[1]))
