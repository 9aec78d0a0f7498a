"""The desktop applies a prefix of what the guest did, and after a loss nothing until the guest continues."""

import re
from random import Random

import pytest
import trio

from node.sharing.input.input_queue import InputQueue
from node.sharing.input.input_stream import InputStream
from tests.input_rule.scenario import CAUSES, DELAYS, Scenario
from tests.input_rule.viewer import build_script
from tests.seeds import each_seed

pytestmark = pytest.mark.component


@pytest.fixture(scope="module")
def script(tmp_path_factory):
    path = tmp_path_factory.mktemp("viewer") / "page.cjs"
    path.write_text(build_script())
    return path


@pytest.mark.parametrize("seed", [*range(6), *each_seed(6, 18, pytest.mark.long)])
def test_rule_holds_under_overlapping_causes(script, seed):
    """Each six seeds have all causes between them."""
    causes = Random(seed // 6).sample(CAUSES, len(CAUSES))[seed % 6 :: 6]
    scenario = Scenario(script, seed, causes)
    assert scenario.play() == [], scenario.history


@pytest.mark.parametrize("seed", [*range(len(DELAYS)), *each_seed(len(DELAYS), 2 * len(DELAYS), pytest.mark.long)])
def test_delay_of_a_few_seconds_loses_nothing(script, seed):
    scenario = Scenario(script, seed, [DELAYS[seed % len(DELAYS)]], is_ordinary=True)
    assert scenario.play() == [], scenario.history


def test_guest_who_keeps_pasting_does_not_fall_ever_further_behind(script):
    scenario = Scenario(script, 0, [], is_ordinary=True)
    assert scenario.play() == []
    made_at = {action[:2]: action.at for action in scenario.guests[0].runs[0].actions}
    assert max(effect.at - made_at[effect[:2]] for effect in scenario.machine.effects) < 7


@pytest.mark.long
def test_gaps_do_not_add_up_for_a_guest_who_keeps_pasting(script):
    assert Scenario(script, 51, ["gap"], is_ordinary=True).play() == []


def test_two_later_copies_do_not_change_what_a_waiting_paste_means(script):
    assert Scenario(script, 26, ["reconnection"], is_ordinary=True).play() == []


def assert_detected(violation, script, *options):
    """Play short scenarios, in which each cause starts at least once, until one shows the violation."""
    plays = (Scenario(script, seed, *options, end_s=30).play() for seed in range(10))
    assert any(fault.startswith(violation) for faults in plays for fault in faults)


def skipping_while_stale(script, function, condition="true"):
    """Return a viewer in which a function does nothing while the video is stale."""
    guard = rf"\g<0> if (isStale() && {condition}) return;"
    source, replaced = re.subn(rf"function {function}\(.*\) {{", guard, script.read_text())
    assert replaced == 1
    script.with_stem(function).write_text(source)
    return script.with_stem(function)


def test_viewer_that_drops_the_middle_of_a_line_is_detected(script):
    assert_detected("key after lost key", skipping_while_stale(script, "act"), ["server"], ["type"])


def test_host_that_continues_after_a_loss_is_detected(script, monkeypatch):
    def skip_event(stream, reason, _now):
        stream.advance()
        return stream.count_waiting(reason)

    monkeypatch.setattr(InputStream, "close", skip_event)
    assert_detected("key after lost key", script, ["confirmation"], ["type"])


def test_host_that_ignores_a_click_but_types_its_keys_is_detected(script, monkeypatch):
    is_dispensable = InputQueue._is_dispensable

    def ignores_clicks(queue, stream, *args):
        return (queue._state.owner_is_active and stream.waiting[0][0].is_press) or is_dispensable(queue, stream, *args)

    monkeypatch.setattr(InputQueue, "_is_dispensable", ignores_clicks)
    assert_detected("key after lost release", script, ["owner"], ["click", "type"])


def test_host_that_drops_the_guests_pauses_is_detected(script, monkeypatch):
    monkeypatch.setattr(InputQueue, "_is_early", lambda *_: False)
    assert_detected("pause", script, ["stall"], ["switch", "scroll"])


def test_viewer_that_ends_a_drag_halfway_is_detected(script):
    faulty = skipping_while_stale(script, "movePointer", "sequence.pressed.size")
    assert_detected("invented release", faulty, ["stall"], ["drag"])


@pytest.mark.parametrize(("violation", "causes"), [("late", ["stall"]), ("other window", ["stall", "owner's click"])])
def test_host_that_takes_old_keys_for_new_is_detected(script, monkeypatch, violation, causes):
    monkeypatch.setattr(InputQueue, "frame_time", lambda *_: trio.current_time())
    assert_detected(violation, script, causes, ["type"])
