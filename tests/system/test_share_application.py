"""`share --app` over a private Tor network."""

import json

import pytest
import trio

from tests.system.homes import typed
from tests.system.links import unused_home, watch
from tests.system.programs import program
from tests.system.waiting import awaited
from tests.websocket_client import websocket

pytestmark = [pytest.mark.system, pytest.mark.long]


@pytest.mark.parametrize("option", ["--audit-programs", "--no-sandbox"])
async def test_application_waits_for_the_guest_and_is_named_by_the_proof(folder, private_tor, option, capfd):
    owner, guest = (unused_home(folder / name, private_tor) for name in ("owner", "guest"))
    (files := folder / "files").mkdir()
    inside = files if option == "--no-sandbox" else "/media/transfers"
    (folder / "passphrase").write_text("correct horse battery\n")
    passphrase = "--passphrase-file", str(folder / "passphrase")
    application = f"xterm -T Zk4-title -e sh -c 'head -1 >{inside}/typed' && false"
    options = "--app", application, "--layout", "de", "--allow", "keyboard", "--files", str(files), option
    settings = {"HOME": str(folder), "XDG_CONFIG_HOME": str(folder), "DISPLAY": "", "LC_ALL": "C.UTF-8"}
    async with program(owner, "share", *options, *passphrase, **settings) as share:
        link = await share.until("http://")
        await share.until("The link is reachable now")
        assert not (files / "typed").exists()
        async with program(guest, "connect", link, "--no-browser", *passphrase, **settings) as connect:
            url = (await connect.until("The desktop is at ")).split()[-1]
            async with websocket(f"{url.replace('http', 'ws', 1)}desk") as page:
                await watch(page, b"M")
                await awaited("started application", (files / "typed").exists)

                async def type_line():
                    await page.send_message(b"I" + json.dumps([["t", "Grüße\n"]]).encode())
                    await trio.sleep(1)
                    return (files / "typed").read_text()

                assert await awaited("typed line", type_line) == "Grüße\n"
                await awaited("warning", lambda: "has failed with exit status 1" in capfd.readouterr().err)
        assert await share.interrupt() == 0
    verdict = json.dumps(await typed(owner, "verify", "last"), ensure_ascii=False)
    assert "this desktop offered only one application" in verdict
    assert "Zk4-title" not in verdict
