"""Write the generated pages of the manual: `python -m tools.reference [--check]`.

Each generator is a module of this package with a function `pages()` that returns the text of its pages by their
paths from the project root.
"""

import argparse
import pkgutil
import sys
from collections.abc import Sequence
from importlib import import_module
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[2]


def generate() -> dict[str, str]:
    """Return the pages of all generators."""
    pages: dict[str, str] = {}
    for module in pkgutil.iter_modules([str(Path(__file__).parent)]):
        if not module.name.startswith("_"):
            pages |= import_module(f"tools.reference.{module.name}").pages()
    return pages


def main(argv: Sequence[str] | None = None, root: Path = ROOT) -> int:
    """Update the pages that are out of date, or with --check list them and return 1."""
    parser = argparse.ArgumentParser(prog="python -m tools.reference", description="Write the generated manual pages.")
    parser.add_argument("--check", action="store_true", help="write nothing; exit with 1 if a page is out of date")
    is_check = parser.parse_args(argv).check
    code = 0
    for name, text in generate().items():
        file = root / name
        if file.exists() and file.read_text(encoding="utf-8") == text:
            continue
        if is_check:
            print(f"{name} is out of date: run `./lucid docs`")
            code = 1
        else:
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text, encoding="utf-8")
            print(f"Wrote {name}.")
    return code


if __name__ == "__main__":
    sys.exit(main())
