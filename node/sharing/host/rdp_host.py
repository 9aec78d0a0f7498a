"""Serves a virtual desktop to standard RDP clients, by running xrdp alongside the recorder.

    client ══ `B` messages ══→ RdpGuest ── socket ──→ xrdp ── libxup ──→ Xorg with xorgxrdp ←── recorded as usual

xrdp encodes the screen separately, so an RDP guest signs no view receipts. The guest's input arrives on dedicated
devices, which have no effect while they are detached from the display's master keyboard and pointer. There is only one
pair of devices, so only one RDP guest can be connected at a time.

The guest's clipboard is connected to an otherwise empty display (`lock`). From there, text is forwarded only while the
owner allows it. Source: xrdp.ini(5), sesman.ini(5); the X Input Extension 2, XIChangeHierarchy.
"""

import os
import shutil
import tempfile
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

import trio
from Xlib import error
from Xlib.ext import ge, xinput
from Xlib.protocol import rq

from consensus.ids import Millis, NodeId
from node.exits import UnavailableError
from node.runtime.nursery import bare_nursery
from node.sharing.clipboards.x11_clipboard import X11Clipboard
from node.sharing.connections.guests import Guest, GuestRefusedError
from node.sharing.input.input_queue import AGE_MAX_S
from node.sharing.input.rdp_gate import LOST, STOPPED, Presses, RdpGate
from node.sharing.input.xkb import Xkb
from node.sharing.protocol import READ_BYTES, SharingMessage, SharingMessageKind
from node.virtual_desktops.sandbox.bubblewrap import namespace_remedy
from node.virtual_desktops.sandbox.contents import X_SOCKETS
from node.virtual_desktops.sandbox.enclosure import Enclosure
from node.virtual_desktops.x_server import cookie_file, x_server
from pipeline.child import child
from pipeline.patience import move_on_when_stalled
from pipeline.proofs.rights import Right
from pipeline.sources.x11.display import open_display
from pipeline.system_packages import install_command

XORG = "/usr/lib/xorg/Xorg"
XRDP = "/usr/sbin/xrdp"
LAYOUTS: Final = "/etc/xrdp/xrdp_keyboard.ini"
REQUIRED_FILES: Final = (XORG, XRDP, LAYOUTS, "/etc/X11/xrdp/xorg.conf", "/usr/bin/bwrap", "/usr/bin/openssl")
PACKAGES: Final = "xrdp xorgxrdp bubblewrap"
START_S: Final = 15.0
WATCH_S: Final = 0.25
"""Interval at which the presses of the guest's devices are counted."""
DEVICES: Final = {Right.KEYBOARD: ("xrdpKeyboard", 3), Right.MOUSE: ("xrdpMouse", 2)}
"""For each right: the name of the guest's device, and the ID of its master device on any X server."""
ATTACH = 3
DETACH = 4
CONFIG: Final = """[Globals]
ini_version=1
fork=true
port=unix://.{place}/door
security_layer=tls
certificate={place}/certificate
key_file={place}/key
ssl_protocols=TLSv1.2, TLSv1.3
autorun=Lucid
allow_channels=true
bitmap_cache=true
bitmap_compression=true
bulk_compression=true
max_bpp=32
new_cursors=true
use_fastpath=both
hidelogwindow=true
ls_title=Lucid

[Logging]
LogFile={place}/log
LogLevel=INFO
EnableSyslog=false

[Channels]
rdpdr=false
rdpsnd=false
drdynvc=false
cliprdr=true
rail=false
xrdpvr=false

[Lucid]
name=Lucid
lib=libxup.so
ip=127.0.0.1
port={place}/xrdp_display_{number}
chansrvport=/run/xrdp/sockdir/xrdp_chansrv_socket_{lock}
"""
CHANNELS: Final = """[Globals]
ListenAddress=127.0.0.1

[Security]
RestrictOutboundClipboard=none
RestrictInboundClipboard=none

[Chansrv]
EnableFuseMount=false
"""
"""The configuration of xrdp-chansrv. With any other address it would listen on the network."""
MessageHandler = Callable[[Guest, SharingMessage], Awaitable[None]]
"""Passes a guest's message to the desktop, which checks the guest's rights."""
Audit = Callable[..., None]
"""Writes a line of the audit trail."""


class _MoveDevice(rq.Request):  # type: ignore[misc]
    """The X request XIChangeHierarchy, which attaches or detaches one input device."""

    _request = rq.Struct(
        rq.Card8("opcode"),
        rq.Opcode(43),
        rq.RequestLength(),
        rq.Card8("changes"),
        rq.Pad(3),
        rq.Card16("change"),
        rq.Card16("words"),
        rq.Card16("device"),
        rq.Card16("master"),
    )


class RdpServer:
    """An xrdp server with its own display."""

    def __init__(self, display: str, lock: str, folder: Path) -> None:
        """Connect to both displays and detach the guest's devices. Raises NoDisplayError."""
        self.display = display
        self.door = folder / "door"
        self.clipboard = X11Clipboard(lock)
        self.taken = trio.Lock()
        self.guest = NodeId(b"")
        """The lock held by the connected RDP guest, and that guest's node."""
        self.gate = RdpGate()
        """That guest's gate, which outlives a connection."""
        self._connection = open_display(display)
        # From version 2.1 on, raw events also arrive while a menu or a drag grabs the device.
        opcode = self._connection.display.get_extension_major(xinput.extname)
        xinput.XIQueryVersion(display=self._connection.display, opcode=opcode, major_version=2, minor_version=2)
        self._numbers = {device.name: device.deviceid for device in self._connection.xinput_query_device(0).devices}
        presses = xinput.RawKeyPressMask | xinput.RawButtonPressMask
        self._connection.screen().root.xinput_select_events(
            [(self._numbers[name], presses) for name, _ in DEVICES.values()]
        )
        self._attached = set[Right]()
        self._presses = Presses(Counter(), Counter())
        """Both belong to the thread that moves the devices."""
        self._moves = dict[Right, bool]()
        """Whether the device for each right is attached."""
        self._xkb = Xkb(self._connection)
        self._mover = ThreadPoolExecutor(1, "RDP devices")
        """Keeps device changes in order, and keeps an unresponsive X server from blocking the session."""
        for right in DEVICES:
            self._moves[right] = False
            self._move(right, attach=False)

    def allow(self, rights: Collection[Right]) -> None:
        """Attach the devices for these rights and detach the others. Detaching releases any held keys or buttons."""
        for right in DEVICES:
            if (is_allowed := right in rights) is not self._moves.get(right):  # attaching again would release held keys
                self._moves[right] = is_allowed
                self._mover.submit(self._move, right, attach=is_allowed)

    async def take_presses(self) -> Presses:
        """Wait until `allow` has taken effect, and return the guest's presses since the last call."""

        def take() -> Presses:
            with suppress(error.ConnectionClosedError):  # the session is ending
                self._count_presses()
            presses, self._presses = self._presses, Presses(Counter(), Counter())
            return presses

        return await trio.to_thread.run_sync(self._mover.submit(take).result, abandon_on_cancel=True)

    def close(self) -> None:
        """Disconnect from the displays."""
        self.clipboard.close()
        self._mover.submit(self._connection.close)
        self._mover.shutdown(wait=False)

    def _count_presses(self) -> None:
        self._connection.sync()
        while self._connection.pending_events():
            event = self._connection.next_event()
            if event.type == ge.GenericEventCode:
                right = Right.KEYBOARD if event.evtype == xinput.RawKeyPress else Right.MOUSE
                (self._presses.applied if right in self._attached else self._presses.dropped)[right] += 1

    def _move(self, right: Right, *, attach: bool) -> None:
        name, master = DEVICES[right]
        self._count_presses()
        (self._attached.add if attach else self._attached.discard)(right)
        if attach and right == Right.KEYBOARD:
            # The detached keyboard has followed the guest's Caps Lock and Num Lock. Attaching gives it the display's.
            self._xkb.lock(self._xkb.state(self._numbers[name]))
        _MoveDevice(
            display=self._connection.display,
            opcode=self._connection.display.get_extension_major("XInputExtension"),
            changes=1,
            change=ATTACH if attach else DETACH,
            words=2,
            device=self._numbers[name],
            master=master if attach else 0,
        )
        self._connection.flush()

    def admit(
        self,
        hear: MessageHandler,
        audit: Audit,
        wait_until_allowed: Callable[[NodeId], Awaitable[None]],
        node: NodeId,
        since: Millis,
        send: Callable[[bytes], Any],
        *,
        watches: bool,
    ) -> Guest:
        """Create the Guest for an RDP client. Raises GuestRefusedError."""
        if watches:
            raise GuestRefusedError("view-only guests must use a browser: run the command again without --rdp")
        self.check_free(node)
        return RdpGuest(self, hear, audit, partial(wait_until_allowed, node), node, since, send)

    def check_free(self, node: NodeId) -> None:
        """Raise GuestRefusedError if another guest has the connection."""
        if self.taken.locked() and self.guest != node:
            raise GuestRefusedError(
                "another guest is using the only RDP connection: run the command again without --rdp"
            )


class RdpGuest(Guest):
    """A guest whose client talks to xrdp. The desktop itself sends it only control messages."""

    def __init__(
        self,
        server: RdpServer,
        hear: MessageHandler,
        audit: Audit,
        wait_until_allowed: Callable[[], Awaitable[None]],
        node: NodeId,
        since: Millis,
        send: Callable[[bytes], Any],
    ) -> None:
        alone = trio.Lock()

        async def one_at_a_time(data: bytes) -> None:
            async with alone:
                await send(data)

        super().__init__(node, since, one_at_a_time, watches=False)
        self.gets_frames = False
        self._server = server
        self._hear = hear
        self._audit = audit
        self._opened_at = trio.current_time()
        self._is_stopped = False
        """Whether the guest was last told to pause."""
        self._until_check = trio.CancelScope()
        self._status = dict[str, object]()
        """The desktop's last RIGHTS message."""
        self._wait_until_allowed = wait_until_allowed
        self._rights = list[Right]()
        self._copied, self._to_copy = trio.open_memory_channel[str](1)
        self._begun = trio.Event()
        """Set while this guest holds the RDP devices."""
        self._xrdp: trio.SocketStream

    @property
    def connection_summary(self) -> str:
        """A short description of the connection."""
        return "RDP (no view receipts)"

    def offer(self, epoch: bytes, number: int, frame: bytes, *, is_key: bool) -> None:
        """Ignore the frame: xrdp sends the video."""

    def enqueue_sound(self, sound: bytes) -> None:
        """Ignore the sound, which RDP clients cannot play in this format."""

    def enqueue(self, kind: SharingMessageKind, fields: Any) -> None:
        """Queue a message. A change of rights takes effect immediately."""
        if kind is SharingMessageKind.COPIED:
            with suppress(trio.WouldBlock):
                self._copied.send_nowait(fields)
            return
        if kind in {SharingMessageKind.RIGHTS, SharingMessageKind.NO}:
            self._rights = fields["allowed"] if kind is SharingMessageKind.RIGHTS else []
            if self._begun.is_set():
                self._attach_devices()
                self._until_check.cancel()  # a device returns at once if nothing was lost
        if kind is SharingMessageKind.RIGHTS:
            self._status = fields
            fields = fields | {"tick": 1 + int(trio.current_time() - self._opened_at)}
            self._is_stopped = self._begun.is_set() and self._server.gate.is_stopped(self._rights, trio.current_time())
            if self._is_stopped:
                fields = {"suspended": STOPPED} | fields
        super().enqueue(kind, fields)

    async def handle_rdp_data(self, data: bytes) -> None:
        """Forward the client's data to xrdp."""
        await self._begun.wait()
        if self.shown and trio.current_time() - self._opened_at - self.shown > AGE_MAX_S:
            self._server.gate.hold(trio.current_time())
            self._attach_devices()
            await self._check_presses()  # the stream is encrypted, so late input can only be made ineffective
        await self._xrdp.send_all(data)

    async def serve(self) -> None:
        """Forward xrdp's data to the client until the guest is disconnected."""
        async with bare_nursery() as nursery:
            nursery.start_soon(self._relay)
            await super().serve()
            nursery.cancel_scope.cancel()

    def acknowledge(self, number: int) -> None:
        """Note the `tick` that the guest's node has returned. The data that follows it cannot be older."""
        self.shown = number

    def _attach_devices(self) -> None:
        self._server.allow(self._server.gate.usable(self._rights))

    async def _check_presses(self) -> None:
        gate, presses = self._server.gate, await self._server.take_presses()
        now = trio.current_time()
        if lost := gate.note_presses(presses, self._rights, now):
            keys, clicks = lost[Right.KEYBOARD], lost[Right.MOUSE]
            self._audit("input_lost", node=self.node.hex(), reason=LOST, keys=keys, clicks=clicks)
        self._attach_devices()
        if gate.is_stopped(self._rights, now) != self._is_stopped and self._rights:
            self.enqueue(SharingMessageKind.RIGHTS, self._status)

    async def _watch_input(self) -> None:
        may_paste = Right.PASTE in self._rights
        while True:
            self._until_check = trio.CancelScope()
            could_paste, may_paste = may_paste, Right.PASTE in self._rights
            if may_paste and not could_paste:  # FreeRDP 3 announces no further text until its last has been fetched
                await self._server.clipboard.fetch_and_discard()
            await self._check_presses()
            with self._until_check:
                await trio.sleep(WATCH_S)

    async def _relay(self) -> None:
        await self._wait_until_allowed()
        self._server.check_free(self.node)  # another guest may have been admitted while this one waited
        if self._server.guest != self.node:
            self._server.guest, self._server.gate = self.node, RdpGate()
        async with self._server.taken, await trio.open_unix_socket(str(self._server.door)) as self._xrdp:
            self._begun.set()
            self._server.gate.connect(trio.current_time())
            self._attach_devices()
            try:
                async with bare_nursery() as nursery:
                    nursery.start_soon(self._pass_on)
                    nursery.start_soon(self._watch_input)
                    nursery.start_soon(self._take_copies)
                    nursery.start_soon(
                        self._server.clipboard.watch, lambda: Right.PASTE in self._rights, partial(self._paste, nursery)
                    )
            finally:
                self._begun = trio.Event()
                self._server.allow(())
                with trio.CancelScope(shield=True):
                    await self._server.clipboard.put("")  # the next guest must not see this one's clipboard

    async def _take_copies(self) -> None:
        async for text in self._to_copy:
            await self._server.clipboard.put(text)

    def _paste(self, nursery: trio.Nursery, text: str) -> None:
        nursery.start_soon(self._hear, self, SharingMessage(SharingMessageKind.PASTE, text.encode()))

    async def _pass_on(self) -> None:
        while data := await self._xrdp.receive_some(READ_BYTES):
            await self._wait_until_allowed()  # xrdp's picture does not stop when the recording has a gap
            await self._send(SharingMessage(SharingMessageKind.RDP, bytes(data)).pack())
        raise trio.BrokenResourceError("xrdp has closed the connection")


@asynccontextmanager
async def rdp_server(enclosure: Enclosure | None = None) -> AsyncIterator[RdpServer]:
    """Run an empty display with an RDP server until the context exits. Raises UnavailableError or NoDisplayError."""
    if missing := [name for name in REQUIRED_FILES if not os.path.exists(name)]:
        raise UnavailableError(
            f"{missing[0]} is missing: {install_command(PACKAGES)}, then systemctl disable --now xrdp xrdp-sesman, "
            "because Debian's packages start a server that is open to the network"
        )
    with tempfile.TemporaryDirectory(prefix="lucid-rdp-") as name, Path(name, "errors").open("wb") as errors:
        (folder := Path(name, "servers")).mkdir()
        # fmt: off
        certify = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes",
                   "-subj", "/CN=Lucid", "-days", "365", "-keyout", f"{folder}/key", "-out", f"{folder}/certificate"]
        # fmt: on
        xorg = [XORG, "-config", "xrdp/xorg.conf", "-logfile", f"{folder}/xorg"]
        mounts = [("--bind", str(folder), str(folder))]
        async with (
            child(certify) as certifying,
            x_server(xorg, PACKAGES, f"XRDP_SOCKET_PATH={folder}", enclosure=enclosure, mounts=mounts) as display,
            x_server(["Xvfb", "-screen", "0", "64x64x24"], "xvfb", enclosure=enclosure, is_for_programs=False) as lock,
        ):
            await certifying.wait()
            (folder / "config").write_text(
                CONFIG.format(place=folder, number=display[1:], lock=lock[1:]), encoding="utf-8"
            )
            _write_settings(folder / "etc")
            (folder / "cookie").write_bytes(cookie_file(lock))
            server = await trio.to_thread.run_sync(RdpServer, display, lock, Path(name))
            async with child(_xrdp_command(folder, lock, enclosure), stdout=errors.fileno(), stderr=errors.fileno()):
                door = folder / server.door.name
                with move_on_when_stalled(START_S):
                    while not door.exists():  # noqa: ASYNC110 - xrdp does not signal readiness
                        await trio.sleep(0.05)
                if not door.exists():
                    raise UnavailableError(f"xrdp did not start: {_startup_error(folder / 'log', Path(errors.name))}")
                server.door.hardlink_to(door)  # out of the servers' reach
                yield server
                server.close()


def _xrdp_command(folder: Path, lock: str, enclosure: Enclosure | None) -> list[str]:
    """Return the command that runs xrdp and its clipboard. Both read files at fixed paths, which mounts replace."""
    sockets = "/run/xrdp/sockdir"
    options = "--tmpfs", "/run", "--dir", sockets, "--ro-bind", f"{folder}/etc", os.path.dirname(LAYOUTS)
    if enclosure:
        clipboard = f"{X_SOCKETS}/X{lock[1:]}"
        wall = enclosure.server_command(
            options, ("--bind", str(folder), str(folder), "--ro-bind", clipboard, clipboard)
        )
    else:
        wall = [
            "bwrap",
            "--die-with-parent",
            "--unshare-pid",
            "--dev-bind",
            "/",
            "/",
            "--proc",
            "/proc",
            *options,
            "--",
        ]
    begin = (
        f'ln -s . "{sockets}/$(id -u)"; '  # where xrdp 0.10 has its sockets
        f'DISPLAY={lock} HOME="$0" XAUTHORITY="$0/cookie" {XRDP}-chansrv & exec {XRDP} -n -c "$0/config"'
    )
    return [*wall, "sh", "-c", begin, str(folder)]


def _write_settings(folder: Path) -> None:
    """Create the directory that xrdp sees as /etc/xrdp. It insists on a file of RSA keys, which TLS does not use."""
    folder.mkdir()
    for keymap in Path(LAYOUTS).parent.glob("km-*"):
        shutil.copyfile(keymap, folder / keymap.name)
    for name, text in {"sesman.ini": CHANNELS, os.path.basename(LAYOUTS): _layouts(), "rsakeys.ini": ""}.items():
        (folder / name).write_text(text, encoding="utf-8")


def _layouts() -> str:
    """Return xrdp's keyboard layouts with a Latin one added to Russian, so that programs recognise Ctrl+C."""
    return Path(LAYOUTS).read_text(errors="replace", encoding="utf-8").replace("=ru\n", "=ru,us\n")


def _startup_error(log: Path, errors: Path) -> str:
    """Return the reason why xrdp did not start."""
    lines = (log if log.exists() else errors).read_text(errors="replace", encoding="utf-8").strip()
    last = lines.rpartition("\n")[2]
    return f"{last}. {namespace_remedy()}" if last.startswith("bwrap") else last
