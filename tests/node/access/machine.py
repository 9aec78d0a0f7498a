"""A machine with unattended access whose gateway is on loopback, and a guest that speaks the sharing protocol."""

import io
import json
from contextlib import asynccontextmanager
from functools import partial

import trio

from consensus.ids import Millis, Network
from consensus.signing import KeyPair
from node.access.listening.listener import open_listener
from node.access.managing.actions import DeviceRequest, add_device, turn_on
from node.admin_log.files import LogFiles
from node.alerts import load_alerts
from node.exits import CheckFailedError
from node.home.data_directory import Home
from node.net.http import send_request
from node.runtime.log import EventLog
from node.sharing.guest.link_guest import LinkConnector
from node.sharing.links.sign_in_messages import read_ticket
from node.sharing.protocol import SharingMessageKind as Kind
from node.wallet.new_home import create_home
from pipeline.clock import wall_ms
from pipeline.proofs.manifest import consent
from tests.system.waiting import PATIENCE_S, awaited

PASSWORD = "correct horse battery"
GUEST = KeyPair.from_seed(b"g" * 32)


def new_home(path):
    home = Home(path)
    create_home(home, None)
    turn_on(home)
    return home


def add(home, name="laptop", **fields):
    has_factor = fields.keys() & {"totp", "node", "password"}
    return add_device(home, DeviceRequest(name=name, **({} if has_factor else {"password": PASSWORD}), **fields))


def alerts(home):
    """Return the alerts that do not depend on the free space of this machine."""
    return [(each.alert.alert, each.alert.says) for each in load_alerts(home) if each.alert.alert != "VisitSpaceLow"]


def logged(home):
    """Return the entries that the listener has written to the administrative log."""
    lines = [line for file in LogFiles(home.admin_log).segments() for line in file.read_text().splitlines()]
    return [entry for entry in map(json.loads, lines) if entry["via"] == "access"]


class Machine:
    def __init__(self, home, listener):
        self.home, self.listener = home, listener
        self.address = f"127.0.0.1:{listener.port}"
        listener.address_of = lambda _record: self.address
        self.dial = partial(trio.open_tcp_stream, "127.0.0.1", listener.port)

    def url(self, added):
        return added.link.text().replace(added.link.address, self.address)

    async def post(self, body):
        async with await self.dial() as stream:
            return await send_request(stream, self.address, "/access", body, 4096)

    async def sign_in(self, added, password=PASSWORD):
        """Return the link to a visit, or raise CheckFailedError."""
        status, body = await self.post(json.dumps({"secret": added.link.secret.hex(), "password": password}).encode())
        if status != 200:
            raise CheckFailedError(json.loads(body)["error"])
        return read_ticket(self.address, body)[0]

    @asynccontextmanager
    async def connected(self, link, keys=GUEST):
        """Enter a visit, and yield the guest once the first frame has arrived."""
        async with LinkConnector(link, keys, self.dial).open() as (socket, desktop):
            guest = Guest(socket, desktop.session, keys)
            await socket.send(Kind.HELLO, link.secret)
            await guest.until(Kind.FRAME)
            yield guest

    async def sealed(self):
        await awaited("sealed visit", lambda: not self.listener.visits.is_busy)


class Guest:
    def __init__(self, socket, session, keys):
        self.socket, self.session, self._keys = socket, session, keys
        self.seen = {}

    async def until(self, wanted):
        """Act as a viewer until a message of one kind arrives, and return its content."""
        with trio.fail_after(PATIENCE_S):
            while True:
                kind, content = await self.socket.receive()
                self.seen[kind] = content
                if kind == wanted:
                    return content
                assert kind != Kind.NO, content
                if kind == Kind.FRAME:
                    await self.socket.send(Kind.SHOWN, content[:4])
                elif kind == Kind.TERMS:
                    terms = json.loads(content)
                    notice = consent(self.session, bytes.fromhex(terms["policy"]), Millis(terms["started"]))
                    signature = self._keys.sign("consent", Network(bytes.fromhex(terms["network"])), notice)
                    await self.socket.send(Kind.CONSENT, signature)

    async def enters(self, command):
        """Type a command into the desktop's terminal once."""
        actions = [["m", 300, 300], ["k", "u", "c"], *(["t", letter] for letter in command), ["k", "Return", ""]]
        await self.socket.send(Kind.SHOWN, bytes(4))  # no frames are read here, so none may date the input
        await self.socket.send(Kind.INPUT, json.dumps(actions).encode())

    async def runs(self, command, output):
        """Type a command into the desktop's terminal until it has written a line to a file, and return that file."""

        async def has_run():
            await self.enters(command)  # a device's own session, or a restarted one, may still be starting
            with trio.move_on_after(3):
                while not (output.exists() and output.read_text().endswith("\n")):
                    await trio.sleep(0.05)
                return True
            return False

        await awaited(f"output of {command}", has_run)
        return output.read_text()


@asynccontextmanager
async def running(home, now=wall_ms, hidden=""):
    async with open_listener(home, None, EventLog(out=io.StringIO()), hidden, now) as listener:
        yield Machine(home, listener)
