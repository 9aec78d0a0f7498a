"""`python -m tools.wheels`: query the package index for pinned dependencies that have no aarch64 wheel.

An ARM appliance has no compiler, so such a dependency would have to be built elsewhere. The last result is recorded in
pyproject.toml under `tool.lucid.wheels`, with a digest of the pins that were checked. A unit test fails when the digest
is out of date.
"""

import hashlib
import re
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path
from typing import Final

from node.updates import build
from node.updates.debian import PYTHONS
from pipeline.programs import python_command

ROOT: Final = Path(__file__).parent.parent


def pins(lock: str) -> list[tuple[str, str]]:
    """Return the names and versions in the text of a lock file. A package's version may depend on Python's."""
    return re.findall(r"^([a-z0-9][a-z0-9._-]*)==([^\s;\\]+)", lock, flags=re.MULTILINE)


def digest(lock: str) -> str:
    """Return the SHA-256 of a lock file's sorted pins in hex, so that changed comments or hashes need no new check."""
    return hashlib.sha256("\n".join(f"{name}=={version}" for name, version in sorted(pins(lock))).encode()).hexdigest()


def recorded() -> dict[str, object]:
    """Return the result recorded in pyproject.toml: `pins` (a digest) and `missing` (sorted names)."""
    table: dict[str, object] = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["lucid"]["wheels"]
    return table


def lacks_wheel(pin: str, python: str, folder: Path) -> bool:
    """Return whether the index has no wheel of NAME==VERSION for this Python on aarch64."""
    platforms = [f"--platform=manylinux_{glibc}_aarch64" for glibc in build.GLIBC]
    command = python_command("pip", "download", "-q", "--disable-pip-version-check", "--no-deps", "--only-binary=:all:")
    command += [*platforms, "--platform=manylinux2014_aarch64", f"--python-version={python}", f"--dest={folder}", pin]
    return bool(subprocess.run(command, check=False, stdin=subprocess.DEVNULL, capture_output=True).returncode)


def main() -> int:
    """Print the result and compare it with the recorded one. Return 1 if the record must be updated."""
    lock = (ROOT / "requirements.lock").read_text()
    with tempfile.TemporaryDirectory(prefix="lucid-wheels-") as folder:
        needed = [(pin, python) for python in PYTHONS for pin in build.pins(ROOT / "requirements.lock", python)]
        missing = sorted({pin.partition("==")[0] for pin, python in needed if lacks_wheel(pin, python, Path(folder))})
    record = {"pins": digest(lock), "missing": missing}
    print(f"{len(pins(lock))} packages; without a wheel for aarch64: {', '.join(missing) or 'none'}")
    if record == recorded():
        return 0
    print(
        "the record in pyproject.toml is out of date; replace it with:\n\n[tool.lucid.wheels]\npins = "
        f'"{record["pins"]}"\nmissing = {missing}'
    )
    return 1


if __name__ == "__main__":
    sys.exit(main())
