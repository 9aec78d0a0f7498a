"""Keeps the module paths of earlier releases importable, for programs that were written against them."""

import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec
from importlib.util import find_spec
from types import CodeType, ModuleType
from typing import Any, cast

from consensus.moved_modules import MOVED, REMOVED_PACKAGES


class _AliasFinder:
    """Resolves an old module name to the same module object as the current name.

    It does not inherit from importlib.abc, whose imports would slow down the start of every process.
    """

    def find_spec(
        self,
        fullname: str,
        path: Sequence[str] | None,  # noqa: ARG002
        target: ModuleType | None = None,  # noqa: ARG002
    ) -> ModuleSpec | None:
        if fullname in REMOVED_PACKAGES:
            # Not an alias of the new package: its modules would then be loaded a second time under the old path.
            return ModuleSpec(fullname, None, is_package=True)
        if fullname not in MOVED:
            return None
        spec = find_spec(MOVED[fullname])
        return ModuleSpec(fullname, cast(Any, self), origin=None if spec is None else spec.origin)

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        module = import_module(MOVED[spec.name])
        spec.loader_state = module.__spec__
        return module

    def exec_module(self, module: ModuleType) -> None:
        # The module has already run. Restore its spec, which the import system replaced with that of the old name.
        module.__spec__ = module.__spec__.loader_state  # type: ignore[union-attr]

    def get_code(self, fullname: str) -> CodeType | None:
        """Return the module's code, for `python -m OLD.NAME`."""
        spec: Any = find_spec(MOVED[fullname])
        code: CodeType | None = spec.loader.get_code(spec.name)
        return code


def install() -> None:
    """Add the finder to the import system, once. It comes last, so a real module always takes precedence."""
    if not any(isinstance(finder, _AliasFinder) for finder in sys.meta_path):
        sys.meta_path.append(_AliasFinder())
