"""The mounted disks, and the physical ones behind a path, which show whether one failure would lose two directories."""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from node.home.mounts import split_row

_ROOT: Final = Path("/")
_FOR_FILES: Final = re.compile("(?:/run)?/media/.|/mnt(?:/|$)")
_OF_SYSTEM: Final = re.compile("/(?:$|home$|(?:boot|efi|etc|nix|opt|root|run|snap|tmp|usr|var|\\.snapshots)(?:/|$))")
_SHARES: Final = frozenset({"nfs", "nfs4", "cifs", "smb3", "fuse.sshfs", "zfs"})


def is_same_disk(first: Path, second: Path, system: Path = _ROOT) -> bool:
    """Return whether two paths share a physical disk, as far as the kernel shows. A missing path shares none.

    `system` is the directory that contains /sys, /proc and /dev.
    """
    return not _Storage(system).of_path(first).isdisjoint(_Storage(system).of_path(second))


def mounted_disks(system: Path = _ROOT) -> list[Path]:
    """Return the mount points at which a person keeps files: data disks, removable media and network shares."""
    points = [
        Path(point)
        for source, point, kind, _ in _mounts(system)
        if _FOR_FILES.match(point) or ((source.startswith("/dev/") or kind in _SHARES) and not _OF_SYSTEM.match(point))
    ]
    return sorted(set(points))


def volume_id(path: Path, system: Path = _ROOT) -> str:
    """Return the UUID of a path's file system, or an empty string if udev lists none, as for a network share."""
    with suppress(OSError):
        device = path.stat().st_dev
        for link in sorted((system / "dev/disk/by-uuid").iterdir()):
            with suppress(OSError):  # a disk that is being unplugged
                # The service sees the links, but not the devices that they lead to.
                number = (system / "sys/class/block" / link.readlink().name / "dev").read_text(encoding="ascii")
                if number.strip() == f"{os.major(device)}:{os.minor(device)}":
                    return link.name
    return ""


def fuse_mounted_at(path: Path, system: Path = _ROOT) -> float | None:
    """Return when a path's disk was mounted through FUSE, or 0 if that is unknown. Return None for any other mount."""
    try:
        if _Storage(system).mount_of(path.resolve())[0] != "fuseblk":
            return None
        device = path.stat().st_dev
    except OSError:
        return None
    with suppress(OSError):  # the kernel creates this directory with the mount
        return (system / f"sys/fs/fuse/connections/{os.major(device) << 20 | os.minor(device)}").stat().st_mtime
    return 0.0


def _mounts(system: Path) -> Iterator[tuple[str, str, str, str]]:
    """Yield the source, the mount point, the type and the options of each mount. An empty source becomes "none"."""
    for line in (system / "proc/self/mounts").read_bytes().splitlines():
        source, point, kind, options = split_row(b"none" + line if line.startswith(b" ") else line)[:4]
        yield source, point, kind, options


class _Storage:
    """A search for everything that a path is stored on: file systems, volumes and disks."""

    def __init__(self, system: Path) -> None:
        self._system = system
        self._found = set[str]()

    def of_path(self, path: Path) -> set[str]:
        with suppress(OSError):
            device = path.stat().st_dev
            number = f"{os.major(device)}:{os.minor(device)}"
            if self._is_new(number):
                block = self._system / "sys/dev/block" / number
                if block.exists():
                    self._add_block_device(block)
                else:
                    self._add_mount(path.resolve())
        return self._found

    def _is_new(self, name: str) -> bool:
        is_new = name not in self._found
        self._found.add(name)
        return is_new

    def _add_block_device(self, link: Path) -> None:
        device = link.resolve()
        if not self._is_new(str(device)):
            return
        if (device / "partition").exists():
            self._add_block_device(device.parent)
        for lower in device.glob("slaves/*"):  # LVM, LUKS and RAID
            self._add_block_device(lower)
        with suppress(OSError):
            self.of_path(Path(os.fsdecode((device / "loop/backing_file").read_bytes()).removesuffix("\n")))

    def _add_mount(self, path: Path) -> None:
        """Follow a file system whose device number is not that of a disk, such as a btrfs subvolume."""
        kind, source, options = self.mount_of(path)
        if kind == "zfs":
            self._found.add(f"zfs:{source.partition('/')[0]}")
        elif kind == "overlay":
            if upper := re.search(r"(?:^|,)upperdir=([^,]+)", options):
                self.of_path(Path(upper[1]))
        elif source.startswith("/dev/"):
            name = self._kernel_name(source)
            self._add_block_device(self._system / "sys/class/block" / name)
            for member in self._system.glob(f"sys/fs/btrfs/*/devices/{name}"):
                for device in member.parent.iterdir():
                    self._add_block_device(device)
        elif source.startswith("/") and not source.startswith("//"):  # stacked on a directory, like eCryptfs
            self.of_path(Path(source))

    def _kernel_name(self, source: str) -> str:
        """Return the name in /sys of a device. The service cannot see the links in /dev/mapper."""
        for file in self._system.glob("sys/class/block/dm-*/dm/name"):
            if source == f"/dev/mapper/{os.fsdecode(file.read_bytes()).strip()}":
                return file.parent.parent.name
        return (self._system / source.removeprefix("/")).resolve().name

    def mount_of(self, path: Path) -> tuple[str, str, str]:
        """Return the type, source and options of the mount that contains a path."""
        depth = 0
        mount = "", "", ""
        for source, point, kind, options in _mounts(self._system):
            if path.is_relative_to(point) and len(point) >= depth:
                depth = len(point)
                mount = kind, source, options
        return mount
