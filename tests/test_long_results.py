"""The long tier resumes where it stopped, and says what passed on which commit."""

import os
import subprocess
import sys

import pytest

from tests.long_results import source_version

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
