"""`python -m tools.complexity`: list the functions of the source whose cyclomatic complexity is too high.

radon counts boolean operators, comprehensions and assertions, which ruff's C901 leaves out.
"""

import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from radon.visitors import ComplexityVisitor, Function

ROOT: Final = Path(__file__).parent.parent
PACKAGES: Final = ("consensus", "pipeline", "node", "netsim")
COMPLEXITY_MAX: Final = 20


def too_complex(source: str) -> list[Function]:
    """Return the functions, methods and nested functions of a module that exceed the limit."""
    module = ComplexityVisitor.from_code(source)
    functions = [*module.functions, *(method for owner in module.classes for method in owner.methods)]
    return [function for function in _with_closures(functions) if function.complexity > COMPLEXITY_MAX]


def _with_closures(functions: Iterable[Function]) -> Iterator[Function]:
    for function in functions:
        yield function
        yield from _with_closures(function.closures)


def main() -> int:
    """Print each function above the limit, and return 1 if there is one."""
    lines = [
        f"{path.relative_to(ROOT)}:{function.lineno}: {function.name} has a complexity of {function.complexity}, "
        f"above {COMPLEXITY_MAX}: split it by responsibility"
        for package in PACKAGES
        for path in sorted((ROOT / package).rglob("*.py"))
        for function in too_complex(path.read_text())
    ]
    for line in lines:
        print(line)
    return 1 if lines else 0


if __name__ == "__main__":
    sys.exit(main())
