"""Fixtures for the simulator's tests."""

import math
import os
import sys

import pytest

from netsim.results import live


@pytest.fixture
def without_png(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> None:
    """Hide Pillow from this process and its children: a report's PNG files take as long as a short simulation."""
    directory = tmp_path_factory.mktemp("modules")
    (directory / "PIL.py").write_text("raise ModuleNotFoundError(__name__)\n")
    monkeypatch.setenv("PYTHONPATH", str(directory), prepend=os.pathsep)
    monkeypatch.setitem(sys.modules, "PIL", None)


@pytest.fixture(autouse=True)
def without_progress_lines(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep a run in this process from printing its progress, however long a busy machine takes."""
    monkeypatch.setattr(live, "LOG_EVERY_S", math.inf)
