"""A link's gateway on loopback, in front of a real SharedDesktop with fake devices."""

from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial

import trio

from consensus.ids import NodeId
from consensus.signing import KeyPair
from node.sharing.gateway import Gateway
from node.sharing.link import FINGERPRINT_BYTES, Link
from node.sharing.link_guest import LinkConnector
from tests.node.sharing.test_desktop import OPENING, DesktopHarness

OWNER = KeyPair.from_seed(b"o" * 32)


class LinkedHarness(DesktopHarness):
    """`desk.show(Fragment(...))` feeds video, `devices.done` lists the input, and `announced` the guests and codes."""

    def __init__(self, nursery, port):
        super().__init__(nursery)
        self.port = port
        self.announced = []
        self.marked = []
        self.desk.opening = replace(OPENING, identity=NodeId(OWNER.public))
        self.desk.identity = OWNER
        self.desk.mark_link_guest = self.marked.append
        self.gateway = Gateway(f"127.0.0.1:{port}", self.desk, OWNER, self.announced.append)

    def link(self, lasts_ms=60_000, *, watches=False):
        secret, _ = self.desk.invite(lasts_ms, watches=watches)
        return Link(f"127.0.0.1:{self.port}", secret, OWNER.public[:FINGERPRINT_BYTES])

    def connector(self, link, keys):
        return LinkConnector(link, keys, partial(trio.open_tcp_stream, "127.0.0.1", self.port))


@asynccontextmanager
async def linked_desktop():
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with trio.open_nursery() as nursery:
        stage = LinkedHarness(nursery, listener.socket.getsockname()[1])
        await nursery.start(stage.gateway.run, listener)
        yield stage
        nursery.cancel_scope.cancel()
