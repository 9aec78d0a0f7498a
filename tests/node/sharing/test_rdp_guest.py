"""The local port for a guest's RDP client: finding a connection's user, and waiting while the node is down."""

import os
import socket
from pathlib import Path
from typing import Any

import pytest
import trio

from node.exits import UnavailableError
from node.net.local_peers import SOCKETS, owner_of
from node.sharing.guest.rdp_guest import RdpVisit
from node.sharing.protocol import SharingMessage, SharingMessageKind
from tests.node.sharing.served_viewer import INVITATION
from tests.system.waiting import PATIENCE_S

TABLE = """  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0100007F:0CEA 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 60965
   1: 0100007F:C000 0100007F:0CEA 01 00000000:00000000 00:00000000 00000000  1000        0 60966
   2: 0100007F:0CEA 0100007F:C000 01 00000000:00000000 00:00000000 00000000     0        0 60967
"""


def test_owner_lookup_returns_user_of_peer_socket() -> None:
    here, there = ("127.0.0.1", 0x0CEA), ("127.0.0.1", 0xC000)
    assert owner_of(there, here, TABLE) == 1000
    assert owner_of(here, there, TABLE) == 0
    assert owner_of(("127.0.0.1", 1), here, TABLE) is None


@pytest.mark.component
async def test_owner_lookup_works_with_real_socket_table() -> None:
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with listener, await trio.open_tcp_stream(*listener.socket.getsockname()), await listener.accept() as taken:
        table = Path(SOCKETS).read_text()
        assert owner_of(taken.socket.getpeername(), taken.socket.getsockname(), table) == os.getuid()


@pytest.mark.component
async def test_client_waits_while_daemon_is_down_then_is_forwarded() -> None:
    messages, received = list[str](), list[bytes]()

    def ask(_call: object, _args: dict[str, Any], fd: int | None) -> dict[str, Any]:
        received.append(b"")
        if len(received) < 3:
            raise UnavailableError("no daemon runs")
        assert fd is not None
        with socket.socket(fileno=os.dup(fd)) as desk:
            received.append(desk.recv(100))
            desk.sendall(SharingMessage(SharingMessageKind.WELCOME, b'{"network": "00"}').pack())
            for rights in (b'{"allowed": [], "waiting": true}', b'{"allowed": []}'):
                desk.sendall(SharingMessage(SharingMessageKind.RIGHTS, rights).pack())
            received.append(desk.recv(100))
            desk.sendall(SharingMessage(SharingMessageKind.RDP, b"an answer").pack())
            desk.recv(100)
        return {}

    visit = RdpVisit(ask, INVITATION, lambda sentence, *_: messages.append(sentence), trio.sleep_forever)
    async with trio.open_nursery() as nursery:
        await nursery.start(visit.run)
        visit.announce()
        host, _, port = messages[0].split()[4].partition(":")
        async with await trio.open_tcp_stream(host, int(port)) as client:
            await client.send_all(b"a question")
            with trio.fail_after(PATIENCE_S):
                assert await client.receive_some() == b"an answer"
        nursery.cancel_scope.cancel()
    hello, question = filter(None, received)
    assert hello == SharingMessage(SharingMessageKind.HELLO, INVITATION.secret + b"rdp").pack()
    assert question == SharingMessage(SharingMessageKind.RDP, b"a question").pack()
    assert messages[-3].startswith("Waiting for the owner to admit you. If your RDP client gives up")
    assert messages[-2:] == ["The owner has admitted you.", "You may use: nothing."]
    assert [sentence for sentence in messages if "unreachable" in sentence] == [
        "The desktop is unreachable: no daemon runs. Your client will retry."
    ]
