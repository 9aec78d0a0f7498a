"""An owner's paired devices in virtual time, with the real index, roster, hearing, holds and deletions.

Only the overlay is a model: a log is a growing list, and `meet` copies logs and catalog pages between devices.
"""

import copy
import itertools
import os
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from consensus.ids import Digest, Millis, NodeId, SessionId
from node.control.server import ControlServer
from node.files.failures import load_failures
from node.home.data_directory import Home
from node.home.settings import Config
from node.joining.pairing import OpenedOffer
from node.overlay.feeds.entries import LogName
from node.overlay.replica_protocol.index_pages import page_name
from node.sessions.deletions.api import DeletionApi
from node.sessions.deletions.deletion import SessionDeleter
from node.sessions.devices.api import DeviceApi
from node.sessions.devices.exchange import DeviceExchange
from node.sessions.devices.holds import HoldWatch
from node.sessions.devices.rescue import HeldReplicas
from node.sessions.index.annotation_api import AnnotationApi, run_locally
from node.sessions.index.annotations import Annotations
from node.sessions.index.catalog_format import IndexPage, PagePointer, write_page_pointer
from node.sessions.index.catalog_reader import CatalogReader
from node.sessions.index.catalog_rows import CATALOG
from node.sessions.index.sync import IndexSync
from node.sessions.open_home import OpenHome
from node.sessions.records import has_recording
from node.store import Delete
from node.store.chunks.files import ChunkFiles
from node.testbed.doubles.memory_store import MemoryStore
from node.wallet import rotation
from node.wallet.pairing import Offer
from node.wallet.vault import Secrets, seal_vault
from pipeline.stream import Stream
from tests.node.sessions.stored_sessions import store_session
from tests.pipeline.sessions import STARTED, Made, inline, seal, seed, terms


def keys_of(name: str, masters: tuple[bytes, ...]) -> Secrets:
    return Secrets(seed(name), seed(f"account {name}"), masters)


def session_of(device: str, secrets: Secrets, name: str) -> Made:
    """Return a session that the device with `keys_of(device)` has recorded under its first master key."""
    of = terms(name, signer=device)
    of = replace(of, secret=secrets.session_secret(0, of.opening.session))
    return seal(of, {Stream.VIDEO: [random.Random(name).randbytes(900)], Stream.AUDIT: [b'{"at":1}\n']})


async def accept_offer(opened: OpenHome, name: str, origin: NodeId, origin_name: str) -> None:
    """Do what `init --pair` and `pair accept` do once the vault has the offer's keys."""
    offer = Offer(origin, origin_name, Millis(STARTED), opened.secrets.masters, b"")
    await OpenedOffer(None, seed(name)[:16], offer, name, None).enter_devices(opened.library)


class ModelDevice:
    """One device. It is its own index log and replica fetcher."""

    def __init__(self, world: "DeviceWorld", name: str, masters: tuple[bytes, ...]) -> None:
        self.world, self.name, self.secrets = world, name, keys_of(name, masters)
        self.me = NodeId(self.secrets.identity.public)
        self.home = Home(world.folder / name)
        self.home.path.mkdir(parents=True)
        self.home.network.touch()
        self.store = MemoryStore()
        self.logs = dict[NodeId, dict[int, bytes]]()
        """The entries of each author that this device has, by the order of their writing."""
        self.has_beacon = True
        self._scope, self._stopped = trio.CancelScope(), trio.Event()

    @property
    def opened(self) -> OpenHome:
        return OpenHome(self.home, Config(), self.secrets, self.store, ChunkFiles(self.home.chunks))

    async def start(self) -> None:
        library, now, host = self.opened.library, self.world.now, Mock()
        self.annotations = annotations = Annotations(self.store, library.chunks, self.secrets)
        self.exchange = exchange = DeviceExchange(library, annotations, now)
        self.roster = exchange.roster
        if not self.has_beacon:
            exchange.next_beacon = lambda: None
        holds = HoldWatch(library, annotations, self.roster, HeldReplicas(library, self.roster, None, None, None))
        exchange.on_observed = holds.wake
        catalog = SimpleNamespace(queue=lambda _bodies: [])
        self._reader = CatalogReader(self.store, self.secrets, None, self, self, catalog, annotations, self.world.log)
        sync = IndexSync(
            self.me, host, self.store, self, annotations, self._reader, exchange, self.world.log, self.home.path
        )
        self._on_learned = host.on_fact.call_args.args[1]
        self.deleter = SessionDeleter(library, annotations, now, exchange.hearing)
        self._control = ControlServer(self.home.path)
        for api in (AnnotationApi(self.store, annotations, now), DeviceApi(library, annotations)):
            api.register(self._control)
        DeletionApi(self.deleter).register(self._control)
        self._scope, self._stopped = trio.CancelScope(), trio.Event()

        async def run() -> None:
            with self._scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(sync.run)
                    nursery.start_soon(holds.run)
            self._stopped.set()

        self.world.nursery.start_soon(run)
        for author in self.logs:
            await self._announce(author, self.logs[author])
        await wait_all_tasks_blocked()

    async def stop(self) -> None:
        await wait_all_tasks_blocked()
        self._scope.cancel()
        await self._stopped.wait()

    # The overlay

    async def bodies(self, author: NodeId | None = None) -> list[bytes]:
        return [body for _, body in sorted(self.logs.get(author or self.me, {}).items())]

    async def append(self, *bodies: bytes) -> None:
        self.logs.setdefault(self.me, {}).update({next(self.world.counter): body for body in bodies})

    async def renew(self) -> None:
        pass

    async def rewrite(self, _change: object) -> bool:
        return True

    async def fetch(self, sought, *, search: bool) -> bytes:
        return self.world.pages[sought.order.chunk]

    async def write_page(self) -> None:
        """Publish the queued updates, which include those of other devices, as the catalog does."""
        if rows := self.store.peek_rows(CATALOG, ("spool",), None, 10_000):
            data = IndexPage((), tuple(body for _, body in rows)).to_bytes()
            name = page_name(self.me, data)
            self.world.pages[name] = data
            pointer = PagePointer(self.me, name, len(data), 0, Digest(bytes(32)), (), (), ())
            await self.store.commit([Delete(CATALOG, key) for key, _ in rows])
            await self.append(write_page_pointer(pointer, self.secrets))

    async def learn_from(self, other: "ModelDevice") -> bool:
        """Copy the log entries that another device has, and return whether any was new."""
        is_new = False
        for author, entries in [*other.logs.items()]:
            mine = self.logs.setdefault(author, {})
            if new := {number: body for number, body in entries.items() if number not in mine}:
                mine |= new
                is_new = True
                await self._announce(author, new)
        return is_new

    async def _announce(self, author: NodeId, entries: dict[int, bytes]) -> None:
        for body in [*entries.values()]:
            self._on_learned(SimpleNamespace(item=SimpleNamespace(log=LogName.INDEX, author=author, raw=body)))
        if author == self.me:
            await self._reader.read_own_log()

    # What the owner does

    async def call(self, name: str, **arguments: object) -> dict:
        result = await run_locally(self._control.calls[name], arguments)
        await wait_all_tasks_blocked()
        return result

    async def record(self) -> SessionId:
        made = session_of(self.name, self.secrets, f"session {next(self.world.counter)}")
        await store_session(self.store, made)
        await self.annotations.edit(lambda index: index.start(made.opening.session, made.opening.started))
        await wait_all_tasks_blocked()
        return made.opening.session

    async def rotate(self) -> None:
        await self.stop()
        self.secrets = rotation.rotate(self._vault(), None)
        await self.start()

    async def accept(self, origin: "ModelDevice") -> None:
        """Accept another device's offer. Raises UsageError if this one has newer keys."""
        secrets = rotation.adopt_masters(self._vault(), None, origin.secrets.masters)
        await self.stop()
        self.secrets = secrets
        await accept_offer(self.opened, self.name, origin.me, origin.name)
        await self.start()

    def _vault(self) -> Path:
        self.home.vault.write_bytes(seal_vault(self.secrets, None))
        return self.home.vault

    def backup(self) -> tuple:
        return copy.deepcopy((self.secrets, self.store, self.logs))

    async def restore(self, backup: tuple) -> None:
        await self.stop()
        self.secrets, self.store, self.logs = copy.deepcopy(backup)
        await self.start()

    # What the owner sees

    def has(self, session: SessionId) -> bool:
        return has_recording(self.store.peek, session)

    def sees(self, other: "ModelDevice") -> str:
        return self.roster.state(other.me).value

    def failure(self, activity: str) -> str:
        return load_failures(self.home.path).get(activity, "")

    async def shown(self, session: SessionId) -> dict:
        """Return the annotations of a session, or nothing."""
        return next(iter((await self.call("annotations", sessions=[session.hex()]))["sessions"]), {})


class DeviceWorld:
    """The devices, and what the storage nodes keep for them."""

    def __init__(self, folder: Path, nursery: trio.Nursery) -> None:
        self.folder, self.nursery, self.log = folder, nursery, Mock()
        self.counter = itertools.count()
        self.pages = dict[Digest, bytes]()
        self.devices = list[ModelDevice]()
        self.skipped_ms = 0
        """The time for which all devices have been suspended."""
        self._began = trio.current_time()

    def now(self) -> Millis:
        return Millis(STARTED + 10_000 + self.skipped_ms + round((trio.current_time() - self._began) * 1000))

    async def add(self, name: str, origin: ModelDevice | None = None, *, has_beacon: bool = True) -> ModelDevice:
        """Start a new device, paired with `origin`."""
        device = ModelDevice(self, name, (seed("master"),) if origin is None else origin.secrets.masters)
        device.has_beacon = has_beacon
        if origin is not None:
            await accept_offer(device.opened, name, origin.me, origin.name)
        await device.start()
        self.devices.append(device)
        return device

    async def meet(self, *devices: ModelDevice, with_pages: bool = True) -> None:
        """Let some devices (default: all) exchange their logs until they have nothing more to say."""
        devices = devices or tuple(self.devices)
        for _ in range(30):
            await wait_all_tasks_blocked()
            for device in devices if with_pages else ():
                await device.write_page()
            if not any([await one.learn_from(other) for one, other in itertools.permutations(devices, 2)]):
                return
        raise AssertionError("the devices never stop writing to their logs")

    async def during_meeting(self, devices: list[ModelDevice], action, *, with_pages: bool = True):
        """Return the result of an action, during which some devices are connected."""

        async def keep_meeting() -> None:
            while True:
                await trio.sleep(1)
                with trio.CancelScope(shield=True):
                    await self.meet(*devices, with_pages=with_pages)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(keep_meeting)
            try:
                outcome = await action()
            except Exception as error:
                outcome = error
            nursery.cancel_scope.cancel()
        if isinstance(outcome, Exception):
            raise outcome
        return outcome


@asynccontextmanager
async def three_devices(folder: Path, number: int = 0) -> AsyncIterator[tuple[DeviceWorld, list[ModelDevice]]]:
    """Run a desk, a laptop and a Pi that have heard of each other. This needs `autojump_clock`."""
    with pytest.MonkeyPatch.context() as patch, inline():
        patch.setattr(os, "urandom", random.Random(number).randbytes)
        patch.setattr(os, "fsync", lambda _fd: None)
        patch.setattr("trio._core._run._r", random.Random(number))  # the order in which tasks run
        patch.setattr("node.runtime.calendar_waits.uptime_ms", lambda: trio.current_time() * 1000)
        patch.setattr("node.joining.pairing.wall_ms", lambda: STARTED)
        async with trio.open_nursery() as nursery:
            world = DeviceWorld(folder, nursery)
            desk = await world.add("desk")
            devices = [desk, await world.add("laptop", desk), await world.add("pi", desk)]
            await world.meet()
            yield world, devices
            nursery.cancel_scope.cancel()
