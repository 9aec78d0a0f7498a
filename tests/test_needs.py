"""A selection installs what its tests need and nothing else, and plain pytest leaves out the long tests."""

import os
import subprocess
import sys

import pytest

from tests.costs import ROOT
from tests.installing import NOT_INSTALLED

pytestmark = pytest.mark.component

CONFTEST = """
import pathlib, tests.installing
from tests.conftest import pytest_configure, pytest_itemcollected
tests.installing.ROOT = pathlib.Path.cwd()
"""
SUITE = """
import functools, pytest
COMMAND = ("/usr/bin/strace", "-f")

class Tracer:
    @staticmethod
    @functools.cache
    def command(): return [word for _ in "a" for word in COMMAND]

@pytest.fixture
def tracer(): return Tracer()

def test_plain(): "It needs no strace."
def test_fixture(tracer): pass
@pytest.mark.parametrize("program", ["groff", "ffprobe"])
def test_parameter(program): pass
@pytest.mark.needs("dunst")
def test_marker(): pass
@pytest.mark.long
def test_slow(): assert False
"""


def run(directory, *arguments, setup_code=0):
    (directory / "conftest.py").write_text(CONFTEST)
    (directory / "test_suite.py").write_text(SUITE)
    (directory / "lucid").write_text(f'#!/bin/sh\necho "called: $*"; exit {setup_code}\n')
    (directory / "lucid").chmod(0o755)
    variables = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTHONPATH": str(ROOT)}
    command = [sys.executable, "-m", "pytest", "-q", "-p", "tests.installing", *arguments]
    return subprocess.run(command, cwd=directory, env=variables, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    ("arguments", "passed", "parts"),
    [
        ([], 1, ""),
        (["-k", "fixture or groff"], 2, "apt=groff-base apt=strace"),
        (["test_suite.py"], 5, "apt=dunst apt=ffmpeg apt=groff-base apt=strace"),
    ],
)
def test_only_the_needs_of_the_selection_are_installed(arguments, passed, parts, tmp_path):
    done = run(tmp_path, *arguments)
    assert done.stdout.splitlines()[-1].startswith(f"{passed} passed"), done.stdout
    assert done.stdout.partition("called: setup ask ")[2].partition("\n")[0] == parts


def test_only_tests_without_needs_run_if_the_installation_fails(tmp_path):
    done = run(tmp_path, "test_suite.py", setup_code=3)
    assert (done.returncode, "1 passed" in done.stdout) == (NOT_INSTALLED, True)
    assert done.stdout.splitlines()[-1].startswith("!! 4 of the selected tests did not run")
