"""What each network lets a desktop reach. All listeners are on the test's own machine."""

import os
import socket
from contextlib import AsyncExitStack

import pytest
import trio

from node.exits import UnavailableError
from node.home.data_directory import Home
from node.sharing.host.new_desktop import start_desktop
from node.sharing.host.request import ShareRequest
from node.virtual_desktops.sandbox import network
from node.virtual_desktops.sandbox.contents import ISOLATED, DesktopNetwork
from node.virtual_desktops.sandbox.kernel import can_scope_sockets
from node.virtual_desktops.sandbox.mounts import SandboxPlan
from node.virtual_desktops.x_server import virtual_display
from tests.node.virtual_desktops.enclosures import Owner, enclosed_display, shell_in
from tests.node.virtual_desktops.own_machine import ADDRESS, NEIGHBOUR, on_own_machine
from tests.system.waiting import awaited

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("walls")]

PORT = 5432
LATER_ADDRESS = "203.0.113.7"
CONNECT = """/usr/bin/python3 -c '
import socket, sys
client = socket.socket()
client.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, sys.argv[3].encode())
client.settimeout(60)
print(client.connect_ex((sys.argv[1], int(sys.argv[2]))))' """.replace("\n", ";").replace("';", "'")


async def reached(chosen, has_landlock):
    if not has_landlock:
        network.can_scope_sockets = lambda: False
    targets = {"loopback": "127.0.0.1", "gateway": "10.0.2.2", "resolver": "10.0.2.3", "own address": ADDRESS}
    plan = SandboxPlan(ISOLATED, (), DesktopNetwork(chosen))
    async with virtual_display(64, 64, options=["-ac"]) as owners, enclosed_display(plan) as (_, enclosure):
        with socket.create_server(("", PORT)), shell_in(enclosure) as run:

            def connects(address, port=PORT, device="''"):
                return run(f"{CONNECT} {address} {port} {device}") == "0"

            found = {name for name, address in targets.items() if connects(address)}
            found |= {"neighbour"} if connects(NEIGHBOUR, 80) else set()
            found |= {"display"} if run(f"xdpyinfo -display unix/{owners} >/dev/null") == "" else set()
            assert run("xdpyinfo >/dev/null") == ""
            if chosen == "internet":
                assert "not permitted" in run(f"ip route delete prohibit {ADDRESS}")
                found |= {
                    f"{name} by device"
                    for name in ("loopback", "own address")
                    if connects(targets[name], device="tap0")
                }
                await trio.Path("/run/new-address").write_text(f"{LATER_ADDRESS}\n")
                await awaited("route for the new address", lambda: LATER_ADDRESS in run("ip route"))
                found |= {"later address"} if connects(LATER_ADDRESS) else set()
    return sorted(found)


@pytest.mark.parametrize(
    ("chosen", "has_landlock", "expected"),
    [
        ("host", True, ["loopback", "neighbour", "own address"]),
        ("host", False, ["gateway", "neighbour", "own address"]),
        ("internet", True, ["neighbour"]),
        ("none", False, []),
    ],
)
def test_desktop_reaches_only_its_network(chosen, has_landlock, expected):
    if os.geteuid() != 0 or not os.path.exists("/dev/net/tun"):
        pytest.skip("a second host and slirp4netns need root and /dev/net/tun")
    if (chosen, has_landlock) == ("host", True) and not can_scope_sockets():
        pytest.skip("this kernel has no Landlock scopes")
    assert on_own_machine(reached, chosen, has_landlock) == expected


@pytest.fixture
def old_kernel(monkeypatch, tmp_path):
    """A kernel before 6.12, without slirp4netns."""
    monkeypatch.setattr(network, "can_scope_sockets", lambda: False)
    monkeypatch.setattr(network, "_find", lambda _program: "")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))


@pytest.mark.parametrize("options", [{"app": "xterm"}, {"isolated": True}, {"fresh": True, "network": "internet"}])
async def test_old_kernel_refuses_a_desktop_that_could_reach_the_owners_display(options, old_kernel, tmp_path):
    with pytest.raises(UnavailableError, match=r"install slirp4netns.*--network none.*--no-sandbox"):
        async with AsyncExitStack() as stack:
            await start_desktop(Home(tmp_path / "data"), ShareRequest(**options), Owner(), stack, None)


@pytest.mark.parametrize("slirp", ["", "/bin/false"], ids=["missing", "failing"])
async def test_old_kernel_gives_a_plain_fresh_desktop_no_network(slirp, old_kernel, tmp_path, monkeypatch):
    monkeypatch.setattr(network, "_find", lambda _program: slirp)
    monkeypatch.setattr(network, "_TUNNEL", os.devnull)
    async with AsyncExitStack() as stack:
        await start_desktop(Home(tmp_path / "data"), ShareRequest(fresh=True), owner := Owner(), stack, None)
    (warning,) = owner.warnings
    assert (warning.startswith("This desktop has no network"), "slirp4netns" in warning) == (True, True)
    assert owner.said[0].endswith("They get no network.")
