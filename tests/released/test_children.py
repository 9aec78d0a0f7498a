"""Children of this version under the parents of each release, and a listener of this version with released desktops.

The command lines, the messages and what a parent reads from each answer are those of the released source, so nothing
here may use the code of the channel.
"""

import json
import signal
import socket
import subprocess
import sys
from contextlib import asynccontextmanager, closing
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest
import trio

from consensus.blocks.block import GENESIS_PAYLOAD
from consensus.encoding import decode, encode
from consensus.records import pack
from node.access.desktops.assignment import VirtualDesktops
from node.access.desktops.control import desktop_socket, end_desktop
from node.access.devices import DeviceDesktop
from node.control.client import short_socket_path
from node.exits import CommandError, UnavailableError
from node.joining.checkpoint import require_network
from node.runtime.nursery import bare_nursery
from node.sessions.open_home import open_store
from node.sharing.links.link import SECRET_BYTES
from node.sharing.links.sign_in_messages import encode_ticket, read_ticket
from node.sharing.protocol import SharingMessageKind
from node.store import Put
from node.virtual_desktops.sandbox.kernel import can_scope_sockets
from node.wallet.child_keys import offer_keys
from node.wallet.passphrases import unlock
from node.wallet.vault import seal_vault
from pipeline.child import child
from pipeline.video.playback import RecordedStream, movie
from tests.node.access.machine import Machine, add, alerts, new_home
from tests.node.search.recordings import video
from tests.pipeline.sharpening import OTHER, forged
from tests.system.waiting import PATIENCE_S, awaited

pytestmark = pytest.mark.component


@pytest.fixture
def home(tmp_path):
    return new_home(tmp_path / "home")


def command(module, *arguments):
    return [sys.executable, "-P", "-m", module, *map(str, arguments)]


def run(module, *arguments, stdin=b""):
    return subprocess.run(command(module, *arguments), input=stdin, capture_output=True, check=False)


def mp4(recorded):
    return b"".join(movie([RecordedStream(lambda: [recorded])], ()).parts)


def worker_replies(module, arguments, messages, count):
    ours, theirs = socket.socketpair()
    ours.settimeout(PATIENCE_S)
    with (
        subprocess.Popen(command(module, theirs.fileno(), *arguments), pass_fds=[theirs.fileno()]),
        ours,
        ours.makefile("rb") as replies,
    ):
        theirs.close()
        ours.sendall(b"".join(len(data).to_bytes(4, "big") + data for data in map(encode, messages)))
        return [decode(replies.read(int.from_bytes(replies.read(4), "big"))) for _ in range(count)]


@pytest.mark.parametrize(
    ("contracts", "rules"), [([], []), (["rules-1"], [1])], ids=["until 7bd35fb", "since c0da4dcd"]
)
def test_chain_worker(tmp_path, contracts, rules):
    terms = [GENESIS_PAYLOAD, 1, bytes(32), bytes(20), bytes(32), [], None, [], *rules]
    calls = [[1, "known", GENESIS_PAYLOAD], [2, "build", terms, []], [3, "follow", b"?" * 32]]
    ready, known, built, unknown = worker_replies("node.chain.worker", [tmp_path, 7, 1000, 5, *contracts], calls, 4)
    assert (ready[:2], known, built[:2], len(built[2][0])) == ([0, 0], [1, 0, True], [2, 0], 32)
    assert (unknown[:2], type(unknown[2])) == ([3, 2], str)


def test_tron_worker():
    with socket.create_server(("127.0.0.1", 0)) as node:
        greeting = [[f"http://127.0.0.1:{node.getsockname()[1]}"], b"", b""]
        ready, reply = worker_replies("node.tron.worker", ["-"], [greeting, [1, "outcomes", []]], 2)
    assert (ready[:2], reply) == ([0, 0], [1, 0, []])


async def test_inspection(home):
    async with open_store(home) as store:
        await store.commit([Put("journal", (b"key",), b"vote")])
    done = run("node.store.inspection", home.store, home.redo, "", "all")
    assert (done.returncode, json.loads(done.stdout.splitlines()[-1])) == (0, ["", False, [], None])


def test_checkpoint_worker_fails_with_a_code_and_a_bare_reason(home):
    done = run("node.joining.sync.worker", "unpack", home.path, home.path / "absent")
    with pytest.raises(CommandError) as raised:
        require_network(home)
    assert (done.returncode, done.stdout.decode()) == (10, str(raised.value))


def test_upkeep_job(home):
    *progress, outcome = map(json.loads, run("node.daemon.upkeep_jobs", home.path, "timestamps").stdout.splitlines())
    assert (progress, outcome) == ([[0, 0]], {"problem": "", "waiting": {}, "result": None})
    home.settings.write_text("[")
    outcome = json.loads(run("node.daemon.upkeep_jobs", home.path, "timestamps").stdout)
    assert ("config.toml" in outcome["problem"], outcome["waiting"], outcome["result"]) == (True, {}, None)


def test_sharp_encoder():
    done = run("pipeline.video.sharp_encoder", 0, 0, 300, stdin=mp4(forged(OTHER, (100, 200))))
    report = json.loads(done.stderr.splitlines()[-1])
    ((from_ms, to_ms, _x, _y),) = report.pop("disagreements")
    assert (done.returncode, from_ms, to_ms) == (0, 100, 200)
    assert report == {"frames_with_tiles": 1, "coarse_frames": 0, "unlisted": 0}
    done = run("pipeline.video.sharp_encoder", 0, 0, 300, stdin=b"no video")
    assert done.returncode == 1
    assert done.stderr.splitlines()[-1].startswith(b"its frames cannot be decoded (")


def test_screen_text():
    done = run("pipeline.video.screen_text", 0, 0, "eng", stdin=mp4(video({0: "Dear customer"})))
    assert (done.returncode, json.loads(done.stdout.splitlines()[0])) == (0, [0, "Dear customer"])


class Lines:
    """A connection that carries a map of strings on each line."""

    def __init__(self, sock):
        sock.settimeout(PATIENCE_S)
        self._sock, self._lines = sock, sock.makefile("rb")

    def send(self, **fields):
        self._sock.sendall(json.dumps(fields).encode() + b"\n")

    async def receive(self):
        message = json.loads(await trio.to_thread.run_sync(self._lines.readline) or "{}")
        assert all(isinstance(value, str) for value in message.values()) or "error" in message
        return message

    def close(self):
        self._lines.close()
        self._sock.close()


@asynccontextmanager
async def access_child(module, home, *fds):
    ours, theirs = socket.socketpair()
    with closing(Lines(ours)) as lines, theirs:
        words = command(module, home.path, theirs.fileno())
        async with child(words, stderr=2, pass_fds=(theirs.fileno(), *fds), ending=signal.SIGTERM):
            theirs.close()
            yield lines


@pytest.mark.parametrize("release", ["38064ca7", "b153a452"])
async def test_desktop_and_visit(home, release, tmp_path, monkeypatch):
    monkeypatch.setenv("RUNTIME_DIRECTORY", str(tmp_path))
    device = add(home, desktop=DeviceDesktop(session="sleep 600", is_sandboxed=False)).device
    secrets, secret, is_old = unlock(home, None), b"s" * SECRET_BYTES, release == "38064ca7"
    with socket.create_server(("127.0.0.1", 0)) as listening, offer_keys(secrets) as keys:
        port, fd = listening.getsockname()[1], listening.fileno()
        async with (
            access_child("node.access.desktop_process", home) as desktop,
            access_child("node.access.visit_process", home, fd, keys) as visit,
        ):
            more = {} if is_old else {"kind": ":0:sleep 600", "shared": ""}
            desktop.send(device=device.id, desktop=pack(device.desktop).hex(), hidden="", **more)
            reply = await desktop.receive()
            if is_old:
                order = reply | {"since": "1", "keys": seal_vault(secrets, None).hex()}
            else:
                assert (reply["kind"], "attended" in reply) == (more["kind"], False)
                order = {name: reply[name] for name in ("DISPLAY", "XAUTHORITY", "since")}
                order |= {"keys": str(keys), "rescue": ""}
            machine = Machine(home, SimpleNamespace(port=port))
            order |= {"address": machine.address, "listener": str(fd), "gateway": str(port), "notice": ""}
            visit.send(**order, device=pack(device).hex(), secret=secret.hex())
            session = (await visit.receive())["session"]
            link, _ = read_ticket(machine.address, encode_ticket("00" * 16, secret, secrets.identity.public, ""))
            async with machine.connected(replace(link, path="")) as guest:
                assert guest.session.hex() == session
                if not is_old:
                    assert "admitted" in await visit.receive()
                    visit.send(idle="3600")
                visit.send(stop="the test is over")
                assert b"the test is over" in await guest.until(SharingMessageKind.NO)
            while "session" not in (message := await visit.receive()):
                assert not is_old, "its listener reads the session from the second message"
                assert "ended" in message
            assert message["session"] == session
            if not is_old:
                desktop.send(end="")
                assert await desktop.receive() == {}


async def test_desktop_reports_its_failure(home):
    async with access_child("node.access.desktop_process", home) as desktop:
        desktop.send(device="00", desktop=pack(DeviceDesktop(session="absent", is_sandboxed=False)).hex(), hidden="")
        reply = await desktop.receive()
    assert UnavailableError(reply["error"], reply.get("error_id"), **reply.get("error_values", {})).error_id is None
    assert ("absent is not installed" in reply["error"], "DISPLAY" in reply) == (True, False)


async def test_released_desktop_can_restart_its_session():
    barrier = "landlock" if can_scope_sockets() else "none"
    words = command("node.virtual_desktops.sandbox.abstract_sockets", barrier, "echo", "started")
    assert (await trio.run_process(words, capture_stdout=True)).stdout == b"started\n"


async def test_listener_adopts_and_ends_a_released_desktop(home):
    device = add(home).device
    description = {"DISPLAY": ":77", "XAUTHORITY": __file__, "since": "5", "kind": ":1:", "failing": "/absent"}

    async def accept(**more):
        lines = Lines((await trio.to_thread.run_sync(server.accept))[0])
        lines.send(**description, **more)
        return lines

    with socket.socket(socket.AF_UNIX) as server, short_socket_path(desktop_socket(home, device.id)) as name:
        server.settimeout(PATIENCE_S)
        server.bind(name)
        server.listen()
        async with bare_nursery() as nursery:
            desktops = VirtualDesktops(home, nursery, are_lasting=True)
            desktops.adopt()
            with closing(await accept()) as first:
                opened = await desktops.open(device)
                assert (opened.variables, opened.since) == ({"DISPLAY": ":77", "XAUTHORITY": __file__}, 5)
                assert desktops.unprotected == [device.id]
                assert (
                    "lucid-node access restart laptop"
                    in (await awaited("alert", lambda: dict(alerts(home))))["DesktopUnprotected"]
                )
                nursery.start_soon(trio.to_thread.run_sync, partial(end_desktop, home, device.id, unless_attended=True))
                with closing(await accept(attended="")) as second:
                    assert await second.receive() == {}, "a command spares a desktop that a listener attends"
                desktops.end(device.id)
                assert await first.receive() == {"end": ""}
                server.close()
