"""Keys overtake neither a click, Alt+Tab nor a paste, with a real X server, Openbox and xterm, each halted in turn."""

import socket
import struct
from contextlib import AsyncExitStack, asynccontextmanager, closing

import pytest
import trio
from Xlib import X
from Xlib.ext import xtest

from node.sharing.clipboards import clipboard, x11_clipboard
from node.sharing.clipboards.x11_clipboard import X11Clipboard
from node.sharing.input import injector
from node.sharing.input.events import InputRefusedError, parse_actions
from node.sharing.input.key_readers import process_of
from node.sharing.input.x11_input import X11InputInjector
from node.sharing.input.x11_keyboard import NO_KEY
from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from tests.injecting import CLICK, desktop, during_halt, send, stopped
from tests.keyboards import ALT, Keyboard, names_of
from tests.system.waiting import awaited, within
from tests.system.windows import window_manager
from tests.windowed import set_key_repeat, xdotool

pytestmark = pytest.mark.component

LEFT, RIGHT = ["m", 100, 100], ["m", 420, 100]
ALT_TAB, PASTE, CTRL_V = ["k", "Tab", "a"], ["k", "Insert", "s"], ["k", "v", "c"]
TITLE, PULL = ["m", 100, 10], [["m", 120, 50], ["m", 150, 120]]
PASTES_CLIPBOARD = "*VT100.translations: #override Shift<Key>Insert: insert-selection(CLIPBOARD)"


@pytest.fixture(autouse=True)
def _without_stall_limit(monkeypatch):
    """`Terminals.apply` does not retry an event that a busy machine has delayed."""
    monkeypatch.setattr(injector, "STALL_S", 600)


class Terminals:
    """Two terminals side by side, which save the lines that they receive."""

    def __init__(self, display, folder):
        self.display, self.folder = display, folder
        self.injector, self.clipboard = X11InputInjector(display), X11Clipboard(display)
        self.keyboard = Keyboard(display)
        self.processes = {}
        connection = self.keyboard.connection
        check = connection.screen().root.get_full_property(connection.get_atom("_NET_SUPPORTING_WM_CHECK"), 0)
        self.manager = process_of(connection, check.value[0])

    def close(self):
        for part in (self.injector, self.clipboard, self.keyboard.connection):
            part.close()

    async def send(self, *actions):
        await send(self.injector, *actions)

    def apply(self, *actions):
        for event in parse_actions(actions):
            assert self.injector.apply(event)

    async def position(self):
        output = await xdotool(self.display, "search", "--name", "left", "getwindowgeometry", "--shell")
        fields = dict(line.split("=") for line in output.splitlines())
        return int(fields["X"]), int(fields["Y"])

    async def burst(self, *actions):
        """Apply mouse actions as the queue does, without waiting for the desktop to settle."""
        for event in parse_actions(actions):
            await awaited("mouse action", lambda event=event: self.injector.observe() and self.injector.apply(event))

    async def paste_lines(self, *lines):
        for line in lines:
            await self.clipboard.put(line)
            self.apply(PASTE)
            assert await self.clipboard.wait_until_pasted()
            await self.send(["t", "\n"])

    async def press_paste(self, key):
        await self.clipboard.expect_paste(has_other_uses=key == CTRL_V)
        self.apply(key)
        return await self.clipboard.wait_until_pasted()

    async def read_clipboard(self):
        command = ["xclip", "-display", self.display, "-selection", "clipboard", "-o"]
        return (await trio.run_process(command, capture_stdout=True, capture_stderr=True, check=False)).stdout

    async def expect(self, left, right):
        def read():
            return [(self.folder / name).read_text() for name in ("left", "right")]

        await awaited("lines", lambda: "".join(read()).count("\n") >= (left + right).count("\n"))
        assert read() == [left, right]


@asynccontextmanager
async def terminals(folder):
    async with virtual_display(640, 360) as display, window_manager(display), AsyncExitStack() as stack:
        stage = stack.enter_context(closing(Terminals(display, folder)))
        for name, x in (("right", 320), ("left", 0)):
            options = ["-display", display, "-T", name, "-geometry", f"40x15+{x}+0", "-xrm", PASTES_CLIPBOARD]
            command = ["xterm", *options, "-e", "sh", "-c", 'cat > "$0"', str(folder / name)]
            stage.processes[name] = (await stack.enter_async_context(child(command))).pid
            await awaited("terminal", (folder / name).exists)
            await xdotool(display, "search", "--sync", "--onlyvisible", "--name", name, "windowactivate", "--sync")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(stage.clipboard.watch, lambda: False, print)
            yield stage
            nursery.cancel_scope.cancel()


@pytest.mark.parametrize("switch", [CLICK, [ALT_TAB]], ids=["click", "alt-tab"])
async def test_keys_follow_a_switch_of_windows(switch, tmp_path):
    async with terminals(tmp_path) as stage:
        for _ in range(5):
            await stage.send(RIGHT, *switch, ["t", "r\n"], LEFT, *switch, ["t", "l\n"])
        await stage.send(RIGHT)
        async with during_halt(stage.manager, stage.send, *switch, ["t", "secret\n"], seconds=1.5) as is_waiting:
            assert is_waiting()
        await stage.expect("l\n" * 5, "r\n" * 5 + "secret\n")
        assert stage.keyboard.down() == []


async def test_halted_window_manager_delays_no_plain_key_and_leaves_no_key_down(tmp_path):
    async with terminals(tmp_path) as stage:
        with stopped(stage.manager):
            await stage.send(["t", "Plain\n"])
            await stage.expect("Plain\n", "")
            stage.apply(ALT_TAB)
            assert (stage.injector.observe().is_settled, stage.keyboard.down()) == (False, [ALT])
            stage.injector.cancel()
            assert (stage.injector.observe().is_settled, stage.keyboard.down()) == (True, [])


async def test_second_press_waits_until_the_window_manager_has_replayed_the_first(tmp_path):
    async with terminals(tmp_path) as stage:
        press, _ = parse_actions(CLICK)
        with stopped(stage.manager):
            stage.apply(LEFT, *CLICK)
            stage.injector.observe()
            assert not stage.injector.apply(press)
        await stage.send(*CLICK)


async def test_alt_is_released_if_the_guest_disconnects_after_the_shortcut(tmp_path):
    async with terminals(tmp_path) as stage:
        stage.apply(ALT_TAB)
        await awaited("release of Alt", lambda: not stage.keyboard.down())


async def test_guest_can_click_into_and_out_of_a_halted_program(tmp_path):
    async with terminals(tmp_path) as stage:
        with stopped(stage.processes["right"]):
            await stage.send(RIGHT, *CLICK, ["t", "r\n"], LEFT, *CLICK, ["t", "l\n"])
        await stage.expect("l\n", "r\n")


async def test_two_pastes_reach_a_halted_program_in_order(tmp_path, monkeypatch):
    monkeypatch.setattr(clipboard, "PASTE_WAIT_S", 600)
    async with terminals(tmp_path) as stage:
        async with during_halt(stage.processes["left"], stage.paste_lines, "user", "password", seconds=2.5):
            manager = ["xclip", "-display", stage.display, "-selection", "clipboard", "-o"]
            assert (await trio.run_process(manager, capture_stdout=True)).stdout == b"user"
        await stage.expect("user\npassword\n", "")


async def test_paste_that_times_out_is_reported_and_never_arrives_later(tmp_path, monkeypatch):
    async with terminals(tmp_path) as stage:
        with stopped(stage.processes["left"]):
            monkeypatch.setattr(clipboard, "PASTE_WAIT_S", 0.3)
            await stage.clipboard.put("user")
            stage.apply(PASTE)
            assert await stage.read_clipboard() == b"user"  # a clipboard manager's fetch is not the paste
            assert not await stage.clipboard.wait_until_pasted()
            await stage.clipboard.put("password")
        monkeypatch.setattr(clipboard, "PASTE_WAIT_S", 600)
        await stage.send(["t", "\n"])
        await stage.paste_lines("again")
        await stage.expect("\nagain\n", "")


async def test_unfetched_text_is_withdrawn_and_is_a_loss_unless_the_key_has_other_uses(tmp_path, monkeypatch):
    monkeypatch.setattr(clipboard, "PASTE_WAIT_S", 600)
    monkeypatch.setattr(x11_clipboard, "IGNORED_S", 0.1)
    async with terminals(tmp_path) as stage:
        assert await stage.press_paste(CTRL_V), "the terminal does not notice that the clipboard is empty"
        for key in (CTRL_V, ["k", "v", "cs"]):  # a plain xterm pastes with neither
            await stage.clipboard.put("unwanted")
            assert await stage.press_paste(key) == (key == CTRL_V)
            assert await stage.read_clipboard() == b""
        await stage.clipboard.offer({clipboard.PICTURE: b"picture"})
        with pytest.raises(InputRefusedError, match="did not take the pasted image"):
            await stage.press_paste(PASTE)


async def test_paste_is_a_loss_once_the_program_that_copied_has_exited(tmp_path, monkeypatch):
    monkeypatch.setattr(clipboard, "PASTE_WAIT_S", 600)
    monkeypatch.setattr(x11_clipboard, "IGNORED_S", 600)
    (source := tmp_path / "source").write_text("copied\n")
    async with terminals(tmp_path) as stage:
        connection = stage.keyboard.connection
        async with child(["xclip", "-display", stage.display, "-selection", "clipboard", "-quiet", str(source)]):
            await awaited("copy", lambda: stage.clipboard.copies)
            assert await stage.press_paste(PASTE)
            await stage.expect("copied\n", "")
        await awaited("empty clipboard", lambda: not connection.get_selection_owner(connection.get_atom("CLIPBOARD")))
        for _ in range(2):
            with pytest.raises(InputRefusedError, match="clipboard is empty"):
                await stage.press_paste(PASTE)
        await stage.paste_lines("again")
        await stage.expect("copied\nagain\n", "")


async def test_keys_wait_for_the_halted_program_whose_copy_is_pasted(tmp_path):
    (source := tmp_path / "source").write_text("copied")
    async with terminals(tmp_path) as stage:
        async with child(
            ["xclip", "-display", stage.display, "-selection", "clipboard", "-quiet", str(source)]
        ) as owner:
            await awaited("copy", lambda: stage.clipboard.copies)
            async with during_halt(owner.pid, stage.send, PASTE, ["t", "\n"]) as is_waiting:
                assert is_waiting()
            await stage.expect("copied\n", "")


async def test_drag_moves_the_window_although_the_window_manager_merges_its_movements(tmp_path):
    async with terminals(tmp_path) as stage:
        x, y = await stage.position()
        async with during_halt(stage.manager, stage.burst, TITLE, CLICK[0], *PULL, CLICK[1], RIGHT):
            pass
        await stage.send()
        assert await stage.position() == (x + 50, y + 110)


async def test_halted_program_delays_the_release_of_a_drag_but_not_of_a_shaky_click(tmp_path):
    async with terminals(tmp_path) as stage:
        with stopped(stage.processes["left"]):
            stage.apply(LEFT, CLICK[0], ["m", 102, 101], CLICK[1])
        async with during_halt(stage.processes["left"], stage.burst, CLICK[0], *PULL, CLICK[1]) as is_waiting:
            assert is_waiting()


async def test_cancelled_drag_returns_the_window_and_types_nothing(tmp_path):
    async with terminals(tmp_path) as stage:

        async def cancel_and_move_on():
            stage.injector.cancel()
            await stage.burst(LEFT)

        before = await stage.position()
        await stage.send(TITLE, CLICK[0], PULL[0])
        with within(lambda: "the window does not follow the pointer"):
            while await stage.position() == before:
                await stage.send(PULL[1])
        async with during_halt(stage.manager, cancel_and_move_on):
            pass
        await stage.send(*CLICK, ["t", "l\n"])
        assert await stage.position() == before
        await stage.expect("l\n", "")


async def test_cancelled_press_does_not_activate_a_button(tmp_path):
    async with terminals(tmp_path) as stage:
        dialog = [
            "xmessage",
            "-display",
            stage.display,
            "-geometry",
            "200x60+0+260",
            "-buttons",
            "delete:1,cancel:2",
            "?",
        ]
        async with child(dialog) as process:
            window = await xdotool(stage.display, "search", "--sync", "--onlyvisible", "--name", "xmessage")
            connection = stage.keyboard.connection
            corner = connection.screen().root.translate_coords(int(window), 0, 60)
            delete, cancel = (["m", corner.x + x, corner.y - 12] for x in (25, 80))
            for way in ([], [RIGHT]):
                await stage.send(delete, CLICK[0], *way)
                stage.injector.cancel()
            await stage.send(cancel, *CLICK)
            with within(lambda: "no button was activated"):
                assert await process.wait() == 2


async def test_only_drag_and_drop_is_cancelled_with_escape(tmp_path):
    async with desktop(tmp_path) as owner:
        connection = owner.keyboard.connection
        root = connection.screen().root
        for is_drag_and_drop in (False, True, False):
            await owner.play(["m", 100, 50], CLICK[0], ["m", 300, 60])
            if is_drag_and_drop:
                source = root.create_window(0, 0, 1, 1, 0, X.CopyFromParent)
                source.set_selection_owner(connection.get_atom("XdndSelection"), X.CurrentTime)
                connection.sync()
            owner.hands.cancel()
            pointer = root.query_pointer()
            assert (pointer.root_x, pointer.root_y, pointer.mask) == (100, 50, 0)
            assert names_of(await owner.received()) == ["1", *["Escape"] * is_drag_and_drop]


async def test_key_is_not_written_after_the_server_has_stalled(tmp_path, monkeypatch):
    async with desktop(tmp_path) as owner:
        credentials = owner.keyboard.connection.display.socket.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
        (enter,), results = parse_actions([["t", "\n"]]), []

        async def press_enter():
            results.append(await trio.to_thread.run_sync(owner.hands.apply, enter))

        with monkeypatch.context() as patch:
            patch.setattr(injector, "STALL_S", 0.1)
            async with during_halt(struct.unpack("3i", credentials)[0], press_enter, seconds=0):
                await awaited("start of the key", lambda: owner.hands._deadline)
                await trio.sleep(0.2)
        assert (results, await owner.received()) == ([False], [])


@pytest.mark.parametrize("repeats", [True, False])
async def test_key_arrives_once_if_the_server_stalls_before_its_release(repeats, tmp_path, monkeypatch):
    fake_input = xtest.fake_input

    def release_late(connection, kind, code, **fields):
        fake_input(connection, kind, code, time=900 if kind == X.KeyRelease and code != NO_KEY else 0, **fields)

    async with desktop(tmp_path) as owner:
        set_key_repeat(owner.display, is_on=repeats)
        with monkeypatch.context() as patch:
            patch.setattr(xtest, "fake_input", release_late)
            await owner.play(["t", "a"])
        assert names_of(await owner.received()) == ["a"]
        assert owner.keyboard.connection.get_keyboard_control().global_auto_repeat == repeats
