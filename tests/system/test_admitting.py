"""The owner admits guests and answers their requests with the real pointer, and sees where they point."""

from pathlib import Path

import pytest
import trio

from node.sharing.connections.guest_list import GuestState
from node.sharing.connections.guest_rights import CONFIRMING, Level
from node.sharing.host.host_commands import HostCommandHandler
from node.sharing.host.link_offer import CONNECTING, COPIED, UNPROTECTED, LinkOffer
from node.sharing.host.owner_view import OwnerView
from node.sharing.links.link import FINGERPRINT_BYTES, Link, read_link
from node.sharing.protocol import SharingMessageKind
from node.tor.onion import onion_of
from node.tor.reachability import Reachability
from node.virtual_desktops.x_server import virtual_display
from pipeline.proofs.rights import CONTROL, Right
from tests.node.sharing.desktop_harness import KEYS, Owner, desktop_harness
from tests.node.sharing.owner_prompts import arrive, asked, viewed
from tests.system.indicator import click_button, indicator, until_marked
from tests.system.waiting import awaited

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("no_session_bus")]

ANN, BOB, EVE = (keys.public for keys in KEYS[:3])


async def test_one_click_admits_until_a_guest_could_have_clicked(tmp_path: Path) -> None:
    async with virtual_display(800, 600) as display, viewed(tmp_path, display, asks=True) as (stage, view):
        desk = stage.desk

        async def confirm(text: str, button: str = "allow") -> None:
            await asked(view, f"Confirm: {text}")
            assert desk.refusal(ANN, Right.MOUSE) == CONFIRMING
            await indicator(display, lambda panel: panel.buttons.keys() == {"stop", "revoke", "move", "allow", "deny"})
            await click_button(display, button)

        await arrive(stage, 0)
        await click_button(display, "control")
        await awaited("control", lambda: not desk.refusal(ANN, Right.MOUSE))

        bob = await arrive(stage, 1)
        await click_button(display, "full")
        await confirm("Admit", "deny")
        await click_button(display, "watch")
        await confirm("Admit")
        await awaited("admission", lambda: len(desk.guests) == 2)
        assert [guest.rights for guest in view.view().guests] == [("keyboard", "mouse"), ()]

        await bob.send(SharingMessageKind.ASK, b"mouse")
        await click_button(display, "deny")
        await awaited("refusal", lambda: not desk.grants.asked)
        await bob.send(SharingMessageKind.ASK, b"paste")
        await click_button(display, "once")
        await confirm("Allow")
        await awaited("grant", lambda: desk.grants.labels(BOB) == ("paste (once)",))
        assert (desk.grants.held(ANN), desk.allowed) == (CONTROL, set())

        await arrive(stage, 2)
        await click_button(display, "refuse")
        await confirm("Refuse")
        await awaited("refusal", lambda: desk.guest_list.get(EVE).state is GuestState.ENDED)
        assert len(view.view().guests) == 2


async def test_offered_link_can_be_copied_again_and_is_replaced_once_it_is_spent(tmp_path: Path) -> None:
    async with virtual_display(800, 600) as display, desktop_harness() as stage, trio.open_nursery() as nursery:
        desk, devices, owner, say = stage.desk, stage.devices, Owner(stage, tmp_path), lambda _text: None

        def invite(_role: object = None) -> str:
            return Link(f"{onion_of(bytes(32))}.onion", desk.invite(1_000)[0], bytes(FINGERPRINT_BYTES)).text()

        orders = HostCommandHandler(desk, owner, None, owner.recorder, invite, say)
        desk.reachability = Reachability()
        offer = LinkOffer(orders, display, has_passphrase=False)
        await nursery.start(OwnerView(orders, display, say, say, stays=True, offer=offer).run)
        await offer.run(first := invite())
        assert offer.describe()[0] == (COPIED, CONNECTING, UNPROTECTED)
        devices.copies += 1
        assert COPIED not in offer.describe()[0]
        await click_button(display, "copy")
        await awaited("copy", lambda: devices.done == [first, first])

        guest = stage.connect(KEYS[0])
        await guest.join(read_link(first).secret)
        await indicator(display, lambda panel: "copy" not in panel.buttons)
        await offer.copy()
        assert len(devices.done) == 2
        await guest.stream.aclose()
        await click_button(display, "copy")
        await awaited("new link", lambda: devices.done[2:])
        assert [*desk.guest_list.unused(desk.now())] == [read_link(devices.done[2]).secret]
        nursery.cancel_scope.cancel()


async def test_marker_goes_when_the_guest_stops_or_leaves_or_the_session_is_paused(tmp_path: Path) -> None:
    async with virtual_display(800, 600) as display, viewed(tmp_path, display, asks=True) as (stage, _):
        guest = await arrive(stage, 0, Level.WATCH)

        async def point(x: int) -> None:
            await guest.send(SharingMessageKind.POINT, {"x": x, "y": 300})
            await until_marked(display, (x, 300))

        await point(100)
        await point(150)
        await guest.send(SharingMessageKind.POINT, None)
        await until_marked(display)
        await point(200)
        stage.desk.set_recording_state(is_paused=True, missing="")
        await until_marked(display)
        stage.desk.set_recording_state(is_paused=False, missing="")
        await point(250)
        await guest.stream.aclose()
        await until_marked(display)
