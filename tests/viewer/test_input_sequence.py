"""The viewer's input sequence under node: numbering, resending, losses, pastes and double clicks."""

import json
import subprocess

import pytest

from node.sharing.protocol import GUEST_BYTES_MAX
from tests.page.build import NODE
from tests.viewer.build import bundle

pytestmark = pytest.mark.component
SET_UP = """
let now = 0, streams = 0
const sent = []
const send = message => message.do && sent.push(message)
const sequence = new viewer.InputSequence({send, now: () => now, randomId: () => `s${++streams}`})
const type = text => sequence.add([["t", text]])
const button = (isDown, x = 5) => sequence.add([["m", x, 5], ["b", 1, isDown, ""]])
const click = () => { button(true); button(false) }
const wait = ms => { now += ms; sequence.tick() }
const report = (applied, more) => sequence.onApplied({stream: "s1", epoch: 0, applied, ...more})
sequence.connect()
"""
NOTHING = {"keys": 0, "clicks": 0, "drags": 0, "scrolls": 0, "pastes": 0}


@pytest.fixture(scope="module")
def run():
    module = bundle("input/sequence.ts", "--format=iife", "--global-name=viewer")

    def run(script):
        """Return the entries that were sent, and the loss."""
        source = f"{module}{SET_UP}{script}\nconsole.log(JSON.stringify([sent, sequence.loss]))"
        return json.loads(subprocess.run([NODE], input=source, check=True, stdout=subprocess.PIPE, text=True).stdout)

    return run


def test_unacknowledged_entries_are_resent_with_their_original_stamps(run):
    sent, loss = run("""
        sequence.noteFrame(7); type("a"); type("b"); report(1); sequence.disconnect(); type("c")
        wait(90_000); sequence.noteFrame(8); sequence.connect()""")
    assert [(entry["n"], entry["do"][0][1]) for entry in sent] == [(1, "a"), (2, "b"), (2, "b"), (3, "c")]
    assert ({(entry["at"], entry["seen"]) for entry in sent}, loss) == ({(0, 7)}, None)


@pytest.mark.parametrize(("rest_ms", "positions"), [(1000, [1, 2, 3]), (121_000, [1, 3])])
def test_movements_without_a_connection_are_merged_only_once_they_are_too_old(run, rest_ms, positions):
    move = f"for (const x of [1, 2, 3]) {{ sequence.add([['m', x, 0]]); now += x === 1 ? 10 : {rest_ms} }}"
    sent, _ = run(f"sequence.disconnect(); {move}; sequence.connect()")
    assert [entry["do"][0][1] for entry in sent] == positions


def test_loss_counts_everything_until_the_guest_continues(run):
    losing = """
        type("ok"); type("a😀cd"); report(1, {lost: "why", partial: 2})
        type("secret"); click(); sequence.add([["w", -3, 0]]); sequence.paste(() => []); sequence.connect();"""
    sent, loss = run(losing)
    assert len(sent) == 2
    assert loss == NOTHING | {"reason": "why", "isCertain": True, "keys": 8, "clicks": 1, "scrolls": 3, "pastes": 1}
    sent, loss = run(losing + "sequence.resume(); report(1, {lost: 'why'}); type('z')")
    assert [(entry["epoch"], entry["n"], entry["do"]) for entry in sent[2:]] == [(1, 1, []), (1, 2, [["t", "z"]])]
    assert loss is None


def test_drag_is_kept_alive_and_counted_if_it_is_cancelled(run):
    sent, loss = run("button(true); wait(6000); button(false, 700); report(1, {lost: 'x'})")
    assert (sent[1]["do"], loss["drags"], loss["clicks"]) == ([], 1, 0)


def test_input_for_an_earlier_session_is_reported_and_never_resent(run):
    restart = "type('a'); sequence.restart('why'); sequence.connect();"
    assert run(restart)[1] == NOTHING | {"reason": "why", "isCertain": False, "keys": 1}
    sent, _ = run(restart + "sequence.resume()")
    assert [(entry["stream"], entry["epoch"], entry["n"], entry["do"]) for entry in sent[1:]] == [("s2", 0, 1, [])]


@pytest.mark.parametrize(
    ("then", "expected"),
    [
        ("wait(400); sequence.noteFrame(2)", []),
        ("report(1); wait(400)", []),
        ("report(1); wait(400); sequence.noteFrame(2)", [["p", "x"], ["t", "b"]]),
        ("wait(121_000)", [["u", False], ["t", "b"]]),
    ],
)
def test_later_input_waits_for_a_paste(run, then, expected):
    paste = "sequence.paste(earlier => earlier.isSettled ? [['p', 'x']] : null)"
    sent, _ = run(f"type('a'); {paste}; type('b'); {then}; wait(0)")
    assert [entry["do"][0] for entry in sent[1:]] == expected


def test_longest_paste_fits_in_messages_and_counts_once(run):
    sent, loss = run("sequence.paste(() => [['p', '\\x01'.repeat(200_000)], ['k', 'v', 'c']]); report(0, {lost: 'x'})")
    assert max(len(json.dumps(entry)) for entry in sent) < GUEST_BYTES_MAX
    assert "".join(entry["do"][0][1] for entry in sent) == "\1" * 200_000
    assert (loss["pastes"], loss["keys"]) == (1, 0)


@pytest.mark.parametrize(
    ("late_ms", "then", "count"),
    [(0, "", 2), (500, "wait(200)", 0), (500, "wait(301)", 2), (500, "wait(200); click()", 4), (500, "type('a')", 3)],
)
def test_first_click_waits_for_a_second_only_after_jitter(run, late_ms, then, count):
    assert len(run(f"sequence.noteFrame(1, {late_ms}); click(); {then}")[0]) == count
