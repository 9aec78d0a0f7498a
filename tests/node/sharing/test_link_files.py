"""A browser's transfers through a link: resuming them after a broken circuit, and cancelling them."""

import json
import random
import re
from contextlib import asynccontextmanager

import pytest
import trio

from node.sharing.files import shared_folder
from node.sharing.links.link_handshake import GuestHandshake
from node.sharing.protocol import SharingMessageKind
from node.sharing.protocol import SharingMessageKind as Kind
from pipeline.proofs.rights import Right
from tests.node.sharing.desktop_harness import KEYS, FakeGuest
from tests.node.sharing.linked import linked_desktop
from tests.system.waiting import PATIENCE_S

CONTENT = random.Random(2).randbytes(300_000)
HALF = len(CONTENT) // 2
LARGE = 1 << 30
"""The size of a sparse file that no socket buffer can hold."""


class Browser:
    """A page that sends raw HTTP requests to the gateway."""

    def __init__(self, stage):
        self.stage = stage
        self.link = stage.link()
        self.tokens = []
        self.socket = None

    @asynccontextmanager
    async def connected(self):
        async with self.stage.connector(self.link, KEYS[0]).open() as (self.socket, _):
            guest = FakeGuest(KEYS[0], self.socket)
            if len(self.tokens) == 1:
                await guest.join(self.link.secret)
            else:
                await guest.send(Kind.HELLO, self.link.secret)
                await self.socket.receive()
            yield

    async def open(self, line, *headers, body=b"", token=-1):
        method, path = line.split()
        stream = await trio.open_tcp_stream("127.0.0.1", self.stage.port)
        head = "\r\n".join([f"{method} /files/{self.tokens[token]}/{path} HTTP/1.1", "host: x", *headers])
        await stream.send_all(f"{head}\r\nconnection: close\r\n\r\n".encode() + body)
        return stream

    async def request(self, line, *headers, body=b"", token=-1):
        async with await self.open(line, f"content-length: {len(body)}", *headers, body=body, token=token) as stream:
            head, _, content = b"".join([part async for part in stream]).partition(b"\r\n\r\n")
        return head.decode(), content

    async def start_upload(self, ident):
        """Send half of a file, and return the connection once the desktop has that half."""
        stream = await self.open(f"PUT {ident}/a", f"content-length: {len(CONTENT)}", body=CONTENT[:HALF])
        while await self.socket.receive() != (
            SharingMessageKind.TRANSFER,
            json.dumps({"id": ident, "at": HALF}).encode(),
        ):
            pass
        return stream

    async def transfers(self, count):
        while len(lines := [(kind, fields) for kind, fields in self.stage.trail if "size" in fields]) < count:
            await trio.sleep(0.01)
        return lines


@pytest.fixture
async def browser(tmp_path, monkeypatch):
    monkeypatch.setattr(shared_folder, "PAUSE_S", 0)
    answer = GuestHandshake.answer

    def note_token(handshake, content):
        page.tokens.append(json.loads(content)["files"])
        return answer(handshake, content)

    monkeypatch.setattr(GuestHandshake, "answer", note_token)
    with trio.fail_after(PATIENCE_S):
        async with linked_desktop(shared=tmp_path) as stage:
            stage.desk.allow(Right.UPLOAD)
            stage.desk.allow(Right.DOWNLOAD)
            yield (page := Browser(stage))


@pytest.mark.parametrize("is_noticed", [True, False])
async def test_upload_resumes_under_the_next_token(browser, tmp_path, is_noticed):
    async with browser.connected():
        broken = await browser.start_upload("id")
    if is_noticed:
        await broken.aclose()
    async with broken, browser.connected():
        for _ in range(2):  # the first answer may be lost too
            _, answer = await browser.request("PUT id/a?at=1000", body=CONTENT[1000:])
            assert json.loads(answer) == {"id": "id", "name": "a"}
        assert [kind for kind, _ in await browser.transfers(1)] == ["upload"]
        assert b"send the file again" in (await browser.request("PUT other/a?at=9", body=b"rest"))[1]
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [CONTENT]


async def test_download_resumes_under_any_token_of_a_connected_guest(browser, tmp_path):
    (tmp_path / "a").write_bytes(CONTENT)
    async with browser.connected():
        head, _ = await browser.request("GET a")
    resume = f"range: bytes={HALF}-", "if-range: " + re.search('etag: (".*")', head)[1]
    async with browser.connected():
        for token in (0, 1):
            head, content = await browser.request("GET a", *resume, token=token)
            assert (head.split()[1], content) == ("206", CONTENT[HALF:])
        (tmp_path / "a").write_bytes(CONTENT + b"more")
        assert b"has changed" in (await browser.request("GET a", *resume))[1]


@pytest.mark.parametrize("cancels", [True, False])
async def test_only_a_request_to_cancel_is_recorded_as_a_cancellation(browser, tmp_path, monkeypatch, cancels):
    monkeypatch.setattr(shared_folder, "RESUME_S", 300 if cancels else 0)
    with (tmp_path / "large").open("wb") as file:
        file.truncate(LARGE)
    async with browser.connected():
        async with await browser.start_upload("id"), await browser.open("GET large") as download:
            received = 0
            while received < HALF:
                received += len(await download.receive_some())
            for key in ("id", "large") if cancels else ():
                assert (await browser.request(f"DELETE {key}"))[0].split()[1] == "200"
        reasons = sorted(fields["reason"] for _, fields in await browser.transfers(2))
    lost = ["the connection was lost", "the connection was lost and not restored"]
    assert reasons == (2 * ["cancelled by the guest"] if cancels else lost)


async def test_uploads_that_an_old_page_aborts_do_not_hold_up_the_next(browser):
    async with browser.connected():
        for ident in "123":
            await (await browser.start_upload(ident)).aclose()
        assert b'"name": "b"' in (await browser.request("PUT 4/b", body=b"text"))[1]
