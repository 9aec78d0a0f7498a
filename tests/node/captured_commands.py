"""Runs a command in this process and captures its output without a fixture."""

import contextlib
import io
import json
from typing import Any

from node.cli import main


def typed(*words: str) -> tuple[int, dict[str, Any], str]:
    """Run a command and return its exit code, JSON output and stderr."""
    out, err = io.StringIO(), io.StringIO()
    with contextlib.redirect_stdout(out), contextlib.redirect_stderr(err):
        code = main([*words, "--json"])
    return code, json.loads(out.getvalue().splitlines()[-1]) if out.getvalue() else {}, err.getvalue()
