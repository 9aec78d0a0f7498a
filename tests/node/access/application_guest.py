"""A guest of a desktop with one application, and a look at that desktop's windows."""

import json
from contextlib import asynccontextmanager

import trio

from node.sharing.protocol import SharingMessageKind as Kind
from tests.injecting import CLICK
from tests.node.access.machine import running
from tests.system.waiting import awaited

ENTER = ["k", "Return", ""]
RESTART = "Start again"


class ApplicationGuest:
    def __init__(self, guest, variables):
        self.guest, self.variables = guest, variables

    async def act(self, *actions):
        await self.guest.socket.send(Kind.INPUT, json.dumps(actions).encode())

    async def click(self, x, y):
        await self.act(["m", x, y], *CLICK)

    async def run(self, *command):
        """Return the output of a program on the desktop's display."""
        variables = [f"{name}={self.variables[name]}" for name in ("DISPLAY", "XAUTHORITY")]
        done = await trio.run_process(
            ["env", *variables, *command], capture_stdout=True, capture_stderr=True, check=False
        )
        return done.stdout.decode()

    async def sees(self, title):
        await awaited(f"window {title}", lambda: self.run("xdotool", "search", "--onlyvisible", "--name", title))

    async def sees_window_list(self):
        await awaited("window list", lambda: self.run("xdotool", "search", "--onlyvisible", "--class", "Tint2"))

    async def has_focus_on(self, title):
        async def is_active():
            return title in await self.run("xdotool", "getwindowfocus", "getwindowname")

        await awaited(f"focus on {title}", is_active)

    def lost_keys(self):
        return json.loads(self.guest.seen[Kind.RIGHTS])["lost_keys"]


@asynccontextmanager
async def entered(machine, added):
    """Sign in, and yield the guest. Leaving the block only drops the connection, as a closed tab does."""
    link = await machine.sign_in(added)
    (visit,) = (visit for visit in machine.listener.visits.running if visit.device.id == added.device.id)
    async with _watching(machine, link, visit) as visitor:
        yield visitor


@asynccontextmanager
async def visiting(home, added, before_entering=lambda: None):
    """Visit a device's application, and wait for the sealed session afterwards."""
    async with running(home) as machine:
        link = await machine.sign_in(added)
        (visit,) = machine.listener.visits.running
        await visit.has_started.wait()
        before_entering()
        async with _watching(machine, link, visit) as visitor:
            yield visitor
        visit.end("the test is over")
        await machine.sealed()
        assert not machine.listener.desktops.displays


@asynccontextmanager
async def _watching(machine, link, visit):
    async with machine.connected(link) as guest, trio.open_nursery() as nursery:
        nursery.start_soon(watch, guest)
        yield ApplicationGuest(guest, visit.application.description.variables)
        nursery.cancel_scope.cancel()


async def watch(guest):
    while True:
        await guest.until(Kind.RIGHTS)
