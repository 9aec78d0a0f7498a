"""What the owner is asked on the desktop, and what the answers do. tests/system/test_admitting.py clicks them."""

import json
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from node.control.server import ControlServer
from node.home.data_directory import Home
from node.sharing.connections.guest_rights import CONFIRMING, Level
from node.sharing.host import owner_view
from node.sharing.host.host_commands import HostCommandHandler
from node.sharing.host.links import LinkSharing
from node.sharing.host.owner_view import UNREACHABLE, OwnerView
from node.sharing.indicator.view import SharedArea
from node.sharing.links.link_onion import LinkApi
from node.sharing.protocol import SharingMessageKind
from node.tor.interface import LatestStatus, TorState, TorStatus
from node.tor.onion import onion_of
from pipeline.proofs.rights import CONTROL, Right
from tests.node.sharing.desktop_harness import KEYS, desktop_harness
from tests.node.sharing.owner_prompts import arrive, asked, viewed
from tests.system.waiting import awaited

pytestmark = pytest.mark.usefixtures("no_session_bus")


@pytest.mark.parametrize(
    ("impossible", "watches", "answers"),
    [
        ((), False, "watch control full refuse"),
        ((), True, "watch refuse"),
        (CONTROL, False, "watch refuse"),
        ((Right.PASTE, Right.COPY, Right.UPLOAD, Right.DOWNLOAD), False, "watch control refuse"),
    ],
)
async def test_only_levels_that_can_be_given_are_offered(
    impossible: tuple[Right, ...], watches: bool, answers: str, tmp_path: Path
) -> None:
    async with viewed(tmp_path, asks=True, refusals=dict.fromkeys(impossible, "no")) as (stage, view):
        await arrive(stage, 0, watches=watches)
        assert [decision for decision, _ in (await asked(view, "Admit")).choices] == answers.split()


async def test_question_gets_the_name_and_reports_a_second_use(tmp_path: Path) -> None:
    async with viewed(tmp_path, asks=True) as (stage, view):
        secret, _ = stage.desk.invite(1_000)
        guest = stage.connect(KEYS[0])
        await guest.join(secret)
        await asked(view, f"Admit {KEYS[0].public.hex()[:12]}?")
        await guest.send(SharingMessageKind.HELLO, b"Bob")
        await asked(view, "Admit “Bob”?")
        await stage.connect(KEYS[1]).refused(secret)
        await asked(view, owner_view.REUSED)
        await guest.stream.aclose()
        await awaited("absence", lambda: [one.state for one in view.view().guests] == ["away"])
        assert (view.view().question, view.view().notices) == (None, (owner_view.REUSED,))


async def test_admission_blocks_input_only_while_someone_has_control(tmp_path: Path) -> None:
    async with viewed(tmp_path, asks=True, blocks_input=True) as (stage, view):
        await arrive(stage, 0, Level.WATCH)
        await arrive(stage, 1)
        assert not (await asked(view, "Admit")).blocks_input
        assert not stage.desk.grants.suspension
        stage.desk.allow(Right.MOUSE)
        assert view.view().question is None
        assert (await asked(view, "Admit")).blocks_input
        assert stage.desk.refusal(KEYS[0].public, Right.MOUSE) == CONFIRMING


async def test_desktop_without_markers_says_who_points(tmp_path: Path) -> None:
    async with viewed(tmp_path, asks=True) as (stage, view):
        guest = await arrive(stage, 0, Level.WATCH)
        await guest.send(SharingMessageKind.POINT, {"x": 5, "y": 5})
        await awaited("pointer", lambda: view.view().guests[0].state == "pointing")
        assert view.view().notices == (owner_view.NO_MARKERS,)


async def test_unanswered_request_stops_blocking_input_and_stays_open(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(owner_view, "ANSWER_S", 0.1)
    async with viewed(tmp_path, blocks_input=True) as (stage, view):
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


@pytest.mark.parametrize(("area", "title"), [(SharedArea(), "Screen shared"), (None, "Fresh desktop shared")])
async def test_indicator_says_whether_guests_see_this_screen(area, title):
    async with desktop_harness() as stage:
        commands = HostCommandHandler(stage.desk, Mock(), Mock(), Mock(), Mock(), print)
        assert OwnerView(commands, "", print, print, area=area).view().title == title


@pytest.mark.parametrize("has_daemon", [False, True])
async def test_drop_is_probed_and_the_outage_is_shown(tmp_path, has_daemon):
    status = LatestStatus(TorStatus(TorState.UP))
    tor = AsyncMock(status=lambda: status.now, changed=status.wait_for_change, request_probe=Mock())
    own = None if has_daemon else SimpleNamespace(start=AsyncMock(return_value=tor), connected=AsyncMock())
    async with desktop_harness() as stage, trio.open_nursery() as nursery:
        if has_daemon:
            LinkApi(tor).register(control := ControlServer(tmp_path))
            await nursery.start(control.serve)
        commands = HostCommandHandler(stage.desk, Mock(), Mock(), Mock(), Mock(), print)
        indicator = OwnerView(commands, "", print, print)
        nursery.start_soon(LinkSharing(Mock(desktop=stage.desk), KEYS[1], Mock(), None).run, Home(tmp_path), own)
        await awaited("publication", lambda: tor.serve.called)
        onion = onion_of(tor.serve.call_args.args[0].seed)
        assert commands.to_json()["reachability"] == "connecting"

        guest = stage.connect(KEYS[0])
        await guest.join(stage.desk.invite(60_000)[0])
        for state, cause in ("reachable", ""), ("unreachable", "the cause"), ("reachable", ""):
            status.set(TorStatus(TorState.DEGRADED, onions=(onion,), outages={onion: cause} if cause else {}))
            await awaited(state, lambda state=state: commands.to_json()["reachability"] == state)
            assert commands.to_json()["problem"] == cause
            assert (UNREACHABLE in indicator.view().notices) == bool(cause)
        tor.request_probe.assert_not_called()
        await guest.stream.aclose()
        await awaited("probe", lambda: tor.request_probe.called)
        tor.request_probe.assert_called_once_with(onion)
        tor.withdraw.assert_not_called()
        nursery.cancel_scope.cancel()
