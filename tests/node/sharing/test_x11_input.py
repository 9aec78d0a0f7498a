"""Guest input arrives unchanged on a real X server, whatever the state of the owner's keyboard and programs."""

import os
import signal
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
import trio
from Xlib import X

from node.sharing.input import input_queue, key_readers, keysyms, owner_activity
from node.sharing.input.input_queue import NOT_ALLOWED, NOT_RESPONDING, OWNER_MOVED_ON, LostKeys
from node.sharing.input.spare_keys import SpareKeys
from node.sharing.input.x11_input import X11InputInjector
from node.sharing.input.xkb import LockState
from pipeline.sources.desktop import virtual_display
from tests.keyboards import (
    ALT,
    CTRL,
    SETTINGS,
    SHIFT,
    SHORTCUTS,
    TEXTS,
    Keyboard,
    Received,
    Receiver,
    Setting,
    names_of,
    receiver,
    text_of,
)
from tests.system.waiting import awaited
from tests.windowed import BROWSERS, windowed

pytestmark = pytest.mark.component

RARE = "".join(map(chr, range(0x4E00, 0x4E00 + 150))) + "αΑéÉ😀"
"""More distinct characters than any layout has spare keys for."""
KEYS = [["k", shortcut.key, shortcut.modifiers] for shortcut in SHORTCUTS]
CLICK = [["b", 1, True, ""], ["b", 1, False, ""]]


@dataclass
class Desktop:
    display: str
    hands: X11InputInjector
    keyboard: Keyboard
    program: Receiver
    allowed: set[str] = field(default_factory=lambda: {"keyboard", "mouse"})

    async def play(self, *actions: Any) -> None:
        await trio.to_thread.run_sync(self.hands.inject, actions, self.allowed.__contains__)

    async def received(self, *actions: Any) -> list[Received]:
        """Inject these actions and return everything that the program has received."""
        await self.play(*actions, ["k", "F9", ""])
        return await self.program.take("F9")


@asynccontextmanager
async def desktop(folder: Path) -> AsyncIterator[Desktop]:
    async with virtual_display(640, 360) as display, receiver(display, folder) as program:
        hands, keyboard = X11InputInjector(display), Keyboard(display)
        try:
            yield Desktop(display, hands, keyboard, program)
        finally:
            hands.close()
            keyboard.connection.close()


@contextmanager
def stopped(process: int) -> Iterator[None]:
    os.kill(process, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(process, signal.SIGCONT)


async def test_text_and_shortcuts_arrive_in_every_owner_keyboard_state(tmp_path: Path) -> None:
    """test_typing.py shows that the viewer sends these messages in every guest state, so all pairs are covered."""
    async with desktop(tmp_path) as owner:
        for setting in SETTINGS:
            await owner.keyboard.set(setting)
            for text in TEXTS.values():
                assert text_of(await owner.received(["t", text])) == text, setting
            assert names_of(await owner.received(*KEYS)) == [shortcut.arrives for shortcut in SHORTCUTS], setting
            assert (owner.keyboard.xkb.state(), owner.keyboard.down()) == (setting.state, []), setting


@pytest.mark.parametrize(
    "option", ["grp:alt_shift_toggle", "grp:ctrl_shift_toggle", "ctrl:swapcaps,altwin:swap_alt_win"]
)
async def test_shortcuts_arrive_with_remapped_modifier_keys(option: str, tmp_path: Path) -> None:
    async with desktop(tmp_path) as owner:
        await owner.keyboard.set(setting := Setting("us,ru", 1), option)
        assert names_of(await owner.received(*KEYS)) == [shortcut.arrives for shortcut in SHORTCUTS]
        assert owner.keyboard.xkb.state() == setting.state


async def test_shortcut_gains_no_modifier_from_layout_or_older_viewer(tmp_path: Path) -> None:
    async with desktop(tmp_path) as owner:
        await owner.keyboard.set(Setting("fr"))
        keys = [["k", "1", "c"], ["k", "[", "c"], ["k", "S", "c"], ["k", "v", "cs"], ["k", "с", "c"], ["k", "!", "cs"]]
        arrived = ["ctrl+1", "ctrl+bracketleft", "ctrl+s", "ctrl+shift+V", "ctrl+c", "ctrl+exclam"]
        assert names_of(await owner.received(*keys)) == arrived


async def test_text_arrives_if_only_physical_keyboard_has_another_layout(tmp_path: Path) -> None:
    async with desktop(tmp_path) as owner:
        device = str(owner.keyboard.device("Xvfb keyboard"))
        await trio.run_process(["setxkbmap", "-display", owner.display, "-device", device, "de"])
        for kind in (X.KeyPress, X.KeyRelease):
            owner.keyboard.physically(kind, 29)
        await owner.program.take("z")
        assert text_of(await owner.received(["t", "zy/ä"])) == "zy/ä"


async def test_owners_held_or_latched_modifiers_are_ignored_and_restored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(owner_activity, "HELD_S", 0.1)
    async with desktop(tmp_path) as owner:
        for code in (SHIFT, CTRL, ALT):
            owner.keyboard.physically(X.KeyPress, code)
            assert text_of(await owner.received(["t", "aB1"])) == "aB1"
            assert owner.keyboard.down() == [code]
            owner.keyboard.physically(X.KeyRelease, code)
            assert owner.keyboard.down() == []
            await owner.received()
            assert names_of(await owner.received(["k", "a", "cas"])) == ["ctrl+alt+shift+A"]
        owner.keyboard.xkb.lock(sticky := LockState(0, 0, X.ShiftMask))
        assert owner.keyboard.xkb.state() == sticky
        assert text_of(await owner.received(["t", "aB1"])) == "aB1"
        assert owner.keyboard.xkb.state() == sticky


@pytest.fixture
def no_wait_for_keymap_fetch(monkeypatch):
    """Send a stopped program its first spare keys at once."""
    monkeypatch.setattr(key_readers, "FETCH_S", 0)


async def test_keymap_is_unchanged_until_program_has_read_earlier_keys(tmp_path, monkeypatch):
    """Xlib fetches the keymap when it reads a key, and never notices a change that is made during the fetch."""
    monkeypatch.setattr(key_readers, "FETCH_S", 600)
    async with desktop(tmp_path) as owner:
        for rare in "ζλ":
            with stopped(owner.program.process.pid):
                await owner.play(["t", "a" + rare])
                await trio.sleep(0.3)  # long enough for the keymap to be changed too early
                assert owner.keyboard.xkb.keymap().codes(keysyms.of_character(rare)) == []
            assert text_of(await owner.received()) == "a" + rare


async def test_each_keymap_change_provides_for_as_many_characters_as_fit(tmp_path, monkeypatch):
    monkeypatch.setattr(key_readers, "FETCH_S", 600)
    async with desktop(tmp_path) as owner:
        slots = 2 * len(owner.keyboard.xkb.keymap().unused)
        assert text_of(await owner.received(["t", RARE[:slots]])) == RARE[:slots]
        text = RARE[slots] + RARE[: slots - 1]  # each character evicts the next one
        with mock.patch.object(SpareKeys, "assign", autospec=True, side_effect=SpareKeys.assign) as assign:
            assert text_of(await owner.received(["t", text])) == text
        assert assign.call_count == 1


async def test_hanging_program_delays_keymap_change_only_briefly(tmp_path):
    async with desktop(tmp_path) as owner:
        with stopped(owner.program.process.pid):
            await owner.play(["t", "aζ"], *CLICK)
            await awaited("delivery", lambda: not owner.hands.keys_are_waiting)
        assert names_of(await owner.received()) == ["a", "U03B6", "1"]


@pytest.mark.usefixtures("no_wait_for_keymap_fetch")
async def test_stopped_program_gets_all_characters_and_spare_keys_are_freed(tmp_path: Path) -> None:
    async with virtual_display(640, 360) as display, receiver(display, tmp_path) as program:
        owner = Desktop(display, X11InputInjector(display), Keyboard(display), program)
        unused = owner.keyboard.xkb.keymap().unused
        with stopped(program.process.pid):
            await owner.play(["t", RARE], *CLICK)
            assert owner.hands.keys_are_waiting
            await trio.sleep(1.5)  # long enough for a spare key to be reused too early
        received = await owner.received()
        assert (text_of(received), received[-1].name) == (RARE, "1")
        owner.hands.close()
        assert owner.keyboard.xkb.keymap().unused == unused
        owner.keyboard.connection.close()


@pytest.mark.parametrize("kind", BROWSERS)
async def test_busy_browser_receives_every_character(
    kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(key_readers, "FETCH_S", 600)
    (page := tmp_path / "page.html").write_text("<textarea rows=20 cols=60></textarea>")
    async with windowed(kind) as window:
        await window.page.show(page)
        await window.click("textarea")
        await window.until("document.hasFocus() && document.activeElement.matches('textarea')")
        hands, keyboard, text = (
            X11InputInjector(window.display),
            Keyboard(window.display),
            TEXTS["de"] + RARE + TEXTS["ru"],
        )
        await keyboard.set(Setting("fr,ru", 1, caps_lock=True))
        # A browser that is stopped while it still fetches the new layout would miss the next change of the keymap.
        await trio.to_thread.run_sync(hands.inject, [["t", "go"]], lambda _right: True)
        await window.until("document.activeElement.value === 'go'")
        with stopped(int(await window.xdotool("getactivewindow", "getwindowpid"))), monkeypatch.context() as patch:
            patch.setattr(key_readers, "FETCH_S", 0)
            await trio.to_thread.run_sync(hands.inject, [["t", text + "END"]], lambda _right: True)
            assert hands.keys_are_waiting
            await trio.sleep(1.5)  # long enough for a spare key to be reused too early
        await window.until("document.activeElement.value.endsWith('END')")
        assert await window.page.run("return document.activeElement.value") == f"go{text}END"
        hands.close()
        keyboard.connection.close()


@pytest.mark.usefixtures("no_wait_for_keymap_fetch")
async def test_keys_for_unresponsive_program_are_reported_as_lost(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with desktop(tmp_path) as owner:
        with stopped(owner.program.process.pid), monkeypatch.context() as patch:
            await owner.play(["t", RARE])
            patch.setattr(input_queue, "BUSY_MAX_S", 0.2)
            await awaited("loss", lambda: not owner.hands.keys_are_waiting)
        typed = text_of(await owner.received())
        assert RARE.startswith(typed)
        assert owner.hands.lost_keys == LostKeys(len(RARE) - len(typed), NOT_RESPONDING)


async def test_denial_stops_text_at_the_current_character(tmp_path: Path) -> None:
    async with desktop(tmp_path) as owner:
        asked = count(1)
        owner.hands.inject([["t", "abcde"], ["t", "ζ"], *CLICK], lambda _right: next(asked) <= 3)
        assert names_of(await owner.received()) == ["a", "b", "c"]
        assert text_of(await owner.received(["t", "δ" * 1_000])) == "δ" * 1_000, "a long text is typed whole"


@asynccontextmanager
async def owner_holding(owner: Desktop, kind: int, detail: int) -> AsyncIterator[None]:
    """Hold down a key or button as the owner, which gives the owner priority for the duration of the block."""
    owner.keyboard.physically(kind, detail)
    await awaited("activity of the owner", lambda: owner.hands.owner_is_active)
    yield
    owner.keyboard.physically(kind + 1, detail)


async def test_guest_keys_are_queued_while_owner_has_priority(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(owner_activity, "HELD_S", 600)
    async with desktop(tmp_path) as owner:
        assert names_of(await owner.received(["m", 5, 5], *CLICK, ["t", "a"])) == ["1", "a"]
        assert not owner.hands.owner_is_active, "the guest's own input is not the owner's"
        await owner.play(["b", 2, True, ""])
        async with owner_holding(owner, X.ButtonPress, 3):
            await owner.play(["t", "gu"], ["m", 99, 99], *CLICK, ["w", 1, 0], ["t", "est"])
            for kind in (X.KeyPress, X.KeyRelease):
                owner.keyboard.physically(kind, 32)
        assert names_of(await owner.received()) == ["2", "3", "o", *"guest"]
        pointer = owner.keyboard.connection.screen().root.query_pointer()
        assert (pointer.root_x, pointer.root_y, pointer.mask) == (5, 5, 0)
        assert owner.hands.lost_keys == LostKeys()


async def test_queued_keys_are_dropped_after_denial_or_focus_change(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(owner_activity, "HELD_S", 600)
    async with desktop(tmp_path) as owner:
        async with owner_holding(owner, X.ButtonPress, 3):
            await owner.play(["t", "allow"])
            owner.allowed.remove("keyboard")
            await awaited("loss", lambda: owner.hands.lost_keys == LostKeys(5, NOT_ALLOWED))
            owner.allowed.add("keyboard")
        assert names_of(await owner.received()) == ["3"]
        connection = owner.keyboard.connection
        program = connection.get_input_focus().focus
        async with owner_holding(owner, X.ButtonPress, 3):
            await owner.play(["t", "rm"])
            other = connection.screen().root.create_window(0, 0, 1, 1, 0, X.CopyFromParent)
            other.map()
            other.set_input_focus(X.RevertToNone, X.CurrentTime)
        await awaited("loss", lambda: owner.hands.lost_keys == LostKeys(7, OWNER_MOVED_ON))
        program.set_input_focus(X.RevertToNone, X.CurrentTime)
        connection.sync()
        assert names_of(await owner.received()) == ["3"]
