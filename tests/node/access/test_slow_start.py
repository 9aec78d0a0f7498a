"""A slow machine opens a visit, and a start that hangs is refused with its own cause."""

from math import inf
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from node.access.children import DesktopDescription, VisitOrder, VisitSession
from node.access.visiting.visits import DeviceSession, Visits
from node.exits import UnavailableError
from pipeline import patience
from tests.node.access.machine import add, new_home

LOGIN = {"DISPLAY": ":0"}
RECORDER_PID = 4321


@pytest.fixture
def open_visit(tmp_path, monkeypatch):
    """Return a function that opens a visit whose desktop and recorder take the given seconds."""
    home = new_home(tmp_path / "home")
    device = add(home).device

    async def open_visit(*, login=None, desktop_s=0, recorder_s=0, is_working=False):
        async def start_desktop(_device):
            await trio.sleep(desktop_s)
            return DesktopDescription(":7", "", since=0, kind="")

        async def start_recording(*_kinds):
            await trio.sleep(recorder_s)
            return VisitSession("opened")

        monkeypatch.setattr(patience, "_is_working", lambda pid: is_working and pid == RECORDER_PID)
        visits = Visits(home, Mock(), Mock(open=start_desktop), Mock(), AsyncMock(), port=0)
        visit = DeviceSession(device, "", Mock())
        order = VisitOrder(device, "", "", visit.secret, listener=0, gateway=0, notice="", variables=login or {})
        await visits._open(visit, Mock(send=AsyncMock(), receive=start_recording), order, RECORDER_PID)
        return visit.session

    return open_visit


async def test_virtual_desktop_may_take_minutes(open_visit, autojump_clock):
    assert await open_visit(desktop_s=100, recorder_s=30) == "opened"


async def test_working_recorder_is_not_taken_for_a_consent_dialog(open_visit, autojump_clock):
    assert await open_visit(login=LOGIN, recorder_s=100, is_working=True) == "opened"


async def test_idle_recorder_of_a_login_points_to_the_consent(open_visit, autojump_clock):
    with pytest.raises(UnavailableError, match="waiting for consent"):
        await open_visit(login=LOGIN, recorder_s=100)


async def test_hanging_virtual_desktop_does_not_point_to_a_consent(open_visit, autojump_clock):
    with pytest.raises(UnavailableError, match=r"^the virtual desktop did not start in time: sign in again"):
        await open_visit(desktop_s=inf)
