"""A browser's transfers through a link resume after a broken circuit, and every row reaches a result."""

import random

import pytest
import trio

from node.sharing.links.gateway_connections import GatewayConnection
from tests.browser import BY_ID, browser, downloaded
from tests.node.sharing.linked import linked_desktop
from tests.system.waiting import awaited

pytestmark = pytest.mark.component
CONTENT = random.Random(1).randbytes(3_000_000)
PART = 2_000_000


class Circuit:
    """Counts the bytes of the gateway's connections, and stalls the one that passes `limit` until they are cut."""

    def __init__(self, monkeypatch):
        self.bytes, self.limit, self.stalled = 0, None, trio.Event()
        self._connections, self._is_cut = set(), False
        receive, send = GatewayConnection.receive_some, GatewayConnection.send_all

        async def receive_some(connection, most=None):
            data = await receive(connection, most)
            await self._carry(connection, data)
            return data

        async def send_all(connection, data):
            await self._carry(connection, data)
            await send(connection, data)

        monkeypatch.setattr(GatewayConnection, "receive_some", receive_some)
        monkeypatch.setattr(GatewayConnection, "send_all", send_all)

    async def _carry(self, connection, data):
        self._connections.add(connection)
        if connection.is_desktop:
            return
        if self._is_cut and data.startswith(b"PUT ") and b"at=" not in data.partition(b"\r\n")[0]:
            # Firefox repeats the whole request by itself, which succeeds if the page happens to reconnect first.
            raise trio.BrokenResourceError
        self.bytes += len(data)
        if self.limit and self.bytes > self.limit:
            self.limit = None
            self.stalled.set()
            await trio.sleep_forever()

    async def stall_during(self, start):
        self.bytes, self.limit, self.stalled = 0, PART, trio.Event()
        self._is_cut = False
        await start
        await awaited("stalled transfer", self.stalled.is_set)

    def cut(self):
        self._is_cut = True
        for connection in self._connections:
            connection.scope.cancel()


@pytest.mark.extended
async def test_transfers_resume_and_end_with_a_true_result(tmp_path, monkeypatch):
    circuit = Circuit(monkeypatch)
    shared, downloads, source = tmp_path / "shared", tmp_path / "downloads", tmp_path / "data.bin"
    for folder in (shared, downloads):
        folder.mkdir()
    source.write_bytes(CONTENT)
    async with (
        linked_desktop(shared=shared) as stage,
        browser("firefox", downloads) as page,
        trio.open_nursery() as nursery,
    ):

        async def row(kind, pattern):
            script = f"{BY_ID} return /{pattern}/.test($('{kind}').lastChild?.innerText)"
            await awaited(f"{pattern} in the list {kind}", lambda: page.run(script))

        nursery.start_soon(stage.files.announce)
        for right in ("upload", "download", "paste"):
            stage.desk.allow(right)
        await page.show(stage.link().text())
        await page.press("#agree")
        await page.says("you may use")

        await page.run(
            "const png = new Uint8Array([137, 80, 78, 71, 13, 10, 26, 10]);"
            "const file = new File([png], 'image.png', {type: 'image/png'});"
            "const event = new Event('paste'); event.clipboardData = {getData: () => '', files: [file]};"
            "document.getElementById('text').dispatchEvent(event)"
        )
        await page.says("pasted the image")
        assert await page.run(f"{BY_ID} return $('panels').hidden && !$('sent').children.length")

        await circuit.stall_during(page.choose("#choose", source))
        await row("sent", r"1\.\d MB of|2\.0 MB of")
        circuit.cut()
        await row("sent", "uploaded as data.bin")
        assert (shared / "data.bin").read_bytes() == CONTENT
        assert circuit.bytes < PART + len(CONTENT)

        await circuit.stall_during(page.press("#kept a"))
        await row("downloads", r"1\.\d MB of|2\.0 MB of")
        circuit.cut()
        await row("downloads", "downloaded")
        assert (await downloaded(downloads, "data.bin")).read_bytes() == CONTENT
        assert circuit.bytes < PART + len(CONTENT)
        assert "cancelled" not in str(stage.trail)

        await circuit.stall_during(page.press("#kept a"))
        await page.press("#downloads button")
        await row("downloads", "cancelled")
        await awaited("cancellation in the trail", lambda: "cancelled by the guest" in str(stage.trail))

        await circuit.stall_during(page.choose("#choose", source, source))
        await stage.desk.close()
        both = f"{BY_ID} return $('sent').textContent.match(/has ended/g)?.length === 2"
        await awaited("result of the running and the queued upload", lambda: page.run(both))
        nursery.cancel_scope.cancel()
