"""noVNC in the remote desktop benchmarks: its library from npm, with Debian's websockify in front of TigerVNC."""

import sys
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Final

import trio

from node.virtual_desktops.x_server import virtual_display
from tests.bench.browser_guest import tor_browser
from tests.bench.remotes import Guest, Host, Remote, Size, serving, tigervnc_command
from tests.reservations import free_port

LIBRARY: Final = Path(sys.prefix, "novnc_page", "node_modules", "@novnc", "novnc")
PAGE: Final = "index.html"
# The npm package has no page. Its docs/API.md says of compressionLevel: "Use high levels with very slow network
# connections". Text is still legible at the lowest qualityLevel, and TigerVNC sharpens what stays still.
_HTML: Final = """<!doctype html>
<title>noVNC</title>
<body style="margin: 0; height: 100vh">
<script type="module">
import RFB from "./novnc/core/rfb.js"
const desktop = new RFB(document.body, `ws://${location.host}/websockify`)
desktop.compressionLevel = 9
desktop.qualityLevel = 0
</script>
"""


@asynccontextmanager
async def _guest(port: int) -> AsyncIterator[Guest]:
    with tempfile.TemporaryDirectory(prefix="nv-", ignore_cleanup_errors=True) as name:
        async with (
            tor_browser(Path(name) / "browser", Path(name) / "no-proxy") as browser,
            browser.visit(f"http://127.0.0.1:{port}/{PAGE}") as guest,
        ):
            yield guest


@asynccontextmanager
async def _servers(folder: Path, display: str, port: int) -> AsyncIterator[list[int]]:
    """Run TigerVNC and websockify during the block, and yield their process IDs."""
    (files := folder / "novnc").mkdir()
    (files / PAGE).write_text(_HTML)
    (files / "novnc").symlink_to(LIBRARY)
    vnc_port = free_port()
    websockify = ["websockify", "--web", str(files), f"127.0.0.1:{port}", f"127.0.0.1:{vnc_port}"]
    async with (
        serving(tigervnc_command(display, vnc_port), vnc_port, folder / "tigervnc.log") as vnc,
        serving(websockify, port, folder / "websockify.log") as proxy,
    ):
        yield [vnc, proxy]


@asynccontextmanager
async def serve_novnc(folder: Path, display: str) -> AsyncIterator[int]:
    """Serve a display to browsers during the block, and yield the port."""
    async with _servers(folder, display, port := free_port()):
        yield port


@asynccontextmanager
async def _host(folder: Path, size: Size) -> AsyncIterator[Host]:
    async with virtual_display(*size) as display, _servers(folder, display, port := free_port()) as processes:
        yield Host(display, partial(trio.open_tcp_stream, "127.0.0.1", port), processes, _guest)


NOVNC: Final = Remote("noVNC", ("X0tigervnc", "websockify", str(LIBRARY / "core" / "rfb.js"), "firefox-esr"), _host)
