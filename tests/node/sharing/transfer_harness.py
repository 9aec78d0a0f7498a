"""A shared desktop with a shared directory, for file transfers."""

import json
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, cast
from urllib.parse import quote, urlencode

import pytest
import trio
from trio.testing import memory_stream_pair

from consensus.ids import NodeId
from node.net.http import HttpConnection
from node.sharing.connections.entrance import Entrance, serve_guest
from node.sharing.files import shared_folder as hosting_files
from node.sharing.files.shared_folder import SharedFiles
from node.sharing.guest import guest_files
from node.sharing.guest.guest_files import GuestFiles
from node.sharing.protocol import PIECE_BYTES
from tests.node.sharing.desktop_harness import KEYS, DesktopHarness, desktop_harness
from tests.system.waiting import PATIENCE_S

CONTENT = random.Random(1).randbytes(40 * PIECE_BYTES + 7)


@pytest.fixture
def short_transfer_delays(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hosting_files, "PAUSE_S", 0)
    monkeypatch.setattr(guest_files, "RETRY_S", 0.01)


class TransferHarness:
    """A connected guest, the guest node's side of file transfers, and a fake browser."""

    def __init__(self, stage: DesktopHarness, folder: Path, nursery: trio.Nursery, *, offers_folders: bool) -> None:
        self.stage, self._nursery = stage, nursery
        stage.devices.offer = self.paste
        self.files = SharedFiles(folder, stage.desk, offers_folders=offers_folders)
        self.events = list[dict[str, Any]]()
        self.pasted = list[dict[str, bytes]]()
        self.breaks_after: int | None = None
        self.passed = list[int]()
        self.guest = GuestFiles(self.connection, self.record_event)

    @asynccontextmanager
    async def connection(self) -> AsyncIterator[trio.SocketStream]:
        ours, theirs = memory_stream_pair()
        self.passed.append(0)
        most, self.breaks_after = self.breaks_after, None
        send = ours.send_all

        async def counted(data: bytes) -> None:
            self.passed[-1] += len(data)
            if most is not None and self.passed[-1] > most:
                await theirs.aclose()
            await send(data)

        ours.send_all = counted  # type: ignore[method-assign]
        self._nursery.start_soon(
            serve_guest, Entrance(self.stage.desk, files=self.files), NodeId(KEYS[0].public), theirs
        )
        async with ours:
            yield cast(trio.SocketStream, ours)

    async def paste(self, what: dict[str, bytes]) -> None:
        self.pasted.append(what)

    async def record_event(self, event: dict[str, Any]) -> None:
        self.events.append(event)

    async def request(self, head: str, *, body: bytes = b"", size: int | None = None) -> bytes:
        """Send an HTTP request and return the response body. If `size` exceeds `body`, the upload is cut short."""
        ours, theirs = memory_stream_pair()
        length = len(body) if size is None else size
        await ours.send_all(f"{head} HTTP/1.1\r\nhost: here\r\ncontent-length: {length}\r\n\r\n".encode() + body)
        if length > len(body):
            await ours.send_stream.aclose()
        connection = HttpConnection(cast(trio.SocketStream, theirs), 1 << 16)
        request = await connection.head()
        assert request is not None
        await self.guest.serve(connection, request, head.partition("files/")[2])
        await theirs.aclose()
        answer = b""
        async for part in ours:
            answer += part
        return answer.partition(b"\r\n\r\n")[2]

    async def trail(self, count: int) -> list[tuple[str, dict[str, Any]]]:
        """Return the audit trail once it has `count` entries."""
        with trio.fail_after(PATIENCE_S):
            while len(self.stage.trail) < count:
                await trio.sleep(0.001)
        return self.stage.trail

    async def upload(self, name: str, body: bytes = CONTENT, size: int | None = None, **more: Any) -> Any:
        query = urlencode({key: json.dumps(value) for key, value in more.items()})
        await self.request(f"PUT files/{len(self.events)}/{quote(name, safe='')}?{query}", body=body, size=size)
        return self.events[-1]


@asynccontextmanager
async def transfer_harness(
    folder: Path, *rights: str, offers_folders: bool = False, watches: bool = False
) -> AsyncIterator[TransferHarness]:
    async with desktop_harness() as stage, trio.open_nursery() as nursery:
        await stage.connect(KEYS[0]).join(stage.desk.invite(1_000, watches=watches)[0])
        for right in rights:
            stage.desk.allow(right)
        stage.trail.clear()
        yield TransferHarness(stage, folder, nursery, offers_folders=offers_folders)
        nursery.cancel_scope.cancel()
