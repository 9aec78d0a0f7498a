"""A tor of another account reaches our sockets, and no third account does."""

import os
import socket
import stat
import sys
import tempfile
from pathlib import Path

import pytest
import trio

from node.home.data_directory import TOR_ENTRANCES_VARIABLE
from node.net.endpoints import connect, listen_on
from node.tor import entrances as module
from node.tor.entrances import Entrances
from node.tor.interface import OnionService

pytestmark = pytest.mark.component

TOR, STRANGER = 1, 2
CLIENT = """
import os, socket, sys
os.setuid(int(sys.argv[1]))
with socket.create_connection(("127.0.0.1", int(sys.argv[2]))) as connection:
    print(connection.recv(9))
"""


class Control:
    def __init__(self, user):
        self.user = user

    async def info(self, key):
        assert key == "process/uid"
        return str(self.user)


@pytest.fixture
async def target(nursery):
    async def greet(stream):
        try:
            await stream.send_all(b"here")
            async for data in stream:
                await stream.send_all(data)
        except trio.BrokenResourceError:
            pass

    with tempfile.TemporaryDirectory(prefix="en") as folder:
        await nursery.start(trio.serve_listeners, greet, [await listen_on(path := Path(folder, "ours"), "")])
        yield path


async def routed(entrances, target, user=TOR):
    return (await entrances.route(OnionService(bytes(32), {80: target}), Control(user))).ports[80]


@pytest.mark.extended
async def test_loopback_entrance_admits_only_tor(target, nursery, monkeypatch):
    if os.geteuid() != 0:
        pytest.skip("only root can act as two other users")
    monkeypatch.setattr(module, "has_sockets", lambda user: user == TOR)
    _, port = await routed(Entrances(nursery), target)
    for user, answer in ((TOR, b"b'here'\n"), (STRANGER, b"b''\n")):
        done = await trio.run_process([sys.executable, "-c", CLIENT, str(user), str(port)], capture_stdout=True)
        assert done.stdout == answer


@pytest.mark.parametrize("user", [0, os.getuid(), 54_321, "hidden"])
async def test_tor_that_needs_no_entrance_or_has_no_loopback_of_ours_gets_the_socket(user, target, nursery):
    assert await routed(Entrances(nursery), target, user) == target


async def test_entrance_that_cannot_be_opened_explains_a_refusal_and_deletes_nothing(target, nursery, monkeypatch):
    (obstacle := target.with_name("80.socket")).write_text("notes")
    monkeypatch.setenv(TOR_ENTRANCES_VARIABLE, str(target.parent))
    entrances = Entrances(nursery)
    assert (await routed(entrances, target), obstacle.read_text()) == (target, "notes")
    assert f"cannot listen on unix:{obstacle}" in entrances.explain_refusal(target)
    obstacle.unlink()
    assert (await routed(entrances, target), entrances.explain_refusal(target)) == (obstacle, "")


async def test_entrance_of_the_service_is_for_its_group_and_passes_everything(target, nursery, monkeypatch):
    (folder := target.with_name("shared")).mkdir()
    with socket.socket(socket.AF_UNIX) as stale:
        stale.bind(str(folder / "80.socket"))
    monkeypatch.setenv(TOR_ENTRANCES_VARIABLE, str(folder))
    entrances = Entrances(nursery)
    entrance = await routed(entrances, target)
    assert (entrance, stat.S_IMODE(entrance.stat().st_mode)) == (folder / "80.socket", 0o660)
    assert await routed(entrances, target) == entrance != await routed(entrances, absent := target.with_name("absent"))
    assert (await entrances.is_dead_end(target), await entrances.is_dead_end(absent)) == (False, True)
    sent, received = bytes(range(256)) * 20_000, b""
    async with await connect(entrance) as stream:
        nursery.start_soon(stream.send_all, sent)
        while len(received) < len(sent) + 4:
            received += await stream.receive_some()
    assert received == b"here" + sent
