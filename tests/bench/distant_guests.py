"""The products of the distant benchmark. All owners use one tor, and all guests another."""

import json
import os
import secrets
import signal
import sys
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, closing, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final

import trio

from node.sharing.links.link import read_link
from node.sharing.links.websocket_stream import WebSocketStream
from node.testbed.tor_network import TorNode
from node.tor.interface import OnionService, SystemTor
from node.tor.supervisor import open_tor
from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from tests.bench.browser_guest import PageGuest, TorBrowser, tor_browser
from tests.bench.line import SharedLine, listening_at
from tests.bench.novnc import NOVNC, PAGE
from tests.bench.remotes import SIZE, Guest
from tests.bench.session import working
from tests.bench.sharing import DecodingGuest
from tests.system.waiting import awaited, within
from tests.websocket_client import websocket

THIS: Final = (sys.executable, "-P", "-m", "node")


@dataclass(frozen=True, slots=True)
class Tors:
    """The two tors, and the torrc that marks their network as a private one."""

    owner: TorNode
    guest: TorNode
    torrc: str
    guest_lines: list[SharedLine] = field(default_factory=list)

    async def guest_behind_line(self, stack: AsyncExitStack, socks: Path) -> TorNode:
        """Return the guests' tor behind a link of its own, so that one product's traffic does not delay another's."""
        self.guest_lines.append(SharedLine(partial(trio.open_unix_socket, self.guest.socks)))
        await stack.enter_async_context(listening_at(socks, self.guest_lines[-1].serve))
        return SimpleNamespace(control=self.guest.control, socks=socks)


@dataclass(frozen=True, slots=True)
class Session:
    """A guest who has seen the first picture."""

    onion: str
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
    """Run a command during the block. Yield its JSON results, merged, once they have a field."""
    reading, writing = os.pipe()
    async with (
        trio.lowlevel.FdStream(reading) as out,
        child(command, stdout=writing, ending=signal.SIGTERM),
    ):
        os.close(writing)
        output, results = b"", {}
        with within(lambda: f"`{' '.join(command)}` has printed no {field}: {output.decode()}", 300):
            while not results.get(field):
                if not (more := await out.receive_some()):
                    raise RuntimeError(f"`{' '.join(command)}` exited: {output.decode()}")
                output += more
                for line in output.split(b"\n")[:-1]:
                    results |= json.loads(line)
        yield results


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
            yield Session(read_link(share["link"]).onion, page.seen[0].at - opened, partial(_same, page))
            nursery.cancel_scope.cancel()


@asynccontextmanager
async def _watching(browser: TorBrowser) -> AsyncIterator[Guest]:
    with closing(PageGuest(browser.display)) as guest:
        await awaited("picture", lambda: guest.seen)
        guest.click()
        yield guest


@asynccontextmanager
async def _in_browser(browser: TorBrowser, url: str, onion: str, *, asks_consent: bool) -> AsyncIterator[Session]:
    opened = time.monotonic()
    async with browser.visit(url, asks_consent=asks_consent) as guest:
        await awaited("picture", lambda: guest.seen)
    yield Session(onion, guest.seen[0].at - opened, partial(_watching, browser))
    await browser.page.show("about:blank")


@asynccontextmanager
async def _by_browser(owner: Sequence[str], browser: TorBrowser, display: str) -> AsyncIterator[Session]:
    async with sharing(owner, display) as share:
        async with _in_browser(browser, share["link"], read_link(share["link"]).onion, asks_consent=True) as session:
            yield session


@asynccontextmanager
async def _by_novnc(tors: Tors, browser: TorBrowser, port: int) -> AsyncIterator[Session]:
    async with open_tor(SystemTor(tors.owner.control, tors.owner.socks, private=True)) as tor:
        onion = await tor.serve(OnionService(secrets.token_bytes(32), {80: ("127.0.0.1", port)}))
        async with _in_browser(browser, f"http://{onion}.onion/{PAGE}", onion, asks_consent=False) as session:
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
