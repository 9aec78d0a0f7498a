"""Delayed input keeps the guest's pauses. The queue runs in virtual time, without a connection or a desktop."""

from itertools import pairwise
from math import inf
from random import Random

import pytest

from node.sharing.input import input_queue
from node.sharing.input.events import DesktopState, Stamp, parse_actions
from node.sharing.input.input_queue import Apply, InputQueue, Lose
from node.sharing.input.input_stream import FETCH, InputStream
from pipeline.proofs.rights import Right
from tests.seeds import seed_ranges

PRESS, RELEASE = ["b", 1, True, ""], ["b", 1, False, ""]
COPY, PASTE = ["k", "c", "c"], ["k", "v", "c"]
ALLOWED = dict.fromkeys(Right, "")
TRAVEL_S, POLL_S = 0.15, 0.02


def key(name):
    return ["k", name, ""]


def timed(*steps):
    """Date the actions. A number among them is a pause."""
    now, script = 1.0, []
    for step in steps:
        if isinstance(step, list):
            script.append((now, step))
        else:
            now += step
    return script


def play(script, stalls=(), *, state=lambda _now: DesktopState(), cost_s=0.002, is_dated=True):
    """Return when each action was applied, and the loss that stopped them. A stall holds up both directions."""
    queue, stream, now, applied = InputQueue(), InputStream("page", 0), 0.0, []
    entries = []
    for made_at, action in script:
        arrives_at = max([made_at, *(end for start, end in stalls if start <= made_at < end)]) + TRAVEL_S
        seen_at = min([made_at, *(start for start, end in stalls if start <= made_at < end)]) - TRAVEL_S
        entries.append((action, Stamp(arrives_at, seen_at, ALLOWED, set(Right), made_at + 77 if is_dated else None)))
    received = 0
    while received < len(entries) or stream.waiting:
        while received < len(entries) and entries[received][1].arrived_at <= now:
            action, stamp = entries[received]
            received += 1
            stream.receive(0, received, parse_actions([action]), stamp)
        queue.observe(state(now), now)
        match step := queue.next_step(stream, ALLOWED, now):
            case Lose(reason):
                return applied, reason
            case Apply(event, is_queued):
                count = len(queue.batch(stream, now)) if event.is_character else 1
                now += cost_s
                for _ in range(count):
                    queue.note_applied(stream, step, now)
                applied += [now] * count * (is_queued and event is not FETCH)
            case _:
                arrival = entries[received][1].arrived_at if received < len(entries) else inf
                times = [arrival, stream.pauses.due_at, now + POLL_S if stream.waiting else inf]
                now = min(time for time in times if time > now)
    return applied, None


CLICK = ["m", 50, 50], PRESS, 0.08, RELEASE
MEANINGFUL = {
    "a window opens after a click": (CLICK, 3, key("a")),
    "a dialog opens after a shortcut": ([["k", "s", "cs"]], 2, ["k", "a", "c"]),
    "a program starts after Enter": ([key("Enter")], 3, key("y")),
    "Tab completes": ([key("Tab")], 0.5, key("a")),
    "a function key": ([key("F2")], 1, key("a")),
    "Escape is not Alt": ([key("a"), 0.05, key("Escape")], 0.15, key("b")),
    "a long press": (CLICK[:2], 6, RELEASE),
    "a press waits before its drag": (CLICK[:2], 1, ["m", 90, 50]),
    "a drag rests before its drop": ([*CLICK[:2], 0.1, ["m", 300, 50]], 5, RELEASE),
    "a submenu opens under the pointer": ([["m", 5, 5]], 0.7, ["m", 300, 5]),
    "a tooltip appears before a click": ([["m", 5, 5]], 1.5, PRESS),
    "two single clicks": (CLICK, 0.5, PRESS),
    "a list scrolls before a click": ([["m", 5, 5], ["w", 3, 0]], 0.8, PRESS),
    "a page loads between steps of the wheel": ([["w", 3, 0]], 1, ["w", 3, 0]),
    "a search starts again": ([key("a"), 0.1, key("b")], 2.5, key("c")),
    "a completion appears": ([key("a"), 0.1, key("b")], 0.3, key("Enter")),
    "a paste is processed": ([PASTE], 1, key("Enter")),
}


@pytest.mark.parametrize("ends_within", [False, True], ids=["stall outlasts it", "stall ends within it"])
@pytest.mark.parametrize(("before", "pause", "after"), MEANINGFUL.values(), ids=MEANINGFUL)
def test_pause_survives_a_stall(before, pause, after, ends_within):
    script = timed(*before, pause, after)
    applied, loss = play(script, [(0.5, script[-1][0] + (-pause / 2 if ends_within else 2))])
    assert loss is None
    assert 0.9 * pause - 0.01 <= applied[-1] - applied[-2] <= pause + 0.1


def random_script(draw, seconds):
    def gesture():
        x, y = draw.randrange(0, 900, 30), draw.randrange(0, 900, 30)
        flight = [step for offset in range(0, 100, 20) for step in (["m", x + offset, y], 0.033)]
        return draw.choice(
            [
                [step for _ in range(8) for step in (key("a"), draw.uniform(0.03, 0.3))],
                [key(draw.choice(["Enter", "Escape", "Tab", "F5"]))],
                [step for _ in range(10) for step in (key("ArrowDown"), 0.033)],
                [["k", "s", "c"]],
                [["w", 1, 0]],
                flight,
                [["m", x, y], PRESS, 0.08, RELEASE],
                [["m", x, y], PRESS, draw.uniform(0.4, 2), *flight, draw.uniform(0, 2), RELEASE],
            ]
        )

    steps = []
    while sum(step for step in steps if not isinstance(step, list)) < seconds:
        steps += [*gesture(), draw.choice([0.15, 0.5, 1, 3, 7])]
    return timed(*steps)


def faults(seed):
    """List how a random script's timing on the desktop breaks the rule."""
    draw = Random(seed)
    script = random_script(draw, 90)
    stalls = [(start, start + draw.uniform(0.3, 9)) for start in (draw.uniform(0, 10) + 20 * n for n in range(4))]
    applied, loss = play(script, stalls, cost_s=draw.choice([0.002, 0.02]))
    result = [] if loss in {None, input_queue.STRETCHED_CLICK} else [f"needless loss: {loss}"]
    events = [(made_at, action, at) for (made_at, action), at in zip(script, applied, strict=False)]
    longest_stall = max(end - start for start, end in stalls)
    result += [f"late: {event}" for event in events if event[2] - event[0] > longest_stall + 1]
    for first, second in pairwise(event for event in events if event[1][0] != "m"):
        pause, is_typing = second[0] - first[0], first[1] == second[1] == key("a")
        if (first[1], second[1]) == (RELEASE, PRESS) and pause < 0.2:  # it may be a double click
            continue
        if second[2] - first[2] < 0.9 * min(pause, 4) - (0.4 if is_typing else 0.11):
            result.append(f"shortened: {first} {second}")
    return result


@pytest.mark.parametrize("seeds", [range(10), *seed_ranges(10, 150, pytest.mark.long)])
def test_random_input_keeps_its_pauses_and_is_never_later_than_the_longest_stall(seeds):
    assert {seed: faults(seed) for seed in seeds} == {seed: [] for seed in seeds}


def test_queue_without_pauses_is_detected(monkeypatch):
    monkeypatch.setattr(InputQueue, "_is_early", lambda *_: False)
    assert any(fault.startswith("shortened") for fault in faults(0))


def test_typing_catches_up():
    script = timed(*(step for letter in 5 * [*"ls -l a", "Backspace", "Enter"] for step in (key(letter), 0.2)))
    applied, _ = play(script, [(0.5, 10)])
    assert applied[-1] < 12.1  # only the nine intervals around Enter remain


def test_long_pause_is_cut_to_four_seconds():
    (first, second), _ = play(timed(key("Enter"), 12, key("a")), [(0.5, 14)])
    assert second - first == pytest.approx(4, abs=0.01)


@pytest.mark.parametrize("interval", [0.033, 0.5, 2])
def test_delay_shrinks_although_the_guest_never_rests(interval):
    script = timed(*[key("ArrowDown"), interval] * round(60 / interval))
    applied, _ = play(script, [(0.5, 6)], cost_s=0.02)
    delays = [at - made_at for (made_at, _), at in zip(script, applied, strict=True)]
    assert max(delays) < delays[0] + 0.05
    assert delays[-1] < delays[0] - 1.5


def owner_is_active(*periods):
    return lambda now: DesktopState(owner_is_active=any(start <= now < end for start, end in periods))


def test_waits_on_the_desktop_do_not_add_up_although_the_guest_never_rests():
    script = timed(*[key("ArrowDown"), 1] * 150)
    applied, loss = play(script, state=owner_is_active(*((start, start + 5) for start in range(5, 150, 18))))
    delays = [at - made_at for (made_at, _), at in zip(script, applied, strict=False)]
    assert (loss, max(delays) < 10) == (None, True)
    assert min(later - earlier for earlier, later in pairwise(applied)) > 0.6


def test_pauses_are_whole_after_a_single_wait_once_earlier_ones_are_made_up():
    script = timed(*[key("ArrowDown"), 1] * 80)
    applied, _ = play(script, state=owner_is_active((5, 9), (12, 16), (60, 68)))
    assert min(later - earlier for earlier, later in pairwise(at for at in applied if at > 68)) > 0.95


def test_nothing_waits_on_a_steady_connection():
    script = random_script(Random(1), 60)
    applied, _ = play(script)
    assert max(at - made_at for (made_at, _), at in zip(script, applied, strict=True)) < TRAVEL_S + 0.01


def test_jitter_does_not_delay_the_next_key_of_a_slow_typist():
    applied, _ = play(timed(key("a"), 0.8, key("b")), [(0.9, 1.2)])
    assert applied[1] < 1.8 + TRAVEL_S + 0.01


def test_only_the_end_of_long_hovering_is_replayed():
    script = timed(*(step for x in range(15) for step in (["m", 50 * x, 5], 1)), PRESS)
    applied, _ = play(script, [(0.5, 17)])
    assert applied[-1] < 17 + 7.5
    assert all(later - earlier > 0.9 for earlier, later in pairwise(applied[-6:]))


def test_double_click_stays_one_after_a_stall():
    applied, loss = play(timed(*CLICK, 0.2, ["m", 51, 50], PRESS, 0.08, RELEASE), [(0.5, 5)], cost_s=0.08)
    assert (applied[4] - applied[1] < 0.3, loss) == (True, None)


@pytest.mark.parametrize(("seconds", "loss"), [(1.9, None), (2.2, input_queue.STRETCHED_CLICK)])
def test_click_that_a_stall_turns_into_a_long_press_stops_later_input(seconds, loss):
    applied, reason = play(timed(*CLICK, 0.1, key("a")), [(1.05, 1.08 + seconds)])
    assert (len(applied), reason) == (2 if loss else 4, loss)


def test_pause_starts_when_a_halted_window_manager_has_handled_the_shortcut():
    applied, _ = play(
        timed(["k", "t", "ca"], 2, key("a")), state=lambda now: DesktopState(is_settled=not 1.151 < now < 6)
    )
    assert applied[1] > 7.6


def test_older_viewers_pauses_survive_a_wait_on_the_desktop():
    def state(now):
        return DesktopState(owner_is_active=now < 8)

    applied, _ = play(timed(key("Enter"), 2, key("a")), state=state, is_dated=False)
    assert applied[1] - applied[0] > 1.9


def hanging(until):
    return lambda now: DesktopState(copying_program="mousepad" * (1.151 < now < until))


def test_only_a_paste_waits_for_the_copy_of_a_hanging_program():
    applied, loss = play(timed(COPY, 1, *CLICK, 1, key("a"), 1, PASTE), state=hanging(10))
    assert (applied[-2] < 3.5, applied[-1] > 10, loss) == (True, True, None)


@pytest.mark.parametrize("paste", [PASTE, ["p", "text"], ["u", True]], ids=["desktop's", "text", "upload"])
def test_loss_names_the_hanging_program(paste):
    applied, loss = play(timed(COPY, 1, paste), state=hanging(inf))
    assert (len(applied), "mousepad" in loss) == (1, True)
