"""Installs, queries and removes a node's systemd service."""

import grp
import os
import pwd
import re
import shlex
import subprocess
import sys
from pathlib import Path
from typing import Final, NamedTuple, TypedDict

import consensus
from node.appliance import replugging, tor_account, tpm_binding
from node.appliance.granted_paths import awaited_folders, backup_locations, grant_for, read_files, written_folders
from node.appliance.installed_versions import Versions
from node.appliance.unit import CLOCK, CLOCK_UNIT, CREDENTIAL, NAME, Reach, Service, is_hidden, unit
from node.exits import UnavailableError, UsageError, explain_os_errors
from node.home import mounts
from node.home.data_directory import Home
from node.home.settings import Config
from node.net.endpoints import BadEndpointError, parse_endpoint
from node.network_spec.membership import joined_network
from node.network_spec.network_file import Carrier
from node.text.console import shell_word
from pipeline import durable
from pipeline.programs import python_command
from pipeline.system_packages import missing_program

UNIT: Final = Path("/etc/systemd/system") / NAME
SEALED: Final = Path("/etc/credstore.encrypted/lucid-node.passphrase")
BOOTED: Final = Path("/run/systemd/system")
"""Exists if the system was booted with systemd: sd_booted(3)."""
SELINUX: Final = Path("/sys/fs/selinux/enforce")
LAUNCHER: Final = "/usr/bin/env"
VERSION_MIN: Final = 250
"""The first systemd version with encrypted credentials and the %d specifier."""

_HOME: Final = re.compile(r'"--home" "((?:[^"\\]|\\.)*)"')
_HERE: Final = re.compile(r"(?i)https?://(?:127\.0\.0\.1|localhost|\[::1\])(?:[:/]|$)")
_PROPERTIES: Final = ("LoadState", "UnitFileState", "ActiveState", "SubState", "Result", "NRestarts", "MainPID", "Job")


class Account(NamedTuple):
    """The user and group that a service runs as."""

    user: str
    group: str


class ServiceStatus(TypedDict):
    """The state of the service."""

    installed: bool
    enabled: bool
    active: bool
    state: str
    restarts: int
    result: str


def account(home: Home, wanted: str | None) -> Account:
    """Return the named user, else the data directory's owner, else the caller. Raises UsageError."""
    try:
        if wanted is not None:
            user = pwd.getpwnam(wanted)
        else:
            user = pwd.getpwuid(home.path.stat().st_uid if home.path.exists() else os.getuid())
        return Account(user.pw_name, grp.getgrgid(user.pw_gid).gr_name)
    except KeyError:
        raise UsageError(
            f"there is no user {wanted or 'that owns ' + str(home.path)} on this machine: choose one with --user"
        ) from None


def reach(home: Home) -> tuple[Reach, Path | None]:
    """Return the network access that the daemon needs, and the Unix socket of the system's tor, if it uses one.

    Raises UsageError.
    """
    config = home.config()
    terms = joined_network(home)
    if terms is not None and terms.genesis.carrier is Carrier.LOOPBACK:
        return Reach.LOOPBACK, None
    needed, control = _of_tor(config)
    asked = (config.alerts_webhook, config.backup_to, config.store_chunks_to, *re.split(r"[ ,=]", config.tron_nodes))
    asked += (*backup_locations(home), *config.timestamp_authorities.split())
    here = (config.rpc, config.web_listen.startswith("127."), config.store_at, *map(_HERE.match, asked))
    if needed is Reach.NONE and any(here):
        return Reach.LOOPBACK, control  # the daemon serves or uses local TCP ports
    return needed, control


def _of_tor(config: Config) -> tuple[Reach, Path | None]:
    if config.tor_mode == "managed":
        return Reach.INTERNET, None
    configured = [config.tor_control, config.tor_socks]
    if config.tor_mode == "external" and not config.listen.endswith(":0"):
        configured.append(config.listen)
    try:
        endpoints = [parse_endpoint(text) for text in configured if text]
    except BadEndpointError as error:
        raise UsageError(f"[tor] in config.toml: {error}") from error
    if not all(isinstance(endpoint, Path) for endpoint in endpoints):
        return Reach.LOOPBACK, None
    return Reach.NONE, Path(config.tor_control or config.tor_socks)


def describe_service(home: Home, user: str | None, *, closed: bool, versions: Versions | None = None) -> Service:
    """Return the parameters of the systemd unit for a data directory. Raises UsageError.

    `closed` is whether its vault has a passphrase.
    """
    real = Home(home.path.resolve())
    who = account(real, user)
    needed, control = reach(real)
    group = tor_account.socket_group(control)
    # The service needs the virtual environment, its base Python, and the checkout if the install is editable.
    needs = {Path(sys.prefix), Path(sys.base_prefix), Path(consensus.__file__ or "").parent.parent}
    command: tuple[str, ...] = tuple(python_command("node"))
    versions = versions or Versions.ours()
    if versions.running:  # use the link, whose target changes with each update
        needs = {versions.path, Path(sys.base_prefix)}
        command = (str(versions.current / "bin" / "lucid-node"),)
    command = (*launcher_for(Path(command[0])), *command)
    config = real.config()
    credential = SEALED if closed else None
    writes = {grant_for(real, folder) for folder in written_folders(real, config)}
    folders = (real.store, real.chunks, real.chain)
    parts = {
        path.resolve() for path in folders if path.is_symlink() or os.path.ismount(path) or mounts.missing_mount(path)
    }
    is_standalone = real.version.exists() and not real.network.exists()
    return Service(
        real.path,
        *who,
        command,
        tuple(sorted(needs)),
        needed,
        credential,
        (group,) if group else (),
        writes=tuple(sorted(writes)),
        reads=tuple(sorted(read_files(real, config))),
        parts=tuple(sorted(parts)),
        is_standalone=is_standalone,
        awaited=tuple(sorted(awaited_folders(real, config))),
        tor_group="" if config.tor_mode == "managed" else tor_account.tor_group(control),
    )


def launcher_for(program: Path) -> tuple[str, ...]:
    """Return what a unit must put before a program. SELinux lets systemd itself execute nothing in a user's home."""
    return (LAUNCHER,) if SELINUX.exists() and is_hidden(program) else ()


def require_systemd() -> None:
    """Raise UnavailableError, with an alternative, if a service cannot be installed here."""
    instead = "`lucid-node service install --print` prints the unit for use on another machine"
    if not BOOTED.exists():
        raise UnavailableError(
            f"this machine does not run systemd, so start `lucid-node run` in another way; {instead}"
        )
    words = run("systemctl", "--version").split()
    if int(words[1]) < VERSION_MIN:
        raise UnavailableError(f"systemd has version {words[1]}, but the unit needs {VERSION_MIN} or newer; {instead}")
    if os.geteuid() != 0:
        raise UnavailableError(
            "only root may install a service: repeat the command with sudo, and give the data directory with --home"
        )


def install(service: Service, passphrase: bytes | None) -> None:
    """Install the unit, replacing an older one, and start it now and at boot.

    The passphrase is stored as a credential that only this machine can decrypt. Raises UsageError or UnavailableError.
    """
    owner = pwd.getpwnam(service.user).pw_uid
    if service.home.stat().st_uid != owner:
        raise UsageError(
            f"{service.home} does not belong to {service.user}: "
            f"run `chown -R {shell_word(service.user)} {shell_word(service.home)}`, or choose another --user"
        )
    text = unit(service)
    try:
        prepare_system(service)
        if passphrase is not None and service.credential is not None:
            seal_credential(service.credential, passphrase, Home(service.home))
        durable.replace(UNIT.with_name(CLOCK), CLOCK_UNIT.encode(), 0o644)
        durable.replace(UNIT, text.encode(), 0o644)
    except OSError as error:
        raise UnavailableError(f"cannot write {error.filename}: {error.strerror}") from error
    run("systemctl", "daemon-reload")
    run("systemctl", "enable", NAME)
    # Do not block, because the job may be queued for long. A restart also applies a changed unit.
    run("systemctl", "--no-block", "restart", NAME)


def prepare_system(service: Service | None) -> None:
    """Set up what a service needs from systemd and from tor, or with None remove that. Raises OSError."""
    tor_account.set_apparmor_rule(UNIT.parent.parent.parent, is_wanted=service is not None and bool(service.tor_group))
    replugging.replace_drop_ins(replugging.wanted_drop_ins(service, UNIT.parent) if service else {}, UNIT.parent)


def seal_credential(file: Path, passphrase: bytes, home: Home) -> None:
    """Store a passphrase so that only root on this machine can decrypt it. Raises OSError or UnavailableError.

    A firmware update changes the boot state and may clear the TPM, so they count only after `keys seal-tpm`.
    """
    file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    is_bound = home.tpm.exists()
    # Left to choose, systemd silently does without the TPM on a machine that has no UEFI.
    binding = ("--with-key=host+tpm2", "--tpm2-pcrs=7") if is_bound else ("--with-key=host",)
    name = f"--name={CREDENTIAL}"
    sealed = run("systemd-creds", "encrypt", *binding, name, "-", "-", typed=passphrase + b"\n")
    if is_bound:
        if tpm_binding.opens_without_tpm(sealed):
            raise UnavailableError(
                "systemd did not bind the passphrase to the TPM: see `systemd-creds has-tpm2`, "
                "or do without the TPM by running `lucid-node keys seal-tpm --remove`"
            )
        run("systemd-creds", "decrypt", name, "-", os.devnull, typed=sealed.encode())
    else:
        tpm_binding.note_binding(file, is_bound=False)
    durable.replace(file, sealed.encode(), 0o600)
    tpm_binding.note_binding(file, is_bound=is_bound)


def served_home(installed: Path | None = None) -> Path | None:
    """Return the data directory of an installed unit, by default the node's, or None."""
    try:
        match = _HOME.search((installed or UNIT).read_text(encoding="utf-8"))
    except OSError:
        return None
    return None if match is None else Path(unescape(match[1]))


def unescape(quoted: str) -> str:
    """Return the value that the text between the quotes of a unit's setting stands for."""
    return re.sub(r"\\(.)", r"\1", quoted).replace("%%", "%")


def uninstall() -> bool:
    """Stop and remove the service, and return whether there was one. The data directory is not touched."""
    there = UNIT.exists()
    if there:
        run("systemctl", "disable", "--now", NAME)
    durable.remove(UNIT)
    durable.remove(UNIT.with_name(CLOCK))
    durable.remove(SEALED)
    tpm_binding.note_binding(SEALED, is_bound=False)
    prepare_system(None)
    if there:
        run("systemctl", "daemon-reload")
    return there


def status() -> ServiceStatus:
    """Return whether the service is installed, enabled and running. Raises UnavailableError without systemd."""
    properties = state()
    return ServiceStatus(
        installed=properties.get("LoadState") == "loaded",
        enabled=properties.get("UnitFileState") == "enabled",
        active=properties.get("ActiveState") == "active",
        state=f"{properties.get('ActiveState', 'unknown')} ({properties.get('SubState', 'unknown')})",
        restarts=int(properties.get("NRestarts") or 0),
        result=properties.get("Result", ""),
    )


def state() -> dict[str, str]:
    """Return the service's properties, named as in systemctl(1). Raises UnavailableError without systemd."""
    if not BOOTED.exists():
        raise UnavailableError(
            "this machine does not run systemd, so there is no service: query the daemon with `lucid-node status`"
        )
    said = run("systemctl", "show", NAME, "--property", ",".join(_PROPERTIES))
    return dict(line.partition("=")[::2] for line in said.splitlines() if line)


def run(*command: str, typed: bytes = b"") -> str:
    """Run a systemd tool and return its output. Raises UnavailableError with its last line if it fails."""
    if problem := missing_program((command[0], "systemd")):
        raise UnavailableError(problem)
    done = subprocess.run(command, input=typed, capture_output=True, check=False)
    if done.returncode:
        last = (done.stderr or done.stdout).decode(errors="replace").strip().splitlines()[-1:]
        raise UnavailableError(f"`{shlex.join(command)}` failed: {' '.join(last) or done.returncode}")
    if command[:2] in (("systemctl", "enable"), ("systemctl", "disable")):
        with explain_os_errors(f"cannot write to {UNIT.parent}"):
            for links in UNIT.parent.glob("*.wants"):  # systemd does not sync what starts a unit at boot
                durable.sync(links)
                durable.sync_name(links)
    return done.stdout.decode()
