"""noVNC in the remote desktop benchmark: Debian's novnc and websockify in front of TigerVNC, with their defaults."""

import signal
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Final

import trio

from pipeline.child import child
from tests.bench.browser_guest import tor_browser
from tests.bench.remotes import Guest, Host, Remote, Size, tigervnc, wait_listening
from tests.reservations import free_port

FILES: Final = "/usr/share/novnc"
PAGE: Final = "vnc.html?autoconnect=true"


@asynccontextmanager
async def _guest(port: int) -> AsyncIterator[Guest]:
    with tempfile.TemporaryDirectory(prefix="nv-", ignore_cleanup_errors=True) as name:
        async with (
            tor_browser(Path(name) / "browser", Path(name) / "no-proxy") as browser,
            browser.visit(f"http://127.0.0.1:{port}/{PAGE}") as guest,
        ):
            yield guest


@asynccontextmanager
async def _host(folder: Path, size: Size) -> AsyncIterator[Host]:
    port, log = free_port(), folder / "websockify.log"
    async with tigervnc(folder, size) as vnc:
        async with await vnc.dial() as probe:
            target = probe.socket.getpeername()[1]
        command = ["websockify", "--web", FILES, f"127.0.0.1:{port}", f"127.0.0.1:{target}"]
        with log.open("ab") as out:
            async with child(command, stdout=out.fileno(), stderr=out.fileno(), ending=signal.SIGTERM) as proxy:
                await wait_listening(port, "websockify", log)
                dial = partial(trio.open_tcp_stream, "127.0.0.1", port)
                yield Host(vnc.display, dial, [*vnc.processes, proxy.pid], _guest)


NOVNC: Final = Remote("noVNC", ("X0tigervnc", "websockify", f"{FILES}/utils/novnc_proxy", "firefox-esr"), _host)
