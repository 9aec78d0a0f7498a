"""Selkies in the link benchmark: its WebSocket mode, from an environment of its own (selkies.lock)."""

import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final

from tests.bench.remotes import SIZE, serving
from tests.reservations import free_port

SELKIES: Final = str(Path(sys.prefix, "selkies", "bin", "selkies"))
# Without WebCodecs, Selkies sends JPEG (its docs/components/web-client.md), and its congestion control steers only
# video. For a stream that lags, its docs/faq.md advises a bit rate within the link's. Scrolling text fits 4 Mbit/s only
# at the lowest frame rate, with a quality of at most 3, and without repainting at a high quality.
_OPTIONS: Final = (
    "--enable-basic-auth=false",
    f"--manual-width={SIZE[0]}",  # otherwise the page scales every frame to twice its size
    f"--manual-height={SIZE[1]}",
    "--scaling-dpi=96",
    "--audio-enabled=false",
    "--gamepad-enabled=false",
    "--enable-clipboard=false",
    "--encoder=jpeg",
    "--jpeg-quality=3",
    "--framerate=8",
    "--use-paint-over-quality=false",
)


@asynccontextmanager
async def serve_selkies(folder: Path, display: str) -> AsyncIterator[int]:
    """Serve a display to browsers during the block, and yield the port."""
    port = free_port()
    own = ["env", f"DISPLAY={display}", f"HOME={folder}", f"XDG_RUNTIME_DIR={folder}"]
    async with serving([*own, SELKIES, "--addr=127.0.0.1", f"--port={port}", *_OPTIONS], port, folder / "selkies.log"):
        yield port
