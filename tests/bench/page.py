"""Benchmark of the web UI: playback of a one-hour recording, and API calls.

Playback is compared with the players of Guacamole and asciinema, whose pages are in `others/`. All play the same hour
(tests/bench/hour.py) in Chromium, through a relay that counts the bytes received. API calls are made one at a time on
one connection. Their CPU time is the sum over the daemon, the web process and their children.
"""

import io
import os
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager, redirect_stderr, redirect_stdout, suppress
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Final

import trio

from node.control.client import ask
from node.home.data_directory import Home
from node.web.accounts import Accounts, Scope
from tests.bench.hour import as_cast, as_film, as_instructions, of_frames
from tests.bench.measure import cpu_of, spread, table
from tests.bench.relay import Relay, relayed
from tests.bench.sessions import fill
from tests.browser import Browser, browser
from tests.reservations import free_port
from tests.system.homes import Homes, typed

OTHERS: Final = Path(sys.prefix) / "others"
SEEKS: Final = (30, 10, 25)
"""Seek positions in sixtieths of the video. The later ones land in data that sequential players have already loaded."""
CALLS: Final = 100
"""Within a token's burst limit of 200."""
MAINNET_SLOTS: Final = "slot_s=120"
"""A devnet's fast slots and epochs would add their own CPU time to that of the requests."""
LONG_HOURS: Final = 8
DAEMON: Final = "\0run\0"
"""The part of a command line that identifies the daemon."""
OTHER: Final = """<!doctype html><link rel="stylesheet" href="/node_modules/asciinema-player/dist/bundle/asciinema-player.css">
<div id="screen" style="width: 1280px"></div>
<script type="module">import { open } from "/NAME.mjs"; window.opened = open(document.getElementById("screen"), "/hour.NAME")</script>"""  # noqa: E501
OURS: Final = """window.opened = (async () => {
  const film = document.getElementById("video"), shown = () => new Promise(done => film.requestVideoFrameCallback(done))
  while (film.readyState < 2) await new Promise(done => setTimeout(done, 5))
  return async second => { const next = shown(); film.currentTime = second; await next }
})(); """
SEEK: Final = """window.took = 0
opened.then(async seek => { const began = performance.now(); await seek(%d); window.took = performance.now() - began })"""  # noqa: E501
PATIENCE_S: Final = 600
"""The timeout for one seek."""
SMALLEST: Final = {"video_minutes": 1, "session_count": 20}


async def _measure_player(tab: Browser, relay: Relay, url: str, minutes: int, script: str = "") -> dict[str, float]:
    """Measure one player's load and seek times, the megabytes transferred, and its tab's memory."""
    relay.bytes, began = 0, time.perf_counter()
    await tab.show(url)
    await tab.run(f"{script}return opened.then(() => true)")
    first, sent = time.perf_counter() - began, relay.bytes
    seeks = [await _seek(tab, position * minutes) for position in SEEKS]
    metrics = {
        "first frame, s": first,
        "MB by then": sent / 1e6,
        "first seek, s": seeks[0],
        "later seeks, s": max(seeks[1:]),
    }
    return metrics | {"MB in total": relay.bytes / 1e6, "memory of the tab, MB": _memory("--type=renderer")}


async def _seek(tab: Browser, second: int) -> float:
    """Seek, and return the seconds until the frame is shown."""
    await tab.run(SEEK % second)
    with trio.fail_after(PATIENCE_S):
        while not (took := await tab.run("return took")):
            await trio.sleep(0.1)
    return float(took) / 1000


def _memory(words: str) -> float:
    """Return the resident MB of the largest descendant process whose command line contains `words`."""
    peak = [0]
    for folder in Path("/proc").glob("[0-9]*"):
        try:
            if words in (folder / "cmdline").read_text() and _is_ours(folder):
                status = (folder / "status").read_text()
                peak.append(int(status.partition("VmRSS:")[2].split()[0]))
        except (OSError, IndexError):
            continue  # the process has just exited
    return max(peak) / 1000


def _is_ours(folder: Path) -> bool:
    while (parent := (folder / "stat").read_text().rpartition(")")[2].split()[1]) not in {"0", "1"}:
        if int(parent) == os.getpid():
            return True
        folder = folder.with_name(parent)
    return False


def _create_home(homes: Homes, *timing: str) -> None:
    """Create the first data directory, with output suppressed."""
    with redirect_stdout(io.StringIO()), redirect_stderr(io.StringIO()):
        homes.make([0], *timing)


@asynccontextmanager
async def _daemon_with_web_ui(homes: Homes) -> AsyncIterator[int]:
    """Run the first node's daemon with the web UI enabled, and yield its port."""
    port, settings = free_port(), homes.path(0) / "config.toml"
    settings.write_text(f'{settings.read_text()}\n[web]\nlisten = "127.0.0.1:{port}"\n')
    async with homes.daemon(0):
        await homes.until(0, lambda status: status["web"] is not None)
        yield port


@contextmanager
def _files(folder: Path) -> Iterator[int]:
    """Serve the other players and their recordings, and yield the port."""

    class Quiet(SimpleHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def log_message(self, *_: object) -> None:
            """Suppress request logging."""

    with ThreadingHTTPServer(("127.0.0.1", 0), partial(Quiet, directory=str(folder))) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_port
        server.shutdown()


async def _sign_in(tab: Browser, where: str, home: Home) -> None:
    await tab.show(f"{where}/link/{Accounts(home.web).create_link('operator')}")
    await tab.press(label="Sign in")
    with trio.fail_after(60):
        while await tab.run("return location.pathname") != "/":
            await trio.sleep(0.05)


async def _players(folder: Path, homes: Homes, rounds: int, minutes: int) -> Mapping[str, list[dict[str, float]]]:
    """Measure each player in turn, in a fresh browser."""
    record = [sys.executable, "-P", "-m", "node", "--home", str(homes.path(0)), "record", "--input", "-"]
    with subprocess.Popen(
        record, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    ) as recorder:
        assert recorder.stdin is not None
        for part in of_frames(as_film(folder), minutes):
            recorder.stdin.write(part)
    for name, parts in {"guacamole": as_instructions(minutes), "asciinema": as_cast(minutes)}.items():
        (folder / f"{name}.html").write_text(OTHER.replace("NAME", name))
        (folder / f"hour.{name}").write_text("".join(parts))
        (folder / f"{name}.mjs").symlink_to(OTHERS / f"{name}.mjs")
    (folder / "node_modules").symlink_to(OTHERS / "node_modules")
    session = (await typed(homes.path(0), "sessions"))["sessions"][-1]["session"]
    seen: dict[str, list[dict[str, float]]] = {"Lucid": [], "guacamole": [], "asciinema": []}
    with _files(folder) as files:
        for _ in range(rounds):
            async with _daemon_with_web_ui(homes) as port:  # restart, so that the recording is not already open
                for name, samples in seen.items():
                    opens = partial(trio.open_tcp_stream, "127.0.0.1", port if name == "Lucid" else files)
                    async with relayed(opens) as (relay, where), browser("chromium") as tab:
                        if name == "Lucid":
                            await _sign_in(tab, where, Home(homes.path(0)))
                            metrics = await _measure_player(tab, relay, f"{where}/play/{session}", minutes, OURS)
                            samples.append(metrics | {"memory of the server, MB": _memory("node.web")})
                        else:
                            samples.append(await _measure_player(tab, relay, f"{where}/{name}.html", minutes))
    return seen


def _rate(port: int, path: str, token: str) -> float:
    """Return the requests per second on one connection."""
    with socket.create_connection(("127.0.0.1", port)) as connection, connection.makefile("rb") as answers:
        asked = f"GET {path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n\r\n".encode()
        began = time.perf_counter()
        for _ in range(CALLS):
            connection.sendall(asked)
            status, length = answers.readline(), 0
            assert b" 200 " in status, status
            while (line := answers.readline()) != b"\r\n":
                length = int(line[15:]) if line.lower().startswith(b"content-length:") else length
            answers.read(length)
        return CALLS / (time.perf_counter() - began)


def _cpu_of_descendants(words: str = "") -> float:
    """Return the CPU seconds of the descendant processes whose command line contains `words`."""
    used = 0.0
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # the process has just exited
            used += (
                cpu_of(int(folder.name), children=True)
                if _is_ours(folder) and words in (folder / "cmdline").read_text()
                else 0
            )
    return used


async def _calls(homes: Homes, rounds: int, session_count: int) -> Mapping[str, list[dict[str, float]]]:
    """Measure the requests of a node with many sessions. The first round is a warm-up."""
    accounts = Accounts(Home(homes.path(0)).web)
    asked = {
        "/api/v1/status": "/api/v1/status",
        "/api/v1/sessions?limit=20": "/api/v1/sessions?limit=20",
        "/ (the overview)": "/",
    }
    seen: dict[str, list[dict[str, float]]] = {name: [] for name in asked}
    async with _daemon_with_web_ui(homes) as port:
        await _until_reviewed(homes.path(0), session_count)
        for turn in range(rounds + 1):
            for name, path in asked.items():
                token = accounts.issue_token(f"{time.time_ns()}", frozenset(Scope))
                before = _cpu_of_descendants(), _cpu_of_descendants(DAEMON)
                rate = await trio.to_thread.run_sync(_rate, port, path, token)
                measured = {
                    "CPU per request, ms": 1000 * (_cpu_of_descendants() - before[0]) / CALLS,
                    "of which in the daemon": 1000 * (_cpu_of_descendants(DAEMON) - before[1]) / CALLS,
                    "requests per second": rate,
                }
                seen[name] += [measured] if turn else []
    return seen


async def _until_reviewed(home: Path, session_count: int) -> None:
    """Wait until the daemon has counted the generated sessions, which it does in the background after its start."""
    chunks = 2 * (session_count - 1 + 12 * LONG_HOURS)
    with trio.fail_after(PATIENCE_S):
        while (await trio.to_thread.run_sync(ask, home, "status"))["chunks_owed"] < chunks:
            await trio.sleep(1)


def _columns(head: str, seen: Mapping[str, Sequence[Mapping[str, float]]]) -> list[list[str]]:
    """Return table rows with a row per metric and a column per subject."""
    names = next(iter(seen.values()))[0]
    rows = [
        [name, *(spread([one[name] for one in samples]) if name in samples[0] else "–" for samples in seen.values())]
        for name in names
    ]
    return [[head, *seen], *rows]


def main(folder: Path, rounds: int, *, video_minutes: int = 60, session_count: int = 10_000) -> None:
    """Run the benchmark and print its tables."""
    with tempfile.TemporaryDirectory(dir=folder) as name:
        homes, many = Homes(Path(name) / "one"), Homes(Path(name) / "many")
        _create_home(homes)
        _create_home(many, MAINNET_SLOTS)
        played = trio.run(_players, Path(name), homes, rounds, video_minutes)
        table(_columns(f"{video_minutes} minutes, played", played))
        trio.run(fill, Home(many.path(0)), session_count, LONG_HOURS)
        calls = trio.run(_calls, many, rounds, session_count)
        table(_columns(f"{session_count} sessions, the newest of {LONG_HOURS} hours", calls))
