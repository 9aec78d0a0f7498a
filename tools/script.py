"""What the Python parts of `./lucid` share. They run before .venv exists, so they import only the standard library."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Any, Final, NoReturn

ROOT: Final = Path(__file__).parent.parent
VENV: Final = ROOT / ".venv"
PYTHON: Final = VENV / "bin" / "python"
RUN: Final = ROOT / ".run"
LOG: Final = RUN / "setup.log"
FAILED: Final = 1
USAGE: Final = 2
UNAVAILABLE: Final = 3


def report(message: str) -> None:
    """Print a message in the same form as the shell script."""
    print(f"lucid: {message}", file=sys.stderr, flush=True)


def fail(code: int, message: str) -> NoReturn:
    """Print a message and exit with the given code."""
    report(message)
    sys.exit(code)


def succeeds(*command: str | Path, **options: Any) -> bool:
    """Run a command with its output in the log, and return whether it has succeeded."""
    RUN.mkdir(mode=0o700, exist_ok=True)
    with LOG.open("ab") as log:
        try:
            done = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, check=False, **options)
        except OSError as error:
            log.write(os.fsencode(f"{error}\n"))
            return False
    return done.returncode == 0


def fail_with_log(message: str) -> NoReturn:
    """Print the end of the log and a message, and exit."""
    print(*LOG.read_text(encoding="utf-8", errors="replace").splitlines()[-15:], sep="\n", file=sys.stderr)
    fail(UNAVAILABLE, f"{message}; the lines above are the end of {LOG}")
