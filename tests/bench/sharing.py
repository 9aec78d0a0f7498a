"""Lucid in the remote desktop benchmark: `lucid-node share` with full recording, and a guest that decodes its frames.

The benchmark takes the daemon's role of connecting the guest and passing on its node ID. The simulated link takes the
place of Tor.
"""

import io
import json
import os
import signal
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, redirect_stderr, redirect_stdout
from fractions import Fraction
from functools import partial
from pathlib import Path
from typing import Any

import av
import trio

from consensus.ids import Millis, Network, NodeId, SessionId
from consensus.signing import KeyPair
from node.control.client import short_socket_path
from node.home.data_directory import Home
from node.sharing.invitation import Invitation, read
from node.sharing.protocol import GUESTS, SharingMessage, SharingMessageKind, SharingMessageReader
from node.testbed.cli_runner import command
from node.virtual_desktops.sandbox.contents import ISOLATED, DesktopNetwork
from node.virtual_desktops.sandbox.enclosure import open_enclosure
from node.virtual_desktops.sandbox.mounts import SandboxPlan
from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from pipeline.proofs.manifest import consent
from pipeline.video.boxes import picture_of
from pipeline.video.fmp4 import PIECE_BYTES_MAX
from tests.bench.desk import SIDE, SQUARES, band_top
from tests.bench.remotes import Guest, Host, Remote, Seen, Size, add_reading
from tests.released.archives import check_out_program
from tests.system.homes import Homes


class DecodingGuest:
    """A guest client that decodes each frame to pixels and acknowledges it."""

    def __init__(self, stream: trio.SocketStream, invitation: Invitation, keys: KeyPair) -> None:
        self.seen: list[Seen] = []
        self.stream, self._invitation, self._keys = stream, invitation, keys
        self._decoder: Any = None
        self._send_lock = trio.Lock()

    async def press(self, letter: str) -> None:
        """Send a letter as the viewer does."""
        await self._send(SharingMessageKind.INPUT, json.dumps([["t", letter]]).encode())

    async def _send(self, kind: SharingMessageKind, content: bytes) -> None:
        async with self._send_lock:
            await self.stream.send_all(SharingMessage(kind, content).pack())

    async def watch(self) -> None:
        """Run the session protocol from the greeting to the end."""
        await self._send(SharingMessageKind.HELLO, self._invitation.secret)
        await self.follow()

    async def follow(self) -> None:
        """Answer the desktop's messages until the stream ends."""
        async for message in SharingMessageReader(self.stream.receive_some, PIECE_BYTES_MAX):
            match message.kind:
                case SharingMessageKind.TERMS:
                    of = json.loads(message.content)
                    session, policy = SessionId(bytes.fromhex(of["session"])), bytes.fromhex(of["policy"])
                    signed = consent(session, policy, Millis(of["started"]))
                    network = Network(bytes.fromhex(of["network"]))
                    await self._send(SharingMessageKind.CONSENT, self._keys.sign("consent", network, signed))
                case SharingMessageKind.WELCOME if "features" in json.loads(message.content):
                    await self._send(SharingMessageKind.OPTIONS, b"[]")  # as the viewer does
                case SharingMessageKind.EPOCH:
                    at = message.content.index(b"avcC")
                    size = int.from_bytes(message.content[at - 4 : at], "big")
                    self._decoder = av.CodecContext.create("h264", "r")
                    self._decoder.extradata = message.content[at + 4 : at - 4 + size]
                    self._decoder.options = {"flags": "low_delay"}
                    self._decoder.thread_count = 1
                case SharingMessageKind.FRAME:
                    await trio.to_thread.run_sync(self._show, picture_of(message.content[4:]))
                    await self._send(SharingMessageKind.SHOWN, message.content[:4])
                case SharingMessageKind.NO:
                    raise RuntimeError(f"the desktop reported: {json.loads(message.content)}")
                case _:
                    pass

    def _show(self, picture: bytes) -> None:
        packet = av.Packet(picture)
        packet.time_base = Fraction(1, 1000)
        for frame in self._decoder.decode(packet):
            plane = frame.reformat(format="bgr0").planes[0]
            row = memoryview(plane)[(band_top(frame.height) + SIDE // 2) * plane.line_size :]
            add_reading(self.seen, [row[4 * (n * SIDE + SIDE // 2) + 1] > 127 for n in range(SQUARES)])


@asynccontextmanager
async def _guest(invitation: Invitation, keys: KeyPair, port: int) -> AsyncIterator[Guest]:
    async with await trio.open_tcp_stream("127.0.0.1", port) as stream, trio.open_nursery() as nursery:
        guest = DecodingGuest(stream, invitation, keys)
        nursery.start_soon(guest.watch)
        yield guest
        nursery.cancel_scope.cancel()


async def _connect_guest(folder: Path, node: NodeId) -> trio.SocketStream:
    """Connect to the session's socket and send the guest's node ID first, as the daemon does."""
    with short_socket_path(folder) as path:
        stream: Any = await trio.open_unix_socket(path)
    await stream.send_all(node)
    return stream  # type: ignore[no-any-return]


@asynccontextmanager
async def _enclosed_display(width: int, height: int) -> AsyncIterator[str]:
    async with (
        open_enclosure(SandboxPlan(ISOLATED, (), DesktopNetwork.NONE), print) as enclosure,
        virtual_display(width, height, enclosure=enclosure) as display,
    ):
        yield display


@asynccontextmanager
async def _shared(
    folder: Path, size: Size, prefix: Sequence[str] = (), *, is_enclosed: bool = False
) -> AsyncIterator[Host]:
    reading, writing = os.pipe()
    keys = KeyPair.from_seed(os.urandom(32))
    homes = Homes(folder, rules=1)  # which every release can read
    with redirect_stdout(io.StringIO()) as unread, redirect_stderr(unread):
        homes.make([0, 1])
    start_display = _enclosed_display if is_enclosed else virtual_display
    async with homes.daemon(0), homes.daemon(1), start_display(*size) as display:
        home = Home(homes.path(1))
        await homes.met([0, 1])
        words = ["share", "--display", display, "--allow", "keyboard", "--allow", "mouse"]
        sharing = child([*prefix, *command(home.path, words)], stdout=writing, stderr=2, ending=signal.SIGTERM)
        async with trio.lowlevel.FdStream(reading) as out, sharing as owner:
            os.close(writing)
            output = b""
            while b'"invitation"' not in output or not output.endswith(b"\n"):
                more = await out.receive_some(4096)
                if not more:
                    raise RuntimeError(f"`lucid-node share` exited: {output.decode()}")
                output += bytes(more)
            invitation = read(
                next(json.loads(line)["invitation"] for line in output.splitlines() if b'"invitation"' in line)
            )
            dial = partial(_connect_guest, home.journals.of(invitation.session) / GUESTS, NodeId(keys.public))
            yield Host(display, dial, [owner.pid], partial(_guest, invitation, keys))


@asynccontextmanager
async def _shared_by_release(commit: str, folder: Path, size: Size) -> AsyncIterator[Host]:
    """Run the `share` command of a release. The daemons, which are not measured, are those of this checkout."""
    check_out_program(commit, folder / "release")
    async with _shared(folder, size, ["env", f"PYTHONPATH={folder / 'release'}"]) as host:
        yield host


LUCID = Remote("Lucid", ("Xvfb", "setpriv"), _shared)
RELEASE = Remote("0.5.0", LUCID.programs, partial(_shared_by_release, "b153a452"))
ENCLOSED = Remote("enclosed", (*LUCID.programs, "bwrap"), partial(_shared, is_enclosed=True))
"""Lucid with the X server in an enclosure, as on a virtual desktop."""
OLDER_RELEASES = (
    Remote("0.7.0", LUCID.programs, partial(_shared_by_release, "684557a2")),
    Remote("0.4.0", LUCID.programs, partial(_shared_by_release, "38064ca7")),
    Remote("0.3.0", LUCID.programs, partial(_shared_by_release, "c0da4dcd")),
    Remote("7bd35fb", LUCID.programs, partial(_shared_by_release, "7bd35fb")),
)
