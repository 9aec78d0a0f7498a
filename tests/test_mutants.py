"""The mutation operators, and the evaluation of test results for mutants."""

import ast
import json
import signal
import subprocess
import sys

import pytest

from tests import mutants
from tests.__main__ import ROOT
from tests.mistakes import Mutant, mutants_of, with_mistake
from tests.mutants import Tally, as_json, floors, path_of, progress, stages, told


def mistakes(text: str) -> set[str]:
    """Return a one-line description of each mutant of the source."""
    return {mutant.mutated for mutant in mutants_of(text)}


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("a < b", {"a <= b", "a >= b"}),
        ("a <= b", {"a < b", "a > b"}),
        ("a > b >= c", {"a >= b >= c", "a <= b >= c", "a > b > c", "a > b < c"}),
        ("a == b", {"a != b"}),
        ("a is not b", {"a is b"}),
        ("a not in b", {"a in b"}),
        ("a + b", {"a - b"}),
        ("a // b", {"a * b"}),
        ("a << b", {"a >> b"}),
        ("-a", {"a"}),
        ("not a", {"a"}),
        ("X = 7", {"X = 8", "X = 6"}),
        ("X = True", {"X = False"}),
        ("X = 'a'", {"X = 'ax'"}),
        ("X = b'a'", {"X = b'ax'"}),
        ("X = None", set()),
        ("a and b and c", {"a or b or c", "b and c", "a and c", "a and b"}),
        ("a or b", {"a and b", "a", "b"}),
        ("x if a else y", {"x if not a else y"}),
        ("[x for x in y if a]", {"[x for x in y if not a]"}),
        ("min(a, b)", {"max(a, b)"}),
        ("sorted(a, key=b)", {"list(a)"}),
        ("a[b:c]", {"a[:c]", "a[b:]"}),
    ],
)
def test_each_mutation_operator_applies(text: str, expected: set[str]) -> None:
    assert mistakes(text) == expected


@pytest.mark.parametrize(
    "text",
    [
        '"""A module."""',
        "def f(): 'It does.'",
        "x: int | None",
        "def f(x: 'A') -> 'B': pass",
        "@cache(9)\nclass A: pass",
    ],
)
def test_unobservable_code_is_not_mutated(text: str) -> None:
    assert mistakes(text) == set()


def test_field_limits_are_mutated_but_error_messages_are_not() -> None:
    assert mistakes("def f():\n    raise E('no ' + name)") == {"E('no ' - name)", "pass"}
    assert mistakes("x: Annotated[bytes, Size(32)]") == {
        "x: Annotated[bytes, Size(33)]",
        "x: Annotated[bytes, Size(31)]",
    }


def test_statement_is_dropped_unless_it_is_the_only_binding() -> None:
    text = """
def f(a):
    b = g(a)
    a = b
    h(a)
    if a:
        a += b
    return a
"""
    left_out = [mutant.original for mutant in mutants_of(text) if mutant.mutated == "pass"]
    assert left_out == ["a = b", "h(a)", "if a:", "a += b"]
    assert "return None" in mistakes(text)
    assert "not a" in mistakes(text)


def test_mutant_differs_by_one_mutation() -> None:
    text = "X = 1\n\ndef f(a):\n    return a + X\n"
    whole = ast.unparse(ast.parse(text))
    generated = mutants_of(text)
    assert [(mutant.line, mutant.function) for mutant in generated] == [(1, None)] * 2 + [(4, (3, 4))] * 2
    made = [ast.unparse(with_mistake(text, mutant)) for mutant in generated]
    assert len({whole, *made}) == 5
    for mutant, changed in zip(generated, made, strict=True):
        assert whole.replace(mutant.original, mutant.mutated) == changed
    assert mutants_of(text) is not generated
    assert [ast.unparse(with_mistake(text, mutant)) for mutant in generated] == made, "the mutants are not used up"


@pytest.mark.parametrize("name", floors())
def test_every_mutant_of_the_modules_compiles_and_differs(name: str) -> None:
    text = (ROOT / path_of(name)).read_text()
    generated = mutants_of(text)
    assert len(generated) > 50
    changed = [with_mistake(text, mutant) for mutant in generated[::5]]
    assert len({ast.unparse(ast.parse(text)), *map(ast.unparse, changed)}) == 1 + len(changed)
    for tree in changed:
        compile(tree, name, "exec")


def test_own_tests_run_first_then_the_cheapest() -> None:
    own = ["tests/consensus/test_forks.py::slow", "tests/consensus/test_forks.py::quick"]
    others = ["tests/a.py::x", "tests/a.py::y", "tests/b.py::z"]
    seconds = dict(zip([*own, *others], (3.0, 0.1, 2.0, 1.0, 2.5), strict=True))
    assert stages("consensus/blocks/forks.py", [*others, *own], seconds) == [
        own[::-1],
        [others[2], others[1], others[0]],
    ]
    assert stages("consensus/blocks/forks.py", others[:1], seconds) == [others[:1]]
    assert stages("consensus/blocks/forks.py", [], seconds) == []


SURVIVOR = Mutant(4, "a < b", "a <= b", (), ast.Pass(), None)


def test_mutated_constant_meets_tests_that_execute_no_line():
    reading, calling, unrelated = (f"tests/consensus/test_{name}.py::test" for name in ("reward", "state", "merkle"))
    module = path_of("reward")
    measured = mutants.Measured(dict.fromkeys((reading, calling, unrelated), 1.0), {module: {5: frozenset({calling})}})
    assert measured.running(module, None) == {reading, calling}
    assert measured.running(module, (4, 6)) == {calling}


def test_hanging_mutant_counts_as_detected() -> None:
    tally = Tally("consensus/blocks/forks.py", 75.0, mutants=4, killed=2, timed_out=1, survivors=[SURVIVOR])
    assert tally.score == 75
    assert told(tally) == (
        "consensus/blocks/forks.py:4: a < b → a <= b\nconsensus/blocks/forks.py: 4 mutants, 2 killed, 1 survived, "
        "1 timed out: 75.0 %"
    )
    assert json.loads(as_json([tally]))["modules"]["consensus/blocks/forks.py"] == {
        "mutants": 4,
        "killed": 2,
        "survived": 1,
        "timed_out": 1,
        "score_percent": 75.0,
        "floor_percent": 75.0,
        "survivors": [{"line": 4, "original": "a < b", "mutated": "a <= b"}],
    }
    tally.floor = 76.0
    assert told(tally).endswith("BELOW ITS FLOOR of 76.0 %")


def test_progress_shows_rate_and_remaining_time() -> None:
    tally = Tally("m", 0.0, mutants=10, killed=3, survivors=[SURVIVOR])
    assert progress(tally, 2.0) == "m: 4 of 10, 1 survived, 2.0 per second, 3 s left"
    assert progress(Tally("m", 0.0, mutants=10), 2.0).endswith("just started")


def test_a_module_without_a_floor_is_refused(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as refused:
        mutants.main(["nonsense"])
    assert refused.value.code == 2
    assert "nonsense has no floor" in capsys.readouterr().err


TRIAL = """
from tests.mutants import *
from tests.mutants import fork, attempt, warm
import ast, os, sys
os.chdir(ROOT)
text = (ROOT / "consensus/rewards/reward.py").read_text()
tests = ["tests/consensus/test_reward.py::test_rewards_by_hand"]
warm()
line = "return minted // HALVING"
text += "\\nimport functools, time; pause_once = functools.cache(time.sleep)"
for mutated in (f"pause_once(1); {line}", f"{line} + 1", "while True: pass"):
    code = compile(text.replace(line, mutated), "reward", "exec")
    child = fork(lambda: attempt("consensus/rewards/reward.py", code, tests, {tests[0]: -0.5}))
    print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
"""


@pytest.mark.component
def test_mutant_survives_a_pause_is_killed_or_times_out() -> None:
    done = subprocess.run(
        [sys.executable, "-P", "-c", TRIAL], cwd=ROOT, check=True, capture_output=True, text=True, timeout=120
    )
    assert done.stdout.split() == ["0", "1", str(-signal.SIGPROF)]
