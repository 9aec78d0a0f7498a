"""Checks of the system: programs, libraries, disk and clock. None of them uses the network."""

import os
import re
import shutil
import sys
from collections.abc import Iterator
from contextlib import suppress
from importlib.metadata import PackageNotFoundError, requires, version
from pathlib import Path
from typing import Final

from node.alerts.findings import Finding
from node.appliance import service
from node.appliance.outdated_units import check_units
from node.exits import CommandError
from node.files.failures import load_failures
from node.home.data_directory import Home, display
from node.home.hanging import ask_disk
from node.home.replica_location import replica_directory
from node.sessions.clock_floor import clock_behind, time_property
from node.sessions.storage.disk_budget import budgeted_replicas, copy_bytes, shares_space
from node.sessions.storage.replica_disk import DISK_FAILURE, MOVE_FAILURE
from node.store.chunks.files import ChunkFiles
from node.store.compaction import SPARE_BYTES, has_space
from node.text.console import size
from pipeline import stores
from pipeline.clock import wall_ms
from pipeline.system_packages import install_command, not_installed, packages_with_need

QUOTA_GB_MAX: Final = 50
"""The most disk space that is offered to other nodes by default."""
PYTHON_MIN: Final = (3, 11)
DISK_LOW_BYTES: Final = 1_000_000_000
DISK_FULL_BYTES: Final = 100_000_000
_TIME_SERVICES: Final = ("/usr/sbin/chronyd", "/usr/sbin/ntpd", "/usr/sbin/openntpd")

_NEEDED: Final = re.compile(r"([A-Za-z0-9._-]+)>=([0-9.]+)")


def python(_home: Home) -> Iterator[Finding]:
    """Check the Python version."""
    if sys.version_info[:2] < PYTHON_MIN:
        running = ".".join(map(str, sys.version_info[:3]))
        yield Finding("python.old", f"Python {running} is too old: install 3.11 or later", stops=True)


def packages(_home: Home) -> Iterator[Finding]:
    """Check that each required library is installed in at least the required version."""
    for text in requires("lucid-node") or ():
        needed = _NEEDED.match(text)
        if needed is None or ";" in text:  # an extra, or a library for some versions of Python
            continue
        name, least = needed.groups()
        try:
            installed = version(name)
        except PackageNotFoundError:
            yield Finding(
                "package.missing", f"the library {name} is not installed: run `./lucid install` again", stops=True
            )
            continue
        if _number(installed) < _number(least):
            yield Finding(
                "package.old",
                f"the library {name} has version {installed}, but {least} is required: run `./lucid install` again",
            )


def _number(text: str) -> tuple[int, ...]:
    return tuple(int(part) for part in re.findall(r"\d+", text)[:3])


def system_packages(_home: Home) -> Iterator[Finding]:
    """Check that the required system packages are installed. tor has its own check, which depends on the settings."""
    for package in packages_with_need("required"):
        if package.debian != "tor" and package.is_missing():
            is_program = package.provides.isalpha()  # without a library, only the indicator or the keyboard fails
            code = f"{package.provides}.missing" if is_program else "library.missing"
            yield Finding(code, not_installed(package.provides, package.debian), stops=is_program)


def free_bytes(home: Home) -> int:
    """Return the free space on the disk where the data directory is, or would be created."""
    folder = next(path for path in (home.path, *home.path.parents) if path.exists())
    return shutil.disk_usage(folder).free


def disk(home: Home) -> Iterator[Finding]:
    """Check the disk for errors, for free space, and for room for the replicas that the node has offered to store."""
    yield from check_disk_errors(home.path)
    free = free_bytes(home)
    if free < DISK_LOW_BYTES:
        full = free < DISK_FULL_BYTES
        yield Finding(
            "disk.full" if full else "disk.low", f"only {size(free)} is free for {home.path}: free at least 1 GB", full
        )
    try:
        config = home.config()
    except CommandError:
        return  # reported by the check of the settings
    most = config.quota_gb * 10**9
    if most and (own := ChunkFiles(home.chunks).usage()) >= most:
        remedy = f"raise store.quota_gb in {home.settings} to continue recording"
        yield Finding("quota.full", f"your own chunks use {size(own)} of the {config.quota_gb} GB quota: {remedy}")
    if free >= DISK_LOW_BYTES and config.chain_keep:
        yield from _pruning_space(home)
    if config.replicas_at and not {DISK_FAILURE, MOVE_FAILURE} & load_failures(home.path).keys():
        yield from _check_replica_setting(Path(config.replicas_at))
    if DISK_FAILURE not in load_failures(home.path):
        with suppress(OSError):  # the daemon reports a replica disk that cannot be read
            yield from _replica_disk(home, config.replicas_gb * 10**9)


def _check_replica_setting(folder: Path) -> Iterator[Finding]:
    """Check the configured directory, which a stopped node has not tried yet."""
    if not ask_disk(folder, lambda: folder.is_dir() and os.access(folder, os.W_OK), default=False):
        remedy = "mount its disk, create it, and give it to the node's user"
        yield Finding("replicas.disk", f"store.replicas_at names {folder}, where the node cannot write: {remedy}")


def _pruning_space(home: Home) -> Iterator[Finding]:
    if (needed := copy_bytes(home.chain)) and not has_space(home.chain, needed):
        yield Finding(
            "disk.low",
            f"pruning {home.chain} needs up to {size(needed + SPARE_BYTES)}, but only "
            f"{size(stores.free_bytes(home.chain))} is free: free disk space, or the chain keeps growing",
        )


def _replica_disk(home: Home, offered: int) -> Iterator[Finding]:
    replicas = budgeted_replicas(home)
    if replicas.folder.exists() and not shares_space(replicas.folder, home.path):
        yield from check_disk_errors(replicas.folder, rescue="move the replicas to another disk with store.replicas_at")
    yield from check_offer(home, offered)


def check_offer(home: Home, offered: int) -> Iterator[Finding]:
    """Check that the bytes offered to other nodes fit on the replica disk. Raises OSError."""
    replicas = budgeted_replicas(home)
    promised = offered - replicas.usage()
    if promised > (available := replicas.available_space()):
        yield Finding(
            "quota.promised",
            f"store.replicas_gb offers other nodes {size(promised)} more, but only {size(available)} is free for them "
            f"in {replicas.folder}: lower it, or free disk space",
        )


def check_disk_errors(
    folder: Path,
    system: Path = Path("/sys"),
    rescue: str = "back up to another disk with `lucid-node backup --chunks --to DIR`",
) -> Iterator[Finding]:
    """Check ext4's error counter, which rises when an SD card wears out, for example."""
    device = folder.stat().st_dev
    with suppress(OSError, ValueError):
        name = os.path.basename(os.readlink(system / f"dev/block/{os.major(device)}:{os.minor(device)}"))
        if count := int((system / "fs/ext4" / name / "errors_count").read_text(encoding="utf-8")):
            remedy = f"{rescue}, then replace this disk or repair it with `e2fsck`"
            yield Finding("disk.failing", f"the disk of {folder} ({name}) has had errors, {count} so far: {remedy}")


def clock(home: Home) -> Iterator[Finding]:
    """Check the clock against times that must be in the past, and check that it is synchronised."""
    if cause := clock_behind(home, wall_ms()):
        yield Finding("clock.behind", f"{cause}: set the clock", stops=True)
    elif service.BOOTED.exists() and time_property("NTPSynchronized") == "no":
        # Time services conflict, so installing one would remove the one that is there.
        has_service = time_property("CanNTP") == "yes" or any(map(os.path.exists, _TIME_SERVICES))
        fix = (
            "check your time service, or run `timedatectl set-ntp true`"
            if has_service
            else install_command("systemd-timesyncd")
        )
        yield Finding("clock.unsynchronised", f"the clock is not synchronised, and recordings carry its time: {fix}")


def boot(home: Home) -> Iterator[Finding]:
    """Check the systemd service, if one is installed."""
    yield from check_units(home)
    if not service.UNIT.exists() or not service.BOOTED.exists():
        return
    try:
        properties = service.state()
    except CommandError as error:
        yield Finding("service.unknown", str(error))
        return
    if properties.get("ActiveState") == "failed":
        remedy = "find the cause with `journalctl -u lucid-node -e`, then run `systemctl restart lucid-node`"
        yield Finding("service.failed", f"the service has failed ({properties.get('Result')}): {remedy}", stops=True)


def encoder(_home: Home) -> Iterator[Finding]:
    """Check that FFmpeg can encode video."""
    import trio

    from pipeline.sources.capture import NoEncoderError, probe

    try:
        trio.run(probe)
    except NoEncoderError as error:
        yield Finding("encoder.missing", str(error))


def screen(wanted: str | None, home: Home) -> Iterator[Finding]:
    """Check that the given display, or the environment's, can be captured."""
    import trio

    from node.health.check_portal import check_portal
    from node.virtual_desktops.x_server import NoDisplayError
    from pipeline.sources.capture import CaptureUnavailableError, PortalRequiredError, screen_size

    name = wanted or display()
    if name is None:
        remedy = "choose one with --display :N, or record a file with --input"
        yield Finding("display.none", f"no display is set: {remedy}")
        return
    try:
        trio.run(screen_size, name)
    except PortalRequiredError:
        yield from check_portal(home)
    except NoDisplayError as error:
        yield Finding("display.unseen" if isinstance(error, CaptureUnavailableError) else "display.closed", str(error))


def default_offer_gb(home: Home) -> int:
    """Return the gigabytes that a new member offers to other nodes by default: a fifth of the free space."""
    return max(1, min(QUOTA_GB_MAX, stores.free_bytes(replica_directory(home)) // 5_000_000_000))
