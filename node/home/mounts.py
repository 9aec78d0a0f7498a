"""Detection of a data directory whose disk is not mounted.

An empty mount point looks like a place for a new data directory, and anything written there is hidden when the disk
returns. Expected mount points come from /etc/fstab, systemd mount units and the desktop convention for removable media.
"""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from node.text.console import shell_word

FSTAB: Final = Path("/etc/fstab")
MOUNTED: Final = Path("/proc/self/mounts")
UNITS: Final = Path("/etc/systemd/system")
REMOVABLE_MEDIA: Final = (Path("/media"), Path("/run/media"))
"""The directories in which desktops mount removable media, as in /media/USER/LABEL."""

_OCTAL: Final = re.compile(r"\\([0-7]{3})")
_WHERE: Final = re.compile(r"^\s*Where\s*=\s*(/.*?)\s*$", re.MULTILINE)


def missing_mount(path: Path) -> Path | None:
    """Return the mount point at or above a path that has no disk mounted, or None if all are mounted."""
    path = path.resolve()
    above = [path, *path.parents]
    for point in _points():
        # `ismount` overlooks a bind mount within one file system.
        if point in above and not os.path.ismount(point) and point not in _listed_in(MOUNTED):
            return point
    for folder in REMOVABLE_MEDIA:
        if folder in path.parents:
            below = above[: above.index(folder)]
            if not any(map(os.path.ismount, below)):
                return below[-2] if len(below) > 1 else below[-1]
    return None


def unmounted_message(path: Path, mount: Path) -> str:
    """Return the error message for a path on an unmounted disk."""
    return (
        f"{path} is on a disk that is not mounted at {mount}: run `mount {shell_word(mount)}`, or plug the disk in; "
        "nothing was written there"
    )


def _listed_in(table: Path) -> Iterator[Path]:
    with suppress(OSError):
        for line in table.read_text(errors="replace", encoding="utf-8").splitlines():
            fields = line.split()
            if len(fields) > 2 and not line.lstrip().startswith("#") and fields[1].startswith("/"):
                yield Path(_OCTAL.sub(lambda match: chr(int(match[1], 8)), fields[1]))


def _points() -> Iterator[Path]:
    yield from _listed_in(FSTAB)
    for unit in UNITS.glob("*.mount"):
        with suppress(OSError):
            yield from map(Path, _WHERE.findall(unit.read_text(errors="replace", encoding="utf-8")))
