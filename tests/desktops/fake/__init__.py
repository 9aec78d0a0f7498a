"""A fake GNOME 48: a private session bus, a real PipeWire, and one process that plays shell and portal.

It is written from the portal's documentation and source (xdg-desktop-portal 1.20) and from what real GNOME does.
tests/desktops/test_contract.py holds both to the same behaviour. It can also play the other rows of `VERSIONS`.
"""

import pickle
import shutil
import sys
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

from pipeline.child import child
from tests.desktops.bus import PRIVATE_BUS, Bus, open_bus, path_of
from tests.desktops.desktop import MONITORS, Desktop, Size, session_folder, session_variables, with_variables
from tests.desktops.versions import DEFAULT, VERSIONS
from tests.system.waiting import awaited, within

CONTROL = "org.lucid.FakeDesktop"
PARTS = frozenset(
    {
        "portal",
        "ScreenCast",
        "RemoteDesktop",
        "Clipboard",
        "Registry",
        "Inhibit",
        "ScreenSaver",
        "notifications",
        "actions",  # notifications have no buttons
        "tokens",  # RemoteDesktop has version 1, as in GNOME 43
        "pipewire",  # the daemon does not run, so that Start fails
        "pictures",  # streams connect but stay empty
        "first picture",  # of each stream, which PipeWire drops if the consumer is held up while it starts
    }
)
"""What a fake desktop can lack."""


class _RemoteOwner:
    """Forwards each call to the FakeOwner in the desktop's process."""

    def __init__(self, bus: Bus) -> None:
        self._bus = bus

    def __getattr__(self, name: str) -> Callable[..., Any]:
        async def forward(*arguments: Any, **keywords: Any) -> Any:
            request = pickle.dumps((name, arguments, keywords))
            with within(lambda: f"the owner still waits in {name}"):
                (reply,) = await self._bus.call(CONTROL, path_of(CONTROL), f"{CONTROL}.Call", "ay", request)
            return pickle.loads(reply)

        return forward


@asynccontextmanager
async def fake_gnome(
    monitors: Sequence[Size] = MONITORS, *, lacking: Collection[str] = (), version: str = DEFAULT
) -> AsyncIterator[Desktop]:
    """Start the fake desktop. Its owner has the additional methods of `FakeOwner`."""
    assert set(lacking) <= PARTS
    missing = [tool for tool in ("dbus-daemon", "pipewire", "wireplumber") if not shutil.which(tool)]
    assert not missing, f"{', '.join(missing)} not found: run ./lucid setup test"
    with session_folder() as folder:
        env, runtime = session_variables(folder, "KDE" if VERSIONS[version].is_plasma else "GNOME"), folder / "runtime"
        private = {
            "HOME": f"{folder}/home",
            "XDG_CONFIG_HOME": f"{folder}/home/.config",
            "XDG_STATE_HOME": f"{folder}/home/.local/state",
            "DBUS_SYSTEM_BUS_ADDRESS": f"unix:path={runtime}/no-system-bus",
            "PYTHONPATH": str(Path(__file__).parents[3]),
        }
        (folder / "bus.conf").write_text(PRIVATE_BUS.format(socket=runtime / "bus"))
        async with AsyncExitStack() as stack:

            async def start(name: str, *command: str) -> None:
                with (folder / f"{name}.log").open("wb") as log:
                    await stack.enter_async_context(child(with_variables(env | private, command), stderr=log.fileno()))

            await start("bus", "dbus-daemon", "--nofork", f"--config-file={folder}/bus.conf", "--print-address=2")
            await awaited("session bus", lambda: b"unix:path" in (folder / "bus.log").read_bytes())
            settings = repr((str(folder), list(monitors), [*lacking, *VERSIONS[version].lacking], version))
            await start("shell", sys.executable, "-m", "tests.desktops.fake.process", settings)
            if "pipewire" not in lacking:
                await start("pipewire", "pipewire")
                await awaited("PipeWire", (runtime / "pipewire-0").exists)
                await start("wireplumber", "wireplumber")
            bus = await stack.enter_async_context(open_bus(env["DBUS_SESSION_BUS_ADDRESS"]))
            await awaited("fake shell", lambda: bus.has(CONTROL))
            yield Desktop(folder, env, _RemoteOwner(bus), VERSIONS[version])
