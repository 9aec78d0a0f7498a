"""Loader for the vectors in this directory. README.md describes each vector and its origin."""

import json
from pathlib import Path
from typing import Any, Final

FOLDER: Final = Path(__file__).parent


def vector(name: str) -> Any:
    """Return the content of a vector file, in which bytes are lowercase hex."""
    return json.loads((FOLDER / f"{name}.json").read_text())
