"""Power cuts of the commands that need Tor, on a private network."""

import trio

from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from tests.node.tor.conftest import private_network
from tests.system.cut_commands import ONLINE_CHECK, OVER_TOR, WITH_GUEST
from tests.system.homes import Homes, typed
from tests.system.links import unused_home, watch
from tests.system.network_cuts import cut_scenario, run_beside_daemons
from tests.system.programs import program
from tests.system.publication import published
from tests.system.waiting import awaited
from tests.websocket_client import websocket


async def _rotate(machine, tor):
    homes = Homes(machine.data, tor.torrc)
    await trio.to_thread.run_sync(homes.make, range(2))
    async with homes.daemon(0), homes.daemon(1):
        await homes.met(range(2))
        await homes.until(1, lambda status: status["tor"]["onions"] == 1)
        await run_beside_daemons(machine, OVER_TOR, {})


async def _visit(machine, tor):
    owner, guest = (unused_home(machine.data / name, tor) for name in ("owner", "guest"))
    for home in (owner, guest):
        await typed(home, "init", "--insecure-plaintext-keys")
    await typed(owner, "access", "on", "--no-service")
    async with (
        virtual_display(320, 240) as display,
        child(["env", f"DISPLAY={display}", "XDG_SESSION_TYPE=x11", "sleep", "infinity"]),  # a logged-in desktop
        program(owner, "access", "serve") as listener,
        program(owner, "share", DISPLAY=display) as share,
    ):
        link, visit = await share.until("http://"), machine.user / "visit.mp4"
        await share.until("The link is reachable now")
        await published(owner)
        async with program(guest, "connect", link, "--no-browser", "--name", "Bob", "--save", str(visit)) as connect:
            url = (await connect.until("The desktop is at ")).split()[-1]
            async with websocket(f"{url.replace('http', 'ws', 1)}desk") as page:
                await watch(page, b"F")
                await awaited("signed video", lambda: visit.stat().st_size)  # it follows the first frame
                await page.send_message(b'O["device"]')
                machine.unfinished = {"user/visit.mp4"}
                await run_beside_daemons(machine, WITH_GUEST, {})
                machine.cut_while_running(guest, ["connect"])
            assert await connect.interrupt() == 0
        assert visit.stat().st_size
        machine.unfinished = set()
        machine.cut_after(["connect"], has_daemons=True)
        assert (await share.interrupt(), await listener.interrupt()) == (0, 0)


async def _use_tor(machine):
    with private_network() as tor:
        await _rotate(machine, tor)
        await _visit(machine, tor)
        await run_beside_daemons(machine, ONLINE_CHECK, {})


def cut_over_tor(directory):
    return cut_scenario(directory, _use_tor)
