"""Real key and mouse events in a guest's browser window, checked at the program that receives them."""

import json
import socket
from collections import defaultdict
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import trio
from Xlib import X

from consensus.ids import Millis, NodeId, SessionId
from node.sharing.clipboards.x11_clipboard import X11Clipboard
from node.sharing.guest.viewer import Visit
from node.sharing.input.x11_input import X11InputInjector
from node.sharing.invitation import Invitation
from node.sharing.protocol import SharingMessage, SharingMessageKind
from pipeline.child import child
from tests.injecting import KEYS, Desktop, desktop, play
from tests.keyboards import CTRL, SETTINGS, SHIFT, SHORTCUTS, TEXTS, Keyboard, Received, Setting, names_of, text_of
from tests.node.sharing.fake_devices import MONITORS
from tests.system.waiting import awaited
from tests.windowed import BROWSERS, REAL_FOCUS, Window, windowed

pytestmark = [pytest.mark.component, pytest.mark.extended]

F9, C, V, X_KEY, INSERT = 75, 54, 55, 53, 118


class OwnerConnection:
    """A desktop that acknowledges no input, as in release 0.4.0. It injects the viewer's input and records it."""

    def __init__(self, hands: X11InputInjector) -> None:
        self._hands = hands
        self._page: socket.socket | None = None
        self.actions, self.pasted, self.asked = list[Any](), list[str](), list[str]()

    def send(self, kind: SharingMessageKind, content: object) -> None:
        assert self._page is not None
        self._page.sendall(SharingMessage(kind, json.dumps(content).encode()).pack())

    def allow(self, *rights: str, **more: object) -> None:
        result = {"possible": ["keyboard", "mouse", "paste", "copy"], "guests": 1, "since": 0, "ms": 7, "missing": ""}
        self.send(SharingMessageKind.RIGHTS, {"allowed": rights, **result, **more})

    def ask(self, _call: object, _args: dict[str, Any], fd: int | None) -> dict[str, Any]:
        assert fd is not None
        with socket.socket(fileno=socket.dup(fd)) as page:
            self._page, waiting = page, list[Any]()
            self.send(SharingMessageKind.WELCOME, {"watches": False, "network": ""})
            self.allow("keyboard", "mouse")
            self.send(SharingMessageKind.MONITORS, MONITORS)
            while head := page.recv(5, socket.MSG_WAITALL):
                content = page.recv(int.from_bytes(head[1:], "big"), socket.MSG_WAITALL)
                if head[0] == SharingMessageKind.INPUT:
                    self.actions += json.loads(content)
                    waiting += json.loads(content)
                    if waiting and waiting[-1][0] != "t":  # text is far cheaper in batches, and F9 always follows it
                        play(self._hands, waiting)
                        waiting.clear()
                elif head[0] in {SharingMessageKind.PASTE, SharingMessageKind.ASK}:
                    (self.pasted if head[0] == SharingMessageKind.PASTE else self.asked).append(content.decode())
        return {}


@dataclass
class Session:
    window: Window
    keyboard: Keyboard
    """The guest's keyboard."""
    line: OwnerConnection
    owner: Desktop

    async def received(self, *chords: Sequence[int]) -> list[Received]:
        """Return everything that has arrived once the guest has pressed these keys."""
        for chord in (*chords, [F9]):
            self.keyboard.press(*chord)
        return await self.owner.program.take("F9")

    async def types(self, text: str) -> str:
        return text_of(await self.received(*(chord for letter in text for chord in self.keyboard.chords(letter))))

    async def pastes(self, *held: int) -> list[str]:
        """Press a paste shortcut, check that it arrives unchanged, and return the texts that the guest sent."""
        arrived = names_of(await self.received([CTRL, *held, V]))
        assert arrived[-1:] == ["ctrl+shift+V" if held else "ctrl+v"]
        assert sum(name.lower().endswith("+v") for name in arrived) == 1
        pasted, self.line.pasted = self.line.pasted, []
        return pasted


@asynccontextmanager
async def session(kind: str, folder: Path) -> AsyncIterator[Session]:
    async with desktop(folder) as owner, windowed(kind, REAL_FOCUS) as window, trio.open_nursery() as nursery:
        line, keyboard = OwnerConnection(owner.hands), Keyboard(window.display)
        visit = Visit(
            line.ask, Invitation(NodeId(bytes(32)), (), SessionId(bytes(32)), bytes(16), Millis(9)), print, print
        )
        await nursery.start(visit.run)
        await window.page.show(visit.url)
        await window.until("lucid.monitors.length === 2")
        await window.click("canvas")
        await owner.program.take("1")
        yield Session(window, keyboard, line, owner)
        keyboard.connection.close()
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("kind", ["firefox", pytest.param("chromium", marks=pytest.mark.long)])
async def test_text_and_shortcuts_arrive_from_every_guest_keyboard_state(kind: str, tmp_path: Path) -> None:
    """Each guest state is paired with one owner state. test_x11_input.py sends the same messages in all the others.

    Num Lock changes no key of these texts, so half of a text is typed with it and half without.
    """
    typed = defaultdict[Setting, str](str)
    async with session(kind, tmp_path) as guest:
        for number, setting in enumerate(SETTINGS):
            owners = SETTINGS[(7 * number + 5 + 12 * BROWSERS.index(kind)) % len(SETTINGS)]
            await guest.keyboard.set(setting)
            await guest.owner.keyboard.set(owners)
            whole, guest.line.actions = TEXTS[setting.active], []
            text = whole[len(whole) // 2 :] if setting.num_lock else whole[: len(whole) // 2]
            typed[setting._replace(num_lock=False)] += text
            assert await guest.types(text) == text, (setting, owners)
            assert "".join(action[1] for action in guest.line.actions if action[0] == "t") == text
            guest.line.actions = []
            arrived = names_of(await guest.received(*map(guest.keyboard.shortcut, SHORTCUTS)))
            assert arrived == [shortcut.arrives for shortcut in SHORTCUTS], (setting, owners)
            assert [action for action in guest.line.actions if action[0] != "m"][:-1] == KEYS
            assert guest.owner.keyboard.xkb.state() == owners.state
    assert typed == {setting: TEXTS[setting.active] for setting in SETTINGS if not setting.num_lock}


async def check_special_keys(guest: Session) -> None:
    """Check that a shortcut's button works, and that latched modifiers apply to exactly one key."""
    for control in ("#keys", "#shortcuts button", "[data-modifier=c]", "[data-modifier=a]"):
        await guest.window.click(control)
    assert names_of(await guest.received([38], [56])) == ["ctrl+t", "ctrl+alt+a", "b"]
    await guest.window.click("#panel-close")


async def check_toolbar_by_keyboard(guest: Session) -> None:
    """Check that Shift+F8 leaves the desktop, that keys then operate the page only, and that Escape returns."""
    window = guest.window
    await window.xdotool("key", "shift+F8")
    await window.until("document.activeElement.id === 'monitors'")
    await window.xdotool("key", "Tab", "Tab", "Return")
    await window.until("document.activeElement.id === 'keys-panel'")
    await window.xdotool("key", *["Tab"] * 6, "Return", "Escape")
    await window.until("document.activeElement.id === 'text'")
    assert names_of(await guest.received([38])) == ["Tab", "a"]


@pytest.mark.parametrize("kind", ["chromium", pytest.param("firefox", marks=pytest.mark.long)])
async def test_typing_works_after_each_control_and_wheel_keeps_modifiers(kind: str, tmp_path: Path) -> None:
    async with session(kind, tmp_path) as guest:
        window = guest.window
        for control in ("#files", "#files", "#clipboard", "#state"):
            await window.click(control)
            assert await guest.types("a b") == "a b", control
        for keys in ("Down Return", "Escape"):
            await window.click("#monitors")
            await window.until("$('monitors').matches(':focus')")
            await window.xdotool("sleep", 1, "key", "--delay", 300, *keys.split(), "sleep", 0.5)
            assert names_of(await guest.received([38], [56])) == ["a", "b"], keys
        await check_special_keys(guest)
        await check_toolbar_by_keyboard(guest)
        for control in ("#session", "#rename", "#naming button"):
            await window.click(control)
        await window.until("!$('naming').open")
        assert await guest.types("hello") == "hello"
        await window.xdotool("mousemove", *await window.locate("canvas"))
        guest.keyboard.send(X.KeyPress, CTRL)
        await window.xdotool("click", 4)
        await awaited("step of the wheel", lambda: ["b", 4, False, "c"] in guest.line.actions)
        guest.keyboard.send(X.KeyRelease, CTRL)
        assert set(names_of(await guest.received())) == {"ctrl+4"}


async def test_viewer_stops_after_a_loss_on_a_desktop_that_acknowledges_nothing(tmp_path: Path) -> None:
    async with session("chromium", tmp_path) as guest:
        window, line = guest.window, guest.line
        line.allow(suspended="the recording is paused")
        await window.until("lucid.suspended")
        await window.xdotool("type", "abc")
        await window.until("lucid.inputLoss")
        line.allow("keyboard", "mouse")
        await window.until("!lucid.suspended")
        await window.xdotool("key", "Return")
        await window.continue_input("4 keys did not arrive")
        assert await guest.types("one") == "one"
        line.allow("keyboard", "mouse", lost_keys={"total": 1, "reason": "the program is busy"})
        await window.continue_input("the program is busy")
        assert await guest.types("two") == "two"
        line.send(SharingMessageKind.WELCOME, {"watches": False, "network": "", "received": {"since": 0, "count": 1}})
        line.allow("keyboard", "mouse")
        await window.continue_input("the connection was lost")
        assert await guest.types("three") == "three"


async def copy_in_another_window(window: Window, selection: str) -> None:
    """Leave the browser, put a text into a selection, and come back."""
    browser = await window.xdotool("getactivewindow")
    async with child(["xterm", "-display", window.display]):
        await window.xdotool("search", "--sync", "--onlyvisible", "--class", "xterm", "windowactivate", "--sync")
        command = ["xclip", "-display", window.display, "-selection", selection]  # exits with the display
        await trio.run_process(command, stdin=b"elsewhere")
        await window.xdotool("sleep", 0.5)
    await window.xdotool("windowactivate", "--sync", browser, "sleep", 0.5)


async def check_question(guest: Session) -> None:
    await guest.window.xdotool("key", "ctrl+v", "Return")
    await guest.window.continue_input("which clipboard you meant")
    assert (names_of(await guest.received()), guest.line.pasted) == ([], [])


@pytest.mark.parametrize("kind", BROWSERS)
async def test_guest_clipboard_is_sent_only_for_an_intended_paste(kind: str, tmp_path: Path) -> None:
    async with session(kind, tmp_path) as guest, trio.open_nursery() as nursery:
        window, own = guest.window, X11Clipboard(guest.window.display)
        nursery.start_soon(own.watch, lambda: False, print)

        async def copies(text: str) -> None:
            await own.put(text)
            await window.xdotool("sleep", 0.5)  # browsers are notified asynchronously

        assert await guest.pastes() == [], "an empty clipboard"
        await copies("password")
        await window.xdotool("key", "ctrl+v", "Return")
        await window.continue_input("may not paste your own clipboard")
        assert names_of(await guest.received()) == [], "the desktop's clipboard was not meant"
        assert await guest.pastes() == [], "a second press pastes the desktop's clipboard"
        await awaited("request to paste", lambda: guest.line.asked == ["paste"] * 2)
        guest.line.allow("keyboard", "mouse", "paste")
        await window.until("lucid.allowed.includes('paste')")
        assert await guest.pastes() == ["password"]
        assert await guest.pastes(SHIFT) == ["password"]
        await copies("another password")
        await guest.received([CTRL, X_KEY])
        assert await guest.pastes() == await guest.pastes(SHIFT) == [], "the desktop's text is newer"
        await copies("a command")
        assert await guest.pastes() == ["a command"], "the guest's text is newer"
        for copies_made in (0, 1):
            guest.line.allow("keyboard", "mouse", "paste", copies=copies_made)
        await window.until("lucid.pastesDesktop")
        assert await guest.pastes() == [], "the desktop reports a copy, for example from a menu"
        await window.until("$('clipboard').textContent === 'Paste from: remote desktop'")
        await window.click("#clipboard")
        await window.until("$('clipboard').textContent === 'Paste from: this computer'")
        assert await guest.pastes() == ["a command"]
        await guest.keyboard.set(Setting("us,ru", 1, caps_lock=True))
        assert await guest.pastes() == ["a command"]
        guest.line.send(SharingMessageKind.COPIED, "from the desktop")
        await window.until("lucid.pastesDesktop")
        assert await guest.pastes() == [], "its own copy does not come back as plain text"
        await window.click("#clipboard")
        await copies("one more")
        assert await guest.pastes() == ["one more"]
        await guest.received([CTRL, C])
        await copy_in_another_window(window, "primary")
        if kind == "firefox":  # it reports no copy, so the guest may have copied the same text again
            await check_question(guest)
            await window.click("#clipboard")
        assert await guest.pastes() == [], "only looking elsewhere changes nothing"
        await guest.received([CTRL, C])
        await copy_in_another_window(window, "clipboard")
        assert await guest.pastes() == ["elsewhere"], "the clipboard has changed while the guest was away"
        assert (names_of(await guest.received([SHIFT, INSERT])), guest.line.pasted) == (["shift+Insert"], ["elsewhere"])
        guest.line.pasted.clear()
        async with child(["xclip", "-display", window.display, "-quiet", "-selection", "primary", __file__]):
            await window.xdotool("mousemove", *await window.locate("canvas"), "sleep", 0.5, "click", 2, "sleep", 0.5)
            assert (names_of(await guest.received()), guest.line.pasted) == (["2"], [])
        own.close()
        nursery.cancel_scope.cancel()
