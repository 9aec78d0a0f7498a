"""Which additional circuits a real gateway lets join, and that older guests and owners keep to one."""

import json
from contextlib import asynccontextmanager

import pytest
import trio

from node.sharing.circuits.messages import CircuitMessage, CircuitMessageType, read_circuit_message
from node.sharing.protocol import SharingMessageKind as Kind
from tests.node.sharing.desktop_harness import KEYS, FakeGuest
from tests.node.sharing.linked import linked_desktop

PING = CircuitMessage(CircuitMessageType.PING, (0, 7, 0))


async def publish_nothing(_announce):
    await trio.lowlevel.checkpoint()


@asynccontextmanager
async def started(stage):
    """Yield a guest's connector and the secret of its connection."""
    connector = stage.connector(link := stage.link(), KEYS[0])
    async with connector.open() as (socket, _):
        guest = FakeGuest(KEYS[0], socket)
        assert "circuits" in (await guest.join(link.secret))["features"]
        await socket.send_all(CircuitMessage(CircuitMessageType.START).pack())
        yield connector, read_circuit_message(await guest.expect(Kind.CIRCUIT)).data


async def joins(connector, secret):
    async with connector.open_socket() as socket:
        try:
            await socket.send_all(CircuitMessage(CircuitMessageType.JOIN, data=secret).pack() + PING.pack())
            return read_circuit_message(await socket.expect(Kind.CIRCUIT)).numbers == (0, 7)
        except trio.BrokenResourceError:
            return False


async def test_circuit_joins_only_with_the_secret_and_while_the_guest_is_in():
    async with linked_desktop(publish=publish_nothing) as stage, started(stage) as (connector, secret):
        assert await joins(connector, secret)
        assert not await joins(connector, bytes(32))
        assert not await joins(connector, b"")
        assert [kind for kind, _ in stage.trail].count("guest") == len(stage.desk.guests) == 1
        await stage.desk.end(stage.desk.guests[0].node)
        assert not await joins(connector, secret)


async def test_guest_who_waits_for_the_owner_gets_no_second_circuit():
    async with linked_desktop(publish=publish_nothing, asks=True) as stage, started(stage) as (connector, secret):
        assert not await joins(connector, secret)


async def test_secret_ends_with_its_connection():
    async with linked_desktop(publish=publish_nothing) as stage, started(stage) as (connector, secret):
        async with connector.open() as (socket, _):
            await (again := FakeGuest(KEYS[0], socket)).send(Kind.HELLO, connector.link.secret)
            await again.expect(Kind.WELCOME)
            assert not await joins(connector, secret)


async def test_guest_who_never_starts_gets_ordinary_messages():
    async with linked_desktop(publish=publish_nothing) as stage:
        async with stage.connector(link := stage.link(), KEYS[0]).open() as (socket, _):
            await (guest := FakeGuest(KEYS[0], socket)).join(link.secret)
            frame = stage.show_frame(1, key=True)
            assert (await guest.expect(Kind.FRAME))[4:] == frame


async def test_owner_who_has_turned_it_off_offers_and_accepts_nothing():
    async with linked_desktop() as stage, stage.connector(link := stage.link(), KEYS[0]).open() as (socket, _):
        guest = FakeGuest(KEYS[0], socket)
        assert "circuits" not in (await guest.join(link.secret))["features"]
        await socket.send_all(CircuitMessage(CircuitMessageType.START).pack())
        with pytest.raises(AssertionError, match="the stream ended"):
            await guest.expect(Kind.CIRCUIT)


async def test_browser_gets_the_notice_with_the_challenge_until_it_has_signed():
    async with linked_desktop() as stage:
        connector = stage.connector(link := stage.link(), KEYS[0])
        hello = json.dumps(json.loads(connector._handshake.hello()) | {"node": False}).encode()

        async def terms():
            async with connector.open_socket() as socket:
                await socket.send(Kind.KEY, hello)
                return json.loads(await socket.expect(Kind.KEY))["terms"]

        assert (await terms())["session"] == stage.desk.opening.session.hex()
        async with connector.open() as (socket, _):
            await FakeGuest(KEYS[0], socket).join(link.secret)
        assert await terms() is None
