"""Consent, receipts, stalls, pauses and grants, in real browser windows with real keys and clicks."""

import json
import os
import re
import signal
from contextlib import asynccontextmanager

import pytest
import trio

from node.sharing.input.input_stream import RESUME_S
from node.testbed.cli_runner import command
from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from tests.system.homes import Homes, typed
from tests.system.indicator import click_button, enabled_button, find_indicator, indicator
from tests.system.programs import program
from tests.system.rdp_guest import GuestScreen
from tests.system.waiting import awaited, within
from tests.system.windows import FREERDP, window_manager
from tests.windowed import windowed, xdotool

pytestmark = pytest.mark.system
GUEST, OWNER = 0, 1
LIVE = "document.body.dataset.stale === 'false' && lucid.newest > 0"
WATCH_SOCKET = """
const send = WebSocket.prototype.send
window.acks = []
WebSocket.prototype.send = function (message) {
  window.socket = this
  if (message[0] === "S".charCodeAt(0)) acks.push([document.hidden, message.length - 1])
  send.call(this, message)
}"""
"""Exposes the viewer's socket and its acknowledgements of frames, from its next message on."""


@asynccontextmanager
async def two_nodes(folder):
    homes = Homes(folder)
    homes.make([GUEST, OWNER])
    async with homes.daemon(GUEST) as guests_daemon, homes.daemon(OWNER):
        await homes.met([GUEST, OWNER])
        yield homes.path(OWNER), homes.path(GUEST), guests_daemon


@asynccontextmanager
async def visiting(guest, invitation, window, *options):
    async with program(guest, "connect", invitation, "--no-browser", *options) as visit:
        visit.url = (await visit.until("The desktop is at ")).split()[-1]
        await window.page.show(visit.url)
        yield visit


async def expose_socket(window):
    await window.page.run(WATCH_SOCKET)
    await window.until("Boolean(window.socket)")


async def send_as_modified_viewer(window, actions):
    """Send input that the viewer would hold back, and then a name, which shows when the input has arrived."""
    await expose_socket(window)
    for message in (f"I{json.dumps(actions)}", "Hmodified viewer"):
        await window.page.run(f"socket.send(new TextEncoder().encode({json.dumps(message)}))")


async def decline_policy(window, guest, invitation):
    async with visiting(guest, invitation, window) as visit:
        await window.until("$('policy').open")
        await window.click("#terms")
        await window.xdotool("key", "--delay", 300, "Escape", "Escape", "Escape", "Return", "space")
        await window.until("$('policy').open")
        await window.click("#decline")
        assert await visit.wait() == 1
        assert "has signed" not in visit.output


async def check_stall(window, daemon, received):
    daemon.signal(signal.SIGSTOP)
    try:
        await window.until("$('banner').textContent.includes('stale')")
        await window.xdotool("type", "held ")
        await window.until("lucid.heldInput")
    finally:
        daemon.signal(signal.SIGCONT)
    await window.until(LIVE)
    await awaited("the keys that were held back", lambda: received.read_text() == "before held ")


async def check_reconnect(window, received):
    """Drop keys that the viewer considers sent, break its connection, and check that it resends them."""
    await window.page.run("socket.send = () => { window.swallowed = (window.swallowed ?? 0) + 1 }")
    await window.xdotool("type", "lost ")
    await window.until("window.swallowed > 4")
    await window.page.run("socket.close()")
    await awaited("the keys that were sent again", lambda: received.read_text() == "before held lost ")
    await window.until(LIVE)


async def check_pause_blocks_input(window, owner, received):
    await typed(owner, "pause")
    await window.until("$('banner').textContent.includes('paused') && $('recorded').textContent === 'not recorded'")
    await window.xdotool("type", "unrecorded ")
    await typed(owner, "resume")
    await window.until(f"{LIVE} && !lucid.suspended")
    await window.continue_input("11 keys did not arrive")
    await window.until(f"{LIVE} && $('banner').hidden")
    await window.xdotool("type", "after")
    await awaited("the keys after the pause", lambda: received.read_text().endswith("after"))
    assert received.read_text() == "before held lost after"


async def check_minimised_signs_nothing(window):
    await window.page.run("acks.length = 0")
    await window.until("acks.some(([, length]) => length === 4)")
    frame = await window.xdotool("getactivewindow")
    await window.xdotool("windowminimize", frame)
    await window.until("acks.filter(([hidden]) => hidden).length > 2")
    assert await window.page.run("return acks.filter(([hidden, length]) => hidden && length === 4)") == []
    await window.xdotool("windowactivate", "--sync", frame)
    await window.until("!document.hidden && document.hasFocus()")


async def check_tab_in_the_background(window, url):
    """It stands for the hidden page from which Firefox makes a thumbnail."""
    opened = await window.page.devtools("Target.createTarget", url=url, background=True)

    async def has_loaded():
        return "Lucid" in (await window.page.devtools("Target.getTargetInfo", **opened))["targetInfo"]["title"]

    await awaited("the other tab", has_loaded)
    await window.page.run("acks.length = 0")
    await window.until(f"acks.length > 10 && {LIVE}")
    await window.xdotool("key", "ctrl+Tab")
    await window.until("$('state').textContent.includes('another tab')")
    await window.xdotool("key", "ctrl+w")
    await window.until("!document.hidden")
    await window.click("#here")
    await window.until(LIVE)


async def check_second_tab(window, url):
    # Not through the address bar: in a new tab, Chromium sometimes discards the first part of what is typed there.
    await window.page.run(f"open({json.dumps(url)}, '_blank', 'noopener')")
    await window.until("document.hidden")
    await window.until("$('state').textContent.includes('another tab')")
    await window.xdotool("key", "ctrl+w")
    await window.until("!document.hidden")
    await window.click("#here")
    await window.until(LIVE)


@pytest.mark.parametrize("kind", ["chromium", pytest.param("firefox", marks=pytest.mark.long)])
async def test_guest_signs_only_seen_frames_and_input_needs_live_video(folder, kind):
    received, policy = folder / "received", folder / "policy"
    received.touch()
    policy.write_text('[rights]\nmay = "keyboard, mouse"\nbegin = "keyboard, mouse"\n')
    terminal = ["-geometry", "200x60+0+0", "-e", f"stty -icanon; cat > {received}"]
    async with (
        two_nodes(folder) as (owner, guest, daemon),
        windowed(kind, {"dom.disable_beforeunload": True}) as window,  # the question would keep the second tab open
        virtual_display(640, 360) as display,
        child(["xterm", "-display", display, *terminal]),
        program(owner, "share", "--display", display, "--policy", str(policy)) as sharing,
    ):
        invitation = (await sharing.until("lucid-node connect ")).split()[-1]
        assert "may use: keyboard, mouse" in await sharing.until("Guests see this desktop")
        await decline_policy(window, guest, invitation)
        async with visiting(guest, invitation, window) as visit:
            await window.until("$('policy').open")
            assert "has connected" not in sharing.output
            await window.click("#agree")
            await window.until(LIVE)
            await expose_socket(window)
            await window.click("#session")
            await window.click("#rename")
            await window.until("$('naming').open")
            await window.xdotool("type", "Ann")
            await window.xdotool("key", "Return")
            assert "Ann" in await sharing.until("gives the name")
            await window.click("canvas", (300, 200))
            await window.xdotool("type", "before ")
            await awaited("the first keys", lambda: received.read_text() == "before ")
            await check_stall(window, daemon, received)
            await check_reconnect(window, received)
            await check_pause_blocks_input(window, owner, received)
            await check_minimised_signs_nothing(window)
            if kind == "chromium":  # only its driver opens a tab in the background
                await check_tab_in_the_background(window, visit.url)
            await check_second_tab(window, visit.url)
            await window.until("lucid.fileBytes > 0 && !$('evidence-problem').textContent")
            assert await sharing.interrupt() == 0
        (seen,) = (await typed(owner, "verify", "last", "--seen"))["seen"].values()
        assert seen["same"] == seen["signed"] > 0


async def test_guest_cannot_gain_rights_through_owners_terminal(folder):
    log = folder / "terminal"
    log.touch()

    async def shown(pattern, count=1):
        with within(lambda: f"the terminal never showed {pattern}: {log.read_text()}"):
            while len(matches := re.findall(pattern, log.read_text(errors="replace"))) < count:
                await trio.sleep(0.1)
        return matches[-1]

    async with (
        two_nodes(folder) as (owner, guest, _),
        windowed("chromium") as window,
        virtual_display(640, 360) as display,
        window_manager(display),
    ):
        sharing = command(owner, ["share", "--display", display, "--admit", "auto"])
        words = " ".join(one for one in sharing if one != "--json")
        shell = ["script", "-qfc", f"echo pid $$; exec {words}", str(log)]
        async with child(["xterm", "-display", display, "-maximized", "-e", *shell]):
            pid, invitation = int(await shown(r"pid (\d+)")), await shown(r"lucid-node connect (\S+)\s")
            await shown("lists the commands")
            await xdotool(display, "type", "allow\n")
            await shown(r"keyboard, mouse\? \[y/N\]")
            await xdotool(display, "type", "y\n")
            async with visiting(guest, invitation, window):
                await window.until(f"{LIVE} && lucid.allowed.length === 2")
                await window.click("canvas", (300, 200))
                await window.xdotool("type", "--delay", 0, "allow copy\n")
                code = await shown(r"Type (\d+) to confirm")
                await window.until("$('banner').textContent.includes('answering a question')")
                await send_as_modified_viewer(window, [["t", f"{code}\n"]])
                await shown("gives the name")
                await xdotool(display, "type", "y\n")
                await shown("nothing was granted")
                assert "Guests may use: copy" not in log.read_text()
                await xdotool(display, "type", "allow copy\n")
                await xdotool(display, "type", await shown(r"Type (\d+) to confirm", 2) + "\n")
                await window.until("lucid.allowed.join() === 'copy,keyboard,mouse'")
            os.kill(pid, signal.SIGINT)
            await shown("To verify it")


async def test_indicator_accepts_clicks_from_owner_but_not_guest(folder):
    async with (
        two_nodes(folder) as (owner, guest, _),
        windowed("chromium") as window,
        virtual_display(640, 360) as display,
        child(["xterm", "-display", display, "-geometry", "200x60+0+0"]),
        program(owner, "share", "--display", display) as sharing,
    ):
        hotkey = await sharing.until("Ctrl+")
        invitation = (await sharing.until("lucid-node connect ")).split()[-1]
        assert find_indicator(display) is None
        async with visiting(guest, invitation, window) as visit:
            await window.until(f"{LIVE} && !$('mouse').hidden")
            await window.click("#mouse")
            await click_button(display, "allow")
            alone = "may use: mouse. Other guests may use: nothing."
            await sharing.until(alone)
            await window.until("lucid.allowed.join() === 'mouse' && $('mouse').hidden")
            await window.click("#keyboard")
            await window.click("canvas", await enabled_button(display, "once"))
            await window.until("$('banner').textContent.includes('answering a question')")
            await indicator(display, lambda panel: {"allow", "once"} & panel.buttons.keys() == {"allow"})
            x, y = await enabled_button(display, "allow")
            click = [["m", x, y], ["b", 1, True, ""], ["b", 1, False, ""]]
            await send_as_modified_viewer(window, click)
            await sharing.until("gives the name")
            await click_button(display, "deny")
            assert await sharing.until("may use") == alone
            await window.until("$('banner').hidden && lucid.allowed.join() === 'mouse'")
            await xdotool(display, "key", hotkey.split()[0])
            assert await sharing.until("Guests may use") == "Guests may use: nothing."
            await click_button(display, "stop")
            assert (await sharing.wait(), await visit.wait()) == (0, 1)


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        (("--rdp", "--fresh", "1280x720"), "sets the desktop's size"),
        (("--rdp", "--monitor", "1"), "whole desktop"),
        (("--files", "x", "--policy", "POLICY"), "no file transfers"),
    ],
)
async def test_conflicting_share_options_are_rejected(folder, options, cause):
    (policy := folder / "policy").write_text('[rights]\nmay = "mouse"\n')
    homes = Homes(folder)
    homes.make([0])
    words = [str(policy) if one == "POLICY" else one for one in options]
    done = await trio.run_process(command(homes.path(0), ["share", *words]), check=False, capture_stderr=True)
    assert (done.returncode, cause in done.stderr.decode()) == (2, True)


async def test_share_applies_frame_rate_and_audit_settings(folder):
    homes = Homes(folder)
    homes.make([0])
    homes.set(0, "[record]\nfps = 15\naudit = false\n")
    async with homes.daemon(0), virtual_display(320, 200) as display, child(["xterm", "-display", display]):
        await homes.until(0, lambda _reply: True)
        async with program(homes.path(0), "share", "--display", display) as sharing:
            await sharing.until("Guests see this desktop")
            await xdotool(display, "mousemove", 50, 50, "type", "secret")
            await sharing.type("allow")
            await sharing.until("Guests may use")
            assert await sharing.interrupt() == 0
        await typed(homes.path(0), "play", "last", "--stream", "audit", "--out", str(folder / "trail"))
        events = map(json.loads, (folder / "trail").read_text().splitlines())
        kinds = [event["k"] for event in events if "stream" not in event]  # a busy machine can leave a gap in the video
        assert kinds[:4] == ["start", "gap", "allow", "allow"]
        assert '"k":"key"' not in (folder / "trail").read_text()
        await typed(homes.path(0), "export", "last", "--out", str(folder / "bundle"))
        assert b"15 fps" in (folder / "bundle").read_bytes()


async def test_pause_disconnects_rdp_client_and_reports_reason(folder, walls):
    async with (
        two_nodes(folder) as (owner, guest, _),
        virtual_display(1100, 800) as display,
        window_manager(display),
        program(owner, "share", "--rdp", "--allow", "keyboard", HOME=str(folder)) as sharing,
    ):
        invitation = (await sharing.until("lucid-node connect ")).split()[-1]
        async with program(guest, "connect", invitation, "--rdp") as visit:
            freerdp, eyes = (await visit.until(f"{FREERDP} /v:")).split(), GuestScreen(display, folder)
            async with eyes.client(*freerdp):
                await typed(owner, "pause")
                await visit.until("paused the recording")
                await sharing.until("has disconnected.")
                await eyes.types(f"touch {folder}/unrecorded")
                await typed(owner, "resume")
                with within(lambda: "the client has not come back"):
                    while not (folder / "back").exists():
                        await eyes.types(f"touch {folder}/back")
                        with trio.move_on_after(RESUME_S + 2):  # its input resumes only after a pause in typing
                            await awaited("the command", (folder / "back").exists)
        assert not (folder / "unrecorded").exists()
