"""A desktop applies a prefix of a guest's input, and nothing after a loss until the guest continues."""

import json
from collections import Counter
from contextlib import asynccontextmanager
from itertools import count, pairwise

import pytest
import trio

from node.sharing.connections.guest_input import DISCONNECTED, NOT_PASTED, STREAM_CHARACTERS_MAX
from node.sharing.connections.guest_messages import handle_message
from node.sharing.connections.guest_rights import CONFIRMING, INPUT, PAUSED
from node.sharing.connections.guests import Guest
from node.sharing.host.desktop import QUIET_S, SharedDesktop
from node.sharing.input import input_queue, input_stream
from node.sharing.input.events import BUTTONS_MAX, COORDINATE_MAX, STEPS_MAX, DesktopState
from node.sharing.input.pauses import PAUSE_MAX_S
from node.sharing.input.rdp_gate import Presses, RdpGate
from node.sharing.protocol import BadMessageError, SharingMessage
from node.sharing.protocol import SharingMessageKind as Kind
from pipeline.proofs.rights import CONTROL, Right
from tests.node.sharing.fake_devices import FakeDevices

PRESS, RELEASE = ["b", 1, True, ""], ["b", 1, False, ""]
CLICK = [["m", 5, 5], PRESS, RELEASE]


@pytest.fixture(autouse=True)
def _without_threads(monkeypatch):
    async def without_thread(_desktop, act):
        await trio.lowlevel.checkpoint()
        return act()

    monkeypatch.setattr(SharedDesktop, "_in_input_thread", without_thread)


class Stage:
    """A desktop that records two frames a second."""

    def __init__(self, nursery):
        self.nursery, self.devices, self.losses, self.frame = nursery, FakeDevices(), [], 0
        self.desktop = SharedDesktop(None, *3 * [self.devices], 15, lambda: 0, self._audit, [])
        for right in INPUT:
            self.desktop.allow(right)
        nursery.start_soon(self.desktop.monitor_guests)
        nursery.start_soon(self._record)

    def _audit(self, kind, **fields):
        if kind == "input_lost":
            self.losses.append(fields)

    async def _record(self):
        for self.frame in count(1):
            self.desktop.input.queue.note_frame(self.frame, trio.current_time())
            await trio.sleep(0.5)

    @property
    def typed(self):
        return "".join(action[1] for action in self.devices.done if action[0] == "t")


class Viewer:
    def __init__(self, stage, node):
        self.stage, self.epoch, self.number, self.last = stage, 0, 0, {}
        desktop = stage.desktop
        self.listed = desktop.redeem(desktop.invite(1000)[0], node)
        desktop.guest_list.agree(self.listed, b"signature")
        desktop.guest_list.let_in(self.listed, 0)
        self.connect()

    def connect(self):
        self.guest = Guest(self.listed.node, 0, None, watches=False)
        self.guest.enqueue = self.last.__setitem__
        self.stage.desktop.connect(self.guest, self.listed)
        self.stage.nursery.start_soon(self._serve)

    async def _serve(self):
        with trio.CancelScope() as self.connection:
            await self.stage.desktop.input.serve(self.guest)

    def make(self, *actions):
        self.number += 1
        stamp = {"at": round(1000 * trio.current_time()), "seen": self.stage.frame}
        return {"stream": "page", "epoch": self.epoch, "n": self.number, "do": actions, **stamp}

    async def send(self, *entries):
        for entry in entries:
            await handle_message(self.stage.desktop, self.guest, SharingMessage(Kind.INPUT, json.dumps(entry).encode()))
        await trio.sleep(0.05)

    async def do(self, *actions):
        await self.send(self.make(*actions))

    @property
    def lost(self):
        return self.last[Kind.APPLIED].get("lost")


@asynccontextmanager
async def visit():
    async with trio.open_nursery() as nursery:
        stage = Stage(nursery)
        viewer = Viewer(stage, bytes(32))
        await trio.sleep(1.1)
        yield stage, viewer
        nursery.cancel_scope.cancel()


def change(**state):
    return lambda stage: setattr(stage.devices, "state", DesktopState(**state))


def recording(*, is_paused=False, missing=""):
    return lambda stage: stage.desktop.set_recording_state(is_paused=is_paused, missing=missing)


def owner(*, is_active):
    return lambda stage: setattr(stage.devices, "owner_is_active", is_active)


def keyboard(*, yes):
    return lambda stage: stage.desktop.allow(Right.KEYBOARD, yes=yes)


def question(*, is_open):
    return lambda stage: stage.desktop.suspend(is_confirming=is_open)


DELAYS = {
    "gap": (recording(missing="busy"), recording()),
    "owner": (owner(is_active=True), owner(is_active=False)),
    "window manager": (change(is_settled=False), change()),
}
LOSSES = {name: (*steps, input_queue.TOO_OLD) for name, steps in DELAYS.items()} | {
    "pause": (recording(is_paused=True), recording(), PAUSED),
    "question": (question(is_open=True), question(is_open=False), CONFIRMING),
    "right": (keyboard(yes=False), keyboard(yes=True), "the desktop's owner has not allowed this (keyboard)"),
    "monitor": (change(is_visible=False), change(), input_queue.NO_VIDEO),
    "owner's click": (change(owner_clicks=1), change(owner_clicks=1), input_queue.OWNER_MOVED_ON),
}


@pytest.mark.parametrize(("begin", "end"), DELAYS.values(), ids=DELAYS)
async def test_short_delay_loses_nothing(begin, end, autojump_clock):
    async with visit() as (stage, viewer):
        begin(stage)
        await viewer.do(*CLICK, ["t", "a"])
        await trio.sleep(6)
        assert (stage.typed, viewer.last[Kind.APPLIED]["applied"]) == ("", 0)
        end(stage)
        await viewer.do(["t", "b"])
        await trio.sleep(PAUSE_MAX_S)
        assert stage.devices.done == [*CLICK, ["t", "a"], ["t", "b"]]
        assert (viewer.last[Kind.APPLIED]["applied"], stage.losses) == (2, [])


@pytest.mark.parametrize(("begin", "end", "reason"), LOSSES.values(), ids=LOSSES)
async def test_nothing_follows_a_loss_until_the_guest_continues(begin, end, reason, autojump_clock):
    async with visit() as (stage, viewer):
        await viewer.do(["t", "rm a/"])
        begin(stage)
        await viewer.do(["t", "b/"])
        await trio.sleep(21)
        end(stage)
        await trio.sleep(1)
        await viewer.do(["t", "*\n"])
        assert (stage.typed, viewer.lost) == ("rm a/", reason)
        assert stage.losses == [{"node": bytes(32).hex(), "reason": reason, "keys": 2, "clicks": 0}]
        viewer.epoch, viewer.number = 1, 0
        await viewer.do(["t", "b"])
        assert (stage.typed, viewer.lost) == ("rm a/b", None)


@pytest.mark.parametrize(
    ("stall", "focus", "reason"), [(15, 0, None), (21, 0, input_queue.TOO_OLD), (4, 7, input_queue.FOCUS_MOVED)]
)
async def test_stalled_keys_arrive_only_in_time_and_in_their_window(stall, focus, reason, autojump_clock):
    async with visit() as (stage, viewer):
        entry = viewer.make(["t", "yes\n"])
        change(focus=focus)(stage)
        await trio.sleep(stall)
        await viewer.send(entry)
        assert (stage.typed, viewer.lost) == ("" if reason else "yes\n", reason)


async def test_stalled_keys_follow_the_guests_own_click_into_another_window(autojump_clock):
    async with visit() as (stage, viewer):
        await viewer.do(*CLICK)
        entry = viewer.make(["t", "a"])
        change(focus=7)(stage)
        await trio.sleep(6)
        await viewer.send(entry)
        assert stage.typed == "a"


async def test_resent_entries_apply_once_and_a_missing_one_is_a_loss(autojump_clock):
    async with visit() as (stage, viewer):
        first, second, _, fourth = (viewer.make(["t", letter]) for letter in "abcd")
        await viewer.send(first)
        viewer.connect()
        await viewer.send({"stream": "page"}, first, second, fourth)
        assert (stage.typed, viewer.lost) == ("ab", input_stream.INCOMPLETE)


async def test_two_guests_do_not_type_into_each_other(autojump_clock):
    async with visit() as (stage, viewer):
        other = Viewer(stage, b"o" * 32)
        for typist, letter in ((viewer, "a"), (other, "x"), (viewer, "b")):
            await typist.do(["t", letter])
        assert (stage.typed, viewer.lost, other.lost) == ("ab", None, input_queue.OTHER_GUEST)


@pytest.mark.parametrize("action", [["t", "\x07"], ["u", False], ["p", "x" * 200_001], ["p", ""]], ids=range(4))
async def test_impossible_action_stops_its_entry(action, autojump_clock):
    async with visit() as (stage, viewer):
        await viewer.do(["t", "ab"], action, ["t", "\n"])
        assert (stage.typed, viewer.last[Kind.APPLIED]["partial"]) == ("ab", 2)


async def test_input_that_the_viewer_stops_is_not_called_a_paste(autojump_clock):
    async with visit() as (_, viewer):
        await viewer.do(["u", False])
        assert viewer.lost == input_queue.NOT_SENT


async def test_flood_is_cut_off_after_what_fits(monkeypatch, autojump_clock):
    monkeypatch.setattr(input_stream, "WAITING_MAX", 3)
    async with visit() as (stage, viewer):
        await viewer.send(*(viewer.make(["t", letter]) for letter in "abcd"))
        assert (stage.typed, viewer.lost) == ("ab", input_stream.TOO_MANY)


@pytest.mark.parametrize("fields", [{}, {"stream": 1}, {"stream": "page", "do": []}])
async def test_malformed_entry_is_refused(fields, autojump_clock):
    async with visit() as (_, viewer):
        with pytest.raises(BadMessageError):
            await viewer.send(fields)


async def test_overlong_stream_name_is_refused(autojump_clock):
    async with visit() as (_, viewer):
        await viewer.send({"stream": "s" * STREAM_CHARACTERS_MAX})
        with pytest.raises(BadMessageError):
            await viewer.send({"stream": "s" * (STREAM_CHARACTERS_MAX + 1)})


@pytest.mark.parametrize(
    ("action", "applied"),
    [
        (["m", COORDINATE_MAX + 1, -1], [["m", COORDINATE_MAX, 0]]),
        (["w", STEPS_MAX + 1, -STEPS_MAX - 1], [["w", STEPS_MAX, -STEPS_MAX]]),
        (["b", BUTTONS_MAX, True, ""], [["b", BUTTONS_MAX, True, ""]]),
        (["b", BUTTONS_MAX + 1, True, ""], []),
    ],
)
async def test_mouse_input_stays_within_its_limits(action, applied, autojump_clock):
    async with visit() as (stage, viewer):
        await viewer.do(action)
        assert stage.devices.done == applied


async def test_paste_that_is_not_fetched_is_not_overwritten(autojump_clock):
    async def never():
        return False

    async with visit() as (stage, viewer):
        stage.devices.wait_until_pasted = never
        await viewer.do(["p", "us", True], ["p", "er"], ["k", "v", "c"], ["t", "\n"], ["p", "password"])
        assert (stage.devices.done, viewer.lost) == (["user", ["k", "v", "c"]], NOT_PASTED)


async def test_paste_that_a_broken_connection_abandons_is_a_loss(autojump_clock):
    async with visit() as (stage, viewer):
        stage.devices.wait_until_pasted = trio.sleep_forever
        await viewer.do(["p", "user"], ["k", "v", "c"], ["t", "\n"])
        del stage.devices.wait_until_pasted
        viewer.connection.cancel()
        viewer.connect()
        await viewer.send({"stream": "page"})
        assert (stage.typed, viewer.lost) == ("", DISCONNECTED)


async def test_slow_link_types_ahead_into_a_slow_dialog_after_a_long_rest(monkeypatch, autojump_clock):
    monkeypatch.setattr(Guest, "lag_ms", 3000)
    async with visit() as (stage, viewer):
        await viewer.do(["k", "s", "c"])
        await trio.sleep(130)
        entry = viewer.make(["t", "name"])
        change(focus=7)(stage)
        await trio.sleep(3)
        await viewer.send(entry)
        assert stage.typed == "name"


@pytest.mark.parametrize(
    ("seconds", "is_refused", "reason"),
    [
        (input_queue.UPLOAD_AGE_MAX_S - 1, False, None),
        (input_queue.UPLOAD_AGE_MAX_S + 1, False, input_queue.TOO_OLD),
        (1, True, input_queue.NOT_ON_CLIPBOARD),
    ],
)
async def test_keys_wait_for_a_pasted_upload(seconds, is_refused, reason, autojump_clock):
    async with visit() as (stage, viewer):
        await viewer.do()
        entries = viewer.make(["u", True], ["k", "v", "c"]), viewer.make(["t", "\n"])
        await trio.sleep(seconds)
        if is_refused:
            stage.desktop.input.refuse_upload(viewer.guest.node)
        await viewer.send(*entries)
        assert (stage.typed, viewer.lost) == ("" if reason else "\n", reason)


@pytest.mark.parametrize("stall", [8, 25])
async def test_drag_is_completed_or_cancelled(stall, autojump_clock):
    async with visit() as (stage, viewer):
        await viewer.do(["m", 100, 0], PRESS, ["m", 300, 0])
        rest = viewer.make(["m", 700, 0], RELEASE)
        await trio.sleep(stall)
        assert bool(stage.devices.released) == (stall == 25)
        await viewer.send(rest)
        assert (stage.devices.done[3:], viewer.lost) == (([*rest["do"]], None) if stall == 8 else ([], DISCONNECTED))


async def test_single_clicks_that_arrive_together_keep_their_interval(autojump_clock):
    async with visit() as (stage, viewer):
        first = viewer.make(*CLICK)
        await trio.sleep(0.8)
        await viewer.send(first, viewer.make(*CLICK))
        await trio.sleep(0.7)
        assert stage.devices.done.count(PRESS) == 1
        await trio.sleep(0.2)
        assert stage.devices.done == 2 * CLICK


@pytest.mark.parametrize(("delay", "presses", "reason"), [(0.2, 2, None), (0.5, 1, input_queue.SPLIT_CLICK)])
async def test_double_click_never_arrives_as_two_single_clicks(delay, presses, reason, autojump_clock):
    async with visit() as (stage, viewer):
        await viewer.do(*CLICK)
        second = viewer.make(*CLICK)
        await trio.sleep(delay)
        await viewer.send(second)
        assert (stage.devices.done.count(PRESS), viewer.lost) == (presses, reason)


async def test_double_click_that_a_slow_desktop_splits_stops_later_keys(autojump_clock):
    async with visit() as (stage, viewer):
        await viewer.do(*CLICK)
        apply = stage.devices.apply

        def apply_slowly(*args):
            autojump_clock.jump(0.5)
            return apply(*args)

        stage.devices.apply = apply_slowly
        await viewer.do(PRESS, RELEASE, ["t", "a"])
        await trio.sleep(5)
        assert (stage.typed, viewer.lost) == ("", input_queue.SPLIT_CLICK)


async def test_older_viewer_is_stopped_after_late_keys_until_a_click(autojump_clock):
    async with visit() as (stage, viewer):
        viewer.guest.acknowledge(stage.frame)
        await trio.sleep(40)
        await viewer.send([["t", "yes"]])
        await trio.sleep(10)
        viewer.guest.acknowledge(stage.frame)
        await viewer.send([["t", "\n"]], [["t", "x"]], CLICK, [["t", "a"]])
        assert (stage.typed, viewer.last[Kind.RIGHTS]["lost_keys"]["total"]) == ("a", 5)
        assert Kind.APPLIED not in viewer.last


async def test_older_viewer_that_drops_keys_itself_cannot_finish_the_line(autojump_clock):
    async with visit() as (stage, viewer):
        await viewer.send([["t", "rm a/"]])
        for is_open in (True, False):
            question(is_open=is_open)(stage)
            await trio.sleep(2)
        await viewer.send([["t", "*"]], [["t", "\n"]])
        await trio.sleep(6)
        await viewer.send([["t", "b"]])
        assert stage.typed == "rm a/b"


def test_rdp_devices_return_only_after_the_guest_has_stopped():
    gate, key = RdpGate(), Counter([Right.KEYBOARD])
    idle, dropped = Presses(Counter(), Counter()), Presses(Counter(), key)
    assert [len(gate.usable(rights)) for rights in (CONTROL, (), CONTROL)] == [2, 0, 0]
    assert [gate.note_presses(dropped, CONTROL, now) for now in (0, 4)] == [key, Counter()]
    for now, usable in ((8, 0), (9, 2)):
        gate.note_presses(idle, CONTROL, now)
        assert len(gate.usable(CONTROL)) == usable
    gate.note_presses(Presses(key, Counter()), CONTROL, 10)
    gate.connect(30)
    assert not gate.usable(CONTROL)


async def test_keys_typed_on_one_frame_age_separately_but_not_for_ever(autojump_clock):
    async with visit() as (stage, viewer):
        frozen = {"seen": stage.frame}
        for key in "abcd":
            await viewer.send(viewer.make(["t", key]) | frozen)
            await trio.sleep(15)
        assert (stage.typed, viewer.lost) == ("abc", input_queue.TOO_OLD)


async def test_busy_desktop_catches_up_with_a_guest_who_types_on(monkeypatch, autojump_clock):
    async def slow_thread(_desktop, act):
        await trio.sleep(0.2)
        return act()

    monkeypatch.setattr(SharedDesktop, "_in_input_thread", slow_thread)
    text = 5 * "the report is due on Monday\n"
    async with visit() as (stage, viewer):
        for key in text:
            await viewer.do(["t", key])
        await trio.sleep(input_queue.AGE_MAX_S + 1)
        assert (stage.typed, viewer.lost) == (text, None)


async def test_lagging_video_does_not_age_keys_but_a_stall_does(autojump_clock):
    async with visit() as (stage, viewer):
        for frame, key in enumerate("abcd", stage.frame):
            await viewer.send(viewer.make(["t", key]) | {"seen": frame})
            await trio.sleep(10)
        stalled = viewer.make(["t", "e"])
        await trio.sleep(input_queue.AGE_MAX_S + 0.1)
        await viewer.send(stalled)
        assert (stage.typed, viewer.lost) == ("abcd", input_queue.TOO_OLD)


async def test_batch_ends_before_a_key_that_may_not_be_applied(autojump_clock):
    async with visit() as (stage, viewer):
        stale = {"seen": stage.frame, "at": round(1000 * trio.current_time())}
        await trio.sleep(input_queue.AGE_MAX_S + 1)
        await viewer.send(viewer.make(["t", "ab"]), viewer.make(["t", "cd"]) | stale)
        assert (stage.typed, viewer.lost) == ("ab", input_queue.TOO_OLD)


async def test_desktop_is_observed_once_for_each_key_and_regularly_without_any(autojump_clock):
    async with visit() as (stage, viewer):
        times, observe = [], stage.devices.observe
        stage.devices.observe = lambda: times.append(trio.current_time()) or observe()
        for _ in range(20):
            await viewer.do(["t", "a"])
            await trio.sleep(0.2)
        assert len(times) == 20
        await trio.sleep(5)
        assert max(later - earlier for earlier, later in pairwise([*times, trio.current_time()])) < QUIET_S + 0.01
