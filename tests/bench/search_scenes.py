"""Recordings for the search benchmark: real terminals and a real browser with known text, and drawn office work."""

import random
import signal
import subprocess
import sys
import textwrap
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from html import escape
from pathlib import Path
from typing import Final

import trio

from node.home.data_directory import Home
from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from tests.bench.office import SEED
from tests.bench.office_work import HEIGHT, WIDTH, Office
from tests.browser import driven
from tests.pipeline.screencast import Screencast
from tests.system.waiting import awaited

VISIBLE_S: Final = 10
TERMINALS: Final = {
    "xterm, 11 pt, dark": ("-fa", "DejaVu Sans Mono", "-fs", "11", "-bg", "black", "-fg", "gray90"),
    "xterm, bitmap font": (),
}
_ROWS: Final = 30
_PAGE: Final = """<!doctype html><body style="margin: 0; display: flex">
<div style="flex: 1; padding: 400px 20px; font: 16px/1.5 sans-serif">{}</div>
<div style="flex: 1; padding: 400px 20px; font: 13px/1.4 sans-serif; background: #202124; color: #bdc1c6">{}</div>"""


def known_lines(seed: int) -> list[str]:
    """Return 60 lines: prose from the licence, and log lines with host names, paths and invoice numbers."""
    rng = random.Random(seed)
    prose = textwrap.wrap((Path(__file__).parents[2] / "LICENSE").read_text().replace("   ", ""), 90)
    words = [word for line in prose for word in line.split() if word.isalpha() and word.islower() and len(word) > 4]
    logs = [
        f"{rng.choice(words)}{rng.randrange(100):02}.example.org  /srv/{rng.choice(words)}/{rng.choice(words)}.pdf  "
        f"INV-{rng.randrange(10**6):06}"
        for _ in range(15)
    ]
    first = rng.randrange(len(prose) - 45)
    lines = prose[first : first + 45] + logs
    rng.shuffle(lines)
    return lines


def lucid_command(home: Home, *words: str) -> list[str]:
    """Return a command line for a data directory."""
    return [sys.executable, "-P", "-m", "node", "--home", str(home.path), *words]


@asynccontextmanager
async def _recording(home: Home, display: str) -> AsyncIterator[None]:
    async with child(lucid_command(home, "record", "--display", display)) as recorder:
        await awaited("the first frame", lambda: any(home.journals.path.glob("*/*.journal")))
        yield
        recorder.signal(signal.SIGINT)
        assert await recorder.wait() == 0


async def record_terminal(home: Home, lines: list[str], options: tuple[str, ...]) -> None:
    """Record an xterm that prints the lines so fast that each scrolls away after 10 s."""
    step = VISIBLE_S / (_ROWS - 1)
    script = f'for line; do echo "$line"; sleep {step:.3f}; done; sleep {VISIBLE_S}'
    async with virtual_display(WIDTH, HEIGHT) as display, _recording(home, display):
        terminal = ["xterm", "-display", display, "-geometry", f"100x{_ROWS}", *options]
        await trio.run_process([*terminal, "-e", "sh", "-c", script, "sh", *lines], capture_stderr=True)


async def record_browser(home: Home, lines: list[str]) -> None:
    """Record Chromium while it scrolls through the lines, in a light and a dark column. Each is in view for 10 s."""
    columns = ("".join(f"<p>{escape(line)}</p>" for line in half) for half in (lines[::2], lines[1::2]))
    page = home.path.with_suffix(".html")
    page.write_text(_PAGE.format(*columns))
    async with virtual_display(1200, 900) as display, driven("chromium", display) as tab:
        await tab.show(page)
        async with _recording(home, display):
            await trio.sleep(VISIBLE_S)
            step = f"const y = scrollY; scrollBy(0, (innerHeight - 60) / {VISIBLE_S}); return scrollY > y"
            while await tab.run(step):
                await trio.sleep(1)
            await trio.sleep(VISIBLE_S)


def record_office(home: Home, durations: dict[str, int]) -> float:
    """Record one round of the office workload, and return its length in seconds."""
    cast = Screencast(WIDTH, HEIGHT, fps=15)
    for _, cast.screen in Office(SEED, 15).round(durations):
        cast.step()
    subprocess.run(lucid_command(home, "record", "--input", "-"), input=cast.mp4(), capture_output=True, check=True)
    return cast.at / 1000
