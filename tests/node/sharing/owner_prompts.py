"""The prompts that the owner of a shared desktop sees when guests arrive."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio

from node.sharing.connections.guest_rights import Level
from node.sharing.host.owner_view import OwnerView
from node.sharing.indicator import Question
from node.sharing.indicator.view import SharedArea
from tests.node.sharing.desktop_harness import KEYS, DesktopHarness, FakeGuest, Owner, desktop_harness
from tests.system.waiting import awaited


@pytest.fixture
def no_session_bus(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("DBUS_SESSION_BUS_ADDRESS", raising=False)


@asynccontextmanager
async def viewed(
    folder: Path, display: str = "wayland-0", *, blocks_input: bool = False, **options: Any
) -> AsyncIterator[tuple[DesktopHarness, OwnerView]]:
    async with desktop_harness(**options) as stage, trio.open_nursery() as nursery:
        owner = Owner(stage, folder)
        say = owner.output.append
        view = OwnerView(owner.orders, display, say, say, blocks_input=blocks_input, area=SharedArea())
        await nursery.start(view.run)
        yield stage, view
        nursery.cancel_scope.cancel()


async def arrive(stage: DesktopHarness, number: int, level: Level | None = None, *, watches: bool = False) -> FakeGuest:
    """Connect a guest, who waits unless a level is given."""
    guest = stage.connect(KEYS[number])
    await guest.join(stage.desk.invite(1_000, watches=watches)[0])
    if level:
        stage.desk.admit(stage.desk.guest_list.waiting[-1], level)
        await awaited("admission", lambda: any(one.node == guest.keys.public for one in stage.desk.guests))
    return guest


async def asked(view: OwnerView, text: str) -> Question:
    question: Question = await awaited(text, lambda: (shown := view.view().question) and text in shown.text and shown)
    return question
