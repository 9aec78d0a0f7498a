"""The host without a command line: a request's defaults and conflicts, and invitations for returning guests."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
import trio

from consensus.ids import NodeId
from node.exits import UsageError
from node.home.data_directory import Home
from node.sessions.recording.recorder import Recorder
from node.sharing.connections.guests import GuestRefusedError
from node.sharing.host.observer import ShareObserver
from node.sharing.host.request import ShareRequest
from node.sharing.host.session import HostContext, SharedDisplay, SharingHost
from node.sharing.input.devices import Devices, NoInputInjector
from node.sharing.policies.policy import UNRESTRICTED
from pipeline.proofs.manifest import Role
from pipeline.proofs.rights import Right
from tests.node.sharing.desktop_harness import KEYS, OPENING

MOUSE_ONLY = replace(UNRESTRICTED, rights=("mouse",))


def test_node_without_a_network_shares_by_link_and_resolving_twice_changes_nothing(tmp_path: Path) -> None:
    request = ShareRequest(fresh=True).resolve(Home(tmp_path))
    assert request == ShareRequest(fresh=True, link=True, fps=25) == request.resolve(Home(tmp_path))


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (ShareRequest(fresh=True, display=":1"), "--fresh always shares a new virtual desktop"),
        (ShareRequest(rdp=True, fresh=(640, 480)), "the RDP client sets the desktop's size"),
        (ShareRequest(allow=(Right.KEYBOARD,), policy=MOUSE_ONLY), "never allows keyboard"),
        (ShareRequest(window="Notes", allow=(Right.MOUSE,)), "view-only"),
        (ShareRequest(files=Path("in"), policy=MOUSE_ONLY), "no file transfers"),
        (ShareRequest(audit_files=True), "add --fresh"),
    ],
)
def test_conflicts_are_refused(options: ShareRequest, message: str, tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=message):
        options.resolve(Home(tmp_path))


async def test_invitation_for_a_returning_guest_is_tied_to_the_node_and_ends_with_its_visit(tmp_path: Path) -> None:
    unused = cast(Any, SimpleNamespace(offer=None))
    context = HostContext(Home(tmp_path), KEYS[0], ShareRequest(), SharedDisplay(":1"), unused, ShareObserver(), print)
    host = SharingHost(context, Recorder(), OPENING, tmp_path, Devices(NoInputInjector(), unused, {}))
    guest, stranger = NodeId(KEYS[1].public), NodeId(KEYS[2].public)
    secret = host._readmit(Role.CLIENT, guest).secret
    text = host._invite(Role.OBSERVER)
    assert [(row["invitation"], row["watches"]) for row in host._unused()] == [(text, True)]
    assert host._desktop.redeem(secret, guest).is_approved
    with pytest.raises(GuestRefusedError):
        host._desktop.redeem(secret, stranger)
    await host._desktop.end(guest)
    with pytest.raises(GuestRefusedError):
        host._desktop.redeem(secret, guest)
    with pytest.raises(GuestRefusedError, match="ended your visit"):
        host._readmit(Role.CLIENT, guest)


@pytest.mark.parametrize("wayland", ["", "wayland-9"], ids=["no display", "no Xwayland"])
async def test_owner_without_an_indicator_is_told_how_to_admit_and_stop(
    wayland: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("DISPLAY", "DBUS_SESSION_BUS_ADDRESS"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("WAYLAND_DISPLAY", wayland)
    told, observer, unused = list[str](), ShareObserver(), cast(Any, SimpleNamespace(offer=None))
    monkeypatch.setattr(observer, "say", told.append)
    request = ShareRequest(fresh=True, indicator=True)
    context = HostContext(Home(tmp_path), KEYS[0], request, SharedDisplay(":1"), unused, observer, print)
    host = SharingHost(context, Recorder(), OPENING, tmp_path, Devices(NoInputInjector(), unused, {}))
    async with trio.open_nursery() as nursery:
        await host._take_display(nursery, None, has_web_ui=False)
        nursery.cancel_scope.cancel()
    (message,) = told
    assert all(part in message for part in ("no indicator", "`lucid-node shares`", "web UI"))
