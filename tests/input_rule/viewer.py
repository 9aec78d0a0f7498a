"""The viewer's code in a node process, connected to the host over several circuits, as `connect` does it."""

import json
from contextlib import asynccontextmanager, suppress
from math import inf
from pathlib import Path

import trio

from node.sharing.circuits.bundle import Circuit
from node.sharing.circuits.guest_bundle import GuestBundle
from node.sharing.connections.entrance import serve_guest
from node.sharing.protocol import GUEST_BYTES_MAX, SharingMessage, SharingMessageReader
from node.sharing.protocol import SharingMessageKind as Kind
from tests.node.sharing.wires import Wire
from tests.viewer.build import bundle_script

FOLDER = Path(__file__).parent
CLOCK_OFFSET_MS = 77_000
"""The two clocks need not agree."""
CLOSED = (trio.BrokenResourceError, trio.ClosedResourceError)


def build_script():
    return f"{{{(FOLDER / 'browser.js').read_text()}}};{bundle_script(str(FOLDER / 'page.ts'), '--minify=false')}"


class Viewer:
    """`report` is the banner's text while Continue can be pressed."""

    def __init__(self, process, entrance, node, draw, nursery):
        self._process, self._entrance, self._node, self._draw, self._nursery = process, entrance, node, draw, nursery
        self.report, self.wires, self.stalled_until = "", [], 0
        self.upload_results = [(1, True)]
        """The durations of uploads, and whether they succeed."""
        self._outbox, self._unsent = trio.open_memory_channel(inf)
        self._bundle = None
        desktop = entrance.desktop
        self._secret = desktop.invite(10**9)[0]
        desktop.guest_list.agree(desktop.redeem(self._secret, node), bytes(64))
        nursery.start_soon(self._stay_connected)
        nursery.start_soon(self._run_timers)

    def call(self, *words):
        """Make one of the calls of browser.js. It blocks, so that no virtual time passes."""
        print(json.dumps([CLOCK_OFFSET_MS + 1000 * trio.current_time(), *words]), file=self._process.stdin, flush=True)
        sent, uploads, self.report = json.loads(self._process.stdout.readline())
        for message in map(bytes.fromhex, sent):
            self._outbox.send_nowait(SharingMessage(Kind(message[0]), message[1:]))
        for image in uploads:
            self._nursery.start_soon(self._upload, image)

    def stall(self, seconds):
        self.stalled_until = max(self.stalled_until, trio.current_time() + seconds)
        for wire in self.wires:
            wire.frozen_until = max(wire.frozen_until, self.stalled_until)

    @property
    def wire_in_use(self):
        return next(wire for wire in self.wires if wire.guest is self._bundle.chosen.stream)

    async def _run_timers(self):
        while True:
            self.call("wait")
            await trio.sleep(0.1)

    async def _upload(self, image):
        seconds, succeeds = self._draw.choice(self.upload_results)
        await trio.sleep(seconds)
        if succeeds:
            await self._entrance.desktop.clipboard.put(image)
        self.call("finishUpload", {"name": "image.png"} if succeeds else {"error": "the disk is full"})

    def _dial(self):
        self.wires.append(Wire(self._draw.uniform(0.2, 1.2)))
        self.stall(0)
        return self.wires[-1]

    async def _stay_connected(self):
        while True:
            wire = self._dial()
            self._nursery.start_soon(serve_guest, self._entrance, self._node, wire.owner)
            self._outbox, self._unsent = trio.open_memory_channel(inf)
            self._outbox.send_nowait(SharingMessage(Kind.HELLO, self._secret))
            async with trio.open_nursery() as nursery:
                self._bundle = GuestBundle(wire.guest, nursery)
                nursery.start_soon(self._send)
                async for message in self._bundle:
                    assert message.kind is not Kind.NO, message
                    if message.kind is Kind.WELCOME:
                        self._bundle.spread(self._open_circuit)
                    self.call("receive", (bytes([message.kind]) + message.content).hex())
                nursery.cancel_scope.cancel()
            self.call("close")
            await trio.sleep(1)

    async def _send(self):
        with suppress(*CLOSED):
            async for message in self._unsent:
                await self._bundle.send_all(message.pack())

    @asynccontextmanager
    async def _open_circuit(self, _temporary_address):
        await trio.sleep(2)
        wire = self._dial()
        self._nursery.start_soon(self._join, wire.owner)
        yield wire.guest

    async def _join(self, stream):
        async with stream:
            reader = SharingMessageReader(stream.receive_some, GUEST_BYTES_MAX)
            if bundle := self._entrance.bundles.get((await reader.next()).content[1:]):
                await bundle.join(Circuit(stream, reader))
