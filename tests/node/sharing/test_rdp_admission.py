"""An RDP client, whose picture does not come from the recording, passes the same check as every other guest."""

import json
from collections import Counter
from functools import partial
from types import SimpleNamespace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from node.control.client import short_socket_path
from node.sharing.connections.entrance import Entrance
from node.sharing.connections.guest_messages import handle_message
from node.sharing.connections.guest_rights import GuestChannel, Level
from node.sharing.host.rdp_host import RdpGuest, RdpServer
from node.sharing.input.rdp_gate import Presses, RdpGate
from node.sharing.protocol import BY_RDP
from node.sharing.protocol import SharingMessageKind as Kind
from tests.node.sharing.desktop_harness import KEYS, desktop_harness

pytestmark = pytest.mark.usefixtures("at_once")


async def kinds_until_chat(desk, guest):
    """Return the kinds of the messages that the guest gets before a chat line that is sent once all else has run."""
    await wait_all_tasks_blocked(0.05)
    desk.say("marker")
    kinds = set()
    while (message := await guest._reader.next()).kind is not Kind.CHAT:
        kinds.add(message.kind)
    return kinds


async def test_rdp_data_waits_for_admission_and_stops_during_a_gap(tmp_path):
    async def put(_text):
        pass

    with trio.socket.socket(trio.socket.AF_UNIX) as listener, short_socket_path(tmp_path / "xrdp") as door:
        await listener.bind(door)
        listener.listen(1)
        allowed = []
        clipboard = SimpleNamespace(watch=lambda *_: trio.sleep_forever(), put=put)
        server = SimpleNamespace(taken=trio.Lock(), door=door, allow=allowed.append, clipboard=clipboard)
        server.guest, server.take_presses = b"", trio.sleep_forever
        server.check_free = partial(RdpServer.check_free, server)
        async with desktop_harness(asks=True) as stage:
            desk = stage.desk
            may_see = partial(desk.wait_until_allowed, channel=GuestChannel.RDP)
            admit = partial(RdpServer.admit, server, partial(handle_message, desk), desk.audit, may_see)
            stage.entrance = lambda: Entrance(desk, admit_rdp=admit)
            guest = stage.connect(KEYS[0])
            assert (await guest.join(desk.invite(1_000)[0] + BY_RDP))["waiting"]
            await guest.send(Kind.OPTIONS, ["chat"])
            await guest.send(Kind.RDP, b"hello")
            second = stage.connect(KEYS[1])
            await second.join(desk.invite(1_000)[0] + BY_RDP)
            await wait_all_tasks_blocked(0.05)
            assert (server.taken.locked(), allowed) == (False, [])

            desk.admit(desk.guest_list.waiting[0], Level.CONTROL)
            xrdp, _ = await listener.accept()
            with xrdp:
                assert await xrdp.recv(100) == b"hello"
                await xrdp.send(b"picture")
                assert await guest.expect(Kind.RDP) == b"picture"
                assert allowed[-1] == ["keyboard", "mouse"]
                desk.admit(desk.guest_list.waiting[0])
                assert b"only RDP connection" in await second.expect(Kind.NO)

                desk.set_recording_state(is_paused=False, missing="the encoder has stopped")
                await xrdp.send(b"unrecorded")
                assert Kind.RDP not in await kinds_until_chat(desk, guest)
                assert allowed[-1] == []
                await desk.end(KEYS[0].public)
                assert "ended" in json.loads(await guest.expect(Kind.NO))


@pytest.mark.parametrize(("stall", "attached"), [(10, ["keyboard"]), (40, [])])
async def test_late_rdp_data_reaches_only_detached_devices(stall, attached, autojump_clock):
    async def take_presses():
        return Presses(Counter(), Counter())

    async def forward(data):
        steps.append(data)

    steps = []
    server = SimpleNamespace(gate=RdpGate(), allow=steps.append, take_presses=take_presses)
    guest = RdpGuest(server, None, None, None, bytes(32), 0, None)
    guest._xrdp = SimpleNamespace(send_all=forward)
    guest._begun.set()
    guest.enqueue(Kind.RIGHTS, {"allowed": ["keyboard"]})
    guest.acknowledge(json.loads(guest._outgoing[-1].content)["tick"])
    await trio.sleep(stall)
    await guest.handle_rdp_data(b"yes")
    assert steps[-2:] == [attached, b"yes"]
