"""Desktop sharing with two nodes, a real browser, and an X terminal that receives the guest's input."""

from pathlib import Path
from typing import Any

import pytest
import trio

from node.network_spec.network_file import Carrier
from node.sharing.clipboards.x11_clipboard import X11Clipboard
from node.testbed.devnet import devnet
from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from tests.browser import CONTROL, INSERT, SHIFT, Browser, browser
from tests.pipeline.speaker import beep, sound_server
from tests.system.homes import connected, typed
from tests.system.programs import MEASURE_PITCH, Program, program, wait_for_script
from tests.system.waiting import PATIENCE_S, awaited
from tests.system.windows import window_manager

pytestmark = pytest.mark.system


async def check_text_clipboard(page: Browser, kind: str, sharing: Program, display: str, received: Path) -> None:
    """Check that the text clipboard works in both directions."""
    for right in ("paste", "copy"):
        await sharing.type(f"allow {right}")
        await sharing.until("Guests may use: ")
    await wait_for_script(page, "return lucid.allowed.length === 4")
    for control in ("#clipboard-open", "#clipboard-out"):
        await page.press(control)
    await page.type("von hier")
    if kind == "webkit":  # its driver's Shift+Insert causes no `paste` event, and so pastes the desktop's clipboard
        await page.press("#clipboard-send")
    else:
        for key in "ac":
            await page.shortcut(CONTROL, key)
    await page.press("#panel-close")
    await wait_for_script(page, "return document.activeElement.id === 'text'")
    await page.shortcut(SHIFT, INSERT)
    await awaited("the pasted text", lambda: received.read_text().endswith("hier"))
    program = await trio.to_thread.run_sync(X11Clipboard, display)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(program.watch, lambda: False, print)
        await program.put("von dort, mit €")
        assert await wait_for_script(page, "return $('clipboard-in').value") == "von dort, mit €"
        nursery.cancel_scope.cancel()
    program.close()


async def check_file_transfer(page: Browser, sharing: Program, kept: Path) -> None:
    """Check that the guest can upload to and download from the owner's transfer directory."""
    await page.run(
        "const dataTransfer = new DataTransfer();"
        "dataTransfer.items.add(new File([new Uint8Array(3e6).fill(7)], '../Größe.bin'));"
        "document.dispatchEvent(new DragEvent('drop', {dataTransfer}))"
    )
    await sharing.until("asks for the upload")
    await sharing.type("allow upload download")
    assert str(kept) in await sharing.until("Files exchanged with guests are stored in ")
    assert "Größe.bin, 3.0 MB" in await sharing.until("has uploaded ")
    assert (kept / "Größe.bin").read_bytes() == b"\7" * 3_000_000
    assert await wait_for_script(page, "return $('sent').textContent.includes('uploaded as Größe.bin')")
    (kept / "für dich").write_text("mit €")
    await wait_for_script(
        page, "return [...$('kept').querySelectorAll('a')].some(link => link.download === 'für dich')"
    )
    await page.run("fetch('files/f%C3%BCr%20dich').then(got => got.text()).then(text => { window.fetched = text })")
    assert await wait_for_script(page, "return window.fetched") == "mit €"
    await sharing.type("deny upload download")
    await sharing.until("Guests may use: ")


async def check_image_clipboard(page: Browser, display: str, folder: Path) -> None:
    """Check that images pass through the clipboard in both directions."""
    clipboard = ["xclip", "-display", display, "-selection", "clipboard", "-t", "image/png"]
    await page.run(
        "const file = new File([new Uint8Array([137, 80, 78, 71, 13, 10, 26, 10]), 'a'.repeat(3e5)], 'image.png', "
        "{type: 'image/png'});"
        "const event = new Event('paste'); event.clipboardData = {getData: () => '', files: [file]};"
        "document.getElementById('text').dispatchEvent(event);"
        "window.ClipboardItem = function (content) { window.written = content['image/png'].size }"
    )
    picture = b"\x89PNG\r\n\x1a\n" + b"a" * 300_000
    with trio.fail_after(PATIENCE_S):
        while (await trio.run_process([*clipboard, "-o"], capture_stdout=True, check=False)).stdout != picture:
            await trio.sleep(0.05)
    (folder / "picture").write_bytes(picture)
    async with child([*clipboard, "-quiet", "-i", str(folder / "picture")]):

        async def take() -> Any:
            await page.press("#take")  # until the image arrives, this may still offer the earlier text
            return await page.run("return window.written")

        assert await awaited("the copied image", take) == len(picture)


async def check_audio(page: Browser, sharing: Program, address: str) -> None:
    """Check that the guest receives a 1,000 Hz tone played on the desktop."""
    await page.run(MEASURE_PITCH)
    await sharing.type("allow sound")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(beep, address, list[int](), lambda: 0)
        # A busy machine drops parts of the audio, and the pitch measured across such a splice is wrong.
        assert await wait_for_script(page, "return pitch.filter(one => one > 990 && one < 1010).length > 3")
        nursery.cancel_scope.cancel()
    await sharing.type("deny sound")


async def check_policy_violation(owner: Path, guest: Path, page: Browser, display: str) -> None:
    """Check that the guest accepts a readable policy, and that opening a forbidden application ends the session."""
    policy = owner / "office.policy"
    policy.write_text(
        '[rights]\nmay = "mouse, paste"\nbegin = "mouse"\n[screen]\napplications = "xterm"\nothers = "end"\n'
    )
    async with program(owner, "share", "--display", display, "--policy", str(policy)) as sharing:
        invitation = (await sharing.until("lucid-node connect ")).split()[-1]
        async with program(guest, "connect", invitation, "--no-browser") as visiting:
            await page.show((await visiting.until("The desktop is at ")).split()[-1])
            words = await wait_for_script(page, "return $('policy').open && $('policy').innerText")
            assert "Guests can be allowed: mouse, paste." in words
            assert await page.run("return [lucid.allowed, lucid.newest]") == [[], None]
            await page.press("#agree")
            await sharing.until("has connected.")
            await wait_for_script(page, "return lucid.allowed.join() === 'mouse' && $('screen').width === 640")
            await sharing.type("allow keyboard")
            assert "never allows keyboard" in await sharing.until("Failed: ")
            async with child(["xterm", "-display", display, "-class", "Chat"]):
                assert "Chat came to the front" in await wait_for_script(
                    page, "return lucid.isOver && $('state').textContent"
                )
                assert await sharing.wait() == 3
    verdict = await typed(owner, "verify", "last")
    assert (verdict["valid"], verdict["complete"], verdict["incidents"]) == (True, False, [verdict["reason"]])
    assert verdict["reason"].startswith("another application came to the front")
    assert 'Only these applications are visible: "xterm"; the session ends' in " ".join(verdict["policy"])


@pytest.mark.parametrize("kind", ["chromium", "webkit"])
async def test_shared_session_enforces_rights_and_records_guest_signature(kind: str, folder: Path) -> None:
    received = folder / "received"
    received.touch()
    async with (
        devnet(folder / "net", 3, Carrier.LOOPBACK) as net,
        browser(kind) as page,
        virtual_display(640, 360) as display,
        window_manager(display),
        sound_server(folder) as address,
        child(
            [
                "xterm",
                "-display",
                display,
                "-bg",
                "#204080",
                "-xrm",
                "*selectToClipboard: true",
                "-geometry",
                "200x60+0+0",
                "-e",
                f"stty -icanon lnext undef; cat > {received}",
            ]
        ),
    ):
        await connected(net)
        owner, guest = net.nodes[1], net.nodes[2]
        async with program(
            owner.home.path,
            "share",
            "--display",
            display,
            "--files",
            str(folder / "kept"),
            "--sound",
            PULSE_SERVER=address,
        ) as sharing:
            invitation = (await sharing.until("lucid-node connect ")).split()[-1]
            async with program(guest.home.path, "connect", invitation, "--no-browser") as visiting:
                await page.show((await visiting.until("The desktop is at ")).split()[-1])
                await sharing.until(f"{guest.node.hex()[:12]} has connected.")
                await wait_for_script(
                    page,
                    "return $('screen').width === 640 && "
                    "$('screen').getContext('2d').getImageData(600, 300, 1, 1).data[2] > 100",
                )
                await page.click(300, 200)
                await page.type("never")
                for answer in ("deny", "allow"):
                    await page.press("#keyboard")
                    await sharing.until("asks for the keyboard")
                    await sharing.type(answer)
                    await wait_for_script(
                        page, "return /declined your request: keyboard|you may use/.test($('state').textContent)"
                    )
                await sharing.until("Guests may use: keyboard, mouse.")
                await wait_for_script(page, "return lucid.allowed.length === 2")
                await page.says("5 keys did not arrive")
                await page.press("#continue[aria-disabled=false]")
                await page.click(300, 200)
                await page.type("grüß €\ue007")
                with trio.move_on_after(PATIENCE_S):
                    while not received.read_text().endswith("\n"):
                        await trio.sleep(0.05)
                assert received.read_text() == "grüß €\n"
                await check_text_clipboard(page, kind, sharing, display, received)
                assert received.read_text() == "grüß €\nvon hier"
                await check_audio(page, sharing, address)
                await check_file_transfer(page, sharing, folder / "kept")
                await sharing.type("deny keyboard")
                await wait_for_script(page, "return lucid.allowed.length === 3")
                await check_image_clipboard(page, display, folder)
                await page.type("no more\ue007")
                await sharing.type(f"end {guest.node.hex()[:8]}")
                assert "ended your visit" in await wait_for_script(
                    page, "return lucid.isOver && $('state').textContent"
                )
            async with program(guest.home.path, "connect", invitation, "--no-browser") as again:
                await page.show((await again.until("The desktop is at ")).split()[-1])
                assert "ended your visit" in await wait_for_script(
                    page, "return lucid.isOver && $('state').textContent"
                )
            assert received.read_text() == "grüß €\nvon hier"
            assert await sharing.interrupt() == 0
        verdict = await typed(owner.home.path, "verify", "last")
        assert (verdict["valid"], verdict["guests"]) == (True, [guest.node.hex()])
        (seen,) = (await typed(owner.home.path, "verify", "last", "--seen"))["seen"].values()
        assert seen["same"] == seen["signed"] > 0
        await check_policy_violation(owner.home.path, guest.home.path, page, display)
