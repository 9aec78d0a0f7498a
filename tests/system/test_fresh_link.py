"""A fresh desktop that is shared by link follows the guest's window and transfers folders."""

import json
import zipfile
from io import BytesIO
from urllib.parse import urlencode

import av
import httpx
import pytest

from tests.system.homes import typed
from tests.system.links import unused_home, watch
from tests.system.programs import program
from tests.system.waiting import PATIENCE_S
from tests.websocket_client import websocket

pytestmark = pytest.mark.system


@pytest.mark.parametrize("desktop", [("--fresh",), ("--link", "--isolated", "--network", "internet")], ids=" ".join)
async def test_desktop_follows_the_window_and_a_folder_makes_the_round_trip(desktop, folder, private_tor):
    owner, guest = (unused_home(folder / name, private_tor) for name in ("owner", "guest"))
    (folder / "passphrase").write_text("correct horse battery\n")
    passphrase = "--passphrase-file", str(folder / "passphrase")
    rights = "--allow", "upload", "--allow", "download"
    settings = {"HOME": str(folder), "XDG_CONFIG_HOME": str(folder), "DISPLAY": ""}
    async with program(
        owner, "share", *desktop, "--record-from", "admission", *rights, *passphrase, **settings
    ) as share:
        link = await share.until("http://")
        await share.until("The link is reachable now")
        async with program(guest, "connect", link, "--no-browser", *passphrase, **settings) as connect:
            url = (await connect.until("The desktop is at ")).split()[-1]
            async with websocket(f"{url.replace('http', 'ws', 1)}desk") as page:
                assert {"resize", "folders"} <= set(json.loads(await watch(page, b"W"))["features"])
                await page.send_message(b'Z{"width": 1399, "height": 701}')
                while json.loads(await watch(page, b"M"))[0]["width"] != 1398:
                    pass
                await watch(page, b"F")
                query = urlencode({"directory": '["photos", "2026"]', "batch": '"one"'})
                async with httpx.AsyncClient(base_url=url, trust_env=False, timeout=PATIENCE_S) as browser:
                    stored = await browser.put(f"files/1/a.txt?{query}", content=b"text")
                    assert stored.json()["name"] == "photos/2026/a.txt"
                    archive = await browser.get("files/photos.zip")
                assert zipfile.ZipFile(BytesIO(archive.content)).read("photos/2026/a.txt") == b"text"
        assert await share.interrupt() == 0
    await typed(owner, "extract", "last", "--out", str(folder / "video.mp4"), *passphrase)
    with av.open(folder / "video.mp4") as movie:
        assert {(frame.width, frame.height) for frame in movie.decode(video=0)} == {(1398, 700)}
