"""Looking up onion service descriptors through a tor that queries no directory twice unless it is named."""

import secrets
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio
import trio.testing

from node.tor.control import TorControl, open_control
from node.tor.descriptors import DescriptorSearch
from node.tor.onion import Onion, onion_of
from node.tor.wire import TorEvent
from tests.node.tor.conftest import PrivateTor
from tests.node.tor.faketor import FakeTor, fake_tor
from tests.system.waiting import PATIENCE_S

ONION = onion_of(bytes(32))


class FakeDirectories:
    """Six fake directories, some of which hold the descriptor. tor picks each once; a named one is always queried."""

    def __init__(self, *having: str) -> None:
        self.having = set(having)
        self.fresh = [f"${letter * 40}" for letter in "ABCDEF"]
        self.known = set(self.fresh)
        self.asked: list[str] = []
        self.reason = "NOT_FOUND"

    def __call__(self, line: str) -> bytes:
        match line.split():
            case ["HSFETCH", onion]:
                return b"250 OK\r\n" + (self.event_lines(onion, self.fresh.pop(0)) if self.fresh else b"")
            case ["HSFETCH", onion, server]:
                name = server.removeprefix("SERVER=")
                known = name in self.known
                return b"250 OK\r\n" + self.event_lines(onion, name) if known else b'552 Server "$A" not found\r\n'
            case _:
                return b"250 OK\r\n"

    def event_lines(self, onion: str, name: str) -> bytes:
        self.asked.append(name[1])
        what, why = ("RECEIVED", "") if name[1] in self.having else ("FAILED", f" REASON={self.reason}")
        events = ("REQUESTED", " HSDIR_INDEX=00"), (what, why)
        return "".join(f"650 HS_DESC {kind} {onion} NO_AUTH {name}~a id{more}\r\n" for kind, more in events).encode()


@asynccontextmanager
async def scripted_control(hsdirs: FakeDirectories) -> AsyncIterator[tuple[TorControl, FakeTor]]:
    with tempfile.TemporaryDirectory(prefix="ds") as folder:
        async with fake_tor(Path(folder)) as fake, open_control(fake.control) as control:
            fake.answer = hsdirs
            yield control, fake


async def test_directories_are_queried_by_name_once_tor_has_used_all(
    autojump_clock: trio.testing.MockClock,
) -> None:
    hsdirs = FakeDirectories(*"ABCDEF")
    directories = DescriptorSearch(10)
    async with scripted_control(hsdirs) as (control, _):
        assert [await directories.fetch(control, ONION, 10) for _ in range(9)] == [True] * 9
    assert "".join(hsdirs.asked) == "ABCDEFABC"


async def test_descriptor_is_found_if_any_directory_has_it(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with scripted_control(hsdirs := FakeDirectories("D")) as (control, _):
        assert await DescriptorSearch(10).fetch(control, ONION, 10) is True
        assert "".join(hsdirs.asked) == "ABCD"
    async with scripted_control(hsdirs := FakeDirectories()) as (control, _):
        directories = DescriptorSearch(10)
        assert await directories.fetch(control, ONION, 10) is False
        assert await directories.fetch(control, ONION, 10) is False
        assert "".join(hsdirs.asked) == "ABCDEF" * 2


async def test_result_is_unknown_without_query_or_timely_response(autojump_clock: trio.testing.MockClock) -> None:
    async with scripted_control(hsdirs := FakeDirectories()) as (control, fake):
        hsdirs.fresh = []
        assert await DescriptorSearch(10).fetch(control, ONION, 10) is None
        fake.answer = lambda line: f"250 OK\r\n650 HS_DESC REQUESTED {ONION} NO_AUTH $A~a id\r\n".encode()
        began = trio.current_time()
        assert await DescriptorSearch(10).fetch(control, ONION, 10) is None
        assert trio.current_time() - began == 10


async def test_result_is_unknown_if_directories_are_busy(autojump_clock: trio.testing.MockClock) -> None:
    async with scripted_control(hsdirs := FakeDirectories()) as (control, _):
        hsdirs.reason = "UNEXPECTED"
        assert await DescriptorSearch(10).fetch(control, ONION, 10) is None
        assert "".join(hsdirs.asked) == "ABCDEF"


async def test_directory_that_left_the_network_is_skipped(autojump_clock: trio.testing.MockClock) -> None:
    hsdirs = FakeDirectories(*"ABCDEF")
    directories = DescriptorSearch(10)
    async with scripted_control(hsdirs) as (control, _):
        for _ in range(6):
            await directories.fetch(control, ONION, 10)
        hsdirs.known.remove("$" + 40 * "A")
        assert await directories.fetch(control, ONION, 10) is True
    assert hsdirs.asked[-1] == "B"


async def test_own_upload_events_are_ignored(autojump_clock: trio.testing.MockClock) -> None:
    async with scripted_control(FakeDirectories()) as (control, fake):
        event_lines = f"650 HS_DESC FAILED {ONION} UNKNOWN $A~a REASON=UPLOAD_REJECTED\r\n"
        fake.answer = lambda line: f"250 OK\r\n{event_lines}".encode()
        assert await DescriptorSearch(10).fetch(control, ONION, 10) is None


@pytest.mark.component
async def test_real_tor_fetches_more_often_than_it_has_directories(private_tor: PrivateTor) -> None:
    seed = secrets.token_bytes(32)
    directories = DescriptorSearch(10)
    async with open_control(private_tor.controls[0]) as service, open_control(private_tor.controls[1]) as control:
        async with service.events("HS_DESC") as events:
            onion = await service.add_onion(seed, {80: Path("/nonexistent/backend")})
            await uploaded(events, onion, 4)
        for _ in range(8):  # the network has five directories
            assert await directories.fetch(control, onion, 60) is True
        assert await directories.fetch(control, onion_of(secrets.token_bytes(32)), 60) is False


async def uploaded(events: trio.MemoryReceiveChannel[TorEvent], onion: Onion, times: int) -> None:
    with trio.fail_after(PATIENCE_S):
        while times:
            times -= (await events.receive()).words[:2] == ["UPLOADED", onion]
