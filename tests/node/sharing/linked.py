"""A link's gateway on loopback, in front of a real SharedDesktop with fake devices."""

from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial

import trio

from consensus.ids import NodeId
from consensus.signing import KeyPair
from node.sharing.circuits.addresses import TemporaryAddresses
from node.sharing.files.shared_folder import SharedFiles
from node.sharing.guest.link_guest import LinkConnector
from node.sharing.links.gateway import Gateway
from node.sharing.links.link import FINGERPRINT_BYTES, Link
from node.tor.onion import onion_of
from tests.node.sharing.desktop_harness import OPENING, DesktopHarness

OWNER = KeyPair.from_seed(b"o" * 32)


class LinkedHarness(DesktopHarness):
    """`desk.show(Fragment(...))` feeds video, `devices.done` lists the input, and `announced` the guests and codes."""

    def __init__(self, nursery, port, shared=None, publish=None, **options):
        super().__init__(nursery, replace(OPENING, identity=NodeId(OWNER.public)), **options)
        self.port = port
        self.announced = []
        self.marked = []
        self.addresses = publish and TemporaryAddresses(publish)
        self.devices.offer = self.devices.put
        self.files = shared and SharedFiles(shared, self.desk)
        self.gateway = Gateway(f"127.0.0.1:{port}", self.entrance(), OWNER, self.announced.append)

    def entrance(self):
        return replace(
            super().entrance(),
            files=self.files,
            identity=OWNER,
            mark_link_guest=self.marked.append,
            addresses=self.addresses,
        )

    def link(self, lasts_ms=60_000, *, watches=False):
        secret, _ = self.desk.invite(lasts_ms, watches=watches)
        return Link(f"127.0.0.1:{self.port}", secret, OWNER.public[:FINGERPRINT_BYTES])

    def connector(self, link, keys):
        return LinkConnector(link, keys, partial(trio.open_tcp_stream, "127.0.0.1", self.port))


@asynccontextmanager
async def linked_desktop(**options):
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with trio.open_nursery() as nursery:
        stage = LinkedHarness(nursery, listener.socket.getsockname()[1], **options)
        await nursery.start(stage.gateway.run, listener)
        yield stage
        nursery.cancel_scope.cancel()


LINK = Link(f"{onion_of(bytes(32))}.onion", b"s" * 16, OWNER.public[:16])
UPGRADE = (
    b"GET /desk HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    b"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Version: 13\r\n\r\n"
)
