"""Permission prompts as desktop notifications, tested against dunst on a private bus."""

from pathlib import Path

import pytest
import trio

from node.sharing.indicator import DesktopView, Question, view
from node.sharing.indicator.owner_desktop import ENDED
from node.sharing.indicator.view import CONFIRMATION, REQUEST, Choices
from node.virtual_desktops.x_server import virtual_display
from tests.system.indicator import click_button, indicator, owner_desktop
from tests.system.notifications import SERVER, busctl, click_notification, dunst, private_bus, until_displayed
from tests.system.waiting import awaited

pytestmark = pytest.mark.system


def asking(key: int, text: str, *, choices: Choices = REQUEST) -> DesktopView:
    return DesktopView((), Question(key, text, choices), "")


async def test_notification_action_answers_matching_prompt(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(view, "ARMING_S", 0)
    async with (
        virtual_display(800, 600) as display,
        private_bus(tmp_path, monkeypatch),
        dunst(display, tmp_path) as log,
        owner_desktop(display) as (desktop, calls),
    ):

        async def ask(key: int, text: str, *, choices: Choices = REQUEST) -> str:
            desktop.show(asking(key, f"{text} #{key}", choices=choices))
            await awaited("notification", lambda: "\n}" in log.read_text().partition(f"#{key}")[2])
            await until_displayed(1)
            return log.read_text().rpartition("appname")[2]

        for key, decision in enumerate(("allow", "once", "deny")):
            await ask(key, f"click: {decision}")
            await click_notification(display)
            await calls.expect((key, decision))

        await ask(3, "replaced")
        received = await ask(4, "<b>A\u202e&\nB</b> click: deny", choices=CONFIRMATION)
        assert "&lt;b&gt;A&amp; B&lt;/b&gt;" in received
        assert "CRITICAL" in received
        assert '"Confirm"' in received
        assert '"Once"' not in received
        number = received.partition("\tid: ")[2].split()[0]
        await trio.run_process(
            ["busctl", "--user", "emit", SERVER[1], SERVER[0], "ActionInvoked", "us", number, "allow"]
        )
        await click_notification(display)
        await calls.expect((4, "deny"))  # the signal sent by a program other than the server was ignored

        monkeypatch.setattr(view, "ARMING_S", 3600)
        await ask(5, "click: allow")
        shown = log.read_text().count("appname")
        await click_notification(display)
        await awaited("repeated notification", lambda: log.read_text().count("appname") > shown)
        desktop.show(DesktopView((), None, ""))
        await until_displayed(0)
        await ask(6, "open at the end")
        assert calls.actions == calls.warnings == []


async def test_question_is_asked_in_one_place_at_a_time(tmp_path, monkeypatch):
    async with (
        virtual_display(800, 600) as display,
        private_bus(tmp_path, monkeypatch),
        dunst(display, tmp_path),
        owner_desktop(display) as (desktop, calls),
    ):

        async def expect(notifications, button):
            await until_displayed(notifications)
            await indicator(display, lambda panel: panel.buttons.keys() & {"answer", "allow"} == {button})

        desktop.show(asking(1, "Allow?"))
        await expect(1, "answer")
        desktop.note_page_focus(True)
        await expect(0, "answer")
        desktop.note_page_focus(False)
        await expect(1, "answer")
        await click_button(display, "answer")
        await expect(0, "allow")
        await click_button(display, "allow")
        await calls.expect((1, "allow"))

        desktop.note_page_focus(True)
        desktop.show(DesktopView((), Question(2, "Confirm?", CONFIRMATION, is_in_web_ui=False), ""))
        await expect(1, "answer")
        await busctl("call", *SERVER, "org.dunstproject.cmd0", "NotificationCloseAll")
        await expect(0, "allow")


async def test_stopping_closes_the_notification(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with virtual_display(800, 600) as display, private_bus(tmp_path, monkeypatch), dunst(display, tmp_path):
        async with owner_desktop(display) as (desktop, _):
            desktop.show(asking(1, "Allow?"))
            await until_displayed(1)
        await until_displayed(0)


async def test_news_is_shown_beside_the_indicator_and_can_stop_the_session(tmp_path, monkeypatch):
    """A screen reader reads notifications, but not the indicator."""
    async with (
        virtual_display(800, 600) as display,
        private_bus(tmp_path, monkeypatch),
        dunst(display, tmp_path) as log,
    ):
        async with owner_desktop(display) as (desktop, calls):
            desktop.show(DesktopView((), None, "", stays=True))
            assert desktop.has_indicator
            desktop.announce_recording("It has begun.")
            await awaited("notification", lambda: "Stop recording" in log.read_text().partition("It has begun.")[2])
            await click_notification(display)
            await calls.expect("stop")
        await awaited("last notification", lambda: ENDED in log.read_text())
        await until_displayed(1)


async def test_indicator_works_without_notification_server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with virtual_display(800, 600) as display, owner_desktop(display) as (desktop, calls):
        async with private_bus(tmp_path, monkeypatch):
            desktop.show(asking(1, "Allow?"))
            await click_button(display, "allow")
            await calls.expect((1, "allow"))
        desktop.show(asking(2, "Allow?"))  # the bus is gone, too
        await click_button(display, "stop")
        await calls.expect("stop")
        assert calls.warnings == []
