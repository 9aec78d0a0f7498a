"""Installed units that no longer fit: they are from another release, or the settings have changed since."""

import os
import re
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from node.alerts.findings import Finding
from node.appliance import access_units, firewall, recovery, replugging, service, tpm_binding
from node.appliance.granted_paths import grant_for, written_folders
from node.appliance.unit import Service, is_hidden, quote_value, unit
from node.backup_destinations.registry import all_destinations
from node.exits import CommandError, explain_os_errors
from node.home.data_directory import Home
from node.home.mounts import absent_automount
from node.text.console import shell_word
from pipeline import durable

_OF_INSTALLATION: Final = re.compile(
    r"#|\[|$|(ExecStart|Wants|After|RequiresMountsFor|\w+Paths|Group|SupplementaryGroups|LoadCredentialEncrypted)="
)
"""The lines that depend on the program's location, or on what is mounted and running at the moment."""
_WRITABLE: Final = "ReadWritePaths|BindPaths"


def check_units(home: Home) -> Iterator[Finding]:
    """Check that the units of a data directory are those of this release, and allow what its settings need."""
    real = Home(home.path.resolve())
    with suppress(CommandError):  # invalid settings have their own finding
        if node := _wanted(service.UNIT, real):
            if problem := "; ".join(dict.fromkeys(_problems(real, node))):
                yield Finding("service.outdated", f"{problem}: run {reinstall_command(real)}")
            yield from _pinned_disks(real)
        listener = _wanted(access_units.ACCESS_UNIT, real)
        if listener and _differs(access_units.ACCESS_UNIT, access_units.listener_unit(listener)):
            remedy = f"run `sudo lucid-node access on --home {shell_word(real.path)}`"
            yield Finding("service.outdated", f"the unit of unattended access is from another release: {remedy}")
    yield from check_tpm_binding(real)


def check_tpm_binding(home: Home) -> Iterator[Finding]:
    """Report the copies of the passphrase that open without the TPM, although the vault is sealed to it."""
    if not os.path.exists(home.tpm):
        return
    real = Home(home.path.resolve())
    for file, credential, command in (
        (service.UNIT, service.SEALED, reinstall_command(real)),
        (access_units.ACCESS_UNIT, access_units.SEALED, f"`sudo lucid-node access on --home {shell_word(real.path)}`"),
    ):
        is_stored = service.served_home(file) == real.path and "\nLoadCredentialEncrypted=" in _text(file)
        if is_stored and tpm_binding.may_be_unbound(credential):
            problem = f"the passphrase that {file.name} stores may open without the TPM, from the disk alone"
            yield Finding("service.tpm", f"{problem}: run {command}")
    if service.served_home() == real.path and os.path.exists(recovery.GENERATED):
        remedy = f"once you have it in the recovery kit, run `sudo shred -u {shell_word(recovery.GENERATED)}`"
        yield Finding("service.tpm", f"{recovery.GENERATED} has the passphrase without the TPM's protection: {remedy}")


def reinstall_command(home: Home) -> str:
    """Return the command that brings the node's unit up to date, in backticks."""
    return f"`sudo lucid-node service install --home {shell_word(home.path)}`"


def is_denied(home: Home, folder: Path) -> bool:
    """Return whether this is the service, and cannot write to a directory until it is installed again.

    A write would not show that: in a hidden directory it may succeed, and vanish when the service stops.
    """
    if service.served_home() != home.path.resolve() or _is_granted(folder, _WRITABLE):
        return False
    nearest = next(filter(os.path.exists, (folder, *folder.parents)))
    is_sandboxed = os.statvfs("/").f_flag & os.ST_RDONLY
    return bool(is_sandboxed and (is_hidden(folder) or os.statvfs(nearest).f_flag & os.ST_RDONLY))


def blocks_bridges(home: Home, bridges: str) -> bool:
    """Return whether the firewall of a data directory's service would stop some bridges. Raises CommandError."""
    has_firewall = firewall.UNIT.exists() and service.served_home() == home.path.resolve()
    return has_firewall and bool(firewall.blocked_bridges(service.reach(home)[0], bridges))


def refresh_units() -> None:
    """Rewrite the units that run this installation's program. The caller restarts them. Raises CommandError."""
    for file, text_of in ((access_units.ACCESS_UNIT, access_units.listener_unit), (service.UNIT, unit)):
        path = service.served_home(file)
        if path is None or quote_value(f"{sys.prefix}/").strip('"') not in _text(file):
            continue
        if file == access_units.ACCESS_UNIT:
            access_units.refresh_desktop_units()
        (home := Home(path)).check()  # without its disk, the settings would seem to be the defaults
        if wanted := _wanted(file, home):
            with explain_os_errors(f"cannot write {file}"):
                durable.replace(file, text_of(wanted).encode(), 0o644)
                if file == service.UNIT:
                    service.prepare_system(wanted)
                if file == service.UNIT and firewall.UNIT.exists():
                    firewall.install(wanted, home.config().tor_bridges)
            service.run("systemctl", "daemon-reload")


def _wanted(file: Path, home: Home) -> Service | None:
    """Return what an installed unit should be made from, or None if it does not serve this data directory."""
    if service.served_home(file) != home.path:
        return None
    text = _text(file)
    user = re.search(r"^User=(.+)$", text, re.MULTILINE)
    return service.describe_service(home, user and user[1], closed="\nLoadCredentialEncrypted=" in text)


def _problems(home: Home, wanted: Service) -> Iterator[str]:
    if _differs(service.UNIT, unit(wanted)):
        yield "the service's unit is from another release or for other settings, so some features may fail"
    for folder in sorted(written_folders(home, home.config())):
        # The mount point of an absent disk is only a guess.
        needed = grant_for(home, folder) if absent_automount(folder) or os.path.exists(folder) else folder
        if not _is_granted(needed, _WRITABLE):
            yield f"the service has not been given {needed}, so it cannot reliably write there"
    if any(_text(file) != text for file, text in replugging.wanted_drop_ins(wanted, service.UNIT.parent).items()):
        yield "a disk of the service would not be mounted when it is plugged in again"
    for file in filter(is_hidden, wanted.reads):
        if not _is_granted(file, f"BindReadOnlyPaths|{_WRITABLE}"):
            yield f"the service cannot read {file}"
    if blocks_bridges(home, home.config().tor_bridges):
        yield "the service's firewall blocks the DNS queries of its bridges"


def _pinned_disks(home: Home) -> Iterator[Finding]:
    """Report disks that take turns in a hidden directory. The service would need the whole directory to follow them."""
    listed = all_destinations(home.backups)
    for each in listed:
        sharing = [other for other in listed if not other.is_retired and other.is_at(each.location)]
        if sharing[1:2] == [each] and is_hidden(Path(os.path.realpath(each.location))):
            yield Finding(
                "service.disk_pinned",
                f"the service does not notice when the disks at {each.location} are swapped, and keeps using the "
                "first: mount them below /mnt or /media, and add them there with `lucid-node backup add DEST`",
            )


def _differs(file: Path, wanted: str) -> bool:
    installed, expected = (
        {line for line in text.splitlines() if not _OF_INSTALLATION.match(line)} for text in (_text(file), wanted)
    )
    return installed != expected


def _is_granted(path: Path, keys: str) -> bool:
    """Return whether one of some settings, in the node's unit or a drop-in, names a path or a directory above it."""
    files = (service.UNIT, *service.UNIT.parent.glob(f"{service.UNIT.name}.d/*.conf"))
    values = re.findall(rf"^(?:{keys})=(.+)$", "\n".join(map(_text, files)), re.MULTILINE)
    words = (quoted or bare for quoted, bare in re.findall(r'"((?:[^"\\]|\\.)*)"|(\S+)', " ".join(values)))
    return any(path.is_relative_to(service.unescape(word).removeprefix("-")) for word in words)


def _text(file: Path) -> str:
    try:
        return file.read_text(encoding="utf-8", errors="replace")
    except OSError:  # a drop-in that only root may read
        return ""
