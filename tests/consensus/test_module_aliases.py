"""Aliases that keep the module paths of earlier releases importable."""

import sys
from importlib import import_module
from importlib.util import find_spec
from typing import Any

import pytest

from consensus.replicas import deposits

OLD = "consensus.beacon"


def test_old_module_name_imports_and_runs_the_renamed_module(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.delitem(sys.modules, OLD, raising=False)
    spec: Any = find_spec(OLD)
    assert spec.loader.get_code(OLD).co_filename == spec.origin == deposits.__file__
    assert import_module(OLD) is deposits
    assert deposits.__spec__ is not None
    assert deposits.__spec__.name == deposits.__name__ == "consensus.replicas.deposits"


def test_removed_package_is_empty_and_its_modules_load_once() -> None:
    assert list(import_module("node.terms").__path__) == []
    assert import_module("node.terms.network_file") is import_module("node.network_spec.network_file")
    with pytest.raises(ModuleNotFoundError):
        import_module("node.terms.no_such_module")
