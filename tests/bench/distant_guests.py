"""The products of the distant benchmark. Each has one tor for its owner and one for its guest."""

import json
import os
import secrets
import signal
import sys
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, closing, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final

import trio

from node.runtime.nursery import bare_nursery
from node.sharing.links.websocket_stream import WebSocketStream
from node.testbed.tor_network import TorNode
from node.tor.control import TorControl, open_control
from node.tor.interface import OnionService, SystemTor
from node.tor.supervisor import open_tor
from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from tests.bench.browser_guest import PageGuest, TorBrowser, tor_browser
from tests.bench.distant_plan import first_hops
from tests.bench.line import SharedLine, listening_at
from tests.bench.novnc import NOVNC, PAGE
from tests.bench.remotes import SIZE, Guest
from tests.bench.session import working
from tests.bench.sharing import DecodingGuest
from tests.node.tor.distance_proxy import PLACES
from tests.node.tor.distant_network import DistantNetwork
from tests.system.waiting import awaited, within
from tests.websocket_client import websocket

THIS: Final = (sys.executable, "-P", "-m", "node")


@dataclass(frozen=True, slots=True)
class Tors:
    """A product's two tors, and the torrc that marks their network as a private one."""

    owner: TorNode
    guest: TorNode
    torrc: str
    guest_line: SharedLine
    controls: tuple[TorControl, TorControl]
    """Those of the guest's and the owner's tor."""

    async def guest_behind_line(self, stack: AsyncExitStack, socks: Path) -> TorNode:
        """Return the guest's tor as it is reached through `guest_line`."""
        await stack.enter_async_context(listening_at(socks, self.guest_line.serve))
        return SimpleNamespace(control=self.guest.control, socks=socks)


async def start_tors(stack: AsyncExitStack, network: DistantNetwork, layout: int, product: int) -> Tors:
    """Start the tors of the product with this number, at the same positions and first hops as every other's."""
    nodes, controls = list[TorNode](), list[TorControl]()
    for place, side in enumerate(("guest", "owner")):
        nodes.append(await network.net.client(PLACES * product + place))
        controls.append(await stack.enter_async_context(open_control(nodes[-1].control)))
        guards, second_hops = (
            ",".join(network.net.relays[number].fingerprint for number in hop) for hop in first_hops(layout, side)
        )
        await controls[-1].command(f"SETCONF EntryNodes={guards} HSLayer2Nodes={second_hops}")
    guest, owner = nodes
    return Tors(owner, guest, network.torrc, SharedLine(partial(trio.open_unix_socket, guest.socks)), tuple(controls))


@dataclass(frozen=True, slots=True)
class Session:
    """A guest who has seen the first picture."""

    first_picture_s: float
    watch: Callable[[], AbstractAsyncContextManager[Guest]]
    """Reads the guest's picture during a block. That costs CPU time, so it is not done while the session settles."""


Sessions = Callable[[], AbstractAsyncContextManager[Session]]


async def make_home(program: Sequence[str], path: Path, tor: TorNode, torrc: str) -> list[str]:
    """Create a data directory that uses a running tor, and return the command for it."""
    command = [*program, "--home", str(path), "--json"]
    await trio.run_process([*command, "init", "--insecure-plaintext-keys"], capture_stdout=True, capture_stderr=True)
    (path / "torrc").write_text(torrc)
    (path / "config.toml").write_text(f'[tor]\nmode = "system"\ncontrol = "{tor.control}"\nsocks = "{tor.socks}"\n')
    return command


@asynccontextmanager
async def running(command: Sequence[str], field: str) -> AsyncIterator[dict[str, Any]]:
    """Run a command during the block. Yield its JSON results, merged, once they have a field.

    The block fails if the command exits. A guest would otherwise wait for a link that is gone, and report a timeout.
    """
    output, results = b"", {}

    async def read() -> None:
        nonlocal output
        if not (more := await out.receive_some()):
            raise RuntimeError(f"`{' '.join(command)}` exited: {output.decode()}")
        output += more

    async def watch() -> None:
        while True:
            await read()

    reading, writing = os.pipe()
    async with (
        trio.lowlevel.FdStream(reading) as out,
        child(command, stdout=writing, ending=signal.SIGTERM),
    ):
        os.close(writing)
        with within(lambda: f"`{' '.join(command)}` has printed no {field}: {output.decode()}", 300):
            while not results.get(field):
                await read()
                for line in output.split(b"\n")[:-1]:
                    results |= json.loads(line)
        async with bare_nursery() as nursery:
            nursery.start_soon(watch)
            yield results
            nursery.cancel_scope.cancel()


def sharing(command: Sequence[str], display: str, *more: str) -> AbstractAsyncContextManager[dict[str, Any]]:
    """Run `share --link` during the block, which starts once the link is reachable."""
    words = ["share", "--link", "--display", display, "--allow", "keyboard", "--allow", "mouse"]
    return running([*command, *words, *more], "reachable")


class _LocalPage(DecodingGuest):
    """The viewer of `connect`, which opens a new WebSocket when one closes."""

    def __init__(self) -> None:
        super().__init__(None, None, None)

    async def stay(self, url: str) -> None:
        while True:
            async with websocket(f"{url}desk") as connection:
                self.stream = WebSocketStream(connection)
                with suppress(trio.BrokenResourceError):
                    await self.follow()
            await trio.sleep(0.1)


@asynccontextmanager
async def _same(guest: Guest) -> AsyncIterator[Guest]:
    yield guest


@asynccontextmanager
async def _by_connect(owner: Sequence[str], guest: Sequence[str], display: str) -> AsyncIterator[Session]:
    async with sharing(owner, display) as share:
        opened, page = time.monotonic(), _LocalPage()
        connect = running([*guest, "connect", share["link"], "--no-browser"], "url")
        async with connect as visit, trio.open_nursery() as nursery:
            nursery.start_soon(page.stay, visit["url"])
            await awaited("picture", lambda: page.seen)
            yield Session(page.seen[0].at - opened, partial(_same, page))
            nursery.cancel_scope.cancel()


@asynccontextmanager
async def _watching(browser: TorBrowser) -> AsyncIterator[Guest]:
    with closing(PageGuest(browser.display)) as guest:
        await awaited("picture", lambda: guest.seen)
        guest.click()
        yield guest


@asynccontextmanager
async def _in_browser(browser: TorBrowser, url: str, *, asks_consent: bool) -> AsyncIterator[Session]:
    opened = time.monotonic()
    async with browser.visit(url, asks_consent=asks_consent) as guest:
        await awaited("picture", lambda: guest.seen)
    yield Session(guest.seen[0].at - opened, partial(_watching, browser))
    await browser.page.show("about:blank")


@asynccontextmanager
async def _by_browser(owner: Sequence[str], browser: TorBrowser, display: str) -> AsyncIterator[Session]:
    async with sharing(owner, display) as share, _in_browser(browser, share["link"], asks_consent=True) as session:
        yield session


@asynccontextmanager
async def _by_novnc(tors: Tors, browser: TorBrowser, port: int) -> AsyncIterator[Session]:
    async with open_tor(SystemTor(tors.owner.control, tors.owner.socks, private=True)) as tor:
        onion = await tor.serve(OnionService(secrets.token_bytes(32), {80: ("127.0.0.1", port)}))
        async with _in_browser(browser, f"http://{onion}.onion/{PAGE}", asks_consent=False) as session:
            yield session


async def lucid(
    stack: AsyncExitStack, folder: Path, tors: Tors, program: Sequence[str], *, in_browser: bool
) -> Sessions:
    """Start what the sessions of a Lucid have in common, and return their factory."""
    folder.mkdir()
    display = await stack.enter_async_context(virtual_display(*SIZE))
    await stack.enter_async_context(working(display, "rest"))
    owner = await make_home(program, folder / "owner", tors.owner, tors.torrc)
    guest = await tors.guest_behind_line(stack, folder / "socks")
    if in_browser:
        browser = await stack.enter_async_context(tor_browser(folder / "browser", guest.socks))
        return partial(_by_browser, owner, browser, display)
    return partial(_by_connect, owner, await make_home(program, folder / "guest", guest, tors.torrc), display)


async def novnc(stack: AsyncExitStack, folder: Path, tors: Tors) -> Sessions:
    """Do the same for noVNC."""
    folder.mkdir()
    host = await stack.enter_async_context(NOVNC.host(folder, SIZE))
    await stack.enter_async_context(working(host.display, "rest"))
    async with await host.dial() as probe:
        port = probe.socket.getpeername()[1]
    guest = await tors.guest_behind_line(stack, folder / "socks")
    browser = await stack.enter_async_context(tor_browser(folder / "browser", guest.socks))
    return partial(_by_novnc, tors, browser, port)
