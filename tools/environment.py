"""Creates .venv with the locked Python packages, and keeps it up to date."""

import fcntl
import hashlib
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from tools.script import PYTHON, ROOT, RUN, VENV, fail_with_log, report, succeeds

STAMP: Final = VENV / "lucid-stamp"
LOCKS: Final = {"run": "requirements.lock", "dev": "requirements-dev.lock"}
"""The lock file of each kind of environment. The development packages only add to the others."""


class Stamp(NamedTuple):
    """What .venv was made from. All of it is empty if .venv is incomplete or its Python is gone."""

    kind: str = ""
    locks: str = ""
    project: str = ""
    """If only pyproject.toml has changed, only the project's own installation is repeated."""


def checksum(*parts: bytes) -> str:
    """Return a digest as sha256sum prints it, which is the form in all stamps."""
    return f"{hashlib.sha256(b''.join(parts)).hexdigest()}  -"


def _wanted(kind: str) -> Stamp:
    """Return the stamp of a current environment. It depends on its location, because its scripts contain that."""
    paths = os.fsencode(f"{ROOT}\n{os.path.realpath(PYTHON)}\n")
    locks = checksum(paths, *((ROOT / lock).read_bytes() for lock in LOCKS.values()))
    return Stamp(kind, locks, checksum((ROOT / "pyproject.toml").read_bytes()))


def _made() -> Stamp:
    try:
        lines = STAMP.read_text(encoding="utf-8").splitlines()
    except OSError:
        return Stamp()
    return Stamp(*lines) if len(lines) == len(Stamp._fields) and os.access(PYTHON, os.X_OK) else Stamp()


def _runs_on(base: str) -> bool:
    """Return whether .venv uses an interpreter, which may be named by a launcher such as pyenv's."""
    command = [base, "-c", "import os, sys; print(os.path.realpath(sys.executable))"]
    try:
        real = subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()
    except OSError:
        return False
    return real == os.path.realpath(PYTHON)


def is_ready(kind: str) -> bool:
    """Return whether .venv has the project and the packages of a kind of environment."""
    made, chosen = _made(), os.environ.get("LUCID_PYTHON")
    return made.kind in {kind, "dev"} and made == _wanted(made.kind) and (not chosen or _runs_on(chosen))


@contextmanager
def exclusively() -> Iterator[None]:
    """Wait for other runs, which would corrupt .venv. The second one then finds it ready."""
    with (RUN / "setup.lock").open("wb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def create_environment(kind: str, base: str) -> None:
    """Make .venv ready, with the interpreter `base`, or exit."""
    if is_ready(kind):
        return
    made = _made()
    if not made.kind or made.locks != _wanted(kind).locks or not _runs_on(base):
        if VENV.exists():
            report("the environment in .venv is incomplete or out of date: rebuilding it")
        report(f"creating the environment in .venv with {base}")
        create_venv(base, VENV)
        made = Stamp()
    wanted = _wanted("dev" if made.kind == "dev" else kind)
    if made.kind != wanted.kind:  # a failure to add the development packages leaves an installed Lucid working
        install_locked(PYTHON, LOCKS[wanted.kind])
    if made.project != wanted.project:
        STAMP.unlink(missing_ok=True)  # the environment counts as incomplete until the new stamp is written
        if not _pip(PYTHON, "--no-deps", "--no-build-isolation", "-e", ROOT):
            fail_with_log("pip could not install the project itself")
    (staged := STAMP.with_suffix(".new")).write_text("".join(f"{line}\n" for line in wanted), encoding="utf-8")
    staged.replace(STAMP)
    report("the environment is ready")


def create_venv(base: str | Path, folder: Path) -> None:
    """Replace a directory with an empty virtual environment, or exit."""
    remove(folder)
    if not succeeds(base, "-m", "venv", folder):
        fail_with_log(f"{base} could not create {folder}")


def remove(path: Path) -> None:
    """Remove a directory, a file or a link, if it exists. Raises OSError."""
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def install_locked(python: Path, lock: str) -> None:
    """Install the packages of a lock file for an interpreter, or exit."""
    count = len(re.findall(r"^[a-z0-9].*==", (ROOT / lock).read_text(encoding="utf-8"), re.MULTILINE))
    report(f"installing the {count} Python packages of {lock}")
    remove(VENV / "compiled")
    arguments = "--require-hashes", "--no-deps", "-r", ROOT / lock
    if not (_install_with_uv(python, *arguments) or _pip(python, *arguments)):
        fail_with_log(f"pip could not install the packages of {ROOT / lock}")
    # trio-typing, which multiaddr requires, has stubs for trio 0.20 that would hide trio's own from type checkers.
    for stubs in VENV.glob("lib/python3.*/site-packages/trio-stubs"):
        remove(stubs)


def _pip(python: Path, *arguments: str | Path) -> bool:
    quiet = "-q", "--no-input", "--no-cache-dir", "--disable-pip-version-check"
    return succeeds(python, "-m", "pip", "install", *quiet, *arguments)


def _install_with_uv(python: Path, *arguments: str | Path) -> bool:
    """Try uv, which is several times faster and checks the same hashes. It reads none of pip's settings itself."""
    folder = VENV / "uv"
    uv, own_lock = folder / "bin" / "uv", ROOT / "tools" / "uv.lock"
    if not uv.exists() and not _pip(
        PYTHON, "--require-hashes", "--only-binary", ":all:", "--target", folder, "-r", own_lock
    ):
        return False
    settings = subprocess.run([PYTHON, "-m", "pip", "config", "list"], capture_output=True, text=True, check=False)
    if settings.returncode or ".no-index=" in settings.stdout or ".proxy=" in settings.stdout:
        return False
    # Its temporary cache is in .venv, so that it can link the files instead of copying them.
    environment = os.environ | {"TMPDIR": str(folder)}
    configured = re.findall(r"^[a-z]*\.index-url='(.*)'$", settings.stdout, re.MULTILINE)
    if index := os.environ.get("PIP_INDEX_URL") or next(reversed(configured), ""):
        environment["UV_DEFAULT_INDEX"] = index
    options = "-q", "--no-config", "--no-cache", "--system-certs", "--python", python
    return succeeds(uv, "pip", "install", *options, *arguments, env=environment)
