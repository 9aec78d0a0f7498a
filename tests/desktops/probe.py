"""A bare client of the portal for the contract tests. It hides no quirk, and shares no code with Lucid's client."""

import ctypes
import itertools
import os
import socket
import struct
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from typing import Any

import trio
from jeepney import DBusErrorResponse
from PIL import Image

from tests.desktops import pipewire as pw
from tests.desktops.bus import PORTAL, PORTAL_NAME, PORTAL_PATH, Bus
from tests.desktops.desktop import TEXT, Desktop
from tests.system.waiting import awaited, within

MONITOR, WINDOW = 1, 2
EMBEDDED, METADATA = 2, 4
_tokens = (f"t{number}" for number in itertools.count())


def plain(variants: dict[str, tuple[str, Any]]) -> dict[str, Any]:
    return {name: value for name, (_, value) in variants.items()}


class Consumer(pw.Stream):
    """Keeps the latest picture of a node, and its metadata."""

    def __init__(self, fd: int, node: int) -> None:
        super().__init__(fd, "media.type=Video media.category=Capture media.role=Screen")
        self.picture: Image.Image | None = None
        self.pictures = self.empty_buffers = 0
        self.crop = self.damage = self.pointer = self.pointer_size = None
        sizes = pw.choice(pw.RANGE, pw.RECTANGLE, 640, 480, 1, 1, 8192, 8192)
        flags = pw.AUTOCONNECT | pw.MAP_BUFFERS | pw.DONT_RECONNECT
        self.connect(pw.INPUT, node, flags, pw.video_format({pw.SIZE: sizes}))

    def colour_at(self, x: int, y: int) -> object:
        return self.picture and self.picture.getpixel((x, y))

    async def receives_within(self, seconds: float) -> bool:
        await awaited("start of the stream", lambda: self.state == "streaming")
        with trio.move_on_after(seconds) as waiting:
            await awaited("buffer", lambda: self.pictures or self.empty_buffers)
        return not waiting.cancelled_caught

    def buffer_parameters(self) -> Iterator[bytes]:
        yield pw.parameter(pw.BUFFERS, {6: pw.choice(pw.FLAGS, pw.INT, 1 << pw.MEM_FD)})
        yield pw.meta(pw.CROP, pw.pod(pw.INT, 16))
        yield pw.meta(pw.DAMAGE, pw.choice(pw.RANGE, pw.INT, 256, 16, 512))
        yield pw.meta(pw.CURSOR, pw.choice(pw.RANGE, pw.INT, *map(pw.cursor_bytes, (64, 1, 1024))))

    def on_process(self) -> None:
        while handle := self.pw.pw_stream_dequeue_buffer(self.stream):
            self._read(handle[0][0])
            self.pw.pw_stream_queue_buffer(self.stream, handle)

    def _read(self, buffer: pw.Buffer) -> None:
        def unpack(kind: int, layout: struct.Struct, offset: int = 0) -> Any:
            data = buffer.find(kind)
            return data and layout.unpack(ctypes.string_at(data.data + offset, layout.size))

        is_known, _, x, y, _, _, bitmap = unpack(pw.CURSOR, pw.CURSOR_META)
        self.pointer = (x, y) if is_known else None
        if is_known and bitmap:
            self.pointer_size = unpack(pw.CURSOR, pw.BITMAP_META, bitmap)[1:3]
        plane = buffer.planes[0]
        chunk = plane.chunk[0]
        if not chunk.size:
            self.empty_buffers += 1
            return
        data = ctypes.string_at(plane.data + chunk.offset, chunk.stride * self.size[1])
        self.picture = Image.frombytes("RGB", self.size, data, "raw", "BGRX", chunk.stride)
        self.crop, self.damage = unpack(pw.CROP, pw.REGION_META), unpack(pw.DAMAGE, pw.REGION_META)
        self.pictures += 1


class Probe:
    """One portal session. `code` and `results` are the answer to Start, or to a CreateSession that failed."""

    def __init__(self, bus: Bus) -> None:
        self.bus, self.handle, self.code, self.results = bus, "", -1, dict[str, Any]()

    async def start(
        self, token: str = "", *, remote_desktop: bool = True, types: int = MONITOR, cursor: int = METADATA
    ) -> "Probe":
        interface = "RemoteDesktop" if remote_desktop else "ScreenCast"
        name = ("s", next(_tokens))
        self.code, created = await self._request(f"{interface}.CreateSession", "", session_handle_token=name)
        if self.code:
            return self
        self.handle = created["session_handle"]
        persist = {"persist_mode": ("u", 2)} | ({"restore_token": ("s", token)} if token else {})
        sources = {"types": ("u", types), "multiple": ("b", True), "cursor_mode": ("u", cursor)}
        if remote_desktop:
            await self._request("RemoteDesktop.SelectDevices", "o", self.handle, types=("u", 3), **persist)
            with suppress(DBusErrorResponse):  # the results then lack clipboard_enabled
                await self.call("Clipboard.RequestClipboard", "a{sv}", {})
        await self._request(
            "ScreenCast.SelectSources", "o", self.handle, **sources, **({} if remote_desktop else persist)
        )
        self.code, self.results = await self._request(f"{interface}.Start", "os", self.handle, "")
        return self

    @property
    def token(self) -> str:
        return self.results["restore_token"]

    @property
    def streams(self) -> list[dict[str, Any]]:
        """From left to right, each with its `node`."""
        streams = [plain(about) | {"node": node} for node, about in self.results["streams"]]
        return sorted(streams, key=lambda stream: stream.get("position", ()))

    async def call(self, member: str, signature: str, *body: Any) -> Any:
        return await self.bus.call(PORTAL_NAME, PORTAL_PATH, PORTAL + member, "o" + signature, self.handle, *body)

    async def notify(self, event: str, signature: str, *body: Any) -> None:
        await self.call(f"RemoteDesktop.Notify{event}", "a{sv}" + signature, {}, *body)

    async def close(self) -> None:
        await self.bus.call(PORTAL_NAME, self.handle, f"{PORTAL}Session.Close")

    async def point(self, x: float, y: float, stream: int = 0) -> None:
        await self.notify("PointerMotionAbsolute", "udd", self.streams[stream]["node"], x, y)

    async def click(self, button: int = 0x110) -> None:
        for state in (1, 0):
            await self.notify("PointerButton", "iu", button, state)

    async def press(self, *chord: int) -> None:
        for state, keysyms in ((1, chord), (0, chord[::-1])):
            for keysym in keysyms:
                await self.notify("KeyboardKeysym", "iu", keysym, state)

    async def type(self, text: str) -> None:
        """Send each character as its Latin-1 or Unicode keysym."""
        for code in map(ord, text):
            await self.press(code if code < 0x100 else 0x1000000 + code)

    async def read_clipboard(self) -> bytes:
        (fd,) = await self.call("Clipboard.SelectionRead", "s", TEXT)
        async with trio.lowlevel.FdStream(fd.to_raw_fd()) as pipe:
            return b"".join([part async for part in pipe])

    @asynccontextmanager
    async def offering(self, data: bytes) -> AsyncIterator[None]:
        """Take the clipboard, and answer every transfer."""

        async def answer() -> None:
            async for transfer in transfers:
                (fd,) = await self.call("Clipboard.SelectionWrite", "u", transfer.body[2])
                async with trio.lowlevel.FdStream(fd.to_raw_fd()) as pipe:
                    await pipe.send_all(data)
                await self.call("Clipboard.SelectionWriteDone", "ub", transfer.body[2], True)

        signals = self.bus.signals(interface=f"{PORTAL}Clipboard", member="SelectionTransfer")
        async with signals as transfers, trio.open_nursery() as nursery:
            nursery.start_soon(answer)
            await self.call("Clipboard.SetSelection", "a{sv}", {"mime_types": ("as", [TEXT])})
            yield
            nursery.cancel_scope.cancel()

    @asynccontextmanager
    async def watching(self, stream: int = 0) -> AsyncIterator[Consumer]:
        """Yield a consumer that has received a buffer, and therefore misses no later one.

        PipeWire drops a buffer that arrives between "streaming" and the next dispatch. A new connection brings another.
        """
        for patience_s in (1, 2, 4, 8, 16, 32):
            async with self._connected(stream) as consumer:
                if await consumer.receives_within(patience_s):
                    yield consumer
                    return
        raise AssertionError(f"stream {stream} sends no buffer")

    @asynccontextmanager
    async def _connected(self, stream: int) -> AsyncIterator[Consumer]:
        (fd,) = await self.call("ScreenCast.OpenPipeWireRemote", "a{sv}", {})
        consumer = Consumer(fd.to_raw_fd(), self.streams[stream]["node"])
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(consumer.dispatch)
                yield consumer
                nursery.cancel_scope.cancel()
        finally:
            consumer.close()

    async def _request(self, member: str, signature: str, *body: Any, **options: Any) -> tuple[int, dict[str, Any]]:
        options["handle_token"] = ("s", token := next(_tokens))
        path = f"{PORTAL_PATH}/request/{self.bus.router.unique_name[1:].replace('.', '_')}/{token}"
        with within(lambda: f"no response to {member}"):
            async with self.bus.signals(path=path, member="Response") as responses:
                await self.bus.call(PORTAL_NAME, PORTAL_PATH, PORTAL + member, signature + "a{sv}", *body, options)
                code, results = (await responses.receive()).body
        return code, plain(results)


def read_wayland(desktop: Desktop) -> tuple[set[str], str]:
    """Return the interfaces that the compositor offers, and the keymap that it sends to a client without a window."""
    names, keymap = dict[str, int](), ""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(f"{desktop.env['XDG_RUNTIME_DIR']}/{desktop.env['WAYLAND_DISPLAY']}")

        def exchange(callback: int, *requests: tuple[int, int, bytes]) -> Iterator[tuple[int, bytes]]:
            nonlocal keymap
            for target, opcode, body in (*requests, (1, 0, struct.pack("=I", callback))):
                connection.sendall(struct.pack("=IHH", target, opcode, 8 + len(body)) + body)
            while True:
                header, fds, *_ = socket.recv_fds(connection, 8, 1, socket.MSG_WAITALL)
                for fd in fds:
                    keymap = os.pread(fd, 1 << 20, 0).rstrip(b"\0").decode()
                    os.close(fd)
                source, _, size = struct.unpack("=IHH", header)
                body = connection.recv(size - 8, socket.MSG_WAITALL) if size > 8 else b""
                if source == callback:
                    return
                yield source, body

        for source, body in exchange(3, (1, 1, struct.pack("=I", 2))):
            if source == 2:
                name, length = struct.unpack_from("=II", body)
                names[body[8 : 7 + length].decode()] = name
        bind = struct.pack("=II8sII", names["wl_seat"], 8, b"wl_seat", 1, 4)
        list(exchange(6, (2, 0, bind), (4, 1, struct.pack("=I", 5))))
    return set(names), keymap
