"""Plays a video over HTTP in real browsers. A page plays it, takes measurements and posts them back to the server.

This needs no driver and treats all browsers alike. The server listens only on loopback, answers range requests like any
file server, and counts the bytes it sends.
"""

import base64
import json
import os
import shutil
import subprocess
import tempfile
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Final

from tests.browser import CHROMIUM_OFFLINE, WEBKIT_SETTINGS, write_firefox_profile

BROWSERS: Final = {"chromium": "chromium", "firefox-esr": "firefox-esr", "MiniBrowser": "webkit2gtk-driver"}
"""The Debian package of each browser."""
ANSWER_S: Final = 300
_PIECE: Final = 1 << 16
_FIREFOX_SETTINGS: Final = {"browser.shell.checkDefaultBrowser": False, "media.autoplay.default": 0}
_CHROMIUM_OPTIONS: Final = (
    *("--headless=new", "--no-sandbox", "--disable-gpu", "--autoplay-policy=no-user-gesture-required"),
    *CHROMIUM_OFFLINE,
)

PAGE: Final = """<!doctype html><video muted preload="metadata"></video><script>
const video = document.querySelector("video"), wanted = WANTED, told = {seeks: []}, began = performance.now()
const event = name => new Promise((done, failed) => {
  video.addEventListener(name, done, {once: true})
  video.addEventListener("error", () => failed(video.error.message || "code " + video.error.code), {once: true})
})
const seen = async () => {
  const canvas = document.createElement("canvas")
  canvas.width = video.videoWidth; canvas.height = video.videoHeight
  canvas.getContext("2d").drawImage(video, 0, 0)
  const sent = await (await fetch("/sent")).json()
  return {at: video.currentTime, sent, width: canvas.width, height: canvas.height, picture: canvas.toDataURL("image/png")}
}
const shown = () => new Promise(done => { video.requestVideoFrameCallback(done); setTimeout(done, 1000) })
const run = async () => {
  const loaded = event("loadeddata"), first = shown()
  video.src = "/video"
  await loaded
  const ms = performance.now() - began
  await first
  Object.assign(told, {duration: video.duration, first: {ms, ...await seen()}})
  for (const time of wanted.seeks) {
    const from = performance.now(), seeked = event("seeked"), next = shown()
    video.currentTime = time
    await seeked
    const ms = performance.now() - from
    await next
    told.seeks.push({time, ms, ...await seen()})
  }
  if (wanted.play_s) {
    await video.play()
    const from = performance.now(), start = video.currentTime
    await new Promise(done => setTimeout(done, wanted.play_s * 1000))
    const passed_s = (performance.now() - from) / 1000
    told.played = {passed_s, moved_s: video.currentTime - start, ...await seen()}
  }
}
run().catch(error => { told.error = String(error) }).finally(() => fetch("/told", {method: "POST", body: JSON.stringify(told)}))
</script>"""  # noqa: E501


class _Server(ThreadingHTTPServer):
    daemon_threads = True

    def __init__(self, video: Path, page: str) -> None:
        super().__init__(("127.0.0.1", 0), _Answer)
        self.video, self.page, self.sent = video, page.encode(), 0
        self.told: dict[str, Any] = {}
        self.done = threading.Event()

    def handle_error(self, *_: object) -> None:
        """Ignore errors: a browser closes its connection when it has buffered enough."""


class _Answer(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: _Server  # type: ignore[mutable-override]  # only used with _Server

    def log_message(self, *_: object) -> None:
        """Suppress request logging."""

    def do_GET(self) -> None:
        match self.path:
            case "/":
                self._answer(200, "text/html", len(self.server.page))
                self.wfile.write(self.server.page)
            case "/sent":
                said = str(self.server.sent).encode()
                self._answer(200, "application/json", len(said))
                self.wfile.write(said)
            case "/video":
                self._range()
            case _:
                self._answer(404, "text/plain", 0)

    def do_POST(self) -> None:
        self.server.told = json.loads(self.rfile.read(int(self.headers["content-length"])))
        self._answer(200, "text/plain", 0)
        self.server.done.set()

    def _answer(self, code: int, kind: str, size: int, **more: str) -> None:
        self.send_response(code)
        for name, value in {"content-type": kind, "content-length": str(size), **more}.items():
            self.send_header(name.replace("_", "-"), value)
        self.end_headers()

    def _range(self) -> None:
        size = self.server.video.stat().st_size
        first, _, last = self.headers.get("range", "bytes=0-").removeprefix("bytes=").partition("-")
        start, end = int(first), min(int(last or size - 1), size - 1) + 1
        told = f"bytes {start}-{end - 1}/{size}"
        self._answer(206, "video/mp4", end - start, accept_ranges="bytes", content_range=told)
        with self.server.video.open("rb") as file:
            file.seek(start)
            while start < end:
                count = self.wfile.write(file.read(min(end - start, _PIECE)))
                self.server.sent += count
                start += count


def _command(browser: str, url: str, folder: Path) -> list[str]:
    """Return the command that opens a URL in a browser with a fresh profile."""
    if browser == "MiniBrowser":
        (program,) = Path("/usr/lib").glob("*/webkit2gtk-4.1/MiniBrowser")
        return ["env", *(f"{name}={value}" for name, value in WEBKIT_SETTINGS.items()), str(program), url]
    if browser == "firefox-esr":
        write_firefox_profile(folder, _FIREFOX_SETTINGS)
        return [browser, "--headless", "--no-remote", "--profile", str(folder), url]
    return [browser, *_CHROMIUM_OPTIONS, f"--user-data-dir={folder}", url]


@contextmanager
def _started(command: Sequence[str], display: str | None) -> Iterator[None]:
    environment = dict(os.environ) | ({} if display is None else {"DISPLAY": display})
    silent = subprocess.DEVNULL
    process = subprocess.Popen(command, env=environment, stdin=silent, stdout=silent, stderr=silent)
    try:
        yield
    finally:
        process.terminate()
        with suppress(subprocess.TimeoutExpired):
            process.wait(10)
        process.kill()
        process.wait()


def watched(
    browser: str, video: Path, seeks: Sequence[float] = (), *, play_s: float = 0, display: str | None = None
) -> dict[str, Any]:
    """Return a browser's report on a video: the first frame, the frame after each seek, and the position after `play_s`
    seconds.

    Each entry has the elapsed time, the bytes read so far, the frame size and the frame as PNG. WebKit requires a
    display.
    """
    page = PAGE.replace("WANTED", json.dumps({"seeks": list(seeks), "play_s": play_s}))
    folder = Path(tempfile.mkdtemp(prefix="lucid-browser-"))
    with _Server(video, page) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            with _started(_command(browser, f"http://127.0.0.1:{server.server_port}/", folder), display):
                if not server.done.wait(ANSWER_S):
                    raise TimeoutError(
                        f"{browser} did not report within {ANSWER_S} s, after reading {server.sent} bytes"
                    )
        finally:
            server.shutdown()
            shutil.rmtree(folder, ignore_errors=True)
    for seen in (server.told.get("first"), *server.told["seeks"], server.told.get("played")):
        if seen:
            seen["picture"] = base64.b64decode(seen["picture"].partition(",")[2])
    return server.told
