"""Builds a release from a checkout: Lucid's own wheel, and the wheels of all locked dependencies for each platform.

Dependencies are downloaded as wheels, also for other architectures. One without a wheel is built if the platform is
this machine's, and reported otherwise.
"""

import re
import subprocess
import tomllib
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from hashlib import file_digest
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final
from zipfile import ZipFile

from packaging.markers import Marker

from node.appliance.release_info import Wheelhouse, current_platform, platform_of
from node.exits import UnavailableError, UsageError
from pipeline import durable
from pipeline.programs import python_command

GLIBC: Final = ("2_36", "2_34", "2_28", "2_17", "2_12", "2_5")
"""The glibc versions of the manylinux wheels that Debian 12 and Ubuntu 24.04 can load."""
AT_ONCE: Final = 8
VIEWER_IN_WHEEL: Final = "node/sharing/page/viewer.html"
AUDITOR_PAGE_IN_WHEEL: Final = "pipeline/proofs/page/verify.html"
CHECKER_IN_WHEEL: Final = "pipeline/proofs/lucid_check.py"
_PIP: Final = tuple(python_command("pip", "--disable-pip-version-check", "--no-input", "-q"))


def version_of(checkout: Path) -> str:
    """Return the version of a checkout. Raises UsageError if the directory is not one."""
    try:
        table = tomllib.loads((checkout / "pyproject.toml").read_text(encoding="utf-8"))["project"]
        return str(table["version"]) if table["name"] == "lucid-node" else _no_checkout(checkout)
    except (OSError, KeyError):
        return _no_checkout(checkout)


def _no_checkout(folder: Path) -> str:
    raise UsageError(f"{folder} is not a checkout of Lucid: build a release with ./lucid release in a checkout")


def pins(lock: Path, python: str = "3.11") -> dict[str, frozenset[str]]:
    """Return each pin of a lock file that a Python version needs, as NAME==VERSION with the SHA-256 of its files."""
    text = lock.read_text(encoding="utf-8").replace("\\\n", " ")
    environment = {"python_version": python, "python_full_version": f"{python}.0"}
    pins = re.findall(r"^([a-z0-9][\w.-]*==[^\s;]+)(?: ;(.*?))? +(--hash=.*)$", text, re.MULTILINE)
    return {
        pin: frozenset(re.findall(r"--hash=sha256:([0-9a-f]{64})", hashes))
        for pin, marker, hashes in pins
        if not marker or Marker(marker).evaluate(environment)
    }


def this_checkout() -> Path:
    """Return the directory that this code runs from."""
    return Path(__file__).parents[2]


def wheel_cache(checkout: Path) -> Path:
    """Return the directory in which a checkout keeps wheels between builds."""
    cache = checkout / ".run" / "wheels"
    cache.mkdir(parents=True, exist_ok=True)
    return cache


def own_wheel(checkout: Path, into: Path) -> Path:
    """Build Lucid's own wheel. Raises UnavailableError."""
    into.mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory(prefix=".", dir=into) as staging:  # another build may be reading the previous wheel
        if reason := _pip("wheel", "--no-deps", "--no-build-isolation", "-w", staging, str(checkout)):
            raise UnavailableError(f"cannot build Lucid's wheel: {reason}")
        built = next(Path(staging).glob("*.whl"))
        wheel = into / built.name
        durable.sync(built)
        durable.rename(built, wheel)
    for old in set(into.glob("lucid_node-*.whl")) - {wheel}:
        old.unlink(missing_ok=True)
    return wheel


def extract_page(wheel: Path, name: str, file: Path) -> Path:
    """Copy a page or the checker out of Lucid's wheel, so that both have the same bytes. Raises UnavailableError."""
    with ZipFile(wheel) as archive:
        if name not in archive.namelist():
            raise UnavailableError(f"{wheel.name} does not contain {name}: restore it in the checkout")
        durable.write(file, archive.read(name))
    return file


def wheelhouse(
    lock: Path, python: str, machine: str, folder: Path, progress: Callable[[int, int], None] = lambda _done, _all: None
) -> list[Path]:
    """Return the wheels of all locked dependencies for a platform, cached in `folder`. Raises UnavailableError."""
    folder.mkdir(parents=True, exist_ok=True)
    wanted = pins(lock, python)
    known = {_digest(file): file for file in folder.glob("*.whl")}
    wheels = {pin: known[hashed] for pin, hashes in wanted.items() for hashed in hashes if hashed in known}
    missing = [pin for pin in wanted if pin not in wheels]
    refused = dict[str, str]()
    with ThreadPoolExecutor(AT_ONCE) as pool:
        fetched = pool.map(lambda pin: _fetch(pin, wanted[pin], python, machine, folder), missing)
        for done, (pin, (file, why)) in enumerate(zip(missing, fetched, strict=True), 1):
            progress(len(wheels) + done, len(wanted))
            if file is None:
                refused[pin] = why
            else:
                wheels[pin] = file
    if refused:
        names = ", ".join(refused)
        raise UnavailableError(
            f"there is no wheel of {names} for {machine} and Python {python}: {next(iter(refused.values()))}"
        )
    return [wheels[pin] for pin in wanted]


def to_wheelhouses(houses: Mapping[str, Sequence[Path]]) -> tuple[Wheelhouse, ...]:
    """Convert the wheels of each platform to the form in which a release lists them."""
    return tuple(Wheelhouse(platform, tuple(sorted(file.name for file in files))) for platform, files in houses.items())


def _fetch(pin: str, hashes: frozenset[str], python: str, machine: str, folder: Path) -> tuple[Path | None, str]:
    """Download or build the wheel of one locked dependency. Return it, or None and the reason."""
    platforms = [f"--platform=manylinux_{glibc}_{machine}" for glibc in GLIBC] + [
        f"--platform=manylinux{glibc}_{machine}" for glibc in ("2014", "2010", "1")
    ]
    hash_options = " ".join(f"--hash=sha256:{hashed}" for hashed in sorted(hashes))
    with TemporaryDirectory(prefix=f".{pin}-", dir=folder) as scratch:
        lock = Path(scratch, "pin")
        lock.write_text(f"{pin} {hash_options}\n", encoding="utf-8")
        common = ("--no-deps", "--require-hashes", "-r", str(lock))
        why = _pip("download", "--only-binary=:all:", *platforms, f"--python-version={python}", "-d", scratch, *common)
        if why and platform_of(python, machine) == current_platform():
            why = _pip("wheel", "-w", scratch, *common)
        wheel = next(Path(scratch).glob("*.whl"), None)
        return (None if wheel is None else wheel.replace(folder / wheel.name)), why


def _pip(*words: str) -> str:
    """Run pip; return an empty string on success, else its last error line."""
    done = subprocess.run([*_PIP, *words], capture_output=True, text=True, check=False, stdin=subprocess.DEVNULL)
    error_lines = [line for line in done.stderr.splitlines() if line.startswith("ERROR")] or done.stderr.splitlines()
    return (
        "" if done.returncode == 0 else (error_lines[-1] if error_lines else f"pip exited with code {done.returncode}")
    )


def _digest(file: Path) -> str:
    with file.open("rb") as data:
        return file_digest(data, "sha256").hexdigest()
