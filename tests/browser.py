"""Real browsers for tests, driven by W3C WebDriver: WebKitGTK, Chromium (which supports touch input) and Firefox.

WebKitGTK and Chromium each get their own display and a driver process. Firefox speaks WebDriver BiDi directly, and is
headless except in `tests.windowed`.
"""

import base64
import json
import os
import shutil
import tempfile
import urllib.error
import urllib.request
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, Final

import trio
from trio_websocket import WebSocketConnection

from node.virtual_desktops.x_server import virtual_display
from pipeline.child import Child, child
from tests.browser_evidence import Evidence, closed_browsers
from tests.reservations import free_port
from tests.system.waiting import PATIENCE_S, awaited, within
from tests.websocket_client import websocket

SIZE: Final = (1_200, 1_600)
UNREAD_DOWNLOADS: Final = Path(__file__).parents[1] / ".run" / "downloads"
"""For a test that does not look at its downloads. Git ignores the folder."""
START_S: Final = PATIENCE_S
EVIDENCE_S: Final = 30
"""The time for a screenshot after a failure. A cancelled test has only twice as long to end (tests/alarm.py)."""
BY_ID: Final = "const $ = id => document.getElementById(id);"
"""A prefix for scripts that look up elements."""
CONTROL: Final = "\ue009"
SHIFT: Final = "\ue008"
INSERT: Final = "\ue016"
_FRAME: Final = "document.querySelector('lucid-page')?.shadowRoot?.querySelector('iframe')"
"""Finds the frame in which the auditor's page shows everything."""
_AIM: Final = """
const find = () => [...document.querySelectorAll(selector)].find(one =>
  one.checkVisibility() && !one.disabled && (!label || one.innerText.trim().split("\\n")[0] === label))
const target = find()
if (!target || document.readyState !== "complete") return null
const aim = () => {
  const box = target.getClientRects()[0]
  const point = box && [box.x + across * box.width, box.y + box.height / 2].map(Math.floor)
  return point && target.contains(document.elementFromPoint(...point)) ? point : null
}
if (!aim()) target.scrollIntoView({block: "center"})
const point = aim()
if (!point) return null

window.pendingPress?.abort()
const {signal} = window.pendingPress = new AbortController()
// If the page moves before the click arrives, nothing else may receive it.
for (const kind of ["pointerdown", "mousedown", "click"]) addEventListener(kind, event => {
  if (find()?.contains(event.target)) return
  event.preventDefault()
  event.stopImmediatePropagation()
}, {capture: true, signal})
// This runs after live.js, which rejects a click just after an update, and before the element's own listeners.
document.addEventListener("click", event => {
  if (event.defaultPrevented) return
  window.pendingPress.abort()
  delete window.pendingPress
}, {capture: true, signal})
return point"""
"""Returns the position at which to click an element, if any, and keeps `pendingPress` until it accepts a click."""
WEBKIT_SETTINGS: Final = {
    "WEBKIT_DISABLE_SANDBOX_THIS_IS_DANGEROUS": "1",  # tests run as root, sometimes without user namespaces
    "WEBKIT_DISABLE_COMPOSITING_MODE": "1",  # there is no GPU
    "GSETTINGS_BACKEND": "memory",
    "NO_AT_BRIDGE": "1",
}
# Both browsers call their vendors' services in the background, and no set of switches stops them all. Without a
# resolver they can reach nothing but loopback (tests/system/test_outside.py).
CHROMIUM_OFFLINE: Final = (
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*, EXCLUDE localhost",
    "--no-proxy-server",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-features=MediaRouter",  # it searches the local network for screens
)
_FIREFOX_OFFLINE: Final = {
    "network.dns.disabled": True,
    "network.trr.mode": 5,  # no DNS over HTTPS
    "network.proxy.type": 0,
    "network.captive-portal-service.enabled": False,
    "network.connectivity-service.enabled": False,
    "datareporting.policy.dataSubmissionEnabled": False,
}
_FIREFOX_CAPABILITIES: Final = {"alwaysMatch": {"unhandledPromptBehavior": {"default": "ignore"}}}
"""Leaves a page's questions open, as for a user. By default, Firefox 153 answers them itself and leaves the page."""
_FIREFOX_CACHES: Final = Path(__file__).parents[1] / ".run" / "firefox"
_FIREFOX_LEAN: Final = {
    # Features of the browser that no page can observe, and that cost CPU time at every start.
    "dom.ipc.processPrelaunch.enabled": False,
    "browser.newtab.preload": False,
    "browser.newtabpage.enabled": False,
    "browser.pagethumbnails.capturing_disabled": True,
    "browser.translations.enable": False,
    "browser.ml.enable": False,
    "browser.urlbar.quicksuggest.enabled": False,
    "extensions.formautofill.addresses.supported": "off",
    "extensions.formautofill.creditCards.supported": "off",
    "extensions.webcompat.enabled": False,
    "app.normandy.enabled": False,
    "toolkit.telemetry.unified": False,
    "ui.caretBlinkTime": 0,
    "ui.prefersReducedMotion": 1,  # no spinner in the tab; a page could observe this one, but none of Lucid's does
}


def firefox_downloads(folder: Path) -> dict[str, object]:
    """Return the preferences with which Firefox saves downloads in a folder without showing its panel."""
    return {
        "browser.download.folderList": 2,
        "browser.download.dir": str(folder.absolute()),
        "browser.download.alwaysOpenPanel": False,
    }


async def downloaded(folder: Path, pattern: str) -> Path:
    """Wait for a complete download. Firefox keeps an empty file under its name until then."""
    files: list[Path] = await awaited(
        f"download of {pattern}", lambda: [one for one in folder.glob(pattern) if one.stat().st_size]
    )
    return files[0]


def write_firefox_profile(folder: Path, settings: Mapping[str, object] | None = None) -> None:
    """Write a new profile's preferences: the given settings, plus those that keep Firefox away from outside hosts."""
    chosen = {**_FIREFOX_LEAN, **(settings or {}), **_FIREFOX_OFFLINE}
    if str(chosen.get("network.proxy.socks")).startswith("file://"):  # a client of a private Tor network
        chosen["network.proxy.type"] = 1
    lines = [f"user_pref({json.dumps(name)}, {json.dumps(value)});\n" for name, value in chosen.items()]
    (folder / "user.js").write_text("".join(lines))


def _in_view(script: str) -> str:
    """Make a script's global names those of the auditor's frame, if the page has one.

    The frame is looked up for each script: ChromeDriver silently leaves a selected frame that is briefly missing.
    """
    return f"with ({_FRAME}?.contentWindow ?? Object.create(null)) {{{script}\n}}"


class Browser:
    """A WebDriver session."""

    def __init__(self, port: int) -> None:
        self._url = f"http://127.0.0.1:{port}"
        self._session = ""
        self._timeout_s = 60

    async def open(self, wanted: dict[str, Any]) -> None:
        """Start the browser as soon as its driver accepts connections."""
        # The driver's own limit of 30 s is too short for the accessibility scan on a busy machine.
        wanted = {"timeouts": {"script": self._timeout_s * 1_000}, **wanted}
        with trio.fail_after(START_S):
            while not self._session:
                try:
                    made = await self._ask("POST", "/session", {"capabilities": {"alwaysMatch": wanted}})
                    self._session = f"/session/{made['sessionId']}"
                except (urllib.error.URLError, ConnectionError):
                    await trio.sleep(0.1)

    async def close(self) -> None:
        """End the session."""
        await self._ask("DELETE", self._session)

    async def show(self, page: Path | str) -> None:
        """Open a file or a URL."""
        url = page if isinstance(page, str) else page.as_uri()
        await self._ask("POST", f"{self._session}/url", {"url": url})

    async def reload(self) -> None:
        """Reload the page."""
        await self._ask("POST", f"{self._session}/refresh", {})

    async def type(self, text: str) -> None:
        """Type a text. WebDriver uses private-use characters for keys that produce no text."""
        keys = [{"type": kind, "value": letter} for letter in text for kind in ("keyDown", "keyUp")]
        await self._act({"type": "key", "id": "keys", "actions": keys})

    async def shortcut(self, *keys: str) -> None:
        """Hold keys down in their order, and then release them."""
        down = [{"type": "keyDown", "value": key} for key in keys]
        up = [{"type": "keyUp", "value": key} for key in reversed(keys)]
        await self._act({"type": "key", "id": "keys", "actions": down + up})

    async def click(self, x: int, y: int, times: int = 1) -> None:
        """Click the primary button at a position on the page."""
        press: list[dict[str, Any]] = [{"type": "pointerDown", "button": 0}, {"type": "pointerUp", "button": 0}]
        again = [{"type": "pause", "duration": 50}, *press]
        way = [{"type": "pointerMove", "x": x, "y": y, "duration": 0}, *press, *again * (times - 1)]
        await self._act({"type": "pointer", "id": "mouse", "actions": way})

    async def press(
        self,
        selector: str = "main :is(a, button, label, summary)",
        *,
        label: str = "",
        across: float = 0.5,
        times: int = 1,
    ) -> None:
        """Click the first visible element that matches a CSS selector and whose first line is `label`, if given.

        Wait for the element, and repeat the click until it is accepted: a page that updates itself can move the
        element or reject the click. `across` is the horizontal position, as a fraction of the element's width.
        """
        aim = f"const [selector, label, across] = {json.dumps([selector, label, across])};{_AIM}"
        text = ""
        with within(lambda: f"no click on {label or selector!r} was accepted: {text!r}"):
            while True:
                if point := await self.run(aim):
                    await self.click(point[0], point[1], times)
                    if await self.run("return !window.pendingPress"):
                        return
                text = await self.text()
                await trio.sleep(0.1)

    async def touch(self, *fingers: list[tuple[int, int]], hold_ms: int = 0) -> None:
        """Touch the page with several fingers, move each along its path, and lift them."""
        hands = []
        for number, ((x, y), *way) in enumerate(fingers):
            down = [{"type": "pointerMove", "x": x, "y": y, "duration": 0}, {"type": "pointerDown", "button": 0}]
            moves = [{"type": "pointerMove", "x": x, "y": y, "duration": 50} for x, y in way]
            rest = [{"type": "pause", "duration": hold_ms}, {"type": "pointerUp", "button": 0}]
            hands.append(
                {
                    "type": "pointer",
                    "id": f"finger {number}",
                    "parameters": {"pointerType": "touch"},
                    "actions": down + moves + rest,
                }
            )
        await self._act(*hands)

    async def choose(self, field: str, *files: Path) -> None:
        """Select files in the input field with this CSS selector."""
        is_there = f"return !!document.querySelector({json.dumps(field)})"
        await awaited(f"field {field}", lambda: self.run(is_there))  # the auditor's page fills its frame after loading
        if frame := await self.run_outside(f"return {_FRAME}"):
            await self._ask("POST", f"{self._session}/frame", {"id": frame})
        element = await self._ask("POST", f"{self._session}/element", {"using": "css selector", "value": field})
        (name,) = element.values()
        text = "\n".join(map(str, files))
        await self._ask("POST", f"{self._session}/element/{name}/value", {"text": text})
        if frame:
            await self._ask("POST", f"{self._session}/frame", {"id": None})

    async def fill(self, form: str, /, **fields: str) -> None:
        """Click each named field of the form with this CSS selector and type over its text, or click a radio button."""
        for name, value in fields.items():
            await self.press(f"{form} [name={name}]:is(:not([type=radio]), [value={json.dumps(value)}])")
            if await self.run("return document.activeElement.type !== 'radio'"):
                await self.shortcut(CONTROL, "a")
                await self.type(value)

    async def send(self, action: str, /, **fields: str) -> None:
        """Fill in the form in <main> that has this action, and click its first button."""
        form = f"main form[action={json.dumps(action)}]"
        await self.fill(form, **fields)
        await self.press(f"{form} button")

    async def text(self) -> str:
        """Return the page's visible text, which is empty while a new page has no body yet."""
        return str(await self.run("return document.body?.innerText ?? ''"))

    async def says(self, words: str) -> None:
        """Wait until the page contains this text."""
        text = ""
        with within(lambda: f"the page does not contain {words!r}: {text!r}"):
            while words not in (text := await self.text()):
                await trio.sleep(0.1)

    async def picture(self) -> bytes:
        """Return a screenshot as PNG."""
        return base64.b64decode(await self._ask("GET", f"{self._session}/screenshot"))

    async def last_picture(self, _log: IO[bytes]) -> bytes:
        """Return a screenshot after a failure, and add the page's console to the log if it is not there yet."""
        self._timeout_s = EVIDENCE_S  # a request's thread cannot be cancelled
        return await self.picture()

    async def resize(self, width: int, height: int) -> None:
        """Set the size of the page's viewport. Requires Chromium."""
        size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        await self.devtools("Emulation.setDeviceMetricsOverride", **size)

    async def devtools(self, command: str, **parameters: Any) -> Any:
        """Run a command of the DevTools protocol and return its result (Chromium only)."""
        return await self._ask("POST", f"{self._session}/goog/cdp/execute", {"cmd": command, "params": parameters})

    async def print(self) -> bytes:
        """Print the page, and return it as PDF."""
        return base64.b64decode(await self._ask("POST", f"{self._session}/print", {}))

    async def emulate(self, scheme: str, media: str = "screen") -> None:
        """Apply the styles of a colour scheme, light or dark, and of a media type (Chromium only)."""
        wanted = {"media": media, "features": [{"name": "prefers-color-scheme", "value": scheme}]}
        await self.devtools("Emulation.setEmulatedMedia", **wanted)

    async def _act(self, *sources: dict[str, Any]) -> None:
        await self._ask("POST", f"{self._session}/actions", {"actions": sources})

    async def run(self, script: str) -> Any:
        """Run a script in the page, or in the frame of the auditor's page, and return its result."""
        return await self.run_outside(_in_view(script))

    async def run_outside(self, script: str) -> Any:
        """Run a script in the top document and return its result."""
        return await self._ask("POST", f"{self._session}/execute/sync", {"script": script, "args": []})

    async def _ask(self, method: str, path: str, body: Any = None) -> Any:
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(
            self._url + path, method=method, data=data, headers={"content-type": "application/json"}
        )

        def ask() -> Any:
            try:
                with urllib.request.urlopen(request, timeout=self._timeout_s) as answer:
                    return json.loads(answer.read())["value"]
            except urllib.error.HTTPError as error:
                error.add_note(error.read().decode(errors="replace"))
                raise

        return await trio.to_thread.run_sync(ask)


class Firefox(Browser):
    """A Firefox session over a direct WebDriver BiDi connection."""

    def __init__(self, connection: WebSocketConnection) -> None:
        self._connection, self._asked, self._tab = connection, 0, ""
        self._log: IO[bytes] | None = None

    async def open(self, wanted: dict[str, Any]) -> None:
        await self._tell("session.new", capabilities=wanted)
        self._tab = (await self._tell("browsingContext.getTree"))["contexts"][0]["context"]

    async def resize(self, width: int, height: int) -> None:
        await self._of_tab("browsingContext.setViewport", viewport={"width": width, "height": height})

    async def close(self) -> None:
        await self._tell("browser.close")

    async def show(self, page: Path | str) -> None:
        url = page if isinstance(page, str) else page.as_uri()
        await self._load("browsingContext.navigate", url=url)

    async def _load(self, method: str, **arguments: Any) -> None:
        """Navigate, and wait until the page has loaded.

        Firefox takes any `history.replaceState` for the end of a navigation, even one by the page that it is leaving.
        """
        await self._of_tab(method, wait="complete", **arguments)
        await awaited("loaded page", lambda: self._value_of("document.readyState === 'complete'"))

    async def preload(self, function: str) -> None:
        """Call a JavaScript function in every later page before its own scripts, as an extension can."""
        await self._tell("script.addPreloadScript", functionDeclaration=function)

    async def asks_before_leaving(self, leave: Callable[[], Awaitable[object]]) -> bool:
        """Close or reload the page with real input. Stay if the browser asks, or else wait for the new page."""
        question, load = events = "browsingContext.userPromptOpened", "browsingContext.load"
        await self._tell("session.subscribe", events=events)
        await leave()
        with within(lambda: "the browser has neither asked nor loaded a page"):
            while (event := json.loads(await self._connection.get_message()).get("method")) not in {question, load}:
                pass
        if event == question:
            await self._of_tab("browsingContext.handleUserPrompt", accept=False)
        await self._tell("session.unsubscribe", events=events)
        return event == question

    async def text_without_scripts(self) -> str:
        """Return the visible text of a page in which JavaScript is off."""
        return str(await self._value_of("document.body.innerText"))

    async def _value_of(self, expression: str) -> Any:
        """Return a BiDi value. Unlike `run`, this needs no promise, which never settles if JavaScript is off."""
        target = {"context": self._tab}
        said = await self._tell("script.evaluate", expression=expression, target=target, awaitPromise=False)
        return said["result"]["value"]

    async def reload(self) -> None:
        await self._load("browsingContext.reload")

    async def choose(self, field: str, *files: Path) -> None:
        view = f"{_FRAME}?.contentWindow ?? window"
        context = (await self._value_of(view))["context"]
        nodes = await self._tell(
            "browsingContext.locateNodes", context=context, locator={"type": "css", "value": field}
        )
        await self._tell("input.setFiles", context=context, element=nodes["nodes"][0], files=list(map(str, files)))

    async def print(self) -> bytes:
        return base64.b64decode((await self._of_tab("browsingContext.print"))["data"])

    async def picture(self) -> bytes:
        return base64.b64decode((await self._of_tab("browsingContext.captureScreenshot"))["data"])

    async def last_picture(self, log: IO[bytes]) -> bytes:
        self._log = log
        await self._tell("session.subscribe", events=["log.entryAdded"])  # Firefox then sends the page's past entries
        return await self.picture()

    async def run_outside(self, script: str) -> Any:
        answer = f"(async () => {{{script}\n}})().then(found => JSON.stringify(found ?? null))"
        said = await self._tell(
            "script.evaluate", expression=answer, target={"context": self._tab}, awaitPromise=True, userActivation=True
        )
        if said["type"] != "success":
            raise RuntimeError(said["exceptionDetails"]["text"])
        return json.loads(said["result"]["value"])

    async def _act(self, *sources: dict[str, Any]) -> None:
        await self._of_tab("input.performActions", actions=sources)

    async def _of_tab(self, method: str, **arguments: Any) -> Any:
        return await self._tell(method, context=self._tab, **arguments)

    async def _tell(self, method: str, **arguments: Any) -> Any:
        self._asked += 1
        await self._connection.send_message(json.dumps({"id": self._asked, "method": method, "params": arguments}))
        while (said := json.loads(await self._connection.get_message())).get("id") != self._asked:
            if self._log and said.get("method") == "log.entryAdded":
                self._log.write("{level}: {text}\n".format_map(said["params"]).encode(errors="replace"))
        if "error" in said:
            raise RuntimeError(f"{method}: {said['error']}: {said['message']}")
        return said["result"]


def _webkit() -> tuple[list[str], dict[str, Any]]:
    (program,) = Path("/usr/lib").glob("*/webkit2gtk-4.1/MiniBrowser")
    options = {"binary": str(program), "args": ["--automation", "--enable-write-console-messages-to-stdout=true"]}
    return ["WebKitWebDriver", "--host=127.0.0.1"], {
        "browserName": "MiniBrowser",
        "webkitgtk:browserOptions": options,
    }


def _chromium(downloads: Path, *, has_toolbar: bool) -> tuple[list[str], dict[str, Any]]:
    options = {
        "prefs": {"download.default_directory": str(downloads), "savefile.default_directory": str(downloads)},
        "args": [
            "--no-sandbox",
            "--disable-gpu",
            "--window-size=1200,900",
            "--animation-duration-scale=0",  # of the browser's own controls
            "--wm-window-animations-disabled",
            *([] if has_toolbar else ["--app=data:,"]),
            *CHROMIUM_OFFLINE,
        ],
    }
    return ["chromedriver", "--enable-chrome-logs"], {"browserName": "chrome", "goog:chromeOptions": options}


@dataclass
class _Program:
    """The process of a browser or its driver, and what a failed test keeps of it."""

    process: Child
    log: IO[bytes]
    screenshot: bytes = b""

    @asynccontextmanager
    async def session(self, made: Browser, wanted: dict[str, Any]) -> AsyncIterator[None]:
        await made.open(wanted)
        try:
            yield
        except BaseException:  # a timeout, or a failure in another task, arrives as a cancellation
            try:
                with trio.fail_after(EVIDENCE_S, shield=True):
                    self.screenshot = await made.last_picture(self.log)
            except Exception as error:  # it must not replace the test's own failure
                self.log.write(f"no screenshot: {error!r}\n".encode())
            raise
        finally:
            with trio.move_on_after(10, shield=True):
                await made.close()


@asynccontextmanager
async def _running(kind: str, command: list[str]) -> AsyncIterator[_Program]:
    with tempfile.TemporaryFile("a+b", buffering=0) as log:
        async with child(command, stdout=(number := log.fileno()), stderr=number) as process:
            program = _Program(process, log)
            try:
                yield program
            finally:
                text = os.pread(number, os.fstat(number).st_size, 0)  # the browser shares the file's position
                closed_browsers.append(Evidence(kind, text, program.screenshot))


@asynccontextmanager
async def browser(kind: str = "webkit", downloads: Path = UNREAD_DOWNLOADS) -> AsyncIterator[Browser]:
    """Run webkit, firefox or chromium during the block. Firefox and Chromium save their downloads in `downloads`."""
    if kind == "firefox":
        async with firefox(settings=firefox_downloads(downloads)) as made:
            yield made
        return
    async with virtual_display(*SIZE) as display, driven(kind, display, downloads, has_toolbar=False) as made:
        yield made


@asynccontextmanager
async def driven(
    kind: str, display: str, downloads: Path = UNREAD_DOWNLOADS, *, has_toolbar: bool = True
) -> AsyncIterator[Browser]:
    """Run WebKit or Chromium in a window on the given display.

    Drawing Chromium's toolbar and tabs takes as much CPU time as loading a page, and more if the server is slow.
    """
    driver, wanted = _webkit() if kind == "webkit" else _chromium(downloads.absolute(), has_toolbar=has_toolbar)
    port = free_port()
    settings = [f"{key}={value}" for key, value in {**WEBKIT_SETTINGS, "DISPLAY": display}.items()]
    made = Browser(port)
    async with _running(kind, ["env", *settings, *driver, f"--port={port}"]) as program, program.session(made, wanted):
        yield made


@asynccontextmanager
async def _firefox_session(
    profile: Path, display: str = "", *, exits_by_itself: bool = False
) -> AsyncIterator[Firefox]:
    path = profile / "WebDriverBiDiServer.json"
    program = ["env", f"DISPLAY={display}", "firefox-esr"] if display else ["firefox-esr", "--headless"]
    command = [*program, "--no-remote", "--profile", str(profile), "--remote-debugging-port", "0"]
    async with _running("firefox", [*command, "about:blank"]) as running:
        await awaited("Firefox", lambda: path.exists() and path.read_text().endswith("}"), START_S)
        port = json.loads(path.read_text())["ws_port"]
        async with (
            websocket(f"ws://127.0.0.1:{port}/session", outlasts_cancellation=True) as way,
            running.session(made := Firefox(way), _FIREFOX_CAPABILITIES),
        ):
            yield made
        if exits_by_itself:
            with within(lambda: "Firefox has not exited"):
                await running.process.wait()


async def _firefox_startup_cache() -> Path:
    """Return the part of a profile in which Firefox keeps its own compiled scripts. It is made once for each build.

    It saves a quarter of the CPU time of a start, and holds no preferences and nothing of any page.
    """
    build = await trio.Path(shutil.which("firefox-esr") or "firefox-esr").stat()
    cache = _FIREFOX_CACHES / f"{build.st_size}-{build.st_mtime_ns}"
    if not cache.exists():
        with tempfile.TemporaryDirectory(prefix="lf-", ignore_cleanup_errors=True) as name:
            write_firefox_profile(profile := Path(name))
            async with _firefox_session(profile, exits_by_itself=True):  # it writes the rest of the cache on exit
                await awaited("script cache of Firefox", (profile / "startupCache" / "scriptCache.bin").exists)
            draft = _FIREFOX_CACHES / profile.name
            shutil.copytree(profile / "startupCache", draft / "startupCache")
            shutil.copy(profile / "compatibility.ini", draft)  # without it, Firefox discards the cache
        try:
            draft.rename(cache)
        except OSError:  # another worker was faster
            shutil.rmtree(draft)
    return cache


@asynccontextmanager
async def firefox(display: str = "", settings: Mapping[str, object] | None = None) -> AsyncIterator[Browser]:
    """Run Firefox with these preferences in a window on the given display, or headless."""
    with tempfile.TemporaryDirectory(prefix="lf-", ignore_cleanup_errors=True) as profile:
        shutil.copytree(await _firefox_startup_cache(), profile, dirs_exist_ok=True)
        write_firefox_profile(Path(profile), settings)
        async with _firefox_session(Path(profile), display) as made:
            if not display:
                await made.resize(*SIZE)
            yield made
