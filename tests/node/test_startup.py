"""Imports at start-up are exempt from garbage collection, and nothing else changes for the collector."""

import gc
import sys
from types import ModuleType

import pytest

from node.startup import permanent_imports


@pytest.mark.parametrize("imports", [False, True])
def test_only_a_block_that_imports_exempts_objects(imports, monkeypatch):
    frozen = []
    monkeypatch.setattr(gc, "freeze", lambda: frozen.append(True))
    with permanent_imports():
        assert not gc.isenabled()
        if imports:
            monkeypatch.setitem(sys.modules, "newly_imported", ModuleType("newly_imported"))
    assert gc.isenabled()
    assert len(frozen) == imports


def test_collector_resumes_after_a_failed_import():
    with pytest.raises(ImportError), permanent_imports():
        __import__("no_such_module")
    assert gc.isenabled()
