"""Consent and the choice of monitors on each version of the desktop portal."""

from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio

from node.sessions.recording.portal_access import token_file
from pipeline.sources.portal import monitors, session
from pipeline.sources.portal.consent import store_token
from pipeline.sources.portal.layout import PortalStream
from pipeline.sources.portal.session import STOPPED, PortalSession
from pipeline.sources.rectangles import Rect
from pipeline.sources.x11.redaction import RedactionRules
from tests.desktops.fake import fake_gnome
from tests.desktops.real.gnome import real_gnome
from tests.desktops.versions import VERSIONS
from tests.system.portal_user import DISPLAY, GREEN, SMALL, Start, User, shows, until, wait_for_picture
from tests.system.screens import CapturedStream, capture_during

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("screen_tools")]

PLASMAS = [name for name, version in VERSIONS.items() if version.is_plasma]


@pytest.fixture(autouse=True)
def _no_settling(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session, "SETTLE_S", 0)


def shown(portal: PortalSession) -> list[str]:
    return [stream.name for stream in portal.streams]


async def restart(portal: PortalSession) -> None:
    """Replace the desktop's session, as after a pause."""
    generation = portal.generation
    portal.interrupt(session.RELEASED)
    await until(portal, lambda: portal.generation > generation or portal.ended.is_set())
    assert not portal.interruption


def versions(*usual: str, among: Iterable[str] = VERSIONS) -> pytest.MarkDecorator:
    """Run a test on some versions in its own tier, and on the rest in the long one."""
    rows = [pytest.param(name, marks=() if name in usual else pytest.mark.long) for name in among]
    return pytest.mark.parametrize("version", rows)


@versions("GNOME 43", "GNOME 50", "Plasma 5.27.5", "Plasma 6.7")
async def test_consent_is_remembered_and_only_chosen_monitors_are_shown(version: str, user: User) -> None:
    async with user.at(fake_gnome([SMALL] * 3, version=version)) as desktop, desktop.agreeing() as dialogs:
        owner: Any = desktop.owner
        await owner.switch(2, on=False)
        store_token(token_file(user.home, is_shared=False), "a token that the portal refuses")
        for wanted, name, left in (("meta-0", "Meta-0", 0), ("2", "Meta-1", 800)):
            async with user.portal(monitor=wanted) as portal:
                await restart(portal)
                assert [(stream.name, stream.position) for stream in portal.streams] == [(name, (left, 0))]
        assert len(dialogs) == 1
        await owner.keep_private(0)
        store_token(token_file(user.home, is_shared=True), "\0")
        async with user.portal(is_shared=True) as portal:
            assert shown(portal) == ["Meta-1"]
        dialogs.clear()
        await owner.keep_private(0, 2)
        await owner.switch(2, on=True)
        async with user.portal(is_shared=True) as portal:
            assert shown(portal) == ["Meta-1"], "a monitor that is attached later is not shared"
        assert len(dialogs) == ("tokens" in VERSIONS[version].lacking)


@versions("Plasma 6.3")
async def test_picture_has_only_the_chosen_monitor_and_its_zones(version: str, user: User) -> None:
    async def act(film: CapturedStream) -> None:
        picture = await wait_for_picture(film, shows(GREEN))
        assert picture.size == SMALL
        assert picture.crop((404, 104, 496, 196)).convert("HSV").getextrema()[1][1] < 60, "zones are grey"

    async with user.at(fake_gnome([SMALL] * 2, version=version)) as desktop, desktop.agreeing():
        owner: Any = desktop.owner
        await owner.keep_private(0)
        await owner.show(GREEN, 1)
        async with user.portal(is_shared=True) as portal:
            hidden = RedactionRules(zones=((1200, 100, 100, 100),)).text()
            await capture_during(DISPLAY, act, portal=portal, hidden=hidden)


def test_region_in_the_corner_of_a_monitor_is_not_taken_for_it(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))  # no pw-dump
    streams = [PortalStream(1, (0, 0), size) for size in ((400, 300), SMALL, None)]
    identified = trio.run(monitors.identify, streams, {"DP-1": Rect(0, 0, *SMALL)})
    assert [stream.name for stream in identified] == ["", "DP-1", "DP-1"]


@pytest.mark.parametrize("is_shared", [False, True])
@versions("Plasma 6.3")
async def test_owner_is_asked_when_another_monitor_takes_the_place_of_the_chosen_one(
    version: str, is_shared: bool, user: User
) -> None:
    async with user.at(fake_gnome([SMALL] * 3, version=version)) as desktop, desktop.agreeing():
        owner: Any = desktop.owner
        await owner.keep_private(1, 2)
        async with user.portal(is_shared=is_shared) as portal:
            await owner.keep_private(1)
            await owner.switch(0, on=False)
            await restart(portal)
            assert shown(portal) == ["Meta-2"]
        await owner.switch(0, on=True)
        await owner.switch(2, on=False)
        async with user.portal(is_shared=is_shared) as portal:
            assert shown(portal) == ["Meta-0"]


@versions("Plasma 6.3")
@pytest.mark.parametrize("is_shared", [False, pytest.param(True, marks=pytest.mark.long)])
async def test_unplugged_monitor_is_a_gap_until_the_owner_answers(version: str, is_shared: bool, user: User) -> None:
    async def act(film: CapturedStream) -> None:
        await desktop.owner.switch(1, on=True)
        await desktop.owner.switch(0, on=False)
        await until(portal, lambda: session.ASKING in portal.interruption or portal.ended.is_set())
        assert not portal.ended.is_set(), portal.interruption
        await film.until(lambda: any(session.ASKING in reason for reason in film.missing))
        async with desktop.agreeing():
            await wait_for_picture(film, shows(GREEN))

    async with user.at(fake_gnome([SMALL] * 2, version=version)) as desktop, trio.open_nursery() as nursery:
        await desktop.owner.show(GREEN, 1)
        await desktop.owner.switch(1, on=False)
        nursery.start_soon(desktop.owner.agree)
        async with user.portal(is_shared=is_shared) as portal:
            film = await capture_during(DISPLAY, act, portal=portal)
    assert film.gaps
    assert not [gap for gap in film.gaps if STOPPED in gap.reason]


@versions("Plasma 6.3")
async def test_session_waits_for_the_monitor_that_the_owner_named(version: str, user: User) -> None:
    async with user.at(fake_gnome([SMALL] * 2, version=version)) as desktop, desktop.agreeing() as dialogs:
        async with user.portal(is_shared=True, monitor="2") as portal:
            await desktop.owner.switch(1, on=False)
            portal.interrupt("frozen")
            await until(portal, lambda: "switched off: Meta-1" in portal.interruption or portal.ended.is_set())
            assert (portal.ended.is_set(), len(dialogs)) == (False, 1)
            await desktop.owner.switch(1, on=True)
            await until(portal, lambda: portal.generation == 2)
            assert shown(portal) == ["Meta-1"]


@versions("Plasma 6.3", among=PLASMAS)
async def test_plasma_is_watched_for_changes_that_leave_its_streams_running(version: str, user: User) -> None:
    async with user.at(fake_gnome([SMALL] * 2, version=version)) as desktop, desktop.agreeing():
        async with user.portal(is_shared=True, monitor="2") as portal:
            await desktop.owner.set_scale(2)
            await until(portal, lambda: portal.generation == 2)
            assert portal.streams[0].position == (400, 0)
            await desktop.owner.press_stop()
            await until(portal, lambda: portal.generation == 3 or portal.ended.is_set())
            assert portal.interruption == STOPPED


async def test_unidentified_streams_are_never_guessed(user: User, monkeypatch: pytest.MonkeyPatch) -> None:
    async with user.at(fake_gnome([SMALL] * 2, version="Plasma 6.3")) as desktop, desktop.agreeing() as dialogs:
        owner: Any = desktop.owner
        monkeypatch.setenv("PATH", str(desktop.folder))  # no pw-dump
        assert await user.refusal(monitor="2") == await user.refusal(is_shared=True) == monitors.UNIDENTIFIED
        assert await owner.open_sessions() == 0
        await owner.keep_private(1)
        dialogs.clear()
        async with user.portal(monitor="1", choose_again=True) as portal:
            await restart(portal)
            assert len(dialogs) == 1
            await owner.keep_private()
            await owner.switch(0, on=False)
            await restart(portal)
            assert len(dialogs) == 2
        async with user.portal(is_shared=True) as portal:
            assert shown(portal) == ["Meta-1"], "the only monitor needs no identification"


@pytest.mark.parametrize(
    ("start", "is_shared"),
    [
        pytest.param(partial(fake_gnome, version="GNOME 43"), True, id="GNOME 43"),
        pytest.param(fake_gnome, False, id="GNOME 48"),
        pytest.param(real_gnome, False, id="real", marks=pytest.mark.long),
    ],
)
async def test_monitor_change_that_closes_the_session_is_a_gap_and_stop_is_still_final(
    start: Start, is_shared: bool, user: User
) -> None:
    async with user.at(start([SMALL])) as desktop, desktop.agreeing() as dialogs:
        async with user.portal(is_shared=is_shared) as portal:
            await desktop.owner.rotate()
            await until(portal, lambda: portal.generation == 2 or portal.ended.is_set())
            assert (portal.interruption, portal.streams[0].size, len(dialogs)) == ("", SMALL[::-1], 1 + is_shared)
            await desktop.owner.press_stop()
            await until(portal, lambda: portal.generation == 3 or portal.ended.is_set())
            assert portal.interruption == STOPPED
