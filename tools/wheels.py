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

ROOT: Final = Path(__file__).parent.parent
PYTHONS: Final = ("3.11", "3.12")
"""The versions in Debian 12 and Ubuntu 24.04."""


def pins(lock: str) -> dict[str, str]:
    """Return the version of each package in the text of a lock file, by name."""
    return dict(re.findall(r"^([a-z0-9][a-z0-9._-]*)==([^\s;\\]+)", lock, flags=re.MULTILINE))


def digest(lock: str) -> str:
    """Return the SHA-256 of a lock file's sorted pins in hex, so that changed comments or hashes need no new check."""
    return hashlib.sha256(
        "\n".join(f"{name}=={version}" for name, version in sorted(pins(lock).items())).encode()
    ).hexdigest()


def recorded() -> dict[str, object]:
    """Return the result recorded in pyproject.toml: `pins` (a digest) and `missing` (sorted names)."""
    table: dict[str, object] = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["lucid"]["wheels"]
    return table


def lacks_wheel(name: str, version: str, folder: Path) -> bool:
    """Return whether the index has no wheel of this release for aarch64 with glibc 2.28 or newer."""
    platforms = [f"--platform=manylinux{tag}_aarch64" for tag in ("_2_28", "_2_17", "2014")]
    for python in PYTHONS:
        command = [
            sys.executable,
            "-m",
            "pip",
            "download",
            "-q",
            "--disable-pip-version-check",
            "--no-deps",
            "--only-binary=:all:",
        ]
        command += [*platforms, f"--python-version={python}", f"--dest={folder}", f"{name}=={version}"]
        if subprocess.run(command, check=False, stdin=subprocess.DEVNULL, capture_output=True).returncode:
            return True
    return False


def main() -> int:
    """Print the result and compare it with the recorded one. Return 1 if the record must be updated."""
    lock = (ROOT / "requirements.lock").read_text()
    with tempfile.TemporaryDirectory(prefix="lucid-wheels-") as folder:
        missing = [name for name, version in sorted(pins(lock).items()) if lacks_wheel(name, version, Path(folder))]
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
