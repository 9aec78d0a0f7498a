"""Each end of a link gives up a circuit that has gone silent, but not one that is only slow or idle."""

from contextlib import asynccontextmanager, suppress
from functools import partial
from types import SimpleNamespace

import pytest
import trio
from trio.testing import memory_stream_pair

from node.net.http import PrefixedStream
from node.sharing.guest import link_guest
from node.sharing.guest.link_guest import LinkConnector, LinkVisit, open_temporary_circuit
from node.sharing.links.circuit_gateway import GUEST_SILENCE_S, CircuitGateway
from node.sharing.protocol import DIALOG_S
from node.sharing.protocol import SharingMessageKind as Kind
from node.tor.onion import onion_of
from tests.node.sharing.desktop_harness import KEYS
from tests.node.sharing.linked import LinkedHarness


class Circuit:
    """Carries one byte in `byte_s` seconds from the owner, or everything at once."""

    def __init__(self):
        self.byte_s = 0.0
        self.is_cut = False

    async def carry(self, source, sink, *, is_slow):
        async for data in source:
            if self.is_cut:
                continue
            for part in [data[at : at + 1] for at in range(len(data))] if is_slow and self.byte_s else [data]:
                await trio.sleep(self.byte_s if is_slow else 0)
                with suppress(trio.BrokenResourceError):
                    await sink.send_all(part)

    async def dial(self, nursery, gateway, *_address):
        (ours, near), (far, theirs) = memory_stream_pair(), memory_stream_pair()
        nursery.start_soon(lambda: self.carry(near, far, is_slow=False))
        nursery.start_soon(lambda: self.carry(far, near, is_slow=True))
        nursery.start_soon(gateway.serve, theirs)
        return ours


class BrowserStream(PrefixedStream):
    """A guest's stream that, like a browser's, has no deadline and sends no pings."""

    def __init__(self, stream, _patience_s):
        super().__init__(stream, b"")

    async def ping_when_quiet(self, _connection):
        pass


class Page:
    """A viewer that sends nothing, and notes the kinds of the messages that it gets."""

    def __init__(self):
        self.kinds = []

    async def get_message(self):
        await trio.sleep_forever()

    async def send_message(self, message):
        self.kinds.append(message[0])


@asynccontextmanager
async def linked(**options):
    async with trio.open_nursery() as nursery:
        stage, circuit = LinkedHarness(nursery, 1, **options), Circuit()
        dial = partial(circuit.dial, nursery, stage.gateway)
        yield stage, circuit, LinkConnector(stage.link(10**9), KEYS[0], dial)
        nursery.cancel_scope.cancel()


async def identify(connector):
    async with connector.identified() as desktop:
        return desktop


@pytest.mark.parametrize(("is_paused", "deadline_s"), [(False, 60), (True, DIALOG_S)])
async def test_silent_circuit_is_given_up_and_the_same_link_works_again(autojump_clock, is_paused, deadline_s):
    async with linked() as (stage, circuit, connector):
        async with connector.open() as (_, desktop):
            visit, page = LinkVisit(connector, desktop, lambda _line: None), Page()
        stage.desk.set_recording_state(is_paused=is_paused, missing="")

        async def freeze():
            await trio.sleep(1)
            circuit.byte_s = 1e9

        for _ in range(2):
            began, circuit.byte_s = trio.current_time(), 0
            page.kinds.clear()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(freeze)
                with trio.fail_after(2 * DIALOG_S):
                    await visit._relay(page)
            assert Kind.WELCOME in page.kinds
            assert trio.current_time() - began == pytest.approx(deadline_s, abs=5)
        assert not visit.ended.is_set()


async def test_connection_ends_after_a_minute_if_all_its_temporary_circuits_are_frozen(autojump_clock):
    async def publish(announce):
        announce(f"{onion_of(bytes(32))}.onion")
        await trio.sleep_forever()

    async def onion_dialer(_on_progress):
        return SimpleNamespace(dial=partial(circuit.dial, nursery, CircuitGateway(stage.gateway._entrance)))

    async def spread_and_freeze():
        await trio.sleep(1)
        stage.show_frame(1, key=True)
        await trio.sleep(9)
        (bundle,) = stage.gateway._entrance.bundles.values()
        assert len(bundle.circuits) >= 3
        circuit.is_cut = True

    async with linked(publish=publish) as (stage, circuit, connector), trio.open_nursery() as nursery:
        visit = LinkVisit(connector, await identify(connector), lambda _line: None)
        tor, began = SimpleNamespace(onion_dialer=onion_dialer), trio.current_time()
        visit._open_circuit = partial(open_temporary_circuit, tor, connector.silence)
        nursery.start_soon(spread_and_freeze)
        with trio.move_on_after(100):
            await visit._relay(Page())
        assert trio.current_time() - began == pytest.approx(10 + 60, abs=5)
        assert not visit.ended.is_set()
        nursery.cancel_scope.cancel()


async def test_slow_message_and_open_consent_dialog_are_not_silence(autojump_clock):
    async with linked() as (_, circuit, connector), connector.open() as (socket, _):
        circuit.byte_s = 1
        await socket.send(Kind.HELLO, connector.link.secret)
        await socket.expect(Kind.TERMS)
        assert trio.current_time() > 120
        await socket.expect(Kind.RIGHTS)  # the dialog has expired
        assert trio.current_time() > DIALOG_S


async def test_silent_first_handshake_is_repeated_on_a_new_circuit(autojump_clock):
    async with linked() as (stage, _, connector):
        silent = [memory_stream_pair()[0]]

        async def dial():
            return silent.pop() if silent else await connector._dial()

        desktop = await identify(LinkConnector(connector.link, KEYS[0], dial))
        assert desktop.session == stage.desk.opening.session


async def test_idle_guest_keeps_a_seat_and_a_vanished_one_loses_it(autojump_clock, monkeypatch):
    monkeypatch.setattr(link_guest, "WatchedStream", BrowserStream)
    async with linked() as (stage, circuit, connector), trio.open_nursery() as nursery:
        nursery.start_soon(LinkVisit(connector, await identify(connector), lambda _line: None)._relay, Page())
        await trio.sleep(2 * GUEST_SILENCE_S)
        circuit.is_cut = True
        await trio.sleep(GUEST_SILENCE_S - 20)
        assert stage.desk.connections
        await trio.sleep(40)
        assert not stage.desk.connections
        nursery.cancel_scope.cancel()
