"""Detection of a directory whose disk is not mounted.

An empty mount point looks like a place for a new data directory, and anything written there is hidden when the disk
returns. Expected mount points come from /etc/fstab, systemd mount units and the desktop convention for removable media.

Source: fstab(5), proc_pid_mountinfo(5), systemd.mount(5), systemd.automount(5).
"""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from node.text.console import shell_word

FSTAB: Final = Path("/etc/fstab")
MOUNTED: Final = Path("/proc/self/mountinfo")
UNITS: Final = Path("/etc/systemd/system")
DEVICES: Final = Path("/dev")
REMOVABLE_MEDIA: Final = (Path("/media"), Path("/run/media"))
"""The directories in which desktops mount removable media, as in /media/USER/LABEL."""

_OCTAL: Final = re.compile(rb"\\([0-3][0-7]{2})")
_SETTING: Final = re.compile(r"^\s*(What|Where|Options)\s*=\s*(.*?)\s*$", re.MULTILINE)
_TAGS: Final = ("LABEL", "UUID", "PARTLABEL", "PARTUUID")
_ESCAPED_BY_UDEV: Final = re.compile(r"[^\w#+.:=@\-\x80-\U0010ffff]")


class ConfiguredMount(NamedTuple):
    """An entry of /etc/fstab, or a mount unit."""

    source: str
    point: Path
    options: tuple[str, ...]

    @property
    def device(self) -> Path | None:
        """The path of its block device, which exists while the disk is plugged in. None for a share or a bind mount."""
        tag, _, value = self.source.partition("=")
        if tag in _TAGS:
            name = _ESCAPED_BY_UDEV.sub(lambda match: f"\\x{ord(match[0]):02x}", value.strip("\"'"))
            return DEVICES / "disk" / f"by-{tag.lower()}" / name
        return DEVICES / self.source.removeprefix("/dev/") if self.source.startswith("/dev/") else None


class _Mount(NamedTuple):
    """A line of the kernel's table. `root` is the directory of the file system that appears at `point`."""

    number: str
    parent: str
    device: str
    root: Path
    point: Path
    kind: str


def missing_mount(path: Path) -> Path | None:
    """Return the mount point at or above a path that has no disk mounted, or None if all are mounted."""
    if (away := absent_automount(path)) is not None:
        return away
    path = path.resolve()
    above = [path, *path.parents]
    for configured in configured_mounts():
        if configured.point in above and not _has_disk(configured.point):
            return configured.point
    for folder in REMOVABLE_MEDIA:
        if folder in path.parents:
            below = above[: above.index(folder)]
            if not any(map(_has_disk, below)):
                return below[-2] if len(below) > 1 else below[-1]
    return None


def absent_automount(path: Path) -> Path | None:
    """Return the automount point at or above a path whose disk is unplugged.

    This does not touch the path, because every look below such a point waits for the device until a timeout.
    """
    path = Path(os.path.abspath(path))
    for configured in configured_mounts():
        device = configured.device
        if device is not None and path.is_relative_to(configured.point) and not _is_plugged_in(device):
            here = [mount for mount in _mounted() if mount.point == configured.point]
            if here and all(mount.kind == "autofs" for mount in here):
                return configured.point
    return None


def unmounted_message(path: Path, mount: Path) -> str:
    """Return the error message for a path on an unmounted disk."""
    return (
        f"{path} is on a disk that is not mounted at {mount}: run `mount {shell_word(mount)}`, or plug the disk in; "
        "nothing was written there"
    )


def configured_mounts() -> Iterator[ConfiguredMount]:
    """Yield the mounts that the machine's administrator has set up."""
    for fields in _rows(FSTAB):
        if len(fields) > 2 and not fields[0].startswith("#") and fields[1].startswith("/"):
            yield ConfiguredMount(fields[0], Path(fields[1]), tuple("".join(fields[3:4]).split(",")))
    for unit in UNITS.glob("*.mount"):
        with suppress(OSError):
            settings = dict(_SETTING.findall(unit.read_text(errors="replace", encoding="utf-8")))
            if (where := settings.get("Where", "")).startswith("/"):
                options = tuple(settings.get("Options", "").split(","))
                yield ConfiguredMount(settings.get("What", ""), Path(where), options)


def split_row(line: bytes) -> list[str]:
    """Return the fields of a line of /etc/fstab or of the kernel's tables, which escape bytes in octal."""
    return [os.fsdecode(_OCTAL.sub(lambda match: bytes([int(match[1], 8)]), field)) for field in line.split()]


def _has_disk(point: Path) -> bool:
    """Return whether something is mounted at a path, other than that directory itself.

    The service's sandbox binds each writable directory onto itself, also an empty mount point.
    """
    mounted = {mount.number: mount for mount in _mounted()}
    here = [mount for mount in mounted.values() if mount.point == point]
    if not here:
        return os.path.ismount(point)  # the table may be unreadable
    return not all(_is_bound_onto_itself(mount, mounted.get(mount.parent)) for mount in here)


def _is_bound_onto_itself(mount: _Mount, parent: _Mount | None) -> bool:
    if parent is None or parent is mount or parent.device != mount.device:
        return False
    return mount.point.is_relative_to(parent.point) and mount.root == parent.root / mount.point.relative_to(
        parent.point
    )


def _is_plugged_in(device: Path) -> bool:
    """Return whether a device may exist. The service sees the links below /dev/disk, but no devices."""
    if device.is_relative_to(DEVICES / "disk"):
        return os.path.lexists(device)
    return device.parent != DEVICES or os.path.exists(Path("/sys/class/block", device.name))


def _mounted() -> Iterator[_Mount]:
    for fields in _rows(MOUNTED):
        number, parent, device, root, point = fields[:5]
        yield _Mount(number, parent, device, Path(root), Path(point), fields[fields.index("-", 6) + 1])


def _rows(table: Path) -> Iterator[list[str]]:
    with suppress(OSError):
        yield from map(split_row, table.read_bytes().splitlines())
