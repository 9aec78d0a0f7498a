"""A fixture that runs commands in several data directories, chosen by name."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from node.cli import main

Typed = Callable[..., tuple[int, dict[str, Any], str]]


@pytest.fixture
def typed_in(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Typed:
    """A function that runs a command with --json in a named data directory and returns (code, JSON, stderr)."""

    def type_it(home: str, *words: str | Path) -> tuple[int, dict[str, Any], str]:
        capsys.readouterr()
        code = main(["--home", str(tmp_path / home), "--json", *map(str, words)])
        output = capsys.readouterr()
        return code, json.loads(output.out.splitlines()[-1]) if output.out else {}, output.err

    for name in ("a", "b"):
        assert type_it(name, "init", "--insecure-plaintext-keys")[0] == 0
    return type_it
