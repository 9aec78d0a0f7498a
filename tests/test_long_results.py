"""Runs that depend on the state of the source: resuming the long tier or all tests, and repeating changed ones."""

import os
import subprocess
import sys

import pytest

from tests import __main__ as runner
from tests.long_results import source_version
from tests.repeating import changed_system_tests

pytestmark = pytest.mark.component

TESTS = """
import os, pytest

@pytest.mark.parametrize("name", "abc")
def test_it(name, request):
    with open(".run/ran", "a") as file:
        file.write(name)
    fate = os.environ.get(name)
    if fate == "crash":
        os._exit(9)
    if fate == "skip":
        pytest.skip("no server")
    if fate == "teardown":
        request.addfinalizer(lambda: 1 / 0)
"""


def commit(project):
    for words in (["init"], ["add", "."], ["commit", "-m", "Change"]):
        identity = ["-c", "user.name=Test", "-c", "user.email=test@example.org"]
        subprocess.run(["git", *identity, *words], cwd=project, capture_output=True, check=True)
    return source_version(project)


def test_run_resumes_until_everything_has_passed_on_this_source(tmp_path):
    def run(*options, **fates):
        (tmp_path / ".run" / "ran").write_text("")
        command = [sys.executable, "-B", "-m", "pytest", "-p", "tests.long_results", *options]
        variables = os.environ | fates | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=False)
        summary = done.stdout.partition("In all: ")[2].partition("\n")[0]
        return done.returncode, (tmp_path / ".run" / "ran").read_text(), summary

    (tmp_path / ".run").mkdir()
    (tmp_path / ".gitignore").write_text(".run\n")
    (tmp_path / "test_slow.py").write_text(TESTS)
    first = commit(tmp_path)
    assert run(b="crash") == (9, "ab", "")
    assert run("--summary") == (1, "", f"1 passed on {first}, 1 interrupted on {first}, 1 not run")
    assert run(c="teardown") == (1, "bc", f"2 passed on {first}, 1 failed on {first}")
    failures = (tmp_path / ".run" / "long-failures.log").read_text()
    assert (failures.partition("\n")[0], "ZeroDivisionError" in failures) == (
        f"== test_slow.py::test_it[c] on {first}",
        True,
    )
    assert run(c="skip") == (1, "c", f"2 passed on {first}, 1 skipped on {first}")

    (tmp_path / "fix.py").touch()
    assert source_version(tmp_path).startswith(f"{first} with changes")
    second = commit(tmp_path)
    assert run("--any-commit") == (0, "c", f"2 passed on {first}, 1 passed on {second}")
    assert run() == (0, "ab", f"3 passed on {second}")
    assert run() == (0, "", f"3 passed on {second}")
    assert run("--again") == (0, "abc", f"3 passed on {second}")


def test_workers_record_their_results_and_the_last_line_counts_all_runs(tmp_path):
    def run(**fates):
        (tmp_path / ".run" / "ran").write_text("")
        plugins = ["-p", "tests.long_results", "-p", "tests.processes", "-p", "tests.workers", "--workers=2"]
        variables = os.environ | fates | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        command = [sys.executable, "-B", "-m", "pytest", *plugins]
        done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True, check=False)
        ending = done.stdout.rpartition("==\n")[2].splitlines()
        return done.returncode, "".join(sorted((tmp_path / ".run" / "ran").read_text())), ending

    (tmp_path / ".run").mkdir()
    (tmp_path / ".gitignore").write_text(".run\n")
    (tmp_path / "test_one.py").write_text(TESTS)
    (tmp_path / "test_two.py").write_text(TESTS.replace("abc", "def"))
    version = commit(tmp_path)
    assert run(b="crash", d="teardown") == (
        1,
        "abdef",
        [
            "!! interrupted: test_one.py::test_it[b]",
            "!! failed: test_two.py::test_it[d]",
            f"3 of 6 long tests have passed on {version}, 1 failed, 1 interrupted, 1 not run",
        ],
    )
    assert run() == (0, "bcd", [f"6 of 6 long tests have passed on {version}"])


def test_all_resumes_until_it_has_passed_and_then_starts_afresh(tmp_path, monkeypatch):
    ran = tmp_path / ".run" / "ran"

    def run_quick_tests(_directory):
        ran.write_text("q")
        return runner.Outcome(passed=1)

    def run(*options, **fates):
        ran.write_text("")
        variables = fates | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONDONTWRITEBYTECODE": "1"}
        monkeypatch.setattr(
            runner,
            "plan",
            lambda _, folder, *words: (runner.Job(folder / "xml", "", words, environment=variables), None),
        )
        return runner.main(["all", *options]), ran.read_text()

    monkeypatch.setattr(runner, "ROOT", tmp_path)
    monkeypatch.setattr(runner, "run_as_ordinary_user", run_quick_tests)
    for table in ("PARTIAL_RUN", "LAST_RUN", "LAST_COMPLETE_RUN"):
        monkeypatch.setattr(runner, table, ran.with_name(table))
    ran.parent.mkdir()
    (tmp_path / ".gitignore").write_text(".run\n")
    (tmp_path / "test_slow.py").write_text(TESTS)
    commit(tmp_path)
    assert run(b="crash") == (1, "qab")
    assert run("--again", b="teardown") == (1, "qabc")
    assert run() == (0, "b")
    assert run(c="teardown") == (1, "qabc")
    (tmp_path / "fix.py").touch()
    assert run() == (0, "qabc")


def test_new_and_changed_system_tests_are_repeated(tmp_path):
    system = "pytestmark = pytest.mark." + "system\n"
    (folder := tmp_path / "suite").mkdir()
    for name in ("same", "changed", "deleted"):
        (folder / f"test_{name}.py").write_text(system + name)
    commit(tmp_path)
    (folder / "test_deleted.py").unlink()
    for name, text in {"changed": system, "new": system, "unit": ""}.items():
        (folder / f"test_{name}.py").write_text(text)
    assert changed_system_tests(tmp_path, "HEAD") == ["suite/test_changed.py", "suite/test_new.py"]


def test_repetition_stops_at_the_first_failure(monkeypatch, capsys):
    outcomes = iter([runner.Outcome(2), runner.Outcome(1, 1), runner.Outcome(2)])
    monkeypatch.setattr(runner, "run_selection", lambda *_: next(outcomes))
    assert runner.main(["repeat", "--load", "1", "-k", "any"]) == 1
    assert capsys.readouterr().out.endswith("3 passed, 1 failed, 0 skipped\n")
