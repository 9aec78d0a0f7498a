"""Fills an ordinary user's world with markers, and lists from inside each kind of desktop what can be seen of it."""

import json
import os
import shutil
import subprocess
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

import pytest
import trio

from node.access.desktops.assignment import VirtualDesktops
from node.access.desktops.sandbox import prepare_transfers
from node.access.devices import DeviceDesktop
from node.home.data_directory import Home
from node.runtime.nursery import bare_nursery
from node.sharing.host.new_desktop import start_desktop
from node.sharing.host.request import ShareRequest
from node.virtual_desktops.sandbox import enclosure
from node.virtual_desktops.sandbox.contents import ISOLATED, WITH_OWNERS_FILES, DesktopNetwork
from node.virtual_desktops.sound_server import sound_server
from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from pipeline.sources.x11.display import authority
from tests.node.access.machine import add, new_home
from tests.node.virtual_desktops import inventory
from tests.node.virtual_desktops.enclosures import Owner
from tests.node.virtual_desktops.inventory import MARKER
from tests.node.virtual_desktops.own_machine import HOME, on_own_machine
from tests.node.virtual_desktops.surprises import surprises
from tests.system.waiting import awaited

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("walls")]

DATA, FILES, PASSPHRASE = HOME / "private-data", HOME / "files", HOME / "private-passphrase"
PYTHON = "/usr/bin/python3"
SERVERS = {"Xvfb", "Xorg", "xrdp", "xrdp-chansrv", "pipewire", "wireplumber", "pulseaudio", "dbus-daemon"}


@asynccontextmanager
async def owners_session():
    """Run what an owner has: a display that admits anyone, tmux, agents, a bus, a sound server, and the markers."""
    runtime = Path(os.environ["XDG_RUNTIME_DIR"])
    for folder in (FILES, HOME / ".gnupg", DATA):
        folder.mkdir(exist_ok=True)
    for file in (DATA / "marker", PASSPHRASE):
        file.write_text(MARKER)
    held = inventory.occupy(["/tmp", "/var/tmp", "/dev/shm", runtime, HOME / ".gnupg"])
    assert any(MARKER in key for key in inventory.find_keys())
    os.set_inheritable(os.open(HOME / f".gnupg/{MARKER}.txt", os.O_RDONLY), True)
    async with virtual_display(64, 64, options=["-ac"]) as display, AsyncExitStack() as stack:
        shutil.copy(authority(), HOME / ".Xauthority")
        await stack.enter_async_context(sound_server(runtime))
        await stack.enter_async_context(child(["dbus-daemon", "--session", f"--address=unix:path={runtime}/bus"]))
        await stack.enter_async_context(child(["ssh-agent", "-D", "-a", f"{HOME}/agent"]))
        await trio.run_process(["tmux", "new", "-d", "sleep 600"], stdout=subprocess.DEVNULL)
        await awaited("agent and bus", lambda: (HOME / "agent").exists() and (runtime / "bus").exists())
        os.environ.update(DISPLAY=display, OWNERS_TOKEN=MARKER, LUCID_PASSPHRASE_FILE=str(PASSPHRASE))
        os.environ.update(SSH_AUTH_SOCK=f"{HOME}/agent", DBUS_SESSION_BUS_ADDRESS=f"unix:path={runtime}/bus")
        yield held


async def type_until(variables, command, output):
    """Type a command into a desktop's terminal until it has created a file. It runs only once."""
    line = f"mkdir /tmp/typed-{output.name} && {command}"

    async def has_run():
        typing = ["xdotool", "mousemove", "100", "100", "key", "ctrl+u", "type", "--args", "1", line, "key", "Return"]
        await trio.run_process(typing, env={**os.environ, **variables})
        with trio.move_on_after(3):
            await awaited(output.name, output.exists)
        return output.exists()

    await awaited(f"output of {command}", has_run)


def server_processes():
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if (process / "comm").read_text().strip() in SERVERS:
                yield process


def exposed_servers(earlier):
    """Return what the servers that have started since share with the owner, and the names of those servers."""
    shared, names = [], set()
    for process in set(server_processes()) - earlier:
        names.add(name := (process / "comm").read_text().strip())
        same = [
            kind for kind in ("user", "mnt", "ipc", "pid") if (process / "ns" / kind).samefile(f"/proc/self/ns/{kind}")
        ]
        same += ["environment"] * (MARKER in (process / "environ").read_text())
        if name != "dbus-daemon":  # it is one of the programs
            same += ["files"] * (process / f"root{HOME}").exists()
            same += ["network"] * (process / "ns/net").samefile("/proc/self/ns/net")
        shared += [f"{name}: {kind}" for kind in same]
    return shared, sorted(names)


async def inventory_of_share(options, removed=""):
    if removed:
        complete = enclosure._namespaces
        enclosure._namespaces = lambda plan: [name for name in complete(plan) if name != removed]
    request, owner = ShareRequest(files=FILES, sound="desktop", **options), Owner()
    inside = "Transfers" if request.is_isolated else "files"
    command = f"{PYTHON} {inside}/inventory.py {inside}/found"
    async with owners_session() as held, AsyncExitStack() as stack:
        shutil.copy(inventory.__file__, FILES)
        earlier = set(server_processes())
        if request.app:
            request = ShareRequest(files=FILES, sound="desktop", **options | {"app": f"{command} && sleep 600"})
        desktop = await start_desktop(Home(DATA), request, owner, stack, None)
        (later := HOME / "started-later").mkdir()
        held.extend(inventory.occupy([later]))
        async with bare_nursery() as nursery:
            if desktop.application:
                nursery.start_soon(desktop.application.run, lambda _was_kept: None)
                await awaited("inventory", (FILES / "found").exists)
            else:
                await type_until({"DISPLAY": desktop.name}, command, FILES / "found")
            servers = exposed_servers(earlier)
            nursery.cancel_scope.cancel()
    return json.loads((FILES / "found").read_text()), servers, owner.warnings


@pytest.mark.parametrize(
    "options",
    [
        {"fresh": True},
        {"fresh": True, "network": "none"},
        {"isolated": True},
        {"app": "true", "network": "none"},
        {"rdp": True},
        {"rdp": True, "isolated": True},
    ],
    ids="-".join,
)
def test_shared_desktop_has_only_what_the_table_names(options):
    found, (exposed, servers), warnings = on_own_machine(inventory_of_share, options)
    contents = ISOLATED if ShareRequest(**options).is_isolated else WITH_OWNERS_FILES
    assert surprises(found, contents, DesktopNetwork(options.get("network", "host"))) == []
    assert (exposed, warnings) == ([], [])
    assert {"dbus-daemon", "Xvfb", *(("Xorg", "xrdp") if "rdp" in options else ())} < set(servers)
    assert (f"{HOME}/.gnupg/{MARKER}.txt" in found["files"]) == contents.has_owners_files
    assert f"/tmp/.X11-unix/X{found['display'][1:]}" in found["sockets"]


@pytest.mark.parametrize(
    ("removed", "expected"), [("ipc", f"IPC object: shm {MARKER}"), ("net", "socket: @/tmp/.X11-unix/X")]
)
def test_inventory_notices_a_missing_namespace(removed, expected):
    found, _, _ = on_own_machine(inventory_of_share, {"app": "true", "network": "none"}, removed)
    assert any(surprise.startswith(expected) for surprise in surprises(found, ISOLATED, DesktopNetwork.NONE))


async def inventory_of_device():
    """List what a device sees while another device has left its own markers."""
    home = new_home(DATA)
    async with owners_session(), bare_nursery() as nursery:
        desktops, earlier = VirtualDesktops(home, nursery), set(server_processes())
        for name, option in (("other", "--occupy"), ("laptop", "")):
            device = add(home, name, desktop=DeviceDesktop()).device
            shutil.copy(inventory.__file__, transfers := prepare_transfers(home, device.id))
            command = f"{PYTHON} Transfers/inventory.py {option} Transfers/found"
            await type_until((await desktops.open(device)).variables, command, transfers / "found")
        servers = exposed_servers(earlier)
        nursery.cancel_scope.cancel()
    return json.loads((transfers / "found").read_text()), servers


def test_device_sees_nothing_of_the_owner_or_of_another_device():
    found, (exposed, servers) = on_own_machine(inventory_of_device)
    assert surprises(found, ISOLATED, DesktopNetwork.HOST) == []
    assert (exposed, servers) == ([], ["Xvfb", "dbus-daemon"])
