"""The system packages that Lucid uses: which are missing, and the command that installs them on this system."""

import ctypes
import shutil
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Final

_LANGUAGE: Final = "tesseract-ocr-"


@dataclass(frozen=True, slots=True)
class SystemPackage:
    """A row of system_packages.txt, which describes the columns."""

    debian: str
    need: str
    dnf: str
    pacman: str
    provides: str = ""

    def is_missing(self) -> bool:
        """Return whether the package's program or library cannot be found."""
        if ".so." not in self.provides:
            return bool(self.provides) and shutil.which(self.provides) is None
        try:
            ctypes.CDLL(self.provides)
        except OSError:
            return True
        return False


@cache
def _listed() -> dict[str, SystemPackage]:
    lines = Path(__file__).with_suffix(".txt").read_text(encoding="utf-8").splitlines()
    rows = [SystemPackage(*line.split()) for line in lines if not line.startswith("#")]
    return {row.debian: row for row in rows}


def packages_with_need(need: str) -> list[SystemPackage]:
    """Return the `required`, `recommended` or `suggested` packages."""
    return [package for package in _listed().values() if package.need == need]


def _find(name: str) -> SystemPackage:
    """Return a package by its Debian name. One that is not listed has the same name everywhere."""
    if name.startswith(_LANGUAGE):
        code = name.removeprefix(_LANGUAGE).replace("-", "_")
        return SystemPackage(name, "other", f"tesseract-langpack-{code}", f"tesseract-data-{code}")
    return _listed().get(name) or SystemPackage(name, "other", name, name)


def install_command(names: str) -> str:
    """Return the command that installs packages here, given their Debian names separated by spaces."""
    if shutil.which("apt-get") is None:
        packages = [_find(name) for name in names.split()]
        if shutil.which("dnf"):
            return f"dnf install {' '.join(package.dnf for package in packages)}"
        if shutil.which("pacman"):
            return f"pacman -S {' '.join(package.pacman for package in packages)}"
    if names == "tor":
        return "lucid-node install-tor"  # apt alone would also start a system tor
    return f"apt-get install {names}"


def missing_packages(names: str) -> str:
    """Return those of some listed packages that are missing. Both are Debian names separated by spaces."""
    return " ".join(name for name in names.split() if _find(name).is_missing())


def not_installed(what: str, names: str) -> str:
    """Return the message for a missing program or library, with the command that installs it."""
    return f"{what} is not installed: {install_command(names)}"


def missing_program(*needed: tuple[str, str]) -> str:
    """Return the message for the first missing one of some programs, each with its package; empty if none is."""
    missing = ((program, names) for program, names in needed if shutil.which(program) is None)
    return next((not_installed(Path(program).name, names) for program, names in missing), "")
