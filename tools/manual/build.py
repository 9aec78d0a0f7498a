"""Runs Sphinx, with warnings as errors: `python -m tools.manual.build`. This file needs only the standard library."""

import fcntl
import hashlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
from importlib.util import find_spec
from pathlib import Path
from typing import Final

HERE: Final = Path(__file__).parent
ROOT: Final = HERE.parents[1]
OUTPUT: Final = ROOT / "build" / "manual"
FIRST_PAGE: Final = "docs/README.md"
_LINK: Final = re.compile(r"\]\(([^)#:]+\.(?:md|png|svg))[)#]")
_STAMP: Final = "sources.sha256"


def source_files(root: Path = ROOT) -> list[Path]:
    """Return the pages and pictures to which links lead from the first page. Someone's own notes are not among them."""
    found = set[Path]()
    pending = [root / FIRST_PAGE]
    while pending:
        file = pending.pop()
        if file in found or not file.is_file():  # Sphinx reports the link to a missing file
            continue
        found.add(file)
        if file.suffix == ".md":
            targets = _LINK.findall(file.read_text(encoding="utf-8"))
            pending += [Path(os.path.normpath(file.parent / target)) for target in targets]
    return sorted(found)


def build_manual(output: Path = OUTPUT) -> None:
    """Build the pages, unless they are up to date. Raises CalledProcessError, and then keeps the earlier ones."""
    output.parent.mkdir(parents=True, exist_ok=True)
    with (HERE / "conf.py").open("rb") as lock:  # tests and packages may build at the same time
        fcntl.flock(lock, fcntl.LOCK_EX)
        digest, stamp = _digest(), output / _STAMP
        if stamp.exists() and stamp.read_text(encoding="ascii") == digest:
            return
        with tempfile.TemporaryDirectory(prefix=".manual-", dir=output.parent) as scratch:
            pages = Path(scratch, "pages")
            options = ["-q", "-W", "--keep-going", "-b", "html", "-c", HERE, "-d", Path(scratch, "trees")]
            subprocess.run([_sphinx_python(), "-m", "sphinx", *options, ROOT, pages], check=True, cwd=ROOT)
            (pages / _STAMP).write_text(digest, encoding="ascii")
            shutil.rmtree(output, ignore_errors=True)  # a page that was removed must not stay
            pages.rename(output)


def _digest() -> str:
    digest = hashlib.sha256()
    settings = sorted(file for file in HERE.rglob("*") if file.is_file() and file.suffix != ".pyc")
    for file in (*source_files(), *settings, ROOT / "pyproject.toml"):
        digest.update(bytes(file.relative_to(ROOT)) + b"\0" + hashlib.sha256(file.read_bytes()).digest())
    return digest.hexdigest()


def _sphinx_python() -> str:
    """Return this interpreter if it has Sphinx, as in pip's build environment, or else the one from ./lucid."""
    if find_spec("sphinx") and find_spec("myst_parser"):
        return sys.executable
    subprocess.run([ROOT / "lucid", "setup", "manual"], check=True)
    return str(ROOT / ".venv" / "manual" / "bin" / "python")


def main() -> int:
    """Build the checkout's manual, and return the exit code."""
    try:
        build_manual()
    except subprocess.CalledProcessError:
        print("The manual could not be built: see the messages above.", file=sys.stderr)
        return 1
    print(f"The manual is in {OUTPUT}: `lucid-node open --manual` shows it.")
    return 0


if __name__ == "__main__":
    sys.exit(main())
