"""The programs of docs/internals/formats/chain.md, as that page prints them."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[1]
PAGE = (ROOT / "docs/internals/formats/chain.md").read_text()


def write_program(name: str, folder: Path) -> str:
    """Write a program into a directory, and return its path."""
    (text,) = re.findall(rf'```python\n("""{name} .*?)```', PAGE, re.S)
    assert not re.search(r"(from|import) (consensus|contracts|netsim|node|pipeline)\b", text)
    (folder / name).write_text(text)
    return str(folder / name)
