"""A shared desktop with fake devices, its owner and its guests."""

import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, cast

import pytest
import trio
from trio.testing import memory_stream_pair

from consensus.ids import Address, Millis, Network, NodeId, SessionId
from consensus.signing import KeyPair
from node.sessions.recording.recorder import Recorder
from node.sharing.clipboards.clipboard import Clipboard
from node.sharing.connections.entrance import Entrance, serve_guest
from node.sharing.files.shared_folder import SharedFiles
from node.sharing.host.desktop import SharedDesktop
from node.sharing.host.host_commands import HostCommandHandler, command_from_args
from node.sharing.input.injector import InputInjector
from node.sharing.protocol import GUESTS_MAX, SharingMessage, SharingMessageKind, SharingMessageReader
from node.sharing.reconnecting.exchanges import ReconnectEndpoint
from pipeline.proofs.manifest import Opening, Participant, Role, consent
from pipeline.stream import Fragment, Stream
from pipeline.video.boxes import frame, segment_header
from tests.node.sharing.fake_devices import FakeDevices
from tests.system.waiting import PATIENCE_S

NETWORK = Network(bytes(32))
KEYS = [KeyPair.from_seed(bytes((n,)) * 32) for n in range(1, 4 + GUESTS_MAX)]
EPOCH = segment_header([bytes.fromhex("6742c00ad90b09a8"), bytes.fromhex("68cb83cb20")], 64, 48)
OPENING = Opening(
    session=SessionId(b"s" * 32),
    network=NETWORK,
    owner=Address(bytes(20)),
    uuid=bytes(16),
    ephemeral=bytes(32),
    identity=NodeId(bytes(32)),
    started=Millis(1_000),
    policy=bytes(32),
    streams=(Stream.VIDEO,),
    codec="",
    recorder="",
    device=bytes(32),
    chunk_low=1,
    chunk_high=2,
    chunk_age_ms=3,
    key_generation=0,
)


@pytest.fixture
def at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Run input actions inline, because the mock clock does not wait for threads."""

    async def by_hand(_desk: SharedDesktop, act: Callable[[], Any]) -> Any:
        await trio.lowlevel.checkpoint()
        return act()

    monkeypatch.setattr(SharedDesktop, "_in_input_thread", by_hand)


class DesktopHarness:
    """A shared desktop under test, with in-memory streams for its guests."""

    def __init__(self, nursery: trio.Nursery, opening: Opening = OPENING, **options: Any) -> None:
        self.refused = list[None]()
        self.devices, self.trail, self.now = FakeDevices(), list[tuple[str, dict[str, Any]]](), 5_000
        self.participants = list[Participant]()
        self._nursery = nursery
        self.desk = SharedDesktop(
            opening,
            self.devices,
            cast(InputInjector, self.devices),
            cast(Clipboard, self.devices),
            15,
            lambda: Millis(self.now),
            lambda kind, **fields: self.trail.append((kind, fields)),
            self.participants,
            **options,
        )

    def entrance(self) -> Entrance:
        return Entrance(self.desk, on_refused=lambda: self.refused.append(None))

    def connect(self, keys: KeyPair) -> "FakeGuest":
        ours, theirs = memory_stream_pair()
        self._nursery.start_soon(serve_guest, self.entrance(), NodeId(keys.public), theirs)
        return FakeGuest(keys, ours)

    def show_frame(self, number: int, *, key: bool = False, size: int = 0) -> bytes:
        data = frame(number, 40 * number, (b"picture %d" % number).ljust(size), key=key)
        self.desk.show(Fragment((EPOCH if number == 1 else b"") + data, Millis(0), Millis(0)))
        return data


class FakeGuest:
    """A guest's end of the stream."""

    def __init__(self, keys: KeyPair, stream: trio.abc.Stream) -> None:
        self.keys, self.stream = keys, stream
        self._reader = SharingMessageReader(stream.receive_some, 1 << 20)

    async def send(self, kind: SharingMessageKind, content: bytes | Any) -> None:
        data = content if isinstance(content, bytes) else json.dumps(content).encode()
        await self.stream.send_all(SharingMessage(kind, data).pack())

    async def expect(self, kind: SharingMessageKind) -> bytes:
        """Return the content of the next message of the given kind."""
        with trio.fail_after(PATIENCE_S):
            async for message in self._reader:
                if message.kind is kind:
                    return message.content
        raise AssertionError(f"the stream ended before {kind.name}")

    async def join(self, secret: bytes, *, signs: bool = True) -> Any:
        """Perform the handshake and return the owner's welcome message."""
        await self.send(SharingMessageKind.HELLO, secret)
        await self.expect(SharingMessageKind.TERMS)
        message = consent(OPENING.session, OPENING.policy, OPENING.started if signs else Millis(1))
        await self.send(SharingMessageKind.CONSENT, self.keys.sign("consent", NETWORK, message))
        return json.loads(await self.expect(SharingMessageKind.WELCOME)) if signs else None

    async def refused(self, secret: bytes) -> str:
        await self.send(SharingMessageKind.HELLO, secret)
        return cast(str, json.loads(await self.expect(SharingMessageKind.NO)))


@asynccontextmanager
async def desktop_harness(**options: Any) -> AsyncIterator[DesktopHarness]:
    async with trio.open_nursery() as nursery:
        yield DesktopHarness(nursery, **options)
        nursery.cancel_scope.cancel()


class Owner:
    """The owner's command handler for a desktop without a display."""

    def __init__(self, stage: DesktopHarness, folder: Path, **options: Any) -> None:
        self.output, self.offered, self.recorder = list[str](), list[Any](), Recorder()
        files = SharedFiles(folder / "files", stage.desk)
        self.orders = HostCommandHandler(
            stage.desk,
            cast(ReconnectEndpoint, self),
            files,
            self.recorder,
            lambda role: role.name,
            self.output.append,
            **options,
        )

    def offer(self, guest: NodeId, role: Role, days: int) -> None:
        self.offered.append((guest, role, days))

    async def execute(self, **args: Any) -> Any:
        return await self.orders.execute(command_from_args(args))
