"""Fixtures for the simulator's tests."""

import os
import sys

import pytest


@pytest.fixture
def without_matplotlib(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> None:
    """Hide matplotlib from this process and its children: a report's PNG files take longer than a short simulation."""
    directory = tmp_path_factory.mktemp("modules")
    (directory / "matplotlib.py").write_text("raise ModuleNotFoundError(__name__)\n")
    monkeypatch.setenv("PYTHONPATH", str(directory), prepend=os.pathsep)
    monkeypatch.setitem(sys.modules, "matplotlib", None)
