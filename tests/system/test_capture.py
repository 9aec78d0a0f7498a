"""The audit trail of a real X server, with xdotool, openbox and xterm."""

import json
import os
import shutil
import signal
import socket
import subprocess
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path

import pytest
import trio
from Xlib import X
from Xlib.display import Display

from consensus.ids import Millis
from node.sharing.input.x11_input import X11InputInjector
from node.virtual_desktops.x_server import virtual_display
from pipeline.child import child
from pipeline.sources.activity.audit import _AuditSender, audit
from pipeline.sources.activity.audit_buffer import key_class
from pipeline.sources.activity.input_origins import GuestSources
from pipeline.sources.x11.display import COOKIE, FAMILY_LOCAL, AuthEntry
from pipeline.stream import Fragment, Gap, Piece
from tests.injecting import play
from tests.reservations import free_display
from tests.system.waiting import awaited, within
from tests.system.windows import window_manager

pytestmark = pytest.mark.system

SCREEN = (640, 360)


def now() -> Millis:
    return Millis(time.time_ns() // 1_000_000)


@pytest.fixture(autouse=True)
def _tools() -> None:
    missing = [tool for tool in ("ffmpeg", "ffprobe", "Xvfb", "xdotool", "openbox", "xterm") if not shutil.which(tool)]
    assert not missing, f"install {', '.join(missing)} to run the system tests"


class AuditLines:
    """The audit trail's lines received so far, with a wait helper."""

    def __init__(self, receive: "trio.MemoryReceiveChannel[Piece]") -> None:
        self._receive = receive
        self.raw = b""

    @property
    def lines(self) -> list[dict[str, object]]:
        return [json.loads(text) for text in self.raw.splitlines()]

    async def until(self, met: Callable[[list[dict[str, object]]], bool]) -> None:
        with within(lambda: f"the trail ends with {self.lines[-3:]}"):
            while not met(self.lines):
                piece = await self._receive.receive()
                assert isinstance(piece, Fragment)
                self.raw += piece.data


async def run_audited(display: str, act: Callable[[AuditLines], Awaitable[None]], **options) -> AuditLines:
    """Run `act` while auditing a display, and return the trail."""
    send, receive = trio.open_memory_channel[Piece](100)
    heard, stop = AuditLines(receive), trio.Event()
    async with trio.open_nursery() as nursery:
        await nursery.start(partial(audit, send, display=display, now=now, stop=stop, **options))
        await act(heard)
        stop.set()
    send.close()
    async for piece in receive:
        assert isinstance(piece, Fragment)
        heard.raw += piece.data
    return heard


def sum_counts(lines: list[dict[str, object]], kind: str, what: str = "n") -> Counter[str]:
    return sum((Counter(entry[what]) for entry in lines if entry["k"] == kind), Counter())  # type: ignore[call-overload]


async def xdotool(display: str, *words: str) -> None:
    await trio.run_process(["xdotool", *words], env={**os.environ, "DISPLAY": display}, stderr=subprocess.DEVNULL)


async def test_each_press_has_its_origin_while_two_guests_and_others_type() -> None:
    async with virtual_display(*SCREEN) as display:
        injector, impostor = X11InputInjector(display), X11InputInjector(display)

        def take_turns() -> None:
            for _ in range(10):
                for hands, guest, key in (
                    (injector, "a1", "ArrowLeft"),
                    (injector, "b2", "F5"),
                    (impostor, "a1", "Tab"),
                ):
                    hands.act_for(guest)
                    play(hands, [["k", key, ""]])
            play(injector, [["m", 5, 5], ["b", 1, True, ""], ["b", 1, False, ""]])

        async def act(heard: AuditLines) -> None:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(xdotool, display, "type", "x" * 40)
                await trio.to_thread.run_sync(take_turns)
            await xdotool(display, "click", "4")
            await heard.until(lambda lines: sum_counts(lines, "button")["4"] == 1)

        heard = await run_audited(display, act, sources=GuestSources(injector.x_client, injector.guests))
        injector.close()
        impostor.close()
    expected = {"a1": {"nav": 10}, "b2": {"fn": 10, "1": 1}, False: {"char": 40, "edit": 10, "4": 1}}
    for origin, presses in expected.items():
        lines = [line for line in heard.lines if line.get("node", line.get("sent_through_lucid")) == origin]
        assert sum_counts(lines, "key") + sum_counts(lines, "button") == presses


async def test_keys_are_counted_by_class_and_text_is_not_stored() -> None:
    async with virtual_display(*SCREEN) as display:

        async def act(heard: AuditLines) -> None:
            await xdotool(display, "type", "--delay", "20", "hunter2 secret")
            await xdotool(display, "key", "Return", "BackSpace", "Left", "F5")
            await xdotool(display, "key", "ctrl+c")
            await xdotool(display, "click", "1")
            await xdotool(display, "click", "--repeat", "3", "4")
            await heard.until(lambda lines: sum_counts(lines, "button")["4"] == 3)

        heard = await run_audited(display, act)
    assert sum_counts(heard.lines, "key") == {"char": 15, "enter": 1, "edit": 1, "nav": 1, "fn": 1, "mod": 1}
    assert sum_counts(heard.lines, "key", "m") == {"char": 1}
    assert sum_counts(heard.lines, "button") == {"1": 1, "4": 3}
    keys = [entry for entry in heard.lines if entry["k"] == "key"]
    assert all(set(entry) == {"t", "k", "w", "n", "m"} for entry in keys)
    assert all(isinstance(entry["t"], int) and entry["t"] % 500 == 0 for entry in keys)
    assert b"hunter" not in heard.raw
    assert b"secret" not in heard.raw
    # The encoding is canonical: sorted keys and no spaces.
    for text in heard.raw.splitlines():
        assert text == json.dumps(json.loads(text), sort_keys=True, separators=(",", ":")).encode()


def _own_clipboard(display: str) -> Display:
    connection = Display(display)
    window = connection.screen().root.create_window(0, 0, 1, 1, 0, X.CopyFromParent)
    window.set_wm_class("notes", "Notes")
    window.set_selection_owner(connection.intern_atom("CLIPBOARD"), X.CurrentTime)
    connection.sync()
    return connection


@pytest.mark.parametrize("titles", [True, False])
async def test_focused_window_and_clipboard_owner_are_logged(titles: bool) -> None:
    async with virtual_display(*SCREEN) as display, window_manager(display):

        async def act(heard: AuditLines) -> None:
            for name in ("Ledger", "Other"):
                start = partial(
                    child, ["xterm", "-display", display, "-class", name, "-T", f"{name} 2024 ü", "-e", "cat"]
                )
                opened = await stack.enter_async_context(start())
                await heard.until(lambda lines, name=name: any(entry.get("class") == name for entry in lines))  # type: ignore[misc]
                pids.append(opened.pid)
            owner = await trio.to_thread.run_sync(_own_clipboard, display)
            await heard.until(lambda lines: count_kinds(lines)["clipboard"] == 1)
            owner.close()
            await heard.until(lambda lines: count_kinds(lines)["clipboard"] == 2)

        pids: list[int] = []
        async with AsyncExitStack() as stack:
            heard = await run_audited(display, act, titles=titles)
    focus = [entry for entry in heard.lines if entry["k"] == "focus" and entry["class"] in {"Ledger", "Other"}]
    assert [(entry["class"], entry["pid"]) for entry in focus[:2]] == [("Ledger", pids[0]), ("Other", pids[1])]
    if titles:
        assert [entry["title"] for entry in focus[:2]] == ["Ledger 2024 ü", "Other 2024 ü"]
    else:
        assert all("title" not in entry for entry in heard.lines)
        assert b" 2024 " not in heard.raw  # without the spaces, it could be part of a time or a process ID
    clipboard = [entry for entry in heard.lines if entry["k"] == "clipboard"]
    assert [(entry["selection"], entry["class"]) for entry in clipboard] == [
        ("CLIPBOARD", "Notes"),
        ("CLIPBOARD", None),
    ]


def count_kinds(lines: list[dict[str, object]]) -> Counter[object]:
    return Counter(entry["k"] for entry in lines)


async def test_missing_record_extension_logs_gap_and_auditing_continues() -> None:
    async with virtual_display(*SCREEN, options=["-extension", "RECORD"]) as display:

        async def act(heard: AuditLines) -> None:
            await heard.until(lambda lines: count_kinds(lines)["gap"] == 1)
            owner = await trio.to_thread.run_sync(_own_clipboard, display)
            await heard.until(lambda lines: count_kinds(lines)["clipboard"] == 1)
            owner.close()

        heard = await run_audited(display, act)
    (gap,) = [entry for entry in heard.lines if entry["k"] == "gap"]
    assert (gap["source"], gap["reason"]) == (
        "keys",
        "the X server has no RECORD extension: keys and buttons are not recorded",
    )


@asynccontextmanager
async def x_server(number: int, folder: Path) -> AsyncIterator[int]:
    """Run an X server on a fixed, reusable display number with a new cookie in `folder`, and yield its PID."""
    key = AuthEntry(FAMILY_LOCAL, socket.gethostname().encode(), b"", COOKIE, os.urandom(16)).pack()
    folder.write_bytes(key)
    door = folder.with_suffix(f".{os.urandom(4).hex()}")
    door.write_bytes(key)
    reading, writing = os.pipe()
    # fmt: off
    command = [
        "Xvfb", f":{number}", "-screen", "0", "320x240x24", "-nolisten", "tcp", "-auth", str(door),
        "-displayfd", str(writing),
    ]
    # fmt: on
    async with (
        trio.lowlevel.FdStream(reading) as ready,
        child(command, pass_fds=(writing,), ending=signal.SIGTERM) as server,
    ):
        os.close(writing)
        assert (await ready.receive_some(32)).strip() == str(number).encode()
        yield server.pid


class Trail:
    """The audit trail of a display across X server restarts."""

    def __init__(self) -> None:
        self.send, self.receive = trio.open_memory_channel[Piece](1_000)
        self.stop = trio.Event()
        self.gaps: list[Gap] = []
        self.raw = b""

    async def run(self, number: int, *, task_status: "trio.TaskStatus[None]") -> None:
        await audit(self.send, display=f":{number}", now=now, stop=self.stop, task_status=task_status)
        self.send.close()

    async def until(self, met: Callable[[], bool]) -> None:
        with within(lambda: f"the trail has {self.gaps} and ends with {self.raw[-300:]!r}"):
            while not met():
                match await self.receive.receive():
                    case Gap() as gap:
                        self.gaps.append(gap)
                    case Fragment(data):
                        self.raw += data


async def test_trail_resumes_after_x_server_restart_with_gap(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    number, trail, lost = free_display(), Trail(), list[str]()
    lose = _AuditSender.lose

    def noted(hearing: _AuditSender, reason: str, since: Millis | None = None, **detail: str) -> None:
        lost.append(reason)
        lose(hearing, reason, since, **detail)

    monkeypatch.setattr(_AuditSender, "lose", noted)
    monkeypatch.setenv("XAUTHORITY", str(tmp_path / "keys"))
    async with trio.open_nursery() as nursery:
        for turn in range(3):  # each server has a different cookie
            left = now()
            async with x_server(number, tmp_path / "keys"):
                back = now()
                if not turn:
                    await nursery.start(trail.run, number)
                await trail.until(lambda turn=turn: len(trail.gaps) == turn)  # type: ignore[misc]
                if turn:
                    assert left - 200 <= trail.gaps[-1].first <= back <= trail.gaps[-1].last <= now()
                    assert trail.gaps[-1].detail.startswith(f"the X server of :{number} has gone: ")
                await xdotool(f":{number}", "key", "F5")
                await trail.until(lambda turn=turn: trail.raw.count(b'"fn":1') == turn + 1)  # type: ignore[misc]
        gone = now()
        await awaited("notice that the last one has gone", lambda: len(lost) >= 3)
        trail.stop.set()
        await trail.until(lambda: len(trail.gaps) == 3)
    # A connection can outlive its server by a few milliseconds. The gap starts at the last data received.
    assert gone - 5_000 <= trail.gaps[-1].first <= trail.gaps[-1].last
    assert gone <= trail.gaps[-1].last


async def test_stalled_x_server_leaves_gap_and_trail_resumes(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr("pipeline.sources.activity.audit.BEAT_S", 0.1)
    monkeypatch.setattr("pipeline.sources.activity.audit.SILENT_S", 1.0)
    monkeypatch.setenv("XAUTHORITY", str(tmp_path / "keys"))
    number, trail = free_display(), Trail()
    async with trio.open_nursery() as nursery, x_server(number, tmp_path / "keys") as server:
        await nursery.start(trail.run, number)
        os.kill(server, signal.SIGSTOP)
        stalled = now()
        await trio.sleep(2)
        os.kill(server, signal.SIGCONT)
        resumed = now()
        await trail.until(lambda: len(trail.gaps) == 1)
        await xdotool(f":{number}", "key", "F5")
        await trail.until(lambda: b'"fn":1' in trail.raw)
        trail.stop.set()
    (gap,) = trail.gaps
    assert gap.reason == "the X server did not answer"
    assert stalled - 1_000 <= gap.first <= stalled + 100
    assert resumed <= gap.last <= resumed + 2_000


async def test_crashed_watcher_is_restarted(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("XAUTHORITY", str(tmp_path / "keys"))
    number, trail, killed = free_display(), Trail(), list[str]()

    def strange(keysym: int) -> str:
        if not killed:
            killed.append("once")
            raise ValueError("a key that nobody expects")
        return key_class(keysym)

    monkeypatch.setattr("pipeline.sources.activity.audit.key_class", strange)
    async with trio.open_nursery() as nursery, x_server(number, tmp_path / "keys"):
        await nursery.start(trail.run, number)
        await trail.until(lambda: len(trail.gaps) == 1)
        await xdotool(f":{number}", "key", "F5")
        await trail.until(lambda: b'"fn":1' in trail.raw)
        trail.stop.set()
    assert trail.gaps[0].detail.endswith("ValueError: a key that nobody expects")
    assert trail.gaps[0].reason == "the display has gone"
