"""Capture through the desktop portal: on the fake GNOME, and in the `long` tier on all other desktops."""

import stat
import uuid
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio
from PIL import Image

from node.health.check_portal import check_portal
from node.home.data_directory import Home
from node.sessions.recording.portal_access import token_file
from pipeline.sources.capture import CaptureView, screen_size
from pipeline.sources.portal import dialog, libpipewire, session
from pipeline.sources.portal.bus import PortalError
from pipeline.sources.portal.consent import store_token
from pipeline.sources.portal.dialog import InputDevices
from pipeline.sources.portal.session import CRASHED, LOCKED, STOPPED
from pipeline.sources.rectangles import Rect
from pipeline.sources.x11.display import NoDisplayError
from pipeline.sources.x11.redaction import RedactionRules
from tests.desktops.bus import BACKEND_NAME
from tests.desktops.desktop import WINDOW_COLOUR, WINDOW_SIZE, Colour
from tests.desktops.fake import fake_gnome
from tests.desktops.matrix import on_desktops
from tests.desktops.real.gnome import real_gnome
from tests.system.portal_user import BLUE, DISPLAY, GREEN, RED, SMALL, Start, User, shows, until, wait_for_picture
from tests.system.screens import CapturedStream, capture_during, near
from tests.system.waiting import awaited

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("screen_tools")]


def is_plain(picture: Image.Image, rect: Rect, colour: Colour) -> bool:
    lowest, highest = zip(*picture.crop(rect).getextrema(), strict=True)
    return near(lowest, colour) and near(highest, colour)


@on_desktops(pytest.mark.long)
async def test_monitors_of_different_scales_form_one_picture_with_zones_and_pointer(start: Start, user: User) -> None:
    async with user.at(start([SMALL, (1280, 720)])) as desktop:
        owner = desktop.owner
        await owner.set_scale(1.25, monitor=1)  # 1024×576 logical pixels
        hidden = RedactionRules(zones=((760, 100, 120, 80),)).text()  # on both monitors
        pointer = Rect(1290, 390, 1330, 430)

        async def act(film: CapturedStream) -> None:
            assert portal.is_live
            assert [stream.rect for stream in portal.streams] == [Rect(0, 0, 800, 600), Rect(800, 0, 2080, 720)]
            await owner.show(RED, 0)
            await owner.show(GREEN, 1)
            await owner.move_pointer(800 + 400, 320)
            picture = await wait_for_picture(
                film, lambda one: shows(RED)(one) and shows(GREEN, 1500)(one) and not is_plain(one, pointer, GREEN)
            )
            assert picture.size == (2080, 720)
            covered = picture.crop((762, 102, 798, 178)), picture.crop((802, 128, 898, 222))
            assert all(part.convert("HSV").getextrema()[1][1] < 60 for part in covered), "zones are grey"
            assert all(shows(RED, *point)(picture) for point in ((752, 140), (780, 92), (780, 188)))
            assert all(shows(GREEN, *point)(picture) for point in ((908, 170), (850, 117), (850, 233)))

        async with desktop.agreeing(), user.portal() as portal:
            film = await capture_during(DISPLAY, act, portal=portal, hidden=hidden)
            assert not portal.is_live
    assert film.missing == [], "a still screen sends nothing, which is no gap"


@on_desktops(pytest.mark.long, lambda version: version.is_plasma)
async def test_pointer_is_drawn_from_metadata_as_on_plasma(
    start: Start, user: User, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def act(film: CapturedStream) -> None:
        await desktop.owner.show(GREEN)
        for here, there in (rects, rects[::-1]):
            await desktop.owner.move_pointer(here.left + 10, here.top + 10)  # arrives in buffers without a picture
            await wait_for_picture(film, partial(has_moved, here, there))

    def has_moved(here: Rect, there: Rect, picture: Image.Image) -> bool:
        return is_plain(picture, there, GREEN) and not is_plain(picture, here, GREEN)

    rects = Rect(200, 200, 240, 240), Rect(500, 400, 540, 440)
    async with user.at(start([SMALL])) as desktop, desktop.agreeing():
        if not desktop.version.is_plasma:
            monkeypatch.setattr(dialog, "_PLASMA", BACKEND_NAME)
        async with user.portal() as portal:
            assert portal.abilities.pointer_mode == 4
            await capture_during(DISPLAY, act, portal=portal)


@on_desktops(pytest.mark.long)
async def test_picked_window_is_cropped_and_has_neither_input_nor_token(start: Start, user: User) -> None:
    async def act(film: CapturedStream) -> None:
        picture = await wait_for_picture(film, shows(WINDOW_COLOUR))
        assert picture.size == WINDOW_SIZE
        await desktop.owner.close_window()
        await until(portal, portal.ended.is_set)

    async with user.at(start()) as desktop:
        await desktop.owner.open_window()
        async with desktop.agreeing(window=True), user.portal(is_shared=True, window=True) as portal:
            await capture_during(DISPLAY, act, portal=portal)
            assert (portal.devices, portal.has_clipboard) == (InputDevices(0), False)
    assert not user.home.portal.exists()


@on_desktops(pytest.mark.long)
async def test_rotation_and_lock_are_gaps_and_the_stop_button_is_final(start: Start, user: User) -> None:
    async def act(film: CapturedStream) -> None:
        await owner.rotate()
        await until(portal, lambda: not portal.is_live)
        assert portal.generation == 1, "input stops before the session is replaced"
        await until(portal, lambda: portal.is_live)
        await film.until(lambda: len(film.epochs()) == 2)
        await owner.lock()
        await film.until(lambda: film.missing[-2:] == [LOCKED, LOCKED])
        assert not portal.is_live
        await owner.unlock()
        await film.until(lambda: len(film.epochs()) == 3)
        await owner.show(BLUE)
        assert (await wait_for_picture(film, shows(BLUE))).size == SMALL[::-1]
        await owner.press_stop()
        await until(portal, portal.ended.is_set)
        await film.until(lambda: film.missing[-1] == STOPPED)

    async with user.at(start([SMALL])) as desktop, desktop.agreeing() as dialogs:
        owner = desktop.owner
        async with user.portal(is_shared=True) as portal:
            film = await capture_during(DISPLAY, act, portal=portal)
    sessions = 2 if desktop.version.is_plasma else 3
    assert (portal.generation, portal.has_failed, portal.is_live) == (sessions, False, False)
    assert len(dialogs) == (1 if desktop.version.remembers_input else sessions)
    rotation, lock, stop = (gap for gap in film.gaps if gap.first >= film.fragments[0].first)
    assert rotation.reason.startswith(("the desktop stopped sending pictures", session.MOVED))
    assert lock.reason.startswith(LOCKED)
    assert stop.reason == STOPPED
    upright, turned, unlocked = film.epochs()
    assert (rotation.first, rotation.last) == (upright[-1].last, turned[0].first)
    assert (lock.first, lock.last) == (turned[-1].last, unlocked[0].first)


@on_desktops(pytest.mark.long)
async def test_stop_is_final_even_if_the_frozen_stream_is_noticed_first(start: Start, user: User) -> None:
    async with user.at(start([SMALL])) as desktop, desktop.agreeing(), user.portal() as portal:
        portal.interrupt("frozen")
        await desktop.owner.press_stop()
        await until(portal, lambda: portal.ended.is_set() or portal.generation > 1)
        assert (portal.generation, portal.interruption) == (1, STOPPED)


@on_desktops(pytest.mark.long, real=False)
async def test_crashed_back_end_is_replaced_and_idling_is_inhibited(start: Start, user: User) -> None:
    async with user.at(start([SMALL])) as desktop, desktop.agreeing() as dialogs:
        owner: Any = desktop.owner
        async with user.portal(is_shared=True) as portal:
            assert await awaited("inhibitor", owner.inhibited) == [8]
            portal.note_pictures([Rect(0, 0, *SMALL)])
            await owner.crash_backend()
            await until(portal, lambda: not portal.is_live)
            assert portal.interruption == CRASHED
            await until(portal, lambda: portal.generation == 2)
            assert (len(dialogs), await owner.open_sessions()) == (1 if desktop.version.remembers_input else 2, 1)
            await owner.press_stop()
            await until(portal, portal.ended.is_set)


async def test_session_fails_after_three_refused_restarts(user: User, monkeypatch: pytest.MonkeyPatch) -> None:
    attempts = list[None]()

    async def refuse(*_arguments: object, **_options: object) -> None:
        attempts.append(None)
        raise PortalError("out of order")

    monkeypatch.setattr(session, "SETTLE_S", 0)
    async with user.at(fake_gnome([SMALL])) as desktop, desktop.agreeing(), user.portal() as portal:
        monkeypatch.setattr(dialog, "start_session", refuse)
        portal.interrupt("frozen")
        await until(portal, portal.ended.is_set)
    assert (len(attempts), portal.has_failed) == (3, True)
    assert portal.interruption == "screen sharing could not be started again: out of order"


@on_desktops(pytest.mark.long, lambda version: version.remembers_input and not version.is_plasma)
async def test_consent_is_remembered_like_a_secret_until_a_monitor_is_off(start: Start, user: User) -> None:
    async def count_streams(**choices: Any) -> int:
        async with user.portal(is_shared=True, **choices) as portal:
            return len(portal.streams)

    async with user.at(start([SMALL, SMALL])) as desktop, desktop.agreeing() as dialogs:
        assert (await count_streams(), await count_streams(), len(dialogs)) == (2, 2, 1)
        assert "switch on “Allow Remote Interaction”" in user.told[0]
        assert (Path(desktop.env["XDG_DATA_HOME"]) / "applications/org.lucid.Node.desktop").exists()
        file = token_file(user.home, is_shared=True)
        assert [stat.S_IMODE(path.stat().st_mode) for path in (file.parent, file)] == [0o700, 0o600]
        assert (await count_streams(choose_again=True), len(dialogs)) == (2, 2)
        await desktop.owner.switch(1, on=False)
        assert (await count_streams(), len(dialogs)) == (1, 3)
        assert any("no longer available" in message for message in user.told)
        file.write_bytes(b"damaged\xff")
        assert (await count_streams(), len(dialogs)) == (1, 4)


@on_desktops(pytest.mark.long, lambda version: "Registry" not in version.lacking)
async def test_token_is_bound_to_the_application_id(start: Start, user: User) -> None:
    async with user.at(start([SMALL])) as desktop, desktop.agreeing() as dialogs:
        user.home.portal.mkdir()
        token_file(user.home, is_shared=True).write_text(await desktop.owner.remembered_token("org.lucid.Node"))
        async with user.portal(is_shared=True) as portal:
            assert (portal.devices, dialogs) == (InputDevices.KEYBOARD | InputDevices.POINTER, [])


@on_desktops(pytest.mark.long, lambda version: not version.is_plasma)
async def test_refused_interaction_is_not_remembered_and_can_be_asked_again(start: Start, user: User) -> None:
    async with user.at(start([SMALL])) as desktop, trio.open_nursery() as nursery:
        nursery.start_soon(lambda: desktop.owner.agree(interaction=False))
        async with user.portal(is_shared=True) as portal:
            assert not portal.devices
            assert "guests can only watch" in user.told[-1]
            assert not token_file(user.home, is_shared=True).exists()
            portal.ask_again()
            await desktop.owner.cancel()
            if not desktop.version.remembers_input:
                await desktop.owner.agree(interaction=False)
                assert any("cannot restore" in message for message in user.told)
            await until(portal, lambda: portal.generation == 2 or portal.ended.is_set())
            assert (portal.interruption, portal.devices) == ("", InputDevices(0))
            portal.ask_again()
            await desktop.owner.agree()
            await until(portal, lambda: portal.devices)
            assert token_file(user.home, is_shared=True).exists() == desktop.version.remembers_input


@on_desktops(pytest.mark.long)
async def test_monitor_is_chosen_among_the_shared_ones(start: Start, user: User) -> None:
    async with user.at(start([SMALL, SMALL])) as desktop, desktop.agreeing():
        assert "“HDMI-7” is not one of the shared monitors (1 Meta-0, 2 Meta-1)" in await user.refusal(monitor="HDMI-7")
        for wanted in ("meta-1", "2"):
            async with user.portal(monitor=wanted) as portal:
                assert [(stream.name, stream.position) for stream in portal.streams] == [("Meta-1", (800, 0))]


@on_desktops(pytest.mark.long)
async def test_cancelled_and_unanswered_dialogs_and_a_lock_are_errors(
    start: Start, user: User, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def is_dialog_gone() -> bool:
        return not await desktop.owner.is_asked()

    async with user.at(start([SMALL])) as desktop:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(desktop.owner.cancel)
            assert (await user.refusal()).startswith("the desktop's dialog was cancelled: ")
        monkeypatch.setattr(session, "DIALOG_S", 0.3)
        assert (await user.refusal()).startswith("the desktop's dialog was not answered within")
        await awaited("end of the dialog", is_dialog_gone)
        await desktop.owner.lock()
        assert (await user.refusal()).startswith(f"{LOCKED}: unlock it")


async def test_stream_without_pictures_is_explained(user: User) -> None:
    async with user.at(fake_gnome([SMALL], lacking=["pictures"])) as desktop, desktop.agreeing():
        async with user.portal() as portal:
            with pytest.raises(NoDisplayError, match=r"sends no picture: none within 8 s; .*DMA-BUF.*KDE Plasma"):
                await screen_size(DISPLAY, CaptureView(portal=portal))
            assert not portal.is_live


async def test_still_screen_is_captured_although_its_first_picture_is_lost(user: User) -> None:
    async with user.at(fake_gnome([SMALL, SMALL], lacking=["first picture"])) as desktop, desktop.agreeing():
        async with user.portal() as portal:
            assert await screen_size(DISPLAY, CaptureView(portal=portal)) == (2 * SMALL[0], SMALL[1])
            assert portal.generation == 1


async def findings(home: Home) -> list[str]:
    return await trio.to_thread.run_sync(lambda: [finding.code for finding in check_portal(home)])


@pytest.mark.parametrize(
    ("lacking", "codes"),
    [
        ("portal", ["portal.missing"]),
        ("ScreenCast", ["portal.backend"]),
        ("pipewire", ["pipewire.stopped"]),
        ("RemoteDesktop", ["portal.input", "portal.consent"]),
    ],
)
async def test_doctor_names_the_missing_part(lacking: str, codes: list[str], user: User) -> None:
    async with user.at(fake_gnome([SMALL], lacking=[lacking])):
        assert await findings(user.home) == codes


@on_desktops(pytest.mark.long)
async def test_doctor_is_content_once_the_owner_has_agreed(
    start: Start, user: User, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with user.at(start([SMALL])) as desktop:
        assert await findings(user.home) == ["portal.consent"]
        async with desktop.agreeing(), user.portal():
            assert await findings(user.home) == []
        monkeypatch.setenv("DBUS_SESSION_BUS_ADDRESS", f"unix:path={desktop.folder}/no-bus")
        monkeypatch.setattr(libpipewire, "LIBRARY", "libpipewire-absent.so")
        libpipewire.load_library.cache_clear()
        assert await findings(user.home) == ["pipewire.missing", "portal.bus"]


@pytest.mark.long
async def test_doctor_notices_a_consent_that_the_desktop_has_forgotten(user: User) -> None:
    async with user.at(real_gnome([SMALL])):
        store_token(token_file(user.home, is_shared=False), str(uuid.UUID(int=1)))
        assert await findings(user.home) == ["portal.consent"]
