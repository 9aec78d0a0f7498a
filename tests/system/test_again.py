"""Reconnect grants: an earlier guest joins a later session with a passphrase and node key, until the grant is
revoked.
"""

import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path

import pytest
import trio
from trio_websocket import ConnectionClosed, WebSocketConnection

from node.network_spec.network_file import Carrier
from node.sharing.protocol import SharingMessageKind
from node.testbed.cli_runner import command
from node.testbed.devnet import DevNode, devnet
from node.virtual_desktops.x_server import virtual_display
from tests.system.homes import connected, typed
from tests.system.programs import Program, program
from tests.system.waiting import PATIENCE_S, within
from tests.websocket_client import websocket

pytestmark = pytest.mark.system


@asynccontextmanager
async def page(visiting: Program) -> AsyncIterator[WebSocketConnection]:
    """Open the viewer's WebSocket, as the guest's browser does."""
    url = (await visiting.until("The desktop is at ")).split()[-1]
    async with websocket(f"{url}desk") as socket:
        yield socket


async def issue_grant(sharing: Program, visiting: Program, guest: DevNode) -> str:
    """Connect the guest, have the owner issue a grant, and return the passphrase shown to the guest."""
    async with page(visiting):
        await sharing.until(f"{guest.node.hex()[:12]} has connected.")
        await sharing.type(f"again {guest.node.hex()[:6].upper()} 90")
        phrase = (await visiting.until("You may reconnect until ")).rpartition("write it down: ")[2]
        await sharing.until("may reconnect until ")
    return phrase


async def test_guest_reconnects_with_passphrase_until_grant_is_revoked(tmp_path: Path) -> None:
    with tempfile.TemporaryDirectory(prefix="ag-") as name:
        async with devnet(Path(name), 2, Carrier.LOOPBACK) as net, virtual_display(320, 240) as display:
            await connected(net)
            owner, guest = net.nodes
            async with program(owner.home.path, "share", "--display", display) as sharing:
                invitation = (await sharing.until("lucid-node connect ")).split()[-1]
                async with program(guest.home.path, "connect", invitation, "--no-browser") as visiting:
                    phrase = await issue_grant(sharing, visiting, guest)
                assert await sharing.interrupt() == 0
            (held,) = (await typed(guest.home.path, "again"))["agreements"]
            assert (held["may_come"], held["host"], held["guest"]) == (True, owner.node.hex(), guest.node.hex())
            written = tmp_path / "phrase"
            written.write_text(f"\ufeff{phrase.replace(' ', '-').upper()}\r\n", "utf-16")
            come = ("connect", "--again", "--no-browser", "--passphrase-file", str(written))
            async with program(owner.home.path, "share", "--display", display) as sharing:
                await sharing.until("lucid-node connect ")
                async with program(guest.home.path, *come) as visiting, page(visiting):
                    await sharing.until("is reconnecting with a grant.")
                    await sharing.until(f"{guest.node.hex()[:12]} has connected.")
                await typed(owner.home.path, "again", "--end", guest.node.hex()[:8])
                with trio.fail_after(PATIENCE_S):
                    refused = await trio.run_process(command(guest.home.path, come), capture_stderr=True, check=False)
                assert refused.returncode == 1
                assert b"has revoked this grant: ask the desktop's owner" in refused.stderr


@pytest.mark.parametrize("ending", ["owner, before the page opens", "owner, during the visit", "guest"])
async def test_revoking_grant_ends_running_connect(ending: str, tmp_path: Path) -> None:
    with tempfile.TemporaryDirectory(prefix="ag-") as name:
        async with devnet(Path(name), 2, Carrier.LOOPBACK) as net, virtual_display(320, 240) as display:
            await connected(net)
            owner, guest = net.nodes
            async with program(owner.home.path, "share", "--display", display) as sharing:
                invitation = (await sharing.until("lucid-node connect ")).split()[-1]
                async with program(guest.home.path, "connect", invitation, "--no-browser") as visiting:
                    (tmp_path / "phrase").write_text(await issue_grant(sharing, visiting, guest))
                come = ("connect", "--again", "--no-browser", "--passphrase-file", str(tmp_path / "phrase"))
                end = partial(typed, (guest if ending == "guest" else owner).home.path, "again", "--end", "1")
                async with program(guest.home.path, *come) as visiting:
                    await sharing.until("is reconnecting with a grant.")
                    if ending == "owner, before the page opens":
                        await end()
                    async with page(visiting) as socket:
                        if ending != "owner, before the page opens":
                            await sharing.until(" has connected.")
                            await end()
                        with within(lambda: "the guest's page is still connected"), suppress(ConnectionClosed):
                            while (await socket.get_message())[0] != SharingMessageKind.NO:
                                pass
                    assert await visiting.wait() == 1
