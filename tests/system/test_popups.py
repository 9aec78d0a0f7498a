"""Pop-ups opened with a real mouse from a redacted window of a real program are redacted in every frame."""

import json
import os
import signal
from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack, asynccontextmanager, closing
from functools import partial
from pathlib import Path

import pytest
import trio
from Xlib import X, error

from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from pipeline.clock import SessionClock
from pipeline.sources.activity.audit import audit
from pipeline.sources.x11.display import open_display
from pipeline.sources.x11.redaction import RedactionRules
from pipeline.sources.x11.viewport import CaptureTarget
from pipeline.sources.x11.x11_screen import XScreen
from pipeline.stream import Fragment, Piece
from tests.system import popups
from tests.system.waiting import within
from tests.system.windows import window_manager
from tests.windowed import windowed, xdotool

pytestmark = pytest.mark.system

BY_TITLE = RedactionRules(windows=("*my bank*",))
STRIPES_AND_BLACK = b"\x58\x70\x00"
LONG = "0532 0130 00 " * 8
"""Wide enough to reach beyond the window, whose own stripes may cover a pop-up inside it."""
PAGE = f"""<title>My Bank</title><style>body > * {{ display: block; margin: 10px 0 0 auto; width: 300px; height: 40px }}</style>
<select><option>account 1 {LONG}<option>account 2</select>
<p title="account 3 {LONG}">balance</p>
<input list="accounts"><datalist id="accounts" style="display: none"><option>account 4 {LONG}<option>account 5</datalist>
<div draggable="true" ondragstart="event.dataTransfer.setData('text/x-account', '6')">account 6</div>"""  # noqa: E501


class Watch:
    """Grabs frames of a screen under several redaction policies."""

    def __init__(self, display: str, policies: list[RedactionRules], stack: ExitStack) -> None:
        self.display, self._connection = display, stack.enter_context(closing(open_display(display)))
        screen = self._connection.screen()
        screen.root.change_attributes(background_pixel=0)
        screen.root.clear_area()
        self._connection.sync()
        self._screens = {
            policy: stack.enter_context(closing(XScreen(display, CaptureTarget(), policy, pointer=False)))
            for policy in policies
        }

    def windows(self) -> set[int]:
        """List the top-level windows that are on the screen."""
        numbers = set[int]()
        for window in self._connection.screen().root.query_tree().children:
            try:
                state, shape = window.get_attributes(), window.get_geometry()
            except error.XError:
                continue
            if state.map_state == X.IsViewable and state.win_class == X.InputOutput and shape.width > 15:
                numbers.add(window.id)
        return numbers

    def focus(self) -> int:
        """Return the window that the window manager calls active, or 0."""
        name = self._connection.get_atom("_NET_ACTIVE_WINDOW")
        active = self._connection.screen().root.get_full_property(name, X.AnyPropertyType)
        return int(active.value[0]) if active else 0

    def exists(self, window: int) -> bool:
        try:
            self._connection.create_resource_object("window", window).get_attributes()
        except error.XError:
            return False
        return True

    def visible(self) -> dict[RedactionRules, int]:
        """Count, for each policy, the bytes of a frame that are neither stripes nor background."""
        pictures = {
            policy: bytearray(one.grab(one.area(), whole=False).pixels) for policy, one in self._screens.items()
        }
        for picture in pictures.values():
            del picture[3::4]
        return {policy: len(picture.translate(None, STRIPES_AND_BLACK)) for policy, picture in pictures.items()}

    async def until(self, what: str, done: Callable[[], object], *, covered: bool = True) -> None:
        with within(lambda: f"never happened: {what}"):
            while not done():
                assert not covered or not any(self.visible().values()), what
                await trio.sleep(0.02)

    async def opens(self, what: str, *actions: object, then: tuple[object, ...] = ("key", "Escape")) -> None:
        """Open and close a pop-up, asserting that every frame in between is fully redacted."""
        before, pictures = self.windows(), iter(range(8, -1, -1))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(xdotool, self.display, *actions)
            await self.until(f"{what} opens", lambda: self.windows() - before)
            await self.until(f"{what} is open", lambda: not next(pictures))
        await xdotool(self.display, *then)
        await self.until(f"{what} closes", lambda: not self.windows() - before)

    async def opens_all(self, choice: list[int], text: list[int], drag: list[int]) -> None:
        away = ("mousemove", 990, 690)
        await self.opens("a list", *_move(choice), "click", 1)
        await self.opens("a tooltip", *_move(text), then=away)
        await self.opens("a menu", *_move(text), "click", 3, then=("key", "Escape", *away))
        pull = ["mousemove_relative", 15, 5, "sleep", 0.1] * 4
        await self.opens("a drag image", *_move(drag), "mousedown", 1, *pull, then=("key", "Escape", "mouseup", 1))


def _move(box: list[int]) -> tuple[object, ...]:
    return "mousemove", *box, "sleep", 0.1, "mousemove_relative", 2, 1, "sleep", 0.1


@pytest.fixture(autouse=True)
def _no_lingering(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the stripes of the window behind a pop-up would hide it for its first second."""
    monkeypatch.setattr("pipeline.sources.x11.redaction.LINGER_MS", 0)


@asynccontextmanager
async def program(toolkit: str, on_manager: Callable[[int], None] = lambda _pid: None) -> AsyncIterator[str]:
    async with virtual_display(1000, 700) as display, window_manager(display) as manager:
        on_manager(manager)
        settings = [
            f"DISPLAY={display}",
            "NO_AT_BRIDGE=1",
            "GSETTINGS_BACKEND=memory",
            "DBUS_SESSION_BUS_ADDRESS=disabled:",
        ]
        async with child(["env", *settings, "/usr/bin/python3", "-I", popups.__file__, toolkit]):
            with within(lambda: "no window: apt-get install python3-gi gir1.2-gtk-3.0 python3-pyqt5"):
                for title in popups.WINDOWS:
                    await xdotool(display, "search", "--sync", "--onlyvisible", "--name", title)
            yield display


def row(title: str, number: int) -> list[int]:
    return [popups.WINDOWS[title] + popups.WIDTH // 2, popups.TOP + popups.HEIGHT * (2 * number + 1) // 8 + 10]


async def act_on(display: str, title: str, action: str) -> None:
    await xdotool(display, "search", "--name", f"^{title}$", action, "--sync")


@pytest.mark.parametrize("kind", ["chromium", pytest.param("firefox", marks=pytest.mark.long)])
async def test_popups_of_redacted_browser_window_are_redacted(kind: str, tmp_path: Path) -> None:
    (tmp_path / "bank.html").write_text(PAGE)
    async with windowed(kind) as window:
        await window.page.show(tmp_path / "bank.html")
        await window.xdotool("search", "--sync", "--onlyvisible", "--name", "My Bank")
        await window.xdotool("search", "--name", "My Bank", "windowsize", 560, 500)
        await window.until("innerWidth < 600 || !window.chrome")  # Firefox stays maximised
        choice, text, field, drag = [await window.locate(name) for name in ("select", "p", "input", "div")]
        by_class = RedactionRules(windows=("firefox-esr", "chromium*"))  # newer builds have the class Chromium-browser
        with ExitStack() as stack:
            watch = Watch(window.display, [BY_TITLE, by_class, RedactionRules(applications=("xterm",))], stack)
            await watch.opens_all(choice, text, drag)
            await watch.opens("a list of suggestions", *_move(field), "click", 1, "sleep", 0.3, "key", "a")


@pytest.mark.parametrize("toolkit", ["gtk", "qt"])
async def test_popups_and_dialogs_of_redacted_window_are_redacted(toolkit: str) -> None:
    async with program(toolkit) as display:
        await act_on(display, "News", "windowminimize")
        await act_on(display, "My Bank", "windowactivate")
        choice, text, ask, drag = (row("My Bank", number) for number in range(4))
        with ExitStack() as stack:
            watch = Watch(
                display,
                [BY_TITLE, RedactionRules(windows=("popups*",)), RedactionRules(applications=("xterm",))],
                stack,
            )
            await watch.opens("a dialog", *_move(ask), "click", 1)
            await watch.opens_all(choice, text, drag)


@pytest.mark.parametrize("is_seen", [True, False], ids=["seen open", "opened since the last frame"])
async def test_frame_of_closed_dialog_stays_redacted_while_the_window_manager_is_busy(is_seen: bool) -> None:
    managers: list[int] = []
    async with program("qt", managers.append) as display:
        await act_on(display, "News", "windowminimize")
        await act_on(display, "My Bank", "windowactivate")
        with ExitStack() as stack:
            watch = Watch(display, [BY_TITLE, RedactionRules(windows=("popups*",))], stack)
            before, parent = watch.windows(), watch.focus()
            await xdotool(display, *_move(row("My Bank", 2)), "click", 1)
            await watch.until("the dialog has the focus", lambda: watch.focus() not in {parent, 0}, covered=False)
            dialog = watch.focus()
            assert not is_seen or not any(watch.visible().values())
            os.kill(managers[0], signal.SIGSTOP)
            stack.callback(os.kill, managers[0], signal.SIGCONT)
            await xdotool(display, "key", "Escape")
            await watch.until("the dialog is destroyed", lambda: not watch.exists(dialog), covered=is_seen)
            assert watch.windows() - before, "its frame still shows what it contained"
            assert not any(watch.visible().values())


@pytest.mark.parametrize("toolkit", ["gtk", "qt"])
async def test_menu_of_sibling_window_stays_visible(toolkit: str) -> None:
    async with program(toolkit) as display:
        await act_on(display, "News", "windowactivate")
        with ExitStack() as stack:
            watch = Watch(display, [BY_TITLE], stack)
            whole_window = 3 * (popups.WIDTH + 2) * (popups.HEIGHT + 30)
            await xdotool(display, *_move([popups.WINDOWS["News"] + popups.WIDTH - 20, row("News", 1)[1]]), "click", 3)
            await watch.until("the menu shows", lambda: watch.visible()[BY_TITLE] > whole_window, covered=False)


async def test_audit_trail_omits_titles_of_redacted_window_and_dialog() -> None:
    send, receive = trio.open_memory_channel[Piece](100)

    async def next_title() -> object:
        with within(lambda: "the focus did not change"):
            while True:
                piece = await receive.receive()
                assert isinstance(piece, Fragment)
                if events := [e for e in map(json.loads, piece.data.splitlines()) if e["k"] == "focus" and e["class"]]:
                    return events[-1]["title"]

    async with program("qt") as display, trio.open_nursery() as nursery:
        await act_on(display, "News", "windowactivate")
        stop, now = trio.Event(), SessionClock().now
        await nursery.start(partial(audit, send, display=display, now=now, stop=stop, hidden=BY_TITLE.text()))
        assert await next_title() == "News"
        await act_on(display, "My Bank", "windowactivate")
        assert await next_title() is None
        await xdotool(display, *_move(row("My Bank", 2)), "click", 1)
        assert await next_title() is None
        stop.set()


async def test_classless_windows_and_orphaned_popups_stay_redacted() -> None:
    async with virtual_display(1000, 700) as display, window_manager(display):
        with ExitStack() as stack:
            watch = Watch(display, [RedactionRules(windows=("überweisung",))], stack)
            screen = (connection := stack.enter_context(closing(open_display(display)))).screen()
            create = partial(screen.root.create_window, border_width=0, depth=screen.root_depth, background_pixel=0xFF)
            owner, menu = create(10, 10, 200, 200), create(500, 10, 200, 200, override_redirect=True)
            owner.set_wm_name("Überweisung")  # in Latin-1
            for count, step in ((1, owner.map), (2, menu.map), (1, owner.destroy)):
                step()
                connection.sync()
                await watch.until(f"{count} windows", lambda count=count: len(watch.windows()) == count)  # type: ignore[misc]
                assert not any(watch.visible().values())
