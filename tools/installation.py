"""`./lucid install` and `./lucid uninstall`: the links to a checkout, its menu entry and its services."""

import os
import shutil
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from tools.environment import remove
from tools.script import LOG, PYTHON, ROOT, RUN, UNAVAILABLE, USAGE, VENV, fail, report, succeeds

PROGRAMS: Final = ("lucid-netsim", "lucid-node")
UNITS: Final = {
    "service": Path("/etc/systemd/system/lucid-node.service"),
    "access": Path("/etc/systemd/system/lucid-access.service"),
}
"""The unit that each command installs."""


def install(directory: str, *, is_root: bool) -> None:
    """Link the programs into a directory, build the manual, and restart the services that run this checkout."""
    target = _target(directory, is_root=is_root)
    _link_programs(target)
    if not succeeds(target / "lucid-node", "completion", "--install"):
        report(f"shell completion could not be installed: see the end of {LOG}")
    if not succeeds(target / "lucid-node", "open", "--install"):
        report(f"Lucid could not be added to the application menu: see the end of {LOG}")
    if str(target) not in os.environ["PATH"].split(os.pathsep):
        report(f"{target} is not on your PATH; add it, or use the full path: {target / 'lucid-node'}")
    _restart_nodes(is_root=is_root)
    report("building the manual")
    if not succeeds(PYTHON, "-P", "-m", "tools.manual.build"):
        report(f"the manual could not be built, so Lucid shows its Markdown: see the end of {LOG}")
    _offer_supported_tor()


def uninstall(directory: str, packages: str, *, is_root: bool) -> None:
    """Remove what `install` and the set-up have added, apart from Debian's `packages`. Data directories are kept."""
    for command in _own_units():
        if not is_root:
            remedy = f"run sudo {VENV}/bin/lucid-node {command} uninstall, then repeat this command"
            fail(UNAVAILABLE, f"only root can remove the service: {remedy}")
        if _run_node(command, "uninstall", stdout=sys.stderr):
            fail(UNAVAILABLE, "the service could not be removed, so nothing was uninstalled")
    entries = {"open": "the application menu's entry", "completion": "shell completion"} if PYTHON.exists() else {}
    remaining = [entry for command, entry in entries.items() if _run_node(command, "--remove")]
    for link in sorted(_target(directory, is_root=is_root).glob("*")):
        if link.is_symlink() and link.readlink().is_relative_to(VENV / "bin"):
            link.unlink()
            report(f"removed {link}")
    for path in (
        VENV,
        ROOT / "build" / "manual",
        LOG,
        *(RUN / name for name in ("npm", "mongodb", "xpra", "lock", "setup.lock")),
    ):
        remove(path)
    for folder in (RUN, ROOT / "build"):
        with suppress(OSError):  # it has other contents, or does not exist
            folder.rmdir()
    if RUN.exists():
        report(f"recordings made by `./lucid run` remain in {RUN}")
    _report_data_directory(Path(os.environ.get("LUCID_HOME") or os.path.expanduser("~/.lucid")))
    if remaining:
        fail(
            UNAVAILABLE, f"{' and '.join(remaining)} could not be removed: run ./lucid setup, then repeat this command"
        )
    report(f"lucid-node is uninstalled; these Debian packages remain, because other programs may use them: {packages}")


def _report_data_directory(home: Path) -> None:
    if os.path.exists(home / "vault"):
        report(f"your keys and recordings remain in {home}: delete that directory only if you no longer need them")
    if os.path.exists(home / "payrolls" / "treasury"):
        report("its keys may hold USDT or sign for a treasury: first install Lucid again, and run lucid-node leave")


def _target(directory: str, *, is_root: bool) -> Path:
    if directory or is_root:
        return Path(directory or "/usr/local/bin")
    if not os.environ.get("HOME"):
        fail(USAGE, "HOME is not set: specify the directory to install into")
    return Path(os.environ["HOME"], ".local", "bin")


def _link_programs(target: Path) -> None:
    links = [target / program for program in PROGRAMS]
    for link in links:
        if os.path.exists(link) and not link.is_symlink():
            fail(
                UNAVAILABLE,
                f"{link} already exists and was not created by Lucid: remove it or choose another directory",
            )
    try:
        target.mkdir(parents=True, exist_ok=True)
        for link in links:
            link.unlink(missing_ok=True)
            link.symlink_to(VENV / "bin" / link.name)
    except OSError:
        fail(
            UNAVAILABLE, f"{target} is not writable by you: choose another directory, for example ./lucid install ~/bin"
        )
    report(f"linked lucid-node and lucid-netsim in {target} to {ROOT}")


def _own_units() -> dict[str, Path]:
    """Return the units that run this checkout."""
    own = {}
    for command, unit in UNITS.items():
        with suppress(OSError):
            if os.fsencode(f"{VENV}/") in unit.read_bytes():
                own[command] = unit
    return own


def _run_node(*words: str, **streams: Any) -> int:
    streams = {"stdout": subprocess.DEVNULL} | streams
    return subprocess.run([PYTHON, "-P", "-m", "node", *words], check=False, **streams).returncode


def _restart_nodes(*, is_root: bool) -> None:
    """Restart the services, because a running node keeps the code that it started with."""
    units = [unit.name for unit in _own_units().values()]
    if is_root and units:
        subprocess.run([PYTHON, "-P", "-m", "node.access.desktops.unit_upgrade"], check=False)
    active = [unit for unit in units if succeeds("systemctl", "-q", "is-active", unit)]
    for unit in active:
        if is_root and subprocess.run(["systemctl", "try-restart", unit], check=False).returncode == 0:
            report(f"restarted {unit}")
        else:
            report(f"to run this version as a service: sudo systemctl restart {unit}")
    if not active and not _run_node("status", stdin=subprocess.DEVNULL, stderr=subprocess.DEVNULL):
        report("a node is running: to restart it with this version, run lucid-node quit, then lucid-node open")


def _offer_supported_tor() -> None:
    """Ubuntu 24.04's tor is too old for the public network. Recording works without it, so declining is no failure."""
    if not shutil.which("apt-get"):
        return
    code = _run_node("install-tor", stdout=sys.stderr, stdin=None if sys.stderr.isatty() else subprocess.DEVNULL)
    if code in {1, 2}:
        report("Lucid is installed, but cannot use the public Tor network until you run: lucid-node install-tor")
    elif code:
        fail(UNAVAILABLE, "Lucid is installed, but tor could not be upgraded: see the message above")
