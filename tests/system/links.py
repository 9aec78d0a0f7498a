"""Two new installations that share a desktop by link."""

import json

import trio

from node.virtual_desktops.x_server import virtual_display
from tests.system.homes import typed
from tests.system.programs import program
from tests.system.waiting import PATIENCE_S
from tests.websocket_client import websocket


def unused_home(path, private_tor):
    """Return a directory in which Lucid has never run, except that its tor is told to use the private network."""
    path.mkdir(mode=0o700)
    (path / "torrc").write_text(private_tor.torrc)
    return path


async def watch(page, until):
    """Act as the viewer page, displaying each frame, until a message of one kind arrives. Return its content."""
    with trio.fail_after(PATIENCE_S):
        while (message := await page.get_message())[:1] != until:
            if message[:1] == b"F":
                await page.send_message(b"S" + message[1:5])
    return message[1:]


async def share_between_new_installations(folder, private_tor):
    """Share a desktop by link, visit it with `connect`, and verify the evidence that both sides keep."""
    owner, guest = (unused_home(folder / name, private_tor) for name in ("owner", "guest"))
    (folder / "passphrase").write_text("correct horse battery\n")
    passphrase = "--passphrase-file", str(folder / "passphrase")
    saved = folder / "visit.mp4"
    async with (
        virtual_display(320, 240) as display,
        program(owner, "share", "--display", display, *passphrase) as share,
    ):
        link = await share.until("http://")
        await share.until("The link is reachable now")
        async with program(guest, "connect", link, "--no-browser", "--save", str(saved), *passphrase) as connect:
            code = (await connect.until("Verification code: ")).split(".")[0]
            assert (await share.until("Verification code: ")).startswith(code)
            url = (await connect.until("The desktop is at ")).split()[-1]
            async with websocket(f"{url.replace('http', 'ws', 1)}desk") as page:
                await watch(page, b"W")
                await page.send_message(b'O["delivery", "chat"]')
                header = await watch(page, b"E")
                assert header.partition(b"avcC")[2][1] == 66  # the Baseline profile
                assert header.partition(b"avcC")[2][8:20] in await watch(page, b"F")  # the SPS is repeated
                await page.send_message("cGrüße\nto you".encode())
                assert await share.until("writes: ") == r"writes: Grüße\nto you"
                await watch(page, b"c")
                await share.type("say Hello, Ann")
                assert json.loads(await watch(page, b"c"))["text"] == "Hello, Ann"
                while b"signature" not in await watch(page, b"v") or not saved.stat().st_size:
                    pass
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(watch, page, b"N")
                    assert await share.interrupt() == 0
            assert await connect.wait() == 1
    recording = await typed(owner, "verify", "last", "--seen", *passphrase)
    assert (len(recording["guests"]), recording["link_guests"]) == (1, [])
    visit = await typed(guest, "verify", str(saved), "--signer", recording["signer"])
    assert (visit["valid"], visit["session"]) == (True, recording["session"])
