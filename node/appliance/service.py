"""Installs the unit of a node into this machine's systemd, says how it does, and takes it out again."""

import grp
import os
import pwd
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final, NamedTuple

import consensus
from node import mounts
from node.appliance.installed_versions import Versions
from node.appliance.unit import CLOCK, CLOCK_UNIT, CREDENTIAL, NAME, Reach, Service, unit
from node.config import Home
from node.exits import UnavailableError, UsageError
from node.net.endpoints import BadEndpointError, parse_endpoint
from node.network_spec.membership import joined
from node.network_spec.network_file import Carrier
from node.settings import Config
from pipeline import durable

UNIT: Final = Path("/etc/systemd/system") / NAME
SEALED: Final = Path("/etc/credstore.encrypted/lucid-node.passphrase")
BOOTED: Final = Path("/run/systemd/system")
"""Is there where systemd was booted: sd_booted(3)."""
VERSION_MIN: Final = 250
"""Of systemd: encrypted credentials, and their folder's name in a unit."""

_HOME: Final = re.compile(r'"--home" "((?:[^"\\]|\\.)*)"')
_HERE: Final = re.compile(r"(?i)https?://(?:127\.0\.0\.1|localhost|\[::1\])(?:[:/]|$)")
_FACTS: Final = ("LoadState", "UnitFileState", "ActiveState", "SubState", "Result", "NRestarts", "MainPID", "Job")


class Account(NamedTuple):
    """Whom a service runs as."""

    user: str
    group: str


def account(home: Home, wanted: str | None) -> Account:
    """The named user, else the owner of the home, else whoever asks; raises Usage for a user that there is not."""
    try:
        if wanted is not None:
            found = pwd.getpwnam(wanted)
        else:
            found = pwd.getpwuid(home.path.stat().st_uid if home.path.exists() else os.getuid())
        return Account(found.pw_name, grp.getgrgid(found.pw_gid).gr_name)
    except KeyError:
        raise UsageError(
            f"this machine knows no user {wanted or 'that owns ' + str(home.path)}: name one with --user"
        ) from None


def reach(home: Home) -> tuple[Reach, Path | None]:
    """What of the network this home's daemon needs, and a socket of the tor that others run for it; raises Usage."""
    config, terms = home.config(), joined(home)
    if terms is not None and terms.genesis.carrier is Carrier.LOOPBACK:
        return Reach.LOOPBACK, None
    needed, control = _of_tor(config)
    asked = (config.alerts_webhook, config.backup_to, config.store_chunks_to, *config.tron_nodes.split())
    here = (config.rpc, config.web_listen.startswith("127."), config.store_at, *map(_HERE.match, asked))
    if needed is Reach.NONE and any(here):
        return Reach.LOOPBACK, control  # other programs of this machine come by its ports, or it goes to theirs
    return needed, control


def _of_tor(config: Config) -> tuple[Reach, Path | None]:
    if config.tor_mode == "managed":
        return Reach.INTERNET, None
    places = [config.tor_control, config.tor_socks]
    if config.tor_mode == "external" and not config.listen.endswith(":0"):
        places.append(config.listen)
    try:
        endpoints = [parse_endpoint(text) for text in places if text]
    except BadEndpointError as error:
        raise UsageError(f"[tor] in config.toml: {error}") from error
    if not all(isinstance(endpoint, Path) for endpoint in endpoints):
        return Reach.LOOPBACK, None
    return Reach.NONE, Path(config.tor_control or config.tor_socks)


def described(home: Home, user: str | None, *, closed: bool, versions: Versions | None = None) -> Service:
    """The service of a home, whose vault is `closed` by a passphrase or not, by the versions that are followed; raises Usage."""
    place = Home(home.path.resolve())
    who = account(place, user)
    needed, control = reach(place)
    # Debian opens tor's control socket to a group of its own; root's is nobody's business.
    group = control.stat().st_gid if control is not None and control.exists() else 0
    groups = (grp.getgrgid(group).gr_name,) if group else ()
    # Of an environment its own folder, the Python that it was made with, and the project itself where that is not installed.
    needs = {Path(sys.prefix), Path(sys.base_prefix), Path(consensus.__file__ or "").parent.parent}
    command: tuple[str, ...] = (sys.executable, "-P", "-m", "node")
    versions = versions or Versions.ours()
    if versions.running:  # its link leads to another one after each update
        needs, command = {versions.path, Path(sys.base_prefix)}, (str(versions.current / "bin" / "lucid-node"),)
    config, credential = place.config(), SEALED if closed else None
    writes = {Path(config.alerts_file).parent} if config.alerts_file else set()
    writes |= {Path(one) for one in (config.backup_to, config.store_chunks_to) if one.startswith("/")}
    reads = {
        Path(one) for one in (config.backup_keys_file, config.store_chunks_keys_file, config.store_password_file) if one
    }
    folders = (place.store, place.chunks, place.replicas, place.chain)
    parts = {path.resolve() for path in folders if path.is_symlink() or os.path.ismount(path) or mounts.unmounted(path)}
    outside = tuple(sorted(writes)), tuple(sorted(reads)), tuple(sorted(parts))
    return Service(place.path, *who, command, tuple(sorted(needs)), needed, credential, groups, *outside)


def require_systemd() -> None:
    """Raises Unavailable where no service can be installed, with what to do instead."""
    instead = "`lucid-node service install --print` writes the unit for a machine that has it"
    if not BOOTED.exists():
        raise UnavailableError(
            f"systemd does not run this machine, so `lucid-node run` has to be started another way; {instead}"
        )
    words = run("systemctl", "--version").split()
    if int(words[1]) < VERSION_MIN:
        raise UnavailableError(
            f"systemd is of version {words[1]}, and the unit needs {VERSION_MIN} or newer; {instead}"
        )
    if os.geteuid() != 0:
        raise UnavailableError(
            "only root may install a service: type the same with sudo, and name the home with --home"
        )


def install(service: Service, passphrase: bytes | None) -> None:
    """Put the unit in place, with the passphrase sealed to this machine, and start it now and on boot.

    Raises Usage, Unavailable. An older unit of this name is replaced.
    """
    owner = pwd.getpwnam(service.user).pw_uid
    if service.home.stat().st_uid != owner:
        raise UsageError(
            f"{service.home} does not belong to {service.user}: `chown -R {service.user} {service.home}`, or another --user"
        )
    text = unit(service)
    try:
        if passphrase is not None and service.credential is not None:
            service.credential.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            sealed = run("systemd-creds", "encrypt", f"--name={CREDENTIAL}", "-", "-", typed=passphrase + b"\n")
            durable.replace(service.credential, sealed.encode(), 0o600)
        durable.replace(UNIT.with_name(CLOCK), CLOCK_UNIT.encode(), 0o644)
        durable.replace(UNIT, text.encode(), 0o644)
    except OSError as error:
        raise UnavailableError(f"{error.filename} cannot be written: {error.strerror}") from error
    run("systemctl", "daemon-reload")
    run("systemctl", "enable", NAME)
    # It may wait long for its turn, and a restart takes up a unit that has changed.
    run("systemctl", "--no-block", "restart", NAME)


def served_home() -> Path | None:
    """The home of the node that the installed unit starts."""
    try:
        found = _HOME.search(UNIT.read_text())
    except OSError:
        return None
    return None if found is None else Path(re.sub(r"\\(.)", r"\1", found[1]).replace("%%", "%"))


def uninstall() -> bool:
    """Stop the service and take it out; whether there was one. The home stays as it is."""
    there = UNIT.exists()
    if there:
        run("systemctl", "disable", "--now", NAME)
    UNIT.unlink(missing_ok=True)
    UNIT.with_name(CLOCK).unlink(missing_ok=True)
    SEALED.unlink(missing_ok=True)
    if there:
        run("systemctl", "daemon-reload")
    return there


def state() -> dict[str, str]:
    """What systemd says of the service, by the names of systemctl(1); raises Unavailable where there is no systemd."""
    if not BOOTED.exists():
        raise UnavailableError(
            "systemd does not run this machine, so there is no service: `lucid-node status` asks the daemon"
        )
    said = run("systemctl", "show", NAME, "--property", ",".join(_FACTS))
    return dict(line.partition("=")[::2] for line in said.splitlines() if line)


def run(*command: str, typed: bytes = b"") -> str:
    """What a program of systemd's prints; raises Unavailable with its own last words."""
    if shutil.which(command[0]) is None:
        raise UnavailableError(f"{command[0]} is not installed: apt-get install systemd")
    done = subprocess.run(command, input=typed, capture_output=True, check=False)
    if done.returncode:
        last = (done.stderr or done.stdout).decode(errors="replace").strip().splitlines()[-1:]
        raise UnavailableError(f"`{' '.join(command)}` failed: {' '.join(last) or done.returncode}")
    return done.stdout.decode()
