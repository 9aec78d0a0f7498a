"""The stored data and the program of earlier releases, unpacked for tests."""

import shutil
import subprocess
import sys
import tarfile
from importlib.metadata import distribution
from pathlib import Path
from typing import Final

import zstandard

from pipeline import linux_calls

_HERE: Final = Path(__file__).parent
_NEED_COINCURVE: Final = ("7bd35fb", "c0da4dcd")
PYTHON_WITH_COINCURVE: Final = _HERE.parent.parent / ".venv/released/bin/python"
"""It has Lucid's libraries, also where this environment's Python has no coincurve."""
_FILTER: Final = getattr(tarfile, "data_filter", None)  # not available in Debian 12's Python
CLOCK_SHIFT: Final = """
import time
of, of_ns, away = time.time, time.time_ns, {away_s}
time.time, time.time_ns = lambda: of() - away, lambda: of_ns() - away * 1_000_000_000
"""
"""A sitecustomize module that sets back the clock of every Python process.

A devnet epoch lasts 20 s, and nodes process empty epochs one by one.
"""
RELEASED_LONG_AGO: Final = """
from node.sessions import clock_floor
clock_floor.RELEASED_MS = 0
"""
"""An addition to that module for this version, which takes a time before its own release for a wrong clock."""
_LINUX_CALLS: Final = """
import fcntl, os, signal
from linux_calls import call_libc
if not hasattr(os, "pidfd_open"):
    os.pidfd_open = lambda pid, flags=0: call_libc("syscall", 434, pid, flags)
    signal.pidfd_send_signal = lambda pidfd, number: call_libc("syscall", 424, pidfd, number, None, 0)
    os.memfd_create = lambda name, flags=1: call_libc("memfd_create", name.encode(), flags)
    os.MFD_CLOEXEC, os.MFD_ALLOW_SEALING, fcntl.F_ADD_SEALS, fcntl.F_SEAL_SHRINK = 1, 2, 1033, 2
"""
"""A sitecustomize module that gives a release what conda's builds of Python lack."""


def unpack_data(release: str, folder: Path) -> None:
    """Extract what a release stored."""
    with (
        (_HERE / f"{release}.tar.zst").open("rb") as packed,
        zstandard.ZstdDecompressor().stream_reader(packed) as plain,
        tarfile.open(fileobj=plain, mode="r|") as archive,
    ):
        archive.extraction_filter = _FILTER
        archive.extractall(folder)


def unpack_program(folder: Path) -> list[str]:
    """Extract the packages of release 7bd35fb, and return the command that runs it.

    They are stored as a `git archive`, so that tests also run in a checkout without history.
    """
    with tarfile.open(_HERE / "7bd35fb-source.tar.xz") as archive:
        archive.extraction_filter = _FILTER
        archive.extractall(folder)
    return _command("7bd35fb", folder)


def check_out_program(release: str, folder: Path, *more_packages: str) -> list[str]:
    """Do the same for a release that is too large to store. This requires the repository's history."""
    folder.mkdir()
    packages = ("consensus", "contracts", "node", "pipeline", *more_packages)
    archive = subprocess.check_output(["git", "archive", release, *packages], cwd=_HERE.parent.parent)
    subprocess.run(["tar", "-x"], input=archive, cwd=folder, check=True)
    return _command(release, folder)


def declare_version(folder: Path, release: str) -> None:
    """Let an extracted release report its own version, instead of the one that is installed in this environment."""
    installed = distribution("lucid-node")
    metadata = installed.read_text("METADATA").replace(f"Version: {installed.version}\n", f"Version: {release}\n", 1)
    (about := folder / f"lucid_node-{release}.dist-info").mkdir()
    (about / "METADATA").write_text(metadata)


def _command(release: str, folder: Path) -> list[str]:
    python = sys.executable
    if release in _NEED_COINCURVE:
        python = str(PYTHON_WITH_COINCURVE)
        declare_version(folder, distribution("lucid-node").version)  # Lucid is not installed there
    shutil.copy(linux_calls.__file__, folder)
    (folder / "sitecustomize.py").write_text(_LINUX_CALLS)
    return ["env", f"PYTHONPATH={folder}", python, "-P", "-m", "node"]
