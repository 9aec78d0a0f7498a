"""A paste delivers the guest's last copy, from either clipboard, or it stops at Continue."""

import json
import subprocess
from pathlib import Path
from random import Random

import pytest

from tests.page.build import NODE
from tests.seeds import seed_ranges
from tests.viewer.build import bundle_script

pytestmark = pytest.mark.component
FOLDER = Path(__file__).parent
GESTURES = ["copy", "copyAgain", "look", "select", "select", "cut", "interrupt", "click", "stall", "paste", "insert"]
RARE_GESTURES = ["reload", "signInAgain", "pasteUnreadable"]
BROWSERS = [{"isChromium": is_chromium, "mayCopy": may_copy} for is_chromium in (0, 1) for may_copy in (0, 1)]
FIREFOX = BROWSERS[0]


@pytest.fixture(scope="module")
def play():
    page = bundle_script(str(FOLDER / "paste_page.ts"), "--global-name=viewer")
    model = f"const PAGE = {json.dumps(page)}\n{(FOLDER / 'paste_model.js').read_text()}"

    def play_all(visits):
        """Play visits, each of options and rounds of gestures. Check every paste, and return each visit's questions."""
        script = f"{model}\nPromise.all({json.dumps(visits)}.map((visit) => play(...visit)))"
        script += ".then((results) => console.log(JSON.stringify(results)))"
        results = json.loads(subprocess.run([NODE], input=script, check=True, stdout=subprocess.PIPE, text=True).stdout)
        for visit, result in zip(visits, results, strict=True):
            assert result["delivered"] == result["expected"], json.dumps([visit, result])
        return [result["questions"] for result in results]

    return play_all


def random_visit(seed, options, gestures):
    draw = Random(seed)
    rounds = [[*draw.choices(gestures, k=draw.randint(1, 5)), "paste"] for _ in range(6)]
    return options | {"rests": draw.choices([0, 100, 1500], k=36)}, rounds


@pytest.mark.parametrize("seeds", [range(25), *seed_ranges(25, 100, pytest.mark.long)])
def test_no_paste_delivers_another_text(play, seeds):
    play([random_visit(seed, options, GESTURES + RARE_GESTURES) for seed in seeds for options in BROWSERS])


def test_browser_that_reports_copies_asks_nothing(play):
    assert not any(play([random_visit(seed, options, GESTURES) for seed in range(10) for options in BROWSERS[2:]]))


def test_common_work_needs_no_question(play):
    rounds = [
        ["copy", "click", "paste", "paste", "look", "paste"],
        ["select", "paste", "paste"],
        ["copy", "click", "interrupt", "paste"],
        ["select", "copy", "click", "paste"],
        ["copy", "select", "paste"],
        ["look", "click", "stall", "cut", "paste"],
        ["stall", "select", "insert"],
        ["copy", "paste", "reload", "copy", "insert", "signInAgain", "paste"],
    ]
    assert play([(options, rounds) for options in BROWSERS]) == [[]] * len(BROWSERS)


def test_paste_right_after_a_selection_waits_for_its_report(play):
    assert play([(FIREFOX | {"rests": [1500, 0, 0, 0]}, [["select", "look", "select", "paste"]])]) == [[]]


@pytest.mark.parametrize("options", BROWSERS[:2])
def test_guest_who_leaves_before_a_copy_is_reported_is_not_asked(play, options):
    hurried = options | {"rests": [1500, 1500, 0, 0, 1500, 0]}
    visits = [(hurried, [["copy", "paste"], [first, "cut", "copy", "paste"]]) for first in ("click", "stall")]
    assert play(visits) == [[], []]


def test_guest_who_receives_copies_can_leave_at_any_time(play):
    rounds = [["select", "copy", "paste"], ["look", "select", "look", "paste"], ["copyAgain", "paste"]]
    assert play([(FIREFOX | {"mayCopy": 1}, rounds)]) == [[]]


def test_firefox_asks_once_if_either_copy_can_be_the_newer(play):
    rounds = [["select", "copy"], ["select", "look"], ["paste", "select", "copyAgain"], ["select", "reload"]]
    for questions in play([(FIREFOX, [[*gestures, "paste"], ["paste"]]) for gestures in rounds]):
        assert ["which clipboard you meant" in question for question in questions] == [True]
