"""Sharing a fresh desktop over RDP: stock Remmina and xfreerdp on a separate display, two nodes, and the owner's
xrdp.
"""

import sys
import tempfile
from pathlib import Path

import pytest
import trio

from node.network_spec.network_file import Carrier
from node.sharing.clipboards.x11_clipboard import X11Clipboard
from node.testbed.devnet import devnet
from node.virtual_desktops.x_server import virtual_display
from tests.costs import ROOT
from tests.system.homes import connected, typed
from tests.system.programs import Program, program
from tests.system.rdp_guest import GuestScreen
from tests.system.waiting import awaited
from tests.system.windows import FREERDP, window_manager

pytestmark = pytest.mark.system

CLICK = b"\x1b[M "
"""The start of the escape sequence with which a terminal reports a click."""
TAKES = "stty -icanon; printf '\\033[?1000h'; cat > {}"
ANSWERS = """
import os, sys
from pathlib import Path
import trio
from node.sharing.clipboards.x11_clipboard import X11Clipboard
async def main():
    here = X11Clipboard(os.environ["DISPLAY"])
    Path(sys.argv[1]).touch()
    async with trio.open_nursery() as nursery:
        def pasted(text):
            nursery.start_soon(here.put, f"{text}, und zurück")
        await here.watch(lambda: True, pasted)
trio.run(main)
"""


async def check_clipboard(display: str, folder: Path, sharing: Program) -> None:
    """Check that text copied by the guest reaches a program on the desktop, and that its reply comes back."""
    came = list[str]()
    own = await trio.to_thread.run_sync(X11Clipboard, display)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(own.watch, lambda: True, came.append)
        await own.put("not allowed")
        await GuestScreen(display, folder).types(f"touch {folder}/copied")  # the copy must arrive before the right
        await awaited("keys after the copy", (folder / "copied").exists)
        for right in ("paste", "copy"):
            await sharing.type(f"allow {right}")
            await sharing.until("Guests may use: ")
        await awaited("fetch of the discarded text", lambda: not own._is_unfetched)
        await own.put("Grüße")
        await awaited("answer", lambda: came)
        assert came == ["Grüße, und zurück"]
        nursery.cancel_scope.cancel()
    own.close()


async def check_keyboard_returns_after_a_pause(eyes, sharing, visiting, received):
    async def go_on_typing():
        while not has_noticed.is_set():
            await eyes.xdotool("type", "zzzzzzzz")

    await visiting.until("You may use: copy, mouse, paste.")
    has_noticed = trio.Event()
    await eyes.xdotool("type", "zzzzzzzz")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(go_on_typing)
        await sharing.type("allow keyboard")
        await visiting.until("some of it may be missing")
        has_noticed.set()
    await visiting.until("You may use: copy, keyboard")
    await eyes.xdotool("type", "again")
    await awaited("key after the pause", lambda: received.read_bytes().endswith(b"again"))
    assert b"zz" not in received.read_bytes()


async def check_second_guest_refused(sharing: Program, other: Path) -> None:
    """Check that a second guest's RDP client is refused. A browser would be accepted."""
    await sharing.type("invite")
    invitation = (await sharing.until("lucid-node connect ")).split()[-1]
    async with program(other, "connect", invitation, "--rdp") as visiting:
        host, _, port = (await visiting.until(f"{FREERDP} /v:")).split()[1][3:].partition(":")
        async with await trio.open_tcp_stream(host, int(port)):
            assert await visiting.wait() == 1


async def test_rdp_session_enforces_rights_and_records_guest_signature(
    walls: None,
) -> None:
    with tempfile.TemporaryDirectory(prefix="rd-") as name:
        folder = Path(name)
        taking, answering, received = (folder / one for one in ("take", "answer", "received"))
        taking.write_text(TAKES.format(received))
        answering.write_text(ANSWERS)
        async with (
            devnet(folder / "net", 3, Carrier.LOOPBACK) as net,
            virtual_display(1100, 800) as display,
            window_manager(display),
        ):
            await connected(net)
            owner, guest = net.nodes[1], net.nodes[2]
            eyes = GuestScreen(display, folder)
            # The desktop has its own /tmp, where both this directory and the checkout may be.
            words = "share", "--rdp", "--allow", "keyboard", "--files", str(ROOT)
            async with program(owner.home.path, *words, HOME=name) as sharing:
                invitation = (await sharing.until("lucid-node connect ")).split()[-1]
                async with program(guest.home.path, "connect", invitation, "--rdp") as visiting:
                    freerdp = (await visiting.until(f"{FREERDP} /v:")).split()
                    profile = folder / "profile.remmina"
                    profile.write_text(
                        f"[remmina]\nname=x\nprotocol=RDP\nserver={freerdp[1][3:]}\nusername=guest\npassword=guest\n"
                        "cert_ignore=1\n"
                    )
                    async with eyes.client("remmina", "-c", str(profile)):
                        await sharing.until(f"{guest.node.hex()[:12]} has connected.")
                    async with eyes.client(*freerdp):
                        await eyes.types(f"{sys.executable} -P {answering} {folder}/ready &")
                        await awaited("program that answers", (folder / "ready").exists)
                        await check_clipboard(display, folder, sharing)
                        await sharing.type("allow")
                        await sharing.until("Guests may use: copy, keyboard, mouse, paste.")
                        await eyes.types(f"sh {taking}")
                        await awaited("program that takes keys", received.exists)
                        await eyes.xdotool("type", "from afar")
                        await awaited("key there", lambda: received.read_bytes().endswith(b"afar"))
                        await sharing.type("deny keyboard")
                        await sharing.until("Guests may use: copy, mouse, paste.")
                        await eyes.xdotool("type", "no more")
                        await eyes.xdotool("click", "1")
                        await awaited("click there", lambda: CLICK in received.read_bytes())
                        assert received.read_bytes().partition(CLICK)[0] == b"from afar"
                        await check_keyboard_returns_after_a_pause(eyes, sharing, visiting, received)
                        await check_second_guest_refused(sharing, net.nodes[0].home.path)
                        await sharing.type(f"end {guest.node.hex()[:8]}")
                        assert await visiting.wait() == 1
                assert await sharing.interrupt() == 0
            verdict = await typed(owner.home.path, "verify", "last", "--seen")
            assert (verdict["valid"], verdict["guests"], verdict["seen"]) == (True, [guest.node.hex()], {})
