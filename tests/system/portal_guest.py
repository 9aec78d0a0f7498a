"""A guest who visits a desktop that is shared through the portal."""

import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
import trio

from consensus.ids import Millis, Network, SessionId
from consensus.signing import KeyPair
from node.control.client import short_socket_path
from node.home.data_directory import Home
from node.sharing.input.input_stream import NOTICE_S
from node.sharing.links.link import read_link
from node.sharing.protocol import GUESTS, SharingMessage, SharingMessageReader
from node.sharing.protocol import SharingMessageKind as Kind
from pipeline.proofs.manifest import consent
from tests.injecting import CLICK
from tests.system.waiting import awaited, within


class SocketGuest:
    """A guest who acknowledges every frame, and keeps the newest message of each kind."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self._stream, self._sending = stream, trio.Lock()
        self.newest = dict[Kind, bytes]()
        self.video = bytearray()

    async def send(self, kind: Kind, content: bytes) -> None:
        async with self._sending:
            await self._stream.send_all(SharingMessage(kind, content).pack())

    async def play(self, *events: object) -> None:
        """Send input, and wait until the desktop has received it, which it does in order with the chat."""
        await self.send(Kind.INPUT, json.dumps(events).encode())
        self.newest.pop(Kind.CHAT, None)
        await self.send(Kind.CHAT, b"done")
        await self.expect(Kind.CHAT)

    async def resume(self) -> None:
        """Continue after a loss as the guest of an older viewer does: see the desktop again, and click it."""
        await trio.sleep(NOTICE_S)  # an earlier click does not count
        for _ in range(2):
            self.newest.pop(Kind.FRAME, None)
            await awaited("frame", lambda: Kind.FRAME in self.newest)
        await self.play(["m", 300, 400], *CLICK)

    async def expect(self, kind: Kind, holds: Callable[[Any], object] = lambda _fields: True) -> Any:
        with within(lambda: f"the newest {kind.name} is {self.newest.get(kind)!r}"):
            while kind not in self.newest or not holds(fields := json.loads(self.newest[kind])):
                await trio.sleep(0.02)
        return fields

    async def may_use(self, *rights: str) -> None:
        await self.expect(Kind.RIGHTS, lambda fields: fields["allowed"] == sorted(rights))

    async def is_blocked(self, reason: str) -> None:
        await self.expect(Kind.RIGHTS, lambda fields: reason in fields.get("suspended", ""))

    async def receive(self) -> None:
        async for kind, content in SharingMessageReader(self._stream.receive_some, 1 << 24):
            self.newest[kind] = content
            if kind is Kind.EPOCH:
                self.video = bytearray(content)
            elif kind is Kind.FRAME:
                self.video += content[4:]
                with suppress(trio.BrokenResourceError):
                    await self.send(Kind.SHOWN, content[:4])


@asynccontextmanager
async def visiting(home: Path, link: str, number: int = 1) -> AsyncIterator[SocketGuest]:
    keys = KeyPair.from_seed(bytes([number]) * 32)
    (journal,) = Home(home).journals.directories()
    with short_socket_path(journal / GUESTS) as path:
        stream = await trio.open_unix_socket(path)
    async with stream, trio.open_nursery() as nursery:
        guest = SocketGuest(stream)
        nursery.start_soon(guest.receive)
        await stream.send_all(keys.public)
        await guest.send(Kind.HELLO, read_link(link).secret)
        terms = await guest.expect(Kind.TERMS)
        session, network, policy = (bytes.fromhex(terms[name]) for name in ("session", "network", "policy"))
        notice = consent(SessionId(session), policy, Millis(terms["started"]))
        await guest.send(Kind.CONSENT, keys.sign("consent", Network(network), notice))
        await guest.send(Kind.OPTIONS, b'["chat"]')
        await guest.expect(Kind.WELCOME)
        yield guest
        nursery.cancel_scope.cancel()


def unlocking(home: Path) -> tuple[str, str]:
    return "--passphrase-file", str(home.parent / "passphrase")


@pytest.fixture
def offline_home(folder: Path, no_network: str) -> Path:
    (home := folder / "home").mkdir(0o700)
    (home / "torrc").write_text(no_network)
    (folder / "passphrase").write_text("correct horse battery\n")
    return home
