"""The build backend: hatchling, with a hook that puts the built manual and the changelog in the wheel."""

import os
import shutil
import sys
import tempfile
from pathlib import Path
from typing import Any, Final

import hatchling.build
from hatchling.build import *  # noqa: F403 - a backend is a module with all of these hooks
from hatchling.builders.hooks.plugin.interface import BuildHookInterface

_HERE: Final = Path(__file__).parent


def get_requires_for_build_wheel(config_settings: dict[str, Any] | None = None) -> list[str]:
    """Add Sphinx to what a wheel's build needs. hatchling's own setting would also apply to editable installations."""
    lines = (_HERE / "requirements.in").read_text(encoding="utf-8").splitlines()
    return [*hatchling.build.get_requires_for_build_wheel(config_settings), *(line for line in lines if line[0] != "#")]


class ManualHook(BuildHookInterface):  # type: ignore[type-arg]
    """The hook that builds the manual for a wheel."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        self._scratch = None
        if version == "editable":
            return
        sys.path.insert(0, self.root)  # hatchling loads this file by its path
        from tools.manual.build import OUTPUT, build_manual

        self._scratch = None if os.access(self.root, os.W_OK) else Path(tempfile.mkdtemp())
        output = OUTPUT if self._scratch is None else self._scratch / OUTPUT.name
        build_manual(output)
        build_data["force_include"] |= {str(output): "node/manual/html", "CHANGELOG.md": "node/manual/CHANGELOG.md"}

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        if self._scratch is not None:
            shutil.rmtree(self._scratch)
