"""An owner with Orca and no mouse admits a guest, who types Korean in Firefox on a slow link, and revokes a right."""

import json
import os
import re
import signal
import subprocess
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

import pytest
import trio

from node.alerts import notification_bus
from node.home.data_directory import Home
from node.sharing.indicator.notification import Announcements
from node.virtual_desktops.x_server import virtual_display
from node.web.accounts import Accounts
from pipeline.child import child
from tests.bench.line import line
from tests.reservations import free_port
from tests.system.homes import Homes
from tests.system.indicator import find_indicator
from tests.system.input_methods import KEYS, ROUNDS, TEXT, input_method
from tests.system.notifications import SERVER, busctl, private_bus
from tests.system.programs import program
from tests.system.waiting import awaited, within
from tests.system.windows import window_manager
from tests.windowed import REAL_FOCUS, windowed

pytestmark = [pytest.mark.system, pytest.mark.long]

GUEST, OWNER = 0, 1
NOTIFICATION_SERVER = "/usr/lib/mate-notification-daemon/mate-notification-daemon"
NEW_FOCUS = "return document.activeElement === left ? '' : document.activeElement.innerText.trim()"
SILENCE_S = 15
LICENSE = Path(__file__).parents[2] / "LICENSE"
SCROLLS = f'while :; do while read -r line; do echo "$line"; sleep 0.1; done < {LICENSE}; done'


class Speech:
    """What Orca says, according to its log."""

    def __init__(self):
        self.sentences, self._heard = [], 0

    async def follow(self, log):
        pending = b""
        async for data in log:
            *lines, pending = (pending + data).split(b"\n")
            self.sentences += re.findall(r"SPEECH OUTPUT: '(.*?)' ?\[?\{", b"\n".join(lines).decode(errors="replace"))

    def has_said(self, words):
        """Return whether the words were said since the last that were found."""
        for number in range(self._heard, len(self.sentences)):
            if words in self.sentences[number]:
                self._heard = number + 1
                return True
        return False

    async def says(self, words):
        with within(lambda: f"Orca has not said {words!r}, but {self.sentences[self._heard :]}"):
            while not self.has_said(words):
                await trio.sleep(0.1)

    async def tab_to(self, window, words, key="Tab"):
        """Press a key until Orca says these words about the control that has the focus.

        Orca lags on a busy machine, so its latest sentence can be about the control before. It also skips a control
        that gets the focus just after the page does.
        """
        for _ in range(40):
            self._heard = len(self.sentences)
            await window.page.run("window.left = document.activeElement")
            await window.xdotool("key", key)
            name = ""
            with trio.move_on_after(SILENCE_S):
                while not (name and any(name in sentence for sentence in self.sentences[self._heard :])):
                    await trio.sleep(0.1)
                    name = await window.page.run(NEW_FOCUS)
            if name and words.startswith(name) and self.has_said(words):
                return
        raise AssertionError(f"Orca never said {words!r}: {self.sentences}")


@asynccontextmanager
async def process_group(*command, **options):
    process = await trio.lowlevel.open_process(["env", "PATH=/usr/bin:/bin", *command], process_group=0, **options)
    try:
        yield
    finally:
        os.killpg(process.pid, signal.SIGKILL)
        with trio.CancelScope(shield=True):
            await process.wait()


@asynccontextmanager
async def desktop_with_orca(folder, monkeypatch):
    """Yield Firefox on a desktop that has Orca and MATE's notifications, and Orca's speech."""
    folder.mkdir(mode=0o700)
    (folder / "services").mkdir()
    for variable in ("XDG_RUNTIME_DIR", "XDG_DATA_HOME"):
        monkeypatch.setenv(variable, str(folder))
    monkeypatch.setenv("GSETTINGS_BACKEND", "memory")
    monkeypatch.setenv("GNOME_ACCESSIBILITY", "1")
    monkeypatch.setenv("SPEECHD_ADDRESS", f"unix_socket:{folder}/no-speakers")
    monkeypatch.setenv("SPEECHD_CMD", "/bin/false")
    for variable in ("DISPLAY", "NO_AT_BRIDGE"):
        monkeypatch.delenv(variable, raising=False)
    async with private_bus(folder, monkeypatch), AsyncExitStack() as stack:
        await stack.enter_async_context(process_group("/usr/libexec/at-spi-bus-launcher", "--launch-immediately"))
        await awaited("accessibility bus", lambda: busctl("status", "org.a11y.Bus"))
        window = await stack.enter_async_context(windowed("firefox", REAL_FOCUS))
        monkeypatch.setenv("DISPLAY", window.display)
        # The server exits when it is idle, and the bus starts it again.
        start = f"/usr/bin/env DISPLAY={window.display} XAUTHORITY={os.environ['XAUTHORITY']} {NOTIFICATION_SERVER}"
        (folder / f"services/{SERVER[0]}.service").write_text(f"[D-BUS Service]\nName={SERVER[0]}\nExec={start}\n")
        reading, writing = os.openpty()  # Orca writes its log by lines only to a terminal
        stack.callback(os.close, writing)
        log, speech = await stack.enter_async_context(trio.lowlevel.FdStream(reading)), Speech()
        orca = process_group("orca", "--debug-file", os.ttyname(writing), stdout=subprocess.DEVNULL)
        async with orca, trio.open_nursery() as nursery:
            nursery.start_soon(speech.follow, log)
            await speech.says("Screen reader on")
            yield window, speech
            nursery.cancel_scope.cancel()


async def process_of(name, *options):
    bus = "org.freedesktop.DBus", "/org/freedesktop/DBus", "org.freedesktop.DBus"
    reply = await busctl(*options, "call", *bus, "GetConnectionUnixProcessID", "s", name)
    return json.loads(reply)["data"][0] if reply else None


async def test_orca_reads_the_notification_for_which_the_server_starts(folder, monkeypatch):
    monkeypatch.setattr(notification_bus, "SERVER_START_S", 10 * notification_bus.SERVER_START_S)  # for a busy machine
    async with desktop_with_orca(folder / "owner", monkeypatch) as (_, speech), trio.open_nursery() as nursery:
        address = json.loads(await busctl("call", "org.a11y.Bus", "/org/a11y/bus", "org.a11y.Bus", "GetAddress"))
        registry = await process_of("org.a11y.atspi.Registry", f"--address={address['data'][0]}")
        announcements = Announcements(on_stop=lambda: None)
        nursery.start_soon(announcements.show)
        for text in ("The first start.", "A start after the server has exited."):
            os.kill(registry, signal.SIGSTOP)  # it is busy until just after the server has started
            announcements.add("news", "Lucid", text)
            server = await awaited("the server", lambda: process_of(SERVER[0]))
            await trio.sleep(0.1)
            os.kill(registry, signal.SIGCONT)
            await speech.says(text)
            os.kill(server, signal.SIGTERM)
            while await process_of(SERVER[0]):
                await trio.sleep(0.05)
        nursery.cancel_scope.cancel()


@pytest.mark.timeout(1200)
async def test_blind_owner_hosts_a_guest_who_types_korean_at_one_megabit(folder, monkeypatch):
    homes, port, received = Homes(folder), free_port(), folder / "received"
    received.touch()
    homes.make([GUEST, OWNER])
    homes.set(OWNER, f'[web]\nlisten = "127.0.0.1:{port}"\n')
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        owner, speech = await enter(desktop_with_orca(folder / "owner", monkeypatch))
        shared = await enter(virtual_display(1280, 720))
        # Without a window manager the focus follows the pointer, and a late click after that stops the guest's input.
        await enter(window_manager(shared))
        xterm = ["env", "LC_ALL=C.UTF-8", "xterm", "-display", shared, "-geometry"]
        await enter(child([*xterm, "200x40+0+0", "-e", SCROLLS]))
        await enter(child([*xterm, "200x12+0+540", "-e", f"stty -icanon; cat > {received}"]))
        for node in (GUEST, OWNER):
            await enter(homes.daemon(node))
        await homes.met([GUEST, OWNER])
        link = Accounts(Home(homes.path(OWNER)).web).create_link("operator")
        await owner.page.show(f"http://127.0.0.1:{port}/link/{link}")
        await owner.page.press(label="Sign in")
        await owner.until("location.pathname === '/' && document.readyState === 'complete'")

        sharing = await enter(program(homes.path(OWNER), "share", "--display", shared, "--admit", "ask"))
        invitation = (await sharing.until("lucid-node connect ")).split()[-1]
        await speech.says("Lucid is recording this session from now on.")
        visiting = await enter(program(homes.path(GUEST), "connect", invitation, "--no-browser"))
        viewer = urlsplit((await visiting.until("The desktop is at ")).split()[-1])
        slow = await enter(line(partial(trio.open_tcp_stream, viewer.hostname, viewer.port), 300, 1))
        switch_to_korean = await enter(input_method("ibus", folder, monkeypatch))
        guest = await enter(
            windowed("firefox", REAL_FOCUS | {"network.socket.forcePort": f"{viewer.port}={slow.port}"})
        )
        await guest.page.show(viewer.geturl())
        await speech.says("Admit ")

        await owner.page.show(f"http://127.0.0.1:{port}/remote")
        await speech.says("Live now · Lucid")
        await owner.xdotool("key", "F6")  # from the address bar to the page
        await speech.tab_to(owner, "Admit with control push button")
        assert "control" not in find_indicator(shared).buttons
        await owner.xdotool("key", "Return")
        await sharing.until("may use: keyboard, mouse.")
        await speech.says("has connected.")

        await guest.until("document.querySelector('canvas').width === 1280")

        async def composes():
            await guest.click("canvas", (600, 620))
            await trio.run_process(switch_to_korean, check=False, capture_stderr=True)
            await guest.xdotool("sleep", 0.5, "type", "--delay", 200, "rk ")
            await trio.sleep(2)
            return "가 " in received.read_text()

        await awaited("Korean", composes)
        await guest.xdotool("type", "--delay", 200, f"0{KEYS * ROUNDS}1")
        await awaited("the last key", lambda: received.read_bytes().endswith(b"1"))
        assert received.read_text().partition("0")[2] == f"{TEXT * ROUNDS}1"

        await speech.tab_to(owner, "Keyboard")
        await owner.xdotool("key", "space")
        await sharing.until("may use: mouse.")
        await speech.says("off")
        await guest.click("#chat")
        await guest.click("#chat-text")
        for text in ("1", "2"):  # the second notification appears while the first is still open
            await guest.xdotool("key", text, "Return")
            await speech.says(f"writes: {text}")
        await visiting.interrupt()
        await speech.says("has disconnected.")
        await speech.tab_to(owner, "Stop sharing", "shift+Tab")
        await owner.xdotool("key", "Return")
        await speech.says("The recording has ended.")
        assert await sharing.wait() == 0
        assert [sentence for sentence in speech.sentences if "not responding" in sentence] == []
