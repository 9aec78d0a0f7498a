"""An owner at a terminal admits a guest, and both proofs agree on what the guest saw."""

import json

import pytest
import trio

from node.virtual_desktops.x_server import virtual_display
from tests.system.homes import typed
from tests.system.links import unused_home, watch
from tests.system.programs import program
from tests.system.terminals import started
from tests.websocket_client import websocket

pytestmark = pytest.mark.system


async def test_owner_admits_a_guest_and_the_recording_has_the_last_receipt(folder, private_tor):
    owner, guest = (unused_home(folder / name, private_tor) for name in ("owner", "guest"))
    for home in (owner, guest):
        await typed(home, "init", "--insecure-plaintext-keys")
    await typed(owner, "timestamps", "--off")
    saved = folder / "visit.mp4"
    async with virtual_display(320, 240) as display, started(owner, "share", "--display", display) as share:
        await share.until("The link is reachable now")
        link = next(word for word in share.printed.split() if word.startswith("http://"))
        async with program(guest, "connect", link, "--no-browser", "--name", "Bob", "--save", str(saved)) as connect:
            code = (await connect.until("Verification code: ")).removeprefix("Verification code: ")[:7]
            url = (await connect.until("The desktop is at ")).split()[-1]
            async with websocket(f"{url.replace('http', 'ws', 1)}desk") as page:
                assert json.loads(await watch(page, b"W"))["waiting"]
                await page.send_message(b'O["delivery"]')
                await share.until(f"? Code {code}")
                await share.stream.send_all(b"who\n")
                await share.until("waits for you to admit them")
                await share.stream.send_all(b"admit control\n")
                while (rights := json.loads(await watch(page, b"R"))).get("waiting") or not rights["allowed"]:
                    pass
                assert rights["allowed"] == ["keyboard", "mouse"]
                frame = await watch(page, b"F")
                await page.send_message(b"S" + frame[:4])
                await page.send_message(b"cseen")
                await share.until("writes: seen")
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(watch, page, b"N")
                    await share.stream.send_all(b"\x03")
                    await share.until("has disconnected")
            await connect.wait()
        assert await share.exit_code() == 0
    (seen,) = (await typed(owner, "verify", "last", "--seen"))["seen"].values()
    assert seen["signed"] == (await typed(guest, "verify", str(saved)))["shown"] > 0
