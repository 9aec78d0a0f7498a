"""Lucid in other people's Python environments: beside files that have its packages' names, and without pip."""

import shlex
import subprocess
import sys

import pytest

from netsim.runs.executor import pip_install_command

IMPORTS = "import {}, consensus.ids, pipeline.clock, contracts; print(bool(contracts.__path__))"


def run_script(file, package):
    file.write_text(IMPORTS.format(package))
    return subprocess.run([sys.executable, file], capture_output=True, text=True, check=False)


@pytest.mark.parametrize(("name", "package"), [("pipeline", "node"), ("contracts", "node"), ("consensus", "netsim")])
def test_script_may_have_the_name_of_a_package(name, package, tmp_path):
    done = run_script(tmp_path / f"{name}.py", package)
    assert (done.stdout, done.stderr) == ("True\n", "")


def test_module_that_hides_a_package_is_named(tmp_path):
    (tmp_path / "pipeline.py").touch()
    errors = run_script(tmp_path / "main.py", "node").stderr
    assert f"{tmp_path}/pipeline.py hides Lucid's package `pipeline`: rename it" in errors


def test_advice_needs_no_pip(monkeypatch):
    monkeypatch.setitem(sys.modules, "pip", None)
    assert shlex.split(pip_install_command("pillow")) == ["uv", "pip", "install", "--python", sys.executable, "pillow"]
