"""Installation of a recent tor with apt, from the distribution if it has one and else from the Tor Project.

apt itself reports where its files are, so a configuration with another root directory (APT_CONFIG) is respected.
Source: the Tor Project's instructions for its Debian repository; apt.conf(5), sources.list(5).
"""

import os
import platform
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from node.exits import UnavailableError
from node.tor.interface import VERSION_ADVISED, VERSION_PUBLIC, version_number

REPOSITORY: Final = "https://deb.torproject.org/torproject.org"
SIGNING_KEY: Final = "A3C4F0F979CAA22CDBA8F512EE8CBC9E886DDD89"
"""The fingerprint of the key that signs the Tor Project's packages, from its instructions for apt."""
KEYRING_PACKAGE: Final = "deb.torproject.org-keyring"
"""The package that owns the keyring file from then on, and renews the key before it expires."""
_APT_HELPER: Final = "/usr/lib/apt/apt-helper"
_APT_GET: Final = (
    *("env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "-y", "-q"),
    *("-o", "APT::Get::Remove=false", "-o", "DPkg::Lock::Timeout=120", "-o", "Dpkg::Options::=--force-confold"),
)
_UNATTENDED_UPGRADES: Final = b'Unattended-Upgrade::Origins-Pattern { "origin=TorProject"; };\n'


def installed_version() -> str | None:
    """Return the version of the tor on the PATH, or None if there is none that works."""
    with suppress(UnavailableError):
        if match := re.search(r"Tor version (\d+(?:\.\d+)+)", _run("tor", "--version").decode(errors="replace")):
            return match[1]
    return None


def is_supported(version: str | None) -> bool:
    """Return whether Lucid accepts this version of tor on the public network."""
    return version_number(version or "") >= VERSION_PUBLIC


def is_advised(version: str | None) -> bool:
    """Return whether this version of tor has the security fixes that Lucid knows of."""
    return version_number(version or "") >= VERSION_ADVISED


def check_apt() -> None:
    """Raise UnavailableError if this system does not install packages with apt."""
    if shutil.which("apt-get") is None:
        raise UnavailableError(
            "this system has no apt: install a current tor with its own package manager, such as dnf or pacman"
        )


def install(report: Callable[[str], None]) -> bool:
    """Install a current tor, and return whether the Tor Project's repository was added. Raises UnavailableError.

    If that repository fails, a supported version from the distribution is still better than an unusable tor.
    """
    before = installed_version()
    _run_as_root("true")
    report("Updating the package lists …")
    with suppress(UnavailableError):  # one unreachable source of other software must not prevent the rest
        _run_as_root(*_APT_GET, "update")
    # An interrupted installation has added the repository, but not the package that renews its key.
    needs_repository = not is_advised(candidate := _candidate()) or _upgrades_file().exists()
    if needs_repository:
        report(f"Adding {REPOSITORY} …")
        try:
            _add_repository()
        except UnavailableError as error:
            if is_supported(before) or not is_supported(candidate):
                raise
            report(f"Using your distribution's tor {candidate}, because the repository failed: {error}")
            needs_repository = False
    is_expected = is_advised if is_advised(_candidate()) else is_supported
    report("Installing tor …")
    with _service_left_off():
        _install_packages("tor", *([KEYRING_PACKAGE] if needs_repository else []))
    if not is_expected(version := installed_version()):
        raise UnavailableError(
            f"apt installed tor, but {shutil.which('tor') or 'tor'} still has version {version or 'unknown'}: "
            "remove that copy, or put /usr/bin before it in PATH"
        )
    return needs_repository


def _add_repository() -> None:
    """Add the Tor Project's repository. If it does not provide a current tor, restore apt's configuration."""
    keyring = _apt_directory("Dir") / "usr/share/keyrings" / f"{KEYRING_PACKAGE}.gpg"
    source = _apt_directory("Dir::Etc::sourceparts") / "tor.list"
    architecture = _run("dpkg", "--print-architecture").decode().strip()
    files = {
        keyring: _download_key(),
        _upgrades_file(): _UNATTENDED_UPGRADES,
        source: f"deb [arch={architecture} signed-by={keyring}] {REPOSITORY} {_codename()} main\n".encode(),
    }
    with _written_unless_failed(files):
        _run_as_root(
            *_APT_GET,
            *("-o", f"Dir::Etc::sourcelist={source}", "-o", "Dir::Etc::sourceparts=-"),
            # Without Error-Mode, an unreachable source is only a warning.
            *("-o", "APT::Get::List-Cleanup=0", "-o", "APT::Update::Error-Mode=any", "update"),
        )
        if not is_advised(version := _candidate()):
            raise UnavailableError(
                f"even with {REPOSITORY}, apt offers only tor {version or '(none)'} for {_codename()} on "
                f"{architecture}: look for a pin with `apt-cache policy tor`, or upgrade the system"
            )


def _upgrades_file() -> Path:
    return _apt_directory("Dir::Etc::parts") / "52lucid-tor"


def _download_key() -> bytes:
    """Return the Tor Project's signing key as a keyring. Any other key in the download is left out."""
    if shutil.which("gpg") is None:
        _install_packages("gpg")
    url = f"{REPOSITORY}/{SIGNING_KEY}.asc"
    with tempfile.TemporaryDirectory() as folder:
        gpg = ("gpg", "--homedir", folder, "--batch", "--no-autostart")
        _run(_APT_HELPER, "download-file", url, f"{folder}/key.asc")  # it uses apt's proxy settings
        with suppress(UnavailableError):  # the export shows whether the key was in it
            _run(*gpg, "--import", f"{folder}/key.asc")
        keyring = _run(*gpg, "--export", SIGNING_KEY)
    if not keyring:
        raise UnavailableError(
            f"{url} is not the Tor Project's signing key, so the repository was not added: "
            "try again on another connection"
        )
    return keyring


@contextmanager
def _written_unless_failed(files: Mapping[Path, bytes]) -> Iterator[None]:
    """Write files as root, and put back what was there before if the block fails."""
    before = {file: file.read_bytes() if file.exists() else None for file in files}
    try:
        for file, content in files.items():
            _write_as_root(file, content)
        yield
    except BaseException:
        for file, old in before.items():
            if old is None:
                _run_as_root("rm", "-f", str(file))
                _run_as_root("sync", str(file.parent))
            else:
                _write_as_root(file, old)
        raise


@contextmanager
def _service_left_off() -> Iterator[None]:
    """Keep a first installation from starting tor's service: Lucid runs its own tor, and only when it needs one."""
    if shutil.which("tor") is not None or shutil.which("systemctl") is None:
        yield
        return

    def control(action: str) -> None:
        with suppress(UnavailableError):  # the service does not exist if the installation failed
            _run_as_root("systemctl", "-q", action, "tor.service")

    control("mask")
    try:
        yield
    finally:
        control("unmask")
        control("disable")


def _codename() -> str:
    """Return the name of the Debian or Ubuntu release that this system is, or is derived from."""
    with suppress(OSError):
        release = platform.freedesktop_os_release()
        for field in ("UBUNTU_CODENAME", "DEBIAN_CODENAME", "VERSION_CODENAME"):
            if release.get(field):
                return release[field]
    raise UnavailableError("/etc/os-release names no Debian or Ubuntu release: install a current tor yourself")


def _candidate() -> str | None:
    """Return the version of tor that apt would install."""
    policy = _run("env", "LC_ALL=C", "apt-cache", "policy", "tor").decode(errors="replace")
    match = re.search(r"Candidate: (?:\d+:)?(\d+(?:\.\d+)+)", policy)
    return match[1] if match else None


def _apt_directory(setting: str) -> Path:
    assignment = _run("apt-config", "shell", "VALUE", f"{setting}/d").decode()
    return Path(assignment.strip().removeprefix("VALUE=").strip("'"))


def _install_packages(*packages: str) -> None:
    _run_as_root(*_APT_GET, "install", "--no-install-recommends", "--no-remove", *packages)


def _write_as_root(file: Path, content: bytes) -> None:
    """Replace a file as `durable.replace` does, through sudo if necessary. apt ignores the hidden name."""
    hidden = str(file.with_name(f".{file.name}.tmp"))
    with tempfile.NamedTemporaryFile() as copy:
        copy.write(content)
        copy.flush()
        _run_as_root("install", "-D", "-m", "644", copy.name, hidden)
    _run_as_root("sync", hidden)
    _run_as_root("mv", "-f", hidden, str(file))
    _run_as_root("sync", str(file.parent))


def _run_as_root(*command: str) -> None:
    """Run a command as root. sudo may ask for a password only on a terminal."""
    if os.geteuid() == 0:
        _run(*command)
    elif shutil.which("sudo") is None:
        raise UnavailableError("only root can install tor, and sudo is not installed: run this command as root")
    else:
        _run("sudo", *([] if sys.stdin.isatty() else ["-n"]), *command)


def _run(*command: str) -> bytes:
    """Run a command and return its output. Raises UnavailableError with the command's own error message."""
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, check=False)
    except OSError as error:
        raise UnavailableError(f"{command[0]} cannot be started ({error.strerror}): install it") from error
    if done.returncode:
        lines = done.stderr.decode(errors="replace").strip().splitlines()
        cause = "; ".join([line for line in lines if line.startswith("E: ")] or lines[-2:])
        raise UnavailableError(
            f"tor was not installed ({cause or f'{command[0]} exited with {done.returncode}'}): "
            "correct that, then run `lucid-node install-tor` again"
        )
    return done.stdout
