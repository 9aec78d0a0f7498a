"""Guest input arrives unchanged on a real X server, whatever the state of the owner's keyboard and programs."""

from pathlib import Path
from unittest import mock

import pytest
import trio
from Xlib import X

from node.sharing.input import key_readers, keysyms, owner_activity
from node.sharing.input.spare_keys import SpareKeys
from node.sharing.input.x11_input import X11InputInjector
from node.sharing.input.x11_keyboard import NO_SPARE_KEY
from node.sharing.input.xkb import LockState
from node.virtual_desktops.x_server import virtual_display
from tests.injecting import CLICK, KEYS, RARE, Desktop, desktop, during_halt, send, stopped
from tests.keyboards import (
    ALT,
    CTRL,
    MIXED_TEXT,
    SETTINGS,
    SHIFT,
    SHORTCUTS,
    Keyboard,
    Setting,
    names_of,
    receiver,
    text_of,
)
from tests.system.waiting import awaited
from tests.windowed import BROWSERS, windowed

pytestmark = pytest.mark.component


async def test_text_and_shortcuts_arrive_in_every_owner_keyboard_state(tmp_path: Path) -> None:
    """test_typing.py shows that the viewer sends these messages in every guest state, so all pairs are covered."""
    async with desktop(tmp_path) as owner:
        for setting in SETTINGS:
            await owner.keyboard.set(setting)
            assert text_of(await owner.received(["t", MIXED_TEXT])) == MIXED_TEXT, setting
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
            async with during_halt(owner.program.process.pid, owner.play, ["t", "a" + rare]):
                assert owner.keyboard.xkb.snapshot().keymap.codes(keysyms.of_character(rare)) == []
            assert text_of(await owner.received()) == "a" + rare


async def test_each_keymap_change_provides_for_as_many_characters_as_fit(tmp_path, monkeypatch):
    monkeypatch.setattr(key_readers, "FETCH_S", 600)
    async with desktop(tmp_path) as owner:
        slots = 2 * len(owner.keyboard.xkb.snapshot().keymap.unused)
        assert text_of(await owner.received(["t", RARE[:slots]])) == RARE[:slots]
        text = RARE[slots] + RARE[: slots - 1]  # each character evicts the next one
        with mock.patch.object(SpareKeys, "assign", autospec=True, side_effect=SpareKeys.assign) as assign:
            assert text_of(await owner.received(["t", text])) == text
        assert assign.call_count == 1


async def test_hanging_program_delays_keymap_change_only_briefly(tmp_path):
    async with desktop(tmp_path) as owner:
        with stopped(owner.program.process.pid):
            await owner.play(["t", "aζ"], *CLICK)
        assert names_of(await owner.received()) == ["a", "U03B6", "1"]


@pytest.mark.usefixtures("no_wait_for_keymap_fetch")
async def test_stopped_program_gets_all_characters_and_spare_keys_are_freed(tmp_path: Path) -> None:
    async with virtual_display(640, 360) as display, receiver(display, tmp_path) as program:
        owner = Desktop(display, X11InputInjector(display), Keyboard(display), program)
        unused = owner.keyboard.xkb.snapshot().keymap.unused
        async with during_halt(program.process.pid, owner.play, ["t", RARE], *CLICK, seconds=1.5) as is_waiting:
            assert is_waiting()
        received = await owner.received()
        assert (text_of(received), received[-1].name) == (RARE, "1")
        owner.hands.close()
        assert owner.keyboard.xkb.snapshot().keymap.unused == unused
        owner.keyboard.connection.close()


@pytest.mark.parametrize("kind", BROWSERS)
@pytest.mark.extended
async def test_busy_browser_receives_every_character(
    kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(key_readers, "FETCH_S", 600)
    (page := tmp_path / "page.html").write_text("<textarea rows=20 cols=60></textarea>")
    async with windowed(kind) as window:
        await window.page.show(page)
        await window.click("textarea")
        await window.until("document.hasFocus() && document.activeElement.matches('textarea')")
        hands, keyboard = X11InputInjector(window.display), Keyboard(window.display)
        await keyboard.set(Setting("fr,ru", 1, caps_lock=True))
        slots = 2 * len(keyboard.xkb.snapshot().keymap.unused)
        text = RARE[-2 * slots - 1 :] + MIXED_TEXT
        assert len(set(text) & set(RARE)) > 2 * slots, "every spare key changes its meaning twice"
        # A browser that is stopped while it still fetches the new layout would miss the next change of the keymap.
        await send(hands, ["t", "go"])
        await window.until("document.activeElement.value === 'go'")
        browser = int(await window.xdotool("getactivewindow", "getwindowpid"))
        # The first key makes it fetch the layout once more, and the text can appear before the reply.
        for _request_and_reply in range(2):
            hands._readers.note()
            await awaited("answer to a ping", hands._readers.caught_up)
        monkeypatch.setattr(key_readers, "FETCH_S", 0)
        async with during_halt(browser, send, hands, ["t", text + "END"], seconds=1.5) as is_waiting:
            assert is_waiting()
            monkeypatch.setattr(key_readers, "FETCH_S", 600)
        await window.until("document.activeElement.value.endsWith('END')")
        assert await window.page.run("return document.activeElement.value") == f"go{text}END"
        hands.close()
        keyboard.connection.close()


async def test_character_is_refused_if_the_layout_has_no_spare_key(tmp_path):
    async with desktop(tmp_path) as owner:
        await owner.received()
        for code in owner.keyboard.xkb.snapshot().keymap.unused:
            owner.keyboard.connection.change_keyboard_mapping(code, [[keysyms.of_character("¤")]])
        owner.keyboard.connection.sync()
        assert await owner.play(["t", "rm ζ*\n"]) == NO_SPARE_KEY
        assert text_of(await owner.received()) == "rm "


async def test_owners_activity_clicks_and_change_of_window_are_observed(tmp_path, monkeypatch):
    monkeypatch.setattr(owner_activity, "HELD_S", 600)
    async with desktop(tmp_path) as owner:
        before = owner.hands.observe()
        assert names_of(await owner.received(["m", 5, 5], *CLICK, ["t", "a"])) == ["1", "a"]
        assert owner.hands.observe() == before, "the guest's own input is not the owner's"
        owner.keyboard.physically(X.ButtonPress, 3)
        await awaited("click of the owner", lambda: owner.hands.observe().owner_clicks == 1)
        assert owner.hands.observe().owner_is_active
        connection = owner.keyboard.connection
        for parent, is_same in ((connection.get_input_focus().focus, True), (connection.screen().root, False)):
            window = parent.create_window(0, 0, 1, 1, 0, X.CopyFromParent)
            window.map()
            window.set_input_focus(X.RevertToNone, X.CurrentTime)
            connection.sync()
            assert (owner.hands.observe().focus == before.focus) == is_same
