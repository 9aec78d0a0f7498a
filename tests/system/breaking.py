"""Disk faults, packet loss and cut connections, confined to a test's own namespaces.

`within_namespaces` wraps a command so that it runs in them. They have only a loopback interface, and their mounts
vanish with the last process.
"""

import os
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from tests.system.enclosed import UNSHARE
from tests.system.waiting import wait_blocking

ROOMY: Final = 4 << 30
"""The size of a disk. Only the data written to it uses memory."""
_LOSSY: Final = """
table inet chaos {{
    chain input {{
        type filter hook input priority 0
        numgen random mod 100 < {percent} counter drop
    }}
}}
"""


def within_namespaces(command: Sequence[str]) -> list[str]:
    """Return a command that runs the given one in new network and mount namespaces."""
    up = 'ip link set lo up; exec "$@"'
    return [*UNSHARE[:-1], "--mount", "--", "sh", "-euc", up, "sh", *command]


def namespace_error() -> str:
    """Return why the namespaces are unavailable, or an empty string if they work."""
    tried = within_namespaces(["nft", "list", "ruleset"])
    return subprocess.run(tried, capture_output=True, text=True, check=False).stderr.strip()


@contextmanager
def lossy(percent: int) -> Iterator[None]:
    """Drop this percentage of all packets on the namespace's loopback interface during the block."""
    subprocess.run(["nft", "-f", "-"], input=_LOSSY.format(percent=percent), text=True, check=True)
    try:
        yield
    finally:
        subprocess.run(["nft", "delete", "table", "inet", "chaos"], check=True)


def cut_connections(pids: Sequence[int]) -> None:
    """Destroy the TCP connections of some stopped processes. Their listeners remain."""

    def connections() -> list[tuple[str, str]]:
        command = ["ss", "--no-header", "--numeric", "--tcp", "--processes", "state", "established"]
        lines = subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines()
        rows = [line.split() for line in lines if any(f"pid={pid}," in line for pid in pids)]
        return [(row[2], row[3]) for row in rows]

    for local, remote in connections():
        subprocess.run(["ss", "--kill", "--tcp", "src", local, "dst", remote], capture_output=True, check=True)
    if remaining := connections():
        raise RuntimeError(f"{remaining} could not be cut: use a kernel with CONFIG_INET_DIAG_DESTROY")


class NodeDisk:
    """A tmpfs mounted at a new directory."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        folder.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"mode=700,size={ROOMY}", "chaos", folder], check=True)

    def fill(self) -> None:
        """Shrink the disk to its contents, so that it is full. Space freed later is usable."""
        while True:
            disk = os.statvfs(self.folder)
            used = (disk.f_blocks - disk.f_bfree) * disk.f_frsize
            if self._resized(used):
                return

    def free(self) -> None:
        """Restore the disk's full size."""
        assert self._resized(ROOMY)

    def _resized(self, size: int) -> bool:
        command = ["mount", "--options-mode", "ignore", "-o", f"remount,size={size}", self.folder]  # fails if fuller
        return subprocess.run(command, capture_output=True, check=False).returncode == 0

    def remove(self) -> None:
        """Unmount the disk and discard its contents."""
        subprocess.run(["umount", "--lazy", self.folder], check=True)


class RemovableDisk(NodeDisk):
    """A disk that a node sees at `mount_point`. Its contents are always visible in `folder`."""

    def __init__(self, folder: Path, mount_point: Path) -> None:
        super().__init__(folder)
        self.mount_point = mount_point
        mount_point.mkdir()
        self._plug()

    def _plug(self) -> None:
        subprocess.run(["mount", "--bind", self.folder, self.mount_point], check=True)

    def _unplug(self) -> None:
        subprocess.run(["umount", "--lazy", self.mount_point], check=True)

    @contextmanager
    def unplugged(self) -> Iterator[None]:
        """Leave an empty mount point during the block."""
        self._unplug()
        try:
            yield
        finally:
            self._plug()

    @contextmanager
    def read_only(self) -> Iterator[None]:
        """Refuse writes during the block."""
        command = ["mount", "-o", "remount,bind,ro", self.mount_point]  # fails while a file is open for writing
        wait_blocking("a read-only disk", lambda: not subprocess.run(command, check=False).returncode)
        try:
            yield
        finally:
            subprocess.run(["mount", "-o", "remount,bind,rw", self.mount_point], check=True)

    def remove(self) -> None:
        self._unplug()
        super().remove()
