"""`python -m tests.viewer.lint [--write]`: check the types, the style and the layout of the viewer's sources.

`--write` formats the sources and applies the linter's safe fixes. Exit codes: 0 no findings; 1 findings.
"""

import argparse
import subprocess
import sys

from tests.page.build import NODE
from tests.viewer.build import FOLDER, LIBRARIES


def main() -> int:
    """Run both checks, and return the exit code."""
    parser = argparse.ArgumentParser(prog="python -m tests.viewer.lint", description=__doc__)
    parser.add_argument("--write", action="store_true", help="format the sources and apply safe fixes")
    options = ["--write"] if parser.parse_args().write else []
    checks = (["tsc", "--noEmit"], ["biome", "check", "--error-on-warnings", *options])
    codes = [
        subprocess.run([NODE, LIBRARIES / ".bin" / program, *words], cwd=FOLDER, check=False).returncode
        for program, *words in checks
    ]
    return int(any(codes))


if __name__ == "__main__":
    sys.exit(main())
