"""Requests on a desktop whose notifications a guest could press."""

import json
from pathlib import Path

import pytest
import trio

from node.sharing.connections.guest_rights import CONFIRMING
from node.sharing.host import owner_view
from node.sharing.host.owner_view import OwnerView
from node.sharing.protocol import SharingMessageKind
from tests.node.sharing.test_desktop import KEYS, desktop_harness
from tests.node.sharing.test_host_commands import Owner


async def test_unanswered_request_stops_blocking_input_and_stays_open(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("DBUS_SESSION_BUS_ADDRESS", raising=False)
    monkeypatch.setattr(owner_view, "ANSWER_S", 0.1)
    async with desktop_harness() as stage, trio.open_nursery() as nursery:
        owner = Owner(stage, tmp_path)
        view = OwnerView(owner.orders, "wayland-0", owner.output.append, owner.output.append, blocks_input=True)
        await nursery.start(view.run)
        stage.desk.allow("mouse")
        guest = stage.connect(KEYS[0])
        await guest.join(stage.desk.invite(1_000)[0])
        await guest.send(SharingMessageKind.ASK, b"paste")
        while (rights := json.loads(await guest.expect(SharingMessageKind.RIGHTS))).get("suspended") != CONFIRMING:
            pass
        assert rights["allowed"] == []
        while "suspended" in (rights := json.loads(await guest.expect(SharingMessageKind.RIGHTS))):
            pass
        assert (rights["allowed"], rights["asked"], view.view().question) == (["mouse"], ["paste"], None)
        nursery.cancel_scope.cancel()
